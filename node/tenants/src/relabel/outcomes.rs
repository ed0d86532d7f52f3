//! Remembers what a whole list of rules does to a series. That depends only on the names of its
//! labels and on the values that the rules look at, and many series agree in those.

use std::ops::Range;

use proto::maps::HashKey;
use proto::{KeyedMap, SeriesId};

use super::LabelSet;

/// With these bounds a thread takes at most about 8 MiB. When one is reached, it begins anew.
const OUTCOMES_MAX: usize = 57_000;
const LAYOUTS_MAX: usize = 4_096;
const BYTES_MAX: usize = 2 << 20;

/// A hash of a layout and its values, which is as long and as secret as the ID of a series.
type Key = [u64; 2];

/// What one thread remembers, for all lists of rules.
#[derive(Default)]
pub(super) struct Outcomes {
    /// By [`hint_of`].
    layouts: KeyedMap<u64, Layout>,
    /// A copy of that of the last series.
    layout: Layout,
    last_id: u64,
    outcomes: Vec<(Key, Outcome)>,
    positions: KeyedMap<Key, usize>,
    /// The position after the last outcome that was found.
    next: usize,
    /// The names of layouts, and the entries of outcomes.
    bytes: Vec<u8>,
    values: Vec<u8>,
}

/// The series that have the same label names in the same order, for one list of rules.
#[derive(Clone, Default)]
struct Layout {
    /// No list has the ID 0.
    rules: u64,
    names: Range<usize>,
    /// The labels whose values the rules have looked at so far, one bit for each.
    read: u64,
    /// Keeps its outcomes apart from all others, and changes with `read`.
    id: u64,
}

#[derive(Clone, Copy)]
enum Outcome {
    Same,
    Dropped,
    /// See [`LabelSet::repeat`].
    Changed {
        kept: u64,
        added: [u32; 2],
    },
}

impl Outcomes {
    /// Calls `apply`, unless it is known what the list with the ID `rules` does to such a series.
    #[inline]
    pub(super) fn apply(
        &mut self,
        rules: u64,
        labels: &mut LabelSet,
        apply: impl FnOnce(&mut LabelSet) -> bool,
    ) -> bool {
        if labels.len() > u64::BITS as usize {
            return apply(labels);
        }
        let key = self.find_layout(rules, labels).then(|| self.key_of(labels));
        match key.and_then(|key| self.find_outcome(key)) {
            Some(Outcome::Same) => true,
            Some(Outcome::Dropped) => false,
            Some(Outcome::Changed { kept, added: [start, end] }) => {
                labels.repeat(kept, &self.bytes[start as usize..end as usize]);
                true
            }
            None => self.learn(rules, key, labels, apply),
        }
    }

    /// Makes the layout of a series the current one, if it is known.
    #[inline]
    fn find_layout(&mut self, rules: u64, labels: &LabelSet) -> bool {
        let fits =
            |it: &Layout| it.rules == rules && has_names(labels, &self.bytes[it.names.clone()]);
        if fits(&self.layout) {
            return true;
        }
        let found = self.layouts.get(&hint_of(rules, labels)).filter(|it| fits(it));
        found.map(|layout| self.layout.clone_from(layout)).is_some()
    }

    #[inline]
    fn key_of(&mut self, labels: &LabelSet) -> Key {
        self.values.clear();
        self.values.extend_from_slice(&self.layout.id.to_le_bytes());
        labels.write_entries(self.layout.read, &mut self.values);
        let hash = SeriesId::of(&self.values, HashKey::default().hash_bytes(&[])).0;
        [hash as u64, (hash >> 64) as u64]
    }

    #[inline]
    fn find_outcome(&mut self, key: Key) -> Option<Outcome> {
        // Senders repeat the order of their series, and a lookup would miss the CPU's cache.
        let is_next = self.outcomes.get(self.next).is_some_and(|(next, _)| *next == key);
        let at = if is_next { self.next } else { *self.positions.get(&key)? };
        self.next = at + 1;
        Some(self.outcomes[at].1)
    }

    /// `key` is that of the series if its layout is known.
    fn learn(
        &mut self,
        rules: u64,
        mut key: Option<Key>,
        labels: &mut LabelSet,
        apply: impl FnOnce(&mut LabelSet) -> bool,
    ) -> bool {
        if self.outcomes.len() >= OUTCOMES_MAX
            || self.layouts.len() >= LAYOUTS_MAX
            || self.bytes.len() >= BYTES_MAX
        {
            self.layouts.clear();
            self.outcomes.clear();
            self.positions.clear();
            self.bytes.clear();
            key = None;
        }
        let hint = hint_of(rules, labels);
        if key.is_none() {
            let start = self.bytes.len();
            for name in labels.names() {
                self.bytes.extend_from_slice(&(name.len() as u32).to_le_bytes());
                self.bytes.extend_from_slice(name);
            }
            let names = start..self.bytes.len();
            let id = self.next_id();
            self.layout = Layout { rules, names, read: 0, id };
        }
        let all = labels.begin_tracing();
        let is_kept = apply(labels);
        let start = self.bytes.len();
        let (read, kept) = labels.end_tracing(&mut self.bytes);
        let outcome = match is_kept {
            false => Outcome::Dropped,
            true if kept == all && self.bytes.len() == start => Outcome::Same,
            true => Outcome::Changed { kept, added: [start as u32, self.bytes.len() as u32] },
        };
        if read & !self.layout.read != 0 {
            // The key lacks a value that has decided the outcome.
            self.layout.read |= read;
            self.layout.id = self.next_id();
        } else if let Some(key) = key {
            self.positions.insert(key, self.outcomes.len());
            self.outcomes.push((key, outcome));
        }
        self.layouts.insert(hint, self.layout.clone());
        is_kept
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

#[inline]
fn has_names(labels: &LabelSet, mut known: &[u8]) -> bool {
    labels.names().all(|name| {
        let Some((length, rest)) = known.split_first_chunk() else { return false };
        let Some((own, rest)) = rest.split_at_checked(name.len()) else { return false };
        known = rest;
        u32::from_le_bytes(*length) as usize == name.len() && is_equal(own, name)
    }) && known.is_empty()
}

/// For texts of equal length. Most names are so short that calling `memcmp` would double the time.
#[inline]
fn is_equal(a: &[u8], b: &[u8]) -> bool {
    fn ends<const N: usize>(text: &[u8]) -> [Option<[u8; N]>; 2] {
        [text.first_chunk().copied(), text.last_chunk().copied()]
    }
    match a.len() {
        2..4 => ends::<2>(a) == ends::<2>(b),
        4..8 => ends::<4>(a) == ends::<4>(b),
        8..=16 => ends::<8>(a) == ends::<8>(b),
        _ => a == b,
    }
}

/// Tells most layouts apart.
fn hint_of(rules: u64, labels: &LabelSet) -> u64 {
    labels.names().fold(rules, |hash, name| {
        let word = name.len() << 8 | usize::from(name.last().copied().unwrap_or(0));
        (hash ^ word as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    })
}
