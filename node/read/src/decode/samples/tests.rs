//! Copies of samples, and their hints.

use super::*;
use proptest::prelude::*;
use proto::{FloatHistogram, STALE_NAN_BITS};
use std::collections::BTreeMap;
use storage::Chunk;
use storage::chunk::{ChunkWriter, ENCODING_HISTOGRAM, Value};

fn chunk(samples: &[(i64, f64)]) -> Chunk {
    storage::chunk::encode(samples.iter().copied()).unwrap().unwrap()
}

fn raw(chunks: &[Chunk]) -> Replica<'_> {
    Replica { raw: chunks.iter().map(Chunk::view).collect(), downsampled: Vec::new() }
}

fn wanted(start_ms: i64, end_ms: i64) -> SampleSpec {
    let times = TimeRange { start_ms, end_ms };
    SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 }
}

fn read(replicas: &[Vec<Chunk>], start_ms: i64, end_ms: i64) -> Vec<(i64, f64)> {
    let mut columns = Columns::default();
    let replicas: Vec<Replica<'_>> = replicas.iter().map(|chunks| raw(chunks)).collect();
    let wanted = wanted(start_ms, end_ms);
    read_replicas(&replicas, &wanted, ReadPurpose::Range, &QuerySlot::default(), &mut columns)
        .unwrap();
    columns.timestamps.into_iter().zip(columns.values).collect()
}

#[test]
fn copies_with_other_borders_count_once() {
    let a = [chunk(&[(1, 1.0), (2, 2.0)]), chunk(&[(3, 3.0), (4, 4.0)])];
    let b = [chunk(&[(1, 1.0)]), chunk(&[(2, 2.0), (3, 3.0), (4, 4.0), (5, 5.0)])];
    let mut all: Vec<Chunk> = a.into_iter().chain(b).collect();
    all.sort_by_key(|c| c.min_ms);
    let expected: Vec<_> = (2..=5).map(|t| (t, t as f64)).collect();
    assert_eq!(read(&[all], 2, 5), expected);
}

#[test]
fn of_conflicting_copies_the_greater_wins_whatever_the_order() {
    let stale = f64::from_bits(STALE_NAN_BITS);
    let a = chunk(&[(1, 7.0), (2, stale)]);
    let b = chunk(&[(1, 3.0), (2, 1.0)]);
    assert_eq!(read(&[vec![a.clone(), b.clone()]], 0, 9), [(1, 7.0), (2, 1.0)]);
    assert_eq!(read(&[vec![b, a]], 0, 9), [(1, 7.0), (2, 1.0)]);
}

/// A chunk with one histogram without buckets, at 1 to 4 ms and with 1 to 7 observations.
fn histogram(time_ms: u8, count: u8) -> Chunk {
    // The bits: zero threshold, schema and spans, all 0; `10` and 3 bits each for time and
    // count; the zero bucket, 0; the sum.
    let numbers = [0b10, time_ms, 0b10, count].map(u128::from);
    let bits = numbers[0] << 8 | numbers[1] << 5 | numbers[2] << 3 | numbers[3];
    let bytes = (bits << 65 | u128::from(1f64.to_bits())) << 42;
    let data = [&[0, 1, 0], &bytes.to_be_bytes()[..]].concat().into();
    let at_ms = i64::from(time_ms);
    Chunk { min_ms: at_ms, max_ms: at_ms, encoding: ENCODING_HISTOGRAM, data }
}

#[test]
fn a_histogram_wins_over_a_float_and_over_fewer_observations() {
    let stale = f64::from_bits(STALE_NAN_BITS);
    let copies = [histogram(1, 3), chunk(&[(1, 9.0), (2, stale), (3, 5.0)]), histogram(2, 4)];
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut chunks: Vec<ChunkView<'_>> = order.iter().map(|at| copies[*at].view()).collect();
        let more = histogram(1, 5);
        chunks.insert(1, more.view());
        let mut columns = Columns::default();
        let times = TimeRange { start_ms: 0, end_ms: 9 };
        read_copies(chunks.into_iter(), times, &QuerySlot::default(), &mut columns).unwrap();
        let counts = (0..3).map(|at| columns.histograms.get(at).map(|found| found.count));
        assert_eq!(counts.collect::<Vec<_>>(), [Some(5.0), Some(4.0), None]);
        assert_eq!((columns.timestamps, columns.values), (vec![1, 2, 3], vec![0.0, 0.0, 5.0]));
    }
}

/// The hints of counters with these times and counts, each list in a chunk.
fn hints(chunks: &[&[(i64, f64)]], start_ms: i64) -> Vec<bool> {
    let chunks = chunks.iter().flat_map(|samples| {
        let mut writer = ChunkWriter::default();
        for (time_ms, count) in samples.iter().copied() {
            let histogram = FloatHistogram { count, zero_count: count, ..Default::default() };
            writer.push(time_ms, &Value::Histogram(Arc::new(histogram)));
        }
        writer.finish()
    });
    let chunks: Vec<Chunk> = chunks.collect();
    let mut columns = Columns::default();
    read_replicas(
        &[raw(&chunks)],
        &wanted(start_ms, 99),
        ReadPurpose::Range,
        &QuerySlot::default(),
        &mut columns,
    )
    .unwrap();
    let all = (0..columns.len()).map(|at| columns.histograms.get(at).unwrap());
    all.map(|histogram| histogram.counter_reset_hint == Hint::NotReset).collect()
}

