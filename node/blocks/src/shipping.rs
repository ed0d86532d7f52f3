//! Uploads local blocks to the bucket, and decides which of them may leave the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::Cluster;
use config::Config;
use env::{Env, Threads, run_blocking};
use futures::stream::{self, StreamExt};
use journal::files::Files;
use parking_lot::Mutex;
use proto::TenantName;
use read::stored::ListStanding;
use storage::StorageError;
use storage::block::{BlockMeta, LocalBlocks, ReadOptions};
use storage::bucket::{
    BucketIndex, DiskPages, IndexOwner, LocalBlock, Uploaded, is_marked, is_shipped, upload,
};
use telemetry::metrics::{Metrics, ResultLabels};
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::jobs::{Resources, Running};
use super::listings::{LIST_AGE_INTERVALS_MAX, Listings, NEW_MS_MIN, TIME_SKEW_MAX};
use super::permit::{Expire, Permit, Upload};

mod connection;

pub use connection::open_bucket_from;
pub use connection::{OpenBucket, open_bucket};

/// Blocks that are uploaded at the same time. Each needs the memory of one part of a file.
const UPLOADS_MAX: usize = 4;

/// Maximum age of a bucket listing. An older one is stale: it may lack blocks that left the nodes'
/// disks.
pub(crate) fn list_age_max(config: &Config) -> Duration {
    config.store.sync_interval * LIST_AGE_INTERVALS_MAX
}

/// How long a block stays on the disks after it is in the bucket. Then every node has it in its
/// list, or knows that its list is stale.
pub fn kept_min(config: &Config) -> Duration {
    list_age_max(config) + TIME_SKEW_MAX
}

/// What the bucket has of a block, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Missing,
    Marked,
    Whole,
}

pub struct Shipping {
    files: Arc<dyn Files>,
    threads: Arc<dyn Threads>,
    cluster: Cluster,
    local: Arc<LocalBlocks>,
    index: Arc<BucketIndex>,
    listings: Listings,
    /// Since when blocks are whole in the bucket, as far as this process has seen.
    shipped: Mutex<BTreeMap<Ulid, Instant>>,
    /// Since when blocks count as uploaded, also by an earlier process or as their sources.
    uploaded: Mutex<BTreeMap<Ulid, Instant>>,
    /// Uploaded blocks that the bucket has marked for deletion.
    marked: Mutex<BTreeSet<Ulid>>,
    /// Local blocks that have expired in the bucket. They need no copy there.
    expired: Mutex<BTreeSet<Ulid>>,
    /// Blocks past their retention that cannot be read from the bucket, with the reason. Each is
    /// logged once.
    kept: Mutex<BTreeMap<Ulid, String>>,
    uploading: Running<Ulid>,
    /// The packed block whose standard copy is on the disk, and its tenant.
    pub(super) unpacking: Running<(Ulid, Option<TenantName>)>,
    /// There is one such copy at a time, to spare the disk and the cores.
    unpacker: tokio::sync::Mutex<Resources>,
    /// See [`kept_min`].
    kept_min: Duration,
    /// Size of the parts in which larger files are uploaded.
    part_bytes: u64,
}

impl ListStanding for Shipping {
    fn why_no_queries(&self) -> Option<String> {
        self.listings.why_no_queries()
    }

    fn unrestored_cluster(&self, since_ms: i64) -> Option<String> {
        self.listings.unrestored_cluster(since_ms)
    }

    fn has_lost_list(&self) -> bool {
        self.listings.has_lost_list()
    }

    fn may_be_moving(&self) -> bool {
        self.listings.may_be_moving()
    }

    fn why_imports_lack(&self, start_ms: i64, end_ms: i64) -> Option<String> {
        if journal::planted!("imports-need-no-list") {
            return None;
        }
        self.listings.why_imports_lack(start_ms, end_ms)
    }
}

