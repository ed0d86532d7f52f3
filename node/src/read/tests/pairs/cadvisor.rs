//! An exporter that gives each series timestamps of its own, 10 to 20 seconds apart.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::downsampled::downsampled_node;
use super::world::info;
use super::*;

/// `a` has no good scrape during `away_ms`.
fn containers(seed: u64, interval_ms: i64, away_ms: Range<i64>, has_markers: bool) -> Stored {
    let mut random = StdRng::seed_from_u64(seed);
    let firsts_ms = ["a", "b"].map(|it| (it, 20_000 + random.random_range(0..interval_ms)));
    let mut stored = Stored::new();
    for container in 0..[1, 2, 4, 12, 20][seed as usize % 5] {
        let mut refreshes_ms = vec![random.random_range(0..20_000)];
        while let Some(&last_ms @ ..1_500_000) = refreshes_ms.last() {
            refreshes_ms.push(last_ms + random.random_range(10_000..20_000));
        }
        for (server, first_ms) in firsts_ms {
            let samples = stored.entry((info(&container.to_string(), "1"), server)).or_default();
            for time_ms in (first_ms..1_500_000).step_by(interval_ms as usize) {
                let seen_ms = refreshes_ms[refreshes_ms.partition_point(|it| *it <= time_ms) - 1];
                let last = samples.last().copied();
                if server == "b" || !away_ms.contains(&time_ms) {
                    samples.extend(last.is_none_or(|it| it.0 < seen_ms).then_some((seen_ms, 1.0)));
                } else if has_markers && last.is_some_and(|it| it.1 == 1.0) {
                    samples.push((time_ms, f64::from_bits(proto::STALE_NAN_BITS)));
                }
            }
        }
    }
    stored
}

#[test]
fn all_series_show_while_the_first_server_comes_or_goes() {
    let absences =
        [0..700_000, 400_000..410_000, 400_000..500_000, 400_000..900_000, 400_000..1_500_000];
    for (seed, interval_ms) in (0..20).zip([10_000, 15_000, 30_000, 60_000].into_iter().cycle()) {
        for (away_ms, has_markers) in absences.iter().flat_map(|it| [(it, false), (it, true)]) {
            let stored = containers(seed, interval_ms, away_ms.clone(), has_markers);
            let node = PairNode::with(&stored, false);
            let times = TimeRange { start_ms: 0, end_ms: 1_500_000 };
            let exported = PairNode::with(&node.export("info", times, Aggregate::Average).0, false);
            let coarse = downsampled_node(&stored);
            for (reader, node) in [("query", node), ("export", exported), ("5m", coarse)] {
                let found = node.graph("count(info) or vector(0)", 380_000, 1_000_000, 2_000);
                let wrong = found.iter().find(|(_, count)| count[""] != (stored.len() / 2) as f64);
                assert_eq!(wrong, None, "{reader} {seed}: {away_ms:?}, markers: {has_markers}");
            }
        }
    }
}
