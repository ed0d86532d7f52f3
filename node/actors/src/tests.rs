//! Each actor on its own: a test sends it messages, and looks at the disk and the next mailbox.

use std::sync::Arc;
use std::time::Duration;

use blocks::agreed::{done, try_again};
use blocks::messages::{HeadRequest, Mail, Purge, UploadNow};
use blocks::permit::{ClearBucket, Upload};
use blocks::series_erasure::Erasures;
use cluster::state::{DeletionChange, SeriesDeletion};
use cluster::{Command, MemberState};
use object_store::memory::InMemory;
use proto::{MatchOp, TenantName};
use storage::bucket::Marker;

use super::replication::Replication;
use super::{Services, compaction, cut_steps, upload};
use rig::{Rig, START_MS};

mod rig;

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).unwrap()
}

/// Lets all workers make some passes on the paused clock.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(15)).await;
}

#[tokio::test(start_paused = true)]
async fn ingest_replies_once_a_sample_is_durable() {
    let rig = Rig::new().await;
    assert!(!rig.head_after_power_cut().has_tenant(&tenant("a")));
    assert!(rig.write("a", "up").await);
    assert!(rig.head_after_power_cut().has_tenant(&tenant("a")));
}

#[tokio::test(start_paused = true)]
async fn ingest_refuses_and_ends_the_node_after_a_failed_sync() {
    let mut rig = Rig::new().await;
    assert!(rig.write("a", "up").await);
    rig.disk.fail_next_sync();
    assert!(!rig.write("b", "up").await);
    settle().await;
    assert!(rig.fatal.try_recv().unwrap().contains("the ingest actor failed"));
}

