//! Pushes that a healthy cluster accepts.

use super::client::Metric;
use super::push::Push;
use super::seal::SCRAPE;
use super::value::{EMPTY_HISTOGRAM, Origin, ZERO, bits_of, histogram_bits_of};
use super::{SentSamples, Workload};
use proto::STALE_NAN_BITS;

/// Most samples with which a client catches up.
const CATCH_UP_SAMPLES_MAX: i64 = 200;
/// The same for histograms, which cost several times as much to check.
const CATCH_UP_HISTOGRAMS_MAX: i64 = 40;
/// Share of floats in a series of histograms, percent.
const FLOATS_PERCENT: u64 = 5;
/// Most series of a push that is no scrape.
const SERIES_MAX: u64 = 4;

/// Samples (timestamp, bits) by the index of their series.
pub type Draft = Vec<(usize, Vec<(i64, u64)>)>;

/// A series of a client, by their indexes.
#[derive(Clone, Copy)]
pub(super) struct SeriesAt {
    pub client: usize,
    pub series: usize,
}

#[derive(Clone, Copy)]
enum Shape {
    Scrape,
    CatchUp,
    Scattered,
    Same,
    Conflict,
    Stale,
}

impl Workload {
    pub(super) fn ordinary(&mut self, client: usize, now_ms: i64) -> Push {
        let (name, shape) = self.random.weighted([
            (50, (SCRAPE, Shape::Scrape)),
            (8, ("run", Shape::CatchUp)),
            (16, ("scattered", Shape::Scattered)),
            (10, ("same", Shape::Same)),
            (10, ("conflict", Shape::Conflict)),
            (6, ("stale", Shape::Stale)),
        ]);
        let draft = match shape {
            Shape::Scrape => self.scrape(client, now_ms),
            Shape::CatchUp => {
                self.some_series(client, |workload, at| workload.catch_up(at, now_ms))
            }
            Shape::Scattered => {
                self.some_series(client, |workload, at| workload.scattered(at, now_ms))
            }
            Shape::Same => self.some_series(client, |workload, at| {
                let mut samples = workload.same(at, now_ms);
                samples.retain(|(_, bits)| ![ZERO, EMPTY_HISTOGRAM].contains(bits));
                samples
            }),
            Shape::Conflict => {
                self.some_series(client, |workload, at| workload.conflicting(at, now_ms))
            }
            Shape::Stale => self.stale(client, now_ms),
        };
        if draft.is_empty() {
            let draft = self.scrape(client, now_ms);
            return self.seal(client, now_ms, SCRAPE, draft);
        }
        self.seal(client, now_ms, name, draft)
    }

    /// One sample of each series at one time.
    pub(super) fn scrape(&mut self, client: usize, now_ms: i64) -> Draft {
        let all = 0..self.clients[client].series.len();
        all.map(|series| (series, vec![self.fresh(SeriesAt { client, series }, now_ms)])).collect()
    }

    fn stale(&mut self, client: usize, now_ms: i64) -> Draft {
        self.some_series(client, |workload: &mut Workload, at| {
            vec![(workload.sent_samples(at).free_from(now_ms), STALE_NAN_BITS)]
        })
    }

    /// Draws samples for a few series of a client. Leaves out series without samples.
    pub(super) fn some_series(
        &mut self,
        client: usize,
        mut draw: impl FnMut(&mut Workload, SeriesAt) -> Vec<(i64, u64)>,
    ) -> Draft {
        let count = 1 + self.random.below(SERIES_MAX);
        let mut draft = Draft::new();
        for _ in 0..count {
            let series = self.random.index(self.clients[client].series.len());
            let samples = draw(self, SeriesAt { client, series });
            if !samples.is_empty() {
                draft.push((series, samples));
            }
        }
        draft
    }

