//! Opens a store again when the files with its keys have changed.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::variables::Variables;
use super::{Bucket, ObjstoreConfig, invalid, read_file};
use crate::StorageError;

/// Requests look at the files at most so often.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A file that is rewritten in place is incomplete for a moment.
const SETTLE: Duration = Duration::from_millis(200);

/// The contents of the watched files; `None` for one that cannot be read.
type Contents = Vec<Option<Vec<u8>>>;

#[derive(Clone)]
pub(super) struct Reopening(Arc<Shared>);

struct Shared {
    /// The bucket file, if there is one.
    file: Option<PathBuf>,
    variables: Variables,
    name: String,
    open: Mutex<Opened>,
}

struct Opened {
    config: ObjstoreConfig,
    store: Arc<dyn ObjectStore>,
    contents: Contents,
    has_keys: bool,
    checked_at: Option<Instant>,
}

impl Reopening {
    /// The result is the whole bucket, without its prefix.
    pub(super) fn open(
        config: &ObjstoreConfig,
        file: Option<PathBuf>,
        variables: &Variables,
    ) -> Result<Bucket, StorageError> {
        let contents = contents_of(config, file.as_ref(), variables);
        let bucket = config.open_whole(variables)?;
        let store = bucket.store.clone();
        let has_keys = config.has_keys(variables);
        let config = config.clone();
        let open = Mutex::new(Opened { config, store, contents, has_keys, checked_at: None });
        let shared = Shared { file, variables: variables.clone(), name: bucket.name.clone(), open };
        Ok(Bucket { store: Arc::new(Reopening(Arc::new(shared))), ..bucket })
    }

    async fn store(&self) -> Arc<dyn ObjectStore> {
        if let Some(contents) = self.0.changed_contents() {
            sleep(SETTLE).await;
            if self.0.contents() == contents {
                self.0.reopen(contents);
            }
        }
        self.0.open.lock().store.clone()
    }
}

fn contents_of(config: &ObjstoreConfig, file: Option<&PathBuf>, variables: &Variables) -> Contents {
    let own = file.map(|path| path.to_string_lossy().into_owned());
    let paths = own.into_iter().chain(config.key_files(variables));
    // A pipe can be read only once, and would block.
    let each =
        paths.map(|path| std::fs::metadata(&path).ok().filter(|it| it.is_file()).and(Some(path)));
    each.map(|path| read_file(&path?).ok()).collect()
}

impl Shared {
    fn contents(&self) -> Contents {
        let config = self.open.lock().config.clone();
        contents_of(&config, self.file.as_ref(), &self.variables)
    }

    fn changed_contents(&self) -> Option<Contents> {
        let mut open = self.open.lock();
        if open.checked_at.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
            return None;
        }
        open.checked_at = Some(Instant::now());
        drop(open);
        let contents = self.contents();
        (contents != self.open.lock().contents).then_some(contents)
    }

    fn reopen(&self, contents: Contents) {
        let reopened = self.open_anew(&contents);
        self.open.lock().contents = contents;
        match reopened {
            Ok((config, store)) => {
                tracing::info!(bucket = self.name, "the credentials were read again");
                let has_keys = config.has_keys(&self.variables);
                let mut open = self.open.lock();
                open.has_keys = has_keys;
                open.config = config;
                open.store = store;
            }
            Err(error) => tracing::warn!(%error, "the bucket keeps its earlier credentials"),
        }
    }

    fn open_anew(
        &self,
        contents: &Contents,
    ) -> Result<(ObjstoreConfig, Arc<dyn ObjectStore>), StorageError> {
        let earlier = self.open.lock().config.clone();
        let config = match self.file.as_ref().and(contents.first()) {
            Some(Some(yaml)) => ObjstoreConfig::parse(&String::from_utf8_lossy(yaml))?,
            Some(None) | None => earlier.clone(),
        };
        let had_keys = self.open.lock().has_keys;
        if had_keys && !config.has_keys(&self.variables) {
            let why = "the keys are gone from the bucket file or the AWS profile. To use the role \
                       of this machine, restart the node";
            return Err(invalid(why.to_owned()));
        }
        if !config.is_directory() && config.prefix == earlier.prefix {
            let bucket = config.open_whole(&self.variables)?;
            if bucket.name == self.name {
                return Ok((config, bucket.store));
            }
        }
        Err(invalid("it names another bucket, which needs a restart".to_owned()))
    }
}

/// The files have secrets.
impl fmt::Debug for Reopening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Reopening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name)
    }
}

#[async_trait]
impl ObjectStore for Reopening {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.store().await.put_opts(path, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store().await.put_multipart_opts(path, how).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        self.store().await.get_opts(path, how).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        flat(async move { Ok(this.store().await.delete_stream(paths)) })
    }

    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let below = below.cloned();
        flat(async move { Ok(this.store().await.list(below.as_ref())) })
    }

    fn list_with_offset(
        &self,
        below: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let below = below.cloned();
        let offset = offset.clone();
        flat(async move { Ok(this.store().await.list_with_offset(below.as_ref(), &offset)) })
    }

    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        self.store().await.list_with_delimiter(below).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.store().await.copy_opts(from, to, how).await
    }
}

pub(super) fn flat<T: 'static>(
    later: impl Future<Output = Result<BoxStream<'static, Result<T>>>> + Send + 'static,
) -> BoxStream<'static, Result<T>> {
    futures::stream::once(later).try_flatten().boxed()
}
