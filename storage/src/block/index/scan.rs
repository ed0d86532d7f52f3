//! Reads all series of an index in their order, with the symbols of another index in their labels.

use proto::labels::LABELS_MAX;
use proto::varint::{put_uvarint, take_bytes, take_uvarint};

use super::{Index, LabelReference, SeriesEntry, parse_chunks};
use crate::StorageError;
use crate::block::BlockStats;
use crate::block::ahead::ReadAhead;
use crate::block::format::{Fields, Origin, SERIES_ALIGN};
use crate::block::section::Groups;
use crate::block::source::Source;
use crate::block::symbols::text_of;

/// A pass over an index. It takes 4 bytes for each symbol, and about one for each series.
pub(crate) struct SeriesScan {
    file: ReadAhead,
    symbols: SymbolMap,
    /// The distances between the ids of all series, as uvarints.
    steps: Vec<u8>,
    steps_taken: usize,
    id: u64,
    /// The offset of a series is its id times this.
    id_bytes: u64,
    /// The series that was read last.
    entry: SeriesEntry,
    labels_before: Vec<LabelReference>,
    series: u64,
    chunks: u64,
    /// The ids of series that are left out, in descending order. `None` if there never were any.
    skipped: Option<Vec<u32>>,
}

/// What the other index calls each symbol.
struct SymbolMap {
    /// In the order of the symbol table.
    targets: Vec<u32>,
    /// In version 1, series refer to symbols by these offsets.
    offsets: Option<Vec<u64>>,
}

impl SymbolMap {
    async fn read(
        index: &Index,
        mut number_of: impl FnMut(&str) -> Result<u32, StorageError>,
    ) -> Result<SymbolMap, StorageError> {
        let [symbols_at, series_at, ..] = index.contents;
        let origin = Origin { file: index.source.name(), offset: symbols_at };
        let mut targets = Vec::new();
        let mut offsets = (index.version == 1).then(Vec::new);
        let scan = Groups::scan(&index.source, symbols_at..series_at, |offset, mut rest| {
            let before = rest.len();
            let Some(text) = take_bytes(&mut rest) else { return Ok(None) };
            targets.push(number_of(text_of(text, origin)?)?);
            if let Some(offsets) = &mut offsets {
                offsets.push(symbols_at + 4 + u64::from(offset));
            }
            Ok(Some(before - rest.len()))
        });
        scan.await?;
        targets.shrink_to_fit();
        Ok(SymbolMap { targets, offsets })
    }

    fn get(&self, reference: u32) -> Option<u32> {
        let at = match &self.offsets {
            Some(offsets) => offsets.binary_search(&reference.into()).ok()?,
            None => reference as usize,
        };
        self.targets.get(at).copied().filter(|target| *target != SeriesScan::UNUSED)
    }
}

impl SeriesScan {
    /// The number for a symbol that only skipped series have.
    pub(crate) const UNUSED: u32 = u32::MAX;

    /// Opens an index, and gives each of its symbols to `number_of`.
    pub(crate) async fn open(
        source: Source,
        ahead_bytes_max: u64,
        number_of: impl FnMut(&str) -> Result<u32, StorageError>,
    ) -> Result<SeriesScan, StorageError> {
        let index = Index::open(source).await?;
        let symbols = SymbolMap::read(&index, number_of).await?;
        let mut steps = Vec::new();
        let mut before = 0;
        for id in index.all_series().await? {
            put_uvarint(&mut steps, (id - before).into());
            before = id;
        }
        steps.shrink_to_fit();
        Ok(SeriesScan {
            id_bytes: if index.version == 1 { 1 } else { SERIES_ALIGN },
            file: ReadAhead::new(vec![index.source], ahead_bytes_max),
            symbols,
            steps,
            steps_taken: 0,
            id: 0,
            entry: SeriesEntry::default(),
            labels_before: Vec::new(),
            series: 0,
            chunks: 0,
            skipped: None,
        })
    }

    /// Replaces the numbers of the symbols by their ranks, which sort like the texts. Call this
    /// once, before the first series is read.
    pub(crate) fn rank_symbols(&mut self, ranks: &[u32]) {
        let used = self.symbols.targets.iter_mut().filter(|target| **target != SeriesScan::UNUSED);
        used.for_each(|target| *target = ranks[*target as usize]);
    }

    /// Leaves out the series with these ascending ids. The counts are not checked then.
    pub(crate) fn skip(&mut self, mut ids: Vec<u32>) {
        ids.reverse();
        self.skipped = Some(ids).filter(|ids| !ids.is_empty());
    }

    /// The id of the series that was read last.
    pub(crate) fn id(&self) -> u32 {
        self.id as u32
    }

    /// The series that was read last.
    pub(crate) fn entry(&self) -> &SeriesEntry {
        &self.entry
    }

    /// An error that says what is wrong with this series.
    pub(crate) fn damaged(&self, reason: &str) -> StorageError {
        self.file.origin(self.id * self.id_bytes).damaged(reason)
    }

    /// Reads the next series. Returns `false` if there is none.
    pub(crate) async fn advance(&mut self) -> Result<bool, StorageError> {
        loop {
            let mut rest = &self.steps[self.steps_taken..];
            let Some(step) = take_uvarint(&mut rest) else { return Ok(false) };
            self.steps_taken = self.steps.len() - rest.len();
            self.id += step;
            let id = self.id();
            if self.skipped.as_mut().and_then(|ids| ids.pop_if(|next| *next == id)).is_none() {
                break;
            }
        }
        let content = self.file.series(self.id * self.id_bytes).await?;
        std::mem::swap(&mut self.entry.labels, &mut self.labels_before);
        self.parse(&content)?;
        if self.series > 0 && self.entry.labels <= self.labels_before {
            return Err(self.damaged("the series are not in order"));
        }
        self.series += 1;
        Ok(true)
    }

    fn parse(&mut self, content: &[u8]) -> Result<(), StorageError> {
        let origin = self.file.origin(self.id * self.id_bytes);
        let mut fields = Fields::new(content, origin);
        let count = fields.uvarint()?;
        if count > LABELS_MAX as u64 {
            return Err(origin.damaged(format!("a series has {count} labels")));
        }
        let SeriesEntry { labels, chunks } = &mut self.entry;
        labels.clear();
        for _ in 0..count {
            let name = self.symbols.get(fields.uvarint32()?);
            let value = self.symbols.get(fields.uvarint32()?);
            let label = name.zip(value);
            let label = label.ok_or_else(|| origin.damaged("a series has an unknown symbol"))?;
            if labels.last().is_some_and(|(before, _)| *before >= label.0) {
                return Err(origin.damaged("the labels of a series are not in order"));
            }
            labels.push(label);
        }
        chunks.clear();
        self.chunks += parse_chunks(&mut fields, chunks, |_| false)?;
        Ok(())
    }

    /// Compares the numbers of series and chunks that were read with those that a meta states.
    pub(crate) fn check_counts(&self, stats: &BlockStats) -> Result<(), StorageError> {
        let counts =
            [("series", self.series, stats.num_series), ("chunks", self.chunks, stats.num_chunks)];
        for (what, found, stated) in counts {
            if stated != 0 && stated != found && self.skipped.is_none() {
                let reason = format!("it has {found} {what}, the meta says {stated}");
                return Err(StorageError::corrupt(self.file.origin(0).file, reason));
            }
        }
        Ok(())
    }
}
