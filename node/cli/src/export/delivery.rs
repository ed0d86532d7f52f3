//! Repeats and halves a request until the fate of each of its series is known.
//!
//! A response speaks of a whole request. Prometheus stores nothing of one that it refuses, while
//! Mimir stores its valid series. So a refused request is halved until each series has a response
//! of its own.

use std::cell::Cell;
use std::time::Duration;

use proto::Labels;
use storage::chunk::Value;
use tokio::time::{Instant, sleep};

/// A receiver that fails all requests gets so long, which covers a restart.
const PATIENCE: Duration = Duration::from_secs(60);
/// If it throttles all requests for so long, they may be larger than its burst limit.
const BURST_PATIENCE: Duration = Duration::from_secs(5);
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// Requests shrink no further, unless one is refused as too large.
const SAMPLES_MIN: usize = 100;
const LACKS: &str = "samples were refused, or a repeat has left them in doubt. Remove the cause \
    above, or count them and go on with --keep-going";

/// Consecutive samples of one series.
#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    pub labels: &'a Labels,
    pub samples: &'a [(i64, Value)],
}

#[derive(Clone, Debug)]
pub(super) enum Reply {
    Accepted,
    TooLarge(String),
    /// Something is wrong with some of the samples.
    Refused {
        why: String,
        /// Whether they come too late: a repeat of stored samples gets this response too.
        is_out_of_order: bool,
    },
    Throttled {
        why: String,
        wait: Option<Duration>,
    },
    /// A server error or no response. If the request was sent, it may be stored.
    Failed {
        why: String,
        wait: Option<Duration>,
        was_sent: bool,
    },
    /// No request can succeed, as with a wrong URL.
    Unusable(String),
}

pub(super) trait Receiver {
    async fn post(&self, runs: &[Run<'_>]) -> Reply;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Stored,
    Refused(String),
    Uncertain(String),
}

pub(super) struct Request<'a> {
    runs: Vec<Run<'a>>,
    /// Whether an earlier attempt may have stored it.
    is_repeated: bool,
    /// Whether it is a part of a request that was refused.
    was_refused: bool,
    /// The size of the request that it is the first half of, if that may have been too large.
    halved_from: Option<usize>,
}

/// What became of a request.
#[derive(Default)]
pub(super) struct Delivered<'a> {
    pub settled: Vec<(Run<'a>, Fate)>,
    pub stop: Option<Stop<'a>>,
}

/// Why the rest of a request is left to the next run.
pub(super) struct Stop<'a> {
    pub why: String,
    /// What is known of the runs that it stopped at.
    pub at: Vec<(Run<'a>, Fate)>,
    /// The receiver has other samples of these series. They must not pass for ours later.
    pub is_conflict: bool,
}

pub(super) struct Delivery<R> {
    pub receiver: R,
    keeps_going: bool,
    samples_max: Cell<usize>,
    /// When the receiver last decided on a request.
    decided_at: Cell<Instant>,
    /// Whether a request had to wait. The sender resets it.
    pub has_waited: Cell<bool>,
    /// Whether a request was sent again that may have been stored whole.
    pub has_resent: Cell<bool>,
}

impl<'a> Request<'a> {
    pub(super) fn new(runs: Vec<Run<'a>>, is_repeated: bool) -> Request<'a> {
        Request { runs, is_repeated, was_refused: false, halved_from: None }
    }

    fn samples(&self) -> usize {
        self.runs.iter().map(|run| run.samples.len()).sum()
    }

    /// The later half comes first, as on a stack. It needs two samples.
    fn halves(mut self, halved_from: Option<usize>) -> [Request<'a>; 2] {
        if let [Run { labels, samples }] = self.runs[..] {
            let (first, later) = samples.split_at(samples.len() / 2);
            self.runs = vec![Run { labels, samples: first }, Run { labels, samples: later }];
        }
        let later = self.runs.split_off(self.runs.len() / 2);
        [Request { runs: later, halved_from: None, ..self }, Request { halved_from, ..self }]
    }

    fn with_fate(&self, fate: &Fate) -> Vec<(Run<'a>, Fate)> {
        self.runs.iter().map(|run| (*run, fate.clone())).collect()
    }
}

impl<'a> Delivered<'a> {
    /// The next run goes on after a series' last settled sample, so none may follow an open one.
    fn reopen_after(&mut self, open: Run<'a>) {
        let first_ms = |run: &Run<'_>| run.samples.first().map(|(time_ms, _)| *time_ms);
        self.settled
            .retain(|(run, _)| run.labels != open.labels || first_ms(run) < first_ms(&open));
    }
}

impl<R: Receiver> Delivery<R> {
    pub(super) fn new(receiver: R, samples_max: usize, keeps_going: bool) -> Delivery<R> {
        Delivery {
            receiver,
            keeps_going,
            samples_max: Cell::new(samples_max),
            decided_at: Cell::new(Instant::now()),
            has_waited: Cell::new(false),
            has_resent: Cell::new(false),
        }
    }

    /// The largest request that the receiver is believed to accept.
    pub(super) fn samples_max(&self) -> usize {
        self.samples_max.get()
    }

