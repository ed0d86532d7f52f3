//! A host. Its disk, clock and settings outlive the processes of its node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use blocks::shipping::Shipping;
use cluster::Cluster;
use config::Config;
use env::readiness::Readiness;
use env::{Alertmanager, Env, LoadedFiles};
use object_store::ObjectStore;
use parking_lot::Mutex;
use run::Node;
use storage::block::LocalBlocks;
use storage::chunk::Packing;
use storage::damage::JournalDamage;
use storage::head::Head;
use tenants::hashrings_file::HashringsFile;
use tenants::limits_file::Limits;
use tenants::rule_files::RuleFiles;
use tokio::sync::Notify;
use tokio::time::Instant;
use ulid::Ulid;

use crate::fault::Mistake;
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::world::clock::{Clock, true_ms};
use crate::world::disk::{CrashKind, Disk};
use crate::world::duplication::Duplication;
use crate::world::http::AckedEpochs;
use crate::world::kubernetes::ApiServer;
use crate::world::kv;
use crate::world::links::Links;
use crate::world::net::Network;
use crate::world::threads::{Slowness, Tasks};

/// Share of the nodes that evaluate every query in pieces.
const SPLITTING_PERCENT: u64 = 60;
/// Share of the starts with `--tsdb.pack`, so that a restart may turn it on or off.
const PACKING_PERCENT: u64 = 50;

/// Port for other nodes.
pub const GRPC_PORT: u16 = 10901;
/// Port for queries and administration.
pub const HTTP_PORT: u16 = 10902;
/// Port for Thanos' StoreAPI.
pub const THANOS_PORT: u16 = 10903;
/// Port for remote write.
pub const WRITE_PORT: u16 = 19291;

/// How far a clock is ahead by [`Mistake::ClockAhead`], milliseconds.
const MONTH_MS: i64 = 30 * 24 * 60 * 60 * 1_000;

/// How the reason begins if a node did not start.
pub const NOT_STARTED: &str = "it did not start";

/// A running node.
pub struct Running {
    pub cluster: Cluster,
    pub head: Arc<Head>,
    pub blocks: Arc<LocalBlocks>,
    pub damage: Arc<JournalDamage>,
    pub shipping: Option<Arc<Shipping>>,
    /// Number of the start of the host's process.
    pub start: u64,
    readiness: Arc<Readiness>,
    lease: Arc<LeaseSeen>,
}

/// The node's lease. The host looks at it every second, because only its own runtime knows the time
/// that the lease uses.
struct LeaseSeen {
    /// Its end, in true time.
    until_ms: AtomicI64,
    /// How far cluster time was ahead of true time.
    ahead_ms: AtomicI64,
    /// Whether its listing of the bucket counts.
    has_listing: AtomicBool,
    /// The last entry that the node had applied then.
    applied: AtomicU64,
}

impl Default for LeaseSeen {
    fn default() -> LeaseSeen {
        LeaseSeen {
            until_ms: AtomicI64::new(i64::MIN),
            ahead_ms: AtomicI64::new(i64::MIN),
            has_listing: AtomicBool::new(false),
            applied: AtomicU64::new(0),
        }
    }
}

impl Running {
    /// End of its last lease in true time, as of the last second.
    pub fn lease_until_ms(&self) -> i64 {
        self.lease.until_ms.load(Ordering::Relaxed)
    }

    /// How far its cluster time was ahead of true time, as of the last second; `i64::MIN` if it has
    /// not known any.
    pub fn cluster_ahead_ms(&self) -> i64 {
        self.lease.ahead_ms.load(Ordering::Relaxed)
    }

    /// The blocks of the bucket that its queries ask, if it has a lease and its listing counts.
    pub fn listed(&self, now_ms: i64) -> Option<BTreeSet<String>> {
        let has_listing = self.lease.has_listing.load(Ordering::Relaxed);
        let shipping = self.shipping.as_ref().filter(|_| has_listing)?;
        let blocks = shipping.index().list();
        (self.lease_until_ms() > now_ms).then(|| blocks.iter().map(Ulid::to_string).collect())
    }

