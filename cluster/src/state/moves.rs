//! Which hashrings may have a tenant's samples, so that the trouble of others does not flag its
//! queries.
//!
//! A tenant whose route has changed takes writes again once every node with a lease knows the
//! route. From then on its former ring gets no sample, and every query relies on the new one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::routes::ring_by_globs;
use super::{ClusterState, DEFAULT_HASHRING, GLOBS_MAX, GlobRoute, ROUTES_MAX, glob};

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
    /// The same by ring and glob: the state does not know which tenants match one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    left_by_glob: BTreeMap<String, BTreeMap<String, i64>>,
    /// The globs before a change that some nodes may not know yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_globs: Option<Vec<GlobRoute>>,
}

impl Moves {
    pub(super) fn is_empty(&self) -> bool {
        *self == Moves::default()
    }

    pub(super) fn has_pending_globs(&self) -> bool {
        self.former_globs.is_some()
    }

    fn record(&mut self, index: u64, tenant: &str, ring: &str) {
        let tenants = self.left.entry(ring.to_owned()).or_default();
        let tenant = if tenants.len() < ROUTES_MAX { tenant } else { ANY_TENANT };
        tenants.insert(tenant.to_owned(), i64::MAX);
        self.pending.insert(tenant.to_owned(), index);
    }

    fn record_glob(&mut self, glob: &str, ring: &str) {
        let globs = self.left_by_glob.entry(ring.to_owned()).or_default();
        let glob = if globs.len() < GLOBS_MAX { glob } else { GlobRoute::ALL };
        globs.insert(glob.to_owned(), i64::MAX);
    }

    /// Ends the changes up to a log entry.
    pub(super) fn settle(&mut self, applied: u64, last_ms: i64) {
        for (tenant, _) in self.pending.extract_if(.., |_, index| *index <= applied) {
            let times = self.left.values_mut().filter_map(|tenants| tenants.get_mut(&tenant));
            times.filter(|time_ms| **time_ms == i64::MAX).for_each(|time_ms| *time_ms = last_ms);
        }
        if !self.pending.contains_key(ANY_TENANT) && self.former_globs.take().is_some() {
            let times = self.left_by_glob.values_mut().flat_map(BTreeMap::values_mut);
            times.filter(|time_ms| **time_ms == i64::MAX).for_each(|time_ms| *time_ms = last_ms);
        }
    }

    pub(super) fn forget_ring(&mut self, ring: &str) {
        self.left.remove(ring);
        self.left_by_glob.remove(ring);
    }
}

impl ClusterState {
    /// Whether a ring may have samples of a tenant of this time or a later one.
    pub fn may_have(&self, ring: &str, tenant: &str, time_ms: i64) -> bool {
        if !self.shares_settings() || self.route_of(tenant).0 == ring {
            return true;
        }
        let mut globs = self.moves.left_by_glob.get(ring).into_iter().flatten();
        if globs.any(|(pattern, t)| time_ms <= *t && glob::matches(pattern, tenant)) {
            return true;
        }
        let Some(tenants) = self.moves.left.get(ring) else { return false };
        [tenant, ANY_TENANT].iter().filter_map(|name| tenants.get(*name)).any(|t| time_ms <= *t)
    }

    /// Whether a tenant's writes must wait until all nodes know its route.
    pub fn is_moving(&self, tenant: &str) -> bool {
        self.moves.pending.contains_key(tenant)
            || self.moves.former_globs.as_deref().is_some_and(|former| {
                ring_by_globs(former, tenant) != ring_by_globs(&self.file_routes.globs, tenant)
            })
    }

    /// The oldest log entry of a change that is pending.
    pub(crate) fn first_pending_move(&self) -> Option<u64> {
        self.moves.pending.values().copied().min()
    }

    /// Routes a tenant to a ring, or without one removes the command's route.
    pub(super) fn set_route(&mut self, index: u64, tenant: &str, ring: Option<&str>) {
        let former = self.route_of(tenant).0.to_owned();
        match ring {
            Some(ring) => self.routes.insert(tenant.to_owned(), ring.to_owned()),
            None => self.routes.remove(tenant),
        };
        self.note_move(index, tenant, &former);
    }

    /// Records that a tenant wrote to `former` until this entry, if its ring is another one now.
    pub(super) fn note_move(&mut self, index: u64, tenant: &str, former: &str) {
        if !self.shares_settings() || former == self.route_of(tenant).0 {
            return;
        }
        self.moves.pending.insert(tenant.to_owned(), index);
        if self.is_used(former) {
            self.moves.record(index, tenant, former);
        }
    }

    /// A tenant may have left the ring of a former glob, or the default ring for a new one.
    pub(super) fn note_other_globs(&mut self, index: u64, former: Vec<GlobRoute>) {
        let now = &self.file_routes.globs;
        let unchanged = former.iter().zip(now).take_while(|(old, new)| old == new).count();
        let of_former = former[unchanged..].iter().map(|old| (&old.glob, old.hashring.as_str()));
        let of_new = now[unchanged..].iter().map(|new| (&new.glob, DEFAULT_HASHRING));
        for (glob, ring) in of_former.chain(of_new) {
            if self.is_used(ring) {
                self.moves.record_glob(glob, ring);
            }
        }
        self.moves.pending.insert(ANY_TENANT.to_owned(), index);
        self.moves.former_globs = Some(former);
    }

    /// A node writes to an unused ring only after it has applied a later entry than this one.
    fn is_used(&self, ring: &str) -> bool {
        self.hashrings.get(ring).is_some_and(|ring| ring.used)
    }

    /// Earlier versions did not record which tenants a ring had.
    pub(super) fn begin_recording_moves(&mut self, index: u64) {
        for ring in self.hashrings.values().filter(|ring| ring.used) {
            self.moves.record(index, ANY_TENANT, &ring.name);
        }
    }
}
