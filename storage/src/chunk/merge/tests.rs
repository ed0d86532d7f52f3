//! Compares merged chunks with a map of their samples.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::STALE_NAN_BITS;
use proto::histogram::{Buckets, CUSTOM_SCHEMA, CounterResetHint, FloatHistogram};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::chunk::{self, ENCODING_XOR2};

pub(crate) type Samples = Vec<(i64, Value)>;

/// A counter with resets, gaps, NaN and stale markers. Of `kinds` kinds, the first is the float.
pub(crate) fn series(rng: &mut StdRng, kinds: u32) -> Samples {
    let mut samples = Vec::new();
    let mut time_ms = rng.random_range(-99..99) * 15_000 - 1;
    let mut kind = rng.random_range(0..kinds);
    let mut count = 0.0;
    for _ in 0..rng.random_range(0..900) {
        time_ms += 15_000 * if rng.random_bool(0.1) { rng.random_range(1..99) } else { 1 };
        count += f64::from(rng.random_range(0..9u8));
        match rng.random_range(0..200) {
            0 => kind = rng.random_range(0..kinds),
            1 | 2 => count = 1.0,
            3 | 4 => samples.push((time_ms - 2, Value::Float(f64::from_bits(STALE_NAN_BITS)))),
            5 => samples.push((time_ms - 1, Value::Float(f64::NAN))),
            _ => {}
        }
        samples.push((time_ms, value(kind, count)));
    }
    samples
}

fn value(kind: u32, count: f64) -> Value {
    let counts = if count < 99.0 { vec![count] } else { vec![99.0, count - 99.0] };
    let positive = Buckets::contiguous(0, counts).expect("few buckets");
    let mut histogram = FloatHistogram { count, sum: count * 2.0, positive, ..Default::default() };
    match kind {
        0 => return Value::Float(count),
        1 => histogram.schema = 3,
        2 => histogram.counter_reset_hint = CounterResetHint::Gauge,
        3 => histogram.zero_threshold = 0.001,
        _ => {
            histogram.schema = CUSTOM_SCHEMA;
            histogram.custom_values = [f64::from(kind)].into();
        }
    }
    Value::Histogram(Arc::new(histogram))
}

pub(crate) fn encoded(samples: &[(i64, Value)]) -> Vec<Chunk> {
    let mut writer = ChunkWriter::default();
    samples.iter().for_each(|(time_ms, value)| writer.push(*time_ms, value));
    writer.finish()
}

pub(crate) fn decoded(chunk: &Chunk) -> Samples {
    let mut samples = Vec::new();
    for_each_sample(chunk, |time_ms, value| samples.push((time_ms, value))).expect("it is valid");
    samples
}

fn floats(times: std::ops::Range<i64>) -> Chunk {
    chunk::encode(times.map(|time| (time, 1.0))).expect("few samples").expect("some samples")
}

/// Checks what Prometheus takes for granted within a chunk of histograms.
fn assert_appendable(samples: &[(i64, Value)]) {
    for two in samples.windows(2) {
        match (&two[0].1, &two[1].1) {
            (Value::Histogram(a), Value::Histogram(b)) => {
                assert!(b.counter_reset_hint == CounterResetHint::Gauge || a.count <= b.count);
            }
            (Value::Float(_), Value::Histogram(_)) => panic!("a histogram after a stale marker"),
            (_, Value::Float(_)) => {}
        }
    }
}

#[test]
fn merged_samples_are_those_of_the_model() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let kinds = if seed % 2 == 0 { 1 } else { 6 };
        let mut model: BTreeMap<i64, Value> = BTreeMap::new();
        let mut chunks = Vec::new();
        for _ in 0..rng.random_range(1..4) {
            let samples = series(&mut rng, kinds);
            for _ in 0..rng.random_range(1..3) {
                chunks.extend(samples.chunks(rng.random_range(1..150)).rev().flat_map(encoded));
            }
            for (time_ms, value) in samples {
                if model.get(&time_ms).is_none_or(|kept| kept.cmp_copies(&value).is_lt()) {
                    model.insert(time_ms, value);
                }
            }
        }
        let merged = merge_chunks(chunks).unwrap();
        assert!(merged.is_sorted_by(|a, b| a.max_ms < b.min_ms), "seed {seed}");
        let mut expected = model.into_iter();
        for chunk in &merged {
            let samples = decoded(chunk);
            assert_eq!((chunk.min_ms, chunk.max_ms), (samples[0].0, samples.last().unwrap().0));
            assert_appendable(&samples);
            for (time_ms, value) in samples {
                let (model_ms, model) = expected.next().unwrap();
                assert!(time_ms == model_ms && value.cmp_copies(&model).is_eq(), "seed {seed}");
            }
        }
        assert!(expected.next().is_none(), "seed {seed}");
    }
}

#[test]
fn a_histogram_wins_over_a_float_and_a_float_over_a_stale_marker() {
    let stale = Value::Float(f64::from_bits(STALE_NAN_BITS));
    let a = encoded(&[(1, value(0, 9.0)), (2, value(1, 5.0)), (3, stale)]);
    let b = encoded(&[(1, value(1, 1.0)), (2, value(1, 4.0)), (3, value(0, 2.0))]);
    let found: Samples = merge_chunks([a, b].concat()).unwrap().iter().flat_map(decoded).collect();
    let expected = [(1, value(1, 1.0)), (2, value(1, 5.0)), (3, value(0, 2.0))];
    assert_eq!(format!("{found:?}"), format!("{expected:?}"));
}

#[test]
fn equal_chunks_are_kept_once_without_decoding() {
    let mut chunk = floats(0..200);
    chunk.data.truncate(9);
    assert_eq!(merge_chunks(vec![chunk.clone(); 3]).unwrap(), [chunk]);
}

#[test]
fn small_neighbours_are_joined_and_large_chunks_stay() {
    let mut chunks: Vec<Chunk> = (0..15).map(|n| floats(n * 10..n * 10 + 10)).collect();
    chunks.extend([floats(150..400), floats(400..401), floats(401..470)]);
    let expected = [0..120, 120..150, 150..400, 400..401, 401..470].map(floats);
    assert_eq!(merge_chunks(chunks).unwrap(), expected);
}

#[test]
fn xor2_becomes_xor_and_empty_chunks_go() {
    // One sample, without a start timestamp, at 5 ms.
    let data = [&[0, 1, 0, 10][..], &1f64.to_be_bytes()].concat().into();
    let xor2 = Chunk { min_ms: 5, max_ms: 5, encoding: ENCODING_XOR2, data };
    assert_eq!(merge_chunks(vec![xor2]).unwrap(), [floats(5..6)]);
    let empty = Chunk { data: vec![0, 0].into(), ..floats(5..6) };
    assert_eq!(merge_chunks(vec![empty]).unwrap(), []);
}

#[test]
fn unknown_encodings_and_wrong_times_are_errors() {
    for encoding in [0, 5, 0xff] {
        let error = merge_chunks(vec![Chunk { encoding, ..floats(0..100) }]).unwrap_err();
        assert!(matches!(error, StorageError::Chunk(_)), "{error}");
    }
    let error = merge_chunks(vec![floats(0..9), Chunk { min_ms: 8, ..floats(2..20) }]).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
}
