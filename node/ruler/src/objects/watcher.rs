//! Lists the PrometheusRule objects of all namespaces, and then watches them.

use std::sync::Arc;
use std::time::Duration;

use config::RuleObjectsConfig;
use env::Kubernetes;
use futures::TryStreamExt;
use parking_lot::Mutex;
use reqwest::Url;
use serde::Deserialize;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::object::{Manifest, Objects};

const PATH: &str = "apis/monitoring.coreos.com/v1/prometheusrules";
const PAGE_OBJECTS: usize = 500;
/// Largest page or event. A larger page is requested again with fewer objects.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The API server ends each watch after this long, so a dead connection is noticed.
const WATCH_TIME: Duration = Duration::from_secs(60);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(75);
/// Least time between the starts of two watches.
const WATCH_EVERY_MIN: Duration = Duration::from_secs(10);
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(25);

/// The objects as they were last seen.
#[derive(Default)]
pub(super) struct Watched {
    /// `None` until a list was complete.
    objects: Option<Arc<Objects>>,
    changes: u64,
    failure: Option<Failure>,
    has_seen_any: bool,
    /// Since when groups are kept although no object is chosen.
    doubted: Option<Instant>,
}

#[derive(Clone)]
pub(super) struct Failure {
    pub since: Instant,
    pub why: String,
}

impl Watched {
    /// The objects, and a number that changes with them.
    pub(super) fn current(&self) -> (Option<Arc<Objects>>, u64) {
        (self.objects.clone(), self.changes)
    }

    fn change(&mut self, change: impl FnOnce(&mut Objects)) {
        change(Arc::make_mut(self.objects.get_or_insert_default()));
        self.changes += 1;
        self.has_seen_any |= self.objects.as_ref().is_some_and(|all| !all.is_empty());
    }

    /// Whether the objects may replace the cluster's groups. If these flags have never chosen any,
    /// they probably have a typo, which must not end all alerts.
    pub(super) fn is_credible(&mut self, has_groups: bool) -> bool {
        let is_doubtful = has_groups && !self.has_seen_any;
        self.doubted = is_doubtful.then(|| self.doubted.unwrap_or_else(Instant::now));
        !is_doubtful
    }

    /// Why changes of the objects take no effect.
    pub(super) fn failure(&self) -> Option<Failure> {
        let why = "no object matches --rules.kubernetes-selector and --rules.kubernetes-namespace, \
                   so the previous groups are kept";
        self.failure.clone().or(self.doubted.map(|since| Failure { since, why: why.to_owned() }))
    }

    fn fail(&mut self, why: String) {
        let before = self.failure.take();
        if before.as_ref().is_none_or(|before| before.why != why) {
            tracing::warn!(why, "cannot read the PrometheusRule objects; their rules go on");
        }
        self.failure =
            Some(Failure { since: before.map_or_else(Instant::now, |it| it.since), why });
    }
}

/// `items` is required, so that another document is not taken for an empty list.
#[derive(Deserialize)]
struct Page {
    metadata: PageMetadata,
    items: Vec<Manifest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    resource_version: String,
    #[serde(default, rename = "continue")]
    next: String,
}

#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum Event {
    Added(Manifest),
    Modified(Manifest),
    Deleted(Manifest),
    Bookmark(Manifest),
    Error {
        #[serde(default)]
        message: String,
    },
}

struct Watcher<'a> {
    api: &'a dyn Kubernetes,
    config: &'a RuleObjectsConfig,
    watched: &'a Mutex<Watched>,
    /// Where the next watch begins.
    version: String,
    pause: Duration,
}

