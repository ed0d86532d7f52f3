//! Erases deleted series. Each node clears its own disk, and the leader searches the bucket.
//! `cluster/src/state/series_deletions.rs` says when a deletion is done.

use std::sync::Arc;

use blocks::agreed::leased_ms;
use blocks::messages::Purge;
use blocks::permit::{ActAsOwner, CleanDisk, Permit};
use blocks::series_erasure::{BucketSearch, Erasures, Searched};
use cluster::Answer;
use cluster::state::{Correction, DeletionChange, DeletionPhase, Findings};
use env::error::NodeError;
use env::run_blocking;
use storage::StorageError;

use super::Services;

/// Tenants read this, and the error may be about the data of another one.
const FAILED: &str = "erasing failed (see the node's log)";

/// Clears this node's disk. It runs between jobs, so no earlier job can bring samples back.
#[derive(Default)]
pub(super) struct DiskErasure {
    searched: Searched,
    /// The log entry for whose deletions this process has cleared the journal.
    journal_through: Option<u64>,
}

impl DiskErasure {
    pub(super) async fn advance(&mut self, services: &Services) {
        // In this order: without a lease the state may be old, and lack this node's own report.
        let Ok(permit) = services.blocks.custody().permit() else { return };
        let Some(erasures) = Erasures::of(services.cluster.state()) else {
            return;
        };
        let erasures = Arc::new(erasures);
        let findings = self.erase(&permit, services, &erasures).await.unwrap_or_else(|error| {
            tracing::error!(%error, "deleted series are not erased yet; retrying");
            let mut findings = reported(services).unwrap_or_default();
            let open = erasures.not_cleared(&findings).into_iter();
            findings.left.extend(open.map(|id| (id, vec![FAILED.to_owned()])));
            findings
        });
        report(services, findings).await;
    }

    async fn erase(
        &mut self,
        permit: &Permit<CleanDisk>,
        services: &Services,
        erasures: &Arc<Erasures>,
    ) -> Result<Findings, NodeError> {
        self.request_purge(services, erasures).await?;
        let Services { blocks, metrics, .. } = services;
        let mut findings = erasures.nothing_found();
        let mut remnants =
            blocks.erase_from_blocks(permit, erasures, &mut self.searched, metrics).await?;
        // Last, since a block may be set aside or half deleted until then.
        if !is_reported_clear(services, erasures) {
            let before = reported(services).unwrap_or_default();
            blocks.erase_set_aside(erasures, &before, &mut remnants).await?;
            blocks.remove_leftovers(permit).await?;
        }
        remnants.report(&mut findings);
        findings.cached = blocks.erase_from_cache(erasures);
        Ok(findings)
    }

    /// The journal may have series that left the head long ago, so it is rewritten in any case.
    async fn request_purge(
        &mut self,
        services: &Services,
        erasures: &Arc<Erasures>,
    ) -> Result<(), NodeError> {
        let head = services.head.clone();
        let own = erasures.clone();
        // A cut that began before the deletion was final has added its blocks by then.
        let cuts = services.blocks.lock_cuts().await;
        let found = run_blocking(&*services.threads, move || own.find_in(&head)).await??;
        drop(cuts);
        let is_reported = is_reported_clear(services, erasures);
        if found.deletions.is_empty()
            && (is_reported || self.journal_through == Some(erasures.through))
        {
            return Ok(());
        }
        self.journal_through = None;
        erasures.tombstones.keys().for_each(|tenant| services.metrics.forget_messages(tenant));
        if !found.deletions.is_empty() {
            // After a crash, only this report would show that the journal has more than the head.
            let mut findings = reported(services).unwrap_or_default();
            let places = vec!["the head and the journal".to_owned()];
            findings.left.extend(found.deletions.into_iter().map(|id| (id, places.clone())));
            if !report(services, findings).await {
                return Err(StorageError::Invalid("the leader does not respond".to_owned()).into());
            }
        }
        services.blocks.mail.purge(Purge::Series(erasures.clone())).await?;
        self.journal_through = Some(erasures.through);
        tracing::info!("the head and the journal have nothing left of deleted series");
        Ok(())
    }
}

/// Queries of corrected times warn until this node has listed the bucket again.
pub(super) fn list_revisions(services: &Services) {
    let state = services.cluster.state();
    let all = state.series_deletions().filter(|it| it.correction == Some(Correction::Replacing));
    let last_ms = all.map(|it| it.created_ms).max();
    let last_ms = last_ms.filter(|last_ms| Some(*last_ms) < leased_ms(&services.cluster));
    if let (Some(last_ms), Some(shipping)) = (last_ms, services.blocks.shipping()) {
        shipping.listings().request_list_since(last_ms);
    }
}

fn reported(services: &Services) -> Option<Findings> {
    let state = services.cluster.state();
    let own = state.findings_on_disks().find(|(node, _)| *node == services.cluster.node_id());
    own.map(|(_, findings)| findings.clone())
}

fn is_reported_clear(services: &Services, erasures: &Erasures) -> bool {
    reported(services).is_some_and(|it| it.through >= erasures.through && it.left.is_empty())
}

/// Returns whether the cluster has these findings now.
async fn report(services: &Services, findings: Findings) -> bool {
    reported(services).as_ref() == Some(&findings)
        || propose(services, DeletionChange::OnDisk(services.cluster.node_id(), findings)).await
}

async fn propose(services: &Services, change: DeletionChange) -> bool {
    let answer = services.cluster.change_deletions(change).await;
    let is_done = matches!(answer, Ok(Answer::Done));
    if !is_done {
        tracing::debug!(?answer, "a step of a deletion of series was not reported");
    }
    is_done
}

/// The leader makes deletions final and searches the bucket. A node with a bucket of its own
/// searches that itself.
pub(super) async fn lead(
    services: &Services,
    search: &mut BucketSearch,
) -> Result<(), StorageError> {
    let Services { cluster, blocks, metrics, .. } = services;
    let now_ms = leased_ms(cluster);
    let state = cluster.state();
    let erasing = state.series_deletions().filter(|it| it.phase == DeletionPhase::Erasing).count();
    metrics.series_erasing.set(erasing as i64);
    let is_owner = blocks.custody().check::<ActAsOwner>().is_ok();
    let Some(time_ms) = now_ms.filter(|_| is_owner) else { return Ok(()) };
    let ids = if cluster.leads() { blocks.due_deletions(&state, time_ms) } else { Vec::new() };
    if !ids.is_empty() {
        // The state of restored disks may lack an undo that the bucket has on record.
        let _: Permit<ActAsOwner> = blocks.custody().request_permit().await?;
        tracing::info!(ids = ids.join(","), "the time to undo deletions of series is over");
        propose(services, DeletionChange::Finalize { ids, time_ms }).await;
    }
    let node = cluster.node_id();
    let shipping = blocks.shipping().filter(|shipping| cluster.leads() || shipping.is_private());
    let Some(shipping) = shipping else { return Ok(()) };
    let Some(erasures) = Erasures::of(cluster.state()) else { return Ok(()) };
    let Some(findings) = search.advance(blocks, shipping, &erasures, time_ms).await? else {
        return Ok(());
    };
    let is_known = cluster.state().findings_in_bucket_of(node) == Some(&findings);
    if !is_known && !propose(services, DeletionChange::InBucket(node, findings)).await {
        search.repeat();
    }
    Ok(())
}
