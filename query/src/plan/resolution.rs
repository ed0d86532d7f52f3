//! How coarse the data of a range may be.

/// Functions that need two samples in each range.
const COMPARING: [&str; 10] = [
    "rate",
    "irate",
    "increase",
    "delta",
    "idelta",
    "deriv",
    "predict_linear",
    "double_exponential_smoothing",
    "changes",
    "resets",
];

/// The coarsest resolution at which each range has the values that the function needs. A
/// downsampled value may lie anywhere in its window, so the range must be one window longer than
/// these values.
pub(super) fn of_range(function: &str, range_ms: i64) -> i64 {
    let values = if COMPARING.contains(&function) { 2 } else { 1 };
    range_ms / (values + 1)
}
