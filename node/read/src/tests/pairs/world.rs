//! One target with an info series for each pod, and a counter that rises by 10 a second.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use proto::STALE_NAN_BITS;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::PairNode;

pub(super) const END_MS: i64 = 1_500_000;
pub(super) const LABELS: [&str; 4] = ["__name__", "pod", "site", "v"];

pub(super) type Name = Vec<(&'static str, String)>;
/// The samples of each series and server. The server "" has no replica label.
pub(super) type Stored = BTreeMap<(Name, &'static str), Vec<(i64, f64)>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    Healthy,
    FailedScrapes,
    /// Both servers, one after the other.
    Restarts,
    Outage,
    /// Failed scrapes and an outage, while each series is delivered with a delay of its own.
    LiveEdge,
    /// `b` sees old values of the counter, and one more series.
    Disagreeing,
    Shards,
    /// The pair is stored once, and has a failover.
    Once,
}

pub(super) const SCENARIOS: [Scenario; 8] = [
    Scenario::Healthy,
    Scenario::FailedScrapes,
    Scenario::Restarts,
    Scenario::Outage,
    Scenario::LiveEdge,
    Scenario::Disagreeing,
    Scenario::Shards,
    Scenario::Once,
];

pub(super) struct World {
    pub scenario: Scenario,
    seed: u64,
    pub interval_ms: i64,
    sent: Stored,
    /// When the first server goes down, or the second one takes over.
    down_ms: i64,
    delays_ms: Vec<i64>,
}

struct Pod {
    running_ms: Range<i64>,
    /// Its label from each time on. A pod is pending at first, and its label may flip back.
    labels: BTreeMap<i64, String>,
}

impl Pod {
    fn new(birth_ms: i64, random: &mut StdRng) -> Pod {
        let end_ms =
            if birth_ms == 0 { END_MS } else { birth_ms + random.random_range(60_000..600_000) };
        let mut labels = BTreeMap::from([(birth_ms, "pending".to_owned())]);
        labels.insert(birth_ms + random.random_range(1..20_000), "0".to_owned());
        for _ in 0..(end_ms - birth_ms) / 200_000 {
            labels.insert(
                random.random_range(birth_ms..end_ms),
                random.random_range(0..5).to_string(),
            );
        }
        Pod { running_ms: birth_ms..end_ms, labels }
    }
}

pub(super) fn info(pod: &str, version: &str) -> Name {
    vec![("__name__", "info".to_owned()), ("pod", pod.to_owned()), ("v", version.to_owned())]
}

pub(super) fn counter() -> Name {
    vec![("__name__", "requests_total".to_owned())]
}

/// Adds a scrape, with stale markers for the series that only the `previous` one had.
pub(super) fn scrape(
    stored: &mut Stored,
    server: &'static str,
    time_ms: i64,
    page: BTreeMap<Name, f64>,
    previous: &mut BTreeSet<Name>,
) {
    previous.extend(page.keys().cloned());
    for name in std::mem::replace(previous, page.keys().cloned().collect()) {
        let value = page.get(&name).copied().unwrap_or(f64::from_bits(STALE_NAN_BITS));
        stored.entry((name, server)).or_default().push((time_ms, value));
    }
}

pub(super) fn of_server(stored: &Stored, server: &str) -> Stored {
    stored.iter().filter(|it| it.0.1 == server).map(|(key, it)| (key.clone(), it.clone())).collect()
}

impl World {
    pub(super) fn new(scenario: Scenario, seed: u64) -> World {
        use Scenario::*;
        let random = &mut StdRng::seed_from_u64(seed.wrapping_mul(8) | scenario as u64);
        let interval_ms = 15_000 * random.random_range(1..3);
        let mut births_ms = vec![0; 1 + usize::from(scenario == Shards)];
        let later = 5 * random.random_range(0..2);
        births_ms.extend((0..later).map(|_| random.random_range(1..END_MS)));
        let pods = Vec::from_iter(births_ms.into_iter().map(|ms| Pod::new(ms, random)));
        let weak = random.random_range(0..2);
        let down_ms = random.random_range(400_000..900_000);
        let pause_ms =
            random.random_range(interval_ms..if scenario == Outage { 300_000 } else { 70_000 });
        let mut sent = Stored::new();
        for (number, server) in ["a", "b"].into_iter().enumerate() {
            let is_weak = number == weak;
            // The other server goes down once the first one has scraped again.
            let later_ms = pause_ms + interval_ms + random.random_range(0..60_000);
            let from_ms = if is_weak { down_ms } else { down_ms + later_ms };
            let is_down = matches!(scenario, Restarts | Disagreeing)
                || is_weak && matches!(scenario, Outage | LiveEdge);
            let is_failing = is_weak && matches!(scenario, FailedScrapes | LiveEdge);
            let lag_ms = if scenario == Disagreeing && server == "b" { 45_000 } else { 0 };
            let mut previous = BTreeSet::new();
            for time_ms in
                (random.random_range(1..interval_ms)..END_MS).step_by(interval_ms as usize)
            {
                // Some scrapes are a few milliseconds late.
                let time_ms = time_ms + random.random_range(-100..9).max(0);
                if is_down && (from_ms..from_ms + pause_ms).contains(&time_ms) {
                    // A server that restarts forgets its markers.
                    previous.clear();
                    continue;
                }
                let mut page =
                    BTreeMap::from([(counter(), 1e6 + (time_ms - lag_ms) as f64 / 100.0)]);
                page.extend((lag_ms > 0).then(|| (info("extra", "0"), 1.0)));
                for (at, pod) in pods.iter().enumerate() {
                    if pod.running_ms.contains(&time_ms) && (scenario != Shards || at % 2 == number)
                    {
                        let (_, label) = pod.labels.range(..=time_ms).next_back().unwrap();
                        page.insert(info(&at.to_string(), label), 1.0);
                    }
                }
                if is_failing && random.random_range(0..100) < 15 {
                    page.clear();
                }
                scrape(&mut sent, server, time_ms, page, &mut previous);
            }
        }
        let delays_ms = sent.keys().map(|_| random.random_range(0..5_000)).collect();
        World { scenario, seed, interval_ms, sent, down_ms, delays_ms }
    }

    pub(super) fn node(&self) -> PairNode {
        match self.scenario {
            Scenario::Once => PairNode::with(&self.stored_once(), true),
            _ => PairNode::with(&self.sent, false),
        }
    }

    pub(super) fn alone(&self, server: &str) -> PairNode {
        PairNode::with(&of_server(&self.sent, server), false)
    }

    /// Whether only one server of a pair that is stored once has seen a version of this pod, in its
    /// scrape next to the failover. Both servers' last scrapes then share a series without a label,
    /// where no reader can tell them apart. See "Known limits".
    pub(super) fn is_torn_by_failover(&self, pod: &str) -> bool {
        let near_ms = self.down_ms - 2 * self.interval_ms..self.down_ms + self.interval_ms;
        let [a, b] = ["a", "b"].map(|server| {
            let own = self.sent.iter().filter(|((name, of), samples)| {
                let mut values = samples.iter().filter(|it| !it.1.is_nan());
                *of == server
                    && name.contains(&("pod", pod.to_owned()))
                    && values.any(|it| near_ms.contains(&it.0))
            });
            BTreeSet::from_iter(own.map(|((name, _), _)| name))
        });
        self.scenario == Scenario::Once && a != b
    }

    /// Whether the exported counter gives its true increase elsewhere, within 1%.
    pub(super) fn has_right_increase(&self, exported: &Stored) -> bool {
        let (minutes, error_max) = match self.scenario {
            // Prometheus stops at half the mean distance if an edge is further away than that and
            // a tenth. Each filled gap shortens the mean, and these have many.
            Scenario::FailedScrapes | Scenario::LiveEdge => (20, self.interval_ms as f64 / 1e6),
            // The value that would avoid a long distance is not stored, or would be a reset.
            Scenario::Once | Scenario::Disagreeing => (20, 0.01),
            _ => (10, 0.01),
        };
        let text = format!("increase(requests_total[{minutes}m])");
        let first_ms = 300_000 + minutes * 60_000;
        let found = PairNode::with(exported, false).graph(&text, first_ms, END_MS, 1_000);
        let errors = found.values().map(|it| (it[""] / (minutes * 600) as f64 - 1.0).abs());
        errors.reduce(f64::max).is_some_and(|error| error < error_max)
    }

    /// The samples of the two minutes up to a time, for a failed test.
    pub(super) fn before(&self, time_ms: i64) -> String {
        let each = self.sent.iter().filter_map(|((name, server), samples)| {
            let near = samples.iter().filter(|it| (time_ms - 120_000..=time_ms).contains(&it.0));
            let near = Vec::from_iter(near);
            (!near.is_empty()).then(|| format!("\n{server} {name:?}: {near:?}"))
        });
        format!("{self}, at {time_ms}:{}", String::from_iter(each))
    }

    pub(super) fn arrived_all(&self) -> Stored {
        self.sent.clone()
    }

    pub(super) fn arrived_by(&self, now_ms: i64) -> Stored {
        let each = self.sent.iter().zip(&self.delays_ms).map(|((key, samples), delay_ms)| {
            let times_ms = now_ms - 600_000..=now_ms - delay_ms;
            (key.clone(), samples.iter().copied().filter(|it| times_ms.contains(&it.0)).collect())
        });
        each.collect()
    }

    /// `a` is elected, and then `b`. A value without a counterpart keeps its label, and loses its
    /// stale marker.
    fn stored_once(&self) -> Stored {
        let World { down_ms, interval_ms, .. } = *self;
        let mut stored = Stored::new();
        for name in BTreeSet::from_iter(self.sent.keys().map(|(name, _)| name)) {
            let [a, b] = ["a", "b"]
                .map(|it| self.sent.get(&(name.clone(), it)).cloned().unwrap_or_default());
            let mut elected = Vec::from_iter(a.into_iter().filter(|it| it.0 <= down_ms));
            let last_ms = elected.last().map(|it| it.0);
            let floor_ms = last_ms.map_or(i64::MIN, |ms| ms + 5_000).max(down_ms - interval_ms);
            for &(time_ms, value) in &b {
                if time_ms >= floor_ms || value.is_nan() && time_ms > down_ms - interval_ms {
                    elected.push((time_ms.max(last_ms.unwrap_or(0) + 1), value));
                }
            }
            let fills = b.into_iter().filter(|(time_ms, value)| {
                let mut near = elected.iter().map(|it| time_ms - it.0);
                !value.is_nan()
                    && *time_ms < down_ms - interval_ms
                    && !near.any(|ms| (-60_000..=interval_ms * 3 / 2).contains(&ms))
            });
            stored.insert((name.clone(), "b"), fills.collect());
            stored.insert((name.clone(), ""), elected);
        }
        stored
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with seed {}, down at {}", self.scenario, self.seed, self.down_ms)
    }
}
