//! Lists the blocks of a bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::{BoxStream, TryStreamExt};
use object_store::ObjectMeta;
use object_store::path::Path as ObjectPath;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::arrivals::Arrivals;
use super::deleted::erasure::JOB_FILE;
use super::marks::{NO_COMPACT_FILE, NO_DOWNSAMPLE_FILE, NoCompact, Reason};
use super::origin::Origin;
use super::owner::FOLDER;
use super::parse_object_path;
use super::upload::DELETION_MARK_FILE;
use super::vanished::Vanished;
use crate::StorageError;
use crate::block::format::{INDEX_FILE, segment_path};
use crate::block::{
    BlockMeta, Compaction, Downsample, EXTENSION, IndexStats, META_FILE, SEGMENTS_MAX, ThanosMeta,
    ulid_text,
};
use crate::objstore::Bucket;
pub(super) use metas::ReadBlocks;
use metas::{Backoff, Unread, read_all};

mod metas;

/// Most objects that are listed.
const OBJECTS_MAX: usize = 10_000_000;
/// Most old blocks that a list of new blocks looks at again.
const RELISTED_MAX: usize = 64;
/// The same for old blocks that could not be read. A bucket may have thousands of archived ones.
const RETRIED_MAX: usize = 4;
/// No sample is later than the ULID of its block by more than this, milliseconds.
const AHEAD_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// See [`Listing::held_bytes`].
const BLOCK_BYTES: u64 = 512;
const SOURCE_BYTES: u64 = 80;

/// External labels. Most blocks share them with others.
pub(super) type BlockLabels = Arc<BTreeMap<String, String>>;

/// What a list says of a block.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ListedBlock {
    #[serde(with = "ulid_text")]
    pub ulid: Ulid,
    /// First timestamp, milliseconds since the Unix epoch.
    pub min_time: i64,
    /// End of the time range, exclusive.
    pub max_time: i64,
    /// See [`BlockMeta::resolution_ms`].
    pub resolution_ms: i64,
    /// See [`BlockMeta::sources`].
    #[serde(with = "ulid_texts")]
    pub sources: Vec<Ulid>,
    #[serde(with = "shared")]
    pub(super) labels: BlockLabels,
    /// Whether it is read as a block of the nodes: without its external labels.
    pub is_of_nodes: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) origin: Option<Origin>,
    /// The node that has cut and uploaded it. Lists of earlier builds name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<u64>,
    /// See [`Listing::date_inputs`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inputs_ms: Option<i64>,
    /// Its compaction level. Lists of earlier builds have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) level: Option<u32>,
    pub(super) chunk_bytes_max: u64,
    pub(super) index_bytes: u64,
    pub(super) segments: Vec<u64>,
    /// When it was marked for deletion, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) marked_s: Option<i64>,
    /// Why it was marked, if granary did that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) own_mark: Option<Reason>,
    /// Whether it has expired because its retention was shortened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_cut_off: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) no_compact: Option<NoCompact>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) no_downsample: bool,
    /// Whether one of those two marks keeps it from other compactors while it is in the trash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_held: bool,
    /// See [`BlockMeta::is_result`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_result: bool,
    /// Why it cannot be read. If its meta cannot, nothing else is known of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) damage: Option<String>,
    pub(super) has_meta: bool,
}

impl ListedBlock {
    fn of(meta: &BlockMeta, sizes: &BTreeMap<String, u64>) -> ListedBlock {
        let thanos = meta.thanos.as_ref();
        let segments = (0..SEGMENTS_MAX as u32).map_while(|n| sizes.get(&segment_path(n)).copied());
        ListedBlock {
            ulid: meta.ulid,
            min_time: meta.min_time,
            max_time: meta.max_time,
            resolution_ms: meta.resolution_ms(),
            sources: meta.sources().collect(),
            labels: Arc::new(thanos.map(|thanos| thanos.labels.clone()).unwrap_or_default()),
            is_of_nodes: meta.is_of_nodes(),
            origin: None,
            node: meta.node(),
            inputs_ms: None,
            level: Some(meta.compaction.level),
            chunk_bytes_max: thanos.map_or(0, |thanos| thanos.index_stats.chunk_max_size),
            index_bytes: sizes.get(INDEX_FILE).copied().unwrap_or_default(),
            segments: segments.collect(),
            marked_s: None,
            own_mark: None,
            is_cut_off: false,
            no_compact: None,
            no_downsample: false,
            is_held: false,
            is_result: meta.is_result(),
            damage: wrong_file(meta, sizes),
            has_meta: true,
        }
    }

