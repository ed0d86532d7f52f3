//! The memory of a head, counted whenever it changes.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Head;

/// From here on parts should be cut early, in percent of the limit.
pub const CUT_PERCENT: u64 = 80;
/// From here on tenants with an equal share of the head, or more, get no new series.
pub(crate) const TIGHT_PERCENT: u64 = 90;
/// From here on nobody gets new series.
pub(crate) const CLOSED_PERCENT: u64 = 95;

/// Bytes that all parts of a head hold. Free room in arrays counts, too.
#[derive(Debug, Default)]
pub struct Memory {
    /// Limit of their sum (`--head.bytes-max`).
    pub bytes_max: u64,
    partitions: AtomicU64,
    symbols: AtomicU64,
    metadata: AtomicU64,
    exemplars: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// Bytes that it holds, with room for the next samples of each series.
    pub bytes: u64,
    /// The limit (`--head.bytes-max`).
    pub bytes_max: u64,
}

impl MemoryUse {
    /// The used share of the limit.
    pub fn percent(self) -> u64 {
        self.bytes.saturating_mul(100) / self.bytes_max.max(1)
    }

    /// Whether tenants with an equal share get no new series.
    pub fn is_tight(self) -> bool {
        self.percent() >= TIGHT_PERCENT
    }

    /// Whether nobody gets new series.
    pub fn is_closed(self) -> bool {
        self.percent() >= CLOSED_PERCENT
    }

    /// Whether all new samples are refused.
    pub fn is_full(self) -> bool {
        self.bytes >= self.bytes_max
    }
}

impl Memory {
    pub fn new(bytes_max: u64) -> Memory {
        Memory { bytes_max, ..Memory::default() }
    }

    pub(crate) fn in_use(&self) -> MemoryUse {
        let parts = [&self.partitions, &self.symbols, &self.metadata, &self.exemplars];
        let bytes = parts.iter().map(|part| part.load(Ordering::Relaxed)).sum();
        MemoryUse { bytes, bytes_max: self.bytes_max }
    }

    /// Replaces what a partition held before by what it holds now.
    pub(crate) fn change_partition(&self, before: u64, now: u64) {
        // The sum wraps around twice if the partition has shrunk.
        self.partitions.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    pub(crate) fn set_symbols(&self, bytes: u64) {
        self.symbols.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_metadata(&self, bytes: u64) {
        self.metadata.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_exemplars(&self, bytes: u64) {
        self.exemplars.store(bytes, Ordering::Relaxed);
    }
}

impl Head {
    pub fn memory(&self) -> MemoryUse {
        self.shared().memory.in_use()
    }
}
