//! Writes a file from front to back through a buffer, and reads back what it has written.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::{File, Files, OpenMode};

use crate::StorageError;

const BUFFER_BYTES: usize = if cfg!(test) { 500 } else { 256 << 10 };
/// Bytes that are read at once.
const READ_BYTES: usize = if cfg!(test) { 100 } else { 64 << 10 };
/// Length and CRC32C in front of a record.
const RECORD_HEADER_BYTES: usize = 8;

/// A file that is being written. It is created when the buffer is full or finished, so a short
/// temporary one takes no disk.
pub(super) struct Sink {
    files: Arc<dyn Files>,
    path: PathBuf,
    file: Option<Arc<dyn File>>,
    flushed: u64,
    buffer: Vec<u8>,
    /// CRC32C of the content of the open section.
    crc: u32,
}

/// A section that has begun: where its length stands.
pub(super) struct Section {
    start: u64,
}

/// Bytes of a [`Sink`] that were read last.
#[derive(Default)]
pub(super) struct Window {
    from: u64,
    bytes: Vec<u8>,
}

/// Reads records of a [`Sink`] one after the other.
pub(super) struct Records {
    at: u64,
    end: u64,
    window: Window,
}

impl Sink {
    pub(super) fn new(files: Arc<dyn Files>, path: &Path) -> Sink {
        Sink { files, path: path.to_owned(), file: None, flushed: 0, buffer: Vec::new(), crc: 0 }
    }

    /// Offset of the next byte.
    pub(super) fn position(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes zeros up to the next multiple of `align`.
    pub(super) fn pad(&mut self, align: u64) -> Result<(), StorageError> {
        let missing = self.position().next_multiple_of(align) - self.position();
        self.buffer.resize(self.buffer.len() + missing as usize, 0);
        Ok(())
    }

    /// Begins the section `be32 length, content, CRC32C`. What is written next is its content.
    pub(super) fn begin_section(&mut self) -> Result<Section, StorageError> {
        let start = self.position();
        self.write(&[0; 4])?;
        self.crc = 0;
        Ok(Section { start })
    }

    /// Ends a section. Returns its offset.
    pub(super) fn end_section(
        &mut self,
        section: Section,
        what: &str,
    ) -> Result<u64, StorageError> {
        let start = section.start;
        let length = u32::try_from(self.position() - start - 4).map_err(|_| {
            StorageError::Invalid(format!("the {what} of a block would be longer than 4 GiB"))
        })?;
        let crc = self.crc;
        self.write(&crc.to_be_bytes())?;
        self.overwrite(start, &length.to_be_bytes())?;
        Ok(start)
    }

    fn overwrite(&mut self, at: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if at >= self.flushed {
            let at = (at - self.flushed) as usize;
            self.buffer[at..at + bytes.len()].copy_from_slice(bytes);
            return Ok(());
        }
        self.flush()?;
        let file = self.open()?;
        file.write_all_at(bytes, at).map_err(StorageError::failed("write", self.path.display()))
    }

    /// Writes bytes that [`Records`] reads back.
    pub(super) fn record(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let mut header = [0; RECORD_HEADER_BYTES];
        header[..4].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
        header[4..].copy_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
        self.write(&header)?;
        self.write(bytes)
    }

    fn open(&mut self) -> Result<Arc<dyn File>, StorageError> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self
                .files
                .open(&self.path, OpenMode::CREATE_NEW)
                .map_err(StorageError::failed("create", self.path.display()))?,
        };
        Ok(self.file.insert(file).clone())
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let file = self.open()?;
        file.write_all_at(&self.buffer, self.flushed)
            .map_err(StorageError::failed("write", self.path.display()))?;
        self.flushed += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the rest of the buffer and makes the file durable. Returns its size.
    pub(super) fn finish(mut self) -> Result<u64, StorageError> {
        self.flush()?;
        let file = self.open()?;
        file.sync_all().map_err(StorageError::failed("sync", self.path.display()))?;
        Ok(self.flushed)
    }

    pub(super) fn remove(self) -> Result<(), StorageError> {
        if self.file.is_none() {
            return Ok(());
        }
        let failed = StorageError::failed("remove", self.path.display());
        self.files.remove_file(&self.path).map_err(failed)
    }

    /// Reads what was written from `at` on, at most `length` bytes.
    fn read(&self, at: u64, length: usize, out: &mut Vec<u8>) -> Result<(), StorageError> {
        let end = self.position().min(at + length as u64);
        let on_disk = self.flushed.clamp(at, end);
        out.resize((on_disk - at) as usize, 0);
        if let Some(file) = self.file.as_ref().filter(|_| !out.is_empty()) {
            let failed = StorageError::failed("read", self.path.display());
            file.read_exact_at(out, at).map_err(failed)?;
        }
        if end > on_disk {
            let from = (on_disk - self.flushed) as usize;
            out.extend_from_slice(&self.buffer[from..(end - self.flushed) as usize]);
        }
        Ok(())
    }

    fn damaged(&self) -> StorageError {
        StorageError::corrupt(self.path.display().to_string(), "a record is not what was written")
    }
}

impl Window {
    /// The `length` bytes at `at`.
    pub(super) fn get(
        &mut self,
        sink: &Sink,
        at: u64,
        length: usize,
    ) -> Result<&[u8], StorageError> {
        if at < self.from || at + length as u64 > self.from + self.bytes.len() as u64 {
            sink.read(at, length.max(READ_BYTES), &mut self.bytes)?;
            self.from = at;
        }
        let start = (at - self.from) as usize;
        self.bytes.get(start..start + length).ok_or_else(|| sink.damaged())
    }
}

impl Records {
    pub(super) fn between(start: u64, end: u64) -> Records {
        Records { at: start, end, window: Window::default() }
    }

    pub(super) fn next(&mut self, sink: &Sink) -> Result<Option<&[u8]>, StorageError> {
        if self.at >= self.end {
            return Ok(None);
        }
        let header = self.window.get(sink, self.at, RECORD_HEADER_BYTES)?;
        let (length, crc) = header.split_at(4);
        let length = u32::from_le_bytes(length.try_into().map_err(|_| sink.damaged())?) as usize;
        let crc = u32::from_le_bytes(crc.try_into().map_err(|_| sink.damaged())?);
        let start = self.at + RECORD_HEADER_BYTES as u64;
        self.at = start + length as u64;
        if self.at > self.end {
            return Err(sink.damaged());
        }
        let bytes = self.window.get(sink, start, length)?;
        if crc32c::crc32c(bytes) != crc {
            return Err(sink.damaged());
        }
        Ok(Some(bytes))
    }
}
