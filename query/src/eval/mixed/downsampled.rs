//! rate, increase and delta of downsampled values.
//!
//! The change that leads to such a value is spread evenly over the time that the value stands for,
//! and a range gets its share. So adjoining ranges add up, however short they are.

use std::ops::Range;
use std::sync::Arc;

use proto::kahan;

use super::history::History;
use super::{Output, Samples, counters, folded};
use crate::annotations::NoteSet;
use crate::eval::kernels::{Call, seconds, share_between};
use crate::eval::means::HistogramFold;
use crate::eval::{ABSENT, Value, put};
use crate::functions::Window;
use crate::queryable::Columns;

/// Most steps that a [`Layout`] keeps, as its memory counts towards no limit.
const LAYOUT_STEPS_MAX: usize = 1 << 14;

/// How the values of a series show its change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::eval) enum Temporality {
    /// As the difference from the previous value.
    Cumulative,
    /// Each value is a change.
    Delta,
}

/// Whether a call has steps for [`interpolate`].
pub(in crate::eval) fn concerns(call: &Call, columns: &Columns) -> bool {
    call.function.interpolates() && !columns.resolutions_ms.is_empty()
}

/// The samples that ranges without downsampled values need: all from the first two raw ones on.
pub(in crate::eval) fn raw_tail(columns: &Columns) -> Columns {
    let second = (1..columns.len()).find(|at| is_raw_step(columns, *at));
    let mut tail = Columns::default();
    tail.append(columns, second.map_or(columns.len(), |at| at - 1)..columns.len());
    tail
}

fn is_raw_step(columns: &Columns, at: usize) -> bool {
    columns.resolution_ms(at - 1) == 0 && columns.resolution_ms(at) == 0
}

/// Sets the steps whose ranges have a share of a downsampled value, and leaves the others.
pub(in crate::eval) fn interpolate(
    call: &Call,
    columns: &Columns,
    temporality: Temporality,
    layout: &mut Layout,
    out: Output<'_>,
) {
    let is_counter = call.function != Window::Delta && temporality == Temporality::Cumulative;
    let history = History::of(columns, is_counter);
    let series = Series { columns, history, temporality, is_counter };
    let is_plain = series.history.is_plain() && temporality == Temporality::Cumulative;
    let mut compute = |Placed { step, parts, factor }: &Placed| {
        if is_plain {
            out.values[*step] = series.plain_change(parts).map_or(ABSENT, |change| change * factor);
        } else {
            put(series.change(parts, *factor, out.notes), *step, out.values, out.histograms);
        }
    };
    if call.windows.count > LAYOUT_STEPS_MAX {
        return series.place(call, |placed| compute(&placed));
    }
    let Layout { fitted, timestamps, resolutions_ms, steps } = layout;
    if fitted.replace(temporality) != Some(temporality)
        || *timestamps != columns.timestamps
        || *resolutions_ms != columns.resolutions_ms
    {
        timestamps.clone_from(&columns.timestamps);
        resolutions_ms.clone_from(&columns.resolutions_ms);
        steps.clear();
        series.place(call, |placed| steps.push(placed));
    }
    steps.iter().for_each(compute);
}

/// The parts of each range of a call. Series with equal timestamps share them, and most
/// downsampled ones have those.
#[derive(Default)]
pub(in crate::eval) struct Layout {
    fitted: Option<Temporality>,
    timestamps: Vec<i64>,
    resolutions_ms: Vec<i64>,
    steps: Vec<Placed>,
}

/// A step whose range has a share of a downsampled value.
struct Placed {
    step: usize,
    parts: [WindowPart; 3],
    factor: f64,
}

/// The changes that lead to some values, and how much of them belongs to a range.
struct WindowPart {
    values: Range<usize>,
    weight: f64,
}

impl WindowPart {
    fn counts(&self) -> bool {
        self.weight > 0.0 && !self.values.is_empty()
    }
}

struct Series<'c> {
    columns: &'c Columns,
    history: History,
    temporality: Temporality,
    is_counter: bool,
}

