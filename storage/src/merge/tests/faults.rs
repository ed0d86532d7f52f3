//! Merges with damaged inputs, a failing bucket and a failing disk.

use std::fmt;
use std::io::ErrorKind;

use async_trait::async_trait;
use futures::stream::BoxStream;
use journal::files::faulty::{FaultyFiles, Operation};
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use parking_lot::Mutex;

use super::*;
use crate::block::tests::flip;

const SEGMENT: &str = "chunks/000001";

/// A bucket that fails requests for one object.
#[derive(Debug, Default)]
pub(super) struct FaultyStore {
    inner: InMemory,
    unwritable: Mutex<Option<ObjectPath>>,
    unreadable: Mutex<Option<ObjectPath>>,
    /// Bytes of all answers.
    pub(super) read_bytes: Mutex<u64>,
}

fn refuse(failing: &Mutex<Option<ObjectPath>>, path: &ObjectPath) -> object_store::Result<()> {
    if failing.lock().as_ref() == Some(path) {
        return Err(object_store::Error::Generic { store: "faulty", source: "timeout".into() });
    }
    Ok(())
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("faulty")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    /// A PUT that fails has still written the object.
    async fn put_opts(
        &self,
        path: &ObjectPath,
        payload: PutPayload,
        options: PutOptions,
    ) -> object_store::Result<PutResult> {
        let written = self.inner.put_opts(path, payload, options).await;
        refuse(&self.unwritable, path).and(written)
    }

    async fn put_multipart_opts(
        &self,
        path: &ObjectPath,
        options: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        refuse(&self.unwritable, path)?;
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(
        &self,
        path: &ObjectPath,
        options: GetOptions,
    ) -> object_store::Result<GetResult> {
        refuse(&self.unreadable, path)?;
        let is_head = options.head;
        let found = self.inner.get_opts(path, options).await?;
        if !is_head {
            *self.read_bytes.lock() += found.range.end - found.range.start;
        }
        Ok(found)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<ObjectPath>>,
    ) -> BoxStream<'static, object_store::Result<ObjectPath>> {
        self.inner.delete_stream(paths)
    }

    fn list(
        &self,
        prefix: Option<&ObjectPath>,
    ) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(
        &self,
        prefix: Option<&ObjectPath>,
    ) -> object_store::Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(
        &self,
        from: &ObjectPath,
        to: &ObjectPath,
        options: CopyOptions,
    ) -> object_store::Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

async fn two_blocks() -> (Fixture, MergeJob) {
    let fixture = Fixture::new();
    fixture.add(1, sample_series(20)).await;
    fixture.add(2, sample_series(30)).await;
    (fixture, job([1, 2], RESULT, 0))
}

#[tokio::test]
async fn a_flipped_bit_names_its_block_or_changes_nothing() {
    let (fixture, job) = two_blocks().await;
    let expected = samples(&sample_series(30));
    let mut random = StdRng::seed_from_u64(1);
    for name in [INDEX_FILE, SEGMENT] {
        let whole = fixture.get(ulid(2), name).await.to_vec();
        let mut errors = 0;
        for _ in 0..60 {
            let mut damaged = whole.clone();
            damaged[random.random_range(0..whole.len())] ^= 1 << random.random_range(0..8);
            fixture.put(ulid(2), name, damaged).await;
            match merge(&job, &fixture.place).await {
                Ok(meta) => {
                    assert_eq!(samples(&fixture.read(&meta).await), expected);
                    crate::bucket::delete_block(fixture.store.as_ref(), job.ulid).await.unwrap();
                }
                Err(_) => {
                    assert_eq!(fixture.failure(&job).await.input, Some(ulid(2)));
                    errors += 1;
                }
            }
        }
        assert!(errors > 20, "{name}: {errors}");
        fixture.put(ulid(2), name, whole).await;
    }
}

#[tokio::test]
async fn a_short_or_missing_file_names_its_block() {
    for name in [INDEX_FILE, SEGMENT, META_FILE] {
        let (fixture, job) = two_blocks().await;
        fixture.put(ulid(1), name, fixture.get(ulid(1), name).await[..100].to_vec()).await;
        assert_eq!(fixture.failure(&job).await.input, Some(ulid(1)), "{name}");
        fixture.store.delete(&object_path(ulid(1), name)).await.unwrap();
        let damaged = (name != META_FILE).then_some(ulid(1));
        assert_eq!(fixture.failure(&job).await.input, damaged, "{name}");
    }
}

#[tokio::test]
async fn a_block_that_differs_from_its_meta_is_named() {
    let changes: [fn(&mut BlockMeta); 3] = [
        |meta| meta.stats.num_series += 1,
        |meta| meta.stats.num_chunks += 1,
        |meta| meta.max_time = meta.min_time + 1,
    ];
    for change in changes {
        let fixture = Fixture::new();
        let mut meta = fixture.add(1, sample_series(30)).await;
        change(&mut meta);
        meta.seal();
        fixture.put(ulid(1), META_FILE, meta.to_json()).await;
        assert_eq!(fixture.failure(&job([1], RESULT, 0)).await.input, Some(ulid(1)));
    }
}

#[tokio::test]
async fn a_malformed_chunk_names_its_block() {
    let changes: [fn(&mut Chunk); 2] = [|chunk| chunk.data.truncate(20), |chunk| chunk.max_ms -= 9];
    for change in changes {
        let fixture = Fixture::new();
        fixture.add(1, one_series((0..100).map(|at| (at * 2, 1.0)))).await;
        let mut series = one_series((0..100).map(|at| (at * 3 + 1, at as f64)));
        change(&mut series[0].1[0]);
        fixture.add(2, series).await;
        assert_eq!(fixture.failure(&job([1, 2], RESULT, 0)).await.input, Some(ulid(2)));
    }
}

#[tokio::test]
async fn a_local_copy_is_read_unless_it_is_damaged() {
    let fixture = Fixture::new();
    let meta = fixture.add_with_copy(1, sample_series(30)).await;
    let expected = samples(&sample_series(30));
    *fixture.store.unreadable.lock() = Some(object_path(ulid(1), SEGMENT));
    let from_disk = merge(&job([1], 2, 0), &fixture.place).await.unwrap();
    assert_eq!(samples(&fixture.read(&from_disk).await), expected);
    // By the last chunk, some segments of the result are in the bucket.
    let last = meta.file_bytes()[SEGMENT] as usize - 1;
    flip(fixture.disk.as_ref(), &fixture.dir(1).join(SEGMENT), last, 1);
    assert_eq!(fixture.failure(&job([1], 3, 0)).await.input, None);
    *fixture.store.unreadable.lock() = None;
    let from_bucket = merge_into_segments(&job([1], 3, 0), &fixture.place, Erasing::NOTHING, 4_000)
        .await
        .unwrap();
    assert_eq!(samples(&fixture.read(&from_bucket).await), expected);
}

#[tokio::test]
async fn a_failing_bucket_leaves_nothing_and_names_no_block() {
    let (fixture, job) = two_blocks().await;
    for name in [SEGMENT, "chunks/000003", INDEX_FILE] {
        *fixture.store.unwritable.lock() = Some(object_path(job.ulid, name));
        let error = fixture.failure(&job).await;
        assert!(matches!(error, MergeError { input: None, error: StorageError::Bucket { .. } }));
    }
}

#[tokio::test]
async fn a_meta_that_may_have_arrived_keeps_its_files() {
    let (fixture, job) = two_blocks().await;
    *fixture.store.unwritable.lock() = Some(object_path(job.ulid, META_FILE));
    assert!(merge(&job, &fixture.place).await.is_err());
    let meta = fetch_meta(fixture.store.as_ref(), job.ulid).await.unwrap();
    assert_eq!(samples(&fixture.read(&meta).await), samples(&sample_series(30)));
}

fn is_full(error: &MergeError) -> bool {
    let StorageError::Io { source, .. } = &error.error else { return false };
    error.input.is_none() && source.kind() == ErrorKind::StorageFull
}

#[tokio::test]
async fn a_full_disk_leaves_nothing() {
    let (mut fixture, job) = two_blocks().await;
    fixture.disk.set_capacity_bytes(Some(20_000));
    let error = fixture.failure(&job).await;
    assert!(is_full(&error) && error.to_string().contains("free bytes"), "{error}");
    fixture.disk.set_capacity_bytes(None);
    for nth in [1, 5, 20, 30] {
        let files = FaultyFiles::new(fixture.disk.clone());
        files.faults().fail_nth(Operation::Write, nth, ErrorKind::StorageFull, |_| true);
        fixture.place.files = Arc::new(files);
        assert!(is_full(&fixture.failure(&job).await), "write {nth}");
    }
}

#[tokio::test]
async fn files_of_an_earlier_job_do_not_matter() {
    let (fixture, job) = two_blocks().await;
    fixture.disk.create_dir_all(&fixture.place.staging).unwrap();
    fixture.disk.write_atomic(&fixture.place.staging.join(INDEX_FILE), b"old").unwrap();
    let meta = merge(&job, &fixture.place).await.unwrap();
    assert_eq!(samples(&fixture.read(&meta).await), samples(&sample_series(30)));
}
