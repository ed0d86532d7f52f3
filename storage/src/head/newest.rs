//! Looks up when a series had its newest sample.

use proto::{SeriesId, TenantName};

use super::Head;
use super::lines::FLAG_NEW;
use super::partition::Partition;

impl Head {
    /// The timestamp of the newest float or histogram of a series, if the head has the series.
    pub fn newest_sample_ms(&self, tenant: &TenantName, id: SeriesId) -> Option<i64> {
        let partition = self.partition(id.partition(self.partitions())).lock();
        partition.newest_ms(partition.find_named(tenant, id)?)
    }
}

impl Partition {
    pub(super) fn newest_ms(&self, slot: u32) -> Option<i64> {
        let hot = self.hot.at(slot);
        let float_ms = (hot.flags & FLAG_NEW == 0).then_some(hot.last_ms);
        float_ms.max(self.histograms_of(slot).and_then(|series| series.last_ms))
    }
}
