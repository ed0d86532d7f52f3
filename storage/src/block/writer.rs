//! Writes the directory of a block: chunk segments as series are added, then index and `meta.json`.
//!
//! The directory is called `<ulid>.tmp-for-creation` until all its files are synced. So a directory
//! whose name is a ULID is always whole.

mod index;
mod merged;
mod overlap;
mod segments;
mod sink;
mod symbols;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::{Files, OpenMode};
use proto::Labels;
use ulid::Ulid;

use super::format::{CHUNKS_DIR, INDEX_FILE, SEGMENT_BYTES_MAX};
use super::index::ChunkLocation;
use super::meta::{
    BlockFile, BlockMeta, BlockStats, Compaction, EXTENSION, IndexStats, META_FILE, SOURCE,
    ThanosMeta,
};
use crate::StorageError;
use crate::chunk::sample_count;
use crate::series::{Chunk, ENCODING_XOR};
use index::IndexBuilder;
use segments::Segments;

pub(crate) use merged::samples_of;
pub(crate) use merged::{MergedSymbols, MergedWriter};

/// Suffix of a directory that is being written.
pub const CREATION_SUFFIX: &str = ".tmp-for-creation";

/// Identity and labels of a new block.
#[derive(Clone, Debug)]
pub struct BlockSpec {
    pub ulid: Ulid,
    /// External labels: tenant, replica and those of the operator.
    pub labels: BTreeMap<String, String>,
    /// Granary's section of `meta.json`: an object, or null for none.
    pub extension: serde_json::Value,
}

/// A block that is being written. If it is dropped unfinished, a directory with [`CREATION_SUFFIX`]
/// stays, which the next start removes.
pub struct BlockWriter {
    files: Arc<dyn Files>,
    dir: PathBuf,
    building: PathBuf,
    spec: BlockSpec,
    segments: Segments,
    index: IndexBuilder,
    last: Option<Labels>,
    stats: BlockStats,
    min_ms: i64,
    max_ms: i64,
    chunks: Vec<ChunkLocation>,
}

impl BlockWriter {
    /// Begins a block in the directory `dir`.
    pub fn create(
        files: Arc<dyn Files>,
        dir: &Path,
        spec: BlockSpec,
    ) -> Result<BlockWriter, StorageError> {
        let building = dir.join(format!("{}{CREATION_SUFFIX}", spec.ulid));
        let chunks = building.join(CHUNKS_DIR);
        files.create_dir_all(&chunks).map_err(StorageError::failed("create", chunks.display()))?;
        Ok(BlockWriter {
            segments: Segments::new(files.clone(), &building, SEGMENT_BYTES_MAX),
            index: IndexBuilder::new(files.clone(), &building),
            files,
            dir: dir.to_owned(),
            building,
            spec,
            last: None,
            stats: BlockStats::default(),
            min_ms: i64::MAX,
            max_ms: i64::MIN,
            chunks: Vec::new(),
        })
    }

    /// Adds a series. Series must be added in the order of their labels, each once, without
    /// external labels. One without chunks is left out. Chunks may have any order and may overlap.
    pub fn add(&mut self, labels: &Labels, chunks: Vec<Chunk>) -> Result<(), StorageError> {
        if self.last.as_ref().is_some_and(|last| last >= labels) {
            let message = format!("series come to a block out of order: {labels}");
            return Err(StorageError::Invalid(message));
        }
        self.chunks.clear();
        for chunk in overlap::in_order(chunks)? {
            self.add_chunk(&chunk)?;
        }
        if !self.chunks.is_empty() {
            self.index.add(labels, &self.chunks)?;
        }
        self.last = Some(labels.clone());
        Ok(())
    }

    fn add_chunk(&mut self, chunk: &Chunk) -> Result<(), StorageError> {
        let samples = u64::from(sample_count(&chunk.data)?);
        if chunk.min_ms > chunk.max_ms || samples == 0 {
            return Err(StorageError::Invalid("an empty chunk comes to a block".into()));
        }
        let reference = self.segments.append(chunk)?;
        let min_ms = chunk.min_ms;
        let max_ms = chunk.max_ms;
        self.chunks.push(ChunkLocation { min_ms, max_ms, reference });
        self.min_ms = self.min_ms.min(min_ms);
        self.max_ms = self.max_ms.max(max_ms);
        self.stats.num_samples += samples;
        if chunk.encoding == ENCODING_XOR {
            self.stats.num_float_samples += samples;
        } else {
            self.stats.num_histogram_samples += samples;
        }
        Ok(())
    }

