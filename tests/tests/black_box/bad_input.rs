//! Broken, oversize and forbidden writes: each gets its status and a reason, good series in the
//! same request are stored, and the node keeps running.

use std::time::Duration;

use proto::record::{MetadataEntry, MetricType};
use proto::remote_write::RequestWriter;
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::query::{answer, instant};
use tests::{Cluster, ClusterPlan, Node, write};

const LIMIT: Duration = Duration::from_secs(20);
/// `--receive.request-bytes-max` of the node.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// `--receive.decoded-bytes-max` of the node.
const DECODED_BYTES_MAX: usize = 256 << 10;

fn cluster() -> Cluster {
    let plan = ClusterPlan::of(1).flag("--receive.accept-age=1h").flag("--receive.accept-ahead=5m");
    plan.flag("--receive.request-bytes-max=64KiB")
        .flag("--receive.decoded-bytes-max=256KiB")
        .start()
}

/// A field of wire type 2.
pub fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    proto::varint::put_uvarint(&mut out, bytes.len() as u64);
    out.extend_from_slice(bytes);
    out
}

/// Label entries in this order, also invalid ones.
pub fn raw_labels(pairs: &[(&str, &str)]) -> Vec<u8> {
    pairs
        .iter()
        .flat_map(|(name, value)| {
            field(1, &[field(1, name.as_bytes()), field(2, value.as_bytes())].concat())
        })
        .collect()
}

pub fn sample(time: i64, value: f64) -> Vec<u8> {
    let mut out = vec![0x09];
    out.extend_from_slice(&value.to_le_bytes());
    out.push(0x10);
    proto::varint::put_uvarint(&mut out, time as u64);
    field(2, &out)
}

/// A request with one series that has these fields.
pub fn request(parts: &[Vec<u8>]) -> Vec<u8> {
    field(1, &parts.concat())
}

pub fn post(node: &Node, tenant: &str, plain: &[u8]) -> Response {
    let body = write::compressed(plain);
    write::post(node.at.write, Some(tenant), &body, Framing::Length).expect("an answer")
}

/// The values of a metric now, by the label `l`.
pub fn stored(node: &Node, metric: &str) -> Vec<(String, String)> {
    let found = instant(node.at.http, metric, Some(now_ms() + 1)).expect("an answer");
    found.by_label("l").into_iter().collect()
}

fn assert_refused(response: &Response, status: u16, word: &str) {
    assert_eq!(response.status, status, "{word}: {response:?}");
    assert!(response.body.contains(word), "the answer lacks {word:?}: {response:?}");
}

#[test]
fn broken_requests_are_refused_and_the_node_keeps_running() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let good = request(&[raw_labels(&[("__name__", "before"), ("l", "x")]), sample(now, 1.0)]);
    assert!(post(node, "t", &good).is_success());

    let packed = write::compressed(&good);
    for broken in [&b"not snappy at all"[..], &[0xff; 40], &packed[..packed.len() - 3], &[]] {
        let response = write::post(node.at.write, Some("t"), broken, Framing::Length);
        assert_refused(&response.expect("an answer"), 400, "snappy");
    }
    for broken in [&[0x0a, 0x7f][..], b"\x0a\x02\x0a\x09", b"\x08\x01", &[0xff; 12]] {
        assert_refused(&post(node, "t", broken), 400, "WriteRequest");
    }
    for name in ["a/b", "..", "with space", &"x".repeat(151)] {
        let response = post(node, name, &good);
        assert_refused(&response, 400, "THANOS-TENANT");
    }
    // Whichever byte is flipped, the node answers and does not crash.
    for at in 0..packed.len() {
        let mut flipped = packed.clone();
        flipped[at] ^= 0x55;
        let response = write::post(node.at.write, Some("fuzz"), &flipped, Framing::Length);
        assert!(response.is_ok_and(|r| r.status == 204 || r.status == 400), "byte {at}");
    }
    node.is_ready().expect("the node goes on");
    assert_eq!(stored(node, "before{tenant_id=\"t\"}"), [("x".to_owned(), "1".to_owned())]);
}

