//! Single cases. Servers scrape every 30 seconds.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::chunk::{ChunkWriter, Value};

use super::world::{counter, info, scrape};
use super::*;

/// Adds the scrapes of a server, separated by spaces. Each character is a series that it finds,
/// `!` is a failure, and at `-` the server is down. After `~` it has restarted in time for that
/// scrape. A value is the second of its scrape.
fn add(stored: &mut Stored, server: &'static str, first_s: i64, scrapes: &str, site: &str) {
    let mut previous = BTreeSet::new();
    for (time_s, found) in (first_s..).step_by(30).zip(scrapes.split_whitespace()) {
        if found.starts_with(['-', '~']) {
            previous.clear();
        }
        if found == "-" {
            continue;
        }
        let page = found.chars().filter(|it| !"!~".contains(*it)).map(|version| {
            let mut name = info("", &version.to_string());
            name.push(("site", site.to_owned()));
            (name, time_s as f64)
        });
        scrape(stored, server, time_s * 1000, page.collect(), &mut previous);
    }
}

/// `a` scrapes from second 0 on, and `b` 12 seconds later.
fn pair(a: &str, b: &str) -> PairNode {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, a, "");
    add(&mut stored, "b", 12, b, "");
    PairNode::with(&stored, false)
}

/// The series just after each scrape, from second 30 on.
fn shown(node: &PairNode, count: i64) -> String {
    let found = node.graph("info", 30_000, 15_000 * (count + 1), 15_000);
    let each = (2..count + 2).map(|step| {
        let names = found.get(&(step * 15_000)).into_iter().flat_map(|it| it.keys());
        format!("{:-<1}", String::from_iter(names.map(String::as_str)))
    });
    Vec::from_iter(each).join(" ")
}

#[test]
fn a_step_shows_the_series_of_the_first_steady_server() {
    for (a, b, expected) in [
        ("1 1 2 2 2", "1 1 2 2 2", "1 1 2 2 2 2 2 2"),
        // The worked examples of points 2 and 3.
        ("1 1 2 2 2", "1 2x 2x 2x 2x", "1 1 2 2 2 2x 2x 2x"),
        ("1 1 - - 2", "1 1 2 2 2", "1 1 1 1 2 2 2 2"),
        ("1 1 ~2 2 2", "1 2 2 2 2", "1 1 2 2 2 2 2 2"),
        ("1 1 ! 1 1", "1 1 1 1 1", "1 1 1 1 1 1 1 1"),
        ("1 1 ! 2 2", "1 1 2 2 2", "1 1 1 2 2 2 2 2"),
        ("1 1 2 1 1", "1 1 1 1 1", "1 1 2 2 1 1 1 1"),
        ("1 1 1 1 1", "1 1 2 1 1", "1 1 1 1 1 1 1 1"),
        ("1 1 2 3 3", "1 1 3 3 3", "1 1 2 2 3 3 3 3"),
        ("1 1 ! ! 1", "1 1 ! ! 1", "1 1 1 - - - 1 1"),
        // The other server gets a minute beyond its interval.
        ("1 1 ! ! !", "1 1", "1 1 1 1 1 1 1 -"),
        // An input of a recording rule fails, and nothing replaces its series.
        ("12 12 1 12 12", "12 12 12 12 12", "12 12 12 12 12 12 12 12"),
        // Shards.
        ("1 1 1 1 1", "2 2 23 23 23", "1 12 12 123 123 123 123 123"),
    ] {
        assert_eq!(shown(&pair(a, b), 8), expected, "{a} and {b}");
    }
}

#[test]
fn a_series_stays_until_the_part_of_a_scrape_with_its_successor_has_arrived() {
    // The last scrape of `a` lacks only its stale marker, or the new series too.
    for (arrived, expected) in [("~2x", "1x 1x 1x 1x 2x"), ("~x", "1x 1x 1x 1x 1x")] {
        let node = pair(&format!("1x 1x 1x {arrived}"), "1x 1x 2x");
        assert_eq!(shown(&node, 5), expected, "{arrived}");
    }
}

#[test]
fn a_version_that_returns_waits_for_the_leader_although_that_has_lost_its_stale_marker() {
    let node = pair("1 1 - 2 2 2 1 1", "1 1 2 2 2 1 1 1");
    assert_eq!(shown(&node, 12), "1 1 1 1 2 2 2 2 2 2 1 1");
    // No other server has marked it either.
    let node = pair("1 1 2 - 1 1 1 1 2 2", "1 1 1 1 1 1 1 2 2 2");
    assert!(shown(&node, 16).ends_with(" 1 1 1 1 1 1 2 2"), "{}", shown(&node, 16));
}

