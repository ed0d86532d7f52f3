//! The timer loop of all workers that only repeat.

use std::time::Duration;

use env::error::NodeError;
use ractor::{Actor, ActorProcessingErr, ActorRef};

pub(super) trait Periodic: Clone + Send + Sync + 'static {
    /// A restart resets it.
    type State: Default + Send;

    /// Returns the pause before the next pass, so passes never pile up behind a long one.
    fn pass(&self, state: &mut Self::State) -> impl Future<Output = Passed> + Send;
}

pub(super) type Passed = Result<Duration, NodeError>;

pub(super) struct Repeating<W>(pub W);

impl<W: Periodic> Actor for Repeating<W> {
    type Msg = ();
    type State = W::State;
    /// The pause before the first pass.
    type Arguments = Duration;

    async fn pre_start(
        &self,
        myself: ActorRef<()>,
        pause: Duration,
    ) -> Result<W::State, ActorProcessingErr> {
        myself.send_after(pause, || ());
        Ok(W::State::default())
    }

    async fn handle(
        &self,
        myself: ActorRef<()>,
        _: (),
        state: &mut W::State,
    ) -> Result<(), ActorProcessingErr> {
        myself.send_after(self.0.pass(state).await?, || ());
        Ok(())
    }
}
