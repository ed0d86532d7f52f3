//! Exemplars by tenant: journaled, and never in a block. The oldest ones go when a tenant has as
//! many as it may, when all tenants have used up their part of the memory, and after a day.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use journal::Position;
use proto::record::ExemplarBatch;
use proto::tombstones::{Tombstones, label_texts};
use proto::{Epoch, Exemplar, Labels, SeriesId, TenantName};

use super::frame::KIND_RECORD;
use super::memory::Memory;
use super::options::{FRAME_BYTES, LOCK_SLOTS_MAX};
use super::{Head, StorageError};
use crate::PackedSeries;
use crate::series::{Chunk, ChunkView, Selection, SeriesChunks};

/// Our number for a chunk that has exemplars, one after the other. It is in answers only.
pub const ENCODING_EXEMPLARS: u8 = 0xfe;

/// Exemplars of all tenants get this part of the head's memory.
const HEAD_SHARE: u64 = 10;
/// Exemplars go at this age.
const KEPT_MS: i64 = 24 * 3_600_000;
/// Memory of an exemplar, of a series and of a tenant, beside labels. Trees may be half empty.
const EXEMPLAR_BYTES: u64 = 128;
const SERIES_BYTES: u64 = 800;
const TENANT_BYTES: u64 = 2048;

#[derive(Debug, Default)]
pub struct Exemplars {
    tenants: BTreeMap<TenantName, Tenant>,
    held_bytes: u64,
}

#[derive(Debug, Default)]
struct Tenant {
    /// By the bytes of their labels, which compare faster than labels.
    series: BTreeMap<Bytes, Series>,
    /// Each series by the time of its oldest exemplar.
    oldest: BTreeSet<(i64, Bytes)>,
    count: u64,
    kept_max: u64,
    held_bytes: u64,
    /// Bytes in a record, which repeats the labels of a series.
    journal_bytes: u64,
}

#[derive(Debug)]
struct Series {
    labels: Labels,
    /// Never empty.
    exemplars: BTreeSet<Exemplar>,
}

fn journal_bytes(series: &Labels, exemplar: &Exemplar) -> usize {
    series.as_bytes().len() + exemplar.labels.as_bytes().len() + 20
}

fn held_bytes(exemplar: &Exemplar) -> u64 {
    EXEMPLAR_BYTES + exemplar.labels.as_bytes().len() as u64
}

impl Tenant {
    fn has(&self, series: &Labels, exemplar: &Exemplar) -> bool {
        self.series.get(series.as_bytes()).is_some_and(|known| known.exemplars.contains(exemplar))
    }

    fn insert(&mut self, labels: Labels, exemplar: Exemplar) {
        let series = self.series.entry(labels.to_bytes()).or_insert_with(|| {
            self.held_bytes += SERIES_BYTES + labels.as_bytes().len() as u64;
            Series { labels, exemplars: BTreeSet::new() }
        });
        let before_ms = series.exemplars.first().map(|oldest| oldest.timestamp_ms);
        let time_ms = exemplar.timestamp_ms;
        let held = held_bytes(&exemplar);
        let journaled = journal_bytes(&series.labels, &exemplar);
        if !series.exemplars.insert(exemplar) {
            return;
        }
        self.count += 1;
        self.held_bytes += held;
        self.journal_bytes += journaled as u64;
        if before_ms.is_none_or(|before_ms| time_ms < before_ms) {
            self.oldest.remove(&(before_ms.unwrap_or(time_ms), series.labels.to_bytes()));
            self.oldest.insert((time_ms, series.labels.to_bytes()));
        }
    }

    /// Removes the oldest exemplar for as long as `must_go` says so of the tenant and its time.
    fn remove_while(&mut self, must_go: impl Fn(&Tenant, i64) -> bool) {
        while self.oldest.first().is_some_and(|(time_ms, _)| must_go(self, *time_ms)) {
            let (_, key) = self.oldest.pop_first().expect("there is a first one");
            let series = self.series.get_mut(&key).expect("both trees have the same series");
            let gone = series.exemplars.pop_first().expect("a series has exemplars");
            self.count -= 1;
            self.held_bytes -= held_bytes(&gone);
            self.journal_bytes -= journal_bytes(&series.labels, &gone) as u64;
            if let Some(next) = series.exemplars.first() {
                self.oldest.insert((next.timestamp_ms, key));
            } else {
                self.held_bytes -= SERIES_BYTES + key.len() as u64;
                self.series.remove(&key);
            }
        }
    }

