//! Nodes restart with another bucket, by a typo or in a move.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::{Cluster, ClusterPlan, Node, parts, query, write};

const LIMIT: Duration = Duration::from_secs(120);
const SERIES: usize = 300;

/// Three nodes that cut old samples into blocks within seconds.
fn plan() -> ClusterPlan {
    ClusterPlan::of(3)
        .flag("--receive.replication-factor=2")
        .flag("--tsdb.min-block-duration=10s")
        .flag("--tsdb.window-grace=1s")
        .flag("--tsdb.late-part-interval=1s")
        .flag("--sync-block-duration=1s")
        .flag("--compact=off")
}

/// Writes one sample of each series, ten minutes old.
fn write_old(node: &Node) {
    let time_ms = now_ms() - 600_000;
    let series = Vec::from_iter((0..SERIES).map(|n| {
        (write::labels(&[("__name__", "m"), ("n", &n.to_string())]), vec![(time_ms, 1.0)])
    }));
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, None, &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

/// The number of samples, or the warning of the response.
fn samples(node: &Node) -> Result<usize, String> {
    let answer = query::instant(node.at.http, "sum(count_over_time(m[1d]))", None)?.complete()?;
    Ok(answer.series().first().map_or(0, |sum| sum.points[0].1.parse().expect("a whole number")))
}

fn wait_complete(node: &Node) -> usize {
    wait_for("a complete response", LIMIT, || samples(node))
}

fn upload_old_samples(cluster: &Cluster) {
    write_old(&cluster.nodes[0]);
    for node in &cluster.nodes {
        wait_for("a list with a block of each node", LIMIT, || {
            let shown = node.ask_json(&["bucket", "show"]);
            if shown["bucket"]["blocks"] == 3 { Ok(()) } else { Err(shown.to_string()) }
        });
        wait_for_whole_history(node);
    }
}

/// Waits until a new node knows that the bucket has no samples of earlier nodes.
pub(crate) fn wait_for_whole_history(node: &Node) {
    wait_for("the node to need no blocks of others", LIMIT, || {
        let kept_since_ms = node.status()?["blocks"]["kept_since_ms"].as_i64();
        (kept_since_ms == Some(0)).then_some(()).ok_or(format!("{kept_since_ms:?}"))
    });
}

fn restart_on(node: &mut Node, bucket: &Path) {
    node.kill();
    start_on(node, bucket);
}

fn start_on(node: &mut Node, bucket: &Path) {
    node.flags.retain(|flag| !flag.starts_with("--objstore.config"));
    node.flags.push(format!("--objstore.config={}", bucket_yaml(bucket)));
    node.start();
}

fn restart_with_typo(cluster: &mut Cluster) {
    let typo = cluster.folder().join("typo");
    let node = &mut cluster.nodes[2];
    restart_on(node, &typo);
    wait_for("the node to refuse its bucket", LIMIT, || match node.is_ready() {
        Err(why) if why.contains("bucket claim") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

fn claim(node: &Node) -> String {
    wait_for("the claim", LIMIT, || {
        let output = node.ask(&["bucket", "claim"]);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    })
}

fn decline_claim_on_a_terminal(node: &Node) -> Output {
    let line = format!("{:?} bucket claim --node={}", parts::granary(), node.at.http);
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().expect("script is installed");
    child.stdin.as_mut().expect("it is piped").write_all(b"no\n").expect("script reads it");
    child.wait_with_output().expect("script ends")
}

/// Repeats the copy if a running node has removed a temporary file meanwhile.
fn copy(from: &Path, to: &Path) {
    wait_for("a copy", LIMIT, || {
        let output = Command::new("cp").arg("-aT").args([from, to]).output().expect("cp runs");
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
fn a_claim_lists_what_it_gives_up_and_asks_only_on_a_terminal() {
    let mut cluster = plan().start();
    upload_old_samples(&cluster);
    restart_with_typo(&mut cluster);
    let [healthy, mistaken] = [0, 2].map(|at| &cluster.nodes[at]);
    let preview = healthy.ask_json(&["bucket", "claim", "--dry-run"]);
    assert_eq!(preview["lacking"], serde_json::json!({}));
    assert_eq!(preview["other_bucket_in_use"], false);
    let preview = mistaken.ask_json(&["bucket", "claim", "--dry-run"]);
    assert_eq!(preview["lacking"]["default-tenant"]["blocks"], 3, "{preview}");

    for flag in ["--dry-run", "--yes"] {
        let unknown = mistaken.ask(&["bucket", "claim", flag, "deadbeef"]);
        assert!(
            !unknown.status.success()
                && String::from_utf8_lossy(&unknown.stderr).contains("no cluster"),
            "{unknown:?}"
        );
    }
    let id = std::fs::read_dir(cluster.bucket().join("granary")).unwrap().next().unwrap().unwrap();
    let own = mistaken.ask(&["bucket", "claim", "--dry-run", id.file_name().to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&own.stdout).contains("gives up the rest"), "{own:?}");

    let declined = decline_claim_on_a_terminal(mistaken);
    assert!(String::from_utf8_lossy(&declined.stdout).contains("Continue?"), "{declined:?}");
    assert!(!declined.status.success() && !cluster.folder().join("typo/granary").exists());

    let said = claim(mistaken);
    assert!(said.contains("default-tenant") && said.contains("--objstore.config"), "{said}");
    assert_eq!(wait_complete(mistaken), SERIES, "the nodes have all samples");
}

#[test]
fn a_node_that_has_moved_reports_no_loss_of_blocks_that_the_others_have_yet_to_upload() {
    let mut cluster = plan().start();
    let new = cluster.folder().join("new");
    copy(&cluster.bucket(), &new);
    upload_old_samples(&cluster);
    // The node must have a copy of the agreed list, and a new leader would replace that list.
    let leader = cluster.nodes[0].status().unwrap()["cluster"]["leader"].clone();
    let node = cluster.nodes.iter_mut().find(|node| leader != node.id()).unwrap();
    node.wait_heartbeats(3);
    restart_on(node, &new);
    node.wait_ready();
    // A follower lists the bucket by itself only once the leader's list has changed.
    node.ask(&["bucket", "compact", "--now"]);
    let shown = wait_for("a list of the new bucket", LIMIT, || {
        let shown = String::from_utf8_lossy(&node.ask(&["bucket", "show"]).stdout).into_owned();
        assert!(!shown.contains("accept the loss"), "{shown}");
        if shown.contains("repeat the copy") { Ok(shown) } else { Err(shown) }
    });
    assert!(!shown.contains("vanished"), "{shown}");
    assert_eq!(wait_complete(node), SERIES, "the nodes have all samples");
}

/// Lets a single node into another one's directory, by the marker that releases before 0.8 wrote.
pub(crate) fn mark_as_private(node: &Node, bucket: &Path) {
    wait_for("the node to refuse the directory", LIMIT, || match node.is_ready() {
        Err(why) if why.contains("it belongs to the cluster") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let status = node.status().unwrap();
    let folder = bucket.join("granary").join(status["cluster"]["id"].as_str().unwrap());
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("private.json"), r#"{"version":1}"#).unwrap();
}

#[test]
fn a_claim_names_the_neighbour_and_does_not_let_its_deletions_erase_own_samples() {
    let [mut own, mut neighbour] = [(); 2].map(|()| ClusterPlan::of(1).make());
    let bucket = format!("--objstore.config={}", bucket_yaml(&own.bucket()));
    let directory = own.bucket();
    for (node, is_second) in [(&mut own.nodes[0], false), (&mut neighbour.nodes[0], true)] {
        node.flags = vec![bucket.clone(), "--web.enable-admin-api".to_owned()];
        node.start();
        if is_second {
            mark_as_private(node, &directory);
        }
        node.wait_ready();
        write_old(node);
    }
    let [own, neighbour] = [&own, &neighbour].map(|cluster| &cluster.nodes[0]);
    let id = neighbour.ask_json(&["snapshot"])["cluster"].clone();
    let declined = decline_claim_on_a_terminal(own);
    assert!(String::from_utf8_lossy(&declined.stdout).contains(id.as_str().unwrap()));
    assert!(!declined.status.success(), "{declined:?}");

    neighbour.ask_json(&["series", "delete", "--tenant=default-tenant", "--yes", "m"]);
    neighbour.ask_json(&["snapshot"]);
    for flag in ["--dry-run", "--yes"] {
        let refused = own.ask(&["bucket", "claim", flag]);
        assert!(String::from_utf8_lossy(&refused.stderr).contains("own history"), "{refused:?}");
    }
    assert!(wait_complete(own) >= SERIES);

    // The deletions of a successor do apply, so the preview must show them.
    neighbour.ask_json(&["bucket", "claim"]);
    neighbour.ask_json(&["snapshot"]);
    let preview = own.ask_json(&["bucket", "claim", "--dry-run"]);
    assert_eq!(preview["deletions"][0], "m in tenant default-tenant, which can be undone");
}
