//! Leaves samples out of an import, and finds those that a deletion will hide.

use std::collections::{BTreeMap, BTreeSet};

use proto::Labels;
use proto::tombstones::{DeletedTimes, Tombstone, label_texts};

use super::local::OpenBlock;
use super::{Importer, Progress, relabel};
use crate::StorageError;
use crate::block::BlockMeta;
use crate::erase::{may_have, trim};

/// What an import does not take as it is. A tombstone stands for some series at some times.
#[derive(Clone, Debug, Default)]
pub struct Sieve {
    /// If there are any, only what they cover is imported. All must have the same times.
    pub only: Vec<Tombstone>,
    /// What they cover is left out.
    pub except: Vec<Tombstone>,
    /// The import stops at a block with anything that they cover. Their `deletion` is the error.
    pub refused: Vec<Tombstone>,
    /// What they cover is imported, and counted as hidden.
    pub deleted: Vec<Tombstone>,
}

/// What an import has met so far. Tombstones appear by their `deletion`.
#[derive(Clone, Debug, Default)]
pub struct Sifted {
    /// The exceptions for which something was left out.
    pub excepted: BTreeSet<String>,
    /// The deletions that hide something.
    pub deletions: BTreeSet<String>,
    /// The deletions for the times of blocks that were imported before, and are not read again.
    pub of_skipped: BTreeSet<String>,
    /// Whether some imported chunk is not hidden as a whole.
    pub has_visible: bool,
    /// The first and the last imported time.
    pub times_ms: Option<(i64, i64)>,
}

impl Sieve {
    /// The times that a series loses. `labels` include those of its block.
    fn left_out<'l>(&self, labels: impl Iterator<Item = [&'l [u8]; 2]> + Clone) -> DeletedTimes {
        let outside = match self.only.iter().find(|only| only.matches(labels.clone())) {
            Some(only) => vec![(i64::MIN, only.start_ms - 1), (only.end_ms + 1, i64::MAX)],
            None if self.only.is_empty() => Vec::new(),
            None => vec![(i64::MIN, i64::MAX)],
        };
        let outside = outside.into_iter().map(|(from, to)| Tombstone::new("", vec![], from, to));
        let outside = Vec::from_iter(outside);
        self.except.iter().filter(|it| it.matches(labels.clone())).chain(&outside).collect()
    }
}

impl Importer<'_> {
    /// Applies to the blocks that follow. Leaving samples out needs [`Importer::set_scratch`].
    pub fn set_sieve(&mut self, sieve: Sieve) {
        self.sieve = sieve;
        self.sifted = Sifted::default();
    }

    /// What the last sieve has met.
    pub fn sifted(&self) -> &Sifted {
        &self.sifted
    }

    /// Leaves out a block that was imported before. Its samples may have been deleted since.
    pub(super) fn skip(&mut self, meta: &BlockMeta) {
        let all = self.sieve.deleted.iter();
        let near =
            all.filter(|it| may_have(it, meta.min_time, meta.max_time, meta.resolution_ms()));
        self.sifted.of_skipped.extend(near.map(|it| it.deletion.clone()));
        (self.report)(Progress::Present(meta));
    }

    /// The block, or a copy without some samples; `None` if that would be empty.
    pub(super) async fn sift(
        &mut self,
        mut block: OpenBlock,
        meta: &mut BlockMeta,
    ) -> Result<Option<OpenBlock>, StorageError> {
        let resolution_ms = meta.resolution_ms();
        let (min_time, max_time) = (meta.min_time, meta.max_time);
        let is_near = |it: &&Tombstone| may_have(it, min_time, max_time, resolution_ms);
        let mut of_all = Vec::from_iter(meta.thanos.clone().unwrap_or_default().labels);
        of_all.retain(|(name, _)| *name != self.target.tenant_label);
        let mut needs_copy = !self.sieve.only.is_empty();
        if needs_copy && !self.sieve.only.iter().any(|it| is_near(&it)) {
            return Ok(None);
        }
        for refused in self.sieve.refused.iter().filter(is_near) {
            if block.index.has_deleted(refused, &of_all).await? {
                return Err(StorageError::Invalid(refused.deletion.clone()));
            }
        }
        for except in self.sieve.except.iter().filter(is_near) {
            if block.index.has_deleted(except, &of_all).await? {
                self.sifted.excepted.insert(except.deletion.clone());
                needs_copy = true;
            }
        }
        if needs_copy {
            let why = "some samples must be left out, which needs a writable --tmp-dir";
            let scratch = self.scratch.as_ref().ok_or(StorageError::Invalid(why.to_owned()))?;
            let none = BTreeMap::new();
            let copy = relabel::with_labels(block, &none, &self.files, scratch, |own, chunks| {
                trim(chunks, &self.sieve.left_out(shown(&of_all, own)), resolution_ms)
            });
            let Some((dir, copy)) = copy.await? else { return Ok(None) };
            if resolution_ms == 0 {
                (meta.min_time, meta.max_time) = (copy.min_time, copy.max_time);
            }
            block = self.open_copy(&dir, copy, meta).await?;
        }
        let mut hidden: BTreeMap<u32, usize> = BTreeMap::new();
        for deleted in self.sieve.deleted.iter().filter(is_near) {
            let times = DeletedTimes::from_iter([deleted]);
            let visited = block.index.visit_matching(deleted, &of_all, |id, series| {
                if series.chunks.iter().any(|it| times.overlaps(it.min_ms, it.max_ms)) {
                    self.sifted.deletions.insert(deleted.deletion.clone());
                    let covered =
                        series.chunks.iter().filter(|it| times.covers(it.min_ms, it.max_ms));
                    let most = hidden.entry(id).or_default();
                    *most = covered.count().max(*most);
                }
                true
            });
            visited.await?;
        }
        self.sifted.has_visible |= (hidden.values().sum::<usize>() as u64) < meta.stats.num_chunks;
        let (first_ms, last_ms) = self.sifted.times_ms.unwrap_or((i64::MAX, i64::MIN));
        self.sifted.times_ms = Some((first_ms.min(meta.min_time), last_ms.max(meta.max_time - 1)));
        Ok(Some(block))
    }
}

/// A matcher takes the first label of its name, and external ones win.
fn shown<'l>(
    of_all: &'l [(String, String)],
    own: &'l Labels,
) -> impl Iterator<Item = [&'l [u8]; 2]> + Clone {
    let external = of_all.iter().map(|(name, value)| [name.as_bytes(), value.as_bytes()]);
    external.chain(label_texts(own.as_bytes()))
}

#[cfg(test)]
mod tests {
    use proto::Matcher;

    use super::*;

    #[test]
    fn a_series_loses_what_is_outside_the_choice_or_excepted() {
        let of =
            |name, value, from, to| Tombstone::new("", vec![Matcher::equal(name, value)], from, to);
        let own = Labels::from_pairs([("__name__", "m")]).unwrap();
        let external = [("env".to_owned(), "a".to_owned())];
        for (only, except, expected) in [
            (vec![], vec![], vec![]),
            (vec![], vec![of("__name__", "m", 5, 9), of("env", "b", 0, 1)], vec![(5, 9)]),
            (vec![of("env", "a", 5, 9)], vec![], vec![(i64::MIN, 4), (10, i64::MAX)]),
            (vec![of("env", "b", 5, 9)], vec![], vec![(i64::MIN, i64::MAX)]),
        ] {
            let sieve = Sieve { only, except, ..Sieve::default() };
            assert_eq!(sieve.left_out(shown(&external, &own)).ranges(), expected);
        }
    }
}