#[test]
fn a_failed_scrape_right_after_a_late_one_hides_nothing() {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, "1 1 1 1 1 1 1 1 ! 1", "");
    stored.values_mut().for_each(|samples| samples[7].0 += 40);
    add(&mut stored, "b", 12, &["1"; 10].join(" "), "");
    let found = PairNode::with(&stored, false).graph("info", 0, 270_000, 30_000);
    assert!(found.contains_key(&240_000), "{found:?}");
}

#[test]
fn a_series_that_comes_and_goes_has_as_many_samples_as_one_server_in_a_stitched_range() {
    for offset_s in [1, 10, 15, 20, 25] {
        for second in ["1 1 ! ! ! ! ! ! ", "! 1 1 ! ! ! ! ! "] {
            let steady = |down: [&str; 2]| format!("1 1 1 1 {} 1 1 {} 1 1 ! ", down[0], down[1]);
            let mut stored = Stored::new();
            let first = steady(["- -", "1 1"]) + &"! 1 1 ! ! ! ! ! ".repeat(10);
            add(&mut stored, "a", 0, &first, "");
            add(&mut stored, "b", offset_s, &(steady(["1 1", "- -"]) + &second.repeat(10)), "");
            let times = QueryTimes::Instant(3_000_000);
            let found = PairNode::with(&stored, false).query("count_over_time(info[1h])", times);
            assert!((found[&3_000_000]["1"] - 32.0).abs() <= 1.0, "{offset_s} {second}: {found:?}");
        }
    }
}

#[test]
fn a_stitched_range_keeps_a_single_value_that_only_the_second_server_has() {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, "1 1 1 1 1 1 ! ! ! ! ! ! - - - - - - - - 1 !", "");
    add(&mut stored, "b", 12, "1 1 - - - 1 ! ! ! ! ! ! ! ! ! 1 ! ! ! - - -", "");
    let found = PairNode::with(&stored, false).query("info[1h]", QueryTimes::Instant(700_000));
    assert!([90_000, 462_000, 600_000].iter().all(|ms| found.contains_key(ms)), "{found:?}");
}

#[test]
fn the_value_comes_from_the_first_server_until_it_fails_and_once_it_is_steady_again() {
    let found = pair("1 1 1 ! 1 1", "1 1 1 1 1 1").graph("info", 60_000, 150_000, 15_000);
    let seconds = Vec::from_iter(found.values().map(|it| it["1"]));
    assert_eq!(seconds, [60.0, 60.0, 72.0, 102.0, 102.0, 132.0, 150.0]);
}

#[test]
fn one_failed_scrape_hides_nothing_although_other_sites_have_targets_of_the_same_name() {
    let healthy = "123 ".repeat(12);
    let failing = ["123 ".repeat(7), "123 ".repeat(4)].join("! ");
    let offsets_s = [[0, 0, 0], [0, 1, 2], [3, 0, 29], [0, 5, 25], [0, 15, 16], [20, 3, 0]];
    for (offsets_s, second_s) in
        offsets_s.into_iter().flat_map(|it| [0, 4, 15, 28].map(|s| (it, s)))
    {
        for (weak, sites) in [("a", 2), ("b", 2), ("a", 3), ("b", 3)] {
            let mut stored = Stored::new();
            for (site, first_s) in ["x", "y", "z"].into_iter().zip(offsets_s).take(sites) {
                for (server, first_s) in [("a", first_s), ("b", (first_s + second_s) % 30)] {
                    let scrapes = if (site, server) == ("x", weak) { &failing } else { &healthy };
                    add(&mut stored, server, first_s, scrapes, site);
                }
            }
            let found = PairNode::with(&stored, false).graph("count(info)", 90_000, 330_000, 1_000);
            let odd = found.iter().find(|(_, count)| count[""] != 3.0 * sites as f64);
            assert_eq!((found.len(), odd), (241, None), "{offsets_s:?} {second_s} {weak}");
        }
    }
}

