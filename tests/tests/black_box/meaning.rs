//! Series keep Prometheus' meaning.

mod merged_blocks;
mod metadata;

use std::time::Duration;

use serde_json::json;
use tests::clock::{now_ms, wait_for};
use tests::http::Response;
use tests::query::{ask_by_get, instant, range};
use tests::{ClusterPlan, Node, write};

const LIMIT: Duration = Duration::from_secs(90);

fn send(node: &Node, tenant: &str, labels: &[(&str, &str)], samples: Vec<(i64, f64)>) {
    let series = [(write::labels(labels), samples)];
    wait_written(|| write::write(node.at.write, Some(tenant), &series));
}

/// Repeats a write after 503, as a sender does: a new node may not know its peers yet.
fn wait_written(write: impl Fn() -> Result<Response, String>) {
    let response = wait_for("a write", LIMIT, || {
        let response = write()?;
        if response.status == 503 { Err(response.body) } else { Ok(response) }
    });
    assert!(response.is_success(), "{response:?}");
}

/// The value of a query with one series; "" if it has none.
fn value(node: &Node, query: &str, time_ms: i64) -> String {
    let answer = wait_for("a complete answer", LIMIT, || {
        instant(node.at.http, query, Some(time_ms))?.complete()
    });
    let series = answer.series();
    assert!(series.len() <= 1, "{query}: {series:?}");
    series.first().map(|series| series.points[0].1.clone()).unwrap_or_default()
}

fn label_values(node: &Node, name: &str) -> serde_json::Value {
    let path = format!("/api/v1/label/{name}/values");
    ask_by_get(node.at.http, &path, &[], &[]).expect("an answer").data
}

#[test]
fn sent_tenant_labels_and_external_labels_are_shown_and_matched() {
    let plan = ClusterPlan::of(1).flag("--label=cluster=\"eu1\"").flag("--query.external-labels");
    let cluster = plan.flag("--label=receive_replica=\"0\"").start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    for (sent, orders) in [("c1", 12.0), ("c2", 202.0), ("c3", 3002.0)] {
        send(node, "shop", &[("__name__", "orders"), ("tenant_id", sent)], vec![(now, orders)]);
    }
    for (query, expected) in [
        ("sum(orders)", "3216"),
        (r#"orders{exported_tenant_id="c2", tenant_id="shop", cluster="eu1"}"#, "202"),
        (r#"sum(orders{exported_tenant_id!~"c[12]"})"#, "3002"),
        (r#"orders{tenant_id="c1"}"#, ""),
        (r#"orders{cluster!="eu1"}"#, ""),
    ] {
        assert_eq!(value(node, query, now), expected, "{query}");
    }
    assert_eq!(label_values(node, "exported_tenant_id"), json!(["c1", "c2", "c3"]));
    assert_eq!(label_values(node, "cluster"), json!(["eu1"]));
    assert_eq!(label_values(node, "receive_replica"), json!([]));
}

#[test]
fn an_ha_pair_has_no_false_reset_and_no_gap_that_one_server_lacks() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let zero = now_ms() - 3_000_000;
    let missed = (0..1500).step_by(30).filter(|time| time % 300 != 150).collect();
    let scrapes: [(&str, &str, Vec<i64>, i64); 8] = [
        ("lag", "a", (0..601).step_by(15).collect(), 0),
        ("lag", "b", (5..1500).step_by(15).collect(), 60),
        ("miss", "a", missed, 0),
        ("miss", "b", (10..1500).step_by(30).collect(), 0),
        ("slow", "a", (0..1300).step_by(120).collect(), 0),
        ("slow", "b", (100..2900).step_by(120).collect(), 0),
        ("slower", "a", (0..1300).step_by(240).collect(), 0),
        ("slower", "b", (100..2900).step_by(240).collect(), 0),
    ];
    for (name, server, times, lag) in scrapes {
        let samples =
            times.iter().map(|time| (zero + time * 1000, (1_000_000 + time - lag) as f64));
        send(node, "t", &[("__name__", name), ("prometheus_replica", server)], samples.collect());
    }
    for (query, start, end, points, all) in [
        ("round(rate(lag[5m]), 0.001)", 299, 1440, 77, "1"),
        ("resets(lag[5m])", 299, 1440, 77, "0"),
        ("round(rate(miss[1m]), 0.001)", 119, 1439, 89, "1"),
        ("count(slow)", 120, 2800, 179, "1"),
        ("count(slower)", 240, 2800, 171, "1"),
    ] {
        let answer = range(node.at.http, query, zero + start * 1000, zero + end * 1000, "15");
        let series = answer.expect("an answer").series();
        let values: Vec<&str> = series[0].points.iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!(values, vec![all; points], "{query}");
    }
    assert_eq!(label_values(node, "prometheus_replica"), json!(["a", "b"]));
}

#[test]
fn tenants_may_have_the_names_that_they_had_in_thanos() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    for tenant in ["0:1", "a@example.org", "team:prod"] {
        send(node, tenant, &[("__name__", "up")], vec![(now, 1.0)]);
        assert_eq!(value(node, &format!("up{{tenant_id={tenant:?}}}"), now), "1");
    }
}
