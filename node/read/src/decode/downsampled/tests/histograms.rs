//! Counters of native histograms that several copies have.

use std::collections::BTreeSet;

use proptest::collection::{btree_set, vec};
use proptest::sample::select;
use proto::histogram::{CounterResetHint, FloatHistogram};
use storage::chunk::{ChunkWriter, Value};

use super::copies::counter_with;
use super::*;

fn chunk_of(counts: &[(i64, f64)]) -> Columns {
    let mut chunk = Columns::default();
    let mut counter_reset_hint = CounterResetHint::Unknown;
    for &(time_ms, count) in counts {
        let histogram = FloatHistogram { counter_reset_hint, count, ..Default::default() };
        chunk.push_histogram(time_ms, Arc::new(histogram));
        counter_reset_hint = CounterResetHint::NotReset;
    }
    chunk
}

/// Histograms with these counts, as compaction downsamples them: a reset or a gap begins a chunk.
fn source(samples: &[(i64, f64)], resolution_ms: i64) -> DecodedCopy {
    let mut source = DecodedCopy { resolution_ms, replica: Some(0), ..DecodedCopy::default() };
    let window_ms = resolution_ms.max(1);
    for run in samples.chunk_by(|a, b| a.1 <= b.1 && b.0 - a.0 <= FIVE_MINUTES_MS) {
        let mut values = Samples::new();
        for window in run.chunk_by(|a, b| a.0 / window_ms == b.0 / window_ms) {
            let (time_ms, count) = window[window.len() - 1];
            let end_ms = (time_ms - time_ms % window_ms + window_ms - 1).min(run[run.len() - 1].0);
            source.counts.push((end_ms, window.len() as f64));
            values.push((end_ms, count));
        }
        if run[0].0 < values[0].0 {
            values.insert(0, run[0]);
        }
        source.add_counter(&chunk_of(&values));
    }
    source
}

/// The last time, the counter, the sum and the number of samples.
type Window = (i64, [f64; 3]);

/// One chunk as Thanos makes it, of raw samples or of finer windows: it adds up each reset.
fn thanos_chunk(input: &[Window], resolution_ms: i64) -> Vec<Window> {
    let counters = Samples::from_iter(input.iter().map(|(time_ms, it)| (*time_ms, it[0])));
    let mut end = 0;
    let windows = input.chunk_by(|a, b| a.0 / resolution_ms == b.0 / resolution_ms).map(|window| {
        end += window.len();
        let last_ms = input[input.len() - 1].0;
        let end_ms = ((window[0].0 / resolution_ms + 1) * resolution_ms - 1).min(last_ms);
        let [sum, count] = [1, 2].map(|part| window.iter().map(|it| it.1[part]).sum());
        (end_ms, [counters[0].1 + increases(&counters[..end]), sum, count])
    });
    windows.collect()
}

/// Ten hours with a sample each minute, in chunks of Thanos: at 5 minutes and at 1 hour.
fn thanos_sources(resets: &BTreeSet<i64>, chunk_minutes: usize) -> [DecodedCopy; 2] {
    let raw = counter_with(resets, 0..600).into_iter();
    let raw = Vec::from_iter(raw.map(|(time_ms, count)| (time_ms, [count, count, 1.0])));
    let fine =
        Vec::from_iter(raw.chunks(chunk_minutes).map(|it| thanos_chunk(it, FIVE_MINUTES_MS)));
    let coarse = vec![thanos_chunk(&fine.concat(), HOUR_MS)];
    [source_of_windows(&fine, FIVE_MINUTES_MS), source_of_windows(&coarse, HOUR_MS)]
}

fn source_of_windows(chunks: &[Vec<Window>], resolution_ms: i64) -> DecodedCopy {
    let mut source = DecodedCopy { resolution_ms, replica: Some(0), ..DecodedCopy::default() };
    for chunk in chunks {
        let parts =
            [0, 1, 2].map(|part| Samples::from_iter(chunk.iter().map(|it| (it.0, it.1[part]))));
        let [counter, sums] = [0, 1].map(|part| chunk_of(&parts[part]));
        let mut counts = Columns::default();
        parts[2].iter().for_each(|(time_ms, count)| counts.push(*time_ms, *count));
        source.counts.extend(&parts[2]);
        source.add_counter(&counter);
        source.find_hidden_reset(&counter, &sums, &counts);
    }
    source
}

