//! The node's blocks: cuts them from the head, merges them, and removes them from the local disk
//! after their retention. [`shipping`] uploads them to the bucket.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cluster::Cluster;
use cluster::state::Effect;
use config::{Config, retention_ms};
use env::error::NodeError;
use env::{Env, Threads, run_blocking};
use journal::files::Files;
use parking_lot::Mutex;
use proto::{Epoch, TenantName};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use read::Admission;
use storage::StorageError;
use storage::block::{LocalBlocks, ReadOptions, SelectionCache, TimeFile, tagged};
use storage::bucket::{CacheDir, DiskPages};
use storage::chunk::Packing;
use storage::cut::{CutTarget, Due, PacedFiles, Pause, cut_part, turn_ms};
use storage::head::HeadOwner;
use telemetry::metrics::Metrics;
use tenants::limits_file::Limits;
use ulid::Ulid;

use agreed::deleted_tenants;
use compactor::Compactor;
use custody::Custody;
use disk_merges::DiskMerges;
use expiry::ExpiryClock;
use jobs::{Resources, Running, Staging};
use messages::Mail;
use permit::Permit;
use retention_delay::KeptRetention;
use shipping::{OpenBucket, Shipping};

pub mod agreed;
pub mod audit;
pub mod backup;
pub mod compactor;
mod custody;
pub mod cutoffs;
mod disk_merges;
mod expired;
mod expiry;
pub mod jobs;
mod legacy;
pub mod listings;
mod mailbox;
pub mod messages;
pub mod permit;
pub mod rebuild;
mod reports;
mod retention;
mod retention_delay;
pub mod series_erasure;
pub mod shipping;
pub mod snapshot;
mod tenant_removal;
pub mod trash;
mod uploader;

pub use tenant_removal::ClearedRecord;
pub use uploader::Uploader;

/// Folder of the local blocks within the data directory.
const BLOCKS_DIRECTORY: &str = "blocks";
/// Folder that records which blocks exist. It is outside theirs, which an operator may empty.
const INVENTORY_DIRECTORY: &str = "block-inventory";
/// File with the time by which blocks expire if there is no bucket.
const EXPIRY_FILE: &str = "expiry-time";
/// File with the retention that is in effect if there is no bucket.
const RETENTION_FILE: &str = "retention.json";
/// Folder of the pages that were read from the bucket.
const PAGES_DIRECTORY: &str = "bucket-pages";
/// This part of `--memory.limit` holds the series that queries have selected in blocks.
const SELECTIONS_SHARE: u64 = 64;

pub struct Blocks {
    pub mail: Mail,
    files: Arc<dyn Files>,
    threads: Arc<dyn Threads>,
    cluster: Cluster,
    limits: Arc<Limits>,
    local: Arc<LocalBlocks>,
    shipping: Option<Arc<Shipping>>,
    compactor: Option<Arc<Compactor>>,
    staging: Arc<Staging>,
    disk_merges: Option<DiskMerges>,
    packing: Packing,
    /// The result and the tenant of the merge that is running on the disk.
    merging: Running<(Ulid, Option<TenantName>)>,
    pub resources: Resources,
    /// The reads whose memory the lists of blocks take.
    reads: OnceLock<Admission>,
    pages: Arc<DiskPages>,
    labels: BTreeMap<String, String>,
    tenant_label: String,
    hashring: String,
    random: Mutex<StdRng>,
    cuts: tokio::sync::Mutex<()>,
    expiry: Mutex<ExpiryClock>,
    kept_retention: Mutex<KeptRetention>,
    delete_delay: std::time::Duration,
    /// `--tsdb.retention`
    pub retention_ms: i64,
    /// Whether the node had never been in a cluster when this process started.
    is_new: bool,
    /// Whether the disk's `kept_since_ms` is only a guess, because the bucket was not listed then.
    is_kept_since_guessed: Mutex<bool>,
}

