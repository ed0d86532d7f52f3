//! The view of the cluster that a read needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::state::Effect;
use cluster::{Domains, Loss};
use proto::{Matcher, NodeId, TenantName};
use storage::erase::TenantTombstones;

use super::TimeRange;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingReplicas {
    pub name: String,
    /// The minimum number of copies of an acknowledged write (W).
    pub ack_copies: usize,
    /// All nodes that may hold its samples.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes whose disks count as lost. Reads do not query them.
    pub lost: BTreeSet<NodeId>,
    /// For each removed replica, the latest sample time that it may have held; newest first.
    pub removed_ms: Vec<i64>,
    /// Acknowledged samples that may be gone.
    pub loss: Option<Loss>,
}

impl RingReplicas {
    /// A ring that never lost or removed a node.
    pub fn of(name: &str, ack_copies: usize, nodes: BTreeSet<NodeId>) -> RingReplicas {
        RingReplicas {
            name: name.to_owned(),
            ack_copies,
            nodes,
            lost: BTreeSet::new(),
            removed_ms: Vec::new(),
            loss: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadView {
    pub own: NodeId,
    /// Whether this node has a lease. Without one it may not know all replicas, so no result is
    /// complete.
    pub is_lease_valid: bool,
    pub rings: Vec<RingReplicas>,
    /// The nodes that the leader believes to be alive.
    pub live: BTreeSet<NodeId>,
    pub names: BTreeMap<NodeId, String>,
}

impl ReadView {
    /// The other nodes that a read may query: all replicas whose disks are not lost.
    pub(crate) fn remote_replicas(&self) -> BTreeSet<NodeId> {
        let all = self.rings.iter().flat_map(|ring| ring.nodes.difference(&ring.lost).copied());
        all.filter(|node| *node != self.own).collect()
    }

    /// The node's name, or its id if it has none.
    pub fn name_of(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }
}

/// The cluster as a read of some tenants needs it.
#[derive(Clone, Debug)]
pub struct TenantView {
    /// A hashring appears once for each set of nodes that these tenants live on.
    pub view: ReadView,
    /// The failure domains (nodes or zones) at the time of the view.
    pub domains: Domains,
    /// Whether a hashring appears with only some of its nodes.
    pub is_narrowed: bool,
    /// For tenants that are placed on some nodes, the shard owners. Their other nodes hold little.
    pub owners: BTreeSet<NodeId>,
}

/// Gives reads access to the current cluster state.
pub trait Views: Send + Sync {
    fn view(&self) -> ReadView {
        self.view_of(TimeRange::ALWAYS)
    }
    fn view_of(&self, times: TimeRange) -> ReadView {
        self.view_for(times, &[]).view
    }
    /// The current view for a read of these times, and of the tenants that the matchers select.
    fn view_for(&self, times: TimeRange, tenants: &[Matcher]) -> TenantView;
    /// Whether a ring may have samples of these times of a tenant that the matchers select.
    fn may_have(&self, ring: &str, tenants: &[Matcher], times: TimeRange) -> bool;
    /// The tenants that are being deleted. No source may show them.
    fn deleted_tenants(&self) -> Vec<String>;
    /// The deleted tenants whose old samples a node still has to clear; `None` is this node.
    fn tenants_to_clear(&self, node: Option<NodeId>) -> Vec<String>;
    fn tombstones(&self, tenants: &[Matcher], effect: Effect) -> TenantTombstones;
    /// The state with the cutoffs of retention rules.
    fn state(&self) -> Option<Arc<cluster::ClusterState>>;
    /// When the tenant's last correction that overlaps these times took effect.
    fn corrected_ms(&self, tenant: &TenantName, times: TimeRange) -> Option<i64>;
    /// Whether the cluster has a bucket, whatever this node's flags say.
    fn has_bucket(&self) -> bool;
    /// The nodes whose data loss an operator has accepted and no shared bucket makes up for, each
    /// with the time before which its samples have expired.
    fn accepted_damage(&self) -> BTreeMap<NodeId, i64>;
    /// Whether the cluster has listed imported or adopted blocks of these times.
    fn has_imports(&self, times: TimeRange) -> bool;
    /// Why the default evaluation time of a query ("now") may be wrong.
    fn why_time_is_uncertain(&self) -> Option<String>;
    /// Whether this node is leaving the cluster, or has left it.
    fn is_drained(&self) -> bool;
    /// Whether this process has ever had a lease. Until then its state may miss deletions.
    fn has_caught_up(&self) -> bool;
    /// Why this node does not belong to the cluster of its seeds.
    fn why_stray(&self) -> Option<String>;
}
