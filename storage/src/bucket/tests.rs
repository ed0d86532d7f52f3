//! Each test runs on every kind of bucket.

mod access;
mod erasure;
mod ranges;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use journal::files::memory::MemoryFiles;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use ulid::Ulid;

use super::*;
use crate::block::tests::{flip, noise, options, sample_series, spec};
use crate::block::{
    BlockMeta, Compaction, LocalBlocks, META_FILE, everything, merge_series, write_block,
};
use crate::objstore::{Bucket, ObjstoreConfig};
use crate::series::{Selection, SeriesChunks};
use crate::{PackedSeries, StorageError};

const CACHE_BYTES: usize = 1 << 20;
const PART_BYTES: u64 = 16 << 20;

fn local(count: u128) -> (Arc<dyn Files>, LocalBlocks) {
    let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
    let dir = PathBuf::from("/data/blocks");
    files.create_dir_durable(&dir).unwrap();
    for number in 1..=count {
        let series = sample_series(20 + 10 * number as usize);
        write_block(files.clone(), &dir, spec(number), series).unwrap().unwrap();
    }
    let blocks = LocalBlocks::open(files.clone(), &dir, options()).unwrap();
    (files, blocks)
}

fn ulid(number: u128) -> Ulid {
    spec(number).ulid
}

/// Runs a test on each kind of bucket.
async fn on_each<F: AsyncFn(Bucket)>(behaviour: F) {
    behaviour(Bucket::from_store(Arc::new(InMemory::new()), "memory")).await;
    let dir = tempfile::tempdir().unwrap();
    let yaml = format!(
        "type: FILESYSTEM\nconfig: {{directory: {:?}}}\nprefix: some/where\n",
        dir.path().join("bucket")
    );
    behaviour(ObjstoreConfig::parse(&yaml).unwrap().open().unwrap()).await;
}

/// When the tests list the bucket, milliseconds.
const LISTED_MS: i64 = 1_800_000_000_000;

async fn refresh(index: &BucketIndex) -> Result<Refreshed, StorageError> {
    Ok(index.adopt(index.make_list(None, None).await?, LISTED_MS))
}

/// The selected series of all blocks, sorted as by [`LocalBlocks::select`].
async fn selected(index: &BucketIndex, selection: &Selection) -> Vec<SeriesChunks> {
    let found = index.select(selection, |_| true).await.unwrap();
    merge_series(found.into_iter().flat_map(PackedSeries::into_series).collect())
}

#[test]
fn object_paths_are_read_back() {
    let path = object_path(ulid(1), "chunks/000001");
    assert_eq!(parse_object_path(&path), Some((ulid(1), "chunks/000001")));
    assert_eq!(parse_object_path(&ObjectPath::from("debug/index")), None);
    let folder = object_path(ulid(1), &format!("chunks/{FOLDER_OBJECT}"));
    assert_eq!(parse_object_path(&folder), None);
}

async fn ship(bucket: &Bucket, files: &dyn Files, blocks: &LocalBlocks) {
    for meta in blocks.list() {
        let store = bucket.store().as_ref();
        upload(store, files, &blocks.path(meta.ulid), PART_BYTES).await.unwrap();
    }
}

#[tokio::test]
async fn the_bucket_answers_as_the_local_blocks() {
    on_each(async |bucket| {
        let (files, blocks) = local(3);
        ship(&bucket, files.as_ref(), &blocks).await;
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        let report = refresh(&index).await.unwrap();
        assert_eq!((report.blocks, report.added, report.damaged), (3, 3, 0));
        for matchers in [vec![], vec![proto::Matcher::equal("__name__", "metric_1")]] {
            let selection = everything(matchers);
            let expected = blocks.select(&selection).unwrap();
            assert!(!expected.is_empty());
            assert_eq!(selected(&index, &selection).await, expected);
            let other = index.select(&selection, |meta| meta.ulid != ulid(2)).await.unwrap();
            let only = index.select(&selection, |meta| meta.ulid == ulid(2)).await.unwrap();
            let all: Vec<_> = other.into_iter().chain(only).collect();
            let all = merge_series(all.into_iter().flat_map(PackedSeries::into_series).collect());
            assert_eq!(all, expected);
            let names = index.label_names(&selection, |_| true).await.unwrap();
            assert_eq!(names, blocks.label_names(&selection).unwrap());
            let values = index.label_values("instance", &selection, |_| true).await.unwrap();
            assert_eq!(values, blocks.label_values("instance", &selection).unwrap());
        }
        let other = Selection {
            tenants: vec![proto::Matcher::equal("tenant_id", "other")],
            ..everything(vec![])
        };
        assert!(selected(&index, &other).await.is_empty());
    })
    .await;
}

