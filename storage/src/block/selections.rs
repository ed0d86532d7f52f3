//! Keeps the series that matchers have selected in blocks, for the next refresh of a dashboard.
//!
//! Blocks never change, so entries never expire. An entry covers all times and shards of its block,
//! and deletions are applied later.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::Matcher;
use proto::varint::put_uvarint;

use super::BlockStats;
use super::cache::Cache;
use super::index::Found;
use super::matched::{Indexed, Matched, Scope};
use crate::budget::ENTRY_BYTES;
use crate::head::table::spread;
use crate::{Budget, Selection, StorageError};

/// This part of the memory is for entries that are being read.
const READING_SHARE: usize = 4;
/// Of the entries that would push out others. If a full cache took all, a cycle of selectors could
/// pay for filling it again and again, and never get a hit.
const ADMITTED_ONE_IN: u64 = 8;
/// What an entry without series takes, beside its key.
const EMPTY_BYTES: usize = 512;

/// The number of an open block, and the matchers.
type Key = (u64, Arc<[u8]>);

/// A cache of selected series, shared by local blocks and those of the bucket.
pub struct SelectionCache {
    entries: Cache<Key, Matched>,
    /// A query pays only for its own part of an entry, so the cache never makes it fail.
    reading: Arc<Budget>,
    blocks: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The use of a [`SelectionCache`]. Each selector counts once for each block.
#[derive(Clone, Copy, Debug)]
pub struct SelectionCacheStats {
    /// Selections that it had.
    pub hits: u64,
    /// Selections that were read from an index.
    pub misses: u64,
    pub bytes: usize,
}

impl SelectionCache {
    /// An empty cache with this much memory.
    pub fn new(bytes_max: usize) -> Arc<SelectionCache> {
        let reading = bytes_max / READING_SHARE;
        Arc::new(SelectionCache {
            entries: Cache::new(bytes_max - reading, usize::MAX),
            reading: Arc::new(Budget::new(reading as u64)),
            blocks: AtomicU64::new(0),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        })
    }

    /// Whether to read an entry whose series and chunks take so much.
    fn admits(&self, bytes: u64) -> bool {
        // As much again is for the texts of their labels.
        let bytes = bytes.saturating_mul(2);
        let is_drawn =
            || spread(self.misses.load(Ordering::Relaxed)).is_multiple_of(ADMITTED_ONE_IN);
        bytes <= self.reading.left() && (self.entries.has_room(bytes as usize) || is_drawn())
    }

    /// Its use so far.
    pub fn stats(&self) -> SelectionCacheStats {
        let [hits, misses] = [&self.hits, &self.misses].map(|count| count.load(Ordering::Relaxed));
        SelectionCacheStats { hits, misses, bytes: self.entries.bytes() }
    }
}

/// The entries of one open block. They go when it is closed, as it may come back with another
/// tenant or other labels.
pub(super) struct BlockSelections {
    cache: Arc<SelectionCache>,
    number: u64,
    /// About what one series takes. It rises if a selection turns out to be too large.
    series_bytes: AtomicU64,
}

impl BlockSelections {
    pub(super) fn new(cache: Arc<SelectionCache>, stats: &BlockStats) -> BlockSelections {
        let number = cache.blocks.fetch_add(1, Ordering::Relaxed);
        let chunks = stats.num_chunks.div_ceil(stats.num_series.max(1));
        let series_bytes = chunks.saturating_add(1).saturating_mul(ENTRY_BYTES);
        BlockSelections { cache, number, series_bytes: series_bytes.into() }
    }

    pub(super) fn get(&self, matchers: &[Matcher]) -> Option<Arc<Matched>> {
        let entry = self.cache.entries.get(&self.key(matchers));
        let count = if entry.is_some() { &self.cache.hits } else { &self.cache.misses };
        count.fetch_add(1, Ordering::Relaxed);
        entry
    }

    /// Reads and keeps the series that were `found` for some matchers, unless they are too many.
    pub(super) async fn add(
        &self,
        matchers: &[Matcher],
        block: Indexed<'_>,
        found: &Found<'_>,
    ) -> Result<Option<Arc<Matched>>, StorageError> {
        let series = found.ids.len().max(1) as u64;
        if !self.cache.admits(self.series_bytes.load(Ordering::Relaxed).saturating_mul(series)) {
            return Ok(None);
        }
        let part = Arc::new(self.cache.reading.part());
        let budget = Some(part.clone());
        let all = Selection { start_ms: i64::MIN, end_ms: i64::MAX, budget, ..Default::default() };
        let scope = Scope { selection: &all, except: None, filter: None };
        let mut matched = match Matched::read(block, found, scope).await {
            Err(StorageError::OverBudget { .. }) => {
                self.series_bytes.fetch_max(part.peak() / series, Ordering::Relaxed);
                return Ok(None);
            }
            read => read?,
        };
        let key = self.key(matchers);
        let bytes = matched.shrink() + key.1.len() + EMPTY_BYTES;
        let matched = Arc::new(matched);
        self.cache.entries.put(key, matched.clone(), bytes);
        Ok(Some(matched))
    }

    fn key(&self, matchers: &[Matcher]) -> Key {
        let mut bytes = Vec::with_capacity(256);
        for matcher in matchers {
            bytes.push(matcher.op() as u8);
            for text in [matcher.name(), matcher.value()] {
                put_uvarint(&mut bytes, text.len() as u64);
                bytes.extend_from_slice(text.as_bytes());
            }
        }
        if journal::planted!("selections-ignore-matchers") {
            bytes.clear();
        }
        (self.number, bytes.into())
    }
}

impl Drop for BlockSelections {
    fn drop(&mut self) {
        let first_of = |number| (number, Arc::default());
        self.cache.entries.remove_range(first_of(self.number)..first_of(self.number + 1));
    }
}
