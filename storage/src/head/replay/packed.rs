//! Restores a packed frame of a checkpoint. Each of its label pairs is looked up once.

use bytes::Bytes;
use journal::Position;
use proto::Labels;
use proto::labels::METRIC_NAME;

use crate::StorageError;
use crate::chunk::{XOR_SAMPLE_BYTES_MAX, XorState, sample_count};
use crate::head::chunk_files::Extent;
use crate::head::chunks::Closed;
use crate::head::frame::{SavedChunk, SavedSeries};
use crate::head::lines::{FLAG_FORGOTTEN, FLAG_NEW, FLAG_OVERLAID};
use crate::head::packed_frame::{ChunkKind, FrameChunk, FrameSeries, PackedFrame};
use crate::head::partition::{Partition, Shared, TenantIndex};
use crate::head::parts::PartIndex;
use crate::head::slab::NONE;
use crate::head::symbols::{NameId, PairId};
use crate::head::table::spread;
use crate::series::{ChunkView, ENCODING_XOR};

/// So many series ahead, the memory for a look-up is prefetched.
const PREFETCH_SERIES: usize = 16;

/// A frame, with the numbers that its pairs and parts have in the head.
struct Resolved<'a> {
    frame: &'a PackedFrame<'a>,
    pairs: Vec<(NameId, PairId)>,
    parts: Vec<PartIndex>,
}

/// A series that the frame has brought.
struct Added<'a> {
    tenant: TenantIndex,
    slot: u32,
    numbers: &'a [u32],
}

impl Partition {
    pub(super) fn restore_packed(
        &mut self,
        shared: &Shared,
        frame: &PackedFrame<'_>,
        position: Position,
    ) -> Result<(), StorageError> {
        let mut symbols = shared.symbols.write();
        let pairs = frame.pairs.iter().map(|pair| symbols.intern_pair(pair.name, pair.canonical));
        let pairs = pairs.collect();
        drop(symbols);
        let parts = frame.parts.iter();
        let parts = parts.map(|(id, open)| self.parts.ensure(*id, *open, i64::MIN, position));
        let resolved = Resolved { frame, pairs, parts: parts.collect() };
        let tenants: Vec<_> = frame.tenants.iter().map(|t| self.ensure_tenant(shared, t)).collect();
        let mut added = Vec::with_capacity(frame.series.len());
        let mut result = Ok(());
        for (index, series) in frame.series.iter().enumerate() {
            if let Some(later) = frame.series.get(index + PREFETCH_SERIES) {
                self.table.prefetch(spread(later.id.short().into()));
            }
            let tenant = tenants[series.tenant];
            match self.find(tenant, series.id) {
                None => added.push(self.add_packed(&resolved, tenant, series)),
                Some(slot) => {
                    let merged = self.merge_packed(shared, &resolved, slot, series, position);
                    result = result.and(merged);
                }
            }
        }
        self.index_added(shared, &resolved, &added);
        if journal::planted!("replay-forgets-index") {
            added.iter().for_each(|series| self.forget_index(shared, series.slot));
        }
        self.count_bytes(shared);
        result
    }

