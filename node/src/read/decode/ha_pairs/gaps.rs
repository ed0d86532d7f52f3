//! Finds the scrapes that a server has missed, and chooses the server for a range (ADR 0056).

use std::ops::RangeInclusive;

use proto::is_stale;
use query::Columns;

use crate::read::decode::shortcuts::regular_length;

/// The scrape interval is estimated from at most this many distances between samples.
const DISTANCES_MAX: usize = 15;

/// The median distance between samples. The minimum would be wrong for exporters that set their own
/// timestamps.
pub(super) fn usual_interval_ms(times: &[i64]) -> Option<i64> {
    let all = times.len().saturating_sub(1);
    let count = all.min(DISTANCES_MAX);
    let distances = &mut [0; DISTANCES_MAX][..count];
    for (number, distance) in distances.iter_mut().enumerate() {
        let at = number * all / count;
        *distance = times[at + 1].saturating_sub(times[at]);
    }
    Some(*distances.select_nth_unstable(count.checked_sub(1)? / 2).1)
}

/// Whether the first three distances in `times` are within 1% of `distance_ms`.
fn keeps_distance(times: &[i64], distance_ms: i64) -> bool {
    let mut next = times.array_windows().take(3).map(|[a, b]| b.saturating_sub(*a));
    times.len() > 3 && next.all(|ms| ms.abs_diff(distance_ms) <= distance_ms.unsigned_abs() / 100)
}

/// The time between two values of a server, in which it missed at least one scrape.
#[derive(Clone, Copy)]
struct ScrapeGap {
    before_ms: i64,
    after_ms: i64,
    first_due_ms: i64,
    last_due_ms: i64,
}

impl ScrapeGap {
    fn new(before_ms: i64, after_ms: i64, interval_ms: i64) -> ScrapeGap {
        let first_due_ms = before_ms.saturating_add(interval_ms);
        let last_due_ms = after_ms.saturating_sub(interval_ms).max(first_due_ms);
        ScrapeGap { before_ms, after_ms, first_due_ms, last_due_ms }
    }
}

/// The gaps of one server in order, including those before its first value and after its last one.
pub(super) struct ScrapeGaps {
    all: Vec<ScrapeGap>,
    /// Servers that scrape at the same moments differ by less than this.
    jitter_ms: i64,
}

impl ScrapeGaps {
    pub(super) fn of(samples: &Columns, usual_ms: i64) -> ScrapeGaps {
        let mut all = Vec::new();
        let mut interval_ms = usual_ms;
        let mut before_ms = i64::MIN;
        let mut rest = 0..samples.len();
        while let Some(at) = rest.next() {
            if is_stale(samples.values[at]) {
                continue;
            }
            let time_ms = samples.timestamps[at];
            let distance_ms = time_ms.saturating_sub(before_ms);
            if distance_ms != interval_ms {
                // The interval may have been shortened within the read.
                if distance_ms.abs_diff(interval_ms) > interval_ms.unsigned_abs() / 8
                    && keeps_distance(&samples.timestamps[at..], distance_ms)
                {
                    interval_ms = distance_ms.min(usual_ms);
                }
                if distance_ms - interval_ms > interval_ms / 2 {
                    all.push(ScrapeGap::new(before_ms, time_ms, interval_ms));
                }
            }
            let usual = interval_ms - interval_ms / 8..=interval_ms.saturating_add(interval_ms / 8);
            rest.start += regular_length(samples, rest.clone(), usual);
            before_ms = samples.timestamps[rest.start - 1];
        }
        all.push(ScrapeGap::new(before_ms, i64::MAX, interval_ms));
        ScrapeGaps { all, jitter_ms: usual_ms / 20 }
    }

    /// For each gap, the time from its first missed scrape to its last.
    pub(super) fn missed_ms(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        self.all.iter().map(|gap| gap.first_due_ms..=gap.last_due_ms)
    }

    /// The gaps that have a missed scrape in `range_ms`.
    fn within(&self, range_ms: &RangeInclusive<i64>) -> &[ScrapeGap] {
        let later =
            &self.all[self.all.partition_point(|gap| gap.last_due_ms < *range_ms.start())..];
        &later[..later.partition_point(|gap| gap.first_due_ms <= *range_ms.end())]
    }

    /// Whether this server has the first and the last scrape of the range.
    pub(super) fn spares_ends_of(&self, range_ms: &RangeInclusive<i64>) -> bool {
        let gaps = self.within(range_ms);
        gaps.first().is_none_or(|gap| range_ms.contains(&gap.before_ms))
            && gaps.last().is_none_or(|gap| range_ms.contains(&gap.after_ms))
    }

