//! The S3 server accepts connections and never responds, while many graphs need it and all nodes
//! restart. Queries and alerts within the local retention go on for all tenants.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::clock::{beside, now_ms, pause, wait_for};
use tests::http::{self, Framing, Request};
use tests::node::granary;
use tests::query::{self, Answer};
use tests::seaweed::{SECRET_KEY, Seaweed};
use tests::{Cluster, ClusterPlan, Node, parts, write};

use crate::other_bucket::wait_for_whole_history;

const LIMIT: Duration = Duration::from_secs(120);
const GRAPHS: usize = 50;
const DAY_MS: i64 = 24 * 3_600_000;
/// The first has imported history, the second has blocks of the nodes, and the third has no blocks.
const TENANTS: [&str; 3] = ["imported", "uploaded", "new"];
const ALERT: &str =
    "{name: g, interval: 5s, rules: [{alert: Live, expr: 'last_over_time(live[1d])'}]}";

fn ask(at: SocketAddr, path: &str, form: &[(&str, String)]) -> Result<Answer, String> {
    let strict = [("partial_response", "false".to_owned()), ("timeout", "40s".to_owned())];
    query::ask_by_get(at, &format!("/api/v1/{path}"), &[form, &strict].concat(), &[])?.complete()
}

fn graph(at: SocketAddr) -> Result<Answer, String> {
    let form = [
        ("query", "last_over_time(old[1d])".to_owned()),
        ("start", query::seconds(now_ms() - 30 * DAY_MS)),
        ("end", query::seconds(now_ms())),
        ("step", "12h".to_owned()),
    ];
    ask(at, "query_range", &form)
}

fn import_history(folder: &Path, yaml: &str) {
    let [bucket, text] = ["bucket.yml", "history.om"].map(|name| folder.join(name));
    std::fs::write(&bucket, yaml).unwrap();
    std::fs::write(&text, format!("old 1 {}\n# EOF\n", (now_ms() - 20 * DAY_MS) / 1_000)).unwrap();
    let mut command = granary();
    command.args(["import", "--tenant=imported", "--objstore.config-file"]).args([bucket, text]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn write_live(node: &Node, tenant: &str, round: &str, time_ms: i64) {
    let series = [(write::labels(&[("__name__", "live"), ("round", round)]), vec![(time_ms, 1.0)])];
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some(tenant), &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn add_alert(node: &Node, tenant: &str) {
    let request = Request {
        method: "POST",
        path: "/config/v1/rules/n",
        headers: &[("X-Scope-OrgID", tenant)],
        body: ALERT.as_bytes(),
        framing: Framing::Length,
    };
    wait_for("the rule group to be accepted", LIMIT, || {
        let response = http::send(node.at.http, &request)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

/// Waits for a node that may still lack its peers. The bucket and the graphs excuse no failure.
fn ask_locally(node: &Node, path: &str, form: &[(&str, String)]) -> Answer {
    wait_for("a complete response", LIMIT, || {
        ask(node.at.http, path, form).inspect_err(|why| {
            assert!(!why.contains("bucket") && !why.contains("run already"), "{path}: {why}");
        })
    })
}

/// Writes a new series for each tenant. All nodes must return it, and its alert must fire.
fn check_round(cluster: &Cluster, round: usize) {
    let name = format!("r{round}");
    TENANTS.iter().for_each(|tenant| write_live(&cluster.nodes[0], tenant, &name, now_ms()));
    for node in &cluster.nodes {
        let count = [("query", "count(last_over_time(live[14d]))".to_owned())];
        // One series is from before the outage.
        let expected = TENANTS.len() * (round + 1) + 1;
        assert_eq!(ask_locally(node, "query", &count).by_label("")[""], expected.to_string());
        let recent = [("start", query::seconds(now_ms() - 14 * DAY_MS))];
        let rounds = ask_locally(node, "label/round/values", &recent).data;
        assert_eq!(rounds.as_array().map(Vec::len), Some(round + 2), "{rounds}");
    }
    let firing = format!("count(ALERTS{{alertstate='firing', round='{name}'}})");
    wait_for("the alerts of all tenants", LIMIT, || {
        let found = ask_locally(&cluster.nodes[0], "query", &[("query", firing.clone())]);
        let count = found.by_label("").remove("");
        (count == Some(TENANTS.len().to_string())).then_some(()).ok_or(format!("{count:?}"))
    });
}

#[test]
fn queries_and_alerts_of_recent_samples_go_on_beside_graphs_that_need_a_hanging_bucket() {
    let Some(weed) = parts::program("weed") else { return };
    let length_s = std::env::var("HANG_SECONDS").map_or(0, |text| text.parse::<i64>().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let mut s3 = Seaweed::start(&weed, folder.path());
    s3.wait_ready();
    import_history(folder.path(), &s3.yaml(SECRET_KEY));
    let plan = ClusterPlan::of(3).objstore(&s3.yaml(SECRET_KEY));
    let plan = plan.flag("--receive.replication-factor=2").flag("--compact=off");
    let plan = plan.flag("--tsdb.window-grace=1s").flag("--tsdb.late-part-interval=1s");
    let mut cluster = plan.flag("--sync-block-duration=500ms").start();
    // These samples are older than the cluster, and are cut at once.
    write_live(&cluster.nodes[0], "uploaded", "before", now_ms() - DAY_MS / 4);
    TENANTS.iter().for_each(|tenant| add_alert(&cluster.nodes[0], tenant));
    for node in &cluster.nodes {
        wait_for("both copies to be listed", LIMIT, || {
            let blocks = node.status()?["bucket"]["blocks"].as_u64();
            (blocks >= Some(3)).then_some(()).ok_or(format!("{blocks:?}"))
        });
        wait_for_whole_history(node);
    }

    s3.process.signal(libc::SIGSTOP);
    let end_ms = now_ms() + length_s * 1_000;
    let is_over = Arc::new(AtomicBool::new(false));
    let at = cluster.nodes[0].at.http;
    let graphs = Vec::from_iter((0..GRAPHS).map(|_| {
        let is_over = is_over.clone();
        beside(move || {
            while !is_over.load(Ordering::Relaxed) {
                graph(at).expect_err("the graph needs the bucket");
                pause(Duration::from_secs(3));
            }
        })
    }));
    wait_for("the node to give up on the bucket", LIMIT, || {
        let why = graph(at).unwrap_err();
        assert!(!why.contains("run already"), "{why}");
        if why.contains("the store has given no response") { Ok(()) } else { Err(why) }
    });
    check_round(&cluster, 0);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter_mut().for_each(Node::wait_readiness_probe);
    check_round(&cluster, 1);
    for round in (2..).take_while(|_| now_ms() < end_ms) {
        if round % 10 == 0 {
            let node = &mut cluster.nodes[round / 10 % 3];
            node.kill();
            node.start();
            node.wait_readiness_probe();
        }
        check_round(&cluster, round);
        pause(Duration::from_secs(5));
    }
    is_over.store(true, Ordering::Relaxed);
    graphs.into_iter().for_each(|graph| graph.join().unwrap());

    s3.process.signal(libc::SIGCONT);
    assert_eq!(wait_for("the graph", LIMIT, || graph(at)).series().len(), 1);
}
