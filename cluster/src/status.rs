//! A node's view of itself, for `/-/ready` and `granary status`.

use proto::{ClusterId, NodeId};

use crate::membership::Membership;

/// Progress of a node into its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The node belongs to no cluster yet.
    Discovering,
    /// The node belongs to a cluster that has not yet registered it in this incarnation.
    Joining,
    /// The node is registered.
    Member,
}

impl Phase {
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Discovering => "discovering",
            Phase::Joining => "joining",
            Phase::Member => "member",
        }
    }
}

/// A node's view of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub phase: Phase,
    pub node_id: NodeId,
    pub cluster_id: Option<ClusterId>,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_applied: u64,
    /// Whether the node may act on the agreed state.
    pub has_lease: bool,
    /// Whether the node's wall clock is too far from the cluster's.
    pub is_clock_skewed: bool,
    /// Whether the Raft log was damaged and no leader has sent the lost entries again yet. Until
    /// then the node cannot lead. If it is the only node, it must be replaced by an empty one.
    pub is_log_recovering: bool,
    /// The ring's replication factor, if the node was started with another one.
    pub replication_factor_kept: Option<u32>,
    /// What the node waits for, or why it was refused; empty if all is well.
    pub message: String,
}

impl Status {
    pub(crate) fn of(membership: &Membership) -> Status {
        let raft = &membership.raft;
        let state = raft.state();
        let cluster_id = membership.identity.cluster_id();
        let (term, leader) = raft.term_and_leader();
        let phase = match cluster_id {
            None => Phase::Discovering,
            Some(_) if membership.is_registered(&state) => Phase::Member,
            Some(_) => Phase::Joining,
        };
        let asked = membership.options.replication_factor;
        let ring = state.hashrings.get(&membership.options.hashring);
        let kept = ring.map(|r| r.replication_factor).filter(|kept| *kept != asked);
        Status {
            phase,
            node_id: membership.node_id(),
            cluster_id,
            leader,
            term,
            last_applied: *raft.watch_index().borrow(),
            has_lease: membership.lease.valid(),
            is_clock_skewed: membership.lease.is_clock_skewed(),
            is_log_recovering: raft.is_log_recovering(),
            replication_factor_kept: kept,
            message: membership.message(),
        }
    }
}
