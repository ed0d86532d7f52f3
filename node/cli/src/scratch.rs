//! The folder in `--tmp-dir` in which an import or a backfill writes its blocks.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use storage::StorageError;

const PREFIX: &str = "granary-import-";
/// Only a folder that is locked already gets this, so one without a lock has no process any more.
const LOCKED: &str = "locked";

/// A folder that only this user can read, and that is removed with this value. If the process is
/// killed, the next one removes it.
pub(super) struct Scratch {
    path: PathBuf,
    _lock: Option<File>,
}

impl Scratch {
    pub(super) fn create(parent: Option<&Path>, now_ms: i64) -> Result<Scratch, StorageError> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        remove_abandoned(&parent);
        let path = parent.join(format!("{PREFIX}{}-{now_ms}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| {
            StorageError::io(format!("create {} (--tmp-dir)", path.display()), error)
        })?;
        let locked = path.with_extension(LOCKED);
        // Not every file system has locks.
        let lock = lock(&path).filter(|_| std::fs::rename(&path, &locked).is_ok());
        Ok(Scratch { path: if lock.is_some() { locked } else { path }, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn lock(folder: &Path) -> Option<File> {
    File::open(folder).ok().filter(|file| file.try_lock().is_ok())
}

fn remove_abandoned(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && path.extension().is_some_and(|extension| extension == LOCKED)
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
            && let Some(_lock) = lock(&path)
        {
            remove(&path);
        }
    }
}

fn remove(folder: &Path) {
    if let Err(error) = std::fs::remove_dir_all(folder) {
        eprintln!("warning: {} stays: {error}", folder.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folder_of_a_killed_import_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let names = ["granary-import-1-1.locked", "granary-import-2-2", "other.locked"];
        let folders = names.map(|name| parent.path().join(name).join("block"));
        folders.iter().for_each(|folder| std::fs::create_dir_all(folder).unwrap());
        let running = Scratch::create(Some(parent.path()), 1).unwrap();
        let finished = Scratch::create(Some(parent.path()), 2).unwrap().path().to_owned();
        assert_eq!(folders.map(|folder| folder.exists()), [false, true, true]);
        assert!(running.path().exists() && !finished.exists());
    }
}
