//! Sends the pieces of an export in rounds of parallel requests, and keeps account of each sample.
//!
//! A series is in one request of a round, so its samples arrive in order. The state is saved
//! around each round, because some receivers store a repeated sample twice.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use proto::{Labels, SeriesId};
use reqwest::Url;
use storage::chunk::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::ExportFlags;
use super::delivery::{Delivered, Delivery, Fate, Request, Run, Stop};
use super::frames::Frames;
use super::losses::{Kind, Losses};
use super::receiver::HttpReceiver;
use super::silent::SilentLimits;
use super::sink::{Fit, LENGTH_MS_MAX, note_deltas};
use super::state::{ExportState, Piece, StateFile, Totals};
use super::watch::{Lost, Span};
use crate::CliError;
use crate::progress::Bar;

/// A request is full at about so many bytes, before compression.
const BYTES_MAX: usize = 2 << 20;
const FLOAT_BYTES: usize = 18;
const HISTOGRAM_BYTES: usize = 512;
/// Most series that are remembered as refused.
const REFUSED_MAX: usize = 100_000;
const LOOK_EVERY: Duration = Duration::from_secs(5);
const CRASHED: &str = "VictoriaMetrics has stopped, and a crash loses what it has just accepted. \
    Another export of these times restores them, but needs -dedup.minScrapeInterval against \
    duplicates";
const OVER_SERIES_LIMIT: &str = "VictoriaMetrics has meanwhile dropped so many, of all senders, \
    for its limits of new series (-storage.maxHourlySeries, -storage.maxDailySeries)";
const BEHIND_KAFKA: &str = "if this is Mimir with Kafka, it drops samples beyond its limits and its \
    out-of-order window without an error. Check cortex_discarded_samples_total";
const RESENT: &str = "some samples were sent again after an error or a kill. VictoriaMetrics may \
    have them twice, unless it has -dedup.minScrapeInterval";

pub(super) struct Sender {
    delivery: Delivery<HttpReceiver>,
    /// Requests in a round. It is halved when the receiver asks for a pause, and then grows again.
    concurrency: usize,
    concurrency_max: usize,
    /// These series go alone, so that no other request has to be halved for them.
    refused: BTreeSet<SeriesId>,
    limits: SilentLimits,
    /// Whether the receiver has shown them, or has responded to a write without doing so.
    has_limits: bool,
    /// When its metrics were last read.
    looked_at: Option<Instant>,
    /// What samples beyond those limits count as.
    beyond_limits: Kind,
    stops_at_retention: bool,
    now_ms: fn() -> i64,
    /// Held during a round.
    round_lock: Rc<Mutex<()>>,
    /// The samples at which the export has stopped. The next run sends them again.
    stopped_at: Vec<(Labels, Vec<i64>, Fate)>,
}

struct Series {
    labels: Labels,
    samples: Vec<(i64, Value)>,
}

#[derive(Default)]
struct Round {
    requests: Vec<Vec<Series>>,
    /// Of the last request.
    samples: usize,
    bytes: usize,
    alone: Vec<Series>,
    /// The last series that was looked at.
    last: Option<Labels>,
    /// What flags have left out.
    left_out: Totals,
}

impl Series {
    fn bytes(&self) -> usize {
        let each = self.samples.iter().map(|(_, value)| match value {
            Value::Float(_) => FLOAT_BYTES,
            Value::Histogram(_) => HISTOGRAM_BYTES,
        });
        self.labels.as_bytes().len() + each.sum::<usize>()
    }

    fn run(&self) -> Run<'_> {
        Run { labels: &self.labels, samples: &self.samples }
    }
}

impl Round {
    fn has_room(&self, series: &Series, samples_max: usize) -> bool {
        !self.requests.is_empty()
            && self.samples + series.samples.len() <= samples_max
            && self.bytes + series.bytes() <= BYTES_MAX
    }

    fn add(&mut self, series: Series, samples_max: usize) {
        if !self.has_room(&series, samples_max) {
            self.requests.push(Vec::new());
            self.samples = 0;
            self.bytes = 0;
        }
        self.samples += series.samples.len();
        self.bytes += series.bytes();
        self.requests.last_mut().expect("one was just added").push(series);
    }

