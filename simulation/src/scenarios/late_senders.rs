//! A sender that is late gives the same results as a punctual one.

use std::ops::Range;

use tests::write::labels;

use super::nodes::{Node, cluster, started};
use super::{now_ms, simulate, wait_for};

const LATE_SECONDS: i64 = 40;

fn send(node: &Node, seconds: Range<i64>) {
    let samples = seconds.map(|second| (second * 1000, (second * second % 97) as f64)).collect();
    node.write("a", &[(labels(&[("__name__", "load")]), samples)]).unwrap();
}

#[test]
fn a_sender_that_is_40_s_late_gives_the_same_recorded_values() {
    simulate(|| {
        let [[punctual], [late]] = [(); 2].map(|()| started(cluster(&[])));
        let mut next = now_ms() / 1000;
        send(&punctual, next - 120..next);
        send(&late, next - 120..next - LATE_SECONDS);
        let rule = "{record: sum, expr: 'sum_over_time(load[10s])'}";
        let rules = format!("groups: [{{name: g, interval: 1s, rules: [{rule}]}}]");
        punctual.set_rule_file("a", &rules);
        late.set_rule_file("a", &rules);
        let results = wait_for("results of the late sender", || {
            let now = now_ms() / 1000;
            if now > next {
                send(&punctual, next..now);
                send(&late, next - LATE_SECONDS..now - LATE_SECONDS);
                next = now;
            }
            let found = late.points("sum")?;
            (found.len() >= 5).then_some(found).ok_or("too few".to_owned())
        });
        // The two groups may begin in different seconds.
        let expected = punctual.points("sum").unwrap();
        let shared = Vec::from_iter(results.into_iter().filter(|it| it.0 >= expected[0].0));
        let has_all = expected.windows(shared.len()).any(|window| window == shared);
        assert!(shared.len() >= 4 && has_all, "{shared:?}, {expected:?}");
        for node in [punctual, late] {
            let lag =
                node.query("max(max_over_time(granary_rule_group_data_lag_seconds[1h]))", None);
            assert_eq!(lag.unwrap().by_label("")[""], "0");
        }
    });
}

/// A node with short waits, and sites whose counters rise by 10 a second.
struct Sites {
    node: Node,
    /// The first second that each site has not delivered.
    next: Vec<i64>,
}

impl Sites {
    fn start(count: usize, rules: &str) -> Sites {
        let [node] = started(cluster(&["--rules.alert-wait=2s", "--rules.record-wait=2s"]));
        let mut sites = Sites { node, next: vec![now_ms() / 1000 - 60; count] };
        sites.send_until(count, "requests");
        sites.node.set_rule_file("a", rules);
        sites
    }

    /// The first `count` sites deliver their samples until the query has a result.
    #[track_caller]
    fn send_until(&mut self, count: usize, text: &str) {
        wait_for(text, || {
            let end = now_ms() / 1000 + 1;
            let series = self.next[..count].iter().enumerate().map(|(site, next)| {
                let samples = (next - 1..end).map(|second| (second * 1000, (10 * second) as f64));
                (
                    labels(&[("__name__", "requests"), ("site", &site.to_string())]),
                    samples.collect(),
                )
            });
            if count > 0 && self.node.write("a", &Vec::from_iter(series)).is_ok() {
                self.next[..count].fill(end);
            }
            self.node.query(text, None)?.series().pop().ok_or("no result".to_owned())
        });
    }

    fn points(&self, selector: &str) -> Vec<(i64, String)> {
        self.node.points(selector).expect("one series")
    }
}

