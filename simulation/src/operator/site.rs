//! The machines and the bucket that an operator has.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterState;
use config::{BucketConfig, Config};
use journal::files::memory::MemoryFiles;

use super::Result;
use super::client::Client;
use crate::error::SimulationError;
use crate::fleet::{Fleet, NetworkKnobs, base_config};
use crate::host::{GRPC_PORT, Host, Machine};
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::world::disk::CrashKind;
use crate::world::store::Store;

/// `--delete-delay`, in milliseconds.
pub const DELAY_MS: i64 = 60_000;
/// `--receive.accept-ahead`, in milliseconds.
pub const AHEAD_MS: i64 = 2_000;
/// After this long all nodes have listed a change, and the backup has it; milliseconds.
pub const SETTLED_MS: i64 = 5_000;
const WAIT_MS_MAX: i64 = 240_000;
const WINDOW: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(50);
const NETWORK: NetworkKnobs = NetworkKnobs {
    tick: TICK,
    latency_min: Duration::ZERO,
    latency_max: Duration::from_millis(25),
};

pub struct Site {
    pub fleet: Fleet,
    /// The hosts of the cluster. The fleet may also have others.
    pub nodes: Vec<Arc<Host>>,
    pub store: Store,
    pub trace: SharedTrace,
    pub client: Client,
    pub random: Random,
    pub copies: u32,
    /// Whether the bucket is a directory of the only node.
    pub is_private: bool,
    disk_retention: Duration,
    compact_range: Option<Duration>,
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Site { copies, is_private, disk_retention, compact_range, .. } = self;
        let nodes = self.nodes.len();
        write!(f, "{nodes} nodes, {copies} copies, private {is_private}, ")?;
        write!(f, "disks keep {disk_retention:?}, merged range {compact_range:?}")
    }
}

impl Site {
    pub fn new(random: &mut Random) -> Site {
        let trace = SharedTrace::default();
        let mut fleet = Fleet::new(random.bits(), NETWORK);
        let names = &["node-0", "node-1", "node-2"][..random.pick([1, 3])];
        let mut site = Site {
            client: Client::start(&mut fleet, &trace),
            fleet,
            nodes: Vec::new(),
            store: Store::new(random.bits(), trace.clone()),
            trace,
            random: Random::new(random.bits()),
            copies: if names.len() == 1 { 1 } else { random.pick([1, 2, 2]) },
            is_private: names.len() == 1 && random.percent(30),
            disk_retention: Duration::from_secs(random.pick([30, 86_400, 86_400])),
            compact_range: random.percent(30).then_some(10 * WINDOW),
        };
        site.store.keep_deleted();
        for name in names {
            let host = site.new_host(site.config(name, names), site.store.clone());
            site.fleet.add(host.clone());
            site.nodes.push(host);
        }
        site
    }

    /// A site for a scenario, which adds its own hosts.
    #[cfg(test)]
    pub fn without_nodes(random: &mut Random) -> Site {
        let trace = SharedTrace::default();
        let mut fleet = Fleet::new(random.bits(), NETWORK);
        Site {
            client: Client::start(&mut fleet, &trace),
            fleet,
            nodes: Vec::new(),
            store: Store::new(random.bits(), trace.clone()),
            trace,
            random: Random::new(random.bits()),
            copies: 1,
            is_private: false,
            disk_retention: Duration::ZERO,
            compact_range: None,
        }
    }

    /// The flags of a node whose cluster begins with these hosts.
    pub fn config(&self, name: &str, founders: &[&str]) -> Config {
        let seeds = Vec::from_iter(founders.iter().map(|name| format!("{name}:{GRPC_PORT}")));
        let mut config = base_config(name, &seeds, founders.len());
        config.receive.replication_factor = self.copies;
        config.receive.accept_ahead = Duration::from_millis(AHEAD_MS.unsigned_abs());
        config.head.partitions = 1;
        config.tsdb.wal_segment_bytes = 32 << 10;
        config.tsdb.window = WINDOW;
        config.tsdb.window_grace = Duration::from_secs(1);
        config.tsdb.late_part_interval = Duration::from_secs(2);
        config.tsdb.retention = self.disk_retention;
        config.store.sync_interval = Duration::from_secs(2);
        config.debug.compact_range = self.compact_range;
        config.compact.delete_delay = Duration::from_millis(DELAY_MS.unsigned_abs());
        if self.is_private {
            let directory = "{type: FILESYSTEM, config: {directory: /bucket}}";
            config.bucket = BucketConfig::Objstore(directory.to_owned());
        }
        config
    }

