//! Remembers which label pairs the matchers of a selection took. Most values are in all partitions,
//! and each would test them again.

use proto::maps::KeyedMap;

use super::symbols::{NameId, PairId, Symbols};

/// No budget counts this memory, so only so many matchers remember so many pairs each.
const MATCHERS_MAX: usize = 4;
const PAIRS_MAX: usize = 14_000;
/// To look a pair up in an index costs as much as to walk over so many.
const LOOKUP_PAIRS: usize = 8;

/// The pairs that were tested for one selection; see [`super::Head::select_partition_with`].
#[derive(Clone, Debug, Default)]
pub struct TestedPairs {
    by_matcher: [Tested; MATCHERS_MAX],
    freed: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tested {
    /// For each pair, whether it was taken.
    pairs: KeyedMap<PairId, bool>,
    taken: Vec<PairId>,
}

impl TestedPairs {
    /// For the first matchers that test values. All is forgotten if a symbol was freed since: its
    /// number may name another pair now.
    pub(super) fn each(&mut self, symbols: &Symbols) -> std::slice::IterMut<'_, Tested> {
        if self.freed != symbols.freed() {
            *self = TestedPairs { freed: symbols.freed(), ..TestedPairs::default() };
        }
        self.by_matcher.iter_mut()
    }
}

impl Tested {
    /// The pairs that were taken, if they are few and the head has no others to test.
    pub(super) fn all_taken(&self, name: NameId, symbols: &Symbols) -> Option<&[PairId]> {
        let tested = self.pairs.len();
        let is_worth = self.taken.len() * LOOKUP_PAIRS <= tested;
        (is_worth && tested == symbols.pairs_with(name)).then_some(&self.taken)
    }

    /// The result of `test`, which runs once for each pair.
    #[inline]
    pub(super) fn takes(&mut self, pair: PairId, test: impl FnOnce() -> bool) -> bool {
        if let Some(is_taken) = self.pairs.get(&pair) {
            return *is_taken;
        }
        let is_taken = test();
        if self.pairs.len() < PAIRS_MAX {
            self.pairs.insert(pair, is_taken);
            self.taken.extend(is_taken.then_some(pair));
        }
        is_taken
    }
}