#[test]
fn a_correction_without_a_replica_label_is_not_hidden_by_the_scrapes_of_a_pair() {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, &"1 ".repeat(20), "");
    add(&mut stored, "b", 12, &"1 ".repeat(20), "");
    stored.insert((info("", "2"), ""), vec![(100_000, 1.0), (340_000, 1.0)]);
    let found = PairNode::with(&stored, false).graph("count(info)", 100_000, 590_000, 5_000);
    assert!(found.values().all(|count| count[""] == 2.0), "{found:?}");
}

#[test]
fn a_short_fill_of_the_standby_stays_hidden_wherever_its_stale_marker_went() {
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    for marker in [None, Some(""), Some("b")] {
        let mut stored = Stored::new();
        add(&mut stored, "", 0, "1 1 12 12 12", "");
        stored.insert((info("", "p"), "b"), vec![(42_000, 1.0)]);
        marker
            .into_iter()
            .for_each(|it| stored.entry((info("", "p"), it)).or_default().push((72_000, stale)));
        assert_eq!(shown(&PairNode::with(&stored, true), 6), "1 1 12 12 12 12", "{marker:?}");
    }
}

#[test]
fn a_fill_without_a_stale_marker_is_not_taken_for_a_slow_series() {
    let mut stored = Stored::new();
    add(&mut stored, "", 0, "1 1 2", "");
    add(&mut stored, "b", 12, "- - 2 2 2 2 2", "");
    stored.insert((info("", "1"), "b"), vec![(42_000, 1.0)]);
    stored = stored.into_iter().map(|((name, of), it)| ((name[..3].to_vec(), of), it)).collect();
    assert_eq!(shown(&PairNode::with(&stored, true), 12), "1 1 2 2 2 2 2 2 2 2 2 2");
}

#[test]
fn a_shard_that_is_named_shows_its_new_series_at_once() {
    let mut stored = Stored::new();
    add(&mut stored, "k8s-0", 0, "12 12 2 2 2", "");
    add(&mut stored, "k8s-shard-1-0", 12, "- 1 1 13 13", "");
    assert_eq!(shown(&PairNode::with(&stored, false), 8), "12 12 12 12 12 123 123 123");
}

/// A counter that rises by 10 a second, at these seconds.
pub(super) fn counted(seconds: impl Iterator<Item = i64>) -> Vec<(i64, f64)> {
    seconds.map(|s| (s * 1000, 1e6 + s as f64 * 10.0)).collect()
}

#[test]
fn a_range_takes_the_server_that_misses_least() {
    let mut stored = Stored::new();
    stored.insert((counter(), "a"), counted((-300..=150).step_by(30).filter(|s| *s != 60)));
    stored.insert((counter(), "b"), counted((-288..=162).step_by(30).filter(|s| *s != 132)));
    let node = PairNode::with(&stored, false);
    for (end_s, expected) in [(110, [42, 72, 102]), (170, [90, 120, 150]), (140, [72, 90, 120])] {
        let found = node.query("requests_total[90s]", QueryTimes::Instant(end_s * 1000));
        assert_eq!(Vec::from_iter(found.into_keys()), expected.map(|s| s * 1000));
    }
}

#[test]
fn a_range_stays_with_the_first_server_while_both_are_equally_late() {
    let first = counted((0..=300).step_by(30));
    let second = Vec::from_iter(first.iter().map(|(ms, value)| (ms + 17, value + 1.0)));
    let stored = Stored::from([((counter(), "a"), first), ((counter(), "b"), second)]);
    let text = "last_over_time(requests_total[1h])";
    let found = PairNode::with(&stored, false).graph(text, 329_990, 330_030, 1);
    assert!(found.len() == 41 && found.values().all(|it| it[""] == 1_003_000.0), "{found:?}");
}

#[test]
fn earlier_gaps_of_a_server_do_not_keep_the_other_one_from_filling_the_next() {
    let mut stored = Stored::new();
    let [a, b] = [[210..290, 340..350, 380..440], [290..330, 360..375, 450..500]];
    for (server, first_s, down_s) in [("a", 12, a), ("b", 7, b)] {
        let seconds =
            (first_s..600).step_by(15).filter(|s| !down_s.iter().any(|it| it.contains(s)));
        stored.insert((counter(), server), counted(seconds));
    }
    let node = PairNode::with(&stored, false);
    assert_eq!(node.graph("irate(requests_total[1m])", 200_000, 590_000, 1_000).len(), 391);
    let counts = node.graph("count_over_time(requests_total[2m])", 200_000, 590_000, 1_000);
    assert_eq!(counts.iter().find(|(_, it)| !(7.0..=9.0).contains(&it[""])), None);
}

