//! Merges the blocks on this node's disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::{CompactMode, Config, millis};
use env::error::NodeError;
use env::run_blocking;
use storage::StorageError;
use storage::block::BlockMeta;
use storage::bucket::compaction::{RANGE_MS, other_compactor};
use storage::merge::disk::{DiskJob, DiskRules, merge_on_disk, plan_disk};
use storage::merge::packing::plan_packing;
use telemetry::metrics::Metrics;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::Blocks;
use super::agreed::leased_ms;
use super::jobs::{JobKey, ROUND_MAX, Retries};
use super::permit::{PlanMerges, Replace};

/// A block expires whole, so none may be longer than this share of `--tsdb.retention`.
const RETENTION_SHARE: i64 = 5;

/// What the flags say of merges on the disk.
#[derive(Clone, Copy)]
pub(super) struct DiskMerges {
    range_ms: i64,
    range_ms_max: i64,
    retention_ms: i64,
}

impl DiskMerges {
    /// `None` if they are off.
    pub(super) fn of(config: &Config) -> Option<DiskMerges> {
        let retention = config.tsdb.retention;
        let retention_ms = if retention.is_zero() { i64::MAX } else { millis(retention) };
        let range_ms = config.debug.compact_range.map(millis);
        (config.compact.mode != CompactMode::Off).then_some(DiskMerges {
            range_ms: range_ms.unwrap_or(RANGE_MS),
            range_ms_max: range_ms.unwrap_or(retention_ms / RETENTION_SHARE),
            retention_ms,
        })
    }
}

fn key_of(job: &DiskJob) -> JobKey {
    match job {
        DiskJob::Merge(inputs) => ("merge", inputs[0].ulid),
        DiskJob::Replace { result, .. } => ("replace", *result),
    }
}

impl Blocks {
    /// Runs the jobs that are due. Those that fail pause for `retry`, and twice as long each time.
    pub async fn merge_on_disk(
        self: &Arc<Self>,
        retries: &mut Retries,
        retry: Duration,
        metrics: &Metrics,
    ) {
        let blocks = self.clone();
        let planned = run_blocking(&*self.threads, move || blocks.plan_merges()).await;
        let Ok(Some(jobs)) = planned else { return };
        retries.keep(jobs.iter().map(key_of));
        let began = Instant::now();
        for job in jobs {
            let key = key_of(&job);
            if began.elapsed() > ROUND_MAX || retries.must_wait(key) {
                continue;
            }
            let done = match job {
                DiskJob::Merge(inputs) => self.merge(inputs).await,
                DiskJob::Replace { result, replaced } => self.replace(result, replaced).await,
            };
            metrics.count_job("disk", done.is_ok());
            if let Err(error) = done {
                tracing::error!(block = %key.1, %error, "blocks on the disk could not be merged");
                retries.postpone(key, retry);
            }
        }
    }

    /// `None` while no job may run. The call blocks.
    fn plan_merges(&self) -> Option<Vec<DiskJob>> {
        let DiskMerges { range_ms, range_ms_max, retention_ms } = self.disk_merges?;
        self.custody().check::<PlanMerges>().ok()?;
        let now_ms = leased_ms(&self.cluster)?;
        // Another compactor may mix some sources of a result with samples of others. Queries would
        // then have to leave out a part of the result.
        if let Some(listing) = self.shipping().map(|shipping| shipping.index().listing())
            && other_compactor(&listing, false, now_ms).is_some()
            && listing.has_foreign_samples()
        {
            return None;
        }
        let damaged = self.damaged_blocks();
        let mut metas = self.local.list();
        metas.retain(|meta| !damaged.contains(&meta.ulid));
        let is_ready = |meta: &BlockMeta| {
            meta.max_time > now_ms.saturating_sub(retention_ms)
                && self.shipping.iter().all(|shipping| shipping.is_readable(meta.ulid))
        };
        let mut jobs = plan_disk(&metas, DiskRules { range_ms, range_ms_max, now_ms }, is_ready);
        jobs.extend(plan_packing(&metas, &jobs, self.packing, is_ready));
        Some(jobs)
    }

    pub(super) fn damaged_blocks(&self) -> BTreeSet<Ulid> {
        self.local.damaged().into_iter().map(|(ulid, _)| ulid).collect()
    }

    pub(super) async fn merge(
        self: &Arc<Self>,
        inputs: Vec<Arc<BlockMeta>>,
    ) -> Result<(), NodeError> {
        let replaced: Vec<Ulid> = inputs.iter().map(|meta| meta.ulid).collect();
        let result = self.draw_ulid(self.cluster.lease().cluster_time_ms().unwrap_or(0));
        let _running =
            self.merging.begin((result, inputs[0].tenant(&self.tenant_label, None).ok()));
        let files = self.resources.files.clone();
        let memory_bytes = self.resources.memory_bytes;
        let local = self.local.clone();
        let tombstones = self.final_tombstones(&inputs[0]);
        let packing = self.packing;
        let staged = self.resources.on_own_thread(async move {
            let dir = local.dir();
            let staged =
                merge_on_disk(files, dir, &inputs, result, memory_bytes, &tombstones, packing)
                    .await;
            // The next plan goes on without a damaged block, which heals as any other.
            if let Some(input) = staged.as_ref().err().and_then(|failure| failure.input) {
                local.verify(input).await;
            }
            staged.map_err(|failure| failure.error)
        });
        let staged = staged.await??;
        let cuts = self.lock_cuts().await;
        // Their tenant may have been deleted meanwhile.
        if replaced.iter().any(|ulid| self.local.meta(*ulid).is_none()) {
            return Ok(());
        }
        let local = self.local.clone();
        run_blocking(&*self.threads, move || local.add(staged.publish()?.ulid)).await??;
        drop(cuts);
        self.replace(result, replaced).await
    }

    pub(super) async fn replace(
        self: &Arc<Self>,
        result: Ulid,
        mut replaced: Vec<Ulid>,
    ) -> Result<(), NodeError> {
        let local = self.local.clone();
        self.resources.on_own_thread(async move { local.check(result).await }).await??;
        let _cuts = self.lock_cuts().await;
        let damaged = self.damaged_blocks();
        let Ok(permit) = self.custody().permit::<Replace>() else { return Ok(()) };
        if damaged.contains(&result) || self.local.meta(result).is_none() {
            return Ok(());
        }
        // A read that has skipped a damaged block must still find that out.
        replaced.retain(|ulid| !damaged.contains(ulid));
        let blocks = self.clone();
        let deleted = run_blocking(&*self.threads, move || {
            let shipping = blocks.shipping.as_ref();
            shipping.iter().try_for_each(|shipping| shipping.pass_on_uploads(&replaced, result))?;
            replaced.iter().try_for_each(|ulid| blocks.delete_local(&permit, *ulid))?;
            tracing::info!(block = %result, sources = replaced.len(), "merged blocks on the disk");
            Ok::<_, StorageError>(())
        });
        Ok(deleted.await??)
    }
}
