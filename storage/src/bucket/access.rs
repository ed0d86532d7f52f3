//! Tells a block that the store does not hand out from a store that hands out nothing.

use futures::StreamExt;
use object_store::ObjectStore;
use object_store::path::Path as ObjectPath;
use ulid::Ulid;

use super::listing::ListedBlock;
use super::object_path;
use super::pages::Pages;
use crate::StorageError;
use crate::block::damage::is_damage;
use crate::block::format::{INDEX_FILE, segment_path};
use crate::objstore::is_error_status;

/// Whether the store answered 403. It does so for an archived object, and for expired credentials.
pub(super) fn is_refusal(error: &StorageError) -> bool {
    matches!(
        error,
        StorageError::Bucket { source: object_store::Error::PermissionDenied { .. }, .. }
    )
}

/// Whether an error is a refusal that concerns this block only: the store still lists its files.
pub(super) async fn is_refused(store: &dyn ObjectStore, ulid: Ulid, error: &StorageError) -> bool {
    is_refusal(error) && lists_files(store, ulid).await
}

/// Whether an error concerns only this block, and not the store.
pub(super) async fn is_of_block(store: &dyn ObjectStore, ulid: Ulid, error: &StorageError) -> bool {
    is_damage(error)
        || !error.is_retryable()
        || (is_refusal(error) || is_error_status(error)) && lists_files(store, ulid).await
}

async fn lists_files(store: &dyn ObjectStore, ulid: Ulid) -> bool {
    let folder = ObjectPath::from(ulid.to_string());
    matches!(store.list(Some(&folder)).next().await, Some(Ok(_)))
}

/// Whether the store hands out each file of a block. HEAD would succeed for archived ones, too.
pub(super) async fn serves_all_files(pages: &Pages, block: &ListedBlock) -> bool {
    let mut names: Vec<String> = (0..block.segments.len() as u32).map(segment_path).collect();
    names.push(INDEX_FILE.to_owned());
    for name in names {
        if pages.get_range(block.ulid, &object_path(block.ulid, &name), 0..1).await.is_err() {
            return false;
        }
    }
    true
}
