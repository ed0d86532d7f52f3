//! The memory and the disk that each node uses.

use std::collections::BTreeMap;

use proto::NodeId;
use read::TenantScope;
use storage::timeline::{BlockState, BlockSummary};
use telemetry::tracking::{Question, Resources};

use super::reports::Reporter;

impl Reporter {
    /// Nodes that are down are missing.
    pub(crate) async fn gather_resources(&self) -> BTreeMap<NodeId, Resources> {
        let all = self.gather_queries(&TenantScope::All, Question::Resources).await.reports;
        all.into_iter().filter_map(|(node, report)| Some((node, report.resources?))).collect()
    }

    pub(super) fn resources(&self) -> Option<Resources> {
        let blocks = self.local.list().into_iter();
        let blocks = blocks.map(|meta| BlockSummary::of(&meta, BlockState::Ok).span.bytes);
        let of_head = self.head.journal().stats().bytes + self.head.spilled_bytes();
        Some(Resources {
            memory_bytes: env::resident_bytes()?,
            memory_limit_bytes: self
                .metrics
                .memory_limit
                .get()
                .try_into()
                .ok()
                .filter(|it| *it > 0),
            disk_bytes: of_head + blocks.sum::<u64>(),
            disk_free_bytes: self.head.disk_free_bytes(),
        })
    }
}
