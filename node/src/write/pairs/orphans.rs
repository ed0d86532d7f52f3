//! Decides which series a switch has left without a stale marker, and where that belongs. Pure.
//!
//! A server marks only the series that it has scraped itself. So nobody ends one that only the
//! failed server has seen, such as that of a pod without an IP, or one that ends while a successor
//! is still starting. Such an *orphan* would show beside its replacement for five minutes.
//!
//! The evidence is a later scrape without the series, as the target's *reports* show it. Those are
//! `up` and the others that a server adds to each scrape. A series whose timestamps are not theirs
//! comes from a rule or another sender, or its exporter sets them. Its absence proves nothing.

use storage::head::LastSample;

use super::plan::{Floor, MARGIN_MS_MAX};

pub(super) const REPORTS: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];
/// An orphan's last value is at most this much older than the failed server's newest sample.
const AGE_MS_MAX: i64 = 2 * 60_000;
/// A part of a scrape can be this late, if its request times out after Prometheus' 30 s.
const LATE_MS_MAX: i64 = 40_000;
/// A server's scrapes of a target are whole intervals apart, give or take this.
const JITTER_MS: i64 = 2;

/// How far the two servers of a switch have got.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// The failed server's newest sample.
    pub failed_ms: i64,
    /// The successor's newest sample, as if it had never sent faster than real time.
    pub elected_ms: i64,
}

impl Progress {
    /// No orphan has an earlier last value.
    pub fn oldest_ms(self) -> i64 {
        self.failed_ms - AGE_MS_MAX
    }

    /// The reports from this time on reveal the scrape interval.
    pub fn reports_from_ms(self) -> i64 {
        self.oldest_ms() - AGE_MS_MAX
    }
}

/// The scrapes of a target, by one of its reports.
pub(super) struct Scrapes {
    /// In order.
    times_ms: Vec<i64>,
    interval_ms: Option<i64>,
}

impl Scrapes {
    pub fn at(times_ms: Vec<i64>) -> Scrapes {
        let mut distances_ms = Vec::from_iter(times_ms.array_windows().map(|[a, b]| b - a));
        distances_ms.sort_unstable();
        let median_ms = distances_ms.get(distances_ms.len() / 2);
        let interval_ms = median_ms.copied().map(rounded_ms).filter(|ms| *ms > 0);
        Scrapes { times_ms, interval_ms }
    }

    /// Whether a value is from these scrapes. The report of its own scrape may be lost or skipped,
    /// so it need only be in step. A series with another interval is in step by chance.
    fn have(&self, value: LastSample) -> bool {
        let own_ms = value.interval_ms.map(rounded_ms);
        let interval_ms = self.interval_ms.filter(|ms| own_ms.is_none_or(|it| it == *ms));
        let reports_ms =
            self.times_ms.iter().filter(|ms| own_ms.is_none() || **ms <= value.time_ms);
        reports_ms.map(|ms| ms - value.time_ms).any(|distance_ms| match interval_ms {
            Some(ms) => (distance_ms + JITTER_MS).rem_euclid(ms) <= 2 * JITTER_MS,
            None => distance_ms == 0,
        })
    }

    fn first_from(&self, from_ms: i64) -> Option<i64> {
        self.times_ms.get(self.times_ms.partition_point(|ms| *ms < from_ms)).copied()
    }
}

fn rounded_ms(distance_ms: i64) -> i64 {
    (distance_ms + 50) / 100 * 100
}

/// A series that is behind the reports of its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspect {
    /// Its last value.
    pub value: LastSample,
    /// The first stale marker after that.
    pub marker_ms: Option<i64>,
    /// When the next series of its metric and target has begun.
    pub sibling_ms: Option<i64>,
}

