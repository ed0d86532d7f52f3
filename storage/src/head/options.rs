//! Settings and limits of the head.

use std::sync::Arc;

use journal::Progress;

use crate::StorageError;

/// Maximum number of partitions.
pub const PARTITIONS_MAX: usize = 256;
pub(crate) const WINDOW_MS_MIN: i64 = 1_000;
/// Longest window; offsets within one fit 32 bits.
pub(crate) const WINDOW_MS_MAX: i64 = 31 * 24 * 3_600_000;
pub(crate) const CHUNK_SAMPLES_MAX: u8 = 120;
/// Samples in a journal frame. Larger batches make several frames.
pub(crate) const FRAME_SAMPLES_MAX: usize = 16_384;
/// Bytes of labels of new series in a journal frame. Larger batches make several frames; a series
/// with longer labels is refused.
pub(crate) const FRAME_LABEL_BYTES_MAX: usize = 1 << 20;
/// Smallest journal segment in which every frame fits: a frame that is nearly full may still take
/// the samples and labels of another series.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// Side samples of a partition (out of order, and not in a chunk). When there are more, all of them
/// are encoded as chunks.
pub(crate) const SIDE_SAMPLES_MAX: usize = 65_536;
/// Slots for which a read, a sweep or a checkpoint locks a partition at a time. Few in unit tests,
/// so that small heads take several steps, too.
pub(crate) const LOCK_SLOTS_MAX: usize = if cfg!(test) { 2 } else { 1_024 };
/// Closed chunks of a series. While it has so many, its new samples are refused, until parts are
/// cut and dropped. The samples of one frame may exceed the limit.
pub const SERIES_CLOSED_CHUNKS_MAX: u16 = 4_096;
/// How long a series stays after its last sample although all its samples are in blocks.
pub(crate) const SERIES_KEPT_MS: i64 = 600_000;
/// Payload bytes after which a frame of a checkpoint or of metadata ends. A longer item makes a
/// frame of its own.
pub(crate) const FRAME_BYTES: usize = 256 << 10;
/// Tenants with metadata. Entries over this limit, and over the following ones, are not stored.
pub(crate) const METADATA_TENANTS_MAX: usize = 10_000;
/// Metric families with metadata per tenant.
pub(crate) const METADATA_FAMILIES_MAX: usize = 20_000;
/// Bytes of metadata per tenant.
pub(crate) const METADATA_BYTES_MAX: usize = 8 << 20;
/// Bytes of a metric family's name.
pub(crate) const METADATA_FAMILY_BYTES_MAX: usize = 1 << 10;
/// Bytes of a help text.
pub(crate) const METADATA_HELP_BYTES_MAX: usize = 4 << 10;
pub(crate) const METADATA_UNIT_BYTES_MAX: usize = 256;

#[derive(Clone, Debug)]
pub struct HeadOptions {
    /// Number of partitions of a new data directory, a power of two up to [`PARTITIONS_MAX`]. An
    /// existing directory keeps its number. Default: the cores, rounded up to a power of two,
    /// from 8 to 16. Each partition costs every query, and each tenant's memory.
    pub partitions: usize,
    /// Length of a window (`--tsdb.min-block-duration`). It cannot change for a data directory.
    pub window_ms: i64,
    /// Most bytes of memory (`--head.bytes-max`). When 90 % are in use, new series are refused;
    /// when all are, all new samples.
    pub bytes_max: u64,
    /// Random number for a new data directory. Blocks carry it: the parts of another directory may
    /// have the same windows and numbers.
    pub incarnation: u64,
    /// Settings of the journal. The head sets `needed_from`, `position_floor` and `progress`.
    pub journal: journal::Options,
}

impl Default for HeadOptions {
    fn default() -> HeadOptions {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        HeadOptions {
            partitions: cores.next_power_of_two().clamp(8, 16),
            window_ms: 2 * 3_600_000,
            bytes_max: 4 << 30,
            incarnation: 0,
            journal: journal::Options::default(),
        }
    }
}

impl HeadOptions {
    pub(super) fn check(&self) -> Result<(), StorageError> {
        if !self.partitions.is_power_of_two() || self.partitions > PARTITIONS_MAX {
            return Err(StorageError::Invalid(format!(
                "{} head partitions; a power of two up to {PARTITIONS_MAX} is needed",
                self.partitions
            )));
        }
        if !(WINDOW_MS_MIN..=WINDOW_MS_MAX).contains(&self.window_ms) {
            return Err(StorageError::Invalid(format!(
                "the window is {} ms; {WINDOW_MS_MIN} to {WINDOW_MS_MAX} are allowed \
                 (--tsdb.min-block-duration)",
                self.window_ms
            )));
        }
        Ok(())
    }
}

/// Progress of the replay, readable while [`super::Head::open`] runs.
pub type ReplayProgress = Arc<Progress>;

/// Runs `lead` on this thread and `help` on at most `helpers` others, and returns when all have
/// ended.
pub type Spread = fn(helpers: usize, help: &(dyn Fn() + Sync), lead: &mut dyn FnMut());

#[derive(Clone, Copy, Debug)]
pub struct ReplayThreads {
    pub(super) count: usize,
    pub(super) spread: Spread,
}

impl ReplayThreads {
    /// So many threads, including that of the caller.
    pub fn new(count: usize, spread: Spread) -> ReplayThreads {
        ReplayThreads { count: count.max(1), spread }
    }
}
