//! Keeps a backup of the cluster's state in the bucket, and restores it if the disks of all nodes
//! were rolled back. See docs/dev/adr/0032.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::state::{Backup, Restore};
use cluster::{Answer, Cluster, ClusterError};
use object_store::ObjectStore;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::StorageError;
use storage::bucket::ClusterRecord;

/// The content of [`ClusterRecord::Heartbeat`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    pub generation: u64,
    /// Cluster time, milliseconds since 1970.
    pub time_ms: i64,
}

/// The content of [`ClusterRecord::Backup`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedBackup {
    /// The state was taken after this generation began.
    pub generation: u64,
    pub state: Backup,
}

/// How the cluster's state compares with the bucket's heartbeat, as far as this process knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Comparison {
    #[default]
    Unknown,
    /// The bucket is ahead, so the disks were probably rolled back.
    Behind,
    Current,
}

/// What one call of [`Backups::save`] has written.
#[derive(Debug)]
pub(crate) struct Saved {
    generation: u64,
    pub state: Backup,
}

/// The cluster's heartbeat and backup in its bucket.
pub(super) struct Backups {
    cluster: Cluster,
    store: Arc<dyn ObjectStore>,
    comparison: Mutex<Comparison>,
    /// Set after a rollback, which needs a new list of all blocks.
    wants_list: Arc<AtomicBool>,
}

impl Backups {
    pub(super) fn new(
        cluster: Cluster,
        store: Arc<dyn ObjectStore>,
        wants_list: Arc<AtomicBool>,
    ) -> Backups {
        Backups { cluster, store, comparison: Mutex::default(), wants_list }
    }

    pub(super) fn comparison(&self) -> Comparison {
        *self.comparison.lock()
    }

    /// Makes the next [`Backups::catch_up`] read the bucket again.
    pub(super) fn forget_comparison(&self) {
        *self.comparison.lock() = Comparison::Unknown;
    }

    /// Compares the cluster's state with the bucket once per process, and repairs a rollback.
    /// Until this returns `true`, the node must not change the bucket or trust a list of it. Check
    /// the bucket's marker first: a directory that is not mounted has no heartbeat either.
    pub(super) async fn catch_up(&self) -> Result<bool, StorageError> {
        if self.comparison() == Comparison::Current {
            return Ok(true);
        }
        let (source, heartbeat) = self.last_heartbeat().await?;
        if heartbeat.generation > self.cluster.state().generation() {
            if !self.cluster.lease().valid() {
                return Ok(false);
            }
            // This node may only lag behind the log, so the leader's state decides.
            self.next_generation(&source, heartbeat).await?;
        }
        *self.comparison.lock() = Comparison::Current;
        Ok(true)
    }

    /// Writes a heartbeat as the cluster `own`, and the backup unless the bucket still has that of
    /// `last`. Check first that the cluster owns the bucket.
    pub(super) async fn save(&self, own: &str, last: Option<Saved>) -> Result<Saved, StorageError> {
        let store = self.store.as_ref();
        let (source, found) = self.last_heartbeat().await?;
        self.next_generation(&source, found).await?;
        let state = self.cluster.state();
        let generation = state.generation();
        if generation <= found.generation {
            return Err(try_again("this node lags behind the leader"));
        }
        // The heartbeat goes first: a backup that is ahead of it could be overwritten unnoticed.
        let heartbeat = Heartbeat { generation, time_ms: state.generation_ms().unwrap_or(0) };
        ClusterRecord::Heartbeat.write(store, own, &heartbeat).await?;
        let backup = SavedBackup { generation, state: state.backup() };
        // Another generation means that another node has written since, or the bucket was emptied.
        let is_there = last
            .is_some_and(|last| last.generation == found.generation && last.state == backup.state);
        if !is_there {
            ClusterRecord::Backup.write(store, own, &backup).await?;
        }
        Ok(Saved { generation, state: backup.state })
    }

    /// The last heartbeat, and the id under which the cluster wrote it. A recovery changes the id.
    async fn last_heartbeat(&self) -> Result<(String, Heartbeat), StorageError> {
        let state = self.cluster.state();
        for id in [state.cluster_id, state.former_cluster_id] {
            let Some(id) = id.map(|id| id.to_string()) else { continue };
            if let Some(heartbeat) = self.read_or_skip(ClusterRecord::Heartbeat, &id).await? {
                return Ok((id, heartbeat));
            }
            // Without this, old disks would overwrite a newer backup.
            let backup = self.read_or_skip::<SavedBackup>(ClusterRecord::Backup, &id).await?;
            if let Some(SavedBackup { generation, .. }) = backup {
                return Ok((id, Heartbeat { generation, time_ms: 0 }));
            }
        }
        Ok(Default::default())
    }

    /// Starts a generation after the one in the bucket, repairing a rollback first if need be.
    async fn next_generation(&self, source: &str, found: Heartbeat) -> Result<(), StorageError> {
        let answer = self.cluster.next_generation(found.generation).await.map_err(try_again)?;
        if answer == Answer::Done {
            return Ok(());
        }
        *self.comparison.lock() = Comparison::Behind;
        self.repair_rollback(source, found).await?;
        self.wants_list.store(true, Ordering::Relaxed);
        *self.comparison.lock() = Comparison::Current;
        done(self.cluster.next_generation(found.generation).await)
    }

    async fn repair_rollback(&self, source: &str, found: Heartbeat) -> Result<(), StorageError> {
        let saved = self.read_or_skip::<SavedBackup>(ClusterRecord::Backup, source).await?;
        let state = self.cluster.state();
        let newer = saved.filter(|saved| saved.generation > state.generation());
        let backup = newer.map_or_else(|| state.backup(), |saved| saved.state);
        let lost_from_ms = lost_from_ms(&self.cluster, state.generation_ms());
        let restore = Restore::Rollback(found.generation);
        done(self.cluster.restore(restore, Some(&backup), lost_from_ms).await)?;
        tracing::warn!(
            audit = true,
            generation = found.generation,
            "the disks were restored from snapshots that are older than the bucket. The cluster \
             has restored its rules, routes, deletions and history from the bucket. Samples that \
             were not uploaded are lost, and queries warn of that until `granary ring accept-loss`"
        );
        for gap in self.cluster.state().gaps(&backup) {
            tracing::warn!(%gap, "not restored from the bucket");
        }
        Ok(())
    }

    /// Treats a damaged record as missing: the next backup replaces it, and refusing to go on would
    /// keep the cluster from its bucket for good.
    pub(super) async fn read_or_skip<T: DeserializeOwned>(
        &self,
        record: ClusterRecord,
        cluster: &str,
    ) -> Result<Option<T>, StorageError> {
        match record.read(self.store.as_ref(), cluster).await {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::error!(%error, "ignoring a damaged record in the bucket");
                Ok(None)
            }
            read => read,
        }
    }
}

/// The earliest time of a sample that was accepted after `since_ms`.
fn lost_from_ms(cluster: &Cluster, since_ms: Option<i64>) -> i64 {
    // Disks of an earlier release do not tell when they were copied.
    since_ms.map_or(i64::MIN, |since_ms| since_ms.saturating_sub(cluster.keeping().late_ms))
}

pub(super) fn done(answer: Result<Answer, ClusterError>) -> Result<(), StorageError> {
    match answer.map_err(try_again)? {
        Answer::Done => Ok(()),
        Answer::Refused(why) => Err(StorageError::Invalid(why)),
    }
}

pub(super) fn try_again(error: impl std::fmt::Display) -> StorageError {
    StorageError::Invalid(format!("try again: {error}"))
}
