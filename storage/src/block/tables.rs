//! The postings offset table: for each pair of label name and value, where the list of its series
//! is. The label names and the first entry of each group stay in memory. The others are read when a
//! selection needs them.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::Matcher;
use proto::varint::{put_uvarint, take_bytes, take_uvarint};

use super::format::Origin;
use super::section::{GROUP_ENTRIES, Groups, read_section};
use super::source::{MemorySource, Source};
use crate::StorageError;

/// A table that is not longer stays in memory as a whole.
const COPY_BYTES_MAX: u64 = 1 << 20;
/// Groups that are read at once.
const GROUPS_AT_ONCE: usize = 1_024;
/// A value is common if at least one of so many series has it.
const COMMON_SHARE: u64 = 4_096;
/// Most bytes of common values.
const COMMON_BYTES_MAX: usize = 4 << 20;

pub(super) struct PostingsEntry<'a, Text: ?Sized = str> {
    pub(super) name: &'a Text,
    pub(super) value: &'a Text,
    /// Where the list of series begins in the file, and where the next list of the table does.
    pub(super) list: Range<u64>,
}

/// The first entry of a group.
struct First {
    /// Index of the label name.
    name: u32,
    /// Place of the value in [`PostingsTable::values`].
    value: Range<u32>,
    /// Where the list begins in the file.
    list: u64,
}

pub(super) struct PostingsTable {
    groups: Groups,
    firsts: Vec<First>,
    values: String,
    /// All label names, sorted, and "", which names the list of all series.
    names: Vec<String>,
    /// Where the last list ends in the file, or a bit later.
    lists_end: u64,
    /// The table itself, if it is short or not sorted.
    copy: Option<Source>,
}

impl PostingsTable {
    /// Reads the table, which begins where `place` does. Returns it with the texts that should stay
    /// in memory: the label names, and the values that many series have.
    pub(super) async fn scan(
        source: &Source,
        place: Range<u64>,
        version: u8,
    ) -> Result<Scanned, StorageError> {
        let at = place.start;
        if place.end.saturating_sub(at) <= COPY_BYTES_MAX {
            let name = format!("{}, from offset {at},", source.name());
            let copy = MemorySource::new(name, source.read(place.clone()).await?);
            if let Some(scanned) = scan_copy(copy, at).await? {
                return Ok(scanned);
            }
        } else if let Some(scanned) = scan_sorted(source, place, at).await? {
            return Ok(scanned);
        }
        // Only version 1 may have an unsorted table.
        if version == 1
            && let Some(scanned) = scan_copy(sorted_copy(source, at).await?, at).await?
        {
            return Ok(scanned);
        }
        let origin = Origin { file: source.name(), offset: at };
        Err(origin.damaged("the postings offset table is not sorted"))
    }

    /// Bytes of memory.
    pub(super) fn size(&self) -> usize {
        let names: usize = self.names.iter().map(|name| name.len() + size_of::<String>()).sum();
        let copy = self.copy.as_ref().map_or(0, |copy| copy.size() as usize);
        let firsts = size_of_val(self.firsts.as_slice()) + self.values.len();
        self.groups.size() + firsts + names + copy
    }

