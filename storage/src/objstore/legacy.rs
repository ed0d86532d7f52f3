//! Finds the blocks that earlier releases stored below a prefix that they had misread as a number.
//!
//! They read `01` as the number `1.0`, and encoded `ü` as `%C3%BC`. A cluster whose history is in
//! such a folder goes on using it. Only the bucket can tell, so the first request decides.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::OnceCell;
use ulid::Ulid;

use super::key_rotation::flat;
use super::{CLUSTERS, is_denied};
use crate::block::{BlockMeta, META_BYTES_MAX, META_FILE};

/// Newest blocks that are searched for one that a node wrote.
const BLOCKS_SEARCHED_MAX: usize = 16;

/// A store below one of two folders.
#[derive(Clone, Debug)]
pub(super) struct TwoPrefixes {
    typed: Arc<Folder>,
    misread: Arc<Folder>,
    decision: Arc<OnceCell<Decision>>,
}

#[derive(Debug)]
struct Folder {
    path: Path,
    store: PrefixStore<Arc<dyn ObjectStore>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Typed,
    Misread,
    /// The misread folder has the data of another cluster.
    TypedBesideOther,
}

impl TwoPrefixes {
    pub(super) fn new(store: &Arc<dyn ObjectStore>, typed: Path, misread: Path) -> TwoPrefixes {
        let typed = Folder::new(store, typed);
        TwoPrefixes { typed, misread: Folder::new(store, misread), decision: Arc::default() }
    }

    pub(super) fn uses_misread(&self) -> bool {
        self.decision.get() == Some(&Decision::Misread)
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.warning_for(*self.decision.get()?)
    }

    fn warning_for(&self, decision: Decision) -> Option<String> {
        let typed = &self.typed.path;
        let misread = &self.misread.path;
        let cause = format!("earlier releases read the prefix {typed} as {misread}");
        match decision {
            Decision::Typed => None,
            Decision::Misread => Some(format!(
                "{cause}, and {misread}/ has granary's data, so it stays in use. Write \
                 prefix: \"{misread}\" into the objstore configuration"
            )),
            Decision::TypedBesideOther => Some(format!(
                "{cause}, and {misread}/ has the data of another cluster. This one uses {typed}/; \
                 to go on with that data, write prefix: \"{misread}\""
            )),
        }
    }

    /// The store to use. A node's first request is for an object of its cluster, which shows whose
    /// data to look for.
    async fn store(&self, asked: Option<&Path>) -> Result<&dyn ObjectStore> {
        let cluster = asked.and_then(|path| path.as_ref().strip_prefix(CLUSTERS));
        let cluster = cluster.and_then(|rest| rest.strip_prefix('/')?.split('/').next());
        let decided = self.decision.get_or_try_init(|| async move {
            // Two empty folders decide nothing: a directory may be mounted later.
            let decision = self.decide(cluster).await.map_err(Some)?.ok_or(None)?;
            if let Some(warning) = self.warning_for(decision) {
                tracing::warn!(warning, "--objstore.config");
            }
            Ok::<_, Option<object_store::Error>>(decision)
        });
        match decided.await {
            Ok(Decision::Misread) => Ok(&self.misread.store),
            Ok(Decision::Typed | Decision::TypedBesideOther) | Err(None) => Ok(&self.typed.store),
            Err(Some(error)) => Err(error),
        }
    }

    async fn decide(&self, cluster: Option<&str>) -> Result<Option<Decision>> {
        let typed = self.typed.folders(Some(CLUSTERS)).await?;
        if cluster.map_or(!typed.is_empty(), |cluster| typed.contains(cluster)) {
            return Ok(Some(Decision::Typed));
        }
        let misread = match self.misread.folders(Some(CLUSTERS)).await {
            // The credentials are good for the typed prefix only.
            Err(error) if is_denied(&error) => return Ok(Some(Decision::Typed)),
            listed => listed?,
        };
        Ok(if cluster.map_or(!misread.is_empty(), |cluster| misread.contains(cluster)) {
            Some(Decision::Misread)
        } else if !typed.is_empty() {
            Some(Decision::Typed)
        } else if !misread.is_empty() {
            Some(Decision::TypedBesideOther)
        } else {
            self.decide_by_blocks().await?
        })
    }

    /// Earlier releases left no mark in the directory of a single node.
    async fn decide_by_blocks(&self) -> Result<Option<Decision>> {
        let typed = self.typed.folders(None).await?;
        let misread = self.misread.folders(None).await?;
        if self.misread.has_block_of_nodes(&misread).await?
            && !self.typed.has_block_of_nodes(&typed).await?
        {
            return Ok(Some(Decision::Misread));
        }
        Ok((!typed.is_empty() || !misread.is_empty()).then_some(Decision::Typed))
    }
}

impl Folder {
    fn new(store: &Arc<dyn ObjectStore>, path: Path) -> Arc<Folder> {
        Arc::new(Folder { store: PrefixStore::new(store.clone(), path.clone()), path })
    }

    /// Names of the folders in this one, or in one of those.
    async fn folders(&self, below: Option<&str>) -> Result<BTreeSet<String>> {
        let listed = self.store.list_with_delimiter(below.map(Path::from).as_ref()).await?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    async fn has_block_of_nodes(&self, folders: &BTreeSet<String>) -> Result<bool> {
        let blocks = folders.iter().rev().filter_map(|name| Ulid::from_string(name).ok());
        let blocks: Vec<Ulid> = blocks.take(BLOCKS_SEARCHED_MAX).collect();
        for block in blocks {
            let object = match self.store.get(&Path::from(format!("{block}/{META_FILE}"))).await {
                Err(object_store::Error::NotFound { .. }) => continue,
                Err(error) if is_denied(&error) => continue,
                object => object?,
            };
            if object.meta.size <= META_BYTES_MAX
                && BlockMeta::parse(META_FILE, &object.bytes().await?)
                    .is_ok_and(|meta| meta.is_of_nodes())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl fmt::Display for TwoPrefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} or {}", self.typed.path, self.misread.path)
    }
}

#[async_trait]
impl ObjectStore for TwoPrefixes {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.store(Some(path)).await?.put_opts(path, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store(Some(path)).await?.put_multipart_opts(path, how).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        self.store(Some(path)).await?.get_opts(path, how).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        flat(async move { Ok(this.store(None).await?.delete_stream(paths)) })
    }

    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let below = below.cloned();
        flat(async move { Ok(this.store(below.as_ref()).await?.list(below.as_ref())) })
    }

    fn list_with_offset(
        &self,
        below: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let below = below.cloned();
        let offset = offset.clone();
        flat(async move {
            Ok(this.store(below.as_ref()).await?.list_with_offset(below.as_ref(), &offset))
        })
    }

    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        self.store(below).await?.list_with_delimiter(below).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.store(Some(from)).await?.copy_opts(from, to, how).await
    }
}
