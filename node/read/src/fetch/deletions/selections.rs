//! Divides a read of labels into selections that contain no deleted samples. Pure functions.
//!
//! The indexes serve such selections without loading the deleted series, which may be millions.
//! Only what matchers and times cannot separate is read series by series.

use proto::Matcher;
use proto::tombstones::{Tombstone, Tombstones, outcome};
use storage::Selection;

/// Each tombstone matcher costs a read. Beyond this many, only the newest tombstone is split off.
const MATCHERS_MAX: usize = 24;

#[derive(Debug, Default)]
pub(super) struct Divided {
    /// Selections that no tombstone overlaps.
    pub visible: Vec<Selection>,
    /// Selections whose series must be checked one by one.
    pub mixed: Vec<Selection>,
    matchers: usize,
    matchers_max: usize,
}

pub(super) fn divide(selection: Selection, tombstones: &Tombstones) -> Divided {
    let mut latest_first = Vec::from_iter(tombstones.all());
    latest_first.sort_by_key(|tombstone| std::cmp::Reverse(tombstone.end_ms));
    let open = may_cover(&selection, &latest_first);
    let counts = Vec::from_iter(open.iter().map(|tombstone| tombstone.matchers.len()));
    let matchers_max = match counts.first() {
        Some(newest) if counts.iter().sum::<usize>() > MATCHERS_MAX => MATCHERS_MAX.min(*newest),
        _ => MATCHERS_MAX,
    };
    let mut divided = Divided { matchers_max, ..Divided::default() };
    divided.add(selection, &latest_first);
    divided
}

fn may_cover<'t>(selection: &Selection, tombstones: &[&'t Tombstone]) -> Vec<&'t Tombstone> {
    let near = tombstones.iter().filter(|it| it.overlaps(selection.start_ms, selection.end_ms));
    near.filter(|it| it.may_match(&selection.matchers)).copied().collect()
}

fn with(selection: &Selection, matchers: impl IntoIterator<Item = Matcher>) -> Selection {
    let mut selection = selection.clone();
    selection.matchers.extend(matchers);
    selection
}

impl Divided {
    fn add(&mut self, mut selection: Selection, tombstones: &[&Tombstone]) {
        let open = may_cover(&selection, tombstones);
        let Some((first, rest)) = open.split_first() else { return self.visible.push(selection) };
        self.matchers += first.matchers.len();
        if self.matchers > self.matchers_max {
            let all = Tombstones::new(open.into_iter().cloned().collect());
            self.visible.push(with(&selection, all.gates().map(Matcher::negated)));
            let labels = Selection { labels_only: true, ..selection };
            return self.mixed.extend(all.gates().map(|gate| with(&labels, [gate.clone()])));
        }
        for matcher in &first.matchers {
            match outcome(&selection.matchers, matcher) {
                Some(true) => {}
                Some(false) => return self.add(selection, rest),
                None => {
                    self.add(with(&selection, [matcher.negated()]), rest);
                    selection.matchers.push(matcher.clone());
                }
            }
        }
        if first.start_ms > selection.start_ms {
            // An index cannot tell whether a chunk has samples between two deleted ranges.
            if !may_cover(&selection, rest).is_empty() {
                return self.mixed.push(Selection { labels_only: true, ..selection });
            }
            self.visible.push(Selection { end_ms: first.start_ms - 1, ..selection.clone() });
        }
        if first.end_ms < selection.end_ms {
            self.visible.push(Selection { start_ms: first.end_ms + 1, ..selection });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proto::{Labels, MatchOp};

    use super::*;

    const NAMES: [&str; 3] = ["__name__", "a", "b"];

    fn tombstone() -> impl Strategy<Value = Tombstone> {
        let ops = prop::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex]);
        let matcher = (0..3_usize, ops, 0..2_u8).prop_map(|(name, op, value)| {
            Matcher::new(NAMES[name], op, &value.to_string()).unwrap()
        });
        (vec(matcher, 1..4), -4..8_i64, 0..8_i64).prop_map(|(matchers, start, length)| {
            Tombstone::new("", matchers, start, start + length)
        })
    }

    fn has(selection: &Selection, labels: &Labels, time_ms: i64) -> bool {
        (selection.start_ms..=selection.end_ms).contains(&time_ms)
            && selection.matchers.iter().all(|it| it.matches(labels.get(it.name()).unwrap_or("")))
    }

    #[test]
    fn a_hundred_deletions_cost_few_reads() {
        let all = (0..100).map(|n| {
            let own = Matcher::equal("a", &n.to_string());
            Tombstone::new("", vec![Matcher::equal("__name__", "x"), own], i64::MIN, n)
        });
        let divided = divide(Selection::default(), &Tombstones::new(all.collect()));
        let reads = Vec::from_iter(divided.visible.iter().chain(&divided.mixed));
        assert!(reads.len() <= 4 && reads.iter().all(|it| it.matchers.len() <= 3), "{reads:?}");
    }

    proptest! {
        #[test]
        fn all_that_is_not_deleted_is_read_and_no_index_shows_more(all in vec(tombstone(), 1..16)) {
            let tombstones = Tombstones::new(all);
            let whole = Selection { start_ms: 0, end_ms: 9, ..Selection::default() };
            let divided = divide(whole, &tombstones);
            for number in 0..80 {
                let values = [0, 1, 2].map(|bit| (number >> bit & 1).to_string());
                let pairs = NAMES.into_iter().zip(values.iter().map(String::as_str));
                let labels = Labels::from_pairs(pairs).unwrap();
                let time_ms = number / 8;
                let [is_visible, is_mixed] = [&divided.visible, &divided.mixed]
                    .map(|all| all.iter().any(|it| has(it, &labels, time_ms)));
                match tombstones.covers(&labels, time_ms) {
                    true => prop_assert!(!is_visible),
                    false => prop_assert!(is_visible || is_mixed),
                }
            }
        }
    }

    #[test]
    fn deleted_metrics_are_never_read_series_by_series() {
        let of = |name, end_ms| {
            let matchers = vec![Matcher::equal("__name__", name), Matcher::equal("job", "j")];
            Tombstone::new("", matchers, i64::MIN, end_ms)
        };
        let tombstones = Tombstones::new(vec![of("exploded", 5), of("other", 7), of("third", 6)]);
        let whole = Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() };
        assert!(divide(whole, &tombstones).mixed.is_empty());
    }
}
