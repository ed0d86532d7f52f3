//! The snapshots on a node's disk. All calls block.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use journal::Blocking;
use journal::files::{Files, parent};
use query::functions::rfc3339;
use serde::{Deserialize, Serialize};
use storage::block::{BlockMeta, LocalBlocks, META_FILE};
use storage::bucket::CacheDir;
use storage::merge::packing::StandardCopy;
use ulid::Ulid;

use super::Report;
use crate::backup::SNAPSHOT_FILE;

const DIRECTORY: &str = "snapshots";
/// A snapshot gets its name last. Until then, `snapshots/*` does not match it.
const UNFINISHED: &str = ".unfinished";
const INDEX_FILE: &str = "index";
const CHUNKS_DIRECTORY: &str = "chunks";
/// Each round links only the blocks that are new since the last one.
const LINK_ROUNDS_MAX: usize = 100;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Folder {
    pub name: String,
    pub path: String,
    /// The size of its blocks; `None` if its report cannot be read.
    pub bytes: Option<u64>,
}

pub(super) struct Linked {
    pub meta: Arc<BlockMeta>,
    pub sizes: BTreeMap<String, u64>,
}

impl Linked {
    /// The node itself notices a missing file only when it reads the block.
    pub(super) fn damage(&self) -> Option<String> {
        let is_whole = self.sizes.contains_key(META_FILE)
            && self.meta.file_bytes().iter().all(|(name, n)| self.sizes.get(*name) == Some(n));
        let ulid = self.meta.ulid;
        (!is_whole).then(|| format!("block {ulid}: a file is missing or has the wrong size"))
    }
}

#[derive(Clone)]
pub struct Directory {
    files: Arc<dyn Files>,
    path: PathBuf,
}

impl Directory {
    pub fn new(files: Arc<dyn Files>, data: &Path) -> Directory {
        Directory { files, path: data.join(DIRECTORY) }
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.files.free_bytes(parent(&self.path))
    }

    pub(super) fn as_cache(&self, blocking: Blocking) -> CacheDir {
        CacheDir { files: self.files.clone(), dir: self.unfinished(), blocking }
    }

    pub(super) fn list(&self) -> io::Result<Vec<Folder>> {
        let mut entries = unless_gone(self.files.list(&self.path))?.unwrap_or_default();
        entries.retain(|entry| entry.is_dir && entry.name != UNFINISHED);
        Ok(entries.iter().map(|it| self.folder(&it.name, self.bytes_of(&it.name))).collect())
    }

    fn bytes_of(&self, name: &str) -> Option<u64> {
        let json = self.files.read(&self.path.join(name).join(SNAPSHOT_FILE)).ok()?;
        serde_json::from_slice::<Report>(&json).ok()?.snapshot?.bytes
    }

    pub(super) fn folder_of(&self, time_ms: i64, blocks: &[Linked]) -> Folder {
        self.folder(&name_of(time_ms), Some(blocks.iter().flat_map(|it| it.sizes.values()).sum()))
    }

    fn folder(&self, name: &str, bytes: Option<u64>) -> Folder {
        let path = self.path.join(name);
        // The client has another working directory.
        let path = std::path::absolute(&path).unwrap_or(path);
        Folder { name: name.to_owned(), path: path.display().to_string(), bytes }
    }

    fn unfinished(&self) -> PathBuf {
        self.path.join(UNFINISHED)
    }

    pub(super) fn remove_unfinished(&self) -> io::Result<()> {
        match self.files.exists(&self.unfinished())? {
            true => self.files.remove_dir_all(&self.unfinished()),
            false => Ok(()),
        }
    }

