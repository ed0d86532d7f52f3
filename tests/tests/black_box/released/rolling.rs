//! A rolling update from the last release fails no write and loses no sample.

use std::net::SocketAddr;

use tests::workload::{History, Workload};
use tests::{Cluster, ClusterPlan, parts};

const TENANTS: [&str; 2] = ["a", "b"];
const SERIES: usize = 50;
/// Enough for each node to receive several requests of each tenant.
const REQUESTS: usize = 24;

/// Replaces one node under writes, which avoid it while it is down, as a load balancer would.
fn update(cluster: &mut Cluster, number: usize) -> History {
    let all: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(all.clone(), &TENANTS, SERIES);
    workload.wait_more(REQUESTS);
    let node = &mut cluster.nodes[number];
    workload.aim(all.iter().copied().filter(|address| *address != node.at.write).collect());
    node.terminate();
    assert!(node.wait_end().success(), "{}", node.log_text());
    workload.wait_more(REQUESTS);
    node.program = None;
    node.start();
    node.wait_readiness_probe();
    workload.aim(all);
    workload.wait_more(REQUESTS);
    workload.finish()
}

#[test]
fn a_rolling_update_fails_no_write_and_each_node_reads_all_samples() {
    let Some(released) = parts::released_granary() else { return };
    let mut cluster = ClusterPlan::of(3).make();
    for node in &mut cluster.nodes {
        node.program = Some(released.clone());
        node.start();
    }
    cluster.wait_ready();
    let mut all = History::default();
    for number in 0..cluster.nodes.len() {
        let history = update(&mut cluster, number);
        assert_eq!(history.refused, Vec::<String>::new(), "while node {number} was replaced");
        for (series, times) in history.acked {
            all.acked.entry(series).or_default().extend(times);
        }
        for node in &cluster.nodes {
            assert_eq!(all.is_read_by(node.at.http), Ok(()), "{} after node {number}", node.name);
        }
    }
    println!("{} samples", all.samples());
}
