//! rate, increase, delta, irate, idelta and changes of histograms, and of floats with start
//! timestamps.

use std::borrow::Cow;
use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;

use super::{Kinds, Samples};
use crate::annotations::{HistogramOperation, Note, NoteSet};
use crate::eval::Value;
use crate::eval::kernels::{Call, CounterIncrease, Extent, is_change, seconds};
use crate::functions::Window;

/// Whether a sample started before the time of the previous sample, and not together with it.
fn overlaps(samples: &Samples<'_>, at: usize) -> bool {
    let start = samples.start(at);
    start != 0 && start < samples.time(at - 1) && start != samples.start(at - 1)
}

fn note_overlap(samples: &Samples<'_>, notes: &mut NoteSet) {
    let known = !samples.columns.start_timestamps.is_empty();
    if known && (1..samples.len()).any(|at| overlaps(samples, at)) {
        notes.start_overlaps += 1;
    }
}

/// rate, increase and delta.
pub(super) fn extrapolated(
    call: &Call,
    step: usize,
    samples: &Samples<'_>,
    notes: &mut NoteSet,
) -> Option<Value> {
    if samples.are_mixed(notes) {
        return None;
    }
    let is_counter = call.function != Window::Delta;
    let last = samples.len() - 1;
    let mut value = match samples.kinds() {
        Kinds::Histograms if last == 0 => None,
        Kinds::Histograms | Kinds::Floats | Kinds::Both => {
            Some(increase(is_counter, samples, notes)?)
        }
    };
    let started = Some(samples.start(0)).filter(|start| {
        let inside = *start > call.windows.start(step) && *start < samples.time(0);
        is_counter && *start != 0 && inside
    });
    if started.is_some() {
        value = Some(with_first(value, samples, notes)?);
    } else if last == 0 {
        return None;
    }
    let extent = Extent {
        start_ms: call.windows.start(step),
        end_ms: call.windows.end(step),
        first_ms: samples.time(0),
        last_ms: samples.time(last),
        samples: samples.len(),
        continues: call.continues,
        started_ms: started,
        counter: if is_counter { counter_increase(&value, samples) } else { None },
    };
    let mut factor = extent.factor();
    if call.function == Window::Rate {
        factor /= seconds(call.windows.width);
    }
    match value? {
        Value::Float(increase) => Some(Value::Float(increase * factor)),
        Value::Histogram(mut increase) => {
            Arc::make_mut(&mut increase).scale(factor);
            Some(Value::Histogram(increase))
        }
    }
}

/// First value and increase of a counter, if they can tell when it was zero.
fn counter_increase(value: &Option<Value>, samples: &Samples<'_>) -> Option<CounterIncrease> {
    let counter = match value.as_ref()? {
        Value::Float(increase) => CounterIncrease { first: samples.float(0), increase: *increase },
        Value::Histogram(increase) => {
            CounterIncrease { first: samples.histogram(0)?.count, increase: increase.count }
        }
    };
    (counter.increase > 0.0 && counter.first >= 0.0).then_some(counter)
}

/// Adds the first sample to the increase: the counter started at zero within the window.
fn with_first(value: Option<Value>, samples: &Samples<'_>, notes: &mut NoteSet) -> Option<Value> {
    match value {
        Some(Value::Float(increase)) => Some(Value::Float(increase + samples.float(0))),
        Some(Value::Histogram(mut increase)) => {
            add(Arc::make_mut(&mut increase), samples.histogram(0)?, notes)?;
            Some(Value::Histogram(increase))
        }
        None => samples.histogram(0).cloned().map(Value::Histogram),
    }
}

/// The change from the first to the last of some samples of one kind.
pub(super) fn increase(
    is_counter: bool,
    samples: &Samples<'_>,
    notes: &mut NoteSet,
) -> Option<Value> {
    match samples.histogram(0) {
        Some(_) => histogram_increase(is_counter, samples, notes).map(Value::from),
        None => Some(Value::Float(float_increase(is_counter, samples, notes))),
    }
}

fn float_increase(is_counter: bool, samples: &Samples<'_>, notes: &mut NoteSet) -> f64 {
    let increase = samples.float(samples.len() - 1) - samples.float(0);
    if !is_counter {
        return increase;
    }
    note_overlap(samples, notes);
    increase + samples.resets().map(|at| samples.float(at - 1)).sum::<f64>()
}

pub(super) fn add(
    to: &mut FloatHistogram,
    other: &FloatHistogram,
    notes: &mut NoteSet,
) -> Option<()> {
    merge(to.add(other), HistogramOperation::Addition, notes)
}

pub(super) fn subtract(
    from: &mut FloatHistogram,
    other: &FloatHistogram,
    notes: &mut NoteSet,
) -> Option<()> {
    merge(from.subtract(other), HistogramOperation::Subtraction, notes)
}

