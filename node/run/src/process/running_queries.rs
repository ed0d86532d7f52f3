//! Keeps the running queries in a file, so that the log can name them after a crash.
//!
//! A task writes it, so no query ever waits for the disk. It is never synced: the page cache
//! outlives the process.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use telemetry::metrics::Metrics;
use telemetry::tracking::ActiveQuery;

const FILE: &str = "queries.active";
const INTERVAL: Duration = Duration::from_millis(50);
/// Quicker queries cause no writes.
const AGE_MIN: Duration = Duration::from_millis(25);

/// The file, which a node that stops in order removes.
pub(super) struct RunningQueries(PathBuf);

impl RunningQueries {
    /// Logs the queries that the last process has left behind.
    pub(super) fn recover(directory: &Path) -> RunningQueries {
        let file = RunningQueries(directory.join(FILE));
        let text = std::fs::read(&file.0).unwrap_or_default();
        // The rest of a longer list may follow.
        let mut lists = serde_json::Deserializer::from_slice(&text).into_iter::<Vec<ActiveQuery>>();
        for query in lists.next().and_then(Result::ok).unwrap_or_default() {
            query.log("a query was running when the node crashed or was killed", None);
        }
        file.remove();
        file
    }

    pub(super) fn keep_current(&self, metrics: Arc<Metrics>) -> impl Future<Output = ()> + use<> {
        let path = self.0.clone();
        async move {
            let mut written: Vec<String> = Vec::new();
            loop {
                tokio::time::sleep(INTERVAL).await;
                let running = metrics.tracker.running_for(AGE_MIN);
                let is_idle = running.is_none();
                let running = running.unwrap_or_default();
                if !running.iter().map(|query| &query.id).eq(&written) {
                    written = running.iter().map(|query| query.id.clone()).collect();
                    let path = path.clone();
                    let result = tokio::task::spawn_blocking(move || write(&path, &running)).await;
                    if let Ok(Err(error)) = result
                        && metrics.take_log_turn(FILE)
                    {
                        tracing::warn!(%error, "cannot record the running queries in {FILE}");
                    }
                }
                if is_idle {
                    metrics.tracker.began.notified().await;
                }
            }
        }
    }

    pub(super) fn remove(&self) {
        // It exists only once a query has run for a while.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Writes in place, because ext4 flushes a file that is emptied or replaced.
fn write(path: &Path, queries: &[ActiveQuery]) -> io::Result<()> {
    let file = File::options().create(true).write(true).truncate(false).open(path)?;
    let text = serde_json::to_vec(queries)?;
    file.write_all_at(&text, 0)?;
    file.set_len(text.len() as u64)
}
