//! Tries every operation and guarantee that granary relies on, in a folder of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::unless_gone;
use crate::objstore::{Bucket, Provider};
use advice::{Fault, Need};

mod advice;

/// One more than a page of S3 and GCS has.
const MANY: usize = 1_001;
const REQUESTS_MAX: usize = 16;
/// A list may lag for so many pauses.
const LAG_PAUSES_MAX: usize = 20;
const LAG_PAUSE: Duration = Duration::from_millis(500);
const CLOCK_SKEW_MS_MAX: i64 = 300_000;
const SMALL_BYTES: usize = 100_000;
/// Only objects below a ULID get the storage class. No reader looks for a block so deep.
const BLOCK: &str = "block/00000000000000000000000000";

/// What a step has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store behaves as granary needs it.
    Passed,
    /// granary works, but at a cost. The texts are what happened, and the remedy.
    Warning(String, String),
    /// The same if granary would not work.
    Failed(String, String),
    /// An earlier step has failed.
    Skipped,
}

pub struct Check<'a> {
    store: &'a dyn ObjectStore,
    provider: &'a Provider,
    folder: Path,
    part_bytes: usize,
    now_ms: fn() -> i64,
    /// The objects that may exist.
    written: Mutex<BTreeSet<Path>>,
    uploads: tokio::sync::Mutex<Vec<Box<dyn MultipartUpload>>>,
}

/// Bytes without a short period, so that a wrong range shows.
fn content(length: usize, seed: u8) -> Bytes {
    (0..length).map(|at| (at.wrapping_mul(at) >> 7) as u8 ^ at as u8 ^ seed).collect()
}

fn unless(holds: bool, what: &str, remedy: &'static str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err(Fault::Wrong(what.to_owned(), remedy)) }
}

