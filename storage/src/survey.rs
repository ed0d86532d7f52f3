//! What retention deletes, and what it would delete of the blocks of others.

use std::collections::{BTreeMap, BTreeSet};

use proto::TenantName;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

/// The size and time range of some blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub blocks: u64,
    /// Bytes of their indexes and chunks.
    pub bytes: u64,
    /// First timestamp, milliseconds since 1970; 0 without blocks.
    pub from_ms: i64,
    /// End of the last block, exclusive.
    pub until_ms: i64,
}

impl Amount {
    pub fn add_block(&mut self, times_ms: std::ops::Range<i64>, bytes: u64) {
        let is_first = self.blocks == 0;
        self.from_ms = if is_first { times_ms.start } else { self.from_ms.min(times_ms.start) };
        self.until_ms = if is_first { times_ms.end } else { self.until_ms.max(times_ms.end) };
        self.blocks += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// Blocks of one tenant that a shorter retention has cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortening {
    pub tenant: TenantName,
    /// How far their deletion has come.
    pub stage: ShorteningStage,
    pub amount: Amount,
    /// When the delete delay of the first one ends, milliseconds since 1970.
    pub due_ms: i64,
}

/// How far the deletion of blocks has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShorteningStage {
    /// They wait for their marks, which a full bucket does not accept.
    Unmarked,
    /// They wait for the delete delay.
    Marked,
    /// The retention keeps them again, but their marks still hide them.
    Hidden,
}

/// Expired blocks that an operator can have deleted at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmable {
    /// The largest ones.
    pub blocks: BTreeSet<Ulid>,
    /// The same by tenant.
    pub tenants: BTreeMap<String, Amount>,
    /// The number of the others.
    pub blocks_left: usize,
}

/// Blocks that have expired and wait for the delete delay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredBlocks {
    /// All of them.
    pub all: Amount,
    /// Those that were far past their retention when they were marked, by tenant. They did not age
    /// out: the retention became shorter, or it is new to them.
    pub cut_off: BTreeMap<TenantName, Amount>,
}

/// A tenant's blocks that Prometheus or Thanos wrote, and what happens once the bucket is owned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignSummary {
    /// All that jobs may change then.
    pub all: Amount,
    /// Those that are deleted once coarser resolutions have their samples.
    pub downsampled: Amount,
    /// Those that are deleted without a replacement: they have expired, or the tenant was deleted.
    pub deleted: Amount,
    /// Blocks that also have samples of nodes. No job changes them.
    pub mixed: Amount,
}