impl Blocks {
    /// Opens the local blocks. `bucket` is where they are uploaded. Only the caller gets the handle
    /// that does so.
    pub async fn open(
        config: &Config,
        env: &Env,
        cluster: &Cluster,
        bucket: Option<OpenBucket>,
    ) -> Result<Uploader, NodeError> {
        let read = ReadOptions {
            tenant_label: config.receive.tenant_label.clone(),
            foreign: None,
            cluster_seed: cluster.state().cluster_seed.0,
        };
        let files = env.files.clone();
        let dir = config.tsdb.path.join(BLOCKS_DIRECTORY);
        let options = read.clone();
        let inventory = config.tsdb.path.join(INVENTORY_DIRECTORY);
        let open = move || LocalBlocks::open(files, &dir, options)?.with_inventory(&inventory);
        let selections = SelectionCache::new((config.memory_bytes / SELECTIONS_SHARE) as usize);
        let local = Arc::new(run_blocking(&*env.threads, open).await??.with_selections(selections));
        check_tenant_label(&local, &config.receive.tenant_label)?;
        let newest_ms = local.list().iter().map(|meta| meta.max_time).max();
        let expiry = TimeFile::new(env.files.clone(), config.tsdb.path.join(EXPIRY_FILE));
        let dir = config.tsdb.path.join(PAGES_DIRECTORY);
        let cache = CacheDir { files: env.files.clone(), dir, blocking: env.threads.blocking() };
        // A directory of this node is as fast as a cache of it.
        let is_remote = bucket.as_ref().is_some_and(|bucket| !bucket.is_private);
        let bytes_max = if is_remote { config.store.disk_cache_bytes } else { 0 };
        let pages = run_blocking(&*env.threads, move || DiskPages::open(cache, bytes_max)).await?;
        let shipping = bucket
            .map(|bucket| Shipping::new(config, env, cluster, &local, read, pages.clone(), bucket));
        let shipping = shipping.map(Arc::new);
        let staging = Arc::new(Staging::of(config));
        let (own, files) = (staging.clone(), env.files.clone());
        if let Err(error) = run_blocking(&*env.threads, move || own.clear(&*files)).await? {
            tracing::warn!(%error, "the files of an interrupted job stay on the disk");
        }
        let compactor = shipping
            .clone()
            .map(|shipping| Compactor::new(config, env, cluster, shipping, staging.clone()));
        let compactor = compactor.map(Arc::new);
        if let Some((shipping, compactor)) = shipping.as_ref().zip(compactor.as_ref()) {
            let compactor = Arc::downgrade(compactor);
            let delay = move || Some(compactor.upgrade()?.agreed_delete_delay());
            shipping.listings().backups.delete_delay.get_or_init(|| Box::new(delay));
        }
        let retention_file = config.tsdb.path.join(RETENTION_FILE);
        Ok(Uploader::new(Blocks {
            mail: Mail::default(),
            files: env.files.clone(),
            threads: env.threads.clone(),
            cluster: cluster.clone(),
            limits: env.limits.clone(),
            local,
            shipping,
            compactor,
            staging,
            disk_merges: DiskMerges::of(config),
            packing: config.packing,
            merging: Running::default(),
            resources: Resources::new(config, env),
            reads: OnceLock::new(),
            pages,
            labels: config.external_labels.clone(),
            tenant_label: config.receive.tenant_label.clone(),
            hashring: config.hashring.clone(),
            random: Mutex::new(StdRng::seed_from_u64(env.seed ^ 0x756c_6964)),
            cuts: tokio::sync::Mutex::default(),
            expiry: Mutex::new(ExpiryClock::open(expiry, newest_ms)),
            kept_retention: Mutex::new(KeptRetention::open(env.files.clone(), retention_file)),
            delete_delay: config.compact.delete_delay,
            retention_ms: retention_ms(config),
            is_new: newest_ms.is_none() && cluster.is_new(),
            is_kept_since_guessed: Mutex::new(false),
        }))
    }

    pub fn local(&self) -> &Arc<LocalBlocks> {
        &self.local
    }

