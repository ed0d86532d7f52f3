//! Compares aggregates with the raw samples.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::chunk::merge::tests::{Samples, decoded, encoded, series};
use crate::series::ChunkView;

fn entry(view: Option<ChunkView<'_>>) -> Samples {
    let Some(ChunkView { min_ms, max_ms, encoding, data }) = view else { return Vec::new() };
    decoded(&Chunk { min_ms, max_ms, encoding, data: data.to_vec().into() })
}

/// A float, or the observations in the buckets of a histogram.
fn number(value: &Value) -> f64 {
    match value {
        Value::Float(value) => *value,
        Value::Histogram(histogram) => histogram.positive.counts().iter().sum(),
    }
}

fn numbers(view: Option<ChunkView<'_>>) -> Vec<(i64, f64)> {
    entry(view).iter().map(|(time_ms, value)| (*time_ms, number(value))).collect()
}

/// Chains counters as Thanos does: a second sample of one time only tells the raw value.
fn increase(samples: &[(i64, Value)]) -> f64 {
    let steps = samples.windows(2).filter(|two| two[0].0 < two[1].0);
    let increases = steps.map(|two| {
        let is_reset = match (&two[0].1, &two[1].1) {
            (Value::Float(a), Value::Float(b)) => b < a,
            (Value::Histogram(a), Value::Histogram(b)) => {
                b.counter_reset_hint != CounterResetHint::Gauge && b.is_reset_after(a)
            }
            _ => true,
        };
        number(&two[1].1) - if is_reset { 0.0 } else { number(&two[0].1) }
    });
    increases.sum()
}

/// Compares each window of a chunk with the next samples of `raw`, and takes them.
fn assert_windows(chunk: &Chunk, raw: &mut &[(i64, Value)], resolution_ms: i64) {
    let parts = Aggregates::of(chunk.view()).expect("it is valid");
    let [counts, sums, mins, maxes] = [parts.count, parts.sum, parts.min, parts.max].map(numbers);
    assert!(counts.len() <= CHUNK_WINDOWS_MAX);
    assert_eq!((chunk.min_ms, chunk.max_ms), (counts[0].0, counts[counts.len() - 1].0));
    for (at, (time_ms, count)) in counts.into_iter().enumerate() {
        let (window, rest) = raw.split_at(raw.partition_point(|sample| sample.0 <= time_ms));
        *raw = rest;
        let end_ms = (window[0].0.div_euclid(resolution_ms) + 1) * resolution_ms - 1;
        assert_eq!(time_ms, end_ms.min(chunk.max_ms));
        assert!(time_ms < chunk.max_ms || time_ms == window[window.len() - 1].0);
        let values = window.iter().map(|(_, value)| number(value));
        assert_eq!(count, window.len() as f64);
        assert_eq!(sums[at], (time_ms, values.clone().sum()));
        if matches!(window[0].1, Value::Float(_)) {
            assert_eq!(mins[at], (time_ms, values.clone().fold(f64::MAX, f64::min)));
            assert_eq!(maxes[at], (time_ms, values.fold(f64::MIN, f64::max)));
        } else {
            assert_eq!((parts.min, parts.max), (None, None));
            assert_eq!(parts.sum.map(|sum| sum.data[2]), Some(0b1100_0000), "a gauge");
        }
    }
}

#[test]
fn a_drop_by_rounding_is_no_reset() {
    let values = [100.0, 99.999_999_999_998_6, 100.0, 99.999_999_999_998_6, 5.0];
    let raw = Vec::from_iter((0..).zip(values.map(Value::Float)));
    let chunks = downsample(&encoded(&raw), 300_000).unwrap();
    let counter = numbers(Aggregates::of(chunks[0].view()).unwrap().counter);
    assert_eq!(counter, [(0, 100.0), (4, 105.0), (4, 5.0)]);
}

