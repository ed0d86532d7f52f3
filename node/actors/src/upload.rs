//! The upload actor owns the shipping of blocks, and the bucket's list, markers and backup.

use blocks::Uploader;
use env::error::NodeError;

use super::Services;
use super::backup::BackupActor;
use super::listing::ListingActor;
use super::shipping::ShippingActor;
use super::supervisor::{Policy, Supervisor};
use super::takeover::TakeoverActor;

/// Blocks wait on the disk while uploads fail, so writes go on.
const POLICY: Policy = Policy { actor: "upload", restarts_max: None };

/// Each duty has its own worker: a slow listing must not delay the heartbeat, and a takeover waits
/// for a listing.
pub(super) async fn start(
    services: &Services,
    uploader: Uploader,
) -> Result<Supervisor, NodeError> {
    let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
    supervisor.repeat("listing", ListingActor(services.clone(), uploader.clone())).await?;
    supervisor.repeat("shipping", ShippingActor(services.clone(), uploader.clone())).await?;
    supervisor.repeat("backup", BackupActor(services.clone())).await?;
    supervisor.repeat("takeover", TakeoverActor(uploader)).await?;
    Ok(supervisor)
}
