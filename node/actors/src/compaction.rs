//! The compaction actor owns the cuts of the head into blocks, with the checkpoints that shorten
//! the journal; the retention of local blocks; merges, downsampling and expiry; and the deletion of
//! tenants.

use env::error::NodeError;
use storage::head::HeadOwner;

use super::Services;
use super::cut::{self, CutActor};
use super::deletion::DeletionActor;
use super::merge::MergeActor;
use super::periodic::Repeating;
use super::retention::RetentionActor;
use super::supervisor::{Policy, Supervisor};

/// Samples stay in head and journal while cuts fail, so writes go on until the head is full.
const POLICY: Policy = Policy { actor: "compaction", restarts_max: None };

pub(super) async fn start(services: &Services, head: HeadOwner) -> Result<Supervisor, NodeError> {
    let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
    let arguments = cut::Arguments { services: services.clone(), head };
    supervisor.add("cut", move || (CutActor, arguments.clone())).await?;
    let retention = RetentionActor(services.clone());
    supervisor.add("retention", move || (Repeating(retention.clone()), retention.pause())).await?;
    let merge = MergeActor(services.clone());
    supervisor.add("merge", move || (Repeating(merge.clone()), merge.0.sync_interval)).await?;
    supervisor.repeat("deletion", DeletionActor(services.clone())).await?;
    Ok(supervisor)
}
