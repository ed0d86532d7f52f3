//! Tells whether samples of a query are still on their way.
//!
//! Remote write never says that it has sent all up to a time. But the last two samples of a series
//! show when its next one is due. A series has ended if it has a stale marker, or if its sender has
//! moved on without it.

use std::collections::{BTreeMap, BTreeSet};

use proto::labels::METRIC_NAME;
use proto::{Labels, is_stale};
use query::{Aggregate, Columns, Interner, PairId, Plan, Selected, SourceError};

use self::senders::{Sender, Senders};

mod senders;
#[cfg(test)]
mod tests;

/// Samples so far around the end of a selector tell whether its series is late.
pub(super) const AROUND_MS: i64 = 5 * 60_000;
/// How far one shard of a sender's queue may be ahead of another.
const SHARD_SKEW_MS: i64 = 10_000;
/// Most late series that are told apart.
const NAMED_MAX: usize = 1 << 16;

/// The series of a query that lack a sample which is due, and whose sender has not moved on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Late {
    /// How long before the end of its selector the first of these samples was due.
    pub lag_ms: i64,
    /// The labels that all of them have: mostly those of one sender.
    pub labels: BTreeMap<String, String>,
    /// The labels and the lag of each. If they are many, the shared labels and the least lag.
    pub series: Vec<(Labels, i64)>,
}

/// The samples that are worth a wait: those of late series, and those that a slower shard of
/// their sender may still bring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Awaited {
    /// When the last of them was due.
    pub due_ms: i64,
    /// Changes when any of the series moves forward.
    pub position: i64,
}

/// How far the data of a query is complete.
#[derive(Debug, Default)]
pub(crate) struct Punctuality {
    pub late: Option<Late>,
    pub awaited: Option<Awaited>,
    /// Whether too few sources answered.
    pub is_partial: bool,
}

impl Punctuality {
    /// Adds what another piece of the query has found.
    pub(super) fn merge(&mut self, other: Punctuality) {
        self.is_partial |= other.is_partial;
        self.late = self.late.take().into_iter().chain(other.late).reduce(Late::and);
        self.awaited = self.awaited.into_iter().chain(other.awaited).reduce(|a, b| Awaited {
            due_ms: a.due_ms.max(b.due_ms),
            position: a.position.wrapping_add(b.position),
        });
    }
}

impl Late {
    fn and(mut self, mut other: Late) -> Late {
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.labels.retain(|name, value| other.labels.get(name) == Some(value));
        self.series.append(&mut other.series);
        if self.series.len() > NAMED_MAX {
            let least_ms = self.series.iter().map(|(_, lag_ms)| *lag_ms).min().unwrap_or(0);
            let shared = Labels::from_pairs(&self.labels).unwrap_or_else(|_| Labels::empty());
            self.series = vec![(shared, least_ms)];
        }
        self
    }
}

/// A series that lacks a sample.
struct Silent<'s> {
    labels: &'s [PairId],
    last_ms: i64,
    due_ms: i64,
    lag_ms: i64,
}

/// `own` are the metrics that nobody waits for.
pub(super) fn punctuality(
    plan: &Plan,
    selected: &Selected,
    time_ms: i64,
    own: &BTreeSet<String>,
) -> Result<Punctuality, SourceError> {
    let is_partial = selected.sets.iter().any(|set| !set.warnings.is_empty());
    let names = selected.dictionary.lock();
    let mut silent = Vec::new();
    let mut sender = Sender::default();
    let mut senders = Senders::default();
    each_series(plan, selected, time_ms, |labels, columns, end_ms| {
        if let Some((last_ms, due_ms)) = last_and_due_ms(columns)
            && due_ms <= end_ms
            && !own.contains(metric_of(labels, &names))
        {
            sender.set(labels, &names);
            senders.watch(&sender, last_ms);
            silent.push(Silent { labels, last_ms, due_ms, lag_ms: end_ms - due_ms });
        }
    })?;
    let Some(first_due_ms) = silent.iter().map(|series| series.due_ms).min() else {
        return Ok(Punctuality { is_partial, ..Punctuality::default() });
    };
    each_series(plan, selected, time_ms, |labels, columns, _| {
        if columns.timestamps.last() >= Some(&first_due_ms) {
            sender.set(labels, &names);
            senders.add(&sender, &columns.timestamps);
        }
    })?;
    let mut awaited = None;
    silent.retain(|Silent { labels, last_ms, due_ms, .. }| {
        sender.set(labels, &names);
        let newest_ms = senders.newest_ms(&sender, *last_ms);
        if newest_ms < due_ms + SHARD_SKEW_MS {
            let awaited = awaited.get_or_insert(Awaited { due_ms: *due_ms, position: 0 });
            awaited.due_ms = awaited.due_ms.max(*due_ms);
            awaited.position = awaited.position.wrapping_add(*due_ms);
        }
        newest_ms < *due_ms
    });
    Ok(Punctuality { late: late_of(&silent, &names), awaited, is_partial })
}

/// Passes the labels of each series, its samples around the end of its selector, and that end.
fn each_series<'s>(
    plan: &Plan,
    selected: &'s Selected,
    time_ms: i64,
    mut visit: impl FnMut(&'s [PairId], &Columns, i64),
) -> Result<(), SourceError> {
    let mut columns = Columns::default();
    for (request, set) in plan.requests().iter().zip(&selected.sets) {
        // A selector may look ahead, but no sample of the future is due.
        let end_ms = request.end_ms.min(time_ms);
        let around = (end_ms.saturating_sub(AROUND_MS), end_ms.saturating_add(AROUND_MS));
        for (batch, index) in set.batches.iter().flat_map(|b| (0..b.len()).map(move |at| (b, at))) {
            columns.clear();
            batch.read(index, around.0, around.1, Aggregate::Average, &mut columns)?;
            visit(batch.labels(index), &columns, end_ms);
        }
    }
    Ok(())
}

fn late_of(all: &[Silent<'_>], names: &Interner) -> Option<Late> {
    let mut shared = all.first()?.labels.to_vec();
    shared.retain(|pair| all.iter().all(|series| series.labels.contains(pair)));
    let lags_ms = all.iter().map(|series| series.lag_ms);
    let series: Vec<_> = match all.len() <= NAMED_MAX {
        true => all.iter().map(|series| (series.labels, series.lag_ms)).collect(),
        false => vec![(&shared[..], lags_ms.clone().min()?)],
    };
    let series = series
        .into_iter()
        .map(|(labels, lag_ms)| (names.labels(labels).unwrap_or_else(|_| Labels::empty()), lag_ms));
    let pairs = shared.iter().map(|pair| names.pair(*pair));
    Some(Late {
        lag_ms: lags_ms.max()?,
        labels: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        series: series.collect(),
    })
}

fn metric_of<'n>(labels: &[PairId], names: &'n Interner) -> &'n str {
    let mut pairs = labels.iter().map(|pair| names.pair(*pair));
    pairs.find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value)
}

fn last_and_due_ms(columns: &Columns) -> Option<(i64, i64)> {
    let [before_ms, last_ms] = *columns.timestamps.last_chunk::<2>()?;
    let values: &[f64; 2] = columns.values.last_chunk()?;
    let due_ms = last_ms + (last_ms - before_ms);
    (!values.iter().any(|value| is_stale(*value))).then_some((last_ms, due_ms))
}
