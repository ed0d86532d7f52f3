//! What the HTTP ports take, count and cancel.

mod connections;
mod reloads;
mod requests;
mod signals;
mod writes;

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::{Node, write};

const LIMIT: Duration = Duration::from_secs(30);

fn ask(at: SocketAddr, method: &str, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = Request { method, path, headers, body: &[], framing: Framing::Length };
    http::send(at, &request).expect("an answer")
}

/// Sends a GET, and leaves the answer to the caller.
fn begin_get(stream: &mut TcpStream, path: &str) {
    stream.set_read_timeout(Some(LIMIT)).expect("a socket takes a timeout");
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the node reads");
}

/// Writes one sample of `up`.
fn write_with(node: &Node, path: &str, headers: &[(&str, &str)]) -> Response {
    let body = write::body(&[(write::labels(&[("__name__", "up")]), vec![(now_ms(), 1.0)])]);
    let request = Request { method: "POST", path, headers, body: &body, framing: Framing::Length };
    http::send(node.at.write, &request).expect("an answer")
}

/// Waits until `/metrics` has this line.
fn wait_metric(node: &Node, line: &str) {
    wait_for(line, LIMIT, || {
        let page = ask(node.at.http, "GET", "/metrics", &[("Authorization", "Bearer viewer")]).body;
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        let found: Vec<&str> = page.lines().filter(|found| found.starts_with(name)).collect();
        if found.contains(&line) { Ok(()) } else { Err(found.join("\n")) }
    });
}

fn wait_requests(node: &Node, handler: &str, code: u16, count: u64) {
    let labels = format!("handler=\"{handler}\",code=\"{code}\"");
    wait_metric(node, &format!("granary_http_requests_total{{{labels}}} {count}"));
}
