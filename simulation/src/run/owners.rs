//! Notices when series get other owners, who then cannot know of a conflict with earlier values.

use std::collections::{BTreeMap, BTreeSet};

use cluster::ClusterState;
use proto::{Epoch, NodeId, TenantName};

/// What decides the owners of a tenant's series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Table {
    ring: String,
    epoch: Epoch,
    /// `None` if the tenant uses the whole hashring.
    placed_on: Option<Vec<NodeId>>,
}

impl Table {
    pub(super) fn of(state: &ClusterState, tenant: &TenantName) -> Option<Table> {
        let ring = state.ring_of(tenant)?;
        let placement = state.placement(&ring.name, tenant.as_str());
        let placed_on = placement.map(|placement| placement.nodes().to_vec());
        Some(Table { ring: ring.name.clone(), epoch: ring.epoch, placed_on })
    }
}

/// By tenant, the tables that the nodes had when they were last observed.
#[derive(Default)]
pub(super) struct Owners(BTreeMap<TenantName, BTreeSet<Table>>);

impl Owners {
    /// Records the nodes' tables. Returns whether they have changed, or differ from each other.
    pub(super) fn observe(&mut self, tenant: &TenantName, tables: BTreeSet<Table>) -> bool {
        let known = self.0.entry(tenant.clone()).or_default();
        let is_changing = tables.len() > 1 || tables != *known;
        *known = tables;
        is_changing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::key;

    #[test]
    fn a_change_lasts_until_all_nodes_have_applied_it() {
        let table =
            |epoch| Table { ring: "default".to_owned(), epoch: Epoch(epoch), placed_on: None };
        let tenant = key("a").tenant;
        let mut owners = Owners::default();
        let changing = [[1, 1], [1, 1], [1, 2], [1, 2], [2, 2], [2, 2]]
            .map(|epochs| owners.observe(&tenant, epochs.map(table).into()));
        assert_eq!(changing, [true, false, true, true, true, false]);
    }
}
