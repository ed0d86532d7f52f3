//! Pairs of servers with gaps, lags and resets. Times are seconds.

use std::sync::Arc;

use proptest::prelude::*;
use proto::FloatHistogram;

use super::*;

type Samples = Vec<(i64, f64)>;

/// Samples each 15 s; the value is the time.
fn scraped(start_s: i64, end_s: i64) -> Samples {
    every(15, start_s, end_s, |time| time as f64)
}

fn every(interval_s: usize, start_s: i64, end_s: i64, value: impl Fn(i64) -> f64) -> Samples {
    (start_s..=end_s).step_by(interval_s).map(|time| (time, value(time))).collect()
}

fn columns(samples: &[(i64, f64)]) -> Columns {
    let mut columns = Columns::default();
    samples.iter().for_each(|(time, value)| columns.push(time * 1000, *value));
    columns
}

fn wanted(aggregate: Aggregate, end_s: i64) -> SampleSpec {
    let times = TimeRange { start_ms: i64::MIN, end_ms: end_s * 1000 };
    SampleSpec { times, aggregate, resolution_max_ms: 0 }
}

fn read(first: &[(i64, f64)], second: &[(i64, f64)], wanted: SampleSpec) -> Samples {
    let mut found = Columns::default();
    follow_one(&columns(first), &columns(second), &wanted, &mut found);
    found.timestamps.iter().map(|time| time / 1000).zip(found.values).collect()
}

fn followed(first: &[(i64, f64)], second: &[(i64, f64)]) -> Vec<i64> {
    times(&read(first, second, wanted(Aggregate::Average, 99_999)))
}

fn counter(first: &[(i64, f64)], second: &[(i64, f64)]) -> Samples {
    read(first, second, wanted(Aggregate::Counter, 99_999))
}

fn times(samples: &[(i64, f64)]) -> Vec<i64> {
    samples.iter().map(|(time, _)| *time).collect()
}

fn resets(samples: &[(i64, f64)]) -> usize {
    samples.windows(2).filter(|pair| pair[1].1 < pair[0].1).count()
}

#[test]
fn one_server_is_followed_until_it_has_a_gap() {
    let a = scraped(0, 300);
    let b = scraped(4, 304);
    assert_eq!(followed(&a, &scraped(-8, 292)), times(&scraped(-8, 292)));
    assert_eq!(followed(&a, &b), times(&a));
    assert_eq!(followed(&b, &a), times(&a), "the order does not matter");
    // The first one is away from 60 s to 240 s.
    let with_gap = [scraped(0, 60), scraped(240, 300)].concat();
    let expected = [vec![0, 15, 30, 45, 60], times(&scraped(64, 304))].concat();
    assert_eq!(followed(&with_gap, &b), expected);
    assert_eq!(followed(&with_gap, &a), times(&a), "equal times count once");
    assert_eq!(followed(&a, &[]), times(&a));
    assert_eq!(followed(&[], &b), times(&b));
    assert!(followed(&[], &[]).is_empty());
}

#[test]
fn a_gap_is_no_scrape_interval() {
    // The range begins with the last sample before the first server's gap.
    let a = [scraped(0, 0), scraped(7_200, 7_260)].concat();
    assert_eq!(followed(&a, &scraped(4, 7_264)), [vec![0], times(&scraped(4, 7_264))].concat());
    // The target comes back after a gap of both servers, and then the first one goes away.
    let a = [scraped(0, 60), scraped(7_200, 7_260)].concat();
    let b = [scraped(4, 64), scraped(7_204, 9_004)].concat();
    assert_eq!(followed(&a, &b), [times(&a), times(&scraped(7_264, 9_004))].concat());
}

#[test]
fn a_scrape_that_is_missed_at_the_end_of_a_read_leaves_two_samples_for_a_rate() {
    let found = read(&scraped(0, 60), &scraped(4, 64), wanted(Aggregate::Counter, 77));
    assert_eq!(times(&found), [0, 15, 30, 45, 60, 64]);
}

#[test]
fn a_rate_uses_one_server_alone_if_that_has_its_whole_range() {
    for end_s in 330..720 {
        let range = TimeRange { start_ms: (end_s - 120) * 1000 + 1, end_ms: end_s * 1000 };
        let [mut a, mut b] = [0, 12].map(|start_s| every(30, start_s, end_s, |time| time as f64));
        a.retain(|(time, _)| *time > end_s - 120 && !(301..600).contains(time));
        b.retain(|(time, _)| *time > end_s - 120);
        let found = read(&a, &b, SampleSpec { times: range, ..wanted(Aggregate::Counter, end_s) });
        assert!(found == b || found == a && a.len() == 4, "at {end_s}: {found:?}");
    }
}