impl<'a> Check<'a> {
    /// `id` must be unique. `part_bytes` is the size of the parts of an upload.
    pub fn new(
        bucket: &'a Bucket,
        provider: &'a Provider,
        id: &str,
        part_bytes: usize,
        now_ms: fn() -> i64,
    ) -> Check<'a> {
        let folder = Path::from(format!("granary-check-{id}"));
        let store = bucket.store().as_ref();
        let (written, uploads) = Default::default();
        Check { store, provider, folder, part_bytes, now_ms, written, uploads }
    }

    /// The only folder that it touches, below the bucket's prefix.
    pub fn folder(&self) -> &str {
        self.folder.as_ref()
    }

    /// Tells the outcome of each step. Call [`Check::clean_up`] afterwards.
    pub async fn run(&self, tell: &dyn Fn(&str, Outcome)) {
        let step =
            async |name: &str, can_run: bool, work: futures::future::LocalBoxFuture<'_, _>| {
                let outcome = if can_run { self.outcome(work.await) } else { Outcome::Skipped };
                let has_passed = matches!(outcome, Outcome::Passed | Outcome::Warning(..));
                tell(name, outcome);
                has_passed
            };
        let listed = self.list(&self.folder).await;
        let is_reached = listed.as_ref().err().is_none_or(Fault::is_about_one_operation);
        let lists = step("list a folder", true, Box::pin(async { listed.map(drop) })).await;
        step("find that an object is missing", is_reached, Box::pin(self.miss())).await;
        let writes = step("write an object", is_reached, Box::pin(self.write_small())).await;
        let reads = step("read it back", writes, Box::pin(self.read_back())).await;
        step("read a range", reads, Box::pin(self.read_range())).await;
        step("compare the clocks", reads, Box::pin(self.compare_clocks())).await;
        step("overwrite an object", reads, Box::pin(self.overwrite())).await;
        let lists = step("list new objects", lists && writes, Box::pin(self.list_new())).await;
        step("list folders", lists, Box::pin(self.list_folders())).await;
        let joins = step("upload in parts", reads, Box::pin(self.upload_parts())).await;
        step("abort an upload", joins, Box::pin(self.abort_upload())).await;
        let deletes = step("delete an object", writes, Box::pin(self.delete(reads, lists))).await;
        let pages = step("list several pages", lists && deletes, Box::pin(self.list_many())).await;
        step("list from a key on", pages, Box::pin(self.list_from())).await;
    }

    /// Removes what the steps have written, also after an interruption.
    pub async fn clean_up(&self) -> Outcome {
        for mut upload in self.uploads.lock().await.drain(..) {
            // A step has reported whether this works.
            let _ = upload.abort().await;
        }
        let written = std::mem::take(&mut *self.written.lock());
        let deleted = stream::iter(written)
            .map(Ok)
            .try_for_each_concurrent(REQUESTS_MAX, |path| async move {
                unless_gone(self.store.delete(&path).await)
            });
        self.outcome(deleted.await.map_err(Need::Delete.fault()))
    }

    fn outcome(&self, result: Result<(), Fault>) -> Outcome {
        result.map_or_else(|fault| fault.outcome(self.provider), |()| Outcome::Passed)
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.folder))
    }

    async fn put(&self, name: &str, bytes: Bytes, need: Need) -> Result<(), Fault> {
        let path = self.path(name);
        // A write without a response may have succeeded.
        let is_new = self.written.lock().insert(path.clone());
        let put = self.store.put(&path, bytes.into()).await.map(drop).map_err(need.fault());
        if is_new && put.as_ref().is_err_and(Fault::is_denied) {
            self.written.lock().remove(&path);
        }
        put
    }

    /// `None` if it is missing.
    async fn get(&self, name: &str, need: Need) -> Result<Option<Bytes>, Fault> {
        match async { self.store.get(&self.path(name)).await?.bytes().await }.await {
            Err(Error::NotFound { .. }) => Ok(None),
            read => read.map(Some).map_err(need.fault()),
        }
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, Fault> {
        self.store.head(&self.path(name)).await.map_err(Need::Read.fault())
    }

    async fn list(&self, folder: &Path) -> Result<BTreeMap<Path, u64>, Fault> {
        let objects = self.store.list(Some(folder)).map_ok(|it| (it.location, it.size));
        objects.try_collect().await.map_err(Need::List.fault())
    }

    /// Waits until the list of a folder is as expected, and warns if that takes a while.
    async fn await_list(
        &self,
        folder: &Path,
        is_right: impl Fn(&BTreeMap<Path, u64>) -> bool,
        fault: Fault,
    ) -> Result<(), Fault> {
        for pauses in 0..LAG_PAUSES_MAX {
            match is_right(&self.list(folder).await?) {
                true if pauses == 0 => return Ok(()),
                true => return Err(Fault::Tolerable("the list lags".to_owned(), advice::LAG)),
                false => sleep(LAG_PAUSE).await,
            }
        }
        Err(fault)
    }

    /// The same object is written next, so a cache that keeps this response shows too.
    async fn miss(&self) -> Result<(), Fault> {
        let found = self.get("block/small", Need::Miss).await?;
        unless(found.is_none(), "an object that was never written has content", advice::ENDPOINT)
    }

    async fn write_small(&self) -> Result<(), Fault> {
        self.put("block/small", content(SMALL_BYTES, 0), Need::Write).await
    }

    async fn read_back(&self) -> Result<(), Fault> {
        let found = self.get("block/small", Need::Read).await?;
        unless(found.is_some(), "the new object is missing", advice::CACHE)?;
        unless(found == Some(content(SMALL_BYTES, 0)), "its bytes differ", advice::CHANGED)?;
        let size = self.head("block/small").await?.size;
        unless(size == SMALL_BYTES as u64, "HEAD reports another size", advice::CHANGED)
    }

    async fn read_range(&self) -> Result<(), Fault> {
        let found = self.store.get_range(&self.path("block/small"), 70_001..70_300).await;
        let expected = content(SMALL_BYTES, 0).slice(70_001..70_300);
        unless(found.map_err(Need::Range.fault())? == expected, "its bytes differ", advice::RANGE)
    }

    async fn compare_clocks(&self) -> Result<(), Fault> {
        let written_ms = self.head("block/small").await?.last_modified.timestamp_millis();
        let skew_ms = written_ms - (self.now_ms)();
        let what =
            format!("the object's time differs by {} s from this machine's", skew_ms / 1_000);
        unless(skew_ms.abs() <= CLOCK_SKEW_MS_MAX, &what, advice::CLOCK)
    }

    async fn overwrite(&self) -> Result<(), Fault> {
        self.put("block/small", content(SMALL_BYTES, 1), Need::Overwrite).await?;
        let found = self.get("block/small", Need::Read).await?;
        unless(
            found == Some(content(SMALL_BYTES, 1)),
            "a read returns the old bytes",
            advice::CACHE,
        )
    }

    async fn list_new(&self) -> Result<(), Fault> {
        self.put("other/new", content(7, 0), Need::Write).await?;
        let expected =
            [(self.path("block/small"), SMALL_BYTES as u64), (self.path("other/new"), 7)];
        let expected = BTreeMap::from(expected);
        let fault = Fault::Wrong("the list lacks them, or has other sizes".into(), advice::CACHE);
        self.await_list(&self.folder, |found| *found == expected, fault).await
    }

    async fn list_folders(&self) -> Result<(), Fault> {
        let listed = self.store.list_with_delimiter(Some(&self.folder)).await;
        let folders = listed.map_err(Need::List.fault())?.common_prefixes;
        let expected = ["block", "other"].map(|name| self.path(name));
        unless(folders == expected, "the list lacks them", advice::PARAMETERS)
    }

    /// Begins an upload, and sends one part of each size.
    async fn send_parts(&self, name: &str, lengths: &[usize]) -> Result<(), Fault> {
        let path = self.path(name);
        let upload = self.store.put_multipart(&path).await.map_err(Need::Parts.fault())?;
        self.written.lock().insert(path);
        let mut uploads = self.uploads.lock().await;
        let upload = uploads.push_mut(upload);
        for length in lengths {
            upload.put_part(content(*length, 0).into()).await.map_err(Need::Parts.fault())?;
        }
        Ok(())
    }

    async fn upload_parts(&self) -> Result<(), Fault> {
        // A file of the size of a part goes in one request, which a proxy may limit on its own.
        self.put(&format!("{BLOCK}/whole"), content(self.part_bytes, 0), Need::Write).await?;
        let large = format!("{BLOCK}/large");
        self.send_parts(&large, &[self.part_bytes, 1_000]).await?;
        let mut uploads = self.uploads.lock().await;
        uploads.last_mut().expect("it has begun").complete().await.map_err(Need::Parts.fault())?;
        uploads.pop();
        let expected = [content(self.part_bytes, 0), content(1_000, 0)].concat();
        let found = self.get(&large, Need::Read).await?;
        unless(found.is_some_and(|it| it == expected), "its bytes differ", advice::CHANGED)
    }

    async fn abort_upload(&self) -> Result<(), Fault> {
        self.send_parts("block/aborted", &[1_000]).await?;
        let is_s3 = matches!(self.provider, Provider::S3(_));
        if is_s3 {
            // This aborts the first one, as a node does after a restart.
            self.send_parts("block/aborted", &[1_000]).await?;
        }
        let mut uploads = self.uploads.lock().await;
        let mut last = uploads.pop().expect("it has begun");
        last.abort().await.map_err(Need::Abort.fault())?;
        if let Some(first) = uploads.last_mut().filter(|_| is_s3)
            && first.put_part(content(1_000, 0).into()).await.is_ok()
        {
            return Err(Fault::Tolerable("an earlier upload stays".to_owned(), advice::REMAINS));
        }
        Ok(())
    }

    async fn delete(&self, reads: bool, lists: bool) -> Result<(), Fault> {
        let path = self.path("block/small");
        // Jobs repeat a deletion.
        for _ in 0..2 {
            unless_gone(self.store.delete(&path).await).map_err(Need::Delete.fault())?;
        }
        let is_gone = !reads || self.get("block/small", Need::Miss).await.ok().flatten().is_none();
        unless(is_gone, "a read still returns it", advice::KEPT)?;
        if !lists {
            return Ok(());
        }
        let fault = Fault::Wrong("the list still has it".to_owned(), advice::KEPT);
        self.await_list(&self.folder, |found| !found.contains_key(&path), fault).await
    }

    async fn list_many(&self) -> Result<(), Fault> {
        let numbers = stream::iter(0..MANY).map(Ok);
        let written = numbers.try_for_each_concurrent(REQUESTS_MAX, |number| async move {
            self.put(&format!("many/{number:04}"), content(1, 0), Need::Write).await
        });
        written.await?;
        let fault = Fault::Wrong(format!("the list lacks some of {MANY} objects"), advice::PAGES);
        self.await_list(&self.path("many"), |found| found.len() == MANY, fault).await
    }

    async fn list_from(&self) -> Result<(), Fault> {
        let objects =
            self.store.list_with_offset(Some(&self.path("many")), &self.path("many/0998"));
        let found = objects.map_ok(|object| object.location).try_collect::<BTreeSet<_>>().await;
        let expected = BTreeSet::from(["many/0999", "many/1000"].map(|name| self.path(name)));
        let found = found.map_err(Need::List.fault())?;
        unless(found.is_superset(&expected), "the list lacks later objects", advice::PARAMETERS)?;
        match found == expected {
            true => Ok(()),
            false => Err(Fault::Tolerable("it has earlier objects".to_owned(), advice::PARAMETERS)),
        }
    }
}
