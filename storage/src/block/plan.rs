//! Plans the reads of the chunks of selected series.
//!
//! A plan reads no chunks itself. [`super::reader::BlockReader`] reads the ranges of
//! [`Plan::reads`] and passes the bytes to [`Plan::take`].

use bytes::Bytes;
use proto::TenantName;
use proto::varint::take_uvarint;

use super::format::{Origin, SEGMENT_HEADER_BYTES, checked, segment_path};
use super::matched::Matched;
use super::source::{JOINED_BYTES_MAX, JOINED_GAP_BYTES_MAX};
use crate::StorageError;
use crate::chunk::CHUNK_BYTES_MAX;
use crate::packed::PackedSeries;

/// Most series that a selection may take from a block.
pub(crate) const SELECT_SERIES_MAX: usize = 10_000_000;
/// Most bytes of chunks that a selection may take from a block.
pub(crate) const SELECT_CHUNK_BYTES_MAX: u64 = 4 << 30;

/// A range of a segment that holds wanted chunks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ChunkRead {
    /// Number of the segment, from 0.
    pub(crate) segment: usize,
    pub(crate) start: u64,
    /// Behind the last byte.
    pub(crate) end: u64,
    /// Indexes of these chunks in [`Plan::order`].
    members: std::ops::Range<usize>,
}

/// The selected series, and the chunks that are to be read.
pub(crate) struct Plan {
    matched: Matched,
    /// Indexes of its chunks, in the order of the segments. That is mostly the order of their
    /// series, but other writers may have chosen another one.
    order: Vec<usize>,
    unread: usize,
}

impl Plan {
    pub(super) fn new(matched: Matched) -> Plan {
        let chunks = matched.group.chunks();
        let mut order = Vec::from_iter(0..chunks.len());
        order.sort_by_key(|at| (chunks[*at].buffer, chunks[*at].bytes.start));
        Plan { unread: order.len(), matched, order }
    }

    /// The ranges to read, given the sizes of the segments.
    pub(crate) fn reads(&self, segments: &[u64]) -> Result<Vec<ChunkRead>, StorageError> {
        let mut reads: Vec<ChunkRead> = Vec::new();
        for (i, at) in self.order.iter().enumerate() {
            let chunk = &self.matched.group.chunks()[*at];
            let segment = chunk.buffer as usize;
            let start = chunk.bytes.start as u64;
            let size = segments.get(segment).copied().unwrap_or(0);
            if start < SEGMENT_HEADER_BYTES || start >= size {
                let name = segment_path(segment as u32);
                let origin = Origin { file: &name, offset: start };
                return Err(origin.damaged("the index refers to a chunk that is not there"));
            }
            let end = size.min(chunk.bytes.end as u64);
            let joined = reads.last_mut().filter(|read| {
                read.segment == segment
                    && start <= read.end.saturating_add(JOINED_GAP_BYTES_MAX)
                    && end - read.start.min(end) <= JOINED_BYTES_MAX
            });
            match joined {
                Some(read) => {
                    read.end = read.end.max(end);
                    read.members.end = i + 1;
                }
                None => reads.push(ChunkRead { segment, start, end, members: i..i + 1 }),
            }
        }
        let total = bytes_of(&reads) as usize;
        let limit = SELECT_CHUNK_BYTES_MAX as usize;
        check_limit("bytes of chunks selected in a block", total, limit)?;
        Ok(reads)
    }

    /// Takes the bytes of a read. Returns further reads for chunks that are longer than expected.
    pub(crate) fn take(
        &mut self,
        read: &ChunkRead,
        bytes: &Bytes,
        file: &str,
    ) -> Result<Vec<ChunkRead>, StorageError> {
        proto::throttle::point();
        let mut longer = Vec::new();
        let buffer = self.matched.group.share(bytes.clone());
        for i in read.members.clone() {
            let chunk = &mut self.matched.group.chunks_mut()[self.order[i]];
            let segment = read.segment;
            let offset = chunk.bytes.start as u64;
            let start = (offset - read.start) as usize;
            match parse_entry(&bytes[start..], Origin { file, offset })? {
                Entry::Whole { encoding, data } => {
                    chunk.bytes = start + data.start..start + data.end;
                    (chunk.buffer, chunk.encoding) = (buffer, encoding);
                    self.unread -= 1;
                }
                Entry::Longer(length) => {
                    let end = offset + length;
                    longer.push(ChunkRead { segment, start: offset, end, members: i..i + 1 });
                }
            }
        }
        Ok(longer)
    }

    /// The selected series, after all reads were taken.
    pub(crate) fn finish(self, tenant: &TenantName) -> Result<PackedSeries, StorageError> {
        if self.unread > 0 {
            return Err(StorageError::corrupt("a block", "a chunk was not read"));
        }
        let mut packed = PackedSeries::default();
        *packed.pairs_mut() = self.matched.pairs;
        packed.push_group(tenant.clone(), self.matched.group);
        Ok(packed)
    }
}

pub(crate) fn bytes_of(reads: &[ChunkRead]) -> u64 {
    reads.iter().map(|read| read.end - read.start).sum()
}

pub(super) fn check_limit(
    what: &'static str,
    count: usize,
    limit: usize,
) -> Result<(), StorageError> {
    if count > limit {
        return Err(StorageError::Limit { what, limit: limit as u64, flag: "fixed" });
    }
    Ok(())
}

enum Entry {
    Whole {
        encoding: u8,
        /// Where it is in the entry.
        data: std::ops::Range<usize>,
    },
    /// More bytes are needed, this many in all.
    Longer(u64),
}

/// Parses an entry: length of the data, encoding, data, CRC32C of encoding and data.
fn parse_entry(bytes: &[u8], origin: Origin<'_>) -> Result<Entry, StorageError> {
    let mut rest = bytes;
    let length = match take_uvarint(&mut rest) {
        Some(length) if length <= CHUNK_BYTES_MAX as u64 => length,
        None if bytes.len() < 10 => return Ok(Entry::Longer(bytes.len() as u64 + 10)),
        _ => return Err(origin.damaged("a chunk has no valid length")),
    };
    let head = bytes.len() - rest.len();
    let whole = head + 1 + length as usize + 4;
    if bytes.len() < whole {
        return Ok(Entry::Longer(whole as u64));
    }
    let content = checked(&bytes[head..whole], origin)?;
    Ok(Entry::Whole { encoding: content[0], data: head + 1..whole - 4 })
}
