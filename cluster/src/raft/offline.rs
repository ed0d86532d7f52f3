//! Reads and writes Raft's files while no node uses them, to recover a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use journal::Blocking;
use journal::files::Files;
use openraft::Membership;
use openraft::storage::RaftLogStorage;
use proto::{ClusterId, NodeId};
use tokio::sync::watch;

use super::cache;
use super::log::{LogOptions, RaftLog};
use super::machine::apply_entry;
use super::snapshot::{Applied, SnapshotFile};
use super::types::{LogId, Peer, StoredMembership, Vote};
use crate::error::{ClusterError, Result};
use crate::kv::KeyValue;
use crate::state::Placements;

const SNAPSHOT: &str = "snapshot";
const LOG: &str = "log";

/// What a node's disk has of the agreed state.
pub struct Stored {
    applied: Applied,
    last: LogId,
    term: u64,
    /// Whether the log has lost entries that it had acknowledged.
    pub is_damaged: bool,
}

impl Stored {
    /// Reads the cached state or the snapshot, and applies the whole log to it. Nobody can tell
    /// whether the last entries were agreed on. They may have been acknowledged, so they count.
    pub fn read(
        files: &Arc<dyn Files>,
        dir: &Path,
        cluster: Option<ClusterId>,
        kv: &dyn KeyValue,
        blocking: Blocking,
    ) -> Result<Stored> {
        let log = open_log(files, dir, blocking)?;
        let snapshot = SnapshotFile::new(files.clone(), dir.join(SNAPSHOT)).read()?;
        // The cache may be of a cluster that this one has succeeded.
        let cached = cache::read(kv).filter(|cached| cached.state.cluster_id == cluster);
        let newest = snapshot.into_iter().chain(cached).max_by_key(|applied| applied.log_id);
        let mut applied = newest.unwrap_or_default();
        let term = log.standing().vote.0;
        log.with_image(|image| {
            let from = applied.log_id.map_or(0, |id| id.index + 1);
            for entry in image.entries.range(from..).map(|(_, entry)| entry) {
                apply_entry(&mut applied, entry);
            }
        });
        let last = applied.log_id.ok_or_else(|| {
            let text = "this disk has no agreed state: use that of another node";
            ClusterError::Refused(text.to_owned())
        })?;
        Ok(Stored { applied, last, term, is_damaged: log.lost_through().is_some() })
    }

    /// Term and index of the last entry.
    pub fn last(&self) -> (u64, u64) {
        (self.last.leader_id.term, self.last.index)
    }

    /// Writes Raft's files for a cluster with this state whose only voter is `node`.
    pub async fn write(
        self,
        files: &Arc<dyn Files>,
        dir: &Path,
        node: NodeId,
        cluster: ClusterId,
        blocking: Blocking,
    ) -> Result<()> {
        let Stored { mut applied, last, term, .. } = self;
        files.create_dir_durable(dir)?;
        let term = term.max(last.leader_id.term) + 1;
        let vote = Vote::new(term, node.0);
        open_log(files, dir, blocking)?.without_waiting().save_vote(&vote).await?;
        // An entry of its own, so that nothing takes the old cluster's cached state for this one.
        let log_id = LogId::new(vote.leader_id, last.index + 1);
        let state = Arc::make_mut(&mut applied.state);
        state.former_cluster_id = state.cluster_id.replace(cluster);
        state.founders.clear();
        // The lost entries may have moved tenants to other nodes.
        state.placements = Placements::default();
        let address = state.address_of(node).unwrap_or_default().to_owned();
        let peers = BTreeMap::from([(node.0, Peer { address })]);
        let membership = Membership::new(vec![BTreeSet::from([node.0])], peers);
        let membership = membership.map_err(|error| ClusterError::Raft(error.to_string()))?;
        applied.membership = StoredMembership::new(Some(log_id), membership);
        applied.log_id = Some(log_id);
        Ok(SnapshotFile::new(files.clone(), dir.join(SNAPSHOT)).write(&applied)?)
    }
}

/// The cluster of the snapshot in a directory; `None` if there is no snapshot.
pub(crate) fn cluster_of_snapshot(files: &Arc<dyn Files>, dir: &Path) -> Result<Option<ClusterId>> {
    let snapshot = SnapshotFile::new(files.clone(), dir.join(SNAPSHOT)).read()?;
    Ok(snapshot.and_then(|snapshot| snapshot.state.cluster_id))
}

fn open_log(files: &Arc<dyn Files>, dir: &Path, blocking: Blocking) -> Result<RaftLog> {
    let fatal = watch::Sender::new(None);
    RaftLog::open(files.clone(), &dir.join(LOG), LogOptions::default(), blocking, fatal)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use journal::files::memory::MemoryFiles;

    use super::*;

    #[tokio::test]
    async fn a_full_disk_is_an_error_and_no_wait() {
        let outcomes = (0..=16).map(|mib| {
            let memory = MemoryFiles::default();
            memory.set_capacity_bytes(Some(mib << 20));
            let files: Arc<dyn Files> = Arc::new(memory);
            let last = LogId::new(Vote::new(1, 1).leader_id, 1);
            let stored = Stored { applied: Applied::default(), last, term: 1, is_damaged: false };
            let dir = Path::new("/raft");
            let written = stored.write(&files, dir, NodeId(1), ClusterId(2), Blocking::inline());
            written.now_or_never().map(|written| written.is_ok())
        });
        let outcomes = BTreeSet::from_iter(outcomes);
        assert_eq!(outcomes, BTreeSet::from([Some(false), Some(true)]));
    }
}
