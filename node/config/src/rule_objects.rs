//! Which PrometheusRule objects the cluster evaluates, and for which tenants.

use std::fmt;

use glob::Pattern;
use proto::TenantName;

use super::value::{Reason, tenant};

/// In a tenant's name, it stands for the namespace of the object.
const PLACEHOLDER: &str = "{namespace}";

/// The settings `--rules.kubernetes*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleObjectsConfig {
    pub is_enabled: bool,
    /// A label selector, which only the API server parses.
    pub selector: String,
    pub namespaces: Vec<NamespaceTenant>,
}

/// One `--rules.kubernetes-namespace`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceTenant {
    namespaces: Pattern,
    /// Empty if the namespaces are ignored.
    tenant: String,
}

impl fmt::Display for NamespaceTenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.namespaces, self.tenant)
    }
}

impl NamespaceTenant {
    pub(super) fn parse_list(text: &str) -> Result<Vec<NamespaceTenant>, Reason> {
        text.split(',').map(|item| NamespaceTenant::parse(item.trim())).collect()
    }

    fn parse(text: &str) -> Result<NamespaceTenant, Reason> {
        let (glob, name) = text.split_once('=').ok_or("must be NAMESPACE=TENANT")?;
        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '*' | '?');
        if glob.is_empty() || !glob.chars().all(is_allowed) {
            return Err(format!(
                "has the namespace {glob:?}: use lowercase letters, digits, '-', '*' and '?'"
            ));
        }
        if name.contains('*') {
            return Err(format!("has the tenant {name:?}: write {PLACEHOLDER} instead of *"));
        } else if !name.is_empty() {
            tenant(&name.replace(PLACEHOLDER, "x"))?;
        }
        let namespaces = Pattern::new(glob).map_err(|error| format!("is no glob: {error}"))?;
        Ok(NamespaceTenant { namespaces, tenant: name.to_owned() })
    }

    /// A name wins over a glob, and a longer glob over a shorter one.
    fn precedence(&self) -> (bool, usize, &str) {
        let glob = self.namespaces.as_str();
        (self.is_name(), glob.len(), glob)
    }

    fn is_name(&self) -> bool {
        !self.namespaces.as_str().contains(['*', '?'])
    }
}

impl RuleObjectsConfig {
    /// The tenant that the objects of a namespace feed; `None` if they are ignored.
    pub fn tenant_of(&self, namespace: &str) -> Option<TenantName> {
        let matching = self.namespaces.iter().filter(|it| it.namespaces.matches(namespace));
        let chosen = matching.max_by_key(|it| it.precedence()).map(|it| it.tenant.as_str());
        let only_ignores = self.namespaces.iter().all(|it| it.tenant.is_empty());
        let tenant = chosen.or(only_ignores.then_some(PLACEHOLDER))?;
        TenantName::new(&tenant.replace(PLACEHOLDER, namespace)).ok()
    }

    /// The namespaces that feed a tenant, and are given by their exact name.
    pub fn named(&self) -> impl Iterator<Item = &str> {
        let feeding = self.namespaces.iter().filter(|it| it.is_name() && !it.tenant.is_empty());
        feeding.map(|it| it.namespaces.as_str())
    }

    /// A text that is equal on nodes that would choose the same objects; `None` if they read none.
    pub fn fingerprint(&self) -> Option<String> {
        let namespaces = Vec::from_iter(self.namespaces.iter().map(ToString::to_string));
        self.is_enabled.then(|| format!("{}\n{}", self.selector, namespaces.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenants(mapping: &[&str], namespaces: [&str; 4]) -> [String; 4] {
        let lists = mapping.iter().flat_map(|text| NamespaceTenant::parse_list(text).unwrap());
        let config = RuleObjectsConfig { namespaces: lists.collect(), ..Default::default() };
        namespaces.map(|it| config.tenant_of(it).map_or(String::new(), |it| it.to_string()))
    }

    #[test]
    fn the_most_specific_entry_names_the_tenant() {
        let namespaces = ["monitoring", "team-a", "team-b", "kube-system"];
        assert_eq!(tenants(&[], namespaces), namespaces);
        assert_eq!(tenants(&["monitoring=cluster"], namespaces), ["cluster", "", "", ""]);
        assert_eq!(tenants(&["team-*="], namespaces), ["monitoring", "", "", "kube-system"]);
        let mapping = ["team-b=b, team-*=eu-{namespace}", "*=cluster", "kube-*="];
        assert_eq!(tenants(&mapping, namespaces), ["cluster", "eu-team-a", "b", ""]);
    }

    #[test]
    fn only_a_name_with_a_tenant_is_expected_to_have_objects() {
        let namespaces = NamespaceTenant::parse_list("a=x,b=,c*=x").unwrap();
        let config = RuleObjectsConfig { namespaces, ..Default::default() };
        assert_eq!(Vec::from_iter(config.named()), ["a"]);
    }

    #[test]
    fn mistakes_are_refused() {
        for text in
            ["monitoring", "=a", "Team=a", "a=b/c", "a={name}", "a=*", "a=.+", "a=b,", "**x=a"]
        {
            assert!(NamespaceTenant::parse_list(text).is_err(), "{text}");
        }
    }
}
