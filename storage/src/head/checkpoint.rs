//! Checkpoints: the head journals everything that it holds in memory again, and releases older
//! frames. Of a spilled chunk it journals only the place.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use journal::{Journal, Position};
use proto::{Epoch, TenantName};
use tracing::warn;

use super::frame::{Frame, SavedChunk, SavedSeries};
use super::metadata;
use super::options::{FRAME_BYTES, LOCK_SLOTS_MAX};
use super::packed_frame::FrameWriter;
use super::partition::Partition;
use super::select::ALL_CHUNKS;
use super::{Head, StorageError};

/// About how many bytes a series takes in a checkpoint, beside its chunks.
const PACKED_SERIES_BYTES: u64 = 30;
/// About how many bytes a closed chunk takes there, beside its data.
const PACKED_CHUNK_BYTES: u64 = 16;
/// A new series compresses well, but takes as long to replay as so many bytes of samples.
const CREATED_SERIES_BYTES: u64 = 150;
/// A checkpoint waits for the journal when it has staged so much, which leaves room for appends.
const STAGED_BYTES_MAX: usize = 1 << 20;

type Frames = Vec<Vec<u8>>;

/// A checkpoint whose frames are durable. Pass it to [`Head::finish_checkpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpointed {
    /// Its first frame. Older ones are not needed any more.
    pub first: Position,
    /// Its last frame.
    pub last: Position,
    /// Bytes of samples that the journal had before it.
    pub journaled_bytes: u64,
}

impl Head {
    /// Whether a checkpoint is worth its writes: the samples journaled since the last one take at
    /// least as many bytes as a new one, and at least a segment, since whole segments are released.
    /// So checkpoints about double what is written, and a replay reads little more than the head
    /// holds. New series count extra, because they are slow to replay.
    ///
    /// `false` if the disk lacks the room: an unfinished checkpoint releases nothing, and takes the
    /// space that appends need.
    pub fn wants_checkpoint(&self) -> bool {
        self.is_behind(1)
    }

    /// Whether a checkpoint before a stop saves more time at the next start than it takes.
    pub fn wants_last_checkpoint(&self) -> bool {
        self.is_behind(4)
    }

    /// Whether so many times the samples since the last checkpoint would be worth another one.
    fn is_behind(&self, factor: u64) -> bool {
        let journaled = self.shared().journaled_bytes.load(Ordering::Relaxed);
        let behind = journaled.saturating_sub(self.checkpointed_bytes.load(Ordering::Relaxed))
            + self.shared().created_series.load(Ordering::Relaxed) * CREATED_SERIES_BYTES;
        if factor * behind < self.segment_bytes {
            return false;
        }
        let bytes = self.checkpoint_bytes();
        factor * behind >= bytes && self.has_room_for(bytes)
    }

    fn has_room_for(&self, bytes: u64) -> bool {
        let Some(room) = self.journal().room_bytes() else { return true };
        if room < bytes {
            warn!(room, bytes, "no space for a checkpoint: the journal keeps growing");
        }
        room >= bytes
    }

    /// About how many bytes a checkpoint would write.
    fn checkpoint_bytes(&self) -> u64 {
        let mut series = 0;
        let mut closed = 0;
        let mut bytes = self.exemplars.lock().journal_bytes();
        for number in 0..self.partitions() {
            let partition = self.partition(number).lock();
            bytes += partition.slab.live_bytes() + partition.histograms.held_bytes();
            series += u64::from(partition.series);
            closed += partition.closed_chunks;
        }
        let symbols = self.shared().symbols.read().held_bytes();
        bytes + symbols + series * PACKED_SERIES_BYTES + closed * PACKED_CHUNK_BYTES
    }

    /// Journals everything that the head holds again. Each step locks a partition for a bounded
    /// number of slots. The journal's driver must be running. Call it when
    /// [`Head::wants_checkpoint`], after [`Head::spill`].
    pub async fn checkpoint(&self) -> Result<Checkpointed, StorageError> {
        let _checkpointing = self.checkpointing.lock().await;
        let journaled_bytes = self.shared().journaled_bytes.load(Ordering::Relaxed);
        let created = self.shared().created_series.load(Ordering::Relaxed);
        self.checkpointing_series.store(created, Ordering::Relaxed);
        let first = self.checkpoint_partitions().await?;
        self.checkpoint_exemplars().await?;
        let last = self.checkpoint_metadata().await?;
        Ok(Checkpointed { first, last, journaled_bytes })
    }

