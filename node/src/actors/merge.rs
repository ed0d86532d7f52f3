//! Compaction's worker for the jobs in the bucket.

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::Services;
use crate::blocks::compactor::Rounds;

pub(super) struct MergeActor(pub Services);

impl Actor for MergeActor {
    type Msg = ();
    type State = Rounds;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, _: ()) -> Result<Rounds, ActorProcessingErr> {
        myself.send_after(self.0.sync_interval, || ());
        Ok(Rounds::default())
    }

    async fn handle(
        &self,
        myself: ActorRef<()>,
        _: (),
        rounds: &mut Rounds,
    ) -> Result<(), ActorProcessingErr> {
        let Services { blocks, sync_interval, metrics, .. } = &self.0;
        if let Some(compactor) = blocks.compactor() {
            rounds.run(compactor, *sync_interval, metrics).await;
            myself.send_after(*sync_interval, || ());
        }
        Ok(())
    }
}