#[tokio::test(start_paused = true)]
async fn compaction_flushes_each_part_once_and_tells_upload() {
    let rig = Rig::new().await;
    let _actor = compaction::start(&rig.services, rig.head.clone()).await.unwrap();
    assert!(rig.write("a", "up").await);
    let parts = rig.parts();
    tokio::try_join!(rig.mail().flush(parts.clone()), rig.mail().flush(parts.clone())).unwrap();
    assert_eq!((rig.parts().len(), rig.samples_in_blocks()), (0, 1));
    assert_eq!(rig.mail().shipping.take(), Some(UploadNow));

    assert!(rig.write("a", "later").await);
    rig.mail().flush(parts).await.unwrap();
    assert_eq!((rig.parts().len(), rig.samples_in_blocks()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn compaction_reports_a_failed_flush_and_keeps_the_samples() {
    let rig = Rig::new().await;
    let _actor = compaction::start(&rig.services, rig.head.clone()).await.unwrap();
    assert!(rig.write("a", "up").await);
    settle().await;
    rig.disk.set_capacity_bytes(Some(rig.disk.all_files().iter().map(|file| file.1).sum()));
    assert!(rig.mail().flush(rig.parts()).await.is_err());
    rig.disk.set_capacity_bytes(None);
    rig.mail().flush(rig.parts()).await.unwrap();
    assert_eq!(rig.samples_in_blocks(), 1);
}

#[tokio::test(start_paused = true)]
async fn compaction_purges_a_tenant_and_spares_the_others() {
    let rig = Rig::new().await;
    let _actor = compaction::start(&rig.services, rig.head.clone()).await.unwrap();
    assert!(rig.write("a", "up").await && rig.write("b", "up").await);
    rig.mail().purge(Purge::Tenants(vec![tenant("a")])).await.unwrap();
    assert!(!rig.head_after_power_cut().has_tenant(&tenant("a")));
    let blocks = ["a", "b"].map(|name| rig.services.blocks.local().of_tenant(&tenant(name)).len());
    assert_eq!(blocks, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn compaction_purges_a_series_from_every_file_of_the_head() {
    let rig = Rig::new().await;
    let _actor = compaction::start(&rig.services, rig.head.clone()).await.unwrap();
    assert!(rig.write("a", "up").await && rig.write("a", "top_secret").await);
    let has_secret = || {
        let mut files = rig.disk.all_files().into_iter().map(|(path, _)| path);
        files.any(|path| {
            let found =
                rig.disk.read_durable(&path, |all| all.windows(6).any(|it| it == b"secret"));
            path.starts_with("/data/head") && found == Some(true)
        })
    };
    assert!(has_secret());
    let deletion = SeriesDeletion {
        id: "1".to_owned(),
        tenant: "a".to_owned(),
        matchers: vec![vec![("__name__".into(), MatchOp::Equal, "top_secret".into())]],
        end_ms: rig.now_ms(),
        final_ms: START_MS,
        ..SeriesDeletion::default()
    };
    let cluster = &rig.services.cluster;
    let finalize = DeletionChange::Finalize { ids: vec!["1".to_owned()], time_ms: rig.now_ms() };
    for change in [DeletionChange::Request(Box::new(deletion)), finalize] {
        done(cluster.change_deletions(change).await).unwrap();
    }
    let erasures = Arc::new(Erasures::of(cluster.state()).unwrap());
    rig.mail().purge(Purge::Series(erasures)).await.unwrap();
    assert!(!has_secret());
    assert_eq!(rig.samples_in_blocks(), 1);
}

#[tokio::test(start_paused = true)]
async fn compaction_refuses_a_purge_whose_lease_ended_while_it_waited() {
    let rig = Rig::new().await;
    assert!(rig.write("a", "up").await);
    rig.cut().await;
    let late_start = async {
        rig.services.cluster.shutdown().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        compaction::start(&rig.services, rig.head.clone()).await.unwrap()
    };
    let purge = rig.mail().purge(Purge::Tenants(vec![tenant("a")]));
    let (purged, _actor) = tokio::join!(purge, late_start);
    assert!(purged.unwrap_err().to_string().contains("no lease"));
    assert_eq!(rig.samples_in_blocks(), 1);
}

#[tokio::test(start_paused = true)]
async fn retention_warns_only_if_a_fault_keeps_old_blocks() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap())).finish();
    let _logging = tracing::subscriber::set_default(logger);
    let rig = Rig::new().await;
    assert!(rig.write("a", "up").await);
    rig.cut().await;
    let old = rig.services.blocks.local().list();
    let warns_of = async |blocks| {
        assert!(rig.shipping().removable(blocks, &rig.services.metrics).await.is_empty());
        std::fs::read_to_string(log.path()).unwrap().contains("stay on this node")
    };
    assert!(!warns_of(&old).await, "the first list is still to come");

    let _actor = upload::start(&rig.services, rig.uploader.clone()).await.unwrap();
    settle().await;
    rig.services.cluster.shutdown().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!warns_of(&[]).await);
    assert!(warns_of(&old).await);
}

#[tokio::test(start_paused = true)]
async fn upload_ships_and_lists_when_it_is_told_to() {
    let rig = Rig::new().await;
    let _actor = upload::start(&rig.services, rig.uploader.clone()).await.unwrap();
    let shipping = rig.shipping();
    settle().await;
    assert!(rig.write("a", "up").await);
    rig.cut().await;
    settle().await;
    assert_eq!(shipping.waiting().len(), 1);

    tokio::time::timeout(Duration::from_secs(15), rig.mail().upload()).await.unwrap().unwrap();
    assert_eq!((shipping.waiting().len(), shipping.unlisted().len()), (0, 1));

    let since_ms = rig.now_ms();
    assert!(!shipping.listings().request_list_since(since_ms));
    settle().await;
    assert!(shipping.listings().request_list_since(since_ms) && shipping.unlisted().is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_upload_marks_a_free_bucket() {
    let rig = Rig::new().await;
    let custody = rig.services.blocks.custody();
    assert!(custody.request_permit::<ClearBucket>().await.is_err());
    assert!(Marker::all_clusters(&*rig.bucket).await.unwrap().is_empty());
    let _actor = upload::start(&rig.services, rig.uploader.clone()).await.unwrap();
    assert!(custody.request_permit::<ClearBucket>().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn upload_takes_a_bucket_only_from_the_cluster_that_is_named() {
    let old = Rig::new().await;
    assert!(old.write("a", "up").await);
    old.cut().await;
    let _old_actor = upload::start(&old.services, old.uploader.clone()).await.unwrap();
    let new = Rig::on(old.bucket.clone(), 2).await;
    let _actor = upload::start(&new.services, new.uploader.clone()).await.unwrap();
    let from = old.services.cluster.state().cluster_id.map(|id| id.to_string());

    let refused = new.mail().claim(None).await.unwrap_err();
    assert!(refused.to_string().contains("belongs to the cluster"), "{refused}");
    let refused = new.mail().restore(from.clone(), false).await.unwrap_err();
    assert!(refused.to_string().contains("may still be running"), "{refused}");
    assert!(new.services.blocks.custody().request_permit::<Upload>().await.is_err());

    let restored = new.mail().restore(from, true).await.unwrap();
    assert!(restored.history_until_ms.unwrap().contains_key("a"));
    assert!(old.services.blocks.custody().request_permit::<Upload>().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn replication_reports_a_flush_only_after_compaction_and_upload() {
    let rig = Rig::new().await;
    let _actor = Replication::start(&rig.services, None).await.unwrap();
    let cluster = &rig.services.cluster;
    assert!(rig.write("a", "up").await);
    let hashring = rig.services.hashring.clone().unwrap();
    done(cluster.propose(Command::MarkRingUsed { hashring }).await).unwrap();
    let time_ms = rig.now_ms();
    let drain = Command::Step {
        node: cluster.node_id(),
        from: MemberState::Active,
        to: MemberState::Leaving,
        time_ms,
        unshipped: cluster.keeping().unshipped(time_ms),
    };
    done(cluster.propose(drain).await).unwrap();

    for outcome in [Err(try_again("the disk is full").into()), Ok(())] {
        settle().await;
        let Some(HeadRequest::Flush(parts, reply)) = rig.mail().head.take() else {
            panic!("no request for a flush");
        };
        assert_eq!(parts, rig.parts());
        if outcome.is_ok() {
            rig.cut().await;
        }
        reply.send(outcome);
    }
    settle().await;
    assert!(rig.mail().head.take().is_none());
    assert!(cluster.state().flush_wanted(cluster.node_id()).is_some());

    let _upload = upload::start(&rig.services, rig.uploader.clone()).await.unwrap();
    settle().await;
    assert_eq!(cluster.state().flush_wanted(cluster.node_id()), None);
    assert_eq!(rig.shipping().index().list().len(), 1);
}
