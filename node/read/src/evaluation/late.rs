//! Finds the samples that are overdue in a rule's query.
//!
//! Remote write never says that it has sent everything up to a time. But the last samples of a
//! series show when its next one is due, unless they end with a stale marker. The ruler decides how
//! long to wait for it: see ADR 0055.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use proto::{Labels, is_stale};
use query::{Aggregate, Columns, Interner, PairId, Plan, Selected, SourceError};
use serde::{Deserialize, Serialize};

use self::senders::{SenderKeys, Senders};

mod senders;
#[cfg(test)]
mod tests;

/// The samples within this distance of a selector's end show whether a series is late.
pub const AROUND_MS: i64 = 5 * 60_000;
/// Limit on the late series that are tracked with their own labels.
const NAMED_MAX: usize = 1 << 16;
/// Senders retry a request within this time, so an older gap is permanent.
const RETRY_MS_MAX: i64 = 60_000;
/// The first samples of an HA pair after an outage can arrive out of order by so much.
pub const REORDERED_MS_MAX: i64 = 10_000;
/// A sender that is on time delivers a sample within this time.
const ARRIVAL_MS: i64 = 10_000;
/// Scrapes are early by up to this much.
const JITTER_MS: i64 = 100;

/// When the next sample of each series was due, by the hash of its labels.
pub type DueTimes = BTreeMap<u64, i64>;

/// What a rule's query needs in order to detect late series.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct RuleRead {
    pub time_ms: i64,
    /// The metrics that the rule's own group writes on time. They never count as late.
    pub own: Arc<BTreeSet<String>>,
    /// Series whose samples were missing in earlier evaluations.
    pub watched: Arc<DueTimes>,
}

/// The series with an overdue sample, and whose sender has not delivered any later data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Late {
    /// How long before the end of its selector the earliest of these samples was due.
    pub lag_ms: i64,
    /// The labels that all late series share, which usually identify one sender.
    pub labels: BTreeMap<String, String>,
    /// The labels and lag of each series. If there are too many: the shared labels and least lag.
    pub series: Vec<(Labels, i64)>,
}

/// How far some series have been delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The time of the newest value. Stale markers do not count: they may come from another server.
    pub newest_ms: Option<i64>,
    /// The latest time at which a missing sample was due.
    pub due_ms: Option<i64>,
}

impl Progress {
    pub fn and(self, other: Progress) -> Progress {
        let due_ms = self.due_ms.max(other.due_ms);
        Progress { newest_ms: self.newest_ms.max(other.newest_ms), due_ms }
    }
}

/// Which input samples of a rule's query have arrived, and which are overdue.
#[derive(Debug, Default)]
pub struct Punctuality {
    pub metrics: BTreeMap<String, Progress>,
    /// The series that are overdue, except in selectors with a long offset.
    pub missing: DueTimes,
    /// The watched series that have returned, with the time of their next value, or `None` if they
    /// can have no backlog: they ended with a stale marker, or another server has filled in.
    pub returned: BTreeMap<u64, Option<i64>>,
    /// The series that lack samples at the query's time, but have later ones.
    pub outages: BTreeMap<u64, Range<i64>>,
    /// Alerts on these series keep their state.
    pub late: Option<Late>,
    /// The number of recent values up to the query's time. It grows while a backlog arrives.
    pub values: usize,
    /// The latest time in the last minute at which a series lacks a sample but has later ones.
    pub gap_ms: Option<i64>,
    /// Whether such a gap extends past the selector's end. Replicas are read at different moments,
    /// so a read may see one write request and miss the one before it.
    pub has_gap: bool,
    /// The latest stale marker up to the query's time.
    pub ended_ms: Option<i64>,
    /// Whether too few sources responded.
    pub is_partial: bool,
}

impl Punctuality {
    pub fn due_ms(&self) -> Option<i64> {
        self.metrics.values().filter_map(|metric| metric.due_ms).max()
    }

    /// Whether the read may have seen only a part of a write that was arriving. An overdue sample
    /// usually shows that, but the series that replaces an ended one is never due.
    pub fn may_be_torn(&self, read_ms: i64, waited_ms: i64) -> bool {
        self.due_ms().is_none()
            && self.ended_ms.is_some_and(|ms| read_ms - ms < ARRIVAL_MS + waited_ms)
    }
}

/// A series with an overdue sample.
#[derive(Clone, Serialize, Deserialize)]
struct Silent {
    /// `None` beyond [`NAMED_MAX`] series.
    labels: Option<Labels>,
    /// `None` in a selector with a long offset.
    hash: Option<u64>,
    sender: SenderKeys,
    last_ms: i64,
    due_ms: i64,
    lag_ms: i64,
}

