//! Sets the gauges of tenants that only a look at their blocks or series can tell, and those
//! of the cache of selections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use proto::TenantName;
use storage::timeline::{BlockState, BlockSummary};

use super::OverviewEdge;

impl OverviewEdge {
    pub(crate) fn refresh_gauges(&self) {
        let reporter = &self.reporter;
        if let Some(cache) = reporter.local.selections().map(|cache| cache.stats()) {
            reporter.metrics.selections_bytes.set(cache.bytes as i64);
            reporter.metrics.selection_hits.inner().fetch_max(cache.hits, Ordering::Relaxed);
            reporter.metrics.selection_misses.inner().fetch_max(cache.misses, Ordering::Relaxed);
        }
        let mut on_disk: BTreeMap<TenantName, u64> = BTreeMap::new();
        for meta in reporter.local.list() {
            if let Ok(tenant) = meta.tenant(&reporter.tenant_label, None) {
                *on_disk.entry(tenant).or_default() +=
                    BlockSummary::of(&meta, BlockState::Ok).span.bytes;
            }
        }
        // All nodes see the same bucket, so one of them reports it.
        let is_leader = reporter.cluster.status().leader == Some(reporter.cluster.node_id());
        let shipping = self.blocks.shipping().filter(|_| is_leader);
        let timeline = shipping.map(|shipping| shipping.index().timeline(|_| true));
        // As in the usage report, a block that is marked for deletion does not count as stored.
        let [in_bucket, marked] = [false, true].map(|is_marked| {
            let each = timeline.iter().flatten().map(|(tenant, blocks)| {
                let own = blocks.iter().filter(|it| (it.state == BlockState::Marked) == is_marked);
                (tenant.clone(), own.map(|block| block.span.bytes).sum())
            });
            each.filter(|(_, bytes)| !is_marked || *bytes > 0).collect()
        });
        reporter.metrics.set_stored_bytes([
            ("disk", on_disk.into_iter().collect()),
            ("bucket", in_bucket),
            ("marked", marked),
        ]);
        let mut limited = reporter.head.limited_metrics();
        limited.sort_by_key(|metric| Reverse(metric.series));
        reporter.metrics.set_limited_metrics(limited);
    }
}
