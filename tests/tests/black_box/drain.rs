//! A node joins a hashring in use, and another one is drained and goes with its disk. No write is
//! refused, no acknowledged sample is lost, and no error is logged.

use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{ClusterPlan, Node, http};

const TENANTS: [&str; 2] = ["one", "two"];
const SERIES: usize = 20;
const WRITES_BETWEEN: usize = 50;
/// Longest wait for a step of the cluster.
const LIMIT: Duration = Duration::from_secs(30);

/// Number of shards that a node owns, as another one shows it.
fn shards_of(id: &str, shown_by: &Node) -> usize {
    let shown = shown_by.ask_json(&["ring", "show"]);
    let shards = shown["hashrings"][0]["shards"].as_array().cloned().unwrap_or_default();
    let owned = shards.iter().filter(|owners| {
        owners.as_array().is_some_and(|owners| owners.iter().any(|owner| owner == id))
    });
    owned.count()
}

fn assert_no_error(node: &Node) {
    let log = node.log_text();
    assert!(!log.contains("level=error"), "{log}");
}

#[test]
fn a_node_joins_and_another_one_goes_with_its_disk() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let workload = Workload::start(vec![cluster.nodes[1].at.write], &TENANTS, SERIES);
    workload.wait_more(WRITES_BETWEEN);

    let mut flags = cluster.nodes[0].flags.clone();
    flags.retain(|flag| !flag.starts_with("--cluster.bootstrap-expect"));
    let mut fourth = Node::new("default-3", "default", cluster.folder(), flags);
    fourth.start();
    fourth.wait_ready();
    let id = fourth.id();
    wait_for("the new node to own shards", LIMIT, || match shards_of(&id, &cluster.nodes[1]) {
        0 => Err("it owns none".to_owned()),
        _ => Ok(()),
    });
    workload.wait_more(WRITES_BETWEEN);

    let mut drained = cluster.nodes.remove(0);
    let drained_id = drained.id();
    let output = cluster.nodes[0].ask(&["ring", "drain", &drained.name]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("can be stopped"), "{text}");
    assert!(error.contains("waits until"), "progress is shown: {error}");
    let log = drained.log_text();
    let since_drain = log.split_once("it was drained").map_or("", |(_, rest)| rest);
    assert!(!since_drain.contains("cluster recover"), "{since_drain}");
    cluster.nodes[0].wait_log(&format!("a member was removed\" node={drained_id}"), LIMIT);
    wait_for("the drained node to say why it may miss samples", LIMIT, || {
        let body = http::get(drained.at.http, "/api/v1/query?query=up")?.body;
        assert!(!body.contains("check the network"), "{body}");
        body.contains("this node was drained").then_some(()).ok_or(body)
    });
    drained.terminate();
    assert!(drained.wait_end().success());
    assert_no_error(&drained);
    std::fs::remove_dir_all(cluster.folder().join("default-0")).expect("the disk is not needed");
    workload.wait_more(WRITES_BETWEEN);

    // One node less is enough for two copies, and one more is too few.
    cluster.nodes.push(fourth);
    let output = cluster.nodes[0].ask(&["ring", "drain", "default-2"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = cluster.nodes[0].ask(&["ring", "drain", "default-3"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("add a node first"), "{error}");

    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        let what = format!("{} to read every acknowledged sample", node.name);
        wait_for(&what, LIMIT, || history.is_read_by(node.at.http));
    }
    cluster.nodes.iter().for_each(assert_no_error);
}
