//! The node's blocks: cuts them from the head and removes them from the local disk after their
//! retention. [`shipping`] uploads them to the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::Cluster;
use journal::files::Files;
use parking_lot::Mutex;
use proto::Epoch;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::StorageError;
use storage::block::{LocalBlocks, ReadOptions};
use storage::bucket::{CacheDir, DiskPages, LocalBlock, deletable};
use storage::cut::{CutTarget, Due, PacedFiles, Pause, cut_part, turn_ms};
use storage::head::Head;
use ulid::Ulid;

use crate::config::NodeConfig;
use crate::env::{Env, Threads, run_blocking};
use crate::error::NodeError;
use crate::metrics::Metrics;
use shipping::{OpenBucket, Shipping};

pub mod listings;
pub mod shipping;

/// Folder of the local blocks within the data directory.
const BLOCKS_DIRECTORY: &str = "blocks";
/// Folder of the pages that were read from the bucket.
const PAGES_DIRECTORY: &str = "bucket-pages";

/// Local blocks of a node, and its bucket.
pub struct Blocks {
    files: Arc<dyn Files>,
    threads: Arc<dyn Threads>,
    cluster: Cluster,
    local: Arc<LocalBlocks>,
    shipping: Option<Arc<Shipping>>,
    pages: Arc<DiskPages>,
    labels: BTreeMap<String, String>,
    tenant_label: String,
    hashring: String,
    random: Mutex<StdRng>,
    cuts: tokio::sync::Mutex<()>,
}

impl Blocks {
    /// Opens the local blocks. `bucket` is where they are uploaded.
    pub async fn open(
        config: &NodeConfig,
        env: &Env,
        cluster: &Cluster,
        bucket: Option<OpenBucket>,
    ) -> Result<Arc<Blocks>, NodeError> {
        let read = ReadOptions {
            tenant_label: config.receive.tenant_label.clone(),
            foreign: None,
            cluster_seed: cluster.state().cluster_seed.0,
        };
        let files = env.files.clone();
        let dir = config.tsdb.path.join(BLOCKS_DIRECTORY);
        let options = read.clone();
        let local =
            run_blocking(&*env.threads, move || LocalBlocks::open(files, &dir, options)).await??;
        let local = Arc::new(local);
        let dir = config.tsdb.path.join(PAGES_DIRECTORY);
        let cache = CacheDir { files: env.files.clone(), dir, blocking: env.threads.blocking() };
        // A directory of this node is as fast as a cache of it.
        let is_remote = bucket.as_ref().is_some_and(|bucket| !bucket.is_private);
        let bytes_max = if is_remote { config.store.disk_cache_bytes } else { 0 };
        let pages = run_blocking(&*env.threads, move || DiskPages::open(cache, bytes_max)).await?;
        let shipping = bucket
            .map(|bucket| Shipping::new(config, env, cluster, &local, read, pages.clone(), bucket));
        Ok(Arc::new(Blocks {
            files: env.files.clone(),
            threads: env.threads.clone(),
            cluster: cluster.clone(),
            local,
            shipping: shipping.map(Arc::new),
            pages,
            labels: config.external_labels.clone(),
            tenant_label: config.receive.tenant_label.clone(),
            hashring: config.hashring.clone(),
            random: Mutex::new(StdRng::seed_from_u64(env.seed ^ 0x756c_6964)),
            cuts: tokio::sync::Mutex::default(),
        }))
    }

    /// The blocks on local disk.
    pub fn local(&self) -> &Arc<LocalBlocks> {
        &self.local
    }

    /// Uploads and listings of the bucket, if there is one.
    pub fn shipping(&self) -> Option<&Arc<Shipping>> {
        self.shipping.as_ref()
    }

    /// Waits until no other worker cuts. Hold the lock from the choice of parts to the last cut: a
    /// part must not be cut twice at once, nor during a checkpoint.
    pub(crate) async fn lock_cuts(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.cuts.lock().await
    }

    /// Cuts a part of the head into local blocks and returns their number. Each tenant has a turn
    /// of its own; once all tenants are cut, the head drops the part.
    ///
    /// First makes the closing of the part durable. Otherwise a crash could open the part again
    /// after its blocks were written.
    pub async fn cut(
        self: &Arc<Self>,
        head: &Arc<Head>,
        due: Due,
        now_ms: i64,
        pause: Pause,
    ) -> Result<usize, NodeError> {
        let closing = head.clone();
        let closed = run_blocking(&*self.threads, move || closing.close_part(due.id)).await??;
        head.journal().wait_durable(closed).await.map_err(StorageError::from)?;
        let blocks = self.clone();
        let head = head.clone();
        Ok(run_blocking(&*self.threads, move || blocks.cut_closed(&head, due, now_ms, pause))
            .await??)
    }