impl Shipping {
    /// Uploads local blocks to a bucket.
    pub fn new(
        config: &Config,
        env: &Env,
        cluster: &Cluster,
        local: &Arc<LocalBlocks>,
        read: ReadOptions,
        pages: Arc<DiskPages>,
        OpenBucket { bucket, is_private }: OpenBucket,
    ) -> Shipping {
        let cache_bytes = usize::try_from(config.store.cache_bytes).unwrap_or(usize::MAX);
        let index = BucketIndex::new(bucket, read, cache_bytes).with_disk(pages);
        let index = IndexOwner::new(index.with_selections(local.selections().cloned()));
        let age_max = list_age_max(config);
        let path = &config.tsdb.path;
        Shipping {
            files: env.files.clone(),
            threads: env.threads.clone(),
            cluster: cluster.clone(),
            local: local.clone(),
            index: index.shared().clone(),
            listings: Listings::new(cluster, env, index, path, is_private, age_max),
            shipped: Mutex::default(),
            uploaded: Mutex::default(),
            marked: Mutex::default(),
            expired: Mutex::default(),
            kept: Mutex::default(),
            uploading: Running::default(),
            unpacking: Running::default(),
            unpacker: Resources::new(config, env).into(),
            kept_min: kept_min(config),
            part_bytes: config.store.part_bytes,
        }
    }

    pub fn index(&self) -> &Arc<BucketIndex> {
        &self.index
    }

    /// Blocks that cannot be read from the bucket, of those that this node has.
    pub fn unreadable(&self) -> Vec<Ulid> {
        let local = self.local.list().into_iter().map(|meta| meta.ulid);
        local.filter(|ulid| self.why_unreadable(*ulid).is_some()).collect()
    }

    /// Whether the samples of a local block can be read from the bucket. The bucket knows a block
    /// that was merged on the disk by its sources.
    pub(super) fn is_readable(&self, ulid: Ulid) -> bool {
        self.local.sources_of(ulid).into_iter().all(|source| self.index.contains(source))
    }

    fn why_unreadable(&self, ulid: Ulid) -> Option<String> {
        self.local.sources_of(ulid).into_iter().find_map(|source| self.index.why_unreadable(source))
    }

    /// Those of these local blocks that have neither expired nor belong to a deleted tenant.
    fn wanted(&self, mut blocks: BTreeSet<Ulid>) -> BTreeSet<Ulid> {
        for (tenant, _) in self.cluster.state().tenants_to_clear(self.cluster.node_id()) {
            let deleted = TenantName::new(tenant).map(|tenant| self.local.of_tenant(&tenant));
            deleted.iter().flatten().for_each(|ulid| _ = blocks.remove(ulid));
        }
        &blocks - &*self.expired.lock()
    }

    pub(super) fn local(&self) -> &LocalBlocks {
        &self.local
    }

    pub(super) fn set_expired(&self, blocks: BTreeSet<Ulid>) {
        *self.expired.lock() = blocks;
    }

    fn has_expired(&self, ulid: Ulid) -> bool {
        self.expired.lock().contains(&ulid)
    }

    pub fn listings(&self) -> &Listings {
        &self.listings
    }

    /// Local blocks that other nodes may not find in the bucket yet. Some buckets list an object
    /// only a while after its upload.
    pub fn unlisted(&self) -> BTreeSet<Ulid> {
        // The bucket's own retention may remove a block, which must not hold up a flush.
        let is_dropped = |ulid| self.marked.lock().contains(&ulid) && self.is_known_to_all(ulid);
        let wanted = self.wanted(self.on_disk().collect()).into_iter();
        wanted.filter(|ulid| !self.is_in_list(*ulid) && !is_dropped(*ulid)).collect()
    }

    fn on_disk(&self) -> impl Iterator<Item = Ulid> {
        let damaged = self.local.damaged().into_iter().map(|(ulid, _)| ulid);
        self.local.list().into_iter().map(|meta| meta.ulid).chain(damaged)
    }

    /// Whether the last listing has a block, or the one that a compactor merged it into.
    pub(super) fn is_in_list(&self, ulid: Ulid) -> bool {
        self.local.sources_of(ulid).into_iter().all(|source| {
            self.index.contains(source)
                || self.index.merged_into(source).is_some()
                || self.index.why_unreadable(source).is_some() && self.is_uploaded(ulid)
        })
    }

