//! Replay: applying the journal's frames in order restores the head that wrote them.
//!
//! If there is a checkpoint, older frames are skipped, and each partition starts at its own
//! `Checkpoint` frame. Between that and `CheckpointEnd`, a frame may have samples of a series that
//! the checkpoint declares only later. They are then skipped: the later frame has them too.
//!
//! Partitions do not depend on each other, so their frames are collected and then applied on
//! several threads.

mod packed;
mod saved;

use std::ops::Range;
use std::sync::atomic::Ordering;

use journal::{Damage, FrameRef, Position};
use parking_lot::Mutex;
use proto::record::{Record, ShortRecord};
use proto::{SampleBatch, SeriesId, TenantName};

use super::exemplars::Exemplars;
use super::frame::{Frame, malformed};
use super::lines::FLAG_AMBIGUOUS;
use super::metadata::Metadata;
use super::options::ReplayThreads;
use super::packed_frame::PackedFrame;
use super::partition::{Partition, Shared, TenantIndex};
use super::parts::PartId;
use super::slab::NONE;
use super::stage::Replayed;
use crate::StorageError;

/// Bytes of frames that are collected for each thread before they are applied.
const BATCH_BYTES: usize = if cfg!(test) { 500 } else { 4 << 20 };
/// The same for all threads.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Stands for a series that the head does not have.
const UNKNOWN: SeriesId = SeriesId(u128::MAX);

/// Counters of a replay. Damaged frames are in the journal's report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayStats {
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

pub(super) struct Replay<'a> {
    streams: Vec<Stream>,
    shared: &'a Shared,
    threads: ReplayThreads,
    metadata: Metadata,
    exemplars: Exemplars,
    from: Position,
    /// The position that comes next unless frames are missing.
    expected: Position,
    /// Whether some were.
    has_gap: bool,
    /// Payloads of the frames that wait in the streams.
    batch: Vec<u8>,
    outcome: Outcome,
}

/// The replay of one partition.
struct Stream {
    partition: Partition,
    phase: Phase,
    /// Whether it has been [`Phase::Whole`].
    was_whole: bool,
    waiting: Vec<WaitingFrame>,
    outcome: Outcome,
}

struct WaitingFrame {
    position: Position,
    epoch: u64,
    payload: Range<usize>,
    is_after_gap: bool,
}

#[derive(Default)]
struct Outcome {
    stats: ReplayStats,
    malformed: Vec<Damage>,
}

pub(super) struct Restored {
    pub partitions: Vec<Partition>,
    /// The partitions of which no frame of the checkpoint was left. They are empty.
    pub without_checkpoint: Vec<usize>,
    pub metadata: Metadata,
    pub exemplars: Exemplars,
    pub stats: ReplayStats,
    /// Frames with a right checksum that could not be applied whole. Their place is not known.
    pub malformed: Vec<Damage>,
}

impl Outcome {
    /// Counts a frame. A malformed one counts as damaged, and the rest is replayed.
    fn count(&mut self, position: Position, bytes: usize, applied: Result<(), StorageError>) {
        let Err(error) = applied else {
            self.stats.frames += 1;
            return;
        };
        self.stats.malformed_frames += 1;
        self.malformed.push(Damage {
            segment: 0,
            offset: 0,
            bytes: bytes as u64,
            first: position,
            last: position,
            maybe_unsynced: false,
        });
        tracing::error!(%position, %error, "a journal frame cannot be replayed");
    }
}

