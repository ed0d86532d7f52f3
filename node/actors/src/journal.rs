//! Ingest's worker: owns the thread that writes and fsyncs the records that the partitions
//! staged.
//!
//! A failed journal acknowledges no more writes, so its failure ends the node. Only the replay at
//! the next start can tell what is on the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use env::Threads;
use journal::JournalError;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use storage::head::Head;
use tokio::time::Instant;

#[derive(Debug)]
pub enum Message {
    Ended(String),
}

#[derive(Clone)]
pub struct Arguments {
    pub head: Arc<Head>,
    pub threads: Arc<dyn Threads>,
}

pub(crate) struct JournalActor;

impl Actor for JournalActor {
    type Msg = Message;
    type State = ();
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: Arguments,
    ) -> Result<(), ActorProcessingErr> {
        let Arguments { head, threads } = arguments;
        let driver = Driver { head, threads: threads.clone(), preparing: Arc::default() };
        let work = async move {
            if let Some(reason) = driver.run().await {
                // This fails only while the node is stopping.
                let _ = myself.cast(Message::Ended(reason));
            }
        };
        threads.spawn("journal", Box::pin(work))?;
        Ok(())
    }

    async fn handle(
        &self,
        _myself: ActorRef<Message>,
        message: Message,
        _state: &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let Message::Ended(reason) = message;
        Err(reason.into())
    }
}

/// Time between two attempts to write while the disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_millis(200);
/// Time between two log lines about a full disk.
const FULL_DISK_LOG_EVERY: Duration = Duration::from_secs(60);
/// Shortest time between two attempts to prepare a segment, for when there is no space for it.
const PREPARE_EVERY: Duration = Duration::from_secs(1);
/// Pause between two pieces of a new segment: long enough for some fsyncs of the journal, which
/// take 0.3 ms each on a good disk.
const PIECE_PAUSE: Duration = Duration::from_millis(3);

/// Commits staged records at once.
struct Driver {
    head: Arc<Head>,
    threads: Arc<dyn Threads>,
    preparing: Arc<AtomicBool>,
}

impl Driver {
    /// Runs until the journal is closed (`None`) or fails (the reason).
    async fn run(&self) -> Option<String> {
        let journal = self.head.journal();
        let mut prepare_from = Instant::now();
        let mut logged: Option<Instant> = None;
        while journal.wait_staged().await {
            match journal.commit() {
                Ok(_) if journal.is_prepared() || Instant::now() < prepare_from => {}
                Ok(_) => {
                    prepare_from = Instant::now() + PREPARE_EVERY;
                    self.prepare();
                }
                Err(JournalError::NoSpace(cause)) => {
                    if logged.is_none_or(|at| at.elapsed() >= FULL_DISK_LOG_EVERY) {
                        logged = Some(Instant::now());
                        tracing::error!(%cause, "the disk is full, so this node refuses writes");
                    }
                    tokio::time::sleep(FULL_DISK_RETRY).await;
                }
                Err(error) => return Some(error.to_string()),
            }
        }
        None
    }

    /// Prepares the next segment in the background.
    fn prepare(&self) {
        let journal = self.head.journal();
        if self.preparing.swap(true, Ordering::SeqCst) {
            return;
        }
        let journal = journal.clone();
        let preparing = self.preparing.clone();
        let threads = self.threads.clone();
        self.threads.blocking().start(move || {
            if let Err(error) = journal.prepare_next(Some(&|| threads.pause(PIECE_PAUSE))) {
                tracing::warn!(%error, "the next journal segment could not be prepared");
            }
            preparing.store(false, Ordering::SeqCst);
        });
    }
}
