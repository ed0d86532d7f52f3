//! The decisions as tables.

use super::Route::{After, Elected, Labeled, Standby};
use super::*;

/// A term from its server, its start, and the end of its overlap, in seconds.
fn term(server: &str, from: i64, overlap_until: Option<i64>) -> PairTerm {
    let mut term = PairTerm::default();
    term.server = server.to_owned();
    term.from_ms = from * 1_000;
    term.overlap_until_ms = overlap_until.map(|seconds| seconds * 1_000);
    term
}

#[test]
fn each_time_of_a_server_has_one_route() {
    let terms = [term("a", 0, None), term("b", 40, Some(100)), term("a", 70, Some(130))];
    let [first, second] = [100_000, 130_000].map(After);
    let table: [(_, _, _, &[_]); 9] = [
        (1, false, "a", &[(0, Elected)]),
        (1, false, "b", &[(0, Standby)]),
        (1, true, "a", &[(0, Standby)]),
        (2, false, "a", &[(40, Standby)]),
        (2, false, "b", &[(0, first), (105, Elected)]),
        (2, true, "b", &[(0, Standby)]),
        (3, false, "a", &[(0, second), (135, Elected)]),
        (3, false, "b", &[(0, Standby), (40, Labeled), (70, Standby)]),
        (3, false, "c", &[(0, Standby)]),
    ];
    for (count, is_closed, server, expected) in table {
        let found = routes_by(&Vec::from_iter(&terms[..count]), is_closed, server);
        assert_eq!((found[0].0.from_ms, found[0].1), (i64::MIN, Labeled));
        let starts = found[1..].iter().map(|(times, route)| (times.from_ms / 1_000, *route));
        assert_eq!(Vec::from_iter(starts), expected, "{count} {is_closed} {server}");
        assert!(found.array_windows().all(|[a, b]| a.0.to_ms + 1 == b.0.from_ms));
        assert_eq!(found[found.len() - 1].0.to_ms, i64::MAX);
    }
}

#[test]
fn a_series_goes_on_a_third_of_an_interval_after_its_last_sample() {
    for (interval_ms, values_ms, markers_ms) in [
        (Some(3_000), 101_000, 98_501),
        (Some(60_000), 105_000, 70_001),
        (None, 101_000, 100_001),
        (Some(1), 100_001, 100_001),
    ] {
        let expected = Floor { values_ms, markers_ms, end_ms: 100_001 };
        assert_eq!(Floor::after(LastSample::new(100_000, interval_ms)), expected);
    }
}

#[test]
fn a_series_is_new_only_as_far_as_the_last_server_has_delivered_the_others() {
    let others = [("quick", 95, 20), ("quick", 90, 20), ("behind", 95, 20), ("behind", 50, 20)];
    let others = others.into_iter().chain([("slow", 70, 60)]).map(|(target, last_s, every_s)| {
        (target, LastSample::new(last_s * 1_000, Some(every_s * 1_000)))
    });
    let delivery = Delivery::of(100_000, others);
    for (target, values_ms, until_s) in [
        ("quick", 75_001, 100),
        ("behind", 40_000, 70),
        ("slow", 70_001, 100),
        ("unknown", 40_000, 70),
    ] {
        let floor = Floor { values_ms, ..Floor::NONE };
        assert_eq!(delivery.floor_of_new(&target), floor);
        assert_eq!(delivery.reach(&target).due_ms, until_s * 1_000);
    }
    assert_eq!(Delivery::of(100_000, [].into_iter()).floor_of_new(&"unknown"), Floor::NONE);
}

#[test]
fn a_new_series_stays_out_of_the_scrapes_that_the_last_server_has_delivered_in_full() {
    for (last_s, is_marker, floor_ms) in
        [(91, false, 91_001), (61, true, 91_001), (95, false, 65_001)]
    {
        let mut last = LastSample::new(last_s * 1_000, Some(30_000));
        last.is_marker = is_marker;
        let delivery = Delivery::of(100_000, [("a", last)].into_iter());
        assert_eq!(delivery.floor_of_new(&"a").values_ms, floor_ms, "{last:?}");
    }
}

#[test]
fn an_end_moves_only_to_make_room_for_a_series_that_the_last_server_may_have_lost() {
    // The marker, and whether the successor has such a series.
    for (marker_s, is_replaced, moves) in [(95, true, true), (95, false, false), (80, true, false)]
    {
        let delivery =
            Delivery::of(100_000, [("a", LastSample::new(95_000, Some(15_000)))].into_iter());
        let of_marker = Floor::after(LastSample::new(marker_s * 1_000, Some(15_000)));
        // A pending pod has a single value, and so no interval.
        for interval_ms in [Some(15_000), None] {
            let value = LastSample::new((marker_s - 15) * 1_000, interval_ms);
            let floor = delivery.floor_of_ended(&"a", of_marker, value, is_replaced);
            assert_eq!(floor != of_marker, moves, "{marker_s} {is_replaced} {interval_ms:?}");
        }
    }
}

