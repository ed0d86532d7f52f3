//! Imports for a tenant whose name had been deleted.

use serde_json::json;

use super::*;
use crate::bucket::ClusterRecord;
use crate::bucket::upload::fetch_meta;

impl World {
    /// Records a deletion of the tenant, and returns an index that follows it.
    async fn delete_tenant(&self, ended_ms: i64) -> BucketIndex {
        let backup = json!({"state": {"deletions": {"a": {"began_ms": 1, "ended_ms": ended_ms}}}});
        ClusterRecord::Backup.write(self.bucket.store().as_ref(), "1", &backup).await.unwrap();
        let index = BucketIndex::new(self.bucket.clone(), options(), 1 << 20);
        index.set_deleted(DeletedTenants([(self.target.tenant.clone(), Some(ended_ms))].into()));
        index
    }

    /// Copies a block under a new name, as a compactor that keeps its sources.
    async fn compact(&self, input: Ulid, result: Ulid) {
        let store = self.bucket.store().as_ref();
        for name in ["index", "chunks/000001"] {
            store.copy(&object_path(input, name), &object_path(result, name)).await.unwrap();
        }
        let meta = BlockMeta { ulid: result, ..fetch_meta(store, input).await.unwrap() };
        store.put(&object_path(result, META_FILE), meta.to_json().into()).await.unwrap();
    }
}

async fn shown(index: &BucketIndex, first: Option<Ulid>) -> Vec<Ulid> {
    index.adopt(index.make_list(first, None).await.unwrap(), NOW_MS);
    index.list()
}

#[tokio::test]
async fn an_import_neither_resumes_nor_counts_what_the_deletion_covers() {
    for is_whole in [false, true] {
        let world = World::new().await;
        block(world.folder.path(), 1, &[1], &[]);
        world.import(|_| {}).await;
        let old = world.index().await.list()[0];
        if !is_whole {
            world.bucket.store().delete(&object_path(old, META_FILE)).await.unwrap();
        }
        // The importer's clock is behind the cluster's, too.
        let index = world.delete_tenant(NOW_MS + 5_000).await;
        assert_eq!(world.import(|_| {}).await, ["imported"]);
        let new = shown(&index, None).await;
        assert!(new.len() == 1 && new[0].random() != old.random(), "{new:?}");
        assert_eq!(world.import(|_| {}).await, ["present"]);
    }
}

#[tokio::test]
async fn an_import_warns_of_a_deletion_that_goes_on() {
    let world = World::new().await;
    block(world.folder.path(), 1, &[1], &[]);
    let backup = json!({"state": {"deletions": {"a": {"began_ms": 1}}}});
    ClusterRecord::Backup.write(world.bucket.store().as_ref(), "0", &backup).await.unwrap();
    assert!(world.import(|_| {}).await[0].contains("is being deleted"));
    world.delete_tenant(5).await;
    assert_eq!(world.import(|_| {}).await, ["overlap", "imported"]);
    world.bucket.store().put(&"granary/0/backup.json".into(), "{".into()).await.unwrap();
    let told = world.import(|_| {}).await;
    assert!(told[0].contains("cannot be read") && told[1] == "present", "{told:?}");
}

#[tokio::test]
async fn what_another_compactor_makes_of_an_import_is_as_old_as_that() {
    let world = World::new().await;
    block(world.folder.path(), 1, &[1], &[]);
    world.import(|_| {}).await;
    let old = world.index().await.list()[0];
    let index = world.delete_tenant(NOW_MS).await;
    let [first, of_old, of_new] = [1, 2, 3].map(|ms| Ulid::from_parts(NOW_MS as u64 + ms, 0));
    world.compact(old, of_old).await;
    assert_eq!(shown(&index, Some(first)).await, []);
    crate::bucket::delete_block(world.bucket.store().as_ref(), old).await.unwrap();
    assert_eq!(shown(&index, None).await, []);

    crate::bucket::delete_block(world.bucket.store().as_ref(), of_old).await.unwrap();
    world.import(|_| {}).await;
    let new = shown(&index, Some(first)).await[0];
    world.compact(new, of_new).await;
    assert_eq!(shown(&index, Some(first)).await, [new, of_new]);
}

#[tokio::test]
async fn a_result_of_an_old_result_is_old_too() {
    let world = World::new().await;
    block(world.folder.path(), 1, &[1], &[]);
    world.import(|_| {}).await;
    let import = world.index().await.list()[0];
    let [old, new] = [1, 9].map(|ms| Ulid::from_parts(NOW_MS as u64 + ms, 0));
    world.compact(import, old).await;
    world.compact(old, new).await;
    crate::bucket::delete_block(world.bucket.store().as_ref(), import).await.unwrap();
    assert_eq!(shown(&world.delete_tenant(NOW_MS + 5).await, None).await, []);
}
