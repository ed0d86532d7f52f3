//! Which metrics of a tenant with a limit of 10,000 series are refused.

use super::*;

const LIMITS: MetricLimits = MetricLimits::new(u64::MAX, 10_000);

/// Offers new series of some metrics in turns. Returns how many were accepted.
fn offer(counts: &mut MetricCounts, metrics: &[PairId], each: u64, now_ms: i64) -> u64 {
    let mut accepted = 0;
    for (number, metric) in (0..each).flat_map(|_| metrics).enumerate() {
        let id = SeriesId::of(&number.to_le_bytes(), 0);
        match counts.exceeded(*metric, LIMITS, now_ms) {
            Some(limit) => _ = counts.refuse(*metric, id, limit, now_ms, || Some("id")),
            None => {
                counts.change(*metric, true);
                accepted += 1;
            }
        }
    }
    accepted
}

#[test]
fn exploding_metrics_leave_room_for_a_rollout_however_full_the_tenant_was() {
    let healthy = Vec::from_iter(0..10);
    for percent in [10, 50, 79, 85, 90] {
        for exploding in [&[0][..], &[100], &[100, 101]] {
            let mut counts = MetricCounts::default();
            assert_eq!(offer(&mut counts, &healthy, percent * 10, 0), percent * 100);
            offer(&mut counts, exploding, 100_000, GROWTH_PERIOD_MS);
            let rollout = percent / 2;
            assert_eq!(offer(&mut counts, &healthy[1..], rollout, GROWTH_PERIOD_MS), 9 * rollout);
            assert_eq!(offer(&mut counts, &[200], 20, GROWTH_PERIOD_MS), 20);
            assert!(counts.total < 10_000, "{percent}%, {exploding:?}: {}", counts.total);
        }
    }
}

#[test]
fn a_metric_stays_refused_while_it_explodes_and_recovers_when_its_series_leave() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[0], 8_000, 0);
    let accepted = offer(&mut counts, &[1], 10_000, 0);
    assert_eq!(accepted, 667);
    for minutes in (30..300).step_by(30) {
        assert_eq!(offer(&mut counts, &[1], 2_000, minutes * 60_000), 0, "{minutes}");
    }
    (0..accepted).for_each(|_| counts.change(1, false));
    assert!(counts.refused.is_empty() && counts.growth.is_empty());
    assert_eq!(offer(&mut counts, &[1], 100, 300 * 60_000), 100);
}

#[test]
fn series_that_are_sent_again_and_again_are_accepted_after_an_hour_if_they_fit() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[0], 8_000, 0);
    let refused = 900 - offer(&mut counts, &[1], 900, 0);
    for minute in 1..60 {
        assert_eq!(offer(&mut counts, &[1], refused, minute * 60_000), 0);
    }
    assert_eq!(offer(&mut counts, &[1], refused, GROWTH_PERIOD_MS), refused);
}

#[test]
fn rules_over_an_exploding_metric_leave_room_for_a_rollout() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[0], 8_200, 0);
    let exploded = offer(&mut counts, &[1], 5_000, 0);
    let mut record = |metric, label: &str| {
        let labels = Labels::from_pairs([(label, "x")]).unwrap();
        let accepted = (0..exploded).filter(|_| {
            let is_accepted = counts.explosions_followed(metric, &labels, LIMITS.series).is_empty();
            is_accepted.then(|| counts.change(metric, true)).is_some()
        });
        accepted.count()
    };
    assert_eq!([record(2, "id"), record(3, "id"), record(4, "renamed")], [21, 21, 579]);
    assert_eq!(offer(&mut counts, &[0], 410, 0), 410);
}

#[test]
fn a_large_metric_that_grows_slowly_is_charged_with_the_results_of_its_rules() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[1], 2_100, 0);
    offer(&mut counts, &[0], 6_100, 0);
    while counts.total < 10_000 && !counts.explodes_with(1, LIMITS.series, |_| vec![2, 3, 4, 5]) {
        (1..=5).for_each(|metric| counts.change(metric, true));
    }
    assert!((8_700..8_900).contains(&counts.total), "{}", counts.total);
    offer(&mut counts, &[6], 30, 0);
    (0..500).for_each(|_| counts.change(7, true));
    assert!(!counts.explodes_with(6, LIMITS.series, |_| vec![7]), "a storm of alerts");
}

#[test]
fn a_metric_that_rules_join_to_an_exploding_one_is_not_charged_with_their_results() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[0], 8_200, 0);
    offer(&mut counts, &[1], 5_000, 0);
    offer(&mut counts, &Vec::from_iter(2..15), 30, 0);
    assert!(!counts.explodes_with(2, LIMITS.series, |_| Vec::from_iter(3..15)));
    offer(&mut counts, &Vec::from_iter(2..15), 30, 0);
    let own_results = |source| if source == 2 { Vec::from_iter(3..15) } else { Vec::new() };
    assert!(counts.explodes_with(2, LIMITS.series, own_results), "a second explosion");
}

#[test]
fn growth_before_the_head_knows_the_time_is_not_forgotten() {
    let mut counts = MetricCounts::default();
    offer(&mut counts, &[0], 8_000, i64::MIN);
    offer(&mut counts, &[1], 700, i64::MIN);
    assert_eq!(offer(&mut counts, &[1], 10, 0), 0);
}