#[test]
fn a_change_of_the_scrape_interval_doubles_no_sample() {
    let mut stored = Stored::new();
    for (server, first_s, down_s) in [("a", 0, 3_000..3_100), ("b", 20, 3_300..3_400)] {
        let seconds = (first_s..3_000).step_by(60).chain((first_s + 3_000..4_000).step_by(15));
        stored.insert((counter(), server), counted(seconds.filter(|s| !down_s.contains(s))));
    }
    let text = "count_over_time(requests_total[1h])";
    let found = PairNode::with(&stored, false).query(text, QueryTimes::Instant(3_900_000));
    assert!((102.0..=106.0).contains(&found[&3_900_000][""]), "{found:?}");
}

#[test]
fn uneven_timestamps_are_not_counted_twice_although_both_servers_have_gaps() {
    let mut random = StdRng::seed_from_u64(1);
    let mut refreshes_s = vec![0];
    while refreshes_s[refreshes_s.len() - 1] < 9_000 {
        refreshes_s.push(refreshes_s[refreshes_s.len() - 1] + random.random_range(10..21));
    }
    let mut stored = Stored::new();
    for (server, first_s, down_s) in [("a", 0, 3_000..3_200), ("b", 17, 4_000..4_200)] {
        let scrapes_s = (first_s..9_000).step_by(30).filter(|s| !down_s.contains(s));
        let seen_s = scrapes_s.map(|s| refreshes_s[refreshes_s.partition_point(|it| *it <= s) - 1]);
        stored.insert((counter(), server), counted(seen_s));
    }
    let text = "count_over_time(requests_total[1h])";
    let found = PairNode::with(&stored, false).graph(text, 3_700_000, 8_900_000, 60_000);
    assert!(found.values().all(|it| (116.0..=124.0).contains(&it[""])), "{found:?}");
}

#[test]
fn a_slow_series_among_fast_ones_outlasts_a_restart_of_either_server() {
    for weak in ["a", "b"] {
        let mut stored = Stored::new();
        for (server, first_s) in [("a", 0), ("b", 12)] {
            let mut scrapes = ["1"; 60];
            scrapes[30] = if server == weak { "-" } else { "1" };
            add(&mut stored, server, first_s, &scrapes.join(" "), "");
            let slow = (first_s..1_800).step_by(300).filter(|s| server != weak || *s / 300 != 3);
            stored.insert((info("", "2"), server), counted(slow));
        }
        let found = PairNode::with(&stored, false).graph("count(info)", 600_000, 1_700_000, 5_000);
        assert_eq!(found.iter().find(|(_, count)| count[""] != 2.0), None, "{weak}");
    }
}

#[test]
fn a_version_that_returns_after_many_minutes_is_not_taken_for_a_slow_series() {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, &["1"; 40].join(" "), "");
    add(&mut stored, "b", 12, &["1"; 40].join(" "), "");
    stored.insert((info("", "2"), "b"), counted([432, 972].into_iter()));
    let found = PairNode::with(&stored, false).graph("count(info)", 900_000, 1_100_000, 5_000);
    assert_eq!(found.iter().find(|(_, count)| count[""] != 1.0), None);
}

#[test]
fn rates_are_exact_through_twenty_failovers_only_while_a_tenant_elected() {
    let mut seconds = vec![0];
    for failover in 0..20 {
        // They come in threes, and both short and long distances border on each other.
        let calm = std::iter::repeat_n(30, [9, 2, 2][failover as usize % 3]);
        for distance_s in calm.chain([5 + failover * 7 % 20 * 35 / 19]) {
            seconds.push(seconds[seconds.len() - 1] + distance_s);
        }
    }
    let end_ms = seconds[seconds.len() - 1] * 1000;
    let stored = Stored::from([((counter(), ""), counted(seconds.into_iter()))]);
    let errors = [true, false].map(|elects| {
        let node = PairNode::with(&stored, elects);
        let found = node.graph("rate(requests_total[2m])", 240_000, end_ms, 1_000);
        found.values().map(|it| (it[""] / 10.0 - 1.0).abs()).fold(0.0, f64::max)
    });
    assert!(errors[0] < 1e-9 && errors[1] > 0.2, "{errors:?}");
    let ended_ms = end_ms / 2_000 * 1_000;
    let [ended, never] = [Some(ended_ms), None].map(|ms| PairNode::elected_until(&stored, ms));
    let [ended, never] =
        [ended, never].map(|it| it.graph("rate(requests_total[2m])", 240_000, end_ms, 1_000));
    assert!(ended.range(..ended_ms).all(|(_, it)| (it[""] / 10.0 - 1.0).abs() < 1e-9));
    assert!(ended.range(ended_ms + 120_000..).eq(never.range(ended_ms + 120_000..)));
}

