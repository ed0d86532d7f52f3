//! Groups the series of all sources by their labels in the result, without decoding the samples.

mod merged_samples;
pub(super) mod pairs;
mod result_labels;
mod shards;
mod splits;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use hashbrown::HashTable;
use query::{Interner, PairId, Workers};
use storage::packed::PackedGroup;
use storage::{ChunkView, PackedSeries};

use self::result_labels::{ITEM_SERIES, PlacedLabels, Placing, export, hash_of};
use crate::context::LabelRules;
use crate::context::{QuerySlot, ReadError, TimeRange};
use crate::decode::downsampled::Downsampled;
use crate::decode::ha_pairs::Server;
use crate::decode::samples::Replica;

/// Memory for one merged series (without labels and samples) and its row in the result.
const SERIES_BYTES: usize = 192;

/// The distinct series of a result, in the order in which the sources returned them.
#[derive(Default)]
pub struct MergedSeries {
    slot: Arc<QuerySlot>,
    parts: Vec<PackedSeries>,
    /// Labels of all series as pairs of the query's dictionary, sorted by name within a series.
    pairs: Vec<PairId>,
    series: Vec<SeriesEntry>,
    /// Additional copies, grouped by series.
    further: Vec<CopyAt>,
    /// The label pair that marks a series as deltas, if any series has it.
    delta: Option<PairId>,
    /// Indexed by `CopyAt::dropped`.
    servers: Vec<Server>,
    /// The replica labels of each of them.
    server_labels: Vec<ServerLabels>,
    /// Set if the rule for HA pairs needs them.
    groups: Option<pairs::Groups>,
    delivered_ms: OnceLock<i64>,
    /// See [`cluster::ClusterState::elected_until_ms`].
    pub elected_until_ms: BTreeMap<String, i64>,
}

type ServerLabels = Vec<(String, String)>;

struct SeriesEntry {
    /// End of its labels in [`MergedSeries::pairs`].
    pairs_end: usize,
    first: CopyAt,
    /// Its additional copies in [`MergedSeries::further`].
    further: Range<u32>,
}

/// The location of one copy of a series in [`MergedSeries::parts`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CopyAt {
    /// Identifies the replica labels that were dropped, and thus the server that scraped this copy.
    dropped: u32,
    part: u32,
    group: u32,
    index: u32,
}

impl MergedSeries {
    /// Preallocates for all series of `parts`. Assumes that each series of a group has as many
    /// labels as the first one, plus `added`.
    fn with_room(parts: &[PackedSeries], added: usize) -> MergedSeries {
        let groups = parts.iter().flat_map(PackedSeries::groups).filter(|group| !group.is_empty());
        let pairs = groups.map(|group| group.len() * (group.numbers(0).len() + added)).sum();
        let series = parts.iter().map(PackedSeries::len).sum();
        MergedSeries {
            pairs: Vec::with_capacity(pairs),
            series: Vec::with_capacity(series),
            ..MergedSeries::default()
        }
    }

    pub fn len(&self) -> usize {
        self.series.len()
    }

    /// Labels of series `index`, sorted by name.
    pub fn pairs(&self, index: usize) -> &[PairId] {
        let start = index.checked_sub(1).map_or(0, |before| self.series[before].pairs_end);
        &self.pairs[start..self.series[index].pairs_end]
    }

    /// Whether a series has only chunks outside of these times, which were read for their margin.
    pub(crate) fn is_outside(&self, index: usize, times: TimeRange) -> bool {
        let each = self.copies(index).flat_map(|copy| {
            let window_ms = self.group(copy).resolution_ms();
            let start_ms = times.start_ms.saturating_sub(window_ms);
            let end_ms = times.end_ms.saturating_add(window_ms);
            self.chunks(copy).map(move |chunk| chunk.overlaps(start_ms, end_ms))
        });
        each.max() == Some(false)
    }

    pub(crate) fn is_delta(&self, index: usize) -> bool {
        self.delta.is_some_and(|delta| self.pairs(index).contains(&delta))
    }

