//! Settings of the cluster part of a node, and the seams to disk, clock, network and threads.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use journal::Blocking;
use journal::files::Files;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::util::BoxCloneSyncService;

use crate::error::{ClusterError, Result};
use crate::kv::KeyValue;
use crate::seed::Seed;
use crate::state::{
    DEFAULT_HASHRING, HashringSpec, NAME_BYTES_MAX, Role, SHARDS_DEFAULT, Times, check_spec,
};

/// Entries of Raft's log between two snapshots. Tests may use a lower number.
pub const SNAPSHOT_ENTRIES: u64 = 256;

/// Most seeds of a node.
pub const SEEDS_MAX: usize = 64;

/// Settings of the cluster part of a node.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Folder for identity, Raft log and snapshot.
    pub data_dir: PathBuf,
    /// The node's name (`--node.name`).
    pub name: String,
    /// `host:port` under which other nodes reach this node's gRPC edge.
    pub address: String,
    /// `host:port` of the HTTP edge, which the other nodes learn.
    pub http_address: Option<String>,
    /// `host:port` of the nodes where this node looks for a cluster (`--cluster.seeds`). The list
    /// is the same on every node and includes the node itself. Empty: a cluster of one node.
    pub seeds: Vec<String>,
    /// Found a cluster when this many nodes have found each other (`--cluster.bootstrap-expect`).
    /// It must be more than half of the seeds. `None`: only join an existing cluster.
    pub bootstrap_expect: Option<usize>,
    /// The ring this node receives for (`--hashring`).
    pub hashring: String,
    /// Copies of each sample, if this node is the first of its ring.
    pub replication_factor: u32,
    /// Durable copies that an ack needs, if this node is the first of its ring. `None`: by the
    /// replication factor.
    pub ack_copies: Option<u32>,
    /// Shards, if this node is the first of its ring.
    pub shards: u32,
    pub roles: BTreeSet<Role>,
    /// Failure zone; `""` for none.
    pub zone: String,
    pub timings: Timings,
    /// How long samples are kept where.
    pub keeping: Keeping,
    /// Entries of Raft's log between two snapshots. After a snapshot a quarter of them is kept for
    /// members that lag a little.
    pub snapshot_entries: u64,
}

impl ClusterOptions {
    /// A node on its own: no seeds, ring `default`, one copy, all roles.
    pub fn single(data_dir: PathBuf, name: &str, address: &str) -> ClusterOptions {
        ClusterOptions {
            data_dir,
            name: name.to_owned(),
            address: address.to_owned(),
            http_address: None,
            seeds: Vec::new(),
            bootstrap_expect: None,
            hashring: DEFAULT_HASHRING.to_owned(),
            replication_factor: 1,
            ack_copies: None,
            shards: SHARDS_DEFAULT,
            roles: Role::all(),
            zone: String::new(),
            timings: Timings::default(),
            keeping: Keeping::default(),
            snapshot_entries: SNAPSHOT_ENTRIES,
        }
    }

    /// The spec of the ring, if this node is the first of it.
    pub(crate) fn spec(&self) -> HashringSpec {
        HashringSpec {
            name: self.hashring.clone(),
            replication_factor: self.replication_factor,
            ack_copies: self.ack_copies,
            shards: self.shards,
        }
    }

    /// Checks the settings, as far as that is possible without other nodes.
    pub(crate) fn check(&self) -> Result<()> {
        for (what, text) in [("--node.name", &self.name), ("the gRPC address", &self.address)] {
            if text.is_empty() || text.len() > NAME_BYTES_MAX {
                return Err(ClusterError::Options(format!(
                    "{what} must have 1 to {NAME_BYTES_MAX} bytes"
                )));
            }
        }
        if let Err(why) = check_spec(&self.spec()) {
            return Err(ClusterError::Options(format!(
                "{why} (--hashring, --receive.replication-factor)"
            )));
        }
        if self.seeds.len() > SEEDS_MAX {
            let given = self.seeds.len();
            return Err(ClusterError::Options(format!(
                "--cluster.seeds has {given} entries, at most {SEEDS_MAX}"
            )));
        }
        self.check_expect()?;
        self.timings.check()
    }

    fn check_expect(&self) -> Result<()> {
        let Some(expect) = self.bootstrap_expect else { return Ok(()) };
        Seed::check_founding(&self.seeds).map_err(ClusterError::Options)?;
        let seeds = self.seeds.len();
        if seeds == 0 && expect == 1 {
            return Ok(());
        }
        if expect == 0 || expect * 2 <= seeds || expect > seeds + 1 {
            return Err(ClusterError::Options(format!(
                "--cluster.bootstrap-expect is {expect}: with {seeds} seeds (--cluster.seeds) it \
                 must be more than half of them and at most all of them"
            )));
        }
        Ok(())
    }
}

