//! Puts the series of a read into groups of one metric and one target, because the rule for HA
//! pairs judges a series by its group. [`crate::decode::ha_pairs`] has the rule.
//!
//! Most series need nothing from their group, so its scrapes are found only on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, OnceLock};

use hashbrown::HashTable;
use parking_lot::Mutex;
use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use query::{Aggregate, Interner};
use storage::ChunkView;

use super::{MergedSeries, ServerLabels};
use crate::context::{MERGED_AT_ONCE_MAX, QuerySlot, ReadError, TimeRange};
use crate::decode::ha_pairs::instants::{REPRESENTATIVE_SERIES, changes_ms};
use crate::decode::ha_pairs::presence::{GroupPresence, ServerSpans};
use crate::decode::ha_pairs::scrapes::{Group, GroupScrapes};
use crate::decode::ha_pairs::{HISTORY_MS, SERVERS_MAX, Server, decode_each};
use crate::decode::samples::SampleSpec;

/// Together with the tenant, these labels identify a group. The three targets of a kubelet differ
/// only in `metrics_path`.
const GROUP_LABELS: [&str; 6] =
    [METRIC_NAME, "cluster", "instance", "job", "metrics_path", "prometheus"];
/// The labels by which a piece of a query selects the other series of its groups.
pub(crate) const SELECTING_LABELS: [&str; 3] = [METRIC_NAME, "instance", "job"];
/// If one of these labels has more values than this, it selects nothing.
pub(crate) const SELECTING_VALUES_MAX: usize = 128;
/// The scrapes of a group are found for this much time at once.
const SLICE_MS: i64 = 30 * 60_000;
/// The scrapes of a larger group are kept for its other series.
const UNCACHED_SERIES_MAX: usize = 2;
const GROUP_BYTES: usize = size_of::<SeriesGroup>() + 64;
const MEMBER_BYTES: usize = 32;

pub(super) struct Groups {
    /// The index in `all` for each series.
    pub of_series: Vec<u32>,
    all: Vec<SeriesGroup>,
    /// Whether other pieces of the query have further series.
    is_partial: bool,
    /// A read of some groups from all pieces, and the steps for which it has their scrapes.
    siblings: Option<Box<(MergedSeries, TimeRange)>>,
}

#[derive(Default)]
struct SeriesGroup {
    /// The hash of its labels in the query's dictionary.
    key: u64,
    members: Vec<u32>,
    servers: Vec<Server>,
    /// The same group among the siblings.
    sibling: Option<usize>,
    /// The times of each member's chunks, and the latest of them all.
    times: OnceLock<(Vec<TimeRange>, i64)>,
    slices: Mutex<BTreeMap<i64, Arc<GroupScrapes>>>,
    presence: Mutex<Option<Arc<GroupPresence>>>,
}

/// The groups of a piece whose series come or go, so that other pieces may have their successors.
pub(crate) struct Unsettled {
    pub times: TimeRange,
    /// The values of [`SELECTING_LABELS`] in these groups.
    pub values: [BTreeSet<String>; 3],
    groups: Vec<usize>,
}

impl MergedSeries {
    /// Finds the groups, unless no series needs them. `is_partial` says that other pieces of the
    /// query have further series.
    pub(crate) fn find_groups(
        &mut self,
        tenant_label: &str,
        names: &mut Interner,
        is_partial: bool,
    ) -> Result<(), ReadError> {
        let copies = self.series.iter().map(|it| &it.first).chain(&self.further);
        let mut servers = copies.map(|copy| copy.dropped);
        let has_several = servers.next().is_some_and(|first| servers.any(|it| it != first));
        // A small piece may happen to have the series of only one server.
        let is_chance = is_partial && self.servers.len() > 1 && self.len() <= MERGED_AT_ONCE_MAX;
        let mut stored = self.parts.iter().flat_map(|part| part.groups());
        if !has_several && !is_chance && stored.all(|it| it.resolution_ms() == 0) {
            return Ok(());
        }
        let wanted = GROUP_LABELS.into_iter().chain([tenant_label]);
        let wanted = Vec::from_iter(wanted.map(|name| names.intern_name(name)));
        let mut groups = Groups { of_series: vec![], all: vec![], is_partial, siblings: None };
        let mut by_key = HashTable::<u32>::new();
        for index in 0..self.len() {
            let mut hasher = FixedHasher::default().build_hasher();
            let own = self.pairs(index).iter().filter(|it| wanted.contains(&names.name_of(**it)));
            own.for_each(|pair| hasher.write_u32(*pair));
            let key = hasher.finish();
            let all = &mut groups.all;
            let entry =
                by_key.entry(key, |at| all[*at as usize].key == key, |at| all[*at as usize].key);
            let number = *entry.or_insert(all.len() as u32).get();
            if number as usize == all.len() {
                all.push(SeriesGroup { key, ..SeriesGroup::default() });
            }
            let group = &mut all[number as usize];
            group.members.push(index as u32);
            group.add_servers(self.copies(index).map(|copy| self.server_of(copy)));
            groups.of_series.push(number);
        }
        self.slot
            .budget
            .take((groups.all.len() * GROUP_BYTES + self.len() * MEMBER_BYTES) as u64)?;
        self.groups = Some(groups);
        Ok(())
    }

