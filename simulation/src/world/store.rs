//! The bucket that all hosts of a run share: in memory, with the faults of real ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result,
};
use parking_lot::Mutex;
use storage::block::{BlockMeta, META_FILE};
use storage::bucket::delete_block;
use ulid::Ulid;

use crate::random::Random;
use crate::trace::SharedTrace;
use crate::world::clock::{as_ms, true_ms};

mod copies;
mod upload;

/// How long a request hangs before it times out.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Slowest answer of a slow bucket, milliseconds.
const SLOW_MS_MAX: u64 = 3_000;
/// How long a new object is missing in lagging lists, milliseconds.
const LAG_MS: i64 = 8_000;

/// How long the last upload of a job waits, if its tenant is about to be deleted.
const STALL: Duration = Duration::from_secs(8);

/// How the bucket misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketFault {
    /// It answers some requests with 503.
    Errors,
    /// Requests time out, before or after they were carried out.
    Timeouts,
    /// Bodies end early.
    ShortReads,
    /// Parts of large uploads get lost, or their completion fails.
    Multipart,
    /// New objects are missing in lists for a while.
    LaggingLists,
    /// The credentials are expired.
    Forbidden,
    /// No request gets through.
    Unreachable,
    /// Requests take long.
    Slow,
}

impl BucketFault {
    pub fn name(self) -> &'static str {
        match self {
            BucketFault::Errors => "bucket errors",
            BucketFault::Timeouts => "bucket timeouts",
            BucketFault::ShortReads => "bucket short reads",
            BucketFault::Multipart => "bucket multipart",
            BucketFault::LaggingLists => "bucket lagging lists",
            BucketFault::Forbidden => "bucket credentials",
            BucketFault::Unreachable => "bucket unreachable",
            BucketFault::Slow => "bucket slow",
        }
    }
}

#[derive(Debug)]
struct State {
    random: Random,
    faults: BTreeMap<BucketFault, u64>,
    counts: BTreeMap<&'static str, u64>,
    /// When each object was created, in true time. Removed objects are not here.
    created_ms: BTreeMap<Path, i64>,
    /// New objects that are missing in lists for a while, also without a fault.
    late: BTreeSet<Path>,
    /// ULIDs of blocks whose meta was written since the last [`Store::take_new_blocks`].
    new_blocks: BTreeSet<String>,
    /// Blocks whose objects requests have written or deleted, in a [`Store::stepped`] bucket.
    changed: BTreeSet<Ulid>,
    /// What requests have deleted, if that is kept; see [`Store::keep_deleted`].
    deleted: Option<BTreeMap<String, Bytes>>,
    /// The tenant whose jobs are slow, and until when the last one waits.
    stalled: Option<(&'static str, i64)>,
}

/// See the module. Clones are the same bucket.
#[derive(Clone, Debug)]
pub struct Store {
    memory: Arc<InMemory>,
    state: Arc<Mutex<State>>,
    trace: SharedTrace,
    is_stepped: bool,
}

impl Store {
    /// An empty bucket. `seed` decides which requests faults strike.
    pub fn new(seed: u64, trace: SharedTrace) -> Store {
        let state = State {
            random: Random::new(seed),
            faults: BTreeMap::new(),
            counts: BTreeMap::new(),
            created_ms: BTreeMap::new(),
            late: BTreeSet::new(),
            new_blocks: BTreeSet::new(),
            changed: BTreeSet::new(),
            deleted: None,
            stalled: None,
        };
        let memory = Arc::new(InMemory::new());
        Store { memory, state: Arc::new(Mutex::new(state)), trace, is_stepped: false }
    }

    /// The same for a run without hosts and their time. Each request first lets other tasks run.
    pub fn stepped(seed: u64, trace: SharedTrace) -> Store {
        Store { is_stepped: true, ..Store::new(seed, trace) }
    }

    /// Blocks that requests may have changed since the last call.
    pub fn take_changed(&self) -> BTreeSet<Ulid> {
        std::mem::take(&mut self.state.lock().changed)
    }

    /// Begins a fault that strikes this percentage of requests.
    pub fn fail(&self, how: BucketFault, percent: u64) {
        self.state.lock().faults.insert(how, percent);
    }

    /// From now on, each compaction job of a tenant takes long to upload its `meta.json`.
    pub(crate) fn stall_jobs_of(&self, tenant: &'static str) {
        self.state.lock().stalled = Some((tenant, i64::MIN));
    }

    /// Whether such a job waits now.
    pub(crate) fn is_job_stalled(&self) -> bool {
        self.state.lock().stalled.is_some_and(|(_, until_ms)| true_ms() < until_ms)
    }

