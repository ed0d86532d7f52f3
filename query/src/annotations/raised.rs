//! The info that bucket counts of classic histograms had to be raised: one for each metric, over
//! all its histograms and steps.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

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
    /// The extremes and the number of histograms at each time. There is at least one time.
    by_time: BTreeMap<i64, (RaisedBuckets, usize)>,
}

impl RaisedBuckets {
    fn and(self, other: RaisedBuckets) -> RaisedBuckets {
        RaisedBuckets {
            first_bound: self.first_bound.min(other.first_bound),
            last_bound: self.last_bound.max(other.last_bound),
            added_max: self.added_max.max(other.added_max),
        }
    }
}

impl RaisedOfMetric {
    pub(super) fn new(
        metric: String,
        place: String,
        time_ms: i64,
        buckets: RaisedBuckets,
    ) -> RaisedOfMetric {
        RaisedOfMetric { metric, place, by_time: [(time_ms, (buckets, 1))].into() }
    }

    pub(super) fn add(&mut self, time_ms: i64, buckets: RaisedBuckets, samples: usize) {
        let own = self.by_time.entry(time_ms).or_insert((buckets, 0));
        *own = (own.0.and(buckets), own.1 + samples);
    }

    pub(super) fn merge(&mut self, other: &RaisedOfMetric) {
        other.by_time.iter().for_each(|(ms, (buckets, samples))| self.add(*ms, *buckets, *samples));
    }

    pub(super) fn within(&self, times_ms: RangeInclusive<i64>) -> Option<RaisedOfMetric> {
        let by_time = BTreeMap::from_iter(self.by_time.range(times_ms).map(|(ms, it)| (*ms, *it)));
        let metric = self.metric.clone();
        let place = self.place.clone();
        (!by_time.is_empty()).then_some(RaisedOfMetric { metric, place, by_time })
    }

    pub(super) fn bytes(&self) -> usize {
        self.metric.len() + 2 * self.by_time.len() * size_of::<(i64, RaisedBuckets, usize)>()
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
        let all =
            self.by_time.iter().map(|(ms, (buckets, samples))| (*ms, *ms, *buckets, *samples));
        let all = all.reduce(|a, b| (a.0, b.1, a.2.and(b.2), a.3 + b.3));
        let (first_ms, last_ms, buckets, samples) = all.expect("there is at least one time");
        format!(
            "PromQL info: {}, from buckets {} to {}, with a max diff of {}, over {} samples \
             from {} to {} ({})",
            self.text(),
            go_general(buckets.first_bound),
            go_general(buckets.last_bound),
            go_two_digits(buckets.added_max),
            samples,
            rfc3339(first_ms.div_euclid(1000)),
            rfc3339(last_ms.div_euclid(1000)),
            self.place
        )
    }
}
