//! Writes the series of a block as an index of version 2.
//!
//! The index begins with all symbols, which are known only in the end. Until then the series are in
//! a temporary file. A series takes 4 bytes of memory, and a new pair or symbol about 36: labels
//! and chunks are never in memory together.

use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use proto::Labels;
use proto::labels::split_label;
use proto::varint::{put_uvarint, put_varint, take_uvarint};

use super::sink::{Records, Sink, Window};
use super::symbols::{SymbolBuilder, Symbols};
use crate::StorageError;
use crate::block::format::{INDEX_FILE, INDEX_HEADER_BYTES, INDEX_MAGIC, SERIES_ALIGN};
use crate::block::index::{ChunkLocation, LabelReference};
use crate::head::table::{Table, spread};

/// Postings that are collected in one pass over the series, or as many as there are series.
const PASS_POSTINGS_MIN: usize = if cfg!(test) { 10 } else { 1 << 20 };
/// No place in the pass.
const NONE: u32 = u32::MAX;
/// The temporary file of a [`SymbolBuilder`].
pub(super) const SYMBOLS_FILE: &str = "symbols.tmp";

pub(super) struct IndexBuilder {
    files: Arc<dyn Files>,
    symbols: SymbolBuilder,
    series: SeriesSpool,
    /// The labels of the last series, and their symbols.
    last: Labels,
    labels: Vec<LabelReference>,
}

/// Series that wait in a temporary file until the index is written.
pub(super) struct SeriesSpool {
    pairs: Pairs,
    /// For each series the numbers of its pairs, then its chunks as they are in the index.
    spool: Sink,
    pub(super) series: u64,
    pub(super) chunks: u64,
    entry: Vec<u8>,
}

/// Label pairs, numbered in the order of their arrival.
#[derive(Default)]
struct Pairs {
    /// Name and value: numbers of symbols, and in the end their ranks.
    symbols: Vec<(u32, u32)>,
    table: Table,
    /// Series that have each pair.
    series: Vec<u32>,
}

#[derive(Default)]
struct Contents {
    symbols: u64,
    series: u64,
    label_indices: u64,
    label_indices_table: u64,
    postings: u64,
    postings_table: u64,
}

pub(super) struct IndexSummary {
    pub(super) file_bytes: u64,
    pub(super) series_bytes_max: u64,
}

/// Writes the index when all series are known.
struct IndexWriter {
    sink: Sink,
    symbols: Symbols,
    pairs: Pairs,
    /// Numbers of the pairs, sorted by name and value.
    order: Vec<u32>,
    spool: Sink,
}

impl Pairs {
    /// The number of a pair, which another series has now.
    fn add(&mut self, name: u32, value: u32) -> u32 {
        let hash = spread(u64::from(name) << 32 | u64::from(value));
        let known = self.table.find(hash, |pair| self.symbols[pair as usize] == (name, value));
        let pair = known.unwrap_or_else(|| {
            let pair = self.symbols.len() as u32;
            self.symbols.push((name, value));
            self.series.push(0);
            self.table.insert(hash, pair);
            pair
        });
        self.series[pair as usize] += 1;
        pair
    }

    fn name_of(&self, pair: u32) -> u32 {
        self.symbols[pair as usize].0
    }
}

impl IndexBuilder {
    pub(super) fn new(files: Arc<dyn Files>, dir: &Path) -> IndexBuilder {
        IndexBuilder {
            symbols: SymbolBuilder::new(files.clone(), &dir.join(SYMBOLS_FILE)),
            series: SeriesSpool::new(files.clone(), dir),
            files,
            last: Labels::empty(),
            labels: Vec::new(),
        }
    }

    pub(super) fn series(&self) -> u64 {
        self.series.series
    }

    pub(super) fn chunks(&self) -> u64 {
        self.series.chunks
    }