/// The increase that `rate` sees, and whether the query gets a warning.
fn increase_of(sources: &[DecodedCopy]) -> (f64, bool) {
    let (increase, notices) = increase_until(sources, 11 * HOUR_MS);
    (increase, !notices.is_empty())
}

fn increase_until(sources: &[DecodedCopy], end_ms: i64) -> (f64, Vec<Notice>) {
    let (found, notices) = read_until(sources, end_ms);
    let count = |at| found.histograms.get(at).unwrap().count;
    (count(found.len() - 1) - count(0), notices)
}

fn read_until(sources: &[DecodedCopy], end_ms: i64) -> (Columns, Vec<Notice>) {
    let times = TimeRange { start_ms: 0, end_ms };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
    let window_ms = sources.iter().map(|source| source.resolution_ms).max().unwrap();
    let chosen = WindowChoice { sources, wanted, reading: ReadPurpose::Range, window_ms }.choose();
    let mut found = Columns::default();
    let runs = rates::Runs::default();
    let notices =
        counters::append(sources, chosen.shares, times, ReadPurpose::Range, &runs, &mut found);
    (found, notices)
}

#[test]
fn a_reset_between_two_copies_counts_although_the_second_one_has_none() {
    let resets = BTreeSet::from([100]);
    let copies = [0..100, 105..240].map(|minutes| source(&counter_with(&resets, minutes), HOUR_MS));
    assert_eq!(increase_of(&copies), (99.0 + 139.0, false));
}

#[test]
fn a_histogram_gets_its_finer_buckets_back_after_a_reset() {
    let mut sources = [source(&counter_with(&BTreeSet::from([100]), 0..240), HOUR_MS)];
    for at in sources[0].chunk_starts[1]..sources[0].values.len() {
        Arc::make_mut(sources[0].values.histograms.get_mut(at).unwrap()).schema = 1;
    }
    let (found, _) = read_until(&sources, 11 * HOUR_MS);
    let all = Vec::from_iter((0..found.len()).filter_map(|at| found.histograms.get(at)));
    assert_eq!(all.last().unwrap().schema, 1);
    assert_eq!(increases(&Samples::from_iter(all.iter().map(|it| (0, it.count)))), 99.0 + 139.0);
}

#[test]
fn a_false_reset_of_thanos_warns_at_both_resolutions() {
    let sources = thanos_sources(&BTreeSet::from([200]), 300);
    for (source, first_minute) in sources.into_iter().zip([4.0, 59.0]) {
        let source = [source];
        // The chunk ends at 99, which is counted again.
        let too_high = 598.0 - first_minute + 99.0;
        assert_eq!(increase_until(&source, 11 * HOUR_MS), (too_high, vec![Notice::FalseReset]));
        assert_eq!(increase_until(&source, 2 * HOUR_MS), (119.0 - first_minute, vec![]));
    }
}

