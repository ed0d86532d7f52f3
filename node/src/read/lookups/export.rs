//! Series for readers with an engine of their own: Thanos, remote read and `/federate`.
//!
//! They get what the engine would get, sorted by labels, as samples or as chunks. They know no
//! deltas, so those become running totals.

mod chunks;
mod totals;
pub(crate) mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use query::{Aggregate, Columns, Interner, PairId, ask_all};
use storage::PackedSeries;

use super::merge::pairs::Extent;
use super::merge::{Merged, merge};
use super::names::{Found, Selectors};
use super::queryable::resolution_notice;
use super::samples::Wanted;
use super::sources::TimeRange;
use super::{Notice, QuerierError, QuerySlot, ReadError, RunningQuery};

pub use chunks::ChunkForm;

/// The series and samples that a reader wants.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportRequest {
    /// A series counts if it matches any of them.
    pub selectors: Selectors,
    /// The time of the samples.
    pub times: TimeRange,
    /// What stands for the samples of a window where data is downsampled.
    pub aggregate: Aggregate,
    /// Whether the reader needs no samples.
    pub labels_only: bool,
    /// Whether it needs only the latest sample of each series.
    pub latest_only: bool,
    /// Leaves out the tenant label. Series of different tenants may then have equal labels.
    pub hides_tenant: bool,
    /// Leaves deltas as they are, with their label.
    pub(crate) keeps_deltas: bool,
    /// Whether the reader takes the counters of stored chunks, whatever `aggregate` is.
    pub(crate) takes_counters: bool,
    /// Whether it wants more of a window than `aggregate` can stand for.
    pub(crate) mixes_aggregates: bool,
}

impl ExportRequest {
    /// A request for all samples of these series.
    pub fn new(selectors: Selectors, times: TimeRange) -> ExportRequest {
        ExportRequest {
            selectors,
            times,
            aggregate: Aggregate::Average,
            labels_only: false,
            latest_only: false,
            hides_tenant: false,
            keeps_deltas: false,
            takes_counters: false,
            mixes_aggregates: false,
        }
    }
}

/// The series of an answer.
pub struct Export {
    merged: Merged,
    names: Interner,
    /// In the order of the labels that they show.
    entries: Vec<Entry>,
    /// The label of deltas, if any series has it.
    delta: Option<PairId>,
    hidden_name: Option<String>,
    wanted: Wanted,
    takes_counters: bool,
    mixes_aggregates: bool,
    slot: Arc<QuerySlot>,
    /// Says that some data is downsampled further than the reader asked for.
    pub coarser: Option<String>,
    coarser_notice: Option<Notice>,
    /// Whether the chunks of any series have needed such data.
    needs_coarser: AtomicBool,
}

#[derive(Clone, Copy)]
struct Entry {
    /// Its number in [`Merged`].
    index: usize,
    is_delta: bool,
    /// Whether the total of deltas keeps its mark, since a cumulative series has the same labels.
    is_marked: bool,
}

/// One series of an [`Export`].
#[derive(Clone, Copy)]
pub struct ExportedSeries<'e> {
    export: &'e Export,
    entry: Entry,
}

impl RunningQuery<'_> {
    /// Selects series, and calls `write` with them on the pool, under the tenant's CPU limit.
    pub async fn export<T: Send + 'static>(
        &self,
        request: ExportRequest,
        write: impl FnOnce(&Export) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<Found<T>, QuerierError> {
        self.screen_export(&request).await?;
        let Found { items: parts, warnings } = self.read(self.select_parts(&request)).await?;
        let resolution_max_ms = self.fanout.resolution_max_ms;
        let rules = self.fanout.rules();
        let workers = self.parts.workers;
        let slot = self.slot().clone();
        slot.note(self.fanout.replica_notices(&parts));
        self.fanout.note_unrestored();
        let written = self.compute(move || {
            let ExportRequest { times, aggregate, hides_tenant, keeps_deltas, .. } = request;
            let coarser = resolution_notice(&parts, resolution_max_ms).filter(Notice::is_coarser);
            let mut names = Interner::default();
            let mut merged = merge(parts, &rules, &mut names, workers, &slot)?;
            let extent = Extent { times, latest_only: request.latest_only, is_piece: false };
            let needs_markers = !request.labels_only && aggregate != Aggregate::Counter;
            if needs_markers && merged.may_have_pairs(extent) {
                merged.survey = Some(merged.survey_pairs(extent, &names, workers)?);
            }
            let mut export = Export {
                merged,
                delta: names.delta_pair().filter(|_| !keeps_deltas),
                names,
                entries: Vec::new(),
                hidden_name: hides_tenant.then_some(rules.tenant_label),
                wanted: Wanted { times, aggregate, resolution_max_ms },
                takes_counters: request.takes_counters,
                mixes_aggregates: request.mixes_aggregates,
                slot,
                coarser: coarser.as_ref().map(Notice::to_string),
                coarser_notice: coarser,
                needs_coarser: AtomicBool::new(false),
            };
            export.entries = export.sorted_entries();
            write(&export)
        });
        let items = written.await?.map_err(|error| self.counted(error.into()))?;
        Ok(Found { items, warnings })
    }

    async fn select_parts(
        &self,
        request: &ExportRequest,
    ) -> Result<Found<Vec<PackedSeries>>, ReadError> {
        let mut found = Found { items: Vec::new(), warnings: BTreeSet::new() };
        if request.times.start_ms > request.times.end_ms {
            return Ok(found);
        }
        let asked = request.selectors.iter().map(|matchers| {
            let mut selection = self.fanout.selection(matchers, request.times);
            selection.labels_only = request.labels_only;
            selection.latest_only = request.latest_only;
            selection.resolution_max_ms = self.fanout.resolution_max_ms;
            self.fanout.shown_series(selection)
        });
        for answer in ask_all(asked.collect()).await? {
            found.warnings.extend(answer.warnings);
            found.items.extend(answer.parts.into_iter().flatten());
        }
        Ok(found)
    }
}

