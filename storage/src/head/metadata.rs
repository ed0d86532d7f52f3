//! Metadata of metric families by tenant: journaled, and limited in size.
//!
//! Senders repeat their metadata, so an entry that is not sent again expires. Tenants share the
//! memory: one may use what others leave, and gives it back when they need their equal share.
//! Neither removal is journaled. A replay may bring entries back, which then leave again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::Ordering;

use journal::Position;
use proto::record::MetadataBatch;
use proto::{Epoch, MetadataEntry, TenantName};

use super::frame::Frame;
use super::options::{
    FRAME_BYTES, METADATA_BYTES_MAX, METADATA_FAMILIES_MAX, METADATA_FAMILY_BYTES_MAX,
    METADATA_HELP_BYTES_MAX, METADATA_TENANTS_MAX, METADATA_UNIT_BYTES_MAX,
};
use super::{Head, StorageError};

/// Bytes that an entry counts beside its texts.
const ENTRY_BYTES: usize = 32;

/// Bytes of memory that an entry takes beside its texts.
const ENTRY_HELD_BYTES: u64 = 200;

/// Metadata of all tenants gets this part of the head's memory.
const HEAD_SHARE: u64 = 10;

/// An entry expires when it was not sent for so long.
const KEPT_MS: i64 = 6 * 3_600_000;

/// Least time between two searches for expired entries.
const SWEEP_INTERVAL_MS: i64 = 600_000;

/// A replay may exceed the limit by this much: what a release with a looser limit stored.
const REPLAY_MORE_BYTES: u64 = 16 << 20;

/// The result of [`Head::append_metadata`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataAppended {
    /// Do not acknowledge the batch before this journal position is durable.
    pub position: Position,
    /// Entries over a limit (`METADATA_*_MAX` in [`super::options`]), or for which the head has no
    /// room. They are not stored; do not send them again.
    pub refused: u64,
}

#[derive(Debug)]
struct Stored {
    entry: MetadataEntry,
    /// Cluster time when it was last sent; `i64::MIN` if that was before the start.
    sent_ms: i64,
}

/// Metric families of a tenant by name, and their bytes.
#[derive(Debug, Default)]
struct Families {
    entries: BTreeMap<String, Stored>,
    bytes: usize,
    held_bytes: u64,
}

impl Families {
    fn insert(&mut self, stored: Stored) {
        self.remove(&stored.entry.family);
        self.bytes += bytes_of(&stored.entry);
        self.held_bytes += held_bytes(&stored.entry);
        self.entries.insert(stored.entry.family.clone(), stored);
    }

    fn remove(&mut self, family: &str) {
        if let Some(Stored { entry, .. }) = self.entries.remove(family) {
            self.bytes -= bytes_of(&entry);
            self.held_bytes -= held_bytes(&entry);
        }
    }

    /// Removes the entries that were sent longest ago, until the rest takes so much memory.
    fn shrink_to(&mut self, bytes_max: u64) {
        let mut oldest: Vec<&Stored> = self.entries.values().collect();
        oldest.sort_by_key(|stored| stored.sent_ms);
        let mut left = self.held_bytes;
        let mut gone = Vec::new();
        for Stored { entry, .. } in oldest {
            if left <= bytes_max {
                break;
            }
            left -= held_bytes(entry);
            gone.push(entry.family.clone());
        }
        gone.iter().for_each(|family| self.remove(family));
    }

    fn remove_sent_before(&mut self, time_ms: i64) {
        let gone = self.entries.values().filter(|stored| stored.sent_ms < time_ms);
        let gone: Vec<String> = gone.map(|stored| stored.entry.family.clone()).collect();
        gone.iter().for_each(|family| self.remove(family));
    }
}

fn bytes_of(entry: &MetadataEntry) -> usize {
    entry.family.len() + entry.help.len() + entry.unit.len() + ENTRY_BYTES
}

fn is_too_long(entry: &MetadataEntry) -> bool {
    entry.family.len() > METADATA_FAMILY_BYTES_MAX
        || entry.help.len() > METADATA_HELP_BYTES_MAX
        || entry.unit.len() > METADATA_UNIT_BYTES_MAX
}

#[derive(Debug, Default)]
pub struct Metadata {
    tenants: BTreeMap<TenantName, Families>,
    held_bytes: u64,
    /// Cluster time of the last search for expired entries.
    swept_ms: Option<i64>,
}

/// About how many bytes of memory an entry takes. Its family is also its key.
fn held_bytes(entry: &MetadataEntry) -> u64 {
    (2 * entry.family.len() + entry.help.len() + entry.unit.len()) as u64 + ENTRY_HELD_BYTES
}

