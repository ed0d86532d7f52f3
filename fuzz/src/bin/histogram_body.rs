//! The body of a native histogram, as records and the journal have it.

#![no_main]

use proto::histogram::FlatHistogram;

fn body(histogram: FlatHistogram) -> Vec<u8> {
    let mut body = Vec::new();
    histogram.encode(&mut body);
    body
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(fuzz::histograms().map(body)), |bytes: &[u8]| {
    let mut histogram = FlatHistogram::default();
    if histogram.decode(bytes).is_some() {
        fuzz::check_histogram(&mut histogram);
    }
});
