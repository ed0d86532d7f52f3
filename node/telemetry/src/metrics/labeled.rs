//! Chooses the tenants that have a label of their own. Names that requests merely mention must not
//! take the places of tenants that alerts watch.

use std::collections::BTreeSet;

use proto::TenantName;

use super::TENANTS_MAX;

/// Most tenants with a label if they have a limit on series: the default of `max_tenants`.
const LIMITED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// A request has named it.
    Visitor,
    /// It has series or rules.
    Resident,
    /// It also has a limit on series.
    Limited,
}

#[derive(Debug, Default)]
pub(super) struct Labeled {
    residents: BTreeSet<TenantName>,
    visitors: BTreeSet<TenantName>,
}

impl Labeled {
    /// Returns whether the tenant has a label.
    pub(super) fn claim(&mut self, tenant: &TenantName, claim: Claim) -> bool {
        let residents_max = match claim {
            Claim::Visitor => 0,
            Claim::Resident => TENANTS_MAX,
            Claim::Limited => LIMITED_MAX,
        };
        if self.residents.contains(tenant) {
            return true;
        }
        if self.residents.len() < residents_max {
            self.visitors.remove(tenant);
            return self.residents.insert(tenant.clone());
        }
        self.visitors.contains(tenant)
            || self.residents.len() + self.visitors.len() < TENANTS_MAX
                && self.visitors.insert(tenant.clone())
    }

    pub(super) fn is_resident(&self, tenant: &TenantName) -> bool {
        self.residents.contains(tenant)
    }

    pub(super) fn remove(&mut self, tenant: &TenantName) {
        self.residents.remove(tenant);
        self.visitors.remove(tenant);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TenantName> {
        self.residents.iter().chain(&self.visitors)
    }
}
