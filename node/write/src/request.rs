//! A write request as columns: ids, samples, and what is rejected for good.

mod names;
mod series;
mod spans;
mod starts;

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::ids::SeriesHasher;
use proto::record::{ExemplarBatch, HistogramColumns, MetadataBatch};
use proto::remote_write::WalkError;
use proto::tombstones::Tombstones;
use proto::{
    Epoch, Exemplar, Labels, LabelsError, MetadataEntry, SampleBatch, SeriesId, TenantName,
};
use tenants::limits::{LabelLimits, TenantLimits};

use super::alias::Aliases;
use super::outcome::Rejections;
use names::{check_name, name_of, valid_labels, why_invalid};
pub use names::{short_name_of, shown};
pub use series::SeriesWriter;
pub(super) use series::is_young;
pub(super) use spans::{LabelSpans, Source};

/// Most series in one request: what peers take in one record, with room.
pub(crate) const REQUEST_SERIES_MAX: usize = 1 << 19;
/// Most metric families with metadata in one request.
pub(crate) const METADATA_ENTRIES_MAX: usize = 10_000;
/// Most bytes of one family's metadata.
pub(crate) const METADATA_ENTRY_BYTES_MAX: usize = 4 << 10;

/// Samples outside of this time are rejected. Only the node that takes the request checks their
/// age, against cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedTime {
    /// Oldest timestamp, inclusive.
    pub from_ms: i64,
    /// Newest timestamp, inclusive.
    pub to_ms: i64,
}

/// How the series of one tenant are checked and hashed.
#[derive(Clone, Copy)]
pub(super) struct SeriesRules<'a> {
    pub hasher: &'a SeriesHasher,
    pub accepted: AcceptedTime,
    pub limits: &'a TenantLimits,
    /// Whether a start timestamp becomes a sample of value 0.
    pub adds_zeros: bool,
    /// Whether routing may need the keys of the series.
    pub needs_keys: bool,
    /// Most bytes of histograms that are kept. A request with more is too large.
    pub histogram_bytes_max: usize,
    /// Samples under these tombstones are dropped, so that a late write stores nothing erased.
    pub erased: Option<&'a Tombstones>,
    /// The last time that they cover; `i64::MIN` without any.
    pub erased_until_ms: i64,
}

/// The series of a request as columns, with their labels still in the body.
#[derive(Clone, Debug)]
pub struct Request {
    pub tenant: TenantName,
    /// One id per series, aliases resolved.
    pub ids: Vec<SeriesId>,
    /// Hash of the raw label bytes; equals the id for conforming senders.
    raw_ids: Vec<SeriesId>,
    /// One key per series, unless routing needs none.
    keys: Vec<SeriesId>,
    scratch: Vec<u8>,
    pub(super) spans: LabelSpans,
    /// First sample of each series, and one more entry at the end.
    first: Vec<u32>,
    timestamps: Vec<i64>,
    values: Vec<f64>,
    histograms: HistogramColumns,
    /// Sorted once the ids are set.
    marks: Vec<Mark>,
    exemplars: Vec<(Labels, Exemplar)>,
    exemplar_bytes: usize,
    /// How many exemplars the tenant may keep.
    exemplars_kept_max: u64,
    /// What relabel rules and final deletions have dropped.
    pub(super) dropped: Skipped,
    /// By how much they have made labels longer.
    pub(super) relabeled_bytes: usize,
    /// Whether the limits of its tenant on series and rate do not count.
    pub(super) is_exempt: bool,
    /// Whether an earlier evaluator of a rule may have written the same times.
    pub(super) expects_conflicts: bool,
    pub metadata: Vec<MetadataEntry>,
    /// Samples and metadata that can never be accepted; they are in no column.
    pub rejections: Rejections,
}

