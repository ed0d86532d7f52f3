//! Damaged blocks, and the selections that may miss their samples.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use journal::files::os_error;
use proto::TenantName;
use ulid::Ulid;

use super::{BlockMeta, ReadOptions};
use crate::StorageError;
use crate::series::Selection;

/// `EIO`: the disk cannot read a sector.
const MEDIUM_ERROR: i32 = 5;

/// Why a block cannot be read, and which samples it may have.
#[derive(Clone, Debug)]
pub(crate) struct Damage {
    why: String,
    /// First and last timestamp; `None` if unknown.
    time: Option<(i64, i64)>,
    /// `None` if unknown.
    tenant: Option<TenantName>,
    /// Whether the store did not hand out a file. That may pass, while wrong bytes stay wrong.
    may_pass: bool,
}

impl Damage {
    /// Damage of a block with samples of these times, the last one included, and this tenant.
    /// `None`: unknown.
    pub(crate) fn new(why: String, time: Option<(i64, i64)>, tenant: Option<TenantName>) -> Damage {
        Damage { why, time, tenant, may_pass: false }
    }

    /// The same, but it ends when the store hands out the block's files again.
    pub(crate) fn passing(self) -> Damage {
        Damage { may_pass: true, ..self }
    }

    pub(crate) fn unknown(error: &StorageError) -> Damage {
        Damage::new(error.to_string(), None, None)
    }

    pub(crate) fn of(meta: &BlockMeta, options: &ReadOptions, error: &StorageError) -> Damage {
        let tenant = meta.tenant(&options.tenant_label, options.foreign.as_ref()).ok();
        let time = Some((meta.min_time, meta.max_time.saturating_sub(1)));
        Damage::new(error.to_string(), time, tenant)
    }

    /// Whether the block may have samples of these times.
    fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.time.is_none_or(|(first, last)| first <= end_ms && last >= start_ms)
    }

    /// Whether an answer to the selection may lack samples of the block.
    fn concerns(&self, selection: &Selection) -> bool {
        self.overlaps(selection.start_ms, selection.end_ms)
            && self.tenant.as_ref().is_none_or(|tenant| selection.takes_tenant(tenant))
    }
}

/// Damaged blocks by ULID. A block stays here even if it can be read again: an answer that lacks it
/// may not be finished yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct DamagedBlocks {
    blocks: BTreeMap<Ulid, Damage>,
}

impl DamagedBlocks {
    pub(crate) fn add(&mut self, ulid: Ulid, damage: Damage) {
        match self.blocks.get(&ulid) {
            None => tracing::error!(%ulid, why = damage.why, "a block cannot be read"),
            Some(known) if damage.may_pass && !known.may_pass => return,
            Some(_) => {}
        }
        self.blocks.insert(ulid, damage);
    }

    /// Records that a block has no samples after this time, unless its times are known.
    pub(crate) fn end_at(&mut self, ulid: Ulid, last_ms: i64) {
        if let Some(damage) = self.blocks.get_mut(&ulid) {
            damage.time.get_or_insert((i64::MIN, last_ms));
        }
    }

    /// Whether a block is among them, and its damage may pass.
    pub(crate) fn may_pass(&self, ulid: Ulid) -> bool {
        self.blocks.get(&ulid).is_some_and(|damage| damage.may_pass)
    }

    /// Those whose damage may pass, the newest first.
    pub(crate) fn passing(&self) -> impl Iterator<Item = Ulid> {
        self.blocks.iter().rev().filter(|(_, damage)| damage.may_pass).map(|(ulid, _)| *ulid)
    }

    /// Removes a block that is deleted, or whose damage has passed.
    pub(crate) fn remove(&mut self, ulid: Ulid) {
        self.blocks.remove(&ulid);
    }

    /// Adds those of another list that `keep` selects and that are not here yet.
    pub(crate) fn add_missing(&mut self, others: &DamagedBlocks, keep: impl Fn(Ulid) -> bool) {
        for (ulid, damage) in others.blocks.iter().filter(|(ulid, _)| keep(**ulid)) {
            self.blocks.entry(*ulid).or_insert_with(|| damage.clone());
        }
    }

    pub(crate) fn has(&self, ulid: Ulid) -> bool {
        self.blocks.contains_key(&ulid)
    }

    pub(crate) fn why(&self, ulid: Ulid) -> Option<String> {
        self.blocks.get(&ulid).map(|damage| damage.why.clone())
    }

    pub(crate) fn len(&self) -> usize {
        self.blocks.len()
    }

    /// All of them, and why.
    pub(crate) fn list(&self) -> Vec<(Ulid, String)> {
        self.list_within(i64::MIN, i64::MAX)
    }

    /// Those that may have samples of these times, and why.
    pub(crate) fn list_within(&self, start_ms: i64, end_ms: i64) -> Vec<(Ulid, String)> {
        let concerned = self.blocks.iter().filter(|(_, damage)| damage.overlaps(start_ms, end_ms));
        concerned.map(|(ulid, damage)| (*ulid, damage.why.clone())).collect()
    }

    /// Last time of a sample that one of these may have; `i64::MAX` if that is unknown.
    pub(crate) fn last_ms(&self, blocks: &BTreeSet<Ulid>) -> Option<i64> {
        let damages = blocks.iter().filter_map(|ulid| self.blocks.get(ulid));
        damages.map(|damage| damage.time.map_or(i64::MAX, |(_, last)| last)).max()
    }

    /// Those whose samples an answer to the selection may lack.
    pub(crate) fn list_for(&self, selection: &Selection) -> Vec<(Ulid, String)> {
        let concerned = self.blocks.iter().filter(|(_, damage)| damage.concerns(selection));
        concerned.map(|(ulid, damage)| (*ulid, damage.why.clone())).collect()
    }
}

/// Whether the block itself is the cause of an error, so that the selection can go on without it.
/// Temporary errors and exceeded limits fail the whole selection.
pub(crate) fn is_damage(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { .. } | StorageError::Chunk(_) => true,
        StorageError::Io { source, .. } => {
            let lacking = [ErrorKind::NotFound, ErrorKind::UnexpectedEof, ErrorKind::InvalidData];
            lacking.contains(&source.kind()) || os_error(source) == Some(MEDIUM_ERROR)
        }
        StorageError::Bucket { source, .. } => {
            matches!(source, object_store::Error::NotFound { .. })
        }
        StorageError::Journal(_)
        | StorageError::Invalid(_)
        | StorageError::TryAgain(_)
        | StorageError::OverBudget { .. }
        | StorageError::NoMemory
        | StorageError::Limit { .. } => false,
    }
}
