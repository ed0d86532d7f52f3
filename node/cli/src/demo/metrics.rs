//! The metrics of the demo's targets. Each value is a function of time alone, so that the history,
//! the live samples and an earlier run in the same directory fit together.

use std::f64::consts::TAU;
use std::hash::BuildHasher;
use std::ops::RangeInclusive;

use proto::histogram::FlatHistogram;
use proto::maps::FixedHasher;
use proto::{Exemplar, Labels, MetadataEntry, MetricType};

/// How the values of a series change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Course {
    Constant(f64),
    /// Grows by about this much each second.
    Counter(f64),
    /// Swings around the first number, by less than the second.
    Gauge(f64, f64),
}

/// A metric's name, the value of its label `code` or "", and its course.
pub(super) const SERIES: [(&str, &str, Course); 9] = [
    ("up", "", Course::Constant(1.0)),
    ("scrape_duration_seconds", "", Course::Gauge(0.012, 0.006)),
    ("scrape_samples_scraped", "", Course::Constant(9.0)),
    ("process_cpu_seconds_total", "", Course::Counter(0.022)),
    ("process_resident_memory_bytes", "", Course::Gauge(6.4e7, 2.0e7)),
    ("process_open_fds", "", Course::Gauge(24.0, 8.0)),
    ("http_requests_total", "200", Course::Counter(37.0)),
    ("http_requests_total", "404", Course::Counter(2.0)),
    ("http_requests_total", "500", Course::Counter(1.0)),
];

/// The same latencies are exposed as a classic and as a native histogram.
pub(super) const CLASSIC: &str = "http_request_duration_seconds";
pub(super) const NATIVE: &str = "rpc_duration_seconds";
/// The `le` of the classic buckets.
pub(super) const BOUNDS: [&str; 10] =
    ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1.0", "2.5", "+Inf"];

const METADATA: [(&str, MetricType, &str); 9] = [
    ("up", MetricType::Gauge, "Whether the last scrape of the target succeeded."),
    ("scrape_duration_seconds", MetricType::Gauge, "Duration of the last scrape."),
    ("scrape_samples_scraped", MetricType::Gauge, "Samples in the last scrape."),
    ("process_cpu_seconds_total", MetricType::Counter, "CPU time that the process has used."),
    ("process_resident_memory_bytes", MetricType::Gauge, "Resident memory of the process."),
    ("process_open_fds", MetricType::Gauge, "Open file descriptors."),
    ("http_requests_total", MetricType::Counter, "HTTP requests by status code."),
    (CLASSIC, MetricType::Histogram, "Latency of HTTP requests, as a classic histogram."),
    (NATIVE, MetricType::Histogram, "Latency of remote calls, as a native histogram."),
];

/// A period in seconds, and the share of the mean by which it swings. The shares of one load add up
/// to less than 1, so that counters never fall.
type Wave = (f64, f64);

const TRAFFIC: &[Wave] =
    &[(86_400.0, 0.35), (17_000.0, 0.1), (3_180.0, 0.06), (440.0, 0.05), (97.0, 0.02)];
/// Kinds of requests: how many arrive each second, their waves, and their median duration.
const REQUESTS: [(f64, &[Wave], f64); 3] = [
    (30.0, TRAFFIC, 0.012),
    (9.0, &[(1_500.0, 0.7), (310.0, 0.25)], 0.07),
    (5.0, &[(2_400.0, 0.98)], 0.5),
];
/// Four native buckets for each doubling, from 2 ms to 2.8 s.
const SCHEMA: i32 = 2;
const INDEXES: RangeInclusive<i32> = -35..=6;
/// The standard deviation of durations, in buckets.
const SPREAD: f64 = 2.5;
/// Counters start again after this time, about half a year.
const RESTART_MS: i64 = 1 << 34;

pub(super) fn metadata() -> impl Iterator<Item = MetadataEntry> {
    METADATA.into_iter().map(|(family, metric_type, help)| MetadataEntry {
        family: family.to_owned(),
        metric_type,
        help: help.to_owned(),
        unit: String::new(),
    })
}

