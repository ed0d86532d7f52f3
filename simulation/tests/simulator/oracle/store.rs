//! A store in memory that answers remote write as a cluster must, or with one flaw.

use std::collections::BTreeSet;

use proto::histogram::FlatHistogram;
use proto::remote_write::{Entry, Part, read_histogram, walk};
use proto::{Labels, TenantName};
use simulation::history::greater_bits;
use simulation::invariants::{Contents, add_samples};
use simulation::random::Random;
use simulation::workload::encode::decompress;
use simulation::workload::{Outcome, Push, SeriesKey, WorkloadOptions};

/// A mistake that the store makes in some requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// An acknowledged sample is not stored.
    Loses,
    /// The lesser of two values stays.
    KeepsLesser,
    /// A sample is stored under another tenant.
    MixesTenants,
    /// Samples of any age are taken.
    TakesAnyAge,
    /// No sample of a request is stored that is answered with 400.
    DropsRestOfPartly,
    /// Unacknowledged samples vanish after they were shown.
    ForgetsUnacked,
    /// A value changes.
    InventsValues,
}

pub struct Store {
    options: WorkloadOptions,
    flaw: Option<Flaw>,
    pub contents: Contents,
    unacked: BTreeSet<(SeriesKey, i64)>,
}

struct Sample {
    series: SeriesKey,
    t: i64,
    bits: u64,
}

/// The samples of a push that can be accepted, and whether it has others.
struct Accepted {
    samples: Vec<Sample>,
    is_partly: bool,
}

impl Store {
    pub fn new(options: WorkloadOptions, flaw: Option<Flaw>) -> Store {
        Store { options, flaw, contents: Contents::new(), unacked: BTreeSet::new() }
    }

    /// Stores a push at this cluster time.
    pub fn deliver(&mut self, push: &Push, cluster_ms: i64, random: &mut Random) -> Outcome {
        if self.flaw == Some(Flaw::ForgetsUnacked) && random.percent(10) {
            self.forget();
        }
        let Accepted { mut samples, is_partly } = match self.read(push, cluster_ms) {
            Ok(accepted) => accepted,
            Err(status) => return Outcome::Status(status),
        };
        // Some requests are carried out in part or without an answer.
        if random.percent(12) {
            samples.retain(|_| random.percent(50));
            for Sample { series, t, .. } in &samples {
                let stored = self.contents.get(series);
                if !stored.is_some_and(|samples| samples.contains_key(t)) {
                    self.unacked.insert((series.clone(), *t));
                }
            }
            self.store(samples, random);
            return random.pick([Outcome::Unknown, Outcome::Status(503), Outcome::Status(500)]);
        }
        if is_partly && self.flaw == Some(Flaw::DropsRestOfPartly) {
            return Outcome::Status(400);
        }
        for sample in &samples {
            self.unacked.remove(&(sample.series.clone(), sample.t));
        }
        let has_conflict = self.store(samples, random);
        Outcome::Status(if is_partly || has_conflict { 400 } else { 200 })
    }

    /// An error is the status of a push that is refused as a whole.
    fn read(&self, push: &Push, cluster_ms: i64) -> Result<Accepted, u16> {
        if push.content_type != "application/x-protobuf" {
            return Err(415);
        }
        let default = self.options.default_tenant.as_ref().unwrap().as_str();
        let tenant = push.tenant_header.as_deref().unwrap_or(default);
        let tenant = TenantName::new(tenant).map_err(|_| 400u16)?;
        let length = snap::raw::decompress_len(&push.body).map_err(|_| 400u16)?;
        if length as u64 > self.options.decoded_bytes_max {
            return Err(413);
        }
        let body = decompress(&push.body).ok_or(400u16)?;
        let spans = &self.options.spans;
        let times = match self.flaw {
            Some(Flaw::TakesAnyAge) => i64::MIN..=i64::MAX,
            _ => cluster_ms - spans.accept_age_ms..=cluster_ms + spans.accept_ahead_ms,
        };
        let mut samples = Vec::new();
        let mut is_partly = false;
        for part in walk(&body) {
            let Part::Series(series) = part.map_err(|_| 400u16)? else { continue };
            let labels = series.parse_labels().ok();
            let labels = labels.filter(|labels: &Labels| labels.get("__name__").is_some());
            for entry in series.entries() {
                let mut histogram = FlatHistogram::default();
                let (t, value) = match entry.map_err(|_| 400u16)? {
                    Entry::Sample(times, value) => (times.time_ms, value),
                    // The sum of a sent histogram is the value that stands for it.
                    Entry::Histogram(message) => {
                        (read_histogram(message, &mut histogram).unwrap().time_ms, histogram.sum)
                    }
                    Entry::Exemplar(_) => continue,
                };
                match &labels {
                    Some(labels) if times.contains(&t) && histogram.count >= 0.0 => {
                        let series = SeriesKey { tenant: tenant.clone(), labels: labels.clone() };
                        samples.push(Sample { series, t, bits: value.to_bits() });
                    }
                    _ => is_partly = true,
                }
            }
        }
        Ok(Accepted { samples, is_partly })
    }

    /// Stores samples; returns whether one conflicts with another value.
    fn store(&mut self, samples: Vec<Sample>, random: &mut Random) -> bool {
        let mut has_conflict = false;
        for Sample { mut series, t, mut bits } in samples {
            match self.flaw.filter(|_| random.percent(2)) {
                Some(Flaw::Loses) => continue,
                Some(Flaw::MixesTenants) => {
                    series.tenant = self.options.tenants[0].name.clone();
                }
                Some(Flaw::InventsValues) => bits ^= 1 << 30,
                _ => {}
            }
            let before = self.contents.get(&series).and_then(|samples| samples.get(&t)).copied();
            has_conflict |= before.is_some_and(|before| before != bits);
            let is_lesser = before.is_some_and(|before| greater_bits(before, bits) == bits);
            if self.flaw != Some(Flaw::KeepsLesser) || !is_lesser {
                add_samples(&mut self.contents, &series, [(t, bits)]);
            }
        }
        has_conflict
    }

    fn forget(&mut self) {
        for (series, t) in std::mem::take(&mut self.unacked) {
            if let Some(samples) = self.contents.get_mut(&series) {
                samples.remove(&t);
            }
        }
    }
}
