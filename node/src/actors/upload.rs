//! The upload actor owns the shipping of blocks, and the bucket's list, markers and backup.

use super::Services;
use super::backup::BackupActor;
use super::supervisor::{Policy, Supervisor};
use super::takeover::TakeoverActor;
use super::ticking::{Job, TickingActor};
use crate::error::NodeError;

/// Blocks wait on the disk while uploads fail, so writes go on.
const POLICY: Policy = Policy { actor: "upload", restarts_max: None };

/// Each duty has its own worker: a slow listing must not delay the heartbeat, and a takeover waits
/// for a listing.
pub(super) async fn start(services: &Services) -> Result<Supervisor, NodeError> {
    let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
    supervisor.add("listing", TickingActor::maker(Job::List, services)).await?;
    supervisor.add("shipping", TickingActor::maker(Job::Upload, services)).await?;
    supervisor.repeat("backup", BackupActor(services.clone())).await?;
    supervisor.repeat("takeover", TakeoverActor(services.clone())).await?;
    Ok(supervisor)
}
