//! The texts of an index. Series refer to them: by number in version 2, by file offset in version
//! 1.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::varint::take_bytes;

use super::format::Origin;
use super::section::Groups;
use super::source::Source;
use crate::StorageError;

#[derive(Default)]
pub(crate) struct Texts {
    bytes: String,
    /// References, which ascend, and where their texts end in `bytes`.
    ends: Vec<(u32, usize)>,
    /// For each 64 references a bit for those with a text, and the number of texts before them.
    /// Without it, `ends` is searched.
    ranks: Vec<(u64, usize)>,
}

impl Texts {
    pub(super) const EMPTY: Texts =
        Texts { bytes: String::new(), ends: Vec::new(), ranks: Vec::new() };

    fn push(&mut self, reference: u32, text: &str) {
        self.bytes.push_str(text);
        self.ends.push((reference, self.bytes.len()));
    }

    /// For references that count the symbols. Offsets would need too many bits.
    fn rank(&mut self) {
        let last = self.ends.last().map_or(0, |(reference, _)| *reference);
        self.ranks = vec![(0, 0); last as usize / 64 + 1];
        for (at, (reference, _)) in self.ends.iter().enumerate().rev() {
            let (bits, before) = &mut self.ranks[*reference as usize / 64];
            *bits |= 1 << (reference % 64);
            *before = at;
        }
    }

    #[inline]
    fn position(&self, reference: u32) -> Option<usize> {
        if self.ranks.is_empty() {
            return self.ends.binary_search_by_key(&reference, |(reference, _)| *reference).ok();
        }
        let (bits, before) = *self.ranks.get(reference as usize / 64)?;
        let own = 1 << (reference % 64);
        (bits & own != 0).then(|| before + (bits & (own - 1)).count_ones() as usize)
    }

    #[inline]
    fn get(&self, reference: u32) -> Option<&str> {
        let at = self.position(reference)?;
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before].1);
        Some(&self.bytes[start..self.ends[at].1])
    }
}

/// The symbol table. It keeps the texts that many series have, and reads the others.
pub(super) struct Symbols {
    groups: Groups,
    /// Offset of the table's content in the file when references are file offsets.
    version1_base: Option<u64>,
    /// Whether references sort like their texts.
    in_order: bool,
    common: Texts,
}

impl Symbols {
    /// Reads the table, which begins where `place` does, and keeps the texts that are `common`.
    pub(super) async fn scan(
        source: &Source,
        place: Range<u64>,
        version: u8,
        common: &BTreeSet<String>,
    ) -> Result<Symbols, StorageError> {
        let origin = Origin { file: source.name(), offset: place.start };
        let version1_base = (version == 1).then_some(place.start.saturating_add(4));
        let mut number = 0;
        let mut in_order = true;
        let mut last = String::new();
        let mut kept = Texts::default();
        let groups = Groups::scan(source, place, |offset, mut rest| {
            let before = rest.len();
            let Some(text) = take_bytes(&mut rest) else { return Ok(None) };
            let text = text_of(text, origin)?;
            in_order &= number == 0 || last.as_str() < text;
            last.clear();
            last.push_str(text);
            if common.contains(text)
                && let Some(reference) = reference(version1_base, number, offset)
            {
                kept.push(reference, text);
            }
            number += 1;
            Ok(Some(before - rest.len()))
        });
        let groups = groups.await?;
        kept.bytes.shrink_to_fit();
        kept.ends.shrink_to_fit();
        if version1_base.is_none() {
            kept.rank();
        }
        Ok(Symbols { groups, version1_base, in_order, common: kept })
    }

    /// Bytes of memory.
    pub(super) fn size(&self) -> usize {
        let Texts { bytes, ends, ranks } = &self.common;
        self.groups.size() + bytes.len() + size_of_val(&**ends) + size_of_val(&**ranks)
    }

    /// Whether the text of `a` is less than that of `b`. Both must be label names.
    pub(super) fn is_less(&self, a: u32, b: u32) -> bool {
        if self.in_order {
            return a < b;
        }
        let names = self.common.get(a).zip(self.common.get(b));
        names.is_some_and(|(a, b)| a < b)
    }

    /// The text of a reference. [`Symbols::read`] must have read it.
    pub(super) fn get<'a>(&'a self, reference: u32, read: &'a Texts) -> Option<&'a str> {
        self.common.get(reference).or_else(|| read.get(reference))
    }

    /// Reads the texts of references that are not in memory.
    pub(super) async fn read(
        &self,
        source: &Source,
        mut references: Vec<u32>,
    ) -> Result<Texts, StorageError> {
        references.retain(|reference| self.common.position(*reference).is_none());
        references.sort_unstable();
        references.dedup();
        let mut texts = Texts::default();
        for some in references.chunks(source.entries_at_once()) {
            let mut groups: Vec<usize> = some.iter().map(|r| self.group_of(*r)).collect();
            groups.dedup();
            groups.retain(|group| *group < self.groups.len());
            let read = self.groups.read(source, &groups).await?;
            for (group, bytes) in groups.into_iter().zip(read) {
                self.take(group, &bytes, source, some, &mut texts)?;
            }
        }
        if texts.ends.len() < references.len() {
            return Err(StorageError::corrupt(source.name(), "a series has an unknown symbol"));
        }
        Ok(texts)
    }

    /// Takes the texts of a group that are among the `wanted` references, which ascend.
    fn take(
        &self,
        group: usize,
        mut rest: &[u8],
        source: &Source,
        wanted: &[u32],
        texts: &mut Texts,
    ) -> Result<(), StorageError> {
        let length = rest.len();
        let mut number = self.groups.first_entry(group);
        let mut offset = self.groups.start(group);
        let Some(first) = reference(self.version1_base, number, offset) else { return Ok(()) };
        let mut wanted = wanted[wanted.partition_point(|it| *it < first)..].iter().peekable();
        while wanted.peek().is_some()
            && let Some(text) = take_bytes(&mut rest)
        {
            let own = reference(self.version1_base, number, offset);
            if let Some(found) = wanted.next_if(|next| Some(**next) == own) {
                let origin = Origin { file: source.name(), offset: u64::from(offset) };
                texts.push(*found, text_of(text, origin)?);
            }
            number += 1;
            offset = self.groups.start(group) + (length - rest.len()) as u32;
        }
        Ok(())
    }

    fn group_of(&self, reference: u32) -> usize {
        match self.version1_base {
            None => self.groups.with_entry(reference),
            Some(base) => {
                let offset = u64::from(reference).saturating_sub(base);
                self.groups.with_offset(offset as u32)
            }
        }
    }
}

/// The reference of a symbol, by its number and its offset in the table's content.
fn reference(version1_base: Option<u64>, number: u32, offset: u32) -> Option<u32> {
    version1_base.map_or(Some(number), |base| u32::try_from(base + u64::from(offset)).ok())
}

pub(super) fn text_of<'a>(bytes: &'a [u8], origin: Origin<'_>) -> Result<&'a str, StorageError> {
    std::str::from_utf8(bytes).map_err(|_| origin.damaged("a text is not UTF-8"))
}
