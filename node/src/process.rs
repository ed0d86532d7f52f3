//! The process of a node: its signals, the lock of its directory, and files that change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use journal::files::{Files, OsFiles};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::config::NodeConfig;
use crate::env::{Clients, Env, LoadedFiles, PeerTls};
use crate::error::NodeError;
use crate::run::Node;
use crate::tenants::limits_file::Limits;

/// Runs a node until it is told to stop: the whole of `granary node`.
pub async fn run_node(config: NodeConfig) -> Result<(), NodeError> {
    // First of all: the first process of a container ignores signals that have no handler.
    let mut stop = [listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?];
    let hangup = listen(SignalKind::hangup())?;
    let tls = PeerTls::open(config.cluster.trust()).map_err(NodeError::Config)?;
    let clients = Clients::open(&config.http_config, config.receive.tenant_certificate_field)
        .map_err(NodeError::Config)?;
    config.check_logins(!clients.users.is_empty()).map_err(NodeError::Config)?;
    let limits = Limits::open(&config.receive.limits_file).map_err(NodeError::Config)?;
    let limits = Arc::new(limits);
    let (loaded, shown) = watch::channel(LoadedFiles::of(&tls, &clients, &limits));
    let env = Env::production(&tls, &clients, limits.clone(), shown)?;
    let _lock = lock_directory(&config.tsdb.path)?;
    let interval = config.debug.reload_interval;
    let reloading = tokio::spawn(keep_current(tls, clients, limits, loaded, interval, hangup));
    let grace = config.http_grace_period;
    let mut node = tokio::select! {
        biased;
        started = Node::start(config, env) => started?,
        // A start survives a crash at any point. A return would free the directory's lock while the
        // replay still runs on its thread.
        () = told_to_stop(&mut stop) => std::process::exit(0),
    };
    let reason = tokio::select! {
        reason = node.failed() => Some(reason),
        () = told_to_stop(&mut stop) => None,
    };
    node.stop(grace).await;
    reloading.abort();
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

/// Reads secrets, certificates, users and limits again and again, and on SIGHUP: operators change
/// them while nodes run.
async fn keep_current(
    tls: PeerTls,
    clients: Clients,
    limits: Arc<Limits>,
    loaded: watch::Sender<LoadedFiles>,
    interval: Duration,
    mut hangup: Signal,
) {
    let mut last = [None, None, None];
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            Some(()) = hangup.recv() => tracing::info!("SIGHUP: reading the files again"),
        }
        let reloaded = clients.reload();
        if reloaded == Ok(true) {
            tracing::info!(audit = true, "users or certificates of the HTTP ports have changed");
        }
        let limited = limits.reload();
        if limited == Ok(true) {
            tracing::info!(audit = true, "the limits of tenants have changed");
        }
        let failed = [tls.reload().err(), reloaded.err(), limited.err()];
        for (error, last) in failed.iter().zip(&last) {
            if let Some(error) = error.as_ref().filter(|_| error != last) {
                tracing::error!(error, "a file is not taken; what it said before still counts");
            }
        }
        last = failed;
        loaded.send_replace(LoadedFiles::of(&tls, &clients, &limits));
    }
}

/// SIGTERM or SIGINT.
pub(crate) async fn stop_signal() {
    match (listen(SignalKind::terminate()), listen(SignalKind::interrupt())) {
        (Ok(terminate), Ok(interrupt)) => told_to_stop(&mut [terminate, interrupt]).await,
        // Without a handler the signal ends the process.
        _ => std::future::pending().await,
    }
}

/// One process per data directory.
pub(crate) fn lock_directory(path: &Path) -> Result<std::fs::File, NodeError> {
    let failed =
        |reason: String| NodeError::DataDirectory { path: path.display().to_string(), reason };
    OsFiles.create_dir_all(path).map_err(|e| failed(e.to_string()))?;
    let file = std::fs::File::create(path.join("lock")).map_err(|e| failed(e.to_string()))?;
    file.try_lock().map_err(|_| failed("another granary process uses it".to_owned()))?;
    Ok(file)
}
