//! The head: series and samples in memory, journaled before they are acknowledged.
//!
//! A head has a fixed number of *partitions*, each a set of series behind one lock. The low bits of
//! a series' id choose its partition. All partitions share one journal. Samples belong to *parts*
//! of *windows* ([`parts`]), which are closed, written as blocks and dropped.
//!
//! # What holds
//! - Only frames that the journal took are applied, in the order in which they were staged. So a
//!   replay makes the same series, samples and parts.
//! - When [`journal::Journal::wait_durable`] returns for [`Appended::position`], the samples of the
//!   batch are durable, and so are the earlier copies that they duplicate.
//! - After its chunks are [merged](crate::chunk::merge_chunks), a series has at most one value for
//!   a timestamp.
//! - Locks are taken in the order partition, symbols; never two partitions at once. A lock is held
//!   for one batch, one selection of candidates or [`options::LOCK_SLOTS_MAX`] slots.
//!
//! Closed chunks are [spilled](spill) to disk. Each leaves a line of 36 bytes in memory.

mod append;
mod checkpoint;
mod chunk_files;
mod chunks;
mod cut;
mod deleted_series;
mod exemplars;
mod frame;
mod histograms;
mod index;
mod label_queries;
mod lines;
mod memory;
mod metadata;
mod metric_limits;
mod newest;
pub mod options;
mod owner;
mod packed_frame;
mod partition;
mod parts;
mod postings;
mod replay;
mod scan;
mod select;
mod series_walk;
mod shards;
mod short_ids;
mod slab;
mod spill;
mod stage;
mod state_file;
mod stats;
mod symbols;
pub(crate) mod table;
mod tenants;
mod tested;
mod windows;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use journal::files::Files;
use journal::{Journal, Position, Recovery};
use parking_lot::Mutex;
use proto::SampleBatch;

use crate::StorageError;
use crate::changes::ChangeLog;
use chunk_files::{ChunkFiles, Extent};
use exemplars::Exemplars;
use memory::Memory;
use metadata::Metadata;
use partition::{Partition, Shared};
use replay::{Replay, Restored};
use stage::JournalStage;
use state_file::HeadState;

pub use append::Appended;
pub use checkpoint::Checkpointed;
pub use cut::PartSeries;
pub use deleted_series::DeletedInHead;
pub use exemplars::{ENCODING_EXEMPLARS, exemplars_in};
pub use memory::{CUT_PERCENT, MemoryUse};
pub use metadata::MetadataAppended;
pub use metric_limits::{LimitedMetric, MetricLimit, MetricLimits, MetricRefusal};
pub use options::{
    HeadOptions, PARTITIONS_MAX, ReplayProgress, ReplayThreads, SEGMENT_BYTES_MIN,
    SERIES_CLOSED_CHUNKS_MAX,
};
pub use owner::HeadOwner;
pub use parts::PartId;
pub use replay::ReplayStats;
pub use scan::{ScanPosition, ScannedSeries};
pub use short_ids::ShortId;
pub use stats::{HeadStats, PartitionStats, TenantStats};
pub use tenants::Quota;
pub use tested::TestedPairs;
pub use windows::PartInfo;

const JOURNAL_DIRECTORY: &str = "journal";

/// A partition, and the buffer in which its frames are encoded.
#[derive(Debug)]
struct GuardedPartition {
    partition: Mutex<Partition>,
    payload: Mutex<Vec<u8>>,
}

/// Journaled series and samples in memory.
#[derive(Debug)]
pub struct Head {
    partitions: Vec<GuardedPartition>,
    shared: Shared,
    journal: Arc<Journal>,
    chunk_files: ChunkFiles,
    /// Held during a spill. Locked before a partition, never after one.
    spilling: Mutex<()>,
    /// Held during a checkpoint: a replay would take the end of one for that of another.
    checkpointing: tokio::sync::Mutex<()>,
    metadata: Mutex<Metadata>,
    exemplars: Mutex<Exemplars>,
    files: Arc<dyn Files>,
    dir: PathBuf,
    state: Arc<Mutex<HeadState>>,
    /// Whether this process has written [`HeadState::is_packed`].
    is_marked_packed: AtomicBool,
    recovery: Recovery,
    replay_stats: ReplayStats,
    window_ms: i64,
    segment_bytes: u64,
    /// [`Shared::journaled_bytes`] when the last finished checkpoint began.
    checkpointed_bytes: AtomicU64,
    /// [`Shared::created_series`] when the last checkpoint began, until it is finished.
    checkpointing_series: AtomicU64,
}

