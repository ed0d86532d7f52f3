//! The files that make a folder of blocks the bucket of a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cluster::ClusterState;
use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use storage::StorageError;
use storage::bucket::{CacheDir, ClusterRecord, Listing, Marker, SavedLists};
use ulid::Ulid;

use super::Report;
use super::directory::Linked;
use crate::backup::{Heartbeat, SavedBackup};

/// Returns the path and content of each file. The code for real buckets writes them into memory.
pub(super) async fn encode(
    report: &Report,
    state: &ClusterState,
    blocks: &[Linked],
    cache: CacheDir,
) -> Result<Vec<(String, Bytes)>, StorageError> {
    let Report { cluster, time_ms, damage, .. } = report;
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    // With a private marker, a node of release 0.7 would serve deleted samples before the restore.
    Marker::Owner.write(&*store, cluster).await?;
    let generation = state.generation();
    let heartbeat = Heartbeat {
        generation,
        time_ms: *time_ms,
        run: state.run(),
        period_ms: None,
        snapshot_until_ms: Some(if damage.is_empty() { *time_ms } else { i64::MIN }),
    };
    ClusterRecord::Heartbeat.write(&*store, cluster, &heartbeat).await?;
    let mut backup = SavedBackup { generation, state: state.backup() };
    // There was no bucket, so a restore must not report that its retention has changed.
    backup.state.retentions.clear();
    // So they also cover the blocks of an older snapshot that this one is copied over.
    for deletion in backup.state.deletions.values_mut() {
        deletion.has_left_bucket = deletion.ended_ms.is_some();
    }
    ClusterRecord::Backup.write(&*store, cluster, &backup).await?;
    let listing = Listing::of_blocks(blocks.iter().map(|block| (&*block.meta, &block.sizes)));
    let lists = SavedLists::new(store.clone(), cluster.clone(), cache).without_copies();
    let count = AtomicU64::new(0);
    let saved = lists.save(&listing, || {
        Ulid::from_parts(time_ms.unsigned_abs(), count.fetch_add(1, Ordering::Relaxed).into())
    });
    saved.await?;
    objects_of(&*store).await.map_err(|error| StorageError::bucket("encode a snapshot", error))
}

async fn objects_of(store: &dyn ObjectStore) -> object_store::Result<Vec<(String, Bytes)>> {
    let mut objects = Vec::new();
    for object in store.list(None).try_collect::<Vec<_>>().await? {
        let bytes = store.get(&object.location).await?.bytes().await?;
        objects.push((object.location.to_string(), bytes));
    }
    Ok(objects)
}
