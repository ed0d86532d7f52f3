//! rate, increase and delta of `anchored` and `smoothed` ranges. They do not extrapolate: each end
//! of the window has the value of the sample next to it, or one interpolated between two samples.

use std::ops::Range;

use super::{Call, seconds};
use crate::eval::windows::{Reach, Windows};
use crate::functions::Window;
use crate::queryable::Columns;

#[derive(Clone, Copy)]
pub(in crate::eval) struct Point<V> {
    pub time_ms: i64,
    pub value: V,
}

impl Point<f64> {
    #[inline]
    pub(in crate::eval) fn at(columns: &Columns, index: usize) -> Point<f64> {
        Point { time_ms: columns.timestamps[index], value: columns.values[index] }
    }
}

/// How far `time_ms` lies on the way from one time to another: 0 to 1.
pub(in crate::eval) fn share_between(before_ms: i64, after_ms: i64, time_ms: i64) -> f64 {
    time_ms.saturating_sub(before_ms) as f64 / after_ms.saturating_sub(before_ms) as f64
}

/// The value at `time_ms` on the line between two samples. If a counter was reset between them,
/// the line starts at zero.
pub(in crate::eval) fn interpolated(
    before: Point<f64>,
    after: Point<f64>,
    time_ms: i64,
    is_counter: bool,
) -> f64 {
    let from = if is_counter && after.value < before.value { 0.0 } else { before.value };
    from + (after.value - from) * share_between(before.time_ms, after.time_ms, time_ms)
}

/// The values at the ends of a window.
pub(in crate::eval) struct Ends {
    pub left: f64,
    pub right: f64,
    /// The samples in between.
    pub inner: Range<usize>,
}

/// Computes the values at the ends of window `index`, which sees the samples `seen`.
pub(in crate::eval) fn ends(
    windows: &Windows<'_>,
    index: usize,
    reach: Reach,
    columns: &Columns,
    seen: Range<usize>,
    is_counter: bool,
) -> Ends {
    let start = windows.start(index);
    let end = windows.end(index);
    let first = Point::at(columns, seen.start);
    let last = Point::at(columns, seen.end - 1);
    let mut left = first.value;
    if reach.smoothed && first.time_ms < start {
        left = interpolated(first, Point::at(columns, seen.start + 1), start, is_counter);
    }
    let mut right = last.value;
    if reach.smoothed && seen.len() > 1 && last.time_ms > end {
        right = interpolated(Point::at(columns, seen.end - 2), last, end, is_counter);
    }
    let inner_start = seen.start + usize::from(first.time_ms <= start);
    let inner_end = seen.end - usize::from(last.time_ms >= end);
    Ends { left, right, inner: inner_start..inner_end.max(inner_start) }
}

pub(super) fn increase(call: &Call, reach: Reach, columns: &Columns, out: &mut [f64]) {
    call.windows.sweep(&columns.timestamps, |step, seen| {
        out[step] = increase_of(call, reach, step, columns, seen);
    });
}

/// The function's value over the floats that window `step` sees.
pub(in crate::eval) fn increase_of(
    call: &Call,
    reach: Reach,
    step: usize,
    columns: &Columns,
    seen: Range<usize>,
) -> f64 {
    let is_counter = call.function != Window::Delta;
    let ends = ends(&call.windows, step, reach, columns, seen, is_counter);
    let mut increase = ends.right - ends.left;
    if is_counter {
        increase += lost_by_resets(&ends, &columns.values);
    }
    if call.function == Window::Rate { increase / seconds(call.windows.width) } else { increase }
}

fn lost_by_resets(ends: &Ends, values: &[f64]) -> f64 {
    let mut lost = 0.0;
    let mut before = ends.left;
    for value in values[ends.inner.clone()].iter().chain([&ends.right]) {
        if *value < before {
            lost += before;
        }
        before = *value;
    }
    lost
}
