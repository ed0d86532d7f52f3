//! Payloads of the control plane's calls: `version (1) | zeros (8) | JSON`. The image of a snapshot
//! follows its JSON. The call's header names the target node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proto::{ClusterId, Incarnation, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::files::{FileHashes, MemberFiles};
use crate::health::Faults;
use crate::identity::{Promise, hex_cluster_id};
use crate::lease::shares::{Claims, Shares};
use crate::load::Load;
use crate::pairs::{PairReport, Sightings};
use crate::state::{Answer, Change};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 9;
/// Largest message of the control plane, snapshots included.
pub(crate) const RPC_BYTES_MAX: usize = 64 << 20;
/// The target of a call that any node may answer.
pub(crate) const ANYONE: NodeId = NodeId(0);

pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, Status> {
    encode_with(message, &[])
}

/// Bytes of a payload in which `image` follows the message.
pub(crate) fn encode_with<T: Serialize>(message: &T, image: &[u8]) -> Result<Bytes, Status> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + image.len());
    bytes.push(VERSION);
    bytes.resize(HEADER_BYTES, 0);
    let written = serde_json::to_writer(&mut bytes, message);
    written.map_err(|e| Status::internal(format!("a message could not be encoded: {e}")))?;
    bytes.extend_from_slice(image);
    Ok(bytes.into())
}

pub fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(body(payload)?).map_err(|e| unreadable(&e.to_string()))
}

/// The message of a payload and the image that follows it.
pub(crate) fn decode_with<T: DeserializeOwned>(payload: &[u8]) -> Result<(T, &[u8]), Status> {
    let json = body(payload)?;
    let mut messages = serde_json::Deserializer::from_slice(json).into_iter();
    let message = messages.next().ok_or_else(|| unreadable("it has no message"))?;
    let message = message.map_err(|e| unreadable(&e.to_string()))?;
    Ok((message, &json[messages.byte_offset()..]))
}

/// What follows the header of a payload.
fn body(payload: &[u8]) -> Result<&[u8], Status> {
    let Some((header, body)) = payload.split_first_chunk::<HEADER_BYTES>() else {
        return Err(unreadable("cut short"));
    };
    if header[0] != VERSION {
        return Err(unreadable(&format!("version {}, known is {VERSION}", header[0])));
    }
    Ok(body)
}

fn unreadable(why: &str) -> Status {
    Status::invalid_argument(format!("a payload is unreadable: {why}"))
}

/// Where a node can be reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub id: NodeId,
    /// `host:port` of its gRPC edge.
    pub address: String,
    /// Its incarnation when it reported the address.
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub term: u64,
    /// Increases within the term, also over restarts of the leader.
    pub round: u64,
    /// The lease, if the leader may give one.
    pub grant: Option<Grant>,
    /// The leader's last applied index one heartbeat ago, or a later one that all nodes with a
    /// lease have applied. A node that has not applied it yet takes no lease.
    pub applied: u64,
    /// Incarnations that advanced lately. A node that does not know them asks the leader for them.
    #[serde(rename = "lives", default)]
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    #[serde(default)]
    pub files: MemberFiles,
    /// What is wrong with the members, as they have reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub faults: BTreeMap<NodeId, Faults>,
    /// The HA pairs among whose servers nodes of 0.7 elect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pairs: Sightings,
}

/// A lease on the agreed state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Round of the receiver's last answer that reached the leader. The lease counts from the time
    /// of that answer, so that a late heartbeat cannot lengthen it.
    pub heard_round: u64,
    /// Cluster time when the heartbeat was sent.
    pub cluster_time_ms: i64,
    pub live: BTreeSet<NodeId>,
    /// What the receiver may use of the limits of the cluster.
    #[serde(default)]
    pub shares: Option<Shares>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// The latest term that the node knows.
    pub term: u64,
    pub wall_ms: i64,
    /// Cluster time as the node knows it: a new leader continues from there.
    pub known: Option<KnownTime>,
    /// What the node has done so far.
    #[serde(default)]
    pub reached: Reached,
    /// Its shares of limits. Missing if it uses none.
    #[serde(default)]
    pub claims: Option<Claims>,
    #[serde(default)]
    pub files: FileHashes,
    /// Whether the node has not heard of the leader yet, and so ignored the heartbeat.
    #[serde(default)]
    pub is_unaware: bool,
    /// What it holds. Missing while it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Arc<Load>>,
    /// What is wrong with it.
    #[serde(default, skip_serializing_if = "Faults::is_empty")]
    pub faults: Faults,
    /// Its part in those elections.
    #[serde(default, skip_serializing_if = "PairReport::is_empty")]
    pub pairs: PairReport,
}

