//! The groups of a tenant, ready to be evaluated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use cluster::state::{GroupKey, Rules, StoredGroup};
use config::millis;
use proto::{Labels, TenantName};
use rules::Group;
use tenants::stored_group::unpack;

use super::Ruler;
use super::absence::{InSilence, fires_on_absence, in_silence};
use super::links::{are_too_many, partners, query_of_origins};
use super::missed::USUAL_DELAY_MS;
use super::schedule::Timing;

/// The metric with a sample for each time that a group has finished.
pub(super) const FINISHED: &str = "granary_rule_group_data_lag_seconds";
/// The metric that says, at each of these times, how far a deferred recording rule is behind.
pub(super) const WAITING: &str = "granary_rule_waiting_seconds";
/// A rule that stops waiting has stored its next result within this time.
const RESUME_MS: i64 = 30_000;
/// The first evaluation time of an object's group is within so many seconds of its creation.
const FIRST_SECONDS_MAX: i64 = 40;
/// By then, the other groups of a new object have stored their first results.
const INPUT_WAIT_MS: i64 = FIRST_SECONDS_MAX * 1000 + 15_000;
/// Slower groups do not start early: their inputs may be new too, and a false alert would last.
const EARLY_INTERVAL_MS_MAX: i64 = 5 * 60_000;

/// A group and what follows from its tenant's other groups.
pub(super) struct Definition {
    pub key: GroupKey,
    pub tenant: TenantName,
    pub group: Arc<Group>,
    pub created_ms: i64,
    pub from_file: bool,
    pub interval_ms: i64,
    /// Whether it has alerts, or an alert reads what it records.
    pub is_urgent: bool,
    pub metrics: Arc<BTreeSet<String>>,
    pub siblings: Arc<[Arc<Group>]>,
    /// The metrics that they write.
    pub recorded: Arc<BTreeSet<String>>,
    /// Computed only on the node that evaluates the group.
    hurried: OnceLock<Vec<bool>>,
    in_silence: OnceLock<Vec<InSilence>>,
    partners: Vec<OnceLock<Vec<String>>>,
    origins: Vec<OnceLock<Option<String>>>,
}

/// A group as log lines name it: tenant, namespace and name.
pub(super) struct Named<'k>(pub &'k GroupKey);

impl std::fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let GroupKey { tenant, namespace, name } = self.0;
        write!(f, "{tenant}/{namespace}/{name}")
    }
}

impl Ruler {
    /// Samples that are less late do not show an outage.
    pub(super) fn usual_delay_ms(&self) -> i64 {
        USUAL_DELAY_MS.min(millis(self.config.record_wait))
    }

    /// How long a rule waits while all its inputs are silent.
    pub(super) fn silence_wait_ms(&self, definition: &Definition, at: usize) -> i64 {
        let wait_ms = millis(self.config.silence_wait);
        let visible_ms = millis(self.querier.parts.settings.lookback) - definition.interval_ms;
        match definition.in_silence(at) {
            InSilence::GoesOn => 0,
            InSilence::WaitsWithinLookback => wait_ms.min(visible_ms - RESUME_MS),
            InSilence::Waits => wait_ms,
        }
    }

    pub(super) fn timing(&self, definition: &Definition) -> Timing {
        let Definition { ref key, ref group, interval_ms, is_urgent, .. } = *definition;
        let records = group.rules.iter().any(|rule| rule.alerting.is_none());
        Timing {
            interval_ms,
            offset_ms: match group.spec.is_aligned() {
                true => 0,
                false => offset_ms(key, definition.created_ms, interval_ms),
            },
            is_urgent,
            wait_ms: self.wait_ms(definition),
            data_age_ms: records.then_some(group.query_offset_ms),
            alert_wait_ms: millis(self.config.alert_wait),
            record_wait_ms: millis(self.config.record_wait),
            backlog_wait_ms: millis(self.config.backlog_wait),
            accept_age_ms: self.accept_age_ms,
        }
    }
}

/// Spreads groups over their interval. Those of a new object also run soon, because its author
/// learns only then whether they work.
fn offset_ms(key: &GroupKey, created_ms: i64, interval_ms: i64) -> i64 {
    let interval = interval_ms / 1000;
    let (first, spread) = match is_of_object(&key.namespace) && interval_ms <= EARLY_INTERVAL_MS_MAX
    {
        true => (created_ms / 1000 + 1, interval.min(FIRST_SECONDS_MAX)),
        false => (0, interval),
    };
    (first + (key.hash() % spread as u128) as i64) * 1000 % interval_ms
}

