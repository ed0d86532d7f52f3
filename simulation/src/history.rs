//! The history of a run: every sample that was sent, how it was answered, and what a reader may
//! therefore see.
//!
//! A sample is *tried* when a request carries it. It is *acknowledged* by a 2xx, or by a 400 unless
//! it can never be accepted. Every other tried sample *may* be there, because a request without a
//! good answer may have been carried out. If several values were tried for one timestamp of a
//! series, the greatest acknowledged one is the *floor*: a reader sees it or a greater tried one,
//! because the greater value always wins.
//!
//! - A complete answer has every acknowledged sample that has not expired (I2).
//! - An answer has no sample that was not tried for this tenant, series and timestamp, or that was
//!   rejected for good (I3; I4 if it belongs to another tenant).
//! - For a reader of all copies, a sample that only may be there stays once it was shown (I3).
//!   Nodes skip replicas, so runs of a cluster do not check this.
//! - An answer has a series and a timestamp once (I6).
//! - No request with samples that can never be accepted gets a 2xx (I3), and no other samples are
//!   rejected for good (I2). The zero that a node adds at a start is no reason to reject anything.

mod answer;
mod attempt;
mod evidence;
mod exemplars;
mod judge;
mod reply;
mod rest;
mod slot;

use std::collections::BTreeMap;

use proto::TenantName;

use crate::violation::Violation;
use crate::workload::{Fate, Outcome, Push, SeriesKey};
use attempt::Attempt;

pub use answer::{Answer, Question, ReadSeries};
pub use exemplars::{Exemplars, ShownExemplars};
pub use judge::Allowed;
pub use reply::{Reply, ReplyError, split_tenant};
pub use slot::{Slot, Tried, greater_bits};

/// What was counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests.
    pub pushes: u64,
    /// Samples in all requests.
    pub samples_sent: u64,
    /// Acknowledged samples, counted each time.
    pub samples_acked: u64,
    /// Samples that were rejected for good.
    pub samples_rejected: u64,
    /// Timestamps of series for which more than one value was tried.
    pub conflicts: u64,
    /// Answers that were judged.
    pub answers: u64,
    /// Complete answers among them.
    pub answers_complete: u64,
    /// Samples in the answers.
    pub samples_read: u64,
    /// Samples in the answers that were not acknowledged.
    pub samples_unacked_shown: u64,
}

#[derive(Default)]
pub struct History {
    attempts: BTreeMap<u64, Attempt>,
    series: BTreeMap<SeriesKey, BTreeMap<i64, Slot>>,
    /// Series, timestamp and first attempt of each value, also of samples that must be rejected.
    places: BTreeMap<u64, (SeriesKey, i64, u64)>,
    /// When the series of each tenant last got other owners.
    owners_changed_ms: BTreeMap<TenantName, i64>,
    /// The counts so far.
    pub counts: Counts,
}

impl History {
    /// How many different samples were acknowledged, and how many were sent. Attempts would say
    /// more about how often senders retry during an outage than about what the run has tested.
    pub fn acked_of_sent(&self) -> (usize, usize) {
        let tried = self.series.values().flat_map(BTreeMap::values).flat_map(Slot::iter);
        tried
            .fold((0, 0), |(acked, sent), one| (acked + usize::from(one.acked.is_some()), sent + 1))
    }

    /// Records a push before it is sent to a node.
    pub fn sent(&mut self, push: &Push, node: &str, at_ms: i64) {
        self.counts.pushes += 1;
        self.counts.samples_sent += push.samples.len() as u64;
        for sample in &push.samples {
            let place = (sample.series.clone(), sample.t, push.number);
            self.places.entry(sample.bits).or_insert(place);
            if sample.fate == Fate::Never {
                continue;
            }
            let slots = self.series.entry(sample.series.clone()).or_default();
            let slot = slots.entry(sample.t).or_default();
            let values = slot.values();
            slot.tried(sample.bits, push.number, at_ms);
            self.counts.conflicts += u64::from(values == 1 && slot.values() == 2);
        }
        self.attempts.insert(push.number, Attempt::new(push, node, at_ms));
    }

    /// Records the outcome of a push and checks its status.
    pub fn settled(&mut self, push: &Push, outcome: Outcome, at_ms: i64) -> Result<(), Violation> {
        if let Some(attempt) = self.attempts.get_mut(&push.number) {
            attempt.settle(outcome, at_ms);
        }
        self.check_status(push, outcome)?;
        let durable: &[Fate] = match outcome {
            Outcome::Status(200..=299) => &[Fate::Kept, Fate::Open],
            Outcome::Status(400) => &[Fate::Kept],
            _ => return Ok(()),
        };
        for sample in &push.samples {
            if sample.fate == Fate::Never {
                self.counts.samples_rejected += 1;
            } else if sample.is_added {
                // A start adds nothing if it is too old, if its series has a later sample, or if no
                // owner responds in time. The response does not say so.
            } else if durable.contains(&sample.fate) {
                self.counts.samples_acked += 1;
                let slots = self.series.get_mut(&sample.series);
                if let Some(slot) = slots.and_then(|slots| slots.get_mut(&sample.t)) {
                    slot.acked(sample.bits, push.number, at_ms);
                }
            }
        }
        Ok(())
    }

    /// Records that a copy of a sample was lost without a trace on the disk. Readers need not see
    /// the sample any more.
    pub fn lost_unnoticed(&mut self, key: &SeriesKey, t: i64) {
        if let Some(slot) = self.series.get_mut(key).and_then(|slots| slots.get_mut(&t)) {
            slot.forget();
        }
    }

    /// Every tried timestamp of every series.
    pub fn slots(&self) -> impl Iterator<Item = (&SeriesKey, i64, &Slot)> {
        self.series
            .iter()
            .flat_map(|(key, slots)| slots.iter().map(move |(t, slot)| (key, *t, slot)))
    }

    /// The timestamps of a push, without those that must be rejected.
    pub fn slots_of<'a>(
        &'a self,
        push: &'a Push,
    ) -> impl Iterator<Item = (&'a SeriesKey, i64, &'a Slot)> {
        push.samples.iter().filter_map(|sample| {
            let slot = self.series.get(&sample.series)?.get(&sample.t)?;
            Some((&sample.series, sample.t, slot))
        })
    }

    /// What was tried, by series and timestamp.
    pub fn series(&self) -> &BTreeMap<SeriesKey, BTreeMap<i64, Slot>> {
        &self.series
    }
}

#[cfg(test)]
mod tests;
