//! A node of a bucket run: its blocks, its list, and the work that it has begun.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use journal::files::memory::MemoryFiles;
use storage::block::{BlockMeta, BlockSpec};
use storage::bucket::compaction::{self, Job, JobContext, JobError, Rules};
use storage::bucket::{BucketIndex, delete_block, upload};
use storage::merge::Workplace;
use storage::objstore::Bucket;
use tokio::runtime::Builder;
use ulid::Ulid;

use super::model::{Piece, options, write_pieces};
use storage::bucket::IndexOwner;

const BLOCKS: &str = "/blocks";
/// Small, so that some files are sent in parts.
const PART_BYTES: u64 = 2_048;

/// A job, an upload or a deletion under way. Each poll makes about one request.
pub struct Task {
    pub kind: &'static str,
    pub tenant: String,
    /// The first block that it reads or changes.
    pub block: Ulid,
    work: LocalBoxFuture<'static, Result<(), JobError>>,
}

impl Task {
    pub fn poll(&mut self) -> Poll<Result<(), JobError>> {
        self.work.poll_unpin(&mut Context::from_waker(Waker::noop()))
    }
}

/// Runs a future to its end, with nothing else in between. Its pauses, such as those of a throttled
/// listing, take no time.
pub fn finish<T>(future: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O always starts").block_on(future)
}

pub struct Node {
    bucket: Bucket,
    pub disk: MemoryFiles,
    pub index: IndexOwner,
    /// Its list has the blocks that were whole before this time.
    pub listed_ms: i64,
    pub local: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Local blocks that it has uploaded.
    pub uploaded: BTreeSet<Ulid>,
    /// What it will begin next, the last one first.
    pub waiting: Vec<Task>,
    pub task: Option<Task>,
    pub paused_until_ms: i64,
    /// How often blocks have failed for their content.
    pub failures: BTreeMap<Ulid, u32>,
}

impl Node {
    pub fn new(bucket: Bucket) -> Node {
        Node {
            disk: MemoryFiles::default(),
            index: IndexOwner::new(BucketIndex::new(bucket.clone(), options(), 1 << 20)),
            bucket,
            listed_ms: 0,
            local: BTreeMap::new(),
            uploaded: BTreeSet::new(),
            waiting: Vec::new(),
            task: None,
            paused_until_ms: 0,
            failures: BTreeMap::new(),
        }
    }

    /// Kills the process and starts it again.
    pub fn kill(&mut self) {
        // A killed process cleans nothing up.
        std::mem::forget(self.task.take());
        self.waiting.clear();
        self.failures.clear();
        self.index = IndexOwner::new(BucketIndex::new(self.bucket.clone(), options(), 1 << 20));
        self.listed_ms = 0;
    }

    pub fn cut(&mut self, spec: BlockSpec, pieces: &BTreeSet<Piece>) {
        self.disk.set_capacity_bytes(None);
        let meta = write_pieces(Arc::new(self.disk.clone()), Path::new(BLOCKS), spec, pieces);
        self.local.insert(meta.ulid, Arc::new(meta));
    }

    /// Whether the list has the samples of a block, or knows why they cannot be read.
    pub fn has_listed(&self, ulid: Ulid) -> bool {
        self.index.contains(ulid)
            || self.index.merged_into(ulid).is_some()
            || self.index.why_unreadable(ulid).is_some()
    }

    pub fn upload(&self, meta: &BlockMeta) -> Task {
        let store = self.bucket.store().clone();
        let disk = self.disk.clone();
        let dir = Path::new(BLOCKS).join(meta.ulid.to_string());
        let work = async move {
            upload(store.as_ref(), &disk, &dir, PART_BYTES).await?;
            Ok(())
        };
        let tenant = meta.label("tenant_id").unwrap_or_default().to_owned();
        Task { kind: "upload", tenant, block: meta.ulid, work: work.boxed_local() }
    }

    /// Deletes a block of a deleted tenant.
    pub fn erase(&self, tenant: String, block: Ulid) -> Task {
        let store = self.bucket.store().clone();
        let work = async move { Ok(delete_block(store.as_ref(), block).await?) };
        Task { kind: "erase", tenant, block, work: work.boxed_local() }
    }

    /// `random` is for the ULID of the result. Only some jobs find copies on the disk.
    pub fn job(&self, job: Job, rules: &Rules, random: u64) -> Task {
        let place = Workplace {
            store: self.bucket.store().clone(),
            files: Arc::new(self.disk.clone()),
            staging: "/staging".into(),
            local_blocks: if random.is_multiple_of(4) { BLOCKS } else { "/nothing" }.into(),
            memory_bytes: 1 << 20,
            part_bytes: PART_BYTES,
        };
        let ulid = Ulid::from_parts(rules.now_ms as u64, u128::from(random >> 10));
        let context = JobContext { bucket: self.bucket.clone(), place, rules: rules.clone(), ulid };
        Task {
            kind: job.kind(),
            tenant: job.tenant.clone(),
            block: job.blocks[0],
            work: async move { compaction::run_job(&job, &context, &[]).await.map(drop) }
                .boxed_local(),
        }
    }
}