#[test]
fn histograms_follow_the_same_rule() {
    let mut replica = FakeReplica::default();
    for (server, first_s, down_s) in [("a", 0, 400..500), ("b", 12, 530..600)] {
        let mut writer = ChunkWriter::default();
        for (time_ms, count) in counted((first_s..900).step_by(30).filter(|s| !down_s.contains(s)))
        {
            let histogram = FloatHistogram { count, zero_count: count, ..Default::default() };
            writer.push(time_ms, &Value::Histogram(histogram.into()));
        }
        replica.add("t", &[("__name__", "h"), ("replica", server)], &[]);
        replica.series.last_mut().unwrap().chunks = writer.finish();
    }
    let node = PairNode::of(replica, None);
    let rates = node.graph("rate(h[2m])", 200_000, 890_000, 7_000);
    assert!(
        rates.len() == 99 && rates.values().all(|it| (it[""] - 10.0).abs() < 1e-6),
        "{rates:?}"
    );
    let ages = node.graph("time() - (histogram_count(h) - 1e6) / 10", 200_000, 890_000, 7_000);
    assert!(ages.len() == 99 && ages.values().all(|it| it[""] < 65.0), "{ages:?}");
}

#[test]
fn an_export_ends_a_series_whose_first_server_has_stopped_before_its_stale_marker() {
    let node = pair(&"1 ".repeat(12), &("1 ".repeat(11) + "!"));
    let times = TimeRange { start_ms: 300_000, end_ms: 900_000 };
    let (exported, _) = node.export("info", times, Aggregate::Average);
    let times_ms = Vec::from_iter(exported.into_values().flatten().map(|it| (it.0, it.1.is_nan())));
    assert_eq!(times_ms, [(300_000, false), (330_000, false), (420_001, true)]);
}

#[test]
fn a_rule_does_not_wait_for_a_series_that_has_ended_while_the_first_server_is_cut_off() {
    for (later_scrapes, overdue) in [(20, 0), (12, 2)] {
        let mut stored = Stored::new();
        add(&mut stored, "a", 0, &"1 ".repeat(12), "");
        add(&mut stored, "b", 12, &("1 ".repeat(11) + "!"), "");
        stored.insert((counter(), "b"), counted((0..30 * later_scrapes).step_by(30)));
        let found = PairNode::with(&stored, false).overdue("{__name__=~'info|req.*'}", 500_000);
        assert_eq!(found, overdue, "{later_scrapes}");
    }
}

#[test]
fn a_rule_does_not_wait_for_its_last_input_if_one_server_has_lost_its_stale_marker() {
    let node = pair(&("1 ".repeat(11) + "!"), &"1 ".repeat(11));
    assert_eq!([380_000, 410_000].map(|time_ms| node.overdue("info", time_ms)), [1, 0]);
}

#[test]
fn an_old_fill_of_the_standby_does_not_outlast_the_stale_marker_of_the_elected_server() {
    let mut stored = Stored::new();
    add(&mut stored, "", 0, "1 1 1 1 - 1 1 1 1 1 !", "");
    add(&mut stored, "b", 132, "1", "");
    let node = PairNode::with(&stored, true);
    let times = TimeRange { start_ms: 0, end_ms: 900_000 };
    let (exported, _) = node.export("info", times, Aggregate::Average);
    let last = exported.into_values().flatten().last().map(|it| (it.0, it.1.is_nan()));
    assert_eq!((last, node.overdue("info", 340_000)), (Some((300_000, true)), 0));
}

