//! Imports a data directory of Prometheus, a snapshot or one block. It changes nothing there.
//!
//! A running Prometheus adds a merged block and then deletes its sources, at any time. So the
//! directory is listed again and again, until it shows no new block.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ulid::Ulid;

use super::local::OpenBlock;
use super::{Importer, Progress};
use crate::StorageError;
use crate::block::{BlockMeta, COPY_LABEL, META_BYTES_MAX, META_FILE};
use crate::bucket::DELETION_MARK_FILE;
use crate::merge::packing::StandardCopy;

const ROUNDS_MAX: usize = 100;
pub(super) const TOMBSTONES_FILE: &str = "tombstones";
/// Magic number, version and checksum.
const NO_TOMBSTONES_BYTES: u64 = 9;
const TOMBSTONES: &str = "it has deleted series (tombstones), which would show again. Let \
    Prometheus apply them: with --web.enable-admin-api, POST to \
    /api/v1/admin/tsdb/clean_tombstones. Then import again";
const PACKED: &str = "it is packed, so it must be copied: give a writable --tmp-dir";

/// What the rounds of one directory remember.
#[derive(Default)]
struct Seen {
    dirs: BTreeSet<PathBuf>,
    /// The new metas of blocks that were deleted before they were opened.
    gone: Vec<(PathBuf, BlockMeta)>,
    /// End of the newest block.
    end_ms: Option<i64>,
    /// Blocks that another program has uploaded.
    uploaded: usize,
    /// The last raw block with each set of external labels in the bucket.
    last: BTreeMap<BTreeMap<String, String>, BlockMeta>,
    /// Dropped labels by which blocks of the same time differ.
    mixed: BTreeSet<String>,
}

impl Seen {
    /// Notices blocks that may be those of an HA pair, and that lose the label which says so.
    fn compare(&mut self, local: &BlockMeta, meta: &BlockMeta) {
        let (Some(own), Some(new)) = (&local.thanos, &meta.thanos) else { return };
        if local.is_of_nodes() || local.resolution_ms() > 0 {
            return;
        }
        let Some(last) = self.last.insert(new.labels.clone(), local.clone()) else { return };
        // The parts of a split block have other series.
        let sources: BTreeSet<Ulid> = last.origins().collect();
        if last.max_time > local.min_time && !local.origins().any(|s| sources.contains(&s)) {
            let differing = own.labels.iter().filter(|(name, value)| {
                *name != COPY_LABEL && last.label(name).is_some_and(|other| other != *value)
            });
            self.mixed.extend(differing.map(|(name, _)| name.clone()));
        }
    }
}

