//! Native histograms as functions of [`value`]s, so that history and invariants need only numbers.
//!
//! The count is the value without its sign, so the greater value is the histogram that wins. The
//! serial decides the rest. As it grows, buckets appear, all of them vanish at once (a reset with
//! a growing count), and the kind changes. Samples out of order bring resets with a falling count.

use std::sync::Arc;

use proto::histogram::{CUSTOM_SCHEMA, FlatHistogram, FloatHistogram};
use storage::Chunk;
use storage::chunk::{ChunkError, Value, for_each_sample};

use super::value::{self, EMPTY_HISTOGRAM};

/// Stands for a histogram that no client sent. It loses against every sent value.
pub const UNKNOWN: u64 = 0.5f64.to_bits();
/// The only zero threshold that arrives through OTLP.
const ZERO_THRESHOLD: f64 = 1e-128;
/// After so many serials a bucket appears, or all of those vanish.
const BUCKET_SERIALS: u64 = 16;
/// After so many serials the kind changes.
const KIND_SERIALS: u64 = 512;

/// The histogram that a value stands for; `None` for a float.
pub fn of(bits: u64) -> Option<FlatHistogram> {
    if bits == EMPTY_HISTOGRAM {
        return Some(FlatHistogram::default());
    }
    let serial = value::origin_of(bits).filter(|_| value::is_histogram(bits))?.serial;
    let sum = f64::from_bits(bits);
    let mut histogram = FlatHistogram { count: -sum, sum, ..FlatHistogram::default() };
    let mut small = 1.0;
    match serial / KIND_SERIALS % 5 {
        0 | 1 => histogram.zero_threshold = ZERO_THRESHOLD,
        2 => {
            histogram.schema = 2;
            histogram.zero_threshold = ZERO_THRESHOLD;
            histogram.negative.push((-1, 2.0));
        }
        3 => {
            small = 0.5;
            histogram.zero_threshold = 0.25;
            histogram.zero_count = small;
        }
        _ => {
            histogram.schema = CUSTOM_SCHEMA;
            histogram.custom_values = vec![1.0, 2.0, 5.0, 10.0];
        }
    }
    let appeared = [3, 0][..(serial / BUCKET_SERIALS % 3) as usize].iter();
    histogram.positive.extend(appeared.map(|index| (*index, small)));
    let others = histogram.positive.iter().chain(&histogram.negative).map(|(_, count)| count);
    histogram.positive.push((1, -sum - histogram.zero_count - others.sum::<f64>()));
    histogram.positive.sort_by_key(|(index, _)| *index);
    Some(histogram)
}

/// The value that stands for a histogram, or [`UNKNOWN`].
pub fn bits_of(histogram: &FloatHistogram) -> u64 {
    let mut found = FlatHistogram::default();
    found.set(histogram);
    found.counter_reset_hint = Default::default();
    // An added one has the schema of the sample that brought it.
    let has_buckets = !found.positive.is_empty() || !found.negative.is_empty();
    if [found.count, found.sum, found.zero_count] == [0.0; 3] && !has_buckets {
        return EMPTY_HISTOGRAM;
    }
    let bits = found.sum.to_bits();
    if of(bits) == Some(found) { bits } else { UNKNOWN }
}

/// A value as chunks take it.
pub fn value_of(bits: u64) -> Value {
    let histogram = of(bits).map(|histogram| Value::Histogram(Arc::new(histogram.to_float())));
    histogram.unwrap_or(Value::Float(f64::from_bits(bits)))
}

/// Timestamps and values of a chunk of floats or histograms.
pub fn samples_of(chunk: &Chunk) -> Result<Vec<(i64, u64)>, ChunkError> {
    let mut samples = Vec::new();
    for_each_sample(chunk, |t, value| match value {
        Value::Float(value) => samples.push((t, value.to_bits())),
        Value::Histogram(histogram) => samples.push((t, bits_of(&histogram))),
    })?;
    Ok(samples)
}

/// The time of the first counter reset between two histograms of these samples.
pub fn first_reset(samples: &[(i64, u64)]) -> Option<i64> {
    let histograms = samples.iter().filter_map(|(t, bits)| Some((*t, of(*bits)?)));
    let histograms: Vec<_> = histograms.collect();
    histograms.windows(2).find(|two| fell(&two[0].1, &two[1].1)).map(|two| two[1].0)
}

fn fell(before: &FlatHistogram, after: &FlatHistogram) -> bool {
    let mut buckets = before.positive.iter();
    after.count < before.count
        || buckets.any(|(at, count)| !after.positive.iter().any(|b| b.0 == *at && b.1 >= *count))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::greater_bits;
    use value::{Origin, histogram_bits_of};

    fn bits(serial: u64) -> u64 {
        histogram_bits_of(Origin { tenant: 2, serial })
    }

    #[test]
    fn histograms_are_valid_map_back_and_have_the_order_of_their_values() {
        let mut lesser = value::bits_of(Origin { tenant: 15, serial: 9 }, true);
        for bits in [EMPTY_HISTOGRAM].into_iter().chain((1..3_000).map(bits)) {
            let mut histogram = of(bits).unwrap();
            histogram.normalise(8).unwrap();
            assert_eq!(bits_of(&histogram.to_float()), bits);
            assert_eq!(greater_bits(lesser, bits), bits);
            assert!(value_of(lesser).cmp_copies(&value_of(bits)).is_lt());
            lesser = bits;
            histogram.positive.push((4, 1.0));
            assert_eq!(bits_of(&histogram.to_float()), UNKNOWN);
        }
    }

    #[test]
    fn a_reset_is_a_lower_count_or_a_lower_bucket() {
        let table = [(1, 2, None), (1, 17, None), (2, 1, Some(6)), (47, 48, Some(6))];
        for (before, after, reset) in table {
            assert_eq!(first_reset(&[(5, bits(before)), (6, bits(after))]), reset, "{before}");
        }
    }
}
