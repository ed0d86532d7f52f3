//! Generates what a small site exposes, as one server or an HA pair scrapes it.

use std::ops::Range;

use proto::Times;
use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{RequestWriter, Series};
use tests::write;

pub const MINUTE_MS: i64 = 60_000;
pub const MINUTES: i64 = 2 * 1_440;
/// The target of `requests_total{n="1"}` is down in these minutes.
pub const GAP: Range<i64> = 612..642;
/// Counters change in ticks of ten seconds, and are scraped in every third.
const TICK_MS: i64 = 10_000;
/// The minutes in which each server of the pair is down.
const OUTAGES: [[Range<i64>; 2]; 2] = [[200..390, 1_428..1_452], [770..790, 1_460..1_600]];

/// A number below `bound` that depends only on the seed.
pub fn draw(seed: i64, bound: i64) -> i64 {
    let mixed =
        (0..3).fold(seed as u64 + 1, |x, _| (x ^ x >> 29).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (mixed >> 33) as i64 % bound
}

/// A day's wave with noise.
fn traffic(tick: i64) -> f64 {
    let wave = (tick as f64 / 8_640.0 * std::f64::consts::TAU).sin();
    ((100.0 + 60.0 * wave) * (0.7 + draw(tick, 60) as f64 / 100.0)).round()
}

pub struct Counter {
    pub name: &'static str,
    label: (&'static str, String),
    minutes: Range<i64>,
    gap: Range<i64>,
    restart_minutes: i64,
    /// The increase in a tick.
    rise: fn(i64) -> f64,
}

pub fn counters() -> Vec<Counter> {
    let mut all = vec![
        Counter::new("requests_total", 0, traffic),
        Counter { gap: GAP, ..Counter::new("requests_total", 1, traffic) },
        Counter::new("cron_total", 0, |tick| f64::from(tick % 360 == 9)),
        Counter::new("batch_total", 0, |tick| if tick % 8_640 == 32 { 9_000.0 } else { 0.25 }),
        Counter::new("native", 0, traffic),
        Counter { restart_minutes: MINUTES, ..Counter::new("disk_bytes", 0, traffic) },
        Counter::new("deltas", 0, traffic).with("__temporality__", "delta"),
        Counter::new("classic_bucket", 0, |tick| traffic(tick).min(70.0)).with("le", "1"),
        Counter::new("classic_bucket", 0, traffic).with("le", "2"),
        Counter::new("classic_bucket", 0, traffic).with("le", "+Inf"),
    ];
    all.extend((0..24).map(|pod| {
        let first = pod * 110 + draw(pod, 50);
        let minutes = first..first + 20 + draw(pod + 100, 280);
        Counter { minutes, ..Counter::new("pod_cpu_total", pod, traffic) }
    }));
    all
}

impl Counter {
    fn new(name: &'static str, number: i64, rise: fn(i64) -> f64) -> Counter {
        let label = ("n", number.to_string());
        let restart_minutes = 677 + 300 * number;
        Counter { name, label, minutes: 0..MINUTES, gap: 0..0, restart_minutes, rise }
    }

    fn with(self, name: &'static str, value: &str) -> Counter {
        Counter { label: (name, value.to_owned()), ..self }
    }

    fn ticks(&self) -> Range<i64> {
        6 * self.minutes.start..6 * self.minutes.end
    }

    /// All that it has counted, also what no scrape saw.
    pub fn total(&self) -> f64 {
        self.ticks().map(self.rise).sum()
    }

    fn scraped(&self, start_ms: i64, server: Option<usize>) -> Vec<(Times, f64)> {
        let outages = server.map_or(&[][..], |server| &OUTAGES[server]);
        let mut samples = Vec::new();
        let mut value = 0.0;
        for tick in self.ticks() {
            if tick % (6 * self.restart_minutes) == 0 || self.name == "deltas" && tick % 3 == 1 {
                value = 0.0;
            }
            value += (self.rise)(tick);
            let is_down = outages.iter().chain([&self.gap]).any(|it| it.contains(&(tick / 6)));
            if tick as usize % 3 == server.unwrap_or(0) && !is_down {
                samples.push((Times::at(start_ms + tick * TICK_MS + 7_000), value));
            }
        }
        samples
    }

    /// Adds its series for one server and for a pair. Returns the number of samples.
    pub fn write(&self, start_ms: i64, request: &mut RequestWriter) -> usize {
        let mut count = 0;
        for (source, replica, server) in
            [("one", "", None), ("pair", "a", Some(0)), ("pair", "b", Some(1))]
        {
            let labels = write::labels(&[
                ("__name__", self.name),
                (self.label.0, &self.label.1),
                ("prometheus_replica", replica),
                ("source", source),
            ]);
            // Deltas are pushed, so both servers get the same ones.
            let samples = &self.scraped(start_ms, server.filter(|_| self.name != "deltas"));
            count += samples.len();
            if self.name == "native" {
                let histograms = &Vec::from_iter(samples.iter().map(|it| (it.0, histogram(it.1))));
                request.series(&labels, Series { histograms, ..Series::default() });
            } else {
                request.series(&labels, Series { samples, ..Series::default() });
            }
        }
        count
    }
}

fn histogram(count: f64) -> FlatHistogram {
    let slow = count.powf(0.9).floor();
    let positive = [(0, count - slow), (1, slow)].into_iter().collect();
    FlatHistogram { count, sum: count + slow, positive, ..FlatHistogram::default() }
}
