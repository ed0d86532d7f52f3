//! Which hashrings may have a tenant's samples, so that the trouble of others does not flag its
//! queries.
//!
//! A tenant whose route has changed takes writes again once every node with a lease knows the
//! route. From then on its former ring gets no sample, and every query relies on the new one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterState, DEFAULT_HASHRING, ROUTES_MAX};

/// Stands for all tenants, where it is unknown which of them a ring had. No tenant has this name.
const ANY_TENANT: &str = "";

/// The changes of routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Moves {
    /// By tenant, the log entry of a change that some nodes may not know yet.
    pending: BTreeMap<String, u64>,
    /// By ring and tenant, the last time of a sample that the ring may have from before a change,
    /// milliseconds since 1970; `i64::MAX` while the change is pending.
    left: BTreeMap<String, BTreeMap<String, i64>>,
}

impl Moves {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.left.is_empty()
    }

    fn record(&mut self, index: u64, tenant: &str, ring: &str) {
        let tenants = self.left.entry(ring.to_owned()).or_default();
        let tenant = if tenants.len() < ROUTES_MAX { tenant } else { ANY_TENANT };
        tenants.insert(tenant.to_owned(), i64::MAX);
        self.pending.insert(tenant.to_owned(), index);
    }

    /// Ends the changes up to a log entry.
    pub(super) fn settle(&mut self, applied: u64, last_ms: i64) {
        for (tenant, _) in self.pending.extract_if(.., |_, index| *index <= applied) {
            let times = self.left.values_mut().filter_map(|tenants| tenants.get_mut(&tenant));
            times.filter(|time_ms| **time_ms == i64::MAX).for_each(|time_ms| *time_ms = last_ms);
        }
    }

    pub(super) fn forget_ring(&mut self, ring: &str) {
        self.left.remove(ring);
    }
}

impl ClusterState {
    /// Whether a ring may have samples of a tenant of this time or a later one.
    pub fn may_have(&self, ring: &str, tenant: &str, time_ms: i64) -> bool {
        if !self.records_moves() || self.route_of(tenant) == ring {
            return true;
        }
        let Some(tenants) = self.moves.left.get(ring) else { return false };
        [tenant, ANY_TENANT].iter().filter_map(|name| tenants.get(*name)).any(|t| time_ms <= *t)
    }

    /// Whether a tenant's writes must wait until all nodes know its route.
    pub fn is_moving(&self, tenant: &str) -> bool {
        self.moves.pending.contains_key(tenant)
    }

    /// The oldest log entry of a change that is pending.
    pub(crate) fn first_pending_move(&self) -> Option<u64> {
        self.moves.pending.values().copied().min()
    }

    /// Routes a tenant to a ring, or without one to the default ring.
    pub(super) fn set_route(&mut self, index: u64, tenant: &str, ring: Option<&str>) {
        let former = self.route_of(tenant).to_owned();
        match ring {
            Some(ring) => self.routes.insert(tenant.to_owned(), ring.to_owned()),
            None => self.routes.remove(tenant),
        };
        if !self.records_moves() || former == self.route_of(tenant) {
            return;
        }
        self.moves.pending.insert(tenant.to_owned(), index);
        // A node writes to an unused ring only after it has applied a later entry than this one.
        if self.hashrings.get(&former).is_some_and(|ring| ring.used) {
            self.moves.record(index, tenant, &former);
        }
    }

    /// Earlier versions did not record which tenants a ring had.
    pub(super) fn begin_recording_moves(&mut self, index: u64) {
        for ring in self.hashrings.values().filter(|ring| ring.used) {
            self.moves.record(index, ANY_TENANT, &ring.name);
        }
    }

    pub(super) fn records_moves(&self) -> bool {
        self.version >= 5
    }

    fn route_of(&self, tenant: &str) -> &str {
        self.routes.get(tenant).map_or(DEFAULT_HASHRING, String::as_str)
    }
}
