//! What alerts keep over a restart, and rules that use the tenant label.

use serde_json::json;
use tests::ClusterPlan;
use tests::clock::now_ms;
use tests::write::{labels, write};

use super::*;

const RULES: &str = r#"
groups:
- name: g
  interval: 1s
  rules:
  - {record: 'job:cap', expr: 'max without (instance) (cap)', labels: {tenant_id: shop}}
  - {alert: Full, expr: 'sum without (instance) (used) / job:cap > 0.9'}
  - {alert: Gone, expr: 'absent(x{tenant_id="shop"})', for: 1s}
  - {alert: Orders, expr: 'sum by (tenant_id) (orders) > 50'}
  - {alert: Team, expr: 'label_replace(used, "team", "$1", "tenant_id", "(.+)")'}
  - {alert: Kept, expr: 'y{job="a"} > 0', keep_firing_for: 10m, annotations: {was: '{{ $value }}'}}
  - {alert: Kept, expr: 'y{job="b"} > 0', keep_firing_for: 10m}
  - {alert: Broken, expr: 'vector(1)', annotations: {text: '{{ query "none" | first }}'}}
"#;

fn send(address: SocketAddr, pairs: &[(&str, &str)], value: f64) {
    send_at(address, pairs, now_ms(), value);
}

fn send_at(address: SocketAddr, pairs: &[(&str, &str)], time_ms: i64, value: f64) {
    let series = [(labels(pairs), vec![(time_ms, value)])];
    wait_for("a write", LIMIT, || {
        let response = write(address, Some("shop"), &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn alerts(http: SocketAddr) -> Result<Vec<Value>, String> {
    let answer = ask_by_get(http, "/api/v1/alerts", &[], &[])?.complete()?;
    let alerts = answer.data["alerts"].as_array().cloned().unwrap_or_default();
    let is_settled = alerts.len() == 7 && alerts.iter().all(|alert| alert["state"] == "firing");
    if is_settled { Ok(alerts) } else { Err(format!("{alerts:?}")) }
}

#[test]
fn alerts_are_right_with_the_tenant_label_and_the_same_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    std::fs::write(&file, RULES).unwrap();
    let plan = ClusterPlan::of(1).flag(&format!("--rule-file=shop={}", file.display()));
    let mut cluster = plan.flag("--rules.alert-wait=1s").start();
    let node = &mut cluster.nodes[0];
    let at = node.at;
    send(at.write, &[("__name__", "cap")], 100.0);
    send(at.write, &[("__name__", "used")], 95.0);
    send(at.write, &[("__name__", "orders"), ("tenant_id", "c1")], 60.0);
    send(at.write, &[("__name__", "orders"), ("tenant_id", "c2")], 70.0);
    send(at.write, &[("__name__", "y"), ("job", "a")], 3.0);
    wait_for("the alerts", LIMIT, || alerts(at.http));
    send(at.write, &[("__name__", "y"), ("job", "a")], f64::from_bits(proto::STALE_NAN_BITS));
    wait_values(at.http, "count_over_time(ALERTS_KEPT_SINCE[1m]) > bool 2", &["1"]);
    let before = alerts(at.http).unwrap();
    let expected = json!([
        {"alertname": "Full", "tenant_id": "shop"},
        {"alertname": "Gone", "tenant_id": "shop"},
        {"alertname": "Orders", "tenant_id": "shop", "exported_tenant_id": "c1"},
        {"alertname": "Orders", "tenant_id": "shop", "exported_tenant_id": "c2"},
        {"alertname": "Team", "tenant_id": "shop", "team": "shop"},
        {"alertname": "Kept", "tenant_id": "shop", "job": "a"},
        {"alertname": "Broken", "tenant_id": "shop"},
    ]);
    assert_eq!(Value::from_iter(before.iter().map(|alert| alert["labels"].clone())), expected);
    let broken = &groups(at.http, &[]).unwrap()[0]["rules"][7];
    assert_eq!(broken["lastError"], "annotation text: first: the vector is empty");
    let page = tests::http::get(at.http, "/metrics").unwrap().body;
    let count = page.split("granary_rule_template_failures_total{tenant=\"shop\"} ").nth(1);
    assert!(count.is_some_and(|count| !count.starts_with('0')), "{page}");

    node.terminate();
    node.wait_end();
    node.start();
    node.wait_ready();
    assert_eq!(wait_for("the alerts", LIMIT, || alerts(at.http)), before);
    assert_eq!(before[5]["annotations"]["was"], "3");
}

#[test]
fn a_new_group_continues_the_timers_of_a_prometheus() {
    let cluster = ClusterPlan::of(1).start();
    let at = cluster.nodes[0].at;
    let since = (now_ms() / 1000 - 7200) as f64;
    for pod in ["old", "new"] {
        send_at(at.write, &[("__name__", "down"), ("pod", pod)], now_ms() - 10_000, 1.0);
    }
    for pod in ["old", "gone"] {
        let name = ("__name__", "ALERTS_FOR_STATE");
        let pairs = [name, ("alertname", "Down"), ("pod", pod), ("prometheus_replica", "0")];
        send_at(at.write, &pairs, now_ms() - 10_000, since);
    }
    // Its server has stopped.
    let name = ("__name__", "ALERTS_FOR_STATE");
    let pairs = [name, ("alertname", "Down"), ("pod", "new"), ("prometheus_replica", "1")];
    send_at(at.write, &pairs, now_ms() - 120_000, since);
    let group = "name: g\ninterval: 5s\nrules: [{alert: Down, expr: down == 1, for: 1h}]";
    wait_for("the group", LIMIT, || match api::call(at.http, "POST", "/n", "shop", group) {
        (202, _) => Ok(()),
        (_, why) => Err(why),
    });
    wait_values(at.http, "ALERTS{alertstate='firing', pod='old'}", &["1"]);
    wait_values(at.http, "ALERTS{alertstate='pending', pod='new'}", &["1"]);
    wait_values(at.http, "count(ALERTS)", &["2"]);
}
