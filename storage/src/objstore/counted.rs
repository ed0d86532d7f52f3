//! Counts the requests to a store, and their bytes.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    UploadPart,
};

use super::trouble::Reads;

/// The body of a larger read may take long because of its size, or of its reader.
const WATCHED_BYTES_MAX: u64 = 4 << 20;
/// Objects in a page of a list, as S3 and GCS make them.
const PAGE_OBJECTS: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountedRequest {
    /// `get`, `head`, `put`, `list` or `delete`.
    pub operation: &'static str,
    /// A missing object is an answer, and no failure.
    pub has_failed: bool,
    /// Bytes of the object that were read or written.
    pub bytes: u64,
}

pub type RequestCounter = Arc<dyn Fn(CountedRequest) + Send + Sync>;

#[derive(Clone)]
pub(super) struct Counter(pub(super) RequestCounter);

impl Counter {
    fn count<T>(&self, operation: &'static str, bytes: u64, result: &Result<T>) {
        let has_failed = !matches!(result, Ok(_) | Err(Error::NotFound { .. }));
        let bytes = if result.is_ok() { bytes } else { 0 };
        (self.0)(CountedRequest { operation, has_failed, bytes });
    }

    fn count_pages(
        self,
        objects: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let pages = futures::stream::unfold((objects, 0), move |(mut objects, count)| {
            let counter = self.clone();
            async move {
                let next = objects.next().await;
                match &next {
                    None if count == 0 => counter.count("list", 0, &Ok(())),
                    Some(object) if object.is_err() || count % PAGE_OBJECTS == 0 => {
                        counter.count("list", 0, object);
                    }
                    None | Some(_) => {}
                }
                Some((next?, (objects, count + 1)))
            }
        });
        pages.fuse().boxed()
    }
}

impl fmt::Debug for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Counter")
    }
}

#[derive(Debug)]
pub(super) struct CountedStore {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) counter: Counter,
    pub(super) reads: Reads,
}

impl fmt::Display for CountedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for CountedStore {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        let length = bytes.content_length() as u64;
        let result = self.store.put_opts(path, bytes, how).await;
        self.counter.count("put", length, &result);
        result
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let upload = self.store.put_multipart_opts(path, how).await;
        self.counter.count("put", 0, &upload);
        Ok(Box::new(CountedUpload { upload: upload?, counter: self.counter.clone() }))
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        let is_head = how.head;
        let read = self.reads.begin();
        let result = self.store.get_opts(path, how).await;
        let bytes = result.as_ref().map_or(0, |object| object.range.end - object.range.start);
        let (operation, bytes) = if is_head { ("head", 0) } else { ("get", bytes) };
        self.counter.count(operation, bytes, &result);
        // Other errors are about one object.
        if matches!(result, Err(Error::Generic { .. })) {
            read.fail();
        }
        let mut object = result?;
        object.payload = match object.payload {
            GetResultPayload::Stream(body) if !is_head && bytes <= WATCHED_BYTES_MAX => {
                let watched = body.inspect_err(move |_| read.fail());
                GetResultPayload::Stream(watched.boxed())
            }
            other => other,
        };
        Ok(object)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let counter = self.counter.clone();
        self.store
            .delete_stream(paths)
            .inspect(move |done| counter.count("delete", 0, done))
            .boxed()
    }

    fn list(&self, below: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.counter.clone().count_pages(self.store.list(below))
    }

    fn list_with_offset(
        &self,
        below: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.counter.clone().count_pages(self.store.list_with_offset(below, offset))
    }

    async fn list_with_delimiter(&self, below: Option<&Path>) -> Result<ListResult> {
        let result = self.store.list_with_delimiter(below).await;
        self.counter.count("list", 0, &result);
        result
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        let result = self.store.copy_opts(from, to, how).await;
        self.counter.count("put", 0, &result);
        result
    }
}

#[derive(Debug)]
struct CountedUpload {
    upload: Box<dyn MultipartUpload>,
    counter: Counter,
}

#[async_trait]
impl MultipartUpload for CountedUpload {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let length = bytes.content_length() as u64;
        let part = self.upload.put_part(bytes);
        let counter = self.counter.clone();
        Box::pin(async move {
            let result = part.await;
            counter.count("put", length, &result);
            result
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let result = self.upload.complete().await;
        self.counter.count("put", 0, &result);
        result
    }

    async fn abort(&mut self) -> Result<()> {
        let result = self.upload.abort().await;
        self.counter.count("delete", 0, &result);
        result
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use parking_lot::Mutex;

    use super::*;
    use crate::objstore::Bucket;

    #[tokio::test]
    async fn each_request_and_page_counts_once_and_a_missing_object_is_no_failure() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = seen.clone();
        let memory = Arc::new(InMemory::new());
        let bucket = Bucket::from_store(memory.clone(), "memory").counted(Arc::new(move |one| {
            noted.lock().push((one.operation, one.has_failed, one.bytes));
        }));
        let store = bucket.store();
        let path = Path::from("a");
        assert_eq!(store.list(None).count().await, 0);
        store.put(&path, "12345".into()).await.unwrap();
        store.get_range(&path, 1..3).await.unwrap();
        store.get_range(&path, 7..9).await.unwrap_err();
        store.head(&Path::from("b")).await.unwrap_err();
        for number in 0..PAGE_OBJECTS {
            memory.put(&Path::from(number.to_string()), "".into()).await.unwrap();
        }
        store.list(None).try_collect::<Vec<_>>().await.unwrap();
        store.delete(&path).await.unwrap();
        let list = ("list", false, 0);
        let reads = [("get", false, 2), ("get", true, 0), ("head", false, 0)];
        let all = [&[list, ("put", false, 5)][..], &reads, &[list, list, ("delete", false, 0)]];
        assert_eq!(*seen.lock(), all.concat());
    }
}
