//! Uploads and deletes blocks, in an order that leaves no block with a `meta.json` and missing
//! files.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use journal::files::{File, Files, OpenMode};
use object_store::path::Path as ObjectPath;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};
use ulid::Ulid;

use super::deleted::erasure::JOB_FILE;
use super::marks::{Reason, deletion_mark, unmark};
use super::{failed, object_path, parse_object_path, unless_gone};
use crate::StorageError;
use crate::block::format::INDEX_FILE;
use crate::block::verify::verify_block;
use crate::block::{BlockMeta, META_BYTES_MAX, META_FILE, read_meta};
use crate::objstore::FOLDER_OBJECT;

/// Name of the file that marks a block for deletion.
pub const DELETION_MARK_FILE: &str = "deletion-mark.json";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uploaded {
    pub objects: usize,
    pub bytes: u64,
    /// Objects that an earlier attempt had written.
    pub objects_there: usize,
}

struct Upload<'a> {
    store: &'a dyn ObjectStore,
    files: &'a dyn Files,
    dir: &'a Path,
    ulid: Ulid,
    part_bytes: u64,
    uploaded: Uploaded,
}

/// Uploads the block in `dir`: chunks, index, then `meta.json`, and checks the size of each object.
/// Objects that exist with the right size are not sent again, so a broken upload can be resumed.
///
/// First it reads the whole block and verifies all checksums: a damaged block must not count as a
/// copy. It reads by blocking calls of at most `part_bytes`. Files up to this size take one
/// request, larger ones are sent in parts of this size. S3 accepts 10,000 parts of at least 5 MiB.
///
/// # Errors
/// `Corrupt`: the block on the disk is damaged, and nothing was sent; or an object in the bucket
/// has another size than was sent. `Invalid`: the block is packed, or is marked for deletion in the
/// bucket.
pub async fn upload(
    store: &dyn ObjectStore,
    files: &dyn Files,
    dir: &Path,
    part_bytes: u64,
) -> Result<Uploaded, StorageError> {
    let meta = read_meta(files, dir)?;
    if meta.is_packed() {
        let text = format!("the block {} is packed, and a bucket needs a standard copy", meta.ulid);
        return Err(StorageError::Invalid(text));
    }
    if is_marked(store, meta.ulid).await? {
        reopen(store, meta.ulid).await?;
        check_unmarked(store, meta.ulid).await?;
    }
    let uploaded = Uploaded::default();
    let mut upload = Upload { store, files, dir, ulid: meta.ulid, part_bytes, uploaded };
    if journal::planted!("upload-meta-first") {
        upload.send_file(META_FILE).await?;
    }
    for name in verify_block(files, dir, &meta).await? {
        upload.send_file(&name).await?;
    }
    check_unmarked(store, meta.ulid).await?;
    // The meta is always sent, even if one of its size exists: that one may be damaged.
    let path = object_path(meta.ulid, META_FILE);
    let bytes = files
        .read(&dir.join(META_FILE))
        .map_err(|e| StorageError::io(format!("read {}/{META_FILE}", dir.display()), e))?;
    let length = bytes.len() as u64;
    put(store, &path, Bytes::from(bytes)).await?;
    verify_size(store, &path, length).await?;
    upload.uploaded.objects += 1;
    upload.uploaded.bytes += length;
    Ok(upload.uploaded)
}

/// Takes the mark from what is left of a replaced block. No job would for two days, and a block is
/// uploaded again only if its replacement is lost too.
async fn reopen(store: &dyn ObjectStore, ulid: Ulid) -> Result<(), StorageError> {
    let reason = deletion_mark(store, ulid).await?.and_then(|mark| mark.reason);
    let has_meta = size_of(store, &object_path(ulid, META_FILE)).await?.is_some();
    if reason == Some(Reason::Replaced) && !has_meta { unmark(store, ulid).await } else { Ok(()) }
}

/// Uploading a marked block would be useless: it is deleted soon, with the files that arrive now.
async fn check_unmarked(store: &dyn ObjectStore, ulid: Ulid) -> Result<(), StorageError> {
    match is_marked(store, ulid).await? {
        false => Ok(()),
        true => {
            let text = format!("the block {ulid} is marked for deletion in the bucket");
            Err(StorageError::Invalid(text))
        }
    }
}

