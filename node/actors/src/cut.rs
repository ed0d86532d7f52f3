//! Compaction's worker: closes windows by cluster time and cuts their parts into blocks, or all
//! parts when the head is nearly full. It also spills closed chunks to disk, and makes the
//! checkpoints of the journal. Only this worker has the [`HeadOwner`].

use std::time::Duration;

use futures::FutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use storage::head::HeadOwner;
use tokio::time::Instant;

use super::Services;
pub use super::cut_steps::tick;
use super::cut_steps::{cut_due, flush, spill};
use super::early_cut::EarlyCut;
use super::purge::Purges;
use blocks::messages::{HeadRequest, UploadNow};

#[derive(Debug)]
pub enum Message {
    Cut,
    /// Spill chunks if it is time, and make a checkpoint if the journal is long enough.
    Checkpoint,
    /// Serve a request of another worker, and cut all parts if the head is nearly full.
    Flush,
}

/// Time between two checks of the journal's length. A replay reads all that was written meanwhile,
/// too.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
/// Fewest spills in each window.
const SPILLS_PER_WINDOW: u64 = 24;
/// Time between two checks whether the head is nearly full.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct CutState {
    arguments: Arguments,
    early_cut: EarlyCut,
    purges: Purges,
    spilled: Instant,
}

#[derive(Clone)]
pub struct Arguments {
    pub services: Services,
    pub head: HeadOwner,
}

pub(crate) struct CutActor;

impl Actor for CutActor {
    type Msg = Message;
    type State = CutState;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: Arguments,
    ) -> Result<CutState, ActorProcessingErr> {
        myself.send_after(arguments.services.times.tick, || Message::Cut);
        myself.send_after(CHECKPOINT_EVERY, || Message::Checkpoint);
        myself.send_after(FLUSH_EVERY, || Message::Flush);
        let (early_cut, purges) = Default::default();
        Ok(CutState { arguments, early_cut, purges, spilled: Instant::now() })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        CutState { arguments, early_cut, purges, spilled }: &mut CutState,
    ) -> Result<(), ActorProcessingErr> {
        let _cuts = arguments.services.blocks.lock_cuts().await;
        // The next message is scheduled after the work, so that they do not pile up behind a long
        // one.
        match message {
            Message::Cut => {
                arguments.cut().await;
                myself.send_after(arguments.services.times.tick, || Message::Cut);
            }
            Message::Checkpoint => {
                let head = &arguments.services.head;
                let every_ms = head.window_ms().unsigned_abs() / SPILLS_PER_WINDOW;
                let wants_checkpoint = head.wants_checkpoint();
                let is_time = spilled.elapsed() >= Duration::from_millis(every_ms);
                if wants_checkpoint || is_time || head.wants_spill() {
                    spill(&arguments.services).await;
                    *spilled = Instant::now();
                }
                if wants_checkpoint {
                    arguments.checkpoint().await;
                }
                myself.send_after(CHECKPOINT_EVERY, || Message::Checkpoint);
            }
            Message::Flush => {
                if early_cut.advance(&arguments.services, &arguments.head).await {
                    arguments.upload_now();
                }
                let mailbox = &arguments.services.blocks.mail.head;
                match mailbox.take() {
                    Some(HeadRequest::Flush(parts, reply)) => {
                        reply.with(flush(&arguments.services, &arguments.head, parts)).await;
                        arguments.upload_now();
                    }
                    Some(HeadRequest::Purge(purge, reply)) => {
                        reply.with(purges.run(&arguments.services, &arguments.head, purge)).await;
                    }
                    None => {}
                }
                tokio::spawn(mailbox.wait(FLUSH_EVERY).map(move |()| _ = myself.cast(message)));
            }
        }
        Ok(())
    }
}

impl Arguments {
    async fn cut(&self) {
        // Without a lease there is no cluster time, and nothing is cut.
        let Some(now_ms) = self.services.cluster.lease().cluster_time_ms() else { return };
        let written = cut_due(&self.services, &self.head, now_ms).await;
        if written > 0 {
            tracing::info!(blocks = written, "cut blocks out of the head");
            self.upload_now();
        }
    }

    fn upload_now(&self) {
        self.services.blocks.mail.shipping.tell(UploadNow);
    }

    /// Writes all live data to the journal again, so that older segments can be deleted. If that
    /// fails, the next check tries again.
    async fn checkpoint(&self) {
        let head = &self.services.head;
        let result = match head.checkpoint().await {
            Ok(done) => head.finish_checkpoint(done),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::error!(%error, "the checkpoint failed; the journal grows until one succeeds");
        }
    }
}
