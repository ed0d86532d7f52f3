//! Tables of an index. A section is `be32 length, content, CRC32C`, and the content of a table is
//! `be32 number of entries, entries`.
//!
//! A table is read once as a whole, in a stream. What stays in memory is the place and the checksum
//! of each group of entries, so that groups can be read alone later.

use std::ops::Range;

use bytes::{Buf, Bytes};

use super::format::{Fields, Origin, check_crc, checked_bytes};
use super::source::Source;
use crate::StorageError;

pub(super) const GROUP_ENTRIES: u32 = 32;
/// Bytes that a scan reads at once.
const SCAN_BYTES: u64 = 4 << 20;
/// Longest entry of a table.
const ENTRY_BYTES_MAX: usize = 16 << 20;

struct Group {
    /// Offset in the content.
    start: u32,
    crc: u32,
}

pub(super) struct Groups {
    /// Offset of the content in the file.
    content: u64,
    groups: Vec<Group>,
    /// Where the last entry ends in the content.
    end: u32,
}

impl Groups {
    /// Reads the table, which begins where `place` does, and ends there or earlier. `take` gets the
    /// offset of each entry in the content, and all bytes that were read from there on. It returns
    /// how many of them the entry has, or `None` if they are too few.
    pub(super) async fn scan(
        source: &Source,
        place: Range<u64>,
        mut take: impl FnMut(u32, &[u8]) -> Result<Option<usize>, StorageError>,
    ) -> Result<Groups, StorageError> {
        let at = place.start;
        let origin = Origin { file: source.name(), offset: at };
        let mut stream = Stream::open(source, place).await?;
        let count = Fields::new(&stream.buffer, origin).be32()?;
        stream.taken = 4;
        let mut groups = Groups { content: at + 4, groups: Vec::new(), end: 4 };
        for number in 0..count {
            let bytes = loop {
                if let Some(bytes) = take(groups.end, &stream.buffer[stream.taken..])? {
                    break bytes;
                }
                if !stream.read_more().await? {
                    return Err(origin.damaged("an entry of a table is not whole"));
                }
            };
            if number.is_multiple_of(GROUP_ENTRIES) {
                groups.groups.push(Group { start: groups.end, crc: 0 });
            }
            let entry = &stream.buffer[stream.taken..][..bytes];
            if let Some(group) = groups.groups.last_mut() {
                group.crc = crc32c::crc32c_append(group.crc, entry);
            }
            stream.taken += bytes;
            groups.end += bytes as u32;
        }
        stream.finish().await?;
        groups.groups.shrink_to_fit();
        Ok(groups)
    }

    pub(super) fn len(&self) -> usize {
        self.groups.len()
    }

    /// Bytes of memory.
    pub(super) fn size(&self) -> usize {
        size_of_val(self.groups.as_slice())
    }

    /// The group of an entry, by its number in the table.
    pub(super) fn with_entry(&self, number: u32) -> usize {
        (number / GROUP_ENTRIES) as usize
    }

    /// The group with an offset in the content.
    pub(super) fn with_offset(&self, offset: u32) -> usize {
        self.groups.partition_point(|group| group.start <= offset).saturating_sub(1)
    }

    /// Number in the table of the first entry of a group.
    pub(super) fn first_entry(&self, group: usize) -> u32 {
        group as u32 * GROUP_ENTRIES
    }

    pub(super) fn start(&self, group: usize) -> u32 {
        self.groups.get(group).map_or(self.end, |group| group.start)
    }

    /// Reads groups, which should ascend.
    pub(super) async fn read(
        &self,
        source: &Source,
        groups: &[usize],
    ) -> Result<Vec<Bytes>, StorageError> {
        let ranges: Vec<Range<u64>> = groups.iter().map(|group| self.range(*group)).collect();
        let read = source.read_all(&ranges).await?;
        for (group, bytes) in groups.iter().zip(&read) {
            let origin = Origin { file: source.name(), offset: self.range(*group).start };
            let expected = self.groups.get(*group).map_or(0, |group| group.crc);
            check_crc(crc32c::crc32c(bytes), expected, origin)?;
        }
        Ok(read)
    }

    fn range(&self, group: usize) -> Range<u64> {
        let start = self.content + u64::from(self.start(group));
        start..self.content + u64::from(self.start(group + 1))
    }
}

pub(super) async fn read_section(source: &Source, at: u64) -> Result<Bytes, StorageError> {
    let origin = Origin { file: source.name(), offset: at };
    let content = at.saturating_add(4);
    let length = Fields::new(&source.read(at..content).await?, origin).be32()?;
    let framed = source.read(content..content + u64::from(length) + 4).await?;
    checked_bytes(&framed, origin)
}

/// The content of a section, read piece by piece.
struct Stream<'a> {
    source: &'a Source,
    origin: Origin<'a>,
    /// What was read; the first `taken` bytes are done with.
    buffer: Vec<u8>,
    taken: usize,
    /// Offset in the file of the next piece.
    next: u64,
    /// Offset in the file behind the content.
    end: u64,
    crc: u32,
}

impl<'a> Stream<'a> {
    async fn open(source: &'a Source, place: Range<u64>) -> Result<Stream<'a>, StorageError> {
        let at = place.start;
        let origin = Origin { file: source.name(), offset: at };
        let mut piece = source.read(at..place.end.min(at.saturating_add(SCAN_BYTES))).await?;
        let length = Fields::new(&piece, origin).be32()?;
        piece.advance(4);
        piece.truncate(length as usize);
        let next = at + 4 + piece.len() as u64;
        let end = at + 4 + u64::from(length);
        let crc = crc32c::crc32c(&piece);
        Ok(Stream { source, origin, buffer: piece.into(), taken: 0, next, end, crc })
    }

    /// Reads the next piece. Returns `false` at the end, or if an entry is longer than any may be.
    async fn read_more(&mut self) -> Result<bool, StorageError> {
        self.buffer.drain(..self.taken);
        self.taken = 0;
        if self.next == self.end || self.buffer.len() > ENTRY_BYTES_MAX {
            return Ok(false);
        }
        let until = self.end.min(self.next + SCAN_BYTES);
        let piece = self.source.read(self.next..until).await?;
        self.crc = crc32c::crc32c_append(self.crc, &piece);
        self.next = until;
        self.buffer.extend_from_slice(&piece);
        Ok(true)
    }

    /// Reads what is left, and checks the section's checksum.
    async fn finish(mut self) -> Result<(), StorageError> {
        while self.next < self.end {
            self.taken = self.buffer.len();
            self.read_more().await?;
        }
        let crc = self.source.read(self.end..self.end.saturating_add(4)).await?;
        check_crc(self.crc, Fields::new(&crc, self.origin).be32()?, self.origin)
    }
}