/// What a node has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The [version](crate::state::VERSION) of the agreed state that it can apply.
    pub version: u32,
    /// Index of the last entry that it applied.
    pub applied: u64,
    /// Index of the last entry that it had applied when it last began to list the bucket.
    pub listed: u64,
}

/// Cluster time as a node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownTime {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// Time since the node's lease ended and its cluster time stopped, in milliseconds.
    pub stood_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Proposed {
    /// The command was applied as entry `index`.
    Applied { answer: Answer, index: u64 },
    /// Nothing was done, because the node does not lead. Has the leader, if known.
    NotLeader(Option<Contact>),
    /// The command may or may not be applied.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub command: Change,
}

/// Question of a node without a cluster, or of a restarted one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Discover {
    /// Asks a node for its cluster and tells it the caller's address.
    Hello {
        /// The caller. Without an address the node asks nothing back.
        me: Contact,
    },
    /// Asks a node for its promise to be a founder.
    Promise(Promise),
    /// Checks the link to a member, which sends the padding back. It has padding only on the
    /// connection for samples and queries.
    Probe(String),
}

/// Answer to a question of discovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovered {
    /// The node that answers.
    pub me: Contact,
    #[serde(with = "hex_cluster_id")]
    pub cluster: Option<ClusterId>,
    pub members: Vec<Contact>,
    /// Nodes without a cluster that answered its last round of discovery.
    pub sees: BTreeSet<NodeId>,
    /// The cluster that it tries to found.
    #[serde(with = "hex_cluster_id")]
    pub candidacy: Option<ClusterId>,
    /// Whether it holds the promise that was asked for.
    pub promised: bool,
    /// Whether the caller is a member. `None` from a node without a lease.
    #[serde(default)]
    pub is_member: Option<bool>,
    /// The [version](crate::state::VERSION) of the agreed state that it can apply.
    #[serde(default)]
    pub version: u32,
    /// The last entry that it has applied.
    #[serde(default)]
    pub applied: u64,
    /// The highest incarnations that it knows of the other members.
    #[serde(rename = "lives", default)]
    pub incarnations: BTreeMap<NodeId, Incarnation>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_checked() {
        let answer = HeartbeatReply {
            term: 1,
            wall_ms: 2,
            known: Some(KnownTime { time_ms: 3, stood_ms: 4 }),
            reached: Reached { version: 1, applied: 5, listed: 4 },
            claims: Some(Claims::default()),
            files: FileHashes::new(),
            is_unaware: false,
            load: None,
            faults: Faults::default(),
            pairs: PairReport::default(),
        };
        let bytes = encode(&answer).unwrap();
        assert_eq!(decode::<HeartbeatReply>(&bytes).unwrap(), answer);
        for cut in 0..bytes.len() {
            assert!(decode::<HeartbeatReply>(&bytes[..cut]).is_err(), "{cut} bytes");
        }
        let with_image = encode_with(&answer, b"\x01{}\xff").unwrap();
        assert!(with_image.starts_with(&bytes), "the image is sent as it is");
        let (message, image) = decode_with::<HeartbeatReply>(&with_image).unwrap();
        assert_eq!((message, image), (answer, b"\x01{}\xff".as_slice()));
        let mut newer = bytes.to_vec();
        newer[0] = 2;
        assert!(decode::<HeartbeatReply>(&newer).unwrap_err().message().contains("version 2"));
    }
}
