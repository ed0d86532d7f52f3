//! The clients of an engine run: random batches of several tenants. All have the same series, but
//! their values differ.

use std::collections::VecDeque;

use proto::ids::tenant_seed;
use proto::{Epoch, Labels, STALE_NAN_BITS, SampleBatch, SeriesId, TenantName};

use crate::engine::knobs::Knobs;
use crate::engine::node::CLUSTER_SEED;
use crate::random::Random;

/// Sent samples that a client keeps, to send them again with the same or another value.
const SENT_SAMPLES_MAX: usize = 600;
/// Most series of a batch.
const BATCH_SERIES_MAX: u64 = 6;

struct Tenant {
    name: TenantName,
    series: Vec<(SeriesId, Labels)>,
    /// Series, timestamp and bits of the value.
    sent: VecDeque<(usize, i64, u64)>,
}

/// The kind of samples that a batch has for a series.
#[derive(Clone, Copy)]
enum Shape {
    InOrder,
    CatchUp,
    OutOfOrder,
    Duplicates,
    Conflicts,
}

pub struct Workload {
    tenants: Vec<Tenant>,
    window_ms: i64,
}

impl Workload {
    pub fn new(knobs: &Knobs) -> Workload {
        let tenants = (0..knobs.tenants).map(|number| Tenant::new(number, knobs));
        Workload { tenants: tenants.collect(), window_ms: knobs.window_ms }
    }

    pub fn tenants(&self) -> Vec<TenantName> {
        self.tenants.iter().map(|tenant| tenant.name.clone()).collect()
    }

    /// The next batch of a random tenant, with the labels of every series.
    pub fn batch(&mut self, now_ms: i64, random: &mut Random) -> SampleBatch {
        let number = random.index(self.tenants.len());
        let tenant = &mut self.tenants[number];
        let window_ms = self.window_ms;
        let mut batch = SampleBatch::new(tenant.name.clone(), Epoch(1));
        for _ in 0..=random.below(BATCH_SERIES_MAX) {
            let series = random.index(tenant.series.len());
            let shape = random.weighted([
                (50, Shape::InOrder),
                (3, Shape::CatchUp),
                (20, Shape::OutOfOrder),
                (15, Shape::Duplicates),
                (12, Shape::Conflicts),
            ]);
            let samples = match shape {
                Shape::InOrder => in_order(number, now_ms, 1 + random.below(8), 500, random),
                Shape::CatchUp => in_order(number, now_ms, 60 + random.below(200), 20, random),
                Shape::OutOfOrder => out_of_order(number, now_ms, window_ms, random),
                Shape::Duplicates => tenant.again(series, random, &mut |_, bits| bits),
                Shape::Conflicts => {
                    tenant.again(series, random, &mut |random, _| value(number, random))
                }
            };
            tenant.push(series, &samples, &mut batch);
        }
        batch
    }
}

impl Tenant {
    fn new(number: usize, knobs: &Knobs) -> Tenant {
        let name = TenantName::new(&format!("tenant-{number}")).expect("letters, '-' and digits");
        let seed = tenant_seed(&name, CLUSTER_SEED);
        let mut series = Vec::new();
        for number in 0..knobs.series_per_tenant {
            let labels = labels_of(number);
            series.push((SeriesId::of(labels.as_bytes(), seed), labels));
        }
        Tenant { name, series, sent: VecDeque::new() }
    }

    fn push(&mut self, series: usize, samples: &[(i64, u64)], batch: &mut SampleBatch) {
        let (id, labels) = self.series[series].clone();
        batch.labels.push((batch.ids.len() as u32, labels));
        batch.push_series(id);
        for (t, bits) in samples {
            batch.push_sample(*t, f64::from_bits(*bits));
            self.sent.push_back((series, *t, *bits));
        }
        let over = self.sent.len().saturating_sub(SENT_SAMPLES_MAX);
        self.sent.drain(..over);
    }

    /// Timestamps of a series that were sent before; `value` gets the old value of each and returns
    /// the new one.
    fn again(
        &self,
        series: usize,
        random: &mut Random,
        value: &mut dyn FnMut(&mut Random, u64) -> u64,
    ) -> Vec<(i64, u64)> {
        let sent = self.sent.iter().filter(|(of, ..)| *of == series);
        let sent: Vec<_> = sent.map(|(_, t, bits)| (*t, *bits)).collect();
        if sent.is_empty() {
            return Vec::new();
        }
        let mut samples = Vec::new();
        for _ in 0..1 + random.below(6) {
            samples.push(sent[random.index(sent.len())]);
        }
        for (_, bits) in &mut samples {
            *bits = value(random, *bits);
        }
        samples
    }
}

fn labels_of(series: usize) -> Labels {
    let number = series.to_string();
    let group = (series % 3).to_string();
    let pairs = [("__name__", "m"), ("group", group.as_str()), ("series", &number)];
    Labels::from_pairs(pairs).expect("the names are valid and differ")
}

fn in_order(
    tenant: usize,
    now_ms: i64,
    count: u64,
    step_ms_max: i64,
    random: &mut Random,
) -> Vec<(i64, u64)> {
    let mut t = now_ms;
    let mut samples = Vec::new();
    for _ in 0..count {
        t += random.between(1, step_ms_max);
        samples.push((t, value(tenant, random)));
    }
    samples
}

fn out_of_order(
    tenant: usize,
    now_ms: i64,
    window_ms: i64,
    random: &mut Random,
) -> Vec<(i64, u64)> {
    let mut samples = Vec::new();
    for _ in 0..1 + random.below(8) {
        let t = random.between(now_ms - 3 * window_ms, now_ms + window_ms / 4);
        samples.push((t, value(tenant, random)));
    }
    samples
}

/// Bits of a random value; most differ between tenants.
fn value(tenant: usize, random: &mut Random) -> u64 {
    let tenant = tenant as u64;
    match random.below(100) {
        0..4 => STALE_NAN_BITS,
        4..6 => f64::NAN.to_bits() | (tenant << 8) | random.below(4),
        6..8 => random.pick([f64::INFINITY, f64::NEG_INFINITY, -0.0, f64::MIN_POSITIVE]).to_bits(),
        8..60 => (tenant as f64 * 1e6 + random.below(1_000) as f64).to_bits(),
        _ => (tenant as f64 * 1e6 + random.below(1 << 40) as f64 / 1e7).to_bits(),
    }
}