    /// All label names, sorted.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| !name.is_empty())
    }

    pub(super) fn groups(&self) -> Range<usize> {
        0..self.groups.len()
    }

    pub(super) fn groups_of(&self, name: &str) -> Range<usize> {
        self.groups_from(name, "", |_| false)
    }

    /// Groups with all entries whose values match, and with others.
    pub(super) fn groups_for(&self, matcher: &Matcher) -> Vec<usize> {
        let name = matcher.name();
        if let Some(values) = matcher.set_matches() {
            let groups = values.iter().flat_map(|v| self.groups_from(name, v, |first| first > *v));
            let groups: BTreeSet<usize> = groups.collect();
            return groups.into_iter().collect();
        }
        match matcher.prefix() {
            Some(prefix) => self
                .groups_from(name, prefix, |first| first > prefix && !first.starts_with(prefix))
                .collect(),
            None => self.groups_of(name).collect(),
        }
    }

    /// The groups with the values of a label name from `from` on, up to the first group that begins
    /// behind them.
    fn groups_from(
        &self,
        name: &str,
        from: &str,
        is_behind: impl Fn(&str) -> bool,
    ) -> Range<usize> {
        let Ok(name) = self.names.binary_search_by(|other| other.as_str().cmp(name)) else {
            return 0..0;
        };
        let start = self
            .firsts
            .partition_point(|first| (first.name as usize, self.value(first)) <= (name, from));
        let start = start.saturating_sub(1);
        let count = self.firsts[start..].partition_point(|first| {
            let first_name = first.name as usize;
            first_name < name || (first_name == name && !is_behind(self.value(first)))
        });
        start..start + count
    }

    fn value(&self, first: &First) -> &str {
        &self.values[first.value.start as usize..first.value.end as usize]
    }

    /// Bytes of the entries of a label name and of their lists, or somewhat more.
    pub(super) fn bytes_of(&self, name: &str) -> u64 {
        let groups = self.groups_of(name);
        let lists = self.first_list(groups.end).saturating_sub(self.first_list(groups.start));
        let entries = self.groups.start(groups.end) - self.groups.start(groups.start);
        lists + u64::from(entries)
    }

    /// Where the first list of a group begins, or where the last list ends.
    fn first_list(&self, group: usize) -> u64 {
        self.firsts.get(group).map_or(self.lists_end, |first| first.list)
    }

    /// Reads groups, which must ascend, and gives each entry to `take`. The scan has checked them,
    /// and their checksums show that they are still the same.
    pub(super) async fn read(
        &self,
        source: &Source,
        groups: &[usize],
        mut take: impl FnMut(PostingsEntry<'_, [u8]>),
    ) -> Result<(), StorageError> {
        let source = self.copy.as_ref().unwrap_or(source);
        for some in groups.chunks(GROUPS_AT_ONCE) {
            let read = self.groups.read(source, some).await?;
            for (group, bytes) in some.iter().zip(&read) {
                let mut next = split_entry(bytes);
                while let Some((mut entry, rest)) = next {
                    next = split_entry(rest);
                    let after = next.as_ref().map(|(next, _)| next.list.start);
                    entry.list.end = after.unwrap_or_else(|| self.first_list(group + 1));
                    take(entry);
                }
            }
        }
        Ok(())
    }
}

/// A table, and the texts that should stay in memory.
type Scanned = (PostingsTable, BTreeSet<String>);

/// What a scan has found so far.
#[derive(Default)]
struct Scan {
    entries: u32,
    firsts: Vec<First>,
    values: String,
    names: Vec<String>,
    last_value: String,
    last_list: u64,
    is_unsorted: bool,
    /// Bytes of the first list, which has all series.
    all_bytes: u64,
    common: BTreeSet<String>,
    common_bytes: usize,
}

impl Scan {
    fn add(&mut self, entry: &PostingsEntry<'_>) {
        if self.entries > 0 {
            self.end_list(entry.list.start);
        }
        let last_name = self.names.last().map(String::as_str);
        if last_name != Some(entry.name) {
            self.is_unsorted |= last_name.is_some_and(|last| last > entry.name);
            self.names.push(entry.name.to_owned());
        } else {
            self.is_unsorted |= self.last_value.as_str() >= entry.value;
        }
        if self.entries.is_multiple_of(GROUP_ENTRIES) {
            let start = self.values.len() as u32;
            self.values.push_str(entry.value);
            let value = start..self.values.len() as u32;
            let name = self.names.len() as u32 - 1;
            self.firsts.push(First { name, value, list: entry.list.start });
        }
        self.last_value.clear();
        self.last_value.push_str(entry.value);
        self.last_list = entry.list.start;
        self.entries += 1;
    }

    /// Ends the list of the last entry, whose length tells how many series have its value.
    fn end_list(&mut self, end: u64) {
        let bytes = end.saturating_sub(self.last_list);
        if self.entries == 1 {
            self.all_bytes = bytes;
        }
        let is_common = bytes.saturating_mul(COMMON_SHARE) >= self.all_bytes;
        let value = &self.last_value;
        let bytes = value.len() + size_of::<String>();
        if is_common
            && self.common_bytes + bytes <= COMMON_BYTES_MAX
            && !self.common.contains(value)
        {
            self.common_bytes += bytes;
            self.common.insert(value.clone());
        }
    }
}

