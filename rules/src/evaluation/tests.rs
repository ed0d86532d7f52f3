//! Rules over sources whose results are functions of query and time.

use std::sync::atomic::AtomicBool;

use futures::executor::block_on;
use query::memory::MemoryStore;
use query::{Engine, QueryTimes};

use super::*;
use crate::alerts::AlertState;
use crate::sample::Missing;

/// `late` has series, each with the time at which its missing sample is due.
struct Fake<F> {
    results: F,
    late: Vec<(Labels, i64)>,
}

#[async_trait]
impl<F: Fn(&str, i64) -> Vec<Labels> + Sync> Source for Fake<F> {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        Ok(self.query_with_lags(expr, time_ms).await?.0)
    }

    async fn query_with_lags(
        &self,
        expr: &str,
        time_ms: i64,
    ) -> Result<(Answer, Vec<i64>), String> {
        let late = self.late.iter().filter(|(_, due_ms)| *due_ms <= time_ms);
        let (series, lags_ms) = late
            .map(|(labels, due_ms)| (labels.clone(), time_ms - due_ms))
            .unzip::<_, _, Vec<Labels>, Vec<i64>>();
        let missing = lags_ms.iter().max().map(|lag_ms| Missing { lag_ms: Some(*lag_ms), series });
        let value = Value::Float((time_ms / 1000) as f64);
        let results = (self.results)(expr, time_ms).into_iter();
        let samples = results.map(|labels| Sample { labels, value: value.clone() }).collect();
        Ok((Answer { samples, missing }, lags_ms))
    }
}

fn punctual<F: Fn(&str, i64) -> Vec<Labels>>(results: F) -> Fake<F> {
    Fake { results, late: Vec::new() }
}

fn labels(text: &str) -> Labels {
    Labels::from_pairs(query::notation::metric(text).unwrap()).unwrap()
}

fn group(rules: &str) -> Arc<Group> {
    Arc::new(crate::read_group(&format!("{{name: g, rules: [{rules}]}}")).unwrap())
}

fn shop() -> Environment {
    Environment { implied_label: Some(("tenant_id".into(), "shop".into())), ..Default::default() }
}

/// The state of a rule after evaluations at these seconds.
fn evaluated(group: &Group, at: usize, source: &dyn Source, seconds: &[i64]) -> RuleState {
    let mut state = RuleState::default();
    for second in seconds {
        block_on(state.evaluate(group, &group.rules[at], second * 1000, &shop(), source)).unwrap();
    }
    state
}

fn active<'s>(state: &'s RuleState, name: &str) -> Vec<&'s str> {
    state.active().filter_map(|(labels, _)| labels.get(name)).collect()
}

#[test]
fn missing_data_keeps_only_the_alerts_that_it_may_hide() {
    let group = group("{alert: A, expr: x}");
    let pods = vec![labels("{pod='a'}"), labels("{pod='b'}")];
    let others = (0..1_000).map(|pod| (labels(&format!("{{pod='{pod}'}}")), 90_000));
    let late: Vec<_> = others.chain([(pods[0].clone(), 90_000)]).collect();
    for (end_ms, kept) in [(100_000, &["a"][..]), (80_000, &[])] {
        let results =
            |_: &str, time_ms: i64| if time_ms < end_ms { pods.clone() } else { Vec::new() };
        let state = evaluated(&group, 0, &Fake { results, late: late.clone() }, &[60, 120]);
        assert_eq!(active(&state, "pod"), kept);
    }
}

#[test]
fn an_alert_that_fires_on_the_last_value_of_a_silent_sender_says_so() {
    let group = group("{alert: Down, expr: x, for: 2m}");
    let sites = vec![labels("{site='a'}"), labels("{site='b'}")];
    for (due_ms, expected) in [(30_000, [true, false]), (110_000, [false, false])] {
        let late = vec![(labels("x{site='a'}"), due_ms)];
        let source = Fake { results: |_: &str, _: i64| sites.clone(), late };
        let state = evaluated(&group, 0, &source, &[0, 60, 120]);
        let firing = state.alerts().values().filter(|alert| alert.state() == AlertState::Firing);
        let warned = firing.map(|alert| alert.annotations.contains_key("granary_warning"));
        assert_eq!(Vec::from_iter(warned), expected);
    }
}