impl Importer<'_> {
    /// Imports the blocks of a directory. A block that is refused does not stop the others.
    pub async fn directory(&mut self, dir: &Path) -> Result<(), StorageError> {
        let mut seen = Seen::default();
        for _ in 0..ROUNDS_MAX {
            let mut new = self.block_dirs(dir)?;
            new.retain(|dir| seen.dirs.insert(dir.clone()));
            if new.is_empty() {
                return self.finish(dir, seen);
            }
            for (dir, meta) in self.read_metas(new) {
                seen.end_ms = seen.end_ms.max(Some(meta.max_time));
                self.block(dir, &meta, &mut seen).await?;
            }
        }
        let text = format!("{} keeps getting new blocks; import again", dir.display());
        Err(StorageError::Invalid(text))
    }

    fn block_dirs(&self, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
        let entries = self.files.list(dir).map_err(StorageError::failed("list", dir.display()))?;
        if entries.iter().any(|entry| entry.name == META_FILE) {
            return Ok(vec![dir.to_owned()]);
        }
        let blocks = entries.iter().filter(|entry| Ulid::from_string(&entry.name).is_ok());
        let dirs = blocks.map(|entry| dir.join(&entry.name));
        // In a copy of a bucket, such a block has been replaced or has expired.
        Ok(dirs.filter(|dir| !self.exists(&dir.join(DELETION_MARK_FILE))).collect())
    }

    fn exists(&self, path: &Path) -> bool {
        self.files.exists(path).unwrap_or(false)
    }

    fn is_gone(&self, dir: &Path) -> bool {
        matches!(self.files.exists(dir), Ok(false))
    }

    /// The oldest samples first, and a merged block before its sources, which may go at any time.
    fn read_metas(&mut self, dirs: Vec<PathBuf>) -> Vec<(PathBuf, BlockMeta)> {
        let mut blocks = Vec::new();
        (self.report)(Progress::Found(dirs.len()));
        for dir in dirs {
            match self.read_meta(&dir.join(META_FILE)) {
                Ok(meta) => blocks.push((dir, meta)),
                Err(_) if self.is_gone(&dir) => {}
                Err(error) => self.refuse(&dir, &error),
            }
        }
        blocks.sort_by_key(|(_, meta)| (meta.min_time, Reverse(meta.compaction.sources.len())));
        blocks
    }

    fn read_meta(&self, path: &Path) -> Result<BlockMeta, StorageError> {
        let failed = StorageError::failed("read", path.display());
        if self.files.len(path).map_err(&failed)? > META_BYTES_MAX {
            return Err(StorageError::corrupt(META_FILE, "it is longer than 16 MiB"));
        }
        BlockMeta::parse(META_FILE, &self.files.read(path).map_err(&failed)?)
    }

    async fn block(
        &mut self,
        dir: PathBuf,
        local: &BlockMeta,
        seen: &mut Seen,
    ) -> Result<(), StorageError> {
        let mut meta = match self.meta_for(local) {
            Ok(meta) => meta,
            Err(error) => {
                self.refuse(&dir, &error);
                return Ok(());
            }
        };
        seen.compare(local, &meta);
        if self.has(local, &meta) {
            self.skip(local);
            return Ok(());
        }
        (self.report)(Progress::Begun(local));
        let scratch = self.scratch.clone();
        match self.open_block(&dir, local, &mut meta, scratch.as_deref()).await {
            Ok(block) => {
                seen.uploaded += usize::from(self.inventory.has_sources(local));
                self.upload(block, meta).await?;
            }
            Err(_) if self.is_gone(&dir) => seen.gone.push((dir, meta)),
            Err(error) => self.refuse(&dir, &error),
        }
        Ok(())
    }

    pub(super) async fn open_block(
        &mut self,
        dir: &Path,
        local: &BlockMeta,
        meta: &mut BlockMeta,
        scratch: Option<&Path>,
    ) -> Result<OpenBlock, StorageError> {
        let path = dir.join(TOMBSTONES_FILE);
        let bytes = match self.files.len(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            found => found.map_err(StorageError::failed("read", path.display()))?,
        };
        if bytes > NO_TOMBSTONES_BYTES || local.stats.num_tombstones > 0 {
            return Err(StorageError::Invalid(TOMBSTONES.to_owned()));
        }
        let block = if local.is_packed() {
            let scratch = scratch.ok_or_else(|| StorageError::Invalid(PACKED.to_owned()))?;
            let copy = StandardCopy::write(self.files.clone(), dir, local, scratch).await;
            let copy = copy.map_err(|failure| failure.error)?;
            self.open_copy(&copy.dir(), copy.meta().clone(), meta).await?
        } else {
            self.verified_or_repaired(dir, local, meta, scratch).await?
        };
        self.keeping_own_labels(block, meta, scratch).await
    }

    pub(super) fn refuse(&mut self, dir: &Path, error: &StorageError) {
        (self.report)(Progress::Refused(format!("{}: {error}", dir.display())));
    }

    /// Reports what the import lacks.
    fn finish(&mut self, dir: &Path, seen: Seen) -> Result<(), StorageError> {
        let has_wal = self.has_wal(dir);
        if seen.dirs.is_empty() {
            return Err(StorageError::Invalid(no_blocks(dir, has_wal)));
        }
        for (dir, meta) in &seen.gone {
            if !self.inventory.has_sources(meta) {
                let why = "it was deleted during the import, as by Prometheus' retention";
                self.refuse(dir, &StorageError::Invalid(why.to_owned()));
            }
        }
        if seen.uploaded > 0 {
            (self.report)(Progress::Warning(format!(
                "the bucket has {} of these blocks from another program, too, such as a sidecar. \
                 If `granary bucket adopt` shows them with other labels, sums count them twice",
                seen.uploaded
            )));
        }
        for name in &seen.mixed {
            (self.report)(Progress::Warning(format!(
                "blocks of the same time differed in the label {name}, and their samples are now \
                 mixed. If they are of an HA pair, delete the tenant, import them with that label, \
                 and name it in --query.replica-label"
            )));
        }
        if let Some(end_ms) = seen.end_ms.filter(|_| has_wal) {
            (self.report)(Progress::LeftInWal(end_ms));
        }
        Ok(())
    }

    fn has_wal(&self, dir: &Path) -> bool {
        let entries = self.files.list(&dir.join("wal")).unwrap_or_default();
        entries.iter().any(|entry| entry.is_dir || entry.bytes > 0)
    }
}

fn no_blocks(dir: &Path, has_wal: bool) -> String {
    let remedy = if has_wal {
        "its samples are only in the write-ahead log. Take a snapshot: with \
         --web.enable-admin-api, POST to /api/v1/admin/tsdb/snapshot. Then import \
         snapshots/NAME"
    } else {
        "name the directory that has them, with names like 01HZ5T3Q0G8M4N7XW2B9K6RDVE"
    };
    format!("{} has no blocks: {remedy}", dir.display())
}
