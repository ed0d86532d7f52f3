//! Joins chunks and copies, which each count from their own start, into one continuous counter.
//!
//! While a series continues, the result has one value at the end of each window, regardless of
//! chunk boundaries. Uneven distances would distort a rate.

use std::ops::Range;
use std::sync::Arc;

use proto::leveled;
use query::Columns;

use self::histograms::HistogramTotal;
use super::rates::Runs;
use super::windows::{ShareExtent, WindowShare};
use super::{DecodedCopy, Notice, ReadPurpose};
use crate::context::TimeRange;
use crate::decode::shortcuts::run_length_max;

mod histograms;

/// A copy reaches the end of a window if its last sample is at most this many intervals early.
const EARLY_INTERVALS_MAX: f64 = 1.5;
/// Two chunks must be further apart than this to count as a gap.
pub(super) const GAP_MS_MIN: i64 = 300_000;

/// Appends the counter's values for `times`. Returns notices if their increase may differ from the
/// increase of the raw samples of all copies.
pub(super) fn append(
    sources: &[DecodedCopy],
    shares: Vec<WindowShare>,
    times: TimeRange,
    reading: ReadPurpose,
    runs: &Runs,
    columns: &mut Columns,
) -> Vec<Notice> {
    let mut joint = Joint { is_inexact: lacks_an_end(sources, &shares, times), ..Joint::default() };
    let mut total = HistogramTotal::default();
    let mut last_shown = None;
    for WindowShare { source, values, count, extent, .. } in shares {
        let own = &sources[source];
        // The count shows whether a server of a pair has missed scrapes.
        let is_counted = reading == ReadPurpose::Rate && own.resolution_ms > 0;
        let count = if is_counted { count } else { 1 };
        let times = reading.reach(times, own.resolution_ms);
        let wanted = own.standing_in(values.clone(), times);
        if extent != ShareExtent::Window {
            // Fast path: these values keep their own timestamps.
            last_shown = Some((own, values.end - 1));
            columns.timestamps.extend_from_slice(&own.values.timestamps[wanted.clone()]);
            joint.extend(sources, source, wanted.clone(), &mut columns.values);
            match extent {
                ShareExtent::Regular { first_count } if is_counted => {
                    let counts = &own.counts[first_count + wanted.start - values.start..];
                    let counts = counts[..wanted.len()].iter().map(|it| it.1);
                    columns.mark_all_downsampled(counts, own.resolution_ms);
                }
                _ => columns.mark_all_downsampled(wanted.map(|_| 1.0), own.resolution_ms),
            }
            continue;
        }
        for at in values {
            let time_ms = own.values.timestamps[at];
            let shown_ms =
                own.shown_ms(at, last_shown).or_else(|| runs.has_edge(time_ms).then_some(time_ms));
            last_shown = shown_ms.map(|_| (own, at)).or(last_shown);
            if !wanted.contains(&at) {
                continue;
            }
            let shown_ms = shown_ms.filter(|it| *it <= times.end_ms);
            if let Some(histogram) = total.next(sources, source, at) {
                let Some(time_ms) = shown_ms else { continue };
                columns.push_histogram(time_ms, histogram);
            } else {
                let value = joint.next(sources, source, at);
                let Some(time_ms) = shown_ms else { continue };
                columns.push(time_ms, value);
            }
            columns.mark_downsampled(count as f64, own.resolution_ms);
        }
    }
    let conflict = (joint.is_inexact || total.is_inexact).then_some(Notice::Conflict);
    conflict.into_iter().chain(total.may_overcount.then_some(Notice::FalseReset)).collect()
}