#[test]
fn a_successor_fills_the_gap_before_a_stale_marker() {
    let marker = Floor::after(LastSample::new(140_000, Some(40_000)));
    let floor = marker.or_after_value(LastSample::new(100_000, Some(15_000)), 180_000);
    assert_eq!(floor, Floor { values_ms: 105_000, markers_ms: 105_000, end_ms: 140_001 });
}

#[test]
fn a_successor_leaves_an_end_alone_that_the_last_server_has_delivered_in_full() {
    let marker = Floor::after(LastSample::new(120_000, Some(20_000)));
    let value = LastSample::new(100_000, Some(15_000));
    assert_eq!(marker.or_after_value(value, 129_000), marker);
    assert_eq!(marker.or_after_value(value, 127_000).markers_ms, 105_000);
}

#[test]
fn a_former_servers_own_sample_is_no_counterpart_unless_the_series_goes_on_in_time() {
    for (last_s, is_marker, expected) in [
        (84, false, Some(108_000)),
        (89, false, Some(111_500)),
        (55, false, Some(108_000)),
        (84, true, None),
        (95, false, None),
    ] {
        let mut last = LastSample::new(last_s * 1_000, None);
        last.is_marker = is_marker;
        assert_eq!(continued_by_ms(100_000, last, 90_000), expected, "{last_s}");
    }
}

#[test]
fn a_stale_marker_of_a_switch_is_no_counterpart_for_the_former_servers_values() {
    // That server's term has ended at second 75.
    for (last_s, is_marker, time_s, expected) in [
        (82, true, 90, true),
        (82, false, 90, false),
        (92, true, 90, false),
        (140, true, 150, false),
    ] {
        let mut last = LastSample::new(last_s * 1_000, Some(15_000));
        last.is_marker = is_marker;
        assert_eq!(outlasts_term(time_s * 1_000, last, 75_000), expected, "{last:?}");
    }
}

#[test]
fn a_node_that_stops_divides_a_request_where_the_elected_server_has_passed_it() {
    let standing = Standing { elected_ms: 160_000, ..Standing::default() };
    assert_eq!(standing.alike_until_ms(70_000, Haste::Stopping), 100_000);
    assert_eq!(standing.alike_until_ms(100_001, Haste::Stopping), i64::MAX);
    assert_eq!(standing.alike_until_ms(70_000, Haste::None), i64::MAX);
}

#[test]
fn a_sample_has_a_counterpart_unless_the_series_is_overdue() {
    for (last, expected) in [
        (None, false),
        (Some((1_050, None)), true),
        (Some((1_070, None)), false),
        (Some((985, Some(15))), true),
        (Some((970, Some(15))), false),
        (Some((800, Some(300))), true),
        (Some((800, None)), true),
        (Some((600, Some(600))), false),
    ] {
        let found = last.map(|(at, step)| LastSample::new(at * 1_000, step.map(|s| s * 1_000)));
        assert_eq!(has_counterpart(1_000_000, found), expected, "{last:?}");
    }
    for (missing, checked, expected) in
        [(0, 0, 0), (1, 64, 1), (10, 1_000, 0), (11, 1_000, 1), (16, 64, 1), (17, 64, 2)]
    {
        let tally = Tally { checked, missing, foreign: missing };
        assert_eq!(u8::from(tally.needs_care()) + u8::from(tally.has_failed()), expected);
    }
}

#[test]
fn a_restart_of_the_elected_server_does_not_make_its_twin_a_shard() {
    let last = Some(LastSample::new(0, Some(15_000)));
    assert!(!has_counterpart(40_000, last) && !is_foreign(40_000, last));
    assert!(is_foreign(400_000, last) && is_foreign(40_000, None));
    let gap = Tally { checked: 64, missing: 64, foreign: 1 };
    assert!(gap.needs_care() && !gap.has_failed());
}