    /// Many samples in order, up to now.
    fn catch_up(&mut self, at: SeriesAt, now_ms: i64) -> Vec<(i64, u64)> {
        let (from_ms, _) = self.reach(now_ms);
        let first = self.random.between(from_ms, now_ms);
        let is_histogram = self.metric(at) == Metric::Histogram;
        let count_max = if is_histogram { CATCH_UP_HISTOGRAMS_MAX } else { CATCH_UP_SAMPLES_MAX };
        let count = self.random.between(20, count_max);
        let step_ms = ((now_ms - first) / count).max(1);
        let mut t = first;
        let mut samples = Vec::new();
        while t <= now_ms && (samples.len() as i64) < count {
            let sample = self.fresh(at, t);
            t = sample.0 + step_ms;
            samples.push(sample);
        }
        samples
    }

    /// Some samples out of order.
    fn scattered(&mut self, at: SeriesAt, now_ms: i64) -> Vec<(i64, u64)> {
        let (from_ms, to_ms) = self.reach(now_ms);
        let count = 1 + self.random.below(8);
        let mut samples = std::collections::BTreeMap::new();
        for _ in 0..count {
            let t = self.random.between(from_ms, to_ms);
            let (t, bits) = self.fresh(at, t);
            samples.entry(t).or_insert(bits);
        }
        let mut samples: Vec<_> = samples.into_iter().collect();
        let turn = self.random.index(samples.len());
        samples.rotate_left(turn);
        samples
    }

    /// Samples that were sent or added before, with the same values.
    fn same(&mut self, at: SeriesAt, now_ms: i64) -> Vec<(i64, u64)> {
        let (from_ms, to_ms) = self.reach(now_ms);
        let count = 1 + self.random.below(6);
        let key = &self.clients[at.client].series[at.series];
        let Some(sent_samples) = self.sent.get(key) else { return Vec::new() };
        let random = &mut self.random;
        (0..count).filter_map(|_| sent_samples.pick(from_ms, to_ms, random)).collect()
    }

    /// Other values for timestamps that were sent before, sometimes two for each.
    fn conflicting(&mut self, at: SeriesAt, now_ms: i64) -> Vec<(i64, u64)> {
        let taken = self.same(at, now_ms);
        let mut samples: Vec<_> =
            taken.iter().map(|(t, _)| (*t, self.draw_bits(at, true))).collect();
        if self.random.percent(20) {
            let twins: Vec<_> =
                samples.iter().map(|(t, _)| (*t, self.draw_bits(at, true))).collect();
            samples.extend(twins);
        }
        samples
    }

    /// First and last timestamp that are surely accepted and at most three windows old; `now_ms` if
    /// there are none.
    pub(super) fn reach(&self, now_ms: i64) -> (i64, i64) {
        let spans = &self.options.spans;
        let (first, last) = spans.surely_accepted(now_ms);
        let first = first.max(now_ms - 3 * spans.window_ms).min(now_ms);
        (first, last.min(now_ms + spans.window_ms / 4).max(now_ms))
    }

    /// A sample with a new value at the first free timestamp from `t` on.
    pub(super) fn fresh(&mut self, at: SeriesAt, t: i64) -> (i64, u64) {
        (self.sent_samples(at).free_from(t), self.draw_bits(at, false))
    }

    fn sent_samples(&mut self, at: SeriesAt) -> &SentSamples {
        self.sent.entry(self.clients[at.client].series[at.series].clone()).or_default()
    }

    fn metric(&self, at: SeriesAt) -> Metric {
        Metric::of(&self.clients[at.client].series[at.series])
    }

    /// A value that no other sample has.
    pub(super) fn draw_bits(&mut self, at: SeriesAt, may_be_negative: bool) -> u64 {
        self.serials += 1;
        let origin = Origin { tenant: self.clients[at.client].tenant, serial: self.serials };
        match self.metric(at) {
            Metric::Histogram if !self.random.percent(FLOATS_PERCENT) => histogram_bits_of(origin),
            Metric::Deltas => bits_of(origin, false),
            Metric::Gauge | Metric::Counter | Metric::Histogram => {
                bits_of(origin, may_be_negative && self.random.percent(30))
            }
        }
    }
}
