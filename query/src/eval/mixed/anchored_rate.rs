//! rate, increase and delta of `anchored` and `smoothed` ranges that hold native histograms or
//! start timestamps.

use std::borrow::Cow;
use std::ops::Range;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;

use super::counters::{add, is_gauge, subtract};
use super::history::{History, restarted};
use super::{Kinds, Output, put};
use crate::annotations::{Note, NoteSet};
use crate::eval::Value;
use crate::eval::kernels::{self, Call, share_between};
use crate::eval::windows::{Reach, Windows};
use crate::functions::Window;
use crate::queryable::Columns;

type Point<'h> = kernels::Point<&'h FloatHistogram>;

/// Fills `out` with the function's value at each step. A window that sees floats and histograms has
/// no value.
pub(super) fn increase(
    call: &Call,
    reach: Reach,
    columns: &Columns,
    history: &History,
    out: &mut Output<'_>,
) {
    call.windows.sweep(&columns.timestamps, |step, seen| {
        let visible = call.windows.visible(reach, step, &columns.timestamps);
        let value = match history.kinds(&visible) {
            Kinds::Floats => {
                Some(Value::Float(kernels::increase_of(call, reach, step, columns, seen)))
            }
            Kinds::Histograms => {
                let window = HistogramWindow { call, reach, step, columns, seen };
                window.increase(out.notes).map(Value::from)
            }
            Kinds::Both => {
                out.notes.add(Note::MixedKinds);
                None
            }
        };
        put(value, step, out.values, out.histograms);
    });
    if call.function == Window::Delta || columns.start_timestamps.is_empty() {
        return;
    }
    for (step, value) in out.values[..call.windows.count].iter_mut().enumerate() {
        let visible = call.windows.visible(reach, step, &columns.timestamps);
        if history.kinds(&visible) == Kinds::Floats {
            let after_ms = call.windows.start(step).saturating_sub(reach.lookback);
            let floats = with_zeros(columns, visible, after_ms);
            let window = Windows { first_end: call.windows.end(step), count: 1, ..call.windows };
            window.sweep(&floats.timestamps, |_, seen| {
                *value = kernels::increase_of(call, reach, step, &floats, seen);
            });
        }
    }
}

/// Some floats of a counter, with a zero at each of its starts after `after_ms`.
fn with_zeros(columns: &Columns, range: Range<usize>, after_ms: i64) -> Columns {
    let mut floats = Columns::default();
    for at in range.clone() {
        let start_ms = columns.start_timestamp(at);
        let time_ms = columns.timestamps[at];
        let has_started = match at == range.start {
            true => start_ms != 0 && after_ms < start_ms && start_ms < time_ms,
            false => restarted(columns, at),
        };
        if has_started {
            floats.push(start_ms, 0.0);
        }
        floats.push(time_ms, columns.values[at]);
    }
    floats
}

/// A window that sees only histograms.
struct HistogramWindow<'c> {
    call: &'c Call<'c>,
    reach: Reach,
    step: usize,
    columns: &'c Columns,
    /// Indices of the samples that it sees.
    seen: Range<usize>,
}

