//! Thanos' marks in a block's folder. granary knows its own by their `details`.

use bytes::Bytes;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ulid::Ulid;

use super::upload::{DELETION_MARK_FILE, put};
use super::{failed, object_path, unless_gone};
use crate::StorageError;
use crate::block::META_BYTES_MAX;

/// Name of the file that keeps a block out of merges.
pub(super) const NO_COMPACT_FILE: &str = "no-compact-mark.json";
/// Name of the file that keeps a block from being downsampled.
pub(super) const NO_DOWNSAMPLE_FILE: &str = "no-downsample-mark.json";
const OWN_PREFIX: &str = "granary: ";
/// The `details` of the marks of a block in the trash. With that prefix it would count as damaged.
const HELD: &str = "in the trash of granary";
/// The `details` of the deletion mark of a block that is being erased.
pub(super) const TENANT_DELETED: &str = "granary: tenant deleted";

/// Why granary has marked a block for deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    Replaced,
    Expired,
}

impl Reason {
    fn details(self) -> &'static str {
        match self {
            Reason::Replaced => "granary: replaced",
            Reason::Expired => "granary: expired",
        }
    }
}

/// Why a block is not merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NoCompact {
    /// granary could not read it.
    Damaged,
    /// An operator or Thanos wants it so.
    ByOthers,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    /// Seconds since 1970.
    pub(super) time_s: i64,
    /// `None` if it is not granary's.
    pub(super) reason: Option<Reason>,
    /// Whether the block has expired because its retention was shortened, perhaps by a typo.
    pub(super) is_cut_off: bool,
}

/// `None` if the file is gone, or is no JSON.
pub(super) async fn fetch(
    store: &dyn ObjectStore,
    ulid: Ulid,
    name: &str,
) -> Result<Option<Value>, StorageError> {
    let path = object_path(ulid, name);
    let object = match store.get(&path).await {
        Err(object_store::Error::NotFound { .. }) => return Ok(None),
        object => object.map_err(|e| failed("read", &path, e))?,
    };
    if object.meta.size > META_BYTES_MAX {
        return Ok(None);
    }
    let bytes = object.bytes().await.map_err(|e| failed("read", &path, e))?;
    Ok(serde_json::from_slice(&bytes).ok())
}

/// The deletion mark of a block; `None` if it has none that can be understood.
pub(super) async fn deletion_mark(
    store: &dyn ObjectStore,
    ulid: Ulid,
) -> Result<Option<Mark>, StorageError> {
    let Some(mark) = fetch(store, ulid, DELETION_MARK_FILE).await? else { return Ok(None) };
    let mut reasons = [Reason::Replaced, Reason::Expired].into_iter();
    let reason = reasons.find(|reason| mark["details"] == reason.details());
    let is_cut_off = mark["cut_off"] == true;
    Ok(mark["deletion_time"].as_i64().map(|time_s| Mark { time_s, reason, is_cut_off }))
}

/// Marks a block for deletion, unless it has a mark: a second one would begin the delay anew.
pub(super) async fn mark(
    store: &dyn ObjectStore,
    ulid: Ulid,
    reason: Reason,
    is_cut_off: bool,
    tenant: &str,
    now_ms: i64,
) -> Result<(), StorageError> {
    if deletion_mark(store, ulid).await?.is_some() {
        return Ok(());
    }
    let mut mark = mark_json(ulid, reason.details(), tenant, now_ms);
    if is_cut_off {
        mark["cut_off"] = true.into();
    }
    put(store, &object_path(ulid, DELETION_MARK_FILE), Bytes::from(mark.to_string())).await
}

/// Writes a deletion mark that also names the tenant: the mark outlasts the meta.
pub(super) async fn mark_with_tenant(
    store: &dyn ObjectStore,
    ulid: Ulid,
    details: &str,
    tenant: &str,
    now_ms: i64,
) -> Result<(), StorageError> {
    let mark = mark_json(ulid, details, tenant, now_ms);
    put(store, &object_path(ulid, DELETION_MARK_FILE), Bytes::from(mark.to_string())).await
}

