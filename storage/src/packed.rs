//! Many series in little memory: each label pair is stored once, and chunks share buffers. All
//! sources of a query answer in this form.

mod builder;
mod deletions;
mod known;
mod packer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use proto::labels::{put_label, split_label};
use proto::{Labels, SeriesId, TenantName};

use crate::series::{Chunk, ChunkView, SeriesChunks};
use crate::shards::ShardFilter;

pub(crate) use builder::{GroupBuilder, PairNumbers};
pub use known::KnownSeries;
pub use packer::SeriesPacker;

/// What a [`PairNumbers`] takes for a pair: the key, and places in a table that is half empty.
const NUMBER_BYTES: usize = 32;

/// Selected series of a source. A series may occur more than once.
#[derive(Clone, Debug, Default)]
pub struct PackedSeries {
    pairs: PackedPairs,
    groups: Vec<PackedGroup>,
}

/// Label pairs by number, each in its canonical encoding. The same pair may have two numbers.
#[derive(Clone, Debug, Default)]
pub struct PackedPairs {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

/// Series of a tenant that were read together.
#[derive(Clone, Debug)]
pub struct PackedGroup {
    tenant: TenantName,
    resolution_ms: i64,
    hidden_labels: Vec<(String, String)>,
    external_labels: Vec<(String, String)>,
    buffers: Vec<Bytes>,
    chunks: Vec<PackedChunk>,
    numbers: Vec<u32>,
    series: Vec<Entry>,
}

/// A chunk whose bytes are in a buffer of the group.
#[derive(Clone, Debug)]
pub(crate) struct PackedChunk {
    pub(crate) min_ms: i64,
    pub(crate) max_ms: i64,
    pub(crate) buffer: u32,
    pub(crate) bytes: Range<usize>,
    pub(crate) encoding: u8,
}

/// A series. Its numbers and chunks end here in the group's lists, and begin where those of the
/// previous one end.
#[derive(Clone, Copy, Debug)]
struct Entry {
    id: SeriesId,
    numbers_end: usize,
    chunks_end: usize,
}

impl PackedSeries {
    pub fn pairs(&self) -> &PackedPairs {
        &self.pairs
    }

    pub fn groups(&self) -> &[PackedGroup] {
        &self.groups
    }

    /// Keeps the groups of the tenants for which `keep` is true.
    pub fn retain_tenants(&mut self, keep: impl Fn(&TenantName) -> bool) {
        self.groups.retain(|group| keep(&group.tenant));
    }

    /// Keeps the series that a filter lets through. The others' pairs and chunks stay in memory.
    pub fn retain_shards(&mut self, filter: &ShardFilter) {
        self.retain_shards_without(filter, "");
    }

    /// The same, as if no series had a label of this name.
    pub fn retain_shards_without(&mut self, filter: &ShardFilter, name: &str) {
        let ignored = self.pairs.numbers_of(name);
        let mut labels = Vec::new();
        for group in &mut self.groups {
            let mut filter = filter.of(&group.tenant);
            let mut kept = GroupBuilder::default();
            for index in 0..group.len() {
                proto::throttle::point();
                let numbers = group.numbers(index);
                labels.clear();
                for number in numbers.iter().filter(|number| !ignored.contains(number)) {
                    labels.extend_from_slice(self.pairs.bytes_of(*number));
                }
                if filter.takes_labels(&labels) {
                    kept.numbers.extend_from_slice(numbers);
                    kept.chunks.extend_from_slice(group.chunks_of(index));
                    kept.push_series(group.id(index));
                }
            }
            (group.chunks, group.numbers, group.series) = (kept.chunks, kept.numbers, kept.series);
        }
        self.groups.retain(|group| !group.is_empty());
    }

    /// Says that all chunks are downsampled to this resolution.
    pub(crate) fn set_resolution(&mut self, resolution_ms: i64) {
        self.groups.iter_mut().for_each(|group| group.resolution_ms = resolution_ms);
    }

    /// See [`PackedGroup::hidden_labels`].
    pub(crate) fn set_hidden_labels(&mut self, labels: &[(String, String)]) {
        self.groups.iter_mut().for_each(|group| group.hidden_labels = labels.to_vec());
    }

