//! Nodes that can be started, killed and started again, also elsewhere.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::kv::MemoryStore;
use cluster::{Cluster, ClusterDeps, ClusterOptions, WallClock};
use journal::Blocking;
use journal::files::Files;
use journal::files::faulty::{Faults, FaultyFiles};
use journal::files::memory::MemoryFiles;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::transport::Server;

use super::network::{Cut, Dialer, Listener, listen};

/// Nothing here should take longer on the paused clock.
const PATIENCE: Duration = Duration::from_secs(80);
const DATA: &str = "/data";

/// A wall clock that follows the paused one.
#[derive(Debug)]
struct Clock;

impl WallClock for Clock {
    fn now_ms(&self) -> i64 {
        thread_local!(static START: Instant = Instant::now());
        1_700_000_000_000 + START.with(Instant::elapsed).as_millis() as i64
    }
}

/// A place for a node: its disk survives the node.
pub struct Place {
    disk: Arc<MemoryFiles>,
    kv: Arc<MemoryStore>,
    name: String,
    ring: String,
    seed: u64,
    cut: Cut,
}

/// A node that runs.
pub struct Node {
    pub cluster: Cluster,
    pub address: String,
    /// What goes wrong with its disk.
    pub faults: Arc<Faults>,
    server: JoinHandle<()>,
}

impl Place {
    pub fn new(name: &str, ring: &str, seed: u64, cut: &Cut) -> Place {
        Place {
            disk: Arc::default(),
            kv: Arc::default(),
            name: name.to_owned(),
            ring: ring.to_owned(),
            seed,
            cut: cut.clone(),
        }
    }

    /// Another place with a copy of this one's disk.
    pub fn copy(&self) -> Place {
        let copy = Place::new(&self.name, &self.ring, self.seed + 1, &self.cut);
        copy.disk.become_copy_of(&self.disk);
        copy
    }

    /// The name of its node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Starts a node on a listener of its own.
    pub async fn start(&mut self, listener: Listener, seeds: &[String], expect: usize) -> Node {
        self.start_with(listener, seeds, expect, |_| {}).await
    }

    /// Starts a node with changed options.
    pub async fn start_with(
        &mut self,
        listener: Listener,
        seeds: &[String],
        expect: usize,
        change: impl FnOnce(&mut ClusterOptions),
    ) -> Node {
        self.seed += 1000;
        let address = listener.address.clone();
        let mut options = ClusterOptions::single(DATA.into(), &self.name, &address);
        options.seeds = seeds.to_vec();
        options.bootstrap_expect = (expect > 0).then_some(expect);
        options.hashring = self.ring.clone();
        options.replication_factor = 2;
        change(&mut options);
        let files = Arc::new(FaultyFiles::new(self.disk.clone()));
        let dial = Dialer { me: address.clone(), cut: self.cut.clone() };
        let deps = ClusterDeps {
            files: files.clone(),
            kv: self.kv.clone(),
            dial: Arc::new(dial),
            clock: Arc::new(Clock),
            seed: self.seed,
            blocking: Blocking::inline(),
        };
        let cluster = Cluster::open(options, deps).await.unwrap();
        let server = serve(&cluster, listener);
        cluster.start();
        Node { cluster, address, faults: files.faults(), server }
    }

    /// Turns over a bit of these bytes wherever they are in the Raft log. Answers how often.
    pub fn damage_log(&self, bytes: &[u8]) -> usize {
        let mut found = 0;
        for (path, _) in self.disk.all_files() {
            if !path.starts_with(Path::new(DATA).join("raft/log")) {
                continue;
            }
            let content = self.disk.read(&path).unwrap();
            for at in (0..content.len()).filter(|at| content[*at..].starts_with(bytes)) {
                found += usize::from(self.disk.flip(&path, at as u64, 1));
            }
        }
        found
    }
}

fn serve(cluster: &Cluster, listener: Listener) -> JoinHandle<()> {
    let service = cluster.service();
    let incoming = listener.incoming;
    tokio::spawn(async move {
        Server::builder().add_service(service).serve_with_incoming(incoming).await.unwrap();
    })
}

impl Node {
    /// Stops the node and everything that answered for it.
    pub async fn kill(self) {
        self.server.abort();
        self.cluster.shutdown().await;
    }
}

/// Waits until `what` holds.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "still not: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts a node in each place, all of them seeds and founders.
pub async fn start_all(places: &mut [Place]) -> Vec<Node> {
    let listeners = Vec::from_iter(places.iter().map(|_| listen()));
    let seeds = Vec::from_iter(listeners.iter().map(|listener| listener.address.clone()));
    let expect = places.len();
    let mut nodes = Vec::new();
    for (place, listener) in places.iter_mut().zip(listeners) {
        nodes.push(place.start(listener, &seeds, expect).await);
    }
    nodes
}

/// Whether a node has a lease, and knows all nodes as live members.
fn is_ready(node: &Node, nodes: &[Node]) -> bool {
    let state = node.cluster.state();
    let lease = node.cluster.lease();
    lease.valid()
        && lease.live().len() >= nodes.len()
        && nodes.iter().all(|n| state.members.contains_key(&n.cluster.node_id()))
}

/// Waits until all nodes are ready.
pub async fn until_ready(nodes: &[Node]) {
    let deadline = Instant::now() + PATIENCE;
    while !nodes.iter().all(|node| is_ready(node, nodes)) {
        let seen: Vec<_> = nodes.iter().map(|n| n.cluster.status()).collect();
        assert!(Instant::now() < deadline, "not ready: {seen:#?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
