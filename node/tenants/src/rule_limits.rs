//! The section `rules` of the limits file, with the keys of Mimir.

use std::collections::BTreeMap;

use config::yaml::{by_name, count, or_default};
use rules::Group;
use serde::Deserialize;

use super::by_tenant::ByTenant;
use super::limits_file::limit;

/// Shortest interval of a group that a tenant provides, milliseconds.
const INTERVAL_MS_MIN: i64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleLimits {
    /// Most groups; the API adds none beyond.
    pub groups_max: usize,
    /// Most rules of a group that the API takes.
    pub rules_max: usize,
    pub results_max: usize,
}

impl RuleLimits {
    /// Checks the number of rules of a group that a tenant provides.
    pub fn check_rules(&self, count: usize) -> Result<(), String> {
        let max = self.rules_max;
        if count > max {
            return Err(format!(
                "the group has {count} rules; at most {max} are allowed \
                 (ruler_max_rules_per_rule_group)"
            ));
        }
        Ok(())
    }
}

pub fn check_interval(group: &Group) -> Result<(), String> {
    if group.interval_ms.is_some_and(|interval_ms| interval_ms < INTERVAL_MS_MIN) {
        return Err(format!("interval must be {}s or more", INTERVAL_MS_MIN / 1000));
    }
    Ok(())
}

impl Default for RuleLimits {
    fn default() -> RuleLimits {
        RuleLimits { groups_max: 1_000, rules_max: 500, results_max: 100_000 }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RulesSection {
    #[serde(deserialize_with = "or_default")]
    default: Entry,
    #[serde(deserialize_with = "by_name")]
    tenants: BTreeMap<String, Entry>,
}

/// 0 means "no limit".
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(rename = "ruler_max_rule_groups_per_tenant", deserialize_with = "count")]
    groups: Option<usize>,
    #[serde(rename = "ruler_max_rules_per_rule_group", deserialize_with = "count")]
    rules: Option<usize>,
    #[serde(rename = "ruler_max_rule_evaluation_results", deserialize_with = "count")]
    results: Option<usize>,
}

impl Entry {
    /// These limits where the entry has any, and the others elsewhere.
    fn over(&self, others: &RuleLimits) -> RuleLimits {
        RuleLimits {
            groups_max: limit(self.groups, others.groups_max),
            rules_max: limit(self.rules, others.rules_max),
            results_max: limit(self.results, others.results_max),
        }
    }
}

impl RulesSection {
    pub(super) fn parse(self) -> Result<ByTenant<RuleLimits>, String> {
        let default = self.default.over(&RuleLimits::default());
        ByTenant::parse(default, self.tenants, |_, entry, default| Ok(entry.over(default)))
    }
}

#[cfg(test)]
mod tests {
    use proto::TenantName;

    use super::*;
    use crate::limits_file::Limits;

    #[test]
    fn each_key_of_a_tenant_overrides_the_default_of_the_file() {
        let text = "rules:\n  default: {ruler_max_rules_per_rule_group: 7}\n  \
                    tenants: {a: {ruler_max_rule_groups_per_tenant: 0}}";
        let limits = Limits::fixed(text).unwrap();
        let [a, b] = ["a", "b"].map(|name| limits.of_rules(&TenantName::new(name).unwrap()));
        assert_eq!(b, RuleLimits { groups_max: 1_000, rules_max: 7, results_max: 100_000 });
        assert_eq!(a, RuleLimits { groups_max: usize::MAX, ..b });
        assert!(Limits::fixed("rules: {tenants: {a/b: {}}}").unwrap_err().contains("a/b"));
        for section in ["rules", "write", "read", "retention"] {
            let error = Limits::fixed(&format!("{section}: {{tenants: {{team-*: {{}}}}}}"));
            assert!(error.unwrap_err().contains("is a pattern"), "{section}");
        }
    }
}