    pub(super) fn group_of(&self, index: usize) -> Option<GroupOf<'_>> {
        let groups = self.groups.as_ref()?;
        let group = &groups.all[groups.of_series[index] as usize];
        Some(GroupOf { merged: self, groups, group, slot: &self.slot })
    }

    /// `None` if the series of this piece suffice to judge each other within `times`.
    pub(crate) fn unsettled(
        &self,
        times: TimeRange,
        names: &Interner,
    ) -> Result<Option<Unsettled>, ReadError> {
        let Some(groups) = self.groups.as_ref().filter(|it| it.is_partial) else { return Ok(None) };
        let mut shared = groups.all.iter().filter(|group| group.servers.len() > 1);
        if self.len() > MERGED_AT_ONCE_MAX && shared.next().is_none() {
            return Ok(None);
        }
        let wanted = SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 };
        let mut found: Option<Unsettled> = None;
        for (number, group) in groups.all.iter().enumerate() {
            for &index in group.members.iter().take_while(|_| group.is_small()) {
                let servers = self.raw_servers(index as usize);
                let Some(changes) = changes_ms(&servers, &wanted, &self.slot)? else { continue };
                let empty = Unsettled { times: changes, values: <_>::default(), groups: vec![] };
                let all = found.get_or_insert(empty);
                all.times.start_ms = all.times.start_ms.min(changes.start_ms);
                all.times.end_ms = all.times.end_ms.max(changes.end_ms);
                all.groups.push(number);
                for (name, values) in SELECTING_LABELS.iter().zip(&mut all.values) {
                    let mut pairs = self.pairs(index as usize).iter().map(|it| names.pair(*it));
                    let value = pairs.find(|pair| pair.0 == *name).map_or("", |pair| pair.1);
                    if values.len() <= SELECTING_VALUES_MAX && !values.contains(value) {
                        values.insert(value.to_owned());
                    }
                }
            }
        }
        Ok(found)
    }

    /// Judges the `unsettled` groups by `siblings`, which must have the same dictionary.
    pub(crate) fn add_siblings(&mut self, unsettled: Unsettled, mut siblings: MergedSeries) {
        let labels = self.server_labels.iter().chain(&siblings.server_labels).cloned();
        let labels = Vec::from_iter(BTreeSet::from_iter(labels));
        self.order_servers_as_in(&labels);
        siblings.order_servers_as_in(&labels);
        let (Some(groups), Some(whole)) = (&mut self.groups, &siblings.groups) else { return };
        let by_key = BTreeMap::from_iter(whole.all.iter().map(|it| it.key).zip(0..));
        for number in unsettled.groups {
            let group = &mut groups.all[number];
            group.sibling = by_key.get(&group.key).copied();
            let servers = group.sibling.iter().flat_map(|at: &usize| &whole.all[*at].servers);
            let servers = Vec::from_iter(servers.copied());
            group.add_servers(servers.into_iter());
        }
        groups.siblings = Some(Box::new((siblings, unsettled.times)));
    }

    /// Each read numbers the servers that it has found, so two reads must agree on their numbers.
    fn order_servers_as_in(&mut self, all: &[ServerLabels]) {
        for (server, labels) in self.servers.iter_mut().zip(&self.server_labels) {
            server.order = all.partition_point(|it| it < labels) as u32;
        }
        let groups = self.groups.iter_mut().flat_map(|groups| &mut groups.all);
        groups.flat_map(|it| &mut it.servers).for_each(|it| *it = self.servers[it.order as usize]);
    }

    /// All chunks of a series by server, for a selector over downsampled data.
    pub(super) fn spans(&self, index: usize) -> Vec<ServerSpans<'_>> {
        let copies = Vec::from_iter(self.copies(index));
        let each = copies.chunk_by(|a, b| a.dropped == b.dropped).map(|own| {
            let chunks = own.iter().flat_map(|copy| {
                self.chunks(*copy).zip(std::iter::repeat(self.group(*copy).resolution_ms()))
            });
            ServerSpans::of(self.server_of(own[0]), chunks)
        });
        each.collect()
    }
}

impl SeriesGroup {
    fn add_servers(&mut self, servers: impl Iterator<Item = Server>) {
        for server in servers {
            if let Err(at) = self.servers.binary_search(&server) {
                self.servers.insert(at, server);
            }
        }
    }

