//! What sources pack their series with.

use bytes::Bytes;
use hashbrown::HashTable;
use proto::SeriesId;

use super::{Entry, PackedChunk};
#[cfg(doc)]
use super::{PackedGroup, PackedPairs};
use crate::head::table::spread;
use crate::series::ChunkView;

/// Maps the keys by which a source knows its label pairs to numbers in [`PackedPairs`].
#[derive(Debug, Default)]
pub(crate) struct PairNumbers {
    table: HashTable<u32>,
    keys: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupBuilder {
    /// Buffer 0, which has the chunks that were copied.
    pub(super) data: Vec<u8>,
    /// The other buffers.
    pub(super) shared: Vec<Bytes>,
    pub(super) chunks: Vec<PackedChunk>,
    pub(super) numbers: Vec<u32>,
    pub(super) series: Vec<Entry>,
}

impl PairNumbers {
    /// The number of a key's pair. If the key is new, `write` adds the pair. `near` is tried first.
    #[inline]
    pub(crate) fn number<E>(
        &mut self,
        key: u64,
        near: Option<u32>,
        write: impl FnOnce() -> Result<u32, E>,
    ) -> Result<u32, E> {
        if let Some(near) = near.filter(|near| self.keys[*near as usize] == key) {
            return Ok(near);
        }
        let PairNumbers { table, keys } = self;
        let hash = spread(key);
        if let Some(number) = table.find(hash, |number| keys[*number as usize] == key) {
            return Ok(*number);
        }
        let number = write()?;
        debug_assert_eq!(number as usize, keys.len(), "pairs are numbered here only");
        keys.push(key);
        table.insert_unique(hash, number, |number| spread(keys[*number as usize]));
        Ok(number)
    }

    /// Forgets all keys, when they may have got new meanings. Numbers stay.
    pub(crate) fn forget(&mut self) {
        self.table.clear();
    }
}

impl GroupBuilder {
    /// The id, the pair numbers and the chunks of each series so far.
    #[inline]
    pub(crate) fn series(
        &self,
    ) -> impl ExactSizeIterator<Item = (SeriesId, &[u32], &[PackedChunk])> {
        let mut starts = (0, 0);
        self.series.iter().map(move |&Entry { id, numbers_end, chunks_end }| {
            let (numbers, chunks) = std::mem::replace(&mut starts, (numbers_end, chunks_end));
            (id, &self.numbers[numbers..numbers_end], &self.chunks[chunks..chunks_end])
        })
    }

    #[inline]
    pub(crate) fn chunks(&self) -> &[PackedChunk] {
        &self.chunks
    }

    #[inline]
    pub(crate) fn chunks_mut(&mut self) -> &mut [PackedChunk] {
        &mut self.chunks
    }

    /// Copies a chunk of the next series.
    pub(crate) fn push_chunk(&mut self, chunk: ChunkView<'_>) {
        let start = self.data.len();
        self.data.extend_from_slice(chunk.data);
        let ChunkView { min_ms, max_ms, encoding, .. } = chunk;
        let bytes = start..self.data.len();
        self.chunks.push(PackedChunk { min_ms, max_ms, buffer: 0, bytes, encoding });
    }

    /// Keeps a buffer with chunks, and returns its number.
    pub(crate) fn share(&mut self, buffer: Bytes) -> u32 {
        self.shared.push(buffer);
        self.shared.len() as u32
    }

    /// Adds a chunk of the next series that is in a [shared](GroupBuilder::share) buffer.
    pub(crate) fn push_shared_chunk(&mut self, chunk: PackedChunk) {
        self.chunks.push(chunk);
    }

    /// Removes the chunks that begin at these bytes, which are ascending, of a buffer.
    pub(crate) fn leave_out(&mut self, buffer: u32, starts: &[usize]) {
        if starts.is_empty() {
            return;
        }
        let all = std::mem::take(&mut self.chunks);
        let mut start = 0;
        for entry in &mut self.series {
            let kept = all[start..entry.chunks_end].iter().filter(|chunk| {
                chunk.buffer != buffer || starts.binary_search(&chunk.bytes.start).is_err()
            });
            self.chunks.extend(kept.cloned());
            start = std::mem::replace(&mut entry.chunks_end, self.chunks.len());
        }
    }

    /// Adds a label pair of the next series.
    #[inline]
    pub(crate) fn push_number(&mut self, number: u32) {
        self.numbers.push(number);
    }

    /// The pair that the previous series has at the next position. Neighbours share most pairs, so
    /// it is a good guess for the next one.
    #[inline]
    pub(crate) fn number_near(&self) -> Option<u32> {
        let start = self.series.len().checked_sub(2).map_or(0, |at| self.series[at].numbers_end);
        let end = self.series.last().map_or(0, |entry| entry.numbers_end);
        let at = start + (self.numbers.len() - end);
        if at < end { Some(self.numbers[at]) } else { None }
    }

    /// Ends a series, after its chunks (in any order) and labels were pushed.
    pub(crate) fn push_series(&mut self, id: SeriesId) {
        let start = self.series.last().map_or(0, |entry| entry.chunks_end);
        let chunks = &mut self.chunks[start..];
        if !chunks.is_sorted_by_key(|chunk| (chunk.min_ms, chunk.max_ms)) {
            chunks.sort_by_key(|chunk| (chunk.min_ms, chunk.max_ms));
        }
        let numbers_end = self.numbers.len();
        let chunks_end = self.chunks.len();
        self.series.push(Entry { id, numbers_end, chunks_end });
    }

    /// Bytes of memory that the group takes so far, without shared buffers.
    pub(crate) fn bytes(&self) -> usize {
        self.data.len()
            + size_of_val(self.chunks.as_slice())
            + size_of_val(self.numbers.as_slice())
            + size_of_val(self.series.as_slice())
    }
}