/// What a query has found out about its senders. A large query runs in pieces (ADR 0035), and a
/// series may be in another piece than the proof that its sender has delivered later data.
#[derive(Default, Serialize, Deserialize)]
pub struct Evidence {
    metrics: BTreeMap<String, Progress>,
    silent: Vec<Silent>,
    /// The labels shared by the overdue series beyond [`NAMED_MAX`].
    unnamed: Option<BTreeMap<String, String>>,
    senders: Senders,
    returned: BTreeMap<u64, Option<i64>>,
    outages: BTreeMap<u64, Range<i64>>,
    is_partial: bool,
    values: usize,
    gap_ms: Option<i64>,
    has_gap: bool,
    ended_ms: Option<i64>,
    /// Set if the series are of several tenants, which share no sender.
    #[serde(skip)]
    pub tenant_label: Option<String>,
}

impl Evidence {
    /// Adds the series that a whole query or one piece has selected.
    pub fn add(
        &mut self,
        plan: &Plan,
        selected: &Selected,
        rule: &RuleRead,
    ) -> Result<(), SourceError> {
        self.is_partial |= selected.sets.iter().any(|set| !set.warnings.is_empty());
        if !plan.has_last_step() {
            return Ok(());
        }
        let names = selected.dictionary.lock();
        each_series(plan, selected, rule.time_ms, |labels, columns, end_ms| {
            self.add_series(labels, &names, columns, end_ms, rule);
        })?;
        // Any series of a piece may matter for a later one.
        let first_due_ms = self.silent.iter().map(|series| series.due_ms).min();
        let Some(from_ms) = plan.is_piece().then_some(i64::MIN).or(first_due_ms) else {
            return Ok(());
        };
        each_series(plan, selected, rule.time_ms, |labels, columns, _| {
            if columns.timestamps.last() >= Some(&from_ms) {
                let sender = SenderKeys::of(labels, &names, self.tenant_label.as_deref());
                if plan.is_piece() {
                    self.senders.watch(sender, &columns.timestamps);
                }
                self.senders.add(sender, &columns.timestamps);
            }
        })
    }

    fn add_series(
        &mut self,
        labels: &[PairId],
        names: &Interner,
        columns: &Columns,
        end_ms: i64,
        rule: &RuleRead,
    ) {
        let metric = metric_of(labels, names);
        let Some(&last_ms) = columns.timestamps.last() else { return };
        let due_ms = due_ms(columns).filter(|due_ms| *due_ms <= end_ms);
        let outage = outage_at(columns, end_ms).filter(|_| self.outages.len() < NAMED_MAX);
        let sees_present = end_ms.saturating_add(AROUND_MS) > rule.time_ms;
        let needs_hash = due_ms.is_some() || outage.is_some() || !rule.watched.is_empty();
        let hash = (sees_present && needs_hash)
            .then(|| hash_of(labels.iter().map(|pair| names.pair(*pair))));
        if let Some((hash, missed_ms)) = hash.and_then(|hash| rule.watched.get_key_value(&hash))
            && last_ms >= *missed_ms
        {
            let at = columns.timestamps.partition_point(|ms| *ms < missed_ms - JITTER_MS);
            let value_ms = (!is_stale(columns.values[at])).then_some(columns.timestamps[at]);
            // A lone further sample of an ended series comes from the HA pair's other server.
            let is_old = due_ms.is_some() || columns.len() == 1 && end_ms - last_ms > AROUND_MS / 2;
            let has_ended = value_ms == Some(last_ms) && is_old;
            // A value within the same interval comes from that server too. No scrape is missing.
            let same_ms = REORDERED_MS_MAX..interval_ms(columns, at).unwrap_or(0) - JITTER_MS;
            let value_ms = value_ms.filter(|ms| !same_ms.contains(&(ms - missed_ms)));
            self.returned.extend((!has_ended).then_some((*hash, value_ms)));
        }
        if rule.own.contains(metric) {
            return;
        }
        let past = &columns.values[..columns.timestamps.partition_point(|ms| *ms <= end_ms)];
        self.values += past.iter().filter(|value| !is_stale(**value)).count();
        if past.last().is_some_and(|last| is_stale(*last)) {
            self.ended_ms = self.ended_ms.max(Some(columns.timestamps[past.len() - 1]));
        }
        if let Some(gap) = gap_at(columns, end_ms) {
            self.gap_ms = self.gap_ms.max(Some(gap.start));
            self.has_gap |= gap.end > end_ms;
        }
        self.outages.extend(hash.zip(outage));
        let newest = columns.values.iter().rposition(|value| !is_stale(*value));
        let newest_ms = newest.map(|at| columns.timestamps[at]);
        self.add_progress(metric, Progress { newest_ms, due_ms });
        if let Some(due_ms) = due_ms {
            let sender = SenderKeys::of(labels, names, self.tenant_label.as_deref());
            self.senders.watch(sender, &[last_ms]);
            let labels = self.name(labels, names);
            let lag_ms = end_ms - due_ms;
            self.silent.push(Silent { labels, hash, sender, last_ms, due_ms, lag_ms });
        }
    }