    /// Whether the bucket is a directory that other nodes do not see.
    pub fn is_private(&self) -> bool {
        self.listings.is_private
    }

    /// Uploads the blocks that are not in the bucket yet, oldest first, several at the same time.
    /// If one fails, the others are still uploaded, and the next call tries it again.
    pub(super) async fn upload_all(&self, metrics: &Metrics) {
        metrics.blocks_unshipped.set(self.waiting().len() as i64);
        // Only the listing shows which blocks a compactor has merged; those must not return.
        if !self.listings.first().await {
            return;
        }
        let before = self.uploaded.lock().clone();
        let uploaded = self.on_disk().filter(|ulid| self.is_uploaded(*ulid));
        let since = uploaded.map(|id| (id, before.get(&id).copied().unwrap_or_else(Instant::now)));
        *self.uploaded.lock() = since.collect();
        self.verify_uploads().await;
        let waiting = self.waiting();
        metrics.blocks_unshipped.set(waiting.len() as i64);
        let mut is_done = true;
        let mut oldest_ms = u64::MAX;
        if !waiting.is_empty() {
            let permit = &match self.listings.custody().request_permit().await {
                Ok(permit) => permit,
                Err(error) => return tracing::error!(%error, "blocks wait on this disk"),
            };
            // Deletions may have been restored meanwhile, whose blocks must not be uploaded.
            let waiting = Vec::from_iter(self.wanted(waiting.into_iter().collect()));
            let upload = |ulid| async move { (ulid, self.upload_one(permit, ulid, metrics).await) };
            let mut uploads = stream::iter(waiting).map(upload).buffer_unordered(UPLOADS_MAX);
            while let Some((ulid, is_uploaded)) = uploads.next().await {
                is_done &= is_uploaded;
                if is_uploaded {
                    oldest_ms = oldest_ms.min(ulid.timestamp_ms());
                }
            }
        }
        let now_ms = self.cluster.lease().cluster_time_ms();
        // The next list of new blocks might not reach back to it.
        if oldest_ms < u64::try_from(now_ms.unwrap_or(i64::MAX) - NEW_MS_MIN / 2).unwrap_or(0) {
            self.listings.want();
        }
        if let Some(now_ms) = now_ms.filter(|_| is_done) {
            metrics.upload_last_success_seconds.set(now_ms / 1000);
        }
    }

    /// Asks the bucket for the uploaded blocks that its list lacks, if a repair is about to rely on
    /// them: for all during a flush, and always for damaged and vanished ones.
    async fn verify_uploads(&self) {
        let is_flushing = self.cluster.state().flush_wanted(self.cluster.node_id()).is_some();
        let mut blocks = self.unlisted();
        if !is_flushing {
            let damaged = self.local.damaged().into_iter().map(|(ulid, _)| ulid);
            let suspects: BTreeSet<Ulid> = damaged.chain(self.index.vanished_sources()).collect();
            blocks.retain(|ulid| {
                suspects.contains(ulid)
                    || self.local.sources_of(*ulid).iter().any(|source| suspects.contains(source))
            });
        }
        for ulid in blocks.into_iter().filter(|ulid| self.is_uploaded(*ulid)) {
            if let Err(error) = self.find(ulid).await {
                tracing::warn!(block = %ulid, %error, "cannot ask the bucket for a block");
                return;
            }
        }
    }

    /// Local blocks that are not in the bucket yet, without damaged ones.
    pub fn waiting(&self) -> Vec<Ulid> {
        let damaged: BTreeSet<Ulid> = self.local.damaged().into_iter().map(|(id, _)| id).collect();
        let blocks = self.local.list().into_iter().map(|meta| meta.ulid);
        let wanted = self.wanted(blocks.collect()).into_iter();
        wanted.filter(|ulid| !damaged.contains(ulid) && !self.is_uploaded(*ulid)).collect()
    }

    /// Whether a block was uploaded. A compactor may have merged it since, or the bucket's
    /// retention removed it: it is not uploaded again.
    pub(crate) fn is_uploaded(&self, ulid: Ulid) -> bool {
        self.local.is_uploaded(ulid, &self.destination()) || self.is_readable(ulid)
    }

