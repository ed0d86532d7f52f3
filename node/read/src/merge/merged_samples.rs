//! Decodes the samples of a merged series, in the way that its copies and its reader need.

use std::ops::Range;

use proto::is_stale;
use query::queryable::{Ranges, Substitute};
use query::{Aggregate, Columns};
use storage::ChunkView;

use super::pairs::GroupOf;
use super::{MergedSeries, in_order};
use crate::context::{ReadError, TimeRange};
use crate::decode::downsampled::ReadPurpose;
use crate::decode::ha_pairs::instants::read_instants;
use crate::decode::ha_pairs::joined::{Joining, read_joined};
use crate::decode::ha_pairs::presence::{united, without};
use crate::decode::ha_pairs::ranges::read_by_range;
use crate::decode::ha_pairs::scrapes::Group;
use crate::decode::ha_pairs::{SERVERS_MAX, ServerChunks};
use crate::decode::samples::{SampleSpec, read_replicas, read_wanted};

impl MergedSeries {
    /// Appends the wanted samples of series `index`, with those of an HA pair joined.
    ///
    /// # Errors
    /// A chunk is damaged, or the query was canceled.
    pub fn read(
        &self,
        index: usize,
        wanted: &SampleSpec,
        columns: &mut Columns,
    ) -> Result<(), ReadError> {
        self.read_for(index, wanted, ReadPurpose::Range, Joining::default(), columns).map(drop)
    }

    /// Like [`MergedSeries::read`], for any [`ReadPurpose`]. Returns whether the servers of an HA
    /// pair disagree on a counter.
    pub(crate) fn read_for(
        &self,
        index: usize,
        wanted: &SampleSpec,
        reading: ReadPurpose,
        joining: Joining<'_>,
        columns: &mut Columns,
    ) -> Result<bool, ReadError> {
        let series = &self.series[index];
        let mut wanted = *wanted;
        if wanted.aggregate == Aggregate::Counter && self.is_delta(index) {
            wanted.aggregate = Aggregate::Sum;
        }
        if self.is_of_pair(index) && self.is_comparable(index) {
            // Which values it takes can depend on where the read starts.
            self.slot.forbid_caching();
            let group = self.group_of(index);
            let joining = Joining { group: group.as_ref().map(|it| it as &dyn Group), ..joining };
            return read_joined(&self.raw_servers(index), joining, &wanted, &self.slot, columns);
        }
        if series.further.is_empty() && self.group(series.first).resolution_ms() == 0 {
            read_wanted(self.chunks(series.first), &wanted, &self.slot, columns)?;
        } else {
            read_replicas(&self.replicas(index), &wanted, reading, &self.slot, columns)?;
        }
        Ok(false)
    }

