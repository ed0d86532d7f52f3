//! Window functions over series that hold native histograms or start timestamps. Other series go
//! through `kernels`, as do the floats of these series for functions that ignore histograms.

mod anchored_rate;
mod counters;
pub(super) mod downsampled;
mod history;

pub(super) use anchored_rate::interpolated_histogram;

use std::ops::Range;
use std::sync::Arc;

use proto::histogram::Incompatible;
use proto::{FloatHistogram, kahan};

use super::kernels::{self, Call, Scratch};
use super::means::{HintsSeen, HistogramFold, Mean};
use super::{ABSENT, Value, put};
use crate::annotations::{HistogramOperation, Note, NoteSet};
use crate::functions::Window;
use crate::histogram_column::HistogramColumn;
use crate::queryable::Columns;
use history::History;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kinds {
    Floats,
    Histograms,
    Both,
}

struct Samples<'c> {
    columns: &'c Columns,
    range: Range<usize>,
    history: &'c History,
}

impl<'c> Samples<'c> {
    fn time(&self, at: usize) -> i64 {
        self.columns.timestamps[self.range.start + at]
    }

    fn start(&self, at: usize) -> i64 {
        self.columns.start_timestamp(self.range.start + at)
    }

    fn float(&self, at: usize) -> f64 {
        self.columns.values[self.range.start + at]
    }

    fn histogram(&self, at: usize) -> Option<&'c Arc<FloatHistogram>> {
        self.columns.histograms.get(self.range.start + at)
    }

    fn kinds(&self) -> Kinds {
        self.history.kinds(&self.range)
    }

    /// Whether there are both floats and histograms, which is noted. Most functions have no value
    /// then.
    fn are_mixed(&self, notes: &mut NoteSet) -> bool {
        let are_mixed = self.kinds() == Kinds::Both;
        if are_mixed {
            notes.add(Note::MixedKinds);
        }
        are_mixed
    }

    /// Positions of the samples before which the counter was reset.
    fn resets(&self) -> impl Iterator<Item = usize> + '_ {
        self.history.resets(&self.range).iter().map(|at| at - self.range.start)
    }

    fn len(&self) -> usize {
        self.range.len()
    }

    fn histograms(&self) -> Vec<&'c FloatHistogram> {
        (0..self.len()).filter_map(|at| self.histogram(at)).map(Arc::as_ref).collect()
    }
}

/// Where a function writes its values.
pub(super) struct Output<'o> {
    pub values: &'o mut [f64],
    pub histograms: &'o mut HistogramColumn,
    pub notes: &'o mut NoteSet,
}

/// Whether a series must be computed by this module.
pub(super) fn concerns(function: Window, columns: &Columns) -> bool {
    use Window::*;
    let reads_starts = matches!(function, Rate | Increase | Irate | Resets);
    !columns.histograms.is_empty()
        || (reads_starts && columns.start_timestamps.iter().any(|start| *start != 0))
}

/// Whether a call reads [`Samples::resets`].
fn reads_resets(call: &Call) -> bool {
    use Window::*;
    match call.function {
        Rate | Increase => call.windows.reach.is_none(),
        function => matches!(function, Irate | Resets),
    }
}

/// Fills `out` with the function's value at each step.
pub(super) fn compute(call: &Call, columns: &Columns, scratch: &mut Scratch, mut out: Output<'_>) {
    use Window::*;
    out.values.fill(ABSENT);
    let history = &History::of(columns, reads_resets(call));
    match call.function {
        Count | Present | TimeOfFirst | TimeOfLast => {
            kernels::compute(call, columns, scratch, out.values);
        }
        First => copy_sample(call, columns, |range| range.start, out),
        Last => copy_sample(call, columns, |range| range.end - 1, out),
        Rate | Increase | Delta if let Some(reach) = call.windows.reach => {
            anchored_rate::increase(call, reach, columns, history, &mut out);
        }
        Rate | Increase | Delta => {
            each_window(call, columns, history, out, |step, samples, notes| {
                counters::extrapolated(call, step, samples, notes)
            });
        }
        Irate => each_window(call, columns, history, out, |_, samples, notes| {
            counters::last_two(true, samples, notes)
        }),
        Idelta => each_window(call, columns, history, out, |_, samples, notes| {
            counters::last_two(false, samples, notes)
        }),
        Resets => each_window(call, columns, history, out, |_, samples, _| {
            Some(Value::Float(samples.resets().count() as f64))
        }),
        Changes => each_window(call, columns, history, out, |_, samples, _| {
            Some(Value::Float(counters::changes(samples)))
        }),
        Sum => each_window(call, columns, history, out, |_, samples, notes| {
            folded(samples, kahan::Sum::of, HistogramFold::sum, notes)
        }),
        Avg if !columns.counts.is_empty() => {
            let sums = &times_counts(columns);
            each_window(call, sums, history, out, |_, samples, notes| {
                let sum = folded(samples, kahan::Sum::of, HistogramFold::sum, notes)?;
                Some(divided(sum, kernels::raw_count(columns, &samples.range)))
            });
        }
        Avg => each_window(call, columns, history, out, |_, samples, notes| {
            folded(samples, Mean::of, HistogramFold::mean, notes)
        }),
        Deriv | PredictLinear | Smoothing | Min | Max | Quantile | Stddev | Stdvar | Mad
        | Integral | TimeOfMin | TimeOfMax => {
            over_floats(call, columns, history, scratch, &mut out)
        }
    }
}

