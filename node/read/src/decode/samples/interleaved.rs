//! Thins out counters that two senders write with identical labels. A rate would count false
//! resets, and would also misjudge the scrape interval.

use proto::is_stale;
use query::Columns;
use storage::chunk::two_senders::{DISTANCE_MS_MAX, is_false_reset, repeats_scrape};

/// This many samples in a row show whether scrapes come twice.
const CHECKED_SAMPLES: usize = 7;

/// Keeps one sample of each scrape where several senders wrote the counter from `base` on, and says
/// whether they did. Searches for false resets only if `may_fall` is set.
pub(super) fn thin_out(columns: &mut Columns, base: usize, may_fall: bool) -> bool {
    let counter = SenderCounter { columns, base };
    let has_false_reset = may_fall && (base + 1..columns.len()).any(|at| counter.falls_back(at));
    if !has_false_reset && !has_close_samples(&columns.timestamps[base..]) {
        return false;
    }
    let repeats = counter.repeats();
    if repeats.is_empty() {
        return false;
    }
    let all = columns.split_off(base);
    let mut from = 0;
    for repeat in repeats {
        columns.append(&all, from..repeat - base);
        from = repeat - base + 1;
    }
    columns.append(&all, from..all.len());
    true
}

fn has_close_samples(times: &[i64]) -> bool {
    // This form vectorizes, and nearly all series end here.
    let spare =
        times.array_windows().map(|[a, b]| b.wrapping_sub(*a).wrapping_sub(DISTANCE_MS_MAX));
    spare.fold(0, |all, ms| all | ms) < 0
}

/// Whether some samples come in tight groups, as when several senders write each scrape.
fn are_bursts(times: &[i64]) -> bool {
    let distances = times.array_windows().map(|[a, b]| b.saturating_sub(*a));
    if distances.clone().all(|distance_ms| distance_ms >= DISTANCE_MS_MAX) {
        return false;
    }
    let long_ms = distances.clone().max().unwrap_or(0);
    let short_ms = DISTANCE_MS_MAX.min(long_ms / 10);
    let is_short = distances.clone().map(|distance_ms| distance_ms < short_ms);
    let was_short = std::iter::once(false).chain(is_short.clone());
    let bursts = is_short.clone().zip(was_short).filter(|(is, was)| *is && !was).count();
    let short = is_short.filter(|is| *is).count();
    let long = distances.filter(|distance_ms| *distance_ms >= long_ms - 2 * short_ms).count();
    // A single long distance among many short ones is an outage.
    bursts >= 2 && short + long + 1 == times.len() && short <= 2 * long
}

#[derive(Clone, Copy)]
struct SenderCounter<'c> {
    columns: &'c Columns,
    base: usize,
}

