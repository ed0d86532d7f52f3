//! The process of a node: its signals, the lock of its directory, and files that change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use journal::files::{Files, OsFiles};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::alertmanagers::Configured;
use crate::config::NodeConfig;
use crate::env::{Clients, Env, LoadedFiles, PeerTls, watch_memory};
use crate::error::NodeError;
use crate::run::Node;
use crate::tenants::hashrings_file::HashringsFile;
use crate::tenants::limits_file::Limits;
use crate::tenants::otlp_file::OtlpFile;
use crate::tenants::rule_files::RuleFiles;

/// Runs a node until it is told to stop: the whole of `granary node`.
pub async fn run_node(config: NodeConfig) -> Result<(), NodeError> {
    // First of all: the first process of a container ignores signals that have no handler.
    let mut stop = [listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?];
    let hangup = listen(SignalKind::hangup())?;
    watch_memory(config.memory_bytes)
        .map_err(|error| NodeError::Internal(format!("no thread to watch memory: {error}")))?;
    let tls = PeerTls::open(config.cluster.trust()).map_err(NodeError::Config)?;
    let clients = Clients::open(&config.http_config, config.receive.tenant_certificate_field)
        .map_err(NodeError::Config)?;
    config.check_logins(!clients.users.is_empty()).map_err(NodeError::Config)?;
    let limits = Limits::open(&config.receive.limits_file).map_err(NodeError::Config)?;
    let limits = Arc::new(limits);
    let hashrings = Arc::new(HashringsFile::open(&config.receive).map_err(NodeError::Config)?);
    let otlp = Arc::new(OtlpFile::open(&config.receive.otlp_file).map_err(NodeError::Config)?);
    let rule_files = Arc::new(RuleFiles::open(&config).map_err(NodeError::Config)?);
    let alertmanagers = Arc::new(Configured::open(&config.rules).map_err(NodeError::Config)?);
    let files = OperatorFiles {
        tls,
        clients,
        limits: limits.clone(),
        hashrings: hashrings.clone(),
        otlp: otlp.clone(),
        rule_files: rule_files.clone(),
        alertmanagers: alertmanagers.clone(),
    };
    let (loaded, shown) = watch::channel(files.loaded());
    let env = Env {
        hashrings,
        otlp,
        rule_files,
        alertmanagers,
        ..Env::production(&files.tls, &files.clients, limits, shown)?
    };
    let _lock = lock_directory(&config.tsdb.path)?;
    let interval = config.debug.reload_interval;
    let reloading = tokio::spawn(keep_current(Arc::new(files), loaded, interval, hangup));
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

/// Secrets, certificates, users, limits, routes and rules: operators change them while nodes run.
struct OperatorFiles {
    tls: PeerTls,
    clients: Clients,
    limits: Arc<Limits>,
    hashrings: Arc<HashringsFile>,
    otlp: Arc<OtlpFile>,
    rule_files: Arc<RuleFiles>,
    alertmanagers: Arc<Configured>,
}

impl OperatorFiles {
    fn loaded(&self) -> LoadedFiles {
        LoadedFiles::of(&self.tls, &self.clients, &self.limits)
            .with_routes(&self.hashrings)
            .with_otlp(&self.otlp)
            .with_rules(&self.rule_files)
    }

    /// Returns the errors.
    fn reload(&self) -> Vec<String> {
        let mut errors = Vec::from_iter(self.tls.reload().err());
        for (reloaded, change) in [
            (self.clients.reload(), "users or certificates of the HTTP ports have changed"),
            (self.limits.reload(), "the limits of tenants have changed"),
            (self.hashrings.reload(), "the hashrings file has changed"),
            (self.otlp.reload(), "the OTLP file has changed"),
            (self.rule_files.reload(), "the rule files have changed"),
            (self.alertmanagers.reload(), "the files of the Alertmanagers have changed"),
        ] {
            match reloaded {
                Ok(true) => tracing::info!(audit = true, "{change}"),
                Ok(false) => {}
                Err(error) => errors.push(error),
            }
        }
        errors
    }
}

/// Reads the files again and again, and on SIGHUP.
async fn keep_current(
    files: Arc<OperatorFiles>,
    loaded: watch::Sender<LoadedFiles>,
    interval: Duration,
    mut hangup: Signal,
) {
    let mut last = Vec::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            Some(()) = hangup.recv() => tracing::info!("SIGHUP: reading the files again"),
        }
        // Thousands of rules take a while to parse.
        let reading = files.clone();
        let errors = tokio::task::spawn_blocking(move || reading.reload()).await;
        let errors = errors.unwrap_or_else(|error| vec![error.to_string()]);
        for error in errors.iter().filter(|error| !last.contains(*error)) {
            tracing::error!(error, "a file is not taken; what it said before still counts");
        }
        last = errors;
        loaded.send_replace(files.loaded());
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