    fn runs(&self) -> impl Iterator<Item = Vec<Run<'_>>> {
        let alone = self.alone.iter().map(|series| vec![series.run()]);
        self.requests.iter().map(|all| all.iter().map(Series::run).collect()).chain(alone)
    }
}

fn id_of(labels: &Labels) -> SeriesId {
    SeriesId::of(labels.as_bytes(), 0)
}

fn key_of(labels: &Labels) -> String {
    format!("{:x}", id_of(labels).0)
}

fn add_loss(losses: &mut Losses, labels: &Labels, times_ms: &[i64], fate: &Fate) {
    let (kind, why) = match fate {
        Fate::Stored => return,
        Fate::Refused(why) => (Kind::Refused, why),
        Fate::Uncertain(why) => (Kind::Uncertain, why),
    };
    losses.add(kind, why, labels, times_ms.iter().copied());
}

fn span_of<'a>(runs: impl IntoIterator<Item = Run<'a>>) -> Span {
    let mut span = Span { samples: 0, first_ms: i64::MAX, last_ms: i64::MIN };
    for Run { samples, .. } in runs {
        let Some((first, last)) = samples.first().zip(samples.last()) else { continue };
        span = span.and(Span { samples: samples.len() as u64, first_ms: first.0, last_ms: last.0 });
    }
    span
}

fn times_of(run: Run<'_>) -> Vec<i64> {
    run.samples.iter().map(|(time_ms, _)| *time_ms).collect()
}

impl Sender {
    pub(super) fn new(
        url: Url,
        flags: &ExportFlags,
        now_ms: fn() -> i64,
    ) -> Result<Sender, CliError> {
        let receiver = HttpReceiver::new(url, flags, now_ms)?;
        let keeps_going = flags.keep_going;
        let is_trusted = flags.trust_receiver;
        Ok(Sender {
            delivery: Delivery::new(receiver, flags.request_samples as usize, keeps_going),
            concurrency: flags.concurrency as usize,
            concurrency_max: flags.concurrency as usize,
            refused: BTreeSet::new(),
            limits: SilentLimits::of_other(""),
            has_limits: false,
            looked_at: None,
            beyond_limits: if is_trusted { Kind::Risky } else { Kind::Uncertain },
            stops_at_retention: !keeps_going && !is_trusted,
            now_ms,
            round_lock: Rc::default(),
            stopped_at: Vec::new(),
        })
    }

    /// While another task has this lock, no request is without its response.
    pub(super) fn round_lock(&self) -> Rc<Mutex<()>> {
        self.round_lock.clone()
    }

    pub(super) async fn send(
        &mut self,
        frames: &mut Frames,
        fit: Fit,
        state: &mut ExportState,
        file: &StateFile,
        bar: &Bar,
    ) -> Result<(), String> {
        let Piece { sent, settled, .. } = state.piece().clone();
        let sent =
            sent.and_then(|(pairs, time_ms)| Some((Labels::from_pairs(pairs).ok()?, time_ms)));
        let mut round = Round::default();
        let mut taken = Vec::new();
        while let Some((labels, chunks)) = frames.next_series()? {
            note_deltas(&labels, &mut state.totals);
            let is_sent =
                |time_ms| sent.as_ref().is_some_and(|it| (&labels, time_ms) <= (&it.0, it.1));
            let mut samples = Vec::new();
            let mut left_out = Totals::default();
            for chunk in chunks.iter().filter(|chunk| !is_sent(chunk.max_ms)) {
                fit.take(&labels, chunk, &mut taken, &mut left_out)?;
                samples.append(&mut taken);
            }
            let settled_ms = if settled.is_empty() { None } else { settled.get(&key_of(&labels)) };
            samples.retain(|(time_ms, _)| !is_sent(*time_ms) && Some(time_ms) > settled_ms);
            let series = Series { labels, samples };
            let requests = round.requests.len() + round.alone.len();
            let is_alone = self.refused.contains(&id_of(&series.labels));
            let has_room = !is_alone && round.has_room(&series, self.delivery.samples_max());
            if requests >= self.concurrency && !has_room {
                self.send_round(std::mem::take(&mut round), state, file, bar).await?;
            }
            round.left_out.add_left_out(&left_out);
            round.last = Some(series.labels.clone());
            match is_alone {
                _ if series.samples.is_empty() => {}
                true => round.alone.push(series),
                false => round.add(series, self.delivery.samples_max()),
            }
        }
        self.send_round(round, state, file, bar).await
    }

