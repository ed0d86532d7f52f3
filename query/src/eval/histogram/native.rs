//! Quantiles and fractions of one native histogram, and its text.

use proto::FloatHistogram;
use proto::histogram::Bucket;

use crate::annotations::{Note, NoteSet};
use crate::numbers::go_general;

/// The `q`-quantile, interpolated linearly in custom and zero buckets and on a logarithmic scale in
/// exponential ones. NaN observations are in no bucket and count as the greatest.
pub(super) fn quantile(q: f64, histogram: &FloatHistogram, notes: &mut NoteSet) -> f64 {
    match q {
        _ if q < 0.0 => return f64::NEG_INFINITY,
        _ if q > 1.0 => return f64::INFINITY,
        _ if q.is_nan() || histogram.count == 0.0 => return f64::NAN,
        _ => {}
    }
    // Search from the nearer end, but never from above if there are NaN observations.
    let has_nan = histogram.sum.is_nan();
    let forward = has_nan || q < 0.5;
    let rank = if forward { q * histogram.count } else { (1.0 - q) * histogram.count };
    let found = match forward {
        true => find(histogram.all_buckets(), rank),
        false => find(histogram.all_buckets().rev(), rank),
    };
    let mut found = found.unwrap_or(Found { bucket: NO_BUCKET, count: 0.0, beyond: 0.0 });
    if let Some(value) = settle(histogram, &mut found.bucket) {
        return value;
    }
    let count = found.count.min(histogram.count);
    if count < rank {
        if !has_nan {
            return found.bucket.upper;
        }
        notes.add(Note::QuantileOfNan);
        return f64::NAN;
    }
    if has_nan && count + found.beyond < histogram.count {
        notes.add(Note::QuantileSkewedByNan);
    }
    let within = if forward { rank - (count - found.bucket.count) } else { count - rank };
    interpolate(&found.bucket, within / found.bucket.count, histogram.is_custom())
}

/// The bucket of a histogram without any: all its observations are NaN.
const NO_BUCKET: Bucket =
    Bucket { lower: 0.0, upper: 0.0, lower_inclusive: true, upper_inclusive: true, count: 0.0 };

/// The bucket where a rank is reached, or the last populated one.
struct Found {
    bucket: Bucket,
    /// Number of observations from the start of the search to the end of the bucket.
    count: f64,
    /// Number of observations after it.
    beyond: f64,
}

fn find(mut buckets: impl Iterator<Item = Bucket>, rank: f64) -> Option<Found> {
    let mut count = 0.0;
    let mut last = None;
    for bucket in buckets.by_ref() {
        last = last.or(Some(bucket));
        if bucket.count == 0.0 {
            continue;
        }
        last = Some(bucket);
        count += bucket.count;
        if count >= rank {
            break;
        }
    }
    let beyond = buckets.map(|bucket| bucket.count).sum();
    last.map(|bucket| Found { bucket, count, beyond })
}

/// Replaces an infinite lower bound by zero, and cuts the zero bucket at zero on a side that has no
/// other buckets. Returns the quantile if the bucket has only one usable bound.
fn settle(histogram: &FloatHistogram, bucket: &mut Bucket) -> Option<f64> {
    if histogram.is_custom() {
        if bucket.lower == f64::NEG_INFINITY {
            if bucket.upper <= 0.0 {
                return Some(bucket.upper);
            }
            bucket.lower = 0.0;
        } else if bucket.upper == f64::INFINITY {
            return Some(bucket.lower);
        }
    } else if bucket.lower < 0.0 && bucket.upper > 0.0 {
        cut_at_zero(histogram, bucket);
    }
    None
}

/// Cuts the zero bucket at zero on a side that has no other buckets.
fn cut_at_zero(histogram: &FloatHistogram, bucket: &mut Bucket) {
    match (histogram.negative.is_empty(), histogram.positive.is_empty()) {
        (true, false) => bucket.lower = 0.0,
        (false, true) => bucket.upper = 0.0,
        _ => {}
    }
}

fn interpolate(bucket: &Bucket, fraction: f64, custom: bool) -> f64 {
    if custom || (bucket.lower <= 0.0 && bucket.upper >= 0.0) {
        return bucket.lower + (bucket.upper - bucket.lower) * fraction;
    }
    let lower = bucket.lower.abs().log2();
    let upper = bucket.upper.abs().log2();
    if bucket.lower > 0.0 {
        (lower + (upper - lower) * fraction).exp2()
    } else {
        -(upper + (lower - upper) * (1.0 - fraction)).exp2()
    }
}

