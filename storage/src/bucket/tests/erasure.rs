//! What a job or a deletion leaves in the bucket names its tenant.

use proto::TenantName;

use super::*;
use crate::bucket::deleted::erasure::{delete_job_note, put_job_note};

#[tokio::test]
async fn the_files_of_a_killed_job_are_no_fault_and_leave_with_their_tenant() {
    on_each(async |bucket| {
        let (files, blocks) = local(2);
        ship(&bucket, files.as_ref(), &blocks).await;
        let store = bucket.store().as_ref();
        store.delete(&object_path(ulid(1), META_FILE)).await.unwrap();
        // Jobs that were killed, ended, and failed before their first upload.
        for number in 1..=3 {
            put_job_note(store, ulid(number), "a", "compact", &[].into()).await.unwrap();
            delete_job_note(store, ulid(number), number == 2).await.unwrap();
        }
        assert_eq!(verify_bucket(&bucket, |_, _| ()).await.unwrap(), []);

        let index = BucketIndex::new(bucket.clone(), options(), CACHE_BYTES);
        let listing = index.make_list(None, None).await.unwrap();
        assert!(listing.indexed.is_empty(), "`clean` may remove them");
        let tenant = TenantName::new("a").unwrap();
        assert_eq!(listing.leftovers(store).await.unwrap(), [(ulid(1), tenant.clone())].into());
        DeletedBlock { ulid: ulid(1), tenant, is_foreign: false }.erase(store, 0).await.unwrap();
        let left = list_blocks(&bucket).await.unwrap();
        assert_eq!(Vec::from_iter(left.iter().map(|block| block.ulid)), [ulid(2)]);
    })
    .await;
}