#[test]
fn types_encodings_and_sizes_have_their_own_statuses() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let time = now_ms();
    let good = request(&[raw_labels(&[("__name__", "sized"), ("l", "x")]), sample(time, 1.0)]);
    let body = write::compressed(&good);
    let v3 = "application/x-protobuf;proto=io.prometheus.write.v3.Request";
    for (kind, encoding) in
        [("application/json", "snappy"), (v3, "snappy"), ("application/x-protobuf", "gzip")]
    {
        let headers = [("Content-Type", kind), ("Content-Encoding", encoding)];
        let path = write::RECEIVE;
        let framing = Framing::Length;
        let request = Request { method: "POST", path, headers: &headers, body: &body, framing };
        let response = http::send(node.at.write, &request).expect("an answer");
        assert_eq!(response.status, 415, "{kind} {encoding}: {response:?}");
    }
    // A compressed body over the limit, with and without a Content-Length that says so.
    let large = vec![0xaa; REQUEST_BYTES_MAX + 1];
    for framing in [Framing::Length, Framing::Chunked(8 << 10)] {
        let response = write::post(node.at.write, None, &large, framing).expect("an answer");
        assert_refused(&response, 413, "--receive.request-bytes-max");
    }
    // A small body that is over the limit when it is decompressed.
    let bomb = write::compressed(&vec![0; DECODED_BYTES_MAX + 1]);
    assert!(bomb.len() < REQUEST_BYTES_MAX);
    let response = write::post(node.at.write, None, &bomb, Framing::Length).expect("an answer");
    assert_refused(&response, 413, "--receive.decoded-bytes-max");
    for framing in [Framing::Http10, Framing::Chunked(7), Framing::Length] {
        let response = write::post(node.at.write, Some("t"), &body, framing).expect("an answer");
        assert!(response.is_success(), "{framing:?}: {response:?}");
    }
    assert_eq!(stored(node, "sized"), [("x".to_owned(), "1".to_owned())]);
}

#[test]
fn web_pages_and_requests_of_two_tenants_are_refused() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let good = request(&[raw_labels(&[("__name__", "m"), ("l", "x")]), sample(now_ms(), 1.0)]);
    let body = write::compressed(&good);
    let tenant = write::TENANT_HEADER;
    let origin = [("Origin", "http://pages.example")];
    // A proxy may add its header without removing the client's.
    let twice = [(tenant, "client"), (tenant, "proxy")];
    for (headers, status, word) in [(&origin[..], 403, "Origin"), (&twice, 400, tenant)] {
        let path = write::RECEIVE;
        let framing = Framing::Length;
        let request = Request { method: "POST", path, headers, body: &body, framing };
        assert_refused(&http::send(node.at.write, &request).expect("an answer"), status, word);
    }
    assert_eq!(stored(node, "m"), []);
}

/// Labels of the metric `beside`.
fn beside(l: &str) -> Vec<u8> {
    raw_labels(&[("__name__", "beside"), ("l", l)])
}

