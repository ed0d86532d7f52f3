//! The fields of OTLP's messages that the translation reads: name in JSON, number and type.

use Type::*;

pub(super) type Schema = [(&'static str, u8, Type)];

#[derive(Clone, Copy)]
pub(super) enum Type {
    Text,
    Bool,
    /// An id of a trace or span. OTLP writes these in hex, unlike other bytes.
    Hex,
    Base64,
    Temporality,
    Uint32,
    Sint32,
    Int64,
    Uint64,
    Fixed64,
    Sfixed64,
    Double,
    /// A measured double. Here `null` stands for NaN or an infinity, as JavaScript writes them.
    Measured,
    /// A measured `sfixed64`, the alternative to [`AS_DOUBLE`].
    MeasuredInt,
    Message(&'static Schema),
    List(&'static Type),
}

pub(super) static REQUEST: [(&str, u8, Type); 1] =
    [("resourceMetrics", 1, List(&Message(RESOURCE_METRICS)))];

/// The field of a number point that has its value as a double.
pub(super) const AS_DOUBLE: u8 = 4;

const ATTRIBUTES: Type = List(&Message(&KEY_VALUE));
const EXEMPLARS: Type = List(&Message(EXEMPLAR));

const RESOURCE_METRICS: &Schema = &[
    ("resource", 1, Message(&[("attributes", 1, ATTRIBUTES)])),
    ("scopeMetrics", 2, List(&Message(SCOPE_METRICS))),
];

const SCOPE_METRICS: &Schema = &[
    (
        "scope",
        1,
        Message(&[("name", 1, Text), ("version", 2, Text), ("attributes", 3, ATTRIBUTES)]),
    ),
    ("metrics", 2, List(&Message(METRIC))),
    ("schemaUrl", 3, Text),
];

const METRIC: &Schema = &[
    ("name", 1, Text),
    ("description", 2, Text),
    ("unit", 3, Text),
    ("gauge", 5, Message(&[("dataPoints", 1, List(&Message(NUMBER_POINT)))])),
    ("sum", 7, Message(SUM)),
    ("histogram", 9, Message(HISTOGRAM)),
    ("exponentialHistogram", 10, Message(EXPONENTIAL_HISTOGRAM)),
    ("summary", 11, Message(&[("dataPoints", 1, List(&Message(SUMMARY_POINT)))])),
];

const SUM: &Schema = &[
    ("dataPoints", 1, List(&Message(NUMBER_POINT))),
    ("aggregationTemporality", 2, Temporality),
    ("isMonotonic", 3, Bool),
];

const HISTOGRAM: &Schema = &[
    ("dataPoints", 1, List(&Message(HISTOGRAM_POINT))),
    ("aggregationTemporality", 2, Temporality),
];

const EXPONENTIAL_HISTOGRAM: &Schema = &[
    ("dataPoints", 1, List(&Message(EXPONENTIAL_POINT))),
    ("aggregationTemporality", 2, Temporality),
];

const NUMBER_POINT: &Schema = &[
    ("startTimeUnixNano", 2, Fixed64),
    ("timeUnixNano", 3, Fixed64),
    ("asDouble", AS_DOUBLE, Measured),
    ("exemplars", 5, EXEMPLARS),
    ("asInt", 6, MeasuredInt),
    ("attributes", 7, ATTRIBUTES),
    ("flags", 8, Uint32),
];

const HISTOGRAM_POINT: &Schema = &[
    ("startTimeUnixNano", 2, Fixed64),
    ("timeUnixNano", 3, Fixed64),
    ("count", 4, Fixed64),
    ("sum", 5, Measured),
    ("bucketCounts", 6, List(&Fixed64)),
    ("explicitBounds", 7, List(&Double)),
    ("exemplars", 8, EXEMPLARS),
    ("attributes", 9, ATTRIBUTES),
    ("flags", 10, Uint32),
];

const EXPONENTIAL_POINT: &Schema = &[
    ("attributes", 1, ATTRIBUTES),
    ("startTimeUnixNano", 2, Fixed64),
    ("timeUnixNano", 3, Fixed64),
    ("count", 4, Fixed64),
    ("sum", 5, Measured),
    ("scale", 6, Sint32),
    ("zeroCount", 7, Fixed64),
    ("positive", 8, Message(BUCKETS)),
    ("negative", 9, Message(BUCKETS)),
    ("flags", 10, Uint32),
    ("exemplars", 11, EXEMPLARS),
    ("zeroThreshold", 14, Double),
];

const BUCKETS: &Schema = &[("offset", 1, Sint32), ("bucketCounts", 2, List(&Uint64))];

const SUMMARY_POINT: &Schema = &[
    ("startTimeUnixNano", 2, Fixed64),
    ("timeUnixNano", 3, Fixed64),
    ("count", 4, Fixed64),
    ("sum", 5, Measured),
    ("quantileValues", 6, List(&Message(&[("quantile", 1, Double), ("value", 2, Measured)]))),
    ("attributes", 7, ATTRIBUTES),
    ("flags", 8, Uint32),
];

const EXEMPLAR: &Schema = &[
    ("timeUnixNano", 2, Fixed64),
    ("asDouble", 3, Double),
    ("spanId", 4, Hex),
    ("traceId", 5, Hex),
    ("asInt", 6, Sfixed64),
    ("filteredAttributes", 7, ATTRIBUTES),
];

// These two are statics, because they refer to each other.
static KEY_VALUE: [(&str, u8, Type); 2] = [("key", 1, Text), ("value", 2, Message(&ANY_VALUE))];

static ANY_VALUE: [(&str, u8, Type); 7] = [
    ("stringValue", 1, Text),
    ("boolValue", 2, Bool),
    ("intValue", 3, Int64),
    ("doubleValue", 4, Double),
    ("arrayValue", 5, Message(&[("values", 1, List(&Message(&ANY_VALUE)))])),
    ("kvlistValue", 6, Message(&[("values", 1, List(&Message(&KEY_VALUE)))])),
    ("bytesValue", 7, Base64),
];
