//! Chooses between blocks that have the same samples in different resolutions.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use ulid::Ulid;

use super::listing::ListedBlock;
use crate::series::resolution_rank;

/// The blocks that have samples which no better one has. Of two blocks with the same sources that
/// one is better whose resolution has the lower [`resolution_rank`]. A damaged block replaces no
/// other.
///
/// A block that is replaced in part is needed as a whole: the reader of the samples then takes each
/// from the better block. All blocks have the same external labels, or samples of nodes. For
/// `split` see [`super::origin::split_blocks`].
pub(super) fn needed<'b>(
    blocks: impl Iterator<Item = &'b ListedBlock>,
    resolution_max_ms: i64,
    split: &BTreeSet<Ulid>,
    is_damaged: impl Fn(Ulid) -> bool,
) -> BTreeSet<Ulid> {
    let mut blocks: Vec<&ListedBlock> = blocks.collect();
    blocks.sort_by_key(|block| resolution_rank(block.resolution_ms, resolution_max_ms));
    let mut needed = BTreeSet::new();
    let mut seen = 0;
    for equal in blocks.chunk_by(|a, b| a.resolution_ms == b.resolution_ms) {
        let better = blocks[..seen].iter().filter(|block| !is_damaged(block.ulid));
        // Most blocks have a better one with the same sources, which saves a set of all sources.
        let twins: BTreeSet<&[Ulid]> = better.clone().map(|block| &block.sources[..]).collect();
        let replaced: LazyCell<BTreeSet<Ulid>, _> = LazyCell::new(|| {
            better.flat_map(|block| block.sources.iter().copied().chain(block.identity())).collect()
        });
        let more = equal.iter().filter(|block| {
            let sources = &block.sources[..];
            let is_unproven = split.contains(&block.ulid)
                && block.identity().is_none_or(|identity| !replaced.contains(&identity));
            let is_replaced =
                twins.contains(sources) || sources.iter().all(|source| replaced.contains(source));
            is_unproven || sources.is_empty() || !is_replaced
        });
        needed.extend(more.map(|block| block.ulid));
        seen += equal.len();
    }
    needed
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE_MINUTES_MS: i64 = 300_000;
    const HOUR_MS: i64 = 3_600_000;

    fn block(number: u128, resolution_ms: i64, sources: &[u128]) -> ListedBlock {
        let sources = sources.iter().map(|source| Ulid::from(*source)).collect();
        ListedBlock { ulid: number.into(), resolution_ms, sources, ..ListedBlock::default() }
    }

    #[test]
    fn each_sample_comes_from_the_best_resolution_that_has_it() {
        let blocks = [
            block(1, 0, &[1, 2]),
            block(2, 0, &[3]),
            block(3, FIVE_MINUTES_MS, &[1, 2]),
            block(4, HOUR_MS, &[1, 2]),
            // The raw samples of source 4 have expired.
            block(5, FIVE_MINUTES_MS, &[3, 4]),
        ];
        for (resolution_max_ms, damaged, expected) in [
            (0, 0u128, &[1u128, 2, 5][..]),
            (FIVE_MINUTES_MS, 0, &[3, 5]),
            (HOUR_MS - 1, 0, &[3, 5]),
            (HOUR_MS, 0, &[4, 5]),
            (0, 1, &[1, 2, 3, 5]),
            (HOUR_MS, 4, &[3, 4, 5]),
        ] {
            let found = needed(blocks.iter(), resolution_max_ms, &BTreeSet::new(), |ulid| {
                ulid == Ulid::from(damaged)
            });
            let expected = expected.iter().map(|number| Ulid::from(*number)).collect();
            assert_eq!(found, expected, "{resolution_max_ms} {damaged}");
        }
    }
}
