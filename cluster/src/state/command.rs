//! The commands that change the agreed state. Each may be applied twice without harm, so that a
//! proposal with an unknown outcome can be repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use proto::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::ClusterState;
use super::{
    BucketKind, BucketList, FileRoutes, ForeignBlocks, ForeignTenant, GroupKey, MemberState,
    NodeSettings, Role, RulerReport, Secret, Times,
};

/// A change of the agreed state. Stored logs have no tag for this enum, so new kinds of changes go
/// into `state/change.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Names the cluster. The first one wins.
    Found {
        #[serde(with = "crate::identity::hex_cluster_id")]
        cluster_id: Option<ClusterId>,
        cluster_seed: Secret,
        /// Nodes that must have registered before a ring gets a table.
        founders: BTreeSet<NodeId>,
    },
    /// Registers a node, at each start and whenever its registration changes.
    RegisterMember(Registration),
    /// Routes a tenant to a ring, which makes it a hard tenant.
    RouteTenant {
        /// Exact name.
        tenant: String,
        /// The ring, which must exist.
        hashring: String,
    },
    /// Removes a tenant's route.
    Unroute {
        /// Exact name.
        tenant: String,
    },
    /// Marks a ring as used before its first write is acked: its table is no longer made anew.
    MarkRingUsed { hashring: String },
    /// Marks a silent node as lost, because a younger node has its name. Only logs of
    /// [version](ClusterState::version) 0 have it.
    MarkLost { node: NodeId },
    /// Raises the [version](ClusterState::version) of the agreed state.
    RaiseVersion {
        version: u32,
        /// Times of samples that may be on disks only.
        unshipped: Times,
    },
    /// Lets a ring that is marked as used take writes.
    OpenRing { hashring: String },
    /// Moves a member from one state to another. Does nothing if it has another state by now.
    Step {
        node: NodeId,
        from: MemberState,
        to: MemberState,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
        /// Times of samples that may be on disks only.
        unshipped: Times,
    },
    /// Tells replicas to upload what they have because this one leaves, is lost or is damaged.
    Flush {
        /// The member that leaves, is lost or is damaged.
        node: NodeId,
    },
    /// A replica has uploaded everything that it had when it applied an entry.
    Flushed {
        node: NodeId,
        /// The entry with the [`Command::Flush`] that it knew last.
        flush: u64,
    },
    /// Removes a member whose samples are in the bucket.
    Remove {
        node: NodeId,
        /// Its state. The command does nothing if it has another one by now.
        from: MemberState,
        /// Last time of a sample that it may have had, milliseconds since 1970.
        last_ms: i64,
    },
    /// Accepts that samples of a ring are gone: answers no longer warn of it.
    AcceptLoss { hashring: String },
    /// Damage took samples from a replica's disk.
    Damaged {
        node: NodeId,
        /// Times of samples that may be on disks only.
        unshipped: Times,
    },
    /// The bucket has what a damaged replica lacks.
    Healed {
        node: NodeId,
        /// The entry with its report. The command does nothing if there is a newer one.
        damage: u64,
    },
    /// Changes how many copies a ring keeps of each new sample.
    SetCopies {
        hashring: String,
        /// Owners of each shard.
        replication_factor: u32,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Tells all replicas of a ring to upload what they have, because acks need more copies now.
    FlushRing {
        hashring: String,
        /// The entry that began the change. The command does nothing if there is a newer one.
        since: u64,
    },
    /// Ends a change of the copies that an ack needs.
    SettleCopies {
        hashring: String,
        /// The entry that began the change. The command does nothing if there is a newer one.
        since: u64,
        /// Last time of a sample that may have fewer copies, milliseconds since 1970.
        last_ms: i64,
    },
    /// Removes a ring that has neither nodes nor tenants, and no samples that are only in the
    /// bucket for it.
    RemoveRing { hashring: String },
    /// Says how blocks of others are read.
    SetForeignBlocks {
        /// `None` leaves out those that name no tenant.
        foreign: Option<ForeignBlocks>,
    },
    /// Replaces the list of the bucket's blocks. The command does nothing if there is a newer one.
    ListBucket { list: BucketList },
    /// Records the flags of a member.
    ReportSettings { node: NodeId, settings: NodeSettings },
    /// A member has marked a bucket as the cluster's. From now on every node needs one.
    UseBucket { node: NodeId, kind: BucketKind },
    /// An operator has claimed a bucket, which may lack what nodes have uploaded.
    ClaimBucket,
    /// An operator lets the cluster go on without its bucket.
    ForgetBucket,
    /// Every node with a lease knows the changes of routes up to a log entry.
    SettleMoves {
        /// The entry.
        applied: u64,
        /// Last time of a sample that the former rings may have taken, milliseconds since 1970.
        last_ms: i64,
    },
    /// An operator hands the blocks of others over to the cluster's jobs.
    OwnBucket,
    DeleteTenant {
        tenant: String,
        /// Number of its last deletion, or 0. The command does nothing if there is a newer one.
        after: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// A node has nothing left of the tenants of these deletions.
    Cleared {
        node: NodeId,
        /// The last of the deletions.
        number: u64,
    },
    /// The bucket has no block left of the tenant of a deletion.
    LeftBucket { number: u64 },
    /// Lets the name of a deleted tenant take writes again.
    EndDeletion {
        number: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Puts the routes of a hashrings file into effect, unless they
    /// [must wait](ClusterState::why_routes_wait).
    SetFileRoutes { routes: FileRoutes },
    /// Records whether a member can evaluate rules, and which rule files it has.
    ReportRuler { node: NodeId, report: RulerReport },
    /// Adds or replaces a group of the API.
    SetRuleGroup {
        key: GroupKey,
        packed: Arc<str>,
        groups_max: u64,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    RemoveRules {
        tenant: String,
        namespace: String,
        /// `None` for all of it.
        name: Option<String>,
    },
    /// Puts a part of the [agreed](ClusterState::rule_files) rule files into effect.
    SetFileGroups {
        /// Their checksum.
        files: Option<u64>,
        /// The groups that differ; `None` removes one.
        groups: Vec<(GroupKey, Option<Arc<str>>)>,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Names the nodes that evaluate rules. The groups that move pause.
    SetEvaluators {
        /// The entry with the set before. The command does nothing if there is a newer one.
        after: u64,
        nodes: BTreeSet<NodeId>,
    },
    /// Every node with a lease knows the evaluators: all groups go on.
    OpenEvaluators {
        /// The entry that has named them.
        since: u64,
    },
}

impl Command {
    /// Bytes of the rules that it carries. All else in a command is small.
    pub(crate) fn rule_bytes(&self) -> usize {
        if let Command::SetFileGroups { groups, .. } = self {
            return groups.iter().flat_map(|(_, packed)| packed).map(|packed| packed.len()).sum();
        }
        if let Command::SetRuleGroup { packed, .. } = self { packed.len() } else { 0 }
    }

    /// Whether only the leader may decide on it. It never comes from another node.
    pub(crate) fn is_of_leader(&self) -> bool {
        match self {
            Command::Found { .. }
            | Command::MarkLost { .. }
            | Command::RaiseVersion { .. }
            | Command::OpenRing { .. }
            | Command::Flush { .. }
            | Command::Remove { .. }
            | Command::Healed { .. }
            | Command::FlushRing { .. }
            | Command::SettleCopies { .. }
            | Command::RemoveRing { .. }
            | Command::SettleMoves { .. }
            | Command::SetEvaluators { .. }
            | Command::OpenEvaluators { .. }
            | Command::EndDeletion { .. } => true,
            Command::RegisterMember(_)
            | Command::RouteTenant { .. }
            | Command::Unroute { .. }
            | Command::MarkRingUsed { .. }
            | Command::Step { .. }
            | Command::Flushed { .. }
            | Command::AcceptLoss { .. }
            | Command::Damaged { .. }
            | Command::SetCopies { .. }
            | Command::SetForeignBlocks { .. }
            | Command::ListBucket { .. }
            | Command::ReportSettings { .. }
            | Command::UseBucket { .. }
            | Command::ClaimBucket
            | Command::ForgetBucket
            | Command::OwnBucket
            | Command::DeleteTenant { .. }
            | Command::Cleared { .. }
            | Command::SetFileRoutes { .. }
            | Command::ReportRuler { .. }
            | Command::SetRuleGroup { .. }
            | Command::RemoveRules { .. }
            | Command::SetFileGroups { .. }
            | Command::LeftBucket { .. } => false,
        }
    }

    /// The least [version](ClusterState::version) of the agreed state at which it may be written.
    pub fn version(&self) -> u32 {
        match self {
            // Earlier builds would refuse what the others apply.
            Command::RouteTenant { tenant, .. }
            | Command::SetForeignBlocks {
                foreign: Some(ForeignBlocks { tenant: ForeignTenant::Named(tenant), .. }),
            } if tenant.contains([':', '@', '+', '~']) => 5,
            Command::Found { .. }
            | Command::RegisterMember(_)
            | Command::RouteTenant { .. }
            | Command::Unroute { .. }
            | Command::MarkRingUsed { .. }
            | Command::MarkLost { .. }
            | Command::RaiseVersion { .. } => 0,
            Command::OpenRing { .. }
            | Command::Step { .. }
            | Command::Flush { .. }
            | Command::Flushed { .. }
            | Command::Remove { .. }
            | Command::AcceptLoss { .. } => 1,
            Command::Damaged { .. }
            | Command::Healed { .. }
            | Command::SetCopies { .. }
            | Command::FlushRing { .. }
            | Command::SettleCopies { .. }
            | Command::RemoveRing { .. } => 2,
            Command::SetForeignBlocks { .. } => 3,
            Command::ListBucket { .. } => 4,
            Command::ReportSettings { .. }
            | Command::UseBucket { .. }
            | Command::ClaimBucket
            | Command::ForgetBucket
            | Command::SettleMoves { .. }
            | Command::OwnBucket
            | Command::DeleteTenant { .. }
            | Command::Cleared { .. }
            | Command::LeftBucket { .. }
            | Command::SetFileRoutes { .. }
            | Command::EndDeletion { .. } => 5,
            Command::SetEvaluators { .. }
            | Command::ReportRuler { .. }
            | Command::SetRuleGroup { .. }
            | Command::RemoveRules { .. }
            | Command::SetFileGroups { .. }
            | Command::OpenEvaluators { .. } => 6,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Properties of a node that registers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub id: NodeId,
    pub name: String,
    /// `host:port` of its gRPC edge.
    pub address: String,
    /// `host:port` of its HTTP edge.
    pub http_address: Option<String>,
    /// Failure zone; `""` for none.
    pub zone: String,
    pub roles: BTreeSet<Role>,
    /// The ring that it receives for. The first node of a ring decides the ring's spec.
    pub hashring: HashringSpec,
    /// Its incarnation. A lower one than the known one is refused.
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
}

/// Settings of a ring, which its first node decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashringSpec {
    pub name: String,
    /// Number of owners of each shard.
    pub replication_factor: u32,
    /// Durable copies that an ack needs. `None`: by the replication factor.
    pub ack_copies: Option<u32>,
    pub shards: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Done,
    /// The command was refused for this reason; nothing changed.
    Refused(String),
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Done => f.write_str("done"),
            Answer::Refused(reason) => write!(f, "refused: {reason}"),
        }
    }
}