    /// Whether [`Running::listed`] holds for a state that has this entry.
    pub fn was_seen_after(&self, entry: u64) -> bool {
        self.lease.applied.load(Ordering::Relaxed) >= entry
    }

    /// Whether its journal lacks frames that were surely durable.
    pub fn has_damaged_frames(&self) -> bool {
        self.head.recovery().damaged.iter().any(|damage| !damage.maybe_unsynced)
    }

    /// An error says why it is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.readiness.check()
    }
}

/// The hardware of a host.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    pub cores: usize,
    /// How long each turn of its disk takes.
    pub disk: Duration,
    /// How long it takes at least while a process starts.
    pub cold_disk: Duration,
}

pub struct Host {
    /// Its name in the network and that of its node.
    pub name: String,
    pub config: Config,
    /// What tenants may send.
    pub limits: Arc<Limits>,
    pub hashrings: Arc<HashringsFile>,
    pub rule_files: Arc<RuleFiles>,
    pub alertmanagers: Vec<Arc<dyn Alertmanager>>,
    pub api_server: ApiServer,
    pub disk: Disk,
    pub key_value: kv::Store,
    pub clock: Clock,
    pub duplication: Duplication,
    pub links: Links,
    pub acked_epochs: AckedEpochs,
    pub slowness: Slowness,
    bucket: Arc<dyn ObjectStore>,
    cores: usize,
    seed: u64,
    trace: SharedTrace,
    starts: AtomicU64,
    ended: AtomicBool,
    has_process: AtomicBool,
    is_stopping: AtomicBool,
    running: Mutex<Option<Arc<Running>>>,
    /// The head of the last node, until [`Host::take_last_head`].
    last_head: Mutex<Option<Arc<Head>>>,
    exits: Mutex<Vec<String>>,
    stop: Notify,
    mistake: Mutex<Option<Mistake>>,
    /// An operator's `--retention.*`, in place of those of `config`.
    retention: Mutex<Option<Duration>>,
    /// Seeds that an operator has added to those of `config`.
    added_seeds: Mutex<Vec<String>>,
    /// The values of `--endpoint`.
    endpoints: Mutex<Vec<String>>,
    fixed: Mutex<Option<Fixed>>,
}

/// What a scenario starts a node with, in place of the host's own settings and bucket.
#[derive(Clone)]
pub struct Fixed {
    pub config: Config,
    pub bucket: Option<Arc<dyn ObjectStore>>,
}

impl Host {
    pub fn new(
        config: Config,
        limits: Arc<Limits>,
        bucket: Arc<dyn ObjectStore>,
        machine: Machine,
        seed: u64,
        trace: SharedTrace,
    ) -> Host {
        Host {
            name: config.node_name.clone(),
            config,
            limits,
            hashrings: Arc::default(),
            rule_files: Arc::default(),
            alertmanagers: Vec::new(),
            api_server: ApiServer::default(),
            disk: Disk::new(seed, trace.clone()),
            key_value: kv::Store::default(),
            clock: Clock::default(),
            duplication: Duplication::new(seed),
            links: Links::default(),
            acked_epochs: AckedEpochs::default(),
            slowness: Slowness::new(machine.disk, machine.cold_disk),
            bucket,
            cores: machine.cores,
            seed,
            trace,
            starts: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            has_process: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            running: Mutex::default(),
            last_head: Mutex::default(),
            exits: Mutex::default(),
            stop: Notify::new(),
            mistake: Mutex::default(),
            retention: Mutex::default(),
            added_seeds: Mutex::default(),
            endpoints: Mutex::default(),
            fixed: Mutex::default(),
        }
    }

    /// Takes effect at the next start.
    #[cfg(test)]
    pub fn fix(&self, fixed: Fixed) {
        *self.fixed.lock() = Some(fixed);
    }