    /// Lets the next replay start at a durable checkpoint, and releases older frames.
    ///
    /// # Errors
    /// `Invalid` when its last frame is not durable yet. `Io`, `Journal`: nothing is lost; retry.
    pub fn finish_checkpoint(&self, done: Checkpointed) -> Result<(), StorageError> {
        self.finish_checkpoint_by(done, Journal::release)
    }

    /// The same, but the files of older frames are removed; see [`Journal::start_afresh`].
    pub fn finish_checkpoint_erasing(&self, done: Checkpointed) -> Result<(), StorageError> {
        self.finish_checkpoint_by(done, Journal::erase)
    }

    fn finish_checkpoint_by(
        &self,
        done: Checkpointed,
        release: fn(&Journal, Position) -> journal::Result<usize>,
    ) -> Result<(), StorageError> {
        if self.journal().durable() < done.last {
            return Err(StorageError::Invalid("the checkpoint is not durable yet".into()));
        }
        let mut state = self.state.lock();
        let mut next = *state;
        next.checkpoint = next.checkpoint.max(done.first);
        next.position_floor = next.position_floor.max(done.last);
        next.write(&*self.files, &self.dir)?;
        *state = next;
        release(self.journal(), next.checkpoint)?;
        drop(state);
        self.checkpointed_bytes.fetch_max(done.journaled_bytes, Ordering::Relaxed);
        let created = self.checkpointing_series.swap(0, Ordering::Relaxed);
        self.shared().created_series.fetch_sub(created, Ordering::Relaxed);
        self.chunk_files.remove_retired(self.journal().durable())
    }

    /// Returns the first position. The partitions take turns, so that a replay can restore them
    /// side by side.
    async fn checkpoint_partitions(&self) -> Result<Position, StorageError> {
        let mut first = Position(u64::MAX);
        let mut left = Vec::new();
        for number in 0..self.partitions() {
            let (begin, slots) = self.begin_checkpoint(number)?;
            first = first.min(begin);
            left.push(0..slots);
        }
        while left.iter().any(|slots| !slots.is_empty()) {
            let mut staged = 0;
            for (number, slots) in left.iter_mut().enumerate() {
                staged += self.checkpoint_step(number, slots)?;
                if staged >= STAGED_BYTES_MAX || number + 1 == self.partitions() {
                    self.journal().wait_durable(self.journal().last_staged()).await?;
                    staged = 0;
                }
            }
        }
        (0..self.partitions()).try_for_each(|number| self.end_checkpoint(number).map(drop))?;
        Ok(first)
    }

    fn begin_checkpoint(&self, number: usize) -> Result<(Position, u32), StorageError> {
        let partition = self.partition(number).lock();
        let frame = Frame::Checkpoint(partition.parts.closed_windows());
        Ok((self.stage(number, &frame)?, partition.hot.len()))
    }

    /// Stages the first series of `slots` and removes them from it. Returns the bytes.
    fn checkpoint_step(
        &self,
        number: usize,
        slots: &mut Range<u32>,
    ) -> Result<usize, StorageError> {
        let partition = self.partition(number).lock();
        let mut step = slots.start..slots.end.min(slots.start + LOCK_SLOTS_MAX as u32);
        self.mark_packed()?;
        let frames = self.pack_step(&partition, &mut step);
        slots.start = step.start;
        for payload in &frames {
            self.journal().stage(number as u32, Epoch::default().0, payload)?;
        }
        Ok(frames.iter().map(Vec::len).sum())
    }

