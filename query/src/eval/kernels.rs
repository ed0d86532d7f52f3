//! Window functions over series of plain floats: from the samples of a series to one value for
//! each step.
//!
//! Each function goes over the samples once. What prefix sums can tell costs the same for windows
//! of any width.

mod anchored_rate;
mod integral;
mod over_time;
mod rate;
mod regression;

pub(super) use anchored_rate::{Point, ends, increase_of, interpolated, share_between};
pub(super) use integral::Strategy;
pub(super) use over_time::quantile;
pub(super) use rate::{CounterIncrease, Extent, is_change};

use std::collections::VecDeque;
use std::ops::Range;

use proto::kahan;

use super::means::Mean;
use super::windows::Windows;
use super::{ABSENT, Scalar};
use crate::functions::Window;
use crate::plan::Grid;
use crate::queryable::Columns;

pub(super) struct Call<'q> {
    pub function: Window,
    pub windows: Windows<'q>,
    pub grid: Grid,
    /// The scalar arguments, or their defaults.
    pub params: [Scalar; 2],
    /// See [`crate::queryable::Substitute::continues`].
    pub continues: [bool; 2],
}

/// Memory that a call uses again for each series.
#[derive(Default)]
pub(super) struct Scratch {
    /// Prefix sums.
    sums: Vec<f64>,
    resets: rate::Resets,
    /// The area between each two samples.
    areas: Vec<kahan::Sum>,
    /// The windows of the previous series.
    layout: rate::Layout,
    /// The same for downsampled values.
    pub(super) parts: super::mixed::downsampled::Layout,
    /// The sorted values of a window.
    values: Vec<f64>,
    /// Indices of a monotone queue.
    queue: VecDeque<usize>,
    /// It holds for all series that are computed with this memory.
    pub(super) continues: [bool; 2],
}

impl Scratch {
    pub(super) fn continuing(continues: [bool; 2]) -> Scratch {
        Scratch { continues, ..Scratch::default() }
    }
}

/// Fills `out` with the function's value at each step.
pub(super) fn compute(call: &Call, columns: &Columns, scratch: &mut Scratch, out: &mut [f64]) {
    use Window::*;
    out.fill(ABSENT);
    let times = &columns.timestamps;
    let values = &columns.values;
    match call.function {
        Rate | Increase | Delta if let Some(reach) = call.windows.reach => {
            anchored_rate::increase(call, reach, columns, out);
        }
        Rate | Increase | Delta => rate::extrapolated(call, columns, scratch, out),
        Irate | Idelta => rate::last_two(call, columns, out),
        Resets => {
            rate::transitions(call, columns, |old, new| new < old, &mut scratch.sums, out);
        }
        Changes => rate::transitions(call, columns, is_change, &mut scratch.sums, out),
        Deriv => regression::deriv(call, columns, out),
        PredictLinear => regression::predict_linear(call, columns, out),
        Smoothing => regression::smoothing(call, columns, out),
        Min => over_time::min(call, columns, &mut scratch.queue, |at| values[at], out),
        Max => over_time::max(call, columns, &mut scratch.queue, |at| values[at], out),
        TimeOfMin => {
            over_time::min(call, columns, &mut scratch.queue, |at| seconds(times[at]), out);
        }
        TimeOfMax => {
            over_time::max(call, columns, &mut scratch.queue, |at| seconds(times[at]), out);
        }
        Quantile => over_time::quantiles(call, columns, &mut scratch.values, out),
        Mad => over_time::absolute_deviations(call, columns, &mut scratch.values, out),
        Integral => integral::integrals(call, columns, &mut scratch.areas, out),
        Sum => each_window(call, columns, |range| kahan::Sum::of(&values[range]), out),
        Avg if !columns.counts.is_empty() => mean_of_means(call, columns, out),
        Count if !columns.counts.is_empty() => {
            each_window(call, columns, |range| raw_count(columns, &range), out);
        }
        Avg => each_window(call, columns, |range| Mean::of(&values[range]), out),
        Stddev => {
            each_window(call, columns, |range| over_time::variance(&values[range]).sqrt(), out);
        }
        Stdvar => each_window(call, columns, |range| over_time::variance(&values[range]), out),
        Count => each_window(call, columns, |range| range.len() as f64, out),
        Present => each_window(call, columns, |_| 1.0, out),
        First => each_window(call, columns, |range| values[range.start], out),
        Last => each_window(call, columns, |range| values[range.end - 1], out),
        TimeOfFirst => each_window(call, columns, |range| seconds(times[range.start]), out),
        TimeOfLast => each_window(call, columns, |range| seconds(times[range.end - 1]), out),
    }
}

/// avg_over_time of values that are means of several raw samples.
fn mean_of_means(call: &Call, columns: &Columns, out: &mut [f64]) {
    let means = columns.values.iter().enumerate();
    let sums: Vec<f64> = means.map(|(at, mean)| mean * columns.count(at)).collect();
    each_window(
        call,
        columns,
        |range| kahan::Sum::of(&sums[range.clone()]) / raw_count(columns, &range),
        out,
    );
}

/// The number of raw samples that the values of a window stand for.
pub(super) fn raw_count(columns: &Columns, range: &Range<usize>) -> f64 {
    range.clone().map(|at| columns.count(at)).sum()
}

/// Sets each step whose window has samples to the `value` of their indices.
#[inline]
fn each_window(
    call: &Call,
    columns: &Columns,
    value: impl Fn(Range<usize>) -> f64,
    out: &mut [f64],
) {
    call.windows.sweep(&columns.timestamps, |step, range| out[step] = value(range));
}

pub(super) fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}
