//! Imports the blocks of a tenant from a bucket of Mimir or Cortex. It only reads that bucket.
//!
//! See docs/dev/adr/0051.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use futures::stream::{self, StreamExt, TryStreamExt};
use journal::files::OpenMode;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use ulid::Ulid;

pub use self::folders::{Folder, folders};
use self::folders::{Objects, read};
use self::shards::{SOURCES_MAX, Shard, Split};
use super::directory::TOMBSTONES_FILE;
use super::{DAY_MS, Importer, PART_BYTES, Progress, derived};
use crate::StorageError;
use crate::block::format::{CHUNKS_DIR, INDEX_FILE, segment_path};
use crate::block::{BlockFile, BlockMeta, META_FILE, SEGMENTS_MAX};
use crate::objstore::Bucket;

mod folders;
mod shards;

const METAS_AT_ONCE: usize = 32;
const PARTS_AT_ONCE: usize = 4;

/// The system that has written a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// Its queries show no external labels.
    Mimir,
    /// Its queries show all external labels but its own.
    Cortex,
}

struct Block {
    /// Without its sources, which take much memory as text.
    meta: BlockMeta,
    /// Empty if they are too many to be looked up, or do not prove its samples.
    sources: Vec<Ulid>,
    shard: Option<Shard>,
    objects: Objects,
}

impl Block {
    fn of(mut meta: BlockMeta, objects: Objects) -> Block {
        let shard = Shard::of(&meta);
        let mut sources = Vec::from_iter(meta.origins().map(|source| on_its_day(source, &meta)));
        if shard.is_none_or(|shard| sources.len() * shard.count() > 2 * SOURCES_MAX)
            || meta.min_time.div_euclid(DAY_MS) < meta.max_time.saturating_sub(1).div_euclid(DAY_MS)
        {
            sources = Vec::new();
        }
        meta.compaction.sources = Vec::new();
        Block { meta, sources, shard, objects }
    }

    /// Its meta with the labels that queries show, and with sources that prove its samples.
    fn as_local(&self, writer: Writer) -> BlockMeta {
        let mut local = self.meta.clone();
        local.ulid = Shard::WHOLE.name(on_its_day(self.meta.ulid, &self.meta));
        let shard = self.shard.filter(|shard| shard.is_recorded(&self.meta, self.sources.len()));
        let sources = shard.iter().flat_map(|shard| self.sources.iter().map(|it| shard.name(*it)));
        // A block that is kept from compaction is recognized only by its own name.
        let names = BTreeSet::from_iter(sources.chain([local.ulid]));
        local.compaction.sources = names.iter().map(Ulid::to_string).collect();
        let thanos = local.thanos.get_or_insert_default();
        thanos.labels.retain(|name, _| writer == Writer::Cortex && !name.starts_with("__"));
        thanos.extensions = None;
        local
    }

    fn files(&self) -> impl Iterator<Item = (String, &ObjectMeta)> {
        let file = |name: String| self.objects.get(&name).map(|object| (name, object));
        let others = [INDEX_FILE, TOMBSTONES_FILE].map(|name| file(name.to_owned()));
        let segments = (0..SEGMENTS_MAX as u32).map(segment_path).map_while(file);
        segments.chain(others.into_iter().flatten())
    }
}

/// Blocks that a tool has split by days may share their sources.
fn on_its_day(source: Ulid, block: &BlockMeta) -> Ulid {
    derived(source, &block.min_time.div_euclid(DAY_MS).to_le_bytes())
}

/// A tool may also split a block into parts of a day. Their sources then prove nothing.
fn forget_split_sources(of_day: &mut [Block]) {
    let mut ends_ms: BTreeMap<Ulid, i64> = BTreeMap::new();
    let mut split = BTreeSet::new();
    for Block { meta, sources, .. } in &*of_day {
        for source in sources {
            let end_ms = ends_ms.entry(*source).or_insert(meta.max_time);
            split.extend((meta.min_time >= *end_ms).then_some(*source));
            *end_ms = meta.max_time.min(*end_ms);
        }
    }
    for block in of_day.iter_mut().filter(|it| it.sources.iter().any(|it| split.contains(it))) {
        block.sources = Vec::new();
    }
}

