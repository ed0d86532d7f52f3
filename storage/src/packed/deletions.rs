//! Takes deleted samples out of the series that a read has found.

use std::collections::{BTreeMap, BTreeSet};

use proto::TenantName;
use proto::labels::METRIC_NAME;
use proto::tombstones::{DeletedTimes, Tombstone, Tombstones, label_texts};

use super::{GroupBuilder, PackedChunk, PackedGroup, PackedPairs, PackedSeries};
use crate::StorageError;
use crate::erase::{touches, trim};
use crate::series::{Chunk, Selection};

/// Most kinds of series whose deleted times are remembered.
const KINDS_MAX: usize = 1_024;

/// New chunks for the series at a position, or `None` to drop it.
type Edit = (usize, Option<Vec<Chunk>>);

impl PackedSeries {
    /// A quick test whether any series of a tenant may match one of its tombstones.
    pub fn may_match(&self, tenant: &TenantName, tombstones: &Tombstones) -> bool {
        self.groups.iter().any(|group| group.tenant == *tenant)
            && self.pairs.raw_texts().any(|[n, v]| tombstones.keyed_by(n, v).next().is_some())
    }

    /// Removes a tenant's deleted samples, and the series that have no others in the selection.
    /// Without chunks that is unknown, so each series goes that has deleted times in the selection.
    ///
    /// Returns the deleted ranges of the series that have changed.
    pub fn hide(
        &mut self,
        tenant: &TenantName,
        tombstones: &Tombstones,
        selection: &Selection,
    ) -> Result<BTreeSet<(i64, i64)>, StorageError> {
        let mut keys = Keys::of(&self.pairs, tombstones);
        let mut ranges = BTreeSet::new();
        for group in self.groups.iter_mut().filter(|group| group.tenant == *tenant) {
            let Selection { start_ms, end_ms, .. } = selection.at_resolution(group.resolution_ms);
            let mut edits = Vec::new();
            for index in 0..group.len() {
                proto::throttle::point();
                let deleted = keys.times_of(group.numbers(index), &self.pairs);
                if deleted.is_empty() {
                    continue;
                }
                if selection.labels_only && deleted.overlaps(selection.start_ms, selection.end_ms) {
                    edits.push((index, None));
                } else if group.chunks(index).any(|c| touches(c, &deleted, group.resolution_ms)) {
                    let mut kept = trim(group.shared_chunks(index), &deleted, group.resolution_ms)?;
                    kept.retain(|chunk| chunk.overlaps(start_ms, end_ms));
                    edits.push((index, Some(kept).filter(|kept| !kept.is_empty())));
                } else {
                    continue;
                }
                ranges.extend(deleted.ranges());
            }
            group.edit(edits);
        }
        self.groups.retain(|group| !group.is_empty());
        Ok(ranges)
    }

    /// Takes a label from all series. Its pairs stay, and so do the IDs.
    pub fn drop_label(&mut self, name: &str) {
        let dropped = self.pairs.numbers_of(name);
        for group in self.groups.iter_mut().filter(|_| !dropped.is_empty()) {
            let mut kept = Vec::with_capacity(group.numbers.len());
            let mut start = 0;
            for series in &mut group.series {
                let own = &group.numbers[start..series.numbers_end];
                kept.extend(own.iter().filter(|number| !dropped.contains(number)));
                start = std::mem::replace(&mut series.numbers_end, kept.len());
            }
            group.numbers = kept;
        }
    }

    /// Keeps only the labels of the series.
    pub fn drop_chunks(&mut self) {
        for group in &mut self.groups {
            group.chunks.clear();
            group.series.iter_mut().for_each(|series| series.chunks_end = 0);
        }
    }
}

/// The tombstones whose key matches each pair.
#[derive(Default)]
struct Keys<'t> {
    /// By number of the pair, where its tombstones end in `tombstones`.
    ends: Vec<u32>,
    tombstones: Vec<&'t Tombstone>,
    /// Whether these tombstones look at each pair. Series with equal such pairs are of one kind.
    is_read: Vec<bool>,
    /// A retention rule may have to check every series, but most are of a few kinds.
    by_kind: BTreeMap<Vec<u32>, DeletedTimes>,
    kind: Vec<u32>,
}

impl<'t> Keys<'t> {
    fn of(pairs: &'t PackedPairs, tombstones: &'t Tombstones) -> Keys<'t> {
        let mut keys = Keys { ends: vec![0], ..Keys::default() };
        for [name, value] in pairs.raw_texts() {
            keys.tombstones.extend(tombstones.keyed_by(name, value));
            keys.ends.push(keys.tombstones.len() as u32);
        }
        let mut names = BTreeSet::from([METRIC_NAME.as_bytes()]);
        for tombstone in &keys.tombstones {
            let matchers = tombstone.except.iter().flatten().chain(&tombstone.matchers);
            names.extend(matchers.map(|matcher| matcher.name().as_bytes()));
        }
        keys.is_read = pairs.raw_texts().map(|[name, _]| names.contains(name)).collect();
        keys
    }

    #[inline]
    fn times_of(&mut self, numbers: &[u32], pairs: &PackedPairs) -> DeletedTimes {
        let range =
            |pair: &u32| self.ends[*pair as usize] as usize..self.ends[*pair as usize + 1] as usize;
        if numbers.iter().all(|pair| range(pair).is_empty()) {
            return DeletedTimes::default();
        }
        self.kind.clear();
        self.kind.extend(numbers.iter().filter(|pair| self.is_read[**pair as usize]));
        if let Some(known) = self.by_kind.get(&self.kind) {
            return known.clone();
        }
        let labels = self.kind.iter().flat_map(|pair| label_texts(pairs.bytes_of(*pair)));
        let keyed = numbers.iter().flat_map(|pair| &self.tombstones[range(pair)]);
        let times: DeletedTimes = keyed.copied().filter(|it| it.matches(labels.clone())).collect();
        if self.by_kind.len() < KINDS_MAX {
            self.by_kind.insert(self.kind.clone(), times.clone());
        }
        times
    }
}

impl PackedGroup {
    fn edit(&mut self, edits: Vec<Edit>) {
        if edits.is_empty() {
            return;
        }
        let mut edits = edits.into_iter().peekable();
        let mut kept = GroupBuilder::default();
        let buffer = self.buffers.len() as u32;
        for index in 0..self.len() {
            match edits.next_if(|(at, _)| *at == index) {
                None => kept.chunks.extend_from_slice(self.chunks_of(index)),
                Some((_, None)) => continue,
                Some((_, Some(chunks))) => {
                    for Chunk { min_ms, max_ms, encoding, data } in chunks {
                        let bytes = kept.data.len()..kept.data.len() + data.len();
                        kept.data.extend_from_slice(&data);
                        kept.chunks.push(PackedChunk { min_ms, max_ms, buffer, bytes, encoding });
                    }
                }
            }
            kept.numbers.extend_from_slice(self.numbers(index));
            kept.push_series(self.id(index));
        }
        self.buffers.push(kept.data.into());
        (self.chunks, self.numbers, self.series) = (kept.chunks, kept.numbers, kept.series);
    }
}
