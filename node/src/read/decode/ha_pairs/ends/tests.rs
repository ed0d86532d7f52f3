//! Servers scrape a target that always has one series, whose label changes. Times are seconds.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::{FloatHistogram, STALE_NAN_BITS, is_stale};
use query::Aggregate;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::read::context::TimeRange;
use crate::read::decode::ha_pairs::{follow_one, with_ends};
use crate::read::decode::samples::SampleSpec;

const END_S: i64 = 900;

/// A Prometheus server.
#[derive(Debug, Default)]
struct Server {
    /// The label that each scrape found; `None` if it failed.
    scrapes: BTreeMap<i64, Option<u32>>,
    /// The server is down, and forgets which series it had.
    outage_s: Range<i64>,
    delay_s: i64,
}

impl Server {
    fn samples(&self, label: u32, start_s: i64, now_s: i64) -> Columns {
        let mut samples = Columns::default();
        let mut seen_s = None;
        for (&time_s, found) in self.scrapes.range(..=now_s - self.delay_s) {
            let is_found = *found == Some(label);
            let is_known = seen_s.is_some_and(|s| !(s + 1..=time_s).contains(&self.outage_s.start));
            if time_s >= start_s && (is_found || is_known) {
                let time_ms = time_s * 1000;
                match (is_found, label % 2) {
                    (true, 0) => samples.push_histogram(time_ms, FloatHistogram::default().into()),
                    (true, _) => samples.push(time_ms, 1.0),
                    (false, _) => samples.push(time_ms, f64::from_bits(STALE_NAN_BITS)),
                }
            }
            seen_s = is_found.then_some(time_s);
        }
        samples
    }
}

/// The series of a read from `start_s` to `end_s`, with the samples that have arrived by `now_s`.
fn read(servers: &[Server], start_s: i64, end_s: i64, now_s: i64) -> BTreeMap<u32, Columns> {
    let times = TimeRange { start_ms: start_s * 1000, end_ms: end_s * 1000 };
    let wanted = SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 };
    let labels = servers.iter().flat_map(|server| server.scrapes.range(start_s..=end_s + 60));
    let labels = BTreeSet::from_iter(labels.filter_map(|(_, label)| *label));
    let stored = Vec::from_iter(labels.iter().map(|label| -> (Vec<u64>, Vec<Columns>) {
        let all = (0..).zip(servers.iter().map(|it| it.samples(*label, start_s, now_s)));
        all.filter(|(_, samples)| !samples.is_empty()).unzip()
    }));
    let start_ms = times.start_ms;
    let all = stored.iter().map(|(servers, samples)| Copies { samples, servers, start_ms });
    let mut family = PairFamily::default();
    all.clone().for_each(|copies| family.add(copies.survey(|_| {})));
    let merged = all.map(|copies| {
        let ends = copies.ends(&family, times.end_ms);
        let each = copies.samples.iter().map(|samples| with_ends(samples, &ends, times));
        let merged = each.reduce(|first, second| {
            let mut both = Columns::default();
            follow_one(&first, &second, &wanted, &mut both);
            both
        });
        merged.unwrap_or_default()
    });
    labels.into_iter().zip(merged).collect()
}

fn shown(series: &BTreeMap<u32, Columns>, time_s: i64) -> Vec<u32> {
    let shown = series.iter().filter(|(_, samples)| {
        let count = samples.timestamps.partition_point(|time_ms| *time_ms <= time_s * 1000);
        count.checked_sub(1).is_some_and(|at| {
            !is_stale(samples.values[at]) && samples.timestamps[at] > (time_s - 300) * 1000
        })
    });
    shown.map(|(label, _)| *label).collect()
}

