//! The tenants that a request may see.

use std::collections::BTreeSet;

use crate::{MatchOp, Matcher, TenantName};

/// The tenants that a reader may see. Every read applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantScope {
    /// All tenants that match the query's matchers on the tenant label.
    All,
    /// At most these tenants, whatever the matchers say.
    Only(BTreeSet<TenantName>),
}

impl TenantScope {
    /// The tenants that the reader may see, if they are named.
    pub fn named(&self) -> impl Iterator<Item = &TenantName> {
        let named = match self {
            TenantScope::All => None,
            TenantScope::Only(tenants) => Some(tenants),
        };
        named.into_iter().flatten()
    }

    /// Whether the reader may see a tenant.
    pub fn has(&self, tenant: &TenantName) -> bool {
        match self {
            TenantScope::All => true,
            TenantScope::Only(tenants) => tenants.contains(tenant),
        }
    }

    pub fn covers(&self, other: &TenantScope) -> bool {
        match other {
            TenantScope::All => *self == TenantScope::All,
            TenantScope::Only(tenants) => tenants.iter().all(|tenant| self.has(tenant)),
        }
    }

    pub fn joined(&self, other: &TenantScope) -> TenantScope {
        match (self, other) {
            (TenantScope::Only(own), TenantScope::Only(other)) => TenantScope::Only(own | other),
            (TenantScope::All, _) | (_, TenantScope::All) => TenantScope::All,
        }
    }

    /// The tenants that are in both; `None` if there are none.
    pub fn common(&self, other: &TenantScope) -> Option<TenantScope> {
        let both = match (self, other) {
            (TenantScope::Only(own), TenantScope::Only(other)) => TenantScope::Only(own & other),
            (TenantScope::All, rest) | (rest, TenantScope::All) => rest.clone(),
        };
        (both != TenantScope::Only(BTreeSet::new())).then_some(both)
    }

    /// Who pays for the reads.
    pub fn payer(&self) -> Option<TenantName> {
        let mut named = self.named();
        named.next().filter(|_| named.next().is_none()).cloned()
    }

    /// Splits matchers into those on the tenant's name and those on stored labels. Adds the scope's
    /// own to the first.
    pub fn split(&self, tenant_label: &str, matchers: &[Matcher]) -> (Vec<Matcher>, Vec<Matcher>) {
        let all = matchers.iter().cloned();
        let (mut tenants, labels): (Vec<_>, Vec<_>) = all.partition(|m| m.name() == tenant_label);
        if let TenantScope::Only(allowed) = self {
            tenants.push(one_of(tenant_label, allowed));
        }
        (tenants, labels)
    }
}

/// Matches the names of these tenants. Every tenant has a name, so none matches an empty set.
fn one_of(tenant_label: &str, tenants: &BTreeSet<TenantName>) -> Matcher {
    if let (Some(tenant), true) = (tenants.first(), tenants.len() == 1) {
        return Matcher::equal(tenant_label, tenant.as_str());
    }
    let pattern =
        Vec::from_iter(tenants.iter().map(|it| regex_syntax::escape(it.as_str()))).join("|");
    let matcher = Matcher::new(tenant_label, MatchOp::Regex, &pattern);
    // An equality with nothing shows nothing, should the pattern be too large.
    matcher.unwrap_or_else(|_| Matcher::equal(tenant_label, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_matcher_widens_the_scope() {
        let scope = TenantScope::Only([TenantName::new("a").unwrap()].into());
        let all = Matcher::new("tenant_id", MatchOp::Regex, ".*").unwrap();
        let (tenants, labels) = scope.split("tenant_id", &[all, Matcher::equal("job", "x")]);
        assert!(tenants.iter().all(|matcher| matcher.matches("a")));
        assert!(!tenants.iter().all(|matcher| matcher.matches("b")));
        assert_eq!(labels, [Matcher::equal("job", "x")]);
    }

    #[test]
    fn a_scope_has_exactly_its_tenants() {
        let names = |names: &[&str]| names.iter().map(|n| TenantName::new(n).unwrap()).collect();
        for (allowed, seen) in
            [(&["a", "b.c", "x*(y)"][..], &["a", "b.c", "x*(y)"][..]), (&["a"], &["a"]), (&[], &[])]
        {
            let (matchers, _) = TenantScope::Only(names(allowed)).split("t", &[]);
            for tenant in ["a", "b", "b.c", "bxc", "x*(y)", "xy", "ab.c"] {
                let matches = matchers.iter().all(|matcher| matcher.matches(tenant));
                assert_eq!(matches, seen.contains(&tenant), "{allowed:?} {tenant}");
            }
        }
    }
}
