//! Reads an index file (versions 1 and 2) by ranges. Every byte is checked with a CRC32C.

mod deleted;
mod labels;
mod lenient;
mod scan;
mod usage;
mod verify;

use std::ops::Range;

use bytes::{Buf, Bytes};
use futures::future::try_join_all;
use proto::Matcher;
use proto::labels::{LABELS_MAX, check_label};
use proto::varint::take_uvarint;

use super::format::{
    Fields, INDEX_HEADER_BYTES, INDEX_MAGIC, Origin, SERIES_ALIGN, TOC_BYTES, checked,
};
use super::postings;
use super::source::Source;
use super::symbols::{Symbols, Texts};
use super::tables::PostingsTable;
use crate::StorageError;
use crate::budget::ENTRY_BYTES;
use crate::series::Selection;

pub(crate) use lenient::LenientIndex;
pub(crate) use scan::SeriesScan;

/// Longest series entry that is accepted: 256 labels of the greatest length fit.
pub(crate) const SERIES_ENTRY_BYTES_MAX: u64 = 64 << 20;
/// Longest postings list that is accepted, of 64 million series.
const LIST_BYTES_MAX: u64 = 256 << 20;
/// Most bytes that are read of a series before its length is known.
const SERIES_BYTES_GUESS: u64 = 1 << 10;
/// Most bytes that are read of a postings list before its length is known.
const LIST_BYTES_GUESS: u64 = 1 << 20;
/// Postings lists are read together up to so many bytes.
const LISTS_BYTES_AT_ONCE: u64 = 8 << 20;
/// To read a postings list must cost less than to read so many bytes for each series that was found
/// already. Else these series are compared with the matcher.
const CHECK_BYTES_A_SERIES: u64 = 256;
/// A postings list that is shorter is always read.
const CHECK_BYTES_MIN: u64 = 64 << 10;

pub(crate) struct Index {
    source: Source,
    version: u8,
    /// Offsets of the six sections.
    contents: [u64; 6],
    symbols: Symbols,
    table: PostingsTable,
}

/// Time range of a chunk, and where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkLocation {
    pub(crate) min_ms: i64,
    pub(crate) max_ms: i64,
    /// Segment number from 0 in the high half, offset in the low one.
    pub(crate) reference: u64,
}

impl ChunkLocation {
    /// Whether the chunk may have samples of the selected time.
    pub(crate) fn overlaps(&self, selection: &Selection) -> bool {
        self.min_ms <= selection.end_ms && self.max_ms >= selection.start_ms
    }
}

/// Name and value of a label as references to symbols.
pub(crate) type LabelReference = (u32, u32);

#[derive(Default)]
pub(crate) struct SeriesEntry {
    /// Sorted by name.
    pub(crate) labels: Vec<LabelReference>,
    pub(crate) chunks: Vec<ChunkLocation>,
}

/// Series that were found in the postings.
pub(crate) struct Found<'a> {
    /// Ids, ascending.
    pub(crate) ids: Vec<u32>,
    /// Matchers that are still to be compared with the labels of each series.
    pub(crate) unchecked: Vec<&'a Matcher>,
}

/// A matcher, and what its postings cost.
struct Term<'a> {
    matcher: &'a Matcher,
    /// The postings lists, if they were looked up already.
    lists: Option<Vec<Range<u64>>>,
    bytes: u64,
}

impl Index {
    /// Opens an index: reads its symbols and the postings offset table once, and keeps a sample.
    pub(crate) async fn open(source: Source) -> Result<Index, StorageError> {
        let toc_at = source.size().saturating_sub(TOC_BYTES);
        let ends = [0..INDEX_HEADER_BYTES, toc_at..source.size()];
        let read = source.read_all(&ends).await?;
        let version = parse_version(&read[0], Origin { file: source.name(), offset: 0 })?;
        let contents = parse_contents(&read[1], Origin { file: source.name(), offset: toc_at })?;
        let [symbols_at, series_at, .., table_at] = contents;
        let table = PostingsTable::scan(&source, table_at..toc_at, version);
        let (table, common) = table.await?;
        let symbols = Symbols::scan(&source, symbols_at..series_at, version, &common).await?;
        Ok(Index { source, version, contents, symbols, table })
    }

    /// Bytes of memory for what is kept of symbols and the postings offset table.
    pub(crate) fn tables_bytes(&self) -> usize {
        self.symbols.size() + self.table.size()
    }

    /// All label names, sorted.
    pub(crate) fn label_names(&self) -> impl Iterator<Item = &str> {
        self.table.names()
    }

