//! A file with one time and its checksum.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use journal::files::{Files, OpenMode};

use crate::StorageError;

/// A time that survives restarts, milliseconds since 1970.
#[derive(Clone)]
pub struct TimeFile {
    files: Arc<dyn Files>,
    path: PathBuf,
}

impl TimeFile {
    /// The file at this path, which need not exist.
    pub fn new(files: Arc<dyn Files>, path: PathBuf) -> TimeFile {
        TimeFile { files, path }
    }

    /// `None` if the file is missing or damaged.
    pub fn read(&self) -> Option<i64> {
        let text = String::from_utf8(self.files.read(&self.path).ok()?).ok()?;
        let time_ms = text.split(' ').next()?.parse().ok()?;
        (text_of(time_ms) == text).then_some(time_ms)
    }

    /// Stores a time durably.
    pub fn write(&self, time_ms: i64) -> Result<(), StorageError> {
        let written = self.replace(text_of(time_ms).as_bytes());
        written.map_err(StorageError::failed("write", self.path.display()))
    }

    /// Writes an existing file in place: this works on a full disk, where blocks must be deleted.
    /// After a torn write its checksum is wrong, and it is ignored.
    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        if !self.files.exists(&self.path)? {
            return self.files.write_atomic(&self.path, bytes);
        }
        let file = self.files.open(&self.path, OpenMode::READ_WRITE)?;
        file.set_len(bytes.len() as u64)?;
        file.write_all_at(bytes, 0)?;
        file.sync_all()
    }
}

/// Without the checksum a flipped bit could claim samples that are missing.
fn text_of(time_ms: i64) -> String {
    format!("{time_ms} {:08x}\n", crc32c::crc32c(&time_ms.to_le_bytes()))
}
