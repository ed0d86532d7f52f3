//! Idle connections use up file descriptors, but do not end a node.

use std::net::TcpStream;
use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{ClusterPlan, http};

const OPEN_FILES_MAX: u32 = 1024;
const CONNECTIONS: usize = 2000;
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn two_thousand_idle_connections_end_no_node() {
    // Small segments, so that the journal opens files meanwhile.
    let mut cluster = ClusterPlan::of(1).flag("--tsdb.wal-segment-size=4MiB").make();
    let node = &mut cluster.nodes[0];
    node.open_files_max = Some(OPEN_FILES_MAX);
    node.start();
    node.wait_ready();
    let mut idle = Vec::new();
    for number in 0..CONNECTIONS {
        let ports = [node.at.http, node.at.write, node.at.grpc];
        // The kernel queues a few connections that the node does not accept and drops the rest.
        let port = ports[number % ports.len()];
        idle.extend(TcpStream::connect_timeout(&port, Duration::from_millis(20)));
    }
    assert!(idle.len() > OPEN_FILES_MAX as usize, "{} connections", idle.len());
    node.process().assert_runs();
    drop(idle);
    wait_for("an answer", LIMIT, || http::get(node.at.http, "/-/ready"));
    let workload = Workload::start(vec![node.at.write], &["t"], 5);
    workload.wait_more(20);
    let history = workload.finish();
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
    node.process().assert_runs();
}

#[test]
fn writes_go_on_beside_silent_connections_to_the_port_between_nodes() {
    let mut cluster = ClusterPlan::of(1).flag("--tsdb.wal-segment-size=4MiB").make();
    let node = &mut cluster.nodes[0];
    node.open_files_max = Some(OPEN_FILES_MAX);
    node.start();
    node.wait_ready();
    let silent: Vec<TcpStream> = (0..CONNECTIONS)
        .filter_map(|_| TcpStream::connect_timeout(&node.at.grpc, Duration::from_millis(20)).ok())
        .collect();
    assert!(silent.len() > OPEN_FILES_MAX as usize / 8, "{} connections", silent.len());
    let workload = Workload::start(vec![node.at.write], &["t"], 5);
    workload.wait_more(20);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
    drop(silent);
}
