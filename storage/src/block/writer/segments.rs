//! Writes the chunk segments of a block.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::varint::put_uvarint;

use super::sink::Sink;
use crate::StorageError;
use crate::block::format::{SEGMENT_HEADER_BYTES, SEGMENT_MAGIC, segment_path};
use crate::block::meta::BlockFile;
use crate::series::Chunk;

/// Writes chunks into `chunks/000001` and so on.
pub(super) struct Segments {
    files: Arc<dyn Files>,
    dir: PathBuf,
    segment_bytes_max: u64,
    open: Option<Sink>,
    done: Vec<BlockFile>,
    entry: Vec<u8>,
    /// Longest entry so far, bytes.
    pub(super) entry_bytes_max: u64,
}

impl Segments {
    pub(super) fn new(files: Arc<dyn Files>, dir: &Path, segment_bytes_max: u64) -> Segments {
        let dir = dir.to_owned();
        Segments {
            files,
            dir,
            segment_bytes_max,
            open: None,
            done: vec![],
            entry: vec![],
            entry_bytes_max: 0,
        }
    }

    /// Appends a chunk. Returns its reference: segment number from 0, then offset.
    pub(super) fn append(&mut self, chunk: &Chunk) -> Result<u64, StorageError> {
        self.entry.clear();
        put_uvarint(&mut self.entry, chunk.data.len() as u64);
        let checked_from = self.entry.len();
        self.entry.push(chunk.encoding);
        self.entry.extend_from_slice(&chunk.data);
        let crc = crc32c::crc32c(&self.entry[checked_from..]);
        self.entry.extend_from_slice(&crc.to_be_bytes());
        self.entry_bytes_max = self.entry_bytes_max.max(self.entry.len() as u64);
        self.make_room(self.entry.len() as u64)?;
        let sink = self.open.as_mut().expect("make_room leaves a segment open");
        let offset = sink.position();
        sink.write(&self.entry)?;
        Ok((self.done.len() as u64) << 32 | offset)
    }

    /// Begins a segment if none is open, or if the open one has no room for `bytes` more.
    pub(super) fn make_room(&mut self, bytes: u64) -> Result<(), StorageError> {
        if self.open.as_ref().is_some_and(|sink| sink.position() + bytes > self.segment_bytes_max) {
            self.close()?;
        }
        if self.open.is_none() {
            let path = self.dir.join(segment_path(self.done.len() as u32));
            let mut sink = Sink::new(self.files.clone(), &path);
            sink.write(&SEGMENT_MAGIC.to_be_bytes())?;
            sink.write(&[1, 0, 0, 0])?;
            debug_assert_eq!(sink.position(), SEGMENT_HEADER_BYTES);
            self.open = Some(sink);
        }
        Ok(())
    }

    fn close(&mut self) -> Result<(), StorageError> {
        let Some(sink) = self.open.take() else { return Ok(()) };
        let size_bytes = Some(sink.finish()?);
        let rel_path = segment_path(self.done.len() as u32);
        self.done.push(BlockFile { rel_path, size_bytes });
        Ok(())
    }

    pub(super) fn closed(&self) -> &[BlockFile] {
        &self.done
    }

    /// Makes the last segment durable. Returns all segments.
    pub(super) fn finish(mut self) -> Result<Vec<BlockFile>, StorageError> {
        self.close()?;
        Ok(self.done)
    }
}