#[test]
fn a_recent_fill_of_the_standby_does_not_bring_an_ended_series_back() {
    let mut stored = Stored::new();
    add(&mut stored, "", 0, "1 1 - 1 !", "");
    add(&mut stored, "b", 72, "1", "");
    assert_eq!(shown(&PairNode::with(&stored, true), 8), "1 1 1 1 1 1 - -");
    // It is no end for another standby either, which has the series after a failed scrape.
    add(&mut stored, "c", 110, "1", "");
    assert_eq!(shown(&PairNode::with(&stored, true), 7), "1 1 1 1 1 1 1");
}

#[test]
fn a_rule_expects_no_backlog_of_a_series_that_the_leader_has_hidden() {
    let mut stored = Stored::new();
    add(&mut stored, "a", 0, &"1 ".repeat(12), "");
    add(&mut stored, "b", 20, &("1 ".repeat(11) + "2 2 2 3"), "");
    let node = PairNode::with(&stored, false);
    assert_eq!(Vec::from_iter((385..440).filter(|s| node.overdue("info", s * 1000) > 0)), [0; 0]);
}

#[test]
fn two_old_fills_of_the_first_server_do_not_make_a_slow_series() {
    let mut stored = Stored::new();
    stored.insert((counter(), "a"), counted([200, 350].into_iter()));
    stored.insert((counter(), "b"), counted((400..470).step_by(15)));
    let text = "timestamp(requests_total)";
    let found = PairNode::with(&stored, false).query(text, QueryTimes::Instant(470_000));
    assert_eq!(found[&470_000][""], 460.0);
}

#[test]
fn a_value_is_not_kept_once_the_other_server_is_an_interval_ahead() {
    for (first, second) in [(100..101, 125..126), (10..101, 11..132)] {
        let mut stored = Stored::new();
        stored.insert((counter(), "a"), counted(first.step_by(30)));
        stored.insert((counter(), "b"), counted(second.clone().step_by(30)));
        let text = "timestamp(requests_total)";
        let found = PairNode::with(&stored, false).query(text, QueryTimes::Instant(135_000));
        assert_eq!(found[&135_000][""], (second.end - 1) as f64);
    }
}

#[test]
fn an_export_changes_servers_without_a_reset_or_names_the_counter() {
    let times = TimeRange { start_ms: 0, end_ms: 600_000 };
    for (offset, warns) in [(-1.0, false), (-500.0, true), (5e6, true)] {
        let mut stored = Stored::new();
        stored.insert((counter(), "a"), counted((0..300).step_by(15)));
        let late = counted((0..600).step_by(15)).into_iter().map(|(ms, it)| (ms + 50, it + offset));
        stored.insert((counter(), "b"), late.collect());
        let node = PairNode::with(&stored, false);
        let (exported, warnings) = node.export("requests_total", times, Aggregate::Average);
        assert_eq!(warnings.len(), usize::from(warns), "{offset}: {warnings:?}");
        assert!(
            warns || exported.values().all(|it| it.is_sorted_by_key(|it| it.1) && it.len() == 40)
        );
    }
}

#[test]
fn an_export_takes_a_reset_that_both_servers_see_for_no_disagreement() {
    let of_server = |first_s: i64, values: &[f64]| {
        Vec::from_iter((first_s..).step_by(15).zip(values).map(|(s, it)| (s * 1000, *it)))
    };
    let stale = f64::from_bits(proto::STALE_NAN_BITS);
    let stored = Stored::from([
        ((counter(), "a"), of_server(0, &[0.0, 0.0, 0.0, 0.0, stale, 0.0, 0.0])),
        ((counter(), "b"), of_server(7, &[0.0, 0.0, 0.0, 0.0, 1.0, 0.0, 0.0])),
    ]);
    let times = TimeRange { start_ms: 0, end_ms: 600_000 };
    let node = PairNode::with(&stored, false);
    let (exported, warnings) = node.export("requests_total", times, Aggregate::Average);
    assert!(exported.values().flatten().any(|it| it.1 == 1.0), "{exported:?}");
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn an_export_names_a_counter_of_two_senders_with_identical_labels() {
    let twice = counted((0..300).step_by(15))
        .into_iter()
        .flat_map(|(ms, it)| [(ms, it), (ms + 3, it - 1.0)]);
    let node = PairNode::with(&Stored::from([((counter(), ""), twice.collect())]), false);
    let times = TimeRange { start_ms: 0, end_ms: 600_000 };
    let (_, warnings) = node.export("requests_total", times, Aggregate::Average);
    assert!(warnings.len() == 1 && warnings[0].contains("requests_total"), "{warnings:?}");
}
