//! Works out what a merge leaves out of an input, before it begins.
//!
//! The symbols of a result are written first. A deleted label value would stay among them unless
//! it is known by then that no remaining series has it.

use proto::tombstones::{DeletedTimes, Tombstone};

use super::input::{Input, InputFiles, Location, blame};
use super::{AHEAD_BYTES_MAX, MergeError, STEP_SERIES};
use crate::block::index::Index;
use crate::block::verify::give_way;
use crate::block::{BlockMeta, ReadOptions};
use crate::erase::{may_have, trim};

#[derive(Clone, Copy)]
pub(crate) struct Erasing<'a> {
    pub(crate) tombstones: &'a [Tombstone],
    /// Which external labels the series show. `None` for blocks on a node's disk, which show none.
    pub(crate) options: Option<&'a ReadOptions>,
}

#[derive(Default)]
pub(super) struct InputErasure {
    /// Tombstones with the ascending ids of the series that they match.
    matches: Vec<(Tombstone, Vec<u32>)>,
    /// The ascending ids of the series that have no other samples.
    pub(super) gone: Vec<u32>,
    /// Whether a remaining series has each symbol. Empty if nothing matches.
    pub(super) used_symbols: Vec<bool>,
}

impl InputErasure {
    pub(super) fn tombstones_of(&self, id: u32) -> impl Iterator<Item = &Tombstone> {
        let matching = self.matches.iter().filter(move |(_, ids)| ids.binary_search(&id).is_ok());
        matching.map(|(tombstone, _)| tombstone)
    }
}

impl Erasing<'_> {
    pub(super) const NOTHING: Erasing<'static> = Erasing { tombstones: &[], options: None };

    pub(super) fn labels_of_all(&self, meta: &BlockMeta) -> Vec<(String, String)> {
        self.options.map(|options| meta.labels_of_all(options)).unwrap_or_default()
    }

    /// `result` has the times of all inputs. A tombstone between two of them matters too, because
    /// their chunks must not be joined across it.
    pub(super) async fn of_input(
        &self,
        meta: &BlockMeta,
        location: Location<'_>,
        result: &BlockMeta,
    ) -> Result<InputErasure, MergeError> {
        let mut erasure = InputErasure::default();
        let tombstones = Vec::from_iter(self.tombstones.iter().filter(|tombstone| {
            may_have(tombstone, result.min_time, result.max_time, meta.resolution_ms())
        }));
        if tombstones.is_empty() {
            return Ok(erasure);
        }
        let failed = |error| blame(meta.ulid, error);
        let of_all = self.labels_of_all(meta);
        let source = InputFiles::find(meta, location).await?.into_index();
        let index = Index::open(source).await.map_err(failed)?;
        for tombstone in tombstones {
            let mut ids = Vec::new();
            let visited = index.visit_matching(tombstone, &of_all, |id, _| {
                ids.push(id);
                true
            });
            visited.await.map_err(failed)?;
            erasure.matches.extend((!ids.is_empty()).then(|| (tombstone.clone(), ids)));
        }
        if !erasure.matches.is_empty() {
            erasure.find_remaining(meta, InputFiles::find(meta, location).await?).await?;
        }
        Ok(erasure)
    }
}

impl InputErasure {
    async fn find_remaining(
        &mut self,
        meta: &BlockMeta,
        files: InputFiles,
    ) -> Result<(), MergeError> {
        // Symbols are sorted, so their positions serve as ranks.
        let mut symbols = 0;
        let position = |_: &str| {
            symbols += 1;
            Ok(symbols - 1)
        };
        let mut input = Input::open(files, position, AHEAD_BYTES_MAX).await?;
        self.used_symbols = vec![false; symbols as usize];
        input.advance().await?;
        for read in 1_usize.. {
            if input.labels().is_none() {
                break;
            }
            let id = input.series().id();
            if remains(&mut input, &self.tombstones_of(id).collect(), meta).await? {
                for (name, value) in input.labels().unwrap_or_default() {
                    self.used_symbols[*name as usize] = true;
                    self.used_symbols[*value as usize] = true;
                }
            } else {
                self.gone.push(id);
            }
            input.advance().await?;
            if read.is_multiple_of(STEP_SERIES) {
                give_way().await;
            }
        }
        if journal::planted!("keep-deleted-symbols") {
            self.used_symbols.clear();
        }
        Ok(())
    }
}

/// Whether the current series of an input has samples that are not deleted.
async fn remains(
    input: &mut Input,
    deleted: &DeletedTimes,
    meta: &BlockMeta,
) -> Result<bool, MergeError> {
    if deleted.is_empty() {
        return Ok(true);
    }
    let locations = &input.series().entry().chunks;
    if locations.iter().all(|chunk| deleted.covers(chunk.min_ms, chunk.max_ms)) {
        return Ok(false);
    }
    let mut chunks = Vec::new();
    input.read_chunks(&(i64::MIN..=i64::MAX), &mut chunks).await?;
    let kept = trim(chunks, deleted, meta.resolution_ms()).map_err(|error| input.blame(error))?;
    Ok(!kept.is_empty())
}
