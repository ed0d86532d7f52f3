//! The workers for listings, uploads and retention. Each job has its own, so a slow upload
//! does not delay the next listing.

use std::time::Duration;

use futures::FutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

use super::{Services, retention};
use crate::blocks::audit::Audit;

/// Time between two checks whether the bucket must be listed.
const LIST_CHECK: Duration = Duration::from_millis(500);

/// Time between two attempts to run the retention for the first time.
const FIRST_RETIRE: Duration = Duration::from_secs(1);

/// A job that repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Lists the blocks in the bucket when that is due.
    List,
    /// Uploads local blocks, oldest first.
    Upload,
    /// Removes local blocks that are past their retention and in the bucket.
    Retire,
}

/// Messages of a ticking actor.
#[derive(Debug)]
pub enum Message {
    /// Run the job and schedule the next run.
    Tick,
    /// Run the job now, unless it ran since this time.
    RunSince(Instant),
}

/// State of a ticking actor.
pub struct State {
    job: Job,
    services: Services,
    /// When the last run began.
    began: Instant,
    audit: Audit,
}

/// The actor of one job.
pub struct TickingActor(pub Job);

impl TickingActor {
    /// Makes the worker and its arguments for a supervisor.
    pub(super) fn maker(job: Job, services: &Services) -> impl Fn() -> (Self, Services) + use<> {
        let services = services.clone();
        move || (TickingActor(job), services.clone())
    }
}

impl Actor for TickingActor {
    type Msg = Message;
    type State = State;
    type Arguments = Services;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        services: Services,
    ) -> Result<State, ActorProcessingErr> {
        match self.0 {
            Job::List | Job::Upload => myself.cast(Message::Tick)?,
            Job::Retire => {
                myself.send_after(self.0.interval(&services), || Message::Tick);
            }
        }
        Ok(State { job: self.0, services, began: Instant::now(), audit: Audit::default() })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Tick => {
                state.run().await;
                // Scheduled after the run, so that ticks do not pile up behind a long one.
                let pause = state.job.interval(&state.services);
                if state.job == Job::Upload {
                    let told = state.services.blocks.mail.shipping.wait(pause);
                    tokio::spawn(told.map(move |()| _ = myself.cast(Message::Tick)));
                } else {
                    myself.send_after(pause, || Message::Tick);
                }
            }
            Message::RunSince(time) if time < state.began => {}
            Message::RunSince(_) => state.run().await,
        }
        Ok(())
    }
}

impl Job {
    fn interval(self, services: &Services) -> Duration {
        match self {
            Job::List => LIST_CHECK.min(services.sync_interval),
            Job::Upload => services.sync_interval,
            // Until the first run, queries ask the bucket for all times.
            Job::Retire if services.blocks.local().kept_since_ms() == i64::MAX => FIRST_RETIRE,
            Job::Retire => retention::interval(services.times.tick),
        }
    }
}

impl State {
    async fn run(&mut self) {
        self.began = Instant::now();
        let services = &self.services;
        match self.job {
            Job::List => {
                if let Some(shipping) = services.blocks.shipping() {
                    let before = shipping.index().version();
                    let listed_ms = shipping.listings().listed_ms();
                    shipping.listings().refresh_if_due(services.sync_interval).await;
                    if shipping.listings().listed_ms() != listed_ms {
                        services.blocks.compactor().inspect(|jobs| jobs.excuse_expired());
                    }
                    if let Err(error) = self.audit.advance(&services.blocks).await
                        && services.metrics.take_log_turn("audit")
                    {
                        tracing::error!(%error, "this disk could not be compared with the bucket");
                    }
                    if shipping.index().version() != before {
                        services.blocks.charge_lists(&services.metrics);
                    }
                }
            }
            Job::Upload => {
                services.blocks.mail.shipping.take();
                let waiting =
                    Vec::from_iter(std::iter::from_fn(|| services.blocks.mail.shipped.take()));
                services.blocks.upload(&services.metrics).await;
                waiting.into_iter().for_each(|reply| reply.send(()));
            }
            Job::Retire => retention::retire(services).await,
        }
    }
}
