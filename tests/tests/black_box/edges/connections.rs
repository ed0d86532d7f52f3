//! A query ends with its client. The node does not end a connection that is still of use.

use std::io::Read;

use tests::ClusterPlan;
use tests::clock::pause;
use tests::query::seconds;

use super::*;

/// Starts a query whose answer is far larger than the buffers of a socket.
fn begin_large_answer(node: &Node) -> TcpStream {
    let end_ms = now_ms();
    let start_ms = end_ms - 10_000;
    let series: Vec<_> = (0..50)
        .map(|n| write::labels(&[("__name__", "large"), ("n", &n.to_string())]))
        .map(|labels| (labels, vec![(start_ms, 1.0 / 3.0)]))
        .collect();
    assert_eq!(write::write(node.at.write, None, &series).expect("an answer").status, 204);
    let range = format!("start={}&end={}&step=0.001", seconds(start_ms), seconds(end_ms));
    let mut stream = TcpStream::connect(node.at.http).expect("the node listens");
    begin_get(&mut stream, &format!("/api/v1/query_range?query=large&{range}"));
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

#[test]
fn a_query_ends_with_its_client() {
    let cluster = ClusterPlan::of(1).flag("--query.max-concurrent=1").start();
    let node = &cluster.nodes[0];
    let heavy = http::encoded("stddev_over_time(vector(time())[10d:1s])");
    let mut client = TcpStream::connect(node.at.http).expect("the node listens");
    begin_get(&mut client, &format!("/api/v1/query_range?query={heavy}&start=0&end=11000&step=1"));
    for (what, status) in [("the only slot to be taken", 503), ("the slot to be free", 200)] {
        wait_for(what, LIMIT, || {
            let next = http::get(node.at.http, "/api/v1/query?query=1&timeout=200ms")?;
            if next.status == status { Ok(()) } else { Err(next.body) }
        });
        // The second time the socket is closed already.
        let _ = client.shutdown(std::net::Shutdown::Both);
    }
    wait_requests(node, "query_range", 499, 1);
    drop(begin_large_answer(node));
    wait_requests(node, "query_range", 499, 2);
}

#[test]
fn an_idle_connection_outlasts_the_pause_between_two_batches() {
    let cluster = ClusterPlan::of(1).start();
    let mut stream = TcpStream::connect(cluster.nodes[0].at.write).expect("the node listens");
    // Prometheus sends a batch after 5 s at the latest.
    pause_after_request(&mut stream, Duration::from_secs(6));
    pause_after_request(&mut stream, Duration::ZERO);
}

fn pause_after_request(stream: &mut TcpStream, idle: Duration) {
    begin_get(stream, write::RECEIVE);
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the connection is open");
        head.push(byte[0]);
    }
    assert!(head.starts_with(b"HTTP/1.1 4"), "{}", String::from_utf8_lossy(&head));
    pause(idle);
}

#[test]
fn an_answer_gets_the_whole_grace_period() {
    let mut cluster = ClusterPlan::of(1).start();
    let node = &mut cluster.nodes[0];
    let _silent = TcpStream::connect(node.at.http).expect("the node listens");
    let mut stream = begin_large_answer(node);
    node.terminate();
    // The long form outlasts actix' own limit of 30 s.
    let seconds = std::env::var("GRACE_PAUSE_SECONDS").map_or(2, |text| text.parse().unwrap());
    pause(Duration::from_secs(seconds));
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).expect("the rest of the answer");
    assert!(rest.ends_with(b"}\r\n0\r\n\r\n"), "it was cut off after {} bytes", rest.len());
    assert_eq!(node.wait_end().code(), Some(0));
}
