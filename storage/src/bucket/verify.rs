//! Verifies all blocks of a bucket, with every checksum.

use std::collections::BTreeMap;
use std::sync::Arc;

use ulid::Ulid;

use super::access::is_of_block;
use super::deleted::erasure::JOB_FILE;
use super::listing::{Objects, files_of};
use super::pages::Pages;
use super::upload::{DELETION_MARK_FILE, fetch_meta};
use crate::StorageError;
use crate::block::format::{CHUNKS_DIR, INDEX_FILE};
use crate::block::verify::verify_file;
use crate::block::{BlockMeta, META_FILE, is_tagged_as_import};
use crate::objstore::Bucket;

/// Memory for what was read last.
const CACHE_BYTES: usize = 64 << 20;

/// What is wrong with a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub block: Ulid,
    pub what: String,
}

/// Reads all blocks of a bucket, except those that are marked for deletion and the unfinished
/// results of jobs. Calls `tell` before each with the number of blocks that are done, and of all.
/// Returns what is wrong.
pub async fn verify_bucket(
    bucket: &Bucket,
    mut tell: impl FnMut(usize, usize),
) -> Result<Vec<Fault>, StorageError> {
    let pages = Arc::new(Pages::new(bucket.store().clone(), CACHE_BYTES));
    let mut found = Objects::list(bucket, None).await?.blocks;
    found.retain(|_, sizes| !sizes.contains_key(DELETION_MARK_FILE));
    found.retain(|_, sizes| sizes.contains_key(META_FILE) || !sizes.contains_key(JOB_FILE));
    let all = found.len();
    let mut metas = Vec::new();
    let mut faults = Vec::new();
    for (done, (block, sizes)) in found.into_iter().enumerate() {
        tell(done, all);
        match verify_block(bucket, &pages, block, &sizes).await {
            Ok(meta) => metas.push(meta),
            Err(error) => {
                if !is_of_block(bucket.store().as_ref(), block, &error).await {
                    return Err(error);
                }
                faults.push(Fault { block, what: error.to_string() });
            }
        }
        pages.forget(block);
    }
    faults.extend(overlaps(&metas));
    Ok(faults)
}

/// Reads one block anew from the bucket, with every checksum.
pub(super) async fn verify_one(bucket: &Bucket, block: Ulid) -> Result<(), StorageError> {
    let pages = Arc::new(Pages::new(bucket.store().clone(), CACHE_BYTES));
    verify_block(bucket, &pages, block, &files_of(bucket, block).await?).await.map(drop)
}

async fn verify_block(
    bucket: &Bucket,
    pages: &Arc<Pages>,
    block: Ulid,
    sizes: &BTreeMap<String, u64>,
) -> Result<BlockMeta, StorageError> {
    let damaged = |what: String| StorageError::corrupt(block.to_string(), what);
    if !sizes.contains_key(META_FILE) {
        let text = "it has no meta.json: its upload has not ended, or was given up";
        return Err(damaged(text.to_owned()));
    }
    let meta = fetch_meta(bucket.store().as_ref(), block).await?;
    for (name, bytes) in meta.file_bytes() {
        match sizes.get(name) {
            Some(found) if *found == bytes => {}
            Some(found) => {
                return Err(damaged(format!("{name} has {found} bytes, the meta says {bytes}")));
            }
            None => return Err(damaged(format!("{name} is missing"))),
        }
    }
    if !sizes.contains_key(INDEX_FILE) {
        return Err(damaged("index is missing".to_owned()));
    }
    let mut chunks = 0;
    let is_data = |name: &str| name == INDEX_FILE || name.starts_with(CHUNKS_DIR);
    for ((name, bytes), number) in sizes.iter().filter(|(name, _)| is_data(name)).zip(0..) {
        chunks += verify_file(pages.file(block, name, number, *bytes), name, &meta).await?;
    }
    if chunks != meta.stats.num_chunks {
        let expected = meta.stats.num_chunks;
        return Err(damaged(format!("it has {chunks} chunks, the meta says {expected}")));
    }
    Ok(meta)
}

/// Blocks whose times overlap although they have equal labels and resolutions. Blocks that nodes of
/// granary have uploaded may do so, also after an erasure has rewritten them, and imported ones.
fn overlaps(metas: &[BlockMeta]) -> Vec<Fault> {
    let mut groups: BTreeMap<_, Vec<&BlockMeta>> = BTreeMap::new();
    let metas = metas.iter().filter(|meta| !is_tagged_as_import(meta.ulid));
    for meta in metas.filter(|meta| !meta.is_of_nodes() || meta.compaction.sources.len() > 1) {
        let labels = meta.thanos.as_ref().map(|thanos| &thanos.labels);
        groups.entry((labels, meta.resolution_ms())).or_default().push(meta);
    }
    let mut faults = Vec::new();
    for group in groups.values_mut() {
        group.sort_by_key(|meta| (meta.min_time, meta.ulid));
        let mut last: Option<&BlockMeta> = None;
        for meta in group.iter() {
            if let Some(last) = last.filter(|last| last.max_time > meta.min_time) {
                let other = last.ulid;
                let what = format!(
                    "its time overlaps that of block {other}, which has equal labels: Thanos' \
                     compactor stops there"
                );
                faults.push(Fault { block: meta.ulid, what });
            }
            if last.is_none_or(|last| meta.max_time > last.max_time) {
                last = Some(meta);
            }
        }
    }
    faults
}
