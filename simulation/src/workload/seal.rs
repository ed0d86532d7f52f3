//! Makes a push of samples: draws its protocol, start timestamps and exemplars.

use proto::STALE_NAN_BITS;

use super::client::Metric;
use super::encode::{Entry, VERSION_2_TYPE, version_1, version_2};
use super::push::{Expect, Fate, Protocol, Push, SentSample};
use super::samples::Draft;
use super::value::{EMPTY_HISTOGRAM, ZERO, is_histogram};
use super::{Workload, otlp};

/// The kind of a push with one new sample for each series. Only it has starts and exemplars.
pub const SCRAPE: &str = "scrape";
/// A start that is older than its sample by more than this adds nothing, milliseconds.
const START_AGE_MS_MAX: i64 = 120_000;
/// Share of scrapes with start timestamps among those whose protocol has them, percent.
const STARTS_PERCENT: u64 = 25;
/// Share of scraped samples of counters that have an exemplar, percent.
const EXEMPLARS_PERCENT: u64 = 15;

impl Workload {
    /// Makes a push of a draft in any protocol that can express it.
    pub(super) fn seal(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        draft: Draft,
    ) -> Push {
        let mut entries = self.entries_of(client, draft);
        let others = u64::from(self.options.has_all_protocols);
        let suits_otlp = otlp::can_express(&entries) && !self.repeats_a_delta(&entries);
        let protocol = self.random.weighted([
            (1, Protocol::One),
            (others, Protocol::Two),
            (others * u64::from(suits_otlp), Protocol::Otlp),
        ]);
        if kind == SCRAPE {
            let has_starts = protocol != Protocol::One && self.random.percent(STARTS_PERCENT);
            for entry in &mut entries {
                let is_counter = entry.metric() == Metric::Counter;
                entry.has_exemplars = is_counter && self.random.percent(EXEMPLARS_PERCENT);
                entry.start_ms = if has_starts { self.draw_start(entry, now_ms) } else { 0 };
            }
        }
        self.push_of(client, now_ms, kind, protocol, &entries)
    }

    /// Makes a push of a draft in remote write 1.0.
    pub(super) fn seal_version_1(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        draft: Draft,
    ) -> Push {
        let entries = self.entries_of(client, draft);
        self.push_of(client, now_ms, kind, Protocol::One, &entries)
    }

    /// Whether a delta has a timestamp that was sent before. A node may add such deltas of OTLP.
    fn repeats_a_delta(&self, entries: &[Entry]) -> bool {
        entries.iter().filter(|entry| entry.metric() == Metric::Deltas).any(|entry| {
            let sent = self.sent.get(&entry.key);
            sent.is_some_and(|sent| entry.samples.iter().any(|(t, _)| sent.free_from(*t) != *t))
        })
    }

    fn entries_of(&self, client: usize, draft: Draft) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (index, samples) in draft {
            let key = &self.clients[client].series[index];
            let of_histograms = Metric::of(key) == Metric::Histogram;
            let mut rest = samples.as_slice();
            while let Some((_, first)) = rest.first() {
                let is_histograms = goes_as_histogram(*first, of_histograms);
                let kinds = rest.iter().map(|(_, bits)| goes_as_histogram(*bits, of_histograms));
                let length = kinds.take_while(|kind| *kind == is_histograms).count();
                entries.push(Entry {
                    key: key.clone(),
                    samples: rest[..length].to_vec(),
                    is_histograms,
                    start_ms: 0,
                    has_exemplars: false,
                });
                rest = &rest[length..];
            }
        }
        entries
    }

    /// A start for the one sample of an entry: too old, at a sent sample, or anywhere.
    fn draw_start(&mut self, entry: &Entry, now_ms: i64) -> i64 {
        let t = entry.samples[0].0;
        let first = self.reach(now_ms).0.max(t - START_AGE_MS_MAX);
        if first >= t || entry.metric() == Metric::Histogram && !entry.is_histograms {
            return 0;
        }
        let anywhere = self.random.between(first, t - 1);
        let sent = self.sent.get(&entry.key);
        let met = sent.and_then(|sent| sent.pick(first.max(t - 5_000), t - 1, &mut self.random));
        let met = met.map_or(anywhere, |(t, _)| t);
        self.random.weighted([(1, t - START_AGE_MS_MAX - 1), (4, met), (3, anywhere)])
    }

    fn push_of(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        protocol: Protocol,
        entries: &[Entry],
    ) -> Push {
        let mut samples = Vec::new();
        entries.iter().for_each(|entry| self.record(entry, now_ms, &mut samples));
        let is_partly = samples.iter().any(|sample| sample.fate == Fate::Never && !sample.is_added);
        let (content_type, body) = match protocol {
            // Some senders do not sort labels. The series is the same.
            Protocol::One => ("application/x-protobuf", version_1(entries, self.random.percent(8))),
            Protocol::Two => (VERSION_2_TYPE, version_2(entries)),
            Protocol::Otlp => ("application/x-protobuf", otlp::request(entries)),
        };
        self.pushes += 1;
        let from = &self.clients[client];
        Push {
            number: self.pushes,
            first: self.pushes,
            client,
            client_name: from.name.clone(),
            tenant_header: from.tenant_header.clone(),
            protocol,
            content_type,
            body,
            samples,
            expect: if is_partly { Expect::Partly } else { Expect::Taken },
            has_extra: false,
            kind,
        }
    }

    /// Records the samples of an entry as sent, and appends them.
    fn record(&mut self, entry: &Entry, now_ms: i64, samples: &mut Vec<SentSample>) {
        let spans = self.options.spans;
        let sent = self.sent.entry(entry.key.clone()).or_default();
        if let Some(bits) = added_by(entry) {
            let t = entry.start_ms;
            sent.record(t, bits);
            let zero = SentSample::new(entry.key.clone(), t, bits, spans.fate(t, now_ms));
            samples.push(SentSample { is_added: true, ..zero });
        }
        for (t, bits) in entry.samples.iter().copied() {
            sent.record(t, bits);
            samples.push(SentSample {
                is_histogram: entry.is_histograms,
                has_exemplar: entry.has_exemplars,
                ..SentSample::new(entry.key.clone(), t, bits, spans.fate(t, now_ms))
            });
        }
    }
}

fn goes_as_histogram(bits: u64, of_histograms: bool) -> bool {
    is_histogram(bits) || of_histograms && bits == STALE_NAN_BITS
}

/// The value that a node may add at the start of an entry.
fn added_by(entry: &Entry) -> Option<u64> {
    let is_young = entry.start_ms != 0 && entry.samples[0].0 - entry.start_ms <= START_AGE_MS_MAX;
    match entry.metric() {
        Metric::Counter => is_young.then_some(ZERO),
        Metric::Histogram => is_young.then_some(EMPTY_HISTOGRAM),
        Metric::Gauge | Metric::Deltas => None,
    }
}