    /// The chunks of series `index`, for each server that scraped it.
    pub fn replicas(&self, index: usize) -> Vec<Replica<'_>> {
        let series = &self.series[index];
        let further = &self.further[series.further.start as usize..series.further.end as usize];
        let is_delta = self.is_delta(index);
        let mut replicas = Vec::with_capacity(2);
        replicas.push(Replica { raw: Vec::with_capacity(further.len() + 4), ..Replica::default() });
        let mut dropped = series.first.dropped;
        for copy in std::iter::once(&series.first).chain(further) {
            // Following one server would lose the deltas that only the other one received. So treat
            // all copies of deltas as one replica, in which each timestamp counts once.
            if copy.dropped != dropped && !is_delta {
                dropped = copy.dropped;
                replicas.push(Replica::default());
            }
            let replica = replicas.last_mut().expect("there is the first one");
            match self.group(*copy).resolution_ms() {
                0 => replica.raw.extend(self.chunks(*copy)),
                resolution_ms => {
                    let chunks = self.chunks(*copy).collect();
                    replica.downsampled.push(Downsampled { resolution_ms, chunks });
                }
            }
        }
        replicas.iter_mut().for_each(|replica| in_order(&mut replica.raw));
        replicas
    }

    pub(super) fn all_chunks(&self, index: usize) -> impl Iterator<Item = ChunkView<'_>> {
        self.copies(index).flat_map(|copy| self.chunks(copy))
    }

    fn copies(&self, index: usize) -> impl Iterator<Item = CopyAt> {
        let SeriesEntry { first, further, .. } = &self.series[index];
        let further = &self.further[further.start as usize..further.end as usize];
        std::iter::once(first).chain(further).copied()
    }

    fn chunks(&self, copy: CopyAt) -> impl Iterator<Item = ChunkView<'_>> {
        self.group(copy).chunks(copy.index as usize)
    }

    fn server_of(&self, copy: CopyAt) -> Server {
        self.servers[copy.dropped as usize]
    }

    fn group(&self, copy: CopyAt) -> &PackedGroup {
        &self.parts[copy.part as usize].groups()[copy.group as usize]
    }

    pub fn bytes(&self, series: Range<usize>) -> usize {
        let mut bytes = 0;
        for index in series {
            bytes += size_of_val(self.pairs(index)) + size_of::<SeriesEntry>();
            let SeriesEntry { first, further, .. } = &self.series[index];
            let further = &self.further[further.start as usize..further.end as usize];
            for copy in further.iter().chain([first]) {
                bytes += size_of_val(copy) + self.group(*copy).chunk_bytes(copy.index as usize);
            }
        }
        bytes
    }
}

/// Memory for merging these parts, for the dictionary of their labels, and for the result of an
/// instant query over them.
fn bytes_expected(parts: &[PackedSeries]) -> u64 {
    let mut bytes = 0;
    for part in parts {
        let numbers = part.groups().iter().filter(|group| !group.is_empty());
        let pairs: usize = numbers.map(|group| group.len() * group.numbers(0).len()).sum();
        bytes += part.pairs().bytes() + pairs * size_of::<PairId>() + part.len() * SERIES_BYTES;
    }
    bytes as u64
}

/// Merges the series of all sources by their labels in the result. `names` is the query's
/// dictionary. The workers compute the labels; this thread merges the series, in order.
///
/// # Errors
/// `Canceled` soon after the query is canceled; `Limit` or `Busy` if the merge lacks memory.
pub fn merge(
    parts: Vec<PackedSeries>,
    rules: &LabelRules,
    names: &mut Interner,
    workers: Workers,
    slot: &Arc<QuerySlot>,
) -> Result<MergedSeries, ReadError> {
    slot.check()?;
    slot.budget.take(bytes_expected(&parts))?;
    let series: usize = parts.iter().map(PackedSeries::len).sum();
    let workers = if series > ITEM_SERIES { workers } else { Workers::one() };
    // This thread does most of the work, so more workers would only wait.
    let workers = Workers { count: workers.count.min(3), ..workers };
    let placing = Placing::of(&parts, rules, names);
    let mut merge = Merger {
        merged: MergedSeries::with_room(&parts, 1 + rules.external_labels.len()),
        by_pairs: HashTable::with_capacity(series),
        further: Vec::new(),
        dropped: BTreeMap::from([(Vec::new(), 0)]),
        has_sent_tenants: false,
    };
    query::in_order(workers, placing.items(), &|item| placing.place(item), &mut |placed| {
        let group = &parts[placed.part as usize].groups()[placed.group as usize];
        merge.add(placed, group.hidden_labels(), rules, names);
        slot.check()
    })?;
    slot.note(merge.split_series(&parts, rules, names));
    let Merger { mut merged, further, dropped, .. } = merge;
    let (ranks, labels) = ranks(&dropped, names);
    merged.servers = (0..).zip(&labels).map(|(order, own)| shards::server(order, own)).collect();
    merged.server_labels = labels;
    merged.put_further(further, &ranks);
    merged.parts = parts;
    merged.delta = names.delta_pair();
    merged.slot = slot.clone();
    slot.note(merged.merged_shards(rules));
    slot.note(merged.merged_own_name(rules));
    Ok(merged)
}

struct Merger {
    merged: MergedSeries,
    /// The index of each series, looked up by its labels.
    by_pairs: HashTable<u32>,
    /// Additional copies, each with the index of its series.
    further: Vec<(u32, CopyAt)>,
    /// An ID for each set of dropped labels; the empty set is 0.
    dropped: BTreeMap<Vec<PairId>, u32>,
    /// Whether any series was sent with a tenant label.
    has_sent_tenants: bool,
}

