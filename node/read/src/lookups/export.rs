//! Series for readers with an engine of their own: Thanos, remote read and `/federate`.
//!
//! They get what the engine would get, sorted by labels, as samples or as chunks. They know no
//! deltas, so those become running totals.

mod chunks;
mod totals;
pub mod wire;

use std::sync::Arc;

use proto::labels::METRIC_NAME;
use query::queryable::{Ranges, Substitute};
use query::{Aggregate, Columns, Dictionary, Interner, PairId};
use storage::Selection;

use crate::context::{Found, Notice, QuerySlot, ReadError, ReaderKind, Selectors, TimeRange};
use crate::decode::downsampled::ReadPurpose;
use crate::decode::ha_pairs::joined::Joining;
use crate::decode::samples::SampleSpec;
use crate::evaluation::{QuerierError, RunningQuery, read_in_turn};
use crate::merge::MergedSeries;
use crate::select::{MergedRead, SampleUse};

pub use chunks::ChunkForm;

const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];

/// The series and samples that a reader wants.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// A series counts if it matches any of them.
    pub selectors: Selectors,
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
    pub keeps_deltas: bool,
    /// Whether the reader takes the counters of stored chunks, whatever `aggregate` is.
    pub takes_counters: bool,
    /// Whether it wants more of a window than `aggregate` can stand for.
    pub mixes_aggregates: bool,
    /// Whether the reader is another granary cluster.
    pub is_for_cluster: bool,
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
            is_for_cluster: false,
        }
    }
}

pub struct Export {
    merged: MergedSeries,
    names: Interner,
    /// In the order of the labels that they show.
    entries: Vec<ExportEntry>,
    /// The label of deltas, if any series has it.
    delta: Option<PairId>,
    hidden_name: Option<String>,
    wanted: SampleSpec,
    samples: SampleUse,
    reader: ReaderKind,
    takes_counters: bool,
    mixes_aggregates: bool,
    slot: Arc<QuerySlot>,
    /// Says that some data is downsampled further than the reader asked for.
    pub coarser: Option<String>,
    /// The slot gets it only if the chunks of a series need such data. A downsampled block is read
    /// as a whole, even if some of its time still has raw samples.
    coarser_notice: Option<Notice>,
}

#[derive(Clone, Copy)]
struct ExportEntry {
    /// Its number in [`MergedSeries`].
    index: usize,
    is_delta: bool,
    /// Whether the total of deltas keeps its mark, since a cumulative series has the same labels.
    is_marked: bool,
}

#[derive(Clone, Copy)]
pub struct ExportedSeries<'e> {
    export: &'e Export,
    entry: ExportEntry,
}

