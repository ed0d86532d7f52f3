//! Appends a batch to a partition in three steps: find the new samples, stage them as a frame, then
//! apply them. Samples that the journal refused are never applied: a later copy of them would be
//! taken for a duplicate of a durable sample.

mod histograms;
mod new_series;

use journal::Position;
use proto::histogram::FlatHistogram;
use proto::{STALE_NAN_BITS, SampleBatch, SeriesId, greater_value};

#[cfg(doc)]
use super::Head;
use super::chunks::AppliedFrame;
use super::lines::{FLAG_AMBIGUOUS, FLAG_HISTOGRAMS, FLAG_NEW, FLAG_PENDING};
use super::metric_limits::{MetricLimits, MetricRefusal};
use super::options::{FRAME_LABEL_BYTES_MAX, FRAME_SAMPLES_MAX, SERIES_CLOSED_CHUNKS_MAX};
use super::partition::{Partition, Shared, TenantIndex};
use super::slab::{BLOCKS_MAX, NONE};
use super::stage::Stage;
use super::symbols::{NameId, PairId};
use crate::StorageError;
use crate::prefetch::{prefetch, prefetch_whole};

/// Series that are looked up together, so that the processor fetches their memory in parallel.
const RESOLVE_SERIES: usize = 48;

/// What became of a batch. Nothing of it may be acknowledged before `position` is durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Appended {
    /// Journal position that carries everything of the batch, copies that it duplicates included.
    pub position: Position,
    /// Series (indexes of the batch) that are not known and came without labels; none of their
    /// samples is stored. Send them again with labels.
    pub unknown: Vec<u32>,
    /// Series for which the head has no room. New ones are refused when it is nearly full, or when
    /// their labels have more than [`FRAME_LABEL_BYTES_MAX`] bytes; known ones when it is full, or
    /// when they have [`SERIES_CLOSED_CHUNKS_MAX`] chunks in memory. Some or all of their samples
    /// are not stored: send all of them again later.
    pub over_limit: Vec<u32>,
    /// New series that were refused because the tenant may have no more of them here: none of their
    /// samples is stored. See [`Head::limit_tenants`].
    pub over_quota: Vec<u32>,
    /// Those of `over_quota` that were refused because of their metric.
    pub metric_refusals: Vec<(u32, MetricRefusal)>,
    /// Whether some of `over_quota` were refused because the head is nearly full, and the tenant
    /// has an equal share of it or more.
    pub over_share: bool,
    /// Samples whose timestamp already had another value: series index and timestamp. The greater
    /// value is kept.
    pub conflicts: Vec<(u32, i64)>,
    /// Samples newly stored (winners of conflicts included).
    pub stored: u64,
    /// Samples that were there already, bit for bit.
    pub duplicates: u64,
}

/// Buffers that live from batch to batch.
#[derive(Debug, Default)]
pub struct Scratch {
    pub(super) record: Option<SampleBatch>,
    pub(super) pairs: Vec<(NameId, PairId)>,
    pub(super) bytes: Vec<u8>,
    /// Timestamps and values of a chunk that a replay checks.
    pub(super) decoded: (Vec<i64>, Vec<f64>),
    /// Samples applied since the last reading, for the tenant's count.
    pub(super) applied: u64,
    slots: Vec<u32>,
    sorted: Vec<(i64, u64)>,
    created: Vec<u32>,
    histogram: FlatHistogram,
    /// Positions of histograms in a batch, in order of time.
    order: Vec<usize>,
}

/// One call of [`Partition::append`].
struct Append<'a, S: Stage> {
    partition: &'a mut Partition,
    shared: &'a Shared,
    stage: &'a mut S,
    now_ms: i64,
    record: SampleBatch,
    label_bytes: usize,
    /// The flags of all series of the record together.
    flags: u8,
    /// Whether the head was full when the call began.
    is_full: bool,
    /// Looked up for the first new series.
    metric_limits: Option<MetricLimits>,
    out: Appended,
}

