//! Looks up when a series had its newest sample, or its last one before some time.

use proto::{SeriesId, TenantName};

use super::Head;
use super::lines::FLAG_NEW;
use super::partition::Partition;
use super::select::ALL_CHUNKS;
use crate::chunk::{ChunkIter, HistogramIter};
use crate::series::{ChunkView, ENCODING_XOR};

/// The samples of older chunks are not decoded: only their end matters.
const DECODED_AGE_MS_MAX: i64 = 10 * 60_000;

/// The times of the last two samples of a series up to some time. Stale markers count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct LastSample {
    /// If the series has only later samples, this is one of those.
    pub time_ms: i64,
    /// The sample before it, if that is known.
    pub previous_ms: Option<i64>,
}

impl LastSample {
    /// A sample, and the one before it.
    pub fn new(time_ms: i64, previous_ms: Option<i64>) -> LastSample {
        LastSample { time_ms, previous_ms }
    }
}

impl Head {
    /// The timestamp of the newest float or histogram of a series, if the head has the series.
    pub fn newest_sample_ms(&self, tenant: &TenantName, id: SeriesId) -> Option<i64> {
        let partition = self.partition(id.partition(self.partitions())).lock();
        partition.newest_ms(partition.find_named(tenant, id)?)
    }

    /// The last sample of a series up to a time. It reads no file, so a spilled chunk counts as if
    /// it had no gap.
    pub fn last_sample(
        &self,
        tenant: &TenantName,
        id: SeriesId,
        until_ms: i64,
    ) -> Option<LastSample> {
        let partition = self.partition(id.partition(self.partitions())).lock();
        let slot = partition.find_named(tenant, id)?;
        let mut last = None;
        let mut previous_ms = None;
        let mut add = |time_ms: i64| {
            if time_ms <= until_ms && Some(time_ms) != last {
                previous_ms = previous_ms.max(last.min(Some(time_ms)));
                last = last.max(Some(time_ms));
            }
        };
        partition.visit_chunks(slot, ALL_CHUNKS, &mut |chunk| {
            let ChunkView { min_ms, max_ms, encoding, data } = chunk.view;
            if min_ms > until_ms {
                return;
            }
            if chunk.spilled().is_some() || max_ms < until_ms.saturating_sub(DECODED_AGE_MS_MAX) {
                add(max_ms.min(until_ms));
            } else if encoding == ENCODING_XOR {
                let samples = ChunkIter::new(encoding, data).into_iter().flatten();
                samples.map_while(Result::ok).for_each(|(time_ms, _)| add(time_ms));
            } else {
                let samples = HistogramIter::new(encoding, data).into_iter().flatten();
                samples.map_while(Result::ok).for_each(|(time_ms, _)| add(time_ms));
            }
        });
        let time_ms = last.or_else(|| partition.newest_ms(slot))?;
        Some(LastSample { time_ms, previous_ms })
    }
}

impl Partition {
    pub(super) fn newest_ms(&self, slot: u32) -> Option<i64> {
        let hot = self.hot.at(slot);
        let float_ms = (hot.flags & FLAG_NEW == 0).then_some(hot.last_ms);
        float_ms.max(self.histograms_of(slot).and_then(|series| series.last_ms))
    }
}