    /// Takes effect at the next start.
    pub(crate) fn add_endpoint(&self, endpoint: String) {
        self.endpoints.lock().push(endpoint);
    }

    /// Makes a host one of the seeds from the next start on.
    pub fn add_seed(&self, name: &str) {
        let seed = format!("{name}:{GRPC_PORT}");
        if !self.config.cluster.seeds.contains(&seed) {
            self.added_seeds.lock().push(seed);
        }
    }

    /// Sets what is wrong from the next start on.
    pub fn set_mistake(&self, mistake: Option<Mistake>) {
        *self.mistake.lock() = mistake;
        self.clock.set_offset_ms(if mistake == Some(Mistake::ClockAhead) { MONTH_MS } else { 0 });
    }

    /// Sets the retention of the bucket from the next start on.
    pub fn set_retention(&self, retention: Option<Duration>) {
        *self.retention.lock() = retention;
    }

    /// The node; `None` if it does not run.
    pub fn running(&self) -> Option<Arc<Running>> {
        self.running.lock().clone()
    }

    /// Whether the node runs and is ready.
    pub fn is_ready(&self) -> bool {
        self.running().is_some_and(|running| running.ready().is_ok())
    }

    /// Whether the host has a process. One that ended by itself counts until [`Host::crashed`].
    pub fn has_process(&self) -> bool {
        self.has_process.load(Ordering::Relaxed)
    }

    /// Whether a process was started whose node does not run yet.
    pub fn is_starting(&self) -> bool {
        self.has_process() && !self.has_ended() && self.running.lock().is_none()
    }

    /// The head of the last node after it ended. Returns each head once.
    pub fn take_last_head(&self) -> Option<Arc<Head>> {
        self.last_head.lock().take()
    }

