//! Sums up the listed blocks of each tenant.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::{KeyedMap, TenantName};
use ulid::Ulid;

use super::BucketIndex;
use super::listing::ListedBlock;
use crate::StorageError;
use crate::block::reader::BlockReader;
use crate::timeline::{BlockState, BlockSummary, Span, Timeline};

impl BucketIndex {
    /// The blocks of the tenants that are `wanted`, also marked and damaged ones, in any order.
    pub fn timeline(&self, wanted: impl Fn(&TenantName) -> bool) -> Timeline {
        let listing = self.listing();
        let options = self.options();
        let deleted = self.deleted();
        let damaged: BTreeSet<Ulid> = self.damaged().into_iter().map(|(ulid, _)| ulid).collect();
        // Most blocks share their labels with others.
        let mut by_labels = KeyedMap::default();
        for block in listing.blocks.values().filter(|block| block.has_meta) {
            let (tenant, blocks) =
                by_labels.entry(Arc::as_ptr(&block.labels)).or_insert_with(|| {
                    (options.tenant_of(&block.labels).ok().filter(&wanted), Vec::new())
                });
            if tenant.as_ref().is_some_and(|tenant| !deleted.has(tenant, block, &options)) {
                blocks.push(summary_of(block, damaged.contains(&block.ulid)));
            }
        }
        let mut timeline = Timeline::new();
        for (tenant, blocks) in by_labels.into_values() {
            if let Some(tenant) = tenant.filter(|_| !blocks.is_empty()) {
                timeline.entry(tenant).or_default().extend(blocks);
            }
        }
        timeline
    }

    /// Whether a block is as a node has uploaded it, so that others may have copies of its samples.
    pub fn is_upload(&self, ulid: Ulid) -> bool {
        self.listing().blocks.get(&ulid).is_some_and(|it| it.node.is_some() && it.sources == [ulid])
    }

    /// Whether jobs change a block only after `granary bucket own`.
    pub fn is_foreign(&self, ulid: Ulid) -> bool {
        let listing = self.listing();
        listing
            .blocks
            .get(&ulid)
            .is_some_and(|it| !it.has_only_samples_of_nodes() && !it.is_imported())
    }

    pub(crate) async fn open_listed(&self, ulid: Ulid) -> Result<Arc<BlockReader>, StorageError> {
        let listed = self.listing().blocks.get(&ulid).cloned();
        let listed = listed.ok_or_else(|| StorageError::Invalid(format!("{ulid} is gone")))?;
        self.block(&listed).await
    }
}

fn summary_of(block: &ListedBlock, is_damaged: bool) -> BlockSummary {
    let state = match block.marked_s {
        Some(_) => BlockState::Marked,
        None if is_damaged => BlockState::Damaged,
        None => BlockState::Ok,
    };
    let span = Span {
        resolution_ms: block.resolution_ms,
        from_ms: block.min_time,
        to_ms: block.max_time,
        blocks: 1,
        bytes: block.segments.iter().copied().fold(block.index_bytes, u64::saturating_add),
        // Lists of earlier builds have no levels.
        level: block.level.unwrap_or(u32::from(block.sources == [block.ulid])),
    };
    BlockSummary { ulid: block.ulid, span, state }
}
