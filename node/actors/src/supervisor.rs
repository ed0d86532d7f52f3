//! The supervision that the four actors share: each starts its workers, and starts one again that
//! fails, after a pause that grows with the actor's recent failures.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use env::error::NodeError;
use futures::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use telemetry::metrics::{ActorLabels, Metrics};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::periodic::{Periodic, Repeating};
use counted::Counted;

mod counted;

/// A failure counts for this long.
const PERIOD: Duration = Duration::from_secs(600);
/// The pause before a restart doubles with each failure in the period, between these bounds.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// How an actor treats failures of its workers.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub actor: &'static str,
    /// One more failure in a period ends the node. `None`: the actor never ends it.
    pub restarts_max: Option<usize>,
}

/// A running actor. Dropping it stops the actor and its workers.
pub(super) struct Supervisor {
    actor: ActorRef<Message>,
    metrics: Arc<Metrics>,
}

impl Supervisor {
    pub(super) async fn start(
        policy: Policy,
        metrics: &Arc<Metrics>,
        fatal: &mpsc::UnboundedSender<String>,
    ) -> Result<Supervisor, NodeError> {
        // A counter that begins at 1 shows no increase.
        metrics.actor_failures.get_or_create(&ActorLabels { actor: policy.actor }).inc_by(0);
        let actor = SupervisorActor { policy, metrics: metrics.clone(), fatal: fatal.clone() };
        let (actor, _) = Actor::spawn(None, actor, ()).await.map_err(internal)?;
        Ok(Supervisor { actor, metrics: metrics.clone() })
    }

    /// Starts a worker. `make` gives it and its arguments, also for each restart.
    pub(super) async fn add<A: Actor>(
        &self,
        name: &'static str,
        make: impl Fn() -> (A, A::Arguments) + Send + 'static,
    ) -> Result<WorkerRef<A::Msg>, NodeError> {
        let current = WorkerRef::default();
        let shared = current.clone();
        let metrics = self.metrics.clone();
        let spawn: Spawn = Box::new(move |owner| {
            let (worker, arguments) = make();
            let worker = Counted { worker, name, metrics: metrics.clone() };
            let shared = shared.clone();
            Box::pin(async move {
                let (worker, _) = Actor::spawn_linked(None, worker, arguments, owner).await?;
                Ok(shared.lock().insert(worker).get_id())
            })
        });
        let (reply, started) = oneshot::channel();
        self.actor.cast(Message::Add(Worker { name, spawn }, reply)).map_err(internal)?;
        started.await.map_err(internal)?.map_err(internal)?;
        Ok(current)
    }

    /// Starts a worker whose first pass begins at once.
    pub(super) async fn repeat(
        &self,
        name: &'static str,
        worker: impl Periodic,
    ) -> Result<(), NodeError> {
        self.add(name, move || (Repeating(worker.clone()), Duration::ZERO)).await.map(drop)
    }

    /// Cancels the workers at their next await.
    pub(super) async fn stop(self) {
        // An error means that the actor has ended already.
        let _ = self.actor.stop_and_wait(None, None).await;
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.actor.stop(None);
    }
}

fn internal(error: impl ToString) -> NodeError {
    NodeError::Internal(error.to_string())
}

/// The mailbox of a worker. A restart replaces it.
pub(super) type WorkerRef<M> = Arc<parking_lot::Mutex<Option<ActorRef<M>>>>;

type Spawn = Box<dyn Fn(ActorCell) -> BoxFuture<'static, Result<ActorId, SpawnErr>> + Send>;

struct Worker {
    name: &'static str,
    spawn: Spawn,
}

enum Message {
    Add(Worker, oneshot::Sender<Result<(), SpawnErr>>),
    Restart(Worker),
}

struct SupervisorActor {
    policy: Policy,
    metrics: Arc<Metrics>,
    fatal: mpsc::UnboundedSender<String>,
}

#[derive(Default)]
struct State {
    running: BTreeMap<ActorId, Worker>,
    /// Times of the failures in the last period. The backoff bounds their number.
    failures: VecDeque<Instant>,
}

impl Actor for SupervisorActor {
    type Msg = Message;
    type State = State;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Message>, _: ()) -> Result<State, ActorProcessingErr> {
        Ok(State::default())
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Add(worker, reply) => {
                let started = (worker.spawn)(myself.get_cell()).await;
                // The caller is gone if the start of the node was canceled.
                let _ = reply.send(started.map(|id| drop(state.running.insert(id, worker))));
            }
            Message::Restart(worker) => {
                self.metrics.actor_restarts.inc();
                match (worker.spawn)(myself.get_cell()).await {
                    Ok(id) => drop(state.running.insert(id, worker)),
                    Err(error) => self.recover(&myself, state, worker, &error.to_string()),
                }
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Message>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(cell, error) = event
            && let Some(worker) = state.running.remove(&cell.get_id())
        {
            self.recover(&myself, state, worker, &error.to_string());
        }
        Ok(())
    }
}

impl SupervisorActor {
    fn recover(&self, myself: &ActorRef<Message>, state: &mut State, worker: Worker, error: &str) {
        let Policy { actor, restarts_max } = self.policy;
        self.metrics.actor_failures.get_or_create(&ActorLabels { actor }).inc();
        state.failures.retain(|failed| failed.elapsed() < PERIOD);
        let earlier = state.failures.len();
        state.failures.push_back(Instant::now());
        let name = worker.name;
        if restarts_max.is_some_and(|max| earlier >= max) {
            // This fails only while the node is ending anyway.
            let _ = self.fatal.send(format!("the {actor} actor failed: {name}: {error}"));
            return;
        }
        let pause = BACKOFF_MAX.min(BACKOFF_MIN * (1 << earlier.min(16)));
        tracing::error!(
            actor,
            worker = name,
            error,
            pause_ms = pause.as_millis() as u64,
            "actor failed; it is started again"
        );
        myself.send_after(pause, move || Message::Restart(worker));
    }
}

#[cfg(test)]
mod tests;
