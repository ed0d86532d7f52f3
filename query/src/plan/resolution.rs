//! How coarse the data of a range may be.

use crate::queryable::SelectRequest;

/// Functions that need two samples in each range.
const COMPARING: [&str; 8] = [
    "rate",
    "increase",
    "delta",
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
    // The last two values may be seconds apart, and yet stand for a whole window. An area
    // between the means of windows would lack one window.
    if matches!(function, "irate" | "idelta" | "integral") {
        return 0;
    }
    let values = if COMPARING.contains(&function) { 2 } else { 1 };
    range_ms / (values + 1)
}

/// The same for a subquery. With a finer step it repeats values, and a counter looks like stairs.
pub(super) fn of_subquery(function: &str, range_ms: i64, step_ms: i64) -> i64 {
    let of_step = if COMPARING.contains(&function) { step_ms } else { i64::MAX };
    of_range(function, range_ms).min(of_step)
}

impl SelectRequest {
    /// The coarsest resolution that gives each step enough values for its function.
    pub fn usable_resolution_ms(&self) -> i64 {
        let compares = COMPARING.contains(&self.function);
        match (self.function, self.range_ms) {
            // Inside of a subquery.
            (_, 0) if compares => self.resolution_max_ms,
            (_, 0) | ("rate" | "increase" | "delta", _) => i64::MAX,
            (_, range_ms) if compares => range_ms / 2,
            (_, range_ms) => range_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integral_needs_raw_samples() {
        assert_eq!(of_range("integral", 86_400_000), 0);
        assert_eq!(of_subquery("integral", 86_400_000, 3_600_000), 0);
    }

    #[test]
    fn a_rate_over_a_subquery_needs_a_value_for_each_step() {
        assert_eq!(of_subquery("rate", 3_600_000, 60_000), 60_000);
        assert_eq!(of_subquery("max_over_time", 3_600_000, 60_000), of_range("", 3_600_000));
    }
}