#[tokio::test]
async fn an_upload_is_resumed_and_verified() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(1);
        let dir = blocks.path(ulid(1));
        assert!(!is_shipped(store, ulid(1)).await.unwrap());
        let first = upload(store, files.as_ref(), &dir, PART_BYTES).await.unwrap();
        assert_eq!((first.objects, first.objects_there), (3, 0));
        assert!(is_shipped(store, ulid(1)).await.unwrap());
        let meta = ObjectPath::from(format!("{}/{META_FILE}", ulid(1)));
        store.delete(&meta).await.unwrap();
        assert!(!is_shipped(store, ulid(1)).await.unwrap());
        let second = upload(store, files.as_ref(), &dir, PART_BYTES).await.unwrap();
        assert_eq!((second.objects, second.objects_there), (1, 2));
        let index = ObjectPath::from(format!("{}/index", ulid(1)));
        store.put(&index, "short".into()).await.unwrap();
        assert!(!is_shipped(store, ulid(1)).await.unwrap());
        let third = upload(store, files.as_ref(), &dir, PART_BYTES).await.unwrap();
        assert_eq!((third.objects, third.objects_there), (2, 1));
        assert!(is_shipped(store, ulid(1)).await.unwrap());
    })
    .await;
}

#[tokio::test]
async fn partial_marked_and_deleted_blocks_are_left_out() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(3);
        ship(&bucket, files.as_ref(), &blocks).await;
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        refresh(&index).await.unwrap();
        mark_for_deletion(store, ulid(1), "compacted", 1_700_000_000).await.unwrap();
        assert!(!is_shipped(store, ulid(1)).await.unwrap());
        store.delete(&ObjectPath::from(format!("{}/{META_FILE}", ulid(2)))).await.unwrap();
        let report = refresh(&index).await.unwrap();
        let counts = (report.blocks, report.removed, report.marked, report.partial);
        assert_eq!(counts, (1, 2, 1, 1));
        assert!(index.contains(ulid(3)) && !index.contains(ulid(1)));
        delete_block(store, ulid(1)).await.unwrap();
        delete_block(store, ulid(2)).await.unwrap();
        let report = refresh(&index).await.unwrap();
        assert_eq!((report.blocks, report.marked, report.partial), (1, 0, 0));
    })
    .await;
}

#[tokio::test]
async fn a_replaced_block_is_uploaded_again_only_if_its_meta_is_gone() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(1);
        ship(&bucket, files.as_ref(), &blocks).await;
        let path = blocks.path(ulid(1));
        mark_for_deletion(store, ulid(1), "granary: replaced", 1).await.unwrap();
        assert!(upload(store, files.as_ref(), &path, PART_BYTES).await.is_err());
        store.delete(&ObjectPath::from(format!("{}/{META_FILE}", ulid(1)))).await.unwrap();
        upload(store, files.as_ref(), &path, PART_BYTES).await.unwrap();
        assert!(is_shipped(store, ulid(1)).await.unwrap());
    })
    .await;
}

#[tokio::test]
async fn damage_in_the_bucket_lacks_only_where_it_belongs() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(2);
        ship(&bucket, files.as_ref(), &blocks).await;
        let path = ObjectPath::from(format!("{}/chunks/000001", ulid(1)));
        let mut bytes = store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        bytes[200] ^= 1;
        store.put(&path, bytes.clone().into()).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        refresh(&index).await.unwrap();
        let all = everything(vec![]);
        let expected = blocks.block(ulid(2)).unwrap().select(&all).unwrap();
        for _ in 0..2 {
            assert_eq!(selected(&index, &all).await, expected);
            assert!(index.damaged_for(&all, |_| true)[0].1.contains("chunks/000001"));
            assert!(!index.contains(ulid(1)) && index.contains(ulid(2)));
            refresh(&index).await.unwrap();
        }
        let other = vec![proto::Matcher::equal("tenant_id", "other")];
        let other = Selection { tenants: other, ..all.clone() };
        assert!(index.damaged_for(&other, |_| true).is_empty());
        bytes.truncate(300);
        store.put(&path, bytes.into()).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        assert_eq!(refresh(&index).await.unwrap().damaged, 1);
        assert_eq!(selected(&index, &all).await, expected);
        assert_eq!(
            (index.damaged_for(&all, |_| true).len(), index.damaged_for(&other, |_| true).len()),
            (1, 0)
        );
    })
    .await;
}