#[test]
fn the_older_value_of_a_second_sender_is_no_reset() {
    let histogram = |count| {
        Value::Histogram(Arc::new(FloatHistogram {
            count,
            zero_count: count,
            ..Default::default()
        }))
    };
    for value_of in [Value::Float, histogram] {
        // With the second offset, each window and each chunk begins with the older value.
        for offset_ms in [0, 29_999] {
            let scrapes = (0..3_000).map(|n| (offset_ms + n * 30_000, (1_000 + n * 10) as f64));
            let both = scrapes.flat_map(|(ms, value)| [(ms, value), (ms + 3, value - 1.0)]);
            let raw = Vec::from_iter(both.map(|(ms, value)| (ms, value_of(value))));
            let chunks = downsample(&encoded(&raw), 300_000).unwrap();
            let counters =
                chunks.iter().flat_map(|it| entry(Aggregates::of(it.view()).unwrap().counter));
            let counts = Vec::from_iter(counters.map(|(_, value)| match value {
                Value::Float(count) => count,
                Value::Histogram(histogram) => histogram.count,
            }));
            assert!(counts.is_sorted());
            assert_eq!((chunks.len(), counts.last()), (3, Some(&30_990.0)));
        }
    }
}

#[test]
fn aggregates_and_the_increase_are_those_of_the_raw_samples() {
    for seed in 0..120 {
        let resolution_ms = if seed % 3 == 0 { 3_600_000 } else { 300_000 };
        let mut raw = series(&mut StdRng::seed_from_u64(seed), if seed % 2 == 0 { 1 } else { 6 });
        // Two blocks, whose counters know nothing of each other.
        let (early, late) = raw.split_at(raw.len() / 9);
        let blocks = [early, late].map(|part| downsample(&encoded(part), resolution_ms).unwrap());
        let chunks = blocks.concat();
        assert!(chunks.is_sorted_by(|a, b| a.max_ms < b.min_ms), "seed {seed}");
        raw.retain(|(_, value)| !number(value).is_nan());
        let mut rest = &raw[..];
        let mut counters = Vec::new();
        for chunk in &chunks {
            assert_windows(chunk, &mut rest, resolution_ms);
            counters.extend(entry(Aggregates::of(chunk.view()).unwrap().counter));
        }
        assert!(rest.is_empty(), "seed {seed}");
        assert_eq!(increase(&counters), increase(&raw), "seed {seed}");
    }
}

#[test]
fn a_counter_has_the_first_and_the_last_raw_value() {
    let raw = chunk::encode([(1, 5.0), (4, 7.0), (3, 9.0), (12, 2.0), (15, 3.0)]).unwrap().unwrap();
    let chunks = downsample(&[raw], 10).unwrap();
    let parts = Aggregates::of(chunks[0].view()).unwrap();
    assert_eq!(numbers(parts.count), [(9, 2.0), (15, 2.0)]);
    assert_eq!(numbers(parts.counter), [(1, 5.0), (9, 7.0), (15, 10.0), (15, 3.0)]);
}

#[test]
fn a_series_without_numbers_has_no_chunks() {
    let raw = chunk::encode([(1, f64::NAN), (2, f64::from_bits(proto::STALE_NAN_BITS))]);
    assert_eq!(downsample(&[raw.unwrap().unwrap()], 300_000).unwrap(), []);
}

#[test]
fn an_outage_ends_a_chunk_and_a_slow_series_has_none() {
    // Minutes of the samples; those at which the chunks end.
    let outage: Vec<i64> = (0..10).chain(50..60).collect();
    let slow: Vec<i64> = (0..30).map(|number| number * 20).collect();
    for (minutes, ends) in [(outage, &[9, 59][..]), (slow, &[580]), (vec![0, 1, 30, 31], &[31])] {
        let raw = chunk::encode(minutes.iter().map(|minute| (minute * 60_000, 1.0)));
        let chunks = downsample(&[raw.unwrap().unwrap()], 3_600_000).unwrap();
        assert_eq!(Vec::from_iter(chunks.iter().map(|chunk| chunk.max_ms / 60_000)), ends);
    }
}

#[test]
fn a_stale_marker_ends_a_chunk_so_that_readers_know_when_the_series_was_absent() {
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    let values = [1.0, 2.0, stale, 3.0, f64::NAN, 4.0, stale];
    let samples = Vec::from_iter((0..).step_by(30_000).zip(values));
    let raw = Vec::from_iter(samples.chunks(3).flat_map(|it| encode_floats(it.iter().copied())));
    let chunks = downsample(&raw, 300_000).unwrap();
    let each = chunks.iter().map(|it| (Aggregates::of(it.view()).unwrap().first_ms(), it.max_ms));
    assert_eq!(Vec::from_iter(each), [(Some(0), 30_000), (Some(90_000), 150_000)]);
}
