//! Reads the series of a part in the order of their labels, a few at a time.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::convert::Infallible;

use proto::{Labels, TenantName};

use super::options::LOCK_SLOTS_MAX;
use super::partition::Partition;
use super::parts::{PartId, PartIndex};
use super::select::{Candidate, Candidates, Wanted};
use super::slab::NONE;
use super::symbols::{PairId, Symbols};
use super::{Head, StorageError};
use crate::packed::PairNumbers;
use crate::series::SeriesChunks;

/// Series that are read ahead, over all partitions.
const AHEAD_SERIES: usize = if cfg!(test) { 3 } else { 2_048 };
/// Bytes of their closed chunks. One series of each partition is read whatever its size.
const AHEAD_BYTES: usize = if cfg!(test) { 300 } else { 8 << 20 };

/// The series of a tenant in a part, sorted by labels.
pub struct PartSeries<'a> {
    head: &'a Head,
    sources: Vec<Source>,
    /// The next series of each source.
    next: BTreeMap<(Labels, usize), SeriesChunks>,
}

/// What is left of a partition.
struct Source {
    partition: usize,
    part: PartIndex,
    /// Sorted by labels, the last one first.
    rest: Candidates,
    /// Those that are read already.
    ahead: std::vec::IntoIter<SeriesChunks>,
}

/// A series while its partition is sorted.
struct Keyed {
    /// The ranks of its first pairs, which decide most comparisons without a cache miss.
    first: [u32; 2],
    series: Candidate,
    /// Its label pairs in the list of all.
    pairs: std::ops::Range<usize>,
}

impl Head {
    /// The samples of a tenant in a part: series sorted by labels, chunks sorted by time. Chunks
    /// may overlap, as those of [`Head::select`]; the block writer merges them. Do not drop the
    /// part meanwhile.
    ///
    /// # Errors
    /// `Invalid`: the part is not durably closed.
    pub fn cut(&self, id: PartId, tenant: &TenantName) -> Result<PartSeries<'_>, StorageError> {
        let mut sources = Vec::new();
        for partition in 0..self.partitions() {
            if let Some((part, mut rest)) = self.part_of_tenant(partition, id, tenant)? {
                self.sort(partition, part, &mut rest);
                let ahead = Vec::new().into_iter();
                sources.push(Source { partition, part, rest, ahead });
            }
        }
        let mut series = PartSeries { head: self, sources, next: BTreeMap::new() };
        (0..series.sources.len()).try_for_each(|source| series.advance(source))?;
        Ok(series)
    }

    fn part_of_tenant(
        &self,
        number: usize,
        id: PartId,
        tenant: &TenantName,
    ) -> Result<Option<(PartIndex, Candidates)>, StorageError> {
        let partition = self.partition(number).lock();
        let Some(index) = partition.parts.index_of(id) else { return Ok(None) };
        self.check_closed(&partition, id)?;
        Ok(partition.all_of(tenant).map(|candidates| (index, candidates)))
    }

    /// Sorts the series of a partition by labels, the last one first, and leaves out those without
    /// samples in the part. The others cannot leave the head, so their label pairs keep their
    /// numbers.
    fn sort(&self, number: usize, part: PartIndex, candidates: &mut Candidates) {
        let mut distinct: Vec<PairId> = Vec::new();
        let mut numbers = PairNumbers::default();
        let mut pairs: Vec<u32> = Vec::new();
        let mut keyed: Vec<Keyed> = Vec::new();
        for step in candidates.series.chunks(LOCK_SLOTS_MAX) {
            let partition = self.partition(number).lock();
            for series in step {
                if partition.is_current(series, candidates.index)
                    && partition.has_samples_in(series.slot, part)
                {
                    let start = pairs.len();
                    let previous = keyed.last().map_or(0, |last| last.pairs.start);
                    for (at, pair) in (previous..).zip(partition.pairs_of(series.slot)) {
                        let Ok(number) =
                            numbers.number(pair.into(), pairs.get(at).copied(), || {
                                distinct.push(pair);
                                Ok::<u32, Infallible>(distinct.len() as u32 - 1)
                            });
                        pairs.push(number);
                    }
                    keyed.push(Keyed { first: [0; 2], series: *series, pairs: start..pairs.len() });
                }
            }
        }
        drop(numbers);
        let ranks = self.ranks(&distinct);
        pairs.iter_mut().for_each(|pair| *pair = ranks[*pair as usize]);
        for Keyed { first, pairs: range, .. } in &mut keyed {
            first.iter_mut().zip(&pairs[range.clone()]).for_each(|(to, rank)| *to = *rank);
        }
        keyed.sort_unstable_by(|a, b| {
            b.first.cmp(&a.first).then_with(|| pairs[b.pairs.clone()].cmp(&pairs[a.pairs.clone()]))
        });
        candidates.series = keyed.iter().map(|keyed| keyed.series).collect();
    }

    /// For each pair, its place in the order of these pairs.
    fn ranks(&self, pairs: &[PairId]) -> Vec<u32> {
        let mut order: Vec<u32> = (0..pairs.len() as u32).collect();
        order.sort_unstable_by(|a, b| {
            // Locked for each comparison, so that new series need not wait for the whole sort.
            compare(pairs[*a as usize], pairs[*b as usize], &self.shared().symbols.read())
        });
        let mut ranks = vec![0; pairs.len()];
        (0..).zip(order).for_each(|(rank, number)| ranks[number as usize] = rank);
        ranks
    }
}