    /// A block whose meta is damaged or withheld. Its ULID shows how late its samples can be.
    fn without_meta(ulid: Ulid, error: &StorageError) -> ListedBlock {
        ListedBlock {
            ulid,
            min_time: i64::MIN,
            max_time: ulid.timestamp_ms() as i64 + AHEAD_MS_MAX,
            damage: Some(error.to_string()),
            ..ListedBlock::default()
        }
    }

    /// The meta, as far as readers need it.
    pub(super) fn to_meta(&self) -> BlockMeta {
        let extensions = self.is_of_nodes.then(|| serde_json::json!({ EXTENSION: {} }));
        let sources = self.sources.iter().map(Ulid::to_string).collect();
        let index_stats =
            IndexStats { chunk_max_size: self.chunk_bytes_max, ..IndexStats::default() };
        BlockMeta {
            ulid: self.ulid,
            min_time: self.min_time,
            max_time: self.max_time,
            compaction: Compaction { sources, ..Compaction::default() },
            version: 1,
            thanos: Some(ThanosMeta {
                labels: (*self.labels).clone(),
                downsample: Downsample { resolution: self.resolution_ms },
                index_stats,
                extensions,
                ..ThanosMeta::default()
            }),
            ..BlockMeta::default()
        }
    }

    /// Its resolution with each of its sources. A block whose meta names none is its own source.
    pub(super) fn origins(&self) -> impl Iterator<Item = (i64, Ulid)> {
        let own = (self.has_meta && self.sources.is_empty()).then_some(self.ulid);
        self.sources.iter().copied().chain(own).map(|source| (self.resolution_ms, source))
    }

    /// Whether the block may stand in for its sources.
    pub(super) fn is_reliable(&self) -> bool {
        self.marked_s.is_none()
            && self.damage.is_none()
            && !self.is_held
            && self.no_compact != Some(NoCompact::Damaged)
    }

    /// Whether the block may have samples of `start_ms..=end_ms`.
    pub(super) fn overlaps(&self, start_ms: i64, end_ms: i64) -> bool {
        self.min_time <= end_ms && self.max_time > start_ms
    }
}

/// What is wrong with the files of a block, by its meta.
fn wrong_file(meta: &BlockMeta, sizes: &BTreeMap<String, u64>) -> Option<String> {
    let mut files = meta.file_bytes().into_iter();
    let wrong = files.find(|(name, bytes)| sizes.get(*name) != Some(bytes));
    let wrong = wrong.map(|(name, bytes)| match sizes.get(name) {
        Some(found) => format!("{name} has {found} bytes, its meta says {bytes}"),
        None => format!("{name} is missing"),
    });
    wrong.or_else(|| (!sizes.contains_key(INDEX_FILE)).then(|| format!("{INDEX_FILE} is missing")))
}

/// The blocks of a bucket at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Listing {
    /// All blocks with a meta, also marked ones.
    pub(super) blocks: BTreeMap<Ulid, Arc<ListedBlock>>,
    /// Unfinished uploads: blocks without a meta.
    pub(super) partial: BTreeSet<Ulid>,
    /// Those with an index, but no deletion mark and no job's note: they may be the only copy.
    pub(super) indexed: BTreeSet<Ulid>,
    pub(super) vanished: Vanished,
    pub(super) arrivals: Arrivals,
}

/// Keeps one copy of equal labels.
#[derive(Default)]
pub(super) struct KnownLabels(BTreeSet<BlockLabels>);

impl KnownLabels {
    pub(super) fn share(&mut self, block: &mut ListedBlock) {
        match self.0.get(&*block.labels) {
            Some(known) => block.labels = known.clone(),
            None => drop(self.0.insert(block.labels.clone())),
        }
    }

    pub(super) fn forget_unused(&mut self) {
        self.0.retain(|labels| Arc::strong_count(labels) > 1);
    }
}

impl Listing {
    /// Lists the blocks among these objects. Of blocks that `known` has only marks are fetched.
    pub(super) async fn of(
        bucket: &Bucket,
        objects: BTreeMap<Ulid, BTreeMap<String, u64>>,
        known: &Listing,
    ) -> Result<Listing, StorageError> {
        Listing::resume(bucket, objects, known, &ReadBlocks::default()).await
    }