    async fn stall(&self, path: &Path, payload: &PutPayload) {
        let Some((tenant, _)) = self.state.lock().stalled else { return };
        let meta = (path.filename() == Some(META_FILE))
            .then(|| BlockMeta::parse(META_FILE, &Bytes::from(payload.clone())).ok());
        let thanos = meta.flatten().filter(BlockMeta::is_result).and_then(|meta| meta.thanos);
        if thanos.is_some_and(|thanos| thanos.labels.values().any(|value| value == tenant)) {
            self.state.lock().stalled = Some((tenant, true_ms() + as_ms(STALL)));
            tokio::time::sleep(STALL).await;
        }
    }

    /// Ends a fault.
    pub fn end(&self, how: BucketFault) {
        self.state.lock().faults.remove(&how);
    }

    /// Ends all faults.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.faults.clear();
        state.late.clear();
    }

    /// How often each fault fired.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// The real contents of the bucket, for checks.
    pub fn truth(&self) -> Arc<InMemory> {
        self.memory.clone()
    }

    /// All objects, or those of one block.
    pub fn objects(&self, ulid: Option<&str>) -> BTreeMap<String, Bytes> {
        let all = async {
            let prefix = ulid.map(Path::from);
            let listed: Vec<_> = self.memory.list(prefix.as_ref()).try_collect().await?;
            let mut objects = BTreeMap::new();
            for meta in listed {
                let bytes = self.memory.get(&meta.location).await?.bytes().await?;
                objects.insert(meta.location.to_string(), bytes);
            }
            Ok::<_, Error>(objects)
        };
        all.now_or_never().expect("a store in memory never waits").expect("it never fails")
    }

    /// ULIDs of blocks whose `meta.json` was written since the last call.
    pub fn take_new_blocks(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.state.lock().new_blocks)
    }

    /// Writes an object for another program, which no fault strikes. If it `is_late`, it is missing
    /// in lists for a while. The caller runs on no host, so only it knows the time.
    pub fn write(&self, path: &str, bytes: Vec<u8>, now_ms: i64, is_late: bool) {
        self.state.lock().created_ms.insert(Path::from(path), now_ms);
        if is_late {
            self.state.lock().late.insert(Path::from(path));
        }
        if let Some((ulid, META_FILE)) = path.split_once('/') {
            self.state.lock().new_blocks.insert(ulid.to_owned());
        }
        self.write_seen(path, bytes);
    }

    /// The same. All lists show the object at once, whatever fault is on.
    pub fn write_seen(&self, path: &str, bytes: Vec<u8>) {
        self.trace.event(format!("another program writes {path}"));
        let written = self.memory.put(&Path::from(path), bytes.into()).now_or_never();
        written.expect("a store in memory never waits").expect("it never fails");
    }

    /// Removes a block for another program.
    pub fn remove_block(&self, ulid: &str) {
        self.trace.event(format!("another program removes {ulid}"));
        let ulid = Ulid::from_string(ulid).expect("the ULID of a block");
        let removed = delete_block(self.memory.as_ref(), ulid).now_or_never();
        removed.expect("a store in memory never waits").expect("it never fails");
    }

    /// Whether a fault strikes this request.
    fn strikes(&self, how: BucketFault) -> bool {
        let mut state = self.state.lock();
        let percent = state.faults.get(&how).copied().unwrap_or(0);
        let strikes = percent > 0 && state.random.percent(percent);
        if strikes {
            *state.counts.entry(how.name()).or_default() += 1;
        }
        strikes
    }

    /// Applies the faults that come before a request is carried out. Returns whether its answer
    /// gets lost.
    async fn before(&self, operation: &'static str, path: &Path) -> Result<bool> {
        if self.is_stepped {
            tokio::task::yield_now().await;
            let block = path.parts().next().and_then(|name| name.as_ref().parse::<Ulid>().ok());
            let changed = block.filter(|_| !["get", "list"].contains(&operation));
            self.state.lock().changed.extend(changed);
        }
        self.trace.event(format!("bucket {operation} {path}"));
        if self.strikes(BucketFault::Slow) {
            let ms = self.state.lock().random.below(SLOW_MS_MAX);
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        if self.strikes(BucketFault::Unreachable) {
            return Err(failure("no route to the bucket"));
        }
        if self.strikes(BucketFault::Forbidden) {
            let source = "403: the credentials are expired".into();
            return Err(Error::PermissionDenied { path: path.to_string(), source });
        }
        if self.strikes(BucketFault::Errors) {
            return Err(failure("503 Service Unavailable: slow down"));
        }
        if self.strikes(BucketFault::Timeouts) {
            if self.state.lock().random.percent(50) {
                return Ok(true);
            }
            return Err(self.time_out().await);
        }
        Ok(false)
    }

    /// The answer to a request that was carried out, unless it gets lost.
    async fn after<T>(&self, is_lost: bool, answer: Result<T>) -> Result<T> {
        if is_lost {
            return Err(self.time_out().await);
        }
        answer
    }

    async fn time_out(&self) -> Error {
        if !self.is_stepped {
            tokio::time::sleep(TIMEOUT).await;
        }
        failure("timed out")
    }

    fn record_created(&self, path: &Path) {
        self.state.lock().created_ms.insert(path.clone(), true_ms());
    }

    /// Whether a list lacks an object that is there. All lists show it once one has shown it.
    fn lags(&self, path: &Path) -> bool {
        let mut state = self.state.lock();
        let is_new = state.created_ms.get(path).is_some_and(|at_ms| true_ms() < at_ms + LAG_MS);
        let is_late =
            state.late.contains(path) || state.faults.contains_key(&BucketFault::LaggingLists);
        let lags = is_new && is_late;
        if lags {
            *state.counts.entry(BucketFault::LaggingLists.name()).or_default() += 1;
        } else {
            state.created_ms.remove(path);
            state.late.remove(path);
        }
        lags
    }

    /// Ends the body of an answer in the middle.
    fn cut_short(&self, mut result: GetResult) -> GetResult {
        let whole = match result.payload {
            GetResultPayload::Stream(stream) => stream,
            other => return GetResult { payload: other, ..result },
        };
        let half = (result.range.end - result.range.start) / 2;
        let cut = whole.map_ok(move |bytes| bytes.slice(..bytes.len().min(half as usize)));
        let reset = stream::once(async { Err(failure("connection reset")) });
        result.payload = GetResultPayload::Stream(cut.take(1).chain(reset).boxed());
        result
    }
}

