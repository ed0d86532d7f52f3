//! Judges each change of the bucket. It reads the objects themselves, not the product's lists.
//!
//! - I13: a raw block has exactly the samples of the sources that it names.
//! - I22: a block is marked only while whole, unmarked blocks have all that must be kept of it, and
//!   deleted only while whole ones do. One part of a split block has nothing of another.
//! - I23: no block of others changes before it is handed over.
//! - I11: at rest, each sample of a closed range is in one raw block, and what has expired or was
//!   deleted is in none.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::block::{BlockMeta, META_FILE};
use storage::bucket::DELETION_MARK_FILE;
use storage::bucket::compaction::RANGE_MS;
use ulid::Ulid;

use super::model::{
    FOREIGN, HOUR_MS, Model, Piece, RESOLUTIONS_MS, options, samples_of, series_number,
};
use crate::invariants::i09_bucket_whole::{check_files, everything, open_block};
use crate::invariants::i24_downsampling::{check_aggregates, decode};
use crate::violation::Violation;
use crate::world::store::Store;

/// A block with a meta.
pub struct SeenBlock {
    pub meta: BlockMeta,
    pub pieces: BTreeSet<Piece>,
    /// When it was first seen with a mark.
    pub marked_ms: Option<i64>,
    has_files: bool,
    is_damaged: bool,
}

impl SeenBlock {
    pub fn is_whole(&self) -> bool {
        self.has_files && !self.is_damaged
    }

    /// Whether it has a piece as that resolution needs it.
    fn stands_for(&self, piece: &Piece, resolution_ms: i64) -> bool {
        self.is_whole()
            && [0, resolution_ms].contains(&self.meta.resolution_ms())
            && self.pieces.contains(piece)
    }
}

#[derive(Default)]
pub struct Watch {
    pub blocks: BTreeMap<Ulid, SeenBlock>,
    /// When each piece came to the bucket.
    pub stored_ms: BTreeMap<Piece, i64>,
    /// Whether nodes may change the blocks of others.
    pub is_owned: bool,
}

impl Watch {
    /// Checks the blocks that nodes have changed since the last call.
    pub fn look(&mut self, store: &Store, model: &Model, now_ms: i64) -> Result<(), Violation> {
        for ulid in store.take_changed() {
            let pieces = model.sources.get(&ulid).into_iter().flatten();
            if !self.is_owned && pieces.take(1).any(|piece| piece.tenant == FOREIGN) {
                return Err(Violation::new("I23", format!("a node has changed {ulid}")));
            }
            self.look_at(ulid, store, model, now_ms)?;
        }
        Ok(())
    }

    /// Checks one block after a change.
    pub fn look_at(
        &mut self,
        ulid: Ulid,
        store: &Store,
        model: &Model,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let name = ulid.to_string();
        let objects = store.objects(Some(&name));
        let Some(json) = objects.get(&format!("{ulid}/{META_FILE}")) else {
            let lost = self.blocks.remove(&ulid).and_then(|gone| {
                self.first_lost(&gone, model, now_ms, |_| true).filter(|_| gone.is_whole())
            });
            return lost.map_or(Ok(()), |lost| Err(loss(ulid, "deleted", &lost)));
        };
        let meta = BlockMeta::parse(META_FILE, json).expect("objects are written whole");
        let has_files = check_files(&objects, &name, &meta).is_ok();
        let mut block = self.blocks.remove(&ulid).unwrap_or_else(|| {
            let pieces = model.pieces_of(&meta);
            SeenBlock { meta, pieces, marked_ms: None, has_files: false, is_damaged: false }
        });
        if has_files && !block.has_files && !block.is_damaged {
            check_contents(&block, &objects)?;
            block
                .pieces
                .iter()
                .for_each(|piece| _ = self.stored_ms.entry(*piece).or_insert(now_ms));
        }
        block.has_files = has_files;
        let is_marked = objects.contains_key(&format!("{ulid}/{DELETION_MARK_FILE}"));
        if is_marked && block.marked_ms.is_none() && block.is_whole() {
            let lost = self.first_lost(&block, model, now_ms, |other| other.marked_ms.is_none());
            lost.map_or(Ok(()), |lost| Err(loss(ulid, "marked", &lost)))?;
        }
        block.marked_ms = is_marked.then(|| block.marked_ms.unwrap_or(now_ms));
        self.blocks.insert(ulid, block);
        Ok(())
    }

