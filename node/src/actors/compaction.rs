//! The compaction actor owns the cuts of the head into blocks, with the checkpoints that shorten
//! the journal; the retention of local blocks; merges, downsampling and expiry; and the deletion of
//! tenants.

use super::Services;
use super::cut::{self, CutActor};
use super::deletion::DeletionActor;
use super::merge::MergeActor;
use super::supervisor::{Policy, Supervisor};
use super::ticking::{Job, TickingActor};
use super::upload::Upload;
use crate::error::NodeError;

/// Samples stay in head and journal while cuts fail, so writes go on until the head is full.
const POLICY: Policy = Policy { actor: "compaction", restarts_max: None };

pub(super) struct Compaction {
    supervisor: Supervisor,
}

impl Compaction {
    pub(super) async fn start(
        services: &Services,
        upload: &Upload,
    ) -> Result<Compaction, NodeError> {
        let supervisor = Supervisor::start(POLICY, &services.metrics, &services.fatal).await?;
        let arguments = cut::Arguments::new(services, upload);
        supervisor.add("cut", move || (CutActor, arguments.clone())).await?;
        supervisor.add("retention", TickingActor::maker(Job::Retire, services)).await?;
        let merging = services.clone();
        supervisor.add("merge", move || (MergeActor(merging.clone()), ())).await?;
        let deleting = services.clone();
        supervisor.add("deletion", move || (DeletionActor(deleting.clone()), ())).await?;
        Ok(Compaction { supervisor })
    }

    /// Starts no more cuts. The next start repeats one that is under way.
    pub(super) async fn stop(self) {
        self.supervisor.stop().await;
    }
}
