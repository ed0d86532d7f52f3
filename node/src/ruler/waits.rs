//! Decides how long a query of a rule waits for samples that are due. Pure.
//!
//! Nothing tells a series that has ended without a stale marker from one whose sender is slow. So
//! a group waits while its series move forward, and bounds the time that it waits in vain.

use std::ops::Range;

use journal::planted;

use super::schedule::Patience;
use crate::read::late::{Awaited, Punctuality};

#[cfg(test)]
mod tests;

/// What the earlier waits of a group have shown. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    /// When awaited series last moved forward.
    moved_ms: i64,
    /// The samples that were due up to this time were awaited in vain.
    abandoned_ms: i64,
    /// The time that this took, less what the group has made up for since.
    lost_ms: i64,
}

impl History {
    /// A group may lose half of each interval, so that it catches up.
    pub(super) fn note_evaluation(&mut self, interval_ms: i64) {
        self.lost_ms = (self.lost_ms - interval_ms / 2).max(0);
    }

    fn newly_late(&self, found: &Punctuality) -> Option<Awaited> {
        found.awaited.filter(|late| late.due_ms > self.abandoned_ms)
    }
}

/// The wait of one query.
pub(super) struct Wait {
    patience: Patience,
    /// The evaluation time.
    time_ms: i64,
    began_ms: Option<i64>,
    position: Option<i64>,
}

impl Wait {
    pub(super) fn new(patience: Patience, time_ms: i64) -> Wait {
        Wait { patience, time_ms, began_ms: None, position: None }
    }

    /// How much longer to wait after a read of the series; `None` if its result is final. `wait_ms`
    /// is the time for one sample.
    ///
    /// A replica may respond at any moment of `read_ms`. So only a read that began after the
    /// deadline shows that a sample is overdue.
    pub(super) fn left_ms(
        &mut self,
        history: &mut History,
        found: &Punctuality,
        wait_ms: i64,
        read_ms: Range<i64>,
    ) -> Option<i64> {
        let began_ms = *self.began_ms.get_or_insert(read_ms.start);
        // All silent series count, because the time of a read decides which of them are awaited.
        let lacking =
            Awaited::all([found.silent, found.gaps.filter(|_| self.is_in_outage(wait_ms))]);
        let position = lacking.map(|lacking| lacking.position);
        if std::mem::replace(&mut self.position, position).is_some_and(|it| Some(it) != position) {
            history.moved_ms = read_ms.end;
        }
        let deadline_ms = self.deadline_ms(history, found, wait_ms, began_ms)?;
        if read_ms.start < deadline_ms {
            return Some(deadline_ms.saturating_sub(read_ms.end).max(0));
        }
        if let Some(late) = history.newly_late(found) {
            history.abandoned_ms = late.due_ms;
            history.lost_ms = (history.lost_ms + read_ms.start - began_ms).min(wait_ms);
        }
        None
    }

    /// `None` if nothing is awaited.
    fn deadline_ms(
        &self,
        history: &History,
        found: &Punctuality,
        wait_ms: i64,
        began_ms: i64,
    ) -> Option<i64> {
        let awaited = self.awaited(found, wait_ms).filter(|_| !planted!("rules-do-not-wait"))?;
        let wait_ms = if planted!("alerts-wait-without-end") { i64::MAX } else { wait_ms };
        let mut deadline_ms = awaited.due_ms.saturating_add(wait_ms);
        if let Patience::Backlog { since_ms, until_ms, backoff_ms } = self.patience {
            let is_due = found.awaited.is_some() || found.gaps.is_some();
            let retried_ms = since_ms + if is_due { backoff_ms } else { 0 };
            let mut stalled_ms = retried_ms.max(history.moved_ms).saturating_add(wait_ms);
            // Far behind, all samples are overdue at first sight, also those of a sender that is
            // catching up.
            let is_behind = since_ms > 0 || (began_ms - self.time_ms) / 2 > wait_ms;
            if history.newly_late(found).is_some() && is_behind {
                stalled_ms = stalled_ms.max(began_ms.saturating_add(wait_ms - history.lost_ms));
            }
            if planted!("backlog-is-overtaken") {
                stalled_ms = since_ms.saturating_add(wait_ms);
            }
            deadline_ms = deadline_ms.max(stalled_ms.min(until_ms));
        }
        Some(deadline_ms)
    }

    fn awaited(&self, found: &Punctuality, wait_ms: i64) -> Option<Awaited> {
        match self.patience {
            _ if self.is_in_outage(wait_ms) => Awaited::all([found.silent, found.gaps]),
            Patience::Usual | Patience::Backlog { .. } => found.awaited,
            Patience::None | Patience::Partial | Patience::WithoutBucket => None,
        }
    }

    /// The samples of an outage can arrive in any order. Later on, a wait for gaps in irregular
    /// series would keep the group from ever catching up.
    fn is_in_outage(&self, wait_ms: i64) -> bool {
        let Patience::Backlog { since_ms, .. } = self.patience else { return false };
        self.time_ms - since_ms <= wait_ms
    }
}