impl Head {
    /// Whether there is a head in `dir`.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn exists(files: &dyn Files, dir: &Path) -> std::io::Result<bool> {
        HeadState::exists(files, dir)
    }

    /// Opens the head in `dir`: replays its journal, which restores everything that was durable.
    /// Another thread can read `progress` meanwhile.
    ///
    /// # Errors
    /// `Invalid`: fix the options. `Journal`, `Io`, `Corrupt`: the directory cannot be used.
    pub fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        options: HeadOptions,
        progress: ReplayProgress,
    ) -> Result<Head, StorageError> {
        Head::open_on(files, dir, options, progress, ReplayThreads::new(1, |_, _, lead| lead()))
    }

    /// Like [`Head::open`], on several threads.
    pub fn open_on(
        files: Arc<dyn Files>,
        dir: &Path,
        options: HeadOptions,
        progress: ReplayProgress,
        threads: ReplayThreads,
    ) -> Result<Head, StorageError> {
        options.check()?;
        let mut state = HeadState::open(&*files, dir, &options)?;
        let shared = Shared {
            memory: Memory::new(options.bytes_max),
            now_ms: AtomicI64::new(i64::MIN),
            started_ms: AtomicI64::new(i64::MAX),
            ..Shared::default()
        };
        let partitions = (0..state.partitions).map(|_| Partition::new(state.window_ms)).collect();
        let mut replay = Replay::new(partitions, &shared, state.checkpoint, threads);
        let position_floor = state.position_floor;
        let segment_bytes = options.journal.segment_bytes;
        let needed_from = state.checkpoint.max(Position(1));
        let journal_options =
            journal::Options { progress, needed_from, position_floor, ..options.journal };
        let (journal, mut recovery) = Journal::open(
            files.clone(),
            &dir.join(JOURNAL_DIRECTORY),
            journal_options,
            &mut |position, frame| replay.take(position, frame),
        )?;
        let Restored {
            mut partitions,
            without_checkpoint,
            metadata,
            exemplars,
            stats: replay_stats,
            malformed,
        } = replay.finish();
        let chunk_files = open_chunk_files(files.clone(), dir, &mut partitions)?;
        recovery.damaged.extend(malformed);
        // Without the lost frames a part may get its number a second time, and a cut would take
        // the old block for that of the new samples.
        if recovery.damaged.iter().any(|damage| !damage.maybe_unsynced) {
            state.incarnation = state.incarnation.wrapping_add(1);
            state.write(&*files, dir)?;
        }
        let window_ms = state.window_ms;
        let state = Arc::new(Mutex::new(state));
        journal.witness(state_file::floor_recorder(state.clone(), files.clone(), dir.to_owned()));
        let head = Head {
            partitions: partitions.into_iter().map(GuardedPartition::new).collect(),
            shared,
            journal: Arc::new(journal),
            chunk_files,
            spilling: Mutex::default(),
            checkpointing: tokio::sync::Mutex::default(),
            metadata: Mutex::new(metadata),
            exemplars: Mutex::new(exemplars),
            files,
            dir: dir.to_owned(),
            state,
            is_marked_packed: AtomicBool::new(false),
            recovery,
            replay_stats,
            window_ms,
            segment_bytes,
            checkpointed_bytes: AtomicU64::new(0),
            checkpointing_series: AtomicU64::new(0),
        };
        // Else the next replay would wait for the lost checkpoint, and skip all new frames.
        for number in without_checkpoint {
            head.end_checkpoint(number)?;
        }
        Ok(head)
    }

    /// Number of partitions; [`proto::SeriesId::partition`] maps a series to one of them.
    pub fn partitions(&self) -> usize {
        self.partitions.len()
    }

    pub fn window_ms(&self) -> i64 {
        self.window_ms
    }

    /// Random number that was drawn when the data directory was created. Damage changes it.
    pub fn incarnation(&self) -> u64 {
        self.state.lock().incarnation
    }

    /// Keeps later cuts from mistaking any present block for their own. Durable on return.
    pub(crate) fn next_incarnation(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.incarnation = state.incarnation.wrapping_add(1);
        state.write(&*self.files, &self.dir)
    }

    /// The head's journal. Its driver commits frames, and callers wait until they are durable.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Which samples have come or gone.
    pub fn changes(&self) -> &ChangeLog {
        &self.shared.changes
    }

    pub fn disk_free_bytes(&self) -> Option<u64> {
        self.files.free_bytes(&self.dir)
    }

    /// What the replay found on the disk, damage included.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    pub fn replay_stats(&self) -> ReplayStats {
        self.replay_stats
    }

    /// Appends a batch whose series all belong to `partition` (see [`Head::scatter`]). Samples may
    /// have any order and age. Do not acknowledge the batch before the returned position is
    /// durable.
    ///
    /// # Errors
    /// `Journal`: refused frames were not applied; send the batch again. `Invalid`: a series
    /// belongs to another partition, or the columns have different lengths; nothing was applied.
    pub fn append(&self, partition: usize, batch: &SampleBatch) -> Result<Appended, StorageError> {
        self.check_batch(partition, batch)?;
        let guarded = &self.partitions[partition];
        let mut payload = guarded.payload.lock();
        let mut stage = JournalStage {
            journal: &self.journal,
            stream: partition as u32,
            payload: &mut payload,
            journaled_bytes: &self.shared.journaled_bytes,
        };
        let now_ms = self.shared.now_ms.load(Ordering::Relaxed);
        let mut partition = guarded.partition.lock();
        self.check_tenant(&batch.tenant)?;
        partition.append(&self.shared, batch, &mut stage, now_ms)
    }

    fn check_batch(&self, partition: usize, batch: &SampleBatch) -> Result<(), StorageError> {
        let count = self.partitions();
        let samples: usize = batch.counts.iter().map(|count| *count as usize).sum();
        let columns = batch.ids.len() == batch.counts.len()
            && samples == batch.timestamps.len()
            && samples == batch.values.len()
            && (batch.histograms.len().checked_sub(1))
                .is_none_or(|last| batch.histograms.series(last) < batch.ids.len());
        if !columns || partition >= count {
            return Err(StorageError::Invalid("the columns of a batch do not fit".into()));
        }
        if batch.ids.iter().any(|id| id.partition(count) != partition) {
            let text = format!("a batch for partition {partition} has series of another one");
            return Err(StorageError::Invalid(text));
        }
        Ok(())
    }

    /// Splits a batch by partition. Returns for each one its number, its batch, and the indexes
    /// that the batch's series had in the original.
    pub fn scatter(&self, batch: &SampleBatch) -> Vec<(usize, SampleBatch, Vec<u32>)> {
        let count = self.partitions();
        // Ids spread evenly, so few pieces have to grow.
        let expected = batch.series() * 5 / (4 * count);
        let empty_piece = |number| {
            let mut piece = SampleBatch::new(batch.tenant.clone(), batch.epoch);
            piece.beyond_quota = batch.beyond_quota;
            piece.reserve(expected);
            piece.histograms.reserve_like(&batch.histograms, expected);
            (number, piece, Vec::with_capacity(expected))
        };
        let mut pieces: Vec<_> = (0..count).map(empty_piece).collect();
        let is_usual = batch.labels.is_empty() && batch.histograms.is_empty();
        if is_usual && batch.counts.iter().fold(true, |all, count| all & (*count == 1)) {
            scatter_single_floats(batch, &mut pieces);
        } else {
            scatter_any(batch, &mut pieces);
        }
        pieces.retain(|(_, piece, _)| !piece.ids.is_empty());
        pieces
    }

    fn partition(&self, number: usize) -> &Mutex<Partition> {
        &self.partitions[number].partition
    }

    fn shared(&self) -> &Shared {
        &self.shared
    }

    fn metadata_store(&self) -> &Mutex<Metadata> {
        &self.metadata
    }

    /// Stream of the frames of metadata and exemplars: one above that of the last partition.
    fn metadata_stream(&self) -> u32 {
        self.partitions.len() as u32
    }
}