    /// Records that the journal has packed frames, in version 2 of the state. Only the first call
    /// writes.
    fn mark_packed(&self) -> Result<(), StorageError> {
        if !self.is_marked_packed.load(Ordering::Relaxed) {
            let mut state = self.state.lock();
            state.is_packed = true;
            state.write(&*self.files, &self.dir)?;
            self.is_marked_packed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn end_checkpoint(&self, number: usize) -> Result<Position, StorageError> {
        let partition = self.partition(number).lock();
        self.stage(number, &Frame::CheckpointEnd(partition.parts.closed_windows()))
    }

    /// Takes as many series from `slots` as fit a frame. The chunks of a very long one follow in
    /// frames of their own.
    fn pack_step(&self, partition: &Partition, slots: &mut Range<u32>) -> Frames {
        let mut writer = FrameWriter::default();
        let mut long = None;
        let symbols = self.shared().symbols.read();
        for slot in slots.filter(|slot| partition.hot.at(*slot).is_live()) {
            long = (!writer.add(partition, slot, &symbols, FRAME_BYTES)).then_some(slot);
            if long.is_some() || writer.bytes() >= FRAME_BYTES {
                break;
            }
        }
        drop(symbols);
        let pieces = long.into_iter().flat_map(|slot| split(self.save(partition, slot)));
        writer.finish().into_iter().chain(pieces.map(|piece| encoded(vec![piece]))).collect()
    }

    fn save(&self, partition: &Partition, slot: u32) -> SavedSeries {
        let symbols = self.shared().symbols.read();
        SavedSeries {
            tenant: partition.tenant(partition.hot.at(slot).tenant).name.clone(),
            id: partition.id_of(slot),
            labels: partition.labels_of(slot, &symbols),
            chunks: partition.saved_chunks(slot),
        }
    }

    /// Journals the metadata of all tenants. Returns the checkpoint's last position.
    async fn checkpoint_metadata(&self) -> Result<Position, StorageError> {
        let tenants = self.metadata_store().lock().tenants();
        for tenant in tenants {
            let mut after = None;
            while let Some((staged, last)) = self.stage_metadata_of(&tenant, after.as_deref())? {
                self.journal().wait_durable(staged).await?;
                after = Some(last);
            }
        }
        let last = self.journal().last_staged();
        self.journal().wait_durable(last).await?;
        Ok(last)
    }

    /// Stages a frame of a tenant's metadata, beginning behind the family `after`. Returns its
    /// position and last family.
    fn stage_metadata_of(
        &self,
        tenant: &TenantName,
        after: Option<&str>,
    ) -> Result<Option<(Position, String)>, StorageError> {
        let store = self.metadata_store().lock();
        let Some(batch) = store.batch_after(tenant, after) else { return Ok(None) };
        let Some(last) = batch.entries.last().map(|entry| entry.family.clone()) else {
            return Ok(None);
        };
        let payload = metadata::encode(&batch);
        let staged = self.journal().stage(self.metadata_stream(), batch.epoch.0, &payload)?;
        Ok(Some((staged, last)))
    }
}

fn encoded(series: Vec<SavedSeries>) -> Vec<u8> {
    let mut payload = Vec::new();
    Frame::CheckpointSeries(series).encode(&mut payload);
    payload
}

fn chunk_bytes(chunk: &SavedChunk) -> usize {
    chunk.data.len() + 40
}

/// Splits a series with many chunks into pieces that fit a frame. A replay joins them again.
fn split(series: SavedSeries) -> Vec<SavedSeries> {
    let SavedSeries { tenant, id, labels, chunks } = series;
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut bytes = 0;
    for chunk in chunks {
        if bytes >= FRAME_BYTES {
            groups.push(std::mem::take(&mut group));
            bytes = 0;
        }
        bytes += chunk_bytes(&chunk);
        group.push(chunk);
    }
    groups.push(group);
    groups
        .into_iter()
        .map(|chunks| SavedSeries { tenant: tenant.clone(), id, labels: labels.clone(), chunks })
        .collect()
}

impl Partition {
    /// The chunks of a series that are in memory, oldest first, except those of dropped parts.
    fn saved_chunks(&self, slot: u32) -> Vec<SavedChunk> {
        let mut chunks = Vec::new();
        self.visit_chunks(slot, ALL_CHUNKS, &mut |chunk| {
            if journal::planted!("checkpoint-without-open-chunks") && chunk.is_tail {
                return;
            }
            if chunk.spilled().is_some() {
                return;
            }
            let part = self.parts.at(chunk.part);
            chunks.push(SavedChunk {
                part: part.id,
                part_open: part.open,
                is_tail: chunk.is_tail,
                min_ms: chunk.view.min_ms,
                max_ms: chunk.view.max_ms,
                encoding: chunk.view.encoding,
                data: Bytes::copy_from_slice(chunk.view.data),
            });
        });
        chunks.sort_by_key(|chunk| (chunk.is_tail, chunk.min_ms));
        chunks
    }
}
