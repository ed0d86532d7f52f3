//! The state machine: applies commands, publishes and caches the state, and makes snapshots.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use journal::Blocking;
use journal::files::is_shortage;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::cache;
use super::log::{FULL_DISK_RETRY, RaftLog};
use super::snapshot::{Applied, SnapshotFile};
use super::types::{
    Entry, LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::kv::KeyValue;
use crate::state::{Answer, ClusterState, VERSION};

/// The applied state, its cache and its snapshot file.
pub struct Machine {
    applied: Mutex<Applied>,
    published: watch::Sender<Arc<ClusterState>>,
    index: watch::Sender<u64>,
    kv: Arc<dyn KeyValue>,
    /// What `kv` has, if this process has written it.
    cached: Mutex<Option<Arc<ClusterState>>>,
    file: SnapshotFile,
    /// The last entry that this process has written to the file. Held during a write.
    written: Arc<Mutex<Option<LogId>>>,
    blocking: Blocking,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").field("applied", &self.applied.lock().log_id).finish()
    }
}

impl Machine {
    /// Starts with the cached state if log or snapshot have its last entry. Else Raft installs the
    /// snapshot and applies the log again.
    pub fn open(
        kv: Arc<dyn KeyValue>,
        file: SnapshotFile,
        log: &RaftLog,
        blocking: Blocking,
    ) -> io::Result<Machine> {
        let snapshot = file.read().unwrap_or_else(|error| {
            tracing::error!(%error, "the Raft snapshot is unreadable");
            None
        });
        let snapshot_id = snapshot.and_then(|s| s.log_id);
        let cached = cache::read(&*kv).filter(|applied| {
            applied.log_id.is_some_and(|id| log.contains(&id) || snapshot_id == Some(id))
        });
        let applied = cached.unwrap_or_default();
        check_version(&applied)?;
        let published = watch::Sender::new(applied.state.clone());
        let index = watch::Sender::new(index_of(&applied.log_id));
        Ok(Machine {
            applied: Mutex::new(applied),
            published,
            index,
            kv,
            cached: Mutex::default(),
            file,
            written: Arc::default(),
            blocking,
        })
    }

    pub fn state(&self) -> Arc<ClusterState> {
        self.published.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.published.subscribe()
    }

    /// Changes of the index of the last applied entry; 0 before the first.
    pub(crate) fn watch_index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    pub fn membership(&self) -> StoredMembership {
        self.applied.lock().membership.clone()
    }

    /// Makes the cache durable.
    pub fn flush(&self) -> io::Result<()> {
        self.kv.flush()
    }

    /// Caches the next state and publishes it.
    fn publish(&self, next: Applied) {
        let cached = self.cached.lock().take();
        match cache::write(&*self.kv, cached.as_deref(), &next) {
            Ok(()) => *self.cached.lock() = Some(next.state.clone()),
            Err(error) => tracing::warn!(%error, "the applied state is not cached"),
        }
        let index = index_of(&next.log_id);
        let state = next.state.clone();
        *self.applied.lock() = next;
        self.published.send_if_modified(|old| {
            let changed = **old != *state;
            *old = state;
            changed
        });
        self.index.send_replace(index);
    }

    /// Raft may build a snapshot while it installs a newer one, and purges its log up to that.
    async fn write_snapshot(&self, applied: Applied) -> io::Result<()> {
        let (file, last) = (self.file.clone(), self.written.clone());
        let write = move || {
            let mut last = last.lock();
            if journal::planted!("older-snapshot-wins") {
                *last = None;
            }
            if applied.log_id >= *last {
                file.write(&applied)?;
                *last = applied.log_id;
            }
            Ok(())
        };
        let written = self.blocking.run(write).await;
        written.unwrap_or_else(|| Err(io::Error::other("the blocking work was dropped")))
    }
}

/// This build would drop the parts of a later state that it does not know.
fn check_version(applied: &Applied) -> io::Result<()> {
    if applied.state.version <= VERSION {
        return Ok(());
    }
    Err(io::Error::other("the other nodes run a later build of granary: update this one"))
}

fn index_of(id: &Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

pub(super) fn apply_entry(next: &mut Applied, entry: &Entry) -> Answer {
    next.log_id = Some(entry.log_id);
    match &entry.payload {
        EntryPayload::Blank => Answer::Done,
        EntryPayload::Normal(change) => {
            Arc::make_mut(&mut next.state).apply_change(entry.log_id.index, change)
        }
        EntryPayload::Membership(membership) => {
            next.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            Answer::Done
        }
    }
}

impl RaftStateMachine<TypeConfig> for Arc<Machine> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Arc<Machine>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied.lock();
        let mut log_id = applied.log_id;
        if journal::planted!("apply-raft-log-twice") {
            log_id = None;
        }
        Ok((log_id, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut next = self.applied.lock().clone();
            let answer = apply_entry(&mut next, &entry);
            check_version(&next)?;
            self.publish(next);
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Arc<Machine> {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let applied = Applied::decode(data.get_ref())?;
        check_version(&applied)?;
        let mut is_logged = false;
        while let Err(error) = self.write_snapshot(applied.clone()).await {
            if !is_shortage(&error) {
                return Err(error);
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::error!(%error, "Raft waits for space on the disk");
            }
            tokio::time::sleep(FULL_DISK_RETRY).await;
        }
        self.publish(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        match self.file.read() {
            Ok(applied) => applied.map(|a| a.snapshot()).transpose(),
            Err(error) => {
                tracing::error!(%error, "the Raft snapshot is unreadable and is made anew");
                Ok(None)
            }
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Arc<Machine> {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let applied = self.applied.lock().clone();
        let snapshot = applied.snapshot()?;
        match self.write_snapshot(applied).await {
            // Given the last snapshot again, Raft purges nothing and asks again later.
            Err(error) if is_shortage(&error) => {
                tracing::warn!(%error, "no space for a snapshot; the last one stays");
                let last = self.file.read().ok().flatten();
                return last.unwrap_or_default().snapshot();
            }
            written => written?,
        }
        if let Err(error) = self.flush() {
            tracing::warn!(%error, "the cache of the applied state is not flushed");
        }
        Ok(snapshot)
    }
}
