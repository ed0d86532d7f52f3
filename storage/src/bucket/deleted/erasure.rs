//! Deletes the blocks of a deleted tenant so that an interrupted attempt can be finished.
//!
//! Only `meta.json` has the labels of a block. A folder without one names its tenant in the
//! deletion mark, or in the note that a compaction job uploads before anything else.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt};
use proto::TenantName;
use ulid::Ulid;

use super::DeletedBlock;
use crate::StorageError;
use crate::bucket::access::is_refused;
use crate::bucket::listing::Listing;
use crate::bucket::marks::{TENANT_DELETED, fetch, mark_with_tenant};
use crate::bucket::upload::{DELETION_MARK_FILE, delete_objects, delete_unmarked, objects_of, put};
use crate::bucket::{failed, object_path, unless_gone};
use crate::objstore::FOLDER_OBJECT;

/// The note in the folder of a block that a compaction job is still writing.
pub(in crate::bucket) const JOB_FILE: &str = "granary-job.json";
/// Concurrent reads of marks and notes.
const READS_MAX: usize = 16;

impl DeletedBlock {
    /// Deletes the block. After an error, the remaining files still name the tenant.
    pub async fn erase(&self, store: &dyn ObjectStore, now_ms: i64) -> Result<(), StorageError> {
        let ulid = self.ulid;
        let mut paths = objects_of(store, ulid).await?;
        if paths.is_empty() {
            return Ok(());
        }
        let mark = object_path(ulid, DELETION_MARK_FILE);
        if !paths.contains(&mark) {
            paths.push(mark);
        }
        if mark_with_tenant(store, ulid, TENANT_DELETED, self.tenant.as_str(), now_ms).await.is_ok()
        {
            return delete_objects(store, paths).await;
        }
        delete_unmarked(store, ulid).await
    }
}

impl Listing {
    /// The folders that have no meta and name a tenant.
    pub async fn leftovers(
        &self,
        store: &dyn ObjectStore,
    ) -> Result<BTreeMap<Ulid, TenantName>, StorageError> {
        let reads = stream::iter(self.partial.clone()).map(|ulid| async move {
            Ok::<_, StorageError>(named_tenant(store, ulid).await?.map(|tenant| (ulid, tenant)))
        });
        let found: Vec<_> = reads.buffer_unordered(READS_MAX).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }
}

async fn named_tenant(
    store: &dyn ObjectStore,
    ulid: Ulid,
) -> Result<Option<TenantName>, StorageError> {
    for name in [DELETION_MARK_FILE, JOB_FILE] {
        let note = match fetch(store, ulid, name).await {
            // An archived mark of some other block must not hold up each deletion.
            Err(error) if is_refused(store, ulid, &error).await => None,
            fetched => fetched?,
        };
        let tenant = note.and_then(|note| TenantName::new(note["tenant"].as_str()?).ok());
        if tenant.is_some() {
            return Ok(tenant);
        }
    }
    Ok(None)
}

/// Uploads the [`JOB_FILE`] of a block. The job leaves out the samples of `deletions`.
pub(in crate::bucket) async fn put_job_note(
    store: &dyn ObjectStore,
    ulid: Ulid,
    tenant: &str,
    kind: &str,
    deletions: &BTreeSet<&str>,
) -> Result<(), StorageError> {
    let mut note = serde_json::json!({ "version": 1, "tenant": tenant, "job": kind });
    if !deletions.is_empty() {
        note["deletions"] = serde_json::json!(deletions);
    }
    put(store, &object_path(ulid, JOB_FILE), note.to_string().into()).await
}

/// Deletes the [`JOB_FILE`] of a block, unless it is all that names the tenant of other files.
pub(in crate::bucket) async fn delete_job_note(
    store: &dyn ObjectStore,
    ulid: Ulid,
    has_meta: bool,
) -> Result<(), StorageError> {
    let path = object_path(ulid, JOB_FILE);
    let is_other_file = |it: &ObjectPath| *it != path && it.filename() != Some(FOLDER_OBJECT);
    if !has_meta && objects_of(store, ulid).await?.iter().any(is_other_file) {
        return Ok(());
    }
    unless_gone(store.delete(&path).await).map_err(|error| failed("delete", &path, error))
}
