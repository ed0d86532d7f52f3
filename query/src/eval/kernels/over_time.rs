//! The `*_over_time` functions that need more than one look at the samples of a window.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use proto::kahan::Sum;

use super::Call;
use crate::eval::windows::SAMPLES_PER_LOOK;
use crate::queryable::Columns;

/// Most values that are moved one by one to get from one sorted window to the next. Each moves half
/// of the others, so for more it is faster to sort again.
const SLID_VALUES_MAX: usize = 128;

/// Population variance by Welford's method with compensated sums.
pub(super) fn variance(values: &[f64]) -> f64 {
    let mut mean = Sum::default();
    let mut squares = Sum::default();
    for (index, value) in values.iter().enumerate() {
        let delta = value - mean.both();
        mean.add(delta / (index + 1) as f64);
        squares.add(delta * (value - mean.both()));
    }
    squares.both() / values.len() as f64
}

/// Sets each step to the `result` of the index of its window's minimum, the latest of equal ones.
pub(super) fn min(
    call: &Call,
    columns: &Columns,
    queue: &mut VecDeque<usize>,
    result: impl Fn(usize) -> f64,
    out: &mut [f64],
) {
    extremes(call, columns, queue, |old, new| new <= old, result, out);
}

/// Sets each step to the `result` of the index of its window's maximum, the latest of equal ones.
pub(super) fn max(
    call: &Call,
    columns: &Columns,
    queue: &mut VecDeque<usize>,
    result: impl Fn(usize) -> f64,
    out: &mut [f64],
) {
    extremes(call, columns, queue, |old, new| new >= old, result, out);
}

/// Finds extremes with a monotone queue: its front is the extreme of the window. Any number
/// replaces a NaN.
#[inline]
fn extremes(
    call: &Call,
    columns: &Columns,
    queue: &mut VecDeque<usize>,
    replaces: impl Fn(f64, f64) -> bool,
    result: impl Fn(usize) -> f64,
    out: &mut [f64],
) {
    queue.clear();
    let mut queued = 0;
    call.windows.sweep(&columns.timestamps, |step, range| {
        for index in queued.max(range.start)..range.end {
            let value = columns.values[index];
            while let Some(back) = queue.back()
                && (columns.values[*back].is_nan() || replaces(columns.values[*back], value))
            {
                queue.pop_back();
            }
            queue.push_back(index);
        }
        queued = queued.max(range.end);
        while queue.front().is_some_and(|front| *front < range.start) {
            queue.pop_front();
        }
        out[step] = result(*queue.front().expect("the window's last sample is in the queue"));
    });
}

/// The median absolute deviation of each window.
pub(super) fn absolute_deviations(
    call: &Call,
    columns: &Columns,
    values: &mut Vec<f64>,
    out: &mut [f64],
) {
    call.windows.sweep(&columns.timestamps, |step, range| {
        values.clear();
        values.extend_from_slice(&columns.values[range]);
        out[step] = absolute_deviation(values, call.windows.cancel);
    });
}

pub(super) fn quantiles(call: &Call, columns: &Columns, values: &mut Vec<f64>, out: &mut [f64]) {
    let mut previous = 0..0;
    call.windows.sweep(&columns.timestamps, |step, range| {
        slide(values, &columns.values, previous.clone(), range.clone(), call.windows.cancel);
        previous = range;
        out[step] = quantile_of_sorted(call.params[0].at(step), values);
    });
}

/// Turns the sorted values of window `from` into those of window `to`. Once the query is canceled
/// the values are arbitrary.
fn slide(
    sorted: &mut Vec<f64>,
    all: &[f64],
    from: Range<usize>,
    to: Range<usize>,
    cancel: &AtomicBool,
) {
    if cancel.load(Relaxed) {
        return;
    }
    let changes = to.start.abs_diff(from.start) + to.end.abs_diff(from.end);
    let changes_max = (to.len() / 2).min(SLID_VALUES_MAX);
    if to.start < from.start || to.end < from.end || changes > changes_max {
        sorted.clear();
        sorted.extend_from_slice(&all[to]);
        sort(sorted, cancel);
        return;
    }
    for value in &all[from.end..to.end] {
        if cancel.load(Relaxed) {
            return;
        }
        let at = sorted.partition_point(|other| ascending(other, value).is_lt());
        sorted.insert(at, *value);
    }
    for value in &all[from.start..to.start] {
        if cancel.load(Relaxed) {
            return;
        }
        // Values that are equal in this order have equal bits, so any of them may be removed.
        let at = sorted.partition_point(|other| ascending(other, value).is_lt());
        sorted.remove(at);
    }
}