    fn series_after(&self, after: Option<&Labels>) -> impl Iterator<Item = &Series> + use<'_> {
        let start = after.map_or(Bound::Unbounded, |labels| Bound::Excluded(labels.to_bytes()));
        self.series.range((start, Bound::Unbounded)).map(|(_, series)| series)
    }
}

impl Exemplars {
    pub(super) fn apply(&mut self, batch: ExemplarBatch, memory: &Memory) {
        let tenant = self.tenants.entry(batch.tenant).or_default();
        self.held_bytes -= tenant.held_bytes;
        tenant.kept_max = batch.kept_max;
        batch.entries.into_iter().for_each(|(series, exemplar)| tenant.insert(series, exemplar));
        tenant.remove_while(|tenant, _| tenant.count > tenant.kept_max);
        self.held_bytes += tenant.held_bytes;
        self.shrink_to(memory.bytes_max / HEAD_SHARE);
        memory.set_exemplars(self.all_bytes());
    }

    /// Takes memory from the tenants that have more than an equal share, from the largest first.
    fn shrink_to(&mut self, held_max: u64) {
        let mut excess = self.all_bytes().saturating_sub(held_max);
        if excess == 0 {
            return;
        }
        let share = (held_max / self.tenants.len() as u64).saturating_sub(TENANT_BYTES);
        let mut large: Vec<&mut Tenant> =
            self.tenants.values_mut().filter(|tenant| tenant.held_bytes > share).collect();
        large.sort_by_key(|tenant| Reverse(tenant.held_bytes));
        for tenant in large {
            let before = tenant.held_bytes;
            let left = share.max(before.saturating_sub(excess));
            tenant.remove_while(|tenant, _| tenant.held_bytes > left);
            excess = excess.saturating_sub(before - tenant.held_bytes);
        }
        self.recount();
    }

    pub(super) fn expire(&mut self, now_ms: i64, memory: &Memory) {
        let before_ms = now_ms.saturating_sub(KEPT_MS);
        for tenant in self.tenants.values_mut() {
            tenant.remove_while(|_, time_ms| time_ms < before_ms);
        }
        self.recount();
        memory.set_exemplars(self.all_bytes());
    }

    pub(super) fn remove(&mut self, tenant: &TenantName, memory: &Memory) {
        self.tenants.remove(tenant);
        self.recount();
        memory.set_exemplars(self.all_bytes());
    }

    /// Adds the deletions that cover exemplars of a tenant to `found`.
    pub(super) fn find_deleted(
        &self,
        tenant: &TenantName,
        tombstones: &Tombstones,
        found: &mut BTreeSet<String>,
    ) {
        for series in self.tenants.get(tenant).iter().flat_map(|own| own.series.values()) {
            for tombstone in tombstones.covering(label_texts(series.labels.as_bytes())) {
                let mut times = series.exemplars.iter().map(|exemplar| exemplar.timestamp_ms);
                if times.any(|time_ms| tombstone.overlaps(time_ms, time_ms)) {
                    found.insert(tombstone.deletion.clone());
                }
            }
        }
    }

    pub(super) fn erase(&mut self, name: &TenantName, tombstones: &Tombstones, memory: &Memory) {
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        let before = std::mem::take(tenant);
        tenant.kept_max = before.kept_max;
        for Series { labels, exemplars } in before.series.into_values() {
            let deleted = tombstones.times_of(labels.as_bytes());
            let kept =
                exemplars.into_iter().filter(|e| !deleted.covers(e.timestamp_ms, e.timestamp_ms));
            kept.for_each(|exemplar| tenant.insert(labels.clone(), exemplar));
        }
        self.recount();
        memory.set_exemplars(self.all_bytes());
    }

    fn recount(&mut self) {
        self.tenants.retain(|_, tenant| tenant.count > 0);
        self.held_bytes = self.tenants.values().map(|tenant| tenant.held_bytes).sum();
    }