/// Whether a copy that was not chosen begins earlier or ends later, within `times`.
fn lacks_an_end(sources: &[DecodedCopy], shares: &[WindowShare], times: TimeRange) -> bool {
    let Some((first, last)) = shares.first().zip(shares.last()) else { return false };
    let begins = &sources[first.source];
    // Thanos stores no first raw sample for histograms, so the first window has a single value.
    let first_ms = match begins.values.histograms.get(first.values.start) {
        Some(_) if first.values.len() == 1 && first.count > 1 => {
            begins.first_ms(first.values.start)
        }
        _ => begins.values.timestamps[first.values.start],
    };
    let last_ms = sources[last.source].values.timestamps[last.values.end - 1];
    let TimeRange { start_ms, end_ms } = times;
    let before = [start_ms.saturating_sub(1), first_ms.saturating_sub(GAP_MS_MIN).min(end_ms)];
    let after = [last_ms.saturating_add(GAP_MS_MIN).max(start_ms), end_ms.saturating_add(1)];
    sources.iter().any(|it| it.has_sample_between(before) || it.has_sample_between(after))
}

/// Joins the float counters of different copies, whose totals begin at different values.
#[derive(Default)]
struct Joint {
    /// The last value's copy, its index there, and its value in the result.
    last: Option<(usize, usize, f64)>,
    /// The offset that is added to the values of the current copy.
    more: f64,
    is_inexact: bool,
}

impl Joint {
    fn extend(
        &mut self,
        all: &[DecodedCopy],
        source: usize,
        mut rest: Range<usize>,
        out: &mut Vec<f64>,
    ) {
        let own = &all[source];
        while let Some(at) = rest.next() {
            let mut total = self.next(all, source, at);
            out.push(total);
            // Only a gap or a raw reset needs a decision.
            let plain = if own.resolution_ms > 0 {
                let next = own.chunk_starts.get(own.chunk_starts.partition_point(|it| *it <= at));
                rest.start..next.map_or(rest.end, |next| rest.end.min(*next))
            } else {
                let times = own.values.timestamps[at..rest.end].array_windows();
                let steps = times.zip(own.counters[at..].array_windows());
                let length =
                    steps.take_while(|(times, [a, b])| !is_long(**times) && a <= b).count();
                rest.start..rest.start + length
            };
            let more = self.more;
            let values = own.values.values[plain.clone()].iter().zip(&own.counters[plain.clone()]);
            out.extend(values.map(|(value, counter)| {
                total = not_below(total, value + more, *counter);
                total
            }));
            self.last = Some((source, plain.end - 1, total));
            rest.start = plain.end;
        }
    }

    /// Converts float `at` of copy `source` to its value in the result.
    fn next(&mut self, sources: &[DecodedCopy], source: usize, at: usize) -> f64 {
        let own = &sources[source];
        let counter = own.counters[at];
        let mut value = own.values.values[at];
        if let Some((other, before, total)) = self.last {
            let mut is_reset =
                other == source && before + 1 == at && counter < own.counters[before];
            if other == source {
                self.is_inexact |= sources.len() > 1 && own.skips_samples([before, at], sources);
            } else {
                let increase = self.increase(sources, [other, source], [before, at]);
                self.more = total + increase - value;
                is_reset = increase == counter;
            }
            if is_reset && own.resolution_ms == 0 && counter < total {
                // Raw samples keep their resets: `resets` counts them, and `rate` does not
                // extrapolate a counter to below zero.
                self.more = counter - value;
                value = counter;
            } else {
                value = not_below(total, value + self.more, counter);
            }
        }
        self.last = Some((source, at, value));
        value
    }

    /// The increase from value `from` of one copy to value `to` of another, in a later window.
    fn increase(
        &mut self,
        all: &[DecodedCopy],
        sources: [usize; 2],
        [from, to]: [usize; 2],
    ) -> f64 {
        let [old, new] = sources.map(|source| &all[source]);
        let Bridge { own, theirs, increase } = old.bridge(from, new, to);
        let mut ends =
            [(old, own), (new, theirs)].map(|(it, at)| (it.values.timestamps[at], it.counters[at]));
        ends.sort_by_key(|(time_ms, _)| *time_ms);
        let [(from_ms, first), (to_ms, second)] = ends;
        let span = [from_ms, to_ms];
        let has_reset = leveled(first, second) < first;
        // A counter that has not fallen may still have been reset, and have risen again since.
        self.is_inexact |=
            all.iter().any(|it| (has_reset || it.may_reset(span)) && it.runs_between(span))
                || is_long(span) && all.iter().any(|it| it.has_sample_between(span))
                || old.skips_samples([from, own], all)
                || new.skips_samples([theirs, to], all);
        let before = old.values.values[own] - old.values.values[from];
        let after = new.values.values[to] - new.values.values[theirs];
        (before + increase + after).max(0.0)
    }
}

