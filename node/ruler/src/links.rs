//! Follows the results of rules to the rules that read them, across a tenant's groups. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::labels::METRIC_NAME;
use query::{Engine, Plan, QueryTimes};
use rules::{Group, Rule};

/// With more rules it takes too long to find what each one reads.
const ANALYSED_RULES_MAX: usize = 2_000;
/// Most selectors that are checked for an alert. A sender's outage usually shows in all of them.
const ORIGINS_MAX: usize = 16;

pub(super) fn are_too_many(groups: &[Arc<Group>]) -> bool {
    groups.iter().map(|group| group.rules.len()).sum::<usize>() > ANALYSED_RULES_MAX
}

pub(super) fn feeds_alert(rule: &Rule, groups: &[Arc<Group>]) -> bool {
    if are_too_many(groups) {
        return groups.iter().any(|group| group.has_alerts());
    }
    with_readers(rule, groups).iter().any(|reader| reader.alerting.is_some())
}

/// The recording rules between a rule and alerts, and their other inputs. Those alerts are blind
/// while the rule waits, so it may wait only as long as these are silent too.
pub(super) fn partners<'r>(rule: &'r Rule, groups: &'r [Arc<Group>]) -> Vec<&'r Rule> {
    if are_too_many(groups) {
        return Vec::new();
    }
    let mut between = with_readers(rule, groups).split_off(1);
    between.retain(|reader| reader.alerting.is_none() && feeds_alert(reader, groups));
    let mut all = with_linked(between, groups, |reader, input| reads(reader, input, groups));
    all.retain(|other| other.expr != rule.expr);
    all
}

/// A query that selects the sent series from which the recorded inputs of an alert are made.
pub(super) fn query_of_origins(alert: &Rule, groups: &[Arc<Group>]) -> Option<String> {
    if alert.alerting.is_none() || are_too_many(groups) {
        return None;
    }
    let inputs = with_linked(vec![alert], groups, |reader, input| reads(reader, input, groups));
    let mut counts = BTreeSet::new();
    for input in &inputs[1..] {
        let plan = Engine::default().prepare(&input.expr, QueryTimes::Instant(0));
        let current = plan.iter().flat_map(Plan::requests).filter(|request| request.end_ms == 0);
        for matchers in current.map(|request| &request.matchers) {
            let mut names = matchers.iter().filter(|it| it.name() == METRIC_NAME);
            if !names.any(|name| inputs.iter().any(|rule| rule.name == name.value())) {
                let each = matchers
                    .iter()
                    .map(|it| format!("{}{}{}", quoted(it.name()), it.op(), quoted(it.value())));
                counts.insert(format!("count({{{}}})", Vec::from_iter(each).join(",")));
            }
        }
    }
    (!counts.is_empty()).then(|| Vec::from_iter(counts.into_iter().take(ORIGINS_MAX)).join(" or "))
}

fn with_readers<'r>(rule: &'r Rule, groups: &'r [Arc<Group>]) -> Vec<&'r Rule> {
    with_linked(vec![rule], groups, |input, reader| reads(reader, input, groups))
}

fn reads(reader: &Rule, input: &Rule, groups: &[Arc<Group>]) -> bool {
    let mut own =
        groups.iter().filter(|it| it.rules.as_ptr_range().contains(&std::ptr::from_ref(input)));
    input.alerting.is_none()
        && reader.selects_by_name(&input.name)
        && own.all(|group| reader.may_read_results_of(input, group))
}

/// Adds the rules that these lead to, in any number of steps.
fn with_linked<'r>(
    mut found: Vec<&'r Rule>,
    groups: &'r [Arc<Group>],
    leads_to: impl Fn(&Rule, &Rule) -> bool,
) -> Vec<&'r Rule> {
    let mut others = Vec::from_iter(groups.iter().flat_map(|group| &group.rules));
    others.retain(|other| !found.iter().any(|rule| std::ptr::eq(*rule, *other)));
    let mut next = 0;
    while let Some(&rule) = found.get(next) {
        found.extend(others.extract_if(.., |other| leads_to(rule, other)));
        next += 1;
    }
    found
}

/// A text as a string of PromQL, which knows all escapes that this JSON has.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_partners_only_where_its_wait_would_hold_up_other_inputs_of_an_alert() {
        for (alert, expected) in [("m", &["max(s)", "b"][..]), ("s", &[]), ("up", &[])] {
            let rules = "{record: s, expr: a}, {record: s, expr: b}, {record: m, expr: max(s)}";
            let text = format!("name: g\nrules: [{rules}, {{alert: A, expr: {alert}}}]");
            let groups = [Arc::new(rules::read_group(&text).unwrap())];
            let found = partners(&groups[0].rules[0], &groups);
            assert_eq!(Vec::from_iter(found.iter().map(|rule| &*rule.expr)), expected);
        }
    }

    #[test]
    fn the_origins_of_an_alert_are_the_current_inputs_of_the_rules_that_it_reads() {
        let text = r#"
name: g
rules:
- {record: r, expr: 'rate(a[5m]) / old offset 1d', labels: {site: a}}
- {record: r, expr: b, labels: {site: b}}
- {record: m, expr: 'r{site="a"}'}
- {alert: Recorded, expr: m > limit}
- {alert: Sent, expr: a}
"#;
        let groups = [Arc::new(rules::read_group(text).unwrap())];
        let found = [2, 3, 4].map(|at| query_of_origins(&groups[0].rules[at], &groups));
        assert_eq!(found, [None, Some(r#"count({"__name__"="a"})"#.to_owned()), None]);
    }
}
