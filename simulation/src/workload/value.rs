//! Values that name their sample: `tenant << 24 | serial`, as a whole number.
//!
//! Whole numbers of this size are exact in a float, as are sums of millions of them, and JSON does
//! not change them. Some are negative. Of two values of one timestamp the one with the greater bits
//! wins: a negative one, which a comparison of numbers gets wrong.
//!
//! Numbers from `-2^28` down stand for native histograms ([`super::histogram`]). Their bits are
//! greater than those of all floats, as a histogram beats a float.

const SERIAL_BITS: u32 = 24;
/// Most tenants that values tell apart.
pub const TENANTS_MAX: usize = 16;
/// Most samples of a run.
pub const SERIALS_MAX: u64 = (1 << SERIAL_BITS) - 1;
/// Above the numbers of all samples.
const NUMBERS_END: f64 = (TENANTS_MAX << SERIAL_BITS) as f64;
/// The value that a node adds at the start of a counter.
pub const ZERO: u64 = 0;
/// The value that a node adds at the start of a histogram: the least histogram.
pub const EMPTY_HISTOGRAM: u64 = (-NUMBERS_END).to_bits();

/// The sample that a value names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Number of the tenant.
    pub tenant: usize,
    /// Number of the sample in the run.
    pub serial: u64,
}

/// Bits of the value of a sample.
///
/// # Panics
/// If the numbers are over their limits.
pub fn bits_of(origin: Origin, is_negative: bool) -> u64 {
    assert!(origin.tenant < TENANTS_MAX && origin.serial <= SERIALS_MAX, "{origin:?}");
    let number = ((origin.tenant as u64) << SERIAL_BITS | origin.serial) as f64;
    (if is_negative { -number } else { number }).to_bits()
}

/// Bits of the value that stands for the histogram of a sample.
pub fn histogram_bits_of(origin: Origin) -> u64 {
    (f64::from_bits(bits_of(origin, true)) - NUMBERS_END).to_bits()
}

/// Whether a value stands for a histogram.
pub fn is_histogram(bits: u64) -> bool {
    bits >= EMPTY_HISTOGRAM
}

/// The sample that a value names; `None` if no client sends such values.
pub fn origin_of(bits: u64) -> Option<Origin> {
    let offset = if is_histogram(bits) { NUMBERS_END } else { 0.0 };
    let number = f64::from_bits(bits).abs() - offset;
    if number.fract() != 0.0 || !(1.0..NUMBERS_END).contains(&number) {
        return None;
    }
    let number = number as u64;
    Some(Origin { tenant: (number >> SERIAL_BITS) as usize, serial: number & SERIALS_MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_map_back_to_their_sample() {
        for tenant in [0, 3, TENANTS_MAX - 1] {
            for serial in [1, 77, SERIALS_MAX] {
                let origin = Origin { tenant, serial };
                for is_negative in [false, true] {
                    assert_eq!(origin_of(bits_of(origin, is_negative)), Some(origin));
                    assert!(!is_histogram(bits_of(origin, is_negative)));
                }
                assert_eq!(origin_of(histogram_bits_of(origin)), Some(origin));
            }
        }
    }

    #[test]
    fn other_values_map_to_nothing() {
        for value in [0.0, 0.5, -1.5, f64::NAN, f64::INFINITY, 1e300] {
            assert_eq!(origin_of(f64::to_bits(value)), None, "{value}");
        }
    }
}
