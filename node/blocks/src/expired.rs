//! Remembers which blocks have series past their retention rule. Cutoffs move every day, but the
//! result for a block before them changes only with their selectors.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, Hasher};

use proto::maps::FixedHasher;
use proto::tombstones::Tombstone;
use ulid::Ulid;

/// By block, a hash of the selectors that it was searched for, and whether it has their series.
#[derive(Default)]
pub(super) struct ExpiredSeries(BTreeMap<Ulid, (u64, bool)>);

impl ExpiredSeries {
    pub(super) fn keep(&mut self, blocks: &BTreeSet<Ulid>) {
        self.0.retain(|block, _| blocks.contains(block));
    }

    /// Runs `search` unless its result is known.
    pub(super) async fn find<E>(
        &mut self,
        block: Ulid,
        cutoffs: &[&Tombstone],
        search: impl Future<Output = Result<bool, E>>,
    ) -> Result<bool, E> {
        if cutoffs.is_empty() {
            return Ok(false);
        }
        let hash = hash_of(cutoffs);
        let has_expired = match self.0.get(&block) {
            Some((known, has_expired)) if *known == hash => *has_expired,
            _ => search.await?,
        };
        self.0.insert(block, (hash, has_expired));
        Ok(has_expired)
    }
}

fn hash_of(cutoffs: &[&Tombstone]) -> u64 {
    let mut hasher = FixedHasher::default().build_hasher();
    for cutoff in cutoffs {
        for (at, selector) in [&cutoff.matchers].into_iter().chain(&cutoff.except).enumerate() {
            at.hash(&mut hasher);
            selector.iter().for_each(|it| (it.name(), it.op(), it.value()).hash(&mut hasher));
        }
    }
    hasher.finish()
}