#[tokio::test]
async fn a_block_whose_index_is_gone_or_whose_meta_is_damaged_stops_no_other() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(3);
        ship(&bucket, files.as_ref(), &blocks).await;
        let meta = ObjectPath::from(format!("{}/{META_FILE}", ulid(3)));
        store.put(&meta, "{".into()).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        assert_eq!(refresh(&index).await.unwrap().damaged, 1);
        store.delete(&ObjectPath::from(format!("{}/index", ulid(1)))).await.unwrap();
        let all = everything(vec![]);
        let expected = blocks.block(ulid(2)).unwrap();
        assert_eq!(selected(&index, &all).await, expected.select(&all).unwrap());
        let values = index.label_values("instance", &all, |_| true).await.unwrap();
        assert_eq!(values, expected.label_values("instance", &all).unwrap());
        assert_eq!(index.damaged_for(&all, |_| true).len(), 2);
        let other = vec![proto::Matcher::equal("tenant_id", "other")];
        let damaged = index.damaged_for(&Selection { tenants: other, ..all }, |_| true);
        assert!(damaged.len() == 1 && damaged[0].0 == ulid(3), "its tenant is unknown");
    })
    .await;
}

#[tokio::test]
async fn a_damaged_block_is_not_uploaded() {
    let (files, blocks) = local(1);
    let dir = blocks.path(ulid(1));
    let store = InMemory::new();
    for name in ["chunks/000001", "index"] {
        let path = dir.join(name);
        let bytes = files.read(&path).unwrap().len() as u64;
        for at in [0, 5, 100, bytes / 2, bytes - 1] {
            let at = at as usize;
            if (name, at) == ("chunks/000001", 5) {
                continue; // padding
            }
            flip(files.as_ref(), &path, at, 4);
            let error = upload(&store, files.as_ref(), &dir, PART_BYTES).await.unwrap_err();
            assert!(matches!(error, StorageError::Corrupt { .. }), "{name} at {at}: {error}");
            flip(files.as_ref(), &path, at, 4);
        }
    }
    let listed = files.open(&dir.join("chunks/000002"), journal::files::OpenMode::CREATE).unwrap();
    let error = upload(&store, files.as_ref(), &dir, PART_BYTES).await.unwrap_err().to_string();
    assert!(error.contains("chunks/000002"), "{error}");
    drop(listed);
    files.remove_file(&dir.join("chunks/000002")).unwrap();
    assert!(!is_shipped(&store, ulid(1)).await.unwrap());
    assert_eq!(upload(&store, files.as_ref(), &dir, PART_BYTES).await.unwrap().objects, 3);
    files.remove_file(&dir.join("chunks/000001")).unwrap();
    assert!(upload(&store, files.as_ref(), &dir, PART_BYTES).await.is_err());
}

#[test]
fn calls_may_be_awaited_on_any_thread() {
    fn assert_send<T: Send>(_: &T) {}
    let (files, blocks) = local(0);
    let bucket = Bucket::from_store(Arc::new(InMemory::new()), "memory");
    let index = BucketIndex::new(bucket.clone(), options(), 0);
    let all = everything(vec![]);
    let dir = blocks.path(ulid(1));
    assert_send(&upload(bucket.store().as_ref(), files.as_ref(), &dir, PART_BYTES));
    assert_send(&index.make_list(None, None));
    assert_send(&index.select(&all, |_| true));
    assert_send(&index.label_values("a", &all, |_| true));
}

#[tokio::test]
async fn nothing_is_uploaded_over_a_deletion_mark() {
    let store = InMemory::new();
    let (files, blocks) = local(1);
    mark_for_deletion(&store, ulid(1), "compacted", 1_700_000_000).await.unwrap();
    let error =
        upload(&store, files.as_ref(), &blocks.path(ulid(1)), PART_BYTES).await.unwrap_err();
    assert!(matches!(error, StorageError::Invalid(_)), "{error}");
    let index = ObjectPath::from(format!("{}/index", ulid(1)));
    assert!(store.head(&index).await.is_err());
}

