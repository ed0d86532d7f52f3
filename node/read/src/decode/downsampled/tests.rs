//! Downsamples raw samples by Thanos' rules, and compares what is read with the raw samples.

mod copies;
mod histograms;
mod shortcuts;

use proto::varint::put_uvarint;
use storage::Chunk;

use super::counters::increase;
use super::*;
use crate::decode::samples::read_replicas;

const FIVE_MINUTES_MS: i64 = 300_000;
const HOUR_MS: i64 = 3_600_000;

type Samples = Vec<(i64, f64)>;

/// Samples each 15 s. The counter starts again every 50 minutes.
fn raw(start_ms: i64, end_ms: i64) -> Samples {
    let times = (start_ms..end_ms).step_by(15_000);
    times.map(|time| (time, (time % 3_000_000) as f64 / 1000.0 + 7.0)).collect()
}

/// A chunk as Thanos makes it of raw samples.
pub(crate) fn downsampled(samples: &[(i64, f64)], resolution_ms: i64) -> Chunk {
    let mut aggregates = vec![Vec::new(); 5];
    aggregates[4].push(samples[0]);
    let mut counter = samples[0].1;
    let mut last = samples[0];
    let last_ms = samples.last().unwrap().0;
    for window in samples.chunk_by(|a, b| a.0 / resolution_ms == b.0 / resolution_ms) {
        let values: Vec<f64> = window.iter().map(|(_, value)| *value).collect();
        for (time, value) in window {
            counter += if *time == last.0 { 0.0 } else { increase(last.1, *value) };
            last = (*time, *value);
        }
        let end_ms = window[0].0 - window[0].0 % resolution_ms + resolution_ms - 1;
        let time = end_ms.min(last_ms);
        let least = values.iter().copied().fold(f64::MAX, f64::min);
        let greatest = values.iter().copied().fold(f64::MIN, f64::max);
        let all = [values.len() as f64, values.iter().sum(), least, greatest, counter];
        aggregates.iter_mut().zip(all).for_each(|(samples, value)| samples.push((time, value)));
    }
    let min_ms = aggregates[0][0].0;
    let max_ms = aggregates[0].last().unwrap().0;
    aggregates[4].push((max_ms, last.1));
    let mut data = Vec::new();
    for samples in aggregates {
        let part = storage::chunk::encode(samples).unwrap().unwrap();
        put_uvarint(&mut data, part.data.len() as u64);
        data.push(part.encoding);
        data.extend_from_slice(&part.data);
    }
    Chunk { min_ms, max_ms, encoding: ENCODING_AGGREGATES, data: data.into() }
}

/// One copy of a series: a resolution, and its chunks.
type Stored = (i64, Vec<Chunk>);

/// Downsamples, with a new chunk every two hours.
fn copy(samples: &[(i64, f64)], resolution_ms: i64) -> Stored {
    let parts = samples.chunk_by(|a, b| a.0 / (2 * HOUR_MS) == b.0 / (2 * HOUR_MS));
    let chunks = parts.map(|part| match resolution_ms {
        0 => storage::chunk::encode(part.iter().copied()).unwrap().unwrap(),
        _ => downsampled(part, resolution_ms),
    });
    (resolution_ms, chunks.collect())
}

fn read(copies: &[Stored], aggregate: Aggregate, resolution_max_ms: i64, start_ms: i64) -> Columns {
    let times = TimeRange { start_ms, end_ms: 100 * HOUR_MS };
    read_wanted(copies, SampleSpec { times, aggregate, resolution_max_ms })
}

fn replica_of(copies: &[Stored]) -> Replica<'_> {
    let mut replica = Replica::default();
    for (resolution_ms, chunks) in copies {
        let chunks = chunks.iter().map(Chunk::view);
        match resolution_ms {
            0 => replica.raw.extend(chunks),
            _ => replica
                .downsampled
                .push(Downsampled { resolution_ms: *resolution_ms, chunks: chunks.collect() }),
        }
    }
    replica
}

fn read_wanted(copies: &[Stored], wanted: SampleSpec) -> Columns {
    let mut columns = Columns::default();
    read_downsampled(
        &[replica_of(copies)],
        &wanted,
        ReadPurpose::Range,
        &QuerySlot::default(),
        &mut columns,
    )
    .unwrap();
    assert!(columns.timestamps.is_sorted_by(|a, b| a < b));
    columns
}

