//! What common SDKs and Collectors send is stored with the right values.

use std::time::Duration;

use proto::wire::{put_bytes_field, put_double_field, put_varint_field};
use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::http::Response;
use tests::{ClusterPlan, Node};

use super::{JSON, post, request, value};

const LIMIT: Duration = Duration::from_secs(120);
const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;

/// Repeats a request after 503, as an exporter does.
fn export(node: &Node, content_type: (&str, &str), body: &[u8]) -> Response {
    wait_for("an export", LIMIT, || {
        let response = post(node.at.write, "/v1/metrics", &[content_type], body)?;
        if response.status == 503 { Err(response.body) } else { Ok(response) }
    })
}

fn send(node: &Node, name: &str, temporality: u64, points: &[Value]) {
    let sum =
        json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points});
    let response = export(node, JSON, &request(&[json!({"name": name, "sum": sum})]));
    assert_eq!((response.status, response.body.as_str()), (200, "{}"), "{name}");
}

fn point(start_ms: i64, time_ms: i64, value: i64) -> Value {
    let [start_ns, time_ns] = [start_ms, time_ms].map(|ms| ms * 1_000_000);
    json!({"startTimeUnixNano": start_ns, "timeUnixNano": time_ns, "asInt": value})
}

fn value_at(node: &Node, expression: &str, time_ms: i64) -> String {
    wait_for("a complete response", LIMIT, || value(node, expression, Some(time_ms)))
}

#[test]
fn a_new_start_does_not_reset_a_running_counter() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let first_ms = now_ms() - 540_000;
    for minute in 0..10 {
        let start_ms = first_ms + if minute < 5 { -20_000 } else { 260_000 };
        let point = point(start_ms, first_ms + minute * 60_000, 1_000_000_000_000 + minute * 6000);
        send(node, "bytes", CUMULATIVE, &[point]);
    }
    assert_eq!(value_at(node, "increase(bytes_total[9m])", first_ms + 540_000), "54000");
}

#[test]
fn the_zero_of_a_start_never_lies_among_the_samples_of_its_series() {
    let cluster = ClusterPlan::of(3)
        .flag("--receive.replication-factor=2")
        .flag("--receive.start-timestamps")
        .flag("--receive.request-timeout=60s")
        .flag("--receive.fallback-after=30s")
        .start();
    let now = now_ms();
    let at = |second: i64| now - 60_000 + second * 1000;
    let stored = [point(0, at(0), 1003), point(0, at(10), 1004)];
    // Each series has two owners, so one of the nodes must ask the others.
    for name in ["wrong", "restarted"] {
        send(&cluster.nodes[0], name, CUMULATIVE, &stored);
    }
    for (node, n) in cluster.nodes.iter().zip(0..) {
        send(node, "wrong", CUMULATIVE, &[point(at(5 + n), at(20 + n), 1005)]);
        send(node, "restarted", CUMULATIVE, &[point(at(15 + 10 * n), at(20 + 10 * n), 2000)]);
    }
    let together = [&stored[..], &[point(at(5), at(20), 1005)]].concat();
    send(&cluster.nodes[1], "together", CUMULATIVE, &together);
    for (expression, expected) in [
        ("min_over_time(wrong_total[5m])", "1003"),
        ("min_over_time(together_total[5m])", "1003"),
        ("resets(restarted_total[5m])", "3"),
    ] {
        assert_eq!(value_at(&cluster.nodes[2], expression, now), expected, "{expression}");
    }
}

#[test]
fn deltas_of_one_millisecond_are_added_across_requests_and_retries_are_not() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    for (name, deltas, total) in [
        ("starts", [(1000, 1), (2000, 1)], "2"),
        ("falling", [(1000, 60), (1000, 25)], "85"),
        ("rising", [(1000, 25), (1000, 60)], "85"),
    ] {
        for (age_ms, delta) in deltas.repeat(2) {
            send(node, name, DELTA, &[point(now - age_ms, now, delta)]);
        }
        assert_eq!(value_at(node, &format!("increase({name}_total[1m])"), now), total, "{name}");
    }
}

#[test]
fn equal_deltas_of_two_senders_are_added() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let points = [point(now - 1000, now, 1)];
    let sum = json!({"aggregationTemporality": DELTA, "isMonotonic": true, "dataPoints": points});
    for shard in ["a", "b", "a"] {
        let body = json!({"resourceMetrics": [{
            "resource": {"attributes": [{"key": "my.shard", "value": {"stringValue": shard}}]},
            "scopeMetrics": [{"metrics": [{"name": "orders", "sum": sum}]}],
        }]});
        assert_eq!(export(node, JSON, body.to_string().as_bytes()).status, 200);
    }
    assert_eq!(value_at(node, "increase(orders_total[1m])", now), "2");
}