/// Why a series can never be stored. Few of these become texts: a request can have millions.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidSeries {
    /// The series has no labels.
    #[error("a series has no labels")]
    NoLabels,
    /// The labels do not name the metric.
    #[error("{0}: the label __name__ is missing")]
    NoName(Labels),
    /// The labels cannot be parsed, or break a rule.
    #[error("invalid labels: {0}")]
    Labels(#[from] LabelsError),
}

/// A sample that was not sent as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Mark {
    series: u32,
    time_ms: i64,
    kind: MarkKind,
    /// Its position among the floats or histograms, as they were decoded.
    at: u32,
}

impl Mark {
    fn new(series: usize, time_ms: i64, kind: MarkKind, at: usize) -> Mark {
        Mark { series: series as u32, time_ms, kind, at: at as u32 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MarkKind {
    /// Added at the start of a counter.
    Zero,
    /// Added at the start of a histogram.
    EmptyHistogram,
    /// Sent as a histogram, and stored as a float.
    StaleHistogram,
    /// Sent as a delta, and stored as its sum with the deltas of earlier requests.
    Total,
}

impl MarkKind {
    fn is_start(self) -> bool {
        matches!(self, MarkKind::Zero | MarkKind::EmptyHistogram)
    }
}

/// Numbers of what is not stored on purpose.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Skipped {
    /// Floats and histograms.
    pub samples: u64,
    pub histograms: u64,
    pub exemplars: u64,
}

impl Skipped {
    pub fn add(&mut self, other: Skipped) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.exemplars += other.exemplars;
    }
}

/// Numbers of samples as their sender counts them: without added zeros.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sent {
    /// Floats and histograms.
    pub samples: u64,
    pub histograms: u64,
}

impl Sent {
    pub fn add(&mut self, other: Sent) {
        self.samples += other.samples;
        self.histograms += other.histograms;
    }

    fn of(floats: usize, histograms: usize, marks: &[Mark]) -> Sent {
        let mut sent =
            Sent { samples: (floats + histograms) as u64, histograms: histograms as u64 };
        for mark in marks {
            match mark.kind {
                MarkKind::Zero => sent.samples -= 1,
                MarkKind::EmptyHistogram => {
                    sent.samples -= 1;
                    sent.histograms -= 1;
                }
                MarkKind::StaleHistogram => sent.histograms += 1,
                MarkKind::Total => {}
            }
        }
        sent
    }
}

impl Request {
    /// Walks an uncompressed body of remote write 1.0. Fails only when the body as a whole cannot
    /// be understood.
    pub fn parse(
        tenant: TenantName,
        seed: u64,
        body: &Bytes,
        accepted: AcceptedTime,
        limits: &LabelLimits,
        aliases: &Aliases,
    ) -> Result<Request, WalkError> {
        let mut request = Request::empty(tenant);
        let rules = SeriesRules {
            hasher: &SeriesHasher::new(seed),
            accepted,
            limits: &TenantLimits { labels: *limits, ..TenantLimits::default() },
            adds_zeros: true,
            needs_keys: true,
            histogram_bytes_max: usize::MAX,
            erased: None,
            erased_until_ms: i64::MIN,
        };
        request.take_version_1(body, &rules, None)?;
        request.resolve(aliases);
        Ok(request)
    }

    /// Sets the ids, after the last series.
    pub(super) fn resolve(&mut self, aliases: &Aliases) {
        self.ids.clone_from(&self.raw_ids);
        aliases.resolve_with_keys(&mut self.ids, &mut self.keys);
        self.marks.sort_unstable();
    }

    pub(super) fn empty(tenant: TenantName) -> Request {
        Request {
            tenant,
            ids: Vec::new(),
            raw_ids: Vec::new(),
            keys: Vec::new(),
            scratch: Vec::new(),
            spans: LabelSpans::default(),
            first: vec![0],
            timestamps: Vec::new(),
            values: Vec::new(),
            histograms: HistogramColumns::default(),
            marks: Vec::new(),
            exemplars: Vec::new(),
            exemplar_bytes: 0,
            exemplars_kept_max: 0,
            dropped: Skipped::default(),
            relabeled_bytes: 0,
            is_exempt: false,
            expects_conflicts: false,
            metadata: Vec::new(),
            rejections: Rejections::default(),
        }
    }

