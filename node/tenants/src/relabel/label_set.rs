//! The labels of one series while rules change them. They need not be valid or sorted.

use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use proto::labels::{LABELS_MAX, put_label, split_label};
use proto::remote_write::parse_labels;

/// Rules may drop labels, so a series may begin with more than can be stored.
const READ_LABELS_MAX: usize = 4 * LABELS_MAX;

/// Serves one series after the other.
#[derive(Debug, Default)]
pub struct LabelSet {
    /// The entries as they were read, followed by those that were set.
    entries: Vec<u8>,
    pairs: Vec<Pair>,
    is_changed: bool,
    encoded: Vec<u8>,
    /// The [bits](Pair::bit) of the labels whose values were looked at. One thread uses it, but a
    /// `Cell` would take `Sync` from the public `RequestBuilder`.
    read: AtomicU64,
}

/// Positions in [`LabelSet::entries`]. An entry ends with its value.
#[derive(Clone, Debug)]
struct Pair {
    start: usize,
    name: Range<usize>,
    value: Range<usize>,
    /// Stands for its position when tracing began; 0 if it was set later.
    bit: u64,
}

impl Pair {
    #[inline]
    fn name<'e>(&self, entries: &'e [u8]) -> &'e [u8] {
        &entries[self.name.clone()]
    }

    /// The entry that begins at `start`.
    #[inline]
    fn at(entries: &[u8], start: usize) -> Option<Pair> {
        // Nearly all entries are so short that each of their lengths is one byte.
        if let [0x0a, length @ ..0x80, 0x0a, name_length, ..] = entries[start..] {
            let name = start + 4..start + 4 + usize::from(name_length);
            let value = name.end + 2..start + 2 + usize::from(length);
            if value.start <= value.end
                && value.end <= entries.len()
                && entries[name.end..value.start] == [0x12, value.len() as u8]
            {
                return Some(Pair { start, name, value, bit: 0 });
            }
        }
        Pair::any_at(entries, start)
    }

    fn any_at(entries: &[u8], start: usize) -> Option<Pair> {
        let ([name, value], rest) = split_label(&entries[start..])?;
        let name_start = name.as_ptr().addr() - entries.as_ptr().addr();
        let end = entries.len() - rest.len();
        let is_whole = value.as_ptr_range().end == rest.as_ptr();
        is_whole.then(|| Pair {
            start,
            name: name_start..name_start + name.len(),
            value: end - value.len()..end,
            bit: 0,
        })
    }
}

impl LabelSet {
    /// Begins a series with label entries as in remote write 1.0; `false` if they are invalid.
    #[inline]
    pub fn read(&mut self, entries: &[u8]) -> bool {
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

    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Whether the labels differ from those that were read.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    #[inline]
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.pairs.iter().map(|pair| pair.name(&self.entries))
    }

    pub(super) fn has_duplicates(&self) -> bool {
        !self.names().is_sorted_by(|a, b| a < b)
            && self.names().enumerate().any(|(at, name)| self.position(name) != Some(at))
    }

    /// Appends the entries whose positions have their bit set.
    #[inline]
    pub(super) fn write_entries(&self, mut positions: u64, out: &mut Vec<u8>) {
        while positions != 0 {
            let pair = &self.pairs[positions.trailing_zeros() as usize];
            out.extend_from_slice(&self.entries[pair.start..pair.value.end]);
            positions &= positions - 1;
        }
    }

    /// Gives each of at most 64 labels the bit of its position, and returns all of these bits.
    pub(super) fn begin_tracing(&mut self) -> u64 {
        *self.read.get_mut() = 0;
        self.pairs.iter_mut().enumerate().for_each(|(at, pair)| pair.bit = 1 << at);
        self.pairs.iter().fold(0, |all, pair| all | pair.bit)
    }

    /// The bits of the labels that were looked at, and of those that are left. Appends the others.
    pub(super) fn end_tracing(&mut self, added: &mut Vec<u8>) -> (u64, u64) {
        // As after `repeat`, because the order can matter to later rules.
        self.pairs.sort_by_key(|pair| pair.bit == 0);
        for pair in self.pairs.iter().filter(|pair| pair.bit == 0) {
            added.extend_from_slice(&self.entries[pair.start..pair.value.end]);
        }
        (*self.read.get_mut(), self.pairs.iter().fold(0, |all, pair| all | pair.bit))
    }

    /// Makes the changes that were traced for another series.
    pub(super) fn repeat(&mut self, kept: u64, added: &[u8]) {
        self.is_changed = true;
        let mut positions = 0..;
        self.pairs.retain(|_| positions.next().is_some_and(|at| kept >> at & 1 == 1));
        let mut start = self.entries.len();
        self.entries.extend_from_slice(added);
        while let Some(pair) = Pair::at(&self.entries, start) {
            start = pair.value.end;
            self.pairs.push(pair);
        }
    }

    #[inline]
    fn value(&self, pair: &Pair) -> &[u8] {
        self.read.store(self.read.load(Relaxed) | pair.bit, Relaxed);
        &self.entries[pair.value.clone()]
    }

    #[inline]
    fn position(&self, name: &[u8]) -> Option<usize> {
        let has_name =
            |pair: &Pair| pair.name.len() == name.len() && pair.name(&self.entries) == name;
        self.pairs.iter().position(has_name)
    }

    /// The value of a label; empty if there is none.
    #[inline]
    pub fn get(&self, name: &[u8]) -> &[u8] {
        self.position(name).map_or(&[], |at| self.value(&self.pairs[at]))
    }

    /// An empty value removes the label, and an empty name changes nothing.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let at = self.position(name);
        let old = at.map_or(&[][..], |at| self.value(&self.pairs[at]));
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
                put_label(&mut copies, &name, self.value(pair));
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
    pub fn encode(&mut self) -> &[u8] {
        let LabelSet { entries, pairs, encoded, .. } = self;
        pairs.sort_unstable_by(|a, b| a.name(entries).iter().cmp(b.name(entries)));
        encoded.clear();
        for run in pairs.chunk_by(|a, b| a.value.end == b.start) {
            encoded.extend_from_slice(&entries[run[0].start..run[run.len() - 1].value.end]);
        }
        encoded
    }
}
