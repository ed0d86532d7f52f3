//! Windows that several copies have, and the times at which an instant sees a series.

use std::collections::BTreeSet;

use proptest::collection::{btree_set, vec};
use proptest::sample::select;

use super::*;
use crate::decode::samples::read_replicas;

const MINUTE_MS: i64 = 60_000;

/// A sample of 1 every 30 s within these minutes.
fn ones(minutes: std::ops::Range<i64>) -> Samples {
    let times = (minutes.start * MINUTE_MS..minutes.end * MINUTE_MS).step_by(30_000);
    times.map(|time_ms| (time_ms, 1.0)).collect()
}

/// A copy of one hour's resolution with a chunk for each run of samples.
fn hourly(runs: &[&[(i64, f64)]]) -> Stored {
    (HOUR_MS, runs.iter().map(|run| downsampled(run, HOUR_MS)).collect())
}

/// The values of the servers' copies, and whether the query gets a warning.
fn read_servers(
    servers: &[&[Stored]],
    wanted: SampleSpec,
    reading: ReadPurpose,
) -> (Columns, bool) {
    let replicas: Vec<Replica<'_>> = servers.iter().map(|copies| replica_of(copies)).collect();
    let slot = QuerySlot::default();
    let mut columns = Columns::default();
    read_replicas(&replicas, &wanted, reading, &slot, &mut columns).unwrap();
    assert!(columns.timestamps.is_sorted_by(|a, b| a < b));
    (columns, slot.take_notices().iter().any(|it| *it == Notice::Conflict))
}

/// Minimum, maximum and count from a time on, and whether the count gets a warning.
fn figures(servers: &[&[Stored]], start_ms: i64, resolution_max_ms: i64) -> ([f64; 3], bool) {
    let times = TimeRange { start_ms, end_ms: 3 * HOUR_MS };
    let [least, greatest, means] =
        [Aggregate::Min, Aggregate::Max, Aggregate::Average].map(|aggregate| {
            read_servers(
                servers,
                SampleSpec { times, aggregate, resolution_max_ms },
                ReadPurpose::Range,
            )
        });
    assert!(!least.1 && !greatest.1, "extremes are exact");
    let least = least.0.values.iter().copied().fold(f64::MAX, f64::min);
    let greatest = greatest.0.values.iter().copied().fold(f64::MIN, f64::max);
    ([least, greatest, (0..means.0.len()).map(|at| means.0.count(at)).sum()], means.1)
}

#[test]
fn a_pair_has_the_extremes_of_both_servers_and_the_count_of_the_fuller_one() {
    let mut down = [ones(0..70), ones(115..180)].concat();
    down[130].1 = -5.0;
    let mut up = ones(0..180);
    up[180].1 = 1_000.0;
    let down = [hourly(&[&down])];
    let up = [hourly(&[&up])];
    for servers in [[&down[..], &up], [&up, &down]] {
        assert_eq!(figures(&servers, 0, HOUR_MS), ([-5.0, 1_000.0, 360.0], false));
    }
}

#[test]
fn samples_that_fill_an_outage_are_added() {
    let mut before = ones(0..70);
    before[139].1 = 900.0;
    let after = ones(110..180);
    let filled = ones(70..110);
    for filled in [hourly(&[&filled]), copy(&filled, FIVE_MINUTES_MS), copy(&filled, 0)] {
        let copies = [hourly(&[&before, &after]), filled.clone()];
        assert_eq!(figures(&[&copies], 0, HOUR_MS), ([1.0, 900.0, 360.0], false));
        // Thanos does not record where the outage was.
        let copies = [hourly(&[&[&before[..], &after].concat()]), filled];
        assert_eq!(figures(&[&copies], 0, HOUR_MS), ([1.0, 900.0, 320.0], true));
    }
}

#[test]
fn a_late_sample_hides_no_window_that_the_query_clips() {
    let late = [(50 * MINUTE_MS + 7, 9.0)];
    for late in [copy(&late, 0), hourly(&[&late])] {
        let copies = [hourly(&[&ones(0..60)]), late];
        for start_ms in [0, 1, 20 * MINUTE_MS] {
            assert_eq!(figures(&[&copies], start_ms, 0), ([1.0, 9.0, 120.0], true), "{start_ms}");
        }
    }
}

#[test]
fn equal_copies_give_no_warning() {
    let samples = raw(0, 3 * HOUR_MS);
    let copies = [0, FIVE_MINUTES_MS, HOUR_MS].map(|resolution_ms| copy(&samples, resolution_ms));
    for resolution_max_ms in [0, FIVE_MINUTES_MS, HOUR_MS] {
        let (found, is_warned) = figures(&[&copies], 0, resolution_max_ms);
        assert_eq!((found[2], is_warned), (720.0, false));
    }
}

