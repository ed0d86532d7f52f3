//! Removes the blocks of deleted tenants from the disk and from the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use env::error::NodeError;
use env::run_blocking;
use futures::stream::{self, StreamExt};
use proto::TenantName;
use storage::StorageError;
use storage::block::BlockMeta;
use storage::bucket::{DeletedTenants, Removal};
use ulid::Ulid;

use super::Blocks;
use super::permit::{CleanDisk, ClearBucket, ClearTenants, Permit};

mod record;

pub use record::ClearedRecord;

/// Blocks that are deleted at the same time.
const DELETIONS_AT_ONCE: usize = 8;
/// Most blocks that are deleted on the strength of one lease and one list.
const ROUND_BLOCKS_MAX: usize = 2_000;
/// File of the [`ClearedRecord`] in the data directory.
const CLEARED_FILE: &str = "cleared-tenants.json";

impl Blocks {
    pub async fn read_cleared_record(&self) -> Result<ClearedRecord, NodeError> {
        let files = self.files.clone();
        let path = self.local.dir().with_file_name(CLEARED_FILE);
        run_blocking(&*self.threads, move || ClearedRecord::read(files, path)).await
    }

    /// The local blocks of tenants whose upload has not ended. They may have files in the bucket,
    /// and without a meta only this node knows whose those are.
    pub fn unfinished_uploads(&self, tenants: &[TenantName]) -> BTreeMap<Ulid, TenantName> {
        let mut found = BTreeMap::new();
        let Some(shipping) = &self.shipping else { return found };
        for tenant in tenants {
            let blocks = self.local.of_tenant(tenant).into_iter();
            found.extend(
                blocks.filter(|id| !shipping.is_uploaded(*id)).map(|id| (id, tenant.clone())),
            );
        }
        found
    }

    /// Whether an upload of one of these blocks is running.
    pub fn is_uploading(&self, blocks: &BTreeMap<Ulid, TenantName>) -> bool {
        self.shipping.iter().any(|shipping| blocks.keys().any(|id| shipping.is_uploading(*id)))
    }

    /// Whether a job whose tenant `matches` is running, on the disk or in the bucket.
    pub fn has_running_job(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.is_staging(|(_, tenant)| tenant.as_ref().is_some_and(|it| matches(it.as_str())))
            || self.compactor.iter().any(|compactor| compactor.is_running(&matches))
    }

    /// Whether a merge or an upload has a temporary folder for a block and tenant that `matches`.
    fn is_staging(&self, matches: impl Fn(&(Ulid, Option<TenantName>)) -> bool) -> bool {
        self.merging.any(&matches) || self.shipping.iter().any(|it| it.unpacking.any(&matches))
    }

    /// Removes the files that failed cuts, jobs and removals have left. They may be any tenant's.
    pub async fn remove_leftovers(
        self: &Arc<Self>,
        _: &Permit<CleanDisk>,
    ) -> Result<(), NodeError> {
        let _cuts = self.lock_cuts().await;
        let blocks = self.clone();
        let removed = run_blocking(&*self.threads, move || {
            let in_use = |ulid| blocks.is_staging(|(result, _)| *result == ulid);
            blocks.local.remove_leftovers(in_use)?;
            blocks.staging.clear(&*blocks.files)
        });
        Ok(removed.await??)
    }

    /// Deletes what uploads and jobs of deleted tenants have left in the bucket.
    pub async fn erase_leftovers(
        &self,
        blocks: BTreeMap<Ulid, TenantName>,
    ) -> Result<(), StorageError> {
        let steps = blocks.into_iter().map(|(ulid, tenant)| Removal::of_leftover(ulid, tenant));
        self.remove(steps.collect()).await
    }

    /// If one step fails, the others go on.
    async fn remove(&self, steps: Vec<Removal>) -> Result<(), StorageError> {
        let Some(shipping) = self.shipping.as_ref().filter(|_| !steps.is_empty()) else {
            return Ok(());
        };
        let _: Permit<ClearBucket> = self.custody().request_permit().await?;
        let store = shipping.index().bucket().store().as_ref();
        let now_ms = self.cluster.lease().cluster_time_ms().unwrap_or(0);
        let running = stream::iter(steps).map(|step| step.run(store, now_ms));
        let outcomes: Vec<_> = running.buffer_unordered(DELETIONS_AT_ONCE).collect().await;
        outcomes.into_iter().collect()
    }