    /// Stops the node as SIGTERM does.
    pub fn ask_to_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.stop.notify_one();
    }

    /// Whether the node was asked to stop: from then on it refuses requests.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Whether the process ended by itself and is not started again yet.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Why the node ended by itself, each time since the last call.
    pub fn take_exits(&self) -> Vec<String> {
        std::mem::take(&mut *self.exits.lock())
    }

    /// Called after the process is gone, for whatever reason: disk and store forget what they may.
    pub fn crashed(&self, kind: CrashKind) {
        self.stop_running();
        self.ended.store(false, Ordering::Relaxed);
        self.has_process.store(false, Ordering::Relaxed);
        self.disk.crash(kind);
        if kind != CrashKind::ProcessKill {
            let starts = self.starts.load(Ordering::Relaxed);
            self.key_value.crash(&mut Random::new(self.seed ^ starts));
        }
    }

    /// Runs a process until it ends or is killed.
    pub async fn run(self: Arc<Self>) {
        let start = self.starts.fetch_add(1, Ordering::Relaxed);
        self.has_process.store(true, Ordering::Relaxed);
        self.is_stopping.store(false, Ordering::Relaxed);
        self.trace.event(format!("{} starts, run {start}", self.name));
        let seed = Random::new(self.seed ^ start.rotate_left(32)).bits();
        // The first process has nothing to read.
        self.slowness.set_starting(start > 0);
        let mut config = self.config.clone();
        config.splits_all_queries = Random::new(self.seed).percent(SPLITTING_PERCENT);
        if Random::new(!seed).percent(PACKING_PERCENT) {
            config.packing = Packing::Always;
        }
        config.has_admin_api = true;
        config.endpoints = self.endpoints.lock().clone();
        config.cluster.seeds.extend(self.added_seeds.lock().iter().cloned());
        if let Some(retention) = *self.retention.lock() {
            config.compact.retention_raw = retention;
            config.compact.retention_5m = retention;
            config.compact.retention_1h = retention;
        }
        let mut env = self.env(seed);
        match *self.mistake.lock() {
            Some(Mistake::NoBucket) => env.bucket = None,
            Some(Mistake::OtherTenantLabel) => config.receive.tenant_label = "tenant".to_owned(),
            Some(Mistake::NoZone) => config.node_zone.clear(),
            Some(Mistake::Zone(zone)) => config.node_zone = format!("zone-{zone}"),
            Some(Mistake::ClockAhead) | None => {}
        }
        if let Some(fixed) = self.fixed.lock().clone() {
            config = fixed.config;
            env.bucket = fixed.bucket;
        }
        let started = Node::start(config, env).await;
        self.slowness.set_starting(false);
        match started {
            Ok(node) => self.serve(node, start).await,
            Err(error) => self.exited(format!("{NOT_STARTED}: {error}")),
        }
        self.stop_running();
        self.ended.store(true, Ordering::Relaxed);
    }

    fn stop_running(&self) {
        if let Some(running) = self.running.lock().take() {
            *self.last_head.lock() = Some(running.head.clone());
        }
    }

    async fn serve(&self, mut node: Node, start: u64) {
        let cluster = node.cluster().clone();
        let readiness = node.readiness().clone();
        let lease = Arc::<LeaseSeen>::default();
        let shipping = node.blocks().shipping().cloned();
        tokio::spawn(watch_lease(cluster.clone(), shipping.clone(), lease.clone()));
        let head = node.head().clone();
        let blocks = node.blocks().local().clone();
        let damage = node.damage().clone();
        let running = Running { cluster, head, blocks, damage, shipping, start, readiness, lease };
        *self.running.lock() = Some(Arc::new(running));
        tokio::select! {
            biased;
            reason = node.failed() => self.exited(reason),
            () = self.stop.notified() => {
                node.stop(Duration::from_secs(5)).await;
                self.exited("told to stop".to_owned());
            }
        }
    }

    fn exited(&self, reason: String) {
        self.trace.event(format!("{} ends: {reason}", self.name));
        self.exits.lock().push(reason);
    }

    fn env(&self, seed: u64) -> Env {
        let key_value = self.key_value.clone();
        let network = Network {
            trace: self.trace.clone(),
            duplication: self.duplication.clone(),
            links: self.links.clone(),
            acked_epochs: self.acked_epochs.clone(),
            api_server: self.api_server.clone(),
        };
        Env {
            files: self.disk.files(),
            key_value: Arc::new(move |_| Ok(Arc::new(key_value.clone()))),
            clock: Arc::new(self.clock.clone()),
            dial: Arc::new(network.clone()),
            listen: Arc::new(network),
            bucket: Some(self.bucket.clone()),
            users: Arc::default(),
            limits: self.limits.clone(),
            hashrings: self.hashrings.clone(),
            otlp: Arc::default(),
            rule_files: self.rule_files.clone(),
            alertmanagers: Arc::new(self.alertmanagers.clone()),
            loaded: tokio::sync::watch::channel(LoadedFiles::default()).1,
            threads: Arc::new(Tasks { cores: self.cores, slowness: self.slowness.clone() }),
            seed,
        }
    }
}

/// Records every second the end of a lease, cluster time, and whether the listing counts.
async fn watch_lease(cluster: Cluster, shipping: Option<Arc<Shipping>>, seen: Arc<LeaseSeen>) {
    let lease = cluster.lease();
    loop {
        seen.applied.store(cluster.applied(), Ordering::Relaxed);
        let has_listing = shipping.as_ref().is_some_and(|s| s.listings().why_stale().is_none());
        seen.has_listing.store(has_listing, Ordering::Relaxed);
        if let Some(until) = lease.until() {
            let now = Instant::now();
            let left = until.saturating_duration_since(now).as_millis() as i64;
            let past = now.saturating_duration_since(until).as_millis() as i64;
            seen.until_ms.store(true_ms() + left - past, Ordering::Relaxed);
        }
        if let Some(time_ms) = lease.cluster_time_ms() {
            seen.ahead_ms.store(time_ms - true_ms(), Ordering::Relaxed);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
