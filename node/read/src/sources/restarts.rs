//! Tracks when nodes last restarted, which determines when a read may rely on a single copy.
//!
//! A stopped node can lose samples without noticing: its disk is restored from a snapshot that is
//! seconds old, or someone deletes a directory. Only the other copy covers that, so a read does not
//! rely on a node that has restarted since the start of the read's time range.

use std::collections::BTreeMap;

use cluster::Cluster;
use parking_lot::Mutex;
use proto::NodeId;
use tonic::Response;

/// The header of a peer's response with its [`Restarts::last_ms`].
const HEADER: &str = "granary-restarted-ms";
/// How far the clocks of senders are usually ahead, at most.
const AHEAD_MS: i64 = 30_000;

/// What this node knows about its own last restart and those of its peers.
#[derive(Debug, Default)]
pub struct Restarts(Mutex<BTreeMap<NodeId, i64>>);

impl Restarts {
    /// Call this when the node starts, before it joins its cluster.
    pub fn new(cluster: &Cluster, now_ms: i64) -> Restarts {
        let own = cluster.node_id();
        let is_restart = cluster.state().members.contains_key(&own);
        Restarts(Mutex::new(is_restart.then_some((own, now_ms + AHEAD_MS)).into_iter().collect()))
    }

    /// The latest time of a sample that a node may have held before its last restart, as far as its
    /// responses have shown.
    pub fn last_ms(&self, node: NodeId) -> i64 {
        self.0.lock().get(&node).copied().unwrap_or(i64::MIN)
    }

    /// Wraps a message in a response whose header reports this node's last restart.
    pub fn response<T>(&self, own: NodeId, message: T) -> Response<T> {
        let mut response = Response::new(message);
        response.metadata_mut().insert(HEADER, self.last_ms(own).into());
        response
    }

    /// Records a peer's restart header. A peer without one is never relied on alone.
    pub(crate) fn learn<T>(&self, node: NodeId, response: Response<T>) -> T {
        let header = response.metadata().get(HEADER);
        let last_ms = header.and_then(|value| value.to_str().ok()?.parse().ok());
        self.0.lock().insert(node, last_ms.unwrap_or(i64::MAX));
        response.into_inner()
    }
}
