//! A sorted set of slots: up to three inline, more in blocks of delta varints.
//!
//! Slots are assigned in order of arrival, so most additions are at the end and most deltas are
//! small. Adding a reused slot, or removing one, changes two deltas.

use std::ops::Range;

use proto::varint::{put_uvarint, take_uvarint};

const INLINE_MAX: usize = 3;
const BLOCK_SLOTS_MAX: usize = 256;

#[derive(Debug)]
pub(crate) enum Postings {
    /// The first `len` entries, sorted.
    Inline { slots: [u32; INLINE_MAX], len: u8 },
    /// Blocks in order.
    Blocks(Vec<Block>),
}

/// Up to [`BLOCK_SLOTS_MAX`] slots: the first, then deltas.
#[derive(Debug)]
pub struct Block {
    first: u32,
    last: u32,
    count: u32,
    deltas: Vec<u8>,
}

impl Default for Postings {
    fn default() -> Postings {
        Postings::Inline { slots: [0; INLINE_MAX], len: 0 }
    }
}

impl Block {
    fn of(slots: &[u32]) -> Block {
        let mut block = Block { first: slots[0], last: slots[0], count: 1, deltas: Vec::new() };
        slots[1..].iter().for_each(|slot| block.push(*slot));
        block
    }

    fn push(&mut self, slot: u32) {
        put_uvarint(&mut self.deltas, u64::from(slot - self.last));
        self.last = slot;
        self.count += 1;
    }

    /// The first delta that leads to `slot` or beyond: its bytes, and the slots at its two ends.
    fn delta_to(&self, slot: u32) -> Option<(Range<usize>, u32, u32)> {
        let mut rest = self.deltas.as_slice();
        let mut before = self.first;
        loop {
            let start = self.deltas.len() - rest.len();
            let after = before + take_uvarint(&mut rest)? as u32;
            if after >= slot {
                return Some((start..self.deltas.len() - rest.len(), before, after));
            }
            before = after;
        }
    }

    fn replace_deltas(&mut self, bytes: Range<usize>, by: &[u32]) {
        let end = self.deltas.len();
        by.iter().for_each(|delta| put_uvarint(&mut self.deltas, u64::from(*delta)));
        let added = self.deltas.len() - end;
        self.deltas[bytes.end..].rotate_right(added);
        self.deltas.drain(bytes);
    }

    fn insert(&mut self, slot: u32) {
        if slot > self.last {
            return self.push(slot);
        }
        if slot < self.first {
            self.replace_deltas(0..0, &[self.first - slot]);
            self.first = slot;
        } else if let Some((bytes, before, after)) = self.delta_to(slot) {
            self.replace_deltas(bytes, &[slot - before, after - slot]);
        }
        self.count += 1;
    }

    /// Removes a slot if the block has it. It must not be the only one.
    fn remove(&mut self, slot: u32) {
        let Some((bytes, before, after)) = self.delta_to(slot) else { return };
        if slot == self.first {
            self.replace_deltas(bytes, &[]);
            self.first = after;
        } else if slot != after {
            return;
        } else if let Some((next, _, beyond)) = self.delta_to(slot + 1) {
            self.replace_deltas(bytes.start..next.end, &[beyond - before]);
        } else {
            self.replace_deltas(bytes, &[]);
            self.last = before;
        }
        self.count -= 1;
    }

    fn held_bytes(&self) -> i64 {
        (size_of::<Block>() + self.deltas.capacity()) as i64
    }

    fn decode(&self, out: &mut Vec<u32>) {
        out.push(self.first);
        let mut rest = self.deltas.as_slice();
        let mut slot = self.first;
        while let Some(delta) = take_uvarint(&mut rest) {
            slot += delta as u32;
            out.push(slot);
        }
    }
}

