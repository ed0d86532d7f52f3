//! The node's four actors: `ingest`, `replication`, `compaction` and `upload`. Each starts, stops
//! and supervises its workers, which are the other files here. They ask each other with the
//! messages of `blocks::messages`. Samples do not pass through mailboxes.
//!
//! Only this module uses ractor.

use std::sync::Arc;
use std::time::Duration;

use blocks::Blocks;
use cluster::Cluster;
use env::Threads;
use env::readiness::Readiness;
use storage::cut::CutPolicy;
use storage::damage::JournalDamage;
use storage::head::Head;
use telemetry::metrics::Metrics;
use tenants::hashrings_file::HashringsFile;
use tokio::sync::mpsc;

mod backup;
mod compaction;
pub mod cut;
mod cut_steps;
mod damage_repair;
mod deletion;
mod early_cut;
mod erasure;
mod flush;
mod ingest;
pub mod journal;
mod listing;
pub mod membership;
mod merge;
mod periodic;
mod placement;
mod purge;
pub mod replication;
pub mod retention;
pub mod root;
mod routes;
mod series_count;
pub mod settings;
mod shipping;
mod shortages;
mod supervisor;
mod takeover;
mod upload;

#[derive(Clone)]
pub struct Services {
    pub cluster: Cluster,
    pub head: Arc<Head>,
    pub blocks: Arc<Blocks>,
    /// What the journal lacks.
    pub damage: Arc<JournalDamage>,
    pub threads: Arc<dyn Threads>,
    pub readiness: Arc<Readiness>,
    pub metrics: Arc<Metrics>,
    /// The ring that this node receives for; `None` if it does not take writes.
    pub hashring: Option<String>,
    /// The routes that this node's file asks for.
    pub hashrings_file: Arc<HashringsFile>,
    pub times: Times,
    /// Time between two listings of the bucket, and between two attempts to upload.
    pub sync_interval: Duration,
    /// How long blocks stay on local disk.
    pub retention_ms: i64,
    /// How far samples may be ahead of cluster time.
    pub accept_ahead_ms: i64,
    /// Takes the reason when the node must end.
    pub fatal: mpsc::UnboundedSender<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// When windows close and late parts are cut.
    pub cut: CutPolicy,
    /// Time between two checks whether a part is due.
    pub tick: Duration,
}

#[cfg(test)]
mod tests;
