//! Which series of a tenant this node owns. Only those count against `head_series_limit`, as long
//! as an owner has the others.

use std::sync::Arc;

use cluster::{Cluster, ClusterState};
use proto::ids::{SeriesHasher, tenant_seed, tenant_start};
use proto::{Labels, NodeId, SeriesId, TenantName};
use tokio::sync::watch;

use super::split::RingView;
use super::tables::Tables;
use crate::tenants::quota::Quota;

/// The head's quota: this node's shares of the limits, and the series that they apply to.
#[derive(Debug)]
pub(crate) struct OwnedQuota {
    quota: Arc<Quota>,
    state: watch::Receiver<Arc<ClusterState>>,
    node: NodeId,
    tables: Tables,
}

/// The series of one tenant that this node owns at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    node: NodeId,
    table: Arc<RingView>,
    hasher: SeriesHasher,
    width: u32,
}

impl OwnedQuota {
    pub(crate) fn new(quota: Arc<Quota>, cluster: &Cluster) -> OwnedQuota {
        let tables = Tables::default();
        OwnedQuota { quota, state: cluster.watch(), node: cluster.node_id(), tables }
    }

    /// `None` if it does not matter, because the tenant has no limit on series.
    pub(crate) fn ownership(&self, tenant: &TenantName) -> Option<Ownership> {
        if self.quota.limits_of(tenant).series_max == u64::MAX {
            return None;
        }
        let state = self.state.borrow().clone();
        let ring = state.ring_of(tenant).filter(|ring| ring.has_table())?;
        let table = self.tables.of(&state, ring, tenant);
        let hasher = SeriesHasher::new(tenant_seed(tenant, state.cluster_seed.0));
        Some(Ownership { node: self.node, width: table.width(ring, tenant), table, hasher })
    }
}

impl Ownership {
    /// The hash that chooses the shard of a series. `scratch` is any buffer.
    pub(crate) fn route_of(&self, id: SeriesId, labels: &[u8], scratch: &mut Vec<u8>) -> SeriesId {
        if self.table.uses_keys { self.hasher.key_of(id, labels, scratch) } else { id }
    }

    pub(crate) fn owns(&self, route: SeriesId) -> bool {
        let group = self.table.group_of(route, tenant_start(self.hasher.seed()), self.width);
        self.table.groups.get(group).is_some_and(|group| group.owners.contains(&self.node))
    }

    pub(crate) fn is_same(&self, other: &Ownership) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
    }
}

impl storage::head::Quota for OwnedQuota {
    fn series_max(&self, tenant: &TenantName) -> u64 {
        self.quota.series_max(tenant)
    }

    fn counts_copy(&self, tenant: &TenantName, labels: &Labels) -> bool {
        self.ownership(tenant).is_none_or(|ownership| {
            let id = ownership.hasher.id_of(labels.as_bytes());
            ownership.owns(ownership.route_of(id, labels.as_bytes(), &mut Vec::new()))
        })
    }

    fn is_deleted(&self, tenant: &TenantName) -> bool {
        self.quota.is_deleted(tenant)
    }
}