impl<'a> Replay<'a> {
    /// `partitions` are empty; `from` is the position of the last finished checkpoint.
    pub fn new(
        partitions: Vec<Partition>,
        shared: &'a Shared,
        from: Position,
        threads: ReplayThreads,
    ) -> Replay<'a> {
        let was_whole = from == Position::ZERO;
        let streams = partitions.into_iter().map(|partition| Stream {
            partition,
            phase: if was_whole { Phase::Whole } else { Phase::Waiting },
            was_whole,
            waiting: Vec::new(),
            outcome: Outcome::default(),
        });
        Replay {
            streams: streams.collect(),
            shared,
            threads,
            metadata: Metadata::default(),
            exemplars: Exemplars::default(),
            from,
            expected: from.max(Position(1)),
            has_gap: false,
            batch: Vec::new(),
            outcome: Outcome::default(),
        }
    }

    pub fn finish(mut self) -> Restored {
        self.apply_batch();
        let Replay { streams, shared, metadata, exemplars, outcome, .. } = self;
        let Outcome { mut stats, mut malformed } = outcome;
        let mut partitions = Vec::new();
        let mut without_checkpoint = Vec::new();
        for Stream { mut partition, phase, outcome, .. } in streams {
            let orphans = partition.counters.orphans;
            partition.counters = Default::default();
            partition.counters.orphans = orphans;
            partition.count_bytes(shared);
            stats.frames += outcome.stats.frames;
            stats.skipped_frames += outcome.stats.skipped_frames;
            stats.malformed_frames += outcome.stats.malformed_frames;
            stats.orphan_samples += orphans;
            malformed.extend(outcome.malformed);
            without_checkpoint.extend((phase == Phase::Waiting).then_some(partitions.len()));
            partitions.push(partition);
        }
        malformed.sort_by_key(|damage| damage.first);
        shared.memory.set_metadata(metadata.held_bytes());
        Restored { partitions, without_checkpoint, metadata, exemplars, stats, malformed }
    }

    /// Applies a frame, or keeps it for the next batch.
    pub fn take(&mut self, position: Position, frame: FrameRef<'_>) -> Result<(), StorageError> {
        if position < self.from {
            self.outcome.stats.skipped_frames += 1;
            return Ok(());
        }
        self.has_gap |= std::mem::replace(&mut self.expected, position.next()) != position;
        let Some(stream) = self.streams.get_mut(frame.stream as usize) else {
            let applied = self.take_metadata(frame.payload);
            self.outcome.count(position, frame.payload.len(), applied);
            return Ok(());
        };
        let start = self.batch.len();
        self.batch.extend_from_slice(frame.payload);
        let payload = start..self.batch.len();
        let epoch = frame.epoch;
        stream.waiting.push(WaitingFrame { position, epoch, payload, is_after_gap: self.has_gap });
        if self.batch.len() >= BATCH_BYTES_MAX.min(BATCH_BYTES * self.threads.count) {
            self.apply_batch();
        }
        Ok(())
    }

    fn apply_batch(&mut self) {
        let Replay { streams, shared, batch, threads, .. } = self;
        let busy: Vec<_> = streams.iter_mut().filter(|it| !it.waiting.is_empty()).collect();
        let helpers = threads.count.min(busy.len()).saturating_sub(1);
        let busy = Mutex::new(busy);
        (threads.spread)(helpers, &|| apply_streams(&busy, shared, batch), &mut || {
            apply_streams(&busy, shared, batch);
        });
        batch.clear();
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
}

/// Applies the waiting frames of one stream after the other. Several threads call it at once.
fn apply_streams(busy: &Mutex<Vec<&mut Stream>>, shared: &Shared, batch: &[u8]) {
    loop {
        let Some(stream) = busy.lock().pop() else { return };
        for frame in std::mem::take(&mut stream.waiting) {
            let applied = stream.apply(shared, &frame, &batch[frame.payload.clone()]);
            stream.outcome.count(frame.position, frame.payload.len(), applied);
        }
    }
}

impl Stream {
    fn apply(
        &mut self,
        shared: &Shared,
        waiting: &WaitingFrame,
        payload: &[u8],
    ) -> Result<(), StorageError> {
        let position = waiting.position;
        let frame = Frame::decode(payload)?;
        if frame.has_blocks_revision() {
            shared.blocks_revision.fetch_max(waiting.epoch, Ordering::Relaxed);
        }
        match &frame {
            Frame::Checkpoint(closed) => {
                if self.phase == Phase::Waiting {
                    self.partition.parts.restore_closed(closed, position);
                }
                self.phase = Phase::Inside;
                return Ok(());
            }
            Frame::CheckpointEnd(closed) => {
                self.partition.parts.restore_closed(closed, position);
                self.phase = Phase::Whole;
                self.was_whole = true;
                return Ok(());
            }
            Frame::CheckpointSeries(_) | Frame::PackedSeries(_) => {
                // A later, unfinished checkpoint has news only if frames are missing.
                if self.was_whole && !waiting.is_after_gap && self.outcome.malformed.is_empty() {
                    return Ok(());
                }
                // The frame with the checkpoint's begin was damaged.
                if self.phase == Phase::Waiting {
                    self.phase = Phase::Inside;
                }
            }
            Frame::Record(_)
            | Frame::ShortRecord(_)
            | Frame::Close(_)
            | Frame::Drop(_)
            | Frame::Gone(_) => {}
        }
        if self.phase == Phase::Waiting {
            self.outcome.stats.skipped_frames += 1;
            return Ok(());
        }
        self.partition.replay(shared, frame, position, self.phase == Phase::Inside)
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
            Frame::PackedSeries(body) => {
                let frame = PackedFrame::decode(body).ok_or_else(malformed)?;
                return self.restore_packed(shared, &frame, position);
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
        let out = self.append(shared, record, &mut Replayed(position), i64::MIN)?;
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
}
