//! Connections that announce a body and never send all of it do not use up others' memory budget.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use tests::clock::{now_ms, pause};
use tests::{ClusterPlan, write};

/// Largest body of a write. The node's budget has room for [`CONNECTIONS`] of them.
const REQUEST_MIB_MAX: usize = 1;
const CONNECTIONS: usize = 16;

#[test]
fn writes_go_on_beside_connections_that_send_only_heads() {
    let plan = ClusterPlan::of(1)
        .flag(&format!("--receive.request-bytes-max={REQUEST_MIB_MAX}MiB"))
        .flag(&format!("--receive.decoded-bytes-max={REQUEST_MIB_MAX}MiB"))
        .flag(&format!("--receive.inflight-bytes-max={}MiB", CONNECTIONS * REQUEST_MIB_MAX));
    let cluster = plan.start();
    let at = cluster.nodes[0].at.write;
    let path = write::RECEIVE;
    let length = format!("Content-Length: {}", REQUEST_MIB_MAX << 20);
    let mut silent = Vec::new();
    for number in 0..CONNECTIONS {
        let framing = if number % 2 == 0 { &length } else { "Transfer-Encoding: chunked" };
        let mut stream = TcpStream::connect(at).expect("the node listens");
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {at}\r\nContent-Encoding: snappy\r\n{framing}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).expect("the head is sent");
        silent.push(stream);
    }
    for number in 0..100 {
        let labels = write::labels(&[("__name__", "beside"), ("number", &number.to_string())]);
        let series = [(labels, vec![(now_ms(), 1.0)])];
        let response = write::write(at, None, &series).expect("an answer");
        assert!(response.is_success(), "write {number}: {response:?}");
    }
    drop(silent);
}

#[test]
fn writes_go_on_beside_stalled_writes_of_their_tenant() {
    let cluster = ClusterPlan::of(1).flag("--memory.limit=256MiB").start();
    let at = cluster.nodes[0].at.write;
    let head = format!("POST {} HTTP/1.1\r\nHost: {at}\r\nContent-Length: 200000", write::RECEIVE);
    for sent in [1_000, 199_000] {
        let request = [format!("{head}\r\n\r\n").into_bytes(), vec![0; sent]].concat();
        let stalled = Vec::from_iter((0..200).map(|_| {
            let mut stream = TcpStream::connect(at).expect("the node listens");
            // The node refuses those that arrive when the others have all the memory.
            let _ = stream.write_all(&request);
            stream
        }));
        pause(Duration::from_secs(2));
        for _ in 0..5 {
            let response =
                crate::limits::write_series(&cluster.nodes[0], "default-tenant", 0..5_000);
            assert!(response.is_success(), "beside writes of {sent} bytes: {response:?}");
        }
        drop(stalled);
    }
}