    /// The same after lists that have failed.
    pub(super) async fn resume(
        bucket: &Bucket,
        objects: BTreeMap<Ulid, BTreeMap<String, u64>>,
        known: &Listing,
        progress: &ReadBlocks,
    ) -> Result<Listing, StorageError> {
        let mut listing = Listing::default();
        let mut unread = Vec::new();
        for (ulid, sizes) in objects {
            let read = progress.lock().get(&ulid).cloned();
            let known = read.as_ref().or(known.blocks.get(&ulid));
            let known = known.filter(|block| block.damage.is_none());
            let is_marked = sizes.contains_key(DELETION_MARK_FILE);
            let has_same_marks = |known: &ListedBlock| {
                is_marked == known.marked_s.is_some()
                    && sizes.contains_key(NO_COMPACT_FILE) == known.no_compact.is_some()
                    && sizes.contains_key(NO_DOWNSAMPLE_FILE) == known.no_downsample
            };
            match known {
                _ if !sizes.contains_key(META_FILE) => {
                    listing.partial.insert(ulid);
                    let is_spare = is_marked || sizes.contains_key(JOB_FILE);
                    let is_indexed = sizes.contains_key(INDEX_FILE) && !is_spare;
                    listing.indexed.extend(is_indexed.then_some(ulid));
                }
                Some(known) if has_same_marks(known) => {
                    listing.blocks.insert(ulid, known.clone());
                }
                known => unread.push(Unread { ulid, sizes, known: known.cloned() }),
            }
        }
        let mut labels = KnownLabels::default();
        labels.0.extend(listing.blocks.values().map(|block| block.labels.clone()));
        let read = read_all(bucket, unread, labels, progress).await?;
        listing.blocks.extend(read.into_iter().map(|block| (block.ulid, block)));
        progress.lock().clear();
        listing.find_origins(known);
        listing.date_inputs(known);
        Ok(listing)
    }

    /// The list of a new bucket with these blocks. Each comes with the sizes of its files.
    pub fn of_blocks<'a>(
        blocks: impl IntoIterator<Item = (&'a BlockMeta, &'a BTreeMap<String, u64>)>,
    ) -> Listing {
        let mut listing = Listing::default();
        for (meta, sizes) in blocks {
            listing.blocks.insert(meta.ulid, Arc::new(ListedBlock::of(meta, sizes)));
        }
        listing.find_origins(&Listing::default());
        listing
    }

    /// Takes the tenant and the times of blocks with an unreadable meta from an earlier list, so
    /// that only their own reads fail.
    pub fn recall_metas(&mut self, earlier: &Listing) {
        for block in self.blocks.values_mut().filter(|block| !block.has_meta) {
            let Some(known) = earlier.blocks.get(&block.ulid).filter(|it| it.has_meta) else {
                continue;
            };
            *block = Arc::new(ListedBlock {
                marked_s: block.marked_s,
                own_mark: block.own_mark,
                is_cut_off: block.is_cut_off,
                no_compact: block.no_compact,
                no_downsample: block.no_downsample,
                is_held: block.is_held,
                damage: block.damage.clone(),
                ..(**known).clone()
            });
        }
    }

    /// All blocks with a meta.
    pub fn ulids(&self) -> impl Iterator<Item = Ulid> {
        self.blocks.keys().copied()
    }

    /// The block that has `count` newer ones.
    pub fn nth_newest(&self, count: usize) -> Option<Ulid> {
        self.blocks.keys().nth_back(count).copied()
    }

    /// About how much memory a node needs for the list and for its tables of it.
    pub fn held_bytes(&self) -> u64 {
        let blocks = self.blocks.values();
        blocks.map(|block| BLOCK_BYTES + SOURCE_BYTES * block.sources.len() as u64).sum()
    }

    /// Adds what another list has of the blocks before `first`. Looks again at those that a newer
    /// block was made of: a compactor is about to mark and delete them. It also retries a few
    /// unreadable ones.
    pub(super) async fn add_older(
        &mut self,
        bucket: &Bucket,
        known: &Listing,
        first: Ulid,
    ) -> Result<(), StorageError> {
        let merged: BTreeSet<_> = self.blocks.values().flat_map(|block| block.origins()).collect();
        let damaged = known.blocks.range(..first).rev().filter(|(_, block)| block.damage.is_some());
        let retried: Vec<Ulid> = damaged.map(|(ulid, _)| *ulid).take(RETRIED_MAX).collect();
        let mut objects = BTreeMap::new();
        for (ulid, block) in known.blocks.range(..first) {
            let is_merged = block.origins().next().is_some_and(|source| merged.contains(&source));
            let is_due = is_merged && block.marked_s.is_none() && objects.len() < RELISTED_MAX;
            if is_due || retried.contains(ulid) {
                objects.insert(*ulid, files_of(bucket, *ulid).await?);
            } else {
                self.blocks.insert(*ulid, block.clone());
            }
        }
        self.blocks.extend(Listing::of(bucket, objects, known).await?.blocks);
        self.partial.extend(known.partial.range(..first));
        self.indexed.extend(known.indexed.range(..first));
        Ok(())
    }
}

