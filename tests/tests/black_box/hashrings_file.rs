//! Routes come from Thanos' `hashrings.json`. Files that differ or are broken change nothing, and a
//! tenant that the file moves under load has no write refused.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tests::clock::wait_for;
use tests::tls::replace;
use tests::workload::Workload;
use tests::{Cluster, ClusterPlan, Node};

const WRITES_BETWEEN: usize = 50;
const LIMIT: Duration = Duration::from_secs(30);
const FIRST: &str = r#"[{"hashring":"default","endpoints":["thanos-receive-0:10901"]},
    {"hashring":"hashring-0","tenants":["a"]}]"#;
const SECOND: &str = r#"[{"hashring":"hashring-0","tenants":["team-*"],
    "tenant_matcher_type":"glob"}]"#;

fn path_of(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.folder().join(format!("hashrings-{node}.json"))
}

fn hand_out(cluster: &Cluster, text: &str) {
    (0..cluster.nodes.len()).for_each(|node| replace(&path_of(cluster, node), text));
}

fn row_of(node: &Node, tenant: &str) -> Value {
    let rows = node.ask_json(&["tenant", "ls"]);
    let mut rows = rows.as_array().into_iter().flatten();
    rows.find(|row| row["tenant"] == tenant).cloned().unwrap_or_default()
}

fn wait_route(node: &Node, tenant: &str, hashring: &str, source: &str) {
    wait_for(&format!("{tenant} to go to {hashring} by {source}"), LIMIT, || {
        let row = row_of(node, tenant);
        let is_there = row["hashring"] == hashring && row["route"] == source;
        if is_there { Ok(()) } else { Err(row.to_string()) }
    });
}

fn wait_warning(node: &Node, part: &str) {
    wait_for(&format!("the warning {part:?}"), LIMIT, || {
        let text = String::from_utf8_lossy(&node.ask(&["status"]).stdout).into_owned();
        if text.contains(part) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn routes_follow_the_file_that_all_nodes_have() {
    let plan = ClusterPlan::of(3).ring("hashring-0", 2);
    let mut cluster = plan.flag("--receive.replication-factor=2").make();
    hand_out(&cluster, FIRST);
    for number in 0..cluster.nodes.len() {
        let flag = format!("--receive.hashrings-file={}", path_of(&cluster, number).display());
        cluster.nodes[number].flags.push(flag);
        cluster.nodes[number].start();
    }
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    let writes = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(writes, &["a", "team-x"], 20);
    workload.wait_more(WRITES_BETWEEN);
    let replicas = row_of(node, "a")["nodes"].to_string();
    assert!(replicas.contains("hashring-0-") && !replicas.contains("default-"), "{replicas}");

    replace(&path_of(&cluster, 0), SECOND);
    wait_warning(node, "last reported another one");
    hand_out(&cluster, &SECOND.replace("hashring-0", "hashring-o"));
    wait_warning(node, "no node has --hashring=hashring-o");
    hand_out(&cluster, &SECOND[..20]);
    wait_warning(node, "the routes stay as they were");
    wait_route(node, "a", "hashring-0", "file");
    wait_route(node, "team-x", "default", "default");

    hand_out(&cluster, SECOND);
    wait_route(node, "a", "default", "default");
    wait_route(node, "team-x", "hashring-0", "file");
    workload.wait_more(WRITES_BETWEEN);
    cluster.route("team-x", "default");
    wait_route(node, "team-x", "default", "command");
    assert_eq!(node.ask_json(&["tenant", "unroute", "team-x"])["hashring"], "hashring-0");
    workload.wait_more(WRITES_BETWEEN);

    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
}
