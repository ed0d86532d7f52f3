//! Prometheus blocks. Every read verifies the checksums.
//!
//! A block is a directory `<ulid>/` with `meta.json`, `index` (version 2) and `chunks/000001...`;
//! see `docs/dev/formats/block.md`. [`BlockWriter`] writes a block, [`Block`] reads one, and
//! [`LocalBlocks`] manages those of a data directory. [`crate::bucket`] reads blocks in the bucket
//! by the same [`reader::BlockReader`].

pub(crate) mod ahead;
pub(crate) mod cache;
pub(crate) mod damage;
mod foreign;
pub(crate) mod format;
pub(crate) mod index;
mod inventory;
mod local;
mod matched;
mod meta;
pub(crate) mod plan;
mod postings;
pub(crate) mod reader;
mod section;
mod selections;
pub(crate) mod source;
mod symbols;
mod tables;
mod time_file;
pub(crate) mod verify;
mod writer;

use std::collections::BTreeSet;
use std::path::Path;

use futures::FutureExt;
use journal::files::Files;
use proto::TenantName;
use proto::tombstones::Tombstone;

use crate::packed::KnownSeries;
use crate::series::{Selection, SeriesChunks};
use crate::shards::ShardFilter;
use crate::{PackedSeries, StorageError};
use format::{INDEX_FILE, Origin, SEGMENT_HEADER_BYTES, SEGMENT_MAGIC, segment_path};
use reader::BlockReader;
use source::Source;

pub(crate) use foreign::{COPY_LABEL, NoTenant, is_own_source};
pub use foreign::{ForeignBlocks, ForeignTenant};
pub use local::{DELETION_SUFFIX, LocalBlocks};
pub use meta::{
    BlockFile, BlockMeta, BlockStats, Compaction, Downsample, IndexStats, META_FILE, ThanosMeta,
    is_tagged_as_import, tagged,
};
pub(crate) use meta::{EXTENSION, META_BYTES_MAX};
pub(crate) use meta::{
    is_tagged, is_tagged_as_backdated, tagged_as_backdated, tagged_as_import, ulid_text,
};
pub use selections::{SelectionCache, SelectionCacheStats};
pub(crate) use source::FileSource;
pub use source::{MemorySource, READ_BYTES_MAX, ReadAt};
pub use time_file::TimeFile;
pub(crate) use writer::samples_of;
pub use writer::{BlockSpec, BlockWriter, CREATION_SUFFIX, write_block};
pub(crate) use writer::{MergedSymbols, MergedWriter, publish};

/// Most chunk segments of a block.
pub(crate) const SEGMENTS_MAX: usize = 100_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// Name of the external label that holds the tenant.
    pub tenant_label: String,
    /// How blocks of others are read. `None`: those that name no tenant are refused.
    pub foreign: Option<ForeignBlocks>,
    pub cluster_seed: u64,
}

/// An open block, on a disk or in memory. Its calls block.
pub struct Block {
    pub(crate) reader: BlockReader,
}

impl Block {
    /// Opens a block from its `index` and its segments, in order.
    pub fn open(
        meta: BlockMeta,
        options: &ReadOptions,
        index: impl ReadAt + 'static,
        segments: Vec<Box<dyn ReadAt>>,
    ) -> Result<Block, StorageError> {
        for segment in &segments {
            let head = segment.read_checked(0, SEGMENT_HEADER_BYTES)?;
            check_segment_head(&head, segment.name())?;
        }
        let index = Source::Local(Box::new(index));
        let segments = segments.into_iter().map(Source::Local).collect();
        let reader = at_once(BlockReader::open(meta, options, index, segments))?;
        Ok(Block { reader })
    }

    pub fn open_dir(
        files: &dyn Files,
        dir: &Path,
        options: &ReadOptions,
    ) -> Result<Block, StorageError> {
        let meta = read_meta(files, dir)?;
        let index = FileSource::open(files, &dir.join(INDEX_FILE))?;
        let mut segments: Vec<Box<dyn ReadAt>> = Vec::new();
        while segments.len() < SEGMENTS_MAX {
            let path = dir.join(segment_path(segments.len() as u32));
            let exists =
                files.exists(&path).map_err(StorageError::failed("look for", path.display()))?;
            if !exists {
                break;
            }
            segments.push(Box::new(FileSource::open(files, &path)?));
        }
        Block::open(meta, options, index, segments)
    }

