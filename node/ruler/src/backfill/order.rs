//! Which rules a backfill evaluates, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use cluster::state::GroupKey;
use proto::labels::METRIC_NAME;
use query::{Engine, Plan, QueryTimes};
use read::sources::TimeRange;
use rules::{ALERTS, Group, Rule};
use tenants::source_tenants::SourceTenants;

/// Narrows the recording rules of a tenant.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    pub namespace: Option<String>,
    pub group: Option<String>,
    pub rule: Option<String>,
    /// Whether existing results are replaced.
    pub replaces: bool,
    /// The rules for these metrics count as chosen too.
    pub metrics: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Order {
    /// By pass, position of the group, and metric.
    pub jobs: BTreeMap<(usize, usize, String), Rules>,
    pub refusals: Vec<String>,
    pub refused: BTreeSet<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Rules {
    /// In their group.
    pub positions: Vec<usize>,
    /// The times that were asked for, and those that other rules read.
    pub times: TimeRange,
    /// What they read then; `None` if nothing.
    pub read: Option<TimeRange>,
    pub reader: Option<String>,
    pub inputs: BTreeMap<String, i64>,
}

struct Recording<'g> {
    key: &'g GroupKey,
    group: &'g Group,
    rule: &'g Rule,
    /// The positions of its group, and in it.
    place: (usize, usize),
}

