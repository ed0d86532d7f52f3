//! One walk over the body of a remote write request: ids, samples, and what is rejected for good.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::labels::METRIC_NAME;
use proto::record::MetadataBatch;
use proto::remote_write::{Part, RawSeries, Value, WalkError, parse_labels, raw_labels, walk};
use proto::{Epoch, Labels, LabelsError, MetadataEntry, SampleBatch, SeriesId, TenantName};

use super::alias::Aliases;
use super::outcome::Rejections;
use crate::tenants::limits::LabelLimits;

/// Most series in one request: what peers take in one record, with room.
pub const REQUEST_SERIES_MAX: usize = 1 << 19;
/// Most metric families with metadata in one request.
pub const METADATA_ENTRIES_MAX: usize = 10_000;
/// Most bytes of one family's metadata.
pub const METADATA_ENTRY_BYTES_MAX: usize = 4 << 10;
/// Most bytes of a name in a message about what is too long.
const SHOWN_NAME_BYTES_MAX: usize = 128;
/// Most bytes of a series in a message. The reason follows it, and Prometheus logs only 1 KiB.
const SHOWN_SERIES_BYTES_MAX: usize = 512;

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
pub(super) struct SeriesRules<'a> {
    pub seed: u64,
    pub accepted: AcceptedTime,
    pub labels: &'a LabelLimits,
}

/// The series of a request as columns, with their labels still in the body.
#[derive(Clone, Debug)]
pub struct Request {
    /// Tenant of all series.
    pub tenant: TenantName,
    /// One id per series, aliases resolved.
    pub ids: Vec<SeriesId>,
    /// Hash of the raw label bytes; equals the id for conforming senders.
    raw_ids: Vec<SeriesId>,
    /// Raw label bytes of each series.
    spans: Vec<Bytes>,
    /// First sample of each series, and one more entry at the end.
    first: Vec<u32>,
    timestamps: Vec<i64>,
    values: Vec<f64>,
    /// Metadata of the request.
    pub metadata: Vec<MetadataEntry>,
    /// Samples and metadata that can never be accepted; they are in no column.
    pub rejections: Rejections,
}

/// Why a series can never be stored. Few of these become texts: a request can have millions.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSeries {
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

/// Samples of one series that are rejected for one reason.
#[derive(Default)]
struct Rejected {
    count: u64,
    /// Timestamp of the first of them.
    first_ms: i64,
}

impl Rejected {
    fn add(&mut self, timestamp_ms: i64) {
        if self.count == 0 {
            self.first_ms = timestamp_ms;
        }
        self.count += 1;
    }
}

impl Request {
    /// Walks an uncompressed body. Fails only when the body as a whole cannot be understood.
    pub fn parse(
        tenant: TenantName,
        seed: u64,
        body: &Bytes,
        accepted: AcceptedTime,
        limits: &LabelLimits,
        aliases: &Aliases,
    ) -> Result<Request, WalkError> {
        let mut request = Request::empty(tenant);
        request.take_body(body, &SeriesRules { seed, accepted, labels: limits })?;
        request.resolve(aliases);
        Ok(request)
    }

    pub(super) fn take_body(
        &mut self,
        body: &Bytes,
        rules: &SeriesRules<'_>,
    ) -> Result<(), WalkError> {
        for part in walk(body) {
            match part? {
                Part::Series(series) if self.series() >= REQUEST_SERIES_MAX => {
                    let what = "more series than one request may have (524288)";
                    return Err(WalkError { what, offset: series.offset() });
                }
                Part::Series(series) => {
                    let values = series.values();
                    self.take_series(&series.labels, || span_of(&series, body), values, rules)?;
                }
                Part::Metadata(entry) => self.take_metadata(entry),
            }
        }
        Ok(())
    }

    /// Sets the ids, after the last series.
    pub(super) fn resolve(&mut self, aliases: &Aliases) {
        self.ids.clone_from(&self.raw_ids);
        aliases.resolve_all(&mut self.ids);
    }

