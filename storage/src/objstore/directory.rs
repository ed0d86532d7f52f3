//! A directory as the bucket.
//!
//! object_store ends a list at the first name that it cannot express. Such a file belongs to no
//! block, so the lists here skip it. Nor do they enter the folders that a file server keeps beside
//! the blocks, such as `lost+found` or `#recycle`, which may be huge or unreadable.

use std::fmt;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::{Path, PathPart};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use ulid::Ulid;

use super::CLUSTERS;
use crate::StorageError;
use crate::block::META_FILE;

/// Folders that one blocking call reads.
const FOLDERS_AT_ONCE: usize = 256;
/// `EIO` and `ELOOP`, which have no [`ErrorKind`].
const UNREADABLE_ERRORS: [i32; 2] = [5, 40];

#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    prefix: Path,
    files: LocalFileSystem,
}

/// A list under way.
struct Walk {
    root: PathBuf,
    /// Folders that are still to be read.
    folders: Vec<Path>,
    /// Only objects after this one are listed.
    offset: Path,
    /// Of this folder, only blocks and the clusters' own objects are listed.
    shared: Option<Path>,
    objects: Vec<ObjectMeta>,
}

impl Directory {
    /// Creates the directory if it is missing.
    pub(super) fn open(
        directory: &std::path::Path,
        prefix: Path,
    ) -> Result<Directory, StorageError> {
        let name = directory.display();
        let root = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
        let root = root.map_err(StorageError::failed("create the bucket", &name))?;
        let files = LocalFileSystem::new_with_prefix(&root)
            .map_err(|error| StorageError::bucket(format!("open the bucket {name}"), error))?;
        // Thanos takes an empty folder for an unfinished upload.
        Ok(Directory { root, prefix, files: files.with_fsync(true).with_automatic_cleanup(true) })
    }

    fn walk(&self, below: Option<&Path>, offset: Path) -> Walk {
        let folders = vec![below.cloned().unwrap_or_default()];
        Walk { root: self.root.clone(), folders, offset, shared: None, objects: Vec::new() }
    }
}

impl Walk {
    /// Reads up to `count` folders, off the threads of the runtime.
    async fn advance(self, count: usize) -> Result<Walk> {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return self.read(count) };
        runtime.spawn_blocking(move || self.read(count)).await.map_err(failure)?
    }

    fn read(mut self, count: usize) -> Result<Walk> {
        for _ in 0..count {
            let Some(folder) = self.folders.pop() else { break };
            let path = self.root.join(folder.as_ref());
            self.read_folder(&folder, &path)
                .or_else(|error| self.keep_unreadable(folder, error))
                .map_err(|error| failure(format!("list {}: {error}", path.display())))?;
        }
        Ok(self)
    }

    fn read_folder(&mut self, folder: &Path, path: &std::path::Path) -> io::Result<()> {
        for entry in unless_gone(fs::read_dir(path))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name();
            let is_shared = self.shared.as_ref() == Some(folder);
            let name = name.to_str().filter(|name| match is_shared {
                true => *name == CLUSTERS || Ulid::from_string(name).is_ok(),
                false => *name != "lost+found",
            });
            let Some(part) = name.and_then(|name| PathPart::parse(name).ok()) else { continue };
            let location = folder.clone().join(part);
            let is_wanted = location > self.offset;
            // `0` follows `/`, so this sorts after all that a folder of this name has.
            let may_have_wanted = format!("{location}0").as_str() > self.offset.as_ref();
            if !may_have_wanted {
                continue;
            }
            let file = match unless_gone(fs::metadata(entry.path())) {
                Ok(Some(file)) => file,
                Ok(None) => continue,
                Err(error) => {
                    self.keep_unreadable(location, error)?;
                    continue;
                }
            };
            if file.is_dir() {
                self.folders.push(location);
            } else if file.is_file() && is_wanted && !is_unfinished(&location) {
                let last_modified = file.modified()?.into();
                let size = file.len();
                let object =
                    ObjectMeta { location, last_modified, size, e_tag: None, version: None };
                self.objects.push(object);
            }
        }
        Ok(())
    }

    /// Lists an unreadable part of a block as an empty object, and its whole folder as its meta.
    /// The block then counts as damaged, and the list goes on. Returns all other errors.
    fn keep_unreadable(&mut self, path: Path, error: io::Error) -> io::Result<()> {
        let parts = self.shared.as_ref().and_then(|shared| path.prefix_match(shared));
        let parts = Vec::from_iter(parts.into_iter().flatten());
        let is_of_block = parts.first().is_some_and(|it| Ulid::from_string(it.as_ref()).is_ok());
        if !is_of_block || !is_unreadable(&error) {
            return Err(error);
        }
        let location = if parts.len() == 1 { path.clone().join(META_FILE) } else { path.clone() };
        let last_modified = Default::default();
        self.objects.push(ObjectMeta {
            location,
            last_modified,
            size: 0,
            e_tag: None,
            version: None,
        });
        Ok(())
    }
}

fn is_unreadable(error: &io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
        || error.raw_os_error().is_some_and(|code| UNREADABLE_ERRORS.contains(&code))
}

/// Reports a fault of one file as other stores do. A generic error would blame the whole bucket.
fn of_one_file(path: &Path, error: Error) -> Error {
    let first: &(dyn std::error::Error + 'static) = &error;
    let mut causes = std::iter::successors(Some(first), |&cause| cause.source());
    let path = path.to_string();
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) if cause.kind() == ErrorKind::NotADirectory => {
            Error::NotFound { path, source: error.into() }
        }
        Some(cause) if is_unreadable(cause) => {
            Error::PermissionDenied { path, source: error.into() }
        }
        Some(_) | None => error,
    }
}

/// object_store writes `<name>#<number>`, and then renames it.
fn is_unfinished(path: &Path) -> bool {
    let suffix = path.filename().and_then(|name| name.split_once('#'));
    suffix.is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}

/// Others may delete files during a list.
fn unless_gone<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn failure(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "LocalFileSystem", source: source.into() }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.files, f)
    }
}

#[async_trait]
impl ObjectStore for Directory {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.files.put_opts(path, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(path, how).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        self.files.get_opts(path, how).await.map_err(|error| of_one_file(path, error))
    }

    async fn get_ranges(&self, path: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<Bytes>> {
        self.files.get_ranges(path, ranges).await.map_err(|error| of_one_file(path, error))
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(paths)
    }

    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(below, &Path::ROOT)
    }

    fn list_with_offset(
        &self,
        below: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let walk = Walk { shared: Some(self.prefix.clone()), ..self.walk(below, offset.clone()) };
        let batches = stream::try_unfold(walk, |walk| async move {
            if walk.folders.is_empty() {
                return Ok::<_, Error>(None);
            }
            let mut walk = walk.advance(FOLDERS_AT_ONCE).await?;
            let objects = std::mem::take(&mut walk.objects);
            Ok(Some((stream::iter(objects).map(Ok), walk)))
        });
        batches.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        let Walk { mut folders, objects, .. } = self.walk(below, Path::ROOT).advance(1).await?;
        folders.sort();
        Ok(ListResult { common_prefixes: folders, objects, extensions: Default::default() })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, how).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, how: RenameOptions) -> Result<()> {
        self.files.rename_opts(from, to, how).await
    }
}