impl Recording<'_> {
    fn is_chosen(&self, choice: &Choice) -> bool {
        let Choice { namespace, group, rule, metrics, .. } = choice;
        let names =
            [(namespace, &self.key.namespace), (group, &self.key.name), (rule, &self.rule.name)];
        metrics.contains(&self.rule.name)
            || names.iter().all(|(wanted, own)| wanted.as_ref().is_none_or(|it| it == *own))
    }

    /// For how long a sample of a metric affects its results. The lookback does not count, because
    /// the next sample ends it.
    fn reach_ms(&self, metric: &str, engine: &Engine, lookback_ms: i64) -> i64 {
        let plan = engine.prepare(&self.rule.expr, QueryTimes::Instant(0));
        let requests = plan.iter().flat_map(Plan::requests).filter(|request| {
            request.matchers.iter().all(|it| it.name() != METRIC_NAME || it.matches(metric))
        });
        let each = requests.map(|it| 1 - it.start_ms - i64::from(it.range_ms == 0) * lookback_ms);
        each.fold(0, i64::max)
    }

    /// Whether both may record one series at the same time. Then the first one wins.
    fn is_rival_of(&self, other: &Recording<'_>) -> bool {
        let mut labels = self.rule.labels.iter();
        self.place != other.place
            && (self.place.0, &self.rule.name) == (other.place.0, &other.rule.name)
            && labels.all(|(name, own)| other.rule.labels.get(name).is_none_or(|it| it == own))
    }

    fn earlier_rivals(&self, all: &[Recording<'_>]) -> impl Iterator<Item = usize> {
        (0..all.len()).filter(|at| all[*at].place < self.place && self.is_rival_of(&all[*at]))
    }

    fn inputs(&self, all: &[Recording<'_>]) -> Vec<usize> {
        let sources = SourceTenants::of(self.group, "tenant").ok().flatten();
        let may_see = |other: &Recording<'_>| {
            sources.as_ref().is_none_or(|sources| {
                sources.includes(&self.key.tenant)
                    && self.group.rules.iter().all(|own| own.name != other.rule.name)
            })
        };
        let read = all.iter().enumerate().filter(|(_, other)| {
            self.rule.selects_by_name(&other.rule.name)
                && self.rule.may_read_results_of(other.rule, other.group)
                && may_see(other)
        });
        read.map(|(at, _)| at).collect()
    }

    /// The times that it reads of one metric or of all, if it is evaluated at these.
    fn times_read(
        &self,
        metric: Option<&str>,
        times: TimeRange,
        engine: &Engine,
    ) -> Option<TimeRange> {
        let plans = [times.start_ms, times.end_ms]
            .map(|time_ms| engine.prepare(&self.rule.expr, QueryTimes::Instant(time_ms)));
        let requests = plans.iter().flatten().flat_map(Plan::requests).filter(|request| {
            let mut names = request.matchers.iter().filter(|it| it.name() == METRIC_NAME);
            metric.is_none_or(|metric| names.all(|it| it.matches(metric)))
        });
        requests.map(|it| TimeRange { start_ms: it.start_ms, end_ms: it.end_ms }).reduce(joined)
    }

    /// About inputs that the backfill does not fill.
    fn warning(&self, inputs: &[usize], all: &[Recording<'_>]) -> Option<String> {
        let name = &self.rule.name;
        let mut others = all.iter().enumerate().filter(|(at, _)| !inputs.contains(at));
        let mut read = inputs.iter().map(|at| &all[*at]);
        if let Some(later) = read.find(|it| it.place.0 == self.place.0 && it.place > self.place) {
            Some(format!(
                "{name} reads {}, a later rule of its group: it gets the result of the same time, \
                 whereas live evaluations get that of the time before",
                later.rule.name
            ))
        } else if self.rule.selects_by_name(ALERTS) {
            Some(format!("{name} reads {ALERTS}, which is not filled"))
        } else if !self.group.spec.source_tenants().is_empty() {
            let group = &self.key.name;
            Some(format!("group {group} reads other tenants, whose own rules must be filled first"))
        } else if others.any(|(_, it)| {
            !self.rule.selects_by_name(&it.rule.name)
                && self.rule.may_read_results_of(it.rule, it.group)
        }) {
            Some(format!("{name} selects any metric, but finds only the results stored so far"))
        } else {
            None
        }
    }
}

pub(super) fn joined(a: TimeRange, b: TimeRange) -> TimeRange {
    TimeRange { start_ms: a.start_ms.min(b.start_ms), end_ms: a.end_ms.max(b.end_ms) }
}

fn recordings<'g>(groups: &[(&'g GroupKey, &'g Group)]) -> Vec<Recording<'g>> {
    let mut all = Vec::new();
    for (number, (key, group)) in groups.iter().enumerate() {
        let rules = group.rules.iter().enumerate().filter(|(_, rule)| rule.alerting.is_none());
        all.extend(rules.map(|(at, rule)| Recording { key, group, rule, place: (number, at) }));
    }
    all
}

/// The chosen metrics and those that are computed from them, each with how long a wrong result of a
/// chosen one affects it.
pub(super) fn affected(
    groups: &[(&GroupKey, &Group)],
    choice: &Choice,
    engine: &Engine,
    lookback_ms: i64,
) -> BTreeMap<String, i64> {
    let all = recordings(groups);
    let mut reads = Vec::new();
    for reader in &all {
        for input in reader.inputs(&all).into_iter().map(|at| &all[at].rule.name) {
            reads.push((&reader.rule.name, input, reader.reach_ms(input, engine, lookback_ms)));
        }
    }
    reads.retain(|(reader, input, _)| reader != input);
    let chosen = all.iter().filter(|it| it.is_chosen(choice));
    let mut affected = BTreeMap::from_iter(chosen.map(|it| (it.rule.name.clone(), 0)));
    // Only a circle of rules needs all rounds.
    for _ in 0..all.len() {
        let before = affected.clone();
        for (reader, input, reach_ms) in &reads {
            let Some(of_input_ms) = affected.get(*input).copied() else { continue };
            let own_ms = affected.entry((*reader).clone()).or_insert(0);
            *own_ms = reach_ms.saturating_add(of_input_ms).max(*own_ms);
        }
        if affected == before {
            break;
        }
    }
    affected
}

/// The chosen rules and all that they read, each in a later pass than its inputs.
pub(super) fn order(
    groups: &[(&GroupKey, &Group)],
    choice: &Choice,
    times: TimeRange,
    engine: &Engine,
    lookback_ms: i64,
) -> Result<Order, String> {
    let all = recordings(groups);
    let mut wanted = Vec::from_iter((0..all.len()).filter(|at| all[*at].is_chosen(choice)));
    if wanted.is_empty() {
        return Err("the tenant has no such recording rule: see `granary rules ls`".to_owned());
    }
    let mut order = Order::default();
    let mut waiting: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    while let Some(at) = wanted.pop() {
        waiting.entry(at).or_insert_with(|| {
            let inputs = all[at].inputs(&all);
            order.warnings.extend(all[at].warning(&inputs, &all));
            wanted.extend(all[at].earlier_rivals(&all).chain(inputs.iter().copied()));
            inputs
        });
    }
    order.warnings.sort();
    order.warnings.dedup();
    let mut passes = Vec::new();
    while let free @ [_, ..] = &next_pass(&waiting, &all)[..] {
        passes.push(Vec::from_iter(free.iter().filter_map(|at| waiting.remove_entry(at))));
    }
    let mut needed = vec![times; all.len()];
    let mut readers = vec![None; all.len()];
    for (pass, rules) in passes.iter().enumerate().rev() {
        let key_of = |at: usize| (pass, all[at].place.0, all[at].rule.name.clone());
        for (at, _) in rules {
            let inputs = BTreeMap::new();
            let new = Rules { positions: Vec::new(), times, read: None, reader: None, inputs };
            let job = order.jobs.entry(key_of(*at)).or_insert(new);
            job.positions.push(all[*at].place.1);
            job.times = joined(job.times, needed[*at]);
            job.reader = job.reader.take().or(readers[*at].take());
        }
        // Each rule of a job is filled for the times of all of them, and needs its inputs then.
        for (at, inputs) in rules {
            let job = order.jobs.get_mut(&key_of(*at)).expect("it was just added");
            let read = all[*at].times_read(None, job.times, engine);
            job.read = job.read.into_iter().chain(read).reduce(joined);
            all[*at].earlier_rivals(&all).for_each(|at| needed[at] = joined(needed[at], job.times));
            for input in inputs {
                let read = all[*at].times_read(Some(&all[*input].rule.name), job.times, engine);
                let name = &all[*input].rule.name;
                job.inputs.insert(name.clone(), all[*at].reach_ms(name, engine, lookback_ms));
                readers[*input] = Some(all[*at].rule.name.clone());
                needed[*input] = read.into_iter().fold(needed[*input], joined);
            }
        }
    }
    for (at, inputs) in &waiting {
        let name = &all[*at].rule.name;
        let why = match inputs.iter().find(|input| waiting.contains_key(input)) {
            _ if inputs.contains(at) => "it reads its own results".to_owned(),
            Some(input) => format!("it needs {}", all[*input].rule.name),
            None => "an earlier rule of that name cannot".to_owned(),
        };
        order.refused.insert(name.clone());
        order.refusals.push(format!("{name} cannot be filled, because {why}"));
    }
    Ok(order)
}

/// The rules whose inputs are filled. Rivals are filled together, or else the first one first.
fn next_pass(waiting: &BTreeMap<usize, Vec<usize>>, all: &[Recording<'_>]) -> Vec<usize> {
    let without_held = |needs_all_rivals: bool| {
        let (mut free, mut held): (Vec<usize>, Vec<usize>) =
            waiting.keys().partition(|at| !waiting[*at].iter().any(|at| waiting.contains_key(at)));
        while let Some(other) = held.pop() {
            held.extend(free.extract_if(.., |at| {
                (needs_all_rivals || other < *at) && all[*at].is_rival_of(&all[other])
            }));
        }
        free
    };
    Some(without_held(true)).filter(|free| !free.is_empty()).unwrap_or_else(|| without_held(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// Each group is a list of `name = expr`. They are filled from minute 100 to minute 200.
    fn order_of(groups: &[(&str, &str)], rule: Option<&str>) -> Order {
        let groups = Vec::from_iter(groups.iter().enumerate().map(|(at, (keys, rules))| {
            let rules = rules.split(';').filter_map(|rule| rule.split_once(" = "));
            let rules = rules.map(|(name, expr)| format!("{{record: {name}, expr: '{expr}'}},"));
            let text = format!("{{name: g, {keys} rules: [{}]}}", String::from_iter(rules));
            let [tenant, namespace] = ["a", "n"].map(str::to_owned);
            let key = GroupKey { tenant, namespace, name: at.to_string() };
            (key, rules::read_group(&text).expect("a valid group"))
        }));
        let groups = Vec::from_iter(groups.iter().map(|(key, group)| (key, group)));
        let choice = Choice { rule: rule.map(str::to_owned), ..Choice::default() };
        let times = TimeRange { start_ms: 100 * MINUTE_MS, end_ms: 200 * MINUTE_MS };
        order(&groups, &choice, times, &Engine::default(), 300_000).expect("a rule is chosen")
    }

    /// The passes, and what is refused.
    fn passes(groups: &[(&str, &str)], rule: Option<&str>) -> String {
        let order = order_of(groups, rule);
        let jobs = order.jobs.keys().map(|(pass, _, metric)| format!("{metric}{pass} "));
        jobs.chain(order.refusals.iter().map(|why| format!("!{} ", &why[..1]))).collect()
    }

    #[test]
    fn a_rule_comes_after_those_that_it_reads_in_any_group() {
        let groups = [("", "c = a + b;d = up"), ("", "b = sum(a);a = up")];
        assert_eq!(passes(&groups, None), "d0 a0 b1 c2 ");
        assert_eq!(passes(&groups, Some("c")), "a0 b1 c2 ");
    }

    #[test]
    fn an_input_is_filled_for_all_times_that_are_read() {
        let rules = "a = up;b = rate(a[1h]) + rate(up[9h]);c = b offset 10m + a offset -20m";
        let minutes = order_of(&[("", rules)], None)
            .jobs
            .into_values()
            .map(|job| [job.times.start_ms, job.times.end_ms].map(|time_ms| time_ms / MINUTE_MS));
        assert_eq!(Vec::from_iter(minutes), [[25, 220], [85, 200], [100, 200]]);
    }

    #[test]
    fn all_rules_of_a_job_have_their_inputs_for_its_times() {
        let rules = r#"a = up;b = up;c = sum(a);c = sum by (i) (b);d = rate(c{i="1"}[1h])"#;
        let jobs = order_of(&[("", rules)], None).jobs.into_values();
        let minutes = jobs.map(|job| job.times.start_ms / MINUTE_MS);
        assert_eq!(Vec::from_iter(minutes), [35, 35, 40, 100]);
    }

    #[test]
    fn a_rule_does_not_overtake_an_earlier_one_for_its_series() {
        for (rules, wanted) in [
            ("b = up;a = b;a = vector(0)", "b0 a1 "),
            ("b = up;a = vector(0);a = b", "b0 a1 "),
            ("a = a + 1;a = vector(0)", "!a !a "),
        ] {
            assert_eq!(passes(&[("", rules)], None), wanted, "{rules}");
        }
    }

    #[test]
    fn a_rule_that_needs_its_own_results_is_refused_with_its_readers() {
        assert_eq!(passes(&[("", "a = up or a;b = a;c = up")], None), "c0 !a !b ");
        assert_eq!(passes(&[("", "a = b;b = a offset 1m")], None), "!a !b ");
        let any = r#"a = count({__name__=~".+"});b = count({job="j"})"#;
        assert_eq!(passes(&[("", any)], None), "a0 b0 ");
    }

    #[test]
    fn a_group_with_sources_waits_only_for_what_it_sees() {
        for (sources, wanted) in [("b", "a0 b0 "), ("'*'", "b0 a1 ")] {
            let keys = format!("source_tenants: [{sources}],");
            assert_eq!(passes(&[(&keys, "a = sum(a) + sum(b)"), ("", "b = up")], None), wanted);
        }
    }
}
