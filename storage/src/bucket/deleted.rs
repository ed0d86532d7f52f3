//! Tells the blocks of deleted tenants from the others.
//!
//! A name may be used again once its deletion has ended. But an upload or a job that had paused may
//! still bring old samples then, and so may a copy of the bucket. ULIDs give them away: nodes date
//! each new block and each result of a job after the end of the last deletion.

pub(super) mod erasure;
pub(super) mod plan;

use std::collections::BTreeMap;

use proto::TenantName;
use ulid::Ulid;

use super::listing::{ListedBlock, Listing};
use crate::block::{ReadOptions, is_tagged_as_backdated};

/// When the deletion of each tenant ended, in milliseconds since 1970; `None` while it goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedTenants(pub BTreeMap<TenantName, Option<i64>>);

/// A block with samples of a deleted tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedBlock {
    pub ulid: Ulid,
    pub tenant: TenantName,
    /// Whether it has samples of others. Then it may be removed only if the bucket is owned.
    pub is_foreign: bool,
}

impl DeletedTenants {
    pub(super) fn has(
        &self,
        tenant: &TenantName,
        block: &ListedBlock,
        options: &ReadOptions,
    ) -> bool {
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
                if block.is_imported() {
                    if journal::planted!("imports-outlive-their-tenant") {
                        return false;
                    }
                    return block.imported_ms() <= *ended_ms;
                }
                // Their sources may be of any age, so only the block's own time tells.
                let is_old = block.ulid.timestamp_ms() as i64 <= *ended_ms;
                if journal::planted!("deletion-takes-adopted-blocks") {
                    return is_old && block.is_result;
                }
                // Blocks of others that arrive later are meant to be read, and so are their
                // rewrites. One that does not name its tenant may have had another one.
                is_old
                    && block.is_result
                    && !is_tagged_as_backdated(block.ulid)
                    && block.labels.contains_key(&options.tenant_label)
            }
        }
    }

    pub(super) fn tenant_of(
        &self,
        block: &ListedBlock,
        options: &ReadOptions,
    ) -> Option<TenantName> {
        if self.0.is_empty() || !block.has_meta {
            return None;
        }
        options.tenant_of(&block.labels).ok().filter(|tenant| self.has(tenant, block, options))
    }

    /// Whether a list has a new block that only older ones can show to be theirs.
    pub(super) fn may_have_new(
        &self,
        listing: &Listing,
        known: &Listing,
        options: &ReadOptions,
    ) -> bool {
        let mut undated = listing.undated_since(known);
        undated.any(|it| options.tenant_of(&it.labels).is_ok_and(|name| self.0.contains_key(&name)))
    }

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
    use crate::block::tests::options;
    use crate::block::{tagged_as_backdated, tagged_as_import};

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
            assert_eq!(
                deleted.has(&tenant, &block, &options()),
                expected,
                "{ended_ms:?} {times:?}"
            );
            assert!(!deleted.has(&TenantName::new("b").unwrap(), &block, &options()));
        }
    }

    #[test]
    fn after_the_end_older_imports_count_and_of_others_only_old_results_that_name_the_tenant() {
        let tenant = TenantName::new("a").unwrap();
        let deleted = DeletedTenants([(tenant.clone(), Some(10))].into());
        let [old, new] = [10, 11].map(|time_ms| Ulid::from_parts(time_ms, 1));
        let import = tagged_as_import(Ulid(1));
        // Whether a job wrote the block, its ULID, its source, and its label with the value `a`.
        for (is_result, ulid, source, label, expected) in [
            (true, old, new, "tenant_id", true),
            (true, new, old, "tenant_id", false),
            (false, old, old, "tenant_id", false),
            (true, old, old, "env", false),
            (true, tagged_as_backdated(old), old, "tenant_id", false),
            (false, old, import, "tenant_id", true),
            (false, new, import, "tenant_id", false),
        ] {
            let block = ListedBlock {
                ulid,
                sources: vec![source],
                labels: std::sync::Arc::new([(label.to_owned(), "a".to_owned())].into()),
                is_result,
                has_meta: true,
                ..ListedBlock::default()
            };
            assert_eq!(deleted.has(&tenant, &block, &options()), expected, "{block:?}");
        }
    }
}