/// Adds the notes of a sum or difference; `None` if the two could not be combined. It ignores hints
/// that contradict each other, as resets are handled separately.
fn merge(
    merged: Result<proto::histogram::Merged, proto::histogram::Incompatible>,
    operation: HistogramOperation,
    notes: &mut NoteSet,
) -> Option<()> {
    match merged {
        Ok(merged) => notes.add_merged(merged, operation),
        Err(_) => {
            notes.add(Note::MixedSchemas);
            return None;
        }
    }
    Some(())
}

/// The difference between the last and the first of at least two histograms. For counters it
/// includes what resets in between took away.
fn histogram_increase(
    is_counter: bool,
    samples: &Samples<'_>,
    notes: &mut NoteSet,
) -> Option<FloatHistogram> {
    let last = samples.histogram(samples.len() - 1)?;
    let mut first = Cow::Borrowed(samples.histogram(0)?.as_ref());
    if is_counter && samples.resets().next() == Some(1) {
        // Neither the counts of the first sample nor its bucket layout matter.
        first = Cow::Owned(empty_like(samples.histogram(1)?));
    }
    let schema = check_layouts(is_counter, &first, samples, notes)?;
    let mut increase = last.as_ref().clone();
    if schema < increase.schema {
        increase.reduce_resolution(schema);
    }
    subtract(&mut increase, &first, notes)?;
    if is_counter {
        note_overlap(samples, notes);
        // A reset at the second sample needs nothing more: the first one was replaced by an empty
        // one.
        for at in samples.resets().filter(|at| *at > 1) {
            add(&mut increase, samples.histogram(at - 1)?, notes)?;
        }
    }
    increase.counter_reset_hint = CounterResetHint::Gauge;
    increase.compact();
    Some(increase)
}

/// The lowest schema of the histograms that matter, where `first` replaces the first sample; `None`
/// if some have exponential buckets and others custom ones.
fn check_layouts(
    is_counter: bool,
    first: &FloatHistogram,
    samples: &Samples<'_>,
    notes: &mut NoteSet,
) -> Option<i32> {
    if is_counter && samples.history.uniform_counters {
        return Some(first.schema);
    }
    let points = samples.histograms();
    note_gauges(is_counter, &points, notes);
    let inner = if is_counter { &points[1..points.len() - 1] } else { &[] };
    let others = inner.iter().chain(points.last());
    if others.clone().any(|point| point.is_custom() != first.is_custom()) {
        notes.add(Note::MixedSchemas);
        return None;
    }
    others.map(|point| point.schema).chain([first.schema]).min()
}

/// Notes gauges in a function of counters, and counters in a function of gauges.
fn note_gauges(is_counter: bool, points: &[&FloatHistogram], notes: &mut NoteSet) {
    let ends = [points[0], points[points.len() - 1]];
    if is_counter && points.iter().any(|point| is_gauge(point)) {
        notes.add(Note::NotCounter);
    } else if !is_counter && !ends.iter().all(|point| is_gauge(point)) {
        notes.add(Note::NotGauge);
    }
}

pub(super) fn is_gauge(histogram: &FloatHistogram) -> bool {
    histogram.counter_reset_hint == CounterResetHint::Gauge
}

fn empty_like(histogram: &FloatHistogram) -> FloatHistogram {
    FloatHistogram {
        schema: histogram.schema,
        custom_values: histogram.custom_values.clone(),
        ..FloatHistogram::default()
    }
}

/// irate and idelta: the last two samples.
pub(super) fn last_two(is_rate: bool, samples: &Samples<'_>, notes: &mut NoteSet) -> Option<Value> {
    let at = samples.len().checked_sub(1).filter(|at| *at > 0)?;
    let distance = seconds(samples.time(at).saturating_sub(samples.time(at - 1)));
    let divisor = if is_rate { distance } else { 1.0 };
    match (samples.histogram(at - 1), samples.histogram(at)) {
        (None, None) => {
            let before = samples.float(at - 1);
            let now = samples.float(at);
            let reset = is_rate && is_reset(samples, at);
            Some(Value::Float(if reset { now } else { now - before } / divisor))
        }
        (Some(before), Some(now)) => {
            note_gauges(is_rate, &[before, now], notes);
            let mut change = now.as_ref().clone();
            if !is_rate || !is_reset(samples, at) {
                subtract(&mut change, before, notes)?;
            }
            change.counter_reset_hint = CounterResetHint::Gauge;
            change.compact();
            if is_rate {
                change.divide(divisor);
            }
            Some(change.into())
        }
        _ => {
            notes.add(Note::MixedKinds);
            None
        }
    }
}

/// Whether the counter was reset before the sample at this position.
fn is_reset(samples: &Samples<'_>, at: usize) -> bool {
    samples.resets().any(|reset| reset == at)
}

/// Number of changes. A float next to a histogram is one.
pub(super) fn changes(samples: &Samples<'_>) -> f64 {
    (1..samples.len())
        .filter(|at| match (samples.histogram(at - 1), samples.histogram(*at)) {
            (None, None) => is_change(samples.float(at - 1), samples.float(*at)),
            (Some(before), Some(now)) => !now.same(before),
            _ => true,
        })
        .count() as f64
}
