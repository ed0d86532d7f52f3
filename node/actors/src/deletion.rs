//! Compaction's worker for deleted tenants. Each node clears its head and disk, and the leader
//! clears the bucket. `cluster/src/state/deletions.rs` says when a deletion ends.
//! The worker also has the leader's part in the [`erasure`] of series.

use std::collections::BTreeMap;
use std::time::Duration;

use blocks::ClearedRecord;
use blocks::messages::Purge;
use blocks::permit::{ActAsOwner, ClearTenants};
use blocks::series_erasure::BucketSearch;
use blocks::trash::line_of;
use cluster::state::Deletion;
use cluster::{ClusterState, Command};
use env::error::NodeError;
use env::run_blocking;
use proto::TenantName;
use storage::StorageError;
use storage::bucket::{Trash, TrashReason};
use ulid::Ulid;

use super::Services;
use super::erasure;
use super::periodic::{Passed, Periodic};

/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Pause after a failure. An attempt may cut the head and write a checkpoint.
const RETRY: Duration = Duration::from_secs(15);
/// A bucket that hangs must not keep a tenant on the disk.
const ABORT_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct DeletionActor(pub Services);

#[derive(Default)]
pub(super) struct Progress {
    /// Read when it is first needed.
    record: Option<ClearedRecord>,
    /// Blocks of deleted tenants that have left the disk, and may have files in the bucket.
    unfinished: BTreeMap<Ulid, TenantName>,
    /// Cluster time when blocks were last deleted in the bucket. An older list still has them.
    deleted_ms: Option<i64>,
    /// By deletion: since when no member uploads its tenant's blocks, in cluster time.
    cleared_ms: BTreeMap<u64, i64>,
    /// What the bucket was last searched for: the time of the list, and the state.
    searched: Option<(i64, u64)>,
    announced: Vec<Trash>,
    series: BucketSearch,
}

impl Periodic for DeletionActor {
    type State = Progress;

    async fn pass(&self, progress: &mut Progress) -> Passed {
        let mut pause = CHECK_EVERY;
        super::erasure::list_revisions(&self.0);
        if let Err(error) = progress.advance(&self.0).await {
            tracing::error!(%error, "a deleted tenant is not gone yet; it is tried again");
            pause = RETRY;
        }
        if let Err(error) = erasure::lead(&self.0, &mut progress.series).await {
            tracing::error!(%error, "the bucket could not be searched for deleted series; retrying");
            pause = RETRY;
        }
        if let Err(error) = self.0.blocks.move_cutoffs().await {
            tracing::warn!(%error, "retention rules have not advanced; retrying");
            pause = RETRY;
        }
        Ok(pause)
    }
}

impl Progress {
    async fn advance(&mut self, services: &Services) -> Result<(), NodeError> {
        // In this order: without a lease the state may be old, and lack this node's own report.
        let is_refused = services.blocks.custody().check::<ClearTenants>().is_err();
        let state = services.cluster.state();
        let open = state.deletions().values().filter(|deletion| deletion.ended_ms.is_none());
        services.metrics.tenants_deleting.set(open.count() as i64);
        if is_refused || state.deletions().is_empty() {
            return Ok(());
        }
        self.clear_node(services, &state).await?;
        let reported = self.report_cleared(services, &state).await;
        self.clear_bucket(services, &state).await?;
        reported
    }

    /// Clears head and disk of the deletions that this disk has not seen yet.
    async fn clear_node(
        &mut self,
        services: &Services,
        state: &ClusterState,
    ) -> Result<(), NodeError> {
        let record = match &mut self.record {
            Some(record) => record,
            none => none.insert(services.blocks.read_cleared_record().await?),
        };
        let due = state.tenants_to_clear(services.cluster.node_id());
        let new = due.filter(|(tenant, deletion)| !record.has(tenant, deletion));
        let tenants: Vec<TenantName> = new.flat_map(|(name, _)| TenantName::new(name)).collect();
        if !tenants.is_empty() {
            clear_tenants(&mut self.unfinished, services, &tenants).await?;
        }
        if record.add(state.deletions()) {
            let record = record.clone();
            if let Err(error) = run_blocking(&*services.threads, move || record.write()).await? {
                tracing::warn!(%error, "a snapshot of this disk would clear deleted tenants again");
            }
        }
        Ok(())
    }

    /// Reports that this node is cleared, once none of its work can bring the tenants back.
    async fn report_cleared(
        &mut self,
        services: &Services,
        state: &ClusterState,
    ) -> Result<(), NodeError> {
        let blocks = &services.blocks;
        let node = services.cluster.node_id();
        let numbers = state.tenants_to_clear(node).map(|(_, deletion)| deletion.number);
        let Some(number) = numbers.max() else { return Ok(()) };
        if blocks.has_running_job(|tenant| state.must_clear(node, tenant))
            || blocks.is_uploading(&self.unfinished)
            || !self.unfinished.is_empty() && blocks.custody().check::<ActAsOwner>().is_err()
        {
            return Ok(());
        }
        let Ok(permit) = blocks.custody().permit() else { return Ok(()) };
        blocks.remove_leftovers(&permit).await?;
        blocks.erase_leftovers(self.unfinished.clone()).await?;
        self.unfinished.clear();
        tracing::info!(number, "this node has nothing left of deleted tenants");
        propose(services, Command::Cleared { node, number }).await;
        Ok(())
    }

