//! Lists the blocks of a bucket without a node.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path as ObjectPath;
use proto::TenantName;
use ulid::Ulid;

use super::access::is_of_block;
use super::index::BucketIndex;
use super::listing::{Listing, Objects};
use super::parse_object_path;
use super::upload::{DELETION_MARK_FILE, fetch_meta};
use crate::StorageError;
use crate::block::{BlockMeta, ForeignBlocks, ForeignTenant, META_FILE, ReadOptions};
use crate::objstore::Bucket;
use crate::series::Selection;

/// Metas that are read at once.
const METAS_AT_ONCE: usize = 32;
/// Memory for a block that is looked into.
const INSPECTED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub struct StoredBlock {
    pub ulid: Ulid,
    pub bytes: u64,
    pub is_marked: bool,
    /// Its meta, or why there is none.
    pub meta: Result<BlockMeta, String>,
}

/// All blocks of a bucket, those with the oldest samples first, and those without a meta last.
pub async fn list_blocks(bucket: &Bucket) -> Result<Vec<StoredBlock>, StorageError> {
    let mut reads = Vec::new();
    for (ulid, sizes) in Objects::list(bucket, None).await?.blocks {
        reads.push(read(bucket, ulid, sizes));
    }
    let read = stream::iter(reads).buffered(METAS_AT_ONCE);
    let mut blocks: Vec<StoredBlock> = read.try_collect().await?;
    blocks.sort_by_key(|block| {
        let start_ms = block.meta.as_ref().map_or(i64::MAX, |meta| meta.min_time);
        (start_ms, block.ulid)
    });
    Ok(blocks)
}

#[derive(Debug)]
pub struct Inspected {
    pub meta: BlockMeta,
    pub files: BTreeMap<String, u64>,
    /// Label names, and how many values each has.
    pub labels: BTreeMap<String, usize>,
}

/// Looks into a block.
///
/// # Errors
/// The bucket does not answer, or the block is not there or damaged.
pub async fn inspect_block(bucket: &Bucket, ulid: Ulid) -> Result<Inspected, StorageError> {
    let prefix = ObjectPath::from(ulid.to_string());
    let listed: Vec<_> = bucket
        .store()
        .list(Some(&prefix))
        .try_collect()
        .await
        .map_err(|error| bucket.explain(error))?;
    let mut files = BTreeMap::new();
    for object in listed {
        let name = parse_object_path(&object.location).map(|(_, name)| name.to_owned());
        files.extend(name.map(|name| (name, object.size)));
    }
    let meta = fetch_meta(bucket.store().as_ref(), ulid).await?;
    // Any tenant will do.
    let tenant = ForeignTenant::Named(TenantName::default());
    let foreign = Some(ForeignBlocks { tenant, without: BTreeSet::new() });
    let options = ReadOptions { foreign, ..ReadOptions::default() };
    let index = BucketIndex::new(bucket.clone(), options, INSPECTED_BYTES_MAX);
    let listing = Listing::of(bucket, [(ulid, files.clone())].into(), &Listing::default()).await?;
    index.adopt(listing, i64::MIN);
    let all = Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() };
    let mut labels = BTreeMap::new();
    for name in index.label_names(&all, |_| true).await? {
        let values = index.label_values(&name, &all, |_| true).await?.len();
        labels.insert(name, values);
    }
    match index.damaged().into_iter().next() {
        Some((_, why)) => Err(StorageError::corrupt(ulid.to_string(), why)),
        None => Ok(Inspected { meta, files, labels }),
    }
}

async fn read(
    bucket: &Bucket,
    ulid: Ulid,
    sizes: BTreeMap<String, u64>,
) -> Result<StoredBlock, StorageError> {
    let meta = match sizes.contains_key(META_FILE) {
        false => Err("its upload has not ended, or was given up".to_owned()),
        true => match fetch_meta(bucket.store().as_ref(), ulid).await {
            Ok(meta) => Ok(meta),
            Err(error) if is_of_block(bucket.store().as_ref(), ulid, &error).await => {
                Err(error.to_string())
            }
            Err(error) => return Err(error),
        },
    };
    let bytes = sizes.values().sum();
    let is_marked = sizes.contains_key(DELETION_MARK_FILE);
    Ok(StoredBlock { ulid, bytes, is_marked, meta })
}
