//! Recovers a cluster that lost most of its voters for good: nobody can agree on anything any more.
//!
//! One survivor goes on as the only voter of a new cluster with the old agreed state. It remembers
//! the old cluster, so that the other survivors find it by their seeds and follow, with their
//! samples.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::Blocking;
use journal::files::Files;
use proto::{ClusterId, NodeId};

use crate::error::{ClusterError, Result};
use crate::identity::Identity;
use crate::kv::KeyValue;
use crate::raft::{Stored, cluster_of_snapshot};

/// Raft's files, below the directory of the cluster part.
pub(crate) const RAFT: &str = "raft";
/// Raft's files of the new cluster, until the node starts.
const NEXT_RAFT: &str = "raft.next";

/// A survivor whose node does not run.
pub struct Survivor {
    files: Arc<dyn Files>,
    data_dir: PathBuf,
    identity: Identity,
    stored: Stored,
    blocking: Blocking,
}

impl Survivor {
    /// Reads what a node has below `data_dir`.
    ///
    /// # Errors
    /// The disk has no agreed state, or it is damaged: use another survivor.
    pub fn open(
        files: Arc<dyn Files>,
        data_dir: &Path,
        kv: &dyn KeyValue,
        blocking: Blocking,
    ) -> Result<Survivor> {
        if Identity::stored(&*files, data_dir)?.is_none() {
            let text = format!("{} has no node's identity", data_dir.display());
            return Err(ClusterError::Refused(text));
        }
        if Identity::is_outdated(&*files, data_dir)? {
            let text = "this disk is an old copy: use another survivor, and start this node then";
            return Err(ClusterError::Refused(text.to_owned()));
        }
        let identity = Identity::open(files.clone(), data_dir, || 1)?;
        // An earlier recovery may wait for the node's start.
        finish(&files, data_dir, &identity)?;
        let raft = data_dir.join(RAFT);
        let cluster = identity.cluster_id();
        let stored = Stored::read(&files, &raft, cluster, kv, blocking.clone())?;
        Ok(Survivor { files, data_dir: data_dir.to_owned(), identity, stored, blocking })
    }

    pub fn node_id(&self) -> NodeId {
        self.identity.node_id()
    }

    /// Term and index of its last log entry. Of all survivors the one with the highest pair knows
    /// most.
    pub fn last_entry(&self) -> (u64, u64) {
        self.stored.last()
    }

    /// Whether its log has lost entries: another survivor may know more.
    pub fn is_damaged(&self) -> bool {
        self.stored.is_damaged
    }

    /// Makes this node the only voter of a new cluster, from its next start on.
    pub async fn recover(self, cluster: ClusterId) -> Result<ClusterId> {
        let dir = self.data_dir.join(NEXT_RAFT);
        if self.files.exists(&dir)? {
            self.files.remove_dir_all(&dir)?;
        }
        let node = self.identity.node_id();
        self.stored.write(&self.files, &dir, node, cluster, self.blocking).await?;
        self.identity.succeed(cluster)?;
        Ok(cluster)
    }
}

/// Removes Raft's files, which belong to an id that the node no longer has.
pub(crate) fn drop_raft(files: &dyn Files, data_dir: &Path) -> Result<()> {
    for dir in [RAFT, NEXT_RAFT].map(|name| data_dir.join(name)) {
        if files.exists(&dir)? {
            files.remove_dir_all(&dir)?;
        }
    }
    Ok(files.sync_dir(data_dir)?)
}

/// Puts Raft's files in place that a recovery has written, or removes those of the cluster that
/// this node has left.
pub(crate) fn finish(files: &Arc<dyn Files>, data_dir: &Path, identity: &Identity) -> Result<()> {
    let next = data_dir.join(NEXT_RAFT);
    let has_next = files.exists(&next)?;
    if !identity.has_left() {
        // The recovery did not get so far.
        if has_next {
            files.remove_dir_all(&next)?;
        }
        return Ok(());
    }
    let raft = data_dir.join(RAFT);
    let is_of_cluster = has_next && cluster_of_snapshot(files, &next)? == identity.cluster_id();
    let is_done = !has_next && cluster_of_snapshot(files, &raft)? == identity.cluster_id();
    if !is_done && files.exists(&raft)? {
        files.remove_dir_all(&raft)?;
    }
    if is_of_cluster {
        files.rename(&next, &raft)?;
    }
    files.sync_dir(data_dir)?;
    identity.forget_leaving()
}
