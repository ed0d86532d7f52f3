//! Walks over the series in memory without copying their chunks. A walk can pause and go on later.

use proto::{SeriesId, TenantName};

use super::Head;
use super::select::{ALL_CHUNKS, Candidate, Candidates, READ_SERIES_MAX};
use crate::series::Selection;

/// Where a walk goes on. The default is the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScanPosition {
    pub partition: u32,
    pub tenant: String,
    pub slot: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct ScannedSeries<'a> {
    pub tenant: &'a TenantName,
    pub id: SeriesId,
    /// Its labels, each in its canonical encoding.
    pub pairs: &'a [&'a [u8]],
    pub chunks: u32,
    /// Time of its first sample.
    pub min_ms: i64,
    /// Time of its last sample.
    pub max_ms: i64,
}

impl Head {
    /// Calls `visit` with the selected series, whatever their time, until it returns `false`.
    /// Returns the position after that series, or `None` at the end. Writes wait during a call.
    pub fn scan(
        &self,
        selection: &Selection,
        from: &ScanPosition,
        visit: &mut impl FnMut(ScannedSeries<'_>) -> bool,
    ) -> Option<ScanPosition> {
        let tested = &mut super::TestedPairs::default();
        for number in from.partition as usize..self.partitions() {
            proto::throttle::point();
            let found = {
                let partition = self.partition(number).lock();
                partition.candidates(selection, &self.shared().symbols.read(), tested)
            };
            let partition = number as u32;
            for candidates in &found {
                let tenant = candidates.tenant.as_str();
                let done = candidates.series.partition_point(|series| {
                    (partition, tenant, series.slot) < (from.partition, &from.tenant, from.slot)
                });
                for step in candidates.series[done..].chunks(READ_SERIES_MAX) {
                    proto::throttle::point();
                    if let Some(last) = self.scan_step(number, candidates, step, visit) {
                        let tenant = tenant.to_owned();
                        return Some(ScanPosition { partition, tenant, slot: last + 1 });
                    }
                }
            }
        }
        None
    }

    /// Returns the slot of the series at which `visit` wanted no more.
    fn scan_step(
        &self,
        number: usize,
        candidates: &Candidates,
        step: &[Candidate],
        visit: &mut impl FnMut(ScannedSeries<'_>) -> bool,
    ) -> Option<u32> {
        let partition = self.partition(number).lock();
        let symbols = self.shared().symbols.read();
        let mut pairs = Vec::new();
        for series in step.iter().filter(|series| partition.is_current(series, candidates.index)) {
            pairs.clear();
            pairs.extend(partition.pairs_of(series.slot).map(|pair| symbols.pair(pair)));
            let mut scanned = ScannedSeries {
                tenant: &candidates.tenant,
                id: partition.id_of(series.slot),
                pairs: &pairs,
                chunks: 0,
                min_ms: i64::MAX,
                max_ms: i64::MIN,
            };
            partition.visit_chunks(series.slot, ALL_CHUNKS, &mut |chunk| {
                scanned.chunks += 1;
                scanned.min_ms = scanned.min_ms.min(chunk.view.min_ms);
                scanned.max_ms = scanned.max_ms.max(chunk.view.max_ms);
            });
            if scanned.chunks > 0 && !visit(scanned) {
                return Some(series.slot);
            }
        }
        None
    }
}
