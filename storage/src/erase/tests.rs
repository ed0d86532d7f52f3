//! What is left of raw and downsampled chunks.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::merge::downsample::downsample;

const RESOLUTION_MS: i64 = 10;

fn times(ranges: &[(i64, i64)]) -> DeletedTimes {
    let all = ranges.iter().map(|(at, more)| Tombstone::new("d", Vec::new(), *at, at + more));
    Vec::from_iter(all).iter().collect()
}

fn floats(chunks: impl IntoIterator<Item = Vec<(i64, Value)>>) -> Vec<(i64, f64)> {
    let all = chunks.into_iter().flatten().map(|(time_ms, value)| match value {
        Value::Float(value) => (time_ms, value),
        Value::Histogram(_) => unreachable!(),
    });
    all.collect()
}

fn aggregate(chunks: &[Chunk], number: usize) -> Vec<(i64, f64)> {
    floats(chunks.iter().map(|chunk| {
        let Aggregates { count, sum, min, max, counter } = Aggregates::of(chunk.view()).unwrap();
        samples_of([count, sum, min, max, counter][number].unwrap()).unwrap()
    }))
}

proptest! {
    #[test]
    fn exactly_the_deleted_samples_go_and_no_chunk_spans_them(
        stamps in btree_set(0..300_i64, 1..100),
        ranges in vec((0..300_i64, 0..40_i64), 1..4),
    ) {
        let deleted = times(&ranges);
        let mut samples = Vec::from_iter(stamps.iter().map(|ms| (*ms, *ms as f64)));
        let chunk = chunk::encode(samples.clone()).unwrap().unwrap();
        let kept = trim(vec![chunk], &deleted, 0).unwrap();
        samples.retain(|(ms, _)| !deleted.covers(*ms, *ms));
        prop_assert_eq!(floats(kept.iter().map(|c| samples_of(c.view()).unwrap())), samples);
        prop_assert!(!kept.iter().any(|chunk| touches(chunk.view(), &deleted, 0)));
    }

    #[test]
    fn windows_with_deleted_samples_go_and_those_outside_the_ranges_stay(
        stamps in btree_set(0..300_i64, 1..100),
        ranges in vec((0..300_i64, 0..40_i64), 1..4),
    ) {
        let deleted = times(&ranges);
        let raw = chunk::encode(stamps.iter().map(|ms| (*ms, *ms as f64))).unwrap().unwrap();
        let before = downsample(&[raw], RESOLUTION_MS).unwrap();
        let after = trim(before.clone(), &deleted, RESOLUTION_MS).unwrap();
        prop_assert!(!after.iter().any(|chunk| touches(chunk.view(), &deleted, RESOLUTION_MS)));
        for number in 0..4 {
            let (before, after) = (aggregate(&before, number), aggregate(&after, number));
            prop_assert!(after.iter().all(|window| before.contains(window)));
            for window in before {
                let from_ms = window_start(window.0, RESOLUTION_MS);
                let mut inside = stamps.range(from_ms..=window.0);
                let has_deleted = inside.any(|ms| deleted.covers(*ms, *ms));
                prop_assert!(!has_deleted || !after.contains(&window));
                prop_assert!(deleted.overlaps(from_ms, window.0) || after.contains(&window));
            }
        }
        let counter = aggregate(&after, 4);
        prop_assert_eq!(counter.len(), aggregate(&after, 0).len() + 2 * after.len());
        prop_assert!(counter.is_sorted_by(|a, b| a.1 <= b.1), "a counter gets no reset");
    }
}

#[test]
fn a_deleted_spike_leaves_no_trace_in_the_downsampled_counter() {
    let value =
        |ms: i64| if (42..45).contains(&ms) || (71..73).contains(&ms) { 1e9 } else { ms as f64 };
    let raw = chunk::encode((0..100).map(|ms| (ms, value(ms)))).unwrap().unwrap();
    let windows = downsample(&[raw], RESOLUTION_MS).unwrap();
    let after = trim(windows, &times(&[(42, 2), (71, 1)]), RESOLUTION_MS).unwrap();
    assert_eq!(after.len(), 3);
    for (ms, counter) in aggregate(&after, 4) {
        assert_eq!(counter, ms as f64);
    }
}

