//! Clusters of granary nodes.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::node::granary;
use crate::{Node, settling};

/// Nodes and settings of a cluster.
pub struct ClusterPlan {
    rings: Vec<(String, usize)>,
    flags: Vec<String>,
    objstore: Option<String>,
}

/// Nodes with their data below one temporary directory.
pub struct Cluster {
    /// The nodes, ring by ring.
    pub nodes: Vec<Node>,
    // Dropped last: the nodes end before their files go.
    folder: TempDir,
}

impl ClusterPlan {
    /// `count` nodes in the ring `default`, sharing a bucket directory.
    pub fn of(count: usize) -> ClusterPlan {
        let rings = vec![("default".to_owned(), count)];
        ClusterPlan { rings, flags: Vec::new(), objstore: None }
    }

    /// Adds a ring.
    pub fn ring(mut self, name: &str, count: usize) -> ClusterPlan {
        self.rings.push((name.to_owned(), count));
        self
    }

    /// Adds a flag to every node.
    pub fn flag(mut self, flag: &str) -> ClusterPlan {
        self.flags.push(flag.to_owned());
        self
    }

    /// Uses the bucket of this objstore YAML instead of a directory.
    pub fn objstore(mut self, yaml: &str) -> ClusterPlan {
        self.objstore = Some(yaml.to_owned());
        self
    }

    /// Starts all nodes and waits until they have settled.
    pub fn start(self) -> Cluster {
        let mut cluster = self.make();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        cluster
    }

    /// Makes the nodes without starting them.
    pub fn make(self) -> Cluster {
        let folder = tempfile::Builder::new().prefix("granary-tests-").tempdir();
        let folder = folder.expect("a temporary directory");
        let yaml = self.objstore.clone().unwrap_or_else(|| bucket_yaml(&bucket_of(folder.path())));
        let mut flags = self.flags.clone();
        flags.push(format!("--objstore.config={yaml}"));
        flags.push("--objstore.shared-directory".to_owned());
        let names = self.rings.iter().flat_map(|(ring, count)| (0..*count).map(move |n| (ring, n)));
        let mut nodes: Vec<Node> = names
            .map(|(ring, n)| Node::new(&format!("{ring}-{n}"), ring, folder.path(), flags.clone()))
            .collect();
        join(&mut nodes, self.rings[0].1, folder.path());
        Cluster { nodes, folder }
    }
}

/// Adds the flags that make the nodes one cluster, founded by the first `founders`. A single node
/// needs none.
fn join(nodes: &mut [Node], founders: usize, folder: &Path) {
    if nodes.len() == 1 {
        return;
    }
    let secret = folder.join("secret");
    std::fs::write(&secret, "5f".repeat(32)).expect("a temporary directory is writable");
    let seeds: Vec<String> = nodes[..founders].iter().map(|n| n.at.grpc.to_string()).collect();
    for (number, node) in nodes.iter_mut().enumerate() {
        node.flags.push(format!("--cluster.seeds={}", seeds.join(",")));
        node.flags.push(format!("--cluster.secret-file={}", secret.display()));
        if number < founders {
            node.flags.push(format!("--cluster.bootstrap-expect={founders}"));
        }
    }
}

/// Objstore YAML of a bucket in a directory.
pub fn bucket_yaml(directory: &Path) -> String {
    format!("{{type: FILESYSTEM, config: {{directory: {directory:?}}}}}")
}

fn bucket_of(folder: &Path) -> PathBuf {
    folder.join("bucket")
}

impl Cluster {
    /// The bucket directory of clusters that have one.
    pub fn bucket(&self) -> PathBuf {
        bucket_of(self.folder.path())
    }

    /// Folder for further files of the test.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Waits until every node is ready, sees all others, has tried to list the bucket and has run
    /// its first retention pass.
    pub fn wait_ready(&mut self) {
        self.nodes.iter_mut().for_each(Node::wait_readiness_probe);
        settling::wait(&self.nodes);
    }

    /// Routes a tenant through the first node.
    pub fn route(&self, tenant: &str, hashring: &str) {
        let node = format!("--node=http://{}", self.nodes[0].at.http);
        let output = granary().args(["tenant", "route", tenant, hashring, &node]).output();
        let output = output.expect("granary can be run");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "tenant {tenant} cannot be routed: {error}");
    }
}