    /// See [`PackedGroup::external_labels`].
    pub(crate) fn set_external_labels(&mut self, labels: &[(String, String)]) {
        self.groups.iter_mut().for_each(|group| group.external_labels = labels.to_vec());
    }

    pub fn len(&self) -> usize {
        self.groups.iter().map(PackedGroup::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The series, unpacked one by one: together their labels may need far more memory.
    pub fn into_series(self) -> impl Iterator<Item = SeriesChunks> {
        let PackedSeries { pairs, groups } = self;
        let pairs = Arc::new(pairs);
        groups.into_iter().flat_map(move |group| {
            let pairs = pairs.clone();
            (0..group.len()).map(move |index| group.series_chunks(index, &pairs))
        })
    }

    /// Packs series. Those of a tenant should follow each other: each change begins a new group.
    pub fn pack(series: impl IntoIterator<Item = SeriesChunks>) -> PackedSeries {
        let mut packer = SeriesPacker::default();
        for series in series {
            proto::throttle::point();
            let chunks = series.chunks.iter().map(Chunk::view);
            let added = packer.add(&series.tenant, series.id, series.labels.as_bytes(), chunks);
            added.expect("a label set is canonical");
        }
        packer.finish()
    }

    pub(crate) fn pairs_mut(&mut self) -> &mut PackedPairs {
        &mut self.pairs
    }

    pub(crate) fn push_group(&mut self, tenant: TenantName, builder: GroupBuilder) {
        let GroupBuilder { data, shared, chunks, numbers, series } = builder;
        if !series.is_empty() {
            let buffers = std::iter::once(data.into()).chain(shared).collect();
            let resolution_ms = 0;
            self.groups.push(PackedGroup {
                tenant,
                resolution_ms,
                hidden_labels: Vec::new(),
                external_labels: Vec::new(),
                buffers,
                chunks,
                numbers,
                series,
            });
        }
    }
}

impl PackedPairs {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.ends.as_slice())
    }

    /// [`PackedPairs::bytes`], and what a source needs to find the number of each pair again while
    /// it adds more.
    pub(crate) fn bytes_while_adding(&self) -> usize {
        self.bytes() + self.len() * NUMBER_BYTES
    }

    pub fn pair(&self, number: u32) -> Labels {
        labels(Bytes::copy_from_slice(self.bytes_of(number)))
    }

    pub(crate) fn push(&mut self, canonical: &[u8]) -> u32 {
        self.bytes.extend_from_slice(canonical);
        self.ends.push(self.bytes.len());
        (self.ends.len() - 1) as u32
    }

    /// Adds a label that a label set may have.
    pub(crate) fn push_label(&mut self, name: &str, value: &str) -> u32 {
        put_label(&mut self.bytes, name.as_bytes(), value.as_bytes());
        self.push(&[])
    }

    /// Name and value of each pair, in order of their numbers.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        // Unless a label is long, its lengths are valid text too, and one check is enough.
        let all = std::str::from_utf8(&self.bytes).unwrap_or_default();
        self.raw_texts().map(move |texts| {
            let [name, value] = texts.map(|part| {
                let start = part.as_ptr().addr() - self.bytes.as_ptr().addr();
                all.get(start..start + part.len()).unwrap_or_else(|| text(part))
            });
            (name, value)
        })
    }

    pub fn values_of(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.raw_texts().filter(move |[own, _]| *own == name.as_bytes());
        named.map(|[_, value]| text(value))
    }

    fn numbers_of(&self, name: &str) -> Vec<u32> {
        let all = (0..).zip(self.raw_texts());
        all.filter(|(_, [own, _])| *own == name.as_bytes()).map(|(number, _)| number).collect()
    }

    fn raw_texts(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        let mut rest = self.bytes.as_slice();
        std::iter::from_fn(move || {
            let (texts, others) = split_label(rest)?;
            rest = others;
            Some(texts)
        })
    }