    pub fn meta(&self) -> &BlockMeta {
        &self.reader.meta
    }

    /// The tenant whose samples the block holds.
    pub fn tenant(&self) -> &TenantName {
        &self.reader.tenant
    }

    /// Bytes of memory that the open block takes.
    pub(crate) fn tables_bytes(&self) -> usize {
        self.reader.tables_bytes()
    }

    /// The selected series, sorted by labels, with the chunks that overlap the time. These may also
    /// have samples outside of it.
    pub fn select(&self, selection: &Selection) -> Result<Vec<SeriesChunks>, StorageError> {
        Ok(self.select_packed(selection)?.into_series().collect())
    }

    /// [`Block::select`], packed.
    pub(crate) fn select_packed(
        &self,
        selection: &Selection,
    ) -> Result<PackedSeries, StorageError> {
        at_once(self.reader.select(selection))
    }

    /// The same, where `known` series may be missing.
    pub fn select_beyond(
        &self,
        selection: &Selection,
        known: &KnownSeries,
    ) -> Result<PackedSeries, StorageError> {
        at_once(self.reader.select_beyond(selection, known, None))
    }

    /// The selected series that a filter lets through.
    pub fn select_shards(
        &self,
        selection: &Selection,
        filter: &ShardFilter,
    ) -> Result<PackedSeries, StorageError> {
        at_once(self.reader.select_beyond(selection, &KnownSeries::default(), Some(filter)))
    }

    /// Whether the block has samples that a tombstone of its tenant covers.
    pub fn has_deleted(&self, tombstone: &Tombstone) -> Result<bool, StorageError> {
        at_once(self.reader.has_deleted(tombstone))
    }

    /// Label names of the selected series, without external labels.
    pub fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError> {
        at_once(self.reader.label_names(selection, &BTreeSet::new()))
    }

    pub fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError> {
        at_once(self.reader.label_values(name, selection, &BTreeSet::new()))
    }
}

/// The result of a future that reads only local files.
fn at_once<T>(reading: impl Future<Output = T>) -> T {
    reading.now_or_never().expect("reads of local files block, and never wait for a task")
}

/// Checks the first [`SEGMENT_HEADER_BYTES`] of a segment.
fn check_segment_head(head: &[u8], file: &str) -> Result<(), StorageError> {
    let origin = Origin { file, offset: 0 };
    if head[..4] != SEGMENT_MAGIC.to_be_bytes() {
        return Err(origin.damaged("the magic number of a chunk segment is not there"));
    }
    if head[4] != 1 {
        return Err(origin.damaged(format!("chunk segment version {} is not supported", head[4])));
    }
    Ok(())
}

/// Reads the `meta.json` of a block directory; its ULID must be the directory's name.
pub(crate) fn read_meta(files: &dyn Files, dir: &Path) -> Result<BlockMeta, StorageError> {
    let path = dir.join(META_FILE);
    let name = path.display().to_string();
    let failed = StorageError::failed("read", path.display());
    if files.len(&path).map_err(&failed)? > META_BYTES_MAX {
        return Err(StorageError::corrupt(name, "it is longer than 16 MiB"));
    }
    let meta = BlockMeta::parse(&name, &files.read(&path).map_err(&failed)?)?;
    if dir.file_name().and_then(|n| n.to_str()) != Some(meta.ulid.to_string().as_str()) {
        return Err(StorageError::corrupt(name, format!("it names another block {}", meta.ulid)));
    }
    Ok(meta)
}

/// Merges the answers of several blocks: one entry for each series, sorted by tenant and labels,
/// with its chunks sorted by time. Copies of chunks stay; see [`crate::series`].
pub(crate) fn merge_series(mut all: Vec<SeriesChunks>) -> Vec<SeriesChunks> {
    all.sort_by(|a, b| (&a.tenant, &a.labels).cmp(&(&b.tenant, &b.labels)));
    all.dedup_by(|next, kept| {
        let same = next.tenant == kept.tenant && next.labels == kept.labels;
        if same {
            kept.chunks.append(&mut next.chunks);
            kept.chunks.sort_by_key(|chunk| (chunk.min_ms, chunk.max_ms));
        }
        same
    });
    all
}

/// Selects everything that these matchers match.
#[cfg(test)]
pub(crate) fn everything(matchers: Vec<proto::Matcher>) -> Selection {
    Selection { matchers, start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() }
}

#[cfg(test)]
pub(crate) mod tests;