    async fn send_round(
        &mut self,
        round: Round,
        state: &mut ExportState,
        file: &StateFile,
        bar: &Bar,
    ) -> Result<(), String> {
        let lock = self.round_lock();
        let _round = lock.lock().await;
        let span = span_of(round.runs().flatten());
        let samples = span.samples;
        if samples > 0 {
            if self.looked_at.is_none() {
                self.look(state).await;
            }
            let refusal = self.limits.refusal_of(span.first_ms, (self.now_ms)());
            refusal.filter(|_| self.stops_at_retention).map_or(Ok(()), Err)?;
        }
        let repeated = state.unconfirmed.unwrap_or(0);
        if samples > 0 {
            state.unconfirmed = Some(repeated.max(samples));
            file.save(state).map_err(|error| error.to_string())?;
        }
        let done = state.done();
        let waiting = |why: &str| bar.show_wait(done, &format!("waiting for the receiver: {why}"));
        let all = stream::iter(round.runs())
            .map(|runs| self.delivery.deliver(Request::new(runs, repeated > 0), &waiting));
        let all: Vec<Delivered<'_>> = all.buffer_unordered(self.concurrency).collect().await;
        let has_waited = self.delivery.has_waited.take();
        self.concurrency = match has_waited {
            true => self.concurrency.div_ceil(2),
            false => self.concurrency_max.min(self.concurrency + 1),
        };
        let settled = Vec::from_iter(all.iter().flat_map(|it| &it.settled));
        // A proxy may pass only writes, or the receiver was down.
        if !settled.is_empty() && !self.has_limits {
            self.look(state).await;
            self.has_limits = true;
        }
        let samples_stored = self.account(&settled, &mut state.totals, bar);
        if samples_stored > 0 {
            state.watch.add_round((self.now_ms)(), Span { samples: samples_stored, ..span });
        }
        if self.delivery.receiver.is_victoria() && (self.delivery.has_resent.get() || repeated > 0)
        {
            state.totals.caveats.insert(RESENT.to_owned());
        }
        let stops = Vec::from_iter(all.iter().filter_map(|it| it.stop.as_ref()));
        if stops.is_empty() {
            state.unconfirmed = repeated.checked_sub(samples).filter(|left| *left > 0);
            state.totals.add_left_out(&round.left_out);
            round.last.iter().for_each(|last| state.piece().pass(last));
        } else {
            self.record_stop(&settled, &stops, state);
        }
        file.save(state).map_err(|error| error.to_string())?;
        state.show(bar);
        let is_due = has_waited || self.looked_at.is_some_and(|at| at.elapsed() > LOOK_EVERY);
        if is_due && state.watch.is_active() {
            self.look(state).await;
            file.save(state).map_err(|error| error.to_string())?;
        }
        stops.first().map_or(Ok(()), |stop| Err(format!("remote write: {}", stop.why)))
    }

