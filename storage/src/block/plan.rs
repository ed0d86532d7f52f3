//! Plans the reads for a selection: finds the series in the index, then the ranges of the segments
//! with their chunks.
//!
//! A plan reads no chunks itself. [`super::reader::BlockReader`] reads the ranges of
//! [`Plan::reads`] and passes the bytes to [`Plan::take`].

use bytes::Bytes;
use proto::ids::SeriesHasher;
use proto::labels::put_label;
use proto::maps::KeyedMap;
use proto::varint::take_uvarint;
use proto::{Labels, SeriesId, TenantName};

use super::META_FILE;
use super::format::{Origin, SEGMENT_HEADER_BYTES, checked, segment_path};
use super::index::{ChunkLocation, Index, LabelReference, SeriesEntry};
use super::source::{JOINED_BYTES_MAX, JOINED_GAP_BYTES_MAX};
use super::symbols::Texts;
use crate::StorageError;
use crate::budget::ENTRY_BYTES;
use crate::chunk::CHUNK_BYTES_MAX;
use crate::packed::{GroupBuilder, PackedChunk, PackedSeries, PairNumbers};
use crate::series::Selection;
use crate::shards::ShardFilter;

/// Most series that a selection may take from a block.
pub const SELECT_SERIES_MAX: usize = 10_000_000;
/// Most bytes of chunks that a selection may take from a block.
pub const SELECT_CHUNK_BYTES_MAX: u64 = 4 << 30;
/// Assumed length of a chunk entry if the meta does not say how long they are.
const CHUNK_ENTRY_BYTES_GUESS: u64 = 4 << 10;
/// Longest entry of a segment: length, encoding, data, checksum.
const CHUNK_ENTRY_BYTES_MAX: u64 = CHUNK_BYTES_MAX as u64 + 16;
/// Bytes that a plan takes before it asks the budget, whose lock all threads of a query share.
const CHARGE_BYTES: u64 = 32 << 10;

/// A chunk to read.
struct Wanted {
    series: usize,
    location: ChunkLocation,
    /// Where its entry probably ends. The entry does not tell before it is read.
    end_guess: u64,
}

/// A range of a segment that holds wanted chunks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ChunkRead {
    /// Number of the segment, from 0.
    pub(crate) segment: usize,
    pub(crate) start: u64,
    /// Behind the last byte.
    pub(crate) end: u64,
    /// Indexes of these chunks in [`Plan::wanted`].
    members: std::ops::Range<usize>,
}

/// What a plan needs to know of its block.
#[derive(Clone, Copy)]
pub(crate) struct PlanOptions<'a> {
    pub(crate) tenant: &'a TenantName,
    pub(crate) tenant_seed: u64,
    /// Longest chunk entry; 0 if unknown.
    pub(crate) entry_bytes_max: u64,
    /// Labels that all series get, sorted by name. They win over those of a series.
    pub(crate) labels: &'a [(String, String)],
    /// Series to leave out, by the ids of their labels in the index.
    pub(crate) except: Option<&'a KeyedMap<SeriesId, ()>>,
    pub(crate) filter: Option<&'a ShardFilter>,
}

/// The selected series, and the chunks that are to be read.
pub(crate) struct Plan {
    tenant: TenantName,
    hasher: SeriesHasher,
    /// The labels of the last series that got an id.
    hashed: Vec<u8>,
    /// Assumed length of chunk entries.
    entry_bytes_guess: u64,
    packed: PackedSeries,
    known: PairNumbers,
    /// Names of the labels that all series get, and the numbers of their pairs.
    labels: Vec<(String, u32)>,
    series: Vec<PlannedSeries>,
    /// Pair numbers of all series.
    numbers: Vec<u32>,
    /// Sorted by reference.
    wanted: Vec<Wanted>,
    /// What was read of them, in the buffers of `group`.
    chunks: Vec<Option<PackedChunk>>,
    group: GroupBuilder,
}

/// A series. Its pair numbers end at `numbers_end` and begin where those of the previous one end.
struct PlannedSeries {
    id: SeriesId,
    numbers_end: usize,
}

