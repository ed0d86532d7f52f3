//! Checks one answer.

use std::collections::BTreeMap;

use proto::STALE_NAN_BITS;

use super::evidence::{describe_answer, describe_bits};
use super::slot::{Slot, greater_bits};
use super::{Answer, History, Question, ReadSeries};
use crate::violation::Violation;
use crate::workload::SeriesKey;

/// Samples of an answer by series.
type Read<'a> = BTreeMap<&'a SeriesKey, &'a [(i64, u64)]>;

/// What an answer may show at a timestamp of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed {
    /// Whether it may show nothing.
    pub may_be_absent: bool,
    /// Bits of the values that it may show.
    pub values: Vec<u64>,
    /// Whether it must show a value because one was acknowledged.
    pub is_acked: bool,
}

impl Question {
    /// What an answer that arrived at `ended_ms` may show.
    pub fn allowed(&self, t: i64, slot: &Slot, is_complete: bool, ended_ms: i64) -> Allowed {
        let binds = is_complete && t >= self.expired_before_ms;
        let acked = slot.acked_floor(self.started_ms).filter(|_| binds);
        let calm = self.calm_since_ms.filter(|_| binds);
        let shown = calm.and_then(|since_ms| slot.shown_floor(since_ms, self.started_ms));
        let floor = acked.into_iter().chain(shown).reduce(greater_bits);
        let sent = slot.iter().filter(|tried| tried.sent_ms <= ended_ms).map(|tried| tried.bits);
        let values = sent.filter(|bits| floor.is_none_or(|f| greater_bits(f, *bits) == *bits));
        Allowed {
            may_be_absent: floor.is_none(),
            values: values.collect(),
            is_acked: acked.is_some(),
        }
    }
}

impl Allowed {
    fn takes(&self, found: Option<u64>, shows_stale: bool) -> bool {
        match found {
            Some(STALE_NAN_BITS) if !shows_stale => false,
            Some(bits) => self.values.contains(&bits),
            None => self.may_be_absent || (!shows_stale && self.values.contains(&STALE_NAN_BITS)),
        }
    }
}

impl History {
    /// Checks an answer, and records what it showed.
    pub fn judge(&mut self, question: &Question, answer: &Answer) -> Result<(), Violation> {
        self.counts.answers += 1;
        self.counts.answers_complete += u64::from(answer.is_complete);
        let read = read_answer(question, answer)?;
        for (key, samples) in &read {
            let mut slots = self.series.get(*key).into_iter().flatten();
            for (t, bits) in *samples {
                let slot = slots.find(|(at, _)| *at == t).map(|(_, slot)| slot);
                if slot.is_none_or(|slot| slot.get(*bits).is_none()) {
                    return Err(self.unknown(question, answer, key, *t, *bits));
                }
            }
        }
        for (key, slots) in self.series.iter().filter(|(key, _)| question.takes(key)) {
            // Each of them has a slot, and both are in order of time.
            let mut samples = read.get(key).copied().unwrap_or_default().iter().peekable();
            for (t, slot) in slots.range(question.from_ms..=question.to_ms) {
                let found = samples.next_if(|(at, _)| at == t).map(|(_, bits)| *bits);
                if found.is_some_and(|bits| is_only_value(slot, bits, answer.ended_ms)) {
                    continue;
                }
                let allowed = question.allowed(*t, slot, answer.is_complete, answer.ended_ms);
                if !allowed.takes(found, question.shows_stale) {
                    let slot = self.describe_slot(key, *t, slot);
                    let answer = describe_answer(question, answer);
                    return Err(wrong(&allowed, found, &format!("{slot}; in the {answer}")));
                }
            }
        }
        self.record_shown(answer, &read);
        Ok(())
    }

    /// A sample of an answer that was not tried for this tenant, series and time.
    fn unknown(
        &self,
        question: &Question,
        answer: &Answer,
        key: &SeriesKey,
        t: i64,
        bits: u64,
    ) -> Violation {
        let place = self.places.get(&bits);
        let is_foreign = place.is_some_and(|(of, ..)| of.tenant != key.tenant);
        let evidence = format!(
            "{key} at {t} shows {}, which was not sent there or rejected for good: {}; in the {}",
            describe_bits(bits),
            self.describe_origin(bits),
            describe_answer(question, answer)
        );
        Violation::new(if is_foreign { "I4" } else { "I3" }, evidence)
    }

    fn record_shown(&mut self, answer: &Answer, read: &Read<'_>) {
        for (key, samples) in read {
            let Some(slots) = self.series.get_mut(*key) else { continue };
            let mut slots = slots.iter_mut();
            for (t, bits) in *samples {
                let Some((_, slot)) = slots.find(|(at, _)| *at == t) else { continue };
                self.counts.samples_read += 1;
                let is_acked = slot.get(*bits).is_some_and(|tried| tried.acked.is_some());
                self.counts.samples_unacked_shown += u64::from(!is_acked);
                if answer.is_complete {
                    slot.shown(*bits, answer.ended_ms);
                }
            }
        }
    }
}

/// Whether this is the only value of a slot, sent in time, and no stale marker. Every answer may
/// show such a value, and most samples are such.
fn is_only_value(slot: &Slot, bits: u64, ended_ms: i64) -> bool {
    let was_sent = slot.get(bits).is_some_and(|tried| tried.sent_ms <= ended_ms);
    was_sent && slot.values() == 1 && bits != STALE_NAN_BITS
}

/// The samples of an answer. Checks that each comes once and that the question asks for it.
fn read_answer<'a>(question: &Question, answer: &'a Answer) -> Result<Read<'a>, Violation> {
    let mut read = Read::new();
    for series in &answer.series {
        add_series(&mut read, question, series).map_err(|broken| {
            let answer = describe_answer(question, answer);
            Violation::new(broken.invariant, format!("{}, in the {answer}", broken.evidence))
        })?;
    }
    Ok(read)
}

fn add_series<'a>(
    read: &mut Read<'a>,
    question: &Question,
    series: &'a ReadSeries,
) -> Result<(), Violation> {
    let key = &series.key;
    if !question.takes(key) {
        let invariant = if question.takes_tenant(&key.tenant) { "I3" } else { "I4" };
        return Err(Violation::new(invariant, format!("{key} was not asked for")));
    }
    if read.contains_key(key) {
        return Err(Violation::new("I6", format!("{key} is given twice")));
    }
    if !series.samples.is_sorted_by(|a, b| a.0 < b.0) {
        return Err(Violation::new("I6", format!("{key} has times twice or out of order")));
    }
    let range = question.from_ms..=question.to_ms;
    if let Some((t, _)) = series.samples.iter().find(|(t, _)| !range.contains(t)) {
        return Err(Violation::new("I3", format!("{key} at {t} was not asked for")));
    }
    read.insert(key, &series.samples);
    Ok(())
}

/// An answer that lacks a sample or shows one that lost. `evidence` names the sample and the
/// answer.
fn wrong(allowed: &Allowed, found: Option<u64>, evidence: &str) -> Violation {
    let what = match found {
        None if allowed.is_acked => "an acknowledged sample is missing".to_owned(),
        None => "a sample that was shown has vanished".to_owned(),
        Some(bits) => format!("it shows {}, which a greater one beat", describe_bits(bits)),
    };
    let invariant = if allowed.is_acked { "I2" } else { "I3" };
    Violation::new(invariant, format!("{what}: {evidence}"))
}