    /// Begins a series with the hashes of its labels.
    #[inline(always)]
    pub(super) fn push_id(&mut self, rules: &SeriesRules<'_>, labels: &[u8]) {
        let id = rules.hasher.id_of(labels);
        self.raw_ids.push(id);
        if rules.needs_keys {
            self.keys.push(rules.hasher.key_of(id, labels, &mut self.scratch));
        }
    }

    /// For each series the hash that chooses its shard.
    pub(super) fn routes(&self) -> &[SeriesId] {
        if self.keys.is_empty() { &self.ids } else { &self.keys }
    }

    /// Gives the series that was just begun one float. Its labels must follow.
    #[inline(always)]
    pub(super) fn push_float(&mut self, time_ms: i64, value: f64) {
        self.timestamps.push(time_ms);
        self.values.push(value);
        self.first.push(self.timestamps.len() as u32);
    }

    /// Keeps an entry within the limits and leaves out others.
    pub(super) fn take_metadata(&mut self, entry: MetadataEntry) {
        let bytes = entry.family.len() + entry.help.len() + entry.unit.len();
        if self.metadata.len() >= METADATA_ENTRIES_MAX {
            let limit = METADATA_ENTRIES_MAX;
            self.rejections
                .metadata
                .add(1, || format!("metadata: over {limit} families in one request"));
        } else if entry.family.is_empty() || bytes > METADATA_ENTRY_BYTES_MAX {
            let limit = METADATA_ENTRY_BYTES_MAX;
            let family = entry.family.as_bytes();
            self.rejections.metadata.add(1, || {
                format!("metadata of {} has no valid name or over {limit} bytes", shown(family))
            });
        } else {
            self.metadata.push(entry);
        }
    }

    /// Number of series with at least one sample that may be accepted.
    pub fn series(&self) -> usize {
        self.raw_ids.len()
    }

    /// Number of samples of all series, histograms included.
    pub fn samples(&self) -> usize {
        self.timestamps.len() + self.histograms.len()
    }

    pub(super) fn exemplars(&self) -> usize {
        self.exemplars.len()
    }

    pub(super) fn histograms(&self) -> usize {
        self.histograms.len()
    }

    /// Memory for histograms, exemplars and labels, which may be larger than in the body.
    pub(super) fn rich_bytes(&self) -> usize {
        self.histograms.bytes() + self.exemplar_bytes + self.relabeled_bytes
    }

    pub(super) fn sent(&self) -> Sent {
        Sent::of(self.timestamps.len(), self.histograms.len(), &self.marks)
    }

    pub(super) fn sent_of(&self, series: usize) -> Sent {
        let histograms = self.histograms.of_series(series).len();
        Sent::of(self.samples_of(series).0.len(), histograms, self.marks_of(series))
    }

    /// Whether the node made the sample of a series at this time: a start or a total of deltas.
    pub(super) fn is_added(&self, series: u32, time_ms: i64) -> bool {
        [MarkKind::Zero, MarkKind::EmptyHistogram, MarkKind::Total].into_iter().any(|kind| {
            let wanted = (series, time_ms, kind);
            let found = self.marks.binary_search_by_key(&wanted, |m| (m.series, m.time_ms, m.kind));
            found.is_ok()
        })
    }

    fn marks_of(&self, series: usize) -> &[Mark] {
        let start = self.marks.partition_point(|mark| (mark.series as usize) < series);
        &self.marks[start..self.marks.partition_point(|mark| mark.series as usize <= series)]
    }

    /// Timestamps and values of the floats of a series.
    #[inline]
    pub fn samples_of(&self, series: usize) -> (&[i64], &[f64]) {
        let range = self.first[series] as usize..self.first[series + 1] as usize;
        (&self.timestamps[range.clone()], &self.values[range])
    }

