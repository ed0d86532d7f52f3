//! Divides series into shards by ranges of one label's values.
//!
//! Blocks are sorted by labels, so the chunks of such a shard lie together. A shard is described by
//! ordinary matchers, which every source understands. The first range has no lower bound and the
//! last one no upper bound, so each series is in exactly one shard, whatever its value.

use std::collections::BTreeSet;
use std::fmt::Write;

use proto::{MatchOp, Matcher};

use super::pace::Pace;
use crate::error::QueryError;

/// Values that agree in this many characters stay together. It bounds the size of the patterns.
const BOUND_CHARS_MAX: usize = 64;

/// The shards of some series.
pub(super) struct Cut {
    pub label: String,
    /// The least value of each range but the first.
    bounds: Vec<String>,
    pub pace: Pace,
}

impl Cut {
    /// One shard with all series.
    pub(super) fn none() -> Cut {
        Cut { label: String::new(), bounds: Vec::new(), pace: Pace::new(1) }
    }

    /// Divides series that are too many for one shard. `None` if the values do not tell them apart.
    pub(super) fn by(label: &str, values: &BTreeSet<String>) -> Option<Cut> {
        let neighbours = values.iter().zip(values.iter().skip(1));
        let bounds = Vec::from_iter(neighbours.filter_map(|(low, high)| bound_between(low, high)));
        let mut pace = Pace::new(bounds.len() + 1);
        pace.shrink(1).then(|| Cut { label: label.to_owned(), bounds, pace })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bounds.iter().map(|bound| size_of::<String>() + bound.len()).sum()
    }

    /// The matchers of the shard that is next.
    pub(super) fn matchers(&self) -> Result<Vec<Matcher>, QueryError> {
        let ranges = self.pace.piece();
        let lower = ranges.start.checked_sub(1).map(|at| (MatchOp::Regex, &self.bounds[at]));
        let upper = self.bounds.get(ranges.end - 1).map(|bound| (MatchOp::NotRegex, bound));
        let matchers = lower.into_iter().chain(upper).map(|(op, bound)| {
            Matcher::new(&self.label, op, &at_least(bound))
                .map_err(|error| QueryError::execution(format!("splitting the query: {error}")))
        });
        matchers.collect()
    }
}

/// The shortest prefix of `high` that is greater than `low`.
fn bound_between(low: &str, high: &str) -> Option<String> {
    let shared = low.chars().zip(high.chars()).take_while(|(a, b)| a == b).count();
    (shared < BOUND_CHARS_MAX).then(|| high.chars().take(shared + 1).collect())
}

/// A pattern for all values that do not sort before `bound`.
fn at_least(bound: &str) -> String {
    let mut pattern = "(?s:".to_owned();
    let mut prefix = String::new();
    for character in bound.chars() {
        let escaped = format!("\\x{{{:x}}}", u32::from(character));
        if character < char::MAX {
            write!(pattern, "{prefix}[^\\x00-{escaped}].*|").expect("a string has room");
        }
        match character.is_ascii_alphanumeric() {
            true => prefix.push(character),
            false => prefix.push_str(&escaped),
        }
    }
    pattern + &prefix + ".*)"
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    const VALUE: &str = r"[ab.\\\n\x00é\u{d7ff}\u{e000}\u{10ffff}]{0,4}";

    #[test]
    fn values_with_long_equal_beginnings_do_not_divide_series() {
        let values = |shared| ["a", "b"].map(|end| "é".repeat(shared) + end).into();
        assert_eq!(
            Cut::by("l", &values(BOUND_CHARS_MAX - 1)).unwrap().matchers().unwrap().len(),
            1
        );
        assert!(Cut::by("l", &values(BOUND_CHARS_MAX)).is_none());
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