    /// A host that is not in the network yet.
    pub fn new_host(&mut self, config: Config, bucket: Store) -> Arc<Host> {
        let machine = Machine { cores: 1, disk: Duration::ZERO, cold_disk: Duration::ZERO };
        let seed = self.random.bits();
        let bucket = Arc::new(bucket);
        Arc::new(Host::new(config, Arc::default(), bucket, machine, seed, self.trace.clone()))
    }

    /// A name that no host has.
    pub fn new_name(&self, kind: &str) -> String {
        format!("{kind}-{}", self.fleet.hosts.len())
    }

    pub fn any_node(&mut self) -> Arc<Host> {
        self.nodes[self.random.index(self.nodes.len())].clone()
    }

    pub fn now_ms(&self) -> i64 {
        self.fleet.now_ms()
    }

    /// The state of the node that knows most.
    pub fn state(&self) -> Arc<ClusterState> {
        let running = self.nodes.iter().filter_map(|host| host.running());
        let newest = running.max_by_key(|running| running.cluster.applied());
        newest.map(|running| running.cluster.state()).unwrap_or_default()
    }

    pub fn stop(&mut self, host: &Host, kind: CrashKind) {
        self.fleet.sim.crash(&*host.name);
        host.crashed(kind);
    }

    pub fn start(&mut self, host: &Host) {
        self.fleet.sim.bounce(&*host.name);
    }

    /// Cuts the power of all nodes, and returns their disks.
    pub fn stop_all(&mut self) -> Vec<MemoryFiles> {
        self.nodes.clone().iter().for_each(|host| self.stop(host, CrashKind::PowerCut));
        self.nodes.iter().map(|host| host.disk.durable()).collect()
    }

    /// Starts all nodes, which have stopped, on these disks.
    pub fn start_all(&mut self, disks: &[MemoryFiles]) {
        for (host, disk) in self.nodes.clone().iter().zip(disks) {
            self.start_on(host, disk);
        }
    }

    pub fn start_on(&mut self, host: &Host, disk: &MemoryFiles) {
        host.disk.replace(disk);
        host.key_value.wipe();
        self.start(host);
    }

    pub fn empty_disks(&self) -> Vec<MemoryFiles> {
        self.nodes.iter().map(|_| MemoryFiles::default()).collect()
    }

    /// Cuts the power of one node within the next seconds, and starts it again.
    pub fn crash_one_soon(&mut self) -> Result<()> {
        let pause_ms = self.random.between(0, 6_000);
        self.pass(pause_ms)?;
        let host = self.any_node();
        self.stop(&host, CrashKind::PowerCut);
        self.start(&host);
        Ok(())
    }

    pub fn pass(&mut self, length_ms: i64) -> Result<()> {
        let until_ms = self.now_ms() + length_ms;
        while self.now_ms() < until_ms {
            self.fleet.step()?;
            // A node exits once to take a new ID, or to follow a recovered cluster.
            while let Some(host) = self.nodes.iter().find(|host| host.has_ended()).cloned() {
                self.stop(&host, CrashKind::ProcessKill);
                self.start(&host);
            }
        }
        Ok(())
    }

    pub fn wait_until_ready(&mut self) -> Result<()> {
        let waited = self.wait_for("", |site| site.nodes.iter().all(|host| host.is_ready()));
        waited.map_err(|error| {
            let running = self.nodes.iter().filter_map(|host| host.running());
            let reasons = Vec::from_iter(running.filter_map(|running| running.ready().err()));
            SimulationError::Stuck(format!("the nodes are not ready: {reasons:?}{error}"))
        })
    }

    /// Waits until the bucket's list has all samples that the nodes have accepted.
    pub fn wait_until_uploaded(&mut self) -> Result<()> {
        self.wait_for("samples are not uploaded", |site| {
            site.nodes.iter().filter_map(|host| host.running()).all(|node| {
                node.head.parts().is_empty()
                    && node.shipping.iter().all(|shipping| shipping.unlisted().is_empty())
            })
        })
    }

    pub fn wait_for(&mut self, trouble: &str, is_done: impl Fn(&Site) -> bool) -> Result<()> {
        let until_ms = self.deadline_ms();
        while !is_done(self) {
            self.pass_before(until_ms, 200, trouble)?;
        }
        Ok(())
    }

    /// The end of a wait that begins now.
    pub fn deadline_ms(&self) -> i64 {
        self.now_ms() + WAIT_MS_MAX
    }

    /// Pauses between two attempts, unless the time is up.
    pub fn pass_before(&mut self, until_ms: i64, pause_ms: i64, trouble: &str) -> Result<()> {
        if self.now_ms() >= until_ms {
            return Err(SimulationError::Stuck(format!("{trouble} after {WAIT_MS_MAX} ms")));
        }
        self.pass(pause_ms)
    }
}