#[test]
fn a_change_of_server_keeps_the_rate_of_a_counter_and_the_values_of_a_gauge() {
    let a = every(15, 0, 600, |time| (1_000_000 + time) as f64);
    for lag in [60, -60, 3_000] {
        let b = every(15, 5, 1_500, |time| (1_000_000 + time - lag) as f64);
        for (time, value) in counter(&a, &b) {
            assert!((value - (1_000_000 + time) as f64).abs() < 1e-6, "{lag}: {value} at {time}");
        }
        let gauge = read(&a, &b, wanted(Aggregate::Average, 1_500));
        assert_eq!(gauge, [&a[..], &b[40..]].concat());
    }
}

#[test]
fn a_real_reset_counts_once_wherever_the_server_changes() {
    for lag in [0, 60, -60] {
        for reset in (400..800).step_by(7) {
            let value = |time: i64| (if time < reset { 9_000 + time } else { time - reset }) as f64;
            let a = every(15, 0, 600, value);
            let b = every(15, 5, 1_500, |time| value(time - lag));
            assert_eq!(resets(&counter(&a, &b)), 1, "lag {lag}, reset at {reset}");
        }
    }
}

#[test]
fn servers_without_a_common_time_show_only_a_deep_fall_as_a_reset() {
    let a = every(15, 0, 600, |time| (9_000 + time) as f64);
    assert_eq!(resets(&counter(&a, &every(15, 620, 900, |time| (8_900 + time) as f64))), 0);
    assert_eq!(resets(&counter(&a, &every(15, 620, 900, |time| (time - 610) as f64))), 1);
}

#[test]
fn a_change_of_server_is_no_reset_of_a_histogram() {
    assert_eq!(last_count_after_a_change(5), 1_885.0);
}

#[test]
fn a_change_between_histograms_with_equal_times_loses_no_increase() {
    assert_eq!(last_count_after_a_change(0), 1_900.0);
}

fn last_count_after_a_change(offset_s: i64) -> f64 {
    let [a, b] = [(0, 600, 0), (offset_s, 900, 60)].map(|(start_s, end_s, lag)| {
        let mut columns = Columns::default();
        for (time, count) in every(15, start_s, end_s, |time| (1_000 + time - lag) as f64) {
            let histogram = FloatHistogram { count, zero_count: count, ..Default::default() };
            columns.push_histogram(time * 1000, Arc::new(histogram));
        }
        columns
    });
    let mut found = Columns::default();
    follow_one(&a, &b, &wanted(Aggregate::Counter, 900), &mut found);
    let all: Vec<_> = (0..found.len()).map(|at| found.histograms.get(at).unwrap()).collect();
    assert!(all.windows(2).all(|pair| !pair[1].is_reset_after(pair[0])));
    assert!(all.is_sorted_by_key(|histogram| histogram.count));
    all.last().unwrap().count
}

proptest! {
    #[test]
    fn samples_are_never_further_apart_than_those_of_a_server_without_gaps(
        interval in prop::sample::select(vec![15i64, 30, 120, 240]),
        offset in 0i64..240,
        missed in prop::collection::btree_set(0i64..40, 0..30),
        lag in -90i64..90,
    ) {
        let scrapes = (0..40).filter(|scrape| !missed.contains(scrape));
        let a: Samples = scrapes.map(|n| (n * interval, (9_000 + n * interval) as f64)).collect();
        let b = every(interval as usize, offset % interval, 45 * interval, |time| {
            (9_000 + time - lag) as f64
        });
        for found in [counter(&a, &b), counter(&b, &a)] {
            let mut distances = found.windows(2).map(|pair| pair[1].0 - pair[0].0);
            prop_assert!(distances.all(|distance| (1..=interval).contains(&distance)), "{found:?}");
            prop_assert!(found.len() <= b.len() + 1);
            prop_assert_eq!(found.last().unwrap().0, b.last().unwrap().0);
            prop_assert_eq!(resets(&found), 0);
        }
    }
}

#[test]
fn a_counter_keeps_the_last_sample_before_a_gap_of_both_servers() {
    let a = [every(60, 34, 274, |t| t as f64), every(60, 394, 454, |t| t as f64)].concat();
    let b = every(60, 18, 258, |t| t as f64);
    assert_eq!(times(&counter(&a, &b)), [18, 78, 138, 198, 258, 274, 394, 454]);
}
