//! Records with histograms and exemplars. An input is the kind and the content before compression,
//! which would hide most changes from the decoder.

#![no_main]

use proto::histogram::FlatHistogram;
use proto::record::{ExemplarBatch, RECORD_BYTES_MAX, RECORD_VERSION, Record};
use proto::{Epoch, SampleBatch, SeriesId, TenantName};

/// Version, kind and length.
const HEADER_BYTES: usize = 6;

fn seeds() -> [Vec<u8>; 2] {
    let tenant = TenantName::default();
    let mut batch = SampleBatch::new(tenant.clone(), Epoch(1));
    batch.push_series(SeriesId(1));
    batch.push_sample(1, 0.5);
    batch.push_series(SeriesId(2));
    batch.labels.push((1, fuzz::labels()));
    for (time_ms, histogram) in (0..).zip(fuzz::histograms()) {
        batch.histograms.push(1, time_ms, &histogram);
    }
    let entries = vec![(fuzz::labels(), fuzz::exemplar())];
    let exemplars = ExemplarBatch { tenant, epoch: Epoch(1), kept_max: 9, entries };
    [Record::Samples(batch), Record::Exemplars(exemplars)].map(|record| {
        let bytes = encoded(&record);
        let plain = lz4_flex::block::decompress(&bytes[HEADER_BYTES..], RECORD_BYTES_MAX);
        [vec![bytes[1]], plain.expect("a record is LZ4")].concat()
    })
}

fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    bytes
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(seeds()), |bytes: &[u8]| {
    let Some((kind, plain)) = bytes.split_first() else { return };
    let sealed = [vec![RECORD_VERSION, *kind], lz4_flex::block::compress_prepend_size(plain)];
    let Ok(record) = Record::decode(&sealed.concat()) else { return };
    if let Record::Samples(batch) = &record {
        let mut histogram = FlatHistogram::default();
        for at in 0..batch.histograms.len() {
            assert!(batch.histograms.series(at) < batch.series());
            batch.histograms.read(at, &mut histogram);
            histogram.to_float();
        }
    }
    let written = encoded(&record);
    let read = Record::decode(&written).expect("a record that was written is read");
    assert_eq!(encoded(&read), written);
});
