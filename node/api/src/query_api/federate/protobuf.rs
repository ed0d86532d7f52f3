//! The protobuf format of scrapes. Only it can carry exponential histograms.

use prost::Message;
use proto::FloatHistogram;
use proto::exposition::{Bucket, BucketSpan, Histogram, Metric, MetricFamily, MetricType, Untyped};
use proto::histogram::Buckets;
use proto::varint::put_uvarint;
use proto::wire::put_bytes_field;
use read::ReadError;
use read::export::Export;
use read::export::wire::put_labels;

use super::format::Format;
use super::{Kind, Latest, cumulative_buckets};

/// Number of the field `metric` of a `MetricFamily`.
const METRIC_FIELD: u64 = 4;

/// Appends samples of one name and kind, as a `MetricFamily` after its length.
pub(super) fn put_family(
    export: &Export,
    family: &[Latest<'_>],
    format: Format,
    body: &mut Vec<u8>,
) -> Result<(), ReadError> {
    let (name, kind) = family[0].family();
    let kind = match kind {
        Kind::Float => MetricType::Untyped,
        Kind::Histogram { is_gauge: false, .. } => MetricType::Histogram,
        Kind::Histogram { is_gauge: true, .. } => MetricType::GaugeHistogram,
    };
    let start = body.len();
    let head = MetricFamily { name: name.to_owned(), r#type: kind.into(), metric: Vec::new() };
    head.encode(body).expect("a vector grows");
    let mut message = Vec::new();
    for latest in family {
        message.clear();
        let labels = format.labels(latest.series.labels());
        put_labels(&mut message, labels.iter().map(|(name, value)| (&**name, &**value)));
        let metric = Metric {
            label: Vec::new(),
            untyped: latest.histogram.is_none().then_some(Untyped { value: Some(latest.value) }),
            timestamp_ms: latest.time_ms,
            histogram: latest.histogram.as_deref().map(histogram_of),
        };
        metric.encode(&mut message).expect("a vector grows");
        export.charge(message.len())?;
        put_bytes_field(body, METRIC_FIELD, &message);
    }
    let mut length = Vec::new();
    put_uvarint(&mut length, (body.len() - start) as u64);
    body.splice(start..start, length);
    Ok(())
}

/// The format has no custom buckets, so those become classic ones.
fn histogram_of(histogram: &FloatHistogram) -> Histogram {
    let totals = Histogram {
        sample_count_float: Some(histogram.count),
        sample_sum: Some(histogram.sum),
        ..Histogram::default()
    };
    if histogram.is_custom() {
        let buckets = cumulative_buckets(histogram).map(|(bound, count)| Bucket {
            upper_bound: Some(bound),
            cumulative_count_float: Some(count),
        });
        return Histogram { bucket: buckets.collect(), ..totals };
    }
    // Scrapers look for float counts only if there are observations, so empty buckets must go.
    let mut histogram = histogram.clone();
    histogram.compact();
    let mut positive_span = spans_of(&histogram.positive);
    // Without any span, a scraper may take the histogram for a classic one.
    if positive_span.is_empty() && histogram.negative.is_empty() {
        positive_span.push(BucketSpan::default());
    }
    Histogram {
        schema: Some(histogram.schema),
        zero_threshold: Some(histogram.zero_threshold),
        zero_count_float: Some(histogram.zero_count),
        negative_span: spans_of(&histogram.negative),
        negative_count: histogram.negative.counts().to_vec(),
        positive_span,
        positive_count: histogram.positive.counts().to_vec(),
        ..totals
    }
}

fn spans_of(buckets: &Buckets) -> Vec<BucketSpan> {
    let spans = buckets.spans().into_iter();
    spans.map(|span| BucketSpan { offset: span.offset, length: span.length }).collect()
}