#[test]
fn each_aggregate_is_that_of_the_raw_samples() {
    let raw = raw(0, 6 * HOUR_MS);
    for resolution_ms in [FIVE_MINUTES_MS, HOUR_MS] {
        let copies = [copy(&raw, resolution_ms)];
        let sums = read(&copies, Aggregate::Sum, resolution_ms, 0);
        let means = read(&copies, Aggregate::Average, resolution_ms, 0);
        let least = read(&copies, Aggregate::Min, resolution_ms, 0);
        let greatest = read(&copies, Aggregate::Max, resolution_ms, 0);
        let windows: Vec<_> =
            raw.chunk_by(|a, b| a.0 / resolution_ms == b.0 / resolution_ms).collect();
        assert_eq!(sums.len(), windows.len());
        for (at, window) in windows.into_iter().enumerate() {
            let values: Vec<f64> = window.iter().map(|(_, value)| *value).collect();
            let sum: f64 = values.iter().sum();
            assert_eq!((sums.values[at], sums.count(at)), (sum, values.len() as f64));
            assert_eq!(means.values[at], sum / values.len() as f64);
            assert!(values.iter().all(|v| (least.values[at]..=greatest.values[at]).contains(v)));
            assert!(values.contains(&least.values[at]) && values.contains(&greatest.values[at]));
            assert_eq!(sums.resolution_ms(at), resolution_ms);
        }
    }
}

/// The sum of all increases.
fn increases(samples: &[(i64, f64)]) -> f64 {
    samples.windows(2).map(|two| increase(two[0].1, two[1].1)).sum()
}

#[test]
fn a_counter_loses_no_increase_between_chunks_and_resolutions() {
    let raw = raw(0, 20 * HOUR_MS);
    let borders = [4 * HOUR_MS, 12 * HOUR_MS].map(|border| raw.partition_point(|s| s.0 < border));
    let hours = copy(&raw[..borders[0]], HOUR_MS);
    let minutes = copy(&raw[borders[0]..borders[1]], FIVE_MINUTES_MS);
    let whole = copy(&raw, FIVE_MINUTES_MS);
    let recent = copy(&raw[borders[1]..], 0);
    for copies in [vec![whole], vec![hours, minutes, recent]] {
        let found = read(&copies, Aggregate::Counter, HOUR_MS, 0);
        let increase = increases(&samples_of(&found));
        assert!((increase - increases(&raw)).abs() < 1e-6, "{increase} {}", increases(&raw));
    }
}

fn samples_of(columns: &Columns) -> Samples {
    columns.timestamps.iter().copied().zip(columns.values.iter().copied()).collect()
}

#[test]
fn raw_samples_keep_their_values_from_their_first_reset_on() {
    let raw = raw(0, 8 * HOUR_MS);
    let from = |time_ms: i64| raw.partition_point(|sample| sample.0 < time_ms);
    let reset = from(5 * HOUR_MS);
    for first in [from(4 * HOUR_MS), reset] {
        let copies = [copy(&raw[..from(4 * HOUR_MS)], FIVE_MINUTES_MS), copy(&raw[first..], 0)];
        let found = samples_of(&read(&copies, Aggregate::Counter, FIVE_MINUTES_MS, 0));
        assert!(found.ends_with(&raw[reset..]), "raw samples from {first}");
    }
}

#[test]
fn a_change_between_two_copies_within_a_chunk_adds_no_increase() {
    let raw = raw(0, 8 * HOUR_MS);
    let from = |hour: i64| raw.partition_point(|sample| sample.0 < hour * HOUR_MS);
    for [gap, end, late] in [[5, 6, 1], [1, 6, 1], [3, 5, 0]] {
        let with_gap = [&raw[..from(gap)], &raw[from(end)..]].concat();
        for resolution_ms in [0, FIVE_MINUTES_MS] {
            let copies =
                [copy(&with_gap, FIVE_MINUTES_MS), copy(&raw[from(late)..], resolution_ms)];
            let found = read(&copies, Aggregate::Counter, FIVE_MINUTES_MS, 0);
            let increase = increases(&samples_of(&found));
            let expected = increases(&raw);
            assert!((increase - expected).abs() < 1e-6, "{gap} {end}: {increase} {expected}");
        }
    }
}

#[test]
fn copies_with_different_samples_do_not_add_to_a_counter() {
    let whole = Samples::from_iter((0..480).map(|minute| (minute * 60_000, minute as f64)));
    let some = |keeps: fn(i64) -> bool| {
        let kept = whole.iter().copied().filter(|(_, minute)| keeps(*minute as i64));
        copy(&Vec::from_iter(kept), FIVE_MINUTES_MS)
    };
    for (copies, error_max) in [
        ([some(|minute| minute % 10 != 4), some(|_| true)], 0.0),
        ([some(|minute| minute % 2 == 0), some(|minute| minute % 2 == 1)], 2.0),
    ] {
        let found = samples_of(&read(&copies, Aggregate::Counter, FIVE_MINUTES_MS, 0));
        assert!((increases(&found) - 479.0).abs() <= error_max, "{}", increases(&found));
    }
}

