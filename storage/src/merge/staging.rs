//! The folder in which the files of a result are written.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use journal::files::{Files, OpenMode};
use ulid::Ulid;

use super::Workplace;
use super::input::Location;
use crate::StorageError;
use crate::block::BlockFile;
use crate::bucket::upload::put_file;
use crate::bucket::{delete_block, object_path};

/// Removes the folder when it is dropped, so also when the job is cancelled.
pub(super) struct Staging<'a> {
    pub(super) files: Arc<dyn Files>,
    pub(super) dir: PathBuf,
    /// Where finished files go; `None` if they stay.
    bucket: Option<(&'a Workplace, Ulid)>,
    /// Files whose upload has begun.
    uploads: usize,
}

impl<'a> Staging<'a> {
    pub(super) fn new(place: &'a Workplace, ulid: Ulid) -> Staging<'a> {
        let files = place.files.clone();
        Staging { files, dir: place.staging.clone(), bucket: Some((place, ulid)), uploads: 0 }
    }

    pub(super) fn on_disk(files: Arc<dyn Files>, dir: PathBuf) -> Staging<'a> {
        Staging { files, dir, bucket: None, uploads: 0 }
    }

    pub(super) fn keeps_files(&self) -> bool {
        self.bucket.is_none()
    }

    /// Where the finished files are.
    pub(super) fn location(&self) -> Location<'_> {
        match self.bucket {
            Some((place, _)) => Location::Bucket(&place.store),
            None => Location::Folder(self.files.as_ref(), &self.dir),
        }
    }

    /// Makes the folder empty. The disk must have room for twice `needed_bytes`, so that a job
    /// never takes the last room from the journal.
    pub(super) fn prepare(&self, needed_bytes: u64) -> Result<(), StorageError> {
        let Staging { files, dir: staging, .. } = self;
        let failed = StorageError::failed("prepare a merge in", staging.display());
        self.remove().map_err(&failed)?;
        files.create_dir_all(staging).map_err(&failed)?;
        let wanted_bytes = needed_bytes.saturating_mul(2);
        if let Some(free_bytes) = files.free_bytes(staging).filter(|free| *free < wanted_bytes) {
            let text = format!("it needs {wanted_bytes} free bytes, the disk has {free_bytes}");
            return Err(failed(io::Error::new(ErrorKind::StorageFull, text)));
        }
        Ok(())
    }

    /// Moves files to the bucket. `finished` begins with the files of the call before, and the
    /// meta, which has no size, is left out.
    pub(super) async fn upload(&mut self, finished: &[BlockFile]) -> Result<(), StorageError> {
        let Some((place, ulid)) = self.bucket else { return Ok(()) };
        let Workplace { store, files, staging, part_bytes, .. } = place;
        while let Some(BlockFile { rel_path, size_bytes: Some(bytes) }) = finished.get(self.uploads)
        {
            self.uploads += 1;
            let local = staging.join(rel_path);
            let file = files.open(&local, OpenMode::READ);
            let file = file.map_err(StorageError::failed("open", local.display()))?;
            let path = object_path(ulid, rel_path);
            put_file(store.as_ref(), &path, file.as_ref(), *bytes, *part_bytes).await?;
            files.remove_file(&local).map_err(StorageError::failed("remove", local.display()))?;
        }
        Ok(())
    }

    /// Tries to delete what was uploaded. What stays has no meta, so readers ignore it.
    pub(super) async fn discard_uploads(&mut self) {
        if std::mem::take(&mut self.uploads) > 0
            && let Some((place, ulid)) = self.bucket
            && let Err(error) = delete_block(place.store.as_ref(), ulid).await
        {
            tracing::warn!(block = %ulid, %error, "a failed merge leaves files in the bucket");
        }
    }

    fn remove(&self) -> io::Result<()> {
        match self.files.remove_dir_all(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, "the folder of a merge stays on the disk");
        }
    }
}
