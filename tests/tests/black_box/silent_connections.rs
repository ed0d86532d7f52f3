//! Connections that announce a body and never send it do not use up the memory budget of others.

use std::io::Write;
use std::net::TcpStream;

use tests::clock::now_ms;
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