impl Partition {
    /// Looks up the first series of `ids`, and prefetches the memory for their next samples.
    /// Senders repeat the order of their series, so the next slot is mostly the right one: it is
    /// tried first, beginning behind `previous`.
    fn resolve(
        &self,
        tenant: Option<TenantIndex>,
        ids: &[SeriesId],
        previous: u32,
        slots: &mut [u32; RESOLVE_SERIES],
    ) {
        slots.fill(NONE);
        let Some(tenant) = tenant else { return };
        let mut next = previous.wrapping_add(1);
        for (slot, id) in slots.iter_mut().zip(ids) {
            let guessed = next < self.hot.len() && self.has(next, tenant, *id);
            *slot = if guessed { next } else { self.find(tenant, *id).unwrap_or(NONE) };
            next = slot.wrapping_add(1);
        }
        for slot in slots.iter().filter(|slot| **slot != NONE) {
            let hot = self.hot.at(*slot);
            if hot.flags & FLAG_HISTOGRAMS != 0 {
                self.histograms_of(*slot).into_iter().for_each(prefetch_whole);
            }
            if hot.tail != NONE {
                // The header with the count of samples, and the end, where the next one goes.
                let block = self.slab.get(hot.tail);
                prefetch(&block[0]);
                prefetch(&block[hot.tail_bytes().min(block.len() - 1)]);
            }
        }
    }

    /// Appends a batch whose series all belong to this partition. After an error the frames that
    /// the call has staged before stay applied; the rest of the batch leaves no trace.
    pub(super) fn append<S: Stage>(
        &mut self,
        shared: &Shared,
        batch: &SampleBatch,
        stage: &mut S,
        now_ms: i64,
    ) -> Result<Appended, StorageError> {
        let record = self.take_record(batch);
        let has_room = !shared.memory.in_use().is_full() && self.closed_chunks < BLOCKS_MAX as u64;
        let is_full = stage.limits_series() && !has_room;
        let mut append = Append {
            partition: self,
            shared,
            stage,
            now_ms,
            record,
            label_bytes: 0,
            flags: 0,
            is_full,
            metric_limits: None,
            out: Appended::default(),
        };
        let result = append.run(batch);
        let Append { record, out, .. } = append;
        self.scratch.record = Some(record);
        self.counters.duplicates += out.duplicates;
        self.counters.conflicts += out.conflicts.len() as u64;
        result.map(|()| out)
    }
}

