//! Checkpoints: the head journals everything that it holds again, and releases older frames.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use journal::{Journal, Position};
use proto::TenantName;
use tracing::warn;

use super::frame::{Frame, SavedChunk, SavedSeries};
use super::metadata;
use super::options::{FRAME_BYTES, LOCK_SLOTS_MAX};
use super::partition::Partition;
use super::select::Wanted;
use super::{Head, StorageError};

/// About how many bytes a series takes in a checkpoint, beside its chunks.
const SERIES_BYTES: u64 = 300;

/// Series by frame.
type Frames = Vec<Vec<SavedSeries>>;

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
    /// So a checkpoint at most doubles what is written, and a replay reads little more than the
    /// head holds.
    ///
    /// `false` if the disk lacks the room: an unfinished checkpoint releases nothing, and takes the
    /// space that appends need.
    pub fn wants_checkpoint(&self) -> bool {
        let journaled = self.shared().journaled_bytes.load(Ordering::Relaxed);
        let behind = journaled.saturating_sub(self.checkpointed_bytes.load(Ordering::Relaxed));
        if behind < self.segment_bytes {
            return false;
        }
        let bytes = self.checkpoint_bytes();
        behind >= bytes && self.has_room_for(bytes)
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
        let partitions = (0..self.partitions()).map(|number| {
            let partition = self.partition(number).lock();
            let chunks = partition.slab.live_bytes() + partition.histograms.held_bytes();
            chunks + u64::from(partition.series) * SERIES_BYTES
        });
        partitions.sum::<u64>() + self.exemplars.lock().journal_bytes()
    }

    /// Journals everything that the head holds again. Each step locks a partition for a bounded
    /// number of slots and then waits until its frames are durable, which leaves room for appends.
    /// The journal's driver must be running. Call it when [`Head::wants_checkpoint`], one at a
    /// time.
    pub async fn checkpoint(&self) -> Result<Checkpointed, StorageError> {
        let journaled_bytes = self.shared().journaled_bytes.load(Ordering::Relaxed);
        let mut first = None;
        for number in 0..self.partitions() {
            let begin = self.checkpoint_partition(number).await?;
            first.get_or_insert(begin);
        }
        self.checkpoint_exemplars().await?;
        let last = self.checkpoint_metadata().await?;
        Ok(Checkpointed { first: first.unwrap_or(last), last, journaled_bytes })
    }

    /// Lets the next replay start at a durable checkpoint, and releases older frames.
    ///
    /// # Errors
    /// `Invalid` when its last frame is not durable yet. `Io`, `Journal`: nothing is lost; retry.
    pub fn finish_checkpoint(&self, done: Checkpointed) -> Result<(), StorageError> {
        self.finish_checkpoint_by(done, Journal::release)
    }

    /// The same, but the files of older frames are removed; see [`Journal::start_afresh`].
    ///
    /// # Errors
    /// As [`Head::finish_checkpoint`].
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
        self.checkpointed_bytes.fetch_max(done.journaled_bytes, Ordering::Relaxed);
        Ok(())
    }

    async fn checkpoint_partition(&self, number: usize) -> Result<Position, StorageError> {
        let (begin, slots) = self.begin_checkpoint(number)?;
        let mut slot = 0;
        while slot < slots {
            let (staged, next) = self.checkpoint_step(number, slot, slots)?;
            self.journal().wait_durable(staged).await?;
            slot = next;
        }
        let end = self.end_checkpoint(number)?;
        self.journal().wait_durable(end).await?;
        Ok(begin)
    }

    fn begin_checkpoint(&self, number: usize) -> Result<(Position, u32), StorageError> {
        let partition = self.partition(number).lock();
        let frame = Frame::Checkpoint(partition.parts.closed_windows());
        Ok((self.stage(number, &frame)?, partition.hot.len()))
    }

    fn checkpoint_step(
        &self,
        number: usize,
        slot: u32,
        slots: u32,
    ) -> Result<(Position, u32), StorageError> {
        let partition = self.partition(number).lock();
        let (frames, next) = self.save_step(&partition, slot, slots);
        let mut staged = Position::ZERO;
        for saved in frames {
            staged = self.stage(number, &Frame::CheckpointSeries(saved))?;
        }
        Ok((staged, next))
    }

    pub(super) fn end_checkpoint(&self, number: usize) -> Result<Position, StorageError> {
        let partition = self.partition(number).lock();
        self.stage(number, &Frame::CheckpointEnd(partition.parts.closed_windows()))
    }

    /// Saves the series from `slot` on: as many as fit a frame, or a long one in several frames.
    /// Also returns the slot to continue at.
    fn save_step(&self, partition: &Partition, slot: u32, end: u32) -> (Frames, u32) {
        let last = end.min(slot + LOCK_SLOTS_MAX as u32);
        let mut frames = vec![Vec::new()];
        let mut bytes = 0;
        for at in slot..last {
            if bytes >= FRAME_BYTES {
                return (frames, at);
            }
            if partition.hot.at(at).is_live() {
                let mut pieces = split(self.save(partition, at));
                let rest = pieces.split_off(1);
                bytes += pieces.iter().map(saved_bytes).sum::<usize>();
                frames[0].append(&mut pieces);
                if !rest.is_empty() {
                    frames.extend(rest.into_iter().map(|piece| vec![piece]));
                    return (frames, at + 1);
                }
            }
        }
        frames.retain(|frame| !frame.is_empty());
        (frames, last)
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

/// About how many bytes a series takes in a frame.
fn saved_bytes(series: &SavedSeries) -> usize {
    let chunks: usize = series.chunks.iter().map(chunk_bytes).sum();
    chunks + series.labels.as_bytes().len() + 40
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
    /// The chunks of a series, oldest first, except those of dropped parts.
    fn saved_chunks(&self, slot: u32) -> Vec<SavedChunk> {
        let mut chunks = Vec::new();
        let wanted = Wanted::Time {
            start_ms: i64::MIN,
            end_ms: i64::MAX,
            labels_only: false,
            latest_only: false,
        };
        self.visit_chunks(slot, wanted, &mut |chunk| {
            if journal::planted!("checkpoint-without-open-chunks") && chunk.is_tail {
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