    /// Deletes the local blocks of tenants, and cached pages of blocks that are not read any more.
    pub async fn clear_disk(
        self: &Arc<Self>,
        _: &Permit<ClearTenants>,
        tenants: &[TenantName],
    ) -> Result<(), NodeError> {
        let blocks = self.clone();
        let tenants = tenants.to_vec();
        let cleared = run_blocking(&*self.threads, move || {
            for tenant in &tenants {
                let mut deleted = blocks.local.of_tenant(tenant);
                let spared = blocks.spared_blocks(tenant);
                if spared.is_empty() {
                    blocks.local.delete_tenant(tenant)?;
                } else {
                    deleted.retain(|ulid| spared.iter().all(|meta| meta.ulid != *ulid));
                    deleted.iter().try_for_each(|ulid| blocks.local.delete(*ulid))?;
                }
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

    /// The blocks with samples that this node accepted before it learned of a tenant's deletion.
    fn spared_blocks(&self, tenant: &TenantName) -> Vec<Arc<BlockMeta>> {
        let mut end_ms = self.cluster.state().spared_after_ms(tenant.as_str());
        if journal::planted!("rollback-clears-new-samples") {
            end_ms = None;
        }
        let Some(end_ms) = end_ms else { return Vec::new() };
        let metas = self.local.of_tenant(tenant).into_iter().filter_map(|id| self.local.meta(id));
        let is_later = |time_ms: i64| time_ms > end_ms;
        metas
            .filter(|it| is_later(it.max_time - 1) && is_later(it.ulid.timestamp_ms() as i64))
            .collect()
    }

    /// Rewrites those blocks without the samples from before the deletion.
    pub async fn trim_spared(self: &Arc<Self>, tenants: &[TenantName]) -> Result<(), NodeError> {
        for tenant in tenants {
            let end_ms = self.cluster.state().spared_after_ms(tenant.as_str());
            for meta in self.spared_blocks(tenant) {
                if Some(meta.min_time) > end_ms {
                    continue;
                }
                self.merge(vec![meta.clone()]).await?;
                if self.local.meta(meta.ulid).is_some() {
                    let text = format!("the block {} of {tenant} is not rewritten yet", meta.ulid);
                    return Err(StorageError::Invalid(text).into());
                }
            }
        }
        Ok(())
    }

    /// Takes the steps that are due for the blocks of deleted tenants. Returns how many.
    pub async fn clear_bucket(&self) -> Result<usize, StorageError> {
        // In this order: a list from after the end of a deletion may have new blocks of the name.
        let listing = self.shipping.as_ref().map(|shipping| shipping.index().listing());
        let Some((listing, rules)) = listing.zip(self.removal_rules()) else { return Ok(0) };
        let mut steps = listing.plan_removals(&rules);
        steps.truncate(ROUND_BLOCKS_MAX);
        let count = steps.len();
        self.remove(steps).await.map(|()| count)
    }

    /// The folders without a meta that name a tenant whose deletion is under way.
    pub async fn leftovers(&self) -> Result<BTreeMap<Ulid, TenantName>, StorageError> {
        let Some(shipping) = &self.shipping else { return Ok(BTreeMap::new()) };
        let store = shipping.index().bucket().store().as_ref();
        let mut found = shipping.index().listing().leftovers(store).await?;
        // After the list: once a deletion has ended, a job may write such a folder again.
        let state = self.cluster.state();
        found.retain(|_, tenant| state.is_deleting(tenant.as_str()));
        Ok(found)
    }

    /// Whether the list neither has nor misses a block of a tenant.
    pub fn has_left_bucket(&self, tenant: &TenantName) -> bool {
        let Some(shipping) = &self.shipping else { return false };
        let listing = shipping.index().listing();
        let options = shipping.index().options();
        let deleted = DeletedTenants([(tenant.clone(), None)].into());
        shipping.listings().has_agreed_rule()
            && deleted.blocks_in(&listing, &options).is_empty()
            && !deleted.are_missed(&listing, &options)
    }
}
