//! Decides what a group does next. Pure: the runner passes in the time and what has happened.

use journal::planted;

#[cfg(test)]
mod tests;

/// Shortest and longest pause after an obstacle, milliseconds.
const RETRY_MS: (i64, i64) = (1_000, 5_000);
/// Longest sleep, since cluster time may jump; milliseconds.
const SLEEP_MS_MAX: i64 = 10_000;
/// A missed time that is this close to `--receive.accept-age` is skipped, milliseconds.
const AGE_MARGIN_MS: i64 = 60_000;
/// A group that moves from a failed node is this late without any sender being held up.
const HANDOVER_MS: i64 = 20_000;
/// A group that is still behind so long after its wait for the senders sends its alerts late.
const CATCH_UP_MS: i64 = 60_000;
/// Prometheus holds a sample for up to five seconds before it sends it.
const DELIVERY_MS: i64 = 7_000;

/// The evaluation times of a group, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub interval_ms: i64,
    /// Spreads the groups over the interval.
    pub offset_ms: i64,
    /// Whether an alert depends on the group.
    pub is_urgent: bool,
    /// How long it waits for a sample that is due.
    pub wait_ms: i64,
    /// How old the data of its recording rules is at their evaluation time; `None` without any.
    pub data_age_ms: Option<i64>,
    pub alert_wait_ms: i64,
    pub record_wait_ms: i64,
    pub backlog_wait_ms: i64,
    pub accept_age_ms: i64,
}

impl Timing {
    pub(super) fn time_after(&self, time_ms: i64) -> i64 {
        self.time_until(time_ms) + self.interval_ms
    }

    /// The last evaluation time up to `time_ms`.
    pub(super) fn time_until(&self, time_ms: i64) -> i64 {
        time_ms - (time_ms - self.offset_ms).rem_euclid(self.interval_ms)
    }

    /// Nothing shows that the first samples of a new series are due, so results that are stored
    /// for good leave them the time to arrive.
    fn delay_ms_min(&self) -> i64 {
        let lacking_ms = self.data_age_ms.map_or(0, |age_ms| (DELIVERY_MS - age_ms).max(0));
        lacking_ms.min(self.wait_ms).min(self.interval_ms / 2)
    }

    /// The first time whose results can still be stored. The newest time needs no margin.
    pub(super) fn oldest_ms(&self, now_ms: i64) -> i64 {
        let margin_ms = AGE_MARGIN_MS.min(self.accept_age_ms / 2);
        let [safe_ms, accepted_ms] = [margin_ms, 0].map(|margin_ms| {
            self.time_after(now_ms.saturating_sub(self.accept_age_ms - margin_ms).max(0))
        });
        safe_ms.min(self.time_until(now_ms)).max(accepted_ms)
    }
}