impl SenderCounter<'_> {
    /// The samples that repeat a scrape. Each unbroken run of them needs its own sign of a second
    /// sender, so that an irregular push is not lost because of one at another time.
    fn repeats(self) -> Vec<usize> {
        let all = self.base + 1..self.columns.len();
        let close = Vec::from_iter(all.filter(|at| self.is_repeated(*at)));
        let runs = close.chunk_by(|a, b| b - a < CHECKED_SAMPLES);
        runs.filter(|run| self.shows_senders(run)).flatten().copied().collect()
    }

    fn shows_senders(self, run: &[usize]) -> bool {
        let width = CHECKED_SAMPLES.min(self.columns.len() - self.base);
        let start = (run[0] + 1).saturating_sub(width).max(self.base);
        let end = (run[run.len() - 1] + width).min(self.columns.len());
        self.columns.timestamps[start..end].windows(width).any(are_bursts)
            || run.iter().any(|at| self.falls_back(*at))
    }

    fn value(self, at: usize) -> f64 {
        self.columns.histograms.get(at).map_or(self.columns.values[at], |histogram| histogram.count)
    }

    fn falls_back(self, at: usize) -> bool {
        let times_ms = &self.columns.timestamps[self.base..];
        is_false_reset(times_ms, at - self.base, self.value(at - 1), self.value(at))
    }

    fn is_repeated(self, at: usize) -> bool {
        let follows_value = !is_stale(self.columns.values[at - 1]);
        let is_start = self.value(at - 1) == 0.0 && self.value(at) > 0.0;
        follows_value
            && !is_start
            && repeats_scrape(&self.columns.timestamps[self.base..], at - self.base)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::FloatHistogram;

    use super::*;

    #[test]
    fn only_counters_of_several_senders_are_thinned_out() {
        for (samples, expected) in [
            // A slight fall, no fall, three senders, a slow target, and a real reset.
            ("0:900 3:899 10000:910", Some("900 910")),
            ("0:1 3:1 10000:2 10002:2", Some("1 2")),
            ("0:90 2:91 5:90 10000:95 10001:94 10004:95", Some("90 95")),
            ("0:900 1500:899 10000:910 11500:912", Some("900 910")),
            ("0:90 3:89 10000:95 10002:0 20000:5 20001:5", Some("90 95 5")),
            // The second sender has stopped.
            (
                "0:1 3:1 9000:2 9002:2 18000:3 18001:3 27000:4 36000:5 45000:6 54000:7 63000:8",
                Some("1 2 3 4 5 6 7 8"),
            ),
            // One sender: resets, a zero at the start time, a last export, and an outage.
            ("0:900 10000:899 20000:3", None),
            ("0:0 500:7 60000:0 60500:7", None),
            ("0:900 100:899 200:3", None),
            ("0:900 9999:0 10000:3 20000:9", None),
            ("0:900 10000:910 10050:910 10900:2 20900:9", None),
            ("0:1 100:2 200:3 60000:2 60100:3 60200:4", None),
            // A gauge of one sender falls slightly: behind a gap, at the end, and in an extra push.
            ("0:900 90000:900 91600:899 93200:900 94800:901", None),
            ("0:900 1600:900 3200:900 90000:900 91600:899", None),
            ("0:900 15000:900 30000:900 31600:899 46600:900 61600:900", None),
            // It has gaps between pairs of scrapes, or pushes at uneven times.
            ("0:900 15000:901 90000:902 105000:901 180000:903 195000:904", None),
            ("0:900 3000:899 20000:901 22000:902 40000:903", None),
            // Two senders for a while say nothing about a push at another time.
            (
                "0:1 3:1 9000:2 9002:2 18000:3 18001:3 27000:4 36000:5 45000:6 54000:7 63000:8 \
                 72000:9 73000:10 81000:11",
                Some("1 2 3 4 5 6 7 8 9 10 11"),
            ),
            // One of two senders is late twice.
            (
                "0:1 3:1 9000:2 9002:2 18000:3 18001:3 27000:4 28200:4 36000:5 36002:5 45000:6 \
                 46300:6 54000:7 54001:7",
                Some("1 2 3 4 5 6 7"),
            ),
        ] {
            for has_histograms in [false, true] {
                let mut columns = Columns::default();
                columns.push(-1, 901.0);
                for (time, value) in samples.split(' ').filter_map(|it| it.split_once(':')) {
                    let count = value.parse().unwrap();
                    let histogram = Arc::new(FloatHistogram { count, ..Default::default() });
                    match has_histograms {
                        true => columns.push_histogram(time.parse().unwrap(), histogram),
                        false => columns.push(time.parse().unwrap(), count),
                    }
                }
                let found = thin_out(&mut columns, 1, true).then(|| {
                    let counter = SenderCounter { columns: &columns, base: 1 };
                    let values = (1..columns.len()).map(|at| counter.value(at).to_string());
                    Vec::from_iter(values).join(" ")
                });
                assert_eq!(found.as_deref(), expected, "{samples}");
            }
        }
    }
}