    /// Lets a result count as uploaded if the blocks that it replaces do. The call blocks.
    pub(super) fn pass_on_uploads(
        &self,
        replaced: &[Ulid],
        result: Ulid,
    ) -> Result<(), StorageError> {
        // In this order: a claim of the bucket in between must not be taken for an upload.
        let bucket = self.destination();
        if self.is_readable(result) && replaced.iter().all(|ulid| self.is_uploaded(*ulid)) {
            self.local.note_uploaded(result, &bucket)?;
        }
        Ok(())
    }

    /// Names the bucket in a block's record of its upload. A claimed bucket counts as another one.
    fn destination(&self) -> String {
        let name = self.index.bucket().name();
        match self.cluster.state().settings.bucket_claim {
            Some(claim) => format!("{name} since claim {claim}"),
            None => name.to_owned(),
        }
    }

    /// Whether a block has been in the bucket for so long that every node has listed it, or knows
    /// that its listing is stale.
    pub(crate) fn is_known_to_all(&self, ulid: Ulid) -> bool {
        let since = self.shipped.lock().get(&ulid).copied();
        let since = since.or_else(|| self.uploaded.lock().get(&ulid).copied());
        let is_old = since.is_some_and(|since| since.elapsed() > self.kept_min);
        is_old && self.listings.is_seen_by_all() && self.is_uploaded(ulid)
    }

    pub(super) fn is_uploading(&self, ulid: Ulid) -> bool {
        self.uploading.any(|block| *block == ulid)
    }

    async fn upload_one(&self, permit: &Permit<Upload>, ulid: Ulid, metrics: &Metrics) -> bool {
        let _running = self.uploading.begin(ulid);
        let uploaded = self.upload(permit, ulid).await;
        let result = if uploaded.is_ok() { "success" } else { "failure" };
        metrics.uploads.get_or_create(&ResultLabels { result }).inc();
        match &uploaded {
            Ok(()) => {
                metrics.blocks_unshipped.dec();
            }
            Err(error) => {
                tracing::error!(block = %ulid, %error, "a block could not be uploaded");
                // The cause may be on this disk. Then others must upload its samples.
                if !matches!(error, StorageError::Bucket { .. }) {
                    self.local.verify(ulid).await;
                }
            }
        }
        uploaded.is_ok()
    }

    async fn upload(&self, permit: &Permit<Upload>, ulid: Ulid) -> Result<(), StorageError> {
        let store = self.index.bucket().store();
        let bucket = self.destination();
        let done = self.send_standard(permit, ulid).await?;
        if !is_shipped(store.as_ref(), ulid).await? {
            return Err(StorageError::corrupt(ulid.to_string(), "it is not whole in the bucket"));
        }
        self.shipped.lock().insert(ulid, Instant::now());
        self.marked.lock().remove(&ulid);
        let local = self.local.clone();
        let noted = run_blocking(&*self.threads, move || local.note_uploaded(ulid, &bucket)).await;
        if let Err(error) = noted.and_then(|noted| Ok(noted?)) {
            tracing::warn!(block = %ulid, %error, "the next start may upload the block again");
        }
        tracing::info!(block = %ulid, objects = done.objects, bytes = done.bytes, "block uploaded");
        Ok(())
    }