#[test]
fn hosts_pods_and_processes_of_one_service_stay_apart_on_any_node() {
    let cluster = ClusterPlan::of(3).start();
    let end_ms = now_ms() / 60_000 * 60_000;
    for key in ["host.name", "k8s.pod.name", "container.id", "process.pid"] {
        for (node, sender) in cluster.nodes.iter().zip(1..) {
            let attributes = [("service.name", key.to_owned()), (key, sender.to_string())]
                .map(|(key, text)| json!({"key": key, "value": {"stringValue": text}}));
            // Each counts 10 a second from its own value. Its deltas end on the minute.
            let times = (0..=5).map(|step| (step, end_ms - (5 - step) * 60_000));
            let totals =
                times.clone().map(|(step, ms)| point(0, ms + sender, sender * 9000 + step * 600));
            let deltas = times.skip(1).map(|(_, ms)| point(ms - 60_000, ms, sender));
            let metrics =
                [("sent", CUMULATIVE, Vec::from_iter(totals)), ("orders", DELTA, deltas.collect())];
            let metrics = metrics.map(|(name, temporality, points)| {
                json!({"name": name, "sum": {
                    "aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points,
                }})
            });
            let body = json!({"resourceMetrics": [{
                "resource": {"attributes": attributes}, "scopeMetrics": [{"metrics": metrics}],
            }]});
            let response = export(node, JSON, body.to_string().as_bytes());
            assert_eq!((response.status, response.body.as_str()), (200, "{}"), "{key}");
        }
        for (expression, expected) in [
            (format!("round(sum(rate(sent_total{{job='{key}'}}[5m])))"), "30"),
            (format!("sum(increase(orders_total{{job='{key}'}}[5m]))"), "30"),
        ] {
            assert_eq!(
                value_at(&cluster.nodes[0], &expression, end_ms + 1000),
                expected,
                "{expression}"
            );
        }
    }
}

fn put_fixed(out: &mut Vec<u8>, number: u8, value: u64) {
    out.push(number << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}

fn nested(number: u64, content: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes_field(&mut message, number, content);
    message
}

/// A batch of `http.server.request.duration` in protobuf, with one observation in each bucket.
fn batch(points: usize, temporality: u64, time_ms: i64) -> Vec<u8> {
    let mut histogram = Vec::new();
    for number in 0..points {
        let mut point = Vec::new();
        put_fixed(&mut point, 3, time_ms.cast_unsigned() * 1_000_000);
        put_fixed(&mut point, 4, 15);
        put_double_field(&mut point, 5, 1.5);
        put_bytes_field(&mut point, 6, &1_u64.to_le_bytes().repeat(15));
        let bounds = (1..15).flat_map(|bound| (f64::from(bound) / 8.0).to_le_bytes());
        put_bytes_field(&mut point, 7, &Vec::from_iter(bounds));
        for (key, text) in [
            ("http.request.method", "GET"),
            ("http.response.status_code", "200"),
            ("http.route", &format!("/api/v1/customers/:customer/orders/{number}")),
            ("network.protocol.version", "1.1"),
            ("server.address", "checkout.shop.svc.cluster.local"),
        ] {
            let pair = [nested(1, key.as_bytes()), nested(2, &nested(1, text.as_bytes()))];
            put_bytes_field(&mut point, 9, &pair.concat());
        }
        put_bytes_field(&mut histogram, 1, &point);
    }
    put_varint_field(&mut histogram, 2, temporality);
    let metric =
        [nested(1, b"http.server.request.duration"), nested(3, b"s"), nested(9, &histogram)];
    nested(1, &nested(2, &nested(2, &metric.concat())))
}

#[test]
fn a_batch_of_histograms_fits_in_the_limit_of_a_small_node() {
    // A quarter of the Collector's 8,192 points, and a quarter of the limit that 2 GiB give.
    const POINTS: usize = 2048;
    let cluster = ClusterPlan::of(1)
        .flag("--receive.request-bytes-max=2MiB")
        .flag("--receive.decoded-bytes-max=8MiB")
        .start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    for temporality in [CUMULATIVE, DELTA] {
        let body = batch(POINTS, temporality, now);
        let response = export(node, ("Content-Type", "application/x-protobuf"), &body);
        assert_eq!((response.status, response.body.as_str()), (200, ""));
    }
    let buckets = r#"sum(http_server_request_duration_seconds_bucket{le="0.5"})"#;
    assert_eq!(value_at(node, buckets, now), (2 * POINTS * 4).to_string());
}

#[test]
fn a_long_command_line_costs_target_info_only_its_label() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let long = "x".repeat(5000);
    let attributes = [("service.name", "cart"), ("zone", "north"), ("process.command_args", &long)]
        .map(|(key, text)| json!({"key": key, "value": {"stringValue": text}}));
    let metrics = [json!({"name": "m", "gauge": {"dataPoints": [point(0, now, 7)]}})];
    let entry =
        json!({"resource": {"attributes": attributes}, "scopeMetrics": [{"metrics": metrics}]});
    let response = export(node, JSON, json!({"resourceMetrics": [entry]}).to_string().as_bytes());
    let partial = &serde_json::from_str::<Value>(&response.body).unwrap()["partialSuccess"];
    assert_eq!(partial["rejectedDataPoints"], "0", "{partial}");
    assert!(partial["errorMessage"].as_str().unwrap().contains("process.command_args"));
    assert_eq!(value_at(node, r#"m * on (job) target_info{zone="north"}"#, now), "7");
}
