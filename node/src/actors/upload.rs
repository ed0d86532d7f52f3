//! The upload actor owns the shipping of blocks, the list of the bucket and the backup in it.

use super::Services;
use super::backup::BackupActor;
use super::supervisor::{Policy, Supervisor, WorkerRef};
use super::ticking::{Job, Message, TickingActor};
use crate::error::NodeError;

/// Blocks wait on the disk while uploads fail, so writes go on.
const POLICY: Policy = Policy { actor: "upload", restarts_max: None };

pub(super) struct Upload {
    supervisor: Supervisor,
    /// Other actors tell this worker of new blocks.
    pub shipping: WorkerRef<Message>,
}

impl Upload {
    pub(super) async fn start(services: &Services) -> Result<Upload, NodeError> {
        let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
        supervisor.add("listing", TickingActor::maker(Job::List, services)).await?;
        let shipping =
            supervisor.add("shipping", TickingActor::maker(Job::Upload, services)).await?;
        let of_backup = services.clone();
        supervisor.add("backup", move || (BackupActor(of_backup.clone()), ())).await?;
        Ok(Upload { supervisor, shipping })
    }

    /// Cancels uploads. The next start repeats them.
    pub(super) async fn stop(self) {
        self.supervisor.stop().await;
    }
}
