//! Divides series into shards by ranges of one label's values.
//!
//! Blocks are sorted by labels, so the chunks of such a shard lie together. A shard is described by
//! ordinary matchers, which every source understands. The first range has no lower bound and the
//! last one no upper bound, so each series is in exactly one shard, whatever its value.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::ops::Range;

use proto::{MatchOp, Matcher};

use super::pace::Pace;
use crate::error::QueryError;

/// Values that agree in this many more characters than all of them do stay together. It bounds the
/// size of the patterns.
const BOUND_CHARS_MAX: usize = 64;

/// The shards of some series.
pub(super) struct Cut {
    label: String,
    /// The beginning that all known values have. Values without it are in the first range.
    prefix: String,
    /// The least value of each range but the first, without the prefix.
    bounds: Vec<String>,
    pub pace: Pace,
}

impl Cut {
    /// One shard with all series.
    pub(super) fn none() -> Cut {
        Cut { label: String::new(), prefix: String::new(), bounds: Vec::new(), pace: Pace::new(1) }
    }

    /// Divides series that are too many for one shard. `None` if the values do not tell them apart.
    pub(super) fn by(label: &str, values: &BTreeSet<String>) -> Option<Cut> {
        let prefix: String = shared(values.first()?, values.last()?).collect();
        let rests = values.iter().map(|value| &value[prefix.len()..]);
        let neighbours = rests.clone().zip(rests.skip(1));
        let bounds = Vec::from_iter(neighbours.filter_map(|(low, high)| bound_between(low, high)));
        let mut pace = Pace::new(bounds.len() + 1);
        pace.shrink(1).then(|| Cut { label: label.to_owned(), prefix, bounds, pace })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bounds.iter().map(|bound| size_of::<String>() + bound.len()).sum()
    }

    pub(super) fn matchers(&self) -> Result<Vec<Matcher>, QueryError> {
        self.matchers_of(self.pace.piece())
    }

    /// The matchers of up to `count` shards with equally many values.
    pub(super) fn even_shards(&self, count: usize) -> Result<Vec<Vec<Matcher>>, QueryError> {
        let ranges = self.bounds.len() + 1;
        let count = count.clamp(1, ranges);
        let start = |shard: usize| shard * ranges / count;
        (0..count).map(|shard| self.matchers_of(start(shard)..start(shard + 1))).collect()
    }

    fn matchers_of(&self, ranges: Range<usize>) -> Result<Vec<Matcher>, QueryError> {
        let lower = ranges.start.checked_sub(1).map(|at| (MatchOp::Regex, &self.bounds[at]));
        let upper = self.bounds.get(ranges.end - 1).map(|bound| (MatchOp::NotRegex, bound));
        let matchers = lower.into_iter().chain(upper).map(|(op, bound)| {
            Matcher::new(&self.label, op, &at_least(&self.prefix, bound))
                .map_err(|error| QueryError::execution(format!("splitting the query: {error}")))
        });
        matchers.collect()
    }
}

fn shared<'t>(one: &'t str, other: &'t str) -> impl Iterator<Item = char> + 't {
    one.chars().zip(other.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a)
}

/// The shortest prefix of `high` that is greater than `low`.
fn bound_between(low: &str, high: &str) -> Option<String> {
    let shared = shared(low, high).count();
    (shared < BOUND_CHARS_MAX).then(|| high.chars().take(shared + 1).collect())
}

/// A pattern for the values that have a prefix, and a rest that does not sort before `bound`.
fn at_least(prefix: &str, bound: &str) -> String {
    let mut pattern = format!("(?s:{}(?:", String::from_iter(prefix.chars().map(escaped)));
    let mut equal = String::new();
    for character in bound.chars() {
        if character < char::MAX {
            let last = escaped(character);
            write!(pattern, "{equal}[^\\x00-{last}]|").expect("a string has room");
        }
        equal += &escaped(character);
    }
    pattern + &equal + ").*)"
}

fn escaped(character: char) -> String {
    match character.is_ascii_alphanumeric() {
        true => character.to_string(),
        false => format!("\\x{{{:x}}}", u32::from(character)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    const VALUE: &str = r"[ab.\\\n\x00é\u{d7ff}\u{e000}\u{10ffff}]{0,4}";

    #[test]
    fn long_equal_beginnings_count_only_if_some_values_lack_them() {
        let [a, b] = ["a", "b"].map(|end| "é".repeat(2_000) + end);
        let first = Cut::by("l", &[a.clone(), b.clone()].into()).unwrap().matchers().unwrap();
        assert!(first[0].matches(&a) && !first[0].matches(&b));
        assert_eq!(Cut::by("l", &["x".to_owned(), a, b].into()).unwrap().bounds, ["é"]);
    }

    proptest! {
        #[test]
        fn any_value_is_in_one_shard_and_each_shard_has_a_known_one(
            known in btree_set(VALUE, 2..12),
            others in vec(VALUE, 0..12),
        ) {
            let mut cut = Cut::by("l", &known).unwrap();
            let mut shards = Vec::new();
            while !cut.pace.piece().is_empty() {
                shards.push(cut.matchers().unwrap());
                cut.pace.advance(1, 0);
            }
            let has = |shard: &[Matcher], value: &str| shard.iter().all(|m| m.matches(value));
            for value in known.iter().chain(&others) {
                prop_assert_eq!(shards.iter().filter(|shard| has(shard, value)).count(), 1);
            }
            prop_assert!(shards.iter().all(|shard| known.iter().any(|value| has(shard, value))));
        }
    }
}
