//! Names and values of the series that have chunks within a part of a block's time. One such series
//! proves a value, so mostly only the first of each postings list is read.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{ChunkLocation, Index, SeriesEntry, batches};
use crate::StorageError;
use crate::block::symbols::Texts;
use crate::series::Selection;

/// Each round reads so many times more series of the lists that have shown none in the time.
const GROWTH: usize = 8;
/// Most series of one list in a round.
const ROUND_SERIES_MAX: usize = 4_096;

impl Index {
    /// The label names of the series in a selection's time.
    pub(crate) async fn label_names_in(
        &self,
        selection: &Selection,
    ) -> Result<BTreeSet<&str>, StorageError> {
        // A series shows all its names, so those with long lists are mostly found on the way.
        let mut names: Vec<&str> = self.label_names().collect();
        names.sort_by_cached_key(|name| self.table.bytes_of(name));
        // The texts of names are always in memory.
        static NONE: Texts = Texts::EMPTY;
        let mut found = BTreeSet::new();
        for name in names {
            if found.contains(name) {
                continue;
            }
            let (_, lists) = self.values_and_lists(name).await?;
            let (first, others) = lists.split_at(lists.len().min(1));
            let mut references = BTreeSet::new();
            for some in batches(first).chain(batches(others)) {
                let add = |_, entry: &SeriesEntry| {
                    references.extend(entry.labels.iter().map(|(name, _)| *name));
                };
                self.find_in_time(some, selection, add).await?;
                if !references.is_empty() {
                    break;
                }
            }
            for reference in references {
                found.insert(self.symbol(reference, &NONE)?);
            }
        }
        Ok(found)
    }

    /// The values of a label of the series in a selection's time, sorted.
    pub(crate) async fn label_values_in(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<Vec<String>, StorageError> {
        let (mut values, lists) = self.values_and_lists(name).await?;
        let mut is_found = Vec::with_capacity(lists.len());
        for some in batches(&lists) {
            let before = is_found.len();
            is_found.resize(before + some.len(), false);
            self.find_in_time(some, selection, |list, _| is_found[before + list] = true).await?;
        }
        let mut is_found = is_found.into_iter();
        values.retain(|_| is_found.next() == Some(true));
        Ok(values)
    }

    /// Calls `found` with the number of each list of one name that has a series in the time, and
    /// with such a series; once or more.
    async fn find_in_time(
        &self,
        lists: &[Range<u64>],
        selection: &Selection,
        mut found: impl FnMut(usize, &SeriesEntry),
    ) -> Result<(), StorageError> {
        let selection = &selection.for_texts();
        let overlaps = |chunk: &ChunkLocation| chunk.overlaps(selection);
        let mut ids = Vec::new();
        let mut unread = self.read_lists(lists, &mut ids).await?;
        selection.charge((ids.len() * 3 * size_of::<u32>()) as u64)?;
        let mut count = 1;
        while unread.iter().any(|rest| !rest.is_empty()) {
            let mut round: Vec<(u32, u32)> = Vec::new();
            for (list, rest) in (0..).zip(&mut unread) {
                round.extend(rest.take(count).map(|at| (ids[at], list)));
            }
            round.sort_unstable();
            for some in round.chunks(self.entries_at_once()) {
                proto::throttle::point();
                let asked: Vec<u32> = some.iter().map(|(id, _)| *id).collect();
                for ((_, list), entry) in some.iter().zip(self.series(&asked, overlaps).await?) {
                    if entry.chunks.last().is_some_and(overlaps) {
                        unread[*list as usize] = 0..0;
                        found(*list as usize, &entry);
                    }
                }
            }
            count = ROUND_SERIES_MAX.min(count * GROWTH);
        }
        Ok(())
    }
}
