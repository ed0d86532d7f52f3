//! The trim operators `</` and `>/`: the part of a histogram below or above a value.

use super::{Bucket, FloatHistogram};

/// Which observations stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trim {
    /// Observations below the value: `histogram </ value`.
    KeepBelow,
    /// Observations above the value: `histogram >/ value`.
    KeepAbove,
}

/// How observations are assumed to be spread in a bucket.
#[derive(Clone, Copy)]
struct Scale {
    /// Whether the bucket has positive values.
    positive: bool,
    /// Evenly on a linear scale, not on a logarithmic one.
    linear: bool,
}

/// The remaining part of a bucket: its count, and the value that each observation is estimated at.
#[derive(Clone, Copy)]
struct BucketPart {
    count: f64,
    middle: f64,
}

impl FloatHistogram {
    /// Removes the observations on one side of a value. Buckets that contain it are split by
    /// interpolation, and the sum is estimated anew if anything was removed.
    pub fn trim(&mut self, value: f64, trim: Trim) {
        let linear = self.is_custom();
        let scale = Scale { positive: true, linear };
        let positive = self.positive_buckets().map(|bucket| part(&bucket, value, trim, scale));
        let positive: Vec<BucketPart> = positive.collect();
        let scale = Scale { positive: false, linear };
        let negative = self.negative_buckets().map(|bucket| part(&bucket, value, trim, scale));
        let negative: Vec<BucketPart> = negative.collect();
        let zero = self.trimmed_zero(value, trim);
        let counts = self.positive.counts().iter().chain(self.negative.counts());
        let all = positive.iter().chain(&negative);
        let changed = all.clone().zip(counts).any(|(part, count)| part.count != *count)
            || zero.is_some_and(|zero| zero.count != self.zero_count);
        if !changed {
            return;
        }
        let all = all.copied().chain(zero).filter(|part| part.count != 0.0);
        let (count, sum) = all.fold((0.0, 0.0), |(count, sum), part| {
            (count + part.count, sum + part.middle * part.count)
        });
        self.count = count;
        self.sum = sum;
        self.zero_count = zero.map_or(self.zero_count, |zero| zero.count);
        for (side, parts) in [(&mut self.positive, positive), (&mut self.negative, negative)] {
            let slots = side.counts_mut().iter_mut().zip(parts);
            slots.for_each(|(count, part)| *count = part.count);
        }
        self.compact();
    }

    /// The remaining part of the zero bucket, unless it is empty. If the histogram has observations
    /// on one side only, the zero bucket ends at zero on the other.
    fn trimmed_zero(&self, value: f64, trim: Trim) -> Option<BucketPart> {
        if self.zero_count <= 0.0 || self.zero_count.is_nan() {
            return None;
        }
        let positive = self.positive.counts().iter().any(|count| *count != 0.0);
        let negative = self.negative.counts().iter().any(|count| *count != 0.0);
        let lower = if positive && !negative { 0.0 } else { -self.zero_threshold };
        let upper = if negative && !positive { 0.0 } else { self.zero_threshold };
        let whole = BucketPart { count: self.zero_count, middle: (lower + upper) / 2.0 };
        let nothing = BucketPart { count: 0.0, middle: 0.0 };
        Some(match trim {
            Trim::KeepBelow if value <= lower => nothing,
            Trim::KeepBelow if value >= upper => whole,
            Trim::KeepAbove if value <= lower => whole,
            Trim::KeepAbove if value >= upper => nothing,
            Trim::KeepBelow => BucketPart {
                count: self.zero_count * ((value - lower) / (upper - lower)),
                middle: (lower + value) / 2.0,
            },
            Trim::KeepAbove => BucketPart {
                count: self.zero_count * ((upper - value) / (upper - lower)),
                middle: (value + upper) / 2.0,
            },
        })
    }
}

/// The remaining part of a positive, negative or custom bucket.
fn part(bucket: &Bucket, value: f64, trim: Trim, scale: Scale) -> BucketPart {
    let (stays, cut) = match trim {
        Trim::KeepBelow => (bucket.upper <= value, bucket.lower < value),
        Trim::KeepAbove => (bucket.lower >= value, bucket.upper > value),
    };
    if bucket.count == 0.0 {
        return BucketPart { count: 0.0, middle: 0.0 };
    }
    if stays {
        return BucketPart {
            count: bucket.count,
            middle: middle(bucket.lower, bucket.upper, scale),
        };
    }
    if !cut {
        return BucketPart { count: 0.0, middle: 0.0 };
    }
    if bucket.lower == f64::NEG_INFINITY {
        return part_from_minus_infinity(bucket, value, trim);
    }
    if bucket.upper == f64::INFINITY {
        // The spread of the observations is not known: they all go, or all stay.
        return match trim {
            Trim::KeepAbove if value >= bucket.lower => {
                BucketPart { count: bucket.count, middle: value }
            }
            _ => BucketPart { count: 0.0, middle: 0.0 },
        };
    }
    let below = bucket.count * bucket.fraction_below(value, scale.linear);
    match trim {
        Trim::KeepBelow => BucketPart { count: below, middle: middle(bucket.lower, value, scale) },
        Trim::KeepAbove => {
            BucketPart { count: bucket.count - below, middle: middle(value, bucket.upper, scale) }
        }
    }
}

/// The remaining part of the first custom bucket. If it ends above zero, it is assumed to begin at
/// zero.
fn part_from_minus_infinity(bucket: &Bucket, value: f64, trim: Trim) -> BucketPart {
    let count = bucket.count;
    let upper = bucket.upper;
    let from_zero = upper > 0.0 && upper.is_finite();
    match trim {
        Trim::KeepBelow if value > 0.0 && from_zero => {
            BucketPart { count: count * value / upper, middle: value / 2.0 }
        }
        Trim::KeepBelow if upper <= 0.0 => BucketPart { count, middle: value },
        Trim::KeepAbove if value >= 0.0 && upper > value && from_zero => {
            BucketPart { count: count * (1.0 - value / upper), middle: (value + upper) / 2.0 }
        }
        _ => BucketPart { count: 0.0, middle: 0.0 },
    }
}

/// The value at which observations between two bounds are estimated.
fn middle(lower: f64, upper: f64, scale: Scale) -> f64 {
    match (lower.is_infinite(), upper.is_infinite()) {
        (true, true) => 0.0,
        (true, false) if upper > 0.0 => upper / 2.0,
        (true, false) => upper,
        (false, true) => lower,
        (false, false) if scale.linear => (lower + upper) / 2.0,
        (false, false) => {
            let geometric = (lower * upper).abs().sqrt();
            if scale.positive { geometric } else { -geometric }
        }
    }
}
