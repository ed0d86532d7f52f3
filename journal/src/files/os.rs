//! The real disk.

use std::ffi::CString;
use std::fs;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Entry, File, Files, NO_DESCRIPTOR, OpenMode, named};

/// Other users of the machine must not read metrics or the cluster's secrets.
const DIR_MODE: u32 = 0o750;
const FILE_MODE: u32 = 0o640;

#[derive(Debug, Clone, Copy, Default)]
pub struct OsFiles;

#[derive(Debug)]
struct OsFile {
    file: fs::File,
    path: PathBuf,
}

impl OsFile {
    fn named<T>(&self, operation: &str, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| named(operation, &self.path, error))
    }
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.file.read_at(buffer, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return self.named("read", result),
            }
        }
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.named("read", self.file.read_exact_at(buffer, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.named("write", self.file.write_all_at(bytes, offset))
    }

    fn len(&self) -> io::Result<u64> {
        self.named("stat", self.file.metadata().map(|metadata| metadata.len()))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.named("truncate", self.file.set_len(bytes))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.named("sync", self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.named("sync", self.file.sync_all())
    }
}

impl Files for OsFiles {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(mode.read)
            .write(mode.write)
            .create(mode.create)
            .create_new(mode.create_new)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)
            .map_err(|error| named("open", path, kind_of_open(error)))?;
        Ok(Arc::new(OsFile { file, path: path.to_owned() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let created = fs::DirBuilder::new().recursive(true).mode(DIR_MODE).create(path);
        created.map_err(|error| named("create directory", path, error))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let dir = fs::File::open(path).map_err(kind_of_open);
        let synced = dir.and_then(|dir| dir.sync_all());
        synced.map_err(|error| named("sync directory", path, error))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let operation = format!("rename {} to", from.display());
        fs::rename(from, to).map_err(|error| named(&operation, to, error))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let operation = format!("hard-link {} to", from.display());
        fs::hard_link(from, to).map_err(|error| named(&operation, to, error))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).map_err(|error| named("remove", path, error))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path).map_err(|error| named("remove directory", path, error))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path).map_err(|error| named("list", path, error))? {
            let entry = entry.map_err(|error| named("list", path, error))?;
            match entry.metadata() {
                Ok(metadata) => entries.extend(described(entry.file_name().to_str(), &metadata)),
                // Removed after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(named("stat", &entry.path(), error)),
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<Entry> {
        let metadata = fs::metadata(path).map_err(|error| named("stat", path, error))?;
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        Ok(entry(name, &metadata))
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        let path = CString::new(path.as_os_str().as_bytes()).ok()?;
        let mut found = MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the path ends with a zero and the buffer is as large as the call expects.
        if unsafe { libc::statvfs(path.as_ptr(), found.as_mut_ptr()) } != 0 {
            return None;
        }
        // SAFETY: the call succeeded, so it filled the buffer.
        let found = unsafe { found.assume_init() };
        // Some network file systems do not report their size.
        (found.f_blocks > 0).then(|| found.f_bavail.saturating_mul(found.f_frsize))
    }
}

/// Sets the kind [`NO_DESCRIPTOR`] of an `open` that found no file descriptor.
fn kind_of_open(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => io::Error::new(NO_DESCRIPTOR, error),
        _ => error,
    }
}

fn described(name: Option<&str>, metadata: &fs::Metadata) -> Option<Entry> {
    name.map(|name| entry(name, metadata))
}

fn entry(name: &str, metadata: &fs::Metadata) -> Entry {
    let is_dir = metadata.is_dir();
    let bytes = if is_dir { 0 } else { metadata.len() };
    Entry { name: name.to_owned(), is_dir, bytes }
}
