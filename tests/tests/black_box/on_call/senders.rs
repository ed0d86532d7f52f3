//! What senders may send, and what an operator learns about them.

use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::protocols::{JSON, Samples, attribute, endpoint_of};
use super::*;

const USAGE: &str = "/api/v1/granary/usage";

#[test]
fn each_protocol_accepts_zstd_within_the_limit_on_size() {
    let cluster = start_nodes(1, "write: {default: {request: {size_bytes_limit: 20000}}}", &[]);
    let node = &cluster.nodes[0];
    for protocol in 0..3 {
        let (path, content_type) = endpoint_of(protocol);
        let send = |encoding, plain: &[u8]| {
            let body = compress_to_vec(plain, CompressionLevel::Fastest);
            post(node, "a", path, &[content_type, ("Content-Encoding", encoding)], &body)
        };
        let name = format!("m{protocol}");
        let series = [write::labels(&[("__name__", &name)])];
        assert!(send("zstd", &Samples::now(&series).plain(protocol)).is_success());
        assert_eq!(stored(node, "a", &name), series);
        let bomb = send("zstd", &vec![b' '; 1 << 20]);
        assert!(bomb.status == 413 && bomb.body.contains("size_bytes_limit"), "{bomb:?}");
        assert_eq!(send("br", b"").status, 415);
    }
    assert!(get(node, "a", USAGE).to_string().contains("unsupported_format"));
    let misdirected = request(node.at.http, "a", ["POST", write::RECEIVE], &[], b"samples");
    assert_eq!(misdirected.unwrap().status, 404, "the port for queries");
    // These have no samples to lose.
    assert_eq!(post(node, "a", "/v1/traces", &[JSON], b"{}").status, 404);
    assert_eq!(post(node, "a", write::RECEIVE, &[], b"").status, 400);
    assert_eq!(metric_values(&cluster, "granary_receive_requests_dropped_total{code=\"400"), [0.0]);
    assert_eq!(metric_values(&cluster, "granary_receive_requests_dropped_total{code=\"404"), [1.0]);
}

#[test]
fn senders_that_share_their_series_are_told_which_attribute_to_promote() {
    let keep = "--receive.relabel-config=[{source_labels: [__name__], regex: m7.*, action: keep}]";
    let cluster = start_nodes(1, "write: {}", &[keep]);
    let node = &cluster.nodes[0];
    let series = (0..200).map(|n| write::labels(&[("__name__", &format!("m{n}"))]));
    let mut samples = Samples::now(&Vec::from_iter(series));
    let responses = [("x", 3), ("y", 2), ("x", 1)].map(|(shard, ago)| {
        samples.series.reverse();
        let samples = Samples { time_ms: samples.time_ms - ago * 1_000, ..samples.clone() };
        let body =
            samples.otlp(&json!([attribute("os.type", "linux"), attribute("my.shard", shard)]));
        post(node, "a", "/v1/metrics", &[JSON], &body).body
    });
    assert!(responses[2].contains("are mixed"), "{responses:?}");
    for text in [&responses[2], &get(node, "a", USAGE).to_string()] {
        assert!(
            text.contains("my.shard") && text.contains("promote_resource_attributes"),
            "{text}"
        );
    }
}

#[test]
fn the_log_names_the_sender_and_an_administrator_reads_only_the_labels_of_its_tenants() {
    let cluster = start_nodes(1, "write: {default: {max_global_series_per_metric: 1}}", &[]);
    let node = &cluster.nodes[0];
    let of = |name, email| write::labels(&[("__name__", name), ("email", email)]);
    let old = Samples { time_ms: 1_000, ..Samples::now(&[of("old", "x@bank")]) };
    let headers = [("X-Forwarded-For", "192.0.2.7"), ("User-Agent", "Prometheus/3.5.0")];
    assert_eq!(post(node, "b", write::RECEIVE, &headers, &old.body(0)).status, 400);
    let texts = ["were rejected", "user=b", "address=127.0.0.1", "192.0.2.7", "Prometheus/3.5.0"];
    assert_logged(node, &texts);
    send(node, "b", "b", &["1", "2", "3", "4"].map(|email| of("accounts", email)));
    for (path, secret) in [(format!("{USAGE}?tenant=b"), "x@bank"), ("/metrics".into(), "accounts")]
    {
        wait_for("the name in the view of all tenants", LIMIT, || {
            Some(call(node, "ops", "GET", &path).body)
                .filter(|it| it.contains(secret))
                .ok_or(path.clone())
        });
        let seen = call(node, "admin_a", "GET", &path).body;
        assert!(seen.contains("too_old") && !seen.contains(secret), "{seen}");
    }
    assert_eq!(
        reload(&cluster, "read: {tenants: {b: {blocked_queries: [{pattern: 'bank('}]}}}"),
        [500]
    );
    for (method, path) in [("POST", "/-/reload"), ("GET", "/api/v1/granary/status")] {
        assert!(call(node, "admin_a", method, path).body.contains("in the node's log"));
    }
}
