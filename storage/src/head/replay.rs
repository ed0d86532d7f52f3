//! Replay: applying the journal's frames in order restores the head that wrote them.
//!
//! If there is a checkpoint, older frames are skipped, and each partition starts at its own
//! `Checkpoint` frame. Between that and `CheckpointEnd`, a frame may have samples of a series that
//! the checkpoint declares only later. They are then skipped: the later frame has them too.

use std::sync::atomic::Ordering;

use journal::{Damage, FrameRef, Position};
use proto::record::{Record, ShortRecord};
use proto::{SampleBatch, SeriesId, TenantName, greater_value, same_value};

use super::chunks::{AppliedFrame, Closed};
use super::exemplars::Exemplars;
use super::frame::{Frame, SavedChunk, SavedSeries};
use super::lines::{FLAG_AMBIGUOUS, FLAG_FORGOTTEN, FLAG_NEW, FLAG_OVERLAID};
use super::metadata::Metadata;
use super::options::CHUNK_SAMPLES_MAX;
use super::partition::{Partition, Shared, TenantIndex};
use super::parts::{PartId, PartIndex};
use super::slab::NONE;
use super::stage::Replayed;
use crate::StorageError;
use crate::chunk::{ChunkError, ChunkIter, XorState, decode_chunk_into};
use crate::series::ENCODING_XOR;

/// Stands for a series that the head does not have.
const UNKNOWN: SeriesId = SeriesId(u128::MAX);

/// Counters of a replay. Damaged frames are in the journal's report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayStats {
    /// Frames applied.
    pub frames: u64,
    /// Frames before the checkpoint.
    pub skipped_frames: u64,
    /// Frames with a right checksum and malformed content.
    pub malformed_frames: u64,
    /// Samples of series that no readable frame declared.
    pub orphan_samples: u64,
}

/// Where a partition is in relation to its checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Before its checkpoint: frames are skipped.
    Waiting,
    /// Between `Checkpoint` and `CheckpointEnd`.
    Inside,
    /// After its checkpoint, or without one: all series are declared before they are used.
    Whole,
}

/// State of a replay.
pub(super) struct Replay<'a> {
    partitions: Vec<Partition>,
    phases: Vec<Phase>,
    shared: &'a Shared,
    metadata: Metadata,
    exemplars: Exemplars,
    from: Position,
    stats: ReplayStats,
    malformed: Vec<Damage>,
}

/// What a replay has made.
pub(super) struct Restored {
    pub partitions: Vec<Partition>,
    pub metadata: Metadata,
    pub exemplars: Exemplars,
    pub stats: ReplayStats,
    /// Frames with a right checksum that could not be applied whole. Their place is not known.
    pub malformed: Vec<Damage>,
}

