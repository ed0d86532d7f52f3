//! The evaluator is killed again and again, beside an Alertmanager. `RULE_KILLS` says how often.

use tests::clock::now_ms;
use tests::{ClusterPlan, http, parts, ports};

use super::alertmanager::{only_alert, start_alertmanager};
use super::*;

const RULES: &str = "
groups:
- name: g
  interval: 2s
  rules:
  - {record: seconds, expr: time()}
  - {alert: Soon, expr: seconds, for: 4s, annotations: {summary: 'of {{ $labels.tenant_id }}'}}
  - {alert: Later, expr: vector(1), for: 1d}
";

#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn kills_of_the_evaluator_leave_no_gap_restart_no_for_and_resolve_nothing() {
    let Some(program) = parts::program("prometheus-alertmanager") else { return };
    let kills = std::env::var("RULE_KILLS").map_or(3, |count| count.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let alertmanager = ports::free();
    let _process = start_alertmanager(&program, folder.path(), alertmanager);
    let file = folder.path().join("rules.yml");
    std::fs::write(&file, RULES).unwrap();
    let mut cluster = ClusterPlan::of(3)
        .flag("--receive.replication-factor=2")
        .flag(&format!("--rule-file=a={}", file.display()))
        // Nothing listens at the first one.
        .flag(&format!("--alertmanagers.url=http://{},http://{alertmanager}", ports::free()))
        .flag("--alert.query-url=https://granary.example/")
        .start();
    let first = wait_for("the alert", LIMIT, || only_alert(alertmanager));
    assert_eq!(first["labels"], serde_json::json!({"alertname": "Soon", "tenant_id": "a"}));
    let link = "https://granary.example/graph?g0.expr=seconds&g0.tab=1&g0.tenant=a";
    assert_eq!(first["generatorURL"], link);

    for _ in 0..kills {
        let at = wait_for("an evaluator", LIMIT, || {
            let group = groups(cluster.nodes[0].at.http, &[])?.remove(0);
            cluster
                .nodes
                .iter()
                .position(|node| group["evaluator"] == *node.name)
                .ok_or(group.to_string())
        });
        cluster.nodes[at].kill();
        let killed_ms = now_ms();
        wait_for("another node to go on", LIMIT, || {
            let last = points(cluster.nodes[(at + 1) % 3].at.http, "seconds")?.pop();
            last.filter(|(time_ms, _)| *time_ms > killed_ms + 2_000)
                .ok_or("no new sample".to_owned())
        });
        cluster.nodes[at].start();
        cluster.wait_ready();
    }

    let http = cluster.nodes[0].at.http;
    for series in ["seconds", "ALERTS{alertname='Later'}", "ALERTS{alertstate='firing'}"] {
        let found = wait_for(series, LIMIT, || points(http, series));
        assert!(found.array_windows().all(|[a, b]| b.0 - a.0 == 2_000), "{series}: {found:?}");
    }
    wait_values(http, "changes(ALERTS_FOR_STATE[1h])", &["0", "0"]);
    let last = only_alert(alertmanager).unwrap();
    assert_eq!(last["startsAt"], first["startsAt"]);
    assert_eq!(last["annotations"]["summary"], "of a");
    let metrics = http::get(alertmanager, "/metrics").unwrap().body;
    assert!(
        metrics
            .contains("alertmanager_alerts_received_total{status=\"resolved\",version=\"v2\"} 0\n"),
        "{metrics}"
    );
}
