//! Tells the blocks of deleted tenants from the others.
//!
//! A name may be used again once its deletion has ended. But an upload or a job that had paused may
//! still bring old samples then. ULIDs give them away: nodes date each new block and each result of
//! a job after the end of the last deletion.

pub(super) mod erasure;

use std::collections::BTreeMap;

use proto::TenantName;
use ulid::Ulid;

use super::listing::{ListedBlock, Listing};
use crate::block::ReadOptions;

/// When the deletion of each tenant ended, in milliseconds since 1970; `None` while it goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedTenants(pub BTreeMap<TenantName, Option<i64>>);

/// A block with samples of a deleted tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedBlock {
    /// The block.
    pub ulid: Ulid,
    /// Its tenant.
    pub tenant: TenantName,
    /// Whether it has samples of others. Then it may be removed only if the bucket is owned.
    pub is_foreign: bool,
}

impl DeletedTenants {
    pub(super) fn has(&self, tenant: &TenantName, block: &ListedBlock) -> bool {
        match self.0.get(tenant) {
            None => false,
            Some(None) => true,
            Some(Some(ended_ms)) => {
                if journal::planted!("forget-ended-deletion") {
                    return false;
                }
                if block.has_only_samples_of_nodes() {
                    return block.origins().all(|(_, id)| id.timestamp_ms() as i64 <= *ended_ms);
                }
                // Imported and foreign samples that arrive later are meant to be read, and their
                // sources may be of any age. So only the start of a job tells. A block that does
                // not name its tenant may have had another one until it was adopted anew.
                block.is_result
                    && block.ulid.timestamp_ms() as i64 <= *ended_ms
                    && block.labels.values().any(|value| value == tenant.as_str())
            }
        }
    }

    fn tenant_of(&self, block: &ListedBlock, options: &ReadOptions) -> Option<TenantName> {
        if self.0.is_empty() || !block.has_meta {
            return None;
        }
        options.tenant_of(&block.labels).ok().filter(|tenant| self.has(tenant, block))
    }

    /// Their blocks in a list.
    pub fn blocks_in(&self, listing: &Listing, options: &ReadOptions) -> Vec<DeletedBlock> {
        let found = listing.blocks.values().filter_map(|block| {
            let tenant = self.tenant_of(block, options)?;
            let is_foreign = !block.has_only_samples_of_nodes() && !block.is_imported();
            Some(DeletedBlock { ulid: block.ulid, tenant, is_foreign })
        });
        found.collect()
    }

    /// Makes a list forget that their blocks have vanished: that was no accident.
    pub fn excuse(&self, listing: &mut Listing, options: &ReadOptions) {
        listing.vanished.blocks.retain(|gone| self.tenant_of(&gone.block, options).is_none());
    }

    /// Whether a list still misses blocks of theirs.
    pub fn are_missed(&self, listing: &Listing, options: &ReadOptions) -> bool {
        listing.vanished.blocks.iter().any(|gone| self.tenant_of(&gone.block, options).is_some())
    }

    /// The least time for the ULID of a new block.
    pub fn new_blocks_from_ms(&self) -> i64 {
        self.0.values().flatten().max().map_or(0, |ended_ms| ended_ms.saturating_add(1))
    }
}

impl Listing {
    /// Numbers of a tenant's blocks: the cluster's own, and those of others.
    pub fn count_blocks(&self, tenant: &TenantName, options: &ReadOptions) -> (usize, usize) {
        let blocks = DeletedTenants([(tenant.clone(), None)].into()).blocks_in(self, options);
        let foreign = blocks.iter().filter(|block| block.is_foreign).count();
        (blocks.len() - foreign, foreign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_the_end_only_blocks_of_nodes_with_none_but_old_sources_count() {
        let tenant = TenantName::new("a").unwrap();
        // End of the deletion, whether nodes wrote the block, the times of its sources.
        for (ended_ms, is_of_nodes, times, expected) in [
            (None, false, &[99][..], true),
            (Some(10), true, &[9, 10], true),
            (Some(10), true, &[9, 11], false),
            (Some(10), false, &[9], false),
        ] {
            let block = ListedBlock {
                sources: times.iter().map(|time_ms| Ulid::from_parts(*time_ms, 1)).collect(),
                origin: is_of_nodes.then_some(crate::bucket::origin::Origin::Nodes),
                is_of_nodes,
                has_meta: true,
                ..ListedBlock::default()
            };
            let deleted = DeletedTenants([(tenant.clone(), ended_ms)].into());
            assert_eq!(deleted.has(&tenant, &block), expected, "{ended_ms:?} {times:?}");
            assert!(!deleted.has(&TenantName::new("b").unwrap(), &block));
        }
    }

    #[test]
    fn the_result_of_a_job_that_began_before_the_end_is_old_whatever_its_sources() {
        let tenant = TenantName::new("a").unwrap();
        let deleted = DeletedTenants([(tenant.clone(), Some(10))].into());
        for (is_result, began_ms, label, expected) in [
            (true, 10, "a", true),
            (true, 11, "a", false),
            (false, 10, "a", false),
            (true, 10, "adopted", false),
        ] {
            let block = ListedBlock {
                ulid: Ulid::from_parts(began_ms, 1),
                sources: vec![Ulid::from_parts(1, 1), Ulid::from_parts(99, 1)],
                labels: std::sync::Arc::new([("tenant_id".to_owned(), label.to_owned())].into()),
                is_result,
                has_meta: true,
                ..ListedBlock::default()
            };
            assert_eq!(deleted.has(&tenant, &block), expected, "{is_result} {began_ms} {label}");
        }
    }
}