    /// Finishes the block. Durable on return. Without any series there is no block, and the answer
    /// is `None`.
    pub fn finish(self) -> Result<Option<BlockMeta>, StorageError> {
        let files = self.files.clone();
        let building = self.building.clone();
        let dir = self.dir.clone();
        if self.index.series() == 0 {
            files
                .remove_dir_all(&building)
                .map_err(StorageError::failed("remove", building.display()))?;
            return Ok(None);
        }
        let meta = self.finish_files()?;
        publish(files.as_ref(), &building, &dir, &meta)?;
        Ok(Some(meta))
    }

    fn finish_files(mut self) -> Result<BlockMeta, StorageError> {
        let chunk_max_size = self.segments.entry_bytes_max;
        let mut listed = self.segments.finish()?;
        self.stats.num_series = self.index.series();
        self.stats.num_chunks = self.index.chunks();
        let index = self.index.write(&self.building)?;
        listed.push(BlockFile {
            rel_path: INDEX_FILE.to_owned(),
            size_bytes: Some(index.file_bytes),
        });
        let index_stats = IndexStats { series_max_size: index.series_bytes_max, chunk_max_size };
        let mut meta = BlockMeta {
            ulid: self.spec.ulid,
            min_time: self.min_ms,
            max_time: self.max_ms.saturating_add(1),
            stats: self.stats,
            compaction: Compaction { level: 1, sources: vec![self.spec.ulid.to_string()] },
            version: 1,
            thanos: Some(thanos_section(self.spec, listed, index_stats)),
        };
        meta.seal();
        Ok(meta)
    }
}

/// Adds the meta to the synced files in `building`, and makes that a block of `dir`.
pub(crate) fn publish(
    files: &dyn Files,
    building: &Path,
    dir: &Path,
    meta: &BlockMeta,
) -> Result<(), StorageError> {
    write_durably(files, &building.join(META_FILE), &meta.to_json())?;
    let name = dir.join(meta.ulid.to_string());
    let failed = StorageError::failed("name the block", name.display());
    files.sync_dir(&building.join(CHUNKS_DIR)).map_err(&failed)?;
    files.sync_dir(building).map_err(&failed)?;
    files.rename(building, &name).map_err(&failed)?;
    files.sync_dir(dir).map_err(&failed)
}

fn thanos_section(
    spec: BlockSpec,
    mut files: Vec<BlockFile>,
    index_stats: IndexStats,
) -> ThanosMeta {
    let segment =
        |f: &BlockFile| f.rel_path.strip_prefix(CHUNKS_DIR)?.strip_prefix('/').map(str::to_owned);
    let segment_files = files.iter().filter_map(segment).collect();
    files.push(BlockFile { rel_path: META_FILE.to_owned(), size_bytes: None });
    let extensions =
        (!spec.extension.is_null()).then(|| serde_json::json!({ EXTENSION: spec.extension }));
    ThanosMeta {
        version: 1,
        labels: spec.labels,
        source: SOURCE.to_owned(),
        segment_files,
        files,
        index_stats,
        extensions,
        ..ThanosMeta::default()
    }
}

fn write_durably(files: &dyn Files, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let failed = StorageError::failed("write", path.display());
    let file = files.open(path, OpenMode::CREATE_NEW).map_err(&failed)?;
    file.write_all_at(bytes, 0).map_err(&failed)?;
    file.sync_all().map_err(&failed)
}

/// Writes a block with these series, which are sorted by labels; see [`BlockWriter`].
pub fn write_block(
    files: Arc<dyn Files>,
    dir: &Path,
    spec: BlockSpec,
    series: impl IntoIterator<Item = (Labels, Vec<Chunk>)>,
) -> Result<Option<BlockMeta>, StorageError> {
    let mut writer = BlockWriter::create(files, dir, spec)?;
    for (labels, chunks) in series {
        writer.add(&labels, chunks)?;
    }
    writer.finish()
}
