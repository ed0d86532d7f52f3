//! A form that is small when compressed and vast when decompressed is refused and costs no memory.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use tests::http::{self, Framing, Request};
use tests::{ClusterPlan, Node};

/// Bytes of the form when it is decompressed.
const PLAIN_BYTES: usize = 100 << 20;
/// How much the memory of a node may grow because of them.
const GROWTH_BYTES_MAX: u64 = 32 << 20;

/// Peak memory of a node.
fn peak_bytes(node: &mut Node) -> u64 {
    let status = format!("/proc/{}/status", node.process().pid());
    let status = std::fs::read_to_string(status).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its peak");
    let kib = line.trim().strip_suffix(" kB").and_then(|kib| kib.parse::<u64>().ok());
    kib.expect("a number") << 10
}

#[test]
fn a_compressed_form_is_refused_and_costs_no_memory() {
    let mut cluster = ClusterPlan::of(1).start();
    let node = &mut cluster.nodes[0];
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(&vec![0; PLAIN_BYTES]).expect("memory can be written");
    let body = packed.finish().expect("memory can be written");
    let before = peak_bytes(node);
    for path in ["/api/v1/query", "/api/v1/series", "/api/v1/parse_query"] {
        let form = ("Content-Type", "application/x-www-form-urlencoded");
        let headers = [form, ("Content-Encoding", "gzip")];
        let framing = Framing::Length;
        let request = Request { method: "POST", path, headers: &headers, body: &body, framing };
        let response = http::send(node.at.http, &request).expect("an answer");
        assert_eq!(response.status, 415, "{path}: {response:?}");
    }
    let grown = peak_bytes(node) - before;
    assert!(grown < GROWTH_BYTES_MAX, "the node took {grown} bytes more");
}
