//! A block that a merge reads, from the bucket or from a copy on the disk.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use object_store::ObjectStore;
use proto::tombstones::Tombstone;
use ulid::Ulid;

use super::MergeError;
use super::omissions::InputErasure;
use crate::StorageError;
use crate::block::ahead::ReadAhead;
use crate::block::format::{CHUNKS_DIR, INDEX_FILE, segment_path};
use crate::block::index::{LabelReference, SeriesScan};
use crate::block::source::{ObjectFile, Source};
use crate::block::{BlockMeta, BlockStats, FileSource, SEGMENTS_MAX, samples_of};
use crate::bucket::object_path;
use crate::bucket::remnants::private_pages;
use crate::bucket::upload::size_of;
use crate::series::Chunk;

#[derive(Clone, Copy)]
pub(super) enum Location<'a> {
    /// Below this folder.
    Disk(&'a dyn Files, &'a Path),
    /// In this very folder.
    Folder(&'a dyn Files, &'a Path),
    Bucket(&'a Arc<dyn ObjectStore>),
}

/// The files of an input, which have the sizes that its meta states.
pub(super) struct InputFiles {
    ulid: Ulid,
    stats: BlockStats,
    index: Source,
    pub(super) segments: Vec<Source>,
    pub(super) erasure: InputErasure,
}

pub(super) struct Input {
    ulid: Ulid,
    stats: BlockStats,
    series: SeriesScan,
    segments: ReadAhead,
    has_series: bool,
    erasure: InputErasure,
}

/// Names the input if its content is the cause of the error.
pub(super) fn blame(ulid: Ulid, error: StorageError) -> MergeError {
    let is_of_content = matches!(error, StorageError::Corrupt { .. } | StorageError::Chunk(_));
    MergeError { input: is_of_content.then_some(ulid), error }
}

impl InputFiles {
    pub(super) async fn find(
        meta: &BlockMeta,
        location: Location<'_>,
    ) -> Result<InputFiles, MergeError> {
        let ulid = meta.ulid;
        let stated = meta.file_bytes();
        let lists_segments = stated.keys().any(|name| name.starts_with(CHUNKS_DIR));
        let mut sources = Vec::new();
        let segments = (0..SEGMENTS_MAX as u32).map(segment_path);
        for name in std::iter::once(INDEX_FILE.to_owned()).chain(segments) {
            let stated_bytes = stated.get(name.as_str()).copied();
            let is_optional = name != INDEX_FILE && stated_bytes.is_none();
            if is_optional && lists_segments {
                break;
            }
            let source = match location {
                Location::Disk(files, dir) => {
                    open_local(files, &dir.join(ulid.to_string()).join(&name))?
                }
                Location::Folder(files, dir) => open_local(files, &dir.join(&name))?,
                Location::Bucket(store) => open_object(store, ulid, &name).await?,
            };
            let reason = match (source, stated_bytes) {
                (None, _) if is_optional => break,
                (None, _) => "it is missing".to_owned(),
                (Some(source), Some(bytes)) if source.size() != bytes => {
                    format!("it has {} bytes, the meta says {bytes}", source.size())
                }
                (Some(source), _) => {
                    sources.push(source);
                    continue;
                }
            };
            return Err(blame(ulid, StorageError::corrupt(format!("{ulid}/{name}"), reason)));
        }
        let index = sources.remove(0);
        Ok(InputFiles {
            ulid,
            stats: meta.stats.clone(),
            index,
            segments: sources,
            erasure: InputErasure::default(),
        })
    }

    /// The index for lookups, which need many small reads.
    pub(super) fn into_index(self) -> Source {
        match self.index {
            Source::Object(file) => {
                private_pages(file.store).file(self.ulid, INDEX_FILE, 0, file.size)
            }
            index => index,
        }
    }

    pub(super) fn index_bytes(&self) -> u64 {
        self.index.size()
    }

    pub(super) fn chunk_bytes(&self) -> u64 {
        self.segments.iter().map(Source::size).sum()
    }
}

