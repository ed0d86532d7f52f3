//! The groups of a tenant, ready to be evaluated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use cluster::state::{GroupKey, Rules};
use proto::{Labels, TenantName};
use rules::Group;

use crate::tenants::stored_group::unpack;

/// The metric with a sample for each time that a group has finished.
pub(super) const FINISHED: &str = "granary_rule_group_data_lag_seconds";
/// With more rules it takes too long to find what alerts read: all groups count as urgent.
const ANALYSED_RULES_MAX: usize = 2_000;

/// A group and what follows from its tenant's other groups.
pub(super) struct Definition {
    pub key: GroupKey,
    pub tenant: TenantName,
    pub group: Arc<Group>,
    pub created_ms: i64,
    pub interval_ms: i64,
    /// Whether it has alerts, or an alert reads what it records.
    pub is_urgent: bool,
    /// The metrics that it writes.
    pub metrics: Arc<BTreeSet<String>>,
    /// All groups of the tenant.
    pub siblings: Arc<[Arc<Group>]>,
}

impl Definition {
    /// Its first evaluation time after `time_ms`.
    pub(super) fn time_after(&self, time_ms: i64) -> i64 {
        self.time_until(time_ms) + self.interval_ms
    }

    /// Its last evaluation time up to `time_ms`. The offset spreads the groups over the interval.
    pub(super) fn time_until(&self, time_ms: i64) -> i64 {
        let offset_ms = (self.key.hash() % (self.interval_ms / 1000) as u128) as i64 * 1000;
        time_ms - (time_ms - offset_ms).rem_euclid(self.interval_ms)
    }

    /// The series of its finished times.
    pub(super) fn finished_series(&self) -> Result<Labels, String> {
        let GroupKey { namespace, name, .. } = &self.key;
        let pairs = [("__name__", FINISHED), ("rule_group", name), ("rule_namespace", namespace)];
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
                Ok(group) => found.push((key, stored.created_ms, group)),
                Err(error) => tracing::error!(?key, error, "a stored rule group cannot be read"),
            }
        }
        let siblings: Arc<[Arc<Group>]> = found.iter().map(|(.., group)| group.clone()).collect();
        let all = found.into_iter().zip(urgent(&siblings)).map(
            |((key, created_ms, group), is_urgent)| {
                let metrics = metrics_of(&group).chain([FINISHED]).map(str::to_owned).collect();
                Arc::new(Definition {
                    key,
                    tenant: tenant.clone(),
                    created_ms,
                    interval_ms: group.interval_ms.unwrap_or(interval_ms).max(1000),
                    is_urgent,
                    metrics: Arc::new(metrics),
                    siblings: siblings.clone(),
                    group,
                })
            },
        );
        all.collect()
    }
}

fn metrics_of(group: &Group) -> impl Iterator<Item = &str> {
    group.rules.iter().flat_map(rules::Rule::metrics)
}

/// For each group, whether an alert depends on it.
fn urgent(groups: &[Arc<Group>]) -> Vec<bool> {
    let mut is_urgent: Vec<bool> = groups.iter().map(|group| group.has_alerts()).collect();
    if groups.iter().map(|group| group.rules.len()).sum::<usize>() > ANALYSED_RULES_MAX {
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
}