    fn cut_closed(
        &self,
        head: &Head,
        due: Due,
        now_ms: i64,
        pause: Pause,
    ) -> Result<usize, StorageError> {
        let state = self.cluster.state();
        let epoch = state.hashrings.get(&self.hashring).map_or(Epoch(0), |ring| ring.epoch);
        let node = self.cluster.node_id();
        let waited_ms = now_ms.saturating_sub(due.turns_from_ms);
        let mut target = CutTarget {
            files: Arc::new(PacedFiles::new(self.files.clone(), pause)),
            blocks: &self.local,
            node,
            epoch,
            labels: self.labels.clone(),
            tenant_label: &self.tenant_label,
            draw_ulid: &mut || self.draw_ulid(now_ms),
            has_turn: &|tenant| waited_ms >= turn_ms(node, tenant, head.window_ms()),
        };
        let mut part = cut_part(head, due.id, &mut target);
        if journal::planted!("drop-part-without-block") {
            part = Ok(part.unwrap_or_default());
        }
        let part = part?;
        if part.waiting == 0 {
            head.drop_part(due.id)?;
        }
        Ok(part.written)
    }

    fn draw_ulid(&self, now_ms: i64) -> Ulid {
        let random: u128 = self.random.lock().random();
        Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random)
    }

    /// Damaged blocks that the bucket does not have.
    pub fn damaged_alone(&self) -> BTreeSet<Ulid> {
        let damaged = self.local.damaged().into_iter().map(|(block, _)| block);
        let shipping = self.shipping.as_ref();
        damaged.filter(|block| !shipping.is_some_and(|s| s.is_uploaded(*block))).collect()
    }

    /// Sets damaged blocks aside that all nodes can read from the bucket.
    pub fn set_aside_shipped(&self, now_ms: i64) -> Result<(), StorageError> {
        let Some(shipping) = &self.shipping else { return Ok(()) };
        let mut damaged: BTreeSet<Ulid> =
            self.local.damaged().into_iter().map(|(b, _)| b).collect();
        damaged.retain(|block| shipping.is_known_to_all(*block));
        let Some(last_ms) = self.local.last_damaged_ms(&damaged) else { return Ok(()) };
        self.record_kept_since(Some(last_ms.min(now_ms).saturating_add(1)), now_ms)?;
        damaged.iter().try_for_each(|block| self.local.set_aside(*block))
    }

    /// Uploads local blocks to the bucket, if there is one.
    pub async fn upload(&self, metrics: &Metrics) {
        metrics.blocks_local.set(self.local.list().len() as i64);
        metrics.blocks_damaged.set(self.local.damaged().len() as i64);
        if let Some(shipping) = &self.shipping {
            shipping.upload_all(metrics).await;
        }
    }

    /// Removes local blocks that are past their retention. If there is a bucket, only blocks that
    /// all nodes can read from there.
    pub async fn retire(&self, now_ms: i64, retention_ms: i64, metrics: &Metrics) {
        self.pages.tidy();
        metrics.disk_cache_bytes.set(self.pages.bytes() as i64);
        if let Err(error) = self.local.delete_set_aside(now_ms.saturating_sub(retention_ms)) {
            tracing::error!(%error, "damaged blocks past their retention stay on this node");
        }
        if let Err(error) = self.set_aside_shipped(now_ms) {
            tracing::error!(%error, "damaged blocks cannot be set aside");
        }
        let mut old = self.local.list();
        old.retain(|meta| meta.max_time <= now_ms.saturating_sub(retention_ms));
        let candidates = match &self.shipping {
            Some(shipping) => shipping.removable(&old, metrics).await,
            None => old
                .iter()
                .map(|meta| LocalBlock {
                    ulid: meta.ulid,
                    max_time: meta.max_time,
                    may_leave: true,
                })
                .collect(),
        };
        let expired = deletable(&candidates, now_ms, retention_ms);
        // This must be on disk before a block is gone: queries then ask the bucket for its time.
        let last_ms = expired.iter().map(|block| block.max_time).max();
        if let Err(error) = self.record_kept_since(last_ms, now_ms) {
            tracing::error!(%error, "blocks past their retention stay on this node");
            return;
        }
        if journal::planted!("keep-expired-blocks") {
            return;
        }
        for block in &expired {
            match self.local.delete(block.ulid) {
                Ok(()) => {
                    self.shipping.iter().for_each(|shipping| shipping.forget(block.ulid));
                    tracing::info!(block = %block.ulid, "removed a local block past its retention");
                }
                Err(error) => tracing::error!(block = %block.ulid, %error, "could not be removed"),
            }
        }
    }

    /// Records that this disk lacks samples up to `last_ms`. The first call records at least now: a
    /// new disk never had older samples.
    pub fn record_kept_since(&self, last_ms: Option<i64>, now_ms: i64) -> Result<(), StorageError> {
        let first = (self.local.kept_since_ms() == i64::MAX).then_some(now_ms);
        last_ms.max(first).map_or(Ok(()), |since_ms| self.local.keep_since(since_ms))
    }
}
