//! Removes the blocks of deleted tenants from the disk and from the bucket.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::ClusterState;
use futures::stream::{self, StreamExt, TryStreamExt};
use proto::TenantName;
use storage::StorageError;
use storage::bucket::{DeletedTenants, delete_block};

use super::Blocks;
use crate::env::run_blocking;
use crate::error::NodeError;

/// Blocks that are deleted at the same time.
const DELETIONS_AT_ONCE: usize = 8;
/// Most blocks that are deleted on the strength of one lease and one list.
const ROUND_BLOCKS_MAX: usize = 2_000;

pub(crate) fn deleted_tenants(state: &ClusterState) -> DeletedTenants {
    let all = state.deletions().iter();
    let all = all.filter_map(|(name, one)| Some((TenantName::new(name).ok()?, one.ended_ms)));
    DeletedTenants(all.collect())
}

impl Blocks {
    /// Deletes what unfinished uploads of a tenant have left in the bucket. Without a meta, only
    /// this node knows whose files they are.
    pub(crate) async fn abort_uploads(&self, tenant: &TenantName) -> Result<(), StorageError> {
        let Some(shipping) = &self.shipping else { return Ok(()) };
        for ulid in self.local.of_tenant(tenant) {
            if !shipping.is_uploaded(ulid) {
                shipping.listings().check_owner().await?;
                delete_block(shipping.index().bucket().store().as_ref(), ulid).await?;
            }
        }
        Ok(())
    }

    /// Deletes the local blocks of tenants, and cached pages of blocks that are not read any more.
    pub(crate) async fn clear_disk(
        self: &Arc<Self>,
        tenants: &[TenantName],
    ) -> Result<(), NodeError> {
        let blocks = self.clone();
        let tenants = tenants.to_vec();
        let cleared = run_blocking(&*self.threads, move || {
            for tenant in &tenants {
                let deleted = blocks.local.of_tenant(tenant);
                blocks.local.delete_tenant(tenant)?;
                for shipping in blocks.shipping.iter() {
                    deleted.iter().for_each(|ulid| shipping.forget(*ulid));
                }
            }
            let listed = blocks.shipping.iter().flat_map(|shipping| shipping.index().list());
            blocks.pages.keep_only(&listed.collect::<BTreeSet<_>>());
            Ok::<_, StorageError>(())
        });
        Ok(cleared.await??)
    }

    /// Deletes blocks of deleted tenants that the list has. Returns how many.
    pub(crate) async fn clear_bucket(&self) -> Result<usize, StorageError> {
        let Some(shipping) = &self.shipping else { return Ok(0) };
        // In this order: a list from after the end of a deletion may have new blocks of the name.
        let listing = shipping.index().listing();
        let state = self.cluster.state();
        let owns_foreign = state.settings.owns_foreign && shipping.listings().has_agreed_rule();
        let mut blocks = deleted_tenants(&state).blocks_in(&listing, &shipping.index().options());
        blocks.retain(|block| owns_foreign || !block.is_foreign);
        blocks.truncate(ROUND_BLOCKS_MAX);
        if blocks.is_empty() || !self.cluster.lease().valid() {
            return Ok(0);
        }
        shipping.listings().check_owner().await?;
        let store = shipping.index().bucket().store().as_ref();
        let count = blocks.len();
        let deletions = stream::iter(blocks).map(|block| delete_block(store, block.ulid));
        deletions.buffer_unordered(DELETIONS_AT_ONCE).try_collect::<()>().await?;
        Ok(count)
    }

    /// Whether the list neither has nor misses a block of a tenant.
    pub(crate) fn has_left_bucket(&self, tenant: &TenantName) -> bool {
        let Some(shipping) = &self.shipping else { return false };
        let listing = shipping.index().listing();
        let options = shipping.index().options();
        let deleted = DeletedTenants([(tenant.clone(), None)].into());
        shipping.listings().has_agreed_rule()
            && deleted.blocks_in(&listing, &options).is_empty()
            && !deleted.are_missed(&listing, &options)
    }
}
