//! Bounds of buckets.

use std::f64::consts::SQRT_2;

use super::{EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, FloatHistogram};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    pub lower: f64,
    pub upper: f64,
    pub lower_inclusive: bool,
    pub upper_inclusive: bool,
    pub count: f64,
}

impl Bucket {
    /// The part of the bucket's width below `value`, which lies strictly within finite bounds:
    /// on a linear scale (custom and zero buckets) or a logarithmic one (exponential buckets).
    pub fn fraction_below(&self, value: f64, linear: bool) -> f64 {
        if linear {
            return (value - self.lower) / (self.upper - self.lower);
        }
        let [lower, upper, at] = [self.lower, self.upper, value].map(|v| v.abs().log2());
        if value > 0.0 {
            (at - lower) / (upper - lower)
        } else {
            1.0 - (at - upper) / (lower - upper)
        }
    }
}

/// The factor from one bound to the next in the schemas 1 to 8: the square root of 2, its square
/// root, and so on. All are the nearest floats but the first, which is one below, as in Prometheus.
const GROWTH: [f64; 8] = [
    SQRT_2.next_down(),
    1.189207115002721,
    1.0905077326652577,
    1.0442737824274138,
    1.0218971486541166,
    1.0108892860517005,
    1.0054299011128027,
    1.0027112750502025,
];

/// The bounds of the finest schema from 1 to below 2. Each schema keeps the bounds of the one
/// before and puts after each its product with the schema's factor. The products round to
/// Prometheus' bounds; `exp2` differs from many of them in the last digit.
static OCTAVE: [f64; 1 << GROWTH.len()] = {
    let mut bounds = [1.0; 1 << GROWTH.len()];
    let mut at = 1;
    while at < bounds.len() {
        let lowest_bit = at.trailing_zeros() as usize;
        bounds[at] = bounds[at - (1 << lowest_bit)] * GROWTH[GROWTH.len() - 1 - lowest_bit];
        at += 1;
    }
    bounds
};

/// Upper bound of the exponential bucket with this index, in absolute terms. The last bucket of
/// finite observations ends at the greatest float, the one after it at infinity.
pub(super) fn exponential_bound(index: i32, schema: i32) -> f64 {
    let schema = schema.clamp(EXPONENTIAL_SCHEMA_MIN, EXPONENTIAL_SCHEMA_MAX);
    let finest = i64::from(index) << (EXPONENTIAL_SCHEMA_MAX - schema);
    let exponent = finest.div_euclid(OCTAVE.len() as i64);
    let within = finest.rem_euclid(OCTAVE.len() as i64) as usize;
    if exponent == 1024 && within == 0 {
        return f64::MAX;
    }
    // In two steps, so that only the second one rounds, overflows or underflows.
    let exponent = exponent.clamp(-2000, 2000);
    OCTAVE[within] * power_of_two(exponent / 2) * power_of_two(exponent - exponent / 2)
}

/// For exponents from -1022 to 1023.
fn power_of_two(exponent: i64) -> f64 {
    f64::from_bits(((exponent + 1023) as u64) << 52)
}

impl FloatHistogram {
    /// Upper bound of a bucket, in absolute terms.
    pub(super) fn bound(&self, index: i32) -> f64 {
        if !self.is_custom() {
            return exponential_bound(index, self.schema);
        }
        match usize::try_from(index) {
            Ok(index) => self.custom_values.get(index).copied().unwrap_or(f64::INFINITY),
            Err(_) => f64::NEG_INFINITY,
        }
    }

    /// Buckets of positive values, or custom ones, in order of their bounds.
    pub fn positive_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> + '_ {
        self.positive.iter().map(|(index, count)| {
            let lower = self.bound(index.saturating_sub(1));
            let upper = self.bound(index);
            let lower_inclusive = if self.is_custom() { index == 0 } else { lower < 0.0 };
            let upper_inclusive = self.is_custom() || upper > 0.0;
            Bucket { lower, upper, lower_inclusive, upper_inclusive, count }
        })
    }

    /// Buckets of negative values, from zero away.
    pub fn negative_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> + '_ {
        self.negative.iter().map(|(index, count)| {
            let lower = -self.bound(index);
            let upper = -self.bound(index.saturating_sub(1));
            let lower_inclusive = lower < 0.0;
            let upper_inclusive = upper > 0.0;
            Bucket { lower, upper, lower_inclusive, upper_inclusive, count }
        })
    }

    pub fn zero_bucket(&self) -> Bucket {
        Bucket {
            lower: -self.zero_threshold,
            upper: self.zero_threshold,
            lower_inclusive: true,
            upper_inclusive: true,
            count: self.zero_count,
        }
    }

    /// All buckets in order of their bounds, with the zero bucket unless it is empty. Buckets that
    /// overlap with the zero bucket are cut there.
    pub fn all_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> + '_ {
        let zero = (self.zero_count > 0.0).then(|| self.zero_bucket());
        let negative = self.negative_buckets().rev().map(|bucket| self.cut(bucket));
        let positive = self.positive_buckets().map(|bucket| self.cut(bucket));
        negative.chain(zero).chain(positive)
    }

    fn cut(&self, mut bucket: Bucket) -> Bucket {
        let threshold = self.zero_threshold;
        if bucket.upper < 0.0 && bucket.upper > -threshold {
            bucket.upper = -threshold;
        } else if bucket.lower > 0.0 && bucket.lower < threshold {
            bucket.lower = threshold;
        }
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_those_of_prometheus_to_the_last_digit() {
        for (index, schema, expected) in [
            (1, 1, "1.414213562373095e0"),
            (-3, 1, "3.5355339059327373e-1"),
            (-12, 3, "3.5355339059327373e-1"),
            (255, 8, "1.9945921121709396e0"),
            (3, 0, "8e0"),
            (-1, -2, "6.25e-2"),
            (-1074, 0, "5e-324"),
            (-2149, 1, "5e-324"),
            (-1075, 0, "0e0"),
            (i32::MIN, -4, "0e0"),
            (64, -4, "1.7976931348623157e308"),
            (1024 << 8, 8, "1.7976931348623157e308"),
            ((1024 << 8) + 1, 8, "inf"),
            (i32::MAX, -4, "inf"),
        ] {
            assert_eq!(format!("{:e}", exponential_bound(index, schema)), expected);
        }
    }

    /// The number is this checksum of the bounds from 0.5 to below 1 in Prometheus 2.42.
    #[test]
    fn all_bounds_of_all_schemas_are_those_of_prometheus() {
        let bits = (-256..0).map(|index| exponential_bound(index, 8).to_bits());
        let checksum = bits.fold(0u64, |sum, bits| sum.wrapping_mul(31).wrapping_add(bits));
        assert_eq!(checksum, 0xacf6_c159_a056_d65f);
        for schema in EXPONENTIAL_SCHEMA_MIN..EXPONENTIAL_SCHEMA_MAX {
            for index in -300..300 {
                let finer = exponential_bound(2 * index, schema + 1);
                assert_eq!(exponential_bound(index, schema), finer);
            }
        }
    }
}