    fn record_stop(
        &mut self,
        settled: &[&(Run<'_>, Fate)],
        stops: &[&Stop<'_>],
        state: &mut ExportState,
    ) {
        for (run, _) in settled {
            let Some((last_ms, _)) = run.samples.last() else { continue };
            let until_ms = state.piece().settled.entry(key_of(run.labels)).or_insert(*last_ms);
            *until_ms = (*until_ms).max(*last_ms);
        }
        let at = stops.iter().flat_map(|stop| &stop.at);
        let at = at.map(|(run, fate)| (run.labels.clone(), times_of(*run), fate.clone()));
        self.stopped_at = at.collect();
        if self.stopped_at.is_empty() || stops.iter().any(|stop| stop.is_conflict) {
            state.unconfirmed = None;
        }
    }

    /// Returns how many samples count as stored.
    fn account(&mut self, settled: &[&(Run<'_>, Fate)], totals: &mut Totals, bar: &Bar) -> u64 {
        let earlier = totals.losses.clone();
        let now_ms = (self.now_ms)();
        let mut stored = 0;
        for (run, fate) in settled {
            if *fate == Fate::Stored {
                stored += self.limits.sift(*run, now_ms, self.beyond_limits, &mut totals.losses);
                self.refused.remove(&id_of(run.labels));
                continue;
            }
            add_loss(&mut totals.losses, run.labels, &times_of(*run), fate);
            if self.refused.len() < REFUSED_MAX {
                self.refused.insert(id_of(run.labels));
            }
        }
        // A long export may not be worth finishing.
        totals.losses.new_causes(&earlier).for_each(|why| bar.line(&format!("warning: {why}")));
        totals.samples += stored;
        stored
    }

    /// Reads the receiver's limits and losses from its metrics. Returns whether it shows losses.
    async fn look(&mut self, state: &mut ExportState) -> bool {
        let metrics = self.delivery.receiver.metrics().await;
        self.looked_at = Some(Instant::now());
        if metrics.is_some() || !self.has_limits {
            let metrics = metrics.as_deref().unwrap_or_default();
            self.limits = match self.delivery.receiver.is_victoria() {
                true => SilentLimits::of_victoria(metrics),
                false => SilentLimits::of_other(metrics),
            };
        }
        if self.limits.is_storage {
            // It accepts samples in any order of time.
            state.allow_length(LENGTH_MS_MAX);
        }
        self.has_limits |= metrics.is_some();
        // Several vminserts can share a URL, and each has its own start time.
        let of_storage = metrics.filter(|_| self.limits.is_storage);
        of_storage.inspect(|metrics| self.account_for(metrics, state)).is_some()
    }

    fn account_for(&self, metrics: &str, state: &mut ExportState) {
        let Lost { in_crash, over_series_limit } = state.watch.observe(metrics, (self.now_ms)());
        let dropped = Span { samples: over_series_limit, ..span_of([]) };
        let totals = &mut state.totals;
        for (span, why) in [(in_crash, CRASHED), (Some(dropped), OVER_SERIES_LIMIT)] {
            let span = span.map(|it| Span { samples: it.samples.min(totals.samples), ..it });
            let Some(span) = span.filter(|it| it.samples > 0) else { continue };
            totals.losses.add_unnamed(self.beyond_limits, why, span);
            totals.samples -= if self.beyond_limits == Kind::Risky { 0 } else { span.samples };
        }
    }

    /// Waits until VictoriaMetrics has the last rounds on disk. Returns `false` if it is down.
    pub(super) async fn await_flush(&mut self, state: &mut ExportState, bar: &Bar) -> bool {
        while let Some(safe_at_ms) = state.watch.safe_at_ms() {
            bar.show_wait(state.done(), "waiting until VictoriaMetrics has the samples on disk");
            let left_ms = u64::try_from(safe_at_ms - (self.now_ms)()).unwrap_or(0);
            tokio::time::sleep(Duration::from_millis(left_ms).min(LOOK_EVERY)).await;
            if !self.look(state).await {
                return false;
            }
        }
        true
    }

    pub(super) async fn finish(&mut self, state: &mut ExportState, bar: &Bar) {
        if !self.await_flush(state, bar).await {
            self.account_for("", state);
        }
        let is_mimir = self.delivery.receiver.is_mimir().then(|| BEHIND_KAFKA.to_owned());
        state.totals.caveats.extend(self.limits.caveat().or(is_mimir));
    }

    /// Adds the samples at which the export has stopped, for its report.
    pub(super) fn add_stop(&self, losses: &mut Losses) {
        for (labels, times_ms, fate) in &self.stopped_at {
            add_loss(losses, labels, times_ms, fate);
        }
    }
}
