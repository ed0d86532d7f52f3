//! Tells whether earlier imports have all samples of a block that Mimir or Cortex has compacted.
//!
//! The shards of a split block have the same sources. So an import records each source under a name
//! that includes the shard, and only such a name proves samples.

use std::collections::BTreeSet;

use ulid::Ulid;

use crate::block::BlockMeta;
use crate::import::derived;

const SHARD_LABEL: &str = "__compactor_shard_id__";
/// Most sources that all shards of a block record together. Each result of a job inherits them.
pub(super) const SOURCES_MAX: usize = 4_096;
/// A longer block has its final length of a day.
const GROWING_MS_MAX: i64 = 12 * 3_600_000;

/// How series are divided: by whose hash, and into how many shards.
pub(super) type Split = (&'static str, usize);

/// The series whose hash leaves `index` as the remainder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard {
    pub split: Split,
    index: usize,
}

impl Shard {
    pub(super) const WHOLE: Shard = Shard { split: ("whole", 1), index: 0 };

    /// `None` if the block is split in an unknown way.
    pub(super) fn of(meta: &BlockMeta) -> Option<Shard> {
        let extensions = meta.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
        let partition = extensions.and_then(|it| it.get("partition_info"));
        let shard = match (meta.label(SHARD_LABEL), partition) {
            (None, None) => Shard::WHOLE,
            (Some(text), None) => {
                let (number, count) = text.split_once("_of_")?;
                let index = number.parse::<usize>().ok()?.checked_sub(1)?;
                Shard { split: ("mimir", count.parse().ok()?), index }
            }
            (None, Some(info)) => {
                let number = |key: &str| usize::try_from(info[key].as_u64()?).ok();
                let split = ("cortex", number("partition_count")?);
                Shard { split, index: number("partition_id")? }
            }
            (Some(_), Some(_)) => return None,
        };
        let is_valid = shard.index < shard.count() && shard.count() <= SOURCES_MAX;
        is_valid.then_some(if shard.count() == 1 { Shard::WHOLE } else { shard })
    }

    pub(super) fn count(self) -> usize {
        self.split.1
    }

    /// The name of this shard of a source. A change would make the next run import all again.
    pub(super) fn name(self, source: Ulid) -> Ulid {
        derived(source, format!("{} {} of {}", self.split.0, self.index, self.count()).as_bytes())
    }

    /// Whether a block of this shard names its sources, because a larger one will replace it.
    pub(super) fn is_recorded(self, meta: &BlockMeta, sources: usize) -> bool {
        meta.max_time.saturating_sub(meta.min_time) <= GROWING_MS_MAX
            && sources * self.count() <= SOURCES_MAX
    }

    /// Whether `has` knows the series of this shard for each source. They may have come in a
    /// coarser split, or in one of `others`.
    pub(super) fn is_covered(
        self,
        sources: &[Ulid],
        others: &BTreeSet<Split>,
        has: impl Fn(Ulid) -> bool,
    ) -> bool {
        let coarser = (2..=self.count()).filter(|count| self.count().is_multiple_of(*count));
        let splits = [Shard::WHOLE.split].into_iter().chain(coarser.map(|it| (self.split.0, it)));
        let splits = Vec::from_iter(splits.chain(others.iter().copied()));
        let has_source = |source: &Ulid| {
            splits.iter().any(|split| self.overlapping(*split).all(|it| has(it.name(*source))))
        };
        !sources.is_empty() && sources.iter().all(has_source)
    }

    /// The shards of a split that may have series of this one.
    fn overlapping(self, split: Split) -> impl Iterator<Item = Shard> {
        let common = |it: &usize| split.1.is_multiple_of(*it) && self.count().is_multiple_of(*it);
        let divisor = (1..=split.1).rfind(common).filter(|_| split.0 == self.split.0).unwrap_or(1);
        (self.index % divisor..split.1).step_by(divisor).map(move |index| Shard { split, index })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn shard(count: usize, index: usize) -> Shard {
        if count == 1 { Shard::WHOLE } else { Shard { split: ("mimir", count), index } }
    }

    fn is_covered(wanted: Shard, known: &[Shard]) -> bool {
        let splits = BTreeSet::from_iter(known.iter().map(|shard| shard.split));
        let has = |name: Ulid| known.iter().any(|shard| shard.name(Ulid(7)) == name);
        wanted.is_covered(&[Ulid(7)], &splits, has)
    }

    #[test]
    fn a_shard_is_covered_by_a_coarser_one_or_by_all_finer_ones() {
        assert!(is_covered(shard(4, 3), &[Shard::WHOLE]));
        assert!(is_covered(shard(4, 3), &[shard(2, 1)]));
        assert!(is_covered(shard(2, 1), &[shard(4, 1), shard(4, 3)]));
        let of_cortex = Shard { split: ("cortex", 2), index: 1 };
        assert!(!is_covered(shard(2, 1), &[of_cortex]));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_covered_shard_has_no_series_that_the_known_ones_lack(
            shards in prop::collection::vec((1usize..7).prop_flat_map(|n| (Just(n), 0..n)), 1..9),
        ) {
            let shards = Vec::from_iter(shards.into_iter().map(|(n, i)| shard(n, i)));
            let has = |shard: &Shard, hash: usize| hash % shard.count() == shard.index;
            let mut own = (0..60).filter(|hash| has(&shards[0], *hash));
            let is_known = own.all(|hash| shards[1..].iter().any(|shard| has(shard, hash)));
            prop_assert!(is_known || !is_covered(shards[0], &shards[1..]));
        }
    }
}