impl Metadata {
    /// The entries of a batch that change something, and the number of those over a limit.
    /// `held_max` is the memory for all tenants.
    fn changes(&self, batch: &MetadataBatch, held_max: u64) -> (Vec<MetadataEntry>, u64) {
        let none = Families::default();
        let mut refused = 0;
        let known = self.tenants.get(&batch.tenant);
        let room = known.is_some() || self.tenants.len() < METADATA_TENANTS_MAX;
        let share = held_max / (self.tenants.len() + usize::from(known.is_none())) as u64;
        let known = known.unwrap_or(&none);
        let own_max = share.max(known.held_bytes + held_max.saturating_sub(self.held_bytes));
        let mut held = known.held_bytes;
        let mut changes: BTreeMap<&str, &MetadataEntry> = BTreeMap::new();
        let mut families = known.entries.len();
        let mut bytes = known.bytes;
        for entry in &batch.entries {
            let stored = known.entries.get(&entry.family).map(|stored| &stored.entry);
            let before = changes.get(entry.family.as_str()).copied().or(stored);
            if before == Some(entry) {
                continue;
            }
            let families_now = families + usize::from(before.is_none());
            let bytes_now = bytes + bytes_of(entry) - before.map_or(0, bytes_of);
            let held_now = held + held_bytes(entry) - before.map_or(0, held_bytes);
            let over = families_now > METADATA_FAMILIES_MAX
                || bytes_now > METADATA_BYTES_MAX
                || held_now > own_max;
            if !room || over || is_too_long(entry) {
                refused += 1;
                continue;
            }
            families = families_now;
            bytes = bytes_now;
            held = held_now;
            changes.insert(&entry.family, entry);
        }
        (changes.into_values().cloned().collect(), refused)
    }

    /// Stores the entries of a batch. The last entry of a family wins.
    fn apply(&mut self, batch: MetadataBatch, sent_ms: i64, held_max: u64) {
        let families = self.tenants.entry(batch.tenant).or_default();
        self.held_bytes -= families.held_bytes;
        batch.entries.into_iter().for_each(|entry| families.insert(Stored { entry, sent_ms }));
        self.held_bytes += families.held_bytes;
        self.shrink_to(held_max);
    }

    /// Stores a batch of the journal, for a head that may have so much memory.
    pub(super) fn replay(&mut self, batch: MetadataBatch, head_bytes_max: u64) {
        self.apply(batch, i64::MIN, head_bytes_max / HEAD_SHARE + REPLAY_MORE_BYTES);
    }

    /// Takes memory from the tenants that have more than an equal share, from the largest first.
    fn shrink_to(&mut self, held_max: u64) {
        if self.held_bytes <= held_max {
            return;
        }
        let share = held_max / self.tenants.len() as u64;
        let mut large: Vec<&mut Families> =
            self.tenants.values_mut().filter(|families| families.held_bytes > share).collect();
        large.sort_by_key(|families| Reverse(families.held_bytes));
        for families in large {
            if self.held_bytes <= held_max {
                break;
            }
            self.held_bytes -= families.held_bytes;
            families.shrink_to(share.max(held_max.saturating_sub(self.held_bytes)));
            self.held_bytes += families.held_bytes;
        }
    }

    /// Records that the stored families of a batch were sent again.
    fn renew(&mut self, batch: &MetadataBatch, sent_ms: i64) {
        let Some(families) = self.tenants.get_mut(&batch.tenant) else { return };
        for entry in &batch.entries {
            if let Some(stored) = families.entries.get_mut(&entry.family) {
                stored.sent_ms = sent_ms;
            }
        }
    }

    /// Removes expired entries. Those of a replay count as sent at `started_ms`.
    fn expire(&mut self, now_ms: i64, started_ms: i64) {
        let before_ms = now_ms.saturating_sub(KEPT_MS);
        let since_ms = now_ms.saturating_sub(SWEEP_INTERVAL_MS);
        if started_ms >= before_ms || self.swept_ms > Some(since_ms) {
            return;
        }
        self.swept_ms = Some(now_ms);
        self.tenants.values_mut().for_each(|families| families.remove_sent_before(before_ms));
        self.tenants.retain(|_, families| !families.entries.is_empty());
        self.held_bytes = self.tenants.values().map(|families| families.held_bytes).sum();
    }

    pub(super) fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    pub(super) fn has(&self, tenant: &TenantName) -> bool {
        self.tenants.contains_key(tenant)
    }

