//! Fast paths for HA pairs and downsampled data, which copy runs of regular samples in bulk. The
//! sample-by-sample loops give the same result without them, and tests compare the two.

use std::ops::{Range, RangeInclusive};

use query::Columns;

/// The number of samples in one vectorized check.
const BLOCK: usize = 32;

#[cfg(test)]
thread_local!(static ARE_OFF: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });

/// The maximum number of samples in a run. Without a limit, a long run in one copy would be scanned
/// again at each irregular sample of another copy.
#[inline]
pub(crate) fn run_length_max() -> usize {
    #[cfg(test)]
    if ARE_OFF.get() {
        return 0;
    }
    512
}

/// Counts the leading samples of `some` that are finite and whose distance from the previous sample
/// is within `distances_ms`. `some.start` must be at least 1.
pub(crate) fn regular_length(
    samples: &Columns,
    some: Range<usize>,
    distances_ms: RangeInclusive<i64>,
) -> usize {
    let Range { start, end } = some;
    let end = end.min(samples.len()).clamp(start, start + run_length_max());
    let (least_ms, most_ms) = distances_ms.into_inner();
    // Only an irregular sample sets the sign bit. This form vectorizes on every processor.
    let signs = |from: usize, until: usize| {
        let times = samples.timestamps[from - 1..until].array_windows();
        times.zip(&samples.values[from..until]).map(move |([a, b], value)| {
            let distance_ms = b.wrapping_sub(*a);
            let exponent = value.abs().to_bits() + f64::MIN_POSITIVE.to_bits();
            distance_ms.wrapping_sub(least_ms) | most_ms.wrapping_sub(distance_ms) | exponent as i64
        })
    };
    let mut at = start;
    while at + BLOCK <= end && signs(at, at + BLOCK).fold(0, |all, sign| all | sign) >= 0 {
        at += BLOCK;
    }
    at - start + signs(at, end).take_while(|sign| *sign >= 0).count()
}

/// Reads without any runs.
#[cfg(test)]
pub(crate) fn without_runs<T>(read: impl FnOnce() -> T) -> T {
    ARE_OFF.set(true);
    let result = read();
    ARE_OFF.set(false);
    result
}
