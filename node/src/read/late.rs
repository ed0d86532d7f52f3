//! Tells whether samples of a query are still on their way.
//!
//! Remote write never says that it has sent all up to a time. But the last two samples of a series
//! show when its next one is due. A series has ended if it has a stale marker, or if its sender has
//! moved on without it. One shard of a sender's queue may stall while the others go on, so that
//! takes as long as the group waits. After that the ruler checks whether the series was scraped:
//! then it would have ended with a marker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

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
/// Most late series that are told apart.
const NAMED_MAX: usize = 1 << 16;
/// Most jobs for which one query checks whether they are scraped.
const EXAMPLES_MAX: usize = 256;
/// Senders repeat a request within this time. A series that is overtaken for longer has ended.
const STALL_MS_MAX: i64 = 60_000;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    /// When the last of them was due.
    pub due_ms: i64,
    /// Changes when any of the series moves forward.
    pub position: i64,
}

impl Awaited {
    fn at(due_ms: i64) -> Awaited {
        Awaited { due_ms, position: due_ms }
    }

    /// All of these together.
    pub(crate) fn all(each: impl IntoIterator<Item = Option<Awaited>>) -> Option<Awaited> {
        each.into_iter().flatten().reduce(|all, next| Awaited {
            due_ms: all.due_ms.max(next.due_ms),
            position: all.position.wrapping_add(next.position),
        })
    }
}

/// Series that lack a sample, although others of their last scrape or export have moved on.
#[derive(Debug)]
pub(crate) struct Overtaken {
    /// The newest of them in each job.
    pub examples: Vec<Example>,
    /// What is late if they were scraped.
    pub late: Late,
    pub awaited: Awaited,
}

/// The target of a series, and the times of its last two samples.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Example {
    pub job: String,
    pub instance: String,
    pub times_ms: [i64; 2],
}

/// How far the data of a query is complete.
#[derive(Debug, Default)]
pub(crate) struct Punctuality {
    pub late: Option<Late>,
    pub awaited: Option<Awaited>,
    /// All series that lack a sample, however far their senders are ahead.
    pub silent: Option<Awaited>,
    pub overtaken: Option<Overtaken>,
    /// The series that have missed a sample in the last minute, and have later ones.
    pub gaps: Option<Awaited>,
    /// Whether one of those lacks its newest sample. Replicas are read at different moments, so a
    /// read may see one request and miss the one before it.
    pub has_gap: bool,
    /// Whether too few sources answered.
    pub is_partial: bool,
}

/// A series that lacks a sample.
#[derive(Clone, Serialize, Deserialize)]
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
    #[serde(default)]
    gaps: Option<Awaited>,
    #[serde(default)]
    has_gap: bool,
    /// Set if the series are of several tenants, which share no sender.
    #[serde(skip)]
    pub tenant_label: Option<String>,
}

