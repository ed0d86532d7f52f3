//! Backs up a running node: `granary snapshot`.
//!
//! The node first cuts its head into blocks. With a bucket, it uploads them. Without one, it links
//! all blocks into a folder that has the layout of a bucket, which `granary cluster restore` reads.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::sync::Arc;

use cluster::Cluster;
use env::error::NodeError;
use env::{Threads, run_blocking};
use serde::{Deserialize, Serialize};
use storage::StorageError;
use storage::damage::JournalDamage;
use storage::head::Head;

use crate::Blocks;
use crate::agreed::leased_ms;

mod copies;
mod directory;
mod in_bucket;
mod records;

pub use copies::check_start;
use directory::Linked;
pub use directory::{Directory, Folder};

/// With less space, the cut could wait for the journal until somebody frees the disk.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// What a snapshot covers. It is the response of the API, and the content of `snapshot.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub cluster: String,
    /// The snapshot has the samples that this node had stored by this cluster time.
    pub time_ms: i64,
    /// `None` if the samples are in the bucket.
    pub snapshot: Option<Folder>,
    /// The other nodes that store samples. It lacks those that they have not uploaded.
    pub other_nodes: Vec<String>,
    /// Why it may lack samples of this node.
    pub damage: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Nothing was changed.
    #[error("{0}")]
    Refused(&'static str),
    #[error(
        "no snapshot was taken: the disk of --tsdb.path is full. Free some space, for example by \
         deleting the old snapshots that `granary status` lists"
    )]
    DiskFull,
    #[error("no snapshot was taken: {0}")]
    Failed(String),
}

impl From<NodeError> for SnapshotError {
    fn from(error: NodeError) -> SnapshotError {
        match error {
            NodeError::Storage(StorageError::Io { source, .. })
                if matches!(source.kind(), StorageFull | QuotaExceeded) =>
            {
                SnapshotError::DiskFull
            }
            error => SnapshotError::Failed(error.to_string()),
        }
    }
}

type Result<T> = std::result::Result<T, SnapshotError>;

pub struct Snapshots {
    pub cluster: Cluster,
    pub head: Arc<Head>,
    pub blocks: Arc<Blocks>,
    pub damage: Arc<JournalDamage>,
    pub threads: Arc<dyn Threads>,
    pub directory: Directory,
    pub runtime: tokio::runtime::Handle,
    pub running: tokio::sync::Mutex<()>,
}

impl Snapshots {
    /// The snapshot has its own task, so that a client that disconnects cannot leave it half done.
    pub async fn take(self: &Arc<Self>) -> Result<Report> {
        let own = self.clone();
        let task = self.runtime.spawn(async move {
            let taken = own.run().await;
            match &taken {
                Ok(report) => tracing::info!(?report, "took a snapshot"),
                Err(error) => tracing::warn!(%error, "a snapshot failed"),
            }
            taken
        });
        task.await.map_err(|error| SnapshotError::Failed(error.to_string()))?
    }

    pub async fn list(&self) -> std::result::Result<Vec<Folder>, NodeError> {
        self.on_disk(Directory::list).await
    }

    /// Its links would keep deleted blocks on the disk.
    pub async fn remove_unfinished(&self) {
        if let Err(error) = self.on_disk(Directory::remove_unfinished).await {
            tracing::warn!(%error, "an unfinished snapshot stays on the disk");
        }
    }

    async fn run(&self) -> Result<Report> {
        let busy = SnapshotError::Refused("another snapshot is being taken; try again after it");
        let _running = self.running.try_lock().map_err(|_| busy)?;
        let mut report = self.begin()?;
        if self.on_disk(|it| Ok(it.free_bytes())).await?.is_some_and(|it| it < FREE_BYTES_MIN) {
            return Err(SnapshotError::DiskFull);
        }
        self.blocks.mail.flush(self.head.parts().iter().map(|part| part.id).collect()).await?;
        if let Some(shipping) = self.blocks.shipping() {
            self.save_in_bucket(shipping, &report.cluster).await?;
            report.damage = self.known_damage();
            in_bucket::renew_report(shipping, &report).await.map_err(NodeError::from)?;
            return Ok(report);
        }
        let saved = self.save_on_disk(report).await;
        if saved.is_err() {
            self.remove_unfinished().await;
        }
        Ok(saved?)
    }

