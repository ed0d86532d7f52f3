//! Upload's worker that keeps the backup of the cluster's state in the bucket up to date.

use std::sync::Arc;

use blocks::backup::Saved;
use blocks::permit::ActAsOwner;
use cluster::ClusterState;
use tokio::time::{Duration, Instant};

use super::Services;
use super::periodic::{Passed, Periodic};

/// Time between two checks for changes.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// An unchanged backup is rewritten this often, in case something has removed or replaced it.
const REWRITE_EVERY: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub(super) struct BackupActor(pub Services);

#[derive(Default)]
pub(super) struct Progress {
    was_able: bool,
    last: Option<Last>,
}

/// The last backup that this node wrote.
struct Last {
    saved: Saved,
    /// The newest state that is known to need no other backup.
    covers: Arc<ClusterState>,
    heartbeat_at: Instant,
    rewritten_at: Instant,
}

impl Last {
    fn is_due(&self, state: &Arc<ClusterState>, period: Duration) -> bool {
        let is_covered = Arc::ptr_eq(&self.covers, state)
            || state.settings.bucket_claim == self.covers.settings.bucket_claim
                && state.backup() == self.saved.state;
        !is_covered || self.heartbeat_at.elapsed() >= period
    }
}

impl Periodic for BackupActor {
    type State = Progress;

    async fn pass(&self, progress: &mut Progress) -> Passed {
        let mut pause = CHECK_EVERY;
        let saved = save_if_due(&self.0, progress).await;
        let was_failing = self.0.metrics.backup_failing.set(saved.is_err().into()) != 0;
        if let Err(error) = saved {
            // A restart of the leader can interrupt one attempt.
            let text = "the backup of the cluster's state was not written";
            match was_failing {
                true => tracing::error!(%error, "{text}"),
                false => tracing::warn!(%error, "{text}"),
            }
            pause = RETRY_MAX.min(self.0.sync_interval).max(CHECK_EVERY);
        }
        Ok(pause)
    }
}

async fn save_if_due(
    services: &Services,
    Progress { was_able, last }: &mut Progress,
) -> Result<(), storage::StorageError> {
    let Services { cluster, blocks, .. } = services;
    let Some(shipping) = blocks.shipping() else { return Ok(()) };
    let state = cluster.state();
    // The leader cannot reach the private directories of other nodes.
    let is_responsible = cluster.leads() || shipping.is_private();
    let is_able = blocks.custody().check::<ActAsOwner>().is_ok();
    if !std::mem::replace(was_able, is_able) && is_able {
        tracing::info!("this node may now change the bucket");
    }
    // Any node that has been running can tell one that starts, which may be the leader.
    if is_able
        && state.wants_generation()
        && let Err(error) = cluster.next_generation(0).await
    {
        tracing::debug!(%error, "a node that has started was not told that the run goes on");
    }
    if !is_responsible || !is_able {
        *last = None;
        return Ok(());
    }
    let backups = &shipping.listings().backups;
    if let Some(last) = last.as_mut().filter(|last| !last.is_due(&state, backups.period())) {
        last.covers = state;
        return Ok(());
    }
    let recent = last.take().filter(|last| last.rewritten_at.elapsed() < REWRITE_EVERY);
    let rewritten_at = recent.as_ref().map_or_else(Instant::now, |last| last.rewritten_at);
    let heartbeat_at = Instant::now();
    let permit = blocks.custody().request_permit().await?;
    let saved = backups.save(permit, recent.map(|last| last.saved)).await?;
    *last = Some(Last { saved, covers: state, heartbeat_at, rewritten_at });
    Ok(())
}
