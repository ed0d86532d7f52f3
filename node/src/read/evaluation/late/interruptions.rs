//! Finds the series that one failed scrape may have taken from a rule's query.
//!
//! A pair that is stored once has no second server to show them, so alerts on them keep their state
//! until the next scrape. Only `up` tells such a stale marker from the end of a series.

use std::collections::{BTreeMap, BTreeSet};

use proto::is_stale;
use query::Columns;
use serde::{Deserialize, Serialize};

use super::{ARRIVAL_MS, hash_of, keep_shared};

/// Most scrapes that a query tracks.
const SCRAPES_MAX: usize = 1 << 14;

/// The series of one target that have a stale marker from the same scrape.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Interruption {
    /// The labels that they share.
    pub labels: BTreeMap<String, String>,
    /// The time of the scrape before.
    pub value_ms: i64,
    pub marker_ms: i64,
}

/// What the recent samples of `up` say about scrapes.
#[derive(Default)]
pub(crate) struct ScrapeOutcomes {
    /// The times of a good scrape and of the failed one after it. They identify a target even if
    /// its series have another `job` and `instance`, as with `honor_labels`.
    failures: BTreeSet<[i64; 2]>,
    /// Each target whose last scrape was good, and its time.
    last_good: BTreeSet<(u64, i64)>,
}

impl ScrapeOutcomes {
    pub(crate) fn add(&mut self, labels: &[(String, String)], up: &[(i64, f64)]) {
        let failures = up.array_windows().filter(|[before, next]| before.1 == 1.0 && next.1 == 0.0);
        self.failures.extend(failures.map(|[before, next]| [before.0, next.0]));
        if let Some(&(time_ms, 1.0)) = up.last() {
            let target = target_of(labels.iter().map(|(name, value)| (&**name, &**value)));
            self.last_good.insert((target, time_ms));
        }
    }

    /// The sample of `up` can arrive after the markers, so the lack of one counts too.
    pub(crate) fn is_failure(&self, scrape: &Interruption) -> bool {
        let target = target_of(scrape.labels.iter().map(|(name, value)| (&**name, &**value)));
        self.failures.contains(&[scrape.value_ms, scrape.marker_ms])
            || self.last_good.contains(&(target, scrape.value_ms))
    }
}

fn target_of<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> u64 {
    hash_of(labels.filter(|(name, _)| ["instance", "job"].contains(name)))
}

/// By the hash of their target and the time of their markers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Interruptions(BTreeMap<(u64, i64), Interruption>);

impl Interruptions {
    /// Adds a series of a selector that ends at `end_ms`. `range_ms` is 0 for an instant selector.
    pub(super) fn add<'l>(
        &mut self,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
        columns: &Columns,
        end_ms: i64,
        range_ms: i64,
    ) {
        let Some([value_ms, marker_ms]) = missed_scrape(columns, end_ms, range_ms) else { return };
        self.insert((target_of(labels.clone()), marker_ms), value_ms, labels);
    }

    pub(super) fn merge(&mut self, other: Interruptions) {
        for (key, Interruption { labels, value_ms, .. }) in other.0 {
            self.insert(key, value_ms, labels.iter().map(|(name, value)| (&**name, &**value)));
        }
    }

    pub(super) fn into_vec(self) -> Vec<Interruption> {
        self.0.into_values().collect()
    }

    fn insert<'l>(
        &mut self,
        key: (u64, i64),
        value_ms: i64,
        labels: impl Iterator<Item = (&'l str, &'l str)>,
    ) {
        let mut shared = self.0.remove(&key).map(|it| it.labels);
        if self.0.len() < SCRAPES_MAX {
            keep_shared(&mut shared, labels);
            let labels = shared.unwrap_or_default();
            self.0.insert(key, Interruption { labels, value_ms, marker_ms: key.1 });
        }
    }
}

/// The times of a value and of the stale marker after it, if the selector has too few samples for
/// lack of that one scrape. A rate needs two.
fn missed_scrape(columns: &Columns, end_ms: i64, range_ms: i64) -> Option<[i64; 2]> {
    let Columns { timestamps, values, .. } = columns;
    let end = timestamps.partition_point(|ms| *ms <= end_ms);
    let marker = (1..end).rev().take(2).find(|at| is_stale(values[*at]))?;
    let [value_ms, marker_ms] = [timestamps[marker - 1], timestamps[marker]];
    let interval_ms = marker_ms - value_ms;
    let in_range = (0..end).rev().take_while(|at| timestamps[*at] > end_ms - range_ms);
    let has_enough = match range_ms {
        0 => marker + 1 < end,
        _ => in_range.filter(|at| !is_stale(values[*at])).nth(1).is_some(),
    };
    let scrapes_due = (end - marker) as i64;
    let has_missed_more = end_ms >= marker_ms + scrapes_due * interval_ms + ARRIVAL_MS;
    (!is_stale(values[marker - 1]) && !has_enough && !has_missed_more)
        .then_some([value_ms, marker_ms])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scrape every 30 s: `v` is a value, `m` a stale marker and `.` no sample.
    fn scraped(script: &str) -> Columns {
        let mut columns = Columns::default();
        for (time_ms, step) in (0..).step_by(30_000).zip(script.chars()).filter(|it| it.1 != '.') {
            let value = if step == 'm' { f64::from_bits(proto::STALE_NAN_BITS) } else { 1.0 };
            columns.push(time_ms, value);
        }
        columns
    }

    #[test]
    fn a_series_is_interrupted_while_one_scrape_leaves_too_few_samples() {
        // The scrapes, the selector's range, and the seconds at which it lacks the one at 60.
        for (script, range_s, expected) in [
            ("vvvvv", 0, 0..0),
            ("vvmvv", 0, 60..90),
            ("vvm..", 0, 60..100),
            ("vvm.v", 0, 60..100),
            ("vvmvv", 60, 60..120),
            ("vvmvv", 120, 0..0),
            ("mmvvv", 0, 0..0),
        ] {
            let found = (0..140)
                .filter(|s| missed_scrape(&scraped(script), s * 1_000, range_s * 1_000).is_some());
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{script} [{range_s}s]");
        }
    }

    #[test]
    fn only_up_shows_that_a_scrape_has_failed() {
        let mut all = Interruptions::default();
        for path in ["/a", "/b"] {
            let labels = [("instance", "i"), ("job", "j"), ("path", path), ("pod", "p")];
            all.add(labels.into_iter(), &scraped("vvm"), 70_000, 0);
        }
        let [found] = &all.into_vec()[..] else { panic!("both are from one scrape") };
        assert_eq!(Vec::from_iter(found.labels.keys()), ["instance", "job", "pod"]);
        for (instance, up, expected) in [
            ("i", &[(0, 1.0), (30_000, 1.0), (60_000, 0.0)][..], true),
            ("gateway", &[(30_000, 1.0), (60_000, 0.0), (90_000, 1.0)], true),
            ("i", &[(30_000, 1.0)], true),
            ("other", &[(30_000, 1.0)], false),
            ("i", &[(30_000, 1.0), (60_000, 1.0)], false),
            ("i", &[(31_000, 1.0), (61_000, 0.0)], false),
        ] {
            let labels = [("instance", instance), ("job", "j")].map(|(a, b)| (a.into(), b.into()));
            let mut outcomes = ScrapeOutcomes::default();
            outcomes.add(&labels, up);
            assert_eq!(outcomes.is_failure(found), expected, "{instance} {up:?}");
        }
    }
}
