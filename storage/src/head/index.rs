//! The inverted index of a tenant in a partition: maps label pairs to slots.

use std::collections::BTreeMap;

use proto::Matcher;

use super::postings::Postings;
use super::symbols::{NameId, PairId, Symbols};
use super::tested::{Tested, TestedPairs};

/// About how many bytes a pair takes in the map: nodes are half full at worst.
const PAIR_BYTES: i64 = 64;

#[derive(Debug, Default)]
pub struct Index {
    all: Postings,
    /// Sorted by name first, so that all values of a name are a range.
    pairs: BTreeMap<(NameId, PairId), Postings>,
}

impl Index {
    /// Adds a series without its pairs. Returns the bytes by which the index grows.
    pub fn insert(&mut self, slot: u32) -> i64 {
        self.all.insert(slot)
    }

    /// Records that these series have a pair. Returns the bytes by which the index grows.
    pub(crate) fn insert_pair(&mut self, pair: (NameId, PairId), slots: &[u32]) -> i64 {
        let before = self.pairs.len();
        let postings = self.pairs.entry(pair).or_default();
        let grown: i64 = slots.iter().map(|slot| postings.insert(*slot)).sum();
        grown + (self.pairs.len() - before) as i64 * PAIR_BYTES
    }

    /// Removes a series. Returns the bytes by which the index grows, which is mostly less than 0.
    pub fn remove(&mut self, slot: u32, pairs: &[(NameId, PairId)]) -> i64 {
        let before = self.pairs.len();
        let mut grown = self.all.remove(slot);
        for pair in pairs {
            if let Some(postings) = self.pairs.get_mut(pair) {
                grown += postings.remove(slot);
                if postings.is_empty() {
                    self.pairs.remove(pair);
                }
            }
        }
        grown - (before - self.pairs.len()) as i64 * PAIR_BYTES
    }

    pub fn series(&self) -> usize {
        self.all.len()
    }

    pub fn series_with(&self, name: NameId, pair: PairId) -> usize {
        self.pairs.get(&(name, pair)).map_or(0, Postings::len)
    }

    /// All series, ascending.
    pub fn all(&self) -> Vec<u32> {
        let mut slots = Vec::new();
        self.all.decode(&mut slots);
        slots
    }

    /// All label names.
    pub fn names(&self) -> Vec<NameId> {
        let first_from =
            |name| self.pairs.range((name, PairId::MIN)..).next().map(|(key, _)| key.0);
        std::iter::successors(first_from(0), |name| first_from(name.checked_add(1)?)).collect()
    }

    pub(crate) fn pairs_of(&self, name: NameId) -> impl Iterator<Item = (PairId, &Postings)> {
        let range = (name, PairId::MIN)..=(name, PairId::MAX);
        self.pairs.range(range).map(|((_, pair), postings)| (*pair, postings))
    }

    /// Slots of the series that all matchers select, ascending.
    pub fn select(
        &self,
        matchers: &[Matcher],
        symbols: &Symbols,
        tested: &mut TestedPairs,
    ) -> Vec<u32> {
        let mut tested = tested.each(symbols);
        let plans = matchers.iter().map(|matcher| self.plan(matcher, symbols, &mut tested));
        let (mut including, excluding): (Vec<_>, Vec<_>) = plans.partition(|plan| plan.include);
        including.sort_by_key(LookupPlan::size);
        let mut slots = Vec::new();
        let mut rest = including.iter();
        match rest.next() {
            Some(smallest) => smallest.union(&mut slots),
            None => self.all.decode(&mut slots),
        }
        for plan in rest.chain(&excluding) {
            if slots.is_empty() {
                break;
            }
            plan.apply(&mut slots);
        }
        slots
    }

