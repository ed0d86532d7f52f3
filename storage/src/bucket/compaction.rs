//! Merges, downsamples and expires the blocks of a bucket.
//!
//! [`plan`] is a pure function of a list. [`run`] trusts no list: it marks or deletes a block only
//! after it has read back the blocks that make up for it. So any node may run any job at any time,
//! also twice, and no lock is needed. See docs/dev/adr/0019.

mod family;
mod losses;
mod plan;
mod retention;
mod run;

use std::collections::{BTreeMap, BTreeSet};

use proto::{SeriesId, TenantName};
use ulid::Ulid;

use super::DeletedTenants;
use super::marks::Reason;
use crate::block::ReadOptions;

pub use super::marks::set_aside;
pub use family::mixed_blocks;
pub use plan::{blocks_set_aside, other_compactor, plan_jobs};
pub use retention::{Retention, Retentions, expired_local_blocks};
pub use run::{JobContext, JobError, run_job};

/// The resolutions of downsampled blocks, milliseconds.
const DOWNSAMPLED_MS: [i64; 2] = [300_000, 3_600_000];
const HOUR_MS: i64 = 3_600_000;
/// [`Rules::range_ms`] outside of tests, as in Thanos.
pub const RANGE_MS: i64 = 48 * HOUR_MS;

/// What a plan depends on beside the list.
#[derive(Clone, Debug)]
pub struct Rules {
    pub options: ReadOptions,
    /// External labels that tell nodes apart.
    pub replica_labels: Vec<String>,
    /// Whether blocks of others were handed over.
    pub owns_foreign: bool,
    /// Jobs leave their blocks alone.
    pub deleted: DeletedTenants,
    /// How long blocks are kept.
    pub retentions: Retentions,
    /// Whether all nodes have these retentions. If not, nothing expires.
    pub is_retention_agreed: bool,
    /// The range of a merged block, aligned to 1970. Seven of them grow into one.
    pub range_ms: i64,
    /// How long a marked block stays, milliseconds.
    pub delete_delay_ms: i64,
    /// Cluster time, milliseconds since 1970.
    pub now_ms: i64,
    /// The same, but it never jumps ahead. Blocks expire and are deleted by this time.
    pub guarded_ms: i64,
}

/// The kind of a job that rewrites a block without its deleted samples.
const ERASE: &str = "erase";

/// The blocks that are rewritten, and those to which the usual delete delay does not apply.
#[derive(Clone, Debug, Default)]
pub struct Erasure {
    /// The blocks with samples of deleted series.
    pub blocks: BTreeSet<Ulid>,
    /// How long they stay once they are replaced, in place of [`Rules::delete_delay_ms`].
    pub delay_ms: i64,
    /// Blocks that an operator wants deleted at once, provided that they are still expired.
    pub confirmed: BTreeSet<Ulid>,
    /// Whether expired blocks stay for now, however old their marks are.
    pub keeps_expired: bool,
    /// Blocks with series past their retention. They are rewritten, but keep the usual delay.
    pub expired: BTreeSet<Ulid>,
}

/// A piece of work on the blocks of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The tenant; empty for an unfinished upload.
    pub tenant: String,
    /// First time of its blocks, milliseconds since 1970.
    pub start_ms: i64,
    /// The blocks that it reads, marks or deletes.
    pub blocks: Vec<Ulid>,
    work: Work,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Work {
    Write(Output),
    /// `proofs` make up for the blocks.
    Mark {
        reason: Reason,
        /// Whether they have expired because their retention was shortened.
        is_cut_off: bool,
        proofs: Vec<Ulid>,
    },
    Delete {
        proofs: Vec<Ulid>,
        /// Replaces the delete delay.
        delay_ms: Option<i64>,
    },
    /// Deletes expired blocks whether or not they have a mark.
    DeleteConfirmed {
        proofs: Vec<Ulid>,
    },
    Unmark,
    Clean,
}

/// The block that a job writes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Output {
    kind: &'static str,
    resolution_ms: i64,
    labels: BTreeMap<String, String>,
    is_of_nodes: bool,
    is_imported: bool,
    /// Damaged results that it replaces, and the block that it erases samples from.
    repaired: Vec<Ulid>,
}

impl Job {
    /// `compact`, `grow`, `downsample`, `erase`, `mark`, `unmark`, `delete` or `clean`.
    pub fn kind(&self) -> &'static str {
        match &self.work {
            Work::Write(output) => output.kind,
            Work::Mark { .. } => "mark",
            Work::Delete { .. } | Work::DeleteConfirmed { .. } => "delete",
            Work::Unmark => "unmark",
            Work::Clean => "clean",
        }
    }

    /// A node's claim to a job on a tenant's blocks from this time on. The highest one wins.
    pub fn weight_at(tenant: &str, start_ms: i64, node: u64) -> u128 {
        let range = start_ms.div_euclid(RANGE_MS);
        let key = [tenant.as_bytes(), &range.to_le_bytes()].concat();
        SeriesId::of(&key, node).0
    }
}

impl Rules {
    fn retention_of(&self, tenant: &TenantName) -> Retention {
        self.retentions.tenants.get(tenant).copied().unwrap_or(self.retentions.default)
    }
}

#[cfg(test)]
mod tests;