#[test]
fn an_alert_that_begins_while_its_samples_are_overdue_says_so_at_once() {
    let group = group("{alert: LowRate, expr: x}");
    let source = Fake {
        results: |_: &str, time_ms: i64| Vec::from_iter((time_ms >= 60_000).then(|| labels("{}"))),
        late: vec![(labels("x"), 45_000)],
    };
    let state = evaluated(&group, 0, &source, &[30, 60]);
    let warned = state.alerts().values().map(|it| it.annotations.contains_key("granary_warning"));
    assert_eq!(Vec::from_iter(warned), [true]);
}

#[test]
fn a_series_that_ended_before_an_alert_began_does_not_hold_it() {
    let group = group("{alert: Busy, expr: x}");
    for (due_ms, kept) in [(5_000, &[][..]), (25_000, &["a"])] {
        let source = Fake {
            results: |_: &str, time_ms: i64| {
                Vec::from_iter((time_ms / 10_000 == 2).then(|| labels("{ns='a'}")))
            },
            late: vec![(labels("{ns='a', pod='gone'}"), due_ms)],
        };
        assert_eq!(active(&evaluated(&group, 0, &source, &[10, 20, 30]), "ns"), kept);
    }
}

#[test]
fn spikes_do_not_add_up_while_an_ended_series_counts_as_late() {
    let group = group("{alert: Busy, expr: x, for: 20s}");
    let source = Fake {
        results: |_: &str, time_ms: i64| {
            Vec::from_iter((time_ms % 25_000 < 10_000).then(|| labels("{job='cart'}")))
        },
        late: vec![(labels("{job='cart', instance='cart-b'}"), 7_000)],
    };
    let seconds = Vec::from_iter((0..200).step_by(5));
    for count in 1..seconds.len() {
        let state = evaluated(&group, 0, &source, &seconds[..count]);
        assert!(state.alerts().values().all(|alert| alert.fired_ms.is_none()), "{count}");
    }
}

#[test]
fn results_inherit_neither_type_nor_unit() {
    let group = group("{record: r, expr: x}, {alert: A, expr: x}");
    let source = punctual(|_, _| vec![labels("x{__type__='gauge', __unit__='bytes', n='1'}")]);
    assert_eq!(*evaluated(&group, 0, &source, &[0]).series(), [labels("r{n='1'}")].into());
    let state = evaluated(&group, 1, &source, &[0]);
    assert_eq!(Vec::from_iter(state.alerts().keys()), [&labels("{alertname='A', n='1'}")]);
}

#[test]
fn results_leave_out_the_label_of_their_own_tenant() {
    let group = group("{record: cap, expr: x, labels: {tenant_id: shop}}, {alert: A, expr: x}");
    let source = punctual(|_, _| vec![labels("{n='1'}")]);
    assert_eq!(*evaluated(&group, 0, &source, &[0]).series(), [labels("cap{n='1'}")].into());
    let source = punctual(|_, _| vec![labels("{tenant_id='shop'}"), labels("{tenant_id='c1'}")]);
    let state = evaluated(&group, 1, &source, &[0]);
    assert_eq!((state.alerts().len(), active(&state, "tenant_id")), (2, vec!["c1"]));
}

/// The labels of the results of a rule's query.
fn results_of(expr: &str) -> BTreeSet<Labels> {
    let mut store = MemoryStore::default();
    store.add(&[("__name__", "x")], &[(0, 1.0)]);
    store.add(&[("__name__", "x"), ("tenant_id", "c1")], &[(0, 1.0)]);
    let plan = Engine::default().prepare(&shop().query_for(expr), QueryTimes::Instant(0)).unwrap();
    let result = block_on(query::run(&plan, &store, &AtomicBool::new(false))).unwrap();
    Answer::of(&result, |_| Ok(())).unwrap().samples.into_iter().map(|it| it.labels).collect()
}

#[test]
fn the_tenant_that_a_function_writes_matches_series_of_that_tenant() {
    for left in [
        r#"absent(y{tenant_id="shop"})"#,
        r#"absent_over_time(y{tenant_id="shop"}[1m])"#,
        r#"label_replace(vector(1), "tenant_id", "shop", "", "")"#,
        r#"label_join(label_replace(vector(1), "a", "shop", "", ""), "tenant_id", "", "a")"#,
    ] {
        let found = results_of(&format!("x and on (tenant_id) {left}"));
        assert_eq!(found, [labels("x")].into(), "{left}");
    }
}

