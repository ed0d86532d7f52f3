//! Connects the task that reloads the operator's files with the HTTP port, which shows the results
//! and can request a reload.

use std::collections::BTreeMap;

use tokio::sync::{mpsc, oneshot, watch};

/// Most requests that wait for the next reload. Further ones wait for room.
const REQUESTS_MAX: usize = 64;

/// Each kind of file, with the reason if its last reading was refused.
pub type Refusals = BTreeMap<&'static str, Option<String>>;

/// The end of the HTTP port.
#[derive(Clone)]
pub struct Reloads {
    refusals: watch::Receiver<Refusals>,
    requests: mpsc::Sender<oneshot::Sender<Refusals>>,
}

/// The end of the task that reads the files.
pub struct Reloader {
    refusals: watch::Sender<Refusals>,
    requests: mpsc::Receiver<oneshot::Sender<Refusals>>,
    waiting: Vec<oneshot::Sender<Refusals>>,
}

impl Reloads {
    pub fn channel() -> (Reloader, Reloads) {
        let (publisher, refusals) = watch::channel(Refusals::new());
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let reloader = Reloader { refusals: publisher, requests: receiver, waiting: Vec::new() };
        (reloader, Reloads { refusals, requests })
    }

    pub fn last(&self) -> Refusals {
        self.refusals.borrow().clone()
    }

    /// The result of a reload that begins after this call; `None` if nothing reads the files.
    pub async fn request(&self) -> Option<Refusals> {
        let (reply, result) = oneshot::channel();
        self.requests.send(reply).await.ok()?;
        result.await.ok()
    }
}

impl Reloader {
    /// Waits for requests. All that have arrived share the next reload.
    pub async fn wait_request(&mut self) {
        if self.requests.recv_many(&mut self.waiting, REQUESTS_MAX).await == 0 {
            std::future::pending::<()>().await;
        }
    }

    /// Shows the result of a reload, and logs each new refusal once.
    pub fn publish(&mut self, refusals: Refusals) {
        let before = self.refusals.send_replace(refusals.clone());
        for (&file, refusal) in &refusals {
            if let Some(error) = refusal
                && before.get(file) != Some(refusal)
            {
                tracing::error!(error, "a file is not taken; what it said before still counts");
            }
        }
        for reply in self.waiting.drain(..) {
            // The client may have hung up.
            let _ = reply.send(refusals.clone());
        }
    }

    /// A reload that panicked may have left any file unread.
    pub fn fail(&mut self, error: &str) {
        let mut refusals = self.refusals.borrow().clone();
        refusals.values_mut().for_each(|reason| *reason = Some(error.to_owned()));
        self.publish(refusals);
    }
}
