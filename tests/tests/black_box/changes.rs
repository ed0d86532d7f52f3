//! Under load a hashring keeps more copies and fewer again, a tenant moves to another hashring and
//! back, and a node moves to another zone. No write is refused, and no acknowledged sample is
//! missing.

mod years;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{Cluster, ClusterPlan, Node};

const TENANTS: [&str; 2] = ["one", "two"];
const SERIES: usize = 20;
const WRITES_BETWEEN: usize = 50;
/// Longest wait for an answer to be complete.
const LIMIT: Duration = Duration::from_secs(30);

fn change(node: &Node, arguments: &[&str]) {
    let output = node.ask(arguments);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "granary {arguments:?}: {error}");
}

#[test]
fn copies_and_routes_change_under_load() {
    let plan = ClusterPlan::of(3).ring("hashring-0", 2);
    let cluster = plan.flag("--receive.replication-factor=2").start();
    let node = &cluster.nodes[0];
    let writes = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(writes, &TENANTS, SERIES);
    workload.wait_more(WRITES_BETWEEN);
    let steps: [&[&str]; 5] = [
        &["ring", "set", "default", "--replication-factor=3"],
        &["tenant", "route", "two", "hashring-0"],
        &["ring", "set", "default", "--replication-factor=2"],
        &["tenant", "route", "two", "default"],
        &["ring", "set", "default", "--replication-factor=1"],
    ];
    for step in steps {
        change(node, step);
        workload.wait_more(WRITES_BETWEEN);
    }
    change(node, &["ring", "set", "default", "--replication-factor=2"]);
    workload.wait_more(WRITES_BETWEEN);
    let refused = node.ask(&["ring", "set", "hashring-0", "--replication-factor=3"]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("add nodes first"), "{error}");
    finish(workload, &cluster);
}

fn finish(workload: Workload, cluster: &Cluster) {
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
    for node in &cluster.nodes {
        let what = format!("{} to read every acknowledged sample", node.name);
        wait_for(&what, LIMIT, || history.is_read_by(node.at.http));
    }
}

/// Which zones have a copy of a shard, for all shards.
fn zones(shown_by: &Node) -> BTreeSet<BTreeSet<String>> {
    let shown = shown_by.ask_json(&["ring", "show"]);
    let ring = &shown["hashrings"][0];
    let nodes = ring["nodes"].as_array().into_iter().flatten();
    let zones: BTreeMap<_, _> =
        nodes.map(|node| (node["id"].to_string(), node["zone"].to_string())).collect();
    let shards = ring["shards"].as_array().into_iter().flatten();
    let owners = shards.map(|shard| shard.as_array().into_iter().flatten());
    owners.map(|owners| owners.map(|id| zones[&id.to_string()].clone()).collect()).collect()
}

#[test]
fn copies_are_in_different_zones() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").make();
    for (node, zone) in cluster.nodes.iter_mut().zip(["a", "a", "b"]) {
        node.flags.push(format!("--node.zone={zone}"));
        node.start();
    }
    cluster.wait_ready();
    let workload = Workload::start(vec![cluster.nodes[1].at.write], &TENANTS, SERIES);
    workload.wait_more(WRITES_BETWEEN);
    let both = BTreeSet::from(["\"a\"", "\"b\""].map(str::to_owned));
    assert_eq!(zones(&cluster.nodes[1]), BTreeSet::from([both]));
    let moved = &mut cluster.nodes[0];
    moved.terminate();
    moved.wait_end();
    moved.flags.retain(|flag| flag != "--node.zone=a");
    moved.flags.push("--node.zone=c".to_owned());
    moved.start();
    moved.wait_ready();
    wait_for("shards to be spread over three zones", LIMIT, || {
        let zones = zones(&cluster.nodes[1]);
        match zones.len() == 3 && zones.iter().all(|zones| zones.len() == 2) {
            true => Ok(()),
            false => Err(format!("{zones:?}")),
        }
    });
    workload.wait_more(WRITES_BETWEEN);
    finish(workload, &cluster);
}
