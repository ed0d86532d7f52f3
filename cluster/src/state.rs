//! The applied Raft state: members, hashrings with their shard owners, and tenant routes. It has no
//! samples.
//!
//! Readers hold an `Arc<ClusterState>` that never changes. Every applied command makes a new one.

use std::collections::{BTreeMap, BTreeSet};

use proto::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

mod apply;
mod backup;
mod bucket;
mod change;
mod command;
mod custody;
mod cutoffs;
mod deletions;
mod expiry;
mod flags;
mod glob;
mod hashring;
mod legacy;
mod member;
mod moves;
mod pairs;
mod placements;
mod restore;
mod routes;
mod rules;
mod series_deletions;
mod settings;
mod zones;

pub(crate) use apply::check_spec;
pub use backup::{Backup, Gap};
pub use bucket::{BucketList, ForeignBlocks, ForeignTenant};
pub(crate) use change::Change;
pub use command::{Answer, Command, HashringSpec, Registration};
pub use custody::{CustodyChange, Imports, Run};
pub use cutoffs::{
    CutoffChange, CutoffTerms, Cutoffs, PendingCutoffs, RETENTION_RULES_BYTES_MAX, RetentionRule,
};
pub use deletions::Deletion;
pub use expiry::{Confirmation, ExpiryChange, JobTrouble};
pub use flags::{ENDPOINTS_MAX, Endpoint};
pub use hashring::{CopiesChange, Hashring, Loss, Times};
pub use member::{Member, MemberState, Role};
pub use pairs::{Pair, PairKey};
pub(crate) use placements::Target;
pub(crate) use placements::{Assignment, ByRing, Placements};
pub use placements::{Placement, Remains};
pub(crate) use restore::Part;
pub use restore::{Restore, Takeover};
pub use routes::{FileRoutes, GLOBS_MAX, GlobRoute, RouteSource};
pub use rules::{
    AgreedFiles, Evaluators, GROUP_BYTES_MAX, GroupKey, RULES_BYTES_MAX, RulerReport, Rules,
    StoredGroup, TenantRules,
};
pub use series_deletions::{
    Correction, DeletionChange, DeletionPhase, Effect, Findings, REVISION_LABEL,
    SERIES_DELETION_BYTES_MAX, SeriesDeletion,
};
pub use settings::{BucketKind, LostDisk, NodeSettings, Settings};

/// Ring of every tenant without a route.
pub const DEFAULT_HASHRING: &str = "default";
/// Shards of a ring by default.
pub const SHARDS_DEFAULT: u32 = 256;
/// Fewest shards of a ring.
pub(crate) const SHARDS_MIN: u32 = 64;
/// Most shards of a ring.
pub(crate) const SHARDS_MAX: u32 = 4096;
pub(crate) const MEMBERS_MAX: usize = 1024;
pub const HASHRINGS_MAX: usize = 256;
/// Most tenant routes of a cluster.
pub const ROUTES_MAX: usize = 100_000;
/// Longest name, address or zone in bytes.
pub const NAME_BYTES_MAX: usize = 253;
/// Most copies of a sample.
pub const REPLICATION_FACTOR_MAX: u32 = 9;
/// The [version](ClusterState::version) that this build can apply.
pub const VERSION: u32 = 12;
/// The oldest version at which nodes serve: that of the last release. Older states are only
/// replayed, and then raised.
pub(crate) const VERSION_MIN: u32 = 11;