/// Gives the replayed parts the files that their chunks are in.
fn open_chunk_files(
    files: Arc<dyn Files>,
    dir: &Path,
    partitions: &mut [Partition],
) -> Result<ChunkFiles, StorageError> {
    let mut extents = BTreeMap::new();
    let parts = partitions.iter().flat_map(|partition| partition.parts.iter());
    for part in parts.filter(|part| part.replayed.end > 0) {
        extents.entry(part.id).or_insert(Extent::EMPTY).add(part.replayed);
    }
    let opened = ChunkFiles::open(files, dir, &extents);
    let opened = opened.map_err(StorageError::failed("opening the chunks of", dir.display()))?;
    let parts = partitions.iter_mut().flat_map(|partition| partition.parts.iter_mut());
    parts.for_each(|part| part.file = opened.get(part.id));
    Ok(opened)
}

/// Number of a partition, its batch, and the indexes of its series in the whole one.
type Piece = (usize, SampleBatch, Vec<u32>);

fn scatter_any(batch: &SampleBatch, pieces: &mut [Piece]) {
    let mut labels = batch.labels.iter().peekable();
    for (index, id, timestamps, values) in batch.iter() {
        let (_, piece, origins) = &mut pieces[id.partition(pieces.len())];
        while labels.next_if(|(at, _)| (*at as usize) < index).is_some() {}
        if let Some((_, set)) = labels.next_if(|(at, _)| *at as usize == index) {
            piece.labels.push((piece.ids.len() as u32, set.clone()));
        }
        origins.push(index as u32);
        let histograms = batch.histograms.of_series(index);
        piece.histograms.extend(piece.ids.len(), &batch.histograms, histograms);
        piece.push_columns(id, timestamps, values);
    }
}

/// For a batch with one float for each series and nothing else, as nearly all are.
fn scatter_single_floats(batch: &SampleBatch, pieces: &mut [Piece]) {
    for (index, id) in (0..).zip(&batch.ids) {
        pieces[id.partition(pieces.len())].2.push(index);
    }
    for (_, piece, origins) in pieces {
        piece.ids.extend(origins.iter().map(|at| batch.ids[*at as usize]));
        piece.timestamps.extend(origins.iter().map(|at| batch.timestamps[*at as usize]));
        piece.values.extend(origins.iter().map(|at| batch.values[*at as usize]));
        piece.counts.resize(origins.len(), 1);
    }
}

impl GuardedPartition {
    fn new(partition: Partition) -> GuardedPartition {
        GuardedPartition { partition: Mutex::new(partition), payload: Mutex::default() }
    }
}

#[cfg(test)]
mod tests;