    fn is_small(&self) -> bool {
        self.members.len() < REPRESENTATIVE_SERIES
    }
}

#[derive(Clone, Copy)]
pub(super) struct GroupOf<'m> {
    merged: &'m MergedSeries,
    groups: &'m Groups,
    group: &'m SeriesGroup,
    /// It pays for the memory, also for that of siblings.
    slot: &'m QuerySlot,
}

impl<'m> GroupOf<'m> {
    /// The whole group, and the steps for which it was read.
    fn whole(self) -> Option<(GroupOf<'m>, TimeRange)> {
        let (merged, times) = self.groups.siblings.as_deref()?;
        let groups = merged.groups.as_ref()?;
        Some((GroupOf { merged, groups, group: &groups.all[self.group.sibling?], ..self }, *times))
    }

    fn times(self) -> &'m (Vec<TimeRange>, i64) {
        self.group.times.get_or_init(|| {
            let each = Vec::from_iter(self.group.members.iter().map(|index| {
                let none = TimeRange { start_ms: i64::MAX, end_ms: i64::MIN };
                self.merged.all_chunks(*index as usize).fold(none, |all, chunk| TimeRange {
                    start_ms: all.start_ms.min(chunk.min_ms),
                    end_ms: all.end_ms.max(chunk.max_ms),
                })
            }));
            let newest_ms = each.iter().map(|it| it.end_ms).max().unwrap_or(i64::MIN);
            (each, newest_ms)
        })
    }

    fn find_scrapes(self, slice: i64) -> Result<GroupScrapes, ReadError> {
        let first_ms = slice.saturating_mul(SLICE_MS);
        let start_ms = first_ms.saturating_sub(HISTORY_MS);
        let end_ms = first_ms.saturating_add(SLICE_MS - 1);
        let times = TimeRange { start_ms, end_ms };
        let wanted = SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 };
        let members = self.group.members.iter().zip(&self.times().0);
        let near = members.filter(|(_, it)| it.start_ms <= end_ms && start_ms <= it.end_ms);
        let near = Vec::from_iter(near.map(|(index, _)| *index as usize));
        let is_near = |chunk: &ChunkView<'_>| chunk.overlaps(start_ms, end_ms);
        let copies = near.iter().flat_map(|index| self.merged.copies(*index));
        let copies = copies.filter(|copy| self.merged.chunks(*copy).any(|it| is_near(&it)));
        let servers = BTreeSet::from_iter(copies.map(|copy| copy.dropped));
        GroupScrapes::of(end_ms, self.groups.is_partial, |add| {
            // One server cannot object to its own series.
            for index in near.iter().filter(|_| (2..=SERVERS_MAX).contains(&servers.len())) {
                proto::throttle::point();
                let mut copies = Vec::new();
                let servers = self.merged.raw_servers(*index);
                decode_each(&servers, is_near, &wanted, self.slot, &mut copies)?;
                add(&copies);
            }
            Ok(())
        })
    }

    /// All selectors of a query have the same lookback.
    pub(super) fn presence(self, lookback_ms: i64) -> Result<Arc<GroupPresence>, ReadError> {
        let mut known = self.group.presence.lock();
        if let Some(presence) = &*known {
            return Ok(presence.clone());
        }
        let members = self.group.members.iter();
        let series = Vec::from_iter(members.map(|index| self.merged.spans(*index as usize)));
        let presence = GroupPresence::of(&self.group.servers, &series, lookback_ms)?;
        self.slot.budget.take(presence.bytes() as u64)?;
        Ok(known.insert(presence.into()).clone())
    }
}

impl Group for GroupOf<'_> {
    fn servers(&self) -> &[Server] {
        &self.group.servers
    }

    fn newest_ms(&self) -> i64 {
        self.times().1.max(self.whole().map_or(i64::MIN, |(whole, _)| whole.newest_ms()))
    }

    fn scrapes_at(&self, time_ms: i64) -> Result<Arc<GroupScrapes>, ReadError> {
        if let Some((whole, times)) = self.whole()
            && (times.start_ms..=times.end_ms).contains(&time_ms)
        {
            return whole.scrapes_at(time_ms);
        }
        let slice = time_ms.div_euclid(SLICE_MS);
        // Other threads wait, or they would all decode the group.
        let mut slices = self.group.slices.lock();
        if let Some(scrapes) = slices.get(&slice) {
            return Ok(scrapes.clone());
        }
        let scrapes = Arc::new(self.find_scrapes(slice)?);
        let mut bytes = scrapes.bytes();
        if self.group.members.len() <= UNCACHED_SERIES_MAX {
            bytes = bytes.saturating_sub(slices.pop_first().map_or(0, |(_, it)| it.bytes()));
        }
        self.slot.budget.take(bytes as u64)?;
        slices.insert(slice, scrapes.clone());
        Ok(scrapes)
    }
}
