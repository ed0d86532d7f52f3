//! The immutable files of a block: on a disk, in memory or in the bucket.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use journal::files::{File, Files, OpenMode};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt};

use crate::StorageError;
use crate::bucket::failed;
use crate::bucket::pages::PagedFile;

/// Longest single read.
pub const READ_BYTES_MAX: u64 = 4 << 30;
/// Longest gap between two ranges that one read of a local file joins: reading another page costs
/// less than another call.
pub(super) const JOINED_GAP_BYTES_MAX: u64 = 4 << 10;
/// Longest joined read.
pub(super) const JOINED_BYTES_MAX: u64 = 1 << 20;

/// A file of a block, which is read by ranges.
pub(crate) enum Source {
    /// On this node. Reads block, and never wait for a task.
    Local(Box<dyn ReadAt>),
    /// In the bucket.
    Paged(PagedFile),
    /// In the bucket, without a cache. Each range takes a request, so ranges should be long.
    Object(ObjectFile),
}

pub(crate) struct ObjectFile {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) path: ObjectPath,
    pub(crate) size: u64,
}

impl ObjectFile {
    async fn read_all(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StorageError> {
        let mut all = Vec::with_capacity(ranges.len());
        for range in ranges {
            all.push(if range.is_empty() { Bytes::new() } else { self.read(range).await? });
        }
        Ok(all)
    }

    async fn read(&self, range: &Range<u64>) -> Result<Bytes, StorageError> {
        let read = self.store.get_range(&self.path, range.clone()).await;
        let bytes = read.map_err(|error| failed("read", &self.path, error))?;
        if bytes.len() as u64 != range.end - range.start {
            let reason = format!("the bucket gave {} bytes for the range {range:?}", bytes.len());
            return Err(StorageError::corrupt(self.path.as_ref(), reason));
        }
        Ok(bytes)
    }
}

impl Source {
    pub(crate) fn name(&self) -> &str {
        match self {
            Source::Local(file) => file.name(),
            Source::Paged(file) => file.name(),
            Source::Object(file) => file.path.as_ref(),
        }
    }

    pub(crate) fn size(&self) -> u64 {
        match self {
            Source::Local(file) => file.size(),
            Source::Paged(file) => file.size(),
            Source::Object(file) => file.size,
        }
    }

    /// How many small entries should be read at once: each request to a bucket takes a while. Many
    /// queries may read the files of this node at the same time, and what they read is not counted.
    pub(crate) fn entries_at_once(&self) -> usize {
        match self {
            Source::Local(_) => 256,
            Source::Paged(_) | Source::Object(_) => 4_096,
        }
    }

    pub(crate) async fn read(&self, range: Range<u64>) -> Result<Bytes, StorageError> {
        let mut read = self.read_all(&[range]).await?;
        Ok(read.pop().unwrap_or_default())
    }

    /// Reads ranges. Neighbours should follow each other: they are read together.
    pub(crate) async fn read_all(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StorageError> {
        for range in ranges {
            let is_long = range.end.saturating_sub(range.start) > READ_BYTES_MAX;
            if is_long || range.end < range.start || range.end > self.size() {
                let Range { start, end } = range;
                let size = self.size();
                let reason = format!("bytes {start} to {end} are outside of its {size} bytes");
                return Err(StorageError::corrupt(self.name(), reason));
            }
        }
        match self {
            Source::Local(file) => read_joined(file.as_ref(), ranges),
            Source::Paged(file) => file.read_all(ranges).await,
            Source::Object(file) => file.read_all(ranges).await,
        }
    }
}

/// Reads ranges of a local file, and neighbours by one call.
fn read_joined(file: &dyn ReadAt, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StorageError> {
    let mut all = Vec::with_capacity(ranges.len());
    while let Some(first) = ranges.get(all.len()) {
        let mut end = first.end;
        let near = ranges[all.len()..].iter().take_while(|range| {
            let is_near = range.start >= first.start
                && range.start <= end.saturating_add(JOINED_GAP_BYTES_MAX)
                && (range.end <= end || range.end - first.start <= JOINED_BYTES_MAX);
            end = if is_near { end.max(range.end) } else { end };
            is_near
        });
        let count = near.count().max(1);
        let bytes = file.read(first.start, end - first.start)?;
        all.extend(ranges[all.len()..][..count].iter().map(|range| {
            bytes.slice((range.start - first.start) as usize..(range.end - first.start) as usize)
        }));
    }
    Ok(all)
}

/// An immutable file that is read at any offset.
pub trait ReadAt: Send + Sync {
    fn name(&self) -> &str;
    fn size(&self) -> u64;
    /// Reads the bytes `offset..offset + length`, which must be inside of the file.
    fn read(&self, offset: u64, length: u64) -> Result<Bytes, StorageError>;

    /// Like [`ReadAt::read`], but bytes outside of the file are an error.
    fn read_checked(&self, offset: u64, length: u64) -> Result<Bytes, StorageError> {
        let end = offset.checked_add(length);
        if length > READ_BYTES_MAX || end.is_none_or(|end| end > self.size()) {
            let reason = format!(
                "{length} bytes at offset {offset} are outside of its {} bytes",
                self.size()
            );
            return Err(StorageError::corrupt(self.name(), reason));
        }
        self.read(offset, length)
    }
}

pub(crate) struct FileSource {
    file: Arc<dyn File>,
    name: String,
    size: u64,
}

impl FileSource {
    pub fn open(files: &dyn Files, path: &Path) -> Result<FileSource, StorageError> {
        let failed = StorageError::failed("open", path.display());
        let file = files.open(path, OpenMode::READ).map_err(&failed)?;
        let size = file.len().map_err(&failed)?;
        Ok(FileSource { file, name: path.display().to_string(), size })
    }
}

impl ReadAt for FileSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, offset: u64, length: u64) -> Result<Bytes, StorageError> {
        let mut buffer = BytesMut::zeroed(length as usize);
        self.file
            .read_exact_at(&mut buffer, offset)
            .map_err(|e| StorageError::io(format!("read {} at {offset}", self.name), e))?;
        Ok(buffer.freeze())
    }
}

/// A file whose whole content is in memory.
pub struct MemorySource {
    name: String,
    bytes: Bytes,
}

impl MemorySource {
    pub fn new(name: impl Into<String>, bytes: Bytes) -> MemorySource {
        MemorySource { name: name.into(), bytes }
    }
}

impl ReadAt for MemorySource {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read(&self, offset: u64, length: u64) -> Result<Bytes, StorageError> {
        let start = offset as usize;
        Ok(self.bytes.slice(start..start + length as usize))
    }
}