    /// The canonical bytes of a pair. Those of a series, one after the other, are its label set.
    #[inline]
    pub fn bytes_of(&self, number: u32) -> &[u8] {
        let number = number as usize;
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start..self.ends[number]]
    }

    /// Replaces `labels` by the canonical bytes of these pairs.
    pub(crate) fn write(&self, numbers: &[u32], labels: &mut Vec<u8>) {
        labels.clear();
        numbers.iter().for_each(|number| labels.extend_from_slice(self.bytes_of(*number)));
    }

    /// The label set with these pairs, which are sorted by name.
    fn join(&self, numbers: &[u32]) -> Labels {
        let bytes: usize = numbers.iter().map(|number| self.bytes_of(*number).len()).sum();
        let mut joined = Vec::with_capacity(bytes);
        self.write(numbers, &mut joined);
        labels(joined.into())
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("the pairs came from a label set")
}

fn labels(canonical: Bytes) -> Labels {
    Labels::from_canonical(canonical).expect("the pairs came from a label set, in its order")
}

impl PackedGroup {
    pub fn tenant(&self) -> &TenantName {
        &self.tenant
    }

    /// The time that each sample stands for, in milliseconds; 0 if the samples are raw.
    pub fn resolution_ms(&self) -> i64 {
        self.resolution_ms
    }

    /// External labels of their block that the series do not show, sorted by name. Series that
    /// differ only in these are replicas, like those of an HA pair.
    pub fn hidden_labels(&self) -> &[(String, String)] {
        &self.hidden_labels
    }

    /// The labels that the series have got from a block of another system in the bucket.
    pub fn external_labels(&self) -> &[(String, String)] {
        &self.external_labels
    }

    pub fn len(&self) -> usize {
        self.series.len()
    }

    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Numbers of the label pairs of series `index`, sorted by name.
    #[inline]
    pub fn numbers(&self, index: usize) -> &[u32] {
        let start = index.checked_sub(1).map_or(0, |before| self.series[before].numbers_end);
        &self.numbers[start..self.series[index].numbers_end]
    }

    pub fn id(&self, index: usize) -> SeriesId {
        self.series[index].id
    }

    /// Chunks of series `index`, sorted by time.
    #[inline]
    pub fn chunks(&self, index: usize) -> impl Iterator<Item = ChunkView<'_>> {
        self.chunks_of(index).iter().map(|chunk| ChunkView {
            min_ms: chunk.min_ms,
            max_ms: chunk.max_ms,
            encoding: chunk.encoding,
            data: &self.buffers[chunk.buffer as usize][chunk.bytes.clone()],
        })
    }

    #[inline]
    pub fn chunk_bytes(&self, index: usize) -> usize {
        self.chunks_of(index).iter().map(|chunk| chunk.bytes.len()).sum()
    }

    #[inline]
    fn chunks_of(&self, index: usize) -> &[PackedChunk] {
        let start = index.checked_sub(1).map_or(0, |before| self.series[before].chunks_end);
        &self.chunks[start..self.series[index].chunks_end]
    }

    /// Series `index`. Its chunks share the group's bytes.
    pub(crate) fn series_chunks(&self, index: usize, pairs: &PackedPairs) -> SeriesChunks {
        SeriesChunks {
            tenant: self.tenant.clone(),
            id: self.series[index].id,
            labels: pairs.join(self.numbers(index)),
            chunks: self.shared_chunks(index),
        }
    }

    /// Chunks of series `index`, sorted by time. They share the group's bytes.
    pub(crate) fn shared_chunks(&self, index: usize) -> Vec<Chunk> {
        self.chunks_of(index)
            .iter()
            .map(|chunk| Chunk {
                min_ms: chunk.min_ms,
                max_ms: chunk.max_ms,
                encoding: chunk.encoding,
                data: self.buffers[chunk.buffer as usize].slice(chunk.bytes.clone()),
            })
            .collect()
    }

    /// Bytes of memory that the group takes.
    pub fn bytes(&self) -> usize {
        self.buffers.iter().map(Bytes::len).sum::<usize>()
            + size_of_val(self.chunks.as_slice())
            + size_of_val(self.numbers.as_slice())
            + size_of_val(self.series.as_slice())
    }
}
