//! Reads the metas and marks of a list, as fast as the store allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use object_store::ObjectStore;
use parking_lot::Mutex;
use ulid::Ulid;

use super::{KnownLabels, ListedBlock, files_of};
use crate::StorageError;
use crate::block::{BlockMeta, META_FILE};
use crate::bucket::access::{is_of_block, is_refusal, is_refused};
use crate::bucket::marks::{
    NO_COMPACT_FILE, NO_DOWNSAMPLE_FILE, NoCompact, author_of, deletion_mark,
};
use crate::bucket::object_path;
use crate::bucket::upload::{DELETION_MARK_FILE, fetch_meta, size_of};
use crate::objstore::{Bucket, is_error_status, is_throttled};

/// Concurrent reads of metas and marks.
const READS_MAX: usize = 32;
/// The pauses while a store throttles every request. Then the list fails.
const PAUSES_S: [u64; 4] = [1, 4, 10, 20];

/// The blocks that a list has read. They are kept if it fails, so that the next one goes on.
pub(in crate::bucket) type ReadBlocks = Mutex<BTreeMap<Ulid, Arc<ListedBlock>>>;

/// Waits for a store that throttles, as long as some requests get through.
#[derive(Default)]
pub(super) struct Backoff {
    pauses: usize,
}

impl Backoff {
    pub(super) fn reset(&mut self) {
        self.pauses = 0;
    }

    /// Returns the error if waiting does not help.
    pub(super) async fn wait(&mut self, error: StorageError) -> Result<(), StorageError> {
        let Some(pause_s) = PAUSES_S.get(self.pauses).filter(|_| is_throttled(&error)) else {
            return Err(error);
        };
        self.pauses += 1;
        tokio::time::sleep(Duration::from_secs(*pause_s)).await;
        Ok(())
    }
}

/// Returns those of the blocks that still exist.
pub(super) async fn read_all(
    bucket: &Bucket,
    mut unread: Vec<Unread>,
    mut labels: KnownLabels,
    progress: &ReadBlocks,
) -> Result<Vec<Arc<ListedBlock>>, StorageError> {
    let mut blocks = Vec::new();
    let mut at_once = READS_MAX;
    let mut backoff = Backoff::default();
    loop {
        let mut done = BTreeSet::new();
        let all = &unread;
        let reads = stream::iter(0..all.len());
        let reads = reads.map(|at| async move { (all[at].ulid, read(bucket, &all[at]).await) });
        let mut reads = reads.buffer_unordered(at_once);
        let error = loop {
            let (ulid, block) = match reads.next().await {
                None => return Ok(blocks),
                Some((_, Err(error))) => break error,
                Some((ulid, Ok(block))) => (ulid, block),
            };
            done.insert(ulid);
            backoff.reset();
            if let Some(mut block) = block {
                labels.share(&mut block);
                let block = Arc::new(block);
                progress.lock().insert(ulid, block.clone());
                blocks.push(block);
            }
        };
        drop(reads);
        backoff.wait(error).await?;
        unread.retain(|block| !done.contains(&block.ulid));
        at_once = at_once.div_ceil(2);
    }
}

/// A block whose meta or mark must be read.
pub(super) struct Unread {
    pub ulid: Ulid,
    pub sizes: BTreeMap<String, u64>,
    /// What the last list has of it.
    pub known: Option<Arc<ListedBlock>>,
}

/// Reads meta and mark of a block; `None` if the meta is gone. Only a temporary error is returned.
async fn read(bucket: &Bucket, unread: &Unread) -> Result<Option<ListedBlock>, StorageError> {
    let Unread { ulid, ref sizes, ref known } = *unread;
    let store = bucket.store().as_ref();
    let mut block = match known {
        Some(known) => (**known).clone(),
        None => match read_meta(bucket, ulid, sizes).await? {
            Some(block) => block,
            None => return Ok(None),
        },
    };
    let mut mark = None;
    if sizes.contains_key(DELETION_MARK_FILE) {
        mark = match deletion_mark(store, ulid).await {
            Err(error) if is_refused(store, ulid, &error).await => deletion_mark(store, ulid)
                .await
                .or_else(|error| if is_refusal(&error) { Ok(None) } else { Err(error) })?,
            marked => marked?,
        };
    }
    block.marked_s = mark.map(|mark| mark.time_s);
    block.own_mark = mark.and_then(|mark| mark.reason);
    block.is_cut_off = mark.is_some_and(|mark| mark.is_cut_off);
    block.no_downsample = sizes.contains_key(NO_DOWNSAMPLE_FILE);
    block.no_compact = None;
    block.is_held = false;
    for name in
        [NO_COMPACT_FILE, NO_DOWNSAMPLE_FILE].into_iter().filter(|it| sizes.contains_key(*it))
    {
        let (why, is_held) = match author_of(store, ulid, name).await {
            Err(error) if is_refusal(&error) => (NoCompact::ByOthers, false),
            found => found?,
        };
        block.no_compact = block.no_compact.or((name == NO_COMPACT_FILE).then_some(why));
        block.is_held |= is_held;
    }
    Ok(Some(block))
}

async fn read_meta(
    bucket: &Bucket,
    ulid: Ulid,
    sizes: &BTreeMap<String, u64>,
) -> Result<Option<ListedBlock>, StorageError> {
    let store = bucket.store().as_ref();
    let mut meta = fetch_meta(store, ulid).await;
    if let Err(error) = &meta
        && (is_missing(error) || is_refusal(error) || is_error_status(error))
    {
        // This list fails if the credentials are the cause. It also shows whether the block was
        // deleted: a brief 404 must not hide its samples without a warning.
        let files = files_of(bucket, ulid).await?;
        let is_leaving = is_missing(error) && files.contains_key(DELETION_MARK_FILE);
        if is_leaving || !files.contains_key(META_FILE) {
            return Ok(None);
        }
        meta = fetch_meta(store, ulid).await;
    }
    Ok(Some(match meta {
        Ok(meta) => ListedBlock::of(&meta, &with_unlisted(store, &meta, sizes).await?),
        Err(error) if is_of_block(store, ulid, &error).await => {
            ListedBlock::without_meta(ulid, &error)
        }
        Err(error) => return Err(error),
    }))
}

/// The list of some stores lags, and may have a block's meta before its other files.
async fn with_unlisted(
    store: &dyn ObjectStore,
    meta: &BlockMeta,
    listed: &BTreeMap<String, u64>,
) -> Result<BTreeMap<String, u64>, StorageError> {
    let mut sizes = listed.clone();
    let names = Vec::from_iter(meta.file_bytes().into_keys());
    for name in names.into_iter().filter(|name| !listed.contains_key(*name)) {
        match size_of(store, &object_path(meta.ulid, name)).await {
            Ok(Some(bytes)) => sizes.insert(name.to_owned(), bytes),
            Err(error) if !is_refusal(&error) && !is_error_status(&error) => return Err(error),
            Ok(None) | Err(_) => break,
        };
    }
    Ok(sizes)
}

fn is_missing(error: &StorageError) -> bool {
    matches!(error, StorageError::Bucket { source: object_store::Error::NotFound { .. }, .. })
}