/// Each value times the number of raw samples that it stands for.
fn times_counts(columns: &Columns) -> Columns {
    let mut sums = Columns::default();
    for (at, time) in columns.timestamps.iter().enumerate() {
        let count = columns.count(at);
        match columns.histograms.get(at) {
            Some(histogram) => {
                let mut sum = FloatHistogram::clone(histogram);
                sum.scale(count);
                sums.push_histogram(*time, Arc::new(sum));
            }
            None => sums.push(*time, columns.values[at] * count),
        }
    }
    sums
}

fn divided(value: Value, divisor: f64) -> Value {
    match value {
        Value::Float(value) => Value::Float(value / divisor),
        Value::Histogram(mut histogram) => {
            Arc::make_mut(&mut histogram).divide(divisor);
            Value::Histogram(histogram)
        }
    }
}

/// Sets each step to one sample of its window.
fn copy_sample(
    call: &Call,
    columns: &Columns,
    index_in: impl Fn(Range<usize>) -> usize,
    out: Output<'_>,
) {
    call.windows.sweep(&columns.timestamps, |step, range| {
        let at = index_in(range);
        out.values[step] = columns.values[at];
        if let Some(histogram) = columns.histograms.get(at) {
            out.histograms.set(step, Arc::clone(histogram));
        }
    });
}

/// Sets each step whose window has samples to the `value` of these.
fn each_window(
    call: &Call,
    columns: &Columns,
    history: &History,
    out: Output<'_>,
    value: impl Fn(usize, &Samples<'_>, &mut NoteSet) -> Option<Value>,
) {
    call.windows.sweep(&columns.timestamps, |step, range| {
        let samples = Samples { columns, range, history };
        put(value(step, &samples, out.notes), step, out.values, out.histograms);
    });
}

/// sum_over_time and avg_over_time of a window: `of_floats`, or the histograms folded into one that
/// `first` begins.
fn folded(
    samples: &Samples<'_>,
    of_floats: fn(&[f64]) -> f64,
    first: fn(FloatHistogram) -> HistogramFold,
    notes: &mut NoteSet,
) -> Option<Value> {
    if samples.are_mixed(notes) {
        return None;
    }
    let histograms = samples.histograms();
    let Some((begin, others)) = histograms.split_first() else {
        return Some(Value::Float(of_floats(&samples.columns.values[samples.range.clone()])));
    };
    let mut fold = first((*begin).clone());
    let mut hints = HintsSeen::default();
    hints.add(begin);
    let mut merge_notes = NoteSet::default();
    for histogram in others {
        match fold.add(histogram) {
            Ok(merged) => merge_notes.add_merged(merged, HistogramOperation::Aggregation),
            Err(Incompatible) => {
                notes.add(Note::MixedSchemas);
                return None;
            }
        }
        hints.add(histogram);
    }
    if hints.conflict() {
        notes.add(Note::ResetsConflict(HistogramOperation::Aggregation));
    }
    merge_notes.notes.into_iter().for_each(|note| notes.add(note));
    Some(fold.finish().into())
}

/// Computes a function that ignores histograms.
fn over_floats(
    call: &Call,
    columns: &Columns,
    history: &History,
    scratch: &mut Scratch,
    out: &mut Output<'_>,
) {
    let mut floats = Columns::default();
    for at in (0..columns.len()).filter(|at| columns.histograms.get(*at).is_none()) {
        floats.append(columns, at..at + 1);
    }
    kernels::compute(call, &floats, scratch, out.values);
    call.windows.sweep(&columns.timestamps, |_, range| {
        if history.kinds(&range) == Kinds::Both {
            out.notes.add(Note::IgnoredInRange);
        }
    });
}