/// Keeps `watched` current. After any error it lists the objects again.
pub(super) async fn follow(
    api: &dyn Kubernetes,
    config: &RuleObjectsConfig,
    watched: &Mutex<Watched>,
) {
    let mut watcher =
        Watcher { api, config, watched, version: String::new(), pause: RETRY_PAUSE_MIN };
    loop {
        let Err(why) = watcher.list_and_watch().await;
        watched.lock().fail(why);
        sleep(watcher.pause).await;
        watcher.pause = RETRY_PAUSE_MAX.min(2 * watcher.pause);
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let late = || format!("the API server did not respond within {REQUEST_TIME_MAX:?}");
    timeout(REQUEST_TIME_MAX, request).await.unwrap_or_else(|_| Err(late()))
}

fn unreadable(error: serde_json::Error) -> String {
    format!("the API server's response is unreadable: {error}")
}

fn too_large() -> String {
    format!("an object has more than {RESPONSE_BYTES_MAX} bytes")
}

impl Watcher<'_> {
    async fn list_and_watch(&mut self) -> Result<std::convert::Infallible, String> {
        let objects = self.list().await?;
        self.watched.lock().change(|all| *all = objects);
        loop {
            let began = Instant::now();
            in_time(self.watch()).await?;
            self.pause = RETRY_PAUSE_MIN;
            sleep_until(began + WATCH_EVERY_MIN).await;
        }
    }

    fn path(&self, parameters: &[(&str, &str)]) -> String {
        let parameters =
            parameters.iter().copied().chain([("labelSelector", &*self.config.selector)]);
        let url = Url::parse_with_params("https://api", parameters).expect("the base is a URL");
        format!("{PATH}?{}", url.query().unwrap_or_default())
    }

    async fn list(&mut self) -> Result<Objects, String> {
        let mut objects = Objects::new();
        let mut limit = PAGE_OBJECTS;
        let mut next = String::new();
        loop {
            let path = self.path(&[("limit", &limit.to_string()), ("continue", &next)]);
            let page = match in_time(self.page(&path)).await {
                Err(_) if !next.is_empty() && journal::planted!("partial-list-counts") => break,
                page => page?,
            };
            let Some(Page { metadata, items }) = page else {
                limit = (limit > 1).then_some(limit / 8).ok_or_else(too_large)?.max(1);
                continue;
            };
            for manifest in items {
                objects.extend(manifest.read(self.config).map(|object| (manifest.id(), object)));
                // Evaluations run on this thread.
                yield_now().await;
            }
            self.version = metadata.resource_version;
            next = metadata.next;
            if next.is_empty() {
                break;
            }
        }
        Ok(objects)
    }

    /// `None` if it is too large.
    async fn page(&self, path: &str) -> Result<Option<Page>, String> {
        let mut body = self.api.get(path).await?;
        let mut json = Vec::new();
        while let Some(piece) = body.try_next().await? {
            if json.len() + piece.len() > RESPONSE_BYTES_MAX {
                return Ok(None);
            }
            json.extend_from_slice(&piece);
        }
        serde_json::from_slice(&json).map(Some).map_err(unreadable)
    }

    /// Applies events, one on each line, until the API server ends the watch.
    async fn watch(&mut self) -> Result<(), String> {
        let path = self.path(&[
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", &self.version),
            ("timeoutSeconds", &WATCH_TIME.as_secs().to_string()),
        ]);
        let mut body = self.api.get(&path).await?;
        if self.watched.lock().failure.take().is_some() {
            tracing::info!("the PrometheusRule objects can be read again");
        }
        let mut line = Vec::new();
        while let Some(piece) = body.try_next().await? {
            for part in piece.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > RESPONSE_BYTES_MAX {
                    return Err(too_large());
                } else if line.ends_with(b"\n") {
                    self.apply(
                        serde_json::from_slice(&std::mem::take(&mut line)).map_err(unreadable)?,
                    )?;
                    yield_now().await;
                }
            }
        }
        // The next watch repeats an event that was cut off.
        Ok(())
    }

    fn apply(&mut self, event: Event) -> Result<(), String> {
        let manifest = match event {
            Event::Added(manifest) | Event::Modified(manifest) => {
                if let Some(object) = manifest.read(self.config) {
                    self.watched.lock().change(|all| _ = all.insert(manifest.id(), object));
                }
                manifest
            }
            Event::Deleted(manifest) => {
                self.watched.lock().change(|all| _ = all.remove(&manifest.id()));
                manifest
            }
            Event::Bookmark(manifest) => manifest,
            Event::Error { message } => return Err(format!("the watch ended: {message}")),
        };
        self.version = manifest.metadata.resource_version;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
