//! A sender that is late gives the same results as a punctual one.

use tests::ClusterPlan;
use tests::clock::{now_ms, pause};
use tests::write::{labels, write};

use super::*;

const LATE_SECONDS: i64 = 40;

fn send(address: SocketAddr, tenant: &str, seconds: std::ops::Range<i64>) {
    let samples = seconds.map(|second| (second * 1000, (second * second % 97) as f64)).collect();
    let response = write(address, Some(tenant), &[(labels(&[("__name__", "load")]), samples)])
        .expect("an answer");
    assert!(response.is_success(), "{response:?}");
}

#[test]
fn a_sender_that_is_40_s_late_gives_the_same_recorded_values() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let pattern = folder.path().join("*.yml");
    let cluster = ClusterPlan::of(1)
        .flag(&format!("--rule-file=punctual={}", pattern.display()))
        .flag(&format!("--rule-file=late={}", pattern.display()))
        .start();
    let at = cluster.nodes[0].at;
    let mut next = now_ms() / 1000;
    send(at.write, "punctual", next - 120..next);
    send(at.write, "late", next - 120..next - LATE_SECONDS);
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: sum, expr: 'sum_over_time(load[10s])'}]}]";
    tests::tls::replace(&file, rules);
    let late = wait_for("results of the late sender", LIMIT, || {
        pause(Duration::from_millis(500));
        let now = now_ms() / 1000;
        if now > next {
            send(at.write, "punctual", next..now);
            send(at.write, "late", next - LATE_SECONDS..now - LATE_SECONDS);
            next = now;
        }
        Some(points(at.http, "sum{tenant_id='late'}")?)
            .filter(|found| found.len() >= 5)
            .ok_or("too few".to_owned())
    });
    let punctual = points(at.http, "sum{tenant_id='punctual'}").unwrap();
    assert_eq!(late, punctual[..late.len()]);
    wait_values(at.http, "max(max_over_time(granary_rule_group_data_lag_seconds[1h]))", &["0"]);
}
