//! The SDK for Python exports cumulative points and deltas, and both give the same totals.

use std::path::Path;
use std::process::Command;

use tests::parts::{python_with, repository};
use tests::{ClusterPlan, Node, query};

use super::value;

/// The exporter is a package of its own. Older SDKs lack gauges and exemplars.
const IMPORTS: &str = "import opentelemetry.exporter.otlp.proto.http.metric_exporter; \
                       from opentelemetry.sdk.metrics import Exemplar";

fn send(python: &Path, node: &Node, tenant: &str, variables: &[(&str, &str)]) {
    let output = Command::new(python)
        .arg(repository().join("tests/otlp/send"))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", node.at.write))
        .env("OTEL_EXPORTER_OTLP_HEADERS", format!("THANOS-TENANT={tenant}"))
        .env("OTEL_RESOURCE_ATTRIBUTES", "service.name=cart,service.instance.id=1,zone=north")
        .env("NO_PROXY", "*")
        .envs(variables.iter().copied())
        .output()
        .expect("Python can be run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_sdk_writes_all_its_instruments() {
    let Some(python) = python_with("the OpenTelemetry SDK", IMPORTS) else { return };
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    send(&python, node, "cumulative", &[]);
    let variables = [
        ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "delta"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
    ];
    send(&python, node, "delta", &variables);

    for (tenant, total) in [("cumulative", "last_over_time"), ("delta", "increase")] {
        let own = format!(r#"tenant_id="{tenant}", job="cart", instance="1""#);
        let sizes = format!("{total}(reply_size_bytes{{{own}}}[1h])");
        for (expression, expected) in [
            (format!(r#"{total}(http_requests_total{{{own}, status="200"}}[1h])"#), "6"),
            (format!("http_active{{{own}}}"), "-3"),
            (format!("cpu_load_ratio{{{own}}}"), "0.75"),
            (format!("{total}(http_duration_milliseconds_sum{{{own}}}[1h])"), "999"),
            (format!(r#"{total}(http_duration_milliseconds_bucket{{{own}, le="50"}}[1h])"#), "6"),
            (format!("histogram_sum({sizes})"), "1998"),
            (format!("round(9 * histogram_fraction(20, 200, {sizes}))"), "3"),
            (
                format!(r#"target_info{{{own}, zone="north", telemetry_sdk_language="python"}}"#),
                "1",
            ),
        ] {
            assert_eq!(value(node, &expression, None).as_deref(), Ok(expected), "{expression}");
        }
    }
    let first = r#"min_over_time(http_requests_total{tenant_id="cumulative"}[1h])"#;
    let first = value(node, first, None).unwrap();
    // The start is a zero of its own, unless it is in the millisecond of the first point.
    assert!(first == "0" || first == "1", "{first}");

    let form = [("metric", "http_requests_total".to_owned())];
    let metadata = query::ask_by_get(node.at.http, "/api/v1/metadata", &form, &[]).unwrap().data;
    let entry = &metadata["http_requests_total"][0];
    assert_eq!([&entry["type"], &entry["help"]], ["counter", "Served."]);
    let form = [("query", r#"http_requests_total{tenant_id="delta"}"#.to_owned())];
    let found = query::ask(node.at.http, "/api/v1/query_exemplars", &form, &[]).unwrap().data;
    let labels = &found[0]["exemplars"][0]["labels"];
    assert_eq!(labels["trace_id"], format!("{:032x}", 0xabc), "{found}");
}
