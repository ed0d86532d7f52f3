//! Fails reads at once while the bucket or one of its blocks does not respond. Otherwise they would
//! hold all query slots until they time out. See ADR 0079.
//!
//! A slow read proves nothing: it may be large, or its connection may have stalled. So it starts
//! probes of one byte, and only those decide. They go on in the background until one succeeds.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use object_store::path::Path as ObjectPath;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use ulid::Ulid;

/// A read that has waited this long starts probes.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// Reads fail once probes have had no response for this long, or for twice their last latency.
const PATIENCE_MIN: Duration = Duration::from_secs(3);
const PATIENCE_MAX: Duration = Duration::from_secs(25);
/// The time between two probes. A connection from before the end of an outage may never respond.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// Most probes of the bucket that are under way. A block has one at a time.
const BUCKET_PROBES_MAX: usize = 16;
/// Most blocks that are probed.
const BLOCKS_MAX: usize = 128;
/// How often a waiting read looks at the probes.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// No bucket has this object, and "not found" is a response.
const MISSING_OBJECT: &str = "granary/probe";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Bucket,
    Block(Ulid),
}

/// The task that probes a target. It ends when this is dropped.
struct Probing {
    since: Instant,
    task: AbortHandle,
}

impl Drop for Probing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
struct SilenceState {
    targets: BTreeMap<Target, Probing>,
    /// How long the store has last taken to respond to a probe.
    latency: Duration,
}

impl SilenceState {
    /// For how long a target has not responded, if that is too long.
    fn silent_for(&self, target: Target) -> Option<Duration> {
        let waited = self.targets.get(&target)?.since.elapsed();
        (waited >= (2 * self.latency).clamp(PATIENCE_MIN, PATIENCE_MAX)).then_some(waited)
    }

    fn note_response(&mut self, target: Target) {
        // The outage of the bucket explains the silence of its blocks.
        if self.silent_for(Target::Bucket).is_some() {
            self.targets.clear();
        }
        self.targets.remove(&Target::Bucket);
        self.targets.remove(&target);
    }
}

/// What a node knows about the parts of its bucket that do not respond.
pub(super) struct Silence {
    store: Arc<dyn ObjectStore>,
    state: Mutex<SilenceState>,
}

impl Silence {
    pub(super) fn new(store: Arc<dyn ObjectStore>) -> Arc<Silence> {
        Arc::new(Silence { store, state: Mutex::default() })
    }

    /// Awaits a request for the file `path` of a block, unless the bucket or the block is silent.
    pub(super) async fn guard<T>(
        self: &Arc<Self>,
        block: Ulid,
        path: &ObjectPath,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Some(error) = self.refusal(block) {
            return Err(error);
        }
        let found = tokio::select! {
            biased;
            found = request => found?,
            error = self.wait_for_refusal(block, path) => return Err(error),
        };
        self.state.lock().note_response(Target::Block(block));
        Ok(found)
    }

    fn refusal(&self, block: Ulid) -> Option<Error> {
        let state = self.state.lock();
        let (what, waited) = match state.silent_for(Target::Bucket) {
            Some(waited) => ("the store", waited),
            None => ("a read of this block", state.silent_for(Target::Block(block))?),
        };
        let seconds = (waited + PROBE_AFTER).as_secs();
        let why = format!("{what} has given no response for {seconds} s");
        Some(Error::Generic { store: "bucket", source: why.into() })
    }

    async fn wait_for_refusal(self: &Arc<Self>, block: Ulid, path: &ObjectPath) -> Error {
        let mut probe_at = Instant::now() + PROBE_AFTER;
        loop {
            sleep(CHECK_EVERY).await;
            if let Some(error) = self.refusal(block) {
                return error;
            }
            if Instant::now() >= probe_at {
                probe_at = Instant::now() + PROBE_AFTER;
                self.start_probing(Target::Bucket, MISSING_OBJECT.into());
                self.start_probing(Target::Block(block), path.clone());
            }
        }
    }

    fn start_probing(self: &Arc<Self>, target: Target, path: ObjectPath) {
        let targets = &mut self.state.lock().targets;
        let is_full = target != Target::Bucket && targets.len() > BLOCKS_MAX;
        if !is_full && !targets.contains_key(&target) {
            let probes =
                probe_until_response(Arc::downgrade(self), self.store.clone(), target, path);
            let task = tokio::spawn(probes).abort_handle();
            targets.insert(target, Probing { since: Instant::now(), task });
        }
    }
}

async fn probe_until_response(
    silence: Weak<Silence>,
    store: Arc<dyn ObjectStore>,
    target: Target,
    path: ObjectPath,
) {
    let probes_max = if target == Target::Bucket { BUCKET_PROBES_MAX } else { 1 };
    let mut latency = next_response(&*store, &path, probes_max).await;
    // That probe may have waited for the end of an outage. A fresh one shows how slow the store is.
    if latency >= PATIENCE_MIN {
        latency = next_response(&*store, &path, probes_max).await;
    }
    if let Some(silence) = silence.upgrade() {
        let mut state = silence.state.lock();
        state.note_response(target);
        state.latency = latency;
    }
}

/// Sends probes until one gets a response, and returns its latency.
async fn next_response(store: &dyn ObjectStore, path: &ObjectPath, probes_max: usize) -> Duration {
    let mut probes = FuturesUnordered::new();
    loop {
        if probes.len() < probes_max {
            probes.push(probe(store, path));
        }
        let mut pause = pin!(sleep(PROBE_EVERY));
        loop {
            tokio::select! {
                biased;
                Some(ended) = probes.next() => if let Some(latency) = ended { return latency },
                () = &mut pause => break,
            }
        }
    }
}

/// The latency of the response. A quick failure counts as one, because it holds up no query.
async fn probe(store: &dyn ObjectStore, path: &ObjectPath) -> Option<Duration> {
    let began = Instant::now();
    let has_failed = matches!(store.get_range(path, 0..1).await, Err(Error::Generic { .. }));
    Some(began.elapsed()).filter(|latency| !has_failed || *latency < PROBE_AFTER)
}