impl<S: Stage> Append<'_, S> {
    fn run(&mut self, batch: &SampleBatch) -> Result<(), StorageError> {
        let tenant = self.partition.tenants_by_name.get(&batch.tenant).copied();
        let mut tenant_known = tenant;
        let mut labels = batch.labels.iter().peekable();
        let mut slots = [NONE; RESOLVE_SERIES];
        for (index, id, timestamps, values) in batch.iter() {
            if index.is_multiple_of(RESOLVE_SERIES) {
                let previous = slots[RESOLVE_SERIES - 1];
                self.partition.resolve(tenant_known, &batch.ids[index..], previous, &mut slots);
            }
            let resolved = slots[index % RESOLVE_SERIES];
            let histograms = batch.histograms.of_series(index);
            if let ([t], [value]) = (timestamps, values)
                && histograms.is_empty()
                && self.is_usual(resolved, *t)
            {
                self.begin_series(resolved, id);
                self.record.push_sample(*t, *value);
                continue;
            }
            let index = index as u32;
            while labels.next_if(|(at, _)| *at < index).is_some() {}
            if timestamps.is_empty() && histograms.is_empty() {
                continue;
            }
            let known = if resolved == NONE {
                // This batch may have created the series after `resolve` looked for it.
                tenant_known.and_then(|tenant| self.partition.find(tenant, id))
            } else {
                Some(resolved)
            };
            let given = labels.peek().filter(|(at, _)| *at == index).map(|(_, labels)| labels);
            let Some(slot) = known.or_else(|| self.create(index, batch, id, given)) else {
                continue;
            };
            if known.is_none() {
                tenant_known = Some(self.partition.hot.at(slot).tenant);
            }
            self.take_series(index, slot, id, timestamps, values)?;
            if !histograms.is_empty() {
                self.take_histograms(index, slot, &batch.histograms, histograms)?;
            }
        }
        self.flush()?;
        if journal::planted!("acknowledge-duplicate-early") {
            return Ok(());
        }
        self.out.position = self.out.position.max(self.stage.newest());
        Ok(())
    }

    /// Whether a sample is the newest of a known series of floats, and there is room for it. Nearly
    /// all are, and need no other check.
    #[inline]
    fn is_usual(&self, slot: u32, t: i64) -> bool {
        slot != NONE && self.record.samples() + 1 < FRAME_SAMPLES_MAX && {
            let hot = self.partition.hot.at(slot);
            let is_plain = hot.flags & (FLAG_PENDING | FLAG_HISTOGRAMS) == 0;
            is_plain && t > hot.last_ms && !self.is_full_for(slot)
        }
    }

    /// Adds the new samples of a series to the record; stages it whenever a frame is full.
    fn take_series(
        &mut self,
        index: u32,
        slot: u32,
        id: SeriesId,
        timestamps: &[i64],
        values: &[f64],
    ) -> Result<(), StorageError> {
        let slices = timestamps.chunks(FRAME_SAMPLES_MAX);
        for (timestamps, values) in slices.zip(values.chunks(FRAME_SAMPLES_MAX)) {
            if self.partition.hot.at(slot).flags & FLAG_PENDING != 0 {
                // Earlier samples of this series must be applied before new ones are compared.
                self.flush()?;
            }
            if self.partition.hot.at(slot).flags & FLAG_HISTOGRAMS != 0 {
                self.report_covered(index, slot, timestamps);
            }
            let before = self.record.samples();
            if timestamps.is_sorted_by(|a, b| a < b) {
                for (t, value) in timestamps.iter().zip(values) {
                    self.classify(index, slot, id, before, *t, value.to_bits());
                }
            } else {
                self.classify_sorted(index, slot, id, timestamps, values);
            }
            let full = self.record.samples() >= FRAME_SAMPLES_MAX;
            if full || self.label_bytes >= FRAME_LABEL_BYTES_MAX {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn classify_sorted(
        &mut self,
        index: u32,
        slot: u32,
        id: SeriesId,
        timestamps: &[i64],
        values: &[f64],
    ) {
        let mut sorted = std::mem::take(&mut self.partition.scratch.sorted);
        sorted.clear();
        sorted.extend(timestamps.iter().zip(values).map(|(t, v)| (*t, v.to_bits())));
        sorted.sort_unstable();
        let before = self.record.samples();
        for (t, bits) in &sorted {
            self.classify(index, slot, id, before, *t, *bits);
        }
        self.partition.scratch.sorted = sorted;
    }

    /// Decides on one sample; those of a series come in ascending order. `before` is where the
    /// series' samples begin in the record.
    #[inline]
    fn classify(&mut self, index: u32, slot: u32, id: SeriesId, before: usize, t: i64, bits: u64) {
        let pending = self.record.timestamps[before..].last();
        if pending == Some(&t) {
            return self.classify_twin(index, t, bits);
        }
        let hot = self.partition.hot.at(slot);
        let full = self.is_full_for(slot);
        if t > hot.last_ms || hot.flags & FLAG_NEW != 0 {
            if full {
                return self.refuse(index);
            }
            return self.take(slot, id, before, t, bits);
        }
        if hot.is_last(t, bits) {
            if journal::planted!("call-duplicate-a-conflict") {
                self.out.conflicts.push((index, t));
            }
            self.out.duplicates += 1;
            return;
        }
        match self.partition.stored(slot, t) {
            // A stale marker loses to any value, and vmagent sends both when a line's text changes.
            Some(stored) if stored == bits || bits == STALE_NAN_BITS => self.out.duplicates += 1,
            None | Some(STALE_NAN_BITS) if full => self.refuse(index),
            None | Some(STALE_NAN_BITS) => self.take(slot, id, before, t, bits),
            Some(stored) => {
                self.out.conflicts.push((index, t));
                if wins(bits, stored) && full {
                    self.refuse(index);
                } else if wins(bits, stored) {
                    self.take(slot, id, before, t, bits);
                }
            }
        }
    }

    /// Whether a series may get no new samples.
    #[inline]
    fn is_full_for(&self, slot: u32) -> bool {
        let has_most = self.partition.hot.at(slot).closed_chunks >= SERIES_CLOSED_CHUNKS_MAX;
        self.is_full || (has_most && self.stage.limits_series())
    }

    /// Reports the series as over its limit.
    #[cold]
    fn refuse(&mut self, index: u32) {
        if self.out.over_limit.last() != Some(&index) {
            self.out.over_limit.push(index);
        }
    }

    /// Handles a sample whose timestamp is also that of the sample before it in the batch.
    #[cold]
    fn classify_twin(&mut self, index: u32, t: i64, bits: u64) {
        let Some(kept) = self.record.values.last_mut() else { return };
        if kept.to_bits() == bits || [kept.to_bits(), bits].contains(&STALE_NAN_BITS) {
            self.out.duplicates += 1;
        } else {
            self.out.conflicts.push((index, t));
        }
        *kept = greater_value(*kept, f64::from_bits(bits));
    }

    #[inline]
    fn take(&mut self, slot: u32, id: SeriesId, before: usize, t: i64, bits: u64) {
        if self.record.samples() == before {
            self.begin_series(slot, id);
        }
        self.record.push_sample(t, f64::from_bits(bits));
    }

    #[inline(always)]
    fn begin_series(&mut self, slot: u32, id: SeriesId) {
        self.record.push_series(id);
        self.partition.scratch.slots.push(slot);
        let hot = self.partition.hot.at_mut(slot);
        hot.flags |= FLAG_PENDING;
        self.flags |= hot.flags;
    }

    /// Stages the record and applies it.
    fn flush(&mut self) -> Result<(), StorageError> {
        if self.record.ids.is_empty() {
            return Ok(());
        }
        let is_short = self.record.labels.is_empty() && self.flags & FLAG_AMBIGUOUS == 0;
        match self.stage.stage(&self.record, is_short) {
            Ok(position) => self.apply(position),
            Err(error) => {
                self.undo();
                return Err(error);
            }
        }
        self.record.clear();
        self.label_bytes = 0;
        self.flags = 0;
        self.partition.scratch.slots.clear();
        self.partition.scratch.created.clear();
        Ok(())
    }

    fn apply(&mut self, position: Position) {
        let frame = AppliedFrame { position, now_ms: self.now_ms };
        let slots = std::mem::take(&mut self.partition.scratch.slots);
        for ((_, _, timestamps, values), slot) in self.record.iter().zip(&slots) {
            self.partition.hot.at_mut(*slot).flags &= !FLAG_PENDING;
            for (t, value) in timestamps.iter().zip(values) {
                self.partition.apply(*slot, *t, value.to_bits(), frame);
            }
        }
        self.apply_histograms(&slots, frame);
        self.shared.changes.add_record(&self.record);
        if let Some(slot) = slots.first() {
            let tenant = self.partition.hot.at(*slot).tenant;
            let applied = std::mem::take(&mut self.partition.scratch.applied);
            self.partition.tenant_mut(tenant).samples += applied;
        }
        self.partition.scratch.slots = slots;
        self.partition.count_bytes(self.shared);
        self.out.position = self.out.position.max(position);
        let stored = (self.record.samples() + self.record.histograms.len()) as u64;
        self.out.stored += stored;
        self.partition.counters.appended += stored;
    }

    /// Removes the series that were created for a refused frame.
    #[cold]
    fn undo(&mut self) {
        for slot in std::mem::take(&mut self.partition.scratch.slots) {
            self.partition.hot.at_mut(slot).flags &= !FLAG_PENDING;
        }
        for slot in std::mem::take(&mut self.partition.scratch.created) {
            self.partition.remove(self.shared, slot);
        }
    }
}

/// Whether `new` replaces `old`.
fn wins(new: u64, old: u64) -> bool {
    let is_greater = greater_value(f64::from_bits(old), f64::from_bits(new)).to_bits() == new;
    if journal::planted!("lesser-value-wins") {
        return !is_greater;
    }
    is_greater
}
