//! OTLP, the protocol of OpenTelemetry: [`decode`] turns an export request into the series that
//! Prometheus 3.17 makes of it, and hands them to a [`Sink`]. Unlike Prometheus, it also derives
//! `instance` from a sender's host, pod and process. This crate does no I/O.
//!
//! The reader borrows from the body and builds no tree of messages (docs/dev/adr/0024). JSON is
//! first rewritten to protobuf, so both encodings have one reader. Buffers for one point have fixed
//! limits; memory that grows with the body is charged to the sink before it is allocated.

mod answer;
mod defect;
mod deltas;
mod exemplars;
mod gzip;
mod histograms;
mod instance;
mod json;
mod labels;
mod messages;
mod names;
mod packed;
mod point;
mod resource;
mod series;
mod settings;
mod target;
mod translate;
mod value;
mod witnesses;

use proto::histogram::FlatHistogram;
use proto::{MetricType, Times};

pub use packed::PackedLabels;
pub use resource::ResourceAttributes;
pub use settings::{Promotion, Settings, Strategy};
pub use target::LabelLimits;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// `application/x-protobuf`.
    Protobuf,
    /// `application/json`.
    Json,
}

/// What the headers say of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    pub encoding: Encoding,
    pub is_gzip: bool,
}

/// Why a sink takes no more. [`decode`] returns it unchanged.
pub type SinkError = Box<dyn std::error::Error + Send + Sync>;

/// Takes the series of a request. Labels have the encoding of [`proto::Labels`], but the sink
/// checks their number and length. A series may come many times.
pub trait Sink {
    /// Charges bytes of the uncompressed body.
    fn reserve_body(&mut self, bytes: usize) -> Result<(), SinkError>;

    /// Charges other memory.
    fn reserve(&mut self, bytes: usize) -> Result<(), SinkError>;

    /// Whether a sample may have this time. Of a point with another time the sink gets one sample,
    /// so that it rejects the point once.
    fn accepts(&self, time_ms: i64) -> bool;

    /// Takes floats of a series. Gauges, quantiles and deltas have no start.
    fn samples(&mut self, series: &[u8], samples: &[(Times, f64)]) -> Result<(), SinkError>;

    /// Takes a native histogram. The sink validates it, and may change it.
    fn histogram(
        &mut self,
        series: &[u8],
        times: Times,
        histogram: &mut FlatHistogram,
    ) -> Result<(), SinkError>;

    /// Takes an exemplar of a series, with its own labels.
    fn exemplar(
        &mut self,
        series: &[u8],
        time_ms: i64,
        value: f64,
        labels: &[u8],
    ) -> Result<(), SinkError>;

    fn metadata(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str);

    /// Counts a point that can never be stored. `reason` is one of a few fixed words.
    fn reject(&mut self, reason: &'static str, why: &dyn Fn() -> String);

    /// The limits that the sink applies to labels. `target_info` is cut down to fit them.
    fn label_limits(&self) -> LabelLimits;

    /// Records that something other than a point was left out.
    fn warn(&mut self, what: &dyn Fn() -> String);

    /// Whether a series belongs to another tenant, whose metadata the sink must not get.
    fn is_foreign(&mut self, series: &[u8]) -> bool;

    /// If the sink may change labels: an id that is equal for the series that it stores as one.
    fn relabeled_id(&mut self, series: &[u8]) -> Option<proto::SeriesId>;

    /// Whether the sink stores the last series that it got.
    fn has_kept_last(&self) -> bool;

    /// Tells which resource has written a series and since when it counts, for a few series of each
    /// resource. The sink can then notice that two resources share their series.
    fn note_resource(&mut self, series: &[u8], start_ns: u64, resource: ResourceAttributes<'_>);

    /// Called before [`Sink::samples`] gets the sum of the deltas that a series has in one
    /// millisecond. Each part is the identity of a point, which a retry shares, and its value. If
    /// earlier requests had other parts, the sink may return the total of all to store instead.
    fn total_with_earlier(
        &mut self,
        series: &[u8],
        time_ms: i64,
        parts: &mut dyn Iterator<Item = (u64, f64)>,
    ) -> Option<f64>;
}

/// What a request had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Data points, rejected ones included.
    pub points: u64,
    /// Exemplars that the sink did not get: they have no value, or their point has too many.
    pub exemplars_left_out: u64,
}

/// Why nothing of a request may be stored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The body cannot be read.
    #[error("{0}")]
    Invalid(String),
    /// The sink takes no more.
    #[error("{0}")]
    Sink(#[from] SinkError),
}

/// Translates the body of an `ExportMetricsServiceRequest`.
///
/// # Errors
/// The body cannot be read, or the sink has failed. The caller must drop what the sink has got.
pub fn decode(
    body: &[u8],
    format: Format,
    settings: &Settings,
    sink: &mut dyn Sink,
) -> Result<Counts, Error> {
    let inflated;
    let message = if format.is_gzip {
        inflated = gzip::inflate(body, sink)?;
        &inflated
    } else {
        sink.reserve_body(body.len())?;
        body
    };
    match format.encoding {
        Encoding::Protobuf => translate::request(message, settings, sink),
        Encoding::Json => translate::request(&json::to_protobuf(message, sink)?, settings, sink),
    }
}
