//! Accumulates a native histogram counter across its resets, as the parent module does for floats.
//!
//! In our blocks, each reset of a histogram begins a chunk, which stores its first and last raw
//! sample. So the values of all copies together show whether the chosen ones miss any increase.
//!
//! A Thanos chunk accumulates across resets and has no raw samples, so the counter seems to fall
//! where the next chunk begins. Thanos adds that false reset to the counters of its 1-hour blocks.
//! It also counts resets inside a chunk in which the schema changes.

use std::sync::Arc;

use proto::histogram::{CounterResetHint, FloatHistogram};
use proto::leveled;
use query::Columns;

use super::{DecodedCopy, increase, is_long};
use crate::context::TimeRange;

/// The maximum relative rounding error of a window's mean.
const ROUNDING: f64 = 1e-9;

#[derive(Default)]
pub(super) struct HistogramTotal {
    last: Option<LastValue>,
    /// The total before the last reset.
    before: Option<Arc<FloatHistogram>>,
    pub is_inexact: bool,
    pub may_overcount: bool,
}

struct LastValue {
    source: usize,
    at: usize,
    histogram: Arc<FloatHistogram>,
    total: Arc<FloatHistogram>,
}

impl HistogramTotal {
    /// Converts histogram `at` of copy `source` to its value in the result; `None` for a float.
    pub(super) fn next(
        &mut self,
        all: &[DecodedCopy],
        source: usize,
        at: usize,
    ) -> Option<Arc<FloatHistogram>> {
        let own = &all[source];
        let mut histogram = Arc::clone(own.values.histograms.get(at)?);
        if histogram.counter_reset_hint == CounterResetHint::Gauge {
            self.before = None;
        } else if let Some(last) = self.last.take() {
            let is_neighbour = (last.source, last.at + 1) == (source, at);
            if !is_neighbour {
                // The hint is about the previous value of its own copy.
                Arc::make_mut(&mut histogram).counter_reset_hint = CounterResetHint::Unknown;
            }
            let span = [all[last.source].values.timestamps[last.at], own.values.timestamps[at]];
            if !is_neighbour || is_long(span) && own.may_follow_gap(at) {
                self.is_inexact |=
                    misses_increase(all, span, [last.histogram.count, histogram.count]);
            }
            self.may_overcount |= all[last.source].is_after_hidden_reset(span[0])
                || own.is_after_hidden_reset(span[1])
                || own
                    .mean_at_doubtful_end(span[1])
                    .is_some_and(|mean| counts_again(&last.histogram, &histogram, mean));
            if histogram.is_reset_after(&last.histogram) {
                // A drop below the last window's mean is a real reset. A smaller one may be false.
                let mean = all[last.source].mean_at_doubtful_end(span[0]);
                self.may_overcount |= mean.is_some_and(|mean| histogram.count >= mean);
                // If the buckets change, keep the reset: a sum would stay at the coarser buckets.
                self.before = have_same_buckets(&last.histogram, &histogram).then_some(last.total);
                if self.before.is_none() {
                    Arc::make_mut(&mut histogram).counter_reset_hint = CounterResetHint::Reset;
                }
            }
        }
        let sum = self.before.as_deref().cloned().and_then(|mut sum| {
            sum.add(&histogram).ok()?;
            Some(Arc::new(FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..sum }))
        });
        let total = sum.unwrap_or_else(|| Arc::clone(&histogram));
        self.last = Some(LastValue { source, at, histogram, total: Arc::clone(&total) });
        Some(total)
    }
}

fn have_same_buckets(a: &FloatHistogram, b: &FloatHistogram) -> bool {
    (a.schema, a.zero_threshold, &a.custom_values) == (b.schema, b.zero_threshold, &b.custom_values)
}

