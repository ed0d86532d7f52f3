//! The rounding errors of a compensated sum of histograms (Kahan, in Neumaier's form).

use serde::{Deserialize, Serialize};

use super::FloatHistogram;

/// Rounding error of each count. The sides are aligned with the histogram's buckets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Compensation {
    pub zero_count: f64,
    pub count: f64,
    pub sum: f64,
    pub positive: Vec<f64>,
    pub negative: Vec<f64>,
}

impl Compensation {
    pub(super) fn of(histogram: &FloatHistogram) -> Compensation {
        Compensation {
            positive: vec![0.0; histogram.positive.len()],
            negative: vec![0.0; histogram.negative.len()],
            ..Compensation::default()
        }
    }

    /// The errors of the positive and the negative buckets.
    pub(super) fn sides(
        this: Option<&mut Compensation>,
    ) -> (Option<&mut Vec<f64>>, Option<&mut Vec<f64>>) {
        match this {
            Some(this) => (Some(&mut this.positive), Some(&mut this.negative)),
            None => (None, None),
        }
    }

    pub(super) fn scale(&mut self, factor: f64) {
        let totals = [&mut self.zero_count, &mut self.count, &mut self.sum];
        let sides = self.positive.iter_mut().chain(&mut self.negative);
        totals.into_iter().chain(sides).for_each(|lost| *lost *= factor);
    }
}
