//! What the jobs on the disk and in the bucket share: a thread, a disk, memory, and retries.

#![expect(clippy::result_large_err, reason = "the fields of `JobError` are public")]

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use journal::files::{Files, parent};
use parking_lot::Mutex;
use storage::StorageError;
use storage::block::BlockMeta;
use storage::cut::PacedFiles;
use storage::merge::MergeError;
use storage::merge::packing::StandardCopy;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use config::Config;
use env::{Env, Threads};

/// No further job of a round begins after this time, so that the plan stays fresh.
pub(super) const ROUND_MAX: Duration = Duration::from_secs(600);
/// Longest pause before a job that has failed runs again.
const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// A job has this share of `--memory.limit`, up to [`MEMORY_BYTES_MAX`].
const MEMORY_SHARE: u64 = 16;
const MEMORY_BYTES_MAX: u64 = 512 << 20;

/// What a job may use. Writes and queries go first, on the cores and on the disk.
pub struct Resources {
    pub(super) files: Arc<dyn Files>,
    pub(super) threads: Arc<dyn Threads>,
    pub(super) memory_bytes: u64,
}

impl Resources {
    pub(super) fn new(config: &Config, env: &Env) -> Resources {
        let threads = env.threads.clone();
        let pause = Arc::new(move |time| threads.pause(time));
        Resources {
            files: Arc::new(PacedFiles::new(env.files.clone(), pause)),
            threads: env.threads.clone(),
            memory_bytes: (config.memory_bytes / MEMORY_SHARE).min(MEMORY_BYTES_MAX),
        }
    }

    /// Copies the packed block in `dir` to a temporary folder next to it.
    pub(crate) async fn standard_copy(
        &self,
        dir: PathBuf,
        packed: Arc<BlockMeta>,
    ) -> Result<StandardCopy, MergeError> {
        let files = self.files.clone();
        let copy = async move { StandardCopy::write(files, &dir, &packed, parent(&dir)).await };
        self.on_own_thread(copy).await?
    }

    /// A job computes for minutes, and blocks on the disk. It ends if its caller does.
    pub(super) async fn on_own_thread<T: Send + 'static>(
        &self,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (mut sender, receiver) = oneshot::channel();
        let threads = self.threads.clone();
        let work = async move {
            threads.lower_priority();
            // A panic on this thread would end the node.
            let outcome = tokio::select! {
                biased;
                () = sender.closed() => return,
                outcome = AssertUnwindSafe(job).catch_unwind() => outcome,
            };
            if let Ok(outcome) = outcome {
                // The caller may have ended just now.
                let _ = sender.send(outcome);
            }
        };
        let spawned = self.threads.spawn("compact", Box::pin(work));
        spawned.map_err(|error| StorageError::io("start the thread of a job", error))?;
        receiver.await.map_err(|_| StorageError::Invalid("the job has panicked".to_owned()))
    }
}

/// The folder in which a job of the bucket writes its block.
pub(super) struct Staging(tokio::sync::Mutex<PathBuf>);

impl Staging {
    pub(super) fn of(config: &Config) -> Staging {
        Staging(config.tsdb.path.join("compaction").into())
    }

    /// A job holds this while it runs.
    pub(super) async fn lock(&self) -> tokio::sync::MutexGuard<'_, PathBuf> {
        self.0.lock().await
    }

    /// Removes what a killed or failed job has left. The call blocks.
    pub(super) fn clear(&self, files: &dyn Files) -> Result<(), StorageError> {
        // A job empties the folder before it uses it.
        let Ok(folder) = self.0.try_lock() else { return Ok(()) };
        match files.remove_dir_all(&folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => {
                removed.map_err(|error| StorageError::io("remove the files of a job", error))
            }
        }
    }
}

/// Jobs or uploads that may still write samples. The deletion of a tenant waits for them.
#[derive(Default)]
pub(super) struct Running<K>(Mutex<Vec<K>>);

/// Ends an entry of [`Running`] when it is dropped.
pub(super) struct RunningGuard<'a, K: PartialEq> {
    running: &'a Running<K>,
    key: K,
}

impl<K: Clone + PartialEq> Running<K> {
    pub(super) fn begin(&self, key: K) -> RunningGuard<'_, K> {
        self.0.lock().push(key.clone());
        RunningGuard { running: self, key }
    }

    pub(super) fn any(&self, matches: impl Fn(&K) -> bool) -> bool {
        self.0.lock().iter().any(matches)
    }
}

impl<K: PartialEq> Drop for RunningGuard<'_, K> {
    fn drop(&mut self) {
        let mut keys = self.running.0.lock();
        if let Some(at) = keys.iter().position(|key| *key == self.key) {
            keys.swap_remove(at);
        }
    }
}

pub(super) type JobKey = (&'static str, Ulid);

/// How often jobs have failed, and when each may run again.
#[derive(Default)]
pub struct Retries(BTreeMap<JobKey, (u32, Instant)>);

impl Retries {
    /// Forgets the jobs that are not planned any more.
    pub(super) fn keep(&mut self, planned: impl Iterator<Item = JobKey>) {
        let mut before = std::mem::take(&mut self.0);
        self.0.extend(planned.filter_map(|key| before.remove_entry(&key)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn must_wait(&self, key: JobKey) -> bool {
        self.0.get(&key).is_some_and(|(_, at)| *at > Instant::now())
    }

    /// The job pauses for `first`, and twice as long each time.
    pub(super) fn postpone(&mut self, key: JobKey, first: Duration) {
        let (count, at) = self.0.entry(key).or_insert((0, Instant::now()));
        *at = Instant::now() + first.saturating_mul(2_u32.saturating_pow(*count)).min(RETRY_MAX);
        *count += 1;
    }
}