    fn all_bytes(&self) -> u64 {
        self.held_bytes + self.tenants.len() as u64 * TENANT_BYTES
    }

    pub(super) fn has(&self, tenant: &TenantName) -> bool {
        self.tenants.contains_key(tenant)
    }

    /// About how many bytes a checkpoint of them takes, before compression.
    pub(super) fn journal_bytes(&self) -> u64 {
        self.tenants.values().map(|tenant| tenant.journal_bytes).sum()
    }

    /// Exemplars of a tenant that fit a frame, beginning behind `after`.
    fn batch_after(
        &self,
        name: &TenantName,
        after: Option<&(Labels, Exemplar)>,
    ) -> Option<ExemplarBatch> {
        let tenant = self.tenants.get(name)?;
        let begun = after.and_then(|(labels, last)| {
            let series = tenant.series.get(labels.as_bytes())?;
            Some((series, series.exemplars.range((Bound::Excluded(last), Bound::Unbounded))))
        });
        let others = tenant.series_after(after.map(|(labels, _)| labels));
        let rest =
            begun.into_iter().chain(others.map(|s| (s, s.exemplars.range::<Exemplar, _>(..))));
        let mut rest = rest.flat_map(|(series, exemplars)| {
            exemplars.map(|exemplar| (series.labels.clone(), exemplar.clone()))
        });
        let entries = next_frame(&mut rest)?;
        let kept_max = tenant.kept_max;
        Some(ExemplarBatch { tenant: name.clone(), epoch: Epoch::default(), kept_max, entries })
    }
}

/// As many of the next entries as fit a frame; `None` if there are none.
fn next_frame(
    rest: &mut impl Iterator<Item = (Labels, Exemplar)>,
) -> Option<Vec<(Labels, Exemplar)>> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    while bytes < FRAME_BYTES
        && let Some((series, exemplar)) = rest.next()
    {
        bytes += journal_bytes(&series, &exemplar);
        entries.push((series, exemplar));
    }
    (!entries.is_empty()).then_some(entries)
}

impl Series {
    /// Its exemplars within a time, in chunks that fit a message.
    fn chunks(&self, start_ms: i64, end_ms: i64) -> Vec<Chunk> {
        let from = Exemplar { timestamp_ms: start_ms, value: 0.0, labels: Labels::empty() };
        let all = self.exemplars.range(from..);
        let mut rest = all.take_while(|exemplar| exemplar.timestamp_ms <= end_ms).peekable();
        let mut chunks = Vec::new();
        while let Some(min_ms) = rest.peek().map(|first| first.timestamp_ms) {
            let mut data = Vec::new();
            let mut max_ms = min_ms;
            while let Some(exemplar) = rest.next_if(|_| data.len() < FRAME_BYTES) {
                exemplar.encode(&mut data);
                max_ms = exemplar.timestamp_ms;
            }
            chunks.push(Chunk { min_ms, max_ms, encoding: ENCODING_EXEMPLARS, data: data.into() });
        }
        chunks
    }
}

/// The exemplars of a chunk that [`Head::select_exemplars`] gave; `None` if it is no such chunk.
pub fn exemplars_in(chunk: ChunkView<'_>) -> Option<Vec<Exemplar>> {
    let mut rest = (chunk.encoding == ENCODING_EXEMPLARS).then_some(chunk.data)?;
    let mut exemplars = Vec::new();
    while !rest.is_empty() {
        exemplars.push(Exemplar::take(&mut rest)?);
    }
    Some(exemplars)
}

impl Head {
    /// Stores exemplars, equal ones once. Do not acknowledge them before the returned position is
    /// durable.
    ///
    /// # Errors
    /// `Journal`: a part of the batch may be stored; send it again.
    pub fn append_exemplars(&self, batch: ExemplarBatch) -> Result<Position, StorageError> {
        let ExemplarBatch { tenant, epoch, kept_max, mut entries } = batch;
        let mut store = self.exemplars.lock();
        self.check_tenant(&tenant)?;
        if let Some(known) = store.tenants.get(&tenant) {
            entries.retain(|(series, exemplar)| !known.has(series, exemplar));
        }
        let mut rest = entries.into_iter();
        while let Some(entries) = next_frame(&mut rest) {
            let batch = ExemplarBatch { tenant: tenant.clone(), epoch, kept_max, entries };
            let bytes = self.stage_exemplars(&batch)?;
            self.shared().journaled_bytes.fetch_add(bytes, Ordering::Relaxed);
            store.apply(batch, &self.shared().memory);
        }
        Ok(self.journal().last_staged())
    }