impl<'a> Replay<'a> {
    /// `partitions` are empty; `from` is the position of the last finished checkpoint.
    pub fn new(partitions: Vec<Partition>, shared: &'a Shared, from: Position) -> Replay<'a> {
        let phase = if from == Position::ZERO { Phase::Whole } else { Phase::Waiting };
        let phases = vec![phase; partitions.len()];
        let metadata = Metadata::default();
        let stats = ReplayStats::default();
        let exemplars = Exemplars::default();
        Replay {
            partitions,
            phases,
            shared,
            metadata,
            exemplars,
            from,
            stats,
            malformed: Vec::new(),
        }
    }

    /// The partitions of which no frame of the checkpoint was left. They are empty.
    pub fn without_checkpoint(&self) -> Vec<usize> {
        (0..self.phases.len()).filter(|number| self.phases[*number] == Phase::Waiting).collect()
    }

    pub fn finish(mut self) -> Restored {
        for partition in &mut self.partitions {
            self.stats.orphan_samples += partition.counters.orphans;
            let orphans = partition.counters.orphans;
            partition.counters = Default::default();
            partition.counters.orphans = orphans;
            partition.count_bytes(self.shared);
        }
        self.shared.memory.set_metadata(self.metadata.held_bytes());
        let Replay { partitions, metadata, exemplars, stats, malformed, .. } = self;
        Restored { partitions, metadata, exemplars, stats, malformed }
    }

    /// Applies a frame. A malformed one counts as damaged, and the rest is replayed.
    pub fn take(&mut self, position: Position, frame: FrameRef<'_>) -> Result<(), StorageError> {
        if position < self.from {
            self.stats.skipped_frames += 1;
            return Ok(());
        }
        let number = frame.stream as usize;
        let done = if number < self.partitions.len() {
            self.take_of_partition(number, position, frame.payload)
        } else {
            self.take_metadata(frame.payload)
        };
        match done {
            Ok(()) => self.stats.frames += 1,
            Err(error) => {
                self.stats.malformed_frames += 1;
                self.malformed.push(Damage {
                    segment: 0,
                    offset: 0,
                    bytes: frame.payload.len() as u64,
                    first: position,
                    last: position,
                    maybe_unsynced: false,
                });
                tracing::error!(%position, %error, "a journal frame cannot be replayed");
            }
        }
        Ok(())
    }

    fn take_metadata(&mut self, payload: &[u8]) -> Result<(), StorageError> {
        match decode_record(payload)? {
            Record::Metadata(batch) => self.metadata.replay(batch, self.shared.memory.bytes_max),
            Record::Exemplars(batch) => {
                self.shared.journaled_bytes.fetch_add(payload.len() as u64, Ordering::Relaxed);
                self.exemplars.apply(batch, &self.shared.memory);
            }
            Record::Samples(_) => return Err(misplaced("samples in the stream of metadata")),
        }
        Ok(())
    }

    fn take_of_partition(
        &mut self,
        number: usize,
        position: Position,
        payload: &[u8],
    ) -> Result<(), StorageError> {
        let frame = Frame::decode(payload)?;
        let phase = &mut self.phases[number];
        let partition = &mut self.partitions[number];
        match &frame {
            Frame::Checkpoint(closed) => {
                if *phase == Phase::Waiting {
                    partition.parts.restore_closed(closed, position);
                }
                *phase = Phase::Inside;
                return Ok(());
            }
            Frame::CheckpointEnd(closed) => {
                partition.parts.restore_closed(closed, position);
                *phase = Phase::Whole;
                return Ok(());
            }
            // The frame with the checkpoint's begin was damaged.
            Frame::CheckpointSeries(_) if *phase == Phase::Waiting => *phase = Phase::Inside,
            Frame::CheckpointSeries(_)
            | Frame::Record(_)
            | Frame::ShortRecord(_)
            | Frame::Close(_)
            | Frame::Drop(_)
            | Frame::Gone(_) => {}
        }
        if *phase == Phase::Waiting {
            self.stats.skipped_frames += 1;
            return Ok(());
        }
        let inside = *phase == Phase::Inside;
        partition.replay(self.shared, frame, position, inside)
    }
}

fn misplaced(reason: &str) -> StorageError {
    StorageError::corrupt("a journal frame", reason)
}

fn decode_record(payload: &[u8]) -> Result<Record, StorageError> {
    let Frame::Record(bytes) = Frame::decode(payload)? else {
        return Err(misplaced("no record in the stream of metadata"));
    };
    Record::decode(bytes).map_err(|error| misplaced(&error.to_string()))
}

impl Partition {
    fn replay(
        &mut self,
        shared: &Shared,
        frame: Frame<'_>,
        position: Position,
        inside: bool,
    ) -> Result<(), StorageError> {
        match frame {
            Frame::Record(bytes) => {
                // `journaled_bytes` counts the byte of the frame's kind, too.
                shared.journaled_bytes.fetch_add(bytes.len() as u64 + 1, Ordering::Relaxed);
                let record = SampleBatch::decode(bytes).map_err(|e| misplaced(&e.to_string()))?;
                return self.replay_samples(shared, &record, position, inside);
            }
            Frame::ShortRecord(bytes) => {
                shared.journaled_bytes.fetch_add(bytes.len() as u64 + 1, Ordering::Relaxed);
                let record = ShortRecord::decode(bytes).map_err(|e| misplaced(&e.to_string()))?;
                return self.replay_samples(shared, &self.with_ids(record), position, inside);
            }
            Frame::Close(part) => self.parts.close(part, position),
            Frame::Drop(part) => self.replay_drop(part, position),
            Frame::Gone(series) => self.replay_gone(shared, &series),
            Frame::CheckpointSeries(saved) => {
                // One broken chunk must not cost the others.
                let restored = saved.iter().map(|one| self.restore_series(shared, one, position));
                if let Some(error) = restored.filter_map(Result::err).last() {
                    return Err(misplaced(&error.to_string()));
                }
            }
            Frame::Checkpoint(_) | Frame::CheckpointEnd(_) => {}
        }
        Ok(())
    }