    /// Labels of a series if they are valid and canonical: only then its id is the real one.
    pub(crate) fn canonical_labels(&self, series: usize) -> Option<Labels> {
        let labels = Labels::from_canonical(self.spans.entries(series)).ok()?;
        check_name(&labels).is_ok().then_some(labels)
    }

    /// The label entries of its first series, as they were sent or relabeled.
    pub(super) fn first_labels(&self) -> Option<Bytes> {
        (self.series() > 0).then(|| self.spans.entries(0))
    }

    pub fn name_of(&self, series: usize) -> String {
        name_of(&self.spans.entries(series))
    }

    /// Some series as a batch without labels.
    pub fn batch(&self, series: &[u32], epoch: Epoch) -> SampleBatch {
        let mut batch = SampleBatch::new(self.tenant.clone(), epoch);
        if series.len() == self.series() && series.is_sorted_by(|a, b| a < b) {
            batch.ids.clone_from(&self.ids);
            batch.counts.extend(self.first.array_windows().map(|[start, end]| end - start));
            batch.timestamps.clone_from(&self.timestamps);
            batch.values.clone_from(&self.values);
            batch.histograms.clone_from(&self.histograms);
            return batch;
        }
        batch.reserve(series.len());
        batch.histograms.reserve_like(&self.histograms, series.len());
        for index in series {
            let index = *index as usize;
            let (timestamps, values) = self.samples_of(index);
            let histograms = self.histograms.of_series(index);
            batch.histograms.extend(batch.ids.len(), &self.histograms, histograms);
            batch.push_columns(self.ids[index], timestamps, values);
        }
        batch
    }

    /// Some series under the ids of their canonical labels, as a request of its own. It rejects
    /// those with invalid labels. `aliases` learns the ids.
    pub(crate) fn reencoded(
        &self,
        series: &BTreeSet<u32>,
        seed: u64,
        aliases: &Aliases,
    ) -> Request {
        let mut request = Request::empty(self.tenant.clone());
        let hasher = SeriesHasher::new(seed);
        for index in series {
            let index = *index as usize;
            let (timestamps, values) = self.samples_of(index);
            let entries = self.spans.entries(index);
            let labels = match valid_labels(&entries) {
                Ok(labels) => labels,
                Err(invalid) => {
                    let count = self.sent_of(index).samples;
                    request
                        .rejections
                        .add_for("invalid_labels", count, || why_invalid(&entries, &invalid));
                    continue;
                }
            };
            let id = hasher.id_of(labels.as_bytes());
            let key = hasher.key_of(id, labels.as_bytes(), &mut request.scratch);
            aliases.insert_with_key(self.raw_ids[index], id, key);
            let series = request.series();
            request.histograms.extend(series, &self.histograms, self.histograms.of_series(index));
            let marks = self.marks_of(index).iter();
            request.marks.extend(marks.map(|mark| Mark { series: series as u32, ..*mark }));
            request.ids.push(id);
            request.raw_ids.push(id);
            request.keys.push(key);
            request.spans.push_copy(labels.as_bytes());
            request.timestamps.extend_from_slice(timestamps);
            request.values.extend_from_slice(values);
            request.first.push(request.timestamps.len() as u32);
        }
        request
    }

    pub(crate) fn metadata_batch(&self, epoch: Epoch) -> MetadataBatch {
        MetadataBatch { tenant: self.tenant.clone(), epoch, entries: self.metadata.clone() }
    }

    pub(super) fn exemplar_batch(&self, epoch: Epoch) -> ExemplarBatch {
        let tenant = self.tenant.clone();
        let kept_max = self.exemplars_kept_max;
        ExemplarBatch { tenant, epoch, kept_max, entries: self.exemplars.clone() }
    }
}

#[cfg(test)]
mod tests;
