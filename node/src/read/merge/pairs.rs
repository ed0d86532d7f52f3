//! Surveys the series of HA pairs before they are read, because the end of one series can depend on
//! the others. [`crate::read::decode::ha_pairs::ends`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Range;

use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use query::{Aggregate, Columns, Interner, Workers};
use storage::ChunkView;

use super::MergedSeries;
use super::placing::ITEM_SERIES;
use crate::read::context::{MERGED_AT_ONCE_MAX, ReadError, TimeRange};
use crate::read::decode::ha_pairs::LOOKBACK_MS;
use crate::read::decode::ha_pairs::ends::{Copies, PairFamily, SERVERS_MAX};
use crate::read::decode::samples::{
    SampleSpec, decode, follow_with_ends, has_marker, read_each, read_steady,
};

/// Together with the tenant, these labels identify a target.
const TARGET_LABELS: [&str; 3] = ["cluster", "instance", "job"];
/// The labels that select the extra reads of `up` and of successors.
pub const SELECTING_LABELS: [&str; 3] = [METRIC_NAME, "instance", "job"];
/// If one of these labels has more values than this, the extra reads do not match on it.
pub const SELECTING_VALUES_MAX: usize = 128;
const ENTRY_BYTES: usize = 48;
const FAMILY_BYTES: usize = 640;

#[derive(Clone, Copy)]
pub struct SurveyExtent {
    pub times: TimeRange,
    pub latest_only: bool,
    /// Whether the read is one piece of a split query, so that other pieces may have successors.
    pub is_piece: bool,
}

/// Identifies a target and metric by label hashes, because the extra reads have other dictionaries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FamilyId {
    target: u64,
    metric: u64,
}

/// The evidence from all series of a read about when each of them ends.
pub struct PairSurvey {
    extent: SurveyExtent,
    /// The series that begin, or have a stale marker, by their index.
    changing: BTreeMap<usize, FamilyId>,
    families: BTreeMap<FamilyId, PairFamily>,
    newest_ms: i64,
    /// The times for which the read itself has too little evidence.
    pub disputed_times: Option<TimeRange>,
    /// The values of [`SELECTING_LABELS`] in the disputed series.
    pub disputed_values: [BTreeSet<String>; 3],
    /// The targets of the disputed series for which no `up` has been found yet.
    targets_without_up: BTreeSet<u64>,
}

/// The evidence from one series that begins or has a stale marker.
struct Finding {
    index: usize,
    family: PairFamily,
    disputed_times: Option<TimeRange>,
}

impl PairSurvey {
    /// Whether `up` is not enough, so that all series of the disputed metrics should be read.
    pub fn needs_siblings(&self) -> bool {
        self.extent.is_piece || !self.targets_without_up.is_empty()
    }

    pub fn add(&mut self, wider: PairSurvey) {
        for (id, more) in wider.families {
            self.families.entry(id).and_modify(|family| family.add(more));
        }
    }

