//! Numbers the texts of a new index in the order of their arrival, and sorts them in the end.
//!
//! Texts may be long, so they are not kept in memory: sorted runs of them go to a temporary file
//! and are merged into the index. A hash of 128 bits stays, which tells whether a text is new.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use proto::varint::{put_uvarint, uvarint_len};
use proto::{HashKey, SeriesId};

use super::sink::{Records, Sink, Window};
use crate::StorageError;
use crate::head::table::{Table, spread};

/// Bytes of texts that are sorted in memory.
const RUN_BYTES: usize = if cfg!(test) { 100 } else { 4 << 20 };

/// A text that is not in a run yet.
struct Fresh {
    start: u32,
    end: u32,
    number: u32,
}

pub(super) struct SymbolBuilder {
    /// By number.
    hashes: Vec<u128>,
    table: Table,
    /// Secret, since clients choose the texts.
    seed: u64,
    texts: Vec<u8>,
    fresh: Vec<Fresh>,
    spool: Sink,
    runs: Vec<Records>,
}

/// The symbols of an index, after they were written.
pub(super) struct Symbols {
    /// Place in the sorted order, by number.
    pub(super) ranks: Vec<u32>,
    /// Where the first one begins.
    first: u64,
    /// Where each one ends behind that, by rank.
    ends: Vec<u32>,
}

impl SymbolBuilder {
    /// `path` is for the temporary file.
    pub(super) fn new(files: Arc<dyn Files>, path: &Path) -> SymbolBuilder {
        SymbolBuilder {
            hashes: Vec::new(),
            table: Table::default(),
            seed: HashKey::default().hash_bytes(b"symbols"),
            texts: Vec::new(),
            fresh: Vec::new(),
            spool: Sink::new(files, path),
            runs: Vec::new(),
        }
    }

    pub(super) fn number_of(&mut self, text: &[u8]) -> Result<u32, StorageError> {
        let SeriesId(hash) = SeriesId::of(text, self.seed);
        let place = spread(hash as u64);
        if let Some(number) = self.table.find(place, |n| self.hashes[n as usize] == hash) {
            return Ok(number);
        }
        let number = self.hashes.len() as u32;
        self.hashes.push(hash);
        self.table.insert(place, number);
        let start = self.texts.len() as u32;
        self.texts.extend_from_slice(text);
        self.fresh.push(Fresh { start, end: self.texts.len() as u32, number });
        if self.texts.len() + self.fresh.len() * size_of::<Fresh>() >= RUN_BYTES {
            self.end_run()?;
        }
        Ok(number)
    }

    /// Sorts the texts in memory and writes them as a run.
    fn end_run(&mut self) -> Result<(), StorageError> {
        let mut fresh = std::mem::take(&mut self.fresh);
        let texts = &self.texts;
        fresh.sort_unstable_by_key(|text| &texts[text.start as usize..text.end as usize]);
        let start = self.spool.position();
        let mut record = Vec::new();
        for Fresh { start, end, number } in &fresh {
            record.clear();
            record.extend_from_slice(&number.to_le_bytes());
            record.extend_from_slice(&self.texts[*start as usize..*end as usize]);
            self.spool.record(&record)?;
        }
        self.runs.push(Records::between(start, self.spool.position()));
        self.texts.clear();
        fresh.clear();
        self.fresh = fresh;
        Ok(())
    }

    pub(super) fn write(mut self, sink: &mut Sink) -> Result<Symbols, StorageError> {
        self.end_run()?;
        let SymbolBuilder { hashes, spool, mut runs, .. } = self;
        let mut ranks = vec![0; hashes.len()];
        drop(hashes);
        let section = sink.begin_section()?;
        sink.write(&(ranks.len() as u32).to_be_bytes())?;
        let first = sink.position();
        let mut ends = Vec::with_capacity(ranks.len());
        let mut next = BTreeMap::new();
        for run in 0..runs.len() {
            advance(&mut runs, run, &spool, &mut next)?;
        }
        let mut length = Vec::new();
        while let Some((text, (run, number))) = next.pop_first() {
            length.clear();
            put_uvarint(&mut length, text.len() as u64);
            sink.write(&length)?;
            sink.write(&text)?;
            ranks[number as usize] = ends.len() as u32;
            ends.push((sink.position() - first) as u32);
            advance(&mut runs, run, &spool, &mut next)?;
        }
        sink.end_section(section, "symbols")?;
        spool.remove()?;
        Ok(Symbols { ranks, first, ends })
    }
}

/// Takes the next text of a run. Each text is in one run only.
fn advance(
    runs: &mut [Records],
    run: usize,
    spool: &Sink,
    next: &mut BTreeMap<Vec<u8>, (usize, u32)>,
) -> Result<(), StorageError> {
    if let Some((number, text)) = runs[run].next(spool)?.and_then(<[u8]>::split_first_chunk::<4>) {
        next.insert(text.to_vec(), (run, u32::from_le_bytes(*number)));
    }
    Ok(())
}

impl Symbols {
    /// The symbol with this rank as it is in the file: its length, then its text.
    pub(super) fn get<'a>(
        &self,
        rank: u32,
        sink: &Sink,
        window: &'a mut Window,
    ) -> Result<&'a [u8], StorageError> {
        let place = self.place(rank);
        window.get(sink, self.first + u64::from(place.start), place.len())
    }

    /// Whether the text with this rank has 1 to `bytes_max` bytes.
    pub(super) fn fits(&self, rank: u32, bytes_max: usize) -> bool {
        (2..=uvarint_len(bytes_max as u64) + bytes_max).contains(&self.place(rank).len())
    }

    fn place(&self, rank: u32) -> Range<u32> {
        let start = rank.checked_sub(1).map_or(0, |before| self.ends[before as usize]);
        start..self.ends[rank as usize]
    }
}
