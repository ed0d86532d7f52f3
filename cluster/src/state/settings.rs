//! Settings that all nodes must share, or that one node must know of the others. Flags alone cannot
//! be trusted with them: a node may start with a flag missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Hashring, Member, MemberState, Role};
use crate::options::Keeping;

/// The `--delete-delay` of a node that reports only the checksum of its retention, in seconds.
const USUAL_DELETE_DELAY_S: u64 = 2 * 24 * 60 * 60;

/// The flags of one node that concern the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    /// `--receive.tenant-label-name`
    pub tenant_label: String,
    /// `--tsdb.retention`, milliseconds.
    pub retention_ms: i64,
    /// `--receive.accept-age`, milliseconds.
    pub late_ms: i64,
    /// `--receive.accept-ahead`, milliseconds.
    pub ahead_ms: i64,
    /// Whether it runs jobs in the bucket.
    #[serde(default)]
    pub compacts: bool,
    /// Its `--retention.*`, those of tenants, and its `--delete-delay`; see
    /// [`NodeSettings::bucket_retention_of`].
    #[serde(default)]
    pub bucket_retention: u64,
    /// The checksum of the routes of its hashrings file, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hashrings_file: Option<u64>,
}

impl NodeSettings {
    /// The checksum of a node's retentions, shifted by as many seconds as its delete delay differs
    /// from the usual one. A node with the same retentions can read the delay from that, and to all
    /// others it is a checksum that differs; see docs/dev/adr/0019.
    pub fn bucket_retention_of(checksum: u64, delete_delay: Duration) -> u64 {
        let delay_s = u32::try_from(delete_delay.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX);
        checksum.wrapping_add(delay_s.into()).wrapping_sub(USUAL_DELETE_DELAY_S)
    }

    /// Its delete delay; `None` if its retentions have another checksum.
    fn delete_delay(&self, checksum: u64) -> Option<Duration> {
        let delay_s =
            self.bucket_retention.wrapping_sub(checksum).wrapping_add(USUAL_DELETE_DELAY_S);
        u32::try_from(delay_s).is_ok().then(|| Duration::from_secs(delay_s))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BucketKind {
    /// A directory of one node.
    Private,
    /// All nodes.
    Shared,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The last report of each member.
    pub of_nodes: BTreeMap<NodeId, NodeSettings>,
    /// The label that names the tenant of a block. It is fixed once there are samples.
    pub tenant_label: Option<String>,
    /// See [`ClusterState::bucket`].
    pub(super) bucket: Option<BucketKind>,
    /// Members that have marked a bucket as the cluster's.
    pub bucket_users: BTreeSet<NodeId>,
    /// The entry with the last claim of the bucket. Earlier uploads prove nothing.
    pub bucket_claim: Option<u64>,
    /// Whether jobs may change the blocks of others, too.
    pub owns_foreign: bool,
}

impl Settings {
    pub(super) fn is_empty(&self) -> bool {
        *self == Settings::default()
    }
}

/// A disk whose samples have one copy fewer than the hashring promises.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostDisk {
    pub node: NodeId,
    pub name: String,
    /// Cluster time of the loss, milliseconds since 1970.
    pub since_ms: i64,
}

impl LostDisk {
    pub(super) fn of(node: NodeId, member: &Member) -> LostDisk {
        LostDisk { node, name: member.name.clone(), since_ms: member.since_ms }
    }
}

impl ClusterState {
    /// The bucket that the cluster has used, whatever the flags of a node say.
    pub fn bucket(&self) -> Option<BucketKind> {
        if self.shares_settings() {
            self.settings.bucket
        } else {
            self.bucket_list.as_ref().map(|_| BucketKind::Shared)
        }
    }

    /// The longest times of all nodes that take writes. `own` stands in for those that have not
    /// reported theirs.
    pub fn keeping(&self, own: Keeping) -> Keeping {
        let has_bucket = own.has_bucket || self.bucket() == Some(BucketKind::Shared);
        let receivers = self.members.iter().filter(|(_, member)| {
            member.roles.contains(&Role::Receive) && member.state != MemberState::Lost
        });
        let each = receivers.map(|(id, _)| match self.settings.of_nodes.get(id) {
            Some(&NodeSettings { retention_ms, late_ms, ahead_ms, .. }) => {
                Keeping { retention_ms, late_ms, ahead_ms, has_bucket }
            }
            None => own,
        });
        let longest = each.reduce(|a, b| Keeping {
            retention_ms: a.retention_ms.max(b.retention_ms),
            late_ms: a.late_ms.max(b.late_ms),
            ahead_ms: a.ahead_ms.max(b.ahead_ms),
            has_bucket,
        });
        Keeping { has_bucket, ..longest.unwrap_or(own) }
    }

    /// Whether all members that may come back have reported this retention of the bucket.
    pub fn agrees_on_retention(&self, checksum: u64) -> bool {
        self.delete_delays(checksum).all(|delay| delay.is_some())
    }

    /// The longest delete delay of the members that may come back. A member that has not reported
    /// the retention with this checksum counts with the usual delay.
    pub fn longest_delete_delay(&self, checksum: u64) -> Duration {
        let usual = Duration::from_secs(USUAL_DELETE_DELAY_S);
        self.delete_delays(checksum).map(|delay| delay.unwrap_or(usual)).max().unwrap_or(usual)
    }

    fn delete_delays(&self, checksum: u64) -> impl Iterator<Item = Option<Duration>> {
        let present = self.members.keys().filter(|id| !self.is_lost(**id));
        present.map(move |id| self.settings.of_nodes.get(id)?.delete_delay(checksum))
    }

    /// The members that run jobs in the bucket.
    pub fn compactors(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.settings.of_nodes.iter().filter(|(_, node)| node.compacts);
        nodes.map(|(id, _)| *id).filter(|id| self.members.contains_key(id) && !self.is_lost(*id))
    }

    /// The longest retention that a replica of a ring has reported, milliseconds.
    pub fn retention_ms_of(&self, ring: &Hashring) -> Option<i64> {
        let present = ring.nodes.iter().filter(|id| !self.is_lost(**id));
        present.filter_map(|id| Some(self.settings.of_nodes.get(id)?.retention_ms)).max()
    }

    /// The disks that a ring has lost: those of its lost members, and of accepted losses.
    pub fn lost_disks(&self, ring: &Hashring) -> Vec<LostDisk> {
        let members = self.replicas(ring);
        let lost = members.filter(|(_, m)| m.state == MemberState::Lost && !m.is_empty);
        lost.map(|(id, member)| LostDisk::of(id, member))
            .chain(self.accepted(ring).cloned())
            .collect()
    }

    /// Lost disks that an operator has accepted, and that no bucket made up for.
    pub fn accepted<'a>(&'a self, ring: &'a Hashring) -> impl Iterator<Item = &'a LostDisk> {
        let disks = self.accepted.get(&ring.name).into_iter().flatten();
        // A node that came back has its samples.
        disks.filter(|disk| self.members.get(&disk.node).is_none_or(|member| member.is_empty))
    }
}
