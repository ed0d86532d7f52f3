//! Decides how long a rule waits for samples that are overdue. Pure.
//!
//! Nothing tells a series that has ended without a stale marker from one whose sender is slow. So a
//! rule waits briefly while its other inputs go on, and long while all of them are silent.

use std::collections::BTreeSet;
use std::ops::Range;

use journal::planted;
use read::late::{Progress, Punctuality};

use super::schedule::Patience;

#[cfg(test)]
mod tests;

/// When a sender is cut off, the shards of its queue stop at most this far apart.
const SPREAD_MS_MAX: i64 = 30_000;

/// The settings for one evaluation of a rule.
#[derive(Clone, Copy)]
pub(super) struct Terms<'t> {
    /// The time of its query.
    pub time_ms: i64,
    pub patience: Patience,
    /// How long it waits for a sample.
    pub wait_ms: i64,
    /// The same while all inputs are silent; 0 if the rule must stay on time.
    pub silence_wait_ms: i64,
    /// The same for the backlog after that; 0 if that would hold up its group.
    pub backlog_wait_ms: i64,
    /// The metrics that the tenant's rules write.
    pub recorded: &'t BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The result is final.
    Use,
    /// Read again, at the latest after so many milliseconds.
    Wait(i64),
    /// All inputs are silent. The rule waits in the background, and its group goes on.
    Defer,
}

/// The state of a rule's senders. A group has the greatest state of its rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Senders {
    #[default]
    Unknown,
    /// Since this time.
    Silent(i64),
    Sending,
}

/// What a rule remembers of its waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Wait {
    pub senders: Senders,
    /// The newest sample of its senders that it has ever seen.
    pub newest_ms: Option<i64>,
    /// When an overdue sample last arrived.
    pub moved_ms: i64,
    /// It has given up on the samples that were due up to this time.
    abandoned_ms: i64,
    /// The time of the last query, and the number of values that it found.
    last_read: (i64, usize),
    /// From the first read that found all inputs silent until their backlog last moved.
    silence_ms: Range<i64>,
}

impl Wait {
    /// For a rule that another node has been waiting with.
    pub(super) fn after(silence_ms: Range<i64>) -> Wait {
        Wait { moved_ms: silence_ms.end, silence_ms, ..Wait::default() }
    }

    /// The rule waits for another one, whose sender may have its other inputs too.
    pub(super) fn follow(&mut self, input: &Wait) {
        self.senders = input.senders;
        self.silence_ms = input.silence_ms.clone();
    }

    /// Takes the newest sample of another rule's inputs. Exporters can have old timestamps, so it
    /// counts only if it is clearly newer than the moment at which the silence was noticed.
    pub(super) fn hear_of(&mut self, newest_ms: Option<i64>, margin_ms: i64) {
        if newest_ms > Some(self.silence_ms.start.saturating_add(margin_ms)) {
            self.newest_ms = self.newest_ms.max(newest_ms);
        }
    }

    /// A replica may respond at any moment of `read_ms`. So only a read that began after a deadline
    /// shows that a sample has missed it.
    pub(super) fn decide(
        &mut self,
        found: &Punctuality,
        terms: Terms<'_>,
        read_ms: Range<i64>,
    ) -> Decision {
        let inputs = Inputs::of(found, terms, self.newest_ms);
        self.newest_ms = self.newest_ms.max(inputs.newest_ms);
        self.senders = inputs.senders;
        let outage_ms = match terms.patience {
            Patience::None | Patience::Partial | Patience::WithoutBucket => return Decision::Use,
            Patience::Usual => 0,
            Patience::Backlog { since_ms, .. } => since_ms,
        };
        // A backlog can arrive in any order. At other times, a gap is a scrape that never happened.
        let is_backlog = terms.time_ms - outage_ms.max(self.silence_ms.end) <= terms.wait_ms;
        let due_ms = found.due_ms().max(found.gap_ms.filter(|_| is_backlog)).unwrap_or(i64::MIN);
        let (time_ms, values) =
            std::mem::replace(&mut self.last_read, (terms.time_ms, found.values));
        let has_moved = time_ms == terms.time_ms && values < found.values;
        self.moved_ms = self.moved_ms.max(if has_moved { read_ms.end } else { outage_ms });
        if has_moved && terms.backlog_wait_ms > 0 && terms.time_ms <= self.silence_ms.end {
            self.silence_ms.end = read_ms.end;
        }
        if due_ms <= self.abandoned_ms
            || planted!("rules-do-not-wait")
            || planted!("overtaken-series-has-ended") && inputs.senders == Senders::Sending
        {
            return Decision::Use;
        }
        let is_silent = inputs.silent_ms > Some(self.abandoned_ms);
        let deadline_ms = self.deadline_ms(due_ms, inputs.extended(terms), is_silent);
        if read_ms.start < deadline_ms {
            return Decision::Wait(deadline_ms.saturating_sub(read_ms.end).max(0));
        }
        let silent_for_ms = (read_ms.start - due_ms.max(self.moved_ms)).max(0);
        if is_silent && silent_for_ms < terms.silence_wait_ms && !planted!("backlog-is-overtaken") {
            let is_new = terms.time_ms > self.silence_ms.end;
            let start_ms = if is_new { read_ms.start } else { self.silence_ms.start };
            self.silence_ms = start_ms..read_ms.end;
            return Decision::Defer;
        }
        self.abandoned_ms = due_ms;
        Decision::Use
    }

