//! The section `rules` of the limits file, with the keys of Mimir.

use std::collections::BTreeMap;

use proto::TenantName;
use serde::Deserialize;

use crate::config::yaml::{by_name, count, or_default};

/// Limits on the rules of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RuleLimits {
    /// Most groups; the API adds none beyond.
    pub groups_max: usize,
    /// Most rules of a group that the API takes.
    pub rules_max: usize,
    /// Most results of one evaluation of a rule.
    pub results_max: usize,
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

impl RulesSection {
    pub(super) fn check(&self) -> Result<(), String> {
        let mut names = self.tenants.keys();
        names.try_for_each(|name| TenantName::new(name).map(drop).map_err(|e| e.to_string()))
    }

    pub(super) fn of(&self, tenant: &TenantName) -> RuleLimits {
        RuleLimits {
            groups_max: self.limit(tenant, |entry| entry.groups).unwrap_or(1_000),
            rules_max: self.limit(tenant, |entry| entry.rules).unwrap_or(500),
            results_max: self.limit(tenant, |entry| entry.results).unwrap_or(100_000),
        }
    }

    fn limit(&self, tenant: &TenantName, key: fn(&Entry) -> Option<usize>) -> Option<usize> {
        let given = self.tenants.get(tenant.as_str()).and_then(key).or(key(&self.default));
        given.map(|limit| if limit == 0 { usize::MAX } else { limit })
    }
}
