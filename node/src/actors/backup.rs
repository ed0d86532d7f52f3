//! Upload's worker that keeps the backup of the cluster's state in the bucket up to date.

use std::sync::Arc;

use cluster::ClusterState;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::{Duration, Instant};

use super::Services;
use crate::blocks::backup::Saved;

/// Time between two checks for changes.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// An unchanged backup is rewritten this often, in case something has removed or replaced it.
const REWRITE_EVERY: Duration = Duration::from_secs(3_600);

pub(super) struct BackupActor(pub Services);

#[derive(Default)]
pub(super) struct Progress {
    is_owner: bool,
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
    fn is_due(&mut self, state: Arc<ClusterState>, period: Duration) -> bool {
        let is_covered = Arc::ptr_eq(&self.covers, &state)
            || state.settings.bucket_claim == self.covers.settings.bucket_claim
                && state.backup() == self.saved.state;
        self.covers = state;
        !is_covered || self.heartbeat_at.elapsed() >= period
    }
}

impl Actor for BackupActor {
    type Msg = ();
    type State = Progress;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, _: ()) -> Result<Progress, ActorProcessingErr> {
        myself.send_after(CHECK_EVERY, || ());
        Ok(Progress::default())
    }

    async fn handle(
        &self,
        myself: ActorRef<()>,
        _: (),
        progress: &mut Progress,
    ) -> Result<(), ActorProcessingErr> {
        let is_owner = self.0.blocks.shipping().is_some_and(|it| it.listings().is_owner());
        if !std::mem::replace(&mut progress.is_owner, is_owner) && is_owner {
            tracing::info!("this node may now change the bucket");
        }
        let mut pause = CHECK_EVERY;
        let saved = save_if_due(&self.0, &mut progress.last).await;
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
        myself.send_after(pause, || ());
        Ok(())
    }
}

async fn save_if_due(
    services: &Services,
    last: &mut Option<Last>,
) -> Result<(), storage::StorageError> {
    let Services { cluster, blocks, .. } = services;
    let Some(shipping) = blocks.shipping() else { return Ok(()) };
    let state = cluster.state();
    // The leader cannot reach the private directories of other nodes.
    let is_responsible = cluster.leads() || shipping.is_private();
    let is_able =
        state.keeps_backups() && cluster.lease().valid() && shipping.listings().is_owner();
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
    let period = shipping.listings().heartbeat_period();
    if last.as_mut().is_some_and(|last| !last.is_due(state.clone(), period)) {
        return Ok(());
    }
    let recent = last.take().filter(|last| last.rewritten_at.elapsed() < REWRITE_EVERY);
    let rewritten_at = recent.as_ref().map_or_else(Instant::now, |last| last.rewritten_at);
    let heartbeat_at = Instant::now();
    let saved = shipping.listings().save_backup(recent.map(|last| last.saved)).await?;
    *last = Some(Last { saved, covers: state, heartbeat_at, rewritten_at });
    Ok(())
}
