//! The labels of one series while rules change them. They need not be valid or sorted.

use std::ops::Range;

use proto::labels::{LABELS_MAX, put_label, split_label};
use proto::remote_write::parse_labels;

/// Rules may drop labels, so a series may begin with more than can be stored.
const READ_LABELS_MAX: usize = 4 * LABELS_MAX;

/// Serves one series after the other.
#[derive(Debug, Default)]
pub(crate) struct LabelSet {
    /// The entries as they were read, followed by those that were set.
    entries: Vec<u8>,
    pairs: Vec<Pair>,
    is_changed: bool,
    encoded: Vec<u8>,
}

/// Positions in [`LabelSet::entries`]. An entry ends with its value.
#[derive(Clone, Debug)]
struct Pair {
    start: usize,
    name: Range<usize>,
    value: Range<usize>,
}

impl Pair {
    #[inline]
    fn name<'e>(&self, entries: &'e [u8]) -> &'e [u8] {
        &entries[self.name.clone()]
    }

    /// The entry that begins at `start`.
    #[inline]
    fn at(entries: &[u8], start: usize) -> Option<Pair> {
        let ([name, value], rest) = split_label(&entries[start..])?;
        let name_start = name.as_ptr().addr() - entries.as_ptr().addr();
        let end = entries.len() - rest.len();
        let is_whole = value.as_ptr_range().end == rest.as_ptr();
        is_whole.then(|| Pair {
            start,
            name: name_start..name_start + name.len(),
            value: end - value.len()..end,
        })
    }
}

impl LabelSet {
    /// Begins a series with label entries as in remote write 1.0; `false` if they are invalid.
    #[inline]
    pub(crate) fn read(&mut self, entries: &[u8]) -> bool {
        self.is_changed = false;
        self.read_usual(entries).is_some()
            || parse_labels(entries).is_ok_and(|it| self.read_usual(it.as_bytes()).is_some())
    }

    #[inline]
    fn read_usual(&mut self, entries: &[u8]) -> Option<()> {
        self.pairs.clear();
        let mut start = 0;
        while start < entries.len() {
            let pair = Pair::at(entries, start).filter(|_| self.pairs.len() < READ_LABELS_MAX)?;
            start = pair.value.end;
            if !pair.value.is_empty() {
                self.pairs.push(pair);
            }
        }
        self.entries.clear();
        self.entries.extend_from_slice(entries);
        Some(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Whether the labels differ from those that were read.
    pub(crate) fn is_changed(&self) -> bool {
        self.is_changed
    }

    #[inline]
    fn position(&self, name: &[u8]) -> Option<usize> {
        let has_name =
            |pair: &Pair| pair.name.len() == name.len() && pair.name(&self.entries) == name;
        self.pairs.iter().position(has_name)
    }

    /// The value of a label; empty if there is none.
    #[inline]
    pub(crate) fn get(&self, name: &[u8]) -> &[u8] {
        self.position(name).map_or(&[], |at| &self.entries[self.pairs[at].value.clone()])
    }

    /// An empty value removes the label, and an empty name changes nothing.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8]) {
        let at = self.position(name);
        let old = at.map_or(&[][..], |at| &self.entries[self.pairs[at].value.clone()]);
        if name.is_empty() || old == value {
            return;
        }
        self.is_changed = true;
        let start = self.entries.len();
        put_label(&mut self.entries, name, value);
        let pair = Pair::at(&self.entries, start).expect("it was just written");
        match at {
            Some(at) if value.is_empty() => _ = self.pairs.remove(at),
            Some(at) => self.pairs[at] = pair,
            None => self.pairs.push(pair),
        }
    }

    #[inline]
    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&[u8]) -> bool) {
        let before = self.pairs.len();
        self.pairs.retain(|pair| keeps(pair.name(&self.entries)));
        self.is_changed |= self.pairs.len() < before;
    }

    /// Copies the value of each label for which `rename` writes a new name and returns `true`.
    pub(super) fn copy_to(&mut self, mut rename: impl FnMut(&[u8], &mut Vec<u8>) -> bool) {
        let mut copies = std::mem::take(&mut self.encoded);
        copies.clear();
        let mut name = Vec::new();
        for pair in &self.pairs {
            name.clear();
            if rename(pair.name(&self.entries), &mut name) {
                put_label(&mut copies, &name, &self.entries[pair.value.clone()]);
            }
        }
        let mut rest = &copies[..];
        while let Some(([name, value], after)) = split_label(rest) {
            self.set(name, value);
            rest = after;
        }
        self.encoded = copies;
    }

    /// The label entries in the order of their names.
    pub(crate) fn encode(&mut self) -> &[u8] {
        let LabelSet { entries, pairs, encoded, .. } = self;
        pairs.sort_unstable_by(|a, b| a.name(entries).iter().cmp(b.name(entries)));
        encoded.clear();
        for run in pairs.chunk_by(|a, b| a.value.end == b.start) {
            encoded.extend_from_slice(&entries[run[0].start..run[run.len() - 1].value.end]);
        }
        encoded
    }
}