    /// A matcher that matches series without the label excludes the values that it does not match.
    /// Any other includes the values that it matches.
    fn plan(
        &self,
        matcher: &Matcher,
        symbols: &Symbols,
        tested: &mut std::slice::IterMut<'_, Tested>,
    ) -> LookupPlan<'_> {
        let include = !matcher.matches_empty();
        let lists = match matcher.set_matches() {
            Some(values) if include => self.lists_of_values(matcher.name(), &values, symbols),
            _ => self.lists_by_test(matcher, symbols, tested.next()),
        };
        LookupPlan { include, lists }
    }

    fn lists_of_values(&self, name: &str, values: &[&str], symbols: &Symbols) -> Vec<&Postings> {
        let pairs = values.iter().filter_map(|value| symbols.lookup(name, value));
        pairs.filter_map(|pair| self.pairs.get(&(symbols.name_of(pair), pair))).collect()
    }

    fn lists_by_test(
        &self,
        matcher: &Matcher,
        symbols: &Symbols,
        mut tested: Option<&mut Tested>,
    ) -> Vec<&Postings> {
        let Some(name) = symbols.name(matcher.name()) else { return Vec::new() };
        if let Some(pairs) = tested.as_ref().and_then(|tested| tested.all_taken(name, symbols)) {
            return pairs.iter().filter_map(|pair| self.pairs.get(&(name, *pair))).collect();
        }
        let hit = !matcher.matches_empty();
        let taken = self.pairs_of(name).filter(|(pair, _)| {
            let test = || matcher.matches_bytes(symbols.value_bytes(*pair)) == hit;
            tested.as_mut().map_or_else(test, |tested| tested.takes(*pair, test))
        });
        taken.map(|(_, postings)| postings).collect()
    }
}

/// A matcher includes or excludes the union of these lists.
struct LookupPlan<'a> {
    include: bool,
    lists: Vec<&'a Postings>,
}

impl LookupPlan<'_> {
    fn size(&self) -> usize {
        self.lists.iter().map(|list| list.len()).sum()
    }

    /// The lists are disjoint, since a series has one value for a name.
    fn union(&self, out: &mut Vec<u32>) {
        self.lists.iter().for_each(|list| list.decode(out));
        if self.lists.len() > 1 {
            out.sort_unstable();
        }
    }

    fn apply(&self, slots: &mut Vec<u32>) {
        match self.lists.as_slice() {
            [] if self.include => slots.clear(),
            [] => {}
            [list] => list.filter(slots, self.include),
            _ => {
                let mut union = Vec::new();
                self.union(&mut union);
                slots.retain(|slot| union.binary_search(slot).is_ok() == self.include);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::{Labels, MatchOp};

    fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
        Matcher::new(name, op, value).unwrap()
    }

    #[test]
    fn selections_agree_with_a_scan_of_all_series() {
        use MatchOp::*;
        let mut symbols = Symbols::default();
        let mut index = Index::default();
        let mut sets = vec![];
        for i in 0..60u32 {
            let a = format!("{}", i % 3);
            let b = format!("x{}", i % 7);
            let c = format!("{i}");
            let b = if i % 5 == 0 { String::new() } else { b };
            let labels = Labels::from_pairs([("a", a), ("b", b), ("c", c)]).unwrap();
            let mut pairs = vec![];
            symbols.intern(&labels, &mut pairs);
            index.insert(i);
            for pair in pairs {
                index.insert_pair(pair, &[i]);
            }
            sets.push(labels);
        }
        let tests = [
            matcher("a", Equal, "1"),
            matcher("a", NotEqual, "1"),
            matcher("b", Equal, ""),
            matcher("b", NotEqual, ""),
            matcher("b", Regex, "x(1|2)"),
            matcher("b", NotRegex, "x[1-3]"),
            matcher("b", Regex, "x1|"),
            matcher("c", Regex, "1.*"),
            matcher("none", Equal, "x"),
            matcher("none", NotEqual, "x"),
        ];
        for one in &tests {
            for two in &tests {
                let both = [one.clone(), two.clone()];
                let hit =
                    |set: &Labels| both.iter().all(|m| m.matches(set.get(m.name()).unwrap_or("")));
                let expected: Vec<u32> = (0..60).filter(|i| hit(&sets[*i as usize])).collect();
                // The second time all pairs were tested before.
                let tested = &mut TestedPairs::default();
                for _ in 0..2 {
                    assert_eq!(index.select(&both, &symbols, tested), expected, "{both:?}");
                }
            }
        }
    }
}