impl RunningQuery<'_> {
    /// Selects series, and calls `write` with them on the pool, under the tenant's CPU limit.
    pub async fn export<T: Send + 'static>(
        &self,
        request: ExportRequest,
        write: impl FnOnce(&Export) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<Found<T>, QuerierError> {
        let ExportRequest { times, aggregate, labels_only, latest_only, .. } = request;
        self.screen_export(&request.selectors, times, labels_only).await?;
        self.count_reads(&request.selectors);
        let context = &self.pipeline.context;
        let resolution_max_ms = context.request.resolution_max_ms;
        let selectors = request.selectors.iter().filter(|_| times.start_ms <= times.end_ms);
        let selections = Vec::from_iter(selectors.map(|matchers| Selection {
            labels_only,
            latest_only,
            resolution_max_ms,
            ..context.selection(matchers, times)
        }));
        let samples = match aggregate {
            _ if labels_only => SampleUse::None,
            _ if latest_only => SampleUse::Instants,
            Aggregate::Counter => SampleUse::Ranges,
            _ => SampleUse::WholeSeries,
        };
        let mut rules = context.request.labels.clone();
        // At the destination, the history must have the labels that the senders will send there.
        rules.external_labels.retain(|_, _| context.request.reader != ReaderKind::Export);
        let names = Dictionary::new();
        let found = read_in_turn(&self.pipeline, |part| {
            let selections = &selections;
            let rules = &rules;
            let names = &names;
            async move { part.series(selections, rules, samples, names).await }
        });
        let MergedRead { merged, missing, sample_notices } = self.read(found).await?;
        let coarser = sample_notices.into_iter().find(Notice::is_coarser);
        let hidden_name = request.hides_tenant.then_some(rules.tenant_label);
        let slot = self.slot().clone();
        let reader = context.request.reader;
        let written = self.compute(move || {
            let names = std::mem::take(&mut *names.lock());
            let mut export = Export {
                merged,
                delta: names.delta_pair().filter(|_| !request.keeps_deltas),
                names,
                entries: Vec::new(),
                hidden_name,
                wanted: SampleSpec { times, aggregate, resolution_max_ms },
                samples,
                reader,
                takes_counters: request.takes_counters,
                mixes_aggregates: request.mixes_aggregates,
                slot,
                coarser: coarser.as_ref().map(Notice::to_string),
                // Another cluster takes what it gets for the raw samples that it has asked for.
                coarser_notice: coarser
                    .map(|it| if request.is_for_cluster { Notice::CoarserForCluster } else { it }),
            };
            export.entries = export.sorted_entries();
            write(&export)
        });
        let items = written.await?;
        Ok(context.found(self.read(async { items }).await?, missing))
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

    /// Whether the reader has said that it computes rates.
    fn is_for_rates(&self) -> bool {
        self.wanted.aggregate == Aggregate::Counter
    }

    fn sorted_entries(&self) -> Vec<ExportEntry> {
        let ranks = self.names.ranks();
        let indexes = (0..self.merged.len()).filter(|index| {
            self.samples == SampleUse::None || !self.merged.is_outside(*index, self.wanted.times)
        });
        let mut entries = Vec::from_iter(indexes.map(|index| {
            let is_delta = self.delta.is_some() && self.merged.is_delta(index);
            ExportEntry { index, is_delta, is_marked: false }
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

    fn sort(&self, entries: &mut [ExportEntry], ranks: &[u32]) {
        entries.sort_by(|a, b| {
            let [a, b] = [a, b].map(|entry| self.shown(*entry).map(|pair| ranks[pair as usize]));
            a.cmp(b)
        });
    }

    fn shown(&self, entry: ExportEntry) -> impl Iterator<Item = PairId> + Clone {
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
        self.read_stored(&wanted, columns)?;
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

    /// Applies the rule for HA pairs as the reader's engine would need it.
    fn read_stored(self, wanted: &SampleSpec, columns: &mut Columns) -> Result<(), ReadError> {
        let Export { merged, samples, reader, slot, .. } = self.export;
        let index = self.entry.index;
        if !merged.is_of_pair(index) {
            return merged.read(index, wanted, columns);
        }
        if *samples == SampleUse::Instants {
            let range = Ranges::one(wanted.times.start_ms, wanted.times.end_ms);
            let substitutes = merged.read_latest(index, wanted, &range, columns)?;
            Substitute::apply_to_one(substitutes, &range, columns);
            return Ok(());
        }
        let joining = Joining {
            group: None,
            delivered_ms: Some(i64::MAX),
            is_one_range: *reader != ReaderKind::Export,
            is_named_counter: self.is_named_counter(),
        };
        if merged.read_for(index, wanted, ReadPurpose::Range, joining, columns)? {
            slot.note([Notice::ServersDisagree { series: self.to_text() }]);
        }
        Ok(())
    }

    fn is_named_counter(self) -> bool {
        let name = self.labels().find(|(name, _)| *name == METRIC_NAME).unwrap_or_default().1;
        COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    }

    fn to_text(self) -> String {
        let labels = self.export.names.labels(&Vec::from_iter(self.export.shown(self.entry)));
        labels.map(|labels| labels.to_string()).unwrap_or_default()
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