impl Plan {
    /// Evaluates the matchers and the time range of a selection on an index.
    pub(crate) async fn make(
        index: &Index,
        selection: &Selection,
        options: PlanOptions<'_>,
    ) -> Result<Plan, StorageError> {
        let mut plan = Plan {
            tenant: options.tenant.clone(),
            hasher: SeriesHasher::new(options.tenant_seed),
            hashed: vec![],
            entry_bytes_guess: match options.entry_bytes_max {
                0 => CHUNK_ENTRY_BYTES_GUESS,
                known => known.min(CHUNK_ENTRY_BYTES_MAX),
            },
            packed: PackedSeries::default(),
            known: PairNumbers::default(),
            labels: vec![],
            series: vec![],
            numbers: vec![],
            wanted: vec![],
            chunks: vec![],
            group: GroupBuilder::default(),
        };
        plan.number_labels(options.labels)?;
        let found = index.select(&selection.matchers).await?;
        selection.charge(size_of_val(found.ids.as_slice()) as u64)?;
        let is_enough = |chunk: &ChunkLocation| selection.labels_only && chunk.overlaps(selection);
        let mut filter = options.filter.map(|filter| filter.of(options.tenant));
        let mut entries = Vec::new();
        let mut charged = 0;
        for ids in found.ids.chunks(index.entries_at_once()) {
            index.series_into(ids, is_enough, &mut entries).await?;
            entries.retain(|entry| entry.chunks.iter().any(|chunk| chunk.overlaps(selection)));
            let texts = index.texts(&entries).await?;
            for entry in &entries {
                proto::throttle::point();
                if let Some(except) = options.except
                    && except.contains_key(&plan.id_of(index, &entry.labels, &texts)?)
                {
                    continue;
                }
                if !index.matches(&found.unchecked, &entry.labels, &texts)? {
                    continue;
                }
                if let Some(filter) = &mut filter
                    && !filter.takes_labels(plan.encoded(index, &entry.labels, &texts)?)
                {
                    continue;
                }
                plan.add(index, selection, entry, &texts)?;
                if plan.bytes() - charged > CHARGE_BYTES {
                    selection.charge(plan.bytes() - charged)?;
                    charged = plan.bytes();
                }
            }
        }
        selection.charge(plan.bytes() - charged)?;
        plan.wanted.sort_by_key(|wanted| wanted.location.reference);
        plan.chunks = vec![None; plan.wanted.len()];
        Ok(plan)
    }

    /// Numbers the pairs that all series get. No pair of the index has such a key.
    fn number_labels(&mut self, labels: &[(String, String)]) -> Result<(), StorageError> {
        for ((name, value), key) in labels.iter().zip((0..=u64::MAX).rev()) {
            let pair = Labels::from_pairs([(name, value)]);
            let pair = pair.map_err(|error| StorageError::corrupt(META_FILE, error.to_string()))?;
            let pairs = self.packed.pairs_mut();
            let number =
                self.known.number(key, None, || Ok::<_, StorageError>(pairs.push(pair.as_bytes())));
            self.labels.push((name.clone(), number?));
        }
        Ok(())
    }

    fn id_of(
        &mut self,
        index: &Index,
        labels: &[LabelReference],
        texts: &Texts,
    ) -> Result<SeriesId, StorageError> {
        self.encoded(index, labels, texts)?;
        Ok(self.hasher.id_of(&self.hashed))
    }

    /// The canonical bytes of a series' labels.
    fn encoded(
        &mut self,
        index: &Index,
        labels: &[LabelReference],
        texts: &Texts,
    ) -> Result<&[u8], StorageError> {
        self.hashed.clear();
        for (name, value) in labels {
            let name = index.symbol(*name, texts)?.as_bytes();
            put_label(&mut self.hashed, name, index.symbol(*value, texts)?.as_bytes());
        }
        Ok(&self.hashed)
    }

    /// Its memory so far.
    fn bytes(&self) -> u64 {
        let entries = (self.wanted.len() + self.series.len()) as u64;
        self.packed.pairs().bytes_while_adding() as u64 + entries * ENTRY_BYTES
    }