    /// Gives the series of a record their whole ids. A series is missing before its checkpoint
    /// declares it, and after damage; only damage can leave two with its short id.
    fn with_ids(&self, record: ShortRecord) -> SampleBatch {
        let ShortRecord { ids, mut batch } = record;
        let tenant = self.tenants_by_name.get(&batch.tenant).copied();
        // As in an append, the next slot is mostly the right one.
        let mut next = NONE;
        batch.ids.extend(ids.into_iter().map(|short| {
            let slot = tenant.and_then(|tenant| self.only_slot(tenant, short, next));
            next = slot.map_or(NONE, |slot| slot + 1);
            slot.map_or(UNKNOWN, |slot| self.id_of(slot))
        }));
        batch
    }

    fn only_slot(&self, tenant: TenantIndex, short: u32, guess: u32) -> Option<u32> {
        let is_guessed = guess < self.hot.len() && self.has_short(guess, tenant, short);
        let slot = if is_guessed { guess } else { self.find_short(tenant, short, NONE)? };
        let is_alone = self.hot.at(slot).flags & FLAG_AMBIGUOUS == 0
            || self.find_short(tenant, short, slot).is_none();
        is_alone.then_some(slot)
    }

    fn replay_samples(
        &mut self,
        shared: &Shared,
        record: &SampleBatch,
        position: Position,
        inside: bool,
    ) -> Result<(), StorageError> {
        let out = self.append(shared, record, &mut Replayed(position), i64::MIN)?.appended;
        if !inside {
            self.counters.orphans += out
                .unknown
                .iter()
                .map(|index| {
                    let histograms = record.histograms.of_series(*index as usize).len();
                    u64::from(record.counts[*index as usize]) + histograms as u64
                })
                .sum::<u64>();
        }
        Ok(())
    }

    fn replay_drop(&mut self, id: PartId, position: Position) {
        self.parts.close(id, position);
        if let Some(index) = self.parts.hide(id) {
            (0..self.hot.len()).for_each(|slot| {
                if self.hot.at(slot).is_live() {
                    self.sweep(slot);
                }
            });
            self.parts.remove(index);
        }
    }

    fn replay_gone(&mut self, shared: &Shared, series: &[(TenantName, SeriesId)]) {
        for (tenant, id) in series {
            if let Some(slot) = self.find_named(tenant, *id)
                && self.is_vacant(slot)
            {
                self.remove(shared, slot);
            }
        }
    }

    /// Restores a series of a checkpoint: adds all samples that frames before it did not bring.
    fn restore_series(
        &mut self,
        shared: &Shared,
        saved: &SavedSeries,
        position: Position,
    ) -> Result<(), ChunkError> {
        let known = self.find_named(&saved.tenant, saved.id);
        let slot =
            known.unwrap_or_else(|| self.create(shared, &saved.tenant, saved.id, &saved.labels));
        if journal::planted!("replay-forgets-index")
            && known.is_none()
            && saved.id.0.is_multiple_of(8)
        {
            let symbols = shared.symbols.read();
            let pairs: Vec<_> = self.pairs_of(slot).map(|p| (symbols.name_of(p), p)).collect();
            self.tenant_mut(self.hot.at(slot).tenant).index.remove(slot, &pairs);
        }
        let mut result = Ok(());
        let floats = saved.chunks.iter().filter(|chunk| chunk.encoding == ENCODING_XOR);
        let last_ms = floats.map(|chunk| chunk.max_ms).max();
        for chunk in &saved.chunks {
            let part = self.parts.ensure(chunk.part, chunk.part_open, i64::MIN, position);
            let restored = if chunk.encoding != ENCODING_XOR {
                self.restore_histograms(slot, part, chunk.view())
            } else if known.is_some() && !self.is_behind(slot, chunk) {
                self.merge_chunk(slot, part, chunk)
            } else if !chunk.is_tail && Some(chunk.max_ms) < last_ms {
                self.restore_older_chunk(slot, part, chunk)
            } else {
                self.restore_chunk(slot, part, chunk)
            };
            result = result.and(restored);
        }
        let tenant = self.hot.at(slot).tenant;
        let applied = std::mem::take(&mut self.scratch.applied);
        self.tenant_mut(tenant).samples += applied;
        result
    }

