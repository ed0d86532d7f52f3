//! Tombstones say which samples of a tenant are deleted.
//!
//! Every query checks its series against them, so that has to be cheap for series that are not
//! deleted. Each tombstone has a *key*, a matcher that needs its label to be present. The keys on
//! one label are combined into a few *gates*, and only a series that passes a gate is checked.

use std::collections::BTreeMap;

use crate::labels::METRIC_NAME;
use crate::{Labels, MatchOp, Matcher};

/// One selector of a deletion.
#[derive(Clone, Debug)]
pub struct Tombstone {
    pub deletion: String,
    /// A series is covered if its stored labels match all of these.
    pub matchers: Vec<Matcher>,
    /// It is spared if it also matches one of these selectors. Only retention rules have any.
    pub except: Vec<Vec<Matcher>>,
    /// The first deleted time, in milliseconds since 1970.
    pub start_ms: i64,
    /// The last deleted time, inclusive.
    pub end_ms: i64,
}

#[derive(Debug, Default)]
pub struct Tombstones {
    all: Vec<Tombstone>,
    /// Sorted by label name.
    gates: Vec<Gate>,
}

#[derive(Debug)]
struct Gate {
    /// Matches whatever one of the keys matches.
    matcher: Matcher,
    /// Each key with the position of its tombstone.
    keys: Vec<(Matcher, usize)>,
}

/// The deleted times of one series, as sorted inclusive ranges that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedTimes(Vec<(i64, i64)>);

impl Tombstone {
    /// A tombstone for the times from `start_ms` to `end_ms`, inclusive.
    pub fn new(deletion: &str, matchers: Vec<Matcher>, start_ms: i64, end_ms: i64) -> Tombstone {
        Tombstone { deletion: deletion.to_owned(), matchers, except: Vec::new(), start_ms, end_ms }
    }

    /// Whether it covers some of these times.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.start_ms <= end_ms && self.end_ms >= start_ms
    }

    /// Whether it covers the series with these label names and values.
    pub fn matches<'l>(&self, labels: impl Iterator<Item = [&'l [u8]; 2]> + Clone) -> bool {
        let is_met = |matcher: &Matcher| {
            let label = labels.clone().find(|[name, _]| *name == matcher.name().as_bytes());
            matcher.matches_bytes(label.map_or(&[], |[_, value]| value))
        };
        self.matchers.iter().all(is_met) && !self.except.iter().any(|it| it.iter().all(is_met))
    }

    /// Whether it may cover a series of this selector.
    pub fn may_match(&self, selector: &[Matcher]) -> bool {
        self.matchers.iter().all(|matcher| outcome(selector, matcher) != Some(false))
            && !self.except.iter().any(|spared| is_within(selector, spared))
    }
}

/// Whether all series of a selector match, or none does; `None` if that is unknown.
pub fn outcome(selector: &[Matcher], matcher: &Matcher) -> Option<bool> {
    let mut same_label = selector.iter().filter(|own| own.name() == matcher.name());
    same_label.find_map(|own| match own.op() {
        MatchOp::Equal => Some(matcher.matches(own.value())),
        _ if own == matcher => Some(true),
        _ => (*own == matcher.negated()).then_some(false),
    })
}

/// Whether all series of a selector are known to match a wider one.
pub fn is_within(selector: &[Matcher], wider: &[Matcher]) -> bool {
    wider.iter().all(|matcher| outcome(selector, matcher) == Some(true))
}