    fn begin(&self) -> Result<Report> {
        let state = self.cluster.state();
        if self.blocks.shipping().is_none() {
            check_without_bucket(state.members.len(), state.bucket().is_some())?;
        }
        let cluster = state.formed_id();
        let cluster =
            cluster.ok_or(SnapshotError::Refused("try again: the cluster has not formed"))?;
        let replicas = state.hashrings.values().flat_map(|ring| state.replicas(ring));
        let others = replicas.filter(|(id, _)| *id != self.cluster.node_id());
        let mut other_nodes = Vec::from_iter(others.map(|(_, member)| member.name.clone()));
        other_nodes.sort();
        let time_ms = self.now_ms()?;
        Ok(Report { cluster: cluster.to_string(), time_ms, other_nodes, ..Report::default() })
    }

    async fn save_on_disk(&self, mut report: Report) -> std::result::Result<Report, NodeError> {
        // Before the links: a later state may have forgotten deletions whose samples they have.
        let state = self.cluster.state();
        let local = self.blocks.local().clone();
        let blocks = self.on_disk(move |it| it.link_blocks(&local)).await?;
        report.damage = self.known_damage();
        let blocks = self.unpack(blocks, &mut report.damage).await?;
        report.damage.extend(blocks.iter().filter_map(Linked::damage));
        report.snapshot = Some(self.directory.folder_of(report.time_ms, &blocks));
        let cache = self.directory.as_cache(self.threads.blocking());
        let records = records::encode(&report, &state, &blocks, cache).await?;
        self.on_disk(move |it| it.publish(&report, &records).map(|()| report)).await
    }

    /// Replaces the links to packed blocks by standard copies, since a snapshot becomes a bucket.
    async fn unpack(
        &self,
        blocks: Vec<Linked>,
        damage: &mut Vec<String>,
    ) -> std::result::Result<Vec<Linked>, NodeError> {
        let (packed, mut all): (Vec<_>, Vec<_>) =
            blocks.into_iter().partition(|block| block.meta.is_packed());
        for Linked { meta, .. } in packed {
            let ulid = meta.ulid;
            let copy =
                self.blocks.resources.standard_copy(self.directory.path_of(ulid), meta).await;
            self.on_disk(move |it| it.unlink(ulid)).await?;
            match copy {
                Ok(copy) => all.push(self.on_disk(move |it| it.add_copy(&copy)).await?),
                Err(failure) if failure.input.is_some() => {
                    damage.push(format!("block {ulid} is left out: {failure}"))
                }
                Err(failure) => return Err(failure.error.into()),
            }
        }
        Ok(all)
    }

    fn known_damage(&self) -> Vec<String> {
        let alone = self.blocks.damaged_alone();
        let mut blocks = self.blocks.local().damaged();
        blocks.retain(|(ulid, _)| alone.contains(ulid));
        blocks.extend(self.blocks.shipping().into_iter().flat_map(|it| it.index().damaged()));
        let mut all = Vec::from_iter(blocks.iter().map(|(id, why)| format!("block {id}: {why}")));
        if self.damage.frames() > 0 {
            all.push(format!("this node: {}", self.damage.description()));
        }
        let state = self.cluster.state();
        let rings = state.hashrings.values().filter(|ring| ring.loss.is_some());
        all.extend(rings.map(|ring| {
            format!("hashring {}: samples may be lost; see `granary ring show`", ring.name)
        }));
        all
    }

    fn now_ms(&self) -> Result<i64> {
        let why = "this node has no lease; see `granary status`";
        leased_ms(&self.cluster).ok_or_else(|| SnapshotError::Failed(why.to_owned()))
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> std::io::Result<T> + Send + 'static,
    ) -> std::result::Result<T, NodeError> {
        let directory = self.directory.clone();
        let done = run_blocking(&*self.threads, move || work(&directory)).await?;
        Ok(done.map_err(|error| StorageError::io("--tsdb.path", error))?)
    }
}

/// A snapshot on the disk must have the whole history, since a restore takes it for that.
fn check_without_bucket(members: usize, cluster_has_bucket: bool) -> Result<()> {
    match (members, cluster_has_bucket) {
        (_, true) => Err(SnapshotError::Refused(
            "the cluster has a bucket, and this node has none: start it with --objstore.config",
        )),
        (2.., false) => Err(SnapshotError::Refused(
            "without a bucket, only a single node can take a snapshot. Give the nodes a bucket \
             with --objstore.config, or stop them all and copy each --tsdb.path",
        )),
        (0 | 1, false) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_the_whole_history_takes_a_snapshot_on_its_disk() {
        for (members, has_bucket, refusal) in
            [(1, false, ""), (2, false, "only a single node"), (1, true, "this node has none")]
        {
            let error = check_without_bucket(members, has_bucket).err();
            let text = error.map(|error| error.to_string()).unwrap_or_default();
            assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{text}");
        }
    }
}
