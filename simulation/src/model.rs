//! Computes the right answers to a fixed set of PromQL queries from the history (I6; I4 for the
//! count by tenant, and I30 for deltas).
//!
//! If the history allows one value for every sample, one answer is right. Otherwise (unacknowledged
//! samples, conflicting values, incomplete answers) the model gives bounds. Windows and lookback
//! are open to the left. A stale marker ends a series for an instant selector; ranges do not see
//! it.

mod expected;
mod rate;
mod window;

use std::collections::BTreeSet;

use proto::labels::TEMPORALITY_LABEL;
use proto::{Labels, LabelsBuilder, Matcher};

use crate::history::{Answer, History, Question};
use crate::random::Random;
use crate::workload::{DELTAS, SeriesKey};
use window::Window;

pub use expected::{Bound, Expected};

/// What a query does with the samples of its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// `metric`: the newest sample.
    Newest,
    /// `count_over_time(metric[range])`
    CountOverTime,
    /// `max_over_time(metric[range])`
    MaxOverTime,
    /// `rate(metric[range])`
    Rate,
    /// `increase(metric[range])`
    Increase,
    /// `increase(metric[range])` of deltas: their sum.
    DeltaIncrease,
}

/// What a query does with its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregation {
    /// Each series stays.
    None,
    /// `count by (tenant) (...)`
    Count,
    /// `sum by (tenant) (...)`
    Sum,
}

/// A query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// Name of the metric.
    pub metric: &'static str,
    /// The function over its samples.
    pub function: Function,
    /// Range of the function, or the lookback of [`Function::Newest`].
    pub window_ms: i64,
    /// The aggregation over its series.
    pub aggregation: Aggregation,
    /// Label that names the tenant.
    pub tenant_label: &'static str,
}

impl Shape {
    /// A random query over the clients' metrics, often `count (up) by (tenant_id)`.
    pub fn draw(random: &mut Random, lookback_ms: i64, range_ms_max: i64) -> Shape {
        use Aggregation::{Count, None, Sum};
        use Function::{CountOverTime, DeltaIncrease, Increase, MaxOverTime, Newest, Rate};
        let (metric, function, aggregation) = random.weighted([
            (6, ("up", Newest, Count)),
            (2, ("temperature", Newest, None)),
            (3, ("temperature", Newest, Sum)),
            (3, ("requests_total", CountOverTime, None)),
            (3, ("requests_total", CountOverTime, Sum)),
            (3, ("temperature", MaxOverTime, None)),
            (3, ("requests_total", Rate, Sum)),
            (3, ("requests_total", Increase, Sum)),
            (3, (DELTAS, DeltaIncrease, None)),
            (1, (DELTAS, DeltaIncrease, Sum)),
        ]);
        let window_ms = match function {
            Newest => lookback_ms,
            _ => random.between(1, (range_ms_max / 1_000).max(1)) * 1_000,
        };
        Shape { metric, function, window_ms, aggregation, tenant_label: "tenant_id" }
    }

    /// The query's text.
    pub fn promql(&self) -> String {
        let Shape { metric, window_ms, tenant_label, .. } = self;
        let inner = match self.function {
            Function::Newest => (*metric).to_owned(),
            Function::CountOverTime => format!("count_over_time({metric}[{window_ms}ms])"),
            Function::MaxOverTime => format!("max_over_time({metric}[{window_ms}ms])"),
            Function::Rate => format!("rate({metric}[{window_ms}ms])"),
            Function::Increase | Function::DeltaIncrease => {
                format!("increase({metric}[{window_ms}ms])")
            }
        };
        match self.aggregation {
            Aggregation::None => inner,
            Aggregation::Count => format!("count ({inner}) by ({tenant_label})"),
            Aggregation::Sum => format!("sum ({inner}) by ({tenant_label})"),
        }
    }

    /// The samples that the query reads when it is evaluated at `at_ms`; see [`Question::range`].
    pub fn question(&self, node: &str, at_ms: i64) -> Question {
        let metric = Matcher::equal("__name__", self.metric);
        Question::range(node, vec![metric], at_ms, self.window_ms)
    }

    /// The right answer to a `question` from [`Shape::question`]. Depends on whether `answer` is
    /// complete and when it arrived, but not on its series.
    pub fn expected(&self, history: &History, question: &Question, answer: &Answer) -> Expected {
        self.expected_without(None, false, history, question, answer)
    }

    /// The same for a count that deduplicates by a replica label. The model does not know which
    /// server of an HA pair is followed, so a pair counts once or not at all. `is_thinned` says
    /// that the answer has warned of two senders.
    pub(crate) fn expected_without(
        &self,
        replica_label: Option<&str>,
        is_thinned: bool,
        history: &History,
        question: &Question,
        answer: &Answer,
    ) -> Expected {
        let mut pairs = BTreeSet::new();
        let invariant = match (self.aggregation, self.function) {
            (Aggregation::Count, _) => "I4",
            (_, Function::DeltaIncrease) => "I30",
            _ => "I6",
        };
        let about = format!("{} at {} by {}", self.promql(), question.to_ms, question.node);
        let mut expected = Expected::new(invariant, about);
        for (key, slots) in history.series() {
            if !question.takes(key) {
                continue;
            }
            if let Some(name) = replica_label.filter(|name| key.labels.get(name).is_some()) {
                let others = Vec::from_iter(key.labels.iter().filter(|(other, _)| *other != name));
                if pairs.insert((&key.tenant, others)) {
                    let once = Bound { may_be_absent: true, low: 1.0, high: 1.0, slack: 0.0 };
                    expected.add(self.row_of(key), once, self.aggregation);
                }
                continue;
            }
            let slots = slots.range(question.from_ms..=question.to_ms);
            let allowed = slots.map(|(t, slot)| {
                (*t, question.allowed(*t, slot, answer.is_complete, answer.ended_ms))
            });
            let mut window = Window::new(question, allowed.collect());
            if is_thinned {
                window.allow_thinning();
            }
            if let Some(bound) = window.bound(self.function) {
                expected.add(self.row_of(key), self.aggregated(bound), self.aggregation);
            }
        }
        expected
    }

    /// The contribution of one series to its row.
    fn aggregated(&self, bound: Bound) -> Bound {
        match self.aggregation {
            Aggregation::Count => Bound { low: 1.0, high: 1.0, ..bound },
            Aggregation::None | Aggregation::Sum => bound,
        }
    }

    /// Labels of the row that a series belongs to.
    fn row_of(&self, key: &SeriesKey) -> Labels {
        let mut builder = match self.aggregation {
            Aggregation::None => LabelsBuilder::from_labels(&key.labels),
            Aggregation::Count | Aggregation::Sum => LabelsBuilder::default(),
        };
        if self.function != Function::Newest {
            builder.remove("__name__");
            builder.remove(TEMPORALITY_LABEL);
        }
        builder.set(self.tenant_label, key.tenant.as_str());
        builder.build().expect("a label of a valid set was replaced")
    }
}

#[cfg(test)]
mod tests;
