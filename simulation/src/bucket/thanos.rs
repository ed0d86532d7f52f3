//! Plays Thanos beside the nodes: it uploads blocks of its own, and its compactor merges those of
//! the nodes. It deletes each marked block after the delay, without a second look.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use journal::files::memory::MemoryFiles;
use storage::block::{BlockMeta, BlockSpec, Compaction, META_FILE};
use storage::bucket::DELETION_MARK_FILE;
use storage::bucket::compaction::RANGE_MS;
use ulid::Ulid;

use super::model::{DAY_MS, KEPT, Model, Piece, write_pieces};
use super::watch::{SeenBlock, Watch};
use crate::run::merged_meta;
use crate::violation::Violation;
use crate::world::store::Store;

pub struct Thanos<'a> {
    pub store: &'a Store,
    pub model: &'a Model,
    pub watch: &'a mut Watch,
    pub now_ms: i64,
}

impl Thanos<'_> {
    /// Uploads a block: a merged one, if it has `sources`.
    pub fn upload(
        &mut self,
        ulid: Ulid,
        pieces: &BTreeSet<Piece>,
        sources: &[BlockMeta],
    ) -> Result<(), Violation> {
        self.write(
            ulid,
            pieces,
            |meta| if sources.is_empty() { meta } else { merged_meta(meta, sources) },
        )
    }

    /// Uploads some series of a block that the bucket never had.
    pub(super) fn upload_part(
        &mut self,
        ulid: Ulid,
        pieces: &BTreeSet<Piece>,
        source: Ulid,
    ) -> Result<(), Violation> {
        let compaction = Compaction { level: 2, sources: vec![source.to_string()] };
        self.write(ulid, pieces, |meta| BlockMeta { compaction, ..meta })
    }

    fn write(
        &mut self,
        ulid: Ulid,
        pieces: &BTreeSet<Piece>,
        change: impl FnOnce(BlockMeta) -> BlockMeta,
    ) -> Result<(), Violation> {
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let tenant = pieces.first().map_or("", |piece| piece.tenant);
        let labels = [("tenant_id".to_owned(), tenant.to_owned())].into();
        let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
        let meta = change(write_pieces(files.clone(), Path::new("/"), spec, pieces));
        for name in ["chunks/000001", "index"] {
            let bytes = files.read(&Path::new("/").join(ulid.to_string()).join(name));
            self.store.write_seen(&format!("{ulid}/{name}"), bytes.expect("it was written"));
        }
        self.store.write_seen(&format!("{ulid}/{META_FILE}"), meta.to_json());
        self.look_at(ulid)
    }

    /// Merges the blocks of the oldest range that has several, and marks them. Returns whether
    /// there was one.
    pub fn merge(&mut self, ulid: Ulid) -> Result<bool, Violation> {
        let Some(sources) = self.choose() else { return Ok(false) };
        let pieces = sources.iter().flat_map(|meta| self.model.pieces_of(meta)).collect();
        self.upload(ulid, &pieces, &sources)?;
        for BlockMeta { ulid, .. } in sources {
            let mark = serde_json::json!({
                "id": ulid.to_string(), "version": 1, "deletion_time": self.now_ms / 1_000,
            });
            self.store.write_seen(&format!("{ulid}/{DELETION_MARK_FILE}"), mark.to_string().into());
            self.look_at(ulid)?;
        }
        Ok(true)
    }

    pub fn delete_marked(&mut self) -> Result<(), Violation> {
        let due =
            self.watch.blocks.values().filter(|block| {
                block.marked_ms.is_some_and(|at_ms| at_ms + 2 * DAY_MS <= self.now_ms)
            });
        for ulid in due.map(|block| block.meta.ulid).collect::<Vec<_>>() {
            self.store.remove_block(&ulid.to_string());
            self.look_at(ulid)?;
        }
        Ok(())
    }

    /// Thanos leaves out a block if a better one has all its sources.
    fn choose(&self) -> Option<Vec<BlockMeta>> {
        let mut blocks: Vec<&SeenBlock> = self.watch.blocks.values().collect();
        blocks.retain(|block| {
            block.is_whole()
                && block.marked_ms.is_none()
                && block.meta.resolution_ms() == 0
                && block.meta.label("tenant_id") == Some(KEPT)
        });
        blocks.sort_by_key(|block| std::cmp::Reverse(block.meta.origins().count()));
        let mut taken = BTreeSet::new();
        let mut ranges: BTreeMap<i64, Vec<BlockMeta>> = BTreeMap::new();
        for SeenBlock { meta, .. } in blocks {
            let before = taken.len();
            taken.extend(meta.origins());
            if taken.len() > before && meta.max_time - meta.min_time <= RANGE_MS {
                ranges.entry(meta.min_time / RANGE_MS).or_default().push(meta.clone());
            }
        }
        ranges.into_values().find(|metas| metas.len() > 1)
    }

    fn look_at(&mut self, ulid: Ulid) -> Result<(), Violation> {
        self.watch.look_at(ulid, self.store, self.model, self.now_ms)
    }
}