impl Series<'_> {
    fn place(&self, call: &Call, mut take: impl FnMut(Placed)) {
        let columns = self.columns;
        let divisor = if call.function == Window::Rate { seconds(call.windows.width) } else { 1.0 };
        let mut downsampled = 0;
        call.windows.with_next_value(columns).sweep(&columns.timestamps, |step, near| {
            let times = call.windows.start(step)..call.windows.end(step);
            let length = columns.timestamps[near.clone()].partition_point(|ms| *ms <= times.end);
            let inside = near.start..near.start + length;
            let mut later = downsampled.max(inside.start)..near.end;
            downsampled = later.find(|at| columns.resolution_ms(*at) > 0).unwrap_or(near.end);
            let parts = self.parts(&inside, &times);
            if downsampled < inside.end || parts[2].weight > 0.0 {
                take(Placed { step, parts, factor: self.extrapolation(&inside, &times) / divisor });
            }
        });
    }

    /// The time after which the change to a downsampled value began. `None` if it follows a gap.
    fn began_ms(&self, at: usize) -> Option<i64> {
        let time_ms = *self.columns.timestamps.get(at)?;
        let resolution_ms = self.columns.resolution_ms(at);
        let window_ms = time_ms.saturating_sub(time_ms.checked_rem_euclid(resolution_ms)?);
        let previous_ms = self.columns.timestamps[..at].last().copied();
        match self.temporality {
            Temporality::Cumulative => {
                previous_ms.filter(|ms| *ms >= window_ms.saturating_sub(resolution_ms))
            }
            Temporality::Delta => previous_ms.max(Some(window_ms.saturating_sub(1))),
        }
    }

    /// How much of the change to a value had happened by an earlier time.
    fn share_by(&self, at: usize, time_ms: i64) -> Option<f64> {
        // Windows end a millisecond before a round time. A range that ends there splits none.
        let time_ms = time_ms.saturating_sub(1);
        Some(share_between(self.began_ms(at)?, self.columns.timestamps[at], time_ms).max(0.0))
    }

    /// The parts of a range: up to its first value, between its values, and after its last one.
    fn parts(&self, inside: &Range<usize>, times: &Range<i64>) -> [WindowPart; 3] {
        let Range { start, end } = *inside;
        let unsplit = if self.temporality == Temporality::Delta { 0.0 } else { 1.0 };
        let before = self.share_by(start, times.start).unwrap_or(unsplit);
        let last = self.share_by(end, times.end).unwrap_or(0.0);
        let [first, last] = if start == end { [0.0, last - before] } else { [1.0 - before, last] };
        // Whole changes make one part, because each part of histograms costs a subtraction.
        let whole = if first < 1.0 { start + 1 } else { start };
        [
            WindowPart { values: start..whole, weight: first },
            WindowPart { values: whole..end, weight: 1.0 },
            WindowPart { values: end..end + 1, weight: last },
        ]
    }

    /// The factor that extends raw samples to an edge of the range, if no scrape was due before it.
    fn extrapolation(&self, inside: &Range<usize>, times: &Range<i64>) -> f64 {
        if inside.len() < 2 || self.temporality == Temporality::Delta {
            return 1.0;
        }
        let all = &self.columns.timestamps;
        let from_ms = self.began_ms(inside.start).map_or(all[inside.start], |_| times.start);
        let to_ms = self.began_ms(inside.end).map_or(all[inside.end - 1], |_| times.end);
        let edges = [
            (inside.start + 1, from_ms.abs_diff(times.start) as f64),
            (inside.end - 1, to_ms.abs_diff(times.end) as f64),
        ];
        let near = edges.into_iter().filter(|(at, rest_ms)| {
            is_raw_step(self.columns, *at) && *rest_ms < 1.1 * all[*at].abs_diff(all[at - 1]) as f64
        });
        1.0 + near.map(|(_, rest_ms)| rest_ms).sum::<f64>() / to_ms.abs_diff(from_ms) as f64
    }

    /// The weighted sum of the parts of floats without a reset.
    fn plain_change(&self, parts: &[WindowPart; 3]) -> Option<f64> {
        let all = &self.columns.values;
        parts.iter().filter(|part| part.counts()).fold(
            None,
            |sum, WindowPart { values, weight }| {
                Some(sum.unwrap_or(0.0) + (all[values.end - 1] - all[values.start - 1]) * weight)
            },
        )
    }

    /// The weighted sum of the parts, times a factor.
    fn change(&self, parts: &[WindowPart; 3], factor: f64, notes: &mut NoteSet) -> Option<Value> {
        let parts = parts.iter().filter(|part| part.counts());
        let all = parts.clone().next()?.values.start..parts.clone().next_back()?.values.end;
        if self.samples(&all).are_mixed(notes) {
            return None;
        }
        let mut float = 0.0;
        let mut histogram = None;
        for WindowPart { values, weight } in parts {
            let samples = self.samples(values);
            let change = match self.temporality {
                Temporality::Cumulative => counters::increase(self.is_counter, &samples, notes),
                Temporality::Delta => folded(&samples, kahan::Sum::of, HistogramFold::sum, notes),
            };
            match change? {
                Value::Float(change) => float += change * weight,
                Value::Histogram(mut change) => {
                    Arc::make_mut(&mut change).scale(weight * factor);
                    match &mut histogram {
                        Some(sum) => counters::add(Arc::make_mut(sum), &change, notes)?,
                        None => histogram = Some(change),
                    }
                }
            }
        }
        Some(histogram.map_or(Value::Float(float * factor), Value::Histogram))
    }

    /// The samples that show the changes to some values.
    fn samples(&self, values: &Range<usize>) -> Samples<'_> {
        let start = values.start - usize::from(self.temporality == Temporality::Cumulative);
        Samples { columns: self.columns, range: start..values.end, history: &self.history }
    }
}
