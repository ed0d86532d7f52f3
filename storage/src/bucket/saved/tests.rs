//! Saves and loads lists in a bucket in memory.

use journal::Blocking;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use object_store::memory::InMemory;

use super::*;

fn lists(store: &Arc<InMemory>, files: &Arc<MemoryFiles>) -> SavedLists {
    let cluster = "c1".to_owned();
    let (files, dir, blocking) = (files.clone(), "/l".into(), Blocking::inline());
    SavedLists::new(store.clone(), cluster, CacheDir { files, dir, blocking })
}

fn listing(blocks: impl IntoIterator<Item = u128>) -> Listing {
    let labels = Arc::new(BTreeMap::from([("tenant_id".to_owned(), "a".to_owned())]));
    let blocks = blocks.into_iter().map(|number| {
        let ulid = Ulid(number);
        let sources = vec![ulid];
        let labels = labels.clone();
        let has_meta = true;
        let block = ListedBlock { ulid, sources, labels, has_meta, ..ListedBlock::default() };
        (ulid, Arc::new(block))
    });
    Listing {
        blocks: blocks.collect(),
        partial: [Ulid(7)].into(),
        indexed: [Ulid(7)].into(),
        ..Listing::default()
    }
}

fn drawer() -> impl Fn() -> Ulid {
    let drawn = Mutex::new(1 << 64);
    move || {
        *drawn.lock() += 1;
        Ulid(*drawn.lock())
    }
}

async fn objects(store: &InMemory) -> Vec<(ObjectPath, i64)> {
    let all = store.list(None).map_ok(|object| (object.location, 5));
    all.try_collect().await.unwrap()
}

#[tokio::test]
async fn other_nodes_load_what_one_has_saved_and_only_changed_parts_are_written() {
    let store = Arc::new(InMemory::new());
    let (disk, other_disk) = (Arc::<MemoryFiles>::default(), Arc::<MemoryFiles>::default());
    let draw = drawer();
    let saving = lists(&store, &disk);
    let first = listing(1..10_000);
    let key = saving.save(&first, &draw).await.unwrap();
    assert_eq!(objects(&store).await.len(), 6, "1..=2048, .. 8192, the rest, and the root");
    let other = lists(&store, &other_disk);
    assert!(other.load(key).await.unwrap() == Some(first.clone()));
    assert_eq!(saving.save(&first, &draw).await.unwrap(), key, "nothing is written");

    let next = listing((1..10_001).filter(|number| *number != 5_000));
    let next_key = saving.save(&next, &draw).await.unwrap();
    assert_eq!(objects(&store).await.len(), 9, "two parts and a root");
    assert!(other.load(next_key).await.unwrap().as_ref() == Some(&next));
    // A start without the bucket.
    let restarted = lists(&Arc::new(InMemory::new()), &other_disk);
    assert!(restarted.load(next_key).await.unwrap() == Some(next));
    assert_eq!(restarted.load(key).await.unwrap(), None, "its copies are gone");
}

#[tokio::test]
async fn damage_is_noticed_and_a_copy_is_no_more_than_a_copy() {
    let store = Arc::new(InMemory::new());
    let disk = Arc::<MemoryFiles>::default();
    let all = listing(1..10);
    let key = lists(&store, &disk).save(&all, drawer()).await.unwrap();
    for entry in disk.list("/l".as_ref()).unwrap() {
        disk.write_atomic(&std::path::Path::new("/l").join(entry.name), b"wrong").unwrap();
    }
    assert!(lists(&store, &disk).load(key).await.unwrap() == Some(all));
    for (path, _) in objects(&store).await {
        store.put(&path, "wrong".into()).await.unwrap();
    }
    assert_eq!(lists(&store, &Arc::default()).load(key).await.unwrap(), None);
}

#[tokio::test]
async fn objects_go_a_day_after_the_last_list_that_named_them() {
    let store = Arc::new(InMemory::new());
    let saving = lists(&store, &Arc::default());
    let draw = drawer();
    saving.save(&listing(1..5_000), &draw).await.unwrap();
    let before = objects(&store).await;
    let key = saving.save(&listing(2..5_000), &draw).await.unwrap();
    let mut found = before;
    found.push((ObjectPath::from("granary/c1/bucket.json"), 9 * UNUSED_S));
    saving.clean(&found).await.unwrap();
    assert_eq!(objects(&store).await.len(), 6, "they are old, but were named a moment ago");
    found.push((ObjectPath::from("granary/c1/bucket.json"), 10 * UNUSED_S + 1));
    saving.clean(&found).await.unwrap();
    assert_eq!(objects(&store).await.len(), 4);
    let loaded = lists(&store, &Arc::default()).load(key).await;
    assert!(loaded.unwrap() == Some(listing(2..5_000)));
}

#[tokio::test]
async fn a_list_that_the_bucket_has_lost_is_written_again() {
    let store = Arc::new(InMemory::new());
    let saving = lists(&store, &Arc::default());
    let draw = drawer();
    saving.save(&listing(1..5), &draw).await.unwrap();
    store.delete(&objects(&store).await[0].0).await.unwrap();
    saving.clean(&objects(&store).await).await.unwrap();
    let key = saving.save(&listing(1..5), &draw).await.unwrap();
    assert!(lists(&store, &Arc::default()).load(key).await.unwrap() == Some(listing(1..5)));
}

#[tokio::test]
async fn a_takeover_finds_the_newest_list_that_is_whole() {
    let store = Arc::new(InMemory::new());
    let disk = Arc::<MemoryFiles>::default();
    let searching = lists(&store, &disk).without_copies();
    assert_eq!(searching.newest().await.unwrap(), None);
    let saving = lists(&store, &Arc::default());
    let draw = drawer();
    saving.save(&listing(1..5), &draw).await.unwrap();
    let root = saving.save(&listing(1..9), &draw).await.unwrap();
    assert!(searching.newest().await.unwrap() == Some(listing(1..9)));
    store.delete(&saving.path(Ulid(root.ulid.0 - 1))).await.unwrap();
    assert!(lists(&store, &disk).without_copies().newest().await.unwrap() == Some(listing(1..5)));
    assert!(disk.all_files().is_empty());
}