impl Tombstones {
    pub fn new(all: Vec<Tombstone>) -> Tombstones {
        let mut uses: BTreeMap<_, usize> = BTreeMap::new();
        for matcher in all.iter().flat_map(|tombstone| &tombstone.matchers) {
            *uses.entry((matcher.name(), matcher.op(), matcher.value())).or_default() += 1;
        }
        let mut groups: BTreeMap<_, Vec<(Matcher, usize)>> = BTreeMap::new();
        for (at, tombstone) in all.iter().enumerate() {
            // A matcher that few tombstones share probably matches few series.
            let required = tombstone.matchers.iter().filter(|matcher| !matcher.matches_empty());
            let key = required.min_by_key(|m| {
                (uses[&(m.name(), m.op(), m.value())], m.name() == METRIC_NAME, m.op())
            });
            let key = key.cloned().unwrap_or_else(any_series);
            groups.entry((key.name().to_owned(), key.op())).or_default().push((key, at));
        }
        let gates = groups.into_values().flat_map(gates_of).collect();
        Tombstones { all, gates }
    }

    pub fn all(&self) -> &[Tombstone] {
        &self.all
    }

    /// Whether any tombstone covers some of these times.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.all.iter().any(|tombstone| tombstone.overlaps(start_ms, end_ms))
    }

    /// The last time that any tombstone covers.
    pub fn last_ms(&self) -> Option<i64> {
        self.all.iter().map(|tombstone| tombstone.end_ms).max()
    }

    /// Each covered series matches at least one of these.
    pub fn gates(&self) -> impl Iterator<Item = &Matcher> {
        self.gates.iter().map(|gate| &gate.matcher)
    }

    /// The tombstones whose key matches this label. A covered series has such a label.
    #[inline]
    pub fn keyed_by(&self, name: &[u8], value: &[u8]) -> impl Iterator<Item = &Tombstone> {
        let first = self.gates.partition_point(|gate| gate.matcher.name().as_bytes() < name);
        let named =
            self.gates[first..].iter().take_while(move |g| g.matcher.name().as_bytes() == name);
        let keys = named.filter(move |g| g.matcher.matches_bytes(value)).flat_map(|g| &g.keys);
        keys.filter(move |(key, _)| key.matches_bytes(value)).map(|(_, at)| &self.all[*at])
    }

    /// The tombstones that cover the series with these label names and values.
    pub fn covering<'l>(
        &self,
        labels: impl Iterator<Item = [&'l [u8]; 2]> + Clone,
    ) -> impl Iterator<Item = &Tombstone> {
        let keyed = labels.clone().flat_map(|[name, value]| self.keyed_by(name, value));
        keyed.filter(move |tombstone| tombstone.matches(labels.clone()))
    }

    /// The deleted times of the series with these canonical labels.
    pub fn times_of(&self, canonical: &[u8]) -> DeletedTimes {
        self.covering(label_texts(canonical)).collect()
    }

    /// Whether a sample of this series at this time is deleted.
    pub fn covers(&self, labels: &Labels, time_ms: i64) -> bool {
        self.covering(label_texts(labels.as_bytes())).any(|it| it.overlaps(time_ms, time_ms))
    }
}

pub fn label_texts(mut canonical: &[u8]) -> impl Iterator<Item = [&[u8]; 2]> + Clone {
    std::iter::from_fn(move || {
        let (texts, rest) = crate::labels::split_label(canonical)?;
        canonical = rest;
        Some(texts)
    })
}

fn any_series() -> Matcher {
    Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("only regular expressions can fail")
}

/// One gate for keys with the same label and operator if that is possible, or else one for each.
fn gates_of(keys: Vec<(Matcher, usize)>) -> Vec<Gate> {
    match union_of(&keys) {
        Some(matcher) => vec![Gate { matcher, keys }],
        None => {
            keys.into_iter().map(|key| Gate { matcher: key.0.clone(), keys: vec![key] }).collect()
        }
    }
}

fn union_of(keys: &[(Matcher, usize)]) -> Option<Matcher> {
    let [(first, _), _, ..] = keys else { return None };
    let patterns = keys.iter().map(|(key, _)| match key.op() {
        MatchOp::Equal => Some(regex_syntax::escape(key.value())),
        // An open `\Q` would also quote the patterns after it.
        MatchOp::Regex if !key.value().contains("\\Q") => Some(format!("(?:{})", key.value())),
        _ => None,
    });
    Matcher::new(first.name(), MatchOp::Regex, &patterns.collect::<Option<Vec<_>>>()?.join("|"))
        .ok()
}

