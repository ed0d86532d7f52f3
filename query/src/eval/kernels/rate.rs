//! rate, increase, delta, irate, idelta, resets, changes.

use super::{Call, Scratch, seconds};
use crate::functions::Window;
use crate::queryable::Columns;

/// Most windows that a layout keeps, as its memory counts towards no limit. Calls with more compute
/// them anew for each series.
const LAYOUT_WINDOWS_MAX: usize = 1 << 16;

/// rate, increase and delta: the difference between the last and the first sample, extrapolated to
/// the ends of the window. For counters it includes what resets in between took away.
pub(super) fn extrapolated(call: &Call, columns: &Columns, scratch: &mut Scratch, out: &mut [f64]) {
    let Scratch { resets, layout, .. } = scratch;
    let values = columns.values.as_slice();
    let later = values.get(1..).unwrap_or_default();
    // Without an early end the loop is vectorised.
    let falls = || values.iter().zip(later).fold(false, |any, (old, new)| any | (new < old));
    if call.function == Window::Delta || !falls() {
        return layout.extrapolate(call, columns, |first, last| values[last] - values[first], out);
    }
    resets.find(values);
    layout.extrapolate(call, columns, |first, last| resets.increase(values, first, last), out);
}

#[derive(Default)]
pub(super) struct Resets {
    /// The last sample before each.
    before: Vec<usize>,
    /// What the resets before each took away, and then all.
    sums: Vec<f64>,
    /// Rounding has not spoilt a difference of sums that is so large.
    trusted_min: f64,
}

impl Resets {
    /// So many resets of a window are always added one by one, as Prometheus does.
    const ADDED_MAX: usize = 64;

    fn find(&mut self, values: &[f64]) {
        self.before.clear();
        self.before
            .extend((1..values.len()).filter(|at| values[*at] < values[at - 1]).map(|at| at - 1));
        self.sums.clear();
        self.sums.push(0.0);
        let mut largest = 0.0f64;
        for (number, at) in self.before.iter().enumerate() {
            let sum = self.sums[number] + values[*at];
            self.sums.push(sum);
            largest = largest.max(sum.abs());
        }
        self.trusted_min = largest / 1e3;
    }

    fn increase(&self, values: &[f64], first: usize, last: usize) -> f64 {
        let change = values[last] - values[first];
        let [from, to] = [first, last].map(|end| self.before.partition_point(|at| *at < end));
        let taken = self.sums[to] - self.sums[from];
        if to - from > Resets::ADDED_MAX && taken.is_finite() && taken.abs() >= self.trusted_min {
            return change + taken;
        }
        self.before[from..to].iter().fold(change, |increase, at| increase + values[*at])
    }
}

/// Where the windows of a call lie among the samples, and how far each is extrapolated. Series with
/// equal timestamps share it, such as those of one target.
#[derive(Default)]
pub(super) struct Layout {
    timestamps: Vec<i64>,
    windows: Vec<Placed>,
    known: KnownFactors,
}

/// [`factors`] of recent shapes of windows. They take eight divisions, and a regular scrape
/// interval has only a few shapes for any step.
#[derive(Default)]
struct KnownFactors([(Shape, (f64, f64)); 32]);

/// All that [`Extent::factor`] depends on, if the counter's start is unknown.
type Shape = (usize, i64, i64, i64);

impl KnownFactors {
    #[inline(always)]
    fn of(&mut self, call: &Call, extent: &Extent) -> (f64, f64) {
        let shape = extent.shape();
        let hash = (shape.1 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 59;
        let known = &mut self.0[hash as usize];
        if known.0 != shape {
            *known = (shape, factors(call, extent));
        }
        known.1
    }
}

/// A window with at least two samples.
struct Placed {
    step: usize,
    first: usize,
    last: usize,
    /// The result is the increase times this factor, unless the counter started near.
    factor: f64,
    /// A counter whose first value is more than its increase times this was not zero anywhere in
    /// the extrapolated range. Rounded up a little.
    zero_far: f64,
}

impl Layout {
    fn fit(&mut self, call: &Call, columns: &Columns) {
        if self.timestamps == columns.timestamps {
            return;
        }
        self.timestamps.clone_from(&columns.timestamps);
        self.windows.clear();
        place(call, columns, &mut self.known, |placed| self.windows.push(placed));
    }

    /// Extrapolates the `increase` from the first to the last sample of each window.
    #[inline]
    fn extrapolate(
        &mut self,
        call: &Call,
        columns: &Columns,
        increase: impl Fn(usize, usize) -> f64,
        out: &mut [f64],
    ) {
        if call.windows.count > LAYOUT_WINDOWS_MAX {
            return place(call, columns, &mut self.known, |placed| {
                let increase = increase(placed.first, placed.last);
                out[placed.step] = placed.extrapolated(call, columns, increase);
            });
        }
        self.fit(call, columns);
        for placed in &self.windows {
            let increase = increase(placed.first, placed.last);
            out[placed.step] = placed.extrapolated(call, columns, increase);
        }
    }
}

impl Placed {
    #[inline(always)]
    fn extrapolated(&self, call: &Call, columns: &Columns, increase: f64) -> f64 {
        let first = columns.values[self.first];
        // The rarest condition first: whether a counter grew at all is hard to predict.
        if first <= increase * self.zero_far && increase > 0.0 {
            return self.near_zero(call, columns, increase);
        }
        increase * self.factor
    }