    /// `waiting` gets the reason for each pause.
    pub(super) async fn deliver<'a>(
        &self,
        request: Request<'a>,
        waiting: &dyn Fn(&str),
    ) -> Delivered<'a> {
        let mut delivered = Delivered::default();
        let mut stack = vec![request];
        // Refused series of which the receiver has the last sample, from us or another sender.
        let mut suspects = Vec::new();
        // Whether some series shows that no earlier attempt was stored, or that others write too.
        let mut is_contradicted = false;
        self.decided_at.set(Instant::now());
        while let Some(mut request) = stack.pop() {
            let samples = request.samples();
            if samples > self.samples_max() {
                stack.extend(request.halves(None));
                continue;
            }
            let reply = self.insist(&mut request, waiting).await;
            let is_conflict = matches!(reply, Reply::Refused { is_out_of_order: true, .. });
            let fate = match reply {
                Reply::Accepted => {
                    is_contradicted |=
                        request.was_refused && request.runs.iter().any(|it| it.samples.len() > 1);
                    Fate::Stored
                }
                Reply::TooLarge(_) if samples > 1 => {
                    stack.extend(request.halves(Some(samples)));
                    continue;
                }
                Reply::Refused { .. } if request.runs.len() > 1 => {
                    request.is_repeated |= !is_conflict;
                    request.was_refused = true;
                    stack.extend(request.halves(None));
                    continue;
                }
                Reply::Refused { why, .. }
                    if is_conflict && (request.is_repeated || request.was_refused) =>
                {
                    if self.has_last_sample(request.runs[0], waiting).await {
                        suspects.push((request, why));
                        continue;
                    }
                    is_contradicted = true;
                    if request.is_repeated { Fate::Uncertain(why) } else { Fate::Refused(why) }
                }
                Reply::TooLarge(why) | Reply::Refused { why, .. } => Fate::Refused(why),
                Reply::Throttled { why, .. } | Reply::Failed { why, .. } | Reply::Unusable(why) => {
                    let at = request.with_fate(&Fate::Uncertain(why.clone()));
                    let at = if request.is_repeated { at } else { Vec::new() };
                    delivered.stop = Some(Stop { why, at, is_conflict });
                    break;
                }
            };
            if fate != Fate::Stored && !self.keeps_going {
                let at = request.with_fate(&fate);
                delivered.stop = Some(Stop { why: LACKS.to_owned(), at, is_conflict });
                break;
            }
            delivered.settled.extend(request.with_fate(&fate));
        }
        let is_whole = delivered.stop.is_none();
        let mut open = Vec::new();
        for (request, why) in suspects {
            match is_whole && request.is_repeated && !is_contradicted {
                true => delivered.settled.push((request.runs[0], Fate::Stored)),
                false => open.push((request.runs[0], Fate::Uncertain(why))),
            }
        }
        if is_whole && (self.keeps_going || open.is_empty()) {
            delivered.settled.append(&mut open);
            return delivered;
        }
        open.iter().for_each(|(run, _)| delivered.reopen_after(*run));
        delivered.stop.get_or_insert(Stop { why: LACKS.to_owned(), at: open, is_conflict: true });
        delivered
    }

    /// Prometheus and Mimir refuse a sample before their newest one, but accept that one again. So
    /// two responses show whether their newest sample is the last one of the run.
    async fn has_last_sample(&self, run: Run<'_>, waiting: &dyn Fn(&str)) -> bool {
        let Some(last_two) = run.samples.last_chunk::<2>() else { return false };
        let [mut both, mut last] = [&last_two[..], &last_two[1..]]
            .map(|samples| Request::new(vec![Run { samples, ..run }], false));
        let to_both = self.insist(&mut both, waiting).await;
        // If a response was lost, the probe itself may have stored the last sample.
        !both.is_repeated
            && matches!(to_both, Reply::Refused { is_out_of_order: true, .. })
            && matches!(self.insist(&mut last, waiting).await, Reply::Accepted)
    }

    /// Repeats a request while that may help.
    async fn insist(&self, request: &mut Request<'_>, waiting: &dyn Fn(&str)) -> Reply {
        let mut backoff = BACKOFF_FIRST;
        loop {
            let reply = self.receiver.post(&request.runs).await;
            // A half that succeeds only after a pause proves nothing about sizes.
            let halved_from = request.halved_from.take();
            let (Reply::Throttled { why, wait } | Reply::Failed { why, wait, .. }) = &reply else {
                if let (Reply::Accepted, Some(samples)) = (&reply, halved_from) {
                    self.samples_max.update(|max| max.min(SAMPLES_MIN.max(samples / 2)));
                }
                self.decided_at.set(Instant::now());
                return reply;
            };
            if matches!(reply, Reply::Failed { was_sent: true, .. }) {
                request.is_repeated = true;
                self.has_resent.set(true);
            }
            let stalled = self.decided_at.get().elapsed();
            if stalled >= PATIENCE {
                return reply;
            }
            self.has_waited.set(true);
            waiting(why);
            sleep(wait.unwrap_or_default().max(backoff)).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
            let may_be_smaller = stalled >= BURST_PATIENCE && request.samples() > SAMPLES_MIN;
            if let (Reply::Throttled { why, .. }, true) = (reply, may_be_smaller) {
                return Reply::TooLarge(why);
            }
        }
    }
}

#[cfg(test)]
mod tests;