    /// Reads a series for a range function; see [`read_by_range`]. `columns` must be empty.
    pub(crate) fn read_ranges(
        &self,
        index: usize,
        wanted: &SampleSpec,
        ranges: &Ranges,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, ReadError> {
        let first = self.series[index].first;
        let elected_until_ms = self.elected_until_ms.get(self.group(first).tenant().as_str());
        let elected_until_ms = elected_until_ms.copied().filter(|until_ms| {
            ranges.interpolates
                && ranges.at(0).start() < until_ms
                && !self.server_of(first).is_labeled()
        });
        if (elected_until_ms.is_some() || self.has_several_servers(index))
            && self.is_comparable(index)
        {
            let servers = self.raw_servers(index);
            return read_by_range(&servers, elected_until_ms, wanted, ranges, &self.slot, columns);
        }
        let reading = if ranges.interpolates { ReadPurpose::Rate } else { ReadPurpose::Range };
        self.read_for(index, wanted, reading, Joining::default(), columns)?;
        Ok(Vec::new())
    }

    /// Reads a series for an instant selector; see [`read_instants`]. `columns` must be empty.
    pub(crate) fn read_latest(
        &self,
        index: usize,
        wanted: &SampleSpec,
        ranges: &Ranges,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, ReadError> {
        let group = self.group_of(index).filter(|_| self.follows_rule(index));
        if let Some(group) = group.filter(|it| it.servers().len() > 1 && self.is_raw(index)) {
            let servers = self.raw_servers(index);
            return read_instants(&servers, &group, wanted, ranges, &self.slot, columns);
        }
        self.read_for(index, wanted, ReadPurpose::Instant, Joining::default(), columns)?;
        match group.filter(|_| !self.is_raw(index) && wanted.aggregate != Aggregate::Counter) {
            Some(group) => self.correct_downsampled(index, group, wanted, ranges),
            None => Ok(Vec::new()),
        }
    }

    /// Hides a series while it is absent, and applies the rule to the times of its raw samples.
    fn correct_downsampled(
        &self,
        index: usize,
        group: GroupOf<'_>,
        wanted: &SampleSpec,
        ranges: &Ranges,
    ) -> Result<Vec<Substitute>, ReadError> {
        let (oldest_ms, now_ms) = ranges.at(0).into_inner();
        let lookback_ms = now_ms.saturating_sub(oldest_ms).saturating_add(1);
        let spans = self.spans(index);
        let servers = self.raw_servers(index);
        let chunks = servers.iter().flat_map(|server| &server.raw);
        let raw_ms =
            united(chunks.map(|it| it.min_ms..it.max_ms.saturating_add(lookback_ms)).collect());
        let coarse_ms = united(spans.iter().flat_map(|own| own.downsampled_ms()).collect());
        let raw_ms = Vec::from_iter(raw_ms.into_iter().flat_map(|it| without(it, &coarse_ms)));
        let shown_ms =
            united([group.presence(lookback_ms)?.shown_ms(&spans)?, raw_ms.clone()].concat());
        let mut all = vec![substitute_at(&without(i64::MIN..i64::MAX, &shown_ms), ranges)];
        if !raw_ms.is_empty() && group.servers().len() > 1 {
            let mut raw = substitute_at(&raw_ms, ranges);
            let others =
                read_instants(&servers, &group, wanted, ranges, &self.slot, &mut raw.columns)?;
            all.push(raw);
            all.extend(others);
        }
        all.retain(|it| !it.steps.is_empty());
        Ok(all)
    }

    /// How far the senders have got. If each series ends with a stale marker, none of them is late.
    pub(crate) fn delivered_ms(&self) -> i64 {
        *self.delivered_ms.get_or_init(|| {
            let last_of = |index| self.all_chunks(index).max_by_key(|chunk| chunk.max_ms);
            let lasts = (0..self.len()).filter_map(last_of);
            let is_marked = |chunk: ChunkView<'_>| {
                let times = TimeRange { start_ms: chunk.max_ms, end_ms: chunk.max_ms };
                let wanted =
                    SampleSpec { times, aggregate: Aggregate::Average, resolution_max_ms: 0 };
                let mut last = Columns::default();
                // The read of that series reports a damaged chunk.
                read_wanted([chunk].into_iter(), &wanted, &self.slot, &mut last).is_ok()
                    && last.values.last().is_some_and(|value| is_stale(*value))
            };
            let newest_ms = lasts.clone().map(|chunk| chunk.max_ms).max().unwrap_or(i64::MIN);
            let are_raw = (0..self.len()).all(|index| self.is_raw(index));
            if are_raw && lasts.clone().all(is_marked) { i64::MAX } else { newest_ms }
        })
    }

    /// Whether the samples or the stale markers of a series may differ from the stored ones.
    pub(crate) fn is_of_pair(&self, index: usize) -> bool {
        self.has_several_servers(index)
            || self.group_of(index).is_some_and(|it| it.servers().len() > 1)
    }

    fn has_several_servers(&self, index: usize) -> bool {
        self.copies(index).any(|copy| copy.dropped != self.series[index].first.dropped)
    }

    /// Deltas have no stale markers, and none of them may be left out.
    fn follows_rule(&self, index: usize) -> bool {
        let further = &self.series[index].further;
        let copies = &self.further[further.start as usize..further.end as usize];
        let servers = || copies.chunk_by(|a, b| a.dropped == b.dropped).count();
        (copies.len() < SERVERS_MAX || servers() < SERVERS_MAX) && !self.is_delta(index)
    }

    fn is_raw(&self, index: usize) -> bool {
        self.copies(index).all(|it| self.group(it).resolution_ms() == 0)
    }

    fn is_comparable(&self, index: usize) -> bool {
        self.follows_rule(index) && self.is_raw(index)
    }

    /// The raw chunks of series `index`, for each server that has any.
    pub(super) fn raw_servers(&self, index: usize) -> Vec<ServerChunks<'_>> {
        let mut servers: Vec<ServerChunks<'_>> = Vec::with_capacity(2);
        for copy in self.copies(index).filter(|it| self.group(*it).resolution_ms() == 0) {
            let server = self.server_of(copy);
            match servers.last_mut().filter(|last| last.server == server) {
                Some(last) => last.raw.extend(self.chunks(copy)),
                None => servers.push(ServerChunks { server, raw: self.chunks(copy).collect() }),
            }
        }
        servers.iter_mut().for_each(|server| in_order(&mut server.raw));
        servers
    }
}

/// A substitute without samples for the steps at these times.
fn substitute_at(times_ms: &[Range<i64>], ranges: &Ranges) -> Substitute {
    let steps = times_ms.iter().map(|times| {
        let [from, until] =
            [times.start, times.end].map(|ms| ranges.steps_over(ms..=i64::MAX).start);
        from..until
    });
    Substitute { steps: steps.filter(|it| !it.is_empty()).collect(), ..Substitute::default() }
}
