//! The cluster to which a bucket belongs: the one that has `granary/<id>/bucket.json` there. A
//! replica of the bucket keeps the markers of all earlier owners, so each has a higher number.
//!
//! Without this, nodes that are started with the bucket of another cluster would mix their tenants
//! into its history.

use std::collections::BTreeSet;

use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt};

use super::upload::put;
use super::{failed, unless_gone};
use crate::StorageError;

/// Folder of what clusters keep beside the blocks. Thanos ignores it.
pub(super) const FOLDER: &str = "granary";
const FILE: &str = "bucket.json";
/// Before release 0.8, several clusters could each write one. They compact and delete nothing.
const PRIVATE_FILE: &str = "private.json";
const BYTES_MAX: u64 = 4_096;

/// The object by which a cluster recognises its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// In a bucket that all nodes share.
    Owner,
    /// In a directory of one node.
    Private,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundMarker {
    pub cluster: String,
    pub marker: Marker,
    /// The number of the takeover that wrote it; 0 if it names none.
    pub takeover: u64,
    /// When it was written, milliseconds since 1970.
    pub written_ms: i64,
}

impl FoundMarker {
    pub fn new(cluster: &str, marker: Marker, takeover: u64, written_ms: i64) -> FoundMarker {
        FoundMarker { cluster: cluster.to_owned(), marker, takeover, written_ms }
    }

    pub async fn all(store: &dyn ObjectStore) -> Result<Vec<FoundMarker>, StorageError> {
        let mut found = Vec::new();
        for cluster in Marker::all_clusters(store).await? {
            for marker in [Marker::Owner, Marker::Private] {
                found.extend(marker.find(store, &cluster).await?);
            }
        }
        Ok(found)
    }
}

impl Marker {
    fn path(self, cluster: &str) -> ObjectPath {
        path_of(cluster, if self == Marker::Owner { FILE } else { PRIVATE_FILE })
    }

    /// When a cluster last wrote it, milliseconds since 1970; `None` if it is missing.
    pub async fn written_ms(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<Option<i64>, StorageError> {
        Ok(self.find(store, cluster).await?.map(|found| found.written_ms))
    }

    /// That of a cluster; `None` if it is missing.
    pub async fn find(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<Option<FoundMarker>, StorageError> {
        let path = self.path(cluster);
        let object = match store.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            object => object.map_err(|error| failed("look for", &path, error))?,
        };
        let written_ms = object.meta.last_modified.timestamp_millis();
        let mut content = serde_json::Value::Null;
        if object.meta.size <= BYTES_MAX {
            let bytes = object.bytes().await.map_err(|error| failed("read", &path, error))?;
            content = serde_json::from_slice(&bytes).unwrap_or_default();
        }
        let takeover = content["takeover"].as_u64().unwrap_or(0);
        Ok(Some(FoundMarker::new(cluster, self, takeover, written_ms)))
    }

    /// Writes it for a cluster.
    pub async fn write(self, store: &dyn ObjectStore, cluster: &str) -> Result<(), StorageError> {
        self.write_numbered(store, cluster, 0).await
    }

    /// The same with the number of a takeover.
    pub async fn write_numbered(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
        takeover: u64,
    ) -> Result<(), StorageError> {
        let mut content = serde_json::json!({ "version": 1, "cluster": cluster });
        if takeover > 0 {
            content["takeover"] = takeover.into();
        }
        put(store, &self.path(cluster), content.to_string().into()).await
    }

    /// The clusters that have a folder in the bucket, with or without a marker.
    pub async fn all_clusters(store: &dyn ObjectStore) -> Result<BTreeSet<String>, StorageError> {
        let folder = ObjectPath::from(FOLDER);
        let listed = store.list_with_delimiter(Some(&folder)).await;
        let listed = listed.map_err(|error| failed("list", &folder, error))?;
        let names = listed.common_prefixes.iter().filter_map(|path| path.filename());
        Ok(names.map(str::to_owned).collect())
    }

    pub async fn clusters(self, store: &dyn ObjectStore) -> Result<BTreeSet<String>, StorageError> {
        let mut found = BTreeSet::new();
        for cluster in Marker::all_clusters(store).await? {
            if self.written_ms(store, &cluster).await?.is_some() {
                found.insert(cluster);
            }
        }
        Ok(found)
    }

    pub async fn remove(self, store: &dyn ObjectStore, cluster: &str) -> Result<(), StorageError> {
        let path = self.path(cluster);
        unless_gone(store.delete(&path).await).map_err(|error| failed("delete", &path, error))
    }

    /// Removes this marker of all clusters but one.
    pub async fn remove_others(
        self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<(), StorageError> {
        for other in self.clusters(store).await?.iter().filter(|other| *other != cluster) {
            self.remove(store, other).await?;
        }
        Ok(())
    }
}

pub(super) fn path_of(cluster: &str, name: &str) -> ObjectPath {
    ObjectPath::from(format!("{FOLDER}/{cluster}/{name}"))
}

/// Whether the bucket belongs to this cluster.
pub async fn belongs_to(store: &dyn ObjectStore, cluster: &str) -> Result<bool, StorageError> {
    Ok(Marker::Owner.written_ms(store, cluster).await?.is_some())
}

/// The clusters to which the bucket belongs: normally one, and none before its first use.
pub async fn owners(store: &dyn ObjectStore) -> Result<BTreeSet<String>, StorageError> {
    Marker::Owner.clusters(store).await
}

/// Makes this cluster the only owner. The nodes of the others upload nothing from then on.
pub async fn take_over(store: &dyn ObjectStore, cluster: &str) -> Result<(), StorageError> {
    Marker::Owner.write(store, cluster).await?;
    Marker::Owner.remove_others(store, cluster).await
}
