//! Tells whether samples of a query are still on their way.
//!
//! Remote write never says that it has sent all up to a time. But the last two samples of a series
//! show when its next one is due. A series has ended if it has a stale marker, or if its sender has
//! moved on without it.

use std::collections::{BTreeMap, BTreeSet};

use proto::labels::METRIC_NAME;
use proto::{Labels, is_stale};
use query::{Aggregate, Columns, Interner, PairId, Plan, Selected, SourceError};
use serde::{Deserialize, Serialize};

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

/// A series that lacks a sample.
#[derive(Serialize, Deserialize)]
struct Silent {
    /// `None` beyond [`NAMED_MAX`] series.
    labels: Option<Labels>,
    sender: Sender,
    last_ms: i64,
    due_ms: i64,
    lag_ms: i64,
}

/// What the pieces of a query have shown about its senders. A series and the proof that its sender
/// has moved on may be in different pieces.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Evidence {
    silent: Vec<Silent>,
    /// The labels that all silent series without labels of their own have.
    unnamed: Option<BTreeMap<String, String>>,
    senders: Senders,
    is_partial: bool,
}

impl Evidence {
    /// Adds a whole query or a piece. `own` are the metrics that nobody waits for.
    pub(super) fn add(
        &mut self,
        plan: &Plan,
        selected: &Selected,
        time_ms: i64,
        own: &BTreeSet<String>,
    ) -> Result<(), SourceError> {
        self.is_partial |= selected.sets.iter().any(|set| !set.warnings.is_empty());
        if !plan.has_last_step() {
            return Ok(());
        }
        let names = selected.dictionary.lock();
        each_series(plan, selected, time_ms, |labels, columns, end_ms| {
            if let Some((last_ms, due_ms)) = last_and_due_ms(columns)
                && due_ms <= end_ms
                && !own.contains(metric_of(labels, &names))
            {
                let sender = Sender::of(labels, &names);
                self.senders.watch(sender, &[last_ms]);
                let labels = self.name(labels, &names);
                self.silent.push(Silent {
                    labels,
                    sender,
                    last_ms,
                    due_ms,
                    lag_ms: end_ms - due_ms,
                });
            }
        })?;
        // Any series of a piece may matter for a later one.
        let first_due_ms = self.silent.iter().map(|series| series.due_ms).min();
        let Some(from_ms) = plan.is_piece().then_some(i64::MIN).or(first_due_ms) else {
            return Ok(());
        };
        each_series(plan, selected, time_ms, |labels, columns, _| {
            if columns.timestamps.last() >= Some(&from_ms) {
                let sender = Sender::of(labels, &names);
                if plan.is_piece() {
                    self.senders.watch(sender, &columns.timestamps);
                }
                self.senders.add(sender, &columns.timestamps);
            }
        })
    }

    /// Adds what other pieces have shown.
    pub(super) fn merge(&mut self, other: Evidence) {
        self.is_partial |= other.is_partial;
        self.senders.merge(other.senders);
        if let Some(labels) = &other.unnamed {
            keep_shared(&mut self.unnamed, labels.iter().map(|(name, value)| (&**name, &**value)));
        }
        for mut series in other.silent {
            if let Some(labels) = series.labels.take_if(|_| self.silent.len() >= NAMED_MAX) {
                keep_shared(&mut self.unnamed, labels.iter());
            }
            self.silent.push(series);
        }
    }

    fn name(&mut self, labels: &[PairId], names: &Interner) -> Option<Labels> {
        if self.silent.len() < NAMED_MAX {
            return Some(names.labels(labels).unwrap_or_else(|_| Labels::empty()));
        }
        keep_shared(&mut self.unnamed, labels.iter().map(|pair| names.pair(*pair)));
        None
    }

    /// About how much memory it takes, without labels.
    pub(super) fn bytes(&self) -> usize {
        self.senders.bytes() + size_of_val(self.silent.as_slice())
    }

    pub(super) fn punctuality(self) -> Punctuality {
        let Evidence { mut silent, unnamed, senders, is_partial } = self;
        let mut awaited = None;
        silent.retain(|Silent { sender, last_ms, due_ms, .. }| {
            let newest_ms = senders.newest_ms(*sender, *last_ms);
            if newest_ms < due_ms + SHARD_SKEW_MS {
                let awaited = awaited.get_or_insert(Awaited { due_ms: *due_ms, position: 0 });
                awaited.due_ms = awaited.due_ms.max(*due_ms);
                awaited.position = awaited.position.wrapping_add(*due_ms);
            }
            newest_ms < *due_ms
        });
        Punctuality { late: late_of(silent, unnamed), awaited, is_partial }
    }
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

fn late_of(all: Vec<Silent>, unnamed: Option<BTreeMap<String, String>>) -> Option<Late> {
    let lags_ms = all.iter().map(|series| series.lag_ms);
    let (least_ms, lag_ms) = (lags_ms.clone().min()?, lags_ms.max()?);
    let count = all.len();
    let mut series = Vec::from_iter(all.into_iter().filter_map(|it| Some((it.labels?, it.lag_ms))));
    let mut shared = unnamed.filter(|_| series.len() < count);
    series.iter().for_each(|(labels, _)| keep_shared(&mut shared, labels.iter()));
    let labels = shared?;
    if series.len() < count {
        series = vec![(Labels::from_pairs(&labels).unwrap_or_else(|_| Labels::empty()), least_ms)];
    }
    Some(Late { lag_ms, labels, series })
}

/// Narrows the labels that all series so far have by those of one more.
fn keep_shared<'l>(
    shared: &mut Option<BTreeMap<String, String>>,
    pairs: impl Iterator<Item = (&'l str, &'l str)>,
) {
    let pairs = Vec::from_iter(pairs);
    let owned =
        || pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    shared.get_or_insert_with(owned).retain(|name, value| pairs.contains(&(name, value)));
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