#[test]
fn a_counter_has_one_value_at_the_end_of_each_window_wherever_its_chunks_end() {
    let raw = raw(0, 6 * HOUR_MS);
    for resolution_ms in [FIVE_MINUTES_MS, HOUR_MS] {
        let chunks = [&raw[..480], &raw[480..723], &raw[730..]];
        let chunks = chunks.map(|part| downsampled(part, resolution_ms)).to_vec();
        let found = read(&[(resolution_ms, chunks)], Aggregate::Counter, resolution_ms, 0);
        let ends = (resolution_ms - 1..6 * HOUR_MS).step_by(resolution_ms as usize);
        assert_eq!(found.timestamps, Vec::from_iter([0].into_iter().chain(ends)));
    }
}

#[test]
fn the_first_value_after_a_gap_stays_unless_both_ends_of_its_window_have_one() {
    let raw = raw(0, 3 * HOUR_MS);
    for [gap, end] in [[120, 400], [120, 720], [250, 400]] {
        let chunks = [&raw[..gap], &raw[280..end]].map(|part| downsampled(part, HOUR_MS));
        let found = read(&[(HOUR_MS, chunks.to_vec())], Aggregate::Counter, HOUR_MS, 0);
        assert!(found.timestamps.contains(&raw[280].0), "{gap} {end}");
    }
}

#[test]
fn each_window_comes_from_the_best_resolution_that_is_there() {
    let raw = raw(0, 8 * HOUR_MS);
    let middle = raw.partition_point(|sample| sample.0 < 4 * HOUR_MS);
    let copies = [copy(&raw, FIVE_MINUTES_MS), copy(&raw[middle..], 0)];
    let with_raw = read(&copies, Aggregate::Average, 0, 0);
    let later = with_raw.timestamps.partition_point(|time| *time < 4 * HOUR_MS);
    assert_eq!(later, 48, "windows of 5 minutes fill the gap");
    assert_eq!(with_raw.timestamps[later..], raw[middle..].iter().map(|s| s.0).collect::<Vec<_>>());
    assert_eq!(read(&copies, Aggregate::Average, FIVE_MINUTES_MS, 0).len(), 96);
    // The first copy lacks samples, which the second one has.
    let gap = [&raw[..100], &raw[200..]].concat();
    let copies = [copy(&gap, FIVE_MINUTES_MS), copy(&raw, FIVE_MINUTES_MS)];
    let found = read(&copies, Aggregate::Sum, FIVE_MINUTES_MS, 0);
    assert_eq!(found.counts.iter().sum::<f64>(), raw.len() as f64);
}

#[test]
fn a_few_late_raw_samples_hide_no_aggregates() {
    let raw = raw(0, 4 * HOUR_MS);
    let minutes = copy(&raw, FIVE_MINUTES_MS);
    // More stale markers than the window has samples.
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    let markers: Samples = (0..30).map(|n| (HOUR_MS + n, stale)).collect();
    for late in [&raw[..3], &raw[105..130], &markers[..]] {
        let copies = [minutes.clone(), copy(late, 0)];
        for aggregate in [Aggregate::Sum, Aggregate::Counter] {
            let found = read(&copies, aggregate, 0, 0);
            let expected = read(&copies[..1], aggregate, 0, 0);
            assert_eq!((found.timestamps, found.values), (expected.timestamps, expected.values));
        }
    }
}

#[test]
fn of_copies_with_the_same_samples_the_best_resolution_wins_in_clipped_windows_too() {
    let raw = raw(0, 4 * HOUR_MS);
    let times = TimeRange { start_ms: raw[110].0, end_ms: raw[309].0 };
    // No raw chunk outside of the query is fetched.
    let fetched = &raw[110..310];
    let copies = [copy(&raw, FIVE_MINUTES_MS), copy(fetched, 0)];
    for aggregate in [Aggregate::Sum, Aggregate::Counter] {
        let mut found = read_wanted(&copies, SampleSpec { times, aggregate, resolution_max_ms: 0 });
        found.timestamps.retain(|time| *time >= times.start_ms);
        assert_eq!(found.timestamps, fetched.iter().map(|s| s.0).collect::<Vec<_>>());
    }
}

#[test]
fn a_value_before_the_start_that_still_stands_is_read() {
    let copies = [copy(&raw(0, 6 * HOUR_MS), HOUR_MS)];
    let found = read(&copies, Aggregate::Average, HOUR_MS, 3 * HOUR_MS + 60_000);
    assert_eq!(found.timestamps[0], 3 * HOUR_MS - 1);
}

