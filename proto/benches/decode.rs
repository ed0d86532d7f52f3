//! Decoding a realistic request: 2,000 samples of as many series with 12 labels each, from the
//! uncompressed body to series ids, and the columnar record that goes to journal and peers.

use bytes::Bytes;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use proto::remote_write::{Entry, Part, RequestWriter, Value, v2, walk};
use proto::{Epoch, Labels, SampleBatch, SeriesId, TenantName, Times};

const SERIES: u64 = 2_000;

/// The request in 1.0 and in 2.0.
fn bodies() -> [Bytes; 2] {
    let mut writer_2 = v2::RequestWriter::default();
    let mut writer = RequestWriter::default();
    for i in 0..SERIES {
        let mut pairs = vec![("__name__".to_owned(), format!("http_requests_total_{}", i % 50))];
        pairs.extend((0..9).map(|n| (format!("label_{n}"), format!("value_{}", i % (n + 2)))));
        pairs.push(("instance".to_owned(), format!("10.0.{}.{}:9100", i / 250, i % 250)));
        pairs.push(("job".to_owned(), "node".to_owned()));
        let labels = Labels::from_pairs(pairs).expect("the labels are valid");
        writer.series(&labels, &[(1_700_000_000_000, i as f64)]);
        let samples = &[(Times::at(1_700_000_000_000), i as f64)];
        writer_2.series(&labels, v2::Series { samples, ..v2::Series::default() });
    }
    [writer.as_bytes().to_vec(), writer_2.to_bytes()].map(Bytes::from)
}

fn decode_2(body: &Bytes, batch: &mut SampleBatch) {
    batch.clear();
    let request = v2::Request::parse(body).expect("the body is valid");
    let symbols = request.symbols();
    let mut labels = v2::WrittenLabels::default();
    for series in request.series().flatten() {
        labels.write(&symbols, &series).expect("the references are valid");
        batch.push_series(SeriesId::of(labels.entries(), 7));
        for entry in series.entries() {
            if let Ok(Entry::Sample(times, value)) = entry {
                batch.push_sample(times.time_ms, value);
            }
        }
    }
}

fn decode(body: &[u8], batch: &mut SampleBatch) {
    batch.clear();
    for part in walk(body) {
        let Ok(Part::Series(series)) = part else { continue };
        batch.push_series(SeriesId::of(&series.labels, 7));
        for value in series.values() {
            if let Ok(Value::Sample(t, v)) = value {
                batch.push_sample(t, v);
            }
        }
    }
}

fn benches(c: &mut Criterion) {
    let [body, body_2] = bodies();
    let tenant = TenantName::new("a").expect("a valid name");
    let mut batch = SampleBatch::new(tenant, Epoch(1));
    let mut group = c.benchmark_group("request");
    group.throughput(Throughput::Elements(SERIES));
    group.bench_function("walk and id", |b| b.iter(|| decode(&body, &mut batch)));
    group.bench_function("walk and id, 2.0", |b| b.iter(|| decode_2(&body_2, &mut batch)));
    for (name, body) in [("snappy", &body), ("snappy, 2.0", &body_2)] {
        let packed = snap::raw::Encoder::new().compress_vec(body).expect("it compresses");
        let mut plain = vec![0; body.len()];
        group.bench_function(name, |b| {
            b.iter(|| snap::raw::Decoder::new().decompress(&packed, &mut plain));
        });
    }
    let mut record = Vec::new();
    group.bench_function("encode record", |b| {
        b.iter(|| {
            record.clear();
            batch.encode(&mut record);
        });
    });
    group.bench_function("decode record", |b| b.iter(|| SampleBatch::decode(&record)));
    group.finish();
}

criterion_group!(all, benches);
criterion_main!(all);
