//! One hashring: its nodes and the table of shard owners.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Epoch, NodeId, TenantName};
use serde::{Deserialize, Serialize};

use super::REPLICATION_FACTOR_MAX;

/// A named set of nodes with its own tenants, replication factor and shard table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hashring {
    pub name: String,
    /// Version of `shards`; 0 before the first table.
    pub epoch: Epoch,
    /// Number of owners of each shard.
    pub replication_factor: u32,
    /// Durable copies that an ack needs (W), except during a [`CopiesChange`].
    pub ack_copies: u32,
    /// A change of `ack_copies` that is not finished. The switch to zones uses one that keeps it.
    #[serde(default)]
    pub copies_change: Option<CopiesChange>,
    /// Number of shards, fixed when the ring is made.
    pub shards_count: u32,
    /// Owners of each shard in order, the first is primary; empty until the ring has a table.
    pub shards: Vec<Vec<NodeId>>,
    /// Every node that may have samples of this ring, owner or not.
    pub nodes: BTreeSet<NodeId>,
    /// Whether a write may have been acked. The table of a used ring is not made anew.
    pub used: bool,
    /// Number of shards of each tenant that does not use all of them.
    pub widths: BTreeMap<String, u32>,
    /// A ring that was just marked as used takes writes once every node with a lease has applied
    /// this log entry, and so knows all its replicas. Then this is 0.
    #[serde(default)]
    pub opens_after: u64,
    /// For each removed replica the last time of a sample that it may have had, the newest first,
    /// milliseconds since 1970. The copies that it had are in the bucket. Replicas of one failure
    /// domain share an entry, and no more than [`REPLICATION_FACTOR_MAX`] matter.
    #[serde(default)]
    pub removed_ms: Vec<i64>,
    /// Acknowledged samples that may be gone, until an operator accepts that.
    #[serde(default)]
    pub loss: Option<Loss>,
}

/// A change of the copies that an ack needs. Until it is finished, writers use the greater number
/// and queries rely on the lesser one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesChange {
    pub to: u32,
    /// Index of the log entry that began it.
    pub since: u64,
    /// Cluster time of that entry, milliseconds since 1970.
    pub since_ms: i64,
    /// Index of the entry that told all replicas to upload what they have, since some of it has
    /// fewer copies than the new number; 0 before it.
    pub flush: u64,
}

/// A range of times, both ends inclusive, milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    pub from_ms: i64,
    pub to_ms: i64,
}

/// As many replicas were lost as a sample has copies, before the bucket had their samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Times of samples that may be gone.
    pub times: Times,
    pub nodes: BTreeSet<String>,
}

impl Loss {
    /// Records a loss, or widens the one that is on record.
    pub(super) fn add(
        known: &mut Option<Loss>,
        times: Times,
        nodes: impl IntoIterator<Item = String>,
    ) {
        let loss = known.get_or_insert(Loss { times, nodes: BTreeSet::new() });
        loss.times.from_ms = loss.times.from_ms.min(times.from_ms);
        loss.times.to_ms = loss.times.to_ms.max(times.to_ms);
        loss.nodes.extend(nodes);
    }
}

impl Hashring {
    /// Durable copies that an ack needs by default: all copies if there are one or two, else the
    /// majority.
    pub fn ack_copies_default(replication_factor: u32) -> u32 {
        if replication_factor <= 2 { replication_factor } else { replication_factor / 2 + 1 }
    }

    /// Durable copies that an ack needs now.
    pub fn write_copies(&self) -> u32 {
        self.copies_change.map_or(self.ack_copies, |change| change.to.max(self.ack_copies))
    }

    /// Copies that each acknowledged sample has at least, as far as it is not in the bucket.
    pub fn read_copies(&self) -> u32 {
        self.copies_change.map_or(self.ack_copies, |change| change.to.min(self.ack_copies))
    }

    /// Whether the ring takes writes.
    pub fn is_open(&self) -> bool {
        self.used && self.opens_after == 0
    }

    /// Whether the ring has a table, so that it can take writes.
    pub fn has_table(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Records that a replica was removed.
    pub(super) fn record_removal(&mut self, last_ms: i64) {
        self.removed_ms.push(last_ms);
        self.removed_ms.sort_by(|a, b| b.cmp(a));
        self.removed_ms.truncate(REPLICATION_FACTOR_MAX as usize);
    }

    /// Number of a tenant's shards.
    pub fn width_of(&self, tenant: &TenantName) -> u32 {
        self.widths.get(tenant.as_str()).copied().unwrap_or(self.shards_count)
    }
}