/// The rounding of a sum must not look like a reset.
#[inline]
fn not_below(total: f64, sum: f64, counter: f64) -> f64 {
    if sum < total && counter >= 0.0 {
        std::hint::cold_path();
        return total;
    }
    sum
}

/// The increase between two values of a counter. A decrease counts as a reset to 0.
pub(super) fn increase(from: f64, to: f64) -> f64 {
    let to = leveled(from, to);
    if to >= from { to - from } else { to }
}

fn is_long([from_ms, to_ms]: [i64; 2]) -> bool {
    to_ms.saturating_sub(from_ms) > GAP_MS_MIN
}

pub(super) fn end_of_window(time_ms: i64, window_ms: i64) -> i64 {
    time_ms.saturating_add(window_ms - 1 - time_ms.rem_euclid(window_ms))
}

impl DecodedCopy {
    /// The timestamp of value `at` in the result, or `None` if a later value represents its window.
    fn shown_ms(&self, at: usize, before: Option<(&DecodedCopy, usize)>) -> Option<i64> {
        let time_ms = self.values.timestamps[at];
        let window_ms = self.resolution_ms.max(1);
        let end_ms = end_of_window(time_ms, window_ms);
        if self.values.timestamps.get(at + 1).is_some_and(|next_ms| *next_ms <= end_ms) {
            // Each reset of a histogram begins a chunk, so its windows can have many parts.
            if self.values.histograms.get(at).is_some() {
                let is_needed = before.is_none() || self.changes_buckets_at(at);
                return is_needed.then_some(time_ms);
            }
            let continues = before.is_some_and(|(source, at)| {
                end_ms.saturating_sub(source.values.timestamps[at]) / window_ms == 1
                    && source.ends_window(at, window_ms)
            });
            let last = self.last_of_window(time_ms, window_ms).unwrap_or(at);
            return (!continues || !self.ends_window(last, window_ms)).then_some(time_ms);
        }
        Some(if self.ends_window(at, window_ms) { end_ms } else { time_ms })
    }

    /// Whether no scrape was due between a value and the end of its window.
    fn ends_window(&self, at: usize, window_ms: i64) -> bool {
        let time_ms = self.values.timestamps[at];
        let rest = (end_of_window(time_ms, window_ms) - time_ms) as f64 / window_ms as f64;
        let window = time_ms.div_euclid(window_ms);
        rest == 0.0 || {
            let [before, own] = [window - 1, window].map(|it| self.count_in(it, window_ms));
            before > 0 && rest * before.max(own) as f64 <= EARLY_INTERVALS_MAX
        }
    }

    /// Whether this copy reaches the end of both the window of `values` and the previous window.
    pub(super) fn spans_window(&self, values: &Range<usize>, window_ms: i64) -> bool {
        let before_ms = self.values.timestamps[values.start].saturating_sub(window_ms);
        self.last_of_window(before_ms, window_ms).is_some_and(|at| self.ends_window(at, window_ms))
            && self.ends_window(values.end - 1, window_ms)
    }

    /// Whether `counters[at]` is a scraped value. Values inside a chunk are adjusted for resets.
    fn is_scraped(&self, at: usize) -> bool {
        at + 1 == self.values.len() || self.may_follow_gap(at) || self.may_follow_gap(at + 1)
    }

    fn may_follow_gap(&self, at: usize) -> bool {
        self.resolution_ms == 0 || self.chunk_starts.binary_search(&at).is_ok()
    }

    fn scraped(&self, times: TimeRange) -> impl Iterator<Item = usize> {
        let all = &self.values.timestamps;
        let first = all.partition_point(|time_ms| *time_ms < times.start_ms);
        let end = all.partition_point(|time_ms| *time_ms <= times.end_ms);
        (first..end).filter(|at| self.is_scraped(*at))
    }