/// Reads a table; `None` if it is not sorted.
async fn scan_sorted(
    source: &Source,
    place: Range<u64>,
    lists_end: u64,
) -> Result<Option<Scanned>, StorageError> {
    let origin = Origin { file: source.name(), offset: place.start };
    let mut scan = Scan::default();
    let groups = Groups::scan(source, place, |_, bytes| {
        let mut rest = bytes;
        let Some(entry) = take_entry(&mut rest, origin)? else { return Ok(None) };
        if !scan.is_unsorted {
            scan.add(&entry);
        }
        Ok(Some(bytes.len() - rest.len()))
    });
    let groups = groups.await?;
    if scan.is_unsorted {
        return Ok(None);
    }
    scan.end_list(lists_end);
    let Scan { mut firsts, mut values, names, mut common, .. } = scan;
    firsts.shrink_to_fit();
    values.shrink_to_fit();
    common.extend(names.iter().cloned());
    let table = PostingsTable { groups, firsts, values, names, lists_end, copy: None };
    Ok(Some((table, common)))
}

/// [`scan_sorted`] of a table in memory, which stays there.
async fn scan_copy(copy: MemorySource, lists_end: u64) -> Result<Option<Scanned>, StorageError> {
    let copy = Source::Local(Box::new(copy));
    let scanned = scan_sorted(&copy, 0..copy.size(), lists_end).await?;
    Ok(scanned.map(|(table, common)| (PostingsTable { copy: Some(copy), ..table }, common)))
}

/// Copies a table into memory, in order.
async fn sorted_copy(source: &Source, at: u64) -> Result<MemorySource, StorageError> {
    let origin = Origin { file: source.name(), offset: at };
    let content = read_section(source, at).await?;
    let mut rest = content.get(4..).unwrap_or_default();
    let mut entries = Vec::new();
    while let Some(entry) = take_entry(&mut rest, origin)? {
        entries.push(entry);
    }
    entries.sort_by(|a, b| (a.name, a.value).cmp(&(b.name, b.value)));
    let mut sorted = (entries.len() as u32).to_be_bytes().to_vec();
    for entry in entries {
        sorted.push(2);
        for text in [entry.name, entry.value] {
            put_uvarint(&mut sorted, text.len() as u64);
            sorted.extend_from_slice(text.as_bytes());
        }
        put_uvarint(&mut sorted, entry.list.start);
    }
    let mut section = (sorted.len() as u32).to_be_bytes().to_vec();
    section.extend_from_slice(&sorted);
    section.extend_from_slice(&crc32c::crc32c(&sorted).to_be_bytes());
    Ok(MemorySource::new(source.name(), section.into()))
}

/// Splits off the first entry; `None` if it is not whole. Its list ends where it begins.
fn take_entry<'a>(
    bytes: &mut &'a [u8],
    origin: Origin<'_>,
) -> Result<Option<PostingsEntry<'a>>, StorageError> {
    if bytes.first().is_some_and(|fields| *fields != 2) {
        return Err(origin.damaged("an entry of the postings offset table has no pair"));
    }
    let Some((entry, rest)) = split_entry(bytes) else { return Ok(None) };
    *bytes = rest;
    let [name, value] = [entry.name, entry.value].map(std::str::from_utf8);
    let texts = name.ok().zip(value.ok());
    let (name, value) = texts.ok_or_else(|| origin.damaged("a text is not UTF-8"))?;
    Ok(Some(PostingsEntry { name, value, list: entry.list }))
}

#[inline]
fn split_entry(bytes: &[u8]) -> Option<(PostingsEntry<'_, [u8]>, &[u8])> {
    let mut rest = bytes.get(1..)?;
    let name = take_bytes(&mut rest)?;
    let value = take_bytes(&mut rest)?;
    let list = take_uvarint(&mut rest)?;
    Some((PostingsEntry { name, value, list: list..list }, rest))
}