#[test]
fn a_range_that_is_deleted_from_both_copies_gives_no_warning() {
    let scrapes = |minutes: std::ops::Range<i64>| {
        Samples::from_iter(minutes.map(|at| (at * MINUTE_MS + 7_000, at as f64)))
    };
    let mut before = scrapes(0..120);
    let mut after = scrapes(180..300);
    let raw = copy(&[&before[..], &after].concat(), 0);
    // Trimmed chunks end and begin with their windows.
    before[119].0 = 2 * HOUR_MS - 1;
    after[0].0 = 3 * HOUR_MS;
    let times = TimeRange { start_ms: 0, end_ms: 5 * HOUR_MS };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: 0 };
    let copies = [hourly(&[&before, &after]), raw];
    let (found, is_warned) = read_servers(&[&copies], wanted, ReadPurpose::Rate);
    assert_eq!((increases(&samples_of(&found)), is_warned), (299.0, false));
}

/// Whether the engine sees a value at this time.
fn is_seen(copies: &[Stored], end_ms: i64) -> bool {
    let times = TimeRange { start_ms: end_ms - FIVE_MINUTES_MS + 1, end_ms };
    let wanted = SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: HOUR_MS };
    let (found, _) = read_servers(&[copies], wanted, ReadPurpose::Instant);
    found.len().checked_sub(1).is_some_and(|last| {
        let time_ms = found.timestamps[last];
        let window_ms = found.resolution_ms(last);
        let stands = window_ms > 0 && end_ms < (time_ms / window_ms + 2) * window_ms - 1;
        !found.values[last].is_nan() && (time_ms >= times.start_ms || stands)
    })
}

#[test]
fn an_instant_sees_a_series_from_its_first_sample_to_its_last() {
    for spans in [&[20..30, 100..110][..], &[55..65, 70..230], &[0..120, 120..200]] {
        let runs: Vec<Samples> = spans.iter().cloned().map(ones).collect();
        for resolution_ms in [FIVE_MINUTES_MS, HOUR_MS] {
            let chunks = runs.iter().map(|run| downsampled(run, resolution_ms));
            let copies = [(resolution_ms, chunks.collect())];
            for minute in 0..360 {
                let is_alive = spans.iter().any(|span| span.contains(&minute));
                let found = is_seen(&copies, minute * MINUTE_MS);
                assert_eq!(found, is_alive, "{spans:?} at {resolution_ms} ms, minute {minute}");
            }
        }
    }
}

#[test]
fn a_gap_warns_only_where_no_copy_is_complete() {
    let counter = |minutes: std::ops::Range<i64>| {
        Samples::from_iter(minutes.map(|minute| (minute * MINUTE_MS, (minute % 150) as f64)))
    };
    let with_gap = hourly(&[&counter(0..130), &counter(155..290)]);
    let times = TimeRange { start_ms: 0, end_ms: 5 * HOUR_MS };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
    for (minutes, warns) in [(135..145, true), (0..290, false), (0..100, false)] {
        let copies = [with_gap.clone(), hourly(&[&counter(minutes.clone())])];
        assert_eq!(read_servers(&[&copies], wanted, ReadPurpose::Range).1, warns, "{minutes:?}");
    }
}

/// A counter that rises by 1 a minute.
pub(super) fn counter_with(
    resets: &BTreeSet<i64>,
    minutes: impl IntoIterator<Item = i64>,
) -> Samples {
    let since = |minute| minute - resets.range(..=minute).last().unwrap_or(&-1_000);
    minutes.into_iter().map(|minute| (minute * MINUTE_MS, since(minute) as f64)).collect()
}

#[test]
fn a_gap_in_raw_samples_warns_only_if_a_downsampled_copy_fills_it() {
    let resets = BTreeSet::from([145]);
    let with_gap = counter_with(&resets, (0..130).chain(150..300));
    let other_gap = counter_with(&resets, (0..150).chain(175..300));
    let sparse = counter_with(&resets, (0..300).step_by(10));
    let times = TimeRange { start_ms: 0, end_ms: 5 * HOUR_MS };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: 0 };
    for (raw, other) in [(&with_gap, &other_gap), (&with_gap, &with_gap), (&sparse, &sparse)] {
        let copies = [copy(raw, 0), copy(other, HOUR_MS)];
        assert_eq!(read_servers(&[&copies], wanted, ReadPurpose::Range).1, raw != other);
    }
}