/// Whether the counter has doubled while its window's mean has not, which suggests a false reset.
fn counts_again(before: &FloatHistogram, counter: &FloatHistogram, mean: f64) -> bool {
    if mean >= 2.0 * before.count || counter.count - mean < before.count {
        return false;
    }
    let mut half =
        FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..counter.clone() };
    half.divide(2.0 * (1.0 - ROUNDING));
    !half.is_reset_after(before)
}

/// Whether the histograms of all copies within `span` show more increase than `first` to `last`.
fn misses_increase(all: &[DecodedCopy], span: [i64; 2], [first, last]: [f64; 2]) -> bool {
    let mut between = Vec::from_iter(all.iter().flat_map(|source| source.counts_between(span)));
    between.sort_by_key(|(time_ms, _)| *time_ms);
    let mut before = first;
    let mut shown = 0.0;
    for count in between.into_iter().map(|(_, count)| count).chain([last]) {
        shown += increase(std::mem::replace(&mut before, count), count);
    }
    let chosen = increase(first, last);
    leveled(shown, chosen) < shown
}

impl DecodedCopy {
    /// Whether histogram `at` has a neighbor with another bucket layout. The result may have a
    /// reset between the two, so it needs both.
    pub(super) fn changes_buckets_at(&self, at: usize) -> bool {
        let all = &self.values.histograms;
        let mut near = [at.saturating_sub(1), at + 1].into_iter().filter_map(|at| all.get(at));
        all.get(at).is_some_and(|own| near.any(|other| !have_same_buckets(own, other)))
    }

    /// Records the part of a chunk in which a hidden reset may have inflated its counter.
    ///
    /// Without a reset, a window's mean is at least the counter of the window before it. A reset
    /// shows in the mean of its own window or of the next one, unless the counter was still small.
    pub(in crate::decode::downsampled) fn find_hidden_reset(
        &mut self,
        counter: &Columns,
        sums: &Columns,
        counts: &Columns,
    ) {
        let mean_of = |at: usize| {
            // Each aggregate may have lost different windows, so look them up by time.
            let index_in = |part: &Columns| part.timestamps.binary_search(&counter.timestamps[at]);
            let mut mean = FloatHistogram::clone(sums.histograms.get(index_in(sums).ok()?)?);
            mean.divide(counts.values[index_in(counts).ok()?] * (1.0 - ROUNDING));
            Some(FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..mean })
        };
        let is_above = |at: usize, mean: Option<FloatHistogram>| {
            mean.zip(counter.histograms.get(at)).is_some_and(|(mean, it)| mean.is_reset_after(it))
        };
        let Some(last) = counter.len().checked_sub(1) else { return };
        let end_ms = counter.timestamps[last];
        if let Some(first) = (0..last).find(|at| is_above(*at, mean_of(at + 1))) {
            self.with_resets.push(TimeRange { start_ms: counter.timestamps[first], end_ms });
        } else if is_above(last, mean_of(last)) {
            let least = mean_of(last).map(|mean| mean.count * (1.0 - 2.0 * ROUNDING));
            self.doubtful_ends.extend(least.map(|mean| (end_ms, mean)));
        }
    }

    fn mean_at_doubtful_end(&self, time_ms: i64) -> Option<f64> {
        let found = self.doubtful_ends.binary_search_by_key(&time_ms, |(end_ms, _)| *end_ms);
        found.ok().map(|at| self.doubtful_ends[at].1)
    }

    fn is_after_hidden_reset(&self, time_ms: i64) -> bool {
        self.with_resets.iter().any(|it| (it.start_ms..=it.end_ms).contains(&time_ms))
    }

    /// The times and observation counts of this copy's histograms strictly between the two times.
    fn counts_between(&self, [from_ms, to_ms]: [i64; 2]) -> impl Iterator<Item = (i64, f64)> {
        let times = &self.values.timestamps;
        let later = times.partition_point(|time_ms| *time_ms <= from_ms)..times.len();
        let between = later.take_while(move |at| times[*at] < to_ms);
        between.filter_map(|at| Some((times[at], self.values.histograms.get(at)?.count)))
    }
}