    /// Whether a chunk is newer than all samples of the series. So is the next piece of a series
    /// that takes several frames.
    fn is_behind(&self, slot: u32, chunk: &SavedChunk) -> bool {
        let hot = self.hot.at(slot);
        hot.side == 0 && (hot.flags & FLAG_NEW != 0 || chunk.min_ms > hot.last_ms)
    }

    /// No append continues such a chunk, so the faster decoder can check it.
    fn restore_older_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let (times, values) = &mut self.scratch.decoded;
        times.clear();
        values.clear();
        decode_chunk_into(chunk.view(), i64::MIN, i64::MAX, times, values)?;
        let samples = times.len() as u64;
        if !(1..=u64::from(CHUNK_SAMPLES_MAX)).contains(&samples) {
            return self.merge_chunk(slot, part, chunk);
        }
        self.store_closed(slot, part, chunk.view());
        self.parts.at_mut(part).samples += samples;
        self.scratch.applied += samples;
        Ok(())
    }

    fn restore_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let state = XorState::resume(&chunk.data)?;
        let fits = state.samples <= u16::from(CHUNK_SAMPLES_MAX)
            && state.bits <= u32::from(u16::MAX)
            && state.last_delta <= u64::from(u32::MAX);
        if !fits || state.samples == 0 {
            return self.merge_chunk(slot, part, chunk);
        }
        let data = self.slab.store(&chunk.data);
        self.parts.at_mut(part).samples += u64::from(state.samples);
        self.scratch.applied += u64::from(state.samples);
        let newest =
            self.hot.at(slot).flags & FLAG_NEW != 0 || state.last_ms > self.hot.at(slot).last_ms;
        if newest {
            self.close_tail(slot);
            let hot = self.hot.at_mut(slot);
            hot.flags &= !(FLAG_NEW | FLAG_FORGOTTEN | FLAG_OVERLAID);
            hot.set_xor_state(&state);
        } else if state.last_ms == self.hot.at(slot).last_ms {
            self.hot.at_mut(slot).flags |= FLAG_OVERLAID;
        }
        if newest && chunk.is_tail {
            let hot = self.hot.at_mut(slot);
            hot.tail = data;
            hot.part = part;
            self.cold.at_mut(slot).min_ms = chunk.min_ms;
            return Ok(());
        }
        let hot = self.hot.at_mut(slot);
        if hot.tail == NONE {
            hot.samples = 0;
        }
        let line = Closed {
            min_ms: chunk.min_ms,
            span_ms: chunk.max_ms.abs_diff(chunk.min_ms) as u32,
            next: NONE,
            part,
            data,
            bytes: chunk.data.len() as u32,
            samples: state.samples,
            encoding: ENCODING_XOR,
        };
        self.link_closed(slot, line);
        Ok(())
    }

    /// Adds the samples of a chunk that the series lacks.
    fn merge_chunk(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: &SavedChunk,
    ) -> Result<(), ChunkError> {
        let samples = ChunkIter::new(ENCODING_XOR, &chunk.data)?;
        let frame = AppliedFrame { position: self.parts.at(part).first_position, now_ms: i64::MIN };
        for sample in samples {
            let (t, value) = sample?;
            // A copy, or the loser of a conflict, is not stored again.
            let stored = self.stored(slot, t).map(f64::from_bits);
            if stored.is_some_and(|stored| same_value(greater_value(stored, value), stored)) {
                continue;
            }
            let hot = self.hot.at(slot);
            let newest = t > hot.last_ms || hot.flags & FLAG_NEW != 0;
            if newest && self.parts.takes(part, t) {
                self.apply(slot, t, value.to_bits(), frame);
            } else {
                self.put_aside(slot, part, t, value.to_bits());
            }
        }
        Ok(())
    }
}