#[test]
fn a_reset_in_an_overlap_warns_although_the_counter_has_risen_since() {
    let times = TimeRange { start_ms: 0, end_ms: 11 * HOUR_MS };
    let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
    for resets in [BTreeSet::from([425, 438]), BTreeSet::new()] {
        let copies =
            [378..448, 434..470].map(|minutes| copy(&counter_with(&resets, minutes), HOUR_MS));
        assert_eq!(read_servers(&[&copies], wanted, ReadPurpose::Range).1, !resets.is_empty());
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(2_000))]

    /// Each copy begins and ends in turn at its edges.
    #[test]
    fn copies_with_gaps_and_resets_give_the_increase_of_all_samples_or_a_warning(
        copies in vec(
            (select(vec![0, FIVE_MINUTES_MS, HOUR_MS]), btree_set(0..90_i64, 2..7)),
            2..4,
        ),
        resets in btree_set(0..630_i64, 0..12),
    ) {
        let mut all = BTreeSet::new();
        let stored = copies.iter().map(|(resolution_ms, edges)| {
            let edges = Vec::from_iter(edges.iter().map(|edge| 7 * edge));
            let chunks = edges.as_chunks::<2>().0.iter().flat_map(|run| {
                all.extend(run[0]..run[1]);
                copy(&counter_with(&resets, run[0]..run[1]), *resolution_ms).1
            });
            (*resolution_ms, chunks.collect())
        });
        let stored = Vec::from_iter(stored);
        let times = TimeRange { start_ms: 0, end_ms: 11 * HOUR_MS };
        let wanted =
            SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
        let (found, is_warned) = read_servers(&[&stored], wanted, ReadPurpose::Range);
        let error = increases(&samples_of(&found)) - increases(&counter_with(&resets, all));
        proptest::prop_assert!(is_warned || error.abs() <= 5.0, "off by {error}");
    }

    /// The counter is reset while one server is down. Chunks of Thanos go on over that time.
    #[test]
    fn a_pair_has_the_increase_that_one_of_its_servers_has_missed(
        resolution_ms in select(vec![FIVE_MINUTES_MS, HOUR_MS]),
        (start, length) in (130..250_i64, 4..90_i64),
        (down, is_from_thanos) in (0..2_usize, proptest::bool::ANY),
    ) {
        let resets = BTreeSet::from([start + length - 1]);
        let [all, before, after] =
            [0..480, 0..start, start + length..480].map(|minutes| counter_with(&resets, minutes));
        let runs =
            if is_from_thanos { vec![[before, after].concat()] } else { vec![before, after] };
        let chunks = runs.iter().flat_map(|run| copy(run, resolution_ms).1);
        let mut servers = [[(resolution_ms, chunks.collect())], [copy(&all, resolution_ms)]];
        servers.rotate_left(down);
        let times = TimeRange { start_ms: 0, end_ms: 8 * HOUR_MS };
        let wanted =
            SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
        let (found, _) = read_servers(&[&servers[0], &servers[1]], wanted, ReadPurpose::Rate);
        let error = increases(&samples_of(&found)) - increases(&all);
        proptest::prop_assert!(error.abs() <= 1.0, "off by {error}");
    }

    /// The counter rises by 1 a minute, and may be reset while the second server is down. The
    /// first gap is short and inside of a chunk, so that its server has the end of each window.
    #[test]
    fn a_rolling_restart_of_a_pair_changes_the_increase_of_no_window(
        resolution_ms in select(vec![FIVE_MINUTES_MS, HOUR_MS]),
        (start, pause, lengths) in (130..230_i64, 1..8_i64, [2..5_i64, 2..40_i64]),
        (first, has_reset) in (0..2_usize, proptest::bool::ANY),
    ) {
        let second = start + lengths[0] + pause;
        let resets = BTreeSet::from_iter(has_reset.then_some(second + lengths[1] - 1));
        let mut servers = [start..start + lengths[0], second..second + lengths[1]].map(|down| {
            [copy(&counter_with(&resets, (0..480).filter(|it| !down.contains(it))), resolution_ms)]
        });
        servers.rotate_left(first);
        let times = TimeRange { start_ms: start * MINUTE_MS, end_ms: 8 * HOUR_MS };
        let wanted =
            SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms: HOUR_MS };
        let (found, _) = read_servers(&[&servers[0], &servers[1]], wanted, ReadPurpose::Rate);
        let found = samples_of(&found);
        for [(from_ms, from), (to_ms, to)] in found.array_windows() {
            let error = to - from - (to_ms / MINUTE_MS - from_ms / MINUTE_MS) as f64;
            proptest::prop_assert!(error.abs() <= 2.0, "off by {error} at {to_ms}");
        }
    }

    /// Finer resolutions expire first, a block of two hours at a time.
    #[test]
    fn the_resolutions_of_one_counter_give_its_increase_without_a_warning(
        first_blocks in btree_set(0..5_i64, 2),
        resets in btree_set(0..630_i64, 0..12),
        resolution_max_ms in select(vec![0, FIVE_MINUTES_MS, HOUR_MS]),
    ) {
        let each = [0].into_iter().chain(first_blocks).zip([HOUR_MS, FIVE_MINUTES_MS, 0]);
        let copies = each.map(|(block, resolution_ms)| {
            copy(&counter_with(&resets, 120 * block..630), resolution_ms)
        });
        let times = TimeRange { start_ms: 0, end_ms: 11 * HOUR_MS };
        let wanted = SampleSpec { times, aggregate: Aggregate::Counter, resolution_max_ms };
        let (found, is_warned) =
            read_servers(&[&Vec::from_iter(copies)], wanted, ReadPurpose::Range);
        let increase = increases(&counter_with(&resets, 0..630));
        proptest::prop_assert_eq!((increases(&samples_of(&found)), is_warned), (increase, false));
    }
}
