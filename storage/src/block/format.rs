//! Magic numbers and framing of Prometheus' block files, and readers that check them.

use bytes::Bytes;
use proto::varint::{take_uvarint, take_varint};

use crate::StorageError;

/// First bytes of an index.
pub(crate) const INDEX_MAGIC: u32 = 0xBAAA_D700;
/// Bytes in front of an index's first section: magic and version.
pub(crate) const INDEX_HEADER_BYTES: u64 = 5;
/// Table of contents: six offsets and a checksum.
pub(crate) const TOC_BYTES: u64 = 6 * 8 + 4;
/// First bytes of a chunk segment.
pub(crate) const SEGMENT_MAGIC: u32 = 0x85BD_40DD;
/// Bytes in front of a segment's first chunk: magic, version, padding.
pub(crate) const SEGMENT_HEADER_BYTES: u64 = 8;
/// Longest chunk segment that is written.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 512 << 20;
pub(crate) const INDEX_FILE: &str = "index";
/// Name of the directory of segments.
pub(crate) const CHUNKS_DIR: &str = "chunks";
/// Alignment of series entries.
pub(crate) const SERIES_ALIGN: u64 = 16;

/// Path of a segment below its block, by its number from 0.
pub(crate) fn segment_path(segment: u32) -> String {
    format!("{CHUNKS_DIR}/{:06}", u64::from(segment) + 1)
}

/// Where bytes come from, for error messages.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) file: &'a str,
    pub(crate) offset: u64,
}

impl Origin<'_> {
    /// An error that says why these bytes are damaged.
    pub(crate) fn damaged(&self, reason: impl AsRef<str>) -> StorageError {
        let reason = format!("{} at offset {}", reason.as_ref(), self.offset);
        StorageError::corrupt(self.file, reason)
    }
}

/// Checks the CRC32C at the end of `framed`, and returns the content before it.
pub(crate) fn checked<'a>(framed: &'a [u8], origin: Origin<'_>) -> Result<&'a [u8], StorageError> {
    let Some((content, crc)) = framed.split_last_chunk::<4>() else {
        return Err(origin.damaged("a section without a checksum"));
    };
    check_crc(crc32c::crc32c(content), u32::from_be_bytes(*crc), origin)?;
    Ok(content)
}

/// Compares the checksum of bytes with the one that they should have.
pub(crate) fn check_crc(found: u32, expected: u32, origin: Origin<'_>) -> Result<(), StorageError> {
    let mut is_right = found == expected;
    if journal::planted!("ignore-block-checksum") {
        is_right = true;
    }
    if !is_right {
        return Err(origin.damaged("wrong checksum"));
    }
    Ok(())
}

pub(crate) fn checked_bytes(framed: &Bytes, origin: Origin<'_>) -> Result<Bytes, StorageError> {
    Ok(framed.slice_ref(checked(framed, origin)?))
}

#[cold]
fn cut_short(origin: Origin<'_>) -> StorageError {
    origin.damaged("a field is cut short in the section")
}

/// Reads fields from the front of bytes. Errors name the origin.
pub(crate) struct Fields<'a> {
    pub(crate) rest: &'a [u8],
    origin: Origin<'a>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(bytes: &'a [u8], origin: Origin<'a>) -> Fields<'a> {
        Fields { rest: bytes, origin }
    }

    #[inline(always)]
    fn some<T>(&self, value: Option<T>) -> Result<T, StorageError> {
        let Some(value) = value else { return Err(cut_short(self.origin)) };
        Ok(value)
    }

    pub(crate) fn be32(&mut self) -> Result<u32, StorageError> {
        let (value, rest) = self.some(self.rest.split_first_chunk::<4>())?;
        self.rest = rest;
        Ok(u32::from_be_bytes(*value))
    }

    pub(crate) fn be64(&mut self) -> Result<u64, StorageError> {
        let (value, rest) = self.some(self.rest.split_first_chunk::<8>())?;
        self.rest = rest;
        Ok(u64::from_be_bytes(*value))
    }

    #[inline(always)]
    pub(crate) fn uvarint(&mut self) -> Result<u64, StorageError> {
        let value = take_uvarint(&mut self.rest);
        self.some(value)
    }

    #[inline(always)]
    pub(crate) fn uvarint32(&mut self) -> Result<u32, StorageError> {
        let value = self.uvarint()?;
        self.some(u32::try_from(value).ok())
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Result<i64, StorageError> {
        let value = take_varint(&mut self.rest);
        self.some(value)
    }
}