#[test]
fn an_elected_server_that_has_lost_its_targets_is_noticed_but_a_restart_is_not() {
    for (missing, expected) in [([0, 64, 64, 64, 0, 64], None), ([0, 60, 60, 60, 60, 60], Some(5))]
    {
        let mut lack = Lack::default();
        let noticed = (0..).zip(missing).position(|(check, missing)| {
            let times = AcceptedTime { from_ms: check * 10_000, to_ms: check * 10_000 + 9_999 };
            lack.has_lasted(Tally { checked: 64, missing, foreign: 0 }, times)
        });
        assert_eq!(noticed, expected);
    }
}

#[test]
fn a_series_that_was_stored_with_its_label_needs_the_marker_of_the_standby() {
    let value = LastSample::new(100_000, Some(15_000));
    let mut marker = value;
    marker.is_marker = true;
    assert!(needs_own_marker(115_000, Some(value)));
    for (marker_ms, last) in
        [(115_000, None), (115_000, Some(marker)), (90_000, Some(value)), (500_000, Some(value))]
    {
        assert!(!needs_own_marker(marker_ms, last), "{marker_ms} {last:?}");
    }
}

#[test]
fn a_marker_of_the_standby_ends_only_a_series_that_the_elected_server_has_dropped() {
    let value = LastSample::new(100_000, Some(15_000));
    let mut marker = value;
    marker.is_marker = true;
    for (marker_s, last, elected_s, expected) in [
        (110, None, 200, End::Needless),
        (110, Some(marker), 200, End::Needless),
        (90, Some(value), 200, End::Needless),
        (110, Some(value), 120, End::UnknownUntil(123_000)),
        (110, Some(value), 123, End::At(110_000)),
        (97, Some(value), 123, End::At(100_001)),
    ] {
        let found = End::of(marker_s * 1_000, last, elected_s * 1_000);
        assert_eq!(found, expected, "{marker_s} {last:?} {elected_s}");
    }
}

#[test]
fn a_series_ends_where_the_elected_server_has_returned_to_its_target() {
    let last = LastSample::new(100_000, Some(15_000));
    let end = End::At(110_000);
    for (scrapes_s, elected_s, expected) in [
        (&[100, 115, 130][..], 140, End::At(114_999)),
        (&[100, 130], 140, End::At(129_999)),
        (&[100, 130], 135, End::UnknownUntil(138_000)),
        (&[100], 140, End::UnknownUntil(153_000)),
        // It has lost the target, or the other series have their own timestamps.
        (&[100], 200, end),
        (&[97, 112], 140, end),
    ] {
        let scrapes_ms = scrapes_s.iter().map(|second| second * 1_000).collect();
        assert_eq!(end.at_return(last, &scrapes_ms, elected_s * 1_000), expected, "{scrapes_s:?}");
    }
}

#[test]
fn only_a_check_discards_samples_that_are_not_stored() {
    let kept = Waiting { route: Standby, newest_ms: 0, age_ms: 0, is_stored: false };
    let stored = Waiting { is_stored: true, ..kept };
    let past = |seconds: i64| Standing { elected_ms: seconds * 1_000, ..Standing::default() };
    let differing = Standing { differs: true, ..past(70) };
    let closed = Standing { is_closed: true, ..past(70) };
    let [due, ripe] = [true, false].map(|is_due| Step::Check { is_due });
    for (waiting, standing, haste, expected) in [
        (kept, past(59), Haste::None, Step::Wait),
        (kept, past(59), Haste::Crowded, Step::Wait),
        (kept, past(60), Haste::None, ripe),
        (kept, past(60), Haste::Crowded, due),
        (kept, past(70), Haste::None, due),
        (Waiting { age_ms: 310_000, ..kept }, past(0), Haste::None, due),
        (kept, closed, Haste::None, Step::Wait),
        (kept, past(0), Haste::Stopping, due),
        (kept, past(-1), Haste::Stopping, Step::Store(Labeled)),
        (kept, Standing { stopping_ms: Some(1), ..past(7) }, Haste::Stopping, Step::Store(Labeled)),
        (kept, Standing { stopping_ms: Some(1), ..past(70) }, Haste::Stopping, due),
        (kept, closed, Haste::Stopping, Step::Store(Labeled)),
        (kept, differing, Haste::None, Step::Store(Labeled)),
        (stored, differing, Haste::None, due),
        (stored, differing, Haste::Stopping, Step::Drop),
        (Waiting { route: After(5), ..kept }, past(0), Haste::None, Step::Store(After(5))),
        (Waiting { route: After(5), ..stored }, past(0), Haste::None, Step::Store(After(5))),
        (Waiting { route: Labeled, ..stored }, past(0), Haste::None, Step::Drop),
    ] {
        assert_eq!(waiting.step(standing, haste), expected, "{waiting:?} {standing:?} {haste:?}");
    }
}