    /// Returns the bytes of the frame.
    fn stage_exemplars(&self, batch: &ExemplarBatch) -> Result<u64, StorageError> {
        let mut payload = vec![KIND_RECORD];
        batch.encode(&mut payload);
        self.journal().stage(self.metadata_stream(), batch.epoch.0, &payload)?;
        Ok(payload.len() as u64)
    }

    /// Journals the exemplars of all tenants again.
    pub(super) async fn checkpoint_exemplars(&self) -> Result<(), StorageError> {
        let tenants: Vec<TenantName> = self.exemplars.lock().tenants.keys().cloned().collect();
        for tenant in tenants {
            let mut after = None;
            while let Some(last) = self.checkpoint_frame(&tenant, after.as_ref())? {
                self.journal().wait_durable(self.journal().last_staged()).await?;
                after = Some(last);
            }
        }
        Ok(())
    }

    /// Stages a frame of a tenant's exemplars, beginning behind `after`. Returns its last entry.
    fn checkpoint_frame(
        &self,
        tenant: &TenantName,
        after: Option<&(Labels, Exemplar)>,
    ) -> Result<Option<(Labels, Exemplar)>, StorageError> {
        let store = self.exemplars.lock();
        let Some(mut batch) = store.batch_after(tenant, after) else { return Ok(None) };
        self.stage_exemplars(&batch)?;
        Ok(batch.entries.pop())
    }

    /// The selected series that have exemplars within the selection's time, with these as chunks of
    /// [`ENCODING_EXEMPLARS`]. The series have no ids.
    pub fn select_exemplars(&self, selection: &Selection) -> Result<PackedSeries, StorageError> {
        let tenants: Vec<TenantName> = {
            let store = self.exemplars.lock();
            selection.tenants_in(&store.tenants).into_iter().map(|(name, _)| name.clone()).collect()
        };
        let mut found = Vec::new();
        for tenant in tenants {
            let mut after = None;
            loop {
                let mut step = self.series_with_exemplars(&tenant, after.as_ref());
                let Some(last) = step.last().cloned() else { break };
                after = Some(last);
                // Matchers may be slow, so writes do not wait for them.
                step.retain(|labels| selection.takes_labels(labels));
                for labels in step {
                    proto::throttle::point();
                    found.extend(self.read_exemplars(&tenant, labels, selection)?);
                }
            }
        }
        Ok(PackedSeries::pack(found))
    }

    fn series_with_exemplars(&self, tenant: &TenantName, after: Option<&Labels>) -> Vec<Labels> {
        proto::throttle::point();
        let store = self.exemplars.lock();
        let all = store.tenants.get(tenant).into_iter().flat_map(|own| own.series_after(after));
        all.take(LOCK_SLOTS_MAX).map(|series| series.labels.clone()).collect()
    }

    fn read_exemplars(
        &self,
        tenant: &TenantName,
        labels: Labels,
        selection: &Selection,
    ) -> Result<Option<SeriesChunks>, StorageError> {
        let store = self.exemplars.lock();
        let series = store.tenants.get(tenant).and_then(|own| own.series.get(labels.as_bytes()));
        let chunks = series.map(|series| series.chunks(selection.start_ms, selection.end_ms));
        drop(store);
        let Some(chunks) = chunks.filter(|chunks| !chunks.is_empty()) else { return Ok(None) };
        let bytes: usize = chunks.iter().map(|chunk| chunk.data.len()).sum();
        // Packing copies them once more.
        selection
            .charge(2 * (bytes + labels.as_bytes().len() + size_of::<SeriesChunks>()) as u64)?;
        Ok(Some(SeriesChunks { tenant: tenant.clone(), id: SeriesId(0), labels, chunks }))
    }
}
