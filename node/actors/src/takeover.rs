//! Upload's worker for `granary bucket claim` and `granary cluster restore`, one at a time.

use std::time::Duration;

use blocks::Uploader;

use super::periodic::{Passed, Periodic};

/// An idle worker must still count passes, or it would seem to hang.
const IDLE_PASS: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct TakeoverActor(pub Uploader);

impl Periodic for TakeoverActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let mailbox = &self.0.blocks().mail.takeover;
        mailbox.wait(IDLE_PASS).await;
        if let Some(request) = mailbox.take() {
            self.0.take_over(request).await;
        }
        Ok(Duration::ZERO)
    }
}
