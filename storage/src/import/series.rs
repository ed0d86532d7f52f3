//! Writes series as a block that is named by its content, and imports it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use proto::{Labels, SeriesId};
use ulid::Ulid;

use super::local::OpenBlock;
use super::{Importer, Progress};
use crate::block::{BlockMeta, BlockSpec, BlockWriter};
use crate::{Chunk, StorageError};

/// Names the block that is being written.
pub(super) const UNNAMED: Ulid = Ulid(0);

pub(super) struct NewBlock {
    writer: BlockWriter,
    hash: u128,
}

impl NewBlock {
    pub(super) fn create(files: Arc<dyn Files>, scratch: &Path) -> Result<NewBlock, StorageError> {
        let spec = BlockSpec {
            ulid: UNNAMED,
            labels: BTreeMap::new(),
            extension: serde_json::Value::Null,
        };
        Ok(NewBlock { writer: BlockWriter::create(files, scratch, spec)?, hash: 0 })
    }

    pub(super) fn add(&mut self, labels: &Labels, chunks: Vec<Chunk>) -> Result<(), StorageError> {
        for bytes in chunks.iter().map(|chunk| &chunk.data[..]).chain([labels.as_bytes()]) {
            self.hash = SeriesId::of(bytes, self.hash as u64).0;
        }
        self.writer.add(labels, chunks)
    }

    /// Its meta, with a hash of its samples as the ULID; `None` if it has none.
    pub(super) fn finish(self) -> Result<Option<BlockMeta>, StorageError> {
        Ok(self.writer.finish()?.map(|mut meta| {
            meta.ulid = Ulid::from_parts(u64::try_from(meta.min_time).unwrap_or(0), self.hash);
            meta.compaction.sources = vec![meta.ulid.to_string()];
            meta
        }))
    }
}

impl Importer<'_> {
    /// Imports series as one block. The caller has checked that the tenant lacks their samples.
    /// The chunks of each are in order, and `scratch` is an empty folder.
    ///
    /// # Errors
    /// Also if a chunk is damaged.
    pub async fn series(
        &mut self,
        series: BTreeMap<Labels, Vec<Chunk>>,
        scratch: &Path,
    ) -> Result<(), StorageError> {
        self.has_warned_of_overlap = true;
        let mut block = NewBlock::create(self.files.clone(), scratch)?;
        for (labels, chunks) in series {
            block.add(&labels, chunks)?;
        }
        match block.finish()? {
            Some(local) => self.import_new(&local, scratch).await,
            None => Ok(()),
        }
    }

    /// Uploads a finished [`NewBlock`] unless the bucket has it, and removes its files.
    pub(super) async fn import_new(
        &mut self,
        local: &BlockMeta,
        scratch: &Path,
    ) -> Result<(), StorageError> {
        let dir = scratch.join(UNNAMED.to_string());
        let mut meta = self.meta_for(local)?;
        if self.has(local, &meta) {
            self.skip(local);
        } else {
            (self.report)(Progress::Begun(local));
            let block = OpenBlock::verified(self.files.as_ref(), &dir, local).await?;
            let block = self.keeping_own_labels(block, &mut meta, Some(scratch)).await?;
            self.upload(block, meta).await?;
        }
        self.files.remove_dir_all(&dir).map_err(StorageError::failed("remove", dir.display()))
    }
}