    /// Begins a snapshot with the blocks that the node had at one moment. They have all samples,
    /// because a merge adds its result before it removes its sources.
    pub(super) fn link_blocks(&self, local: &LocalBlocks) -> io::Result<Vec<Linked>> {
        self.remove_unfinished()?;
        self.files.create_dir_durable(&self.unfinished())?;
        let mut linked = BTreeMap::<Ulid, Linked>::new();
        for _ in 0..LINK_ROUNDS_MAX {
            let wanted = BTreeMap::from_iter(local.list().into_iter().map(|it| (it.ulid, it)));
            for (ulid, meta) in &wanted {
                if !linked.contains_key(ulid) {
                    linked.extend(self.link_block(local, meta)?.map(|block| (*ulid, block)));
                }
            }
            if wanted.keys().all(|ulid| linked.contains_key(ulid)) {
                for replaced in linked.keys().filter(|ulid| !wanted.contains_key(ulid)) {
                    self.unlink(*replaced)?;
                }
                return Ok(wanted.keys().filter_map(|ulid| linked.remove(ulid)).collect());
            }
        }
        Err(io::Error::other("blocks are removed faster than they can be linked; try again"))
    }

    /// `None` if the node has removed the block meanwhile.
    fn link_block(&self, local: &LocalBlocks, meta: &Arc<BlockMeta>) -> io::Result<Option<Linked>> {
        let from = local.path(meta.ulid);
        let to = self.path_of(meta.ulid);
        self.files.create_dir_all(&to.join(CHUNKS_DIRECTORY))?;
        let chunks = unless_gone(self.files.list(&from.join(CHUNKS_DIRECTORY)))?;
        let chunks = chunks.iter().flatten().map(|it| format!("{CHUNKS_DIRECTORY}/{}", it.name));
        let mut sizes = BTreeMap::new();
        for name in chunks.chain([INDEX_FILE, META_FILE].map(str::to_owned)) {
            let link = to.join(&name);
            if unless_gone(self.files.hard_link(&from.join(&name), &link))?.is_some() {
                sizes.insert(name, self.files.len(&link)?);
            }
        }
        // A deletion takes the block out of the list before it touches the files.
        if local.meta(meta.ulid).is_none() {
            return self.files.remove_dir_all(&to).map(|()| None);
        }
        Ok(Some(Linked { meta: meta.clone(), sizes }))
    }

    pub(super) fn path_of(&self, block: Ulid) -> PathBuf {
        self.unfinished().join(block.to_string())
    }

    pub(super) fn unlink(&self, block: Ulid) -> io::Result<()> {
        self.files.remove_dir_all(&self.path_of(block))
    }

    pub(super) fn add_copy(&self, copy: &StandardCopy) -> io::Result<Linked> {
        let meta = Arc::new(copy.meta().clone());
        let to = self.path_of(meta.ulid);
        self.files.rename(&copy.dir(), &to)?;
        let mut sizes = BTreeMap::new();
        for name in meta.file_bytes().into_keys().chain([META_FILE]) {
            sizes.insert(name.to_owned(), self.files.len(&to.join(name))?);
        }
        Ok(Linked { meta, sizes })
    }

    /// Adds the records and the report, makes everything durable, and names the snapshot.
    pub(super) fn publish(&self, report: &Report, records: &[(String, Bytes)]) -> io::Result<()> {
        let unfinished = self.unfinished();
        self.files.write_atomic(&unfinished.join(SNAPSHOT_FILE), &serde_json::to_vec(report)?)?;
        for (name, bytes) in records {
            let path = unfinished.join(name);
            self.files.create_dir_all(parent(&path))?;
            self.files.write_atomic(&path, bytes)?;
        }
        self.sync_tree(&unfinished)?;
        self.files.rename(&unfinished, &self.path.join(name_of(report.time_ms)))?;
        self.files.sync_dir(&self.path)
    }

    fn sync_tree(&self, path: &Path) -> io::Result<()> {
        for entry in self.files.list(path)?.iter().filter(|entry| entry.is_dir) {
            self.sync_tree(&path.join(&entry.name))?;
        }
        self.files.sync_dir(path)
    }
}

/// Names sort by time. They have no colon, which `scp` and `tar` would read as the end of a host.
fn name_of(time_ms: i64) -> String {
    let second = rfc3339(time_ms.div_euclid(1_000)).replace(['-', ':', 'Z'], "");
    format!("{second}.{:03}Z", time_ms.rem_euclid(1_000))
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
