//! What the fuzz targets share: valid values to start from, and checks of what a decoder gives.

mod otlp_sink;

use std::path::PathBuf;

use proto::histogram::FlatHistogram;
use proto::{Exemplar, Labels};

pub use otlp_sink::check_otlp;

/// Adds valid inputs to the corpus that `fuzz/run` names.
pub fn seed(inputs: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (number, input) in inputs.into_iter().enumerate() {
        std::fs::write(corpus.join(format!("seed-{number}")), input).expect("room for a seed");
    }
}

/// A series.
pub fn labels() -> Labels {
    Labels::from_pairs([("__name__", "up"), ("job", "a")]).expect("valid")
}

pub fn exemplar() -> Exemplar {
    let labels = Labels::from_pairs([("trace_id", "4b")]).expect("valid");
    Exemplar { timestamp_ms: 5, value: 0.5, labels }
}

/// One with whole counts, one with fractions, and one with custom buckets.
pub fn histograms() -> [FlatHistogram; 3] {
    let whole = FlatHistogram {
        schema: 3,
        zero_threshold: 0.001,
        zero_count: 1.0,
        count: 10.0,
        sum: 2.5,
        positive: vec![(-2, 1.0), (-1, 2.0), (7, 3.0)],
        negative: vec![(4, 3.0)],
        ..FlatHistogram::default()
    };
    let fractions = FlatHistogram { count: 10.5, zero_count: 1.5, ..whole.clone() };
    let custom = FlatHistogram {
        schema: -53,
        count: 3.0,
        positive: vec![(0, 1.0), (2, 2.0)],
        custom_values: vec![0.5, 4.0],
        ..FlatHistogram::default()
    };
    [whole, fractions, custom]
}

/// Labels that a decoder accepts must be readable from their stored bytes.
pub fn check_labels(labels: &Labels) {
    assert_eq!(Labels::from_canonical(labels.to_bytes()).as_ref(), Ok(labels));
}

/// A histogram that is accepted must be stored and read back without a change.
pub fn check_histogram(histogram: &mut FlatHistogram) {
    // So few that the fuzzer reaches the reduction of the resolution.
    const BUCKETS_MAX: usize = 8;
    if histogram.normalise(BUCKETS_MAX).is_err() {
        return;
    }
    histogram.to_float();
    let mut body = Vec::new();
    histogram.encode(&mut body);
    let mut read = FlatHistogram::default();
    read.decode(&body).expect("a body that was written is read");
    read.normalise(BUCKETS_MAX).expect("a valid histogram stays valid");
    let mut again = Vec::new();
    read.encode(&mut again);
    assert_eq!(body, again, "{histogram:?}");
}
