//! The memory of a decode does not grow with the body. With `--nocapture` this prints the figures
//! of docs/dev/adr/0024, beside those of the crate `opentelemetry-proto`.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Request;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::*;
use otlp::{Encoding, Format, Settings, Sink, SinkError};
use prost::Message;
use proto::histogram::FlatHistogram;
use proto::{MetricType, Times};

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    allocations: usize,
    bytes: isize,
    peak_bytes: isize,
}

thread_local! {
    static USAGE: Cell<Usage> =
        const { Cell::new(Usage { allocations: 0, bytes: 0, peak_bytes: 0 }) };
}

fn count(allocations: usize, more_bytes: isize) {
    let usage = USAGE.get();
    let bytes = usage.bytes + more_bytes;
    let peak_bytes = usage.peak_bytes.max(bytes);
    USAGE.set(Usage { allocations: usage.allocations + allocations, bytes, peak_bytes });
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: each call goes to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(1, layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0, -(layout.size() as isize));
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(1, size as isize - layout.size() as isize);
        unsafe { System.realloc(pointer, layout, size) }
    }
}

fn usage_of(work: impl FnOnce()) -> Usage {
    USAGE.set(Usage::default());
    work();
    USAGE.get()
}

struct Discard;

impl Sink for Discard {
    fn reserve_body(&mut self, _: usize) -> Result<(), SinkError> {
        Ok(())
    }

    fn reserve(&mut self, _: usize) -> Result<(), SinkError> {
        Ok(())
    }

    fn accepts(&self, _: i64) -> bool {
        true
    }

    fn samples(&mut self, _: &[u8], _: &[(Times, f64)]) -> Result<(), SinkError> {
        Ok(())
    }

    fn histogram(&mut self, _: &[u8], _: Times, _: &mut FlatHistogram) -> Result<(), SinkError> {
        Ok(())
    }

    fn exemplar(&mut self, _: &[u8], _: i64, _: f64, _: &[u8]) -> Result<(), SinkError> {
        Ok(())
    }

    fn metadata(&mut self, _: &str, _: MetricType, _: &str, _: &str) {}

    fn reject(&mut self, _: &'static str, _: &dyn Fn() -> String) {}

    fn label_limits(&self) -> otlp::LabelLimits {
        otlp::LabelLimits::default()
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

    fn warn(&mut self, _what: &dyn Fn() -> String) {}
}

fn body(data: Data) -> Vec<u8> {
    let metrics = vec![Metric { name: "m".to_owned(), data: Some(data), ..Metric::default() }];
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    let resource = ResourceMetrics { scope_metrics, ..ResourceMetrics::default() };
    Request { resource_metrics: vec![resource] }.encode_to_vec()
}

fn usual_point(number: usize) -> NumberDataPoint {
    let keys = ["http.request.method", "http.route", "server.address", "url.scheme", "status"];
    let attributes = keys.map(|key| {
        let value = Some(any_value::Value::StringValue(format!("value-{number}")));
        KeyValue { key: key.to_owned(), value: Some(AnyValue { value }), ..KeyValue::default() }
    });
    let value = Some(number_data_point::Value::AsDouble(1.5));
    let attributes = attributes.into();
    NumberDataPoint { attributes, time_unix_nano: 1 << 60, value, ..NumberDataPoint::default() }
}

#[test]
fn many_points_take_no_more_memory_than_a_few() {
    let usual = Gauge { data_points: (0..10_000).map(usual_point).collect() };
    let data_points = vec![ExponentialHistogramDataPoint::default(); 1 << 18];
    let empty = ExponentialHistogram { data_points, aggregation_temporality: 2 };
    let attributes = vec![KeyValue::default(); 1 << 18];
    let wide = Gauge { data_points: vec![NumberDataPoint { attributes, ..usual_point(0) }] };
    for (what, body) in [
        ("10,000 points with 5 attributes", body(Data::Gauge(usual))),
        ("empty points", body(Data::ExponentialHistogram(empty))),
        ("empty attributes", body(Data::Gauge(wide))),
    ] {
        let format = Format { encoding: Encoding::Protobuf, is_gzip: false };
        let ours = usage_of(|| {
            otlp::decode(&body, format, &Settings::default(), &mut Discard).unwrap();
        });
        let theirs = usage_of(|| drop(Request::decode(&body[..]).unwrap()));
        println!("{what}, {} bytes: {ours:?}; opentelemetry-proto: {theirs:?}", body.len());
        assert!(ours.allocations < 100 && ours.peak_bytes < 32 << 10, "{what}: {ours:?}");
    }
}