    /// A piece of a block that must be kept in some resolution, and that none of the others has.
    fn first_lost(
        &self,
        block: &SeenBlock,
        model: &Model,
        now_ms: i64,
        counts: impl Fn(&SeenBlock) -> bool,
    ) -> Option<(Piece, i64)> {
        let own_ms = block.meta.resolution_ms();
        let others = self.blocks.values().filter(|other| other.meta.ulid != block.meta.ulid);
        let others: Vec<&SeenBlock> = others.filter(|other| counts(other)).collect();
        let pieces = block.pieces.iter().filter(|piece| !model.is_deleted(piece));
        let mut needs = pieces.flat_map(|piece| RESOLUTIONS_MS.map(|ms| (*piece, ms)));
        needs.find(|(piece, resolution_ms)| {
            (own_ms == 0 || own_ms == *resolution_ms)
                && piece.is_kept(*resolution_ms, now_ms)
                && !others.iter().any(|other| other.stands_for(piece, *resolution_ms))
        })
    }

    /// Whether damage to a block would by itself lose nothing.
    pub fn is_spare(&self, block: &SeenBlock, model: &Model, now_ms: i64) -> bool {
        block.is_whole() && self.first_lost(block, model, now_ms, |_| true).is_none()
    }

    pub fn note_damage(&mut self, ulid: Ulid) {
        self.blocks.entry(ulid).and_modify(|block| block.is_damaged = true);
    }

    /// Checks the bucket when no job is left, and the last range has been closed for long.
    pub fn check_rest(&self, model: &Model, now_ms: i64) -> Result<(), Violation> {
        for piece in self.stored_ms.keys() {
            let is_managed = piece.tenant != FOREIGN || self.is_owned;
            for resolution_ms in RESOLUTIONS_MS.into_iter().filter(|_| is_managed) {
                let copies = self.blocks.values().filter(|block| {
                    block.meta.resolution_ms() == resolution_ms
                        && block.stands_for(piece, resolution_ms)
                });
                let copies: Vec<Ulid> = copies.map(|block| block.meta.ulid).collect();
                let expected = if model.is_deleted(piece) {
                    0..=0
                } else if piece.is_kept(resolution_ms, now_ms) {
                    1..=if resolution_ms == 0 { 1 } else { usize::MAX }
                } else {
                    // A block expires whole.
                    0..=usize::from(piece.is_kept(resolution_ms, now_ms - RANGE_MS - HOUR_MS))
                };
                if !expected.contains(&copies.len()) {
                    let invariant = if model.is_deleted(piece) { "I22" } else { "I11" };
                    let text = format!("{piece:?} is at {resolution_ms} ms in {copies:?}");
                    return Err(Violation::new(invariant, text));
                }
            }
        }
        Ok(())
    }
}

fn loss(ulid: Ulid, what: &str, lost: &(Piece, i64)) -> Violation {
    let (piece, resolution_ms) = lost;
    let text = format!("{ulid} was {what}, and no other block has {piece:?} at {resolution_ms} ms");
    Violation::new("I22", text)
}

fn check_contents(block: &SeenBlock, objects: &BTreeMap<String, Bytes>) -> Result<(), Violation> {
    let ulid = block.meta.ulid;
    let opened = open_block(objects, &ulid.to_string(), &block.meta, &options());
    let all = opened.and_then(|opened| opened.select(&everything()).map_err(|e| e.to_string()));
    let all = all.map_err(|why| Violation::new("I9", format!("block {ulid}: {why}")))?;
    let mut expected = samples_of(&block.pieces);
    for series in &all {
        let samples = expected.remove(&series_number(&series.labels)).unwrap_or_default();
        let resolution_ms = block.meta.resolution_ms();
        if resolution_ms > 0 {
            check_aggregates(ulid, resolution_ms, &series.chunks, &samples)?;
        } else if !series.chunks.iter().flat_map(|chunk| decode(chunk.view())).eq(samples) {
            let text = format!("{} in {ulid} differs from its sources", series.labels);
            return Err(Violation::new("I13", text));
        }
    }
    let missing = expected.keys().next();
    missing.map_or(Ok(()), |number| Err(Violation::new("I13", format!("{ulid} lacks {number}"))))
}