#[test]
fn recording_rules_wait_for_a_silent_sender_across_a_restart_and_alerts_go_on() {
    simulate(|| {
        let rules = "
groups:
- name: mixed
  interval: 1s
  rules:
  - {record: rise, expr: 'round(sum(rate(requests[5s])))'}
  - {record: twice, expr: 2 * rise}
  - {record: gone, expr: 'absent_over_time(requests[4s])'}
  - {alert: Gone, expr: gone, for: 4s}
- name: other
  interval: 1s
  rules:
  - {record: total, expr: 'round(increase(requests[30s]))'}
  - {record: latest, expr: 'sum_over_time(twice[1s])'}
";
        let mut sites = Sites::start(1, rules);
        sites.send_until(1, "count_over_time(latest[3s]) > 1 and count_over_time(twice[1m]) > 3");
        let cut_ms = sites.next[0] * 1000;
        sites.send_until(0, "ALERTS{alertstate='firing'}");
        sites.node.restart();
        sites.node.wait_ready();
        let back = now_ms() / 1000;
        sites.send_until(
            1,
            &format!("timestamp(latest) > {back} and on () timestamp(total) > {back}"),
        );
        for (metric, value) in [("rise", "10"), ("twice", "20"), ("total", "300"), ("latest", "20")]
        {
            let mut found = sites.points(metric);
            found.retain(|(time_ms, _)| (cut_ms..=back * 1000).contains(time_ms));
            let expected = (cut_ms..=back * 1000).step_by(1000).map(|ms| (ms, value.to_owned()));
            assert_eq!(found, Vec::from_iter(expected), "{metric}");
        }
        let lags = sites.points("granary_rule_group_data_lag_seconds{rule_group='other'}");
        assert!(lags.iter().all(|(_, lag)| lag == "0"), "{lags:?}");
        sites.send_until(1, "absent(granary_rule_waiting_seconds)");
    });
}

#[test]
fn the_lag_names_exactly_the_times_that_lack_a_backlog() {
    simulate(|| {
        let rule = "{record: sites, expr: 'sum(count_over_time(requests[1s]))'}";
        let mut sites =
            Sites::start(3, &format!("groups: [{{name: g, interval: 1s, rules: [{rule}]}}]"));
        sites.send_until(3, "sites == 3");
        // The third site ends for good, and the second one comes back.
        sites.send_until(2, "max_over_time(sites[4s]) == 2");
        sites.send_until(1, "max_over_time(sites[6s]) == 1");
        sites.send_until(2, "sites == 2");
        // The lag is raised before the next time is evaluated.
        sites.send_until(2, &format!("timestamp(sites) > {}", now_ms() / 1000));
        let wrong = sites.points("sites").into_iter().filter(|(_, value)| value == "1");
        let wrong_ms = Vec::from_iter(wrong.map(|(time_ms, _)| time_ms));
        let lags = sites.points("granary_rule_group_data_lag_seconds").into_iter();
        assert_eq!(Vec::from_iter(lags.filter(|(_, lag)| lag != "0").map(|it| it.0)), wrong_ms);
        let page = sites.node.get("/metrics").body;
        for (bound, time_ms) in [("start", wrong_ms[0]), ("end", wrong_ms[wrong_ms.len() - 1])] {
            let name = format!("granary_rule_incomplete_{bound}_timestamp_seconds");
            assert!(
                page.contains(&format!("{name}{{tenant=\"a\"}} {}\n", time_ms / 1000)),
                "{page}"
            );
        }
    });
}

#[test]
fn a_backlog_is_reported_although_its_outage_began_long_before_a_restart() {
    simulate(|| {
        let rule = "{record: sites, expr: 'sum(count_over_time(requests[1s]))'}";
        let mut sites =
            Sites::start(1, &format!("groups: [{{name: g, interval: 1s, rules: [{rule}]}}]"));
        sites.send_until(1, "sites");
        // An evaluation sees a series for five minutes after its last sample.
        let cut = now_ms() / 1000 - 295;
        let series = labels(&[("__name__", "requests"), ("site", "1")]);
        let samples = (cut - 60..cut).map(|second| (second * 1000, (10 * second) as f64)).collect();
        sites.node.write("a", &[(series, samples)]).unwrap();
        sites.send_until(1, &format!("timestamp(sites) > {cut} + 301"));
        sites.node.restart();
        sites.node.wait_ready();
        sites.send_until(1, &format!("timestamp(sites) > {}", now_ms() / 1000));
        sites.next.push(cut);
        sites.send_until(2, "min_over_time(sites[3s]) == 2");
        let first = sites.points("sites")[0].0 / 1000;
        let expected =
            format!("granary_rule_incomplete_start_timestamp_seconds{{tenant=\"a\"}} {first}");
        let page = sites.node.get("/metrics").body;
        let shown =
            Vec::from_iter(page.lines().filter(|it| it.starts_with("granary_rule_incomplete")));
        assert!(shown.contains(&&*expected), "{shown:?}");
    });
}

