//! The data for random queries: one tenant, an hour, a sample every 15 seconds.

use std::collections::BTreeMap;

use proto::histogram::{CUSTOM_SCHEMA, FlatHistogram};
use proto::remote_write::RequestWriter;
use proto::{Labels, STALE_NAN_BITS};

use super::random::Random;
use crate::samples::Written;
use crate::write;

/// The tenant. Every series has its label, as in a node's answers.
pub const TENANT: &str = "differential";
/// Label that names the tenant.
pub const TENANT_LABEL: &str = "tenant_id";
/// Milliseconds from the first sample to the last.
pub const SPAN_MS: i64 = 3_600_000;

const STEP_MS: i64 = 15_000;
const STEPS: i64 = SPAN_MS / STEP_MS;
/// Upper bounds of the classic histogram.
const BOUNDS: [&str; 6] = ["0.1", "0.5", "1", "2.5", "5", "+Inf"];

/// All series, with the tenant among their labels. The seed decides everything but the time.
pub fn series(seed: u64, base_ms: i64) -> Vec<Written> {
    let mut data = Data { random: Random::new(seed), base_ms, series: Vec::new() };
    for job in ["api", "web"] {
        for instance in ["a", "b", "c"] {
            for code in ["200", "500"] {
                data.counter(&[("job", job), ("instance", instance), ("code", code)]);
            }
            data.young_counter(&[("job", job), ("instance", instance)]);
        }
        for instance in ["a", "b"] {
            data.histogram(&[("job", job), ("instance", instance)]);
        }
    }
    for job in ["api", "web", "db"] {
        for instance in ["a", "b", "c"] {
            data.gauge(&[("job", job), ("instance", instance)]);
            data.up(&[("job", job), ("instance", instance)]);
        }
        data.build_info(job);
    }
    for instance in ["a", "b", "c", "d"] {
        data.temperature(instance);
    }
    data.odd();
    data.series
}

/// A write request with what [`series`] lacks: types, names with dots, and native histograms.
pub fn latest(seed: u64, base_ms: i64) -> RequestWriter {
    let mut data = Data { random: Random::new(seed), base_ms, series: Vec::new() };
    let mut request = RequestWriter::default();
    for (job, instance) in [("api", "a"), ("api", "b"), ("web", "a"), ("db", "c")] {
        let labels = |name, more: &[(&str, &str)]| {
            write::labels(
                &[&[("__name__", name), ("job", job), ("instance", instance)], more].concat(),
            )
        };
        for (name, more) in [
            ("sent_bytes_total", &[("__type__", "counter"), ("__unit__", "bytes")][..]),
            ("open_files", &[("__type__", "gauge")]),
            ("server.größe", &[("service.name", job)]),
            ("target_info", &[("zone", instance)]),
        ] {
            let samples = (0..STEPS).map(|step| (data.jittered(step), data.number(64))).collect();
            request.series(&labels(name, more), &data.interrupted(samples));
        }
        for (name, schema) in [("took", 1), ("size", 0), ("waited", CUSTOM_SCHEMA)] {
            request.histograms(&labels(name, &[]), &data.native_histogram(schema));
        }
    }
    request
}

struct Data {
    random: Random,
    base_ms: i64,
    series: Vec<Written>,
}

impl Data {
    fn add(&mut self, name: &str, labels: &[(&str, &str)], samples: Vec<(i64, f64)>) {
        let mut pairs = vec![("__name__", name), (TENANT_LABEL, TENANT)];
        pairs.extend_from_slice(labels);
        let labels: Labels = write::labels(&pairs);
        self.series.push((labels, samples));
    }

    /// The time of a sample: regular, on the half second.
    fn at(&self, step: i64) -> i64 {
        self.base_ms + step * STEP_MS + 500
    }

    /// The time of a sample that comes a little early or late.
    fn jittered(&mut self, step: i64) -> i64 {
        let ms = i64::try_from(self.random.below(401)).expect("small") - 200;
        let seconds = i64::try_from(self.random.below(3)).expect("small") - 1;
        self.at(step) + ms + 1000 * seconds
    }

    fn number(&mut self, limit: usize) -> f64 {
        self.random.below(limit) as f64
    }

    /// A counter whose value stays far above its increase, because 2.42 extrapolates towards zero
    /// in another way. A reset therefore halves it. Some samples are missing, and the series may
    /// end and come back.
    fn counter(&mut self, labels: &[(&str, &str)]) {
        let mut value = 1e9 + self.number(1000);
        let mut samples = Vec::new();
        for step in 0..STEPS {
            value += self.number(100);
            if self.random.one_in(60) {
                value = (value / 2.0).floor();
            }
            if !self.random.one_in(12) {
                samples.push((self.jittered(step), value));
            }
        }
        let samples = self.interrupted(samples);
        self.add("requests_total", labels, samples);
    }

    /// A counter that starts from exactly zero within the data and has no gaps.
    fn young_counter(&mut self, labels: &[(&str, &str)]) {
        let begin = i64::try_from(self.random.below(120)).expect("small");
        let mut value = 0.0;
        let mut samples = Vec::new();
        for step in begin..STEPS {
            samples.push((self.at(step), value));
            value = if self.random.one_in(50) { 0.0 } else { value + self.number(9) };
        }
        self.add("young_total", labels, samples);
    }