    /// The series that all matchers select. Matchers with long postings lists are left unchecked if
    /// others find few series.
    pub(crate) async fn select<'a>(
        &self,
        matchers: &'a [Matcher],
    ) -> Result<Found<'a>, StorageError> {
        let terms = matchers.iter().map(|matcher| self.term(matcher));
        let mut terms = try_join_all(terms).await?;
        terms.sort_by_key(|term| (term.matcher.matches_empty(), term.bytes));
        let mut ids: Option<Vec<u32>> = None;
        let mut unchecked = Vec::new();
        for term in terms {
            let is_subtracting = term.matcher.matches_empty();
            let before = match ids.take() {
                Some(before) => Some(before),
                None if is_subtracting => Some(self.all_series().await?),
                None => None,
            };
            let worth = before.as_ref().map(|before| before.len() as u64 * CHECK_BYTES_A_SERIES);
            if worth.is_some_and(|worth| term.bytes > worth.max(CHECK_BYTES_MIN)) {
                unchecked.push(term.matcher);
                ids = before;
                continue;
            }
            let lists = match term.lists {
                Some(lists) => lists,
                None => self.lists_for(term.matcher, !is_subtracting).await?,
            };
            let with = self.series_with(&lists).await?;
            ids = Some(match before {
                None => with,
                Some(before) if is_subtracting => postings::subtract(&before, &with),
                Some(before) => postings::intersect(&before, &with),
            });
            if ids.as_ref().is_some_and(Vec::is_empty) {
                break;
            }
        }
        let ids = match ids {
            Some(ids) => ids,
            None => self.all_series().await?,
        };
        Ok(Found { ids, unchecked })
    }

    /// Looks up the lists of a matcher with few values, and guesses the costs of others.
    async fn term<'a>(&self, matcher: &'a Matcher) -> Result<Term<'a>, StorageError> {
        if matcher.matches_empty() || matcher.set_matches().is_none() {
            let bytes = self.table.bytes_of(matcher.name());
            return Ok(Term { matcher, lists: None, bytes });
        }
        let lists = self.lists_for(matcher, true).await?;
        let bytes = lists.iter().map(|list| list.end.saturating_sub(list.start)).sum();
        Ok(Term { matcher, lists: Some(lists), bytes })
    }

    async fn all_series(&self) -> Result<Vec<u32>, StorageError> {
        let mut lists = Vec::new();
        let groups: Vec<usize> = self.table.groups_of("").collect();
        let entries = self.table.read(&self.source, &groups, |entry| {
            if entry.name.is_empty() && entry.value.is_empty() {
                lists.push(entry.list);
            }
        });
        entries.await?;
        self.series_with(&lists).await
    }

    /// The postings lists of all values that the matcher matches, or with `matching` false of all
    /// others.
    async fn lists_for(
        &self,
        matcher: &Matcher,
        matching: bool,
    ) -> Result<Vec<Range<u64>>, StorageError> {
        let mut lists = Vec::new();
        let name = matcher.name();
        if name.is_empty() {
            return Ok(lists);
        }
        let groups = match matching {
            true => self.table.groups_for(matcher),
            false => self.table.groups_of(name).collect(),
        };
        let entries = self.table.read(&self.source, &groups, |entry| {
            if entry.name == name.as_bytes() && matcher.matches_bytes(entry.value) == matching {
                lists.push(entry.list);
            }
        });
        entries.await?;
        Ok(lists)
    }

    /// The series of all these lists, ascending.
    async fn series_with(&self, lists: &[Range<u64>]) -> Result<Vec<u32>, StorageError> {
        let mut all = Vec::new();
        for some in batches(lists) {
            self.read_lists(some, &mut all).await?;
        }
        Ok(if lists.len() > 1 { postings::union(all) } else { all })
    }

    /// Appends the ids of lists. Returns where each list is in `all`.
    async fn read_lists(
        &self,
        lists: &[Range<u64>],
        all: &mut Vec<u32>,
    ) -> Result<Vec<Range<usize>>, StorageError> {
        let guesses = lists.iter().map(|list| {
            let least = list.start.saturating_add(8);
            let most = list.start.saturating_add(LIST_BYTES_GUESS);
            list.start..list.end.clamp(least, most)
        });
        let read = self.read_entries(guesses.collect(), |bytes| {
            let length = bytes.first_chunk::<4>().map(|length| u32::from_be_bytes(*length))?;
            let whole = 4..4 + u64::from(length) + 4;
            (whole.end <= LIST_BYTES_MAX).then_some(whole)
        });
        let mut places = Vec::with_capacity(lists.len());
        for (list, framed) in lists.iter().zip(read.await?) {
            let origin = Origin { file: self.source.name(), offset: list.start };
            let start = all.len();
            parse_list(checked(&framed, origin)?, origin, all)?;
            places.push(start..all.len());
        }
        Ok(places)
    }

    /// How many series should be read at once.
    pub(crate) fn entries_at_once(&self) -> usize {
        self.source.entries_at_once()
    }

    /// Reads series, whose ids must ascend. The chunks of each end with one that `is_enough`.
    pub(crate) async fn series(
        &self,
        ids: &[u32],
        is_enough: impl Fn(&ChunkLocation) -> bool,
    ) -> Result<Vec<SeriesEntry>, StorageError> {
        let mut series = Vec::new();
        self.series_into(ids, is_enough, &mut series).await?;
        Ok(series)
    }

    /// The same in the memory of earlier entries, which it replaces.
    pub(crate) async fn series_into(
        &self,
        ids: &[u32],
        is_enough: impl Fn(&ChunkLocation) -> bool,
        series: &mut Vec<SeriesEntry>,
    ) -> Result<(), StorageError> {
        let scale = if self.version == 1 { 1 } else { SERIES_ALIGN };
        let size = self.source.size();
        let starts = ids.iter().map(|id| u64::from(*id) * scale);
        let nexts = ids.iter().skip(1).map(|id| u64::from(*id) * scale).chain([size]);
        let guesses = starts
            .clone()
            .zip(nexts)
            .map(|(start, next)| start..next.min(start + SERIES_BYTES_GUESS).min(size));
        let read = self.read_entries(guesses.collect(), |mut bytes| {
            let given = bytes.len();
            let length = take_uvarint(&mut bytes)?;
            let head = (given - bytes.len()) as u64;
            (length <= SERIES_ENTRY_BYTES_MAX).then_some(head..head + length + 4)
        });
        series.resize_with(ids.len(), SeriesEntry::default);
        for ((offset, framed), entry) in starts.zip(read.await?).zip(series) {
            let origin = Origin { file: self.source.name(), offset };
            self.parse_series(checked(&framed, origin)?, origin, &is_enough, entry)?;
        }
        Ok(())
    }

    /// Reads entries that begin with their length. The ranges are guesses of where they are, and
    /// `place` finds content and checksum in the first bytes.
    async fn read_entries(
        &self,
        guesses: Vec<Range<u64>>,
        place: impl Fn(&[u8]) -> Option<Range<u64>>,
    ) -> Result<Vec<Bytes>, StorageError> {
        let mut entries = self.source.read_all(&guesses).await?;
        let mut longer = Vec::new();
        for (at, guess) in guesses.iter().enumerate() {
            let origin = Origin { file: self.source.name(), offset: guess.start };
            let place = place(&entries[at]);
            let place = place.ok_or_else(|| origin.damaged("an entry has no valid length"))?;
            let next = guesses.get(at + 1).map(|next| next.start);
            if next.is_some_and(|next| next > guess.start && guess.start + place.end > next) {
                return Err(origin.damaged("an entry reaches into the next one"));
            }
            if place.end > entries[at].len() as u64 {
                longer.push((at, guess.start + place.start..guess.start + place.end));
            } else {
                entries[at].truncate(place.end as usize);
                entries[at].advance(place.start as usize);
            }
        }
        let ranges: Vec<Range<u64>> = longer.iter().map(|(_, range)| range.clone()).collect();
        let read = self.source.read_all(&ranges).await?;
        longer.iter().zip(read).for_each(|((at, _), bytes)| entries[*at] = bytes);
        Ok(entries)
    }

    fn parse_series(
        &self,
        content: &[u8],
        origin: Origin<'_>,
        is_enough: impl Fn(&ChunkLocation) -> bool,
        SeriesEntry { labels, chunks }: &mut SeriesEntry,
    ) -> Result<(), StorageError> {
        let mut fields = Fields::new(content, origin);
        let count = fields.uvarint()?;
        if count > LABELS_MAX as u64 {
            return Err(origin.damaged(format!("a series has {count} labels")));
        }
        labels.clear();
        labels.reserve_exact(count as usize);
        for _ in 0..count {
            let name = fields.uvarint32()?;
            let value = fields.uvarint32()?;
            if labels.last().is_some_and(|(before, _)| !self.symbols.is_less(*before, name)) {
                return Err(origin.damaged("the labels of a series are not in order"));
            }
            labels.push((name, value));
        }
        chunks.clear();
        parse_chunks(&mut fields, chunks, is_enough).map(drop)
    }

    pub(crate) async fn texts(&self, series: &[SeriesEntry]) -> Result<Texts, StorageError> {
        let mut references = Vec::with_capacity(8 * series.len() + 32);
        let mut before: &[LabelReference] = &[];
        for SeriesEntry { labels, .. } in series {
            // Neighbours have most labels in common.
            let new =
                labels.iter().enumerate().filter(|(at, label)| before.get(*at) != Some(label));
            references.extend(new.flat_map(|(_, (name, value))| [*name, *value]));
            before = labels;
        }
        self.symbols.read(&self.source, references).await
    }

    /// Name and value of a label, checked. Its texts must have been read.
    pub(crate) fn label<'a>(
        &'a self,
        (name, value): LabelReference,
        texts: &'a Texts,
    ) -> Result<(&'a str, &'a str), StorageError> {
        let (name, value) = (self.symbol(name, texts)?, self.symbol(value, texts)?);
        let origin = Origin { file: self.source.name(), offset: 0 };
        check_label(name, value)
            .map_err(|error| origin.damaged(format!("a series has a bad label ({error})")))?;
        Ok((name, value))
    }

    /// Whether all these matchers select a series. The texts of its labels must have been read.
    pub(crate) fn matches(
        &self,
        matchers: &[&Matcher],
        labels: &[LabelReference],
        texts: &Texts,
    ) -> Result<bool, StorageError> {
        for matcher in matchers {
            let mut value = "";
            for (name, of_name) in labels {
                if self.symbol(*name, texts)? == matcher.name() {
                    value = self.symbol(*of_name, texts)?;
                }
            }
            if !matcher.matches(value) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn symbol<'a>(
        &'a self,
        reference: u32,
        texts: &'a Texts,
    ) -> Result<&'a str, StorageError> {
        let text = self.symbols.get(reference, texts);
        text.ok_or_else(|| StorageError::corrupt(self.source.name(), "a symbol does not exist"))
    }
}