/// A request with a bad and a good series: the answer is a 400 that names the bad one, and the good
/// one is stored.
#[test]
fn a_bad_series_takes_nothing_from_a_good_one() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let hour = 3_600_000;
    let long = "v".repeat(4_097);
    let bad: [(&str, Vec<Vec<u8>>, &str); 9] = [
        ("empty", vec![sample(now, 1.0)], "label"),
        ("no-name", vec![raw_labels(&[("l", "z")]), sample(now, 1.0)], "__name__"),
        (
            "twice",
            vec![raw_labels(&[("__name__", "b"), ("x", "1"), ("x", "2")]), sample(now, 1.0)],
            "twice",
        ),
        (
            "empty-name",
            vec![raw_labels(&[("", "v"), ("__name__", "b")]), sample(now, 1.0)],
            "empty",
        ),
        (
            "long",
            vec![raw_labels(&[("__name__", "b"), ("x", &long)]), sample(now, 1.0)],
            "max_label_value_length",
        ),
        ("old", vec![beside("old"), sample(now - 2 * hour, 1.0)], "--receive.accept-age"),
        ("new", vec![beside("new"), sample(now + hour, 1.0)], "--receive.accept-ahead"),
        ("histogram", vec![beside("histogram"), field(4, &[0x18, 0x01])], "histogram"),
        (
            "utf8",
            vec![field(1, &[field(1, &[0xff]), field(2, b"v")].concat()), sample(now, 1.0)],
            "UTF-8",
        ),
    ];
    for (case, fields, word) in bad {
        let good = request(&[beside(&format!("good-{case}")), sample(now, 2.0)]);
        let response = post(node, "t", &[request(&fields), good].concat());
        assert_refused(&response, 400, word);
        let found = stored(node, &format!("beside{{l=\"good-{case}\"}}"));
        assert_eq!(found, [(format!("good-{case}"), "2".to_owned())], "{case}: {}", response.body);
    }
    // Floats are stored even if their series also has a bad exemplar and a bad histogram.
    let mixed = [beside("mixed"), sample(now, 3.0), field(3, &[]), field(4, &[0x18, 0x01])];
    assert_refused(&post(node, "t", &request(&mixed)), 400, "mixed");
    assert_eq!(stored(node, "beside{l=\"mixed\"}"), [("mixed".to_owned(), "3".to_owned())]);
    for l in ["old", "new", "histogram"] {
        assert_eq!(stored(node, &format!("beside{{l=\"{l}\"}}")), [], "{l}");
    }
    node.is_ready().expect("the node goes on");
}

#[test]
fn the_same_series_in_another_order_of_labels_is_the_same_series() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let sorted = raw_labels(&[("__name__", "ordered"), ("a", "1"), ("l", "x")]);
    let shuffled = raw_labels(&[("l", "x"), ("__name__", "ordered"), ("a", "1")]);
    assert!(post(node, "t", &request(&[sorted, sample(now - 1000, 1.0)])).is_success());
    let again = request(&[shuffled, sample(now, 2.0)]);
    assert!(post(node, "t", &again).is_success());
    // Repeating a sample is fine; another value for its time is an error.
    assert!(post(node, "t", &again).is_success());
    let sorted = raw_labels(&[("__name__", "ordered"), ("a", "1"), ("l", "x")]);
    assert_refused(&post(node, "t", &request(&[sorted, sample(now, 9.0)])), 400, "ordered");
    let count = instant(node.at.http, "count_over_time(ordered[1m])", Some(now + 1));
    let series = count.expect("an answer").series();
    assert_eq!(series.len(), 1, "{series:?}");
    assert_eq!(series[0].points[0].1, "2");
}

#[test]
fn metadata_is_kept_and_served() {
    let cluster = cluster();
    let node = &cluster.nodes[0];
    let mut request = RequestWriter::default();
    request.metadata(&MetadataEntry {
        family: "http_requests_total".to_owned(),
        metric_type: MetricType::Counter,
        help: "Requests answered.".to_owned(),
        unit: String::new(),
    });
    let labels = write::labels(&[("__name__", "http_requests_total"), ("l", "x")]);
    request.series(&labels, &[(now_ms(), 1.0)]);
    assert!(post(node, "t", request.as_bytes()).is_success());
    wait_for("the metadata", LIMIT, || {
        let found = answer(http::get(node.at.http, "/api/v1/metadata")?)?.data;
        let entry = &found["http_requests_total"][0];
        let right = entry["type"] == "counter" && entry["help"] == "Requests answered.";
        if right { Ok(()) } else { Err(found.to_string()) }
    });
}