fn failure(text: &'static str) -> Error {
    Error::Generic { store: "simulated bucket", source: text.into() }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("simulated bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Store {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.stall(path, &payload).await;
        let is_lost = self.before("put", path).await?;
        let is_new = self.memory.head(path).await.is_err();
        let done = self.memory.put_opts(path, payload, options).await;
        if let Some((ulid, META_FILE)) = path.as_ref().split_once('/') {
            self.state.lock().new_blocks.insert(ulid.to_owned());
        }
        if is_new {
            self.record_created(path);
        }
        self.after(is_lost, done).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let is_lost = self.before("begin upload of", path).await?;
        let inner = self.memory.put_multipart_opts(path, options).await;
        let inner = self.after(is_lost, inner).await?;
        Ok(Box::new(upload::Upload::new(self.clone(), path.clone(), inner)))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let is_lost = self.before("get", path).await?;
        let done = self.memory.get_opts(path, options).await;
        let found = self.after(is_lost, done).await?;
        match self.strikes(BucketFault::ShortReads) {
            true => Ok(self.cut_short(found)),
            false => Ok(found),
        }
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        paths
            .and_then(move |path| {
                let store = store.clone();
                async move {
                    let is_lost = store.before("delete", &path).await?;
                    store.note_deletion(&path).await;
                    let one = stream::once(std::future::ready(Ok(path.clone()))).boxed();
                    let done = store.memory.delete_stream(one).try_collect::<Vec<_>>().await;
                    store.state.lock().created_ms.remove(&path);
                    store.after(is_lost, done).await.map(|_| path)
                }
            })
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let prefix = prefix.cloned();
        let listed = async move {
            let root = Path::default();
            let is_lost = store.before("list", prefix.as_ref().unwrap_or(&root)).await?;
            let all: Vec<ObjectMeta> = store.memory.list(prefix.as_ref()).try_collect().await?;
            let shown = all.into_iter().filter(|meta| !store.lags(&meta.location)).map(Ok);
            let shown: Vec<Result<ObjectMeta>> = shown.collect();
            store.after(is_lost, Ok(stream::iter(shown))).await
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let root = Path::default();
        let is_lost = self.before("list", prefix.unwrap_or(&root)).await?;
        let mut done = self.memory.list_with_delimiter(prefix).await?;
        done.objects.retain(|meta| !self.lags(&meta.location));
        self.after(is_lost, Ok(done)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let is_lost = self.before("copy", to).await?;
        let done = self.memory.copy_opts(from, to, options).await;
        self.record_created(to);
        self.after(is_lost, done).await
    }
}