#[test]
fn a_histogram_is_no_reset_only_after_its_predecessor_in_a_chunk() {
    let rising: &[(i64, f64)] = &[(1, 1.0), (3, 2.0), (5, 3.0)];
    assert_eq!(hints(&[rising], 0), [false, true, true]);
    assert_eq!(hints(&[rising, rising], 2), [true, true]);
    assert_eq!(hints(&[rising, &[(2, 9.0)]], 0), [false, false, false, true]);
    assert_eq!(hints(&[rising, &[(3, 9.0)]], 0), [false, false, false]);
    assert_eq!(hints(&[&[(0, 9.0), (2, 9.0)], rising], 2), [true, false, true]);
}

#[test]
fn a_counter_keeps_its_resets_but_does_not_fall_by_rounding() {
    let stale = f64::from_bits(STALE_NAN_BITS);
    for (mut values, wanted) in [
        ([100.0, 99.999_999_999_998_6, 100.0], [100.0; 3]),
        ([995.196_608_21, stale, 995.196_608_209_864], [995.196_608_21, stale, 995.196_608_21]),
        ([1e10, 1e10 - 1.0, 0.0], [1e10, 1e10 - 1.0, 0.0]),
        ([f64::INFINITY, -1.0, -2.0], [f64::INFINITY, -1.0, -2.0]),
    ] {
        level(&mut values);
        assert_eq!(values.map(f64::to_bits), wanted.map(f64::to_bits));
    }
}

#[test]
fn a_long_counter_is_leveled_at_any_position() {
    for at in 2..200 {
        let mut values = [100.0; 200];
        values[at - 1] = f64::from_bits(STALE_NAN_BITS);
        assert!(!level(&mut values), "{at}");
        values[at..].fill(99.999_999_999_998_6);
        assert!(level(&mut values), "{at}");
        assert!(values[at..].iter().all(|value| *value == 100.0), "{at}");
    }
}

#[test]
fn an_ha_pair_shows_no_counter_reset_that_never_was() {
    // The second server's clock is 7 s ahead, so that its samples seem to be older values.
    let scraped: Vec<_> = (0..40).map(|n| (n * 15_000, (n * 15) as f64)).collect();
    let late: Vec<_> = scraped.iter().map(|(time, value)| (time + 7_000, *value)).collect();
    let a = chunk(&scraped);
    let b = chunk(&late);
    for replicas in [[vec![a.clone()], vec![b.clone()]], [vec![b], vec![a]]] {
        for start_ms in [0, 1_000, 8_000, 100_000] {
            let found = read(&replicas, start_ms, 600_000);
            assert!(found.len() > 30 && found.is_sorted_by(|a, b| a.1 < b.1), "{found:?}");
        }
    }
}

#[test]
fn copies_of_one_server_are_merged_beside_another_one() {
    let left = chunk(&[(1, 1.0), (3, 3.0)]);
    let right = chunk(&[(2, 2.0), (3, 3.0)]);
    let other = chunk(&[(2, 9.0)]);
    let found = read(&[vec![left, right], vec![other]], 0, 9);
    assert_eq!(found, [(1, 1.0), (2, 2.0), (3, 3.0)]);
}

#[test]
fn earlier_samples_in_the_columns_stay() {
    let mut columns = Columns::default();
    columns.push(9, 9.0);
    let one = chunk(&[(1, 1.0)]);
    let copies = [one.clone(), one];
    let replicas = [raw(&copies)];
    read_replicas(
        &replicas,
        &wanted(0, 9),
        ReadPurpose::Range,
        &QuerySlot::default(),
        &mut columns,
    )
    .unwrap();
    assert_eq!(columns.timestamps, [9, 1]);
}

#[test]
fn a_chunk_with_wrong_times_does_no_harm() {
    let mut late = chunk(&[(50, 1.0)]);
    (late.min_ms, late.max_ms) = (1, 1);
    assert_eq!(read(&[vec![late, chunk(&[(2, 2.0)])]], 0, 99), [(2, 2.0), (50, 1.0)]);
}

proptest! {
    #[test]
    fn any_copies_give_the_model(
        copies in prop::collection::vec(
            prop::collection::btree_map(0i64..60, 0u8..4, 1..40), 1..4),
        start in 0i64..60,
        length in 0i64..60,
    ) {
        let mut model: BTreeMap<i64, f64> = BTreeMap::new();
        let mut chunks = Vec::new();
        for copy in &copies {
            let samples: Vec<_> = copy.iter().map(|(t, v)| (*t, f64::from(*v))).collect();
            for (t, v) in &samples {
                let kept = model.entry(*t).or_insert(*v);
                *kept = greater_value(*kept, *v);
            }
            chunks.extend(samples.chunks(7).map(chunk));
        }
        chunks.sort_by_key(|c| c.min_ms);
        let expected: Vec<_> =
            model.into_iter().filter(|(t, _)| (start..=start + length).contains(t)).collect();
        prop_assert_eq!(read(&[chunks], start, start + length), expected);
    }
}