#[test]
fn a_rate_is_interpolated_between_slow_scrapes_unless_they_skip_windows() {
    let slow = Samples::from_iter(raw(0, 6 * HOUR_MS).into_iter().step_by(60));
    let times = TimeRange { start_ms: 90 * 60_000, end_ms: 150 * 60_000 };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
    for (resolution_ms, shown_ms) in [(HOUR_MS, HOUR_MS), (FIVE_MINUTES_MS, 0)] {
        let copies = [copy(&slow, resolution_ms)];
        let mut found = Columns::default();
        read_for_rate(&[replica_of(&copies)], &wanted, &QuerySlot::default(), &mut found).unwrap();
        assert!(found.len() > 3, "{found:?}");
        assert!(found.resolutions_ms[1..].iter().all(|ms| *ms == shown_ms), "{found:?}");
    }
}

#[test]
fn damaged_chunks_are_an_error() {
    let (resolution_ms, chunks) = copy(&raw(0, HOUR_MS), FIVE_MINUTES_MS);
    let data = &chunks[0].data;
    for length in 0..data.len() {
        for aggregate in [Aggregate::Average, Aggregate::Counter] {
            let chunk = ChunkView { data: &data[..length], ..chunks[0].view() };
            let copy = Downsampled { resolution_ms, chunks: vec![chunk] };
            assert!(DecodedCopy::of_downsampled(&copy, aggregate, &QuerySlot::default()).is_err());
        }
    }
}

proptest::proptest! {
    /// As when an import fills an outage, or ends where the writes begin.
    #[test]
    fn a_copy_that_fills_a_gap_adds_its_whole_increase(
        resolution_ms in proptest::sample::select(vec![FIVE_MINUTES_MS, HOUR_MS]),
        (start, length) in (1_000..1_240_usize, 500..900_usize),
        overlap in proptest::sample::select(vec![0, 3, 100, 700]),
    ) {
        // It rises unevenly, and is reset before the gap and in it.
        let raw = Samples::from_iter((0..3_000_usize).map(|at| {
            let reset = [start + 250, 200, 0].into_iter().find(|reset| *reset <= at).unwrap();
            (at as i64 * 15_000, (at - reset).pow(2) as f64)
        }));
        let [before, filling, after] =
            [&raw[..start], &raw[start - overlap..start + length + overlap], &raw[start + length..]]
                .map(|part| downsampled(part, resolution_ms));
        let copies = [(resolution_ms, vec![before, after]), (resolution_ms, vec![filling])];
        let found = samples_of(&read(&copies, Aggregate::Counter, resolution_ms, 0));
        proptest::prop_assert_eq!(increases(&found), increases(&raw));
    }

    /// The counter rises by 1 a second, and the first server is down for a while.
    #[test]
    fn a_downsampled_pair_has_a_value_in_each_window_and_the_increase_of_its_raw_samples(
        resolution_ms in proptest::sample::select(vec![FIVE_MINUTES_MS, HOUR_MS]),
        quarters in (4..40_i64, 1..14_i64),
        offsets_ms in [0..15_000_i64, 0..15_000_i64],
    ) {
        let end_ms = 16 * HOUR_MS;
        let gap = quarters.0 * HOUR_MS / 4..(quarters.0 + quarters.1) * HOUR_MS / 4;
        let [mut first, second] = offsets_ms.map(|offset_ms| {
            Vec::from_iter((offset_ms..end_ms).step_by(15_000).map(|ms| (ms, ms as f64 / 1000.0)))
        });
        first.retain(|(time_ms, _)| !gap.contains(time_ms));
        let copies = [[copy(&first, resolution_ms)], [copy(&second, resolution_ms)]];
        let replicas = [replica_of(&copies[0]), replica_of(&copies[1])];
        let times = TimeRange { start_ms: 0, end_ms };
        let aggregate = Aggregate::Counter;
        let wanted = SampleSpec { times, aggregate, resolution_max_ms: resolution_ms };
        let mut found = Columns::default();
        let slot = QuerySlot::default();
        read_replicas(&replicas, &wanted, ReadPurpose::Instant, &slot, &mut found).unwrap();
        let mut windows = Vec::from_iter(found.timestamps.iter().map(|ms| ms / resolution_ms));
        windows.dedup();
        proptest::prop_assert!(windows.into_iter().eq(0..end_ms / resolution_ms));
        proptest::prop_assert!(found.values.is_sorted());
        let rise = found.values[found.len() - 1] - found.values[0];
        proptest::prop_assert!((rise - (end_ms / 1000) as f64).abs() < 60.0, "{rise}");
    }
}
