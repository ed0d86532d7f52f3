//! I40: each node with a lease queries all nodes that another one may write a tenant to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::ClusterState;
use proto::{NodeId, TenantName};

use crate::fleet::Fleet;
use crate::run::SharedState;
use crate::violation::Violation;

/// Time between two checks, milliseconds.
const LOOK_MS: i64 = 50;

/// Compares the states of all nodes with a lease.
#[derive(Default)]
pub struct PlacementWatch {
    looked_ms: i64,
    /// The states that were last compared.
    compared: Vec<Arc<ClusterState>>,
    /// By hashring and tenant, the version and the nodes of the newest placement that was seen.
    seen: BTreeMap<(String, String), (u64, Vec<NodeId>)>,
}

impl PlacementWatch {
    pub fn look(&mut self, fleet: &Fleet, shared: &mut SharedState) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        if now_ms < self.looked_ms + LOOK_MS {
            return Ok(());
        }
        self.looked_ms = now_ms;
        let running = fleet.hosts.iter().filter_map(|host| Some((&host.name, host.running()?)));
        let leased = running.filter(|(_, node)| node.lease_until_ms() > now_ms);
        let states: Vec<_> = leased.map(|(name, node)| (name, node.cluster.state())).collect();
        let current = states.iter().map(|(_, state)| state);
        if current.clone().map(Arc::as_ptr).eq(self.compared.iter().map(Arc::as_ptr)) {
            return Ok(());
        }
        self.compared = current.cloned().collect();
        for (reader, read) in &states {
            self.count_moves(read, shared);
            let writers = states.iter().filter(|(_, state)| state.cluster_id == read.cluster_id);
            for (writer, written) in writers {
                if let Some((tenant, node)) = unread_node(read, written) {
                    let text = format!(
                        "at {now_ms}: {writer} writes {tenant} to {node}, which {reader} skips"
                    );
                    return Err(Violation::new("I40", text));
                }
                if let Some(tenant) = shared.moved.iter().find(|it| skips_ring(read, written, it)) {
                    let ring = written.ring_name_of(tenant);
                    let text = format!(
                        "at {now_ms}: {writer} writes {tenant} to {ring}, which {reader} skips"
                    );
                    return Err(Violation::new("I40", text));
                }
            }
        }
        shared.checked("I40");
        Ok(())
    }

    fn count_moves(&mut self, state: &ClusterState, shared: &mut SharedState) {
        for ring in state.hashrings.keys() {
            for (tenant, placement) in state.placements_in(ring) {
                let (version, nodes) =
                    self.seen.entry((ring.clone(), tenant.to_owned())).or_default();
                if placement.version() > *version && placement.nodes() != nodes {
                    let is_first = nodes.is_empty();
                    shared.sometimes(if is_first {
                        "tenant placed"
                    } else {
                        "tenant got other nodes"
                    });
                    *version = placement.version();
                    *nodes = placement.nodes().to_vec();
                }
            }
        }
    }
}

/// A tenant and a node that accepts its writes by one state, and is not queried by the other.
fn unread_node<'a>(read: &'a ClusterState, written: &ClusterState) -> Option<(&'a str, NodeId)> {
    read.hashrings.values().find_map(|ring| {
        let writable = &written.writable(written.hashrings.get(&ring.name)?) & &ring.nodes;
        read.placements_in(&ring.name).find_map(|(tenant, placement)| {
            let queried: BTreeSet<NodeId> = placement.replicas_from(i64::MAX)?;
            let placed = written.placement(&ring.name, tenant);
            let mut unread = writable.difference(&queried);
            let node = unread.find(|node| placed.is_none_or(|p| p.nodes().contains(node)))?;
            Some((tenant, *node))
        })
    })
}

/// Whether a hashring accepts a tenant's writes by one state, and is not relied on by the other.
fn skips_ring(read: &ClusterState, written: &ClusterState, tenant: &TenantName) -> bool {
    let open = written.ring_of(tenant).filter(|ring| ring.is_open());
    !written.is_moving(tenant.as_str())
        && open.is_some_and(|ring| !read.may_have(&ring.name, tenant.as_str(), i64::MAX))
}
