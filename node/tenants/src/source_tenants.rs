//! The tenants that a rule group reads with `source_tenants`, and who may ask for that.

use std::collections::BTreeSet;

use proto::labels::METRIC_NAME;
use proto::scope::TenantScope;
use proto::{MatchOp, Matcher, TenantName};
use rules::Group;

use super::identity::Identity;
use super::label_policy::{Allowed, LabelPolicy};
use super::users::Permission;

pub const DISABLED: &str = "source_tenants works only in rule files, unless all nodes have \
    --rules.tenant-federation";

/// The tenants that a group reads instead of its own.
#[derive(Debug)]
pub struct SourceTenants {
    /// All tenants if there is a pattern.
    pub scope: TenantScope,
    /// Matches their names.
    names: Matcher,
}

impl SourceTenants {
    /// `None` if the group reads its own tenant.
    pub fn of(group: &Group, tenant_label: &str) -> Result<Option<SourceTenants>, String> {
        let entries = group.spec.source_tenants();
        if entries.is_empty() {
            return Ok(None);
        }
        let scope = match entries.iter().any(|entry| entry.contains('*')) {
            true => TenantScope::All,
            false => TenantScope::Only(entries.iter().flat_map(|it| TenantName::new(it)).collect()),
        };
        let patterns = entries.iter().map(|it| regex::escape(it).replace(r"\*", ".*"));
        let names = Matcher::new(tenant_label, MatchOp::Regex, &Vec::from_iter(patterns).join("|"));
        let names = names.map_err(|error| format!("source_tenants: {error}"))?;
        Ok(Some(SourceTenants { scope, names }))
    }

    pub fn includes(&self, tenant: &str) -> bool {
        self.names.matches(tenant)
    }

    /// The series that the group reads within the scope. Without its own results, or a rule that
    /// sums a metric under the same name would add its last result each time.
    pub fn policy(&self, group: &Group, owner: &TenantName) -> Result<LabelPolicy, String> {
        let label = self.names.name();
        let mut others = vec![self.names.clone()];
        let mut allowed = Vec::new();
        let recorded = group.rules.iter().filter(|rule| rule.alerting.is_none());
        let recorded = Vec::from_iter(recorded.map(|rule| regex::escape(&rule.name))).join("|");
        if self.names.matches(owner.as_str()) && !recorded.is_empty() {
            others.push(Matcher::equal(label, owner.as_str()).negated());
            let rest = Matcher::new(METRIC_NAME, MatchOp::NotRegex, &recorded);
            let matchers = vec![rest.map_err(|error| error.to_string())?];
            let tenants = TenantScope::Only([owner.clone()].into());
            let all = [matchers].into_iter().chain(namesakes(group, label));
            allowed.extend(all.map(|matchers| Allowed { tenants: tenants.clone(), matchers }));
        }
        allowed.push(Allowed { tenants: TenantScope::All, matchers: others });
        Ok(LabelPolicy(allowed))
    }

    /// A metric that the group reads, but not from its own tenant: no label tells those series
    /// from its results.
    pub fn omitted_metric<'g>(&self, group: &'g Group, owner: &str) -> Option<&'g str> {
        let told_apart = namesakes(group, self.names.name());
        let recording = group.rules.iter().filter(|rule| rule.alerting.is_none());
        recording.map(|rule| rule.name.as_str()).find(|name| {
            self.includes(owner)
                && group.rules.iter().any(|rule| rule.selects_by_name(name))
                && !told_apart.iter().any(|selector| selector[0].value() == *name)
        })
    }

    /// `user` is the author as the users file has it now.
    pub fn check_author(&self, name: &str, user: Option<&Identity>) -> Result<(), String> {
        let Some(user) = user else {
            return Err(format!(
                "the author {name:?} of a group with source_tenants is not under users in \
                 --http.config: send the group as a user who is"
            ));
        };
        let reader = user.caller(&[Permission::Read]);
        let mut named = self.scope.named();
        match named.find(|tenant| !reader.as_ref().is_some_and(|it| it.may_name(tenant))) {
            Some(tenant) => Err(format!("user {name} may not read all of source tenant {tenant}")),
            None if self.scope == TenantScope::All
                && reader.is_none_or(|it| it.tenants != TenantScope::All.into()) =>
            {
                Err(format!("user {name} may not read all tenants, as a pattern with * needs"))
            }
            None => Ok(()),
        }
    }
}