    /// Whether this copy certainly has a raw sample strictly between the two times.
    fn has_sample_between(&self, [from_ms, to_ms]: [i64; 2]) -> bool {
        let times = &self.values.timestamps;
        let later = times.partition_point(|time_ms| *time_ms <= from_ms)..times.len();
        let mut between = later.take_while(|at| times[*at] < to_ms);
        between.any(|at| self.is_scraped(at) || self.first_ms(at) > from_ms)
    }

    /// Whether a window of this copy probably has more than two scrapes between the two times.
    fn runs_between(&self, [from_ms, to_ms]: [i64; 2]) -> bool {
        let times = &self.values.timestamps;
        let later = times.partition_point(|time_ms| *time_ms <= from_ms).max(1)..times.len();
        let between = later.take_while(|at| times[at - 1] < to_ms);
        between.filter(|at| !self.may_follow_gap(*at)).any(|at| {
            let first_ms = self.first_ms(at).max(times[at - 1]);
            let within_ms = times[at].min(to_ms).saturating_sub(first_ms.max(from_ms));
            let count = self.count_in(times[at].div_euclid(self.resolution_ms), self.resolution_ms);
            count as f64 * within_ms as f64 > 2.0 * (times[at] - first_ms) as f64
        })
    }

    /// Whether a chunk with a reset overlaps the two times. It does not record when the reset was.
    fn may_reset(&self, [from_ms, to_ms]: [i64; 2]) -> bool {
        self.with_resets.iter().any(|chunk| chunk.start_ms < to_ms && from_ms < chunk.end_ms)
    }

    /// Whether a gap between values `a` and `b` has samples in another copy, and may hide a reset.
    fn skips_samples(&self, [a, b]: [usize; 2], all: &[DecodedCopy]) -> bool {
        (a.min(b)..a.max(b)).any(|at| {
            let gap = [at, at + 1].map(|at| self.values.timestamps[at]);
            is_long(gap) && self.may_follow_gap(at + 1) && all.iter().any(|it| it.fills(gap, self))
        })
    }

    /// Whether this copy has samples in a gap of `other`.
    fn fills(&self, gap: [i64; 2], other: &DecodedCopy) -> bool {
        let window_ms = self.resolution_ms.max(other.resolution_ms).max(1);
        let counts =
            |of: &DecodedCopy| gap.map(|ms| of.count_in(ms.div_euclid(window_ms), window_ms));
        // Thanos' chunks span the gaps in their raw samples. Equal counts suggest the same samples.
        let is_made_of_it = other.resolution_ms == 0 && counts(self) == counts(other);
        if is_made_of_it {
            // A trimmed chunk ends and begins with its windows, and not with its raw samples.
            let [from_ms, to_ms] = gap.map(|time_ms| end_of_window(time_ms, window_ms));
            return self.has_sample_between([from_ms, to_ms.saturating_sub(window_ms - 1)]);
        }
        self.has_sample_between(gap) || self.runs_between(gap)
    }

    /// Finds the most exact point to switch from this copy to `other`, near `from` and `to`.
    fn bridge(&self, from: usize, other: &DecodedCopy, to: usize) -> Bridge {
        let window_ms = self.resolution_ms.max(other.resolution_ms).max(1);
        let from_ms = self.values.timestamps[from];
        let to_ms = other.values.timestamps[to];
        let near_ms =
            [from_ms, to_ms, from_ms.saturating_sub(window_ms), to_ms.saturating_add(window_ms)];
        let shared = near_ms.map(|time_ms| {
            let own = self.last_of_window(time_ms, window_ms)?;
            Some(Bridge { own, theirs: other.last_of_window(time_ms, window_ms)?, increase: 0.0 })
        });
        let same_moment = shared.map(|bridge| {
            bridge.filter(|it| {
                self.ends_window(it.own, window_ms) && other.ends_window(it.theirs, window_ms)
            })
        });
        let since_ms = from_ms.saturating_sub(from_ms.rem_euclid(window_ms));
        let times = TimeRange { start_ms: since_ms, end_ms: end_of_window(to_ms, window_ms) };
        same_moment[0]
            .or(same_moment[1])
            .or_else(|| self.bridge_of_scraped(other, times))
            .or(same_moment[2].or(same_moment[3]))
            .or(shared[0].or(shared[1]))
            .unwrap_or_else(|| self.bridge_of_counters(from, other, to))
    }

