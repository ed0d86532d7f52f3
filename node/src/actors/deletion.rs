//! Compaction's worker for deleted tenants. Each node clears its head and disk, and the leader
//! clears the bucket. `cluster/src/state/deletions.rs` says when a deletion ends.
//! The worker also has the leader's part in the [`erasure`] of series.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::state::Deletion;
use cluster::{ClusterState, Command};
use proto::TenantName;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use storage::StorageError;
use storage::bucket::{Trash, TrashReason};
use ulid::Ulid;

use super::Services;
use super::erasure;
use super::flush::cut;
use crate::blocks::ClearedRecord;
use crate::blocks::erasing::BucketSearch;
use crate::blocks::permit::{ActAsOwner, ClearTenants};
use crate::blocks::trash::{NO_TRASH_YET, line_of};
use crate::env::run_blocking;
use crate::error::NodeError;

/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Pause after a failure. An attempt may cut the head and write a checkpoint.
const RETRY: Duration = Duration::from_secs(15);
/// A bucket that hangs must not keep a tenant on the disk.
const ABORT_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) struct DeletionActor(pub Services);

pub(super) struct Progress {
    record: ClearedRecord,
    /// Blocks of deleted tenants that have left the disk, and may have files in the bucket.
    unfinished: BTreeMap<Ulid, TenantName>,
    /// Whether a replay would still bring back something that the head has forgotten.
    needs_checkpoint: bool,
    /// Cluster time when blocks were last deleted in the bucket. An older list still has them.
    deleted_ms: Option<i64>,
    /// By deletion: since when no member uploads its tenant's blocks, in cluster time.
    cleared_ms: BTreeMap<u64, i64>,
    /// What the bucket was last searched for: the time of the list, and the state.
    searched: Option<(i64, u64)>,
    announced: Vec<Trash>,
    series: BucketSearch,
}

impl Actor for DeletionActor {
    type Msg = ();
    type State = Progress;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, _: ()) -> Result<Progress, ActorProcessingErr> {
        myself.send_after(CHECK_EVERY, || ());
        Ok(Progress {
            record: self.0.blocks.read_cleared_record().await?,
            unfinished: BTreeMap::new(),
            needs_checkpoint: false,
            deleted_ms: None,
            cleared_ms: BTreeMap::new(),
            searched: None,
            announced: Vec::new(),
            series: BucketSearch::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<()>,
        _: (),
        progress: &mut Progress,
    ) -> Result<(), ActorProcessingErr> {
        let mut pause = CHECK_EVERY;
        if let Err(error) = progress.advance(&self.0).await {
            tracing::error!(%error, "a deleted tenant is not gone yet; it is tried again");
            pause = RETRY;
        }
        if let Err(error) = erasure::lead(&self.0, &mut progress.series).await {
            tracing::error!(%error, "the bucket could not be searched for deleted series; retrying");
            pause = RETRY;
        }
        myself.send_after(pause, || ());
        Ok(())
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
        let due = state.tenants_to_clear(services.cluster.node_id());
        let new = due.filter(|(tenant, deletion)| !self.record.has(tenant, deletion));
        let tenants: Vec<TenantName> = new.flat_map(|(name, _)| TenantName::new(name)).collect();
        if !tenants.is_empty() {
            self.clear_tenants(services, &tenants).await?;
        }
        if self.record.add(state.deletions()) {
            let record = self.record.clone();
            if let Err(error) = run_blocking(&*services.threads, move || record.write()).await? {
                tracing::warn!(%error, "a snapshot of this disk would clear deleted tenants again");
            }
        }
        Ok(())
    }

    async fn clear_tenants(
        &mut self,
        services: &Services,
        tenants: &[TenantName],
    ) -> Result<(), NodeError> {
        let blocks = &services.blocks;
        self.unfinished.append(&mut blocks.unfinished_uploads(tenants));
        // A crash would forget these blocks once they have left the disk. The report repeats this.
        let _ =
            tokio::time::timeout(ABORT_TIME_MAX, blocks.erase_leftovers(self.unfinished.clone()))
                .await;
        let cuts = blocks.lock_cuts().await;
        let permit = blocks.custody().permit().map_err(StorageError::from)?;
        // First, so that a full disk has room for the cut.
        blocks.clear_disk(&permit, tenants).await?;
        self.clear_head(services, tenants).await?;
        blocks.clear_disk(&permit, tenants).await?;
        drop(cuts);
        blocks.trim_spared(tenants).await?;
        tenants.iter().for_each(|tenant| services.metrics.forget_tenant(tenant));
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

    /// Cuts the whole head, since only whole parts can leave it.
    async fn clear_head(
        &mut self,
        services: &Services,
        tenants: &[TenantName],
    ) -> Result<(), NodeError> {
        let head = &services.head;
        let present: Vec<_> =
            tenants.iter().filter(|name| head.has_tenant(name)).cloned().collect();
        // After damage, chunk files may have series that the head does not know.
        let may_have_more = services.damage.frames() > 0 && head.spilled_bytes() > 0;
        if !present.is_empty() || may_have_more {
            self.needs_checkpoint = true;
            cut(&mut head.parts().iter().map(|part| part.id).collect(), services).await;
            let head = head.clone();
            let forget = move || present.iter().try_for_each(|tenant| head.forget_tenant(tenant));
            run_blocking(&*services.threads, forget).await??;
        }
        if let Some(tenant) = tenants.iter().find(|tenant| head.has_tenant(tenant)) {
            return Err(StorageError::Invalid(format!("the head still has {tenant}")).into());
        }
        if self.needs_checkpoint {
            head.finish_checkpoint(head.checkpoint().await?)?;
            self.needs_checkpoint = false;
        }
        // Else a crash could bring back a part whose blocks are deleted.
        let staged = head.journal().last_staged();
        Ok(head.journal().wait_durable(staged).await.map_err(StorageError::from)?)
    }

    fn announce_trash(&mut self, services: &Services) {
        let mut trash = services.blocks.trash().unwrap_or_default();
        trash.retain(|one| one.reason == TrashReason::DeletedTenant);
        let bytes: u64 = trash.iter().map(|one| one.amount.bytes).sum();
        services.metrics.bucket_trash.set(bytes as i64);
        for new in trash.iter().filter(|one| !self.announced.contains(one)) {
            let what = match services.cluster.state().records_custody() {
                true => line_of(new),
                false => format!("blocks of {}; {NO_TRASH_YET}", new.tenant),
            };
            tracing::warn!(audit = true, what, "hidden, and going to be deleted");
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
        if since_ms.is_some_and(|since_ms| !listings.has_full_list(since_ms + 1)) {
            listings.want();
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