pub async fn is_marked(store: &dyn ObjectStore, ulid: Ulid) -> Result<bool, StorageError> {
    Ok(size_of(store, &object_path(ulid, DELETION_MARK_FILE)).await?.is_some())
}

impl Upload<'_> {
    /// Sends a file, unless an object of its size exists.
    async fn send_file(&mut self, name: &str) -> Result<(), StorageError> {
        let path = object_path(self.ulid, name);
        let local = self.dir.join(name);
        let failed = StorageError::failed("read", local.display());
        let file = self.files.open(&local, OpenMode::READ).map_err(&failed)?;
        let length = file.len().map_err(&failed)?;
        if size_of(self.store, &path).await? == Some(length) {
            self.uploaded.objects_there += 1;
            return Ok(());
        }
        put_file(self.store, &path, file.as_ref(), length, self.part_bytes).await?;
        self.uploaded.objects += 1;
        self.uploaded.bytes += length;
        Ok(())
    }
}

/// Sends a file of `length` bytes, and checks the size of the object.
pub(crate) async fn put_file(
    store: &dyn ObjectStore,
    path: &ObjectPath,
    file: &dyn File,
    length: u64,
    part_bytes: u64,
) -> Result<(), StorageError> {
    if length <= part_bytes {
        let bytes =
            read_part(file, 0, length).map_err(StorageError::failed("read what goes to", path))?;
        put(store, path, bytes).await?;
    } else {
        send_parts(store, path, file, length, part_bytes).await?;
    }
    verify_size(store, path, length).await
}

fn read_part(file: &dyn File, offset: u64, length: u64) -> std::io::Result<Bytes> {
    let mut buffer = BytesMut::zeroed(length as usize);
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer.freeze())
}

pub(crate) async fn put(
    store: &dyn ObjectStore,
    path: &ObjectPath,
    bytes: Bytes,
) -> Result<(), StorageError> {
    let payload = PutPayload::from_bytes(bytes);
    store.put(path, payload).await.map(|_| ()).map_err(|e| failed("write", path, e))
}

async fn send_parts(
    store: &dyn ObjectStore,
    path: &ObjectPath,
    file: &dyn File,
    length: u64,
    part_bytes: u64,
) -> Result<(), StorageError> {
    let mut upload = store.put_multipart(path).await.map_err(|e| failed("write", path, e))?;
    let sent = put_parts(upload.as_mut(), path, file, length, part_bytes).await;
    if sent.is_err() {
        // Otherwise the store would keep the parts. The first error matters more than this one.
        let _ = upload.abort().await;
    }
    sent
}

async fn put_parts(
    upload: &mut dyn MultipartUpload,
    path: &ObjectPath,
    file: &dyn File,
    length: u64,
    part_bytes: u64,
) -> Result<(), StorageError> {
    let mut offset = 0;
    while offset < length {
        let part = part_bytes.min(length - offset);
        let bytes = read_part(file, offset, part)
            .map_err(|e| StorageError::io(format!("read what goes to {path}"), e))?;
        let sent = upload.put_part(PutPayload::from_bytes(bytes)).await;
        sent.map_err(|e| failed("write", path, e))?;
        offset += part;
    }
    upload.complete().await.map(|_| ()).map_err(|e| failed("write", path, e))
}

