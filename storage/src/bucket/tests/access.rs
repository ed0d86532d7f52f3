//! A store that withholds some objects, for a while or for good.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::*;

#[derive(Debug, Default)]
struct Withholding {
    inner: InMemory,
    /// The beginning of the paths that fail, and their status.
    fault: Mutex<Option<(String, u16)>>,
    /// The beginning of the paths whose reads time out.
    hanging: Mutex<Option<String>>,
    added_latency: Mutex<Duration>,
    reads: AtomicUsize,
    reads_max: AtomicUsize,
}

impl Withholding {
    fn check(&self, path: &ObjectPath) -> Result<()> {
        let path = path.to_string();
        match self.fault.lock().as_ref().filter(|(start, _)| path.starts_with(start)) {
            Some((_, 403)) => Err(Error::PermissionDenied { path, source: "archived".into() }),
            Some((_, 500)) => {
                Err(Error::Generic { store: "S3", source: "500 Internal Server Error".into() })
            }
            Some(_) => Err(Error::NotFound { path, source: "404".into() }),
            None => Ok(()),
        }
    }

    fn hangs(&self, path: &ObjectPath) -> bool {
        self.hanging.lock().as_ref().is_some_and(|start| path.as_ref().starts_with(start))
    }

    fn withhold(&self, number: u128, file: &str, status: u16) {
        *self.fault.lock() = Some((format!("{}/{file}", ulid(number)), status));
    }
}

impl fmt::Display for Withholding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("withholding")
    }
}

#[async_trait]
impl ObjectStore for Withholding {
    async fn put_opts(
        &self,
        path: &ObjectPath,
        bytes: PutPayload,
        how: PutOptions,
    ) -> Result<PutResult> {
        self.inner.put_opts(path, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &ObjectPath,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, how).await
    }

    async fn get_opts(&self, path: &ObjectPath, how: GetOptions) -> Result<GetResult> {
        self.reads_max.fetch_max(self.reads.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        let latency = Duration::from_millis(30) + *self.added_latency.lock();
        if self.hangs(path) {
            sleep(Duration::from_secs(30)).await;
            return Err(Error::Generic { store: "S3", source: "timed out".into() });
        }
        sleep(latency).await;
        self.reads.fetch_sub(1, Ordering::Relaxed);
        self.check(path)?;
        self.inner.get_opts(path, how).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<ObjectPath>>,
    ) -> BoxStream<'static, Result<ObjectPath>> {
        self.inner.delete_stream(paths)
    }

    fn list(&self, below: Option<&ObjectPath>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.check(&below.cloned().unwrap_or_default()) {
            Ok(()) => self.inner.list(below),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, below: Option<&ObjectPath>) -> Result<ListResult> {
        self.inner.list_with_delimiter(below).await
    }

    async fn copy_opts(&self, from: &ObjectPath, to: &ObjectPath, how: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, how).await
    }
}

async fn filled(count: u128) -> (Arc<Withholding>, BucketIndex, LocalBlocks) {
    let store = Arc::new(Withholding::default());
    let bucket = Bucket::from_store(store.clone(), "memory");
    let (files, blocks) = local(count);
    ship(&bucket, files.as_ref(), &blocks).await;
    (store, BucketIndex::new(bucket, options(), CACHE_BYTES), blocks)
}