    /// Bridges the two copies at the scraped values that are closest in time.
    fn bridge_of_scraped(&self, other: &DecodedCopy, times: TimeRange) -> Option<Bridge> {
        let pairs = self.scraped(times).flat_map(|a| other.scraped(times).map(move |b| (a, b)));
        let (own, theirs) = pairs.min_by_key(|(own, theirs)| {
            self.values.timestamps[*own].abs_diff(other.values.timestamps[*theirs])
        })?;
        Some(self.bridge_of_counters(own, other, theirs))
    }

    fn bridge_of_counters(&self, own: usize, other: &DecodedCopy, theirs: usize) -> Bridge {
        let increase = match self.values.timestamps[own] <= other.values.timestamps[theirs] {
            true => increase(self.counters[own], other.counters[theirs]),
            false => -increase(other.counters[theirs], self.counters[own]),
        };
        Bridge { own, theirs, increase }
    }

    /// Appends the counter samples of one chunk, and accumulates their increases in `values`.
    ///
    /// A downsampled counter never falls within a chunk, but each chunk begins with a raw value. So
    /// a chunk also stores its last raw value, under the timestamp of its last window. Comparing
    /// that value with the next chunk's first one reveals a reset between the chunks.
    pub(super) fn add_counter(&mut self, samples: &Columns) {
        let base = self.values.len();
        self.chunk_starts.push(base);
        self.values.reserve(samples.len());
        self.counters.reserve(samples.len());
        let mut rest = 0..samples.len();
        while let Some(at) = rest.next() {
            let time_ms = &samples.timestamps[at];
            let value = samples.values[at];
            let histogram = samples.histograms.get(at);
            if value.is_nan() {
                continue;
            }
            if !self.is_next(*time_ms) {
                if self.values.timestamps.last() == Some(time_ms) && histogram.is_none() {
                    if self.counters.pop().is_some_and(|total| leveled(total, value) < total) {
                        let start_ms = samples.timestamps[0];
                        self.with_resets.push(TimeRange { start_ms, end_ms: *time_ms });
                    }
                    self.counters.push(value);
                }
                continue;
            }
            let last = self.values.values.last().zip(self.counters.last());
            let total = last.map_or(value, |(total, counter)| total + increase(*counter, value));
            match histogram {
                Some(histogram) => self.values.push_histogram(*time_ms, Arc::clone(histogram)),
                None => self.values.push(*time_ms, total),
            }
            self.counters.push(value);
            if samples.histograms.is_empty() {
                rest.start += self.add_rising(samples, at, total);
            }
        }
        let added = base..self.values.len();
        self.values.mark_all_downsampled(added.map(|_| 1.0), self.resolution_ms);
    }

    /// Adds the floats after index `last`, whose total is `total`, until one falls. Returns how
    /// many.
    fn add_rising(&mut self, samples: &Columns, last: usize, mut total: f64) -> usize {
        let times = &samples.timestamps[last..];
        let values = &samples.values[last..];
        let steps = times.array_windows().zip(values.array_windows()).take(run_length_max());
        let length =
            steps.take_while(|([from_ms, to_ms], [a, b])| from_ms < to_ms && a <= b).count();
        self.values.timestamps.extend_from_slice(&times[1..][..length]);
        self.counters.extend_from_slice(&values[1..][..length]);
        self.values.values.extend(values.iter().zip(&values[1..][..length]).map(move |(a, b)| {
            total += b - a;
            total
        }));
        length
    }
}

/// The index of a value in each of two copies, and the increase from the first to the second.
#[derive(Clone, Copy)]
struct Bridge {
    own: usize,
    theirs: usize,
    increase: f64,
}
