//! Upload's worker for `granary bucket claim` and `granary cluster restore`, one at a time.

use std::time::Duration;

use super::Services;
use super::periodic::{Passed, Periodic};
use crate::blocks::messages::Takeover;
use crate::blocks::rebuild::Rebuild;

/// An idle worker must still count passes, or it would seem to hang.
const IDLE_PASS: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct TakeoverActor(pub Services);

impl Periodic for TakeoverActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let Services { cluster, blocks, .. } = &self.0;
        blocks.mail.takeover.wait(IDLE_PASS).await;
        if let Some((request, shipping)) = blocks.mail.takeover.take().zip(blocks.shipping()) {
            let rebuild = Rebuild::of(cluster, shipping);
            match request {
                Takeover::Claim { from, reply } => reply.with(rebuild.claim(from.as_deref())).await,
                Takeover::Restore { from, force, reply } => {
                    reply.with(rebuild.run(from.as_deref(), force)).await;
                }
            }
        }
        Ok(Duration::ZERO)
    }
}
