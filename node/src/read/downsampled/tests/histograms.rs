//! Counters of native histograms that several copies have.

use std::collections::BTreeSet;

use proptest::collection::{btree_set, vec};
use proptest::sample::select;
use proto::histogram::{CounterResetHint, FloatHistogram};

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
fn source(samples: &[(i64, f64)], resolution_ms: i64) -> Source {
    let mut source = Source { resolution_ms, replica: Some(0), ..Source::default() };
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

/// The increase that `rate` sees, and whether the query gets a warning.
fn increase_of(sources: &[Source]) -> (f64, bool) {
    let times = TimeRange { start_ms: 0, end_ms: 11 * HOUR_MS };
    let wanted = Wanted { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
    let window_ms = sources.iter().map(|source| source.resolution_ms).max().unwrap();
    let chosen = Windows { sources, wanted, reading: Reading::Range, window_ms }.choose();
    let mut found = Columns::default();
    let is_warned = counters::append(sources, chosen.shares, times, &mut found);
    let count = |at| found.histograms.get(at).unwrap().count;
    (count(found.len() - 1) - count(0), is_warned)
}

#[test]
fn a_reset_between_two_copies_counts_although_the_second_one_has_none() {
    let resets = BTreeSet::from([100]);
    let copies = [0..100, 105..240].map(|minutes| source(&counter_with(&resets, minutes), HOUR_MS));
    assert_eq!(increase_of(&copies), (99.0 + 139.0, false));
}

#[test]
fn a_fall_after_a_chunk_of_thanos_warns_because_it_may_be_no_reset() {
    for (has_first, next, warns) in
        [(false, 310.0, true), (false, 1_010.0, false), (true, 310.0, false)]
    {
        let mut source = Source { resolution_ms: HOUR_MS, ..Source::default() };
        let windows = [(HOUR_MS - 1, 700.0), (2 * HOUR_MS - 1, 1_000.0)];
        let mut counts = Columns::default();
        windows.iter().for_each(|(time_ms, _)| counts.push(*time_ms, 60.0));
        let values = Samples::from_iter(has_first.then_some((0, 1.0)).into_iter().chain(windows));
        source.add_downsampled_counter(&chunk_of(&values), &counts);
        source.add_counter(&chunk_of(&[(3 * HOUR_MS - 1, next)]));
        assert_eq!(increase_of(&[source]).1, warns, "{has_first}, {next}");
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
            let minutes = Vec::from_iter(edges.chunks_exact(2).flat_map(|run| run[0]..run[1]));
            all.extend(minutes.clone());
            source(&counter_with(&resets, minutes), *resolution_ms)
        }));
        let (found, is_warned) = increase_of(&sources);
        let error = found - increases(&counter_with(&resets, all));
        proptest::prop_assert!(is_warned || error.abs() <= 5.0, "off by {error}");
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
