//! The info that bucket counts of classic histograms had to be raised: one for each metric, over
//! all its histograms and steps.

use serde::{Deserialize, Serialize};

use crate::functions::rfc3339;
use crate::numbers::{go_general, go_two_digits};
use crate::syntax::quote;

/// Buckets whose cumulative counts were raised because they were lower than the count before.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RaisedBuckets {
    /// Upper bound of the first such bucket.
    pub first_bound: f64,
    /// Upper bound of the last such bucket.
    pub last_bound: f64,
    /// The most that was added to a count.
    pub added_max: f64,
}

/// The raised buckets of a metric.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RaisedOfMetric {
    pub metric: String,
    place: String,
    /// Extremes over all samples.
    buckets: RaisedBuckets,
    samples: usize,
    first_ms: i64,
    last_ms: i64,
}

impl RaisedOfMetric {
    pub(super) fn new(
        metric: String,
        place: String,
        time_ms: i64,
        buckets: RaisedBuckets,
    ) -> RaisedOfMetric {
        let first_ms = time_ms;
        let last_ms = time_ms;
        RaisedOfMetric { metric, place, buckets, samples: 1, first_ms, last_ms }
    }

    pub(super) fn add(&mut self, time_ms: i64, buckets: RaisedBuckets) {
        self.samples += 1;
        self.first_ms = self.first_ms.min(time_ms);
        self.last_ms = self.last_ms.max(time_ms);
        let all = &mut self.buckets;
        all.first_bound = all.first_bound.min(buckets.first_bound);
        all.last_bound = all.last_bound.max(buckets.last_bound);
        all.added_max = all.added_max.max(buckets.added_max);
    }

    pub(super) fn merge(&mut self, other: &RaisedOfMetric) {
        let samples = self.samples + other.samples;
        self.add(other.first_ms, other.buckets);
        self.add(other.last_ms, other.buckets);
        self.samples = samples;
    }

    /// The text without numbers and place, by which equal infos are recognised.
    pub(super) fn text(&self) -> String {
        let name = match self.metric.as_str() {
            "" => String::new(),
            name => format!(" for metric name {}", quote(name.as_bytes())),
        };
        format!(
            "input to histogram_quantile needed to be fixed for monotonicity (see \
             https://prometheus.io/docs/prometheus/latest/querying/functions/\
             #histogram_quantile){name}"
        )
    }

    pub(super) fn full_text(&self) -> String {
        format!(
            "PromQL info: {}, from buckets {} to {}, with a max diff of {}, over {} samples \
             from {} to {} ({})",
            self.text(),
            go_general(self.buckets.first_bound),
            go_general(self.buckets.last_bound),
            go_two_digits(self.buckets.added_max),
            self.samples,
            rfc3339(self.first_ms.div_euclid(1000)),
            rfc3339(self.last_ms.div_euclid(1000)),
            self.place
        )
    }
}
