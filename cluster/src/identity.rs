//! The identity of this node on disk: node id, incarnation, cluster, promise and founding.
//!
//! The file `node` is a file of slots ([`journal::files::slots`]) that hold JSON. It is fsynced
//! before another node hears anything that depends on it. If the newest slot is damaged, the
//! previous one is used. That looks like a restored backup and is treated as one.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use journal::files::slots::{SlotFile, SlotKind};
use parking_lot::Mutex;
use proto::rpc::Header;
use proto::{ClusterId, Incarnation, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::Status;

use crate::channels::may_report_earlier_attempt;
use crate::error::{ClusterError, Result};
use crate::recover;

mod checks;
mod record;

pub(crate) use record::hex_cluster_id;
pub use record::{Founding, Promise, Question};
use record::{Incarnations, Record};

/// Name of the file in the data directory.
const FILE_NAME: &str = "node";
/// A slot has space for the incarnations of [`MEMBERS_MAX`](crate::state::MEMBERS_MAX) nodes.
const KIND: SlotKind = SlotKind { magic: b"GRND", slot_bytes: 1 << 16 };

/// Header of the refusal of a call from an earlier incarnation: the caller's latest known
/// incarnation.
const KNOWN_INCARNATION: &str = "x-granary-known-life";

/// Header of the same refusal: the node that refuses.
const REFUSING_NODE: &str = "x-granary-node";

/// How much the incarnation advances while a node runs. It is much more than the 1 of each start,
/// so that an old copy of the disk does not catch up by restarts.
const ADVANCE: u64 = 1 << 10;

fn open_record(files: &dyn Files, data_dir: &Path) -> Result<(SlotFile, Option<Record>)> {
    let path = data_dir.join(FILE_NAME);
    let (file, json) = match SlotFile::open(files, &path, KIND) {
        Err(error) if error.kind() == ErrorKind::InvalidData => return Err(damaged(&path, &error)),
        opened => opened?,
    };
    let record = json.map(|json| Record::decode(&json)).transpose();
    Ok((file, record.map_err(|error| damaged(&path, &error))?))
}

fn damaged(path: &Path, error: &dyn std::error::Error) -> ClusterError {
    ClusterError::Damaged(format!("{}: {error}", path.display()))
}

/// The node's identity. Changes are on disk when a method returns.
#[derive(Debug)]
pub struct Identity {
    record: Mutex<Record>,
    /// Locked during writes, so that readers of `record` do not wait for the disk.
    file: Mutex<SlotFile>,
    /// The incarnation at the start of this process.
    first_incarnation: Incarnation,
    incarnations: Incarnations,
    outdated: watch::Sender<Option<String>>,
    /// Wakes the task that answers the [question](Identity::question).
    questioned: Notify,
}

impl Identity {
    /// Reads the identity, or makes one with the node id that `draw` returns, and starts a new
    /// incarnation. On an old copy of the disk the node gets a new id, too: the copy lacks votes
    /// that it gave under the old one.
    pub fn open(
        files: Arc<dyn Files>,
        data_dir: &Path,
        draw: impl FnOnce() -> u64,
    ) -> Result<Identity> {
        files.create_dir_durable(data_dir)?;
        let (mut file, record) = open_record(&*files, data_dir)?;
        let mut record = match record {
            Some(record) if !record.is_outdated => record,
            Some(outdated) => {
                recover::drop_raft(&*files, data_dir)?;
                let Record { cluster_id, former, .. } = outdated;
                Record { cluster_id, former, ..Record::new(NodeId(draw().max(1))) }
            }
            None => Record::new(NodeId(draw().max(1))),
        };
        record.incarnation.0 += 1;
        file.write(&record.encode()?)?;
        Ok(Identity {
            first_incarnation: record.incarnation,
            incarnations: Incarnations::new(record.incarnations.clone()),
            record: Mutex::new(record),
            file: Mutex::new(file),
            outdated: watch::Sender::new(None),
            questioned: Notify::new(),
        })
    }

    /// Id and incarnation of the node that last ran on a data directory; `None` if the directory is
    /// new.
    pub fn stored(files: &dyn Files, data_dir: &Path) -> Result<Option<(NodeId, Incarnation)>> {
        if !files.exists(&data_dir.join(FILE_NAME))? {
            return Ok(None);
        }
        let (_, record) = open_record(files, data_dir)?;
        Ok(record.map(|record| (record.node_id, record.incarnation)))
    }

    /// Whether a data directory is an old copy of a node's disk, as far as the node was told.
    pub fn is_outdated(files: &dyn Files, data_dir: &Path) -> Result<bool> {
        Ok(open_record(files, data_dir)?.1.is_some_and(|record| record.is_outdated))
    }

    /// Advances the incarnation and persists the known incarnations of other nodes, so that an
    /// older copy of the disk can be recognised.
    pub fn advance(&self) -> Result<()> {
        self.change(|r| {
            r.incarnation.0 += ADVANCE;
            r.incarnations = self.incarnations.all();
        })
    }

    /// Waits until the known incarnation of another node increases. Only one task may wait.
    pub(crate) async fn increased(&self) {
        self.incarnations.increased().await;
    }

    /// Persists the known incarnations of other nodes: if all nodes lose power at once, an old copy
    /// of a disk is recognised by the disks of the others.
    pub(crate) fn keep_incarnations(&self) -> Result<()> {
        self.change(|r| r.incarnations = self.incarnations.all())
    }

    /// The highest known incarnation of each other node.
    pub(crate) fn incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        self.incarnations.all()
    }

    /// Returns the reason when another node confirms that this one runs on an old copy of its disk.
    /// The node must then stop: the copy lacks its latest votes and promises.
    pub async fn outdated(&self) -> String {
        let mut outdated = self.outdated.subscribe();
        match outdated.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.record.lock().node_id
    }

    /// The incarnation at the start of this process, with which the node registers.
    pub fn incarnation(&self) -> Incarnation {
        self.first_incarnation
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.record.lock().cluster_id
    }

    pub(crate) fn promise(&self) -> Option<Promise> {
        self.record.lock().promise.clone()
    }

    /// The cluster that the node founds or founded.
    pub(crate) fn founding(&self) -> Option<Founding> {
        self.record.lock().founding.clone()
    }

    /// The founders of the cluster; empty if the node is not one of them.
    pub fn founders(&self) -> Vec<NodeId> {
        let record = self.record.lock();
        match (&record.founding, &record.promise) {
            (Some(founding), _) => founding.founders.keys().copied().collect(),
            (None, Some(promise)) => promise.founders.clone(),
            (None, None) => Vec::new(),
        }
    }

    /// Header of a call that any node may answer.
    pub fn header(&self) -> Header {
        let record = self.record.lock();
        Header {
            cluster_id: cluster_bytes(record.cluster_id),
            node_id: record.node_id.0,
            incarnation: record.incarnation.0,
            target: 0,
            target_incarnation: 0,
        }
    }

    /// Header of a call to one node, or to [`ANYONE`](crate::wire::ANYONE). Another node that has
    /// the address now refuses the call, and so does an old copy of the node's disk.
    pub(crate) fn header_to(&self, node: NodeId) -> Header {
        Header { target: node.0, target_incarnation: self.incarnations.of(node).0, ..self.header() }
    }

    /// Edits the record under one lock: on disk first, then in memory.
    fn change<T>(&self, edit: impl FnOnce(&mut Record) -> T) -> Result<T> {
        let mut file = self.file.lock();
        let known = self.record.lock().clone();
        let mut next = known.clone();
        let decided = edit(&mut next);
        if next != known {
            file.write(&next.encode()?)?;
            *self.record.lock() = next;
        }
        Ok(decided)
    }

    /// Joins a cluster for good. Refused if the node belongs to another one or promised to found
    /// another one.
    pub fn adopt(&self, cluster: ClusterId) -> Result<()> {
        let other = self.change(|r| {
            let bound = r.cluster_id.or(r.promise.as_ref().map(|p| p.cluster));
            let other = bound.filter(|c| *c != cluster);
            if other.is_none() {
                r.cluster_id = Some(cluster);
            }
            other
        })?;
        let Some(other) = other else { return Ok(()) };
        let text = format!("this node belongs to cluster {other}, not to {cluster}");
        Err(ClusterError::Refused(text))
    }

    /// Gives a promise; true if the node holds this promise now, also if it gave it before.
    pub(crate) fn promise_to(&self, promise: Promise) -> Result<bool> {
        self.change(|r| {
            if r.cluster_id.is_none() && r.promise.is_none() {
                r.promise = Some(promise.clone());
            }
            r.cluster_id.is_none() && r.promise.as_ref() == Some(&promise)
        })
    }

    /// Withdraws a promise. That is safe once the candidate has said that it abandoned the cluster.
    pub(crate) fn release_promise(&self, promise: &Promise) -> Result<()> {
        self.change(|r| {
            if r.cluster_id.is_none() && r.promise.as_ref() == Some(promise) {
                r.promise = None;
            }
        })
    }

    /// Starts to found a cluster and promises to be a founder; false if the node belongs to a
    /// cluster or gave another promise.
    pub(crate) fn begin_founding(&self, founding: Founding) -> Result<bool> {
        let promise = Promise {
            cluster: founding.cluster,
            candidate: self.node_id(),
            founders: founding.founders.keys().copied().collect(),
        };
        self.change(|r| {
            let is_free = r.cluster_id.is_none() && r.promise.is_none();
            if is_free {
                r.promise = Some(promise);
                r.founding = Some(founding);
            }
            is_free
        })
    }

    /// Stops founding. The cluster has no members yet.
    pub(crate) fn abandon_founding(&self) -> Result<()> {
        self.change(|r| {
            if r.cluster_id.is_none() && r.founding.is_some() {
                r.promise = None;
                r.founding = None;
            }
        })
    }

    /// Joins the founded cluster, once all founders have given their promise.
    pub(crate) fn finish_founding(&self) -> Result<()> {
        self.change(|r| r.cluster_id = r.founding.as_ref().map(|f| f.cluster).or(r.cluster_id))
    }

    /// Records that Raft was initialised with the founders, which must not happen twice.
    pub(crate) fn mark_initialised(&self) -> Result<()> {
        self.change(|r| {
            if let Some(founding) = r.founding.as_mut() {
                founding.initialised = true;
            }
        })
    }

    /// Leaves the cluster for the one as which it was recovered. The node must start anew then.
    pub fn succeed(&self, cluster: ClusterId) -> Result<()> {
        self.change(|r| r.succeed(cluster))
    }

    /// Whether the node was in a cluster that was recovered as its present one.
    pub(crate) fn was_in(&self, cluster: ClusterId) -> bool {
        self.record.lock().former.iter().any(|former| former.0 == cluster)
    }

    /// Whether it has Raft's files of a cluster that it has left.
    pub fn has_left(&self) -> bool {
        self.record.lock().has_left
    }

    /// Records that it has no such files any more.
    pub(crate) fn forget_leaving(&self) -> Result<()> {
        self.change(|r| r.has_left = false)
    }

    /// Records another node's incarnation, unless a higher one is known. It must come from an
    /// answer or from the agreed state.
    pub fn observe(&self, node: NodeId, incarnation: Incarnation) {
        self.incarnations.observe(node, incarnation);
    }

    /// Makes a call to a node; `send` gets its header. A call that had no effect is repeated once
    /// in two cases:
    /// - This node's incarnation advanced during the call, and another call delivered the new one
    ///   first, so that this call was refused.
    /// - The call may have failed with an earlier attempt to connect. The node may be up by now.
    pub async fn call<A, F>(
        &self,
        to: NodeId,
        send: impl Fn(Header) -> F,
    ) -> std::result::Result<A, Status>
    where
        F: Future<Output = std::result::Result<A, Status>>,
    {
        let began = Instant::now();
        let answer = send(self.header_to(to)).await;
        let Err(status) = &answer else { return answer };
        if !self.has_reached(status) && !may_report_earlier_attempt(status, began.elapsed()) {
            return answer;
        }
        // The other node takes such a call for one from an old copy of this node's disk.
        send(self.header_to(to)).await.map_err(|status| match self.has_reached(&status) {
            true => Status::new(status.code(), "the call took so long to arrive that it expired"),
            false => status,
        })
    }

    /// Whether a call was refused because of a later incarnation that this node has reached by now.
    fn has_reached(&self, refusal: &Status) -> bool {
        known_incarnation(refusal).is_some_and(|known| known <= self.record.lock().incarnation)
    }
}

fn number_in(status: &Status, name: &str) -> Option<u64> {
    status.metadata().get(name)?.to_str().ok()?.parse().ok()
}

/// The caller's incarnation that the refusing node knows.
fn known_incarnation(refusal: &Status) -> Option<Incarnation> {
    number_in(refusal, KNOWN_INCARNATION).map(Incarnation)
}

fn cluster_bytes(cluster: Option<ClusterId>) -> bytes::Bytes {
    cluster.map_or_else(bytes::Bytes::new, |c| c.0.to_le_bytes().to_vec().into())
}

/// Cluster id of a header; `None` when the caller has none.
pub(crate) fn cluster_of(header: &Header) -> std::result::Result<Option<ClusterId>, Status> {
    if header.cluster_id.is_empty() {
        return Ok(None);
    }
    let bytes = <[u8; 16]>::try_from(header.cluster_id.as_ref());
    let bytes = bytes.map_err(|_| Status::invalid_argument("a cluster id has 16 bytes"))?;
    Ok(Some(ClusterId(u128::from_le_bytes(bytes))))
}

#[cfg(test)]
mod tests;