/// Size of an object; `None` if it is not there.
pub(crate) async fn size_of(
    store: &dyn ObjectStore,
    path: &ObjectPath,
) -> Result<Option<u64>, StorageError> {
    match store.head(path).await {
        Ok(object) => Ok(Some(object.size)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(failed("look for", path, error)),
    }
}

pub(crate) async fn verify_size(
    store: &dyn ObjectStore,
    path: &ObjectPath,
    length: u64,
) -> Result<(), StorageError> {
    match size_of(store, path).await? {
        Some(size) if size == length => Ok(()),
        found => {
            let reason = format!("the bucket has {found:?} bytes of it, {length} were sent");
            Err(StorageError::corrupt(path.as_ref(), reason))
        }
    }
}

/// Whether the bucket has the whole block: its `meta.json`, all files in it with the right size,
/// and no deletion mark.
pub async fn is_shipped(store: &dyn ObjectStore, ulid: Ulid) -> Result<bool, StorageError> {
    let prefix = ObjectPath::from(ulid.to_string());
    let listed = store.list(Some(&prefix)).try_collect::<Vec<_>>().await;
    let listed = listed.map_err(|e| failed("list", &prefix, e))?;
    let sizes: BTreeMap<&str, u64> = listed
        .iter()
        .filter_map(|object| Some((parse_object_path(&object.location)?.1, object.size)))
        .collect();
    let is_complete = sizes.contains_key(META_FILE) && sizes.contains_key(INDEX_FILE);
    if !is_complete || sizes.contains_key(DELETION_MARK_FILE) {
        return Ok(false);
    }
    let meta = fetch_meta(store, ulid).await?;
    let expected = meta.file_bytes();
    Ok(expected.contains_key(INDEX_FILE)
        && expected.iter().all(|(name, bytes)| sizes.get(name) == Some(bytes)))
}

/// Fetches and checks the `meta.json` of a block.
pub(crate) async fn fetch_meta(
    store: &dyn ObjectStore,
    ulid: Ulid,
) -> Result<BlockMeta, StorageError> {
    let path = object_path(ulid, META_FILE);
    let object = store.get(&path).await.map_err(|e| failed("read", &path, e))?;
    if object.meta.size > META_BYTES_MAX {
        return Err(StorageError::corrupt(path.as_ref(), "it is longer than 16 MiB"));
    }
    let bytes = object.bytes().await.map_err(|e| failed("read", &path, e))?;
    let meta = BlockMeta::parse(path.as_ref(), &bytes)?;
    if meta.ulid != ulid {
        let reason = format!("it names another block {}", meta.ulid);
        return Err(StorageError::corrupt(path.as_ref(), reason));
    }
    Ok(meta)
}

/// Deletes a block: first `meta.json`, so that nobody reads the rest, and the deletion mark last.
pub async fn delete_block(store: &dyn ObjectStore, ulid: Ulid) -> Result<(), StorageError> {
    delete_objects(store, objects_of(store, ulid).await?).await
}

/// Deletes a block from a full bucket, which accepts no mark. The meta goes last, so that the next
/// list still has the block after an interruption.
pub(super) async fn delete_unmarked(
    store: &dyn ObjectStore,
    ulid: Ulid,
) -> Result<(), StorageError> {
    let meta = object_path(ulid, META_FILE);
    let mut paths = objects_of(store, ulid).await?;
    paths.retain(|path| *path != meta);
    let folders = Vec::from_iter(paths.extract_if(.., |it| it.filename() == Some(FOLDER_OBJECT)));
    delete_objects(store, paths).await?;
    delete_objects(store, [vec![meta], folders].concat()).await
}

pub(super) async fn objects_of(
    store: &dyn ObjectStore,
    ulid: Ulid,
) -> Result<Vec<ObjectPath>, StorageError> {
    let prefix = ObjectPath::from(ulid.to_string());
    let paths = store.list(Some(&prefix)).map_ok(|object| object.location);
    paths.try_collect().await.map_err(|error| failed("list", &prefix, error))
}

/// Stops at the first error, so the objects that say whose the others are outlast them.
pub(super) async fn delete_objects(
    store: &dyn ObjectStore,
    mut paths: Vec<ObjectPath>,
) -> Result<(), StorageError> {
    paths.sort_by_key(|path| match path.filename() {
        Some(META_FILE) => 0,
        Some(JOB_FILE) => 2,
        Some(DELETION_MARK_FILE) => 3,
        // The deepest folder comes first.
        Some(FOLDER_OBJECT) => usize::MAX - path.parts().count(),
        _ => 1,
    });
    for path in paths {
        let deleted = unless_gone(store.delete(&path).await);
        // Some stores only pretend to have an object for a folder.
        if path.filename() != Some(FOLDER_OBJECT) {
            deleted.map_err(|error| failed("delete", &path, error))?;
        }
    }
    Ok(())
}