fn open_local(files: &dyn Files, path: &Path) -> Result<Option<Source>, StorageError> {
    if !files.exists(path).map_err(StorageError::failed("look for", path.display()))? {
        return Ok(None);
    }
    Ok(Some(Source::Local(Box::new(FileSource::open(files, path)?))))
}

async fn open_object(
    store: &Arc<dyn ObjectStore>,
    ulid: Ulid,
    name: &str,
) -> Result<Option<Source>, StorageError> {
    let path = object_path(ulid, name);
    let size = size_of(store.as_ref(), &path).await?;
    Ok(size.map(|size| Source::Object(ObjectFile { store: store.clone(), path, size })))
}

impl Input {
    /// Gives the symbols of an input that the result needs to `number_of`. Its chunks get a buffer
    /// of `ahead_bytes`, its series a quarter of that.
    pub(super) async fn open(
        files: InputFiles,
        mut number_of: impl FnMut(&str) -> Result<u32, StorageError>,
        ahead_bytes: u64,
    ) -> Result<Input, MergeError> {
        let InputFiles { ulid, stats, index, segments, mut erasure } = files;
        let mut is_used = std::mem::take(&mut erasure.used_symbols).into_iter();
        let series = SeriesScan::open(index, ahead_bytes / 4, |text| match is_used.next() {
            Some(false) => Ok(SeriesScan::UNUSED),
            _ => number_of(text),
        });
        let mut series = series.await.map_err(|error| blame(ulid, error))?;
        series.skip(std::mem::take(&mut erasure.gone));
        let segments = ReadAhead::new(segments, ahead_bytes);
        Ok(Input { ulid, stats, series, segments, has_series: false, erasure })
    }

    /// Goes to the first series. `ranks` is the order of the result's symbols.
    pub(super) async fn start(&mut self, ranks: &[u32]) -> Result<(), MergeError> {
        self.series.rank_symbols(ranks);
        self.advance().await
    }

    /// Goes to the next series. After the last one, it checks that none was missed.
    pub(super) async fn advance(&mut self) -> Result<(), MergeError> {
        self.has_series = self.series.advance().await.map_err(|error| self.blame(error))?;
        if !self.has_series {
            self.series.check_counts(&self.stats).map_err(|error| self.blame(error))?;
        }
        Ok(())
    }

    /// The labels of the series, as ranks; `None` after the last one.
    pub(super) fn labels(&self) -> Option<&[LabelReference]> {
        self.has_series.then(|| self.series.entry().labels.as_slice())
    }

    pub(super) fn series(&self) -> &SeriesScan {
        &self.series
    }

    /// The tombstones that match the series.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = &Tombstone> {
        self.erasure.tombstones_of(self.series.id())
    }

    /// Appends those chunks of the series that have samples. They must be within `times_ms`.
    pub(super) async fn read_chunks(
        &mut self,
        times_ms: &RangeInclusive<i64>,
        chunks: &mut Vec<Chunk>,
    ) -> Result<(), MergeError> {
        for location in &self.series.entry().chunks {
            // Thanos' compactor would halt at a result with such a chunk.
            if !times_ms.contains(&location.min_ms) || !times_ms.contains(&location.max_ms) {
                return Err(self.damaged("a chunk is outside of the time of its block"));
            }
            let chunk = self.segments.chunk(*location).await;
            let chunk = chunk.map_err(|error| self.blame(error))?;
            if samples_of(&chunk).map_err(|error| self.blame(error.into()))? > 0 {
                chunks.push(chunk);
            }
        }
        Ok(())
    }

    /// An error that says what is wrong with the series.
    pub(super) fn damaged(&self, reason: &str) -> MergeError {
        self.blame(self.series.damaged(reason))
    }

    /// Names this input if the error is one of content.
    pub(super) fn blame(&self, error: StorageError) -> MergeError {
        blame(self.ulid, error)
    }
}