    #[inline(never)]
    fn near_zero(&self, call: &Call, columns: &Columns, increase: f64) -> f64 {
        let first = columns.values[self.first];
        if call.function == Window::Delta || first < 0.0 {
            return increase * self.factor;
        }
        let extent = extent(call, columns, self.step, self.first, self.last);
        let counter = Some(CounterIncrease { first, increase });
        increase * factor(call, &Extent { counter, ..extent })
    }
}

/// Calls `take` with each window that has at least two samples.
#[inline]
fn place(call: &Call, columns: &Columns, known: &mut KnownFactors, mut take: impl FnMut(Placed)) {
    call.windows.sweep(&columns.timestamps, |step, range| {
        if range.len() < 2 {
            return;
        }
        let first = range.start;
        let last = range.end - 1;
        let extent = extent(call, columns, step, first, last);
        let (factor, zero_far) = known.of(call, &extent);
        take(Placed { step, first, last, factor, zero_far });
    });
}

/// [`Placed::factor`] and [`Placed::zero_far`].
#[inline(never)]
fn factors(call: &Call, extent: &Extent) -> (f64, f64) {
    (factor(call, extent), extent.to_ends().start / extent.sampled() * (1.0 + 1e-9))
}

#[inline(always)]
fn extent(call: &Call, columns: &Columns, step: usize, first: usize, last: usize) -> Extent {
    Extent {
        start_ms: call.windows.start(step),
        end_ms: call.windows.end(step),
        first_ms: columns.timestamps[first],
        last_ms: columns.timestamps[last],
        samples: last - first + 1,
        continues: call.continues,
        started_ms: None,
        counter: None,
    }
}

fn factor(call: &Call, extent: &Extent) -> f64 {
    let factor = extent.factor();
    if call.function == Window::Rate { factor / seconds(call.windows.width) } else { factor }
}

/// What decides how far a window is extrapolated.
pub(in crate::eval) struct Extent {
    pub start_ms: i64,
    pub end_ms: i64,
    pub first_ms: i64,
    pub last_ms: i64,
    pub samples: usize,
    /// Whether the series goes on beyond the start of the window, and beyond its end.
    pub continues: [bool; 2],
    /// When the counter started, if that is known and within the window.
    pub started_ms: Option<i64>,
    /// Tells when a counter was zero.
    pub counter: Option<CounterIncrease>,
}

/// First value and increase of a counter within a window.
pub(in crate::eval) struct CounterIncrease {
    pub first: f64,
    pub increase: f64,
}

/// Seconds from the samples to the ends of the extrapolated range.
struct ToEnds {
    start: f64,
    end: f64,
}

impl Extent {
    #[inline(always)]
    fn shape(&self) -> Shape {
        (
            self.samples,
            self.first_ms.saturating_sub(self.start_ms),
            self.last_ms.saturating_sub(self.first_ms),
            self.end_ms.saturating_sub(self.last_ms),
        )
    }

    /// Seconds from the first to the last sample.
    fn sampled(&self) -> f64 {
        seconds(self.last_ms.saturating_sub(self.first_ms))
    }

    fn to_ends(&self) -> ToEnds {
        let average =
            if self.samples > 1 { self.sampled() / (self.samples - 1) as f64 } else { 0.0 };
        let [start, end] = self.continues.map(|it| if it { f64::INFINITY } else { average });
        ToEnds {
            start: extrapolated_by(self.first_ms.saturating_sub(self.start_ms), start),
            end: extrapolated_by(self.end_ms.saturating_sub(self.last_ms), end),
        }
    }

    /// The increase over the window, divided by that between its samples. A counter is not
    /// extrapolated to values below zero.
    pub(in crate::eval) fn factor(&self) -> f64 {
        let sampled = self.sampled();
        let mut to_ends = self.to_ends();
        if let Some(started) = self.started_ms {
            let counted = seconds(self.last_ms.saturating_sub(started));
            return (counted + to_ends.end) / counted;
        }
        if let Some(CounterIncrease { first, increase }) = self.counter {
            let to_zero = sampled * (first / increase);
            if to_zero < to_ends.start {
                to_ends.start = to_zero;
            }
        }
        (sampled + to_ends.start + to_ends.end) / sampled
    }
}

/// Seconds to extrapolate towards an end of the window: all the way if it is about as near as the
/// next sample would be, else half the average distance of two samples.
#[inline]
fn extrapolated_by(distance_ms: i64, average: f64) -> f64 {
    let distance = seconds(distance_ms);
    if distance >= average * 1.1 { average / 2.0 } else { distance }
}

/// irate and idelta.
pub(super) fn last_two(call: &Call, columns: &Columns, out: &mut [f64]) {
    let is_rate = call.function == Window::Irate;
    call.windows.sweep(&columns.timestamps, |step, range| {
        if range.len() < 2 {
            return;
        }
        let last = range.end - 1;
        let value = columns.values[last];
        let previous = columns.values[last - 1];
        let distance = columns.timestamps[last].saturating_sub(columns.timestamps[last - 1]);
        let change = if is_rate && value < previous { value } else { value - previous };
        out[step] = if is_rate { change / seconds(distance) } else { change };
    });
}

/// resets and changes: how often `counts` holds for neighbours within a window, by prefix sums.
pub(super) fn transitions(
    call: &Call,
    columns: &Columns,
    counts: impl Fn(f64, f64) -> bool,
    sums: &mut Vec<f64>,
    out: &mut [f64],
) {
    sums.clear();
    let mut count = 0.0;
    for (index, value) in columns.values.iter().enumerate() {
        if index > 0 && counts(columns.values[index - 1], *value) {
            count += 1.0;
        }
        sums.push(count);
    }
    call.windows.sweep(&columns.timestamps, |step, range| {
        out[step] = sums[range.end - 1] - sums[range.start];
    });
}

/// Whether a value differs from the one before. NaN equals NaN.
pub(in crate::eval) fn is_change(before: f64, value: f64) -> bool {
    value != before && !(value.is_nan() && before.is_nan())
}