impl Importer<'_> {
    /// Imports the blocks of a folder that have some of these times. A block that is refused does
    /// not stop the others. `scratch` is an empty folder with room for two blocks.
    ///
    /// # Errors
    /// A bucket or the disk has failed.
    pub async fn folder(
        &mut self,
        source: &Bucket,
        folder: &Folder,
        writer: Writer,
        times: Range<i64>,
        scratch: &Path,
    ) -> Result<(), StorageError> {
        // The copies of the ingesters always overlap.
        self.has_warned_of_overlap = true;
        let listed = folder.blocks(source, &times).await?;
        listed.warnings.into_iter().for_each(|text| (self.report)(Progress::Warning(text)));
        let missing = StorageError::Invalid("the bucket index has it, but it is missing".into());
        (self.report)(Progress::Found(listed.missing.len()));
        listed.missing.iter().for_each(|ulid| self.refuse(&folder.place(*ulid), &missing));
        let blocks = self.read_blocks(source, folder, listed.blocks, &times).await?;
        let names = blocks.iter().flat_map(|it| &it.meta.thanos).flat_map(|it| it.labels.keys());
        let names = names.filter(|name| writer == Writer::Mimir && !name.starts_with("__"));
        for name in BTreeSet::from_iter(names) {
            let text = format!("the external label {name} is dropped, as Mimir's queries do");
            (self.report)(Progress::Warning(text));
        }
        let splits = BTreeSet::from_iter(blocks.iter().filter_map(|it| Some(it.shard?.split)));
        let orphans = orphans(source, &listed.marked, &blocks, &splits, &times).await;
        if let Some(ulid) = orphans.first() {
            (self.report)(Progress::Warning(format!(
                "{} blocks such as {} are marked for deletion and left out, but no other blocks \
                 have all their samples. Unless they have expired, this bucket is incomplete",
                orphans.len(),
                folder.place(*ulid).display()
            )));
        }
        // Only earlier runs count: a live block may have series that its compacted siblings lack.
        let present = Vec::from_iter(blocks.iter().map(|block| {
            let local = block.as_local(writer);
            let Ok(labels) = self.labels_for(&local) else { return false };
            let key = self.key_for(&labels);
            let has = |source: Ulid| self.inventory.has_source(derived(source, &key));
            let shard = block.shard.filter(|_| !listed.held.contains(&block.meta.ulid));
            has(local.ulid) || shard.is_some_and(|it| it.is_covered(&block.sources, &splits, has))
        }));
        for (block, is_present) in blocks.iter().zip(present) {
            let local = block.as_local(writer);
            if is_present && !self.rereads {
                self.skip(&local);
                continue;
            }
            let imported = self.copy(source, block, &local, scratch).await?;
            if let Err(error) = imported {
                self.refuse(&folder.place(block.meta.ulid), &error);
            }
        }
        Ok(())
    }

    /// The oldest samples come first.
    async fn read_blocks(
        &mut self,
        source: &Bucket,
        folder: &Folder,
        listed: BTreeMap<Ulid, Objects>,
        times: &Range<i64>,
    ) -> Result<Vec<Block>, StorageError> {
        let reads = stream::iter(listed).map(|(ulid, objects)| async move {
            let bytes = read(source.store().as_ref(), &objects[META_FILE]).await;
            (ulid, bytes.and_then(|bytes| BlockMeta::parse(META_FILE, &bytes)), objects)
        });
        let mut reads = reads.buffered(METAS_AT_ONCE);
        let mut blocks = Vec::new();
        let nearby = times.start.saturating_sub(DAY_MS)..times.end.saturating_add(DAY_MS);
        while let Some((ulid, meta, objects)) = reads.next().await {
            let error = match of_block(meta)? {
                Ok(meta) if !meta.overlaps(nearby.start, nearby.end) => continue,
                Ok(meta) if meta.resolution_ms() > 0 => {
                    StorageError::Invalid("it is downsampled; import it as a directory".into())
                }
                // Another block of that name would count as imported.
                Ok(meta) if meta.ulid != ulid => {
                    StorageError::corrupt(META_FILE, format!("it is that of {}", meta.ulid))
                }
                Ok(meta) => {
                    blocks.push(Block::of(meta, objects));
                    continue;
                }
                Err(error) => error,
            };
            (self.report)(Progress::Found(1));
            self.refuse(&folder.place(ulid), &error);
        }
        blocks.sort_by_key(|block| block.meta.min_time);
        let day_of = |block: &Block| block.meta.min_time.div_euclid(DAY_MS);
        blocks.chunk_by_mut(|a, b| day_of(a) == day_of(b)).for_each(forget_split_sources);
        blocks.retain(|block| block.meta.overlaps(times.start, times.end - 1));
        (self.report)(Progress::Found(blocks.len()));
        Ok(blocks)
    }

    /// The inner error concerns only this block.
    async fn copy(
        &mut self,
        source: &Bucket,
        block: &Block,
        local: &BlockMeta,
        scratch: &Path,
    ) -> Result<Result<(), StorageError>, StorageError> {
        let mut meta = match self.meta_for(local) {
            Ok(_) if !block.objects.contains_key(INDEX_FILE) => {
                return Ok(Err(StorageError::Invalid(format!("{INDEX_FILE} is missing"))));
            }
            Ok(meta) => meta,
            Err(error) => return Ok(Err(error)),
        };
        (self.report)(Progress::Begun(local));
        if self.is_dry {
            let files = block.files();
            let files =
                files.map(|(rel_path, it)| BlockFile { rel_path, size_bytes: Some(it.size) });
            meta.thanos.get_or_insert_default().files = files.collect();
            self.record(&meta);
            return Ok(Ok(()));
        }
        let dir = scratch.join(block.meta.ulid.to_string());
        let opened = match of_block(self.download(source.store().as_ref(), block, &dir).await)? {
            Ok(()) => self.open_block(&dir, local, &mut meta, Some(scratch)).await,
            Err(error) => Err(error),
        };
        // Its files stay open.
        self.files.remove_dir_all(&dir).map_err(StorageError::failed("remove", dir.display()))?;
        match opened {
            Ok(opened) => self.upload(opened, meta).await.map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn download(
        &self,
        store: &dyn ObjectStore,
        block: &Block,
        dir: &Path,
    ) -> Result<(), StorageError> {
        let failed = StorageError::failed("write a block to", dir.display());
        self.files.create_dir_all(&dir.join(CHUNKS_DIR)).map_err(&failed)?;
        for (name, ObjectMeta { location, size, .. }) in block.files() {
            let file = self.files.open(&dir.join(name), OpenMode::CREATE_NEW).map_err(&failed)?;
            let parts =
                stream::iter((0..*size).step_by(PART_BYTES as usize)).map(|at| async move {
                    let bytes = store.get_range(location, at..(at + PART_BYTES).min(*size)).await;
                    let bytes =
                        bytes.map_err(|it| StorageError::bucket(format!("read {location}"), it));
                    bytes.map(|bytes| (at, bytes))
                });
            let mut parts = parts.buffered(PARTS_AT_ONCE);
            while let Some((at, bytes)) = parts.try_next().await? {
                file.write_all_at(&bytes, at).map_err(&failed)?;
            }
        }
        Ok(())
    }
}

/// The marked blocks that the live ones do not replace, as in a copy that was made during a
/// compaction. One that cannot be read may be half deleted.
async fn orphans(
    source: &Bucket,
    marked: &[ObjectMeta],
    live: &[Block],
    splits: &BTreeSet<Split>,
    times: &Range<i64>,
) -> Vec<Ulid> {
    let reads = stream::iter(marked).map(|object| read(source.store().as_ref(), object));
    let mut reads = reads.buffered(METAS_AT_ONCE);
    let mut orphans = Vec::new();
    while let Some(bytes) = reads.next().await {
        let Ok(meta) = bytes.and_then(|bytes| BlockMeta::parse(META_FILE, &bytes)) else {
            continue;
        };
        let Some((shard, origin)) = Shard::of(&meta).zip(meta.origins().next()) else { continue };
        let origin = on_its_day(origin, &meta);
        let heirs = live.iter().filter(|block| {
            block.meta.overlaps(meta.min_time, meta.max_time)
                && (block.sources.is_empty() || block.sources.contains(&origin))
        });
        let names = BTreeSet::from_iter(heirs.filter_map(|block| Some(block.shard?.name(origin))));
        let is_replaced = shard.is_covered(&[origin], splits, |name| names.contains(&name));
        if !is_replaced && meta.overlaps(times.start, times.end - 1) {
            orphans.push(meta.ulid);
        }
    }
    orphans
}

/// Moves the errors inside that do not keep other blocks from being read.
fn of_block<T>(result: Result<T, StorageError>) -> Result<Result<T, StorageError>, StorageError> {
    use object_store::Error::{NotFound, PermissionDenied};
    match result {
        Err(StorageError::Bucket { source: NotFound { .. }, .. }) => {
            Ok(Err(StorageError::Invalid(
                "it was deleted during the import: a second run brings what has replaced it".into(),
            )))
        }
        Err(error @ StorageError::Bucket { source: PermissionDenied { .. }, .. }) => Ok(Err(error)),
        Err(error) if error.is_retryable() => Err(error),
        result => Ok(result),
    }
}