/// Selectors for the series that have the name of results which the group reads, but lack one of
/// their labels, or have a value that a rule asks for. Other values may be those of another such
/// group, which would feed this one, or of this one before an edit.
fn namesakes(group: &Group, tenant_label: &str) -> Vec<Vec<Matcher>> {
    let recording = || group.rules.iter().filter(|rule| rule.alerting.is_none());
    let mut marks = BTreeSet::new();
    for rule in recording().filter(|it| group.rules.iter().any(|r| r.selects_by_name(&it.name))) {
        for name in rule.labels.keys().filter(|name| *name != tenant_label) {
            let alike = recording().filter(|other| other.name == rule.name);
            let own =
                Vec::from_iter(alike.map(|it| it.labels.get(name).map_or("", String::as_str)));
            let asked = group.rules.iter().flat_map(|it| it.selected_values(name));
            let values = asked.chain([""]).filter(|it| !own.contains(it) && !own.contains(&""));
            marks.extend(values.map(|value| (&rule.name, name, value)));
        }
    }
    let selectors = marks.into_iter().map(|(metric, name, value)| {
        vec![Matcher::equal(METRIC_NAME, metric), Matcher::equal(name, value)]
    });
    selectors.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Grant, tenants_named};

    fn sources_of(sources: &str) -> SourceTenants {
        let group =
            rules::read_group(&format!("{{name: g, source_tenants: [{sources}]}}")).unwrap();
        SourceTenants::of(&group, "tenant_id").unwrap().unwrap()
    }

    #[test]
    fn only_a_star_is_special_in_a_name() {
        let sources = sources_of("'team-*', a.b");
        let found =
            ["team-", "team-x", "a.b", "axb", "my-team-x"].map(|name| sources.names.matches(name));
        assert_eq!(found, [true, true, true, false, false]);
    }

    #[test]
    fn a_group_sees_only_those_series_of_its_results_name_that_no_such_group_records() {
        for (expr, labels, wanted) in [
            ("sum(x)", ["{scope: sum}", "{scope: max}"], &[""][..]),
            ("sum(x{scope='local'})", ["{scope: all}", "{scope: all}"], &["", "local"]),
            ("sum(x{scope='all'})", ["{scope: all}", "{scope: all}"], &[""]),
            ("sum(x)", ["{scope: all}", "{}"], &[]),
        ] {
            let rules = labels.map(|it| format!("{{record: x, expr: \"{expr}\", labels: {it}}}"));
            let text = format!("{{name: g, source_tenants: [a], rules: [{}]}}", rules.join(","));
            let found = namesakes(&rules::read_group(&text).unwrap(), "tenant_id");
            assert_eq!(Vec::from_iter(found.iter().map(|it| it[1].value())), wanted, "{text}");
        }
    }

    #[test]
    fn only_a_group_that_cannot_tell_its_results_apart_omits_a_metric() {
        for (owner, rule, wanted) in [
            ("a", "expr: sum(x)", Some("x")),
            ("a", "expr: sum(x), labels: {scope: all}", None),
            ("a", "expr: sum(y)", None),
            ("b", "expr: sum(x)", None),
        ] {
            let text = format!("{{name: g, source_tenants: [a], rules: [{{record: x, {rule}}}]}}");
            let group = rules::read_group(&text).unwrap();
            assert_eq!(sources_of("a").omitted_metric(&group, owner), wanted, "{owner}: {rule}");
        }
    }

    #[test]
    fn the_author_must_read_every_source_in_full() {
        for (sources, tenants, selector, is_allowed) in [
            ("a, b", "a b", None, true),
            ("a, b", "a", None, false),
            ("a", "a", Some("{job='x'}"), false),
            ("'a*'", "a a*", None, false),
            ("'a*'", "*", None, true),
            ("'a*'", "*", Some("{job='x'}"), false),
        ] {
            let names = Vec::from_iter(tenants.split(' ').map(str::to_owned));
            let grant =
                Grant::new(String::new(), tenants_named(&names).unwrap(), [Permission::Read]);
            let grant = grant.with(selector.map(|it| vec![it.to_owned()]), None).unwrap();
            let user = Identity::new(String::new(), "", vec![grant]);
            let checked = sources_of(sources).check_author("u", Some(&user));
            assert_eq!(checked.is_ok(), is_allowed, "{sources}, {tenants}, {selector:?}");
        }
    }
}
