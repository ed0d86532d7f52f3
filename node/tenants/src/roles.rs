//! What each node is to a tenant, for the admin API and the metrics.

use std::collections::BTreeMap;

use cluster::ClusterState;
use proto::{NodeId, TenantName};
use serde::{Deserialize, Serialize};
use telemetry::metrics::placement::Resident;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node receives a part of the tenant's series.
    Owner,
    /// It receives copies while an owner is down or slow.
    Spare,
    /// It becomes an owner or the spare in a moment.
    Next,
    /// It receives nothing, but may hold older samples.
    Former,
}

impl Role {
    pub fn of(state: &ClusterState, tenant: &TenantName, node: NodeId) -> Role {
        let ring = state.ring_of(tenant).filter(|ring| ring.nodes.contains(&node));
        let Some(ring) = ring else { return Role::Former };
        match state.placement(&ring.name, tenant.as_str()) {
            None => Role::Owner,
            Some(placed) if ring.owners_among(placed.nodes()).contains(&node) => Role::Owner,
            Some(placed) if placed.nodes().contains(&node) => Role::Spare,
            Some(placed) if placed.is_or_will_be_on(node) => Role::Next,
            Some(_) => Role::Former,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Role::Owner => "owner",
            Role::Spare => "spare",
            Role::Next => "next",
            Role::Former => "former",
        }
    }
}

/// The tenants that live on a node. `counted` has those in its head, with the series that count.
pub fn residents(
    state: &ClusterState,
    node: NodeId,
    counted: Vec<(TenantName, u64)>,
) -> Vec<Resident> {
    let placed = state.ring_with(node).into_iter().flat_map(|ring| state.placements_in(&ring.name));
    let placed = placed.filter_map(|(tenant, _)| Some((TenantName::new(tenant).ok()?, 0)));
    let tenants: BTreeMap<TenantName, u64> = placed.chain(counted).collect();
    let residents = tenants.into_iter().filter_map(|(tenant, counted)| {
        let role = Role::of(state, &tenant, node);
        let is_here = role != Role::Former || counted > 0;
        is_here.then(|| Resident { tenant, role: role.as_str(), counted })
    });
    residents.collect()
}

/// The names of a placed tenant's nodes.
#[derive(Debug, Serialize, Deserialize)]
pub struct PlacementRow {
    owners: Vec<String>,
    spares: Vec<String>,
    /// Whether it is about to get other nodes, or former nodes have yet to report what they hold.
    moving: bool,
}

impl PlacementRow {
    /// `None` if the tenant uses its whole hashring.
    pub fn of(state: &ClusterState, tenant: &TenantName) -> Option<PlacementRow> {
        let ring = state.ring_of(tenant)?;
        let placement = state.placement(&ring.name, tenant.as_str())?;
        let members = placement.nodes().iter().filter_map(|id| state.members.get(id));
        let mut owners: Vec<String> = members.map(|member| member.name.clone()).collect();
        let spares = owners.split_off(ring.owners_among(placement.nodes()).len().min(owners.len()));
        Some(PlacementRow { owners, spares, moving: !placement.is_settled() })
    }
}