/// A number that must not appear in a log.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub u64);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("secret")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The cluster; `None` until it is founded.
    #[serde(with = "crate::identity::hex_cluster_id")]
    pub cluster_id: Option<ClusterId>,
    /// The id before the last recovery. The bucket may still belong to it.
    #[serde(default, with = "crate::identity::hex_cluster_id")]
    pub former_cluster_id: Option<ClusterId>,
    /// Secret seed of the tenants' series ids (see [`proto::ids::tenant_seed`]).
    pub cluster_seed: Secret,
    /// The nodes that founded the cluster. No ring gets a table before as many nodes have
    /// registered. Empty once a member was removed, or the cluster was recovered.
    pub founders: BTreeSet<NodeId>,
    pub members: BTreeMap<NodeId, Member>,
    pub hashrings: BTreeMap<String, Hashring>,
    /// The routes that commands have set, by the tenant's name.
    pub routes: BTreeMap<String, String>,
    /// The routes of the hashrings file that is in effect.
    #[serde(default, skip_serializing_if = "FileRoutes::is_empty")]
    pub file_routes: FileRoutes,
    /// Which commands and member states are in use. The leader raises it once every node can apply
    /// them, so that nodes can be updated one after the other. `legacy.rs` lists the versions.
    #[serde(default)]
    pub version: u32,
    /// How blocks of others are read; `None` leaves out those that name no tenant.
    #[serde(default)]
    pub foreign_blocks: Option<ForeignBlocks>,
    /// The newest list of the bucket's blocks that the nodes share.
    #[serde(default)]
    pub bucket_list: Option<BucketList>,
    /// Queries need blocks that were uploaded until this entry. A list that began before it was
    /// applied may lack them.
    #[serde(default)]
    pub lists_from: u64,
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// Rule groups, and who evaluates them.
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
    /// See [`ClusterState::accepted`]; by the name of the ring.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    accepted: BTreeMap<String, Vec<LostDisk>>,
    /// See [`ClusterState::may_have`].
    #[serde(default, skip_serializing_if = "moves::Moves::is_empty")]
    moves: moves::Moves,
    /// See [`ClusterState::deletions`].
    #[serde(default, skip_serializing_if = "deletions::Deletions::is_empty")]
    deletions: deletions::Deletions,
    /// See [`ClusterState::series_deletions`].
    #[serde(default, skip_serializing_if = "series_deletions::SeriesDeletions::is_empty")]
    series_deletions: series_deletions::SeriesDeletions,
    /// See [`ClusterState::cutoffs`].
    #[serde(default, skip_serializing_if = "cutoffs::TenantCutoffs::is_empty")]
    cutoffs: cutoffs::TenantCutoffs,
    /// See [`ClusterState::generation`].
    #[serde(default, skip_serializing_if = "restore::Generations::is_empty")]
    generations: restore::Generations,
    /// See [`ClusterState::run`].
    #[serde(default, skip_serializing_if = "custody::Custody::is_empty")]
    custody: custody::Custody,
    #[serde(default, skip_serializing_if = "expiry::Expiry::is_empty")]
    expiry: expiry::Expiry,
    /// See [`ClusterState::records_flags`].
    #[serde(default, skip_serializing_if = "flags::Flags::is_empty")]
    flags: flags::Flags,
    /// See [`ClusterState::elected_until_ms`].
    #[serde(default, skip_serializing_if = "pairs::Pairs::is_empty")]
    pairs: pairs::Pairs,
    /// See [`ClusterState::read_domains`]; by the name of the ring.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    zonings: BTreeMap<String, zones::Zoning>,
    /// See [`ClusterState::placement`].
    #[serde(default, skip_serializing_if = "Placements::is_empty")]
    pub(crate) placements: Placements,
    /// Members that were removed after a drain.
    #[serde(default)]
    pub drained: u64,
    /// The highest epoch of a removed ring. A new ring of its name goes on from there, so that
    /// nobody takes an old table for the new one.
    #[serde(default)]
    removed_epoch: u64,
}

