//! Converts a series of deltas into a cumulative counter.

use std::ops::RangeInclusive;
use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;
use query::Columns;

use crate::context::{QuerySlot, ReadError, TimeRange};

/// Senders export every minute by default, so deltas that are further apart are sparse.
const SPARSE_MS: i64 = 90_000;
/// Padding repeats the total at a typical scrape interval.
const PADDING_STEP_MS: i64 = 15_000;
/// Repeats on each side of a delta. With these, extrapolation adds only a few percent.
const PADDING_STEPS: i64 = 20;

/// The running sum of the deltas. NaN and stale markers are kept, and add nothing.
///
/// A rate needs a sample before each increase. So within the `padded` times, the total is repeated
/// around sparse deltas, and begins at zero.
pub(super) fn running_totals(
    deltas: &Columns,
    padded: Option<TimeRange>,
    slot: &QuerySlot,
) -> Result<Columns, ReadError> {
    let mut totals = Columns::default();
    let mut float_total = 0.0;
    let mut histogram_total: Option<Arc<FloatHistogram>> = None;
    let gaps = padded.map(|times| DeltaGaps { deltas, times });
    for (at, (time_ms, value)) in deltas.timestamps.iter().zip(&deltas.values).enumerate() {
        let before = gaps.iter().flat_map(|gaps| gaps.padding_before(at));
        let after = gaps.iter().flat_map(|gaps| gaps.padding_after(at));
        if let Some(delta) = deltas.histograms.get(at) {
            let earlier = histogram_total.clone().unwrap_or_else(|| Arc::new(zero_like(delta)));
            before.for_each(|time_ms| totals.push_histogram(time_ms, earlier.clone()));
            let total = Arc::new(added(histogram_total.as_deref(), delta));
            totals.push_histogram(*time_ms, total.clone());
            after.for_each(|time_ms| totals.push_histogram(time_ms, total.clone()));
            histogram_total = Some(total);
        } else if value.is_nan() {
            totals.push(*time_ms, *value);
        } else {
            before.for_each(|time_ms| totals.push(time_ms, float_total));
            float_total += value;
            totals.push(*time_ms, float_total);
            after.for_each(|time_ms| totals.push(time_ms, float_total));
        }
        // A total may have far more buckets than any of its deltas, and padding far more samples.
        if histogram_total.is_some() || totals.len() > at + 1 {
            slot.hold_decoded(totals.samples())?;
            slot.check()?;
        }
    }
    Ok(totals)
}

/// The gaps between deltas. Gap `n` ends at delta `n`; the last gap follows the last delta.
struct DeltaGaps<'d> {
    deltas: &'d Columns,
    times: TimeRange,
}

impl DeltaGaps<'_> {
    /// The times of the deltas around a gap. The outer gaps end just outside the requested times.
    fn borders_ms(&self, gap: usize) -> [i64; 2] {
        let all = &self.deltas.timestamps;
        [
            gap.checked_sub(1).map_or(self.times.start_ms.saturating_sub(1), |at| all[at]),
            all.get(gap).copied().unwrap_or(self.times.end_ms.saturating_add(1)),
        ]
    }

    fn length_ms(&self, gap: usize) -> i64 {
        let [from_ms, to_ms] = self.borders_ms(gap);
        to_ms.saturating_sub(from_ms)
    }

    fn step_ms(&self, at: usize) -> i64 {
        PADDING_STEP_MS.max(self.deltas.resolution_ms(at))
    }

    /// Whether one of these gaps makes a delta sparse. A lone delta is: it has no rate unpadded.
    fn is_sparse(&self, at: usize, mut gaps: RangeInclusive<usize>) -> bool {
        let sparse_ms = SPARSE_MS.max(2 * self.deltas.resolution_ms(at));
        self.deltas.len() == 1 || gaps.any(|gap| self.length_ms(gap) > sparse_ms)
    }

    /// The number of repeats on one side of a delta.
    fn repeats(&self, at: usize, gap: usize) -> i64 {
        let length_ms = self.length_ms(gap);
        let step_ms = self.step_ms(at);
        let (is_sparse, room) = if gap == 0 {
            // Without a zero, the first delta would not count. It may stand at the very start.
            let steps = length_ms.saturating_add(step_ms - 2) / step_ms;
            (self.is_sparse(at, 0..=self.deltas.len()), steps)
        } else {
            // The two deltas around a gap each pad their half of it.
            let sharers = if gap == self.deltas.len() { 1 } else { 2 };
            (self.is_sparse(at, at..=at + 1), (length_ms - 1) / sharers / step_ms)
        };
        if is_sparse { room.min(PADDING_STEPS) } else { 0 }
    }

    fn padding_before(&self, at: usize) -> impl Iterator<Item = i64> {
        let each = (1..=self.repeats(at, at)).rev();
        each.map(move |steps| self.deltas.timestamps[at] - steps * self.step_ms(at))
            .map(|time_ms| time_ms.max(self.times.start_ms))
    }

    fn padding_after(&self, at: usize) -> impl Iterator<Item = i64> {
        let each = 1..=self.repeats(at, at + 1);
        each.map(move |steps| self.deltas.timestamps[at] + steps * self.step_ms(at))
    }
}

fn zero_like(delta: &FloatHistogram) -> FloatHistogram {
    let mut zero = added(None, delta);
    zero.scale(0.0);
    zero
}

/// Custom and exponential buckets cannot be added. The total then resets, as after a restart.
fn added(total: Option<&FloatHistogram>, delta: &FloatHistogram) -> FloatHistogram {
    let sum = total.cloned().and_then(|mut sum| sum.add(delta).is_ok().then_some(sum));
    let sum = sum.unwrap_or_else(|| delta.clone());
    // Deltas are gauges, and their total is not.
    FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..sum }
}