    /// Adds a series with its chunks.
    fn add(
        &mut self,
        index: &Index,
        selection: &Selection,
        entry: &SeriesEntry,
        texts: &Texts,
    ) -> Result<(), StorageError> {
        if !selection.labels_only {
            self.want(&entry.chunks, selection);
        }
        self.add_series(index, &entry.labels, texts)?;
        check_limit("series selected in a block", self.series.len(), SELECT_SERIES_MAX)
    }

    fn add_series(
        &mut self,
        index: &Index,
        labels: &[LabelReference],
        texts: &Texts,
    ) -> Result<(), StorageError> {
        let start = self.numbers.len();
        let before = self.series.len().checked_sub(2).map_or(0, |at| self.series[at].numbers_end);
        let mut of_all = self.labels.iter().peekable();
        for (name, value) in labels {
            if of_all.peek().is_some() {
                let own = index.symbol(*name, texts)?;
                while let Some((_, number)) = of_all.next_if(|(name, _)| name.as_str() < own) {
                    self.numbers.push(*number);
                }
                if of_all.peek().is_some_and(|(name, _)| name == own) {
                    continue;
                }
            }
            let at = self.numbers.len() - start;
            let near = (before + at < start).then(|| self.numbers[before + at]);
            let key = u64::from(*name) << 32 | u64::from(*value);
            let pairs = self.packed.pairs_mut();
            let number = self.known.number(key, near, || {
                let label = index.label((*name, *value), texts);
                label.map(|(name, value)| pairs.push_label(name, value))
            })?;
            self.numbers.push(number);
        }
        self.numbers.extend(of_all.map(|(_, number)| *number));
        self.hashed.clear();
        for number in &self.numbers[start..] {
            self.hashed.extend_from_slice(self.packed.pairs().bytes_of(*number));
        }
        let id = self.hasher.id_of(&self.hashed);
        self.series.push(PlannedSeries { id, numbers_end: self.numbers.len() });
        Ok(())
    }

    fn want(&mut self, chunks: &[ChunkLocation], selection: &Selection) {
        let series = self.series.len();
        let guess = self.entry_bytes_guess;
        let in_time = chunks.iter().enumerate().filter(|(_, chunk)| chunk.overlaps(selection));
        for (i, location) in in_time {
            let offset = location.reference & 0xffff_ffff;
            let next = chunks.get(i + 1).map(|next| next.reference);
            let end_guess = match next {
                Some(next)
                    if next >> 32 == location.reference >> 32 && next > location.reference =>
                {
                    (next & 0xffff_ffff).min(offset + guess)
                }
                _ => offset + guess,
            };
            self.wanted.push(Wanted { series, location: *location, end_guess });
        }
    }

    /// The ranges to read, given the sizes of the segments.
    pub(crate) fn reads(&self, segments: &[u64]) -> Result<Vec<ChunkRead>, StorageError> {
        let mut reads: Vec<ChunkRead> = Vec::new();
        for (i, wanted) in self.wanted.iter().enumerate() {
            let (segment, start) = split(wanted.location.reference);
            let size = segments.get(segment).copied().unwrap_or(0);
            if start < SEGMENT_HEADER_BYTES || start >= size {
                let name = segment_path(segment as u32);
                let origin = Origin { file: &name, offset: start };
                return Err(origin.damaged("the index refers to a chunk that is not there"));
            }
            let end = wanted.end_guess.min(size);
            let joined = reads.last_mut().filter(|read| {
                read.segment == segment
                    && start <= read.end.saturating_add(JOINED_GAP_BYTES_MAX)
                    && end - read.start.min(end) <= JOINED_BYTES_MAX
            });
            match joined {
                Some(read) => {
                    read.end = read.end.max(end);
                    read.members.end = i + 1;
                }
                None => reads.push(ChunkRead { segment, start, end, members: i..i + 1 }),
            }
        }
        let total = bytes_of(&reads) as usize;
        let limit = SELECT_CHUNK_BYTES_MAX as usize;
        check_limit("bytes of chunks selected in a block", total, limit)?;
        Ok(reads)
    }