#[tokio::test]
async fn large_files_go_up_in_parts() {
    on_each(async |bucket| {
        let (files, blocks) = local(0);
        let labels = proto::Labels::from_pairs([("a", "b")]).unwrap();
        let series = vec![(
            labels,
            (0..75)
                .map(|n| {
                    let samples = (0..60_000).map(|i| (n * 60_000 + i, noise(n * 60_000 + i)));
                    crate::chunk::encode(samples).unwrap().unwrap()
                })
                .collect(),
        )];
        write_block(files.clone(), blocks.dir(), spec(1), series).unwrap().unwrap();
        let dir = blocks.path(ulid(1));
        upload(bucket.store().as_ref(), files.as_ref(), Path::new(&dir), PART_BYTES).await.unwrap();
        let path = ObjectPath::from(format!("{}/chunks/000001", ulid(1)));
        let bytes = bucket.store().get(&path).await.unwrap().bytes().await.unwrap();
        assert!(bytes.len() > 32 << 20, "three parts");
        assert!(bytes == files.read(&dir.join("chunks/000001")).unwrap());
    })
    .await;
}

fn read_meta(files: &dyn Files, path: &Path) -> BlockMeta {
    BlockMeta::parse("m", &files.read(path).unwrap()).unwrap()
}

/// Writes a block as Thanos' compactor makes it of others: with the first one's `extensions`.
fn compacted(files: &Arc<dyn Files>, dir: &Path, number: u128, of: &[u128], resolution: i64) {
    write_block(files.clone(), dir, spec(number), sample_series(30)).unwrap().unwrap();
    let path = dir.join(ulid(number).to_string()).join(META_FILE);
    let mut made = read_meta(files.as_ref(), &path);
    let first = dir.join(ulid(of[0]).to_string()).join(META_FILE);
    let first = read_meta(files.as_ref(), &first);
    let sources = of.iter().map(|source| ulid(*source).to_string()).collect();
    made.compaction = Compaction { level: 2, sources };
    let thanos = made.thanos.as_mut().unwrap();
    thanos.source = "compactor".to_owned();
    thanos.downsample.resolution = resolution;
    thanos.extensions = first.thanos.unwrap().extensions;
    files.write_atomic(&path, &made.to_json()).unwrap();
}

#[tokio::test]
async fn a_block_that_thanos_merged_has_the_samples_of_its_sources() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(3);
        ship(&bucket, files.as_ref(), &blocks).await;
        compacted(&files, blocks.dir(), 8, &[1, 2], 0);
        upload(store, files.as_ref(), &blocks.path(ulid(8)), PART_BYTES).await.unwrap();
        delete_block(store, ulid(1)).await.unwrap();
        delete_block(store, ulid(2)).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        let report = refresh(&index).await.unwrap();
        assert_eq!((report.blocks, report.damaged), (2, 0));
        assert!([1, 2, 3, 8].iter().all(|number| index.contains(ulid(*number))));
        assert_eq!(index.merged_into(ulid(1)), Some(ulid(8)));
        assert_eq!(index.merged_into(ulid(3)), None);
        assert!(!selected(&index, &everything(vec![])).await.is_empty());
        assert!(index.damaged_for(&everything(vec![]), |_| true).is_empty());
        store.delete(&ObjectPath::from(format!("{}/index", ulid(8)))).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        refresh(&index).await.unwrap();
        assert!(!index.contains(ulid(1)), "the merged block is damaged");
    })
    .await;
}

/// The resolutions that an answer has.
async fn resolutions(index: &BucketIndex, resolution_max_ms: i64) -> Vec<i64> {
    let selection = Selection { resolution_max_ms, ..everything(vec![]) };
    let found = index.select(&selection, |_| true).await.unwrap();
    found.iter().flat_map(PackedSeries::groups).map(|group| group.resolution_ms()).collect()
}