#[test]
fn a_false_reset_warns_wherever_it_is_in_a_chunk() {
    // The counters and the means of each chunk.
    for (chunks, warns) in [
        (&[&[(105.0, 103.0), (215.0, 108.0), (220.0, 113.0)][..]][..], true),
        (&[&[(905.0, 103.0)], &[(110.0, 108.0), (115.0, 113.0)]], true),
        (&[&[(105.0, 103.0), (215.0, 108.0)]], true),
        (&[&[(100.0, 98.0), (105.0, 103.0)], &[(215.0, 108.0)]], true),
        // The real reset came when the count was 2.
        (&[&[(102.0, 98.0), (107.0, 103.0)], &[(106.0, 106.0)]], true),
        (&[&[(105.0, 103.0)], &[(110.0, 108.0), (115.0, 113.0)]], false),
        (&[&[(102.0, 98.0), (107.0, 105.0)], &[(105.0, 105.0)]], true),
        // A deletion takes the first raw sample from our chunks, which end at each real reset.
        (&[&[(100.0, 98.0), (105.0, 103.0)], &[(1.0, 1.0), (6.0, 4.0)]], false),
        (&[&[(1.0, 1.0), (6.0, 4.0)]], false),
        (&[&[(0.0, 0.0), (0.0, 0.0)]], false),
        (&[&[(105.0, 103.0), (105.0, 105.0)], &[(5.0, 3.0)]], false),
    ] {
        let mut ends_ms = (1..).map(|window| window * FIVE_MINUTES_MS - 1);
        let chunks = Vec::from_iter(chunks.iter().map(|chunk| {
            let windows = chunk.iter().zip(&mut ends_ms);
            windows.map(|((counter, mean), end_ms)| (end_ms, [*counter, 5.0 * mean, 5.0])).collect()
        }));
        let source = source_of_windows(&chunks, FIVE_MINUTES_MS);
        assert_eq!(increase_of(&[source]).1, warns, "{chunks:?}");
    }
}

/// Reads a chunk of Thanos whose sum and counter lack so many of their first windows.
fn read_with_loss(
    windows: &[[f64; 3]],
    lost: [usize; 2],
    aggregate: Aggregate,
    minutes: [i64; 2],
) -> (Vec<f64>, Vec<Notice>) {
    let ends_ms = (1..).map(|window| window * FIVE_MINUTES_MS - 1);
    let part = |part: usize| ends_ms.clone().zip(windows.iter().map(move |it| it[part]));
    let count = storage::chunk::encode(part(2)).unwrap().unwrap();
    let written = [(1, lost[0]), (0, lost[1])].map(|(number, lost)| {
        let mut writer = ChunkWriter::default();
        for (time_ms, count) in part(number).skip(lost) {
            let histogram = FloatHistogram { count, ..Default::default() };
            writer.push(time_ms, &Value::Histogram(Arc::new(histogram)));
        }
        writer.finish()
    });
    let [sum, counter] = written.each_ref().map(|chunks| chunks.first().map(Chunk::view));
    let parts = Aggregates { count: Some(count.view()), sum, min: None, max: None, counter };
    let chunk = Chunk { encoding: ENCODING_AGGREGATES, data: parts.encode().into(), ..count };
    let copy = Downsampled { resolution_ms: FIVE_MINUTES_MS, chunks: vec![chunk.view()] };
    let replicas = [Replica { raw: Vec::new(), downsampled: vec![copy] }];
    let [start_ms, end_ms] = minutes.map(|minute| minute * 60_000);
    let times = TimeRange { start_ms, end_ms };
    let wanted = SampleSpec { times, aggregate, resolution_max_ms: FIVE_MINUTES_MS };
    let slot = QuerySlot::default();
    let mut found = Columns::default();
    read_downsampled(&replicas, &wanted, ReadPurpose::Range, &slot, &mut found).unwrap();
    let counts = (0..found.len()).map(|at| found.histograms.get(at).unwrap().count);
    (counts.collect(), slot.take_notices().iter().cloned().collect())
}

#[test]
fn a_chunk_that_has_lost_windows_gives_the_others_and_a_warning() {
    let windows = [[1.0, 8.0, 1.0], [1.0, 8.0, 2.0], [1.0, 8.0, 4.0]];
    for (lost, aggregate, expected) in [
        ([1, 1], Aggregate::Average, &[4.0, 2.0][..]),
        ([1, 1], Aggregate::Counter, &[1.0; 2]),
        ([1, 0], Aggregate::Counter, &[1.0; 3]),
        ([0, 1], Aggregate::Counter, &[1.0; 2]),
        ([3, 3], Aggregate::Average, &[]),
        ([3, 0], Aggregate::Counter, &[]),
    ] {
        let found = read_with_loss(&windows, lost, aggregate, [0, 15]);
        assert_eq!(found, (expected.to_vec(), vec![Notice::LostWindows]), "{lost:?}");
    }
}