impl Definition {
    /// As if its tenant had no other groups.
    pub(super) fn alone(
        key: GroupKey,
        tenant: &TenantName,
        stored: &StoredGroup,
        group: Arc<Group>,
        interval_ms: i64,
    ) -> Definition {
        // Recorded metrics of the same names in its sources are worth a wait.
        let has_no_sources = group.spec.source_tenants().is_empty();
        let own = group.rules.iter().filter(|rule| has_no_sources || rule.alerting.is_some());
        let metrics = own.flat_map(rules::Rule::metrics).chain([FINISHED, WAITING]);
        Definition {
            key,
            tenant: tenant.clone(),
            created_ms: stored.created_ms,
            from_file: stored.from_file,
            interval_ms: group.interval_ms.unwrap_or(interval_ms).max(1000),
            is_urgent: group.has_alerts(),
            metrics: Arc::new(metrics.map(str::to_owned).collect()),
            siblings: [group.clone()].into(),
            recorded: Arc::default(),
            hurried: OnceLock::new(),
            in_silence: OnceLock::new(),
            origins: vec![OnceLock::new(); group.rules.len()],
            partners: vec![OnceLock::new(); group.rules.len()],
            group,
        }
    }

    /// How long after its creation a group evaluates nothing.
    pub(super) fn start_delay_ms(&self) -> i64 {
        let waits =
            is_of_object(&self.key.namespace) && self.group.rules.iter().any(fires_on_absence);
        if waits { INPUT_WAIT_MS } else { 0 }
    }

    pub(super) fn has_sources(&self) -> bool {
        !self.group.spec.source_tenants().is_empty()
    }

    /// Whether a rule is deferred if it is slow: alerts wait for the group, and no later rule
    /// records anything from its results.
    pub(super) fn is_hurried(&self, at: usize) -> bool {
        let hurried = self.hurried.get_or_init(|| {
            let rules = &self.group.rules;
            let each = rules.iter().enumerate().map(|(at, rule)| {
                let mut later = rules[at + 1..].iter().filter(|later| later.alerting.is_none());
                self.is_urgent
                    && rule.alerting.is_none()
                    && !later.any(|later| later.may_read_results_of(rule, &self.group))
            });
            each.collect()
        });
        hurried[at]
    }

    /// Whether a rule stays on time while its inputs are silent.
    pub(super) fn is_punctual(&self, at: usize) -> bool {
        self.in_silence(at) == InSilence::GoesOn
    }

    fn in_silence(&self, at: usize) -> InSilence {
        let rules = self.group.rules.iter();
        self.in_silence.get_or_init(|| rules.map(|it| in_silence(it, &self.siblings)).collect())[at]
    }

    /// The expressions of a rule's [`partners`].
    pub(super) fn partners(&self, at: usize) -> &[String] {
        self.partners[at].get_or_init(|| {
            let all = partners(&self.group.rules[at], &self.siblings);
            all.into_iter().map(|rule| rule.expr.clone()).collect()
        })
    }

    /// See [`query_of_origins`].
    pub(super) fn query_of_origins(&self, at: usize) -> Option<&str> {
        let rule = &self.group.rules[at];
        self.origins[at].get_or_init(|| query_of_origins(rule, &self.siblings)).as_deref()
    }

    /// Its series of [`FINISHED`], or a rule's series of [`WAITING`].
    pub(super) fn series_of(&self, metric: &str, rule: Option<&str>) -> Result<Labels, String> {
        let GroupKey { namespace, name, .. } = &self.key;
        let pairs = [("__name__", metric), ("rule_group", name), ("rule_namespace", namespace)];
        let pairs = pairs.into_iter().chain(rule.map(|rule| ("rule", rule)));
        Labels::from_pairs(pairs).map_err(|error| error.to_string())
    }
}

/// Parses each stored text once, whichever tenants have it.
#[derive(Default)]
pub(super) struct Parsed(BTreeMap<Arc<str>, Weak<Group>>);

impl Parsed {
    fn group(&mut self, packed: &Arc<str>) -> Result<Arc<Group>, String> {
        if let Some(group) = self.0.get(packed).and_then(Weak::upgrade) {
            return Ok(group);
        }
        let group = Arc::new(unpack(packed)?);
        self.0.insert(packed.clone(), Arc::downgrade(&group));
        Ok(group)
    }

