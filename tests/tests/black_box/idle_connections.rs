//! Idle connections use up file descriptors, but do not end a node.

use std::net::TcpStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{ClusterPlan, http, machine};

const LIMIT: Duration = Duration::from_secs(60);

/// The tests take turns, because they share the descriptors of one process.
static DESCRIPTORS: Mutex<()> = Mutex::new(());

/// The node's limit of open files. A test opens twice as many connections, and leaves half of its
/// own limit to other tests.
fn open_files_max() -> u32 {
    (machine::raise_open_files_max() / 4).min(1024) as u32
}

#[test]
fn more_idle_connections_than_descriptors_end_no_node() {
    // Small segments, so that the journal opens files meanwhile.
    let mut cluster = ClusterPlan::of(1).flag("--tsdb.wal-segment-size=4MiB").make();
    let _turn = DESCRIPTORS.lock().unwrap_or_else(PoisonError::into_inner);
    let files_max = open_files_max();
    let node = &mut cluster.nodes[0];
    node.open_files_max = Some(files_max);
    node.start();
    node.wait_ready();
    let mut idle = Vec::new();
    for number in 0..2 * files_max as usize {
        let ports = [node.at.http, node.at.write, node.at.grpc];
        // The kernel queues a few connections that the node does not accept and drops the rest.
        let port = ports[number % ports.len()];
        idle.extend(TcpStream::connect_timeout(&port, Duration::from_millis(20)));
    }
    assert!(idle.len() > files_max as usize, "{} connections", idle.len());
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
    let _turn = DESCRIPTORS.lock().unwrap_or_else(PoisonError::into_inner);
    let files_max = open_files_max();
    let node = &mut cluster.nodes[0];
    node.open_files_max = Some(files_max);
    node.start();
    node.wait_ready();
    let silent: Vec<TcpStream> = (0..2 * files_max)
        .filter_map(|_| TcpStream::connect_timeout(&node.at.grpc, Duration::from_millis(20)).ok())
        .collect();
    assert!(silent.len() > files_max as usize / 8, "{} connections", silent.len());
    let workload = Workload::start(vec![node.at.write], &["t"], 5);
    workload.wait_more(20);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
    drop(silent);
}
