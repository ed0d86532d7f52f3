//! Reads of HA pairs and of downsampled data copy whole runs of samples that need no decision. The
//! loops that decide sample by sample give the same result alone, and tests compare the two.

use std::ops::{Range, RangeInclusive};

use query::Columns;

/// Samples that are checked at once.
const BLOCK: usize = 32;

#[cfg(test)]
thread_local!(static ARE_OFF: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });

/// Most samples in one run. Without a limit, a long run of one copy would be searched again at each
/// irregular sample of another.
#[inline]
pub(crate) fn run_length_max() -> usize {
    #[cfg(test)]
    if ARE_OFF.get() {
        return 0;
    }
    512
}

/// How many of some samples, from the first on, are finite and follow their predecessors at such a
/// distance. The first one must have a predecessor.
pub(crate) fn regular_length(
    samples: &Columns,
    some: Range<usize>,
    distances_ms: RangeInclusive<i64>,
) -> usize {
    let Range { start, end } = some;
    let end = end.min(samples.len()).clamp(start, start + run_length_max());
    let (least_ms, most_ms) = distances_ms.into_inner();
    // Only a sample that is not regular sets the sign. Vectors can do that on each processor.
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
