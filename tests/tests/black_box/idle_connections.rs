//! Idle connections use up file descriptors, but do not end a node.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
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

/// Makes `attempts` to connect to the ports in turn, and more until over `least` connections are
/// open. The kernel queues only a few connections, also for a node that is merely slow to accept.
fn connect_many(ports: &[SocketAddr], mut attempts: usize, least: usize) -> Vec<TcpStream> {
    let mut ports = ports.iter().cycle();
    let mut open = Vec::new();
    wait_for(&format!("over {least} connections"), LIMIT, || {
        for port in ports.by_ref().take(attempts) {
            open.extend(TcpStream::connect_timeout(port, Duration::from_millis(20)));
        }
        attempts = (least + 1).saturating_sub(open.len());
        if attempts == 0 { Ok(()) } else { Err(format!("{} connections", open.len())) }
    });
    open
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
    let ports = [node.at.http, node.at.write, node.at.grpc];
    let idle = connect_many(&ports, 2 * files_max as usize, files_max as usize);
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
    let silent = connect_many(&[node.at.grpc], 2 * files_max as usize, files_max as usize / 8);
    let workload = Workload::start(vec![node.at.write], &["t"], 5);
    workload.wait_more(20);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
    drop(silent);
}

#[test]
#[ignore = "takes five minutes"]
fn a_busy_sender_is_asked_to_connect_anew_and_a_reader_is_not() {
    let cluster = ClusterPlan::of(1).start();
    let at = &cluster.nodes[0].at;
    let [mut sender, mut reader] =
        [at.write, at.http].map(|port| BufReader::new(TcpStream::connect(port).unwrap()));
    let is_closed = |stream: &mut BufReader<TcpStream>| {
        stream.get_mut().write_all(b"HEAD /-/healthy HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
        let mut head = stream.lines().map(Result::unwrap).take_while(|line| !line.is_empty());
        head.any(|line| line.eq_ignore_ascii_case("connection: close"))
    };
    assert!(!is_closed(&mut sender));
    wait_for("the end of the connection", 6 * LIMIT, || {
        let has_ended = is_closed(&mut sender);
        assert!(!is_closed(&mut reader));
        if has_ended { Ok(()) } else { Err("it is open".to_owned()) }
    });
}
