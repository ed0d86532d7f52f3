//! Moments of one native histogram.

use proto::FloatHistogram;
use proto::kahan::Sum;

pub(super) fn average(histogram: &FloatHistogram) -> f64 {
    histogram.sum / histogram.count
}

/// Estimated standard deviation of the observations.
pub(super) fn deviation(histogram: &FloatHistogram) -> f64 {
    variance(histogram).sqrt()
}

pub(super) fn variance(histogram: &FloatHistogram) -> f64 {
    let mean = average(histogram);
    let mut squares = Sum::default();
    for bucket in histogram.all_buckets().filter(|bucket| bucket.count != 0.0) {
        let value = if histogram.is_custom() {
            (bucket.upper + bucket.lower) / 2.0
        } else if bucket.lower <= 0.0 && bucket.upper >= 0.0 {
            0.0
        } else {
            (bucket.upper * bucket.lower).sqrt().copysign(bucket.upper)
        };
        let delta = value - mean;
        squares.add(bucket.count * delta * delta);
    }
    (squares.sum + squares.compensation) / histogram.count
}