impl Merger {
    /// `hidden` holds the external labels of their block that the series already lack.
    fn add(
        &mut self,
        placed: PlacedLabels,
        hidden: &[(String, String)],
        rules: &LabelRules,
        names: &mut Interner,
    ) {
        let hidden = Vec::from_iter(hidden.iter().map(|(name, value)| names.intern(name, value)));
        let PlacedLabels { part, group, first, pairs, series, dropped, sent_tenants } = placed;
        self.has_sent_tenants |= !sent_tenants.is_empty();
        let mut start = 0;
        let mut dropped = dropped.into_iter().peekable();
        let mut sent_tenants = sent_tenants.into_iter().peekable();
        let mut exported = Vec::new();
        let mut lost = Vec::new();
        for (offset, (end, mut hash)) in series.into_iter().enumerate() {
            let mut shown = &pairs[start..end];
            lost.clear();
            while let Some((_, pair)) = dropped.next_if(|(of, _)| *of == offset) {
                lost.push(pair);
            }
            if let Some((_, sent)) = sent_tenants.next_if(|(of, _)| *of == offset) {
                shown.clone_into(&mut exported);
                export(sent, &mut exported, &mut lost, rules, names);
                shown = &exported;
                hash = hash_of(shown);
            }
            lost.extend_from_slice(&hidden);
            let dropped = if lost.is_empty() { 0 } else { self.number_of(&lost) };
            let index = (first + offset) as u32;
            self.insert(shown, hash, CopyAt { dropped, part, group, index });
            start = end;
        }
    }

    fn number_of(&mut self, dropped: &[PairId]) -> u32 {
        if let Some(number) = self.dropped.get(dropped) {
            return *number;
        }
        let number = self.dropped.len() as u32;
        self.dropped.insert(dropped.to_vec(), number);
        number
    }

    fn find(&self, pairs: &[PairId], hash: u64) -> Option<u32> {
        self.by_pairs.find(hash, |number| self.merged.pairs(*number as usize) == pairs).copied()
    }

    fn insert(&mut self, pairs: &[PairId], hash: u64, copy: CopyAt) {
        if let Some(number) = self.find(pairs, hash) {
            self.further.push((number, copy));
            return;
        }
        let merged = &mut self.merged;
        let number = merged.series.len() as u32;
        merged.pairs.extend_from_slice(pairs);
        let pairs_end = merged.pairs.len();
        merged.series.push(SeriesEntry { pairs_end, first: copy, further: 0..0 });
        self.by_pairs
            .insert_unique(hash, number, |number: &u32| hash_of(merged.pairs(*number as usize)));
    }
}

impl MergedSeries {
    /// Stores the additional copies, and sorts each series' copies by the rank of their server.
    fn put_further(&mut self, mut further: Vec<(u32, CopyAt)>, ranks: &[u32]) {
        if ranks.len() > 1 {
            for series in &mut self.series {
                series.first.dropped = ranks[series.first.dropped as usize];
            }
        }
        for (number, copy) in &mut further {
            let series = &mut self.series[*number as usize];
            copy.dropped = ranks[copy.dropped as usize];
            if copy.dropped < series.first.dropped {
                std::mem::swap(copy, &mut series.first);
            }
        }
        // A counting sort by series, as long ranges have many copies of each.
        further.iter().for_each(|(number, _)| self.series[*number as usize].further.end += 1);
        let mut start = 0;
        for series in &mut self.series {
            start += std::mem::replace(&mut series.further, start..start).end;
        }
        self.further = vec![CopyAt::default(); further.len()];
        for (number, copy) in further {
            let end = &mut self.series[number as usize].further.end;
            self.further[*end as usize] = copy;
            *end += 1;
        }
        for SeriesEntry { further, .. } in &self.series {
            self.further[further.start as usize..further.end as usize].sort_unstable();
        }
    }
}

/// Ranks the sets of dropped labels by name and value. Their IDs depend on the order in which the
/// sources responded, and the result must not. Returns the rank for each ID, and the labels for
/// each rank.
fn ranks(dropped: &BTreeMap<Vec<PairId>, u32>, names: &Interner) -> (Vec<u32>, Vec<ServerLabels>) {
    let mut order: Vec<(Vec<(&str, &str)>, u32)> = dropped
        .iter()
        .map(|(set, number)| (set.iter().map(|pair| names.pair(*pair)).collect(), *number))
        .collect();
    order.sort_unstable();
    let owned =
        order.iter().map(|(set, _)| set.iter().map(|&(a, b)| (a.into(), b.into())).collect());
    let labels = owned.collect();
    let mut ranks = vec![0; order.len()];
    for (rank, (_, number)) in order.into_iter().enumerate() {
        ranks[number as usize] = rank as u32;
    }
    (ranks, labels)
}

/// Sorts chunks by time and drops identical ones.
fn in_order(chunks: &mut Vec<ChunkView<'_>>) {
    if !chunks.is_sorted_by(|a, b| by_time(a, b).is_le()) {
        chunks.sort_by(by_time);
    }
    chunks.dedup();
}

fn by_time(a: &ChunkView<'_>, b: &ChunkView<'_>) -> Ordering {
    // The last bytes tell nearly all different chunks apart, and identical ones are the usual case.
    let key = |it: &ChunkView<'_>| {
        (it.min_ms, it.max_ms, it.data.len(), it.data.last_chunk::<8>().copied())
    };
    key(a).cmp(&key(b))
}

#[cfg(test)]
mod tests;