impl<'c> HistogramWindow<'c> {
    fn point(&self, at: usize) -> Option<Point<'c>> {
        let value = self.columns.histograms.get(at)?.as_ref();
        Some(Point { time_ms: self.columns.timestamps[at], value })
    }

    fn is_counter(&self) -> bool {
        self.call.function != Window::Delta
    }

    fn increase(&self, notes: &mut NoteSet) -> Option<FloatHistogram> {
        self.check_kind(notes)?;
        let left = self.left(notes)?;
        let right = self.right(notes)?;
        let are_gauges = is_gauge(&left) && is_gauge(&right);
        if !self.is_counter() && !are_gauges {
            notes.add(Note::NotGauge);
        }
        let mut increase = right.as_ref().clone();
        subtract(&mut increase, &left, notes)?;
        if self.is_counter()
            && let Some(lost) = self.lost_by_resets(&left, &right, notes)?
        {
            add(&mut increase, &lost, notes)?;
        }
        if self.call.function == Window::Rate {
            increase.divide(kernels::seconds(self.call.windows.width));
        }
        increase.counter_reset_hint = CounterResetHint::Gauge;
        increase.compact();
        Some(increase)
    }

    /// Checks that all have exponential buckets, or all custom ones. Notes gauges among counters.
    fn check_kind(&self, notes: &mut NoteSet) -> Option<()> {
        let custom = self.point(self.seen.start)?.value.is_custom();
        for at in self.seen.clone() {
            let histogram = self.point(at)?.value;
            if histogram.is_custom() != custom {
                notes.add(Note::MixedSchemas);
                return None;
            }
            if self.is_counter() && is_gauge(histogram) {
                notes.add(Note::NotCounter);
            }
        }
        Some(())
    }

    fn starts_before_window(&self) -> bool {
        self.columns.timestamps[self.seen.start] < self.call.windows.start(self.step)
    }

    /// The value at the start of the window.
    fn left(&self, notes: &mut NoteSet) -> Option<Cow<'c, FloatHistogram>> {
        let first = self.point(self.seen.start)?;
        if !self.reach.smoothed || !self.starts_before_window() {
            return Some(Cow::Borrowed(first.value));
        }
        let next = self.point(self.seen.start + 1)?;
        let start = self.call.windows.start(self.step);
        interpolated(first, next, start, self.is_counter(), notes).map(Cow::Owned)
    }

    /// The value at the end of the window.
    fn right(&self, notes: &mut NoteSet) -> Option<Cow<'c, FloatHistogram>> {
        let last = self.point(self.seen.end - 1)?;
        let end = self.call.windows.end(self.step);
        if !self.reach.smoothed || last.time_ms <= end || self.seen.len() < 2 {
            return Some(Cow::Borrowed(last.value));
        }
        let before = self.point(self.seen.end - 2)?;
        interpolated(before, last, end, self.is_counter(), notes).map(Cow::Owned)
    }

    /// What resets between the ends took away. `left` and `right` replace the first and the last
    /// sample.
    fn lost_by_resets(
        &self,
        left: &FloatHistogram,
        right: &FloatHistogram,
        notes: &mut NoteSet,
    ) -> Option<Option<FloatHistogram>> {
        let mut first = self.seen.start + 1;
        let last = self.seen.end - 1;
        let mut before = left;
        if self.reach.smoothed && self.starts_before_window() {
            let next = self.point(first)?.value;
            if next.is_reset_after(self.point(self.seen.start)?.value) {
                // The interpolated left end already takes this reset into account.
                before = next;
                first += 1;
            }
        }
        let mut lost: Option<FloatHistogram> = None;
        if first > last {
            return Some(None);
        }
        let inner: Option<Vec<_>> = (first..last).map(|at| Some(self.point(at)?.value)).collect();
        for now in inner?.into_iter().chain([right]) {
            if now.is_reset_after(before) {
                match &mut lost {
                    Some(lost) => add(lost, before, notes)?,
                    None => lost = Some(before.clone()),
                }
            }
            before = now;
        }
        Some(lost)
    }
}

/// The histogram at `time_ms` on the line between two samples. If a counter was reset between them,
/// the line starts at zero.
fn interpolated(
    before: Point<'_>,
    after: Point<'_>,
    time_ms: i64,
    is_counter: bool,
    notes: &mut NoteSet,
) -> Option<FloatHistogram> {
    if time_ms == before.time_ms {
        return Some(before.value.clone());
    }
    let mut out = after.value.clone();
    if time_ms == after.time_ms {
        return Some(out);
    }
    let share = share_between(before.time_ms, after.time_ms, time_ms);
    if is_counter && out.is_reset_after(before.value) {
        out.scale(share);
        return Some(out);
    }
    subtract(&mut out, before.value, notes)?;
    out.scale(share);
    add(&mut out, before.value, notes)?;
    Some(out)
}

/// The value of a `smoothed` instant selector between two histograms.
pub(in crate::eval) fn interpolated_histogram(
    before: Point<'_>,
    after: Point<'_>,
    time_ms: i64,
    notes: &mut NoteSet,
) -> Option<FloatHistogram> {
    if before.value.is_custom() != after.value.is_custom() {
        notes.add(Note::MixedSchemas);
        return None;
    }
    let is_counter = !is_gauge(before.value) || !is_gauge(after.value);
    interpolated(before, after, time_ms, is_counter, notes)
}