    /// A gauge that shares no value with another series, so that ranks are clear.
    fn gauge(&mut self, labels: &[(&str, &str)]) {
        let own = self.series.len() as f64 / 1024.0;
        let mut samples = Vec::new();
        for step in 0..STEPS {
            let value = self.number(400) - 100.0 + own;
            if !self.random.one_in(10) {
                samples.push((self.jittered(step), value));
            }
        }
        let samples = self.interrupted(samples);
        self.add("queue_length", labels, samples);
    }

    fn up(&mut self, labels: &[(&str, &str)]) {
        let mut samples = Vec::new();
        for step in 0..STEPS {
            samples.push((self.jittered(step), f64::from(u8::from(!self.random.one_in(8)))));
        }
        let samples = self.interrupted(samples);
        self.add("up", labels, samples);
    }

    fn build_info(&mut self, job: &str) {
        let version = format!("1.{}", self.random.below(3));
        let samples = (0..STEPS).map(|step| (self.at(step), 1.0)).collect();
        self.add("build_info", &[("job", job), ("version", &version)], samples);
    }

    /// Values with all their bits.
    fn temperature(&mut self, instance: &str) {
        let mut value = self.number(40) - 10.0;
        let mut samples = Vec::new();
        for step in 0..STEPS {
            value += (self.number(2001) - 1000.0) / 997.0;
            samples.push((self.jittered(step), value));
        }
        self.add("temperature", &[("instance", instance)], samples);
    }

    fn histogram(&mut self, labels: &[(&str, &str)]) {
        let mut buckets = [0.0; BOUNDS.len()];
        let mut sum = 0.0;
        let mut all: Vec<Vec<(i64, f64)>> = vec![Vec::new(); BOUNDS.len() + 1];
        for step in 0..STEPS {
            let time = self.at(step);
            for (samples, value) in all.iter_mut().zip(buckets.iter().chain([&sum])) {
                samples.push((time, *value));
            }
            for _ in 0..self.random.below(20) {
                let first = self.random.below(BOUNDS.len());
                buckets[first..].iter_mut().for_each(|count| *count += 1.0);
                sum += self.number(64) / 8.0;
            }
        }
        let mut all = all.into_iter();
        let mut count = Vec::new();
        for (bound, samples) in BOUNDS.iter().zip(all.by_ref()) {
            let mut with_bound = labels.to_vec();
            with_bound.push(("le", bound));
            count = samples.clone();
            self.add("latency_bucket", &with_bound, samples);
        }
        self.add("latency_count", labels, count);
        self.add("latency_sum", labels, all.next().expect("one more than bounds"));
    }

    /// A counter that restarts now and then, and is often unchanged.
    fn native_histogram(&mut self, schema: i32) -> Vec<(i64, FlatHistogram)> {
        let custom_values = if schema == CUSTOM_SCHEMA { vec![0.0, 1.0, 2.5] } else { Vec::new() };
        let mut buckets = BTreeMap::new();
        let mut sum = 0.0;
        let samples = (0..STEPS).map(|step| {
            if self.random.one_in(30) {
                buckets.clear();
                sum = 0.0;
            }
            for _ in 0..self.random.below(3) {
                *buckets.entry(self.number(4) as i32).or_insert(0.0) += 1.0;
                sum += self.number(64) / 8.0;
            }
            let histogram = FlatHistogram {
                schema,
                count: buckets.values().fold(0.0, |all, count| all + count),
                sum,
                positive: Vec::from_iter(buckets.clone()),
                custom_values: custom_values.clone(),
                ..FlatHistogram::default()
            };
            (self.jittered(step), histogram)
        });
        samples.collect()
    }

    /// Values at the ends of what a float can be.
    fn odd(&mut self) {
        let kinds = [
            ("nan", f64::NAN),
            ("infinite", f64::INFINITY),
            ("below", f64::NEG_INFINITY),
            ("huge", 1e300),
            ("tiny", 1e-300),
            ("zero", 0.0),
        ];
        for (kind, value) in kinds {
            let samples = (0..STEPS).map(|step| (self.at(step), value)).collect();
            self.add("odd", &[("kind", kind)], samples);
        }
        let mut mixed = Vec::new();
        for step in 0..STEPS {
            let (_, value) = kinds[self.random.below(kinds.len())];
            mixed.push((self.at(step), value));
        }
        self.add("odd", &[("kind", "mixed")], mixed);
    }

    /// Puts a stale marker and a gap after it into the samples of some series.
    fn interrupted(&mut self, mut samples: Vec<(i64, f64)>) -> Vec<(i64, f64)> {
        if self.random.one_in(2) {
            return samples;
        }
        let from = self.random.below(samples.len());
        let to = (from + 1 + self.random.below(60)).min(samples.len());
        samples[from].1 = f64::from_bits(STALE_NAN_BITS);
        samples.drain(from + 1..to);
        samples
    }
}
