//! The same samples in remote write 1.0, remote write 2.0 and OTLP.

use proto::Times;
use proto::histogram::FlatHistogram;
use proto::remote_write::{self, v2};

use super::*;

pub(super) const VERSION_2: (&str, &str) =
    ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
pub(super) const JSON: (&str, &str) = ("Content-Type", "application/json");
pub(super) const OTLP: usize = 2;

/// One sample of each series, at one time.
#[derive(Clone, Default)]
pub(super) struct Samples {
    pub series: Vec<Labels>,
    pub time_ms: i64,
    pub value: f64,
    /// Makes them histograms with two buckets of one observation, and `value` as their count.
    pub is_histogram: bool,
}

impl Samples {
    pub(super) fn now(series: &[Labels]) -> Samples {
        Samples { series: series.to_vec(), time_ms: now_ms(), value: 1.0, is_histogram: false }
    }

    /// The body without compression.
    pub(super) fn plain(&self, protocol: usize) -> Vec<u8> {
        match protocol {
            0 => self.version_1(),
            1 => self.version_2(),
            _ => self.otlp(&json!([])),
        }
    }

    pub(super) fn body(&self, protocol: usize) -> Vec<u8> {
        let plain = self.plain(protocol);
        if protocol == OTLP { plain } else { write::compressed(&plain) }
    }

    fn histogram(&self) -> FlatHistogram {
        FlatHistogram {
            count: self.value,
            positive: vec![(0, 1.0), (1, 1.0)],
            ..FlatHistogram::default()
        }
    }

    fn version_1(&self) -> Vec<u8> {
        let mut request = remote_write::RequestWriter::default();
        for labels in &self.series {
            if self.is_histogram {
                request.histograms(labels, &[(self.time_ms, self.histogram())]);
            } else {
                request.series(labels, &[(self.time_ms, self.value)]);
            }
        }
        request.as_bytes().to_vec()
    }

    fn version_2(&self) -> Vec<u8> {
        let mut request = v2::RequestWriter::default();
        let samples = [(Times::at(self.time_ms), self.value)];
        let histograms = [(Times::at(self.time_ms), self.histogram())];
        for labels in &self.series {
            let samples = &samples[..usize::from(!self.is_histogram)];
            let histograms = &histograms[..usize::from(self.is_histogram)];
            request.series(labels, v2::Series { samples, histograms, ..v2::Series::default() });
        }
        request.to_bytes()
    }

    /// A request of a resource with these attributes.
    pub(super) fn otlp(&self, resource: &Value) -> Vec<u8> {
        let metrics = self.series.iter().map(|labels| {
            let attributes = labels.iter().filter(|(name, _)| *name != "__name__");
            let attributes = Vec::from_iter(attributes.map(|(key, value)| attribute(key, value)));
            let time = (self.time_ms * 1_000_000).to_string();
            let mut point = json!({"attributes": attributes, "timeUnixNano": time});
            if !self.is_histogram {
                point["asDouble"] = self.value.into();
                return json!({"name": labels.metric_name(), "gauge": {"dataPoints": [point]}});
            }
            point["count"] = (self.value as u64).into();
            point["positive"] = json!({"offset": -1, "bucketCounts": [1, 1]});
            let histogram = json!({"aggregationTemporality": 2, "dataPoints": [point]});
            json!({"name": labels.metric_name(), "exponentialHistogram": histogram})
        });
        let scopes = [json!({"metrics": Vec::from_iter(metrics)})];
        let all = [json!({"resource": {"attributes": resource}, "scopeMetrics": scopes})];
        json!({"resourceMetrics": all}).to_string().into()
    }
}

pub(super) fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// The path of a protocol, and its content type.
pub(super) fn endpoint_of(protocol: usize) -> (&'static str, (&'static str, &'static str)) {
    match protocol {
        0 => (write::RECEIVE, ("Content-Type", "application/x-protobuf")),
        1 => (write::RECEIVE, VERSION_2),
        _ => ("/v1/metrics", JSON),
    }
}

/// Writes as `user` in one of the three protocols.
pub(super) fn send_by(
    protocol: usize,
    node: &Node,
    user: &str,
    tenant: &str,
    series: &[Labels],
) -> Response {
    let (path, content_type) = endpoint_of(protocol);
    let body = Samples::now(series).body(protocol);
    post(node, user, path, &[(TENANT_HEADER, tenant), content_type], &body)
}
