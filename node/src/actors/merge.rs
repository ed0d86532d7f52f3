//! Compaction's worker for the jobs on the disk and in the bucket. It runs one at a time, and
//! erases deleted series from the disk in between.

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::Services;
use super::erasure::DiskErasure;
use crate::blocks::compactor::Rounds;
use crate::blocks::jobs::Retries;

pub(super) struct MergeActor(pub Services);

#[derive(Default)]
pub(super) struct State {
    on_disk: Retries,
    in_bucket: Rounds,
    erasure: DiskErasure,
}

impl Actor for MergeActor {
    type Msg = ();
    type State = State;
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<()>, _: ()) -> Result<State, ActorProcessingErr> {
        myself.send_after(self.0.sync_interval, || ());
        Ok(State::default())
    }

    async fn handle(
        &self,
        myself: ActorRef<()>,
        _: (),
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let Services { blocks, sync_interval, metrics, .. } = &self.0;
        state.erasure.advance(&self.0).await;
        // The bucket goes first: its jobs read the blocks of the disk while those are there.
        if let Some(compactor) = blocks.compactor() {
            state.in_bucket.run(compactor, *sync_interval, metrics).await;
        }
        blocks.merge_on_disk(&mut state.on_disk, *sync_interval, metrics).await;
        myself.send_after(*sync_interval, || ());
        Ok(())
    }
}
