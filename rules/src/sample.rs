//! What rules read and write: samples of one moment.

use std::sync::Arc;

use proto::{FloatHistogram, Labels, STALE_NAN_BITS};
use query::{QueryResult, ResultType};

#[derive(Clone, Debug)]
pub enum Value {
    /// A float, or a stale marker.
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl Value {
    /// Ends a series.
    pub const STALE: Value = Value::Float(f64::from_bits(STALE_NAN_BITS));

    /// The float; 0 for a histogram, as in Prometheus.
    pub fn float(&self) -> f64 {
        match self {
            Value::Float(value) => *value,
            Value::Histogram(_) => 0.0,
        }
    }
}

/// A series at one time.
#[derive(Clone, Debug)]
pub struct Sample {
    pub labels: Labels,
    pub value: Value,
}

#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub samples: Vec<Sample>,
    /// Data that was missing. That may fire an alert, but resolves none.
    pub missing: Option<Missing>,
}

/// Samples that were due, and were not there.
#[derive(Clone, Debug, Default)]
pub struct Missing {
    /// For how long before the time of the query; `None` if that is unknown.
    pub lag_ms: Option<i64>,
    /// Each late series has all labels of one of these sets.
    pub series: Vec<Labels>,
}

impl Answer {
    /// The samples of a vector, or the one of a scalar. `take` is asked for the bytes of each.
    ///
    /// # Errors
    /// The result has another type, or `take` failed.
    pub fn of(
        result: &QueryResult,
        mut take: impl FnMut(usize) -> Result<(), String>,
    ) -> Result<Answer, String> {
        let mut samples = Vec::new();
        if let Some((_, value)) = result.scalar() {
            samples.push(Sample { labels: Labels::empty(), value: Value::Float(value) });
        } else if result.result_type() != ResultType::Vector {
            return Err("the result is neither an instant vector nor a scalar".to_owned());
        }
        for (labels, float, histogram) in result.instant_values() {
            let labels = labels.map_err(|error| error.to_string())?;
            take(size_of::<Sample>() + labels.as_bytes().len())?;
            let value = histogram.cloned().map_or(Value::Float(float), Value::Histogram);
            samples.push(Sample { labels, value });
        }
        Ok(Answer { samples, missing: None })
    }
}