    /// Whether every scrape that this server missed in the range lies in `theirs`, the gaps of
    /// another server. That happens, for example, when the series begins or ends.
    fn are_shared_by(&self, theirs: &[ScrapeGap], range_ms: &RangeInclusive<i64>) -> bool {
        let (start_ms, end_ms) = range_ms.clone().into_inner();
        let is_empty = |gap: &ScrapeGap| gap.before_ms < start_ms && end_ms < gap.after_ms;
        self.within(range_ms).iter().all(|own| {
            let first_ms = own.first_due_ms.max(start_ms).saturating_sub(self.jitter_ms);
            let last_ms = own.last_due_ms.min(end_ms).saturating_add(self.jitter_ms);
            let around = theirs.get(theirs.partition_point(|gap| gap.after_ms < last_ms));
            let last = theirs.get(theirs.partition_point(|gap| gap.after_ms <= end_ms));
            around.is_some_and(|gap| gap.before_ms <= first_ms && !is_empty(own))
                || last.is_some_and(is_empty)
        })
    }
}

/// The first server whose missed scrapes in the range were missed by all other servers too.
pub(super) fn server_for(servers: &[ScrapeGaps], range_ms: &RangeInclusive<i64>) -> Option<usize> {
    first_sharing(servers, range_ms, |other| other.within(range_ms))
}

/// Like [`server_for`], but another server's matching missed scrape may lie just outside the range.
pub(super) fn nearest_server_for(
    servers: &[ScrapeGaps],
    range_ms: &RangeInclusive<i64>,
) -> Option<usize> {
    first_sharing(servers, range_ms, |other| &other.all)
}

fn first_sharing(
    servers: &[ScrapeGaps],
    range_ms: &RangeInclusive<i64>,
    gaps_of: impl Fn(&ScrapeGaps) -> &[ScrapeGap],
) -> Option<usize> {
    (0..servers.len()).find(|own| {
        let mut others = servers[..*own].iter().chain(&servers[own + 1..]);
        others.all(|other| servers[*own].are_shared_by(gaps_of(other), range_ms))
    })
}

#[cfg(test)]
mod tests {
    use proto::STALE_NAN_BITS;

    use super::*;

    /// A character for each scrape: `1` is a value, `x` a stale marker, and `-` nothing.
    fn gaps(scrapes: &str, offset_ms: i64) -> ScrapeGaps {
        let mut samples = Columns::default();
        for (time_ms, scrape) in (offset_ms..).step_by(30_000).zip(scrapes.chars()) {
            match scrape {
                '1' => samples.push(time_ms, 1.0),
                'x' => samples.push(time_ms, f64::from_bits(STALE_NAN_BITS)),
                _ => {}
            }
        }
        ScrapeGaps::of(&samples, 30_000)
    }

    #[test]
    fn a_range_uses_the_first_server_that_lacks_nothing() {
        for (first, second, expected) in [
            ("1111", "1111", Some(0)),
            ("1111", "1x-1", Some(0)),
            ("1x11", "1111", Some(1)),
            ("-111", "1111", Some(1)),
            ("111-", "1111", Some(1)),
            // The series begins or ends, or its target is down.
            ("--11", "--11", Some(0)),
            ("1x--", "1x--", Some(0)),
            ("1x-1", "1x-1", Some(0)),
            ("1---", "111x", Some(1)),
            ("----", "1x--", Some(1)),
            ("1x--", "----", Some(0)),
            ("----", "----", Some(0)),
            ("11--", "--11", None),
            ("1-11", "11-1", None),
        ] {
            for offset_ms in [0, 30, 12_000] {
                let servers = [gaps(first, 0), gaps(second, offset_ms)];
                let found = server_for(&servers, &(0..=119_999));
                assert_eq!(found, expected, "{first} {second} {offset_ms}");
            }
        }
    }

    #[test]
    fn a_series_that_one_server_finds_a_little_earlier_is_not_joined() {
        let servers = [gaps("-1111", 0), gaps("11x-1", 12_000)];
        assert_eq!(nearest_server_for(&servers, &(-5_000..=140_000)), Some(0));
    }

    #[test]
    fn gaps_are_found_after_the_interval_was_shortened() {
        let mut samples = Columns::default();
        let times_ms = (0..6_000).step_by(60).chain((6_000..6_300).step_by(15));
        times_ms.filter(|ms| *ms != 6_150).for_each(|time_ms| samples.push(time_ms, 1.0));
        let found =
            Vec::from_iter(ScrapeGaps::of(&samples, 60).missed_ms().skip(1).map(|it| *it.start()));
        assert_eq!(found, [6_150, 6_300]);
    }

    #[test]
    fn a_gap_is_found_at_any_place_in_a_long_series() {
        for (before, fault) in (1..600).flat_map(|before| [(before, "-"), (before, "x")]) {
            let scrapes = ["1".repeat(before), "1".repeat(600 - before)].join(fault);
            let found = Vec::from_iter(gaps(&scrapes, 0).missed_ms().skip(1).map(|it| *it.start()));
            assert_eq!(found, [before, scrapes.len()].map(|at| at as i64 * 30_000));
        }
    }

    #[test]
    fn neither_a_gap_nor_an_early_sample_changes_the_interval() {
        assert_eq!(usual_interval_ms(&[0, 30, 33, 63, 900, 930]), Some(30));
        assert_eq!(usual_interval_ms(&[0, 900, 930]), Some(30));
        assert_eq!(usual_interval_ms(&[0]), None);
        assert_eq!(usual_interval_ms(&[]), None);
    }
}