fn angles(waves: &[Wave], time_ms: i64, phase: f64) -> impl Iterator<Item = (Wave, f64)> {
    waves.iter().map(move |wave| (*wave, TAU * uptime(time_ms) / wave.0 + phase))
}

fn uptime(time_ms: i64) -> f64 {
    time_ms.rem_euclid(RESTART_MS) as f64 / 1000.0
}

/// The integral of a load whose mean is 1.
fn total(waves: &[Wave], time_ms: i64, phase: f64) -> f64 {
    let swings = angles(waves, time_ms, phase)
        .map(|((period, share), angle)| share * period / TAU * (1.0 - angle.cos()));
    uptime(time_ms) + swings.sum::<f64>()
}

impl Course {
    /// `phase` tells targets apart.
    pub(super) fn value(self, time_ms: i64, phase: f64) -> f64 {
        match self {
            Course::Constant(value) => value,
            Course::Counter(rate) => rounded(rate * total(TRAFFIC, time_ms, phase), rate),
            Course::Gauge(middle, swing) => {
                let all = angles(TRAFFIC, time_ms, phase).map(|(wave, angle)| wave.1 * angle.sin());
                rounded(middle + swing * all.sum::<f64>(), middle)
            }
        }
    }
}

/// Small metrics are times; all others count something.
fn rounded(value: f64, scale: f64) -> f64 {
    if scale < 1.0 { (value * 1e6).round() / 1e6 } else { value.round() }
}

pub(super) fn upper_bound(index: f64) -> f64 {
    (index / f64::from(1 << SCHEMA)).exp2()
}

fn index_of(seconds: f64) -> f64 {
    seconds.log2() * f64::from(1 << SCHEMA)
}

/// The durations of all requests so far.
pub(super) fn latencies(time_ms: i64, phase: f64) -> FlatHistogram {
    let kinds = REQUESTS
        .map(|(rate, waves, median)| (rate * total(waves, time_ms, phase), index_of(median)));
    let positive = Vec::from_iter(INDEXES.map(|index| {
        let counts = kinds.iter().map(|(count, middle)| {
            let distance = (f64::from(index) - middle) / SPREAD;
            count * (-distance * distance / 2.0).exp() / (SPREAD * TAU.sqrt())
        });
        (index, counts.sum::<f64>().floor())
    }));
    let durations = positive.iter().map(|(at, count)| upper_bound(f64::from(*at) - 0.5) * count);
    FlatHistogram {
        schema: SCHEMA,
        count: positive.iter().map(|(_, count)| count).sum(),
        sum: durations.sum(),
        positive,
        ..FlatHistogram::default()
    }
}

/// A traced request, for one in eight scrapes.
pub(super) fn exemplar(time_ms: i64, phase: f64) -> Option<Exemplar> {
    let draw = |salt: u8| FixedHasher::default().hash_one((time_ms, phase.to_bits(), salt));
    if (draw(0) >> 32) % 8 != 0 {
        return None;
    }
    let (_, _, median) = REQUESTS[(draw(1) >> 32) as usize % REQUESTS.len()];
    let deviation = (draw(2) as f64 / u64::MAX as f64 - 0.5) * 3.0 * SPREAD;
    let trace_id = format!("{:016x}{:016x}", draw(3), draw(4));
    Some(Exemplar {
        timestamp_ms: time_ms,
        value: rounded(upper_bound(index_of(median) + deviation), 0.0),
        labels: Labels::from_pairs([("trace_id", trace_id.as_str())]).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_buckets_never_fall_in_a_day() {
        for time_ms in (0..86_400_000).step_by(61_000).map(|ms| 1_700_000_000_000 + ms) {
            for (name, _, course) in SERIES {
                let [before, after] = [0, 5_000].map(|ms| course.value(time_ms + ms, 3.0));
                assert!(after > 0.0, "{name}");
                assert!(after > before || !matches!(course, Course::Counter(_)), "{name}");
            }
            let [before, after] = [0, 5_000].map(|ms| latencies(time_ms + ms, 3.0));
            assert!(before.positive.iter().zip(&after.positive).all(|(a, b)| a.1 <= b.1));
            assert!(before.count < after.count);
        }
    }
}