    fn add_progress(&mut self, metric: &str, more: Progress) {
        if let Some(known) = self.metrics.get_mut(metric) {
            *known = known.and(more);
        } else {
            self.metrics.insert(metric.to_owned(), more);
        }
    }

    pub fn merge(&mut self, other: Evidence) {
        other.metrics.iter().for_each(|(metric, more)| self.add_progress(metric, *more));
        self.returned.extend(other.returned);
        self.outages.extend(other.outages);
        self.is_partial |= other.is_partial;
        self.values += other.values;
        self.gap_ms = self.gap_ms.max(other.gap_ms);
        self.has_gap |= other.has_gap;
        self.ended_ms = self.ended_ms.max(other.ended_ms);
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

    /// Approximate memory use, without labels.
    pub fn bytes(&self) -> usize {
        self.senders.bytes() + size_of_val(self.silent.as_slice())
    }

    pub(crate) fn punctuality(self) -> Punctuality {
        let Evidence {
            metrics,
            mut silent,
            senders,
            returned,
            outages,
            is_partial,
            values,
            gap_ms,
            has_gap,
            ended_ms,
            ..
        } = self;
        let missing = silent.iter().filter_map(|it| Some((it.hash?, it.due_ms))).collect();
        silent.retain(|it| senders.newest_ms(it.sender, it.last_ms) < it.due_ms);
        let late = late_of(silent, self.unnamed);
        Punctuality {
            metrics,
            missing,
            returned,
            outages,
            late,
            values,
            gap_ms,
            has_gap,
            ended_ms,
            is_partial,
        }
    }
}

/// The last gap shortly before `end_ms`, from the time when a sample was due to the next sample.
/// The two samples before the gap give the interval.
fn gap_at(columns: &Columns, end_ms: i64) -> Option<Range<i64>> {
    let each = columns.timestamps.array_windows().zip(columns.values.array_windows()).rev();
    let mut recent = each.take_while(|([_, _, next_ms], _)| *next_ms > end_ms - RETRY_MS_MAX);
    recent.find_map(|([before_ms, last_ms, next_ms], [before, last, _])| {
        let interval_ms = last_ms - before_ms;
        let due_ms = last_ms + interval_ms;
        let is_missing = due_ms <= end_ms && *next_ms > due_ms + interval_ms / 2;
        (is_missing && !is_stale(*before) && !is_stale(*last)).then_some(due_ms..*next_ms)
    })
}

/// A gap of several samples around `end_ms`, from the first due time to the next sample.
fn outage_at(columns: &Columns, end_ms: i64) -> Option<Range<i64>> {
    let next = columns.timestamps.partition_point(|ms| *ms <= end_ms);
    let next_ms = *columns.timestamps.get(next)?;
    let last = next.checked_sub(1).filter(|last| !is_stale(columns.values[*last]))?;
    let interval_ms = interval_ms(columns, last)?;
    let due_ms = columns.timestamps[last] + interval_ms;
    (due_ms <= end_ms && next_ms - due_ms > 2 * interval_ms).then_some(due_ms..next_ms)
}

/// Calls `visit` with each series' labels, its samples around its selector's end, that end, and the
/// selector's range.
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

/// Intersects the `shared` labels with the labels of one more series.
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

/// Hashes the label strings and not their IDs, because each piece has its own dictionary.
pub(crate) fn hash_of<'l>(pairs: impl Iterator<Item = (&'l str, &'l str)>) -> u64 {
    let mut hasher = FixedHasher::default().build_hasher();
    pairs.for_each(|pair| pair.hash(&mut hasher));
    hasher.finish()
}

/// When the next sample is due; `None` after a stale marker or a single sample.
pub(crate) fn due_ms(columns: &Columns) -> Option<i64> {
    let last = columns.len().checked_sub(1).filter(|last| !is_stale(columns.values[*last]))?;
    Some(columns.timestamps[last] + interval_ms(columns, last)?)
}

/// The median of the three intervals before a sample. One of them may be a gap, or a switch to the
/// other server of an HA pair. The stale markers of a pair can come at any distance.
pub fn interval_ms(columns: &Columns, at: usize) -> Option<i64> {
    let Columns { timestamps, values, .. } = columns;
    let mut before = (0..at).rev().filter(|at| !is_stale(values[*at]) && !is_stale(values[at + 1]));
    let mut latest = [(); 3].map(|()| before.next().map(|i| timestamps[i + 1] - timestamps[i]));
    latest.sort_unstable();
    latest[1].or(latest[2])
}
