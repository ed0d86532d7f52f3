//! The content of the identity file, and the incarnations of other nodes in memory.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use proto::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::state::MEMBERS_MAX;

/// Former clusters that a node remembers.
const FORMER_MAX: usize = 16;

/// A node's promise to be a founder of this cluster and of no other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    #[serde(with = "hex_id")]
    pub cluster: ClusterId,
    pub candidate: NodeId,
    /// All nodes that were asked for the promise.
    pub founders: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    #[serde(with = "hex_id")]
    pub cluster: ClusterId,
    /// The founders and their addresses, this node included.
    pub founders: BTreeMap<NodeId, String>,
    /// Whether Raft was initialised with the founders.
    pub initialised: bool,
}

/// Another node's claim that this node runs on an old copy of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The node that is said to know a later incarnation of this one.
    pub by: NodeId,
    /// That incarnation.
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
}

/// The JSON of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub node_id: NodeId,
    /// Advanced at each start, before each vote, and every few seconds.
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
    /// The highest known incarnation of each other node.
    #[serde(rename = "lives", default)]
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    /// Whether another node knew a later incarnation of this node: the disk is an old copy. The
    /// next start takes a new id.
    #[serde(default)]
    pub is_outdated: bool,
    /// The claim that the disk is an old copy, until other nodes confirm or deny it.
    #[serde(default)]
    pub question: Option<Question>,
    #[serde(with = "hex_cluster_id")]
    pub cluster_id: Option<ClusterId>,
    pub promise: Option<Promise>,
    /// The cluster that the node founds or founded.
    pub founding: Option<Founding>,
    /// The clusters that it was in before each was recovered as the next one.
    #[serde(default)]
    pub former: Vec<Former>,
    /// Whether it has Raft's files of a former cluster.
    #[serde(default)]
    pub has_left: bool,
}

/// A cluster that a node was in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former(#[serde(with = "hex_id")] pub ClusterId);

impl Record {
    /// The record of a node that was never started under this id.
    pub fn new(node_id: NodeId) -> Record {
        Record {
            node_id,
            incarnation: Incarnation(0),
            incarnations: BTreeMap::new(),
            is_outdated: false,
            question: None,
            cluster_id: None,
            promise: None,
            founding: None,
            former: Vec::new(),
            has_left: false,
        }
    }

    /// Goes on in the cluster as which its own was recovered.
    pub fn succeed(&mut self, cluster: ClusterId) {
        self.former.extend(self.cluster_id.map(Former));
        let old = self.former.len().saturating_sub(FORMER_MAX);
        self.former.drain(..old);
        self.cluster_id = Some(cluster);
        self.promise = None;
        self.founding = None;
        self.has_left = true;
    }

    pub fn encode(&self) -> std::io::Result<Vec<u8>> {
        Ok(serde_json::to_vec_pretty(self)?)
    }

    pub fn decode(bytes: &[u8]) -> serde_json::Result<Record> {
        serde_json::from_slice(bytes)
    }
}

/// The highest known incarnation of each other node.
#[derive(Debug)]
pub(crate) struct Incarnations {
    known: Mutex<BTreeMap<NodeId, Incarnation>>,
    increased: Notify,
}

impl Incarnations {
    pub fn new(known: BTreeMap<NodeId, Incarnation>) -> Incarnations {
        Incarnations { known: Mutex::new(known), increased: Notify::new() }
    }

    /// Records a node's incarnation, unless a higher one is known.
    pub fn observe(&self, node: NodeId, incarnation: Incarnation) {
        let mut all = self.known.lock();
        if all.len() >= MEMBERS_MAX && !all.contains_key(&node) {
            return;
        }
        let known = all.entry(node).or_insert(Incarnation(0));
        if *known < incarnation {
            *known = incarnation;
            self.increased.notify_one();
        }
    }

    /// The highest known incarnation of a node, or 0.
    pub fn of(&self, node: NodeId) -> Incarnation {
        self.known.lock().get(&node).copied().unwrap_or(Incarnation(0))
    }

    /// The highest known incarnation of each node.
    pub fn all(&self) -> BTreeMap<NodeId, Incarnation> {
        self.known.lock().clone()
    }

    /// Waits for the next increase. Only one task may wait.
    pub async fn increased(&self) {
        self.increased.notified().await;
    }
}

/// For `#[serde(with)]` on an `Option<ClusterId>`.
pub(crate) mod hex_cluster_id {
    use proto::ClusterId;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    /// Writes 32 hexadecimal digits or null.
    pub(crate) fn serialize<S: Serializer>(
        id: &Option<ClusterId>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        id.map(|id| id.to_string()).serialize(to)
    }

    /// Reads what [`serialize`] wrote.
    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<ClusterId>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|t| u128::from_str_radix(&t, 16).map(ClusterId))
            .transpose()
            .map_err(D::Error::custom)
    }
}

/// For `#[serde(with)]` on a `ClusterId`.
pub(crate) mod hex_id {
    use proto::ClusterId;
    use serde::{Deserializer, Serializer, de::Error};

    /// Writes 32 hexadecimal digits.
    pub(crate) fn serialize<S: Serializer>(id: &ClusterId, to: S) -> Result<S::Ok, S::Error> {
        super::hex_cluster_id::serialize(&Some(*id), to)
    }

    /// Reads what [`serialize`] wrote.
    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ClusterId, D::Error> {
        let id = super::hex_cluster_id::deserialize(from)?;
        id.ok_or_else(|| D::Error::custom("a cluster id is missing"))
    }
}
