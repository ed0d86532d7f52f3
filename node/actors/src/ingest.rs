//! The ingest actor owns the lanes, which append to the head, and the journal, which makes their
//! appends durable.

use std::sync::Arc;
use std::time::Duration;

use env::error::NodeError;
use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use storage::head::Head;
use write::lanes::{LaneReader, run_lane};

use super::Services;
use super::journal::{self, JournalActor};
use super::supervisor::{Policy, Supervisor};

/// After a failure, only the replay at the next start can tell what is on the disk. A lane that
/// panics ends the process for the same reason.
const POLICY: Policy = Policy { actor: "ingest", restarts_max: Some(0) };

/// Longest time for the checkpoint before a stop. Kubernetes kills a pod after 30 s by default.
const LAST_CHECKPOINT_MAX: Duration = Duration::from_secs(15);

pub(super) struct Ingest {
    supervisor: Supervisor,
    lanes: Vec<AbortHandle>,
    head: Arc<Head>,
}

impl Ingest {
    pub(super) async fn start(
        services: &Services,
        readers: Vec<LaneReader>,
    ) -> Result<Ingest, NodeError> {
        let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
        let arguments =
            journal::Arguments { head: services.head.clone(), threads: services.threads.clone() };
        supervisor.add("journal", move || (JournalActor, arguments.clone())).await?;
        let readers = readers.into_iter().enumerate();
        let lanes = readers.map(|(index, reader)| start_lane(services, index, reader));
        let lanes = lanes.collect::<Result<_, _>>()?;
        Ok(Ingest { supervisor, lanes, head: services.head.clone() })
    }

    /// Ends the lanes, and syncs and closes the journal.
    pub(super) async fn stop(self) {
        self.lanes.iter().for_each(AbortHandle::abort);
        if self.head.wants_last_checkpoint() {
            last_checkpoint(&self.head).await;
        }
        self.supervisor.stop().await;
        let journal = self.head.journal();
        journal.close();
        if let Err(error) = journal.commit() {
            tracing::error!(%error, "the journal could not be synced on the way out");
        }
    }
}

/// Spares the next start the replay of single samples. Nothing is lost if it does not finish.
async fn last_checkpoint(head: &Head) {
    let Ok(done) = tokio::time::timeout(LAST_CHECKPOINT_MAX, head.checkpoint()).await else {
        return tracing::warn!("no time for a last checkpoint, so the next start takes longer");
    };
    if let Err(error) = done.and_then(|done| head.finish_checkpoint(done)) {
        tracing::warn!(%error, "the last checkpoint failed, so the next start takes longer");
    }
}

fn start_lane(
    services: &Services,
    index: usize,
    mut reader: LaneReader,
) -> Result<AbortHandle, NodeError> {
    let head = services.head.clone();
    let (work, handle) = abortable(async move { run_lane(&head, &mut reader).await });
    let started = services.threads.spawn(&format!("lane-{index}"), work.map(drop).boxed());
    started.map_err(|error| NodeError::Internal(format!("no thread for a lane: {error}")))?;
    Ok(handle)
}