    fn add_packed<'a>(
        &mut self,
        resolved: &Resolved<'a>,
        tenant: TenantIndex,
        series: &FrameSeries,
    ) -> Added<'a> {
        let numbers = &resolved.frame.numbers[series.numbers.clone()];
        let pairs = numbers.iter().map(|number| resolved.pairs[*number as usize].1);
        let slot = self.add_series(tenant, series.id, pairs);
        let chunks = &resolved.frame.chunks[series.chunks.clone()];
        let mut tail = None;
        // The frame has the newest first, and each older one would have to pass all others.
        for chunk in chunks.iter().rev() {
            match &chunk.kind {
                ChunkKind::Tail(state) if tail.is_none() => tail = Some((chunk, state)),
                _ => self.add_closed(slot, resolved.parts[chunk.part], chunk),
            }
        }
        if let Some((chunk, state)) = tail {
            self.add_tail(slot, resolved.parts[chunk.part], chunk, state);
        }
        Added { tenant, slot, numbers }
    }

    fn add_closed(&mut self, slot: u32, part: PartIndex, chunk: &FrameChunk<'_>) {
        let ChunkView { min_ms, max_ms, encoding, data } = chunk.view;
        let samples = match chunk.kind {
            ChunkKind::Spilled { offset, bytes, checksum, samples } => {
                let span_ms = max_ms.abs_diff(min_ms) as u32;
                let mut line =
                    Closed { min_ms, span_ms, part, bytes, samples, encoding, ..Closed::default() };
                line.spill_to(offset, checksum);
                self.link_closed(slot, line);
                let end = offset + u64::from(bytes);
                self.parts.at_mut(part).replayed.add(Extent { end, last_ms: max_ms });
                samples
            }
            ChunkKind::Closed | ChunkKind::Tail(_) => {
                self.store_closed(slot, part, chunk.view);
                sample_count(data).unwrap_or(0)
            }
        };
        self.count_restored(slot, part, samples);
        if encoding == ENCODING_XOR {
            self.note_floats(slot, max_ms);
        } else {
            self.note_histograms(slot, max_ms);
        }
    }

    /// Records that a closed chunk has floats up to this time, whose values are not at hand.
    fn note_floats(&mut self, slot: u32, last_ms: i64) {
        let hot = self.hot.at(slot);
        if hot.flags & FLAG_NEW != 0 || last_ms > hot.last_ms {
            self.close_tail(slot);
            let hot = self.hot.at_mut(slot);
            hot.last_ms = last_ms;
            hot.flags = hot.flags & !FLAG_NEW | FLAG_FORGOTTEN;
        } else if last_ms == hot.last_ms {
            self.hot.at_mut(slot).flags |= FLAG_OVERLAID;
        }
    }

    fn add_tail(&mut self, slot: u32, part: PartIndex, chunk: &FrameChunk<'_>, state: &XorState) {
        let hot = self.hot.at(slot);
        if hot.flags & FLAG_NEW == 0 && state.last_ms <= hot.last_ms {
            return self.add_closed(slot, part, chunk);
        }
        let data = chunk.view.data;
        let tail = self.slab.alloc(data.len() + XOR_SAMPLE_BYTES_MAX);
        self.slab.get_mut(tail)[..data.len()].copy_from_slice(data);
        self.cold.at_mut(slot).min_ms = chunk.view.min_ms;
        let hot = self.hot.at_mut(slot);
        hot.flags &= !(FLAG_NEW | FLAG_FORGOTTEN | FLAG_OVERLAID);
        hot.set_xor_state(state);
        hot.tail = tail;
        hot.part = part;
        self.count_restored(slot, part, state.samples);
    }

    fn count_restored(&mut self, slot: u32, part: PartIndex, samples: u16) {
        self.parts.at_mut(part).samples += u64::from(samples);
        self.tenant_mut(self.hot.at(slot).tenant).samples += u64::from(samples);
    }

    /// Adds what a known series lacks. A replay reads no chunk file, so the series may have the
    /// samples of a spilled chunk twice from then on, which readers merge.
    fn merge_packed(
        &mut self,
        shared: &Shared,
        resolved: &Resolved<'_>,
        slot: u32,
        series: &FrameSeries,
        position: Position,
    ) -> Result<(), StorageError> {
        let frame = resolved.frame;
        let mut chunks = Vec::new();
        for chunk in frame.chunks[series.chunks.clone()].iter().rev() {
            let ChunkKind::Spilled { offset, .. } = chunk.kind else {
                chunks.push(saved(frame, chunk));
                continue;
            };
            let part = resolved.parts[chunk.part];
            let is_this = |line: &Closed| {
                (line.part, line.offset(), line.min_ms) == (part, Some(offset), chunk.view.min_ms)
            };
            if !self.closed_of(slot).any(is_this) {
                self.add_closed(slot, part, chunk);
            }
        }
        chunks.sort_by_key(|chunk| (chunk.is_tail, chunk.min_ms));
        let tenant = frame.tenants[series.tenant].clone();
        // Only a new series needs labels.
        let saved = SavedSeries { tenant, id: series.id, labels: Labels::empty(), chunks };
        Ok(self.restore_series(shared, &saved, position)?)
    }

    /// Adds the new series to the indexes and counts, pair by pair.
    fn index_added(&mut self, shared: &Shared, resolved: &Resolved<'_>, added: &[Added<'_>]) {
        let (ends, members) = members_by_pair(resolved.pairs.len(), added);
        let mut start = 0;
        let mut slots = Vec::new();
        for ((pair, text), end) in resolved.pairs.iter().zip(&resolved.frame.pairs).zip(&ends) {
            for run in members[start..*end].chunk_by(|a, b| a.0 == b.0) {
                let tenant = run[0].0;
                slots.clear();
                slots.extend(run.iter().map(|(_, slot)| *slot));
                self.add_to_index(tenant, *pair, &slots);
                if text.name == METRIC_NAME {
                    let mut metrics = self.tenant(tenant).series.metrics.lock();
                    run.iter().for_each(|_| metrics.change(pair.1, true));
                }
            }
            start = *end;
        }
        for run in added.chunk_by(|a, b| a.tenant == b.tenant) {
            let numbers = run.iter().flat_map(|series| series.numbers);
            let bytes = numbers.map(|at| resolved.frame.pairs[*at as usize].canonical.len()).sum();
            shared.tenants.add(&self.tenant(run[0].tenant).series, run.len() as u64, bytes);
        }
        let mut symbols = shared.symbols.write();
        let mut start = 0;
        for ((_, pair), end) in resolved.pairs.iter().zip(ends) {
            symbols.share(*pair, (end - std::mem::replace(&mut start, end)) as u32);
            symbols.release(*pair);
        }
        shared.memory.set_symbols(symbols.held_bytes());
    }
}

/// Tenant and slot of the series with the first pair, then of those with the second, and so on.
/// The first list says where each pair ends in the second.
fn members_by_pair(pairs: usize, added: &[Added<'_>]) -> (Vec<usize>, Vec<(TenantIndex, u32)>) {
    let mut next = vec![0; pairs];
    added.iter().flat_map(|series| series.numbers).for_each(|at| next[*at as usize] += 1);
    let mut total = 0;
    next.iter_mut().for_each(|count| total += std::mem::replace(count, total));
    let mut members = vec![(NONE, NONE); total];
    for series in added {
        for number in series.numbers {
            let place = &mut next[*number as usize];
            members[*place] = (series.tenant, series.slot);
            *place += 1;
        }
    }
    (next, members)
}

fn saved(frame: &PackedFrame<'_>, chunk: &FrameChunk<'_>) -> SavedChunk {
    let (part, part_open) = frame.parts[chunk.part];
    let ChunkView { min_ms, max_ms, encoding, data } = chunk.view;
    let is_tail = matches!(chunk.kind, ChunkKind::Tail(_));
    let data = Bytes::copy_from_slice(data);
    SavedChunk { part, part_open, is_tail, min_ms, max_ms, encoding, data }
}