impl DeletedTimes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first and the last time of each range.
    pub fn ranges(&self) -> &[(i64, i64)] {
        &self.0
    }

    /// Whether some of these times are deleted.
    pub fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.0.iter().any(|(first_ms, last_ms)| *first_ms <= end_ms && *last_ms >= start_ms)
    }

    /// Whether all of these times are deleted.
    pub fn covers(&self, start_ms: i64, end_ms: i64) -> bool {
        self.0.iter().any(|(first_ms, last_ms)| *first_ms <= start_ms && *last_ms >= end_ms)
    }

    /// The number of ranges that end before a time. No range lies between times with equal numbers.
    pub fn ranges_before(&self, time_ms: i64) -> usize {
        self.0.partition_point(|(_, last_ms)| *last_ms < time_ms)
    }
}

impl<'t> FromIterator<&'t Tombstone> for DeletedTimes {
    fn from_iter<I: IntoIterator<Item = &'t Tombstone>>(tombstones: I) -> DeletedTimes {
        let mut ranges = Vec::from_iter(tombstones.into_iter().map(|it| (it.start_ms, it.end_ms)));
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1.saturating_add(1);
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        DeletedTimes(ranges)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const VALUES: [&str; 7] = ["", "a", "a.b", "axb", "a|b", "é\n", "(?i)A"];
    const PATTERNS: [&str; 7] = ["a.*", "a|b", "(?i)A", ".+", "", r"\Qa.b", r"a\|b|"];

    fn matcher() -> impl Strategy<Value = Matcher> {
        let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
        ("[xy]", 0..4_usize, 0..7_usize).prop_map(move |(name, op, value)| {
            let texts = if op < 2 { VALUES } else { PATTERNS };
            Matcher::new(&name, ops[op], texts[value]).unwrap()
        })
    }

    proptest! {
        #[test]
        fn the_gates_find_what_a_check_of_every_tombstone_finds(
            drawn in vec((vec(matcher(), 1..3), 0..20_i64, 0..6_i64), 0..8),
            [x, y] in [0..7_usize, 0..7_usize],
        ) {
            let all = drawn.into_iter().map(|(m, at, more)| Tombstone::new("d", m, at, at + more));
            let tombstones = Tombstones::new(all.collect());
            let pairs = [(METRIC_NAME, "m"), ("x", VALUES[x]), ("y", VALUES[y])];
            let labels = Labels::from_pairs(pairs).unwrap();
            let is_met = |m: &Matcher| m.matches(labels.get(m.name()).unwrap_or(""));
            let times = tombstones.times_of(labels.as_bytes());
            for time_ms in -1..27 {
                let mut all = tombstones.all().iter();
                let expected =
                    all.any(|it| it.overlaps(time_ms, time_ms) && it.matchers.iter().all(is_met));
                prop_assert_eq!(times.covers(time_ms, time_ms), expected);
                prop_assert_eq!(tombstones.covers(&labels, time_ms), expected);
            }
            prop_assert!(times.is_empty() || tombstones.gates().any(is_met));
            prop_assert!(times.ranges().is_sorted_by(|a, b| a.1 + 1 < b.0));
        }
    }

    #[test]
    fn a_hundred_deleted_values_of_a_label_are_one_lookup() {
        let all = (0..100).map(|number| {
            let email = Matcher::equal("email", &format!("{number}@example.org"));
            Tombstone::new("d", vec![Matcher::equal("job", "api"), email], 0, 1)
        });
        let tombstones = Tombstones::new(all.collect());
        let gates =
            Vec::from_iter(tombstones.gates().map(|gate| gate.set_matches().unwrap().len()));
        assert_eq!(gates, [100]);
    }
}