fn mark_json(ulid: Ulid, details: &str, tenant: &str, now_ms: i64) -> Value {
    serde_json::json!({
        "id": ulid.to_string(),
        "version": 1,
        "details": details,
        "deletion_time": now_ms.div_euclid(1_000),
        "tenant": tenant,
    })
}

/// Takes a deletion mark back, if it is granary's.
pub(super) async fn unmark(store: &dyn ObjectStore, ulid: Ulid) -> Result<(), StorageError> {
    if deletion_mark(store, ulid).await?.is_none_or(|mark| mark.reason.is_none()) {
        return Ok(());
    }
    let path = object_path(ulid, DELETION_MARK_FILE);
    unless_gone(store.delete(&path).await).map_err(|error| failed("delete", &path, error))
}

/// Who has written a mark against compaction or downsampling, and whether that was [`hold`].
pub(super) async fn author_of(
    store: &dyn ObjectStore,
    ulid: Ulid,
    name: &str,
) -> Result<(NoCompact, bool), StorageError> {
    let mark = fetch(store, ulid, name).await?.unwrap_or_default();
    let is_own = mark["details"].as_str().is_some_and(|text| text.starts_with(OWN_PREFIX));
    Ok((if is_own { NoCompact::Damaged } else { NoCompact::ByOthers }, mark["details"] == HELD))
}

/// Keeps Thanos from merging or downsampling a block. A deletion mark would make it delete the
/// block.
pub(super) async fn hold(
    store: &dyn ObjectStore,
    ulid: Ulid,
    now_ms: i64,
) -> Result<(), StorageError> {
    // A replica of the bucket keeps the mark of the erasure.
    take_back(store, ulid, DELETION_MARK_FILE).await?;
    let files = [(NO_DOWNSAMPLE_FILE, "no_downsample_time"), (NO_COMPACT_FILE, "no_compact_time")];
    for (name, time) in files {
        if fetch(store, ulid, name).await?.is_none() {
            let mark = serde_json::json!({
                "id": ulid.to_string(),
                "version": 1,
                "details": HELD,
                time: now_ms.div_euclid(1_000),
                "reason": "manual",
            });
            put(store, &object_path(ulid, name), Bytes::from(mark.to_string())).await?;
        }
    }
    Ok(())
}

/// Takes back [`hold`], and the deletion mark that a replica of the bucket may have kept.
pub(super) async fn release(store: &dyn ObjectStore, ulid: Ulid) -> Result<(), StorageError> {
    for name in [DELETION_MARK_FILE, NO_DOWNSAMPLE_FILE, NO_COMPACT_FILE] {
        take_back(store, ulid, name).await?;
    }
    Ok(())
}

/// Deletes a mark if the deletion of a tenant has written it.
async fn take_back(store: &dyn ObjectStore, ulid: Ulid, name: &str) -> Result<(), StorageError> {
    let mark = fetch(store, ulid, name).await?.unwrap_or_default();
    if mark["details"] != HELD && mark["details"] != TENANT_DELETED {
        return Ok(());
    }
    let path = object_path(ulid, name);
    unless_gone(store.delete(&path).await).map_err(|error| failed("delete", &path, error))
}

/// Keeps a block that cannot be read out of all jobs.
pub async fn set_aside(
    store: &dyn ObjectStore,
    ulid: Ulid,
    why: &str,
    now_ms: i64,
) -> Result<(), StorageError> {
    let mark = serde_json::json!({
        "id": ulid.to_string(),
        "version": 1,
        "details": format!("{OWN_PREFIX}{why}"),
        "no_compact_time": now_ms.div_euclid(1_000),
        "reason": "manual",
    });
    put(store, &object_path(ulid, NO_COMPACT_FILE), Bytes::from(mark.to_string())).await
}
