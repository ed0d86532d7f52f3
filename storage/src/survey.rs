//! What retention deletes, and what it would delete of the blocks of others.

use std::collections::BTreeMap;

use proto::TenantName;
use serde::{Deserialize, Serialize};

/// The size and time range of some blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Amount {
    /// Their number.
    pub blocks: u64,
    /// Bytes of their indexes and chunks.
    pub bytes: u64,
    /// First timestamp, milliseconds since 1970; 0 without blocks.
    pub from_ms: i64,
    /// End of the last block, exclusive.
    pub until_ms: i64,
}

/// Blocks that have expired and wait for the delete delay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiredBlocks {
    /// All of them.
    pub all: Amount,
    /// Those that were far past their retention when they were marked, by tenant. They did not age
    /// out: the retention became shorter, or it is new to them.
    pub cut_off: BTreeMap<TenantName, Amount>,
}

/// A tenant's blocks that Prometheus or Thanos wrote, and what happens once the bucket is owned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