#[test]
fn label_functions_find_the_tenant() {
    let expr = r#"label_join(label_replace((x), "a", "$1", "tenant_id", "(.+)"), "b", "-", "a", "tenant_id")"#;
    let expected = ["x{a='shop', b='shop-shop'}", "x{a='c1', b='c1-c1', tenant_id='c1'}"];
    assert_eq!(results_of(expr), expected.map(labels).into());
}

fn instances(count: usize) -> Vec<Labels> {
    (0..count).map(|n| labels(&format!("{{instance='web{n}.example.org:9100'}}"))).collect()
}

#[test]
fn an_expensive_annotation_spoils_neither_labels_nor_other_annotations() {
    let group = group(
        r#"{alert: A, expr: x,
        labels: {team: '{{ if match "^db" $labels.instance }}dba{{ else if match "^web" $labels.instance }}web{{ end }}'},
        annotations: {endless: '{{ range 999999999 }}{{ end }}', summary: '{{ $value | humanize }}'}}"#,
    );
    let state = evaluated(&group, 0, &punctual(|_, _| instances(20)), &[7]);
    assert_eq!(active(&state, "team"), ["web"; 20]);
    assert!(state.alerts().values().all(|alert| alert.annotations["summary"] == "7"));
    let TemplateFailures { count, first } = state.template_failures().clone();
    assert_eq!(count, 20);
    assert!(first.unwrap().starts_with("annotation endless: the templates of a rule take over"));
}

#[test]
fn ordinary_templates_work_in_a_large_outage() {
    let host = r#"'{{ $labels.instance | reReplaceAll ":\\d+" "" | reReplaceAll "\\..*" "" }}'"#;
    let many = group(&format!("{{alert: A, expr: x, labels: {{a: {host}, b: {host}}}}}"));
    let peers = group(
        r#"{alert: A, expr: x, annotations: {peers:
        '{{ range query "x" }}{{ if eq .Labels.instance $labels.instance }}.{{ end }}{{ end }}'}}"#,
    );
    for (group, count) in [(many, 4_000), (peers, 600)] {
        let state = evaluated(&group, 0, &punctual(|_, _| instances(count)), &[0]);
        assert_eq!((state.alerts().len(), &state.template_failures().first), (count, &None));
    }
}

/// The state of each rule after a takeover at 100 s, of one alert that is kept since 60 s.
fn taken_over(group: &Arc<Group>, source: &dyn Source, alert: &str) -> Vec<RuleState> {
    let saved = [(labels(alert), SavedAlert { active_ms: 20_000, kept_ms: Some(60_000) })].into();
    let siblings = [group.clone()];
    let environment = shop();
    let states = group.rules.iter().enumerate().map(|(at, rule)| {
        let mut state = evaluated(group, at, source, &[100]);
        let takeover = Takeover::new(group, rule, &siblings, 10_000, &environment, source);
        block_on(takeover.resume(&mut state, &saved, 100_000));
        state
    });
    states.collect()
}

#[test]
fn a_kept_alert_goes_to_its_own_rule_with_its_last_annotations() {
    let rest = "keep_firing_for: 10m, annotations: {text: 'was {{ $value }}'}";
    let group = group(&format!("{{alert: K, expr: a, {rest}}}, {{alert: K, expr: b, {rest}}}"));
    let source = punctual(|expr, time_ms| {
        Vec::from_iter((expr == "b" && time_ms < 60_000).then(|| labels("{job='b'}")))
    });
    let states = taken_over(&group, &source, "{alertname='K', job='b'}");
    assert!(states[0].alerts().is_empty());
    let alert = states[1].alerts().values().next().unwrap();
    assert_eq!((alert.state(), &*alert.annotations["text"]), (AlertState::Firing, "was 50"));
    assert_eq!((alert.active_ms, alert.kept_ms), (20_000, Some(60_000)));
}

#[test]
fn a_kept_alert_whose_series_are_gone_gets_annotations_from_its_labels() {
    let group = group(
        "{alert: K, expr: a, keep_firing_for: 10m, labels: {tenant_id: shop},
          annotations: {runbook: 'r/{{ $labels.job }}'}}",
    );
    let states = taken_over(&group, &punctual(|_, _| Vec::new()), "{alertname='K', job='b'}");
    assert_eq!(states[0].alerts().values().next().unwrap().annotations["runbook"], "r/b");
}
