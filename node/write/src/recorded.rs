//! The names of the metrics that each tenant's rules write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use cluster::state::{Rules, TenantRules};
use parking_lot::Mutex;
use proto::{Labels, TenantName};
use rules::Group;
use tenants::stored_group::unpack;

/// Reads a tenant's rules when it is first asked after they have changed.
#[derive(Debug, Default)]
pub(super) struct RecordedMetrics(Mutex<BTreeMap<TenantName, Names>>);

/// Most metrics of a tenant whose readers are remembered.
const SOURCES_MAX: usize = 256;

#[derive(Debug, Default)]
struct Names {
    /// A change of the rules gives them a new address.
    of: Weak<TenantRules>,
    groups: Vec<Group>,
    all: BTreeSet<String>,
    /// By the metric that they read.
    readers: BTreeMap<String, Readers>,
}

/// The rules that read a metric, or the results of such rules.
#[derive(Debug, Default)]
struct Readers {
    names: BTreeSet<String>,
    /// The metrics that they write.
    results: BTreeSet<String>,
}

impl RecordedMetrics {
    pub(super) fn has(&self, rules: &Rules, tenant: &TenantName, metric: &str) -> bool {
        self.look(rules, tenant, |names| names.all.contains(metric))
    }

    pub(super) fn results_of(
        &self,
        rules: &Rules,
        tenant: &TenantName,
        source: &str,
    ) -> Vec<String> {
        self.look(rules, tenant, |names| names.readers_of(source).results.iter().cloned().collect())
    }

    pub(super) fn is_made_from(
        &self,
        rules: &Rules,
        tenant: &TenantName,
        series: &Labels,
        source: &str,
    ) -> bool {
        let metric = series.metric_name();
        let alert = series.get("alertname").filter(|_| metric.starts_with("ALERTS"));
        self.look(rules, tenant, |names| {
            names.all.contains(metric)
                && names.readers_of(source).names.contains(alert.unwrap_or(metric))
        })
    }

    fn look<T: Default>(
        &self,
        rules: &Rules,
        tenant: &TenantName,
        look: impl FnOnce(&mut Names) -> T,
    ) -> T {
        let Some(own) = rules.tenants.get(tenant.as_str()) else { return T::default() };
        let mut tenants = self.0.lock();
        if let Some(names) = tenants.get_mut(tenant).filter(|it| it.of.as_ptr() == Arc::as_ptr(own))
        {
            return look(names);
        }
        let groups = rules.of(tenant.as_str()).flat_map(|(_, group)| unpack(&group.packed));
        let groups = Vec::from_iter(groups);
        let metrics = groups.iter().flat_map(|group| &group.rules).flat_map(|rule| rule.metrics());
        let all = metrics.map(str::to_owned).collect();
        let mut names = Names { of: Arc::downgrade(own), groups, all, readers: BTreeMap::new() };
        let found = look(&mut names);
        tenants.retain(|_, names| names.of.strong_count() > 0);
        tenants.insert(tenant.clone(), names);
        found
    }
}

impl Names {
    fn readers_of(&mut self, source: &str) -> &Readers {
        if !self.readers.contains_key(source) {
            if self.readers.len() >= SOURCES_MAX {
                self.readers.clear();
            }
            self.readers.insert(source.to_owned(), Readers::of(source, &self.groups));
        }
        &self.readers[source]
    }
}

impl Readers {
    fn of(source: &str, groups: &[Group]) -> Readers {
        let mut readers = Readers::default();
        let mut metrics = vec![source];
        while let Some(metric) = metrics.pop() {
            let rules = groups.iter().flat_map(|group| &group.rules);
            for rule in rules.filter(|rule| rule.may_read(metric)) {
                readers.names.insert(rule.name.clone());
                let results = rule.metrics().into_iter().filter(|name| *name != source);
                metrics.extend(results.filter(|name| readers.results.insert((*name).to_owned())));
            }
        }
        readers
    }
}

#[cfg(test)]
mod tests {
    use cluster::state::{GroupKey, StoredGroup};

    use super::*;
    use tenants::stored_group::pack;

    #[test]
    fn readers_include_chains_but_no_other_rules() {
        let text = "{name: g, rules: [{alert: Late, expr: b > 1}, {record: b, expr: sum(a)}, \
                    {record: a, expr: 'rate(raw[1m])'}, {alert: Other, expr: up == 0}]}";
        let readers = Readers::of("raw", &[rules::read_group(text).unwrap()]);
        assert_eq!(Vec::from_iter(readers.names), ["Late", "a", "b"]);
    }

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
