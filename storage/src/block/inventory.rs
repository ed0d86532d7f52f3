//! Records which blocks a data directory should have, so that a removed folder is noticed.
//!
//! Each block has an empty file `<ULID>_<min time>_<max time>`. Such a file cannot be torn, and a
//! full disk can remove it.
//!
//! Each new block also raises the *revision*, which tells an outdated copy of the inventory from a
//! current one. It is the name of a file, so that a backup tool lists it together with the blocks.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use journal::files::{Files, OpenMode};
use parking_lot::Mutex;
use ulid::Ulid;

use super::BlockMeta;

const REVISION_PREFIX: &str = "revision-";

/// The first time of a block, and the one after its last.
pub(super) type BlockTimes = (i64, i64);

pub(super) struct Inventory {
    files: Arc<dyn Files>,
    dir: PathBuf,
    blocks: Mutex<BTreeMap<Ulid, BlockTimes>>,
    /// Always durable.
    revision: Mutex<u64>,
}

impl Inventory {
    pub(super) fn open(files: Arc<dyn Files>, dir: PathBuf) -> io::Result<Inventory> {
        let entries = match files.list(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let blocks = entries.iter().filter_map(|entry| parse(&entry.name)).collect();
        let revisions = entries.iter().filter_map(|entry| entry.name.strip_prefix(REVISION_PREFIX));
        let revision = revisions.filter_map(|number| number.parse().ok()).max().unwrap_or(0);
        if revision > 0 {
            // The previous process may have been killed before it synced the name.
            files.sync_dir(&dir)?;
        }
        Ok(Inventory { files, dir, blocks: Mutex::new(blocks), revision: Mutex::new(revision) })
    }

    pub(super) fn revision(&self) -> u64 {
        *self.revision.lock()
    }

    /// Raises the revision durably, to `least` or more.
    pub(super) fn raise(&self, least: u64) -> io::Result<()> {
        let mut revision = self.revision.lock();
        if *revision == 0 {
            // An error may have left the name of the directory unsynced.
            self.files.sync_dir(journal::files::parent(&self.dir))?;
        }
        let next = least.max(revision.saturating_add(1));
        self.files.open(&self.revision_path(next), OpenMode::CREATE)?;
        self.files.sync_dir(&self.dir)?;
        let before = std::mem::replace(&mut *revision, next);
        unless_gone(self.files.remove_file(&self.revision_path(before)))
    }

    fn revision_path(&self, revision: u64) -> PathBuf {
        self.dir.join(format!("{REVISION_PREFIX}{revision}"))
    }

    pub(super) fn list(&self) -> BTreeMap<Ulid, BlockTimes> {
        self.blocks.lock().clone()
    }

    /// Does not fail: the next start adds the blocks that have no file.
    pub(super) fn add(&self, meta: &BlockMeta) {
        let times = (meta.min_time, meta.max_time);
        if self.blocks.lock().contains_key(&meta.ulid) {
            return;
        }
        if let Err(error) = self.create(meta.ulid, times) {
            tracing::warn!(block = %meta.ulid, %error, "the block is not in the inventory");
        }
    }

    pub(super) fn create(&self, ulid: Ulid, times: BlockTimes) -> io::Result<()> {
        // A failed creation may still leave the file.
        self.blocks.lock().insert(ulid, times);
        if !self.files.exists(&self.dir)? {
            self.files.create_dir_durable(&self.dir)?;
        }
        self.files.open(&self.path(ulid, times), OpenMode::CREATE)?;
        self.files.sync_dir(&self.dir)
    }

    /// Call this before the block goes.
    pub(super) fn remove(&self, ulid: Ulid) -> io::Result<()> {
        let Some(times) = self.blocks.lock().get(&ulid).copied() else { return Ok(()) };
        unless_gone(self.files.remove_file(&self.path(ulid, times)))?;
        unless_gone(self.files.sync_dir(&self.dir))?;
        self.blocks.lock().remove(&ulid);
        Ok(())
    }

    fn path(&self, ulid: Ulid, times: BlockTimes) -> PathBuf {
        self.dir.join(format!("{ulid}_{}_{}", times.0, times.1))
    }
}

/// The result of work on a file. A file that is gone already is no error.
pub(super) fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn parse(name: &str) -> Option<(Ulid, BlockTimes)> {
    let (ulid, times) = name.split_once('_')?;
    let (min_time, max_time) = times.split_once('_')?;
    Some((ulid.parse().ok()?, (min_time.parse().ok()?, max_time.parse().ok()?)))
}