impl ClusterState {
    /// The replicas of a ring: all members that may have samples of it, with their ids.
    pub fn replicas<'a>(
        &'a self,
        ring: &'a Hashring,
    ) -> impl Iterator<Item = (NodeId, &'a Member)> + 'a {
        ring.nodes.iter().filter_map(|id| Some((*id, self.members.get(id)?)))
    }

    /// The replicas of a ring that take writes.
    pub fn writable(&self, ring: &Hashring) -> BTreeSet<NodeId> {
        let active = self.replicas(ring).filter(|(_, m)| m.state == MemberState::Active);
        active.map(|(id, _)| id).collect()
    }

    /// The ring whose samples a member may have.
    pub fn ring_with(&self, id: NodeId) -> Option<&Hashring> {
        let ring = self.hashrings.get(&self.members.get(&id)?.hashring)?;
        Some(ring).filter(|ring| ring.nodes.contains(&id))
    }

    /// The replicas of a ring that are lost or damaged while the bucket does not have all of their
    /// samples. Of each sample one copy fewer may be gone than it has.
    pub fn lacking<'a>(&'a self, ring: &'a Hashring) -> impl Iterator<Item = &'a Member> + 'a {
        self.lacking_replicas(ring).map(|(_, member)| member)
    }

    /// The same with their ids.
    pub fn lacking_replicas<'a>(
        &'a self,
        ring: &'a Hashring,
    ) -> impl Iterator<Item = (NodeId, &'a Member)> + 'a {
        self.replicas(ring).filter(|(id, member)| {
            member.lacks_samples() && !member.is_empty && self.flush_ended(*id).is_none()
        })
    }

    /// The replicas that upload what they have because of a member: a leaving one itself, and all
    /// others if it is lost or damaged.
    fn flushers(&self, id: NodeId) -> impl Iterator<Item = (NodeId, &Member)> {
        let member = self.members.get(&id);
        let is_leaving = member.is_some_and(|m| m.state == MemberState::Leaving);
        let lacks_samples = member.is_some_and(Member::lacks_samples);
        let replicas = self.ring_with(id).into_iter().flat_map(|ring| self.replicas(ring));
        replicas.filter(move |(other, member)| match *other == id {
            true => is_leaving,
            false => lacks_samples && member.may_upload(),
        })
    }

    /// Index of the last report of the uploads for a member that leaves, is lost or is damaged;
    /// `None` while one is missing.
    pub fn flush_ended(&self, id: NodeId) -> Option<u64> {
        let flush = self.members.get(&id)?.flush;
        let mut last = Some(flush).filter(|flush| *flush > 0)?;
        for (_, member) in self.flushers(id) {
            if member.flushed <= flush {
                return None;
            }
            last = last.max(member.flushed);
        }
        Some(last)
    }

    /// Index of the last report of the uploads for a change of a ring's copies; `None` while one is
    /// missing.
    pub(crate) fn copies_flush_ended(&self, ring: &Hashring) -> Option<u64> {
        let flush = ring.copies_change.map(|change| change.flush).filter(|flush| *flush > 0)?;
        let mut last = flush;
        let have_samples = self.replicas(ring).filter(|(_, member)| member.may_upload());
        for (_, member) in have_samples {
            if member.flushed <= flush {
                return None;
            }
            last = last.max(member.flushed);
        }
        Some(last)
    }

    /// Index of the last report of any uploads that have ended.
    pub(crate) fn last_flush_ended(&self) -> Option<u64> {
        let of_members = self.members.keys().filter_map(|id| self.flush_ended(*id));
        let of_rings = self.hashrings.values().filter_map(|ring| self.copies_flush_ended(ring));
        of_members.chain(of_rings).max()
    }

    /// The newest entry that tells a replica to upload what it has; `None` if it has reported that
    /// it did.
    pub fn flush_wanted(&self, id: NodeId) -> Option<u64> {
        let flushed = self.members.get(&id)?.flushed;
        let ring = self.ring_with(id)?;
        let asking = self.replicas(ring).filter(|(_, member)| member.flush > flushed);
        let asking = asking.filter(|(other, _)| self.flushers(*other).any(|(by, _)| by == id));
        let for_copies = ring.copies_change.map(|change| change.flush);
        let for_copies = for_copies.filter(|flush| *flush > flushed);
        asking.map(|(_, member)| member.flush).chain(for_copies).max()
    }

    /// A node as messages name it: by its name, or by its ID if it is not a member.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        self.members.get(&id).map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// Address of a member's gRPC edge.
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        self.members.get(&id).map(|m| m.address.as_str())
    }

    /// Whether `younger` joined after `older` and has its name: it has replaced that node.
    pub fn replaces(&self, younger: NodeId, older: NodeId) -> bool {
        let (Some(new), Some(old)) = (self.members.get(&younger), self.members.get(&older)) else {
            return false;
        };
        new.name == old.name && new.joined > old.joined
    }

    pub(crate) fn is_replaced(&self, id: NodeId) -> bool {
        self.members.keys().any(|other| self.replaces(*other, id))
    }

    /// Whether a member that is down can be expected to return with its Raft log.
    pub(crate) fn has_lasting_disk(&self, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|member| {
            member.state == MemberState::Active && member.roles.contains(&Role::Receive)
        }) && !self.is_replaced(id)
    }

    /// Whether the disk of a member counts as gone.
    pub fn is_lost(&self, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|m| m.state == MemberState::Lost)
    }

    /// Whether the version is at least [`VERSION_MIN`]. Until then no lease is valid, so no other
    /// code needs to know what older versions lack.
    pub fn is_supported(&self) -> bool {
        self.version >= VERSION_MIN
    }

    /// The cluster's ID, once it has formed and agreed on its version.
    pub fn formed_id(&self) -> Option<ClusterId> {
        self.cluster_id.filter(|_| self.is_supported())
    }

    /// Whether as many nodes have registered as founded the cluster, so that rings may have tables.
    /// A founder that loses its disk before it registers never does, but the node that replaces it
    /// counts.
    pub fn is_complete(&self) -> bool {
        self.cluster_id.is_some() && self.members.len() >= self.founders.len()
    }
}

#[cfg(test)]
mod tests;