/// Compares two label pairs, as [`Labels`] does.
fn compare(a: PairId, b: PairId, symbols: &Symbols) -> Ordering {
    let a_name = symbols.name_of(a);
    let b_name = symbols.name_of(b);
    if a_name == b_name {
        return symbols.value_bytes(a).cmp(symbols.value_bytes(b));
    }
    symbols.name_text(a_name).cmp(symbols.name_text(b_name))
}

impl Partition {
    fn has_samples_in(&self, slot: u32, part: PartIndex) -> bool {
        let hot = self.hot.at(slot);
        (hot.tail != NONE && hot.part == part)
            || self.closed_of(slot).any(|chunk| chunk.part == part)
            || self.side_of(slot).any(|(of, ..)| of == part)
            || self.histograms_of(slot).is_some_and(|series| series.parts().any(|of| of == part))
    }

    /// How many series, from the last one on, are read at once if there are so many partitions.
    fn count_ahead(&self, rest: &Candidates, part: PartIndex, partitions: usize) -> usize {
        let mut bytes = 0;
        let next = rest.series.iter().rev().take(AHEAD_SERIES / partitions);
        let fitting = next.take_while(|series| {
            let chunks = self.closed_of(series.slot).filter(|chunk| chunk.part == part);
            bytes += chunks.map(|chunk| chunk.bytes as usize).sum::<usize>();
            bytes <= AHEAD_BYTES / partitions
        });
        fitting.count().max(1)
    }
}

impl PartSeries<'_> {
    /// Takes the next series of a source.
    fn advance(&mut self, source: usize) -> Result<(), StorageError> {
        let sources = self.sources.len();
        let Source { partition, part, rest, ahead } = &mut self.sources[source];
        if ahead.len() == 0 {
            let count = self.head.partition(*partition).lock().count_ahead(rest, *part, sources);
            let series = rest.series.split_off(rest.series.len().saturating_sub(count));
            let some = Candidates {
                tenant: rest.tenant.clone(),
                index: rest.index,
                series: series.into_iter().rev().collect(),
            };
            let read = self.head.read_candidates(*partition, &some, Wanted::Part(*part))?;
            *ahead = read.collect::<Vec<_>>().into_iter();
        }
        if let Some(series) = ahead.next() {
            self.next.insert((series.labels.clone(), source), series);
        }
        Ok(())
    }
}

impl Iterator for PartSeries<'_> {
    type Item = Result<SeriesChunks, StorageError>;

    fn next(&mut self) -> Option<Result<SeriesChunks, StorageError>> {
        let ((_, source), series) = self.next.pop_first()?;
        if let Err(error) = self.advance(source) {
            self.next.clear();
            return Some(Err(error));
        }
        Some(Ok(series))
    }
}
