//! The names of the metrics that each tenant's rules write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use cluster::state::{Rules, TenantRules};
use parking_lot::Mutex;
use proto::TenantName;

use crate::tenants::stored_group::unpack;

/// Reads a tenant's rules when it is first asked after they have changed.
#[derive(Debug, Default)]
pub(super) struct RecordedMetrics(Mutex<BTreeMap<TenantName, Names>>);

#[derive(Debug, Default)]
struct Names {
    /// A change of the rules gives them a new address.
    of: Weak<TenantRules>,
    all: BTreeSet<String>,
}

impl RecordedMetrics {
    pub(super) fn has(&self, rules: &Rules, tenant: &TenantName, metric: &str) -> bool {
        let Some(own) = rules.tenants.get(tenant.as_str()) else { return false };
        let mut tenants = self.0.lock();
        if let Some(names) = tenants.get(tenant).filter(|it| it.of.as_ptr() == Arc::as_ptr(own)) {
            return names.all.contains(metric);
        }
        let mut names = Names { of: Arc::downgrade(own), all: BTreeSet::new() };
        for group in rules.of(tenant.as_str()).flat_map(|(_, group)| unpack(&group.packed)) {
            names.all.extend(group.rules.iter().flat_map(|rule| rule.metrics()).map(str::to_owned));
        }
        let has_metric = names.all.contains(metric);
        tenants.retain(|_, names| names.of.strong_count() > 0);
        tenants.insert(tenant.clone(), names);
        has_metric
    }
}

#[cfg(test)]
mod tests {
    use cluster::state::{GroupKey, StoredGroup};

    use super::*;
    use crate::tenants::stored_group::pack;

    #[test]
    fn the_names_follow_the_rules_of_the_tenant() {
        let (recorded, mut rules) = (RecordedMetrics::default(), Rules::default());
        let [a, b] = ["a", "b"].map(|name| TenantName::new(name).unwrap());
        let key = GroupKey { tenant: "a".into(), namespace: "n".into(), name: "g".into() };
        for (rule, expected) in [("record: x", [true, false]), ("alert: x", [false, true])] {
            let text = format!("{{name: g, rules: [{{{rule}, expr: up}}]}}");
            let packed = pack(&key, &rules::read_group(&text).unwrap()).unwrap();
            let group = StoredGroup { created_ms: 0, from_file: false, packed };
            let own = Arc::make_mut(rules.tenants.entry("a".into()).or_default());
            own.insert("n".into(), [("g".into(), group)].into());
            assert_eq!(["x", "ALERTS"].map(|metric| recorded.has(&rules, &a, metric)), expected);
            assert!(!recorded.has(&rules, &b, "x"));
        }
    }
}
