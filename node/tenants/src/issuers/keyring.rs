//! Keeps the keys of an issuer current, in memory and on disk.
//!
//! Only one task fetches them, and pauses after each attempt. So no number of tokens with unknown
//! keys can make a node flood the issuer.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use journal::Blocking;
use journal::files::{Files, parent};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::provider::{Endpoints, Fetched, TIMEOUT};
use super::signatures::KeySet;

/// Least time between two attempts.
pub(super) const PAUSE: Duration = Duration::from_secs(5);
/// Most time between two attempts, and so how long a withdrawn key still counts.
pub(super) const REFRESH_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct KeyringState {
    keys: Arc<KeySet>,
    endpoints: Option<Arc<Endpoints>>,
    /// When the last finished attempt began.
    attempted_at: Option<Instant>,
    /// Why it failed, and since when attempts fail.
    failure: Option<(String, Instant)>,
}

/// The keys of one issuer. They outlast reloads of the users file.
#[derive(Debug, Default)]
pub(super) struct Keyring {
    state: watch::Sender<KeyringState>,
    is_wanted: Notify,
}

/// The file with the last keys, for a start while the issuer is down.
#[derive(Clone)]
pub(super) struct KeyFile {
    pub files: Arc<dyn Files>,
    pub blocking: Blocking,
    pub path: PathBuf,
}

impl Keyring {
    pub(super) fn of(keys: KeySet) -> Keyring {
        let state = KeyringState { keys: Arc::new(keys), ..KeyringState::default() };
        Keyring { state: watch::Sender::new(state), is_wanted: Notify::new() }
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.state.borrow().keys.clone()
    }

    pub(super) fn endpoints(&self) -> Option<Arc<Endpoints>> {
        self.state.borrow().endpoints.clone()
    }

    /// Why the keys cannot be fetched, and for how long.
    pub(super) fn failure(&self) -> Option<(String, Duration)> {
        self.state.borrow().failure.clone().map(|(why, since)| (why, since.elapsed()))
    }

    /// Whether `accepts` holds for the keys, at the latest for those that are fetched after this
    /// call; `None` if they cannot be fetched.
    pub(super) async fn find(&self, accepts: impl Fn(&Arc<KeySet>) -> bool) -> Option<bool> {
        let asked_at = Instant::now();
        let mut changes = self.state.subscribe();
        let found = async {
            loop {
                let (keys, is_failing, is_fresh) = {
                    let state = changes.borrow_and_update();
                    let is_fresh = state.attempted_at.is_some_and(|at| at > asked_at);
                    (state.keys.clone(), state.failure.is_some(), is_fresh)
                };
                if accepts(&keys) {
                    return Some(true);
                } else if is_failing || is_fresh {
                    return (!is_failing).then_some(false);
                }
                self.is_wanted.notify_one();
                changes.changed().await.ok()?;
            }
        };
        timeout(PAUSE + TIMEOUT, found).await.ok().flatten()
    }

    /// Never returns.
    pub(super) async fn keep_current<F: Future<Output = Result<Fetched, String>>>(
        &self,
        issuer: &str,
        file: KeyFile,
        fetch: impl Fn() -> F,
    ) {
        let mut saved = file.read().await.unwrap_or_default();
        if let Some(keys) = KeySet::parse(&saved).ok().filter(|_| self.keys().is_empty()) {
            self.state.send_modify(|state| state.keys = Arc::new(keys));
        }
        loop {
            let began = Instant::now();
            let fetched = fetch().await.and_then(|Fetched { keys: text, endpoints }| {
                let keys = KeySet::parse(&text).map_err(|why| format!("its key set: {why}"))?;
                Ok((text, keys, endpoints))
            });
            let has_failed = fetched.is_err();
            match fetched {
                Ok((text, keys, endpoints)) => {
                    self.succeed(issuer, began, keys, endpoints);
                    if text != saved && file.write(text.clone()).await {
                        saved = text;
                    }
                }
                Err(why) => self.fail(issuer, began, why),
            }
            sleep(PAUSE).await;
            if !has_failed {
                // A timeout is the regular refresh.
                let _ = timeout(REFRESH_EVERY - PAUSE, self.is_wanted.notified()).await;
            }
        }
    }

    fn succeed(&self, issuer: &str, began: Instant, keys: KeySet, endpoints: Option<Endpoints>) {
        self.state.send_modify(|state| {
            if state.failure.take().is_some() {
                tracing::info!(issuer, "the keys of an issuer can be fetched again");
            }
            state.keys = Arc::new(keys);
            state.endpoints = endpoints.map(Arc::new);
            state.attempted_at = Some(began);
        });
    }

    fn fail(&self, issuer: &str, began: Instant, error: String) {
        self.state.send_modify(|state| {
            if state.failure.is_none() {
                tracing::warn!(issuer, error, "the keys of an issuer cannot be fetched");
            }
            let since = state.failure.as_ref().map_or(began, |(_, since)| *since);
            state.failure = Some((error, since));
            state.attempted_at = Some(began);
        });
    }
}

impl KeyFile {
    async fn read(&self) -> Option<String> {
        let KeyFile { files, path, .. } = self.clone();
        String::from_utf8(self.blocking.run(move || files.read(&path)).await?.ok()?).ok()
    }

    async fn write(&self, text: String) -> bool {
        let KeyFile { files, path, .. } = self.clone();
        let written = self.blocking.run(move || {
            files.create_dir_durable(parent(&path))?;
            files.write_atomic(&path, text.as_bytes())
        });
        let written = written.await;
        if let Some(Err(error)) = &written {
            tracing::warn!(%error, "the keys of an issuer are not saved for the next start");
        }
        matches!(written, Some(Ok(())))
    }
}
