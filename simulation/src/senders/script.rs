//! What Prometheus servers scrape in a run, and when it arrives. Times count from the run's start.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::STALE_NAN_BITS;

use crate::random::Random;

pub const SCRAPE_MS: i64 = 15_000;
/// Nothing changes or fails before the rules run.
pub const CALM_MS: i64 = 90_000;
pub const END_MS: i64 = 480_000;
pub const TARGETS: usize = 3;
/// Every counter rises by so much a second.
pub const RATE: f64 = 10.0;

/// Values by metric and by the label `version`, which may be empty.
type Samples = BTreeMap<(&'static str, String), f64>;

#[derive(Clone)]
pub struct Scrape {
    pub time_ms: i64,
    pub sent_ms: i64,
    pub target: usize,
    pub samples: Samples,
}

/// A process that restarts with another version, or with an earlier one.
pub struct Target {
    /// The version from each start on.
    starts: BTreeMap<i64, u64>,
}

impl Target {
    /// A server that returns from its `outage` writes no stale marker for what it has missed, and
    /// itself shows two versions. So nothing changes just then.
    pub fn draw(random: &mut Random, outage: &Range<i64>) -> Target {
        let times = (0..6).map(|_| (random.between(CALM_MS, END_MS), random.below(4)));
        let times = times.filter(|(time_ms, _)| (time_ms - outage.end).abs() > 2 * SCRAPE_MS);
        Target { starts: times.chain([(-3_600_000, 0)]).collect() }
    }

    pub fn restarts_in(&self, times: Range<i64>) -> usize {
        self.starts.range(times).count()
    }

    fn samples(&self, time_ms: i64) -> Samples {
        let (start_ms, version) = self.starts.range(..=time_ms).next_back().expect("a first start");
        let requests = (time_ms - start_ms) as f64 / 1000.0 * RATE;
        [(("build_info", version.to_string()), 1.0), (("requests_total", String::new()), requests)]
            .into()
    }
}

/// One server of an HA pair.
pub struct Server {
    pub failures_percent: u64,
    pub outage: Range<i64>,
    /// Relabeling may drop `up`.
    pub sends_up: bool,
}

impl Server {
    /// In the order in which they are sent.
    pub fn scrapes(&self, targets: &[Target], random: &mut Random) -> Vec<Scrape> {
        let delay_ms = random.between(0, 8_000);
        let mut all = Vec::new();
        for (number, target) in targets.iter().enumerate() {
            let mut before = Samples::new();
            for time_ms in (random.between(0, SCRAPE_MS)..END_MS).step_by(SCRAPE_MS as usize) {
                if self.outage.contains(&time_ms) {
                    before.clear();
                    continue;
                }
                let may_fail = time_ms > CALM_MS && !self.outage.contains(&(time_ms - SCRAPE_MS));
                let fails = may_fail && random.percent(self.failures_percent);
                let found = if fails { Samples::new() } else { target.samples(time_ms) };
                let mut samples = std::mem::replace(&mut before, found.clone());
                samples.values_mut().for_each(|value| *value = f64::from_bits(STALE_NAN_BITS));
                samples.extend(found);
                samples.extend(self.sends_up.then_some((("up", String::new()), f64::from(!fails))));
                all.push(Scrape { time_ms, sent_ms: time_ms + delay_ms, target: number, samples });
            }
        }
        all.sort_by_key(|scrape| scrape.sent_ms);
        all
    }
}

/// The scrapes of a single server that is cut off for some time, and then sends its backlog.
pub fn with_backlog(cut_off: &Range<i64>) -> Vec<Scrape> {
    let all = (0..END_MS).step_by(SCRAPE_MS as usize).map(|time_ms| {
        let sent_ms = match cut_off.contains(&time_ms) {
            true => cut_off.end + (time_ms - cut_off.start) / 30,
            false => time_ms + 1_000,
        };
        let orders = 1e6 + time_ms as f64 / 1000.0 * RATE;
        let samples = [(("orders_total", String::new()), orders), (("up", String::new()), 1.0)];
        Scrape { time_ms, sent_ms, target: TARGETS, samples: samples.into() }
    });
    all.collect()
}
