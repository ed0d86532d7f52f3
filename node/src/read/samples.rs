//! Decodes chunks into columns and counts copies of a sample once.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use journal::planted;
use proto::histogram::CounterResetHint as Hint;
use proto::{STALE_NAN_BITS, cmp_values, greater_value, leveled};
use query::{Aggregate, Columns};
use storage::ChunkView;
use storage::chunk::{
    ChunkError, ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, HistogramIter, decode_chunk_into,
};

use super::downsampled::{Downsampled, Reading, read_downsampled};
use super::ha_pairs::follow_one;
use super::sources::TimeRange;
use super::{QuerySlot, ReadError};

/// Appends the samples of one series within a time range, in strictly ascending order of time. The
/// chunks are sorted by their first timestamp and may overlap. If copies of a sample differ,
/// [`cmp_copies`] decides. As in Prometheus, a histogram that follows its predecessor in a chunk
/// says that it is no reset.
///
/// # Errors
/// A chunk is damaged, the query was canceled, or it may not hold so many samples.
pub fn read_copies<'c>(
    chunks: impl Iterator<Item = ChunkView<'c>>,
    times: TimeRange,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let TimeRange { start_ms, end_ms } = times;
    let base = columns.len();
    for chunk in chunks.filter(|chunk| chunk.overlaps(start_ms, end_ms)) {
        slot.check()?;
        let before = columns.len();
        decode(chunk, times, columns)?;
        if !columns.histograms.is_empty() {
            // Another chunk's sample may lie between the first one and its predecessor.
            let follows = before == base && chunk.min_ms < start_ms;
            let first = before + usize::from(!follows);
            change_hints(columns, first..columns.len(), Hint::Unknown, Hint::NotReset);
        }
        slot.hold_decoded(columns.samples())?;
    }
    if is_ascending(&columns.timestamps[base..]) {
        return Ok(());
    }
    if columns.histograms.is_empty() {
        let mut choose: fn(f64, f64) -> f64 = greater_value;
        if planted!("first-value-wins") {
            choose = |first, _| first;
        }
        merge_tail(columns, base, choose);
    } else {
        merge_mixed_tail(columns, base);
    }
    Ok(())
}

/// [`read_copies`] for a query. A counter does not fall by rounding; see [`leveled`].
pub(super) fn read_wanted<'c>(
    chunks: impl Iterator<Item = ChunkView<'c>>,
    wanted: &Wanted,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let base = columns.len();
    read_copies(chunks, wanted.times, slot, columns)?;
    if wanted.aggregate == Aggregate::Counter {
        level(&mut columns.values[base..]);
    }
    Ok(())
}

fn level(counter: &mut [f64]) {
    // Without an early end the loop is vectorised.
    if counter.array_windows().fold(true, |all, [a, b]| all & (a <= b)) {
        return;
    }
    let mut before = 0.0;
    for value in counter.iter_mut().filter(|value| !value.is_nan()) {
        *value = leveled(before, *value);
        before = *value;
    }
}

fn is_ascending(times: &[i64]) -> bool {
    // Vectors can do this on each processor. Times that are not negative cannot overflow.
    let gaps = times.array_windows().map(|[a, b]| a | b | b.wrapping_sub(*a).wrapping_sub(1));
    gaps.fold(0, |all, gap| all | gap) >= 0 || times.is_sorted_by(|a, b| a < b)
}

fn change_hints(columns: &mut Columns, range: Range<usize>, from: Hint, to: Hint) {
    for at in range {
        if let Some(histogram) = columns.histograms.get_mut(at)
            && histogram.counter_reset_hint == from
        {
            Arc::make_mut(histogram).counter_reset_hint = to;
        }
    }
}

/// For the histograms from `start` on, which get other neighbours than those in their chunks.
pub(super) fn forget_hints(columns: &mut Columns, start: usize) {
    if !columns.histograms.is_empty() {
        change_hints(columns, start..columns.len(), Hint::NotReset, Hint::Unknown);
    }
}