impl Suspect {
    /// The time of the stale marker that it needs. That is right before the first scrape without
    /// it, because any replacement begins there.
    pub fn end_ms(self, scrapes: &Scrapes, progress: Progress) -> Option<i64> {
        let Suspect { value, marker_ms, sibling_ms } = self;
        let last_ms = value.time_ms;
        if !(progress.oldest_ms()..=progress.failed_ms).contains(&last_ms) || !scrapes.have(value) {
            return None;
        }
        let floor_ms = Floor::after(value).values_ms;
        let next_ms = scrapes.first_from(floor_ms);
        // A switch skips the values that closely follow stored ones, so such a scrape shows only
        // in its new series. The next report must then come one interval later.
        let skipped_ms = sibling_ms.filter(|ms| {
            *ms < last_ms + MARGIN_MS_MAX
                && marker_ms.is_none()
                && next_ms.is_none_or(|it| scrapes.interval_ms == Some(rounded_ms(it - ms)))
        });
        let is_gone = match value.interval_ms {
            // If it is only late, a series with one value merely appears a few seconds later.
            None => next_ms.or(skipped_ms) >= Some(floor_ms),
            Some(_) => {
                let successor_ms = scrapes.first_from(floor_ms.max(progress.failed_ms + 1));
                marker_ms.is_none()
                    && successor_ms.is_some_and(|ms| ms + LATE_MS_MAX <= progress.elected_ms)
            }
        };
        let scrape_ms = skipped_ms.into_iter().chain(next_ms).min().filter(|_| is_gone)?;
        marker_ms.is_none_or(|ms| ms > scrape_ms).then_some((scrape_ms - 1).max(last_ms + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The failed server's scrapes, and those of a successor that is 10 s later.
    const SCRAPES: &[i64] = &[55, 70, 85, 100, 110, 125];
    /// The successor is 3 s later, so the switch has skipped its first scrape.
    const SKIPPED: &[i64] = &[55, 70, 85, 100, 118];

    fn suspect(last_s: i64, interval_s: Option<i64>) -> Suspect {
        let value = LastSample::new(last_s * 1000, interval_s.map(|s| s * 1000));
        Suspect { value, marker_ms: None, sibling_ms: None }
    }

    /// The failed server has got to second 105.
    fn end_ms(suspect: Suspect, scrapes_s: &[i64], elected_s: i64) -> Option<i64> {
        let scrapes = Scrapes::at(scrapes_s.iter().map(|s| s * 1000).collect());
        suspect.end_ms(&scrapes, Progress { failed_ms: 105_000, elected_ms: elected_s * 1000 })
    }

    #[test]
    fn a_series_with_one_value_ends_as_soon_as_a_scrape_lacks_it() {
        let brief = suspect(100, None);
        let replaced = Suspect { sibling_ms: Some(103_000), ..brief };
        for (suspect, scrapes_s, expected) in [
            (brief, SCRAPES, Some(109_999)),
            (brief, &SCRAPES[..4], None),
            (brief, &[100, 110], Some(109_999)),
            // The failed server has not delivered its last report.
            (brief, &[55, 70, 85, 95, 110], Some(109_999)),
            (brief, SKIPPED, Some(117_999)),
            (replaced, SKIPPED, Some(102_999)),
            (replaced, SCRAPES, Some(109_999)),
            (replaced, &SKIPPED[..4], Some(102_999)),
            (Suspect { sibling_ms: Some(100_500), ..brief }, &SKIPPED[..4], None),
        ] {
            assert_eq!(end_ms(suspect, scrapes_s, 125), expected, "{suspect:?} {scrapes_s:?}");
        }
    }

    #[test]
    fn a_value_that_only_the_successor_has_ends_at_the_failed_servers_last_scrape() {
        for (marker_ms, expected) in
            [(None, Some(99_999)), (Some(110_000), Some(99_999)), (Some(99_999), None)]
        {
            assert_eq!(end_ms(Suspect { marker_ms, ..suspect(95, None) }, SCRAPES, 125), expected);
        }
        assert_eq!(end_ms(suspect(95, None), &SCRAPES[..4], 125), None, "it may yet go on");
    }

    #[test]
    fn other_series_wait_for_the_rest_of_the_successors_scrape() {
        let steady = suspect(100, Some(15));
        for (suspect, scrapes_s, due_s, expected) in [
            (steady, SCRAPES, 150, 109_999),
            (Suspect { sibling_ms: Some(103_000), ..steady }, SKIPPED, 158, 102_999),
            (suspect(85, Some(15)), SCRAPES, 150, 99_999),
            (suspect(100, Some(30)), &[55, 70, 100, 110], 150, 109_999),
            // The failed server has not delivered its last report.
            (steady, &[55, 70, 85, 110, 125], 150, 109_999),
            // A scrape that follows so closely is no evidence.
            (steady, &[55, 70, 85, 100, 103, 118], 158, 117_999),
        ] {
            assert_eq!(end_ms(suspect, scrapes_s, due_s - 1), None, "{suspect:?}");
            assert_eq!(end_ms(suspect, scrapes_s, due_s), Some(expected), "{suspect:?}");
        }
    }

    #[test]
    fn a_series_with_a_marker_or_another_schedule_is_left_alone() {
        for suspect in [
            Suspect { marker_ms: Some(110_000), ..suspect(100, None) },
            Suspect { marker_ms: Some(125_000), ..suspect(100, Some(15)) },
            Suspect { sibling_ms: Some(101_000), ..suspect(99, None) },
            suspect(99, Some(15)),
            suspect(95, Some(15)),
            // The successor marks its own series.
            suspect(110, None),
        ] {
            assert_eq!(end_ms(suspect, SCRAPES, 300), None, "{suspect:?}");
        }
    }
}
