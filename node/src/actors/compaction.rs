//! The compaction actor owns the cuts of the head into blocks, with the checkpoints that shorten
//! the journal; the retention of local blocks; merges, downsampling and expiry; and the deletion of
//! tenants.

use super::Services;
use super::cut::{self, CutActor};
use super::deletion::DeletionActor;
use super::merge::MergeActor;
use super::periodic::Repeating;
use super::supervisor::{Policy, Supervisor};
use super::ticking::{Job, TickingActor};
use crate::error::NodeError;

/// Samples stay in head and journal while cuts fail, so writes go on until the head is full.
const POLICY: Policy = Policy { actor: "compaction", restarts_max: None };

pub(super) async fn start(services: &Services) -> Result<Supervisor, NodeError> {
    let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
    let arguments = cut::Arguments { services: services.clone(), upload: Default::default() };
    supervisor.add("cut", move || (CutActor, arguments.clone())).await?;
    supervisor.add("retention", TickingActor::maker(Job::Retire, services)).await?;
    let merge = MergeActor(services.clone());
    supervisor.add("merge", move || (Repeating(merge.clone()), merge.0.sync_interval)).await?;
    supervisor.repeat("deletion", DeletionActor(services.clone())).await?;
    Ok(supervisor)
}