/// Splits postings lists into those that are read together.
fn batches(mut rest: &[Range<u64>]) -> impl Iterator<Item = &[Range<u64>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let some = rest.iter().take_while(|list| {
            bytes += list.end.saturating_sub(list.start) + ENTRY_BYTES;
            bytes <= LISTS_BYTES_AT_ONCE
        });
        rest.split_off(..some.count().max(1))
    })
}

/// Appends the ids of a postings list.
fn parse_list(content: &[u8], origin: Origin<'_>, all: &mut Vec<u32>) -> Result<(), StorageError> {
    let mut fields = Fields::new(content, origin);
    let count = fields.be32()? as usize;
    let (ids, rest) = fields.rest.as_chunks::<4>();
    if ids.len() != count || !rest.is_empty() {
        return Err(origin.damaged("a postings list has a wrong length"));
    }
    let start = all.len();
    all.extend(ids.iter().map(|id| u32::from_be_bytes(*id)));
    if !all[start..].is_sorted_by(|a, b| a < b) {
        return Err(origin.damaged("a postings list is not sorted"));
    }
    Ok(())
}

/// Appends the chunks of a series. Returns their number, with the empty ones that it leaves out.
fn parse_chunks(
    fields: &mut Fields<'_>,
    chunks: &mut Vec<ChunkLocation>,
    is_enough: impl Fn(&ChunkLocation) -> bool,
) -> Result<u64, StorageError> {
    let count = fields.uvarint()? as usize;
    chunks.reserve_exact(count.min(fields.rest.len() / 3 + 1));
    let mut previous: Option<ChunkLocation> = None;
    for _ in 0..count {
        let min_ms = match previous {
            None => fields.varint()?,
            Some(p) => p.max_ms.wrapping_add(fields.uvarint()? as i64),
        };
        let max_ms = min_ms.wrapping_add(fields.uvarint()? as i64);
        let reference = match previous {
            None => fields.uvarint()?,
            Some(p) => p.reference.wrapping_add(fields.varint()? as u64),
        };
        let chunk = ChunkLocation { min_ms, max_ms, reference };
        previous = Some(chunk);
        // Some versions of Thanos and Prometheus left empty chunks, which end before they begin.
        if min_ms <= max_ms {
            chunks.push(chunk);
            if is_enough(&chunk) {
                break;
            }
        }
    }
    Ok(count as u64)
}

fn parse_version(head: &[u8], origin: Origin<'_>) -> Result<u8, StorageError> {
    if Fields::new(head, origin).be32()? != INDEX_MAGIC {
        return Err(origin.damaged("the magic number of an index is not there"));
    }
    match head[4] {
        version @ (1 | 2) => Ok(version),
        other => Err(origin.damaged(format!("index version {other} is not supported"))),
    }
}

/// Offsets of the six sections.
fn parse_contents(toc: &[u8], origin: Origin<'_>) -> Result<[u64; 6], StorageError> {
    let mut fields = Fields::new(checked(toc, origin)?, origin);
    let mut offsets = [0; 6];
    for slot in &mut offsets {
        *slot = fields.be64()?;
    }
    Ok(offsets)
}
