//! Stores the label sets of a request compactly. The series of one histogram point differ only in
//! their name and `le`, and written out they are ten times as large as the point.

use proto::varint::{put_uvarint, take_bytes, take_uvarint};

/// Label sets are charged in packed form until their full length is this many times that of the
/// body. After that they are charged in full, so that a small body cannot cause unbounded work.
const EXPANSION_MAX: usize = 16;
/// Charged for each packed label set, because its series takes memory too.
const SERIES_BYTES: usize = 16;

/// Label sets, each stored whole or as its difference from the last whole one, the base.
///
/// An entry is the distance to its base (0 for a base), the lengths of the prefix and suffix that
/// it shares with the base, and the bytes between those.
#[derive(Clone, Debug, Default)]
pub struct PackedLabels {
    bytes: Vec<u8>,
    base: Option<usize>,
    /// The length of `bytes` at the last charge.
    charged_bytes: usize,
    /// The full length of all label sets that were charged.
    expanded_bytes: usize,
}

struct Entry<'p> {
    distance: usize,
    prefix: usize,
    suffix: usize,
    middle: &'p [u8],
}

impl PackedLabels {
    /// Adds a label set and returns its position.
    pub fn push(&mut self, labels: &[u8]) -> usize {
        let position = self.bytes.len();
        let difference = self.base.map(|base| {
            let whole = self.entry(base).middle;
            let prefix = whole.iter().zip(labels).take_while(|(a, b)| a == b).count();
            let ends = whole[prefix..].iter().rev().zip(labels[prefix..].iter().rev());
            let suffix = ends.take_while(|(a, b)| a == b).count();
            let middle = &labels[prefix..labels.len() - suffix];
            Entry { distance: position - base, prefix, suffix, middle }
        });
        let entry = match difference {
            Some(entry) if entry.middle.len() <= labels.len() / 4 => entry,
            _ => {
                self.base = Some(position);
                Entry { distance: 0, prefix: 0, suffix: 0, middle: labels }
            }
        };
        for number in [entry.distance, entry.prefix, entry.suffix, entry.middle.len()] {
            put_uvarint(&mut self.bytes, number as u64);
        }
        self.bytes.extend_from_slice(entry.middle);
        position
    }

    /// Replaces the content of `labels` with the set at a position that [`PackedLabels::push`]
    /// returned.
    pub fn read(&self, position: usize, labels: &mut Vec<u8>) {
        let Entry { distance, prefix, suffix, middle } = self.entry(position);
        let whole = self.entry(position - distance).middle;
        labels.clear();
        labels.reserve(prefix + middle.len() + suffix);
        labels.extend_from_slice(&whole[..prefix]);
        labels.extend_from_slice(middle);
        labels.extend_from_slice(&whole[whole.len() - suffix..]);
    }

    /// The memory to reserve for the latest label set, which has `length` bytes. Call this once for
    /// each set of the request, also for one that was not pushed.
    pub fn charge(&mut self, length: usize, body_bytes: usize) -> usize {
        let grown = self.bytes.len() - std::mem::replace(&mut self.charged_bytes, self.bytes.len());
        self.expanded_bytes = self.expanded_bytes.saturating_add(length);
        if self.expanded_bytes > body_bytes.saturating_mul(EXPANSION_MAX) {
            return length;
        }
        length.min(grown + SERIES_BYTES)
    }

    fn entry(&self, position: usize) -> Entry<'_> {
        const WRITTEN: &str = "push wrote an entry at this position";
        let mut rest = &self.bytes[position..];
        let [distance, prefix, suffix] =
            [(); 3].map(|()| take_uvarint(&mut rest).expect(WRITTEN) as usize);
        Entry { distance, prefix, suffix, middle: take_bytes(&mut rest).expect(WRITTEN) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn similar_sets_are_charged_in_full_only_if_they_dwarf_the_body() {
        let mut packed = PackedLabels::default();
        let charges = Vec::from_iter((0..18).map(|n| {
            let labels = [&[b'a'; 500][..], &[n], &[b'z'; 499]].concat();
            packed.push(&labels);
            packed.charge(labels.len(), 1000)
        }));
        assert_eq!(charges, [vec![1000], vec![24; 15], vec![1000; 2]].concat());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn every_set_is_read_as_it_was_pushed(sets in vec("(aaaaaa)?[ab]{0,3}(aaaaaa)?", 0..20)) {
            let mut packed = PackedLabels::default();
            let positions = Vec::from_iter(sets.iter().map(|set| packed.push(set.as_bytes())));
            let mut found = Vec::new();
            for (set, position) in sets.iter().zip(positions) {
                packed.read(position, &mut found);
                prop_assert_eq!(set.as_bytes(), &found[..]);
            }
        }
    }
}