/// Two or three servers. One is healthy, and the others fail scrapes, restart or stop.
fn random_servers(seed: u64) -> Vec<Server> {
    let mut random = StdRng::seed_from_u64(seed);
    let interval_s: i64 = 15 * random.random_range(1..3);
    let mut labels = BTreeMap::from([(0, 0)]);
    for _ in 0..8 {
        // With so few values, labels often flip back.
        labels.insert(random.random_range(100..END_S), random.random_range(0..5));
    }
    let count: i64 = random.random_range(2..4);
    let healthy = random.random_range(0..count);
    let servers = (0..count).map(|number| {
        let down_s = if number == healthy { END_S } else { random.random_range(100..2 * END_S) };
        let outage_s = down_s..down_s + random.random_range(interval_s..500);
        let all = (random.random_range(0..interval_s)..END_S).step_by(interval_s as usize);
        let scrapes = all.filter(|time_s| !outage_s.contains(time_s)).map(|time_s| {
            let fails = number != healthy && time_s > 100 && random.random_range(0..6) == 0;
            (time_s, labels.range(..=time_s).next_back().map(|it| *it.1).filter(|_| !fails))
        });
        Server { scrapes: scrapes.collect(), outage_s, delay_s: random.random_range(0..12) }
    });
    servers.collect()
}

#[test]
fn a_target_with_one_series_shows_one_through_churn_failed_scrapes_and_outages() {
    for seed in 0..8 {
        let servers = random_servers(seed);
        let graph = read(&servers, 0, END_S, 2 * END_S);
        for time_s in (60..END_S).step_by(7) {
            let past = read(&servers, time_s - 299, time_s, 2 * END_S);
            let now = read(&servers, time_s - 299, time_s, time_s);
            for (kind, series) in [("graph", &graph), ("past", &past), ("now", &now)] {
                let found = shown(series, time_s);
                let is_right = found.len() == 1 || found.len() > 1 && is_excused(&servers, time_s);
                assert!(is_right, "seed {seed}, {kind} at {time_s}: {found:?}");
            }
        }
    }
}

/// A restarted server writes no marker for a series that ended meanwhile. For one interval, its
/// first scrape cannot be told from one that has arrived only in part.
fn is_excused(servers: &[Server], time_s: i64) -> bool {
    servers.iter().any(|server| {
        let mut after = server.scrapes.range(server.outage_s.end..);
        let first = after.find(|(_, found)| found.is_some());
        first.is_some_and(|(first_s, _)| (*first_s..first_s + 42).contains(&time_s))
    })
}

/// Scrapes every 30 s. A digit is the label that a scrape finds, and `x` is a failure.
fn server(first_s: i64, scrapes: &str) -> Server {
    let found = scrapes.chars().map(|label| label.to_digit(10));
    Server { scrapes: (first_s..).step_by(30).zip(found).collect(), ..Server::default() }
}

#[test]
fn the_newest_successful_scrape_decides() {
    // The expected labels just after each scrape of the first server and of the second.
    for (first, second, expected) in [
        ("11222", "11222", "1 1 1 1 2 2 2 2 2 2"),
        ("11122", "11222", "1 1 1 1 1 2 2 2 2 2"),
        ("11x11", "11111", "1 1 1 1 1 1 1 1 1 1"),
        ("11x22", "11222", "1 1 1 1 1 2 2 2 2 2"),
        ("11x22", "11122", "1 1 1 1 1 1 2 2 2 2"),
        ("11211", "11111", "1 1 1 1 2 1 1 1 1 1"),
        ("11233", "11333", "1 1 1 1 2 3 3 3 3 3"),
        ("11122", "11", "1 1 1 1 1 1 2 2 2 2"),
        ("11xxx", "11", "1 1 1 1 1 1 1 - - -"),
        ("11xx1", "11xx1", "1 1 1 1 1 - - - 1 1"),
        // Servers that share no series are not a pair.
        ("11111", "22222", "1 12 12 12 12 12 12 12 12 12"),
    ] {
        let servers = [server(0, first), server(12, second)];
        let found = (0..10).map(|step| {
            let time_s = step * 15;
            let labels = shown(&read(&servers, time_s - 299, time_s, time_s), time_s);
            format!("{:-<1}", String::from_iter(labels.iter().map(u32::to_string)))
        });
        assert_eq!(Vec::from_iter(found).join(" "), expected, "{first} and {second}");
    }
}

#[test]
fn up_decides_while_the_next_sample_of_the_other_server_is_missing() {
    let samples = [server(0, "11x"), server(12, "11")].map(|it| it.samples(1, 0, END_S));
    let copies = Copies { samples: &samples, servers: &[0, 1], start_ms: 0 };
    for (has_failed, end_s) in [(Some(false), 60), (None, 102), (Some(true), 132)] {
        let mut family = PairFamily::default();
        family.has_failed.insert(Scrape { time_ms: 60_000, server: 0 }, has_failed);
        assert_eq!(copies.ends(&family, 60_000), [end_s * 1000]);
    }
}

