//! Looks up when a series had its samples: the newest, the last before some time, or all since.

use proto::{SeriesId, TenantName, is_stale};

use super::Head;
use super::lines::FLAG_NEW;
use super::partition::Partition;
use super::select::{ALL_CHUNKS, Wanted};
use crate::chunk::{ChunkIter, HistogramIter};
use crate::series::{ChunkView, ENCODING_XOR};

/// The samples of older chunks are not decoded: only their end matters.
const DECODED_AGE_MS_MAX: i64 = 10 * 60_000;

/// The last sample of a series up to some time. Stale markers count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct LastSample {
    /// If the series has only later samples, this is the first of those.
    pub time_ms: i64,
    /// The greater of the two distances before it. A stale marker or a change of servers can make
    /// one of them short, so if there is only one, the distance after it is the other. The pause
    /// after a stale marker does not count.
    pub interval_ms: Option<i64>,
    /// Whether it is known to be a stale marker.
    pub is_marker: bool,
}

impl LastSample {
    /// A sample, and the interval of its series if that is known.
    pub fn new(time_ms: i64, interval_ms: Option<i64>) -> LastSample {
        LastSample { time_ms, interval_ms, is_marker: false }
    }
}

impl Head {
    /// The timestamp of the newest float or histogram of a series, if the head has the series.
    pub fn newest_sample_ms(&self, tenant: &TenantName, id: SeriesId) -> Option<i64> {
        let partition = self.partition(id.partition(self.partitions())).lock();
        partition.newest_ms(partition.find_named(tenant, id)?)
    }

    /// The last sample of a series up to a time. A chunk that cannot be read counts as empty.
    pub fn last_sample(
        &self,
        tenant: &TenantName,
        id: SeriesId,
        until_ms: i64,
    ) -> Option<LastSample> {
        let mut search = Search { until_ms, last: [None; 3], next_ms: None };
        let mut in_files = Vec::new();
        {
            let partition = self.partition(id.partition(self.partitions())).lock();
            let slot = partition.find_named(tenant, id)?;
            partition.visit_chunks(slot, ALL_CHUNKS, &mut |chunk| {
                let ChunkView { min_ms, max_ms, encoding, data } = chunk.view;
                let is_old = max_ms < until_ms.saturating_sub(DECODED_AGE_MS_MAX);
                match chunk.spilled().and_then(|line| partition.place_of(line)) {
                    _ if min_ms > until_ms => search.add(min_ms, false),
                    Some((file, place)) if max_ms > until_ms => {
                        in_files.push((file.clone(), place, encoding));
                    }
                    None if !is_old => search.add_chunk(encoding, data),
                    _ => search.add(max_ms, false),
                }
            });
        }
        for (file, place, encoding) in in_files {
            search.add_chunk(encoding, file.read(place, &mut Vec::new()).unwrap_or_default());
        }
        search.result()
    }

    /// The timestamps of a series from a time on, in order, and whether each has a stale marker. A
    /// chunk that cannot be read counts as empty.
    pub fn sample_times(
        &self,
        tenant: &TenantName,
        id: SeriesId,
        from_ms: i64,
    ) -> Vec<(i64, bool)> {
        let mut all = Vec::new();
        let mut add = |ms, is_marker| all.extend((ms >= from_ms).then_some((ms, is_marker)));
        let mut in_files = Vec::new();
        {
            let partition = self.partition(id.partition(self.partitions())).lock();
            let Some(slot) = partition.find_named(tenant, id) else { return Vec::new() };
            let wanted = Wanted::Time {
                start_ms: from_ms,
                end_ms: i64::MAX,
                labels_only: false,
                latest_only: false,
            };
            partition.visit_chunks(slot, wanted, &mut |chunk| {
                let ChunkView { encoding, data, .. } = chunk.view;
                match chunk.spilled().and_then(|line| partition.place_of(line)) {
                    Some((file, place)) => in_files.push((file.clone(), place, encoding)),
                    None => visit_times(encoding, data, &mut add),
                }
            });
        }
        for (file, place, encoding) in in_files {
            visit_times(encoding, file.read(place, &mut Vec::new()).unwrap_or_default(), &mut add);
        }
        all.sort_unstable();
        all.dedup_by_key(|(time_ms, _)| *time_ms);
        all
    }
}

/// Calls `visit` with each timestamp of a chunk, and whether it has a stale marker.
fn visit_times(encoding: u8, data: &[u8], mut visit: impl FnMut(i64, bool)) {
    if encoding == ENCODING_XOR {
        let samples = ChunkIter::new(encoding, data).into_iter().flatten();
        samples.map_while(Result::ok).for_each(|(ms, value)| visit(ms, is_stale(value)));
    } else {
        let samples = HistogramIter::new(encoding, data).into_iter().flatten();
        samples.map_while(Result::ok).for_each(|(ms, it)| visit(ms, it.is_none()));
    }
}

/// Finds the samples around a time, in any order.
struct Search {
    until_ms: i64,
    /// Ascending times, and whether each has a stale marker.
    last: [Option<(i64, bool)>; 3],
    next_ms: Option<i64>,
}

impl Search {
    fn add(&mut self, time_ms: i64, is_marker: bool) {
        if time_ms > self.until_ms {
            self.next_ms = Some(self.next_ms.map_or(time_ms, |next_ms| next_ms.min(time_ms)));
        } else if Some((time_ms, is_marker)) > self.last[0]
            && self.last.iter().flatten().all(|(known_ms, _)| *known_ms != time_ms)
        {
            self.last[0] = Some((time_ms, is_marker));
            self.last.sort_unstable();
        }
    }

    fn result(&self) -> Option<LastSample> {
        let steps = self.last.array_windows().filter_map(|[from, to]| {
            let (from_ms, _) = from.filter(|(_, is_marker)| !is_marker)?;
            Some((*to)?.0 - from_ms)
        });
        let (time_ms, is_marker) = self.last[2].or(self.next_ms.map(|ms| (ms, false)))?;
        let next_ms = self.next_ms.filter(|_| !is_marker && steps.clone().count() == 1);
        let interval_ms = steps.chain(next_ms.map(|ms| ms - time_ms)).max();
        Some(LastSample { time_ms, interval_ms, is_marker })
    }

    fn add_chunk(&mut self, encoding: u8, data: &[u8]) {
        visit_times(encoding, data, |time_ms, is_marker| self.add(time_ms, is_marker));
    }
}

impl Partition {
    pub(super) fn newest_ms(&self, slot: u32) -> Option<i64> {
        let hot = self.hot.at(slot);
        let float_ms = (hot.flags & FLAG_NEW == 0).then_some(hot.last_ms);
        float_ms.max(self.histograms_of(slot).and_then(|series| series.last_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_sample_has_the_greater_of_its_last_two_steps() {
        // A negative time has a stale marker.
        let table: [(&[i64], _); 8] = [
            (&[], None),
            (&[130, 115], Some((115, None))),
            (&[90, 110], Some((90, None))),
            (&[96, 10, 80, 110, 95, 95], Some((96, Some(15)))),
            (&[94, 95, 110], Some((95, Some(15)))),
            (&[60, 100], Some((100, Some(40)))),
            (&[5, -20, 95], Some((95, Some(15)))),
            (&[-5, 80, -95], Some((95, Some(15)))),
        ];
        for (times, expected) in table {
            let mut search = Search { until_ms: 100, last: [None; 3], next_ms: None };
            times.iter().for_each(|time_ms| search.add(time_ms.abs(), *time_ms < 0));
            assert_eq!(search.result().map(|it| (it.time_ms, it.interval_ms)), expected);
        }
    }
}