    /// Takes the bytes of a read. Returns further reads for chunks that are longer than expected.
    pub(crate) fn take(
        &mut self,
        read: &ChunkRead,
        bytes: &Bytes,
        file: &str,
    ) -> Result<Vec<ChunkRead>, StorageError> {
        proto::throttle::point();
        let mut longer = Vec::new();
        let buffer = self.group.share(bytes.clone());
        for i in read.members.clone() {
            let ChunkLocation { min_ms, max_ms, reference } = self.wanted[i].location;
            let (segment, offset) = split(reference);
            let start = (offset - read.start) as usize;
            match parse_entry(&bytes[start..], Origin { file, offset })? {
                Entry::Whole { encoding, data } => {
                    let bytes = start + data.start..start + data.end;
                    self.chunks[i] = Some(PackedChunk { min_ms, max_ms, buffer, bytes, encoding });
                }
                Entry::Longer(length) => {
                    let end = offset + length;
                    longer.push(ChunkRead { segment, start: offset, end, members: i..i + 1 });
                }
            }
        }
        Ok(longer)
    }

    /// The selected series, after all reads were taken.
    pub(crate) fn finish(self) -> Result<PackedSeries, StorageError> {
        let Plan { tenant, mut packed, series, numbers, wanted, mut chunks, mut group, .. } = self;
        // The chunks are sorted by reference. That is mostly the order of their series, but other
        // writers may have written them in another one.
        let mut order: Vec<usize> = (0..wanted.len()).collect();
        order.sort_by_key(|i| wanted[*i].series);
        let mut order = order.into_iter().peekable();
        group.reserve(series.len(), numbers.len(), wanted.len());
        let mut start = 0;
        for (at, PlannedSeries { id, numbers_end }) in series.into_iter().enumerate() {
            while let Some(i) = order.next_if(|i| wanted[*i].series == at) {
                let chunk = chunks[i].take();
                let chunk = chunk
                    .ok_or_else(|| StorageError::corrupt("a block", "a chunk was not read"))?;
                group.push_shared_chunk(chunk);
            }
            numbers[start..numbers_end].iter().for_each(|number| group.push_number(*number));
            start = numbers_end;
            group.push_series(id);
        }
        packed.push_group(tenant, group);
        Ok(packed)
    }
}

/// Bytes of all reads.
pub(crate) fn bytes_of(reads: &[ChunkRead]) -> u64 {
    reads.iter().map(|read| read.end - read.start).sum()
}

fn check_limit(what: &'static str, count: usize, limit: usize) -> Result<(), StorageError> {
    if count > limit {
        return Err(StorageError::Limit { what, limit: limit as u64, flag: "fixed" });
    }
    Ok(())
}

/// Segment and offset of a chunk reference.
fn split(reference: u64) -> (usize, u64) {
    ((reference >> 32) as usize, reference & 0xffff_ffff)
}

enum Entry {
    Whole {
        encoding: u8,
        /// Where it is in the entry.
        data: std::ops::Range<usize>,
    },
    /// More bytes are needed, this many in all.
    Longer(u64),
}

/// Parses an entry: length of the data, encoding, data, CRC32C of encoding and data.
fn parse_entry(bytes: &[u8], origin: Origin<'_>) -> Result<Entry, StorageError> {
    let mut rest = bytes;
    let length = match take_uvarint(&mut rest) {
        Some(length) if length <= CHUNK_BYTES_MAX as u64 => length,
        None if bytes.len() < 10 => return Ok(Entry::Longer(bytes.len() as u64 + 10)),
        _ => return Err(origin.damaged("a chunk has no valid length")),
    };
    let head = bytes.len() - rest.len();
    let whole = head + 1 + length as usize + 4;
    if bytes.len() < whole {
        return Ok(Entry::Longer(whole as u64));
    }
    let content = checked(&bytes[head..whole], origin)?;
    Ok(Entry::Whole { encoding: content[0], data: head + 1..whole - 4 })
}
