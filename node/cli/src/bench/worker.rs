//! A worker sends its share of the requests, round by round, one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::remote_write::{Delivery, RemoteWriter, RetryLimits};
use proto::TenantName;
use tokio::sync::watch;
use tokio::time::Instant;

use super::options::WriteOptions;
use super::template::Template;

/// The first sample is this old.
const BEGIN_BEFORE_NOW_MS: i64 = 3_600_000;
/// The last sample may be this far in the future: receivers accept about ten minutes.
const END_AFTER_NOW_MS: i64 = 300_000;
/// Failures in a row after which a worker ends: the receiver accepts nothing.
const FAILURES_IN_ROW_MAX: u32 = 10;

pub(super) fn retry_limits() -> RetryLimits {
    RetryLimits { attempts_max: 20, ..RetryLimits::default() }
}

/// When rounds are sent, and the times of their samples.
#[derive(Clone)]
pub(super) struct Pace {
    /// Time of the first round's samples.
    pub(super) first_ms: i64,
    interval_ms: i64,
    real_time: bool,
    duration: Duration,
    now_ms: fn() -> i64,
    /// Whether the run was told to end.
    is_over: watch::Receiver<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stop {
    /// `--duration` is over.
    #[default]
    Duration,
    /// The process got SIGINT or SIGTERM.
    Signal,
    /// The samples' time reached its end.
    SampleTime,
    /// Too many failures in a row.
    Failures,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Samples in requests that got a 2xx.
    pub(super) acked_samples: u64,
    /// Attempts by status; `None` if there was no response.
    pub(super) statuses: BTreeMap<Option<u16>, u64>,
    /// Attempts beyond the first.
    pub(super) retries: u64,
    /// Requests that were never acked.
    pub(super) failed: u64,
    /// Why the first of them failed.
    pub(super) reason: Option<String>,
    /// Time from the first attempt to the ack, in microseconds.
    pub(super) latency: Latencies,
    /// Age of the last round sent.
    pub(super) age_ms: i64,
    pub(super) stop: Stop,
    /// Which requests were acked.
    pub(super) acked: Acked,
}

/// The acked rounds of each request, by its tenant and first series.
pub(super) type Acked = BTreeMap<(TenantName, u32), Vec<u64>>;

pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) templates: Vec<Template>,
    pub(super) writer: RemoteWriter,
    pub(super) urls: Arc<[String]>,
    pub(super) pace: Pace,
    pub(super) started: Instant,
}

impl Pace {
    pub(super) fn new(
        options: &WriteOptions,
        now_ms: fn() -> i64,
        is_over: watch::Receiver<bool>,
    ) -> Pace {
        let back = if options.real_time { 0 } else { BEGIN_BEFORE_NOW_MS };
        Pace {
            first_ms: now_ms() - back,
            interval_ms: options.interval_ms,
            real_time: options.real_time,
            duration: options.duration,
            now_ms,
            is_over,
        }
    }

    /// Sample time from the first round to this one.
    pub(super) fn age_ms(&self, round: u64) -> i64 {
        i64::try_from(round).unwrap_or(i64::MAX).saturating_mul(self.interval_ms)
    }

    /// Whether receivers accept the samples of a round yet.
    pub(super) fn allows(&self, round: u64) -> bool {
        let time = self.first_ms.saturating_add(self.age_ms(round));
        time <= (self.now_ms)().saturating_add(END_AFTER_NOW_MS)
    }

    /// Whether the run ends now, and why.
    fn end(&self, started: Instant) -> Option<Stop> {
        match *self.is_over.borrow() {
            true => Some(Stop::Signal),
            false => (started.elapsed() >= self.duration).then_some(Stop::Duration),
        }
    }

    /// Waits until a round is due; `false` if the run ends before.
    async fn wait(&mut self, round: u64, started: Instant) -> bool {
        if !self.real_time {
            return true;
        }
        let age = Duration::from_millis(self.age_ms(round).unsigned_abs());
        if age >= self.duration {
            return false;
        }
        tokio::select! {
            () = tokio::time::sleep_until(started + age) => true,
            _ = self.is_over.wait_for(|is_over| *is_over) => false,
        }
    }
}

impl Worker {
    /// Sends until the run is over.
    pub(super) async fn run(mut self) -> Tally {
        let mut tally = Tally::default();
        let mut failures_in_row = 0;
        let mut requests = self.number;
        for round in 0.. {
            if !self.pace.wait(round, self.started).await {
                return tally.stopped(self.pace.end(self.started).unwrap_or_default());
            }
            if !self.pace.allows(round) {
                return tally.stopped(Stop::SampleTime);
            }
            tally.age_ms = self.pace.age_ms(round);
            for template in 0..self.templates.len() {
                if let Some(stop) = self.pace.end(self.started) {
                    return tally.stopped(stop);
                }
                let acked = self.send(template, round, requests, &mut tally).await;
                failures_in_row = if acked { 0 } else { failures_in_row + 1 };
                if failures_in_row >= FAILURES_IN_ROW_MAX {
                    return tally.stopped(Stop::Failures);
                }
                requests = requests.wrapping_add(1);
            }
        }
        tally
    }

    /// Sends one request and returns whether it was acked.
    async fn send(
        &mut self,
        template: usize,
        round: u64,
        request: usize,
        tally: &mut Tally,
    ) -> bool {
        let age = self.pace.age_ms(round);
        let template = &mut self.templates[template];
        let Some(body) = template.body(round, self.pace.first_ms + age, age) else {
            tally.fail("the request cannot be encoded".to_owned());
            return false;
        };
        let begun = Instant::now();
        let tenant = Some(&template.tenant);
        let delivery = self.writer.send(&self.urls, request, tenant, body).await;
        let is_acked = tally.count(template.samples(), begun.elapsed(), delivery);
        if is_acked {
            let id = (template.tenant.clone(), template.first_series);
            tally.acked.entry(id).or_default().push(round);
        }
        is_acked
    }
}

impl Tally {
    fn stopped(mut self, stop: Stop) -> Tally {
        self.stop = stop;
        self
    }

    fn fail(&mut self, reason: String) {
        self.failed += 1;
        self.reason.get_or_insert(reason);
    }

    /// Counts one request and returns whether it was acked.
    pub(super) fn count(&mut self, samples: u64, took: Duration, delivery: Delivery) -> bool {
        self.retries += (delivery.statuses.len() as u64).saturating_sub(1);
        for status in delivery.statuses {
            *self.statuses.entry(status).or_default() += 1;
        }
        match delivery.result {
            Ok(()) => {
                self.acked_samples += samples;
                self.latency
                    .0
                    .saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
                true
            }
            Err(error) => {
                self.fail(error.to_string());
                false
            }
        }
    }

    /// Adds the counts of another worker.
    pub(super) fn merge(&mut self, other: Tally) {
        self.acked_samples += other.acked_samples;
        self.retries += other.retries;
        self.failed += other.failed;
        self.reason = self.reason.take().or(other.reason);
        self.latency.0 += &other.latency.0;
        self.age_ms = self.age_ms.max(other.age_ms);
        self.stop = self.stop.max(other.stop);
        self.acked.extend(other.acked);
        for (status, count) in other.statuses {
            *self.statuses.entry(status).or_default() += count;
        }
    }
}

/// Microseconds, up to a day, to three digits.
#[derive(Clone, Debug)]
pub(super) struct Latencies(pub hdrhistogram::Histogram<u64>);

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies(hdrhistogram::Histogram::new_with_max(86_400_000_000, 3).expect("valid bounds"))
    }
}