/// The share of the observations between two values. NaN observations are not counted.
pub(super) fn fraction(
    lower: f64,
    upper: f64,
    histogram: &FloatHistogram,
    notes: &mut NoteSet,
) -> f64 {
    if histogram.count == 0.0 || lower.is_nan() || upper.is_nan() {
        return f64::NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let mut count = histogram.count;
    if histogram.sum.is_nan() {
        count = histogram.all_buckets().map(|bucket| bucket.count).sum();
        if count < histogram.count {
            notes.add(Note::FractionWithoutNan);
        }
    }
    let below_upper = rank_of(upper, histogram).map_or(count, |rank| rank.min(count));
    let below_lower = rank_of(lower, histogram).map_or(count, |rank| rank.min(count));
    (below_upper - below_lower) / histogram.count
}

/// Number of observations below a value; `None` if all are.
fn rank_of(value: f64, histogram: &FloatHistogram) -> Option<f64> {
    let mut rank = 0.0;
    for mut bucket in histogram.all_buckets() {
        let is_zero = !histogram.is_custom() && bucket.lower <= 0.0 && bucket.upper >= 0.0;
        if is_zero {
            cut_at_zero(histogram, &mut bucket);
        } else if bucket.lower == f64::NEG_INFINITY && bucket.upper > 0.0 {
            bucket.lower = 0.0;
        }
        if bucket.lower >= value {
            return Some(rank);
        }
        if bucket.upper > value {
            let linear = histogram.is_custom() || is_zero;
            // A bucket that reaches down to minus infinity cannot be interpolated.
            return Some(match bucket.lower == f64::NEG_INFINITY && linear {
                true => bucket.count,
                false => rank + bucket.count * bucket.fraction_below(value, linear),
            });
        }
        rank += bucket.count;
    }
    None
}

/// The label value that `count_values` gives a histogram.
pub(in crate::eval) fn value_text(histogram: &FloatHistogram) -> String {
    let count = go_general(histogram.count);
    let mut text = format!("{{count:{count}, sum:{}", go_general(histogram.sum));
    let zero = (histogram.zero_count != 0.0).then(|| histogram.zero_bucket());
    let negative = histogram.negative_buckets().rev().collect::<Vec<_>>();
    let all = negative.into_iter().chain(zero).chain(histogram.positive_buckets());
    for bucket in all.filter(|bucket| bucket.count != 0.0) {
        let open = if bucket.lower_inclusive { '[' } else { '(' };
        let close = if bucket.upper_inclusive { ']' } else { ')' };
        let lower = go_general(bucket.lower);
        let upper = go_general(bucket.upper);
        let count = go_general(bucket.count);
        text.push_str(&format!(", {open}{lower},{upper}{close}:{count}"));
    }
    text.push('}');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::histogram::{Buckets, CUSTOM_SCHEMA};

    fn histogram(counts: &[f64]) -> FloatHistogram {
        FloatHistogram {
            count: counts.iter().sum(),
            positive: Buckets::contiguous(1, counts.to_vec()).unwrap(),
            ..FloatHistogram::default()
        }
    }

    #[test]
    fn quantiles_and_fractions_are_inverse() {
        let mut of = histogram(&[2.0, 4.0, 2.0]);
        let mut notes = NoteSet::default();
        for q in [0.1, 0.4, 0.5, 0.9] {
            let value = quantile(q, &of, &mut notes);
            let share = fraction(f64::NEG_INFINITY, value, &of, &mut notes);
            assert!((share - q).abs() < 1e-12, "{q}: {value}, {share}");
        }
        assert!((quantile(0.5, &of, &mut notes) - 8f64.sqrt()).abs() < 1e-12);
        assert!(notes.notes.is_empty());
        of.sum = f64::NAN;
        of.count += 8.0;
        assert!(quantile(0.9, &of, &mut notes).is_nan());
        assert_eq!(notes.notes, [Note::QuantileOfNan]);
    }

    #[test]
    fn custom_buckets_interpolate_linearly() {
        let mut of = histogram(&[]);
        of.schema = CUSTOM_SCHEMA;
        of.custom_values = [10.0, 20.0].into();
        of.positive = Buckets::contiguous(0, vec![1.0, 2.0, 1.0]).unwrap();
        of.count = 4.0;
        let mut notes = NoteSet::default();
        assert_eq!(quantile(0.5, &of, &mut notes), 15.0);
        assert_eq!(quantile(1.0, &of, &mut notes), 20.0);
        assert_eq!(fraction(5.0, 15.0, &of, &mut notes), 0.375);
    }

    #[test]
    fn the_text_has_the_populated_buckets() {
        let text = value_text(&histogram(&[2.0, 0.0, 1.5]));
        assert_eq!(text, "{count:3.5, sum:0, (1,2]:2, (4,8]:1.5}");
    }
}
