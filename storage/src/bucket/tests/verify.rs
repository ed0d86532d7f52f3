//! What is wrong in a bucket is named.

use super::*;
use crate::block::read_meta;

/// Overwrites the meta of a block as if Thanos had made the block.
async fn make_foreign(bucket: &Bucket, files: &dyn Files, dir: &Path) {
    let mut meta = read_meta(files, dir).unwrap();
    meta.compaction.level = 2;
    meta.compaction.sources.push(ulid(9).to_string());
    meta.thanos.as_mut().unwrap().source = "compactor".to_owned();
    let path = object_path(meta.ulid, META_FILE);
    bucket.store().put(&path, meta.to_json().into()).await.unwrap();
}

#[tokio::test]
async fn each_fault_of_a_bucket_is_found() {
    on_each(async |bucket| {
        let (files, blocks) = local(6);
        ship(&bucket, files.as_ref(), &blocks).await;
        let mut told = Vec::new();
        let faults = verify_bucket(&bucket, |done, all| told.push((done, all))).await.unwrap();
        assert_eq!((faults, told.last()), (vec![], Some(&(5, 6))));
        let store = bucket.store();
        store.delete(&object_path(ulid(1), "chunks/000001")).await.unwrap();
        let segment = object_path(ulid(2), "chunks/000001");
        let mut bytes = store.get(&segment).await.unwrap().bytes().await.unwrap().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        store.put(&segment, bytes.into()).await.unwrap();
        store.delete(&object_path(ulid(3), META_FILE)).await.unwrap();
        for number in [5, 6] {
            make_foreign(&bucket, files.as_ref(), &blocks.path(ulid(number))).await;
        }
        let listed = list_blocks(&bucket).await.unwrap();
        let without_meta: Vec<_> = listed.iter().filter(|block| block.meta.is_err()).collect();
        assert_eq!((listed.len(), without_meta.len(), without_meta[0].ulid), (6, 1, ulid(3)));
        assert!(listed.iter().all(|block| block.bytes > 0 && !block.is_marked));
        let faults = verify_bucket(&bucket, |_, _| ()).await.unwrap();
        let found: Vec<_> = faults.iter().map(|fault| (fault.block, fault.what.as_str())).collect();
        for (number, part) in [
            (1, "chunks/000001 is missing"),
            (2, "checksum"),
            (3, "no meta.json"),
            (6, "overlaps that of block"),
        ] {
            let named =
                found.iter().any(|(block, what)| *block == ulid(number) && what.contains(part));
            assert!(named, "block {number}, {part}: {found:?}");
        }
        assert_eq!(found.len(), 4, "{found:?}");
    })
    .await;
}

#[tokio::test]
async fn rewritten_uploads_may_overlap_but_merged_blocks_may_not() {
    for (sources, faults) in [(1, 0), (2, 1)] {
        let bucket = Bucket::from_store(Arc::new(InMemory::new()), "memory");
        let (files, blocks) = local(2);
        ship(&bucket, files.as_ref(), &blocks).await;
        for meta in blocks.list() {
            let mut meta = Arc::unwrap_or_clone(meta);
            meta.compaction.level = 2;
            meta.compaction.sources.resize(sources, ulid(9).to_string());
            let json = serde_json::to_vec(&meta).unwrap();
            bucket.store().put(&object_path(meta.ulid, META_FILE), json.into()).await.unwrap();
        }
        assert_eq!(verify_bucket(&bucket, |_, _| ()).await.unwrap().len(), faults);
    }
}
