//! How long the bucket keeps blocks.

mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::TenantName;
use ulid::Ulid;

pub(super) use self::survey::is_cut_off;
use super::{DOWNSAMPLED_MS, Rules};
use crate::block::BlockMeta;
use crate::bucket::Listing;

/// For each resolution how long blocks are kept, in milliseconds; 0 is for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Raw samples.
    pub raw_ms: i64,
    /// Windows of 5 minutes.
    pub five_minutes_ms: i64,
    /// Windows of an hour.
    pub hour_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retentions {
    /// Of those that have none of their own.
    pub default: Retention,
    /// Of the others.
    pub tenants: BTreeMap<TenantName, Retention>,
}

impl Retentions {
    pub fn of(&self, tenant: &TenantName) -> Retention {
        self.tenants.get(tenant).copied().unwrap_or(self.default)
    }
}

impl Retention {
    /// How long samples are kept in any resolution; `i64::MAX` for ever.
    pub fn longest_ms(self) -> i64 {
        DOWNSAMPLED_MS.into_iter().map(|coarser_ms| self.of(coarser_ms)).fold(self.of(0), i64::max)
    }

    /// `i64::MAX` for ever.
    pub(super) fn of(self, resolution_ms: i64) -> i64 {
        let kept_ms = match resolution_ms {
            0 => self.raw_ms,
            _ if resolution_ms == DOWNSAMPLED_MS[0] => self.five_minutes_ms,
            _ if resolution_ms == DOWNSAMPLED_MS[1] => self.hour_ms,
            _ => 0,
        };
        if kept_ms > 0 { kept_ms } else { i64::MAX }
    }

    pub(super) fn has_expired(self, resolution_ms: i64, max_time: i64, now_ms: i64) -> bool {
        let kept_ms = self.of(resolution_ms);
        kept_ms < i64::MAX && max_time.saturating_add(kept_ms) <= now_ms
    }

    /// The coarser resolutions in which the samples of a block must still be kept.
    pub(super) fn still_kept(
        self,
        resolution_ms: i64,
        max_time: i64,
        now_ms: i64,
    ) -> impl Iterator<Item = i64> {
        DOWNSAMPLED_MS.into_iter().filter(move |coarser_ms| {
            *coarser_ms > resolution_ms && !self.has_expired(*coarser_ms, max_time, now_ms)
        })
    }
}

/// The blocks of a node's disk that the bucket no longer wants: they have expired, and it has them
/// in each resolution that is kept for longer.
pub fn expired_local_blocks(
    metas: &[Arc<BlockMeta>],
    listing: &Listing,
    rules: &Rules,
) -> BTreeSet<Ulid> {
    let mut expired = BTreeSet::new();
    if journal::planted!("upload-expired-block") {
        return expired;
    }
    // The local block, by the resolution and source that the bucket must have.
    let mut lacking = BTreeMap::new();
    for meta in metas.iter().filter(|_| rules.is_retention_agreed) {
        let Ok(tenant) = meta.tenant(&rules.options.tenant_label, None) else { continue };
        let retention = rules.retention_of(&tenant);
        if retention.has_expired(0, meta.max_time, rules.guarded_ms) {
            expired.insert(meta.ulid);
            for resolution_ms in retention.still_kept(0, meta.max_time, rules.guarded_ms) {
                lacking.extend(meta.origins().map(|source| ((resolution_ms, source), meta.ulid)));
            }
        }
    }
    for block in listing.blocks.values().filter(|block| block.is_reliable()) {
        if !lacking.is_empty() {
            block.origins().for_each(|origin| _ = lacking.remove(&origin));
        }
    }
    &expired - &lacking.into_values().collect()
}