impl Export {
    /// The series in Prometheus' order of labels.
    pub fn series(&self) -> impl Iterator<Item = ExportedSeries<'_>> {
        self.entries.iter().map(|entry| ExportedSeries { export: self, entry: *entry })
    }

    /// Takes memory for a piece of the answer. Also fails once the query is canceled.
    pub fn charge(&self, bytes: usize) -> Result<(), ReadError> {
        self.slot.check()?;
        Ok(self.slot.budget.take(bytes as u64)?)
    }

    /// `coarser`, if it concerns the chunks so far. A downsampled block is read as a whole, even
    /// if some of its time still has raw samples.
    pub(crate) fn coarser_chunks(&self) -> Option<Notice> {
        self.coarser_notice.clone().filter(|_| self.needs_coarser.load(Ordering::Relaxed))
    }

    /// Whether the reader has said that it computes rates.
    fn is_for_rates(&self) -> bool {
        self.wanted.aggregate == Aggregate::Counter
    }

    fn sorted_entries(&self) -> Vec<Entry> {
        let ranks = self.names.ranks();
        let mut entries = Vec::from_iter((0..self.merged.len()).map(|index| {
            let is_delta = self.delta.is_some() && self.merged.is_delta(index);
            Entry { index, is_delta, is_marked: false }
        }));
        self.sort(&mut entries, &ranks);
        if !entries.iter().any(|entry| entry.is_delta) {
            return entries;
        }
        for equal in entries.chunk_by_mut(|a, b| self.shown(*a).eq(self.shown(*b))) {
            if equal.iter().any(|entry| !entry.is_delta) {
                equal.iter_mut().for_each(|entry| entry.is_marked = entry.is_delta);
            }
        }
        self.sort(&mut entries, &ranks);
        entries
    }

    fn sort(&self, entries: &mut [Entry], ranks: &[u32]) {
        entries.sort_by(|a, b| {
            let [a, b] = [a, b].map(|entry| self.shown(*entry).map(|pair| ranks[pair as usize]));
            a.cmp(b)
        });
    }

    fn shown(&self, entry: Entry) -> impl Iterator<Item = PairId> + Clone {
        self.merged.pairs(entry.index).iter().copied().filter(move |pair| {
            (Some(*pair) != self.delta || entry.is_marked)
                && self.hidden_name.as_ref().is_none_or(|name| name != self.names.pair(*pair).0)
        })
    }
}

impl<'e> ExportedSeries<'e> {
    /// Names and values, sorted by name.
    pub fn labels(self) -> impl Iterator<Item = (&'e str, &'e str)> + Clone {
        self.export.shown(self.entry).map(move |pair| self.export.names.pair(pair))
    }

    /// Puts the samples within the request's time into `columns`, in place of what they had.
    pub fn read(self, columns: &mut Columns) -> Result<(), ReadError> {
        let mut wanted = self.export.wanted;
        if self.entry.is_delta {
            wanted.aggregate = Aggregate::Sum;
        }
        columns.clear();
        self.export.merged.read(self.entry.index, &wanted, columns)?;
        // Downsampled data begins with a value from before the start.
        let early = columns.timestamps.partition_point(|time| *time < wanted.times.start_ms);
        if early > 0 {
            *columns = columns.split_off(early);
        }
        if self.entry.is_delta {
            let padded = self.export.is_for_rates().then_some(wanted.times);
            *columns = totals::running_totals(columns, padded, &self.export.slot)?;
        } else if self.export.is_for_rates() && !self.export.merged.is_delta(self.entry.index) {
            level(&mut columns.values);
        }
        Ok(())
    }
}

/// Removes the drops of a counter that only rounding has caused, which other engines would count as
/// resets. Returns whether there were any.
fn level(values: &mut [f64]) -> bool {
    let mut before = 0.0;
    let mut has_changed = false;
    for value in values.iter_mut().filter(|value| !value.is_nan()) {
        before = proto::leveled(before, *value);
        has_changed |= before > *value;
        *value = before;
    }
    has_changed
}

#[cfg(test)]
mod tests;