    pub(super) fn empty(tenant: TenantName) -> Request {
        Request {
            tenant,
            ids: Vec::new(),
            raw_ids: Vec::new(),
            spans: Vec::new(),
            first: vec![0],
            timestamps: Vec::new(),
            values: Vec::new(),
            metadata: Vec::new(),
            rejections: Rejections::default(),
        }
    }

    /// Checks a series and keeps its accepted samples. `span` shares the bytes of `labels`.
    pub(super) fn take_series<E>(
        &mut self,
        labels: &[u8],
        span: impl FnOnce() -> Bytes,
        values: impl Iterator<Item = Result<Value, E>>,
        rules: &SeriesRules<'_>,
    ) -> Result<(), E> {
        let accepted = rules.accepted;
        if let Err(over) = rules.labels.check(labels) {
            let mut count = 0;
            for value in values {
                match value? {
                    Value::Exemplar => self.leave_out_exemplar(labels),
                    Value::Sample(..) | Value::Histogram => count += 1,
                }
            }
            self.rejections
                .add_for(over.key(), count, || format!("{}: {over}", short_name_of(labels)));
            return Ok(());
        }
        let before = self.timestamps.len();
        let mut too_old = Rejected::default();
        let mut too_new = Rejected::default();
        let mut histograms = 0;
        for value in values {
            match value? {
                Value::Sample(t, _) if t < accepted.from_ms => too_old.add(t),
                Value::Sample(t, _) if t > accepted.to_ms => too_new.add(t),
                Value::Sample(t, v) => {
                    self.timestamps.push(t);
                    self.values.push(v);
                }
                Value::Exemplar => self.leave_out_exemplar(labels),
                Value::Histogram => histograms += 1,
            }
        }
        if too_old.count + too_new.count > 0 {
            self.reject_ages(labels, accepted, &too_old, &too_new);
        }
        if histograms > 0 {
            self.rejections.add_for("native_histogram", histograms, || {
                format!("{}: native histograms are not supported yet", name_of(labels))
            });
        }
        if self.timestamps.len() > before {
            self.raw_ids.push(SeriesId::of(labels, rules.seed));
            self.spans.push(span());
            self.first.push(self.timestamps.len() as u32);
        }
        Ok(())
    }

