//! Counts the passes of a worker. A worker that hangs does not fail, so only this count shows it.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use telemetry::metrics::Metrics;

/// A worker for which each handled message counts as a pass.
pub(super) struct Counted<A> {
    pub worker: A,
    pub name: &'static str,
    pub metrics: Arc<Metrics>,
}

impl<A: Actor> Actor for Counted<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<A::Msg>,
        arguments: A::Arguments,
    ) -> Result<A::State, ActorProcessingErr> {
        self.worker.pre_start(myself, arguments).await
    }

    async fn post_start(
        &self,
        myself: ActorRef<A::Msg>,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.worker.post_start(myself, state).await
    }

    async fn post_stop(
        &self,
        myself: ActorRef<A::Msg>,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.worker.post_stop(myself, state).await
    }

    async fn handle(
        &self,
        myself: ActorRef<A::Msg>,
        message: A::Msg,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.worker.handle(myself, message, state).await?;
        self.metrics.count_pass(self.name);
        Ok(())
    }
}
