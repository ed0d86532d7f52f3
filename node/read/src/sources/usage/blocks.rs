//! Measures the blocks of the bucket, or of this node's disk.

use std::sync::{Arc, OnceLock};

use cluster::Cluster;
use cluster::state::Effect;
use futures::stream::{self, StreamExt};
use journal::Blocking;
use parking_lot::Mutex;
use proto::TenantName;
use proto::tombstones::{Tombstone, Tombstones};
use storage::block::LocalBlocks;
use storage::bucket::BucketIndex;
use storage::timeline::{BlockState, BlockSummary, Timeline};
use storage::usage::{BlockUsage, Grouping, UsageCache};
use storage::{Budget, Selection};

use super::{BlockRange, ROW_BYTES, UsageAmount, UsageQuestion, UsageSums};
use crate::context::{QuerySlot, ReadError};
use crate::sources::stored::StaleList;

/// Limit on concurrent reads of bucket blocks.
const READS_MAX: usize = 4;
const RANGE_STEP_MS: i64 = 300_000;

pub struct BlockMeter {
    pub cluster: Cluster,
    pub local: Arc<LocalBlocks>,
    pub bucket: Option<Arc<BucketIndex>>,
    /// Says why the bucket's list may lack blocks.
    pub why_incomplete: StaleList,
    pub tenant_label: String,
    pub blocking: Blocking,
    /// The pool that may wait for the bucket.
    pub polling: Option<Blocking>,
    pub cache: UsageCache,
}

struct UsagePass {
    meter: Arc<BlockMeter>,
    /// `None` for the local blocks.
    bucket: Option<Arc<BucketIndex>>,
    question: UsageQuestion,
    /// The tombstones before and after [`UsageQuestion::change`].
    change: OnceLock<[Vec<Tombstone>; 2]>,
    budget: Arc<Budget>,
    sums: Mutex<UsageSums>,
}

struct BlockJob {
    tenant: TenantName,
    block: BlockSummary,
    grouping: Arc<Grouping>,
}

impl BlockMeter {
    /// Sums up the blocks of `bucket`, or else the local ones.
    pub async fn measure(
        self: Arc<Self>,
        bucket: Option<Arc<BucketIndex>>,
        question: UsageQuestion,
        slot: Arc<QuerySlot>,
    ) -> Result<UsageSums, ReadError> {
        let at_once = if bucket.is_some() { READS_MAX } else { 1 };
        let budget = slot.budget.clone();
        let (change, sums) = Default::default();
        let pass = Arc::new(UsagePass { meter: self, bucket, question, change, budget, sums });
        let own = pass.clone();
        let jobs = slot.run(&pass.meter.blocking, move || own.plan()).await.ok_or_else(ended)??;
        let own = pass.clone();
        let reads = stream::iter(jobs).map(move |job| own.clone().read_on_pool(job, slot.clone()));
        let mut reads = reads.buffer_unordered(at_once);
        let mut failed = 0;
        let mut example = None;
        while let Some(read) = reads.next().await {
            match read {
                Err(ReadError::Damaged(why) | ReadError::Unavailable(why)) => {
                    failed += 1;
                    example = Some(why);
                }
                other => other?,
            }
        }
        let mut sums = std::mem::take(&mut *pass.sums.lock());
        sums.gaps.extend(example.map(|why| format!("{failed} blocks were not measured: {why}")));
        Ok(sums)
    }

    fn local_timeline(&self, wanted: impl Fn(&TenantName) -> bool) -> Timeline {
        let state = self.cluster.state();
        let mut timeline = Timeline::new();
        for meta in self.local.list() {
            if let Some(tenant) = meta.tenant(&self.tenant_label, None).ok().filter(&wanted)
                && !state.must_clear(self.cluster.node_id(), tenant.as_str())
            {
                timeline.entry(tenant).or_default().push(BlockSummary::of(&meta, BlockState::Ok));
            }
        }
        timeline
    }
}

fn ended() -> ReadError {
    ReadError::Damaged("the read ended without a result".to_owned())
}

impl UsagePass {
    fn plan(&self) -> Result<Vec<BlockJob>, ReadError> {
        let selections = self.question.compile()?;
        if let Some(change) = &self.question.change {
            self.change.get_or_init(|| change.each_ref().map(|it| it.tombstones().collect()));
        }
        let mut sums = self.sums.lock();
        sums.gaps.extend(self.bucket.as_ref().and_then(|_| (self.meter.why_incomplete)()));
        sums.gaps.extend(selections.iter().find_map(|selection| self.damage_of(selection)));
        let state = self.meter.cluster.state();
        let mut tombstones = state.all_tombstones(Effect::Hidden, |_| true);
        let mut jobs = Vec::new();
        let timeline = self.timeline(|tenant| selections.iter().any(|it| it.takes_tenant(tenant)));
        for (tenant, blocks) in timeline {
            let mut grouping = self.question.grouping(&selections, tenant.as_str());
            grouping.tombstones = tombstones.remove(&tenant).unwrap_or_default();
            let grouping = Arc::new(grouping);
            for block in blocks.into_iter().filter(|block| self.share_of(block) > 0.0) {
                if block.state != BlockState::Marked {
                    jobs.push(BlockJob {
                        tenant: tenant.clone(),
                        block,
                        grouping: grouping.clone(),
                    });
                } else if grouping.selectors.iter().any(Vec::is_empty) {
                    // Blocks marked for deletion are not read: only unfiltered reports count them.
                    sums.marked_bytes += scaled(block.span.bytes, self.share_of(&block));
                }
            }
        }
        self.budget.take((jobs.len() * ROW_BYTES) as u64)?;
        Ok(jobs)
    }