    /// The groups of a tenant. `interval_ms` is for those that name none.
    pub(super) fn define(
        &mut self,
        rules: &Rules,
        tenant: &TenantName,
        interval_ms: i64,
    ) -> Vec<Arc<Definition>> {
        self.0.retain(|_, group| group.strong_count() > 0);
        let mut found = Vec::new();
        for (key, stored) in rules.of(tenant.as_str()) {
            match self.group(&stored.packed) {
                Ok(group) => found.push((key, stored, group)),
                Err(error) => {
                    tracing::error!(group = %Named(&key), error, "a stored rule group is unreadable");
                }
            }
        }
        let siblings: Arc<[Arc<Group>]> = found.iter().map(|(.., group)| group.clone()).collect();
        let recorded = siblings.iter().flat_map(|group| metrics_of(group)).map(str::to_owned);
        let recorded = Arc::new(BTreeSet::from_iter(recorded));
        let all =
            found.into_iter().zip(urgent(&siblings)).map(|((key, stored, group), is_urgent)| {
                let alone = Definition::alone(key, tenant, stored, group, interval_ms);
                Arc::new(Definition {
                    is_urgent,
                    siblings: siblings.clone(),
                    recorded: recorded.clone(),
                    ..alone
                })
            });
        all.collect()
    }
}

fn metrics_of(group: &Group) -> impl Iterator<Item = &str> {
    group.rules.iter().flat_map(rules::Rule::metrics)
}

/// For each group, whether an alert depends on it.
fn urgent(groups: &[Arc<Group>]) -> Vec<bool> {
    let mut is_urgent: Vec<bool> = groups.iter().map(|group| group.has_alerts()).collect();
    if are_too_many(groups) {
        return vec![is_urgent.contains(&true); groups.len()];
    }
    let mut readers: Vec<usize> = (0..groups.len()).filter(|at| is_urgent[*at]).collect();
    while let Some(reader) = readers.pop() {
        for (at, group) in groups.iter().enumerate() {
            let rules = &groups[reader].rules;
            if !is_urgent[at]
                && metrics_of(group).any(|name| rules.iter().any(|rule| rule.may_read(name)))
            {
                is_urgent[at] = true;
                readers.push(at);
            }
        }
    }
    is_urgent
}

/// How the namespaces of the groups of objects begin. The ruler API cannot change those.
pub(super) const OBJECT_PREFIX: &str = "PrometheusRule:";

/// Whether the groups of this namespace come from a PrometheusRule object.
pub fn is_of_object(namespace: &str) -> bool {
    namespace.starts_with(OBJECT_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_urgent_if_an_alert_reads_them_at_any_remove() {
        let groups = [
            "record: a, expr: up",
            "record: b, expr: a",
            "alert: C, expr: b > 1",
            "record: d, expr: b",
        ];
        let groups = groups.map(|rule| {
            Arc::new(rules::read_group(&format!("name: g\nrules: [{{{rule}}}]")).unwrap())
        });
        assert_eq!(urgent(&groups), [true, true, true, false]);
    }

    #[test]
    fn only_an_objects_alert_that_would_fire_at_once_waits_for_its_input() {
        for (namespace, rule, expected_ms) in [
            ("PrometheusRule:a/b", "alert: A, expr: absent(x)", INPUT_WAIT_MS),
            ("PrometheusRule:a/b", "alert: A, expr: absent(x), for: 5m", 0),
            ("PrometheusRule:a/b", "alert: A, expr: vector(1)", 0),
            ("PrometheusRule:a/b", "record: a, expr: absent(x)", 0),
            ("rules.yml", "alert: A, expr: absent(x)", 0),
        ] {
            let group = rules::read_group(&format!("name: g\nrules: [{{{rule}}}]")).unwrap();
            let [tenant, namespace, name] = ["a", namespace, "g"].map(str::to_owned);
            let stored = StoredGroup { created_ms: 0, from_file: false, packed: "".into() };
            let owner = TenantName::new(&tenant).unwrap();
            let key = GroupKey { tenant, namespace, name };
            let definition = Definition::alone(key, &owner, &stored, group.into(), 60_000);
            assert_eq!(definition.start_delay_ms(), expected_ms, "{rule}");
        }
    }

    #[test]
    fn the_groups_of_a_new_object_run_soon_unless_they_are_slow() {
        let created_ms = 1_800_000_123_456;
        let [usual, slow] = [300_000, 3_600_000].map(|interval_ms| {
            BTreeSet::from_iter((0..500).map(|number| {
                let namespace = "PrometheusRule:a/b".to_owned();
                let key = GroupKey { tenant: "a".to_owned(), namespace, name: number.to_string() };
                (offset_ms(&key, created_ms, interval_ms) - created_ms).rem_euclid(interval_ms)
                    / 1000
            }))
        });
        assert_eq!(usual, (0..FIRST_SECONDS_MAX).collect());
        assert!(slow.range(..FIRST_SECONDS_MAX).count() < 15, "{slow:?}");
    }
}