    /// Adds a series, whose labels must be greater than those of the one before.
    pub(super) fn add(
        &mut self,
        labels: &Labels,
        chunks: &[ChunkLocation],
    ) -> Result<(), StorageError> {
        let last = std::mem::replace(&mut self.last, labels.clone());
        let mut before = last.pairs();
        self.labels.resize(labels.pairs().count(), (0, 0));
        for (pair, symbols) in labels.pairs().zip(&mut self.labels) {
            // Sorted series share most pairs with their neighbors.
            if before.next() != Some(pair) {
                let ([name, value], _) = split_label(pair).expect("a label set is canonical");
                *symbols = (self.symbols.number_of(name)?, self.symbols.number_of(value)?);
            }
        }
        self.series.add(&self.labels, chunks)
    }

    /// Writes the file durably.
    pub(super) fn write(self, dir: &Path) -> Result<IndexSummary, StorageError> {
        let IndexBuilder { files, symbols, mut series, .. } = self;
        let (sink, symbols) = begin_index(files, dir, symbols)?;
        for (name, value) in &mut series.pairs.symbols {
            *name = symbols.ranks[*name as usize];
            *value = symbols.ranks[*value as usize];
        }
        series.write(sink, symbols)
    }
}

/// Writes the header and the symbols of the index in `dir`.
pub(super) fn begin_index(
    files: Arc<dyn Files>,
    dir: &Path,
    symbols: SymbolBuilder,
) -> Result<(Sink, Symbols), StorageError> {
    let mut sink = Sink::new(files, &dir.join(INDEX_FILE));
    sink.write(&INDEX_MAGIC.to_be_bytes())?;
    sink.write(&[2])?;
    debug_assert_eq!(sink.position(), INDEX_HEADER_BYTES);
    let symbols = symbols.write(&mut sink)?;
    Ok((sink, symbols))
}

impl SeriesSpool {
    pub(super) fn new(files: Arc<dyn Files>, dir: &Path) -> SeriesSpool {
        let spool = Sink::new(files, &dir.join("series.tmp"));
        SeriesSpool { pairs: Pairs::default(), spool, series: 0, chunks: 0, entry: Vec::new() }
    }

    /// Adds a series, whose labels must be greater than those of the one before.
    pub(super) fn add(
        &mut self,
        labels: &[LabelReference],
        chunks: &[ChunkLocation],
    ) -> Result<(), StorageError> {
        self.entry.clear();
        put_uvarint(&mut self.entry, labels.len() as u64);
        for (name, value) in labels {
            put_uvarint(&mut self.entry, self.pairs.add(*name, *value).into());
        }
        put_chunks(&mut self.entry, chunks);
        self.series += 1;
        self.chunks += chunks.len() as u64;
        self.spool.record(&self.entry)
    }

    /// Writes all that follows [`begin_index`], durably. The labels must be ranks by now.
    pub(super) fn write(self, sink: Sink, symbols: Symbols) -> Result<IndexSummary, StorageError> {
        let SeriesSpool { mut pairs, spool, .. } = self;
        pairs.table = Table::default();
        let mut order: Vec<u32> = (0..pairs.symbols.len() as u32).collect();
        order.sort_unstable_by_key(|pair| pairs.symbols[*pair as usize]);
        IndexWriter { sink, symbols, pairs, order, spool }.write()
    }
}

impl IndexWriter {
    fn write(mut self) -> Result<IndexSummary, StorageError> {
        let mut contents = Contents { symbols: INDEX_HEADER_BYTES, ..Contents::default() };
        contents.series = self.sink.position();
        let (ids, series_bytes_max) = self.write_series()?;
        contents.label_indices = self.sink.position();
        let names = self.write_label_indices()?;
        contents.postings = self.sink.position();
        let lists = self.write_postings(&ids)?;
        contents.label_indices_table = self.write_label_table(&names)?;
        contents.postings_table = self.write_postings_table(&lists)?;
        contents.write(&mut self.sink)?;
        self.spool.remove()?;
        Ok(IndexSummary { file_bytes: self.sink.finish()?, series_bytes_max })
    }

    fn series_again(&self) -> Records {
        Records::between(0, self.spool.position())
    }