    fn timeline(&self, wanted: impl Fn(&TenantName) -> bool) -> Timeline {
        match &self.bucket {
            Some(index) => index.timeline(wanted),
            None => self.meter.local_timeline(wanted),
        }
    }

    /// A block that has vanished, or has lost its meta, is in no timeline.
    fn damage_of(&self, selection: &Selection) -> Option<String> {
        let damaged = match &self.bucket {
            Some(index) => index.damaged_for(selection, |_| true),
            None => self.meter.local.damaged_for(selection),
        };
        damaged.first().map(|(ulid, why)| format!("block {ulid} is damaged: {why}"))
    }

    fn share_of(&self, block: &BlockSummary) -> f64 {
        self.share_between(block.span.from_ms, block.span.to_ms)
    }

    /// The fraction of `from_ms..to_ms` that the report covers.
    fn share_between(&self, from_ms: i64, to_ms: i64) -> f64 {
        let UsageQuestion { start_ms, end_ms, .. } = self.question;
        let covered_ms = to_ms.min(end_ms).saturating_sub(from_ms.max(start_ms));
        covered_ms as f64 / to_ms.saturating_sub(from_ms).max(1) as f64
    }

    async fn read_on_pool(
        self: Arc<Self>,
        job: BlockJob,
        slot: Arc<QuerySlot>,
    ) -> Result<(), ReadError> {
        let Some(pool) = self.meter.polling.clone() else { return self.read(job).await };
        slot.poll_on(&pool, Box::pin(self.read(job))).await.ok_or_else(ended)?
    }

    async fn usage(
        &self,
        job: &BlockJob,
        grouping: &Grouping,
    ) -> Result<Arc<BlockUsage>, ReadError> {
        let UsagePass { meter, budget, .. } = self;
        Ok(match &self.bucket {
            Some(index) => meter.cache.in_bucket(index, job.block.ulid, grouping, budget).await?,
            None => meter.cache.on_disk(&meter.local, job.block.ulid, grouping, budget)?,
        })
    }

    /// The selected bytes that a block keeps. A cutoff erases only from blocks that end before it.
    async fn kept_bytes(&self, job: &BlockJob, cutoffs: &[Tombstone]) -> Result<i64, ReadError> {
        let erasing = cutoffs.iter().filter(|it| job.block.span.to_ms <= it.end_ms + 1);
        let all = job.grouping.tombstones.all().iter().chain(erasing);
        let mut grouping = Grouping::clone(&job.grouping);
        grouping.tombstones = Arc::new(Tombstones::new(all.cloned().collect()));
        Ok(self.usage(job, &grouping).await?.groups.iter().map(|it| it.bytes as i64).sum())
    }

    async fn read(self: Arc<Self>, job: BlockJob) -> Result<(), ReadError> {
        let UsagePass { budget, question, .. } = &*self;
        let BlockSummary { ulid, span, .. } = job.block;
        let usage = self.usage(&job, &job.grouping).await?;
        if let Some([before, after]) = self.change.get() {
            let saved = self.kept_bytes(&job, before).await? - self.kept_bytes(&job, after).await?;
            let is_foreign = self.bucket.as_ref().is_some_and(|index| index.is_foreign(ulid));
            match is_foreign && !self.meter.cluster.state().settings.owns_foreign {
                true => self.sums.lock().foreign_bytes += saved,
                false => self.sums.lock().saved_bytes += saved,
            }
        }
        // New series fill only the end of a block, so start at the first sample. Rounding down
        // keeps the ranges of full blocks equal.
        let first_ms = usage.groups.iter().map(|group| group.times_ms.0).min();
        let late_ms = first_ms.map_or(0, |ms| ms.saturating_sub(span.from_ms).max(0));
        let mut range = BlockRange {
            resolution_ms: span.resolution_ms,
            from_ms: (span.from_ms + late_ms - late_ms % RANGE_STEP_MS).max(question.start_ms),
            to_ms: span.to_ms.min(question.end_ms),
            uncompacted: self.bucket.as_ref().is_some_and(|index| index.is_upload(ulid)),
            bytes: 0,
        };
        let all_series = usage.groups.iter().map(|group| group.series).sum();
        let mut sums = self.sums.lock();
        let mut sent = range;
        for group in &usage.groups {
            let share = self.share_between(group.times_ms.0, group.times_ms.1.saturating_add(1));
            if share <= 0.0 {
                continue;
            }
            let bytes = scaled(group.bytes, share);
            let amount = UsageAmount {
                active_series: 0,
                block_series: if question.label.is_some() { group.series } else { all_series },
                bytes,
                uncompacted_bytes: if range.uncompacted { bytes } else { 0 },
                downsampled_bytes: if range.resolution_ms > 0 { bytes } else { 0 },
            };
            let value = if question.label.is_some() { &group.value } else { "" };
            sums.add_row(job.tenant.as_str(), value, amount, budget)?;
            range.bytes += bytes;
            sent.bytes += if question.recorded.contains(value) { 0 } else { bytes };
        }
        sums.deleted_bytes += scaled(usage.deleted_bytes, self.share_of(&job.block));
        sums.ranges.push(range);
        sums.sent_ranges.extend((!question.recorded.is_empty()).then_some(sent));
        Ok(())
    }
}

fn scaled(bytes: u64, share: f64) -> u64 {
    (bytes as f64 * share).round() as u64
}
