//! A sink that writes down what it gets, and short ways to write requests.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use otlp::{Encoding, Format, LabelLimits, Settings, Sink, SinkError};
use proto::histogram::FlatHistogram;
use proto::{Labels, LabelsError, MetricType, Times, is_stale};
use serde_json::{Value, json};

pub const JSON: Format = Format { encoding: Encoding::Json, is_gzip: false };
pub const PROTOBUF: Format = Format { encoding: Encoding::Protobuf, is_gzip: false };
/// The last time that the recorder accepts.
pub const ACCEPTED_MAX_MS: i64 = 10_000_000;
/// The memory that the recorder grants.
pub const BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default, PartialEq)]
pub struct Recorder {
    /// `labels value @time`, and `since start` if there is one.
    pub samples: Vec<String>,
    pub exemplars: Vec<String>,
    pub metadata: Vec<String>,
    pub rejected: Vec<String>,
    pub warnings: Vec<String>,
    pub reserved: usize,
}

impl Recorder {
    fn push(&mut self, series: &[u8], value: &str, times: Times) -> Result<(), SinkError> {
        let since = match times.start_ms {
            0 => String::new(),
            start_ms => format!(" since {start_ms}"),
        };
        self.samples.push(format!("{} {value} @{}{since}", text(series), times.time_ms));
        self.reserve(series.len())
    }
}

/// Panics unless the labels are canonical. Their limits are not for the decoder to check.
fn text(labels: &[u8]) -> String {
    match Labels::from_canonical(labels.to_vec().into()) {
        Ok(labels) => labels.to_string(),
        Err(LabelsError::TooMany(_) | LabelsError::NameTooLong(..)) => "too large".to_owned(),
        Err(error) => panic!("{error}: {labels:?}"),
    }
}

impl Sink for Recorder {
    fn reserve_body(&mut self, bytes: usize) -> Result<(), SinkError> {
        self.reserve(bytes)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), SinkError> {
        self.reserved += bytes;
        if self.reserved > BYTES_MAX { Err("too large".into()) } else { Ok(()) }
    }

    fn accepts(&self, time_ms: i64) -> bool {
        time_ms <= ACCEPTED_MAX_MS
    }

    fn samples(&mut self, series: &[u8], samples: &[(Times, f64)]) -> Result<(), SinkError> {
        samples.iter().try_for_each(|(times, value)| {
            let value = if is_stale(*value) { "stale".to_owned() } else { value.to_string() };
            self.push(series, &value, *times)
        })
    }

    fn histogram(
        &mut self,
        series: &[u8],
        times: Times,
        histogram: &mut FlatHistogram,
    ) -> Result<(), SinkError> {
        let FlatHistogram { counter_reset_hint, schema, count, sum, zero_count, .. } = &*histogram;
        let FlatHistogram { positive, negative, custom_values, zero_threshold, .. } = &*histogram;
        let is_usual = *zero_threshold == if *schema == -53 { 0.0 } else { 1e-128 };
        let width = if is_usual { String::new() } else { format!(" to {zero_threshold}") };
        let value = format!(
            "{counter_reset_hint:?} schema {schema} count {count} sum {sum} zero {zero_count}{width} \
             +{positive:?} -{negative:?} {custom_values:?}"
        );
        self.push(series, &value, times)
    }

    fn exemplar(
        &mut self,
        series: &[u8],
        time_ms: i64,
        value: f64,
        labels: &[u8],
    ) -> Result<(), SinkError> {
        self.exemplars.push(format!("{} # {} {value} @{time_ms}", text(series), text(labels)));
        self.reserve(series.len())
    }

    fn metadata(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str) {
        self.metadata.push(format!("{family} {metric_type:?} {help:?} {unit:?}"));
    }

    fn reject(&mut self, _: &'static str, why: &dyn Fn() -> String) {
        self.rejected.push(why());
    }

    fn label_limits(&self) -> LabelLimits {
        LabelLimits {
            names_max: 80,
            name_bytes_max: 1 << 10,
            value_bytes_max: 4 << 10,
            bytes_max: 16 << 10,
        }
    }

    fn warn(&mut self, what: &dyn Fn() -> String) {
        self.warnings.push(what());
    }

    fn is_foreign(&mut self, _series: &[u8]) -> bool {
        false
    }

    fn relabeled_id(&mut self, _series: &[u8]) -> Option<proto::SeriesId> {
        None
    }

    fn has_kept_last(&self) -> bool {
        true
    }

    fn note_resource(
        &mut self,
        _series: &[u8],
        _start_ns: u64,
        _resource: otlp::ResourceAttributes<'_>,
    ) {
    }

    fn total_with_earlier(
        &mut self,
        _series: &[u8],
        _time_ms: i64,
        _parts: &mut dyn Iterator<Item = (u64, f64)>,
    ) -> Option<f64> {
        None
    }
}

pub fn decode(body: &[u8], format: Format, settings: &Settings) -> Result<Recorder, String> {
    let mut recorder = Recorder::default();
    otlp::decode(body, format, settings, &mut recorder).map_err(|error| error.to_string())?;
    Ok(Recorder { reserved: 0, ..recorder })
}

/// Decodes one `ResourceMetrics`.
pub fn of_resource(resource_metrics: Value, settings: &Settings) -> Recorder {
    let body = json!({"resourceMetrics": [resource_metrics]}).to_string();
    decode(body.as_bytes(), JSON, settings).expect("the request can be read")
}

/// Decodes a list of metrics without a resource.
pub fn of_metrics(metrics: Value) -> Recorder {
    of_resource(json!({"scopeMetrics": [{"metrics": metrics}]}), &Settings::default())
}

pub fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

/// A point at a time, with further fields.
pub fn point(time_ms: u64, mut fields: Value) -> Value {
    fields["timeUnixNano"] = json!((time_ms * 1_000_000).to_string());
    fields
}

/// A metric `m`. `kind` is its field for data; a sum is monotonic.
pub fn metric(kind: &str, temporality: u8, points: &[Value]) -> Value {
    let data =
        json!({"dataPoints": points, "aggregationTemporality": temporality, "isMonotonic": true});
    json!({"name": "m", kind: data})
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("a vector takes all bytes");
    encoder.finish().expect("a vector takes all bytes")
}