/// Appends the samples of a chunk within a time range.
pub(super) fn decode(
    chunk: ChunkView<'_>,
    times: TimeRange,
    columns: &mut Columns,
) -> Result<(), ChunkError> {
    let TimeRange { start_ms, end_ms } = times;
    if ![ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM].contains(&chunk.encoding) {
        let Columns { timestamps, values, .. } = columns;
        return decode_chunk_into(chunk, start_ms, end_ms, timestamps, values);
    }
    for sample in HistogramIter::new(chunk.encoding, chunk.data)? {
        match sample? {
            (time, _) if time < start_ms || time > end_ms => {}
            (time, Some(histogram)) => columns.push_histogram(time, histogram),
            (time, None) => columns.push(time, f64::from_bits(STALE_NAN_BITS)),
        }
    }
    Ok(())
}

/// What is read of a series.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// The time range.
    pub times: TimeRange,
    /// What stands for the samples of a window where data is downsampled.
    pub aggregate: Aggregate,
    /// The best resolution; see [`resolution_rank`].
    ///
    /// [`resolution_rank`]: storage::resolution_rank
    pub resolution_max_ms: i64,
}

/// All copies of what one server scraped.
#[derive(Default)]
pub struct Replica<'c> {
    /// Raw chunks, sorted by their first timestamp. They may overlap.
    pub raw: Vec<ChunkView<'c>>,
    /// Copies that are downsampled.
    pub downsampled: Vec<Downsampled<'c>>,
}