    /// Uploads and listings of the bucket, if there is one.
    pub fn shipping(&self) -> Option<&Arc<Shipping>> {
        self.shipping.as_ref()
    }

    /// The jobs in the bucket, if there is one.
    pub fn compactor(&self) -> Option<&Arc<Compactor>> {
        self.compactor.as_ref()
    }

    pub fn custody(&self) -> Custody<'_> {
        Custody { cluster: &self.cluster, listings: self.shipping().map(|it| it.listings()) }
    }

    /// Keeps cuts and merges from changing the set of local blocks. The cut worker takes it for
    /// each message, so do not hold it while you ask that one.
    pub async fn lock_cuts(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.cuts.lock().await
    }

    /// Cuts a part of the head into local blocks and returns their number. Each tenant has a turn
    /// of its own; once all tenants are cut, the head drops the part.
    ///
    /// First makes the closing of the part durable. Otherwise a crash could open the part again
    /// after its blocks were written.
    pub async fn cut(
        self: &Arc<Self>,
        head: &HeadOwner,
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
        head: &HeadOwner,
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
        let tombstones = state.all_tombstones(Effect::Erased, |_| true);
        let mut part = cut_part(head, due.id, &mut target, &tombstones);
        if journal::planted!("drop-part-without-block") {
            part = Ok(part.unwrap_or_default());
        }
        let part = part?;
        if part.waiting == 0 {
            head.drop_part(due.id)?;
        }
        Ok(part.written)
    }

    fn delete_local<A>(&self, _: &Permit<A>, ulid: Ulid) -> Result<(), StorageError> {
        self.local.delete(ulid)?;
        self.shipping.iter().for_each(|shipping| shipping.forget(ulid));
        Ok(())
    }

    fn draw_ulid(&self, now_ms: i64) -> Ulid {
        // So no block is taken for an old one of a deleted tenant, whatever the clocks do.
        let now_ms = now_ms.max(deleted_tenants(&self.cluster.state()).new_blocks_from_ms());
        let random: u128 = self.random.lock().random();
        tagged(Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random))
    }

    /// From now on the lists of blocks count against the memory of these reads.
    pub fn charge_lists_to(&self, reads: Admission) {
        self.reads.get_or_init(|| reads);
    }

    pub fn charge_lists(&self, metrics: &Metrics) {
        let listing = self.shipping.as_ref().map(|shipping| shipping.index().listing());
        let bytes = self.local.held_bytes() + listing.as_ref().map_or(0, |list| list.held_bytes());
        metrics.lists_bytes.set(bytes as i64);
        metrics.bucket_blocks.set(listing.map_or(0, |list| list.ulids().count()) as i64);
        let fits = self.reads.get().is_none_or(|reads| reads.make_room_for_lists(bytes));
        if !fits && metrics.take_log_turn("lists of blocks") {
            tracing::warn!(
                bytes,
                "the lists of blocks outgrow --query.max-bytes, so the node may pass \
                 --memory.limit: raise it, lower --tsdb.retention, or let --compact merge blocks"
            );
        }
    }
}

/// Refuses a name under which the node's own blocks would have no tenant.
fn check_tenant_label(local: &LocalBlocks, name: &str) -> Result<(), NodeError> {
    let blocks = local.list();
    let own = blocks.iter().filter(|meta| meta.extension().is_some());
    let mut labels = own.filter_map(|meta| Some(&meta.thanos.as_ref()?.labels)).peekable();
    let Some(first) = labels.peek().copied() else { return Ok(()) };
    // One block is enough: the others may be damaged.
    if labels.any(|labels| labels.contains_key(name)) {
        return Ok(());
    }
    let names: Vec<&str> = first.keys().map(String::as_str).collect();
    Err(NodeError::Config(format!(
        "--receive.tenant-label-name={name} would hide the blocks in {}, which have the labels {}: \
         set it to the name that they were written with",
        local.dir().display(),
        names.join(", ")
    )))
}