fn absolute_deviation(values: &mut [f64], cancel: &AtomicBool) -> f64 {
    if values.iter().any(|v| v.is_nan()) {
        return f64::NAN;
    }
    sort(values, cancel);
    let median = quantile_of_sorted(0.5, values);
    values.iter_mut().for_each(|v| *v = (*v - median).abs());
    sort(values, cancel);
    quantile_of_sorted(0.5, values)
}

/// Sorts values; many of them in pieces that are merged later, so that it can end early when the
/// query is canceled.
fn sort(values: &mut [f64], cancel: &AtomicBool) {
    for piece in values.chunks_mut(SAMPLES_PER_LOOK) {
        if cancel.load(Relaxed) {
            return;
        }
        piece.sort_unstable_by(ascending);
    }
    let mut sorted = SAMPLES_PER_LOOK;
    while sorted < values.len() {
        sorted *= 2;
        for two in values.chunks_mut(sorted) {
            if cancel.load(Relaxed) {
                return;
            }
            // A stable sort finds both sorted halves and merges them.
            two.sort_by(ascending);
        }
    }
}

/// NaN is the least value.
fn ascending(a: &f64, b: &f64) -> Ordering {
    (!a.is_nan()).cmp(&!b.is_nan()).then(a.total_cmp(b))
}

/// Sorts the values and returns their `q`-quantile, interpolated between ranks. NaN is the least
/// value.
pub(in crate::eval) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    values.sort_unstable_by(ascending);
    quantile_of_sorted(q, values)
}

fn quantile_of_sorted(q: f64, values: &[f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return f64::NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let rank = q * (values.len() - 1) as f64;
    let lower = rank.floor();
    let weight = rank - lower;
    let lower = lower as usize;
    let upper = (lower + 1).min(values.len() - 1);
    // Interpolation would turn an infinity into NaN, and the smallest numbers into zero.
    if weight == 0.0 || values[lower].to_bits() == values[upper].to_bits() {
        return values[lower];
    }
    values[lower] * (1.0 - weight) + values[upper] * weight
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_interpolate_and_nan_is_least() {
        assert_eq!(quantile(0.5, &mut [4.0, 0.0, 1.0]), 1.0);
        assert_eq!(quantile(0.75, &mut [0.0, 1.0]), 0.75);
        assert_eq!(quantile(1.0, &mut [f64::NAN, 1.0]), 1.0);
        assert!(quantile(0.0, &mut [f64::NAN, 1.0]).is_nan());
        assert_eq!(quantile(2.0, &mut [1.0]), f64::INFINITY);
    }

    #[test]
    fn long_windows_are_sorted_too() {
        let count = 3 * SAMPLES_PER_LOOK + 5;
        let mut values: Vec<f64> = (0..count).map(|i| (i * 7919 % count) as f64).collect();
        values[9] = f64::NAN;
        let mut expected = values.clone();
        expected.sort_unstable_by(ascending);
        sort(&mut values, &AtomicBool::new(false));
        assert!(values[0].is_nan() && values[1..] == expected[1..]);
    }

    #[test]
    fn a_window_that_slides_has_the_values_of_one_that_is_sorted() {
        let mut noise = 7u64;
        let all: Vec<f64> = (0..300)
            .map(|i| {
                noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                [f64::NAN, -0.0, 0.0, f64::INFINITY, i as f64][(noise >> 60) as usize % 5]
            })
            .collect();
        let mut values = Vec::new();
        let mut from = 0..0;
        for to in [0..40, 1..41, 5..50, 5..50, 49..51, 50..120, 51..121, 60..121, 200..300, 3..9] {
            slide(&mut values, &all, from, to.clone(), &AtomicBool::new(false));
            let mut expected = all[to.clone()].to_vec();
            expected.sort_unstable_by(ascending);
            let expected = expected.iter().map(|v| v.to_bits());
            assert!(values.iter().map(|v| v.to_bits()).eq(expected), "{to:?}");
            from = to;
        }
    }
}