#[test]
fn a_scrape_that_has_arrived_in_part_ends_no_series() {
    // One series has all of these scrapes, and the other one lacks the newest.
    for scrapes in [
        [["1111x", "11111"], ["1111x", "1111"]],
        [["1111x1", "11111"], ["1111x", "11111"]],
        [["1111x1", "1111"], ["1111x", "1111"]],
        [["1", "1"], ["1", ""]],
    ] {
        let series = scrapes.map(|[first, second]| {
            [server(0, first), server(12, second)].map(|it| it.samples(1, 0, END_S))
        });
        let [whole, late] = series.each_ref().map(|samples| Copies {
            samples,
            servers: &[0, 1],
            start_ms: -60_000,
        });
        let mut family = whole.survey(|_| {});
        family.add(late.survey(|_| {}));
        assert_eq!(late.ends(&family, 0), late.ends(&PairFamily::default(), 0), "{scrapes:?}");
    }
}

#[test]
fn a_new_series_of_another_pair_is_no_successor() {
    let labels_and_starts = [(1, 304), (1, 307), (3, 309), (3, 311)];
    let servers = labels_and_starts.map(|(label, start_s)| {
        let scrapes = (start_s..END_S).step_by(15).map(|time_s| (time_s, Some(label)));
        Server { scrapes: scrapes.collect(), ..Server::default() }
    });
    let graph = read(&servers, 0, END_S, END_S);
    for time_s in 309..400 {
        assert_eq!(shown(&graph, time_s), [1, 3], "at {time_s}");
    }
}

#[test]
fn a_correction_without_a_replica_label_hides_nothing_and_is_not_hidden() {
    let copy = |times_s: Range<i64>, interval_s: usize| {
        let mut samples = Columns::default();
        times_s.step_by(interval_s).for_each(|time_s| samples.push(time_s * 1000, 1.0));
        samples
    };
    let up = [copy(25..END_S, 60), copy(55..END_S, 60)];
    for (first_s, interval_s) in [(445, 60), (420, 60), (430, 120), (400, 240), (120, 300)] {
        // The pair has always had one corrected series. Another one begins, as does a kept one.
        let old =
            [copy(25..100, 60), copy(55..100, 60), copy(first_s % 60 + 120..END_S, interval_s)];
        let new = [copy(first_s..END_S, interval_s)];
        let kept = [copy(445..END_S, 60), copy(415..END_S, 60)];
        let all = [(&old[..], &[0, 1, UNLABELED][..]), (&new, &[UNLABELED]), (&kept, &[0, 1])];
        let all = all.map(|(samples, servers)| Copies { samples, servers, start_ms: 0 });
        let mut family = PairFamily::default();
        all.iter().for_each(|copies| family.add(copies.survey(|_| {})));
        (0..).zip(&up).for_each(|(server, up)| family.add_up(server, up));
        let ends = all.map(|copies| copies.ends(&family, END_S * 1000));
        assert!(ends.iter().all(Vec::is_empty), "{first_s} {interval_s}: {ends:?}");
    }
}

#[test]
fn a_series_that_has_moved_to_another_shard_neither_ends_nor_replaces_one_of_the_first() {
    let samples = |times_s: Range<i64>, marker_s: Option<i64>| {
        let mut all = Columns::default();
        times_s.step_by(30).for_each(|time_s| all.push(time_s * 1000, 1.0));
        marker_s.iter().for_each(|time_s| all.push(time_s * 1000, f64::from_bits(STALE_NAN_BITS)));
        all
    };
    let moved = [samples(9..309, Some(309)), samples(321..END_S, None)];
    let new = [samples(399..END_S, None)];
    let servers = [1, 1 << SHARD_SHIFT | 2];
    let both = [&moved[..], &new].map(|samples| Copies {
        samples,
        servers: &servers[..samples.len()],
        start_ms: 0,
    });
    let mut family = PairFamily::default();
    both.iter().for_each(|copies| family.add(copies.survey(|_| {})));
    for copies in both {
        let ends_ms = copies.ends(&family, END_S * 1000);
        assert!(ends_ms.iter().all(|end_ms| *end_ms < 321_000), "{ends_ms:?}");
    }
}
