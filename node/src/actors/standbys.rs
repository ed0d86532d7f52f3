//! Replication's worker for the kept requests of the standbys of HA pairs.

use std::sync::Arc;
use std::time::Duration;

use super::periodic::{Passed, Periodic};
use crate::write::Ingester;

const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct StandbysActor(pub Arc<Ingester>);

impl Periodic for StandbysActor {
    type State = ();

    async fn pass(&self, (): &mut ()) -> Passed {
        self.0.work_off_standbys().await;
        Ok(CHECK_EVERY)
    }
}
