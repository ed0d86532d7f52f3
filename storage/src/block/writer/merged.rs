//! Writes the files of a block whose symbols are known before its series, as in a merge. Labels are
//! then pairs of numbers that sort like their texts, and a series costs no work on texts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::labels::{LABEL_NAME_BYTES_MAX, LABEL_VALUE_BYTES_MAX};

use super::index::{SYMBOLS_FILE, SeriesSpool, begin_index};
use super::segments::Segments;
use super::sink::Sink;
use super::symbols::{SymbolBuilder, Symbols};
use super::{BlockSpec, thanos_section};
use crate::StorageError;
use crate::block::format::{CHUNKS_DIR, INDEX_FILE};
use crate::block::index::{ChunkLocation, LabelReference};
use crate::block::{BlockFile, BlockStats, IndexStats, ThanosMeta};
use crate::chunk::{
    Aggregates, CHUNK_BYTES_MAX, ChunkError, ENCODING_AGGREGATES, ENCODING_DECIMAL, sample_count,
};
use crate::series::{Chunk, ENCODING_XOR};

pub(crate) struct MergedSymbols {
    files: Arc<dyn Files>,
    dir: PathBuf,
    symbols: SymbolBuilder,
}

/// Takes the series of the new block.
pub(crate) struct MergedWriter {
    index: Sink,
    symbols: Symbols,
    series: SeriesSpool,
    segments: Segments,
    stats: BlockStats,
    chunks: Vec<ChunkLocation>,
}

impl MergedSymbols {
    /// Begins a block whose files are directly in `dir`.
    pub(crate) fn create(files: Arc<dyn Files>, dir: &Path) -> Result<MergedSymbols, StorageError> {
        let chunks = dir.join(CHUNKS_DIR);
        files.create_dir_all(&chunks).map_err(StorageError::failed("create", chunks.display()))?;
        let symbols = SymbolBuilder::new(files.clone(), &dir.join(SYMBOLS_FILE));
        Ok(MergedSymbols { files, dir: dir.to_owned(), symbols })
    }

    /// The number of a text. Equal texts have one number.
    pub(crate) fn number_of(&mut self, text: &str) -> Result<u32, StorageError> {
        self.symbols.number_of(text.as_bytes())
    }

    /// Writes the symbols. Returns the writer of the series, and the rank of each number.
    pub(crate) fn finish(
        self,
        segment_bytes_max: u64,
    ) -> Result<(MergedWriter, Vec<u32>), StorageError> {
        let MergedSymbols { files, dir, symbols } = self;
        let (index, mut symbols) = begin_index(files.clone(), &dir, symbols)?;
        let ranks = std::mem::take(&mut symbols.ranks);
        let series = SeriesSpool::new(files.clone(), &dir);
        let mut segments = Segments::new(files, &dir, segment_bytes_max);
        // Prometheus needs the folder of segments even without a chunk, and a bucket has no empty
        // folders.
        segments.make_room(0)?;
        let stats = BlockStats::default();
        Ok((MergedWriter { index, symbols, series, segments, stats, chunks: Vec::new() }, ranks))
    }
}

impl MergedWriter {
    /// Whether readers accept these labels: no name or value is empty or too long.
    pub(crate) fn accepts(&self, labels: &[LabelReference]) -> bool {
        labels.iter().all(|(name, value)| {
            self.symbols.fits(*name, LABEL_NAME_BYTES_MAX)
                && self.symbols.fits(*value, LABEL_VALUE_BYTES_MAX)
        })
    }

    /// Adds a series, unless it has no chunks. Its labels are ranks, and must be greater than those
    /// of the one before. Its chunks must be in order, without overlaps.
    pub(crate) fn add(
        &mut self,
        labels: &[LabelReference],
        chunks: &[Chunk],
    ) -> Result<(), StorageError> {
        if chunks.is_empty() {
            return Ok(());
        }
        self.chunks.clear();
        for chunk in chunks {
            self.add_chunk(chunk)?;
        }
        self.series.add(labels, &self.chunks)
    }

    fn add_chunk(&mut self, chunk: &Chunk) -> Result<(), StorageError> {
        let Chunk { min_ms, max_ms, .. } = *chunk;
        if min_ms > max_ms || self.chunks.last().is_some_and(|last| last.max_ms >= min_ms) {
            return Err(StorageError::Invalid("chunks come to a block out of order".into()));
        }
        if chunk.data.len() > CHUNK_BYTES_MAX {
            return Err(ChunkError::TooLong(chunk.data.len()).into());
        }
        let samples = u64::from(samples_of(chunk)?);
        self.stats.num_samples += samples;
        if has_floats(chunk)? {
            self.stats.num_float_samples += samples;
        } else {
            self.stats.num_histogram_samples += samples;
        }
        let reference = self.segments.append(chunk)?;
        self.chunks.push(ChunkLocation { min_ms, max_ms, reference });
        Ok(())
    }

    /// The segments that are complete. The writer does not need their files any more.
    pub(crate) fn closed_segments(&self) -> &[BlockFile] {
        self.segments.closed()
    }

    /// Closes the last segment and writes the index. Returns these parts of the meta, whose files
    /// are the segments in order, the index and the meta itself.
    pub(crate) fn finish(self, spec: BlockSpec) -> Result<(BlockStats, ThanosMeta), StorageError> {
        let MergedWriter { index, symbols, series, segments, stats, .. } = self;
        let stats = BlockStats { num_series: series.series, num_chunks: series.chunks, ..stats };
        let chunk_max_size = segments.entry_bytes_max;
        let mut listed = segments.finish()?;
        let index = series.write(index, symbols)?;
        listed.push(BlockFile { rel_path: INDEX_FILE.into(), size_bytes: Some(index.file_bytes) });
        let index_stats = IndexStats { series_max_size: index.series_bytes_max, chunk_max_size };
        Ok((stats, thanos_section(spec, listed, index_stats)))
    }
}

/// The number of samples in a chunk, or of windows if it is downsampled.
pub(crate) fn samples_of(chunk: &Chunk) -> Result<u16, ChunkError> {
    if chunk.encoding != ENCODING_AGGREGATES {
        return sample_count(&chunk.data);
    }
    let count = Aggregates::of(chunk.view())?.count;
    sample_count(count.ok_or(ChunkError::Aggregate("count"))?.data)
}

fn has_floats(chunk: &Chunk) -> Result<bool, ChunkError> {
    if chunk.encoding != ENCODING_AGGREGATES {
        return Ok([ENCODING_XOR, ENCODING_DECIMAL].contains(&chunk.encoding));
    }
    Ok(Aggregates::of(chunk.view())?.sum.is_none_or(|sum| sum.encoding == ENCODING_XOR))
}
