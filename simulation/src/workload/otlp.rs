//! Encodes requests of OTLP that a node translates to the series of remote write.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::STALE_NAN_BITS;
use proto::histogram::CUSTOM_SCHEMA;
use proto::varint::{put_uvarint, put_varint};
use proto::wire::{put_bytes_field, put_double_field, put_varint_field};

use super::client::Metric;
use super::encode::{Entry, exemplar_of};
use super::histogram;

/// Most points of a request: with more, it could be over `--receive.decoded-bytes-max`.
const POINTS_MAX: usize = 300;
/// Values of `AggregationTemporality`.
const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;
/// The flag of a point that is a stale marker.
const NO_RECORDED_VALUE: u64 = 1;

/// Whether a request can bring exactly these samples. OTLP has only integer counts and, by default,
/// no native histograms with custom buckets. It adds two deltas of one millisecond, unless one
/// repeats the other in another resource.
pub fn can_express(entries: &[Entry]) -> bool {
    let mut deltas = BTreeMap::new();
    let numbered = entries.iter().enumerate();
    let mut samples = numbered.flat_map(|(n, e)| e.samples.iter().map(move |s| (n, e, s)));
    samples.clone().count() <= POINTS_MAX
        && samples.all(|(number, entry, (t, bits))| match histogram::of(*bits) {
            Some(histogram) => histogram.is_whole() && histogram.schema != CUSTOM_SCHEMA,
            None if entry.metric() != Metric::Deltas => true,
            None => deltas
                .insert((&entry.key, t), (number, bits))
                .is_none_or(|earlier| earlier.0 != number && earlier.1 == bits),
        })
}

/// An `ExportMetricsServiceRequest` with a resource for each entry. A resource has only the
/// attributes of `job` and `instance`, so it brings no `target_info`.
pub fn request(entries: &[Entry]) -> Bytes {
    let mut request = Vec::new();
    for entry in entries {
        let mut resource = Vec::new();
        for (label, key) in [("job", "service.name"), ("instance", "service.instance.id")] {
            put_attribute(&mut resource, 1, key, entry.key.labels.get(label).unwrap_or_default());
        }
        let mut scope_metrics = Vec::new();
        put_bytes_field(&mut scope_metrics, 2, &metric(entry));
        let mut resource_metrics = Vec::new();
        put_bytes_field(&mut resource_metrics, 1, &resource);
        put_bytes_field(&mut resource_metrics, 2, &scope_metrics);
        put_bytes_field(&mut request, 1, &resource_metrics);
    }
    request.into()
}

fn metric(entry: &Entry) -> Vec<u8> {
    let mut data = Vec::new();
    for (t, bits) in entry.samples.iter().copied() {
        let point = if entry.is_histograms { histogram_point } else { number_point };
        put_bytes_field(&mut data, 1, &point(entry, t, bits));
    }
    let field = match entry.metric() {
        Metric::Histogram if entry.is_histograms => {
            put_varint_field(&mut data, 2, CUMULATIVE);
            10
        }
        Metric::Gauge | Metric::Histogram => 5,
        sum @ (Metric::Counter | Metric::Deltas) => {
            put_varint_field(&mut data, 2, if sum == Metric::Deltas { DELTA } else { CUMULATIVE });
            // It is monotonic, so the node appends `_total`.
            put_varint_field(&mut data, 3, 1);
            7
        }
    };
    let name = entry.key.labels.get("__name__").unwrap_or_default();
    let mut metric = Vec::new();
    put_bytes_field(&mut metric, 1, name.trim_end_matches("_total").as_bytes());
    put_bytes_field(&mut metric, field, &data);
    metric
}

/// A `NumberDataPoint`.
fn number_point(entry: &Entry, t: i64, bits: u64) -> Vec<u8> {
    let mut point = point(entry, t, 7);
    if bits == STALE_NAN_BITS {
        put_varint_field(&mut point, 8, NO_RECORDED_VALUE);
    } else {
        put_double_field(&mut point, 4, f64::from_bits(bits));
    }
    if entry.has_exemplars {
        let exemplar = exemplar_of(t, bits);
        let mut message = Vec::new();
        put_time(&mut message, 2, t);
        put_double_field(&mut message, 3, exemplar.value);
        exemplar.labels.iter().for_each(|(key, value)| put_attribute(&mut message, 7, key, value));
        put_bytes_field(&mut point, 5, &message);
    }
    point
}

/// An `ExponentialHistogramDataPoint`.
fn histogram_point(entry: &Entry, t: i64, bits: u64) -> Vec<u8> {
    let mut point = point(entry, t, 1);
    let Some(histogram) = histogram::of(bits) else {
        put_varint_field(&mut point, 10, NO_RECORDED_VALUE);
        return point;
    };
    put_fixed(&mut point, 4, histogram.count as u64);
    put_double_field(&mut point, 5, histogram.sum);
    put_signed(&mut point, 6, histogram.schema);
    for (number, side) in [(8, &histogram.positive), (9, &histogram.negative)] {
        let (Some((first, _)), Some((last, _))) = (side.first(), side.last()) else { continue };
        let mut counts = Vec::new();
        for index in *first..=*last {
            let bucket = side.iter().find(|(at, _)| *at == index);
            put_uvarint(&mut counts, bucket.map_or(0, |(_, count)| *count as u64));
        }
        let mut buckets = Vec::new();
        // OTLP numbers a bucket by its lower bound, Prometheus by its upper one.
        put_signed(&mut buckets, 1, first - 1);
        put_bytes_field(&mut buckets, 2, &counts);
        put_bytes_field(&mut point, number, &buckets);
    }
    point
}

/// The times of a point, and its attributes in the field of this number.
fn point(entry: &Entry, t: i64, attributes: u64) -> Vec<u8> {
    let mut point = Vec::new();
    // A delta that is twice in a request counts once only if it names its interval.
    let is_delta = entry.metric() == Metric::Deltas;
    put_time(&mut point, 2, if is_delta { t - 1 } else { entry.start_ms });
    put_time(&mut point, 3, t);
    for (name, value) in &entry.key.labels {
        if !name.starts_with("__") && !["job", "instance"].contains(&name) {
            put_attribute(&mut point, attributes, name, value);
        }
    }
    point
}

fn put_attribute(out: &mut Vec<u8>, number: u64, key: &str, text: &str) {
    let mut value = Vec::new();
    put_bytes_field(&mut value, 1, text.as_bytes());
    let mut pair = Vec::new();
    put_bytes_field(&mut pair, 1, key.as_bytes());
    put_bytes_field(&mut pair, 2, &value);
    put_bytes_field(out, number, &pair);
}

fn put_time(out: &mut Vec<u8>, number: u64, time_ms: i64) {
    put_fixed(out, number, time_ms.cast_unsigned() * 1_000_000);
}

fn put_fixed(out: &mut Vec<u8>, number: u64, value: u64) {
    put_uvarint(out, number << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}

fn put_signed(out: &mut Vec<u8>, number: u64, value: i32) {
    put_uvarint(out, number << 3);
    put_varint(out, value.into());
}