/// Appends the samples of one series that several servers scraped; see [`follow_one`].
///
/// # Errors
/// A chunk is damaged, or the query was canceled.
pub fn read_replicas(
    replicas: &[Replica<'_>],
    wanted: &Wanted,
    reading: Reading,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    // A window has a value also where its server was down for most of it, so it shows no gap.
    let is_downsampled = replicas.iter().any(|replica| !replica.downsampled.is_empty());
    if is_downsampled && wanted.aggregate != Aggregate::Counter {
        return read_downsampled(replicas, wanted, reading, slot, columns);
    }
    follow_replicas(replicas, wanted, slot, columns)
}

/// Appends only the raw samples.
pub(super) fn read_raw(
    replicas: &[Replica<'_>],
    wanted: &Wanted,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let with_raw = replicas.iter().filter(|replica| !replica.raw.is_empty());
    let raw = with_raw.map(|replica| Replica { raw: replica.raw.clone(), downsampled: Vec::new() });
    follow_replicas(&Vec::from_iter(raw), wanted, slot, columns)
}

fn follow_replicas(
    replicas: &[Replica<'_>],
    wanted: &Wanted,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let [first, others @ .., last] = replicas else {
        return replicas.iter().try_for_each(|only| read_replica(only, wanted, slot, columns));
    };
    let mut followed = read_one(first, wanted, slot)?;
    for other in others {
        // `replicaLabels[]` can make one series of thousands of replicas.
        slot.check()?;
        let mut both = Columns::default();
        follow_one(&followed, &read_one(other, wanted, slot)?, wanted, &mut both);
        followed = both;
    }
    follow_one(&followed, &read_one(last, wanted, slot)?, wanted, columns);
    Ok(())
}

fn read_one(
    replica: &Replica<'_>,
    wanted: &Wanted,
    slot: &QuerySlot,
) -> Result<Columns, ReadError> {
    let mut samples = Columns::default();
    read_replica(replica, wanted, slot, &mut samples)?;
    forget_hints(&mut samples, 0);
    Ok(samples)
}

fn read_replica(
    replica: &Replica<'_>,
    wanted: &Wanted,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    if planted!("add-copies-of-deltas") {
        // Deltas are read as sums.
        if wanted.aggregate == Aggregate::Sum && columns.histograms.is_empty() {
            let base = columns.len();
            replica.raw.iter().try_for_each(|chunk| decode(*chunk, wanted.times, columns))?;
            merge_tail(columns, base, |a, b| match (a + b).is_nan() {
                true => greater_value(a, b),
                false => a + b,
            });
            return Ok(());
        }
    }
    if replica.downsampled.is_empty() {
        return read_wanted(replica.raw.iter().copied(), wanted, slot, columns);
    }
    read_downsampled(std::slice::from_ref(replica), wanted, Reading::Range, slot, columns)
}

/// Sorts everything from `base` on by time. `choose` makes one value of those with equal
/// timestamps, in order of appearance.
fn merge_tail(columns: &mut Columns, base: usize, choose: fn(f64, f64) -> f64) {
    let times = columns.timestamps.drain(base..);
    let mut samples: Vec<(i64, f64)> = times.zip(columns.values.drain(base..)).collect();
    // This stable sort is fast on runs that are sorted already.
    samples.sort_by_key(|(time, _)| *time);
    let mut first = base;
    if planted!("count-first-sample-twice") {
        first += 1;
    }
    for (time, value) in samples {
        match columns.timestamps.last() {
            Some(last) if *last == time && columns.len() > first => {
                let kept = columns.values.last_mut().expect("both columns have equal lengths");
                *kept = choose(*kept, value);
            }
            _ => columns.push(time, value),
        }
    }
}

/// [`merge_tail`] for a series that has histograms.
fn merge_mixed_tail(columns: &mut Columns, base: usize) {
    let all = columns.split_off(base);
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.sort_by_key(|at| all.timestamps[*at]);
    let mut last: Option<usize> = None;
    for copies in order.chunk_by(|a, b| all.timestamps[*a] == all.timestamps[*b]) {
        // Of equal copies the first: only it knows about a predecessor before the time range.
        let best = copies.iter().rev().copied().max_by(|a, b| cmp_copies(&all, *a, *b));
        let best = best.expect("a group has a member");
        columns.append(&all, best..best + 1);
        let follows = last.is_none_or(|last| {
            best.checked_sub(1).is_some_and(|before| {
                all.timestamps[before] == all.timestamps[last]
                    && cmp_copies(&all, before, last).is_eq()
            })
        });
        if !follows {
            forget_hints(columns, columns.len() - 1);
        }
        last = Some(best);
    }
}

/// Which of two copies of a sample wins: the greater one. A histogram is greater than a float.
fn cmp_copies(columns: &Columns, a: usize, b: usize) -> Ordering {
    match (columns.histograms.get(a), columns.histograms.get(b)) {
        (Some(a), Some(b)) => a.cmp_copies(b),
        (None, None) => cmp_values(columns.values[a], columns.values[b]),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::{FloatHistogram, STALE_NAN_BITS};
    use std::collections::BTreeMap;
    use storage::Chunk;
    use storage::chunk::{ChunkWriter, Value};

    fn chunk(samples: &[(i64, f64)]) -> Chunk {
        storage::chunk::encode(samples.iter().copied()).unwrap().unwrap()
    }

    fn raw(chunks: &[Chunk]) -> Replica<'_> {
        Replica { raw: chunks.iter().map(Chunk::view).collect(), downsampled: Vec::new() }
    }

    fn wanted(start_ms: i64, end_ms: i64) -> Wanted {
        let times = TimeRange { start_ms, end_ms };
        Wanted { times, aggregate: Aggregate::Average, resolution_max_ms: 0 }
    }

    fn read(replicas: &[Vec<Chunk>], start_ms: i64, end_ms: i64) -> Vec<(i64, f64)> {
        let mut columns = Columns::default();
        let replicas: Vec<Replica<'_>> = replicas.iter().map(|chunks| raw(chunks)).collect();
        let wanted = wanted(start_ms, end_ms);
        read_replicas(&replicas, &wanted, Reading::Range, &QuerySlot::default(), &mut columns)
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
            let mut chunks: Vec<ChunkView<'_>> =
                order.iter().map(|at| copies[*at].view()).collect();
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
            Reading::Range,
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
            Reading::Range,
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
}
