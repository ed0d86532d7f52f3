//! The oracle of an engine run: which samples a reader must see.
//!
//! Between two crashes a reader sees exactly what the node accepted. After a crash
//!
//! - every acknowledged sample is there, with its value or a greater one that was sent;
//! - no sample is there that was not sent, or that was missing after an earlier crash;
//! - every sample that is there stays, because opening the journal made it durable.

use std::collections::{BTreeMap, BTreeSet};

use journal::Position;
use proto::{Labels, SampleBatch};
use storage::head::Appended;
use storage::series::Selection;

use crate::engine::reading::{Answer, Samples, SeriesKey};
use crate::error::SimulationError;
use crate::history::greater_bits;
use crate::violation::Violation;

/// A sample that was sent.
#[derive(Clone, Debug)]
struct Sample {
    series: SeriesKey,
    t: i64,
    bits: u64,
}

/// A batch that is not reported durable yet.
struct Pending {
    position: Position,
    samples: Vec<Sample>,
}

#[derive(Default)]
pub struct Oracle {
    /// What a reader sees now.
    now: Answer,
    /// What a reader sees even after a crash.
    acked: Answer,
    /// The values that a reader may see after a crash.
    possible: BTreeMap<SeriesKey, BTreeMap<i64, BTreeSet<u64>>>,
    pending: Vec<Pending>,
    /// Samples sent so far, each time that they were, without those of refused series.
    pub samples_attempted: u64,
    /// Samples acknowledged so far.
    pub samples_acked: u64,
    /// Samples compared with an answer so far.
    pub samples_checked: u64,
}

fn is_refused(answer: &Appended, series: u32) -> bool {
    [&answer.unknown, &answer.over_limit, &answer.over_quota].iter().any(|r| r.contains(&series))
}

impl Oracle {
    /// Records a batch and the head's answer. `labels` has the labels of each series. Without an
    /// answer the head may have accepted any part of the batch.
    pub fn sent(&mut self, batch: &SampleBatch, labels: &[Labels], answer: Option<&Appended>) {
        let mut samples = Vec::new();
        for ((index, _, timestamps, values), labels) in batch.iter().zip(labels) {
            let index = index as u32;
            if answer.is_some_and(|a| is_refused(a, index)) {
                continue;
            }
            self.samples_attempted += timestamps.len() as u64;
            let series = (batch.tenant.clone(), labels.clone());
            for (t, value) in timestamps.iter().zip(values) {
                samples.push(Sample { series: series.clone(), t: *t, bits: value.to_bits() });
            }
        }
        for Sample { series, t, bits } in &samples {
            let possible = self.possible.entry(series.clone()).or_default();
            possible.entry(*t).or_default().insert(*bits);
        }
        if let Some(answer) = answer {
            add_all(&mut self.now, &samples);
            self.pending.push(Pending { position: answer.position, samples });
        }
    }

    /// Settles pending batches. `is_durable` says whether a position is durable; `None` if that is
    /// not decided yet.
    pub fn settle(&mut self, mut is_durable: impl FnMut(Position) -> Option<bool>) {
        for pending in std::mem::take(&mut self.pending) {
            match is_durable(pending.position) {
                Some(true) => {
                    self.samples_acked += pending.samples.len() as u64;
                    add_all(&mut self.acked, &pending.samples);
                }
                Some(false) => {}
                None => self.pending.push(pending),
            }
        }
    }

    /// The node crashed: pending batches are never acknowledged.
    pub fn crashed(&mut self) {
        self.pending.clear();
    }

    /// Checks an answer between two crashes.
    pub fn check(&mut self, answer: &Answer, selection: &Selection) -> Result<(), SimulationError> {
        let expected = selected(&self.now, selection);
        self.samples_checked += count(&expected);
        compare(&expected, answer, |_, _, expected, found| {
            (expected != found).then_some("a reader sees exactly what was taken")
        })
    }

    /// Checks an answer with all samples after a crash. From here on a reader must see them.
    pub fn recovered(&mut self, answer: Answer) -> Result<(), SimulationError> {
        self.samples_checked += count(&answer).max(count(&self.acked));
        compare(&self.acked, &answer, |series, t, acked, found| {
            let Some(bits) = found else { return Some("an acknowledged sample is never lost") };
            let sent = self.possible.get(series).and_then(|samples| samples.get(&t));
            if !sent.is_some_and(|values| values.contains(&bits)) {
                return Some("nothing is read that was not sent, or was found lost before");
            }
            let is_lesser = acked.is_some_and(|acked| greater_bits(acked, bits) != bits);
            is_lesser.then_some("an acknowledged value is never replaced by a lesser one")
        })?;
        self.possible.clear();
        for (series, samples) in &answer {
            let values = samples.iter().map(|(t, bits)| (*t, BTreeSet::from([*bits])));
            self.possible.insert(series.clone(), values.collect());
        }
        self.acked = answer.clone();
        self.now = answer;
        Ok(())
    }

    /// Checks that all accepted samples are acknowledged after everything was committed.
    pub fn check_all_acked(&self) -> Result<(), SimulationError> {
        if !self.pending.is_empty() {
            let evidence = format!("{} batches still wait", self.pending.len());
            return Err(SimulationError::violation("what is committed is acknowledged", evidence));
        }
        compare(&self.now, &self.acked, |_, _, now, acked| {
            (now != acked).then_some("what is committed is acknowledged")
        })
    }
}

/// Compares every sample of two answers. `broken` gets the series, the timestamp and the bits on
/// both sides, and returns the invariant that they break.
fn compare(
    expected: &Answer,
    found: &Answer,
    broken: impl Fn(&SeriesKey, i64, Option<u64>, Option<u64>) -> Option<&'static str>,
) -> Result<(), SimulationError> {
    let none = Samples::new();
    let all: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    for series in all {
        let expected = expected.get(series).unwrap_or(&none);
        let found = found.get(series).unwrap_or(&none);
        let times: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
        for t in times {
            let expected = expected.get(t).copied();
            let found = found.get(t).copied();
            if let Some(invariant) = broken(series, *t, expected, found) {
                let (tenant, labels) = series;
                let expected = describe(expected);
                let found = describe(found);
                let evidence =
                    format!("{tenant} {labels} at {t}: expected {expected}, read {found}");
                return Err(Violation::new(invariant, evidence).into());
            }
        }
    }
    Ok(())
}

fn describe(bits: Option<u64>) -> String {
    bits.map_or("nothing".to_owned(), |bits| format!("{} ({bits:016x})", f64::from_bits(bits)))
}

/// Adds samples; the greater of two values stays.
fn add_all(answer: &mut Answer, samples: &[Sample]) {
    for Sample { series, t, bits } in samples {
        let samples = answer.entry(series.clone()).or_default();
        let kept = samples.entry(*t).or_insert(*bits);
        *kept = greater_bits(*kept, *bits);
    }
}

/// The part of an answer that a selection asks for.
fn selected(all: &Answer, selection: &Selection) -> Answer {
    let mut answer = Answer::new();
    for (series, samples) in all {
        let (tenant, labels) = series;
        if selection.takes_tenant(tenant) && selection.takes_labels(labels) {
            let samples = samples.range(selection.start_ms..=selection.end_ms);
            answer.insert(series.clone(), samples.map(|(t, bits)| (*t, *bits)).collect());
        }
    }
    answer.retain(|_, samples| !samples.is_empty());
    answer
}

fn count(answer: &Answer) -> u64 {
    answer.values().map(|samples| samples.len() as u64).sum()
}

#[cfg(test)]
mod tests;
