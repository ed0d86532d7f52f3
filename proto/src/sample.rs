//! Samples, and the total order that decides between copies of a sample.

use std::cmp::Ordering;

/// Bits of the NaN that Prometheus writes when a series ends (a *stale marker*).
pub const STALE_NAN_BITS: u64 = 0x7ff0_0000_0000_0002;

/// One float sample: milliseconds since the Unix epoch, and a value.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The value; may be any NaN, [`STALE_NAN_BITS`] included.
    pub value: f64,
}

/// The times that a sender gives a sample, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// When it was taken.
    pub time_ms: i64,
    /// When its counter began; 0 if that is not known.
    pub start_ms: i64,
}

impl Times {
    #[inline]
    pub fn at(time_ms: i64) -> Times {
        Times { time_ms, start_ms: 0 }
    }
}

impl PartialEq for Sample {
    /// Bitwise: two NaNs with the same bits are the same sample.
    fn eq(&self, other: &Sample) -> bool {
        self.timestamp_ms == other.timestamp_ms && same_value(self.value, other.value)
    }
}

/// Whether two values are equal bit for bit.
#[inline]
pub fn same_value(a: f64, b: f64) -> bool {
    a.to_bits() == b.to_bits()
}

#[inline]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

/// Of two values for one (series, timestamp), the one that wins everywhere.
#[inline]
pub fn greater_value(a: f64, b: f64) -> f64 {
    if cmp_values(a, b).is_lt() { b } else { a }
}

/// The order of values for one (series, timestamp). The stale marker is the lowest; other values
/// are ordered by their bits.
#[inline]
pub fn cmp_values(a: f64, b: f64) -> Ordering {
    (!is_stale(a), a.to_bits()).cmp(&(!is_stale(b), b.to_bits()))
}

/// The next value of a counter, or the one `before` if it is lower only by rounding.
///
/// VictoriaMetrics keeps 12 digits, so an idle counter from there would seem to reset.
#[inline]
pub fn leveled(before: f64, value: f64) -> f64 {
    if value < before && value >= before * (1.0 - 1e-11) { before } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_total_and_stale_is_lowest() {
        let stale = f64::from_bits(STALE_NAN_BITS);
        for v in [0.0, -0.0, 1.0, -1.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert!(same_value(greater_value(stale, v), v));
            assert!(same_value(greater_value(v, stale), v));
        }
        assert!(same_value(greater_value(1.0, 2.0), greater_value(2.0, 1.0)));
    }
}
