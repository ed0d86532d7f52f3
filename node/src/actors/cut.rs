//! Compaction's worker: closes windows by cluster time and cuts their parts into blocks, or all
//! parts when the head is nearly full. It also spills closed chunks to disk, and makes the
//! checkpoints of the journal.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use storage::cut::{self, Pause};
use tokio::time::Instant;

use super::early_cut::EarlyCut;
use super::upload::Upload;
use super::{Services, ticking};
use crate::env::run_blocking;

/// Messages of the cut actor.
#[derive(Debug)]
pub enum Message {
    /// Cut the parts that are due.
    Cut,
    /// Spill chunks if it is time, and make a checkpoint if the journal is long enough.
    Checkpoint,
    /// Cut all parts if the head is nearly full.
    Flush,
}

/// Time between two checks of the journal's length. A replay reads all that was written meanwhile,
/// too.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
/// Fewest spills in each window.
const SPILLS_PER_WINDOW: u64 = 24;
/// Time between two checks whether the head is nearly full.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// Time between two checks whether a part is due. Windows are cut `window_grace` after their end.
pub fn tick(window_grace: Duration) -> Duration {
    (window_grace / 4).clamp(Duration::from_millis(500), Duration::from_secs(30))
}

/// State of the cut actor.
pub struct State {
    arguments: Arguments,
    early_cut: EarlyCut,
    spilled: Instant,
}

/// Arguments of the cut actor.
#[derive(Clone)]
pub struct Arguments {
    /// Head, blocks, cluster.
    pub services: Services,
    /// The current upload actor, which uploads new blocks at once. A restart replaces it.
    pub upload: Arc<Mutex<Option<ActorRef<ticking::Message>>>>,
}

/// The cut actor.
pub struct CutActor;

impl Actor for CutActor {
    type Msg = Message;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        use_new_formats(&arguments.services);
        myself.send_after(arguments.services.times.tick, || Message::Cut);
        myself.send_after(CHECKPOINT_EVERY, || Message::Checkpoint);
        myself.send_after(FLUSH_EVERY, || Message::Flush);
        Ok(State { arguments, early_cut: EarlyCut::default(), spilled: Instant::now() })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        State { arguments, early_cut, spilled }: &mut State,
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
                use_new_formats(&arguments.services);
                if early_cut.advance(&arguments.services).await {
                    arguments.upload_now();
                }
                myself.send_after(FLUSH_EVERY, || Message::Flush);
            }
        }
        Ok(())
    }
}

impl Arguments {
    pub(super) fn new(services: &Services, upload: &Upload) -> Arguments {
        Arguments { services: services.clone(), upload: upload.shipping.clone() }
    }

    async fn cut(&self) {
        // Without a lease there is no cluster time, and nothing is cut.
        let Some(now_ms) = self.services.cluster.lease().cluster_time_ms() else { return };
        let written = cut_due(&self.services, now_ms).await;
        if written > 0 {
            tracing::info!(blocks = written, "cut blocks out of the head");
            self.upload_now();
        }
    }

    pub(super) fn upload_now(&self) {
        if let Some(upload) = &*self.upload.lock() {
            // A failed actor is restarted and then uploads by itself.
            let _ = upload.cast(ticking::Message::RunSince(Instant::now()));
        }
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

/// Lets the head write the formats that all nodes can read.
fn use_new_formats(services: &Services) {
    let state = services.cluster.state();
    if state.writes_short_frames() {
        services.head.write_short_frames();
    }
    if state.writes_chunk_files() {
        services.head.write_chunk_files();
    }
}

/// Moves closed chunks from memory to disk. If that fails, the next spill tries again.
pub(super) async fn spill(services: &Services) {
    let head = services.head.clone();
    let spilled = run_blocking(&*services.threads, move || head.spill()).await;
    if let Err(error) = spilled.and_then(|spilled| Ok(spilled?)) {
        tracing::error!(%error, "closed chunks stay in memory for now");
    }
}

/// Cuts all parts that are due and returns the number of blocks.
async fn cut_due(services: &Services, now_ms: i64) -> usize {
    let head = &services.head;
    let mut written = 0;
    head.observe_time(now_ms);
    for due in cut::plan(&head.parts(), now_ms, &services.times.cut) {
        match services.blocks.cut(head, due, now_ms, pause(services)).await {
            Ok(blocks) => written += blocks,
            // The other parts must not stay in memory because of this one.
            Err(error) => {
                services.metrics.cut_failures.inc();
                tracing::error!(%error, "samples could not be written to a block; this is retried");
            }
        }
    }
    written
}

/// Pauses between writes to spare the disk. A node that is stopping has little time left for the
/// block, so then there are no pauses.
pub(super) fn pause(services: &Services) -> Pause {
    let threads = services.threads.clone();
    let readiness = services.readiness.clone();
    Arc::new(move |time| {
        if !readiness.is_stopping() {
            threads.pause(time);
        }
    })
}