#[tokio::test(start_paused = true)]
async fn a_withheld_meta_costs_only_its_block_and_no_recent_answer() {
    for status in [403, 404, 500] {
        let (store, index, _) = filled(2).await;
        store.withhold(1, META_FILE, status);
        let report = refresh(&index).await.unwrap();
        assert_eq!((report.blocks, report.damaged), (1, 1));
        let all = everything(vec![]);
        assert_eq!(index.damaged_for(&all, |_| true)[0].0, ulid(1));
        assert!(index.damaged_for(&Selection { start_ms: LISTED_MS, ..all }, |_| true).is_empty());
        assert_eq!(list_blocks(index.bucket()).await.unwrap().len(), 2);
        assert_eq!(verify_bucket(index.bucket(), |_, _| ()).await.unwrap().len(), 1);
        *store.fault.lock() = None;
        let quick = index.make_list(Some(ulid(2)), None).await.unwrap();
        assert_eq!(index.adopt(quick, LISTED_MS).blocks, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_withheld_file_costs_only_its_block_and_only_while_it_lasts() {
    for (status, is_listed) in [(403, true), (404, true), (404, false)] {
        let (store, index, blocks) = filled(2).await;
        refresh(&index).await.unwrap();
        store.withhold(1, "chunks", status);
        let all = everything(vec![]);
        let expected = blocks.block(ulid(2)).unwrap().select(&all).unwrap();
        assert_eq!(selected(&index, &all).await, expected);
        // Neither a list nor a read of the index alone shows that the chunks are back.
        refresh(&index).await.unwrap();
        index.label_names(&all, |_| true).await.unwrap();
        assert_eq!(index.damaged_for(&all, |_| true).len(), 1);
        *store.fault.lock() = None;
        if is_listed {
            refresh(&index).await.unwrap();
        } else {
            assert_eq!(selected(&index, &all).await, blocks.select(&all).unwrap());
        }
        assert!(index.damaged().is_empty() && index.contains(ulid(1)));
        assert_eq!(index.repairs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_credentials_damage_no_block() {
    let (store, index, _) = filled(1).await;
    refresh(&index).await.unwrap();
    *store.fault.lock() = Some((String::new(), 403));
    assert!(index.select(&everything(vec![]), |_| true).await.is_err());
    assert!(index.damaged().is_empty());
}

#[tokio::test(start_paused = true)]
async fn small_blocks_are_read_side_by_side() {
    for kind in ["names", "values", "series"] {
        let (store, index, _) = filled(12).await;
        refresh(&index).await.unwrap();
        store.reads_max.store(0, Ordering::Relaxed);
        let all = everything(vec![]);
        let found = match kind {
            "names" => index.label_names(&all, |_| true).await.unwrap().len(),
            "values" => index.label_values("instance", &all, |_| true).await.unwrap().len(),
            _ => selected(&index, &all).await.len(),
        };
        assert!(found > 0 && store.reads_max.load(Ordering::Relaxed) >= 12, "{kind}");
    }
}

/// Whether a read of one block succeeds, and the seconds that it takes on the paused clock.
async fn read_block(index: &BucketIndex, number: u128) -> (bool, u64) {
    let began = Instant::now();
    let found = index.select(&everything(vec![]), |block| block.ulid == ulid(number)).await;
    (found.is_ok(), began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn reads_fail_at_once_while_the_store_hangs_and_succeed_when_it_is_back() {
    let (store, index, _) = filled(3).await;
    refresh(&index).await.unwrap();
    assert_eq!(read_block(&index, 3).await, (true, 0));
    *store.hanging.lock() = Some(String::new());
    assert_eq!(read_block(&index, 1).await, (false, 5));
    sleep(Duration::from_secs(600)).await;
    assert_eq!(read_block(&index, 2).await, (false, 0));
    assert_eq!(read_block(&index, 3).await, (true, 0), "it is cached");
    *store.hanging.lock() = None;
    sleep(Duration::from_secs(3)).await;
    assert_eq!([read_block(&index, 1).await, read_block(&index, 2).await], [(true, 0); 2]);
    assert!(index.damaged().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_block_that_hangs_fails_only_its_own_reads() {
    let (store, index, _) = filled(2).await;
    refresh(&index).await.unwrap();
    *store.hanging.lock() = Some(format!("{}/chunks", ulid(1)));
    assert_eq!(read_block(&index, 1).await, (false, 5));
    assert_eq!([read_block(&index, 2).await, read_block(&index, 1).await], [(true, 0), (false, 0)]);
    *store.hanging.lock() = None;
    sleep(Duration::from_secs(33)).await;
    assert_eq!(read_block(&index, 1).await, (true, 0));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_always_slow_is_awaited_once_a_probe_has_shown_that() {
    let (store, index, _) = filled(1).await;
    refresh(&index).await.unwrap();
    *store.added_latency.lock() = Duration::from_secs(8);
    assert!(!read_block(&index, 1).await.0);
    sleep(Duration::from_secs(20)).await;
    assert!(read_block(&index, 1).await.0);
}

#[tokio::test(start_paused = true)]
async fn a_block_with_an_unreadable_meta_keeps_its_tenant_and_times_from_an_earlier_list() {
    let (store, index, _) = filled(2).await;
    let earlier = index.make_list(None, None).await.unwrap();
    store.withhold(1, META_FILE, 403);
    let mut listing = index.make_list(None, None).await.unwrap();
    listing.recall_metas(&earlier);
    index.adopt(listing, LISTED_MS);
    let all = everything(vec![]);
    assert_eq!(index.damaged_for(&all, |_| true).len(), 1);
    assert!(index.damaged_for(&all, |block| block.ulid != ulid(1)).is_empty());
    let tenants = vec![proto::Matcher::equal("tenant_id", "other")];
    assert!(index.damaged_for(&Selection { tenants, ..all }, |_| true).is_empty());
}