impl Postings {
    pub fn len(&self) -> usize {
        match self {
            Postings::Inline { len, .. } => usize::from(*len),
            Postings::Blocks(blocks) => blocks.iter().map(|block| block.count as usize).sum(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a slot that is not in the set. Returns the bytes by which the blocks grow.
    pub fn insert(&mut self, slot: u32) -> i64 {
        match self {
            Postings::Inline { slots, len } if usize::from(*len) < INLINE_MAX => {
                let at = slots[..usize::from(*len)].partition_point(|s| *s < slot);
                slots.copy_within(at..usize::from(*len), at + 1);
                slots[at] = slot;
                *len += 1;
                0
            }
            Postings::Inline { slots, .. } => {
                let mut all = slots.to_vec();
                all.insert(all.partition_point(|s| *s < slot), slot);
                let block = Block::of(&all);
                let grown = block.held_bytes();
                *self = Postings::Blocks(vec![block]);
                grown
            }
            Postings::Blocks(blocks) => insert_into(blocks, slot),
        }
    }

    /// Removes a slot if it is in the set. Returns the bytes by which the blocks grow.
    pub fn remove(&mut self, slot: u32) -> i64 {
        match self {
            Postings::Inline { slots, len } => {
                let used = usize::from(*len);
                if let Some(at) = slots[..used].iter().position(|s| *s == slot) {
                    slots.copy_within(at + 1..used, at);
                    *len -= 1;
                }
                0
            }
            Postings::Blocks(blocks) => remove_from(blocks, slot),
        }
    }

    /// Appends all slots, ascending.
    pub fn decode(&self, out: &mut Vec<u32>) {
        match self {
            Postings::Inline { slots, len } => out.extend(&slots[..usize::from(*len)]),
            Postings::Blocks(blocks) => blocks.iter().for_each(|block| block.decode(out)),
        }
    }

    /// Removes from `candidates`, which are ascending, those that are not in this set, or with
    /// `keep` false those that are. Decodes only blocks that may have a candidate.
    pub fn filter(&self, candidates: &mut Vec<u32>, keep: bool) {
        let Postings::Blocks(blocks) = self else {
            let mut all = Vec::with_capacity(INLINE_MAX);
            self.decode(&mut all);
            return candidates.retain(|slot| all.contains(slot) == keep);
        };
        let mut next = 0;
        let mut decoded = Vec::new();
        let mut current = None;
        candidates.retain(|slot| {
            while next < blocks.len() && blocks[next].last < *slot {
                next += 1;
            }
            let inside = next < blocks.len() && blocks[next].first <= *slot;
            if inside && current != Some(next) {
                current = Some(next);
                decoded.clear();
                blocks[next].decode(&mut decoded);
            }
            (inside && decoded.binary_search(slot).is_ok()) == keep
        });
    }
}

fn insert_into(blocks: &mut Vec<Block>, slot: u32) -> i64 {
    let is_last = blocks.last().is_none_or(|block| block.last < slot);
    let end = blocks.len();
    let at = match is_last {
        true => end.saturating_sub(1),
        false => blocks.partition_point(|block| block.last < slot),
    };
    match blocks.get_mut(at) {
        Some(block) if (block.count as usize) < BLOCK_SLOTS_MAX => {
            let before = block.held_bytes();
            block.insert(slot);
            block.held_bytes() - before
        }
        Some(block) if !is_last => {
            let mut slots = Vec::with_capacity(BLOCK_SLOTS_MAX + 1);
            block.decode(&mut slots);
            slots.insert(slots.partition_point(|s| *s < slot), slot);
            let (left, right) = slots.split_at(slots.len() / 2);
            replace(blocks, at..at + 1, vec![Block::of(left), Block::of(right)])
        }
        _ => replace(blocks, end..end, vec![Block::of(&[slot])]),
    }
}

fn remove_from(blocks: &mut Vec<Block>, slot: u32) -> i64 {
    let at = blocks.partition_point(|block| block.last < slot);
    match blocks.get_mut(at) {
        Some(block) if block.count > 1 => {
            let before = block.held_bytes();
            block.remove(slot);
            block.held_bytes() - before
        }
        Some(block) if block.first == slot => replace(blocks, at..at + 1, Vec::new()),
        _ => 0,
    }
}

/// Replaces some blocks. Returns the bytes by which they grow.
fn replace(blocks: &mut Vec<Block>, range: Range<usize>, by: Vec<Block>) -> i64 {
    let grown: i64 = by.iter().map(Block::held_bytes).sum();
    grown - blocks.splice(range, by).map(|block| block.held_bytes()).sum::<i64>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn postings_agree_with_a_set(
            steps in prop::collection::vec((0u32..3000, 0u8..4), 1..2000),
            candidates in prop::collection::btree_set(0u32..3000, 0..200), keep: bool
        ) {
            let mut postings = Postings::default();
            let mut set = BTreeSet::new();
            let mut held = 0;
            for (slot, kind) in steps {
                if kind == 0 {
                    held += postings.remove(slot);
                    set.remove(&slot);
                } else if set.insert(slot) {
                    held += postings.insert(slot);
                }
            }
            if let Postings::Blocks(blocks) = &postings {
                prop_assert_eq!(held, blocks.iter().map(Block::held_bytes).sum::<i64>());
            }
            let mut all = vec![];
            postings.decode(&mut all);
            prop_assert_eq!(&all, &set.iter().copied().collect::<Vec<_>>());
            prop_assert_eq!(postings.len(), set.len());
            let mut left: Vec<u32> = candidates.iter().copied().collect();
            postings.filter(&mut left, keep);
            let expected: Vec<u32> =
                candidates.into_iter().filter(|slot| set.contains(slot) == keep).collect();
            prop_assert_eq!(left, expected);
        }
    }
}
