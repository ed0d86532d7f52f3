//! A block on the disk that is imported. Its files stay open, because Prometheus may delete it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use journal::files::{File, Files, OpenMode};

use crate::StorageError;
use crate::block::format::{CHUNKS_DIR, INDEX_FILE, segment_path};
use crate::block::index::Index;
use crate::block::source::Source;
use crate::block::verify::verify_segment;
use crate::block::{BlockFile, BlockMeta, FileSource, META_FILE, SEGMENTS_MAX, ThanosMeta};
use crate::chunk::{ENCODING_AGGREGATES, ENCODING_XOR2, has_histograms};
use crate::series::ENCODING_XOR;

/// The segments of a block in order, then its index.
pub(super) struct OpenBlock {
    pub(super) files: Vec<OpenFile>,
    pub(super) index: Index,
    pub(super) segments: Vec<Source>,
}

pub(super) struct OpenFile {
    /// Path below the block's directory.
    pub(super) name: String,
    pub(super) file: Arc<dyn File>,
    pub(super) bytes: u64,
}

impl OpenBlock {
    /// Opens all files of a block, and then verifies every checksum, and that queries can read it.
    pub(super) async fn verified(
        files: &dyn Files,
        dir: &Path,
        meta: &BlockMeta,
    ) -> Result<OpenBlock, StorageError> {
        let (opened, mut sources) = open_files(files, dir)?;
        let index = Index::open(sources.pop().expect("the index is the last file")).await?;
        let mut chunks = 0;
        for source in &sources {
            chunks += verify_segment(source, check_encoding).await?;
        }
        let [first_ms, last_ms] = index.verify(&meta.stats).await?;
        // No job of the nodes accepts such a block.
        if meta.resolution_ms() == 0 && (first_ms < meta.min_time || last_ms > meta.max_time) {
            let reason = "a chunk is outside of the time of its block";
            return Err(StorageError::corrupt(dir.display().to_string(), reason));
        }
        if chunks != meta.stats.num_chunks {
            let reason = format!("it has {chunks} chunks, the meta says {}", meta.stats.num_chunks);
            return Err(StorageError::corrupt(dir.display().to_string(), reason));
        }
        Ok(OpenBlock { files: opened, index, segments: sources })
    }

    /// Those of the labels for which some series have another value.
    pub(super) async fn contested(
        &self,
        labels: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, StorageError> {
        let mut contested = BTreeMap::new();
        for (name, value) in labels {
            let (own, _) = self.index.values_and_lists(&name, &BTreeSet::new()).await?;
            if own.iter().any(|own| *own != value) {
                contested.insert(name, value);
            }
        }
        Ok(contested)
    }

    /// Names its files in a meta.
    pub(super) fn describe(&self, thanos: &mut ThanosMeta) {
        for OpenFile { name, bytes, .. } in &self.files {
            let segment = name.strip_prefix(CHUNKS_DIR).and_then(|rest| rest.strip_prefix('/'));
            thanos.segment_files.extend(segment.map(str::to_owned));
            thanos.files.push(BlockFile { rel_path: name.clone(), size_bytes: Some(*bytes) });
        }
        thanos.files.push(BlockFile { rel_path: META_FILE.to_owned(), size_bytes: None });
    }
}

/// The segments of a block in order, then its index.
pub(super) fn open_files(
    files: &dyn Files,
    dir: &Path,
) -> Result<(Vec<OpenFile>, Vec<Source>), StorageError> {
    let segments = (0..SEGMENTS_MAX as u32).map(segment_path);
    let segments = segments.take_while(|name| files.exists(&dir.join(name)).unwrap_or(true));
    let mut opened = Vec::new();
    let mut sources = Vec::new();
    for name in segments.chain([INDEX_FILE.to_owned()]) {
        let path = dir.join(&name);
        let failed = StorageError::failed("read", path.display());
        let file = files.open(&path, OpenMode::READ).map_err(&failed)?;
        let bytes = file.len().map_err(&failed)?;
        opened.push(OpenFile { name, file, bytes });
        sources.push(Source::Local(Box::new(FileSource::open(files, &path)?)));
    }
    Ok((opened, sources))
}

/// Each query that meets a chunk of another encoding fails.
fn check_encoding(encoding: u8) -> Result<(), StorageError> {
    if [ENCODING_XOR, ENCODING_XOR2, ENCODING_AGGREGATES].contains(&encoding)
        || has_histograms(encoding)
    {
        return Ok(());
    }
    Err(StorageError::Invalid(format!(
        "it has chunks of encoding {encoding}, which queries cannot read"
    )))
}
