//! The process of a node: its signals and the lock of its directory.

use std::path::Path;
use std::sync::Arc;

use config::Config;
use env::error::NodeError;
use env::{Reloads, watch_memory};
use journal::files::{Files, OsFiles};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Node;

mod changes;
mod files;
mod ownership;
mod running_queries;

pub use files::OperatorFiles;
pub use ownership::Owner;
use running_queries::RunningQueries;

/// Runs a node until it is told to stop: the whole of `granary node`.
pub async fn run_node(config: Config) -> Result<(), NodeError> {
    // First of all: the first process of a container ignores signals that have no handler.
    let mut stop = [listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?];
    let hangup = listen(SignalKind::hangup())?;
    watch_memory(config.memory_bytes)
        .map_err(|error| NodeError::Internal(format!("no thread to watch memory: {error}")))?;
    let files = Arc::new(OperatorFiles::open(&config).map_err(NodeError::Config)?);
    let env = files.env()?;
    let _lock = lock_directory(&config.tsdb.path)?;
    if let Some(owner) = Owner::of_data_directory(&config.tsdb.path) {
        tracing::warn!("{}", owner.warning(&config.tsdb.path));
    }
    let queries = RunningQueries::recover(&config.tsdb.path);
    let interval = config.debug.reload_interval;
    let (reloader, reloads) = Reloads::channel();
    let endpoints = files.endpoints.clone();
    let reloading = tokio::spawn(files.keep_current(reloader, interval, hangup));
    let grace = config.http_grace_period;
    let mut node = tokio::select! {
        biased;
        started = Node::start_with_reloads(config, env, Some(reloads), endpoints) => started?,
        // A start survives a crash at any point. A return would free the directory's lock while the
        // replay still runs on its thread.
        () = told_to_stop(&mut stop) => std::process::exit(0),
    };
    let recording = tokio::spawn(queries.keep_current(node.querier().parts.metrics.clone()));
    let reason = tokio::select! {
        reason = node.failed() => Some(reason),
        () = told_to_stop(&mut stop) => None,
    };
    node.stop(grace).await;
    reloading.abort();
    recording.abort();
    queries.remove();
    reason.map_or(Ok(()), |text| Err(NodeError::Fatal(text)))
}

fn listen(kind: SignalKind) -> Result<Signal, NodeError> {
    signal(kind).map_err(|error| NodeError::Internal(format!("no handler for signals: {error}")))
}

async fn told_to_stop(signals: &mut [Signal; 2]) {
    let [terminate, interrupt] = signals;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("told to stop");
}

/// SIGTERM or SIGINT.
pub async fn stop_signal() {
    match (listen(SignalKind::terminate()), listen(SignalKind::interrupt())) {
        (Ok(terminate), Ok(interrupt)) => told_to_stop(&mut [terminate, interrupt]).await,
        // Without a handler the signal ends the process.
        _ => std::future::pending().await,
    }
}

/// One process per data directory.
pub fn lock_directory(path: &Path) -> Result<std::fs::File, NodeError> {
    let failed =
        |reason: String| NodeError::DataDirectory { path: path.display().to_string(), reason };
    OsFiles.create_dir_all(path).map_err(|e| failed(e.to_string()))?;
    let file = std::fs::File::create(path.join("lock")).map_err(|e| failed(e.to_string()))?;
    file.try_lock().map_err(|_| failed("another granary process uses it".to_owned()))?;
    Ok(file)
}