    /// Uses the `up` series to find out which scrapes failed or follow a restart.
    pub fn add_up(&mut self, up: &MergedSeries, names: &Interner) -> Result<(), ReadError> {
        for index in (0..up.len()).filter(|index| up.is_comparable(*index)) {
            let target = up.family_of(index, names).target;
            self.targets_without_up.remove(&target);
            let ids = FamilyId { target, metric: 0 }..=FamilyId { target, metric: u64::MAX };
            let servers = up.servers_of(index);
            let samples = up.read_around(index, self.extent.times, Aggregate::Average)?;
            for (_, family) in self.families.range_mut(ids) {
                servers.iter().zip(&samples).for_each(|(server, up)| family.add_up(*server, up));
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        found: Finding,
        all: &MergedSeries,
        names: &Interner,
    ) -> Result<(), ReadError> {
        let id = all.family_of(found.index, names);
        self.changing.insert(found.index, id);
        let bytes = if self.families.contains_key(&id) { ENTRY_BYTES } else { FAMILY_BYTES };
        let family = self.families.entry(id).or_default();
        let before = family.entries();
        family.add(found.family);
        all.slot.budget.take((bytes + (family.entries() - before) * ENTRY_BYTES) as u64)?;
        let Some(times) = found.disputed_times else { return Ok(()) };
        self.targets_without_up.insert(id.target);
        widen(&mut self.disputed_times, times);
        for (name, values) in SELECTING_LABELS.iter().zip(&mut self.disputed_values) {
            let value = all.label(found.index, name, names);
            if values.len() <= SELECTING_VALUES_MAX && !values.contains(value) {
                values.insert(value.to_owned());
            }
        }
        Ok(())
    }
}

fn widen(all: &mut Option<TimeRange>, more: TimeRange) {
    let all = all.get_or_insert(more);
    all.start_ms = all.start_ms.min(more.start_ms);
    all.end_ms = all.end_ms.max(more.end_ms);
}

impl MergedSeries {
    pub fn may_have_pairs(&self, extent: SurveyExtent) -> bool {
        // A small piece may happen to have the series of only one server.
        let is_chance = extent.is_piece && self.len() <= MERGED_AT_ONCE_MAX;
        self.servers.len() > 1
            && (is_chance || (0..self.len()).any(|index| self.has_several_servers(index)))
    }

    /// Decodes the raw series, and collects evidence from each that begins or has a stale marker.
    ///
    /// # Errors
    /// A chunk is damaged, or the query was canceled or lacks memory.
    pub fn survey_pairs(
        &self,
        extent: SurveyExtent,
        names: &Interner,
        workers: Workers,
    ) -> Result<PairSurvey, ReadError> {
        let chunks = (0..self.len()).flat_map(|index| self.all_chunks(index));
        let newest_ms = chunks.map(|chunk| chunk.max_ms).max().unwrap_or(i64::MIN);
        let mut survey = PairSurvey {
            extent,
            changing: BTreeMap::new(),
            families: BTreeMap::new(),
            // A sample after the end may be in a chunk that was not selected.
            newest_ms: newest_ms.min(extent.times.end_ms),
            disputed_times: None,
            targets_without_up: BTreeSet::new(),
            disputed_values: Default::default(),
        };
        self.slot.expect_series(self.len());
        query::in_order(
            workers,
            self.len().div_ceil(ITEM_SERIES),
            &|item| self.find(item * ITEM_SERIES..self.len().min((item + 1) * ITEM_SERIES), extent),
            &mut |found| found?.0.into_iter().try_for_each(|it| survey.record(it, self, names)),
        )?;
        Ok(survey)
    }

    /// Surveys a range of series. The returned budget accounts for the memory of the findings.
    fn find(
        &self,
        series: Range<usize>,
        extent: SurveyExtent,
    ) -> Result<(Vec<Finding>, storage::Budget), ReadError> {
        let TimeRange { start_ms, end_ms } = extent.times;
        let needed_ms = if extent.latest_only { end_ms } else { start_ms };
        let budget = self.slot.budget.part();
        let mut found = Vec::new();
        let mut buffer = Columns::default();
        for index in series.filter(|index| self.is_comparable(*index)) {
            self.slot.check()?;
            if self.is_steady(index, extent.times, &mut buffer)? {
                continue;
            }
            let samples = &self.read_around(index, extent.times, Aggregate::Average)?;
            let servers = &self.servers_of(index);
            let mut disputed_times = None;
            let family = Copies { samples, servers, start_ms }.survey(|dispute| {
                let is_needed = dispute.until_ms > needed_ms && dispute.from_ms <= end_ms;
                // The successor may begin only after the end of the read.
                let is_cut = dispute.markers_ms.is_some_and(|ms| (ms.0..ms.1).contains(&end_ms));
                if is_needed && (dispute.is_open || is_cut || extent.is_piece) {
                    let start_ms = start_ms.max(dispute.from_ms.saturating_sub(LOOKBACK_MS));
                    let end_ms = dispute.from_ms.saturating_add(LOOKBACK_MS);
                    widen(&mut disputed_times, TimeRange { start_ms, end_ms });
                }
            });
            budget.take((FAMILY_BYTES + family.entries() * ENTRY_BYTES) as u64)?;
            found.push(Finding { index, family, disputed_times });
        }
        Ok((found, budget))
    }

    /// Whether a series exists from the start of `times` and has no stale marker, as most do.
    fn is_steady(
        &self,
        index: usize,
        times: TimeRange,
        buffer: &mut Columns,
    ) -> Result<bool, ReadError> {
        let may_be_old = |chunk: ChunkView<'_>| {
            chunk.min_ms.saturating_sub(times.start_ms) < chunk.max_ms.saturating_sub(chunk.min_ms)
        };
        if !self.all_chunks(index).any(may_be_old) {
            return Ok(false);
        }
        let mut is_old = false;
        // Go backwards, because a stale marker is usually in the last chunk.
        for chunk in self.replicas(index).into_iter().flat_map(|it| it.raw.into_iter().rev()) {
            buffer.clear();
            decode(chunk, with_lookahead(times), buffer)?;
            if has_marker(&buffer.values) {
                return Ok(false);
            }
            is_old |= buffer.timestamps.first_chunk().is_some_and(|[first, second]| {
                first.abs_diff(times.start_ms) < second.abs_diff(*first)
            });
        }
        Ok(is_old)
    }

    /// Whether the survey may end the series at other times than its stored stale markers do.
    pub fn is_changing(&self, index: usize) -> bool {
        self.survey.as_ref().is_some_and(|survey| survey.changing.contains_key(&index))
    }

    pub(super) fn read_surveyed(
        &self,
        survey: &PairSurvey,
        index: usize,
        wanted: &SampleSpec,
        columns: &mut Columns,
    ) -> Result<(), ReadError> {
        let Some(id) = survey.changing.get(&index) else {
            return read_steady(&self.replicas(index), wanted, &self.slot, columns);
        };
        let times = survey.extent.times;
        let samples = &self.read_around(index, times, wanted.aggregate)?;
        let copies = Copies { samples, servers: &self.servers_of(index), start_ms: times.start_ms };
        let ends_ms = copies.ends(&survey.families[id], survey.newest_ms);
        follow_with_ends(samples, &ends_ms, wanted, &self.slot, columns)
    }

    /// Whether a survey covers a series. Deltas and downsampled values have no stale markers.
    pub(super) fn is_comparable(&self, index: usize) -> bool {
        let has_few_copies = self.series[index].further.len() < SERVERS_MAX;
        (has_few_copies || self.servers_of(index).len() <= SERVERS_MAX)
            && !self.is_delta(index)
            && self.copies(index).all(|it| self.group(it).resolution_ms() == 0)
    }

    fn read_around(
        &self,
        index: usize,
        times: TimeRange,
        aggregate: Aggregate,
    ) -> Result<Vec<Columns>, ReadError> {
        let wanted = SampleSpec { times: with_lookahead(times), aggregate, resolution_max_ms: 0 };
        read_each(&self.replicas(index), &wanted, &self.slot)
    }

    /// The server IDs of a series, in the order of [`MergedSeries::replicas`].
    fn servers_of(&self, index: usize) -> Vec<u64> {
        let each = self.copies(index).map(|copy| self.servers[copy.dropped as usize]);
        let mut servers = Vec::from_iter(each);
        servers.dedup();
        servers
    }

    fn family_of(&self, index: usize, names: &Interner) -> FamilyId {
        let mut target = FixedHasher::default().build_hasher();
        self.group(self.series[index].first).tenant().as_str().hash(&mut target);
        TARGET_LABELS.map(|name| self.label(index, name, names)).hash(&mut target);
        let metric = FixedHasher::default().hash_one(self.label(index, METRIC_NAME, names));
        FamilyId { target: target.finish(), metric }
    }

    fn label<'n>(&self, index: usize, name: &str, names: &'n Interner) -> &'n str {
        let mut pairs = self.pairs(index).iter().map(|pair| names.pair(*pair));
        pairs.find(|pair| pair.0 == name).map_or("", |pair| pair.1)
    }
}

/// Extends `times` to include each server's next sample, which the fetched chunks often contain.
fn with_lookahead(times: TimeRange) -> TimeRange {
    TimeRange { end_ms: times.end_ms.saturating_add(LOOKBACK_MS), ..times }
}
