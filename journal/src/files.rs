//! The seam to the disk. Storage and the Raft log reach files only through it, so that tests and
//! the simulator can run the same code on another disk. Every error names the operation and path.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub mod faulty;
pub mod memory;
mod os;
pub mod slots;

pub use os::OsFiles;

/// Error kind when the process or the machine has no file descriptor left. The operation did not
/// touch the file.
pub(crate) const NO_DESCRIPTOR: io::ErrorKind = io::ErrorKind::ResourceBusy;

/// Whether an operation failed for lack of space or of file descriptors, so that it can be retried.
/// Never retry a sync: unsynced bytes are lost, whatever the error was.
pub fn is_shortage(error: &io::Error) -> bool {
    let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded, NO_DESCRIPTOR];
    kinds.contains(&error.kind())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenMode {
    pub read: bool,
    pub write: bool,
    pub create: bool,
    /// Create the file; fail if it exists.
    pub create_new: bool,
}

impl OpenMode {
    pub const READ: Self = Self { read: true, write: false, create: false, create_new: false };
    pub const READ_WRITE: Self = Self { read: true, write: true, create: false, create_new: false };
    /// A file that is created when missing, to read and write.
    pub const CREATE: Self = Self { read: true, write: true, create: true, create_new: false };
    /// A file that must not exist yet, to read and write.
    pub const CREATE_NEW: Self = Self { read: true, write: true, create: false, create_new: true };
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Its name. Names that are not UTF-8 are not listed.
    pub name: String,
    pub is_dir: bool,
    /// Size of a file; 0 for a directory.
    pub bytes: u64,
}

/// An open file. It has no cursor: reads and writes take an offset.
pub trait File: Send + Sync + Debug {
    /// Reads up to `buffer.len()` bytes; 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Reads exactly `buffer.len()` bytes; `UnexpectedEof` if the file has fewer.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all bytes and grows the file if needed. After an error any part may be written.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or grows it with zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Makes the content durable. Never retry after an error: unsynced bytes may be lost then.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes content and metadata durable, but not the name: see [`Files::sync_dir`].
    fn sync_all(&self) -> io::Result<()>;
}

pub trait Files: Send + Sync + Debug {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its missing parents. Not durable by itself.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or directory; replaces a file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Entries of a directory, sorted by name.
    fn list(&self, path: &Path) -> io::Result<Vec<Entry>>;
    /// Kind and size of a path; `NotFound` if there is none.
    fn metadata(&self, path: &Path) -> io::Result<Entry>;
    /// Free bytes of the file system of `path`, if known.
    fn free_bytes(&self, path: &Path) -> Option<u64>;

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.metadata(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        Ok(self.metadata(path)?.bytes)
    }

    /// The whole content of a file. Only for files that are known to be small.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::READ)?;
        let bytes = usize::try_from(file.len()?).map_err(io::Error::other)?;
        let mut content = vec![0; bytes];
        file.read_exact_at(&mut content, 0)?;
        Ok(content)
    }

    /// Replaces a file. After a crash it has either the whole old content or the whole new one.
    /// Durable on return. Uses `<path>.tmp`, so only one writer per path is allowed.
    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let file = self.open(&temporary, OpenMode::CREATE)?;
        file.set_len(0)?;
        file.write_all_at(bytes, 0)?;
        file.sync_all()?;
        self.rename(&temporary, path)?;
        if crate::planted!("replacement-unsynced") {
            return Ok(());
        }
        self.sync_dir(parent(path))
    }

    /// Gives a file that never changes a second name, which must not exist yet. The name is not
    /// durable by itself. The default copies the whole file, which suits a disk in memory.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let content = self.read(from)?;
        let file = self.open(to, OpenMode::CREATE_NEW)?;
        file.write_all_at(&content, 0)?;
        file.sync_all()
    }

    /// Creates a directory and its missing parents. Durable on return.
    fn create_dir_durable(&self, path: &Path) -> io::Result<()> {
        if path.as_os_str().is_empty() || self.exists(path)? {
            return Ok(());
        }
        self.create_dir_durable(parent(path))?;
        self.create_dir_all(path)?;
        self.sync_dir(parent(path))
    }
}

/// The directory of a path: "." for a bare name, the path itself for the root.
pub fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    PathBuf::from(name)
}

/// An error of the system with its operation and path.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {error}")]
struct Named {
    context: String,
    error: io::Error,
}

/// Adds operation and path to an error, keeping its kind and [`os_error`].
pub(crate) fn named(operation: &str, path: &Path, error: io::Error) -> io::Error {
    let context = format!("{operation} {}", path.display());
    io::Error::new(error.kind(), Named { context, error })
}

/// The system's number for an error of a disk. [`io::Error::raw_os_error`] does not find it behind
/// the operation and path.
pub fn os_error(error: &io::Error) -> Option<i32> {
    let named = error.get_ref().and_then(|inner| inner.downcast_ref::<Named>());
    named.map_or(error, |named| &named.error).raw_os_error()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_number_behind_the_path() {
        let error = named("read", Path::new("/x"), io::Error::from_raw_os_error(libc::EIO));
        assert_eq!(os_error(&error), Some(libc::EIO));
        assert!(error.to_string().starts_with("read /x: Input/output error"), "{error}");
    }
}