    /// Keeps an entry within the limits and leaves out others.
    fn take_metadata(&mut self, entry: MetadataEntry) {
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

    fn reject_ages(
        &mut self,
        labels: &[u8],
        accepted: AcceptedTime,
        too_old: &Rejected,
        too_new: &Rejected,
    ) {
        let from = accepted.from_ms;
        let to = accepted.to_ms;
        self.rejections.add_for("too_old", too_old.count, || {
            let name = name_of(labels);
            let t = too_old.first_ms;
            format!(
                "{name}: timestamp {t} is too old; from {from} on is accepted \
                 (--receive.accept-age)"
            )
        });
        self.rejections.add_for("too_new", too_new.count, || {
            let name = name_of(labels);
            let t = too_new.first_ms;
            format!(
                "{name}: timestamp {t} is too far ahead; up to {to} is accepted \
                 (--receive.accept-ahead)"
            )
        });
    }

    #[cold]
    fn leave_out_exemplar(&mut self, labels: &[u8]) {
        let exemplars = &mut self.rejections.exemplars;
        exemplars.add(1, || format!("{}: exemplars are not stored", short_name_of(labels)));
    }

    /// Number of series with at least one sample that may be accepted.
    pub fn series(&self) -> usize {
        self.raw_ids.len()
    }

    /// Number of samples of all series.
    pub fn samples(&self) -> usize {
        self.timestamps.len()
    }

    /// Timestamps and values of a series.
    pub fn samples_of(&self, series: usize) -> (&[i64], &[f64]) {
        let range = self.first[series] as usize..self.first[series + 1] as usize;
        (&self.timestamps[range.clone()], &self.values[range])
    }

    /// Labels of a series if they are valid and canonical: only then its id is the real one.
    pub fn canonical_labels(&self, series: usize) -> Option<Labels> {
        let labels = Labels::from_canonical(self.spans[series].clone()).ok()?;
        check_name(&labels).is_ok().then_some(labels)
    }

    /// The series in words, for messages.
    pub fn name_of(&self, series: usize) -> String {
        name_of(&self.spans[series])
    }

    /// Some series as a batch without labels.
    pub fn batch(&self, series: &[u32], epoch: Epoch) -> SampleBatch {
        let mut batch = SampleBatch::new(self.tenant.clone(), epoch);
        batch.ids.reserve(series.len());
        for index in series {
            let index = *index as usize;
            let (timestamps, values) = self.samples_of(index);
            batch.ids.push(self.ids[index]);
            batch.counts.push(timestamps.len() as u32);
            batch.timestamps.extend_from_slice(timestamps);
            batch.values.extend_from_slice(values);
        }
        batch
    }

    /// Some series under the ids of their canonical labels, as a request of its own. It rejects
    /// those with invalid labels. `aliases` learns the ids.
    pub fn reencoded(&self, series: &BTreeSet<u32>, seed: u64, aliases: &Aliases) -> Request {
        let mut request = Request::empty(self.tenant.clone());
        for index in series {
            let index = *index as usize;
            let (timestamps, values) = self.samples_of(index);
            let labels = match valid_labels(&self.spans[index]) {
                Ok(labels) => labels,
                Err(invalid) => {
                    let count = timestamps.len() as u64;
                    request.rejections.add_for("invalid_labels", count, || {
                        why_invalid(&self.spans[index], &invalid)
                    });
                    continue;
                }
            };
            let id = SeriesId::of(labels.as_bytes(), seed);
            aliases.insert(self.raw_ids[index], id);
            request.ids.push(id);
            request.raw_ids.push(id);
            request.spans.push(labels.to_bytes());
            request.timestamps.extend_from_slice(timestamps);
            request.values.extend_from_slice(values);
            request.first.push(request.timestamps.len() as u32);
        }
        request
    }

    /// The metadata as a batch for the owners.
    pub fn metadata_batch(&self, epoch: Epoch) -> MetadataBatch {
        MetadataBatch { tenant: self.tenant.clone(), epoch, entries: self.metadata.clone() }
    }
}

fn span_of(series: &RawSeries<'_>, body: &Bytes) -> Bytes {
    match &series.labels {
        std::borrow::Cow::Borrowed(span) => body.slice_ref(span),
        std::borrow::Cow::Owned(span) => Bytes::copy_from_slice(span),
    }
}

/// Parses labels in any encoding.
fn valid_labels(entries: &[u8]) -> Result<Labels, InvalidSeries> {
    let labels = parse_labels(entries)?;
    check_name(&labels)?;
    Ok(labels)
}

fn check_name(labels: &Labels) -> Result<(), InvalidSeries> {
    if labels.is_empty() {
        return Err(InvalidSeries::NoLabels);
    }
    if labels.get(METRIC_NAME).is_none() {
        return Err(InvalidSeries::NoName(labels.clone()));
    }
    Ok(())
}

fn name_of(entries: &[u8]) -> String {
    match parse_labels(entries) {
        Ok(labels) => shortened(labels.to_string()),
        Err(error) => why_invalid(entries, &error.into()),
    }
}

fn why_invalid(entries: &[u8], invalid: &InvalidSeries) -> String {
    match invalid {
        InvalidSeries::NoLabels => invalid.to_string(),
        InvalidSeries::NoName(_) => format!("{}: the label __name__ is missing", name_of(entries)),
        InvalidSeries::Labels(_) => {
            format!("{}: {}", short_name_of(entries), shortened(invalid.to_string()))
        }
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > SHOWN_SERIES_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_SERIES_BYTES_MAX));
        text.push_str("...");
    }
    text
}

/// The metric of a series whose labels are not fit for a message.
fn short_name_of(entries: &[u8]) -> String {
    let mut labels = raw_labels(entries).map_while(Result::ok);
    let name = labels.find(|(name, _)| *name == METRIC_NAME.as_bytes());
    format!("a series of the metric {}", shown(name.map_or(&[], |(_, value)| value)))
}

/// The beginning of a name of any length.
fn shown(name: &[u8]) -> String {
    let start = &name[..name.len().min(SHOWN_NAME_BYTES_MAX)];
    format!("{:?}", String::from_utf8_lossy(start))
}

#[cfg(test)]
mod tests;