    /// Writes the series. Returns their ids (offset / 16) and the length of the longest entry.
    fn write_series(&mut self) -> Result<(Vec<u32>, u64), StorageError> {
        let mut ids = Vec::new();
        let mut entry = Vec::new();
        let mut head = Vec::new();
        let mut bytes_max = 0;
        let mut series = self.series_again();
        while let Some(mut spooled) = series.next(&self.spool)? {
            self.sink.pad(SERIES_ALIGN)?;
            let id = u32::try_from(self.sink.position() / SERIES_ALIGN).map_err(|_| too_long())?;
            ids.push(id);
            entry.clear();
            let pairs = take_uvarint(&mut spooled).unwrap_or(0);
            put_uvarint(&mut entry, pairs);
            for _ in 0..pairs {
                let pair = take_uvarint(&mut spooled).unwrap_or(0);
                let (name, value) = self.pairs.symbols[pair as usize];
                put_uvarint(&mut entry, name.into());
                put_uvarint(&mut entry, value.into());
            }
            entry.extend_from_slice(spooled);
            head.clear();
            put_uvarint(&mut head, entry.len() as u64);
            self.sink.write(&head)?;
            self.sink.write(&entry)?;
            self.sink.write(&crc32c::crc32c(&entry).to_be_bytes())?;
            bytes_max = bytes_max.max((head.len() + entry.len() + 4) as u64);
        }
        Ok((ids, bytes_max))
    }

    /// Writes a list of values for each name. Returns names and offsets.
    fn write_label_indices(&mut self) -> Result<Vec<(u32, u64)>, StorageError> {
        let mut names = Vec::new();
        let pairs = &self.pairs;
        for group in self.order.chunk_by(|a, b| pairs.name_of(*a) == pairs.name_of(*b)) {
            self.sink.pad(4)?;
            let section = self.sink.begin_section()?;
            self.sink.write(&1u32.to_be_bytes())?;
            self.sink.write(&(group.len() as u32).to_be_bytes())?;
            for pair in group {
                let (_, value) = pairs.symbols[*pair as usize];
                self.sink.write(&value.to_be_bytes())?;
            }
            let offset = self.sink.end_section(section, "label index")?;
            names.push((pairs.name_of(group[0]), offset));
        }
        Ok(names)
    }

    /// Writes the list of all series, then one for each pair. Returns their offsets.
    fn write_postings(&mut self, ids: &[u32]) -> Result<Vec<u64>, StorageError> {
        let mut offsets = Vec::with_capacity(self.order.len() + 1);
        offsets.push(write_list(&mut self.sink, ids)?);
        let mut next = vec![NONE; self.order.len()];
        let mut members = Vec::new();
        let mut from = 0;
        while from < self.order.len() {
            let to = self.end_of_pass(from, ids.len().max(PASS_POSTINGS_MIN));
            let mut count = 0;
            for pair in &self.order[from..to] {
                next[*pair as usize] = count;
                count += self.pairs.series[*pair as usize];
            }
            members.clear();
            members.resize(count as usize, 0);
            self.collect_members(ids, &mut next, &mut members)?;
            let mut rest = members.as_slice();
            for pair in &self.order[from..to] {
                let (list, others) = rest.split_at(self.pairs.series[*pair as usize] as usize);
                offsets.push(write_list(&mut self.sink, list)?);
                next[*pair as usize] = NONE;
                rest = others;
            }
            from = to;
        }
        Ok(offsets)
    }

    /// Where the pass that begins at `from` ends: it has at least one pair.
    fn end_of_pass(&self, from: usize, postings_max: usize) -> usize {
        let mut postings = 0;
        let more = self.order[from..].iter().take_while(|pair| {
            postings += self.pairs.series[**pair as usize] as usize;
            postings <= postings_max
        });
        from + more.count().max(1)
    }

