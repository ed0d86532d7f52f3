//! What a sender is told, and the file of settings.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::http::Response;
use tests::node::granary;
use tests::{ClusterPlan, query};

use super::{JSON, post, request, value};

const PROTOBUF: (&str, &str) = ("Content-Type", "application/x-protobuf");
const GZIP: (&str, &str) = ("Content-Encoding", "gzip");

fn gauge(name: &str, time_ms: i64) -> Value {
    let point = json!({"timeUnixNano": time_ms * 1_000_000, "asInt": 7});
    json!({"name": name, "unit": "s", "gauge": {"dataPoints": [point]}})
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("a vector takes all bytes");
    encoder.finish().expect("a vector takes all bytes")
}

#[test]
fn each_outcome_has_its_answer() {
    let cluster = ClusterPlan::of(1)
        .flag("--receive.request-bytes-max=1MiB")
        .flag("--receive.decoded-bytes-max=2MiB")
        .start();
    let node = &cluster.nodes[0];
    let good = request(&[gauge("good", now_ms())]);
    for path in ["/api/v1/otlp/v1/metrics", "/api/v1/otlp", "/otlp/v1/metrics", "/v1/metrics"] {
        let answer = post(node.at.write, path, &[JSON, GZIP], &gzip(&good)).unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (200, "{}"), "{path}");
        assert!(answer.header("X-Granary-Durable").is_some());
    }

    let point = json!({"timeUnixNano": 5e9, "bucketCounts": [0, 0], "explicitBounds": [1]});
    let histogram = json!({"aggregationTemporality": 2, "dataPoints": [point]});
    let old = json!({"name": "old", "histogram": histogram});
    let mixed = request(&[old.clone(), gauge("", 0), gauge("a", now_ms()), gauge("b", now_ms())]);
    let answer = post(node.at.write, "/v1/metrics", &[JSON], &mixed).unwrap();
    let partial = &serde_json::from_str::<Value>(&answer.body).unwrap()["partialSuccess"];
    assert_eq!((answer.status, &partial["rejectedDataPoints"]), (200, &json!("2")), "{partial}");
    let message = partial["errorMessage"].as_str().unwrap();
    assert!(message.contains("--receive.accept-age") && message.contains("time_unix_nano"));
    assert_eq!(value(node, "a_seconds + good_seconds", None).as_deref(), Ok("14"));

    let deep = [&b"{\"a\":"[..], &[b'['; 500_000]].concat();
    // Small in the body, and long in each of its series.
    let buckets: Vec<u32> = (0..5000).collect();
    let point = json!({
        "timeUnixNano": now_ms() * 1_000_000, "bucketCounts": buckets, "explicitBounds": buckets,
        "attributes": [{"key": "k", "value": {"stringValue": "v".repeat(1000)}}],
    });
    let wide =
        json!({"name": "wide", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}});
    for (headers, body, status, part) in [
        (&[JSON][..], request(&[old]), 400, "too old"),
        (&[JSON], deep, 400, "levels of nesting"),
        (&[JSON, GZIP], good.clone(), 400, "not gzip"),
        (&[JSON], request(&[wide]), 413, "--receive.decoded-bytes-max"),
        (&[JSON, GZIP], gzip(&vec![b' '; 32 << 20]), 413, "--receive.decoded-bytes-max"),
        (&[JSON, ("Content-Encoding", "zstd")], good.clone(), 400, "not zstd"),
        (&[JSON, ("Content-Encoding", "br")], good.clone(), 415, "send gzip"),
        (&[("Content-Type", "text/plain")], good.clone(), 415, "application/x-protobuf"),
        (&[JSON, ("Origin", "http://page.example")], good.clone(), 403, "pages"),
    ] {
        let answer = post(node.at.write, "/v1/metrics", headers, &body).unwrap();
        assert_eq!(answer.status, status, "{}", answer.body);
        let found: Value = serde_json::from_str(&answer.body).unwrap();
        assert!(found["message"].as_str().unwrap().contains(part), "{found}");
    }
    let answer = post(node.at.write, "/v1/metrics", &[PROTOBUF], &good).unwrap();
    assert_eq!((answer.status, answer.header("Content-Type")), (400, Some(PROTOBUF.1)));
    assert!(answer.body.starts_with("\x08\x03\x12"), "{:?}", answer.body);
}

#[test]
fn a_sender_needs_a_login_and_its_tenant_has_its_own_names() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("otlp.yml");
    let flag = format!("--receive.otlp-config-file={}", file.display());
    std::fs::write(&file, "otlp: {translation_strategy: Plain}").unwrap();
    let checked = granary().args(["config", "check", &flag]).output().unwrap();
    let error = String::from_utf8_lossy(&checked.stderr);
    assert!(!checked.status.success() && error.contains("NoTranslation"), "{error}");

    std::fs::write(&file, "tenants: {a: {translation_strategy: NoTranslation}}").unwrap();
    let users = folder.path().join("web.yml");
    std::fs::write(&users, crate::users::USERS).unwrap();
    let cluster = ClusterPlan::of(1)
        .flag(&flag)
        .flag(&format!("--http.config={}", users.display()))
        .flag("--debug.reload-interval=100ms")
        .start();
    let at = &cluster.nodes[0].at;
    let body = request(&[gauge("my.metric", now_ms())]);
    for (token, tenant, status, code) in [
        ("wrong", "a", 401, json!(16)),
        ("reader", "a", 403, json!(7)),
        ("writer", "b", 403, json!(7)),
        ("writer", "a", 200, Value::Null),
        ("gateway", "b", 200, Value::Null),
    ] {
        let answer = post_as(token, tenant, at.write, &body);
        let found: Value = serde_json::from_str(&answer.body).unwrap();
        assert_eq!((answer.status, &found["code"]), (status, &code), "{token}");
    }
    assert_eq!(names(at.http, "a"), json!(["my.metric"]));
    assert_eq!(names(at.http, "b"), json!(["my_metric_seconds"]));

    let changed = "otlp: {translation_strategy: UnderscoreEscapingWithoutSuffixes}";
    std::fs::write(&file, changed).unwrap();
    wait_for("the changed file to count", Duration::from_secs(30), || {
        post_as("writer", "a", at.write, &body);
        let found = names(at.http, "a");
        if found == json!(["my.metric", "my_metric"]) { Ok(()) } else { Err(found.to_string()) }
    });
}

fn post_as(token: &str, tenant: &str, address: SocketAddr, body: &[u8]) -> Response {
    let headers = [JSON, ("Authorization", &format!("Bearer {token}")), ("THANOS-TENANT", tenant)];
    post(address, "/v1/metrics", &headers, body).expect("the node answers")
}

/// The names of a tenant's metrics.
fn names(address: SocketAddr, tenant: &str) -> Value {
    let form = [("match[]", format!(r#"{{tenant_id="{tenant}"}}"#))];
    let headers = [("Authorization", "Bearer viewer")];
    let answer = query::ask_by_get(address, "/api/v1/label/__name__/values", &form, &headers);
    answer.expect("the node answers").data
}
