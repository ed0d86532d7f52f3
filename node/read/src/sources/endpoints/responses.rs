//! Checks and packs the responses of a store. They are untrusted input: a store may send any bytes,
//! and series that do not match the request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::labels::{METRIC_NAME, put_label};
use proto::wire::{Field, take_field};
use proto::{Exemplar, Labels, Matcher, MetadataEntry, MetricType, SeriesId, TenantName};
use storage::chunk::{
    Aggregates, ENCODING_AGGREGATES, HistogramIter, decode_chunk_into, has_histograms,
};
use storage::head::ENCODING_EXEMPLARS;
use storage::packed::SeriesPacker;
use storage::{Budget, ChunkView, PackedSeries};

use super::announced::StoreLabels;
use super::calls::shortened;
use crate::context::{ReadError, held_bytes};

/// Thanos' downsampling resolutions.
pub(super) const FINE_MS: i64 = 5 * 60_000;
pub(super) const COARSE_MS: i64 = 3_600_000;
/// Most warnings of one response that are passed on.
const WARNINGS_MAX: usize = 8;
/// Memory overhead per series, chunk or string, and per tenant.
const ITEM_BYTES: u64 = 48;
const TENANT_BYTES: u64 = 1024;

type LabelPairs<'m> = Vec<[&'m [u8]; 2]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Series { labels_only: bool, resolution_max_ms: i64, has_extremes: bool },
    Exemplars,
    Texts,
    Metadata,
}

#[derive(Default)]
pub(super) struct Unpacked {
    /// By tenant and resolution.
    packers: BTreeMap<(TenantName, i64), SeriesPacker>,
    pub series: usize,
    /// Label names or values. In a series call without extremes: the metrics that were skipped
    /// because they have downsampled floats.
    pub texts: BTreeSet<String>,
    pub metadata: BTreeSet<MetadataEntry>,
    pub warnings: BTreeSet<String>,
}

impl Unpacked {
    pub(super) fn into_series(self) -> Vec<PackedSeries> {
        let all = self.packers.into_iter();
        all.map(|((_, resolution_ms), packer)| packer.finish_at(resolution_ms)).collect()
    }
}

pub(super) struct Unpacker {
    pub content: MessageKind,
    /// Series that do not match are dropped.
    pub matchers: Vec<Matcher>,
    /// Labels that the store matches on, although its series lack them.
    pub implied: StoreLabels,
    /// The tenant of all series, or of those without the tenant label.
    pub tenant: TenantName,
    /// Set if this label names the tenant.
    pub tenant_label: Option<String>,
    /// `--receive.split-tenant-label-name`. Remote write strips this label, so reads do too.
    pub split_label: String,
    pub budget: Arc<Budget>,
    pub found: Unpacked,
}

/// Buffers that the series of several messages share.
#[derive(Default)]
struct UnpackBuffers<'m> {
    pairs: LabelPairs<'m>,
    chunks: Vec<&'m [u8]>,
    views: Vec<ChunkView<'m>>,
    labels: Vec<u8>,
    decoded: (Vec<i64>, Vec<f64>),
}