#[tokio::test]
async fn a_downsampled_block_is_read_only_where_it_is_the_best() {
    on_each(async |bucket| {
        let (files, blocks) = local(1);
        ship(&bucket, files.as_ref(), &blocks).await;
        compacted(&files, blocks.dir(), 9, &[1], 300_000);
        let store = bucket.store().as_ref();
        upload(store, files.as_ref(), &blocks.path(ulid(9)), PART_BYTES).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        for _ in 0..2 {
            let report = refresh(&index).await.unwrap();
            assert_eq!((report.blocks, report.damaged), (2, 0));
        }
        assert_eq!(resolutions(&index, 0).await, [0]);
        assert_eq!(resolutions(&index, 300_000).await, [300_000]);
        delete_block(store, ulid(1)).await.unwrap();
        refresh(&index).await.unwrap();
        assert!(!index.contains(ulid(1)), "aggregates do not replace samples");
        assert_eq!(resolutions(&index, 0).await, [300_000]);
    })
    .await;
}

#[tokio::test]
async fn a_marked_block_is_read_until_others_have_its_samples() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(3);
        ship(&bucket, files.as_ref(), &blocks).await;
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        for number in [1, 2] {
            mark_for_deletion(store, ulid(number), "merged", LISTED_MS / 1_000).await.unwrap();
        }
        // The list does not show the merged block yet, or the upload of it has not ended.
        assert_eq!(refresh(&index).await.unwrap().blocks, 3);
        assert!(!index.contains(ulid(1)), "local blocks must not rely on it");
        compacted(&files, blocks.dir(), 8, &[1, 2], 0);
        upload(store, files.as_ref(), &blocks.path(ulid(8)), PART_BYTES).await.unwrap();
        let report = refresh(&index).await.unwrap();
        assert_eq!((report.blocks, report.marked), (2, 2));
        assert_eq!(index.list(), [ulid(3), ulid(8)]);
        assert!(index.contains(ulid(1)));
        // Nothing replaces this one: it is past the retention of the bucket.
        mark_for_deletion(store, ulid(3), "expired", LISTED_MS / 1_000 - 90_000).await.unwrap();
        refresh(&index).await.unwrap();
        assert_eq!(index.list(), [ulid(8)]);
    })
    .await;
}

#[tokio::test]
async fn a_quick_list_looks_only_at_the_newest_blocks() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        let (files, blocks) = local(4);
        ship(&bucket, files.as_ref(), &blocks).await;
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        refresh(&index).await.unwrap();
        delete_block(store, ulid(1)).await.unwrap();
        delete_block(store, ulid(4)).await.unwrap();
        index.adopt(index.make_list(Some(ulid(3)), None).await.unwrap(), LISTED_MS);
        assert_eq!(index.list(), [ulid(1), ulid(2), ulid(3)]);
        refresh(&index).await.unwrap();
        assert_eq!(index.list(), [ulid(2), ulid(3)]);
    })
    .await;
}

#[tokio::test]
async fn a_bucket_belongs_to_one_cluster() {
    on_each(async |bucket| {
        let store = bucket.store().as_ref();
        assert!(owners(store).await.unwrap().is_empty());
        take_over(store, "c1").await.unwrap();
        assert!(belongs_to(store, "c1").await.unwrap() && !belongs_to(store, "c2").await.unwrap());
        take_over(store, "c2").await.unwrap();
        assert_eq!(owners(store).await.unwrap(), ["c2".to_owned()].into());
    })
    .await;
}

#[tokio::test]
async fn a_block_whose_missing_file_comes_back_is_whole_again() {
    on_each(async |bucket| {
        let (files, blocks) = local(1);
        ship(&bucket, files.as_ref(), &blocks).await;
        let path = object_path(ulid(1), "index");
        let aside = ObjectPath::from("aside");
        bucket.store().rename(&path, &aside).await.unwrap();
        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        assert_eq!(refresh(&index).await.unwrap().damaged, 1);
        bucket.store().rename(&aside, &path).await.unwrap();
        assert_eq!(refresh(&index).await.unwrap().damaged, 0);
        assert!(index.contains(ulid(1)));
        assert_eq!(index.repairs(), 1);
    })
    .await;
}

/// Marks a block for deletion, as Thanos does. Readers ignore it after their next refresh.
pub(super) async fn mark_for_deletion(
    store: &dyn object_store::ObjectStore,
    ulid: Ulid,
    details: &str,
    now_s: i64,
) -> Result<(), StorageError> {
    let mark = serde_json::json!({
        "id": ulid.to_string(), "version": 1, "details": details, "deletion_time": now_s,
    });
    super::upload::put(store, &object_path(ulid, "deletion-mark.json"), mark.to_string().into())
        .await
}