/// How long samples are kept where.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keeping {
    /// How long samples stay on the nodes' disks (`--tsdb.retention`), milliseconds.
    pub retention_ms: i64,
    /// How old a sample may be when it comes (`--receive.accept-age`), milliseconds.
    pub late_ms: i64,
    /// How far samples may be ahead of cluster time (`--receive.accept-ahead`), milliseconds.
    pub ahead_ms: i64,
    /// Whether the nodes upload blocks to a bucket.
    pub has_bucket: bool,
}

impl Keeping {
    /// Times of samples that may be on disks only, at this cluster time.
    pub fn unshipped(self, now_ms: i64) -> Times {
        Times {
            from_ms: now_ms.saturating_sub(self.retention_ms.max(self.late_ms)),
            to_ms: now_ms.saturating_add(self.ahead_ms),
        }
    }
}

/// Intervals and deadlines. The defaults are the product's; tests scale them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timings {
    pub raft_heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// Interval of the leader's heartbeats to every node, which carry leases, liveness and cluster
    /// time.
    pub heartbeat: Duration,
    /// Length of a lease, longer than the longest election.
    pub lease: Duration,
    /// A node that has answered no heartbeat for this long is down.
    pub down_after: Duration,
    /// A voter that has been silent for this long is replaced by another node.
    pub voter_silent_max: Duration,
    /// A node that has been silent for this long is lost, although no other one has its name
    /// (`--cluster.replace-after`).
    pub replace_after: Duration,
    /// Interval of the rounds of discovery.
    pub discover: Duration,
    pub discover_deadline: Duration,
    pub propose_deadline: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Timings {
            raft_heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(1000),
            election_max: Duration::from_millis(2000),
            heartbeat: Duration::from_secs(1),
            lease: Duration::from_secs(10),
            down_after: Duration::from_secs(3),
            voter_silent_max: Duration::from_secs(30),
            replace_after: Duration::from_secs(600),
            discover: Duration::from_millis(500),
            discover_deadline: Duration::from_secs(1),
            propose_deadline: Duration::from_secs(10),
        }
    }
}

impl Timings {
    /// All of them divided by `by`: for tests.
    pub fn faster(by: u32) -> Timings {
        let whole = Timings::default();
        Timings {
            raft_heartbeat: whole.raft_heartbeat / by,
            election_min: whole.election_min / by,
            election_max: whole.election_max / by,
            heartbeat: whole.heartbeat / by,
            lease: whole.lease / by,
            down_after: whole.down_after / by,
            voter_silent_max: whole.voter_silent_max / by,
            replace_after: whole.replace_after / by,
            discover: whole.discover / by,
            discover_deadline: whole.discover_deadline,
            propose_deadline: whole.propose_deadline,
        }
    }

    fn check(&self) -> Result<()> {
        let sound = self.raft_heartbeat < self.election_min
            && self.election_min < self.election_max
            && self.heartbeat * 2 < self.down_after
            && self.down_after < self.lease
            && self.down_after <= self.voter_silent_max
            && self.down_after <= self.replace_after
            && self.election_max < self.lease;
        if sound {
            return Ok(());
        }
        Err(ClusterError::Options(format!("the timings contradict each other: {self:?}")))
    }
}

/// A gRPC channel to another node; the simulator puts layers around it.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, tonic::transport::Error>;

/// The network seam: opens channels to other nodes.
#[async_trait::async_trait]
pub trait Dial: Send + Sync + Debug {
    /// A channel that connects when it is first used. Its connect timeout should be short.
    fn channel(&self, address: &str) -> Result<Channel>;

    /// The addresses that a seed stands for now, or why there are none.
    async fn resolve(&self, seed: Seed<'_>) -> std::result::Result<BTreeSet<String>, String> {
        let Seed::Plain(address) = seed else { return Err("this network has no DNS".to_owned()) };
        Ok([address.to_owned()].into())
    }
}

pub trait WallClock: Send + Sync + Debug {
    /// Milliseconds since 1970.
    fn now_ms(&self) -> i64;
}

/// The seams of the cluster part of a node.
#[derive(Clone)]
pub struct ClusterDeps {
    pub files: Arc<dyn Files>,
    /// Cache of the applied state.
    pub kv: Arc<dyn KeyValue>,
    /// Connections to other nodes.
    pub dial: Arc<dyn Dial>,
    pub clock: Arc<dyn WallClock>,
    /// Seed of all randomness, a new one at each start (from the OS in production).
    pub seed: u64,
    pub blocking: Blocking,
}

impl Debug for ClusterDeps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterDeps").finish_non_exhaustive()
    }
}