    /// Sends a block, or its standard copy if it is packed.
    async fn send_standard(
        &self,
        _: &Permit<Upload>,
        ulid: Ulid,
    ) -> Result<Uploaded, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let dir = self.local.path(ulid);
        let Some(packed) = self.local.meta(ulid).filter(|meta| meta.is_packed()) else {
            return upload(store, &*self.files, &dir, self.part_bytes).await;
        };
        let unpacker = self.unpacker.lock().await;
        // During an outage of the bucket, each attempt would write the copy in vain.
        is_marked(store, ulid).await?;
        let tenant = packed.tenant(&self.index.options().tenant_label, None).ok();
        let _running = self.unpacking.begin((ulid, tenant));
        let copy = unpacker.standard_copy(dir, packed).await.map_err(|failure| failure.error)?;
        upload(store, &*self.files, &copy.dir(), self.part_bytes).await
    }

    /// Records that a block is whole in the bucket and returns for how long that has been known.
    fn record_shipped(&self, ulid: Ulid) -> Duration {
        self.shipped.lock().entry(ulid).or_insert_with(Instant::now).elapsed()
    }

    /// Decides for blocks past their retention whether they may leave the disk. A block may leave
    /// once it, or the block that a compactor merged it into, has been whole in the bucket for
    /// longer than [`kept_min`].
    pub async fn removable(&self, old: &[Arc<BlockMeta>], metrics: &Metrics) -> Vec<LocalBlock> {
        if let Err(refusal) = self.listings.custody().check::<Expire>() {
            if !old.is_empty() && !self.listings.awaits_first_list() {
                tracing::warn!("blocks past their retention stay on this node: {refusal}");
            }
            return Vec::new();
        }
        let mut blocks = Vec::new();
        let mut kept = BTreeMap::new();
        for meta in old {
            if self.has_expired(meta.ulid) {
                // Other nodes must have listed the downsampled blocks that stand in for it.
                let may_leave = self.record_shipped(meta.ulid) > self.kept_min;
                blocks.push(LocalBlock { ulid: meta.ulid, max_time: meta.max_time, may_leave });
                continue;
            }
            let is_readable = self.is_readable(meta.ulid);
            kept.extend(self.why_unreadable(meta.ulid).map(|why| (meta.ulid, why)));
            let in_bucket = self.find(meta.ulid).await.unwrap_or_else(|error| {
                tracing::warn!(block = %meta.ulid, %error, "cannot ask the bucket for a block");
                false
            });
            if in_bucket && !is_readable {
                // Other nodes may lack it in their lists for as long again after this one has it.
                self.shipped.lock().insert(meta.ulid, Instant::now());
            }
            let may_leave =
                in_bucket && self.record_shipped(meta.ulid) > self.kept_min && is_readable;
            blocks.push(LocalBlock { ulid: meta.ulid, max_time: meta.max_time, may_leave });
        }
        metrics.blocks_unreadable.set(kept.len() as i64);
        self.log_kept(kept);
        blocks
    }

    /// Asks the bucket whether a block, or the one that a compactor merged it into, is whole there.
    /// If not, the next upload brings it again.
    async fn find(&self, ulid: Ulid) -> Result<bool, StorageError> {
        let store = self.index.bucket().store();
        let mut answers = BTreeMap::new();
        let mut worst = Presence::Whole;
        for source in self.local.sources_of(ulid) {
            let mut best = Presence::Missing;
            for block in [Some(ulid), Some(source), self.index.merged_into(source)] {
                let Some(block) = block.filter(|_| best != Presence::Whole) else { continue };
                let presence = match answers.get(&block) {
                    Some(known) => *known,
                    None if is_shipped(store.as_ref(), block).await? => Presence::Whole,
                    None if is_marked(store.as_ref(), block).await? => Presence::Marked,
                    None => Presence::Missing,
                };
                answers.insert(block, presence);
                best = best.max(presence);
            }
            worst = worst.min(best);
        }
        match worst {
            Presence::Whole => return Ok(true),
            // The next list has the block that replaces it.
            Presence::Marked => {
                self.marked.lock().insert(ulid);
                return Ok(false);
            }
            Presence::Missing => {}
        }
        self.shipped.lock().remove(&ulid);
        self.local.forget_uploaded(ulid)?;
        Ok(false)
    }

    /// Logs each block once that stays because it cannot be read from the bucket.
    fn log_kept(&self, kept: BTreeMap<Ulid, String>) {
        let mut known = self.kept.lock();
        for (block, why) in kept.iter().filter(|(block, _)| !known.contains_key(block)) {
            tracing::warn!(
                %block,
                why,
                "a block past its retention stays on this node: it cannot be read from the bucket"
            );
        }
        *known = kept;
    }

    pub fn forget(&self, ulid: Ulid) {
        self.marked.lock().remove(&ulid);
        self.shipped.lock().remove(&ulid);
    }
}