    /// Puts the ids of all series to the places in `members` that `next` has for their pairs.
    fn collect_members(
        &self,
        ids: &[u32],
        next: &mut [u32],
        members: &mut [u32],
    ) -> Result<(), StorageError> {
        let mut series = self.series_again();
        for id in ids {
            let Some(mut spooled) = series.next(&self.spool)? else { break };
            for _ in 0..take_uvarint(&mut spooled).unwrap_or(0) {
                let pair = take_uvarint(&mut spooled).unwrap_or(0);
                let place = &mut next[pair as usize];
                if *place != NONE {
                    members[*place as usize] = *id;
                    *place += 1;
                }
            }
        }
        Ok(())
    }

    fn write_label_table(&mut self, names: &[(u32, u64)]) -> Result<u64, StorageError> {
        let mut window = Window::default();
        let mut entry = Vec::new();
        let section = self.sink.begin_section()?;
        self.sink.write(&(names.len() as u32).to_be_bytes())?;
        for (name, offset) in names {
            entry.clear();
            entry.push(1);
            entry.extend_from_slice(self.symbols.get(*name, &self.sink, &mut window)?);
            put_uvarint(&mut entry, *offset);
            self.sink.write(&entry)?;
        }
        self.sink.end_section(section, "label offset table")
    }

    fn write_postings_table(&mut self, lists: &[u64]) -> Result<u64, StorageError> {
        let mut names = Window::default();
        let mut values = Window::default();
        let section = self.sink.begin_section()?;
        self.sink.write(&(lists.len() as u32).to_be_bytes())?;
        // The list of all series has an empty name and value.
        let mut entry = vec![2, 0, 0];
        put_uvarint(&mut entry, lists[0]);
        self.sink.write(&entry)?;
        for (pair, offset) in self.order.iter().zip(&lists[1..]) {
            let (name, value) = self.pairs.symbols[*pair as usize];
            entry.clear();
            entry.push(2);
            entry.extend_from_slice(self.symbols.get(name, &self.sink, &mut names)?);
            entry.extend_from_slice(self.symbols.get(value, &self.sink, &mut values)?);
            put_uvarint(&mut entry, *offset);
            self.sink.write(&entry)?;
        }
        self.sink.end_section(section, "postings offset table")
    }
}

fn put_chunks(entry: &mut Vec<u8>, chunks: &[ChunkLocation]) {
    put_uvarint(entry, chunks.len() as u64);
    let mut previous: Option<&ChunkLocation> = None;
    for chunk in chunks {
        let length_ms = chunk.max_ms.wrapping_sub(chunk.min_ms) as u64;
        match previous {
            None => put_varint(entry, chunk.min_ms),
            Some(p) => put_uvarint(entry, chunk.min_ms.wrapping_sub(p.max_ms) as u64),
        }
        put_uvarint(entry, length_ms);
        match previous {
            None => put_uvarint(entry, chunk.reference),
            Some(p) => put_varint(entry, chunk.reference.wrapping_sub(p.reference) as i64),
        }
        previous = Some(chunk);
    }
}

fn write_list(sink: &mut Sink, ids: &[u32]) -> Result<u64, StorageError> {
    sink.pad(4)?;
    let section = sink.begin_section()?;
    sink.write(&(ids.len() as u32).to_be_bytes())?;
    let mut bytes = [[0; 4]; 256];
    for ids in ids.chunks(bytes.len()) {
        bytes.iter_mut().zip(ids).for_each(|(to, id)| *to = id.to_be_bytes());
        sink.write(bytes[..ids.len()].as_flattened())?;
    }
    sink.end_section(section, "postings list")
}

fn too_long() -> StorageError {
    StorageError::Invalid("the series of a block would be longer than 64 GiB".into())
}

impl Contents {
    fn write(&self, sink: &mut Sink) -> Result<(), StorageError> {
        let offsets = [
            self.symbols,
            self.series,
            self.label_indices,
            self.label_indices_table,
            self.postings,
            self.postings_table,
        ];
        let mut toc = Vec::new();
        for offset in offsets {
            toc.extend_from_slice(&offset.to_be_bytes());
        }
        let crc = crc32c::crc32c(&toc);
        toc.extend_from_slice(&crc.to_be_bytes());
        sink.write(&toc)
    }
}