    pub(super) fn remove(&mut self, tenant: &TenantName) {
        self.held_bytes -= self.tenants.remove(tenant).map_or(0, |families| families.held_bytes);
    }

    pub(super) fn tenants(&self) -> Vec<TenantName> {
        self.tenants.keys().cloned().collect()
    }

    /// Metadata of a tenant that fits a frame, beginning behind the family `after`.
    pub(super) fn batch_after(
        &self,
        tenant: &TenantName,
        after: Option<&str>,
    ) -> Option<MetadataBatch> {
        let behind = after.map_or(Bound::Unbounded, Bound::Excluded);
        let families = self.tenants.get(tenant)?;
        let rest = families.entries.range::<str, _>((behind, Bound::Unbounded));
        let entries: Vec<MetadataEntry> =
            first_frame(rest.map(|(_, stored)| &stored.entry)).cloned().collect();
        let batch = MetadataBatch { tenant: tenant.clone(), epoch: Epoch::default(), entries };
        (!batch.entries.is_empty()).then_some(batch)
    }
}

/// As many of the first entries as fit a frame, but at least one.
fn first_frame<'a>(
    entries: impl Iterator<Item = &'a MetadataEntry>,
) -> impl Iterator<Item = &'a MetadataEntry> {
    let mut bytes = 0;
    entries.take_while(move |entry| {
        let first = bytes == 0;
        bytes += bytes_of(entry);
        first || bytes <= FRAME_BYTES
    })
}

pub(super) fn encode(batch: &MetadataBatch) -> Vec<u8> {
    let mut record = Vec::new();
    let mut payload = Vec::new();
    batch.encode(&mut record);
    Frame::Record(&record).encode(&mut payload);
    payload
}

impl Head {
    /// Stores metadata of metric families. Entries over a limit are counted, and are no error, so
    /// that metadata never stops samples.
    ///
    /// # Errors
    /// `Journal`: a part of the batch may be stored; send it again.
    pub fn append_metadata(&self, batch: &MetadataBatch) -> Result<MetadataAppended, StorageError> {
        let mut metadata = self.metadata_store().lock();
        self.check_tenant(&batch.tenant)?;
        let memory = self.memory();
        let held_max = memory.bytes_max / HEAD_SHARE;
        let now_ms = self.shared().now_ms.load(Ordering::Relaxed);
        metadata.renew(batch, now_ms);
        let (mut entries, mut refused) = metadata.changes(batch, held_max);
        // Series come first.
        if memory.is_tight() {
            refused += entries.len() as u64;
            entries.clear();
        }
        while !entries.is_empty() {
            let rest = entries.split_off(first_frame(entries.iter()).count());
            let tenant = batch.tenant.clone();
            let epoch = batch.epoch;
            let first = MetadataBatch { tenant, epoch, entries };
            self.journal().stage(self.metadata_stream(), epoch.0, &encode(&first))?;
            metadata.apply(first, now_ms, held_max);
            self.shared().memory.set_metadata(metadata.held_bytes());
            entries = rest;
        }
        Ok(MetadataAppended { position: self.journal().last_staged(), refused })
    }

    /// Removes the entries that were not sent for [`KEPT_MS`].
    pub(super) fn expire_metadata(&self, now_ms: i64) {
        let mut metadata = self.metadata_store().lock();
        metadata.expire(now_ms, self.shared().started_ms.load(Ordering::Relaxed));
        self.shared().memory.set_metadata(metadata.held_bytes());
    }

    pub fn metadata_tenants(&self) -> Vec<TenantName> {
        self.metadata_store().lock().tenants()
    }

    pub fn metadata(&self, tenant: &TenantName) -> Vec<MetadataEntry> {
        let metadata = self.metadata_store().lock();
        let families = metadata.tenants.get(tenant);
        let entries = families.iter().flat_map(|families| families.entries.values());
        entries.map(|stored| stored.entry.clone()).collect()
    }

    /// Shows `visit` a tenant's metadata within a range of names, in order, until it says `false`.
    /// Writes of metadata wait meanwhile.
    ///
    /// # Errors
    /// The first one of `visit`.
    pub fn visit_metadata(
        &self,
        tenant: &TenantName,
        names: (Bound<&str>, Bound<&str>),
        mut visit: impl FnMut(&MetadataEntry) -> Result<bool, StorageError>,
    ) -> Result<(), StorageError> {
        let metadata = self.metadata_store().lock();
        let Some(families) = metadata.tenants.get(tenant) else { return Ok(()) };
        for (_, stored) in families.entries.range::<str, _>(names) {
            if !visit(&stored.entry)? {
                break;
            }
        }
        Ok(())
    }
}