/// Names and sizes of a block's files.
pub(super) async fn files_of(
    bucket: &Bucket,
    ulid: Ulid,
) -> Result<BTreeMap<String, u64>, StorageError> {
    let mut objects = bucket.store().list(Some(&ObjectPath::from(ulid.to_string())));
    let mut files = BTreeMap::new();
    while let Some(object) = objects.try_next().await.map_err(|error| bucket.explain(error))? {
        let name = parse_object_path(&object.location).map(|(_, name)| name.to_owned());
        files.extend(name.map(|name| (name, object.size)));
    }
    Ok(files)
}

#[derive(Default)]
pub(super) struct Objects {
    /// Files and sizes of all blocks, also of unfinished ones.
    pub(super) blocks: BTreeMap<Ulid, BTreeMap<String, u64>>,
    /// What clusters keep below [`FOLDER`], and when each was written, in seconds since 1970.
    pub(super) of_clusters: Vec<(ObjectPath, i64)>,
}

impl Objects {
    /// Lists the objects of all blocks, or of those from `first` on.
    pub(super) async fn list(
        bucket: &Bucket,
        first: Option<Ulid>,
    ) -> Result<Objects, StorageError> {
        let mut found = Objects::default();
        let mut last = first.map(|first| ObjectPath::from(first.to_string()));
        let mut objects = objects_after(bucket, last.as_ref());
        let mut is_sorted = true;
        let mut backoff = Backoff::default();
        let mut count = 0;
        loop {
            let object = match objects.try_next().await.map_err(|error| bucket.explain(error)) {
                Ok(Some(object)) => object,
                Ok(None) => return Ok(found),
                // Only a sorted list can go on after its last object.
                Err(error) if is_sorted && count > 0 => {
                    backoff.wait(error).await?;
                    objects = objects_after(bucket, last.as_ref());
                    continue;
                }
                Err(error) => return Err(error),
            };
            backoff.reset();
            is_sorted &=
                last.replace(object.location.clone()).is_none_or(|it| it < object.location);
            count += 1;
            if count > OBJECTS_MAX {
                let what = "objects in the bucket";
                let limit = OBJECTS_MAX as u64;
                return Err(StorageError::Limit { what, limit, flag: "fixed" });
            }
            if let Some((ulid, name)) = parse_object_path(&object.location) {
                found.blocks.entry(ulid).or_default().insert(name.to_owned(), object.size);
            } else if object.location.as_ref().starts_with(FOLDER) {
                found.of_clusters.push((object.location, object.last_modified.timestamp()));
            }
        }
    }
}

fn objects_after(
    bucket: &Bucket,
    offset: Option<&ObjectPath>,
) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
    match offset {
        Some(offset) => bucket.store().list_with_offset(None, offset),
        None => bucket.store().list(None),
    }
}

/// Serde of ULIDs as their 26 characters.
pub(super) mod ulid_texts {
    use serde::{Deserialize, Deserializer, Serializer};
    use ulid::Ulid;

    pub(in crate::bucket) fn serialize<'a, S: Serializer>(
        ulids: impl IntoIterator<Item = &'a Ulid>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(ulids.into_iter().map(Ulid::to_string))
    }

    pub(in crate::bucket) fn deserialize<'de, D: Deserializer<'de>, All: FromIterator<Ulid>>(
        from: D,
    ) -> Result<All, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        let ulids = texts.iter().map(|text| Ulid::from_string(text));
        ulids.collect::<Result<_, _>>().map_err(serde::de::Error::custom)
    }
}

/// Serde of labels that are shared.
mod shared {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::BlockLabels;

    pub(super) fn serialize<S: Serializer>(labels: &BlockLabels, to: S) -> Result<S::Ok, S::Error> {
        labels.as_ref().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BlockLabels, D::Error> {
        BTreeMap::deserialize(from).map(Arc::new)
    }
}
