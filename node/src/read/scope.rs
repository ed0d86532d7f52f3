//! The tenants that a request may see.

use std::collections::BTreeSet;

use proto::rpc::LabelMatcher;
use proto::{MatchOp, Matcher, TenantName};

use crate::tenants::fair_budget::Payer;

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

    /// Who pays for the reads.
    pub fn payer(&self) -> Payer {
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
    let mut pattern = String::new();
    for tenant in tenants {
        if !pattern.is_empty() {
            pattern.push('|');
        }
        for character in tenant.as_str().chars() {
            if !character.is_ascii_alphanumeric() {
                pattern.push('\\');
            }
            pattern.push(character);
        }
    }
    let matcher = Matcher::new(tenant_label, MatchOp::Regex, &pattern);
    // An equality with nothing shows nothing, should the pattern be too large.
    matcher.unwrap_or_else(|_| Matcher::equal(tenant_label, ""))
}

/// Who pays for the read of a peer with these matchers on the tenant. The last one is the scope's
/// own, so that no query can make another tenant pay.
pub(super) fn payer_of(tenants: &[LabelMatcher]) -> Payer {
    let last = tenants.last().filter(|last| op_of(last.op) == Some(MatchOp::Equal))?;
    TenantName::new(&last.value).ok()
}

/// The number that stands for an operator in messages between nodes.
pub(super) fn op_number(op: MatchOp) -> u32 {
    match op {
        MatchOp::Equal => 0,
        MatchOp::NotEqual => 1,
        MatchOp::Regex => 2,
        MatchOp::NotRegex => 3,
    }
}

/// The inverse of [`op_number`].
pub(super) fn op_of(number: u32) -> Option<MatchOp> {
    [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]
        .get(usize::try_from(number).ok()?)
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::convert::matchers_out;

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

    #[test]
    fn the_only_tenant_of_a_reader_pays_also_at_peers() {
        let names = |names: &[&str]| names.iter().map(|n| TenantName::new(n).unwrap()).collect();
        let foreign = Matcher::equal("t", "z");
        for (seen, payer) in [(&["a"][..], Some("a")), (&["a", "b"], None), (&[], None)] {
            let scope = TenantScope::Only(names(seen));
            let payer = payer.map(|payer| TenantName::new(payer).unwrap());
            assert_eq!(scope.payer(), payer);
            let (tenants, _) = scope.split("t", std::slice::from_ref(&foreign));
            assert_eq!(payer_of(&matchers_out(&tenants)), payer, "{seen:?}");
        }
        assert_eq!(TenantScope::All.payer(), None);
    }

    #[test]
    fn operators_travel_as_numbers() {
        for number in 0..4 {
            assert_eq!(op_of(number).map(op_number), Some(number));
        }
        assert_eq!(op_of(4), None);
    }
}