    fn announce_trash(&mut self, services: &Services) {
        let mut trash = services.blocks.trash().unwrap_or_default();
        trash.retain(|one| one.reason == TrashReason::DeletedTenant);
        let bytes: u64 = trash.iter().map(|one| one.amount.bytes).sum();
        services.metrics.bucket_trash.set(bytes as i64);
        for new in trash.iter().filter(|one| !self.announced.contains(one)) {
            tracing::warn!(audit = true, what = line_of(new), "hidden, and going to be deleted");
        }
        self.announced = trash;
    }

    /// Goes on after the end of a deletion: an upload or a job that had paused may bring a block.
    async fn clear_bucket(
        &mut self,
        services: &Services,
        state: &ClusterState,
    ) -> Result<(), StorageError> {
        let Services { cluster, blocks, .. } = services;
        let shipping =
            blocks.shipping().filter(|shipping| cluster.leads() || shipping.is_private());
        let shipping = shipping.filter(|_| blocks.custody().check::<ActAsOwner>().is_ok());
        let Some((shipping, now_ms)) = shipping.zip(cluster.lease().cluster_time_ms()) else {
            services.metrics.bucket_trash.set(0);
            return Ok(());
        };
        let listings = shipping.listings();
        let mut open = state.deletions().clone();
        open.retain(|_, deletion| deletion.ended_ms.is_none() && !deletion.has_left_bucket);
        open.retain(|_, deletion| state.uncleared(deletion).next().is_none());
        self.cleared_ms.retain(|number, _| open.values().any(|one| one.number == *number));
        for deletion in open.values() {
            self.cleared_ms.entry(deletion.number).or_insert(now_ms);
        }
        // If cluster time was set back, no list would do for a long time.
        let times = self.cleared_ms.values_mut().chain(&mut self.deleted_ms);
        let since_ms = times.map(|time_ms| std::mem::replace(time_ms, now_ms.min(*time_ms))).max();
        if since_ms.is_some_and(|since_ms| !listings.request_list_since(since_ms + 1)) {
            return Ok(());
        }
        self.deleted_ms = None;
        let search = (listings.listed_ms(), cluster.applied());
        if self.searched == Some(search) {
            return Ok(());
        }
        self.announce_trash(services);
        let deleted = blocks.clear_bucket().await;
        if !matches!(deleted, Ok(0)) {
            self.deleted_ms = cluster.lease().cluster_time_ms();
            tracing::info!(blocks = deleted?, "worked on blocks of deleted tenants in the bucket");
            return Ok(());
        }
        open.retain(|name, _| {
            TenantName::new(name).is_ok_and(|name| blocks.has_left_bucket(&name))
        });
        if !open.is_empty() {
            finish(services, open).await?;
        }
        self.searched = Some(search);
        Ok(())
    }
}

async fn clear_tenants(
    unfinished: &mut BTreeMap<Ulid, TenantName>,
    services: &Services,
    tenants: &[TenantName],
) -> Result<(), NodeError> {
    let blocks = &services.blocks;
    unfinished.append(&mut blocks.unfinished_uploads(tenants));
    // A crash would forget these blocks once they have left the disk. The report repeats this.
    let _ = tokio::time::timeout(ABORT_TIME_MAX, blocks.erase_leftovers(unfinished.clone())).await;
    blocks.mail.purge(Purge::Tenants(tenants.to_vec())).await?;
    blocks.trim_spared(tenants).await?;
    tenants.iter().for_each(|tenant| services.metrics.forget_tenant(tenant));
    let tracker = services.metrics.tracker.clone();
    run_blocking(&*services.threads, move || tracker.reads.save()).await?;
    Ok(())
}

/// Deletes what failed deletions and killed jobs have left of tenants whose blocks are gone.
async fn finish(services: &Services, open: BTreeMap<String, Deletion>) -> Result<(), StorageError> {
    let leftovers = services.blocks.leftovers().await?;
    let mut outcome = Ok(());
    for (name, deletion) in open {
        let mut own = leftovers.clone();
        own.retain(|_, tenant| tenant.as_str() == name);
        match services.blocks.erase_leftovers(own).await {
            Ok(()) => propose(services, Command::LeftBucket { number: deletion.number }).await,
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// If it is lost, a later check proposes it again.
async fn propose(services: &Services, command: Command) {
    if let Err(error) = services.cluster.propose(command).await {
        tracing::debug!(%error, "a step of a deletion was not reported");
    }
}
