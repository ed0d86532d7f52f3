//! Uploads blocks to the bucket, lists them, reads them by ranges, and deletes them.
//!
//! The layout is that of Thanos: `<ulid>/chunks/000001`, `<ulid>/index`, `<ulid>/meta.json`.
//! Without a `meta.json` the upload of a block is not finished. A block with a `deletion-mark.json`
//! counts as deleted.

mod access;
mod arrivals;
pub mod check;
pub mod compaction;
mod contents;
mod deleted;
mod digests;
pub(crate) mod imported;
mod index;
mod index_owner;
mod listing;
mod marks;
mod origin;
mod owner;
pub(crate) mod pages;
mod private_list;
mod readable;
mod records;
pub mod remnants;
mod resolution;
mod retention;
mod saved;
mod summary;
pub(crate) mod upload;
mod vanished;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;

use journal::Blocking;
use journal::files::Files;
use object_store::path::Path as ObjectPath;
use ulid::Ulid;

use crate::StorageError;
use crate::objstore::FOLDER_OBJECT;

pub use contents::{Inspected, StoredBlock, inspect_block, list_blocks};
pub use deleted::plan::{Removal, RemovalRules, RemovalStep, Trash, TrashReason};
pub use deleted::{DeletedBlock, DeletedTenants};
pub use digests::Digests;
pub use index::BucketIndex;
pub use index_owner::IndexOwner;
pub use listing::{ListedBlock, Listing};
pub use owner::{FoundMarker, Marker, belongs_to, owners, take_over};
pub use pages::disk::DiskPages;
pub use private_list::PrivateList;
pub use readable::Refreshed;
pub use records::ClusterRecord;
pub use retention::{LocalBlock, deletable};
pub use saved::{ListKey, SavedLists};
pub use upload::{DELETION_MARK_FILE, Uploaded, delete_block, is_marked, is_shipped, upload};
pub use verify::{Fault, verify_bucket};

/// Where a node keeps copies of what the bucket has.
#[derive(Clone)]
pub struct CacheDir {
    pub files: Arc<dyn Files>,
    /// A folder that has nothing else.
    pub dir: PathBuf,
    /// Where work goes that blocks.
    pub blocking: Blocking,
}

pub(crate) fn object_path(ulid: Ulid, name: &str) -> ObjectPath {
    ObjectPath::from(format!("{ulid}/{name}"))
}

/// The reverse of [`object_path`]; `None` for objects that are no file of a block.
fn parse_object_path(path: &ObjectPath) -> Option<(Ulid, &str)> {
    let (ulid, name) = path.as_ref().split_once('/')?;
    (path.filename() != Some(FOLDER_OBJECT)).then_some((Ulid::from_string(ulid).ok()?, name))
}

pub(crate) fn failed(
    operation: &str,
    path: &ObjectPath,
    error: object_store::Error,
) -> StorageError {
    StorageError::bucket(format!("{operation} {path} in the bucket"), error)
}

/// The result of a deletion. An object that is gone already is no error.
fn unless_gone(deleted: object_store::Result<()>) -> object_store::Result<()> {
    match deleted {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        deleted => deleted,
    }
}

#[cfg(test)]
mod tests;