    /// The end of the brief wait.
    fn deadline_ms(&self, due_ms: i64, terms: Terms<'_>, is_silent: bool) -> i64 {
        let wait_ms = if planted!("alerts-wait-without-end") { i64::MAX } else { terms.wait_ms };
        let mut deadline_ms = due_ms.saturating_add(wait_ms);
        let moved_ms = if planted!("backlog-is-overtaken") { 0 } else { self.moved_ms };
        if let Patience::Backlog { since_ms, until_ms, backoff_ms } = terms.patience {
            let stalled_ms = moved_ms.max(since_ms + backoff_ms).saturating_add(wait_ms);
            deadline_ms = deadline_ms.max(stalled_ms.min(until_ms));
        }
        let Range { start, end } = self.silence_ms;
        if !is_silent && terms.time_ms <= end {
            // Each shard doubles its pauses, so the last one is about as long as the silence.
            let retry_ms = terms.backlog_wait_ms.min(end - start);
            deadline_ms = deadline_ms.max(moved_ms.max(end) + retry_ms);
        }
        deadline_ms
    }
}

struct Inputs {
    newest_ms: Option<i64>,
    senders: Senders,
    /// Since when all senders are silent, or all series of a metric that another group records.
    silent_ms: Option<i64>,
    lacks_results: bool,
}

impl Inputs {
    fn of(found: &Punctuality, terms: Terms<'_>, known_ms: Option<i64>) -> Inputs {
        let mut sent = Progress::default();
        let mut silent_ms = None;
        let mut lacks_results = false;
        for (metric, progress) in &found.metrics {
            if terms.recorded.contains(metric) {
                silent_ms = silent_ms.max(silent_since_ms(*progress, 0));
                lacks_results |= progress.due_ms.is_some();
            } else {
                sent = sent.and(*progress);
            }
        }
        let known = sent.and(Progress { newest_ms: known_ms, due_ms: None });
        let stopped_ms = silent_since_ms(known, SPREAD_MS_MAX.min(terms.wait_ms / 2));
        let senders = match (stopped_ms, sent.newest_ms) {
            (Some(since_ms), _) => Senders::Silent(since_ms),
            (None, Some(_)) => Senders::Sending,
            (None, None) => Senders::Unknown,
        };
        Inputs {
            newest_ms: sent.newest_ms,
            senders,
            silent_ms: silent_ms.max(stopped_ms),
            lacks_results,
        }
    }

    /// The results of another group take twice as long, since that one may be waiting too.
    fn extended<'t>(&self, terms: Terms<'t>) -> Terms<'t> {
        let factor = 1 + i64::from(self.lacks_results);
        let [wait_ms, backlog_wait_ms] =
            [terms.wait_ms, terms.backlog_wait_ms].map(|ms| ms.saturating_mul(factor));
        Terms { wait_ms, backlog_wait_ms, ..terms }
    }
}

/// When a sample was due that none of the series has passed by `margin_ms`.
fn silent_since_ms(progress: Progress, margin_ms: i64) -> Option<i64> {
    progress.due_ms.filter(|due_ms| progress.newest_ms < Some(due_ms + margin_ms))
}
