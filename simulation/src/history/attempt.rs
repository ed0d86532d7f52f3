//! One delivery of a push, and the checks of its answer.

use std::fmt;

use proto::TenantName;

use super::{History, greater_bits};
use crate::violation::Violation;
use crate::workload::{Expect, Fate, Outcome, Protocol, Push, SentSample};

pub struct Attempt {
    client: String,
    kind: &'static str,
    protocol: Protocol,
    node: String,
    first: u64,
    sent_ms: i64,
    settled: Option<(Outcome, i64)>,
}

impl Attempt {
    pub fn new(push: &Push, node: &str, sent_ms: i64) -> Attempt {
        Attempt {
            client: push.client_name.clone(),
            kind: push.kind,
            protocol: push.protocol,
            node: node.to_owned(),
            first: push.first,
            sent_ms,
            settled: None,
        }
    }

    pub fn settle(&mut self, outcome: Outcome, at_ms: i64) {
        self.settled = Some((outcome, at_ms));
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Attempt { client, kind, protocol, node, first, sent_ms, .. } = self;
        write!(f, "{kind} push of {client} ({protocol:?}, first {first}) to {node}")?;
        write!(f, ", sent at {sent_ms}")?;
        match self.settled {
            None => write!(f, ", no word yet"),
            Some((Outcome::Unknown, at_ms)) => write!(f, ", given up at {at_ms}"),
            Some((Outcome::Status(status), at_ms)) => write!(f, ", answered {status} at {at_ms}"),
        }
    }
}

/// Up to this age a sample is surely in the head, milliseconds: windows stay open longer past their
/// end.
const HEAD_MS: i64 = 4_000;

impl History {
    /// Checks that a push may get this status.
    pub(super) fn check_status(&self, push: &Push, outcome: Outcome) -> Result<(), Violation> {
        let Outcome::Status(status) = outcome else { return Ok(()) };
        if outcome.may_pass() {
            return Ok(());
        }
        let broken = match (push.expect, status) {
            (Expect::Taken, 200..=299) | (Expect::Partly, 400) => None,
            (Expect::Taken, 400) if self.may_reject(push) => None,
            (Expect::Refused(expected), _) if expected == status => None,
            (_, 200..=299) => Some(("I3", "it has samples that can never be accepted")),
            (Expect::Taken | Expect::Partly, _) => {
                Some(("I2", "everything in it that can be accepted is refused for good"))
            }
            (Expect::Refused(_), _) => Some(("I3", "it must be refused with another status")),
        };
        let Some((invariant, why)) = broken else { return Ok(()) };
        let attempt = self.describe_attempt(push.number);
        let evidence = format!("{attempt}: {why} (expected {:?})", push.expect);
        Err(Violation::new(invariant, evidence))
    }

    /// Records that the owners of a tenant's series may lack the values that were sent so far.
    pub(crate) fn owners_changed(&mut self, tenant: &TenantName, now_ms: i64) {
        self.owners_changed_ms.insert(tenant.clone(), now_ms);
    }

    /// Checks an acknowledged push: no value may have lost against a greater one that was
    /// acknowledged before and is surely in the head of its owners. Call this only if there was no
    /// fault yet, because with faults the push may have gone to other nodes.
    pub fn check_conflicts(&self, push: &Push, now_ms: i64) -> Result<(), Violation> {
        for sample in push.sent().filter(|sample| sample.t > now_ms - HEAD_MS) {
            let slot = self.series.get(&sample.series).and_then(|slots| slots.get(&sample.t));
            let Some((slot, tried)) = slot.and_then(|slot| Some((slot, slot.get(sample.bits)?)))
            else {
                continue;
            };
            let changed_ms = self.owners_changed_ms.get(&sample.series.tenant);
            if changed_ms.is_some_and(|at_ms| slot.iter().any(|value| value.sent_ms <= *at_ms)) {
                continue;
            }
            let floor = slot.acked_floor(tried.sent_ms);
            if floor.is_some_and(|floor| greater_bits(floor, sample.bits) != sample.bits) {
                let slot = self.describe_slot(&sample.series, sample.t, slot);
                let attempt = self.describe_attempt(push.number);
                let text = format!("{attempt}: taken without a word of a greater value: {slot}");
                return Err(Violation::new("I3", text));
            }
        }
        Ok(())
    }

    /// Whether a valid push may lose samples, because of cluster time or of other values.
    fn may_reject(&self, push: &Push) -> bool {
        push.sent().any(|sample| !self.is_surely_taken(sample))
    }

    fn is_surely_taken(&self, sample: &SentSample) -> bool {
        let slot = self.series.get(&sample.series).and_then(|slots| slots.get(&sample.t));
        sample.fate == Fate::Kept && slot.is_none_or(|slot| slot.values() == 1)
    }

    /// Checks the floats, histograms and exemplars that an answer of remote write 2.0 counts as
    /// written (I31). Samples that were sent before count, added zeros do not.
    pub fn check_written(
        &self,
        push: &Push,
        status: u16,
        written: Option<[u64; 3]>,
    ) -> Result<(), Violation> {
        let most = counts_of(push.sent().filter(|sample| sample.fate != Fate::Never));
        let least = counts_of(push.sent().filter(|sample| self.is_surely_taken(sample)));
        let is_right = match status {
            200..=299 => written == Some(most),
            400 => written.is_some_and(|written| {
                (0..3).all(|kind| (least[kind]..=most[kind]).contains(&written[kind]))
            }),
            // A node that is starting answers before it looks at the request.
            _ => written.is_none_or(|written| written == [0; 3]),
        };
        if is_right {
            return Ok(());
        }
        let attempt = self.describe_attempt(push.number);
        let text = format!("{attempt}: {status} counts {written:?} of {least:?} to {most:?}");
        Err(Violation::new("I31", text))
    }
}

/// Numbers of floats, histograms and exemplars.
fn counts_of<'a>(samples: impl Iterator<Item = &'a SentSample>) -> [u64; 3] {
    let mut counts = [0; 3];
    for sample in samples {
        counts[usize::from(sample.is_histogram)] += 1;
        counts[2] += u64::from(sample.has_exemplar);
    }
    counts
}