/// The values of the counter of floats or histograms, and how it would be if the series began at
/// the cutoff.
fn counters_after_cutoff(value: impl Fn(i64) -> Value) -> [Vec<(i64, f64)>; 2] {
    let windows_from = |first_ms: i64| {
        let mut writer = ChunkWriter::default();
        (first_ms..100).for_each(|ms| writer.push(ms, &value(ms)));
        downsample(&writer.finish(), RESOLUTION_MS).unwrap()
    };
    let trimmed = trim(windows_from(0), &times(&[(0, 39)]), RESOLUTION_MS).unwrap();
    [trimmed, windows_from(40)].map(|chunks| {
        let counter = Aggregates::of(chunks[0].view()).unwrap().counter.unwrap();
        let all = samples_of(counter).unwrap().into_iter().map(|(ms, value)| match value {
            Value::Float(value) => (ms, value),
            Value::Histogram(histogram) => (ms, histogram.count),
        });
        all.collect()
    })
}

#[test]
fn a_cutoff_is_like_the_start_of_a_series() {
    let [found, expected] = counters_after_cutoff(|ms| Value::Float((1_000 + ms * ms) as f64));
    assert_eq!(found, expected);
    let [found, expected] = counters_after_cutoff(|ms| {
        let count = 1_000.0 + 10.0 * ms as f64;
        let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
        Value::Histogram(histogram.into())
    });
    assert_eq!(found, expected);
}

#[test]
fn a_deleted_dip_of_a_histogram_adds_no_increase() {
    let [found, expected] = counters_after_cutoff(|ms| {
        let count = if (35..40).contains(&ms) { 0.0 } else { 1e6 + ms as f64 };
        let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
        Value::Histogram(histogram.into())
    });
    assert!((expected[0].1..expected[1].1).contains(&found[0].1), "{found:?}");
}

#[test]
fn a_deleted_dip_of_an_idle_bucket_leaves_no_reset() {
    let mut writer = ChunkWriter::default();
    for ms in 0..100 {
        let zero_count = if (25..40).contains(&ms) { 999.0 } else { 1_000.0 };
        let busy = 50.0 * ms as f64;
        let positive = proto::histogram::Buckets::contiguous(0, vec![busy]).unwrap();
        let count = zero_count + busy;
        let histogram = FloatHistogram { count, zero_count, positive, ..FloatHistogram::default() };
        writer.push(ms, &Value::Histogram(histogram.into()));
    }
    let chunks = downsample(&writer.finish(), RESOLUTION_MS).unwrap();
    let trimmed = trim(chunks, &times(&[(20, 19)]), RESOLUTION_MS).unwrap();
    let counter = Aggregates::of(trimmed[1].view()).unwrap().counter.unwrap();
    let first = samples_of(counter).unwrap().remove(0);
    assert!(matches!(&first, (40, Value::Histogram(it)) if it.zero_count == 1_000.0), "{first:?}");
}

#[test]
fn a_reset_just_after_a_cutoff_adds_no_increase() {
    let value = |ms: i64| Value::Float(if ms < 45 { 1e6 + ms as f64 } else { (ms - 44) as f64 });
    let [found, expected] = counters_after_cutoff(value).map(|it| it[it.len() - 2].1 - it[0].1);
    // It also has the step into the first window.
    assert_eq!(found, expected + 1.0);
}

#[test]
fn a_reset_just_after_a_deleted_range_counts_once() {
    for reset_ms in 40..60 {
        let value =
            |ms: i64| if ms < reset_ms { 1e6 + ms as f64 } else { 100.0 * (ms - reset_ms) as f64 };
        let mut writer = ChunkWriter::default();
        (0..100).for_each(|ms| writer.push(ms, &Value::Float(value(ms))));
        let chunks = downsample(&writer.finish(), RESOLUTION_MS).unwrap();
        let trimmed = trim(chunks, &times(&[(30, 9)]), RESOLUTION_MS).unwrap();
        let mut found = 0.0;
        let mut last = (0, value(0));
        for (time_ms, value) in aggregate(&trimmed, 4) {
            // A chunk ends with a raw value, under the time of its last window.
            if time_ms > last.0 {
                found += if value < last.1 { value } else { value - last.1 };
            }
            last = (time_ms, value);
        }
        let expected = (reset_ms - 1) as f64 + value(99);
        assert!((found - expected).abs() <= RESOLUTION_MS as f64, "{reset_ms}: {found}");
    }
}
