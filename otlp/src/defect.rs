//! What can be wrong with a part of a request, and the limits of one point.

use crate::SinkError;

/// Most attributes of a point, a scope or a resource that become labels.
pub(crate) const ATTRIBUTES_MAX: usize = 128;
/// Most bytes of these attributes together, and of a metric's name and unit.
pub(crate) const TEXT_BYTES_MAX: usize = 256 << 10;
/// Most arrays and maps within each other in the value of an attribute.
pub(crate) const NESTING_MAX: usize = 8;
/// Most buckets or quantiles of a point. Empty exponential buckets do not count.
pub(crate) const BUCKETS_MAX: usize = 16 << 10;
/// Most exemplars of a point; further ones are left out.
pub(crate) const EXEMPLARS_MAX: usize = 1024;
/// Most bytes of a name in a message.
const SHOWN_BYTES_MAX: usize = 128;

/// A broken message fails the request. Every other defect rejects only its points.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Defect {
    #[error("a message {0} is broken")]
    Broken(&'static str),
    #[error("there are more than {ATTRIBUTES_MAX} attributes (a fixed limit)")]
    TooManyAttributes,
    #[error("the attributes or the name have more than {TEXT_BYTES_MAX} bytes (a fixed limit)")]
    TooLong,
    #[error("an attribute's value is nested more than {NESTING_MAX} levels deep (a fixed limit)")]
    TooDeep,
    #[error("the attribute {0} gives no label name: its key needs a letter or a digit")]
    LabelName(String),
    #[error("the name needs a letter or a digit")]
    MetricName,
    #[error("the point has no time_unix_nano")]
    NoTime,
    #[error("aggregation_temporality is {0}; it must be 1 (delta) or 2 (cumulative)")]
    Temporality(u64),
    #[error("the delta is NaN")]
    NanDelta,
    #[error("the labels of the deltas have more than 4 GiB (a fixed limit)")]
    TooManyDeltas,
    #[error("the delta of a monotonic sum is {0}; it must be 0 or more")]
    NegativeDelta(f64),
    #[error("the point has more than {BUCKETS_MAX} buckets or quantiles (a fixed limit)")]
    TooManyBuckets,
    #[error("the scale is {0}; the lowest that can be stored is -4")]
    Scale(i32),
    #[error("a bucket's index does not fit in 32 bits")]
    BucketIndex,
    #[error("the explicit bounds do not ascend")]
    Bounds,
    #[error("count is {count}, but the buckets have {in_buckets} observations")]
    Count { count: f64, in_buckets: f64 },
}

impl Defect {
    /// The label `reason` of the metric of rejected samples.
    pub(crate) fn reason(&self) -> &'static str {
        use Defect::*;
        match self {
            TooManyAttributes | TooLong | TooDeep | LabelName(_) | MetricName => "invalid_labels",
            Temporality(_) | NanDelta | NegativeDelta(_) => "otlp_temporality",
            TooManyBuckets | Scale(_) | BucketIndex | Bounds | Count { .. } => "invalid_histogram",
            Broken(_) | NoTime | TooManyDeltas => "otlp_invalid_point",
        }
    }
}

/// Why the translation of a point or of the request ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stop {
    #[error(transparent)]
    Defect(#[from] Defect),
    #[error("{0}")]
    Sink(#[from] SinkError),
}

/// The beginning of a name of any length, in quotes.
pub(crate) fn shown(name: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&name[..name.len().min(SHOWN_BYTES_MAX)]))
}
