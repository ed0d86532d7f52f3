//! One disk after the other is lost under load. Each time an empty node starts under the old name;
//! once it is ready, the next disk may go. No write is refused and no acknowledged sample is lost,
//! however many disks are.
//!
//! `LOSE_DISKS=10` loses ten disks; the default is three.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::workload::Workload;
use tests::{Cluster, ClusterPlan, Node};

const DISKS: usize = 3;
const TENANTS: [&str; 2] = ["one", "two"];
const SERIES: usize = 20;
const WRITES_BEFORE: usize = 100;
/// Longest wait for an answer to be complete.
const COMPLETE_LIMIT: Duration = Duration::from_secs(30);

fn disks() -> usize {
    let asked = std::env::var("LOSE_DISKS").ok();
    asked.map_or(DISKS, |number| number.parse().expect("LOSE_DISKS is a number"))
}

/// Where a load balancer sends writes while a node is down.
fn others(cluster: &Cluster, away: usize) -> Vec<std::net::SocketAddr> {
    let nodes = cluster.nodes.iter().enumerate();
    nodes.filter(|(n, _)| *n != away).map(|(_, node)| node.at.write).collect()
}

/// Loses a node with its disk, and starts an empty one under its name.
fn lose(cluster: &mut Cluster, which: usize, workload: &Workload) {
    workload.aim(others(cluster, which));
    let node = &mut cluster.nodes[which];
    let lost = node.id();
    node.kill();
    std::fs::remove_dir_all(&node.data).expect("the disk of a dead node can be deleted");
    let began_ms = now_ms();
    node.start();
    node.wait_readiness_probe();
    println!("{} is ready after {} ms", node.name, now_ms() - began_ms);
    assert_ne!(node.id(), lost, "an empty node is another node");
}

#[test]
#[ignore = "takes a minute or more; .ci/nightly runs it"]
fn one_disk_after_the_other_is_lost_and_no_write_is_refused() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let writes: Vec<_> = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(writes, &TENANTS, SERIES);
    workload.wait_more(WRITES_BEFORE);
    for loss in 0..disks() {
        lose(&mut cluster, loss % 3, &workload);
    }
    workload.wait_more(WRITES_BEFORE);
    let history = workload.finish();
    println!("{} writes accepted, {} refused", history.accepted, history.refused.len());
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
    for node in &cluster.nodes {
        let what = format!("{} to read every acknowledged sample", node.name);
        wait_for(&what, COMPLETE_LIMIT, || history.is_read_by(node.at.http));
    }
    cluster.nodes.iter().for_each(|node: &Node| node.is_ready().expect("all are ready"));
}