#[test]
fn lost_windows_warn_only_near_their_time() {
    // The lost windows have more samples, so their counts would give wrong means for the others.
    let windows = [[[8.0, 80.0, 10.0]; 6], [[8.0, 8.0, 1.0]; 6]].concat();
    for aggregate in [Aggregate::Average, Aggregate::Sum, Aggregate::Max, Aggregate::Counter] {
        for (minutes, warns) in [([10, 12], true), ([30, 60], true), ([45, 60], false)] {
            let (_, notices) = read_with_loss(&windows, [6, 6], aggregate, minutes);
            let expected = Vec::from_iter(warns.then_some(Notice::LostWindows));
            assert_eq!(notices, expected, "{aggregate:?} {minutes:?}");
        }
    }
}

#[test]
fn a_false_reset_warns_after_lost_windows() {
    // The counter stays above the means, as after a reset in the lost windows.
    let windows = [[[8.0, 8.0, 1.0]; 6], [[16.0, 80.0, 10.0]; 6]].concat();
    for lost in [[6, 6], [6, 0], [0, 6]] {
        let (_, notices) = read_with_loss(&windows, lost, Aggregate::Counter, [45, 60]);
        assert_eq!(notices, [Notice::FalseReset], "{lost:?}");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(2_000))]

    #[test]
    fn copies_with_gaps_and_resets_give_the_increase_of_all_samples_or_a_warning(
        copies in vec((select(vec![FIVE_MINUTES_MS, HOUR_MS]), btree_set(0..90_i64, 2..7)), 2..4),
        resets in btree_set(0..630_i64, 0..12),
    ) {
        let mut all = BTreeSet::new();
        let sources = Vec::from_iter(copies.iter().map(|(resolution_ms, edges)| {
            let edges = Vec::from_iter(edges.iter().map(|edge| 7 * edge));
            let (runs, _) = edges.as_chunks();
            let minutes = Vec::from_iter(runs.iter().flat_map(|&[start, end]| start..end));
            all.extend(minutes.clone());
            source(&counter_with(&resets, minutes), *resolution_ms)
        }));
        let (found, is_warned) = increase_of(&sources);
        let error = found - increases(&counter_with(&resets, all));
        proptest::prop_assert!(is_warned || error.abs() <= 5.0, "off by {error}");
    }

    #[test]
    fn chunks_of_thanos_give_the_increase_to_one_window_or_a_warning(
        resets in btree_set(1..600_i64, 0..4),
        chunk_minutes in select(vec![100, 120, 150, 200, 300]),
    ) {
        let sources = thanos_sources(&resets, chunk_minutes);
        for (source, window) in sources.into_iter().zip([5, 60]) {
            let (found, is_warned) = increase_of(&[source]);
            let error = found - increases(&counter_with(&resets, window - 1..600));
            proptest::prop_assert!(is_warned || error.abs() <= window as f64, "off by {error}");
            proptest::prop_assert!(!is_warned || !resets.is_empty());
        }
    }

    #[test]
    fn the_resolutions_of_one_counter_give_its_increase_without_a_warning(
        first_blocks in btree_set(0..5_i64, 2),
        resets in btree_set(0..630_i64, 0..12),
    ) {
        let each = [0].into_iter().chain(first_blocks).zip([HOUR_MS, FIVE_MINUTES_MS, 0]);
        let mut sources = Vec::from_iter(each.map(|(block, resolution_ms)| {
            source(&counter_with(&resets, 120 * block..630), resolution_ms)
        }));
        let increase = increases(&counter_with(&resets, 0..630));
        proptest::prop_assert_eq!(increase_of(&sources), (increase, false));
        // The coarsest one is preferred, so reads change copies where it ends.
        sources[0] = source(&counter_with(&resets, 0..480), HOUR_MS);
        proptest::prop_assert_eq!(increase_of(&sources), (increase, false));
    }
}