impl Punctuality {
    /// Makes the overtaken series late ones, however far their sender is ahead.
    pub(crate) fn await_overtaken(&mut self) {
        let Some(Overtaken { late, mut awaited, .. }) = self.overtaken.take() else { return };
        awaited.due_ms = awaited.due_ms.max(self.awaited.map_or(i64::MIN, |it| it.due_ms));
        self.late = Some(late);
        self.awaited = Some(awaited);
    }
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
            if let Some(gap) = gap_at(columns, end_ms)
                && !own.contains(metric_of(labels, &names))
            {
                self.gaps = Awaited::all([self.gaps, Some(Awaited::at(gap.start))]);
                self.has_gap |= gap.end > end_ms;
            }
            if let Some((last_ms, due_ms)) = last_and_due_ms(columns)
                && due_ms <= end_ms
                && !own.contains(metric_of(labels, &names))
            {
                let sender = Sender::of(labels, &names, self.tenant_label.as_deref());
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
                let sender = Sender::of(labels, &names, self.tenant_label.as_deref());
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
        self.gaps = Awaited::all([self.gaps, other.gaps]);
        self.has_gap |= other.has_gap;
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

    /// `wait_ms` is how far one shard of a sender's queue may be ahead of another.
    pub(super) fn punctuality(self, mut wait_ms: i64) -> Punctuality {
        let Evidence { mut silent, unnamed, senders, is_partial, gaps, has_gap, .. } = self;
        if journal::planted!("overtaken-series-has-ended") {
            wait_ms = 0;
        }
        let awaited = awaited_of(silent.iter().filter(|it| {
            senders.newest_ms(it.sender, it.last_ms) < it.due_ms.saturating_add(wait_ms)
        }));
        let overtaken = overtaken_of(&silent, &senders, &unnamed)
            .filter(|_| !journal::planted!("overtaken-series-has-ended"));
        let all = awaited_of(silent.iter());
        silent.retain(|it| senders.newest_ms(it.sender, it.last_ms) < it.due_ms);
        Punctuality {
            late: late_of(silent, unnamed),
            awaited,
            silent: all,
            overtaken,
            gaps,
            has_gap,
            is_partial,
        }
    }
}

fn awaited_of<'s>(series: impl Iterator<Item = &'s Silent>) -> Option<Awaited> {
    Awaited::all(series.map(|it| Some(Awaited::at(it.due_ms))))
}

fn overtaken_of(
    silent: &[Silent],
    senders: &Senders,
    unnamed: &Option<BTreeMap<String, String>>,
) -> Option<Overtaken> {
    let mut newest_of_jobs = BTreeMap::new();
    for series in silent.iter().filter(|it| it.is_overtaken(senders)) {
        let Some(labels) = &series.labels else { continue };
        let [job, instance] = ["job", "instance"].map(|name| labels.get(name).unwrap_or_default());
        let example = (series.last_ms, series.due_ms, instance);
        newest_of_jobs.entry(job).and_modify(|it| *it = example.max(*it)).or_insert(example);
    }
    let examples = newest_of_jobs.into_iter().map(|(job, (last_ms, due_ms, instance))| Example {
        job: job.to_owned(),
        instance: instance.to_owned(),
        times_ms: [last_ms - (due_ms - last_ms), last_ms],
    });
    let mut examples = Vec::from_iter(examples);
    examples.sort_by_key(|example| std::cmp::Reverse(example.times_ms[1]));
    examples.truncate(EXAMPLES_MAX);
    if examples.is_empty() {
        return None;
    }
    let late = silent.iter().filter(|it| {
        it.is_overtaken(senders) || senders.newest_ms(it.sender, it.last_ms) < it.due_ms
    });
    let awaited = awaited_of(late.clone())?;
    Some(Overtaken { examples, awaited, late: late_of(late.cloned().collect(), unnamed.clone())? })
}

impl Silent {
    fn is_overtaken(&self, senders: &Senders) -> bool {
        self.lag_ms <= STALL_MS_MAX
            && senders.newest_of_scrape_ms(self.sender, self.last_ms) >= Some(self.due_ms)
    }
}

/// The last gap shortly before `end_ms`: from when a sample was due, judging by the two before it,
/// to the next one.
fn gap_at(columns: &Columns, end_ms: i64) -> Option<Range<i64>> {
    let each = columns.timestamps.array_windows().zip(columns.values.array_windows()).rev();
    let mut recent = each.take_while(|([_, _, next_ms], _)| *next_ms > end_ms - STALL_MS_MAX);
    recent.find_map(|([before_ms, last_ms, next_ms], [before, last, _])| {
        let interval_ms = last_ms - before_ms;
        let due_ms = last_ms + interval_ms;
        let is_missing = due_ms <= end_ms && *next_ms > due_ms + interval_ms / 2;
        (is_missing && !is_stale(*before) && !is_stale(*last)).then_some(due_ms..*next_ms)
    })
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
