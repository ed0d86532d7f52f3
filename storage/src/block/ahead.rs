//! Reads the entries of an index or of segments through one buffer, mostly from front to back.

use bytes::Bytes;
use proto::varint::take_uvarint;

use super::format::{Origin, SEGMENT_HEADER_BYTES, checked, segment_path};
use super::index::{ChunkLocation, SERIES_ENTRY_BYTES_MAX};
use super::source::Source;
use crate::StorageError;
use crate::chunk::CHUNK_BYTES_MAX;
use crate::series::Chunk;

/// Bytes that are read after a jump. More would be wasted if the next entry is elsewhere again.
const AHEAD_BYTES_MIN: u64 = 4 << 10;
const UVARINT_BYTES_MAX: u64 = 10;
const CRC_BYTES: u64 = 4;

/// Files, and the range of them that was read last.
pub(crate) struct ReadAhead {
    files: Vec<Source>,
    file: usize,
    from: u64,
    bytes: Bytes,
    /// Doubles as long as each read follows the one before.
    ahead_bytes: u64,
    ahead_bytes_max: u64,
}

impl ReadAhead {
    pub(crate) fn new(files: Vec<Source>, ahead_bytes_max: u64) -> ReadAhead {
        let ahead_bytes_max = ahead_bytes_max.max(AHEAD_BYTES_MIN);
        let ahead_bytes = ahead_bytes_max;
        ReadAhead { files, file: 0, from: 0, bytes: Bytes::new(), ahead_bytes, ahead_bytes_max }
    }

    /// A place in the file that was read last.
    pub(super) fn origin(&self, offset: u64) -> Origin<'_> {
        Origin { file: self.files[self.file].name(), offset }
    }

    /// The verified entry of a series. The only file must be an index.
    pub(super) async fn series(&mut self, offset: u64) -> Result<Bytes, StorageError> {
        self.entry(0, offset, SERIES_ENTRY_BYTES_MAX, 0).await
    }

    /// A verified chunk. The files must be the segments of its block.
    pub(crate) async fn chunk(&mut self, location: ChunkLocation) -> Result<Chunk, StorageError> {
        let ChunkLocation { min_ms, max_ms, reference } = location;
        let segment = (reference >> 32) as usize;
        let offset = reference & 0xffff_ffff;
        if segment >= self.files.len() || offset < SEGMENT_HEADER_BYTES {
            let name = segment_path(segment as u32);
            let origin = Origin { file: &name, offset };
            return Err(origin.damaged("the index refers to a chunk that is not there"));
        }
        let mut data = self.entry(segment, offset, CHUNK_BYTES_MAX as u64, 1).await?;
        let encoding = bytes::Buf::get_u8(&mut data);
        Ok(Chunk { min_ms, max_ms, encoding, data })
    }

    /// The content of `uvarint length, content, CRC32C`. The length leaves out `uncounted_bytes`.
    async fn entry(
        &mut self,
        file: usize,
        offset: u64,
        length_max: u64,
        uncounted_bytes: u64,
    ) -> Result<Bytes, StorageError> {
        let head_bytes = self.files[file].size().saturating_sub(offset).clamp(1, UVARINT_BYTES_MAX);
        if !self.holds(file, offset, head_bytes) {
            self.load(file, offset, head_bytes).await?;
        }
        let mut head = self.held(offset, head_bytes);
        let length = take_uvarint(&mut head).filter(|length| *length <= length_max);
        let length =
            length.ok_or_else(|| self.origin(offset).damaged("an entry has no valid length"))?;
        let start = offset + head_bytes - head.len() as u64;
        let framed_bytes = length + uncounted_bytes + CRC_BYTES;
        if !self.holds(file, start, framed_bytes) {
            self.load(file, start, framed_bytes).await?;
        }
        Ok(self.bytes.slice_ref(checked(self.held(start, framed_bytes), self.origin(offset))?))
    }

    fn end(&self) -> u64 {
        self.from + self.bytes.len() as u64
    }

    fn holds(&self, file: usize, offset: u64, length: u64) -> bool {
        file == self.file && offset >= self.from && offset + length <= self.end()
    }

    fn held(&self, offset: u64, length: u64) -> &[u8] {
        &self.bytes[(offset - self.from) as usize..][..length as usize]
    }

    /// Reads at least these bytes.
    async fn load(&mut self, file: usize, offset: u64, length: u64) -> Result<(), StorageError> {
        let is_first = self.bytes.is_empty();
        let follows = if file == self.file {
            (self.from..self.end() + self.ahead_bytes).contains(&offset)
        } else {
            file == self.file + 1 && offset == SEGMENT_HEADER_BYTES
        };
        self.ahead_bytes = if is_first || follows {
            (self.ahead_bytes * 2).min(self.ahead_bytes_max)
        } else {
            AHEAD_BYTES_MIN
        };
        let size = self.files[file].size();
        // A short file is read whole, so that the order of its entries costs nothing.
        let from = if size <= self.ahead_bytes { 0 } else { offset };
        let end = (from + self.ahead_bytes).min(size).max(offset + length);
        // The old bytes go first, or both would take memory.
        self.bytes = Bytes::new();
        self.bytes = self.files[file].read(from..end).await?;
        self.file = file;
        self.from = from;
        Ok(())
    }
}
