//! Sums and means that aggregations and window functions share.

use proto::FloatHistogram;
use proto::histogram::{CompensatedHistogram, CounterResetHint, Incompatible, Merged};
use proto::kahan::Sum;
use serde::{Deserialize, Serialize};

/// Mean of floats: the compensated sum divided by the count. If the sum overflows, the mean itself
/// is updated with each further value.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Mean {
    sum: Sum,
    pub(super) count: f64,
    incremental: bool,
}

impl Mean {
    #[inline]
    pub(super) fn add(&mut self, value: f64) {
        self.count += 1.0;
        if !self.incremental {
            let mut next = self.sum;
            next.add(value);
            if self.count == 1.0 || !next.sum.is_infinite() {
                self.sum = next;
                return;
            }
            self.incremental = true;
            self.sum.sum /= self.count - 1.0;
            self.sum.compensation /= self.count - 1.0;
        }
        let share = (self.count - 1.0) / self.count;
        self.sum.sum *= share;
        self.sum.compensation *= share;
        self.sum.add(value / self.count);
    }

    /// Adds the values of another mean.
    pub(super) fn merge(&mut self, other: &Mean) {
        if self.count == 0.0 || other.count == 0.0 {
            *self = if self.count == 0.0 { *other } else { *self };
            return;
        }
        let count = self.count + other.count;
        let whole = both_of(self.sum, other.sum);
        let incremental = self.incremental || other.incremental || whole.sum.is_infinite();
        let sum = if incremental { both_of(self.share(count), other.share(count)) } else { whole };
        *self = Mean { sum, count, incremental };
    }

    /// What these values add to a mean of `count` values.
    fn share(&self, count: f64) -> Sum {
        let divisor = if self.incremental { count / self.count } else { count };
        Sum { sum: self.sum.sum / divisor, compensation: self.sum.compensation / divisor }
    }

    pub(super) fn finish(&self) -> f64 {
        if self.incremental {
            return self.sum.sum + self.sum.compensation;
        }
        self.sum.sum / self.count + self.sum.compensation / self.count
    }

    pub(super) fn of(values: &[f64]) -> f64 {
        let mut mean = Mean::default();
        values.iter().for_each(|value| mean.add(*value));
        mean.finish()
    }
}

fn both_of(mut one: Sum, other: Sum) -> Sum {
    one.compensation += other.compensation;
    one.add(other.sum);
    one
}

/// Mean of histograms, computed as [`Mean`] is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HistogramMean {
    sum: CompensatedHistogram,
    count: f64,
    incremental: bool,
}

impl HistogramMean {
    fn new(first: FloatHistogram) -> HistogramMean {
        HistogramMean { sum: CompensatedHistogram::new(first), count: 1.0, incremental: false }
    }

    fn add(&mut self, histogram: &FloatHistogram) -> Result<Merged, Incompatible> {
        self.count += 1.0;
        if !self.incremental {
            if !self.sum.may_overflow_with(histogram) {
                return self.sum.add(histogram);
            }
            let mut next = self.sum.clone();
            let merged = next.add(histogram)?;
            if !next.histogram().has_overflow() {
                self.sum = next;
                return Ok(merged);
            }
            self.incremental = true;
            self.sum.divide(self.count - 1.0);
        }
        self.sum.scale((self.count - 1.0) / self.count);
        let mut share = histogram.clone();
        share.divide(self.count);
        self.sum.add(&share)
    }

    fn merge(&mut self, other: HistogramMean) -> Result<Merged, Incompatible> {
        let count = self.count + other.count;
        let divisor =
            |mean: &HistogramMean| if mean.incremental { count / mean.count } else { count };
        let other_divisor = divisor(&other);
        let mut share = other.sum;
        if self.incremental || other.incremental || self.sum.may_overflow_with(share.histogram()) {
            share.divide(other_divisor);
            self.sum.divide(divisor(self));
            self.incremental = true;
        }
        self.count = count;
        self.sum.merge(share)
    }

    fn finish(mut self) -> FloatHistogram {
        if !self.incremental {
            self.sum.divide(self.count);
        }
        self.sum.finish()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum HistogramFold {
    Sum(CompensatedHistogram),
    Mean(HistogramMean),
}

impl HistogramFold {
    pub(super) fn sum(first: FloatHistogram) -> HistogramFold {
        HistogramFold::Sum(CompensatedHistogram::new(first))
    }

    pub(super) fn mean(first: FloatHistogram) -> HistogramFold {
        HistogramFold::Mean(HistogramMean::new(first))
    }

    pub(super) fn add(&mut self, histogram: &FloatHistogram) -> Result<Merged, Incompatible> {
        match self {
            HistogramFold::Sum(sum) => sum.add(histogram),
            HistogramFold::Mean(mean) => mean.add(histogram),
        }
    }

    /// Adds the histograms of another fold of the same kind.
    pub(super) fn merge(&mut self, other: HistogramFold) -> Result<Merged, Incompatible> {
        match (self, other) {
            (HistogramFold::Mean(mean), HistogramFold::Mean(other)) => mean.merge(other),
            (HistogramFold::Sum(sum), HistogramFold::Sum(other)) => sum.merge(other),
            (sum, other) => sum.add(&other.finish()),
        }
    }

    pub(super) fn finish(self) -> FloatHistogram {
        match self {
            HistogramFold::Sum(sum) => sum.finish(),
            HistogramFold::Mean(mean) => mean.finish(),
        }
    }
}

/// Remembers counter reset hints, to find those that contradict each other.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct HintsSeen {
    reset: bool,
    not_reset: bool,
}

impl HintsSeen {
    pub(super) fn add(&mut self, histogram: &FloatHistogram) {
        self.reset |= histogram.counter_reset_hint == CounterResetHint::Reset;
        self.not_reset |= histogram.counter_reset_hint == CounterResetHint::NotReset;
    }

    pub(super) fn merge(&mut self, other: HintsSeen) {
        self.reset |= other.reset;
        self.not_reset |= other.not_reset;
    }

    pub(super) fn conflict(self) -> bool {
        self.reset && self.not_reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_survive_overflow_and_infinities() {
        let big = f64::MAX / 1.8;
        assert_eq!(Mean::of(&[big, big, big]), big);
        assert_eq!(Mean::of(&[f64::INFINITY, 0.0, 0.0]), f64::INFINITY);
        assert!(Mean::of(&[f64::INFINITY, f64::NEG_INFINITY]).is_nan());
        assert_eq!(Mean::of(&[52.0; 11]), 52.0);
    }

    #[test]
    fn merged_means_survive_overflow_and_cancellation() {
        let big = 2f64.powi(1023);
        let table: [(&[f64], &[f64], f64); 5] = [
            (&[big], &[big], big),
            (&[big, big], &[0.0; 2], big / 2.0),
            (&[1e100, 1.0], &[-1e100, 3.0], 1.0),
            (&[], &[2.0], 2.0),
            (&[f64::INFINITY], &[1.0], f64::INFINITY),
        ];
        for (one, other, expected) in table {
            let [mut merged, rest] = [one, other].map(|values| {
                let mut mean = Mean::default();
                values.iter().for_each(|value| mean.add(*value));
                mean
            });
            merged.merge(&rest);
            assert_eq!(merged.finish(), expected, "{one:?} and {other:?}");
        }
    }
}
