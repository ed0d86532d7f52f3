//! Hides expired local blocks once the disks no longer have all of them.
//!
//! A node that leaves relies on the bucket for its samples, and the bucket drops the expired ones.
//! The remaining disks would then answer for those times with only some of the series.

use std::sync::Arc;

use cluster::Cluster;
use storage::block::BlockMeta;
use storage::bucket::compaction::Retention;
use tenants::limits_file::Limits;

pub(super) struct Hiding {
    pub(super) cluster: Cluster,
    pub(super) limits: Arc<Limits>,
    pub(super) retention: Retention,
    pub(super) tenant_label: String,
    /// No block crosses a multiple of this, so all nodes hide the same times.
    pub(super) range_ms_max: i64,
}

impl Hiding {
    pub(super) fn apply(&self, metas: &mut Vec<Arc<BlockMeta>>) {
        if metas.is_empty() {
            return;
        }
        let state = self.cluster.state();
        let Some(ring) = state.ring_with(self.cluster.node_id()) else { return };
        let Some(now_ms) = self.cluster.lease().cluster_time_ms() else { return };
        let settings = ring.nodes.iter().filter_map(|id| state.settings.of_nodes.get(id));
        let kept_ms: Vec<i64> = settings.map(|node| node.retention_ms).collect();
        let copies = ring.read_copies() as usize;
        let Some(gap_ms) = last_gap_ms(&ring.removed_ms, copies, &kept_ms, now_ms) else { return };
        let end_ms = (gap_ms.div_euclid(self.range_ms_max) + 1).saturating_mul(self.range_ms_max);
        if metas.iter().all(|meta| meta.min_time >= end_ms) {
            return;
        }
        let (retentions, checksum) = self.limits.retentions(self.retention);
        if !state.agrees_on_retention(checksum) {
            return;
        }
        metas.retain(|meta| {
            let Ok(tenant) = meta.tenant(&self.tenant_label, None) else { return true };
            let oldest_ms = now_ms.saturating_sub(retentions.of(&tenant).longest_ms());
            meta.min_time >= end_ms || meta.max_time > oldest_ms
        });
    }
}

/// The last time of which the disks of a hashring may have only some samples. `removed_ms` has the
/// last time of each removed replica, newest first, and `kept_ms` each `--tsdb.retention`.
fn last_gap_ms(removed_ms: &[i64], copies: usize, kept_ms: &[i64], now_ms: i64) -> Option<i64> {
    let all_copies_removed_ms = removed_ms.get(copies.saturating_sub(1)).copied();
    let shortest_ms = kept_ms.iter().min().filter(|least| kept_ms.iter().any(|ms| ms > least));
    all_copies_removed_ms.max(shortest_ms.map(|kept_ms| now_ms.saturating_sub(*kept_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_have_gaps_where_all_copies_were_removed_or_retentions_differ() {
        for (removed_ms, copies, kept_ms, expected) in [
            (&[][..], 2, [50, 50], None),
            (&[90], 2, [50, 50], None),
            (&[90], 1, [50, 50], Some(90)),
            (&[90, 80], 2, [50, 50], Some(80)),
            (&[], 2, [i64::MAX, 30], Some(70)),
            (&[90, 20], 2, [30, 50], Some(70)),
        ] {
            assert_eq!(last_gap_ms(removed_ms, copies, &kept_ms, 100), expected, "{removed_ms:?}");
        }
    }
}
