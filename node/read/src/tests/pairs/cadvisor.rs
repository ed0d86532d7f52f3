//! An exporter that gives each series timestamps of its own, 10 to 20 seconds apart.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::downsampled::downsampled_node;
use super::world::{info, of_server};
use super::*;

/// `a` has no good scrape during `away_ms`: it is down, or else its scrapes fail.
struct Absence {
    away_ms: Range<i64>,
    is_down: bool,
}

/// One server's samples of a container.
fn scraped(refreshes_ms: &[i64], scrapes_ms: &[i64], absence: &Absence) -> Vec<(i64, f64)> {
    let Absence { away_ms, is_down } = absence;
    let mut samples: Vec<(i64, f64)> = Vec::new();
    let mut is_tracked = false;
    for time_ms in scrapes_ms {
        let next = refreshes_ms.partition_point(|it| it <= time_ms);
        let is_away = away_ms.contains(time_ms);
        if is_away || next == 0 || next == refreshes_ms.len() {
            if std::mem::take(&mut is_tracked) && !(is_away && *is_down) {
                samples.push((*time_ms, f64::from_bits(proto::STALE_NAN_BITS)));
            }
            continue;
        }
        is_tracked = true;
        let seen_ms = refreshes_ms[next - 1];
        // Remote write skips the samples from before its start.
        let is_skipped = *is_down && away_ms.contains(&seen_ms);
        if !is_skipped && samples.last().is_none_or(|it| it.0 < seen_ms) {
            samples.push((seen_ms, 1.0));
        }
    }
    samples
}

/// Some containers run all the time. With `has_churn`, others come and go.
fn containers(seed: u64, absence: &Absence, has_churn: bool) -> Stored {
    let mut random = StdRng::seed_from_u64(seed);
    let interval_ms = [10_000, 15_000, 30_000, 60_000][seed as usize % 4];
    let mut spans_ms = vec![0..2 * END_MS; [1, 2, 4, 12, 20][seed as usize % 5]];
    for _ in 0..8 * usize::from(has_churn) {
        let first_ms = random.random_range(250_000..750_000);
        spans_ms.push(first_ms..first_ms + random.random_range(90_000..200_000));
    }
    let scrapes_ms = [(); 2].map(|()| {
        Vec::from_iter((random.random_range(0..interval_ms)..END_MS).step_by(interval_ms as usize))
    });
    let mut stored = Stored::new();
    for (number, span_ms) in spans_ms.into_iter().enumerate() {
        let next = |ms: &i64| Some(ms + random.random_range(10_000..20_000));
        let refreshes_ms = std::iter::successors(Some(span_ms.start + number as i64), next);
        let refreshes_ms = Vec::from_iter(refreshes_ms.take_while(|ms| *ms < span_ms.end));
        let name = info(&number.to_string(), "1");
        stored.insert((name.clone(), "a"), scraped(&refreshes_ms, &scrapes_ms[0], absence));
        let never = Absence { away_ms: 0..0, is_down: false };
        stored.insert((name, "b"), scraped(&refreshes_ms, &scrapes_ms[1], &never));
    }
    stored.retain(|_, samples| !samples.is_empty());
    stored
}

fn absences() -> impl Iterator<Item = (u64, Absence)> {
    let all = [0..700_000, 400_000..410_000, 400_000..500_000, 400_000..900_000, 400_000..END_MS];
    let each = all.into_iter().flat_map(|it| [(it.clone(), false), (it, true)]);
    each.flat_map(|(away_ms, is_down)| {
        (0..20).map(move |seed| (seed, Absence { away_ms: away_ms.clone(), is_down }))
    })
}

fn shown(node: &PairNode) -> Points {
    node.graph("info", 380_000, 1_000_000, 2_000)
}

#[test]
fn all_series_show_while_the_first_server_comes_or_goes() {
    for (seed, absence) in absences() {
        let stored = containers(seed, &absence, false);
        let expected = shown(&PairNode::with(&of_server(&stored, "b"), false));
        let node = PairNode::with(&stored, false);
        let times = TimeRange { start_ms: 0, end_ms: END_MS };
        let exported = PairNode::with(&node.export("info", times, Aggregate::Average).0, false);
        let coarse = downsampled_node(&stored);
        for (reader, node) in [("query", node), ("export", exported), ("5m", coarse)] {
            let found = shown(&node);
            let wrong = expected.iter().find(|(time_ms, all)| found.get(time_ms) != Some(all));
            let Absence { away_ms, is_down } = &absence;
            assert_eq!(wrong, None, "{reader}, seed {seed}: {away_ms:?}, down: {is_down}");
        }
    }
}

#[test]
fn a_container_shows_without_a_break_from_its_start_until_soon_after_its_end() {
    for (seed, absence) in absences() {
        let stored = containers(seed, &absence, true);
        let found = shown(&PairNode::with(&stored, false));
        let expected = shown(&PairNode::with(&of_server(&stored, "b"), false));
        let case = format!("seed {seed}: {:?}, down: {}", absence.away_ms, absence.is_down);
        for name in BTreeSet::from_iter(expected.values().flat_map(|it| it.keys())) {
            let [found, expected] = [&found, &expected].map(|all| {
                Vec::from_iter(all.iter().filter(|it| it.1.contains_key(name)).map(|it| *it.0))
            });
            let has_break = found.array_windows().any(|[a, b]| b - a > 2_000);
            let late_ms = found.last().unwrap_or(&0) - expected[expected.len() - 1];
            let begins_in_time = found.first().is_some_and(|ms| *ms <= expected[0]);
            assert!(begins_in_time && !has_break, "{name}, {case}: {found:?}");
            assert!((0..150_000).contains(&late_ms), "{name}, {case}: {late_ms} ms late");
        }
    }
}

#[test]
fn an_ended_container_does_not_return_with_the_value_of_a_server_that_has_left() {
    let mut stored = containers(0, &Absence { away_ms: 400_000..END_MS, is_down: true }, false);
    let times_ms = [330_000, 341_000, 358_000, 372_000, 391_000, 403_000, 420_000];
    let mut samples = Vec::from(times_ms.map(|ms| (ms, ms as f64)));
    stored.insert((info("ended", "1"), "a"), samples[..5].to_vec());
    samples.push((435_000, f64::from_bits(proto::STALE_NAN_BITS)));
    stored.insert((info("ended", "1"), "b"), samples);
    let found = PairNode::with(&stored, false).graph("info{pod='ended'}", 400_000, END_MS, 1_000);
    assert_eq!(found.keys().next_back(), Some(&434_000));
}