#[test]
fn a_group_that_reads_incomplete_results_has_their_lag() {
    simulate(|| {
        let rules = "
groups:
- {name: first, interval: 1s, rules: [{record: sites, expr: 'sum(count_over_time(requests[1s]))'}]}
- {name: second, interval: 1s, rules: [{record: twice, expr: 2 * sites}]}
- {name: third, interval: 2s, rules: [{record: half, expr: twice offset 3s / 2}]}
- {name: apart, interval: 1s, rules: [{record: one, expr: 'requests{site=\"0\"}'}]}
";
        let lag = |group| format!("granary_rule_group_data_lag_seconds{{rule_group='{group}'}}");
        let mut sites = Sites::start(2, rules);
        sites.send_until(2, "count_over_time(half[1m]) > 2");
        sites.send_until(1, "max_over_time(half[6s]) == 1");
        sites.send_until(2, "half == 2");
        for (group, metric, low) in [("second", "twice", "2"), ("third", "half", "1")] {
            sites.send_until(2, &format!("max_over_time({}[5m]) > 0", lag(group)));
            let wrong = sites.points(metric).into_iter().filter(|(_, value)| value == low);
            let marked = sites.points(&lag(group)).into_iter().filter(|(_, lag)| lag != "0");
            assert_eq!(Vec::from_iter(marked.map(|it| it.0)), Vec::from_iter(wrong.map(|it| it.0)));
        }
        assert!(sites.points(&lag("apart")).iter().all(|(_, lag)| lag == "0"));
    });
}

#[test]
fn a_silent_site_does_not_hold_up_the_alerts_of_another() {
    simulate(|| {
        let rules = r#"
groups:
- name: g
  interval: 1s
  rules:
  - {record: each, expr: 'requests{site="0"}'}
  - {record: each, expr: 'requests{site="1"}'}
  - {record: spread, expr: max(each) - min(each)}
  - {alert: Ahead, expr: spread > 50}
"#;
        let mut sites = Sites::start(2, rules);
        sites.send_until(2, "count_over_time(spread[1m]) > 3");
        sites.send_until(1, "ALERTS");
    });
}

#[test]
fn rules_that_go_on_treat_a_waiting_rule_of_their_group_as_late() {
    simulate(|| {
        let rules = "
groups:
- name: mixed
  interval: 1s
  rules:
  - {record: total, expr: sum(requests)}
  - {record: filled, expr: total or on () vector(0)}
  - {alert: Busy, expr: 'avg_over_time(total[2s]) and filled and on () (mean or vector(1))'}
- name: other
  interval: 1s
  rules:
  - {record: mean, expr: 'sum_over_time(requests[2s]) / count_over_time(requests[2s])'}
";
        let mut sites = Sites::start(1, rules);
        sites.send_until(1, "count_over_time(ALERTS[1m]) > 3");
        sites.send_until(0, "granary_rule_waiting_seconds > 6");
        let lags = "count(max_over_time(granary_rule_group_data_lag_seconds[5m]) > 0) == 2";
        sites.send_until(1, lags);
        let firing = sites.points("ALERTS");
        assert!(firing.windows(2).all(|two| two[1].0 - two[0].0 == 1000), "{firing:?}");
    });
}

#[test]
fn an_alert_on_an_incomplete_result_keeps_its_state() {
    simulate(|| {
        let rules = "
groups:
- {name: records, interval: 1s, rules: [{record: rise, expr: 'sum(rate(requests[4s]))'}]}
- {name: alerts, interval: 1s, rules: [{alert: Busy, expr: rise > 15}]}
";
        let mut sites = Sites::start(2, rules);
        sites.send_until(2, "count_over_time(ALERTS[1m]) > 3");
        sites.send_until(1, "max_over_time(rise[8s]) < 15 and on () ALERTS");
    });
}

#[test]
fn a_target_whose_stale_marker_comes_late_is_no_late_sender() {
    simulate(|| {
        let mut sites = Sites::start(
            2,
            "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: requests}]}]",
        );
        sites.send_until(2, "ALERTS");
        let end = sites.next[1];
        sites.send_until(1, &format!("timestamp(ALERTS) > {end} + 1"));
        let marker = vec![(end * 1000, f64::from_bits(proto::STALE_NAN_BITS))];
        let series = [(labels(&[("__name__", "requests"), ("site", "1")]), marker)];
        sites.node.write("a", &series).unwrap();
        sites.send_until(1, "count(ALERTS) == 1");
        let page = sites.node.get("/metrics").body;
        assert!(page.contains("evaluations_total{tenant=\"a\",result=\"late\"} 0\n"), "{page}");
    });
}