/// What a query does about missing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    /// It waits until the samples are overdue.
    Usual,
    /// It also waits from `since_ms` on, and on as long as late series move forward; but not beyond
    /// `until_ms`. A sender that is behind gets `backoff_ms` more to retry.
    Backlog { since_ms: i64, until_ms: i64, backoff_ms: i64 },
    /// It does not wait.
    None,
    /// It also accepts a result that lacks nodes or the bucket.
    Partial,
    /// The same, and it does not read the bucket at all.
    WithoutBucket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The group's last finished time is not known yet.
    TakingOver {
        since_ms: i64,
    },
    /// It evaluates the times that it missed before a takeover or an obstacle ended at `since_ms`.
    CatchingUp {
        next_ms: i64,
        since_ms: i64,
    },
    OnTime {
        next_ms: i64,
    },
    /// All attempts from `since_ms` to `tried_ms` failed. `next_ms` is `None` during a takeover.
    Blocked {
        next_ms: Option<i64>,
        since_ms: i64,
        tried_ms: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    TakeOver,
    /// So many times are left out.
    Skip(u64),
    Evaluate(Due),
    /// `has_caught_up` is true once after a takeover or an obstacle.
    Sleep {
        length_ms: i64,
        has_caught_up: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub time_ms: i64,
    pub patience: Patience,
    /// Whether its alerts are sent. Nobody is paged for the past.
    pub is_current: bool,
}

/// What follows a step that has met an obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Retry {
    pub pause_ms: i64,
    /// The time at which alerts are evaluated in memory meanwhile.
    pub alert_ms: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Schedule {
    timing: Timing,
    phase: Phase,
    /// How long after its time the next evaluation begins, since its data is expected then.
    delay_ms: i64,
    /// The first time that the current outage has held up.
    missed_ms: i64,
}

impl Schedule {
    pub(super) fn new(timing: Timing, now_ms: i64) -> Schedule {
        let phase = Phase::TakingOver { since_ms: now_ms };
        Schedule { timing, phase, delay_ms: 0, missed_ms: now_ms }
    }

    /// The first time that is not finished; `None` until the takeover.
    pub(super) fn next_ms(&self) -> Option<i64> {
        match self.phase {
            Phase::TakingOver { .. } => None,
            Phase::CatchingUp { next_ms, .. } | Phase::OnTime { next_ms } => Some(next_ms),
            Phase::Blocked { next_ms, .. } => next_ms,
        }
    }

    /// Since when it makes up for missed times.
    fn recovering_ms(&self) -> Option<i64> {
        match self.phase {
            Phase::TakingOver { since_ms } | Phase::CatchingUp { since_ms, .. } => Some(since_ms),
            Phase::Blocked { tried_ms, .. } => Some(tried_ms),
            Phase::OnTime { .. } => None,
        }
    }

    fn move_to(&mut self, time_ms: i64) {
        match &mut self.phase {
            Phase::TakingOver { .. } => {}
            Phase::CatchingUp { next_ms, .. } | Phase::OnTime { next_ms } => *next_ms = time_ms,
            Phase::Blocked { next_ms, .. } => *next_ms = Some(time_ms),
        }
    }

    pub(super) fn step(&mut self, now_ms: i64) -> Step {
        let timing = self.timing;
        let Some(next_ms) = self.next_ms() else { return Step::TakeOver };
        let begins_ms = next_ms + self.delay_ms.max(timing.delay_ms_min());
        if now_ms < begins_ms {
            let has_caught_up = self.recovering_ms().is_some();
            self.phase = Phase::OnTime { next_ms };
            let length_ms = (begins_ms - now_ms).min(SLEEP_MS_MAX);
            return Step::Sleep { length_ms, has_caught_up };
        }
        let newest_ms = timing.time_until(now_ms);
        let mut time_ms = next_ms.max(timing.oldest_ms(now_ms));
        let late_ms = now_ms - self.recovering_ms().unwrap_or(next_ms);
        if timing.is_urgent && late_ms > timing.backlog_wait_ms.max(timing.wait_ms) {
            time_ms = time_ms.max(newest_ms);
            self.phase = Phase::OnTime { next_ms };
        }
        if planted!("skip-missed-times") {
            time_ms = time_ms.max(newest_ms);
        }
        if time_ms > next_ms {
            self.move_to(time_ms);
            self.delay_ms = 0;
            return Step::Skip(((time_ms - next_ms) / timing.interval_ms).unsigned_abs());
        }
        let is_current = time_ms >= newest_ms || self.has_recovered(time_ms, now_ms);
        Step::Evaluate(Due { time_ms, patience: self.patience(), is_current })
    }

    /// Whether a time is late only through waits and slow queries, which may keep a group from ever
    /// reaching the newest one.
    fn has_recovered(&self, time_ms: i64, now_ms: i64) -> bool {
        let Some(since_ms) = self.recovering_ms() else { return true };
        let Timing { interval_ms, wait_ms, .. } = self.timing;
        let Patience::Backlog { until_ms, .. } = self.patience() else { return true };
        // A quick group soon reaches the newest time, and would page for the past on its way.
        let is_slow = now_ms.saturating_sub(until_ms) >= CATCH_UP_MS;
        time_ms > since_ms && (is_slow || now_ms - time_ms - interval_ms <= wait_ms)
    }

    fn patience(&self) -> Patience {
        match (self.recovering_ms(), self.timing.is_urgent) {
            (None, true) => Patience::Usual,
            (Some(since_ms), true) => {
                let Timing { wait_ms, record_wait_ms, backlog_wait_ms, .. } = self.timing;
                let outage_ms = (since_ms - self.missed_ms - HANDOVER_MS).max(0);
                // Senders double their pauses, so the last one is about as long as the outage.
                let backoff_ms = (2 * outage_ms).min(record_wait_ms - wait_ms).max(0);
                // No alerts are sent meanwhile, and a sender may always be behind.
                let longest_ms = wait_ms.saturating_add(3 * outage_ms).min(backlog_wait_ms);
                let until_ms = since_ms.saturating_add(longest_ms);
                Patience::Backlog { since_ms, until_ms, backoff_ms }
            }
            (since_ms, false) => Patience::Backlog {
                since_ms: since_ms.unwrap_or(0),
                until_ms: i64::MAX,
                backoff_ms: 0,
            },
        }
    }

    /// All times up to `time_ms` are finished, here or by the former evaluator.
    pub(super) fn finished(&mut self, time_ms: i64) {
        let next_ms = self.timing.time_after(time_ms);
        if self.next_ms().is_none() || self.recovering_ms().is_none() {
            self.missed_ms = next_ms;
        }
        self.phase = match self.recovering_ms() {
            Some(since_ms) => Phase::CatchingUp { next_ms, since_ms },
            None => Phase::OnTime { next_ms },
        };
    }

    /// The next evaluation begins a little earlier than the last one had its data. `waited_ms` is
    /// how long after its time that was, if it had to wait.
    pub(super) fn adapt_delay(&mut self, waited_ms: Option<i64>) {
        self.delay_ms = waited_ms.unwrap_or(self.delay_ms).clamp(0, self.timing.wait_ms) / 10 * 9;
    }

    /// The last step has met an obstacle. `now_ms` is `None` without a lease.
    pub(super) fn blocked(&mut self, now_ms: Option<i64>) -> Retry {
        let Some(now_ms) = now_ms else { return Retry { pause_ms: RETRY_MS.0, alert_ms: None } };
        let since_ms = match self.phase {
            Phase::Blocked { since_ms, .. } => since_ms,
            Phase::TakingOver { .. } | Phase::CatchingUp { .. } | Phase::OnTime { .. } => now_ms,
        };
        self.phase = Phase::Blocked { next_ms: self.next_ms(), since_ms, tried_ms: now_ms };
        let blocked_ms = now_ms - since_ms;
        let alert_ms = self.timing.time_until(now_ms - self.timing.wait_ms.min(now_ms));
        Retry {
            pause_ms: (blocked_ms / 8).clamp(RETRY_MS.0, RETRY_MS.1),
            alert_ms: (blocked_ms >= self.timing.alert_wait_ms).then_some(alert_ms),
        }
    }

    /// The group has a new definition. A shorter interval applies at once.
    pub(super) fn retime(&mut self, timing: Timing, now_ms: Option<i64>) {
        let before = std::mem::replace(&mut self.timing, timing);
        if timing.interval_ms != before.interval_ms
            && let Some(next_ms) = self.next_ms()
        {
            self.move_to(timing.time_after(next_ms.min(now_ms.unwrap_or(next_ms)) - 1));
        }
    }
}