impl Unpacker {
    pub(super) fn add_all(&mut self, messages: &[impl AsRef<[u8]>]) -> Result<(), ReadError> {
        let mut scratch = UnpackBuffers::default();
        for field in messages.iter().flat_map(|message| fields(message.as_ref())) {
            proto::throttle::point();
            match (field?, self.content) {
                ((1, Field::Bytes(text)), MessageKind::Texts) => self.add_text(text)?,
                ((1, Field::Bytes(families)), MessageKind::Metadata) => {
                    self.add_metadata(families)?
                }
                ((1, Field::Bytes(series)), _) => self.add_series(series, &mut scratch)?,
                ((2, Field::Bytes(text)), _) if self.found.warnings.len() < WARNINGS_MAX => {
                    self.found.warnings.insert(shortened(&String::from_utf8_lossy(text)));
                }
                ((4, Field::Bytes(batch)), MessageKind::Series { .. }) => {
                    for series in repeated(batch, 1) {
                        self.add_series(series?, &mut scratch)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add_text(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        if !bytes.is_empty() {
            self.budget.take(ITEM_BYTES)?;
            self.found.texts.insert(text_of(bytes)?.to_owned());
        }
        Ok(())
    }

    fn add_metadata(&mut self, families: &[u8]) -> Result<(), ReadError> {
        for family in repeated(families, 1) {
            let [name, entries] = first_fields(family?)?;
            for meta in repeated(entries, 2) {
                let [kind, help, unit] = first_fields(meta?)?;
                let mut kinds = (0..8).map(MetricType::from_number);
                let kind = kinds.find(|it| it.as_str().as_bytes() == kind);
                let entry = MetadataEntry {
                    metric_type: kind.unwrap_or(MetricType::Unknown),
                    family: text_of(name)?.to_owned(),
                    help: String::from_utf8_lossy(help).into_owned(),
                    unit: String::from_utf8_lossy(unit).into_owned(),
                };
                self.budget.take(held_bytes(&entry))?;
                self.found.metadata.insert(entry);
            }
        }
        Ok(())
    }

    /// Adds a `Series` or an `ExemplarData`.
    fn add_series<'m>(
        &mut self,
        message: &'m [u8],
        scratch: &mut UnpackBuffers<'m>,
    ) -> Result<(), ReadError> {
        scratch.pairs.clear();
        scratch.chunks.clear();
        for field in fields(message) {
            match field? {
                (1, Field::Bytes(set)) if self.content == MessageKind::Exemplars => {
                    repeated(set, 1).try_for_each(|label| add_pair(label?, &mut scratch.pairs))?;
                }
                (1, Field::Bytes(label)) => add_pair(label, &mut scratch.pairs)?,
                (2, Field::Bytes(chunk)) => {
                    self.budget.take(ITEM_BYTES)?;
                    scratch.chunks.push(chunk);
                }
                _ => {}
            }
        }
        let Some(tenant) = self.take_labels(scratch)? else { return Ok(()) };
        match self.content {
            MessageKind::Series { labels_only: false, resolution_max_ms, has_extremes } => {
                if !has_extremes && has_downsampled_floats(&scratch.chunks)? {
                    let name = scratch.pairs.iter().find(|it| it[0] == METRIC_NAME.as_bytes());
                    return self.add_text(name.map_or(&[], |it| it[1]));
                }
                self.add_chunks(tenant, resolution_max_ms, scratch)
            }
            MessageKind::Exemplars => self.add_exemplars(tenant, scratch),
            MessageKind::Series { .. } | MessageKind::Texts | MessageKind::Metadata => {
                self.pack((tenant, 0), &scratch.labels, &[])
            }
        }
    }

    /// Encodes the labels into `scratch` and returns the tenant; `None` if a matcher fails.
    fn take_labels(
        &self,
        scratch: &mut UnpackBuffers<'_>,
    ) -> Result<Option<TenantName>, ReadError> {
        let UnpackBuffers { pairs, labels, .. } = scratch;
        if !pairs.is_sorted_by(|a, b| a[0] < b[0]) {
            return Err(damaged("the labels of a series are not sorted, or one is there twice"));
        }
        let value_of =
            |name: &str| pairs.iter().find(|it| it[0] == name.as_bytes()).map(|it| it[1]);
        let matches = self.matchers.iter().all(|matcher| match value_of(matcher.name()) {
            Some(value) => matcher.matches_bytes(value),
            None => {
                matcher.matches_empty()
                    || self.implied.get(matcher.name()).is_some_and(|it| matcher.matches(it))
            }
        });
        if !matches {
            return Ok(None);
        }
        let tenant_label = self.tenant_label.as_deref();
        let tenant = match tenant_label.and_then(value_of) {
            Some(name) => TenantName::new(text_of(name)?)
                .map_err(|error| damaged(format!("a series has an invalid tenant: {error}")))?,
            None => self.tenant.clone(),
        };
        labels.clear();
        let split = [self.split_label.as_bytes(), tenant.as_str().as_bytes()];
        let kept = pairs
            .iter()
            .filter(|it| Some(it[0]) != tenant_label.map(str::as_bytes) && **it != split);
        kept.for_each(|[name, value]| put_label(labels, name, value));
        Ok(Some(tenant))
    }

    fn add_chunks(
        &mut self,
        tenant: TenantName,
        resolution_max_ms: i64,
        scratch: &mut UnpackBuffers<'_>,
    ) -> Result<(), ReadError> {
        let UnpackBuffers { chunks, views, labels, decoded, .. } = scratch;
        views.clear();
        let mut downsampled = Vec::new();
        for chunk in chunks {
            let [raw, parts @ ..] = parts_of(chunk)?;
            if let Some(raw) = raw {
                views.extend(checked(raw, decoded)?);
            } else {
                downsampled.extend(aggregated(parts, resolution_max_ms, decoded)?);
            }
        }
        if !views.is_empty() {
            self.pack((tenant.clone(), 0), labels, views)?;
        }
        // The reader assumes that a downsampled series has no overlapping chunks, so split it.
        downsampled.sort_by_key(|(resolution_ms, times, _)| (*resolution_ms, *times));
        for run in downsampled.chunk_by(|a, b| a.0 == b.0 && a.1[1] < b.1[0]) {
            let views = run.iter().map(|(_, [min_ms, max_ms], data)| ChunkView {
                min_ms: *min_ms,
                max_ms: *max_ms,
                encoding: ENCODING_AGGREGATES,
                data,
            });
            self.pack((tenant.clone(), run[0].0), labels, &Vec::from_iter(views))?;
        }
        Ok(())
    }

    fn add_exemplars(
        &mut self,
        tenant: TenantName,
        scratch: &UnpackBuffers<'_>,
    ) -> Result<(), ReadError> {
        let mut data = Vec::new();
        let mut chunk = ChunkView {
            min_ms: i64::MAX,
            max_ms: i64::MIN,
            encoding: ENCODING_EXEMPLARS,
            data: &[],
        };
        for message in &scratch.chunks {
            let exemplar = exemplar_of(message)?;
            chunk.min_ms = chunk.min_ms.min(exemplar.timestamp_ms);
            chunk.max_ms = chunk.max_ms.max(exemplar.timestamp_ms);
            exemplar.encode(&mut data);
        }
        if data.is_empty() {
            return Ok(());
        }
        self.pack((tenant, 0), &scratch.labels, &[ChunkView { data: &data, ..chunk }])
    }

    fn pack(
        &mut self,
        key: (TenantName, i64),
        labels: &[u8],
        chunks: &[ChunkView<'_>],
    ) -> Result<(), ReadError> {
        let is_new = !self.found.packers.contains_key(&key);
        self.budget.take(ITEM_BYTES + if is_new { TENANT_BYTES } else { 0 })?;
        self.found.series += 1;
        let packer = self.found.packers.entry(key.clone()).or_default();
        // The merge goes by the labels, and needs neither IDs nor an order.
        let added = packer.add(&key.0, SeriesId(0), labels, chunks.iter().copied());
        added.map_err(|error| damaged(format!("a series has invalid labels: {error}")))
    }
}

fn add_pair<'m>(label: &'m [u8], pairs: &mut LabelPairs<'m>) -> Result<(), ReadError> {
    if pairs.len() > proto::labels::LABELS_MAX {
        return Err(damaged("a series has too many labels"));
    }
    pairs.extend(Some(first_fields(label)?).filter(|[_, value]| !value.is_empty()));
    Ok(())
}

/// The raw chunk and the five aggregates of an `AggrChunk`.
fn parts_of(message: &[u8]) -> Result<[Option<ChunkView<'_>>; 6], ReadError> {
    let mut times = [0; 2];
    let mut parts = [None; 6];
    for field in fields(message) {
        match field? {
            (number @ 1..=2, Field::Varint(ms)) => times[number as usize - 1] = ms.cast_signed(),
            (number @ 3..=8, Field::Bytes(part)) => parts[number as usize - 3] = Some(part),
            _ => {}
        }
    }
    let mut views = [None; 6];
    for (view, part) in views.iter_mut().zip(parts).filter_map(|(view, part)| Some((view, part?))) {
        let [min_ms, max_ms] = times;
        let view = view.insert(ChunkView { min_ms, max_ms, encoding: 1, data: &[] });
        for field in fields(part) {
            match field? {
                // Thanos numbers encodings from 0, and forwards those that it has no name for.
                (1, Field::Varint(kind)) => view.encoding = kind.min(100) as u8 + 1,
                (2, Field::Bytes(data)) => view.data = data,
                _ => {}
            }
        }
    }
    Ok(views)
}

fn has_downsampled_floats(chunks: &[&[u8]]) -> Result<bool, ReadError> {
    chunks.iter().try_fold(false, |found, chunk| {
        let [_, _, sum, ..] = parts_of(chunk)?;
        Ok(found || sum.is_some_and(|it| !has_histograms(it.encoding)))
    })
}

fn decode_times(chunk: ChunkView<'_>, decoded: &mut (Vec<i64>, Vec<f64>)) -> Result<(), ReadError> {
    let (times, values) = decoded;
    times.clear();
    values.clear();
    if !has_histograms(chunk.encoding) {
        return Ok(decode_chunk_into(chunk, i64::MIN, i64::MAX, times, values)?);
    }
    for sample in HistogramIter::new(chunk.encoding, chunk.data)? {
        times.push(sample?.0);
    }
    Ok(())
}

/// Validates a raw chunk and narrows its times to its samples; `None` if it is empty. Damage must
/// be detected now, while the query can still go on without the store.
fn checked<'m>(
    chunk: ChunkView<'m>,
    decoded: &mut (Vec<i64>, Vec<f64>),
) -> Result<Option<ChunkView<'m>>, ReadError> {
    decode_times(chunk, decoded)?;
    let times = &decoded.0;
    let Some((&min_ms, &max_ms)) = times.first().zip(times.last()) else { return Ok(None) };
    if min_ms < chunk.min_ms || max_ms > chunk.max_ms || !times.is_sorted() {
        return Err(damaged("the samples of a chunk are out of order, or outside of its times"));
    }
    Ok(Some(ChunkView { min_ms, max_ms, ..chunk }))
}

/// The resolution, the times and the data of a downsampled chunk.
type Aggregated = (i64, [i64; 2], Vec<u8>);

/// Infers the resolution, which a response omits: all windows but the last end at a multiple of it.
fn aggregated(
    parts: [Option<ChunkView<'_>>; 5],
    resolution_max_ms: i64,
    decoded: &mut (Vec<i64>, Vec<f64>),
) -> Result<Option<Aggregated>, ReadError> {
    parts[1..].iter().flatten().try_for_each(|part| decode_times(*part, decoded))?;
    let [count, sum, min, max, counter] = parts;
    let declared = count.ok_or_else(|| damaged("a chunk has no data"))?;
    let Some(ChunkView { max_ms, .. }) = checked(declared, decoded)? else { return Ok(None) };
    let ends = &decoded.0[..decoded.0.len() - 1];
    let is_coarse = resolution_max_ms >= COARSE_MS
        && ends.iter().all(|ms| ms.rem_euclid(COARSE_MS) == COARSE_MS - 1);
    let data = Aggregates { count, sum, min, max, counter }.encode();
    Ok(Some((if is_coarse { COARSE_MS } else { FINE_MS }, [declared.min_ms, max_ms], data)))
}

fn exemplar_of(message: &[u8]) -> Result<Exemplar, ReadError> {
    let mut exemplar = Exemplar { timestamp_ms: 0, value: 0.0, labels: Labels::empty() };
    for field in fields(message) {
        match field? {
            (1, Field::Bytes(set)) => {
                let mut pairs = Vec::new();
                repeated(set, 1).try_for_each(|label| add_pair(label?, &mut pairs))?;
                let texts = pairs.iter().map(|it| it.map(String::from_utf8_lossy).into());
                exemplar.labels = Labels::from_pairs(texts).map_err(damaged)?;
            }
            (2, Field::Fixed64(bits)) => exemplar.value = f64::from_bits(bits),
            (3, Field::Varint(ms)) => exemplar.timestamp_ms = ms.cast_signed(),
            _ => {}
        }
    }
    Ok(exemplar)
}

/// Iterates over the fields of a protobuf message, and stops after an error.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = Result<(u64, Field<'_>), ReadError>> {
    std::iter::from_fn(move || {
        let field = (!rest.is_empty()).then(|| take_field(&mut rest))?;
        Some(field.ok_or_else(|| {
            rest = &[];
            damaged("a message is malformed")
        }))
    })
}

fn repeated(message: &[u8], number: u64) -> impl Iterator<Item = Result<&[u8], ReadError>> {
    fields(message).filter_map(move |field| match field {
        Ok((own, Field::Bytes(bytes))) if own == number => Some(Ok(bytes)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

/// The length-delimited fields with the numbers 1 to `N`.
fn first_fields<const N: usize>(message: &[u8]) -> Result<[&[u8]; N], ReadError> {
    let mut found = [&[][..]; N];
    for field in fields(message) {
        if let (number, Field::Bytes(bytes)) = field?
            && number <= N as u64
        {
            found[number as usize - 1] = bytes;
        }
    }
    Ok(found)
}

fn text_of(bytes: &[u8]) -> Result<&str, ReadError> {
    str::from_utf8(bytes).map_err(|_| damaged("a text is not UTF-8"))
}

fn damaged(why: impl ToString) -> ReadError {
    ReadError::Damaged(why.to_string())
}
