//! Runs this node's share of the jobs, in rounds: plan, work, list the bucket anew.

#![expect(clippy::result_large_err, reason = "the fields of `JobError` are public")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::state::Effect;
use rand::RngExt;
use storage::bucket::compaction::{
    Job, JobContext, JobError, Rules, blocks_set_aside, run_job, set_aside,
};
use storage::merge::Workplace;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::expiry_reports::ExpiryReport;
use super::{Compactor, Plan};
use crate::agreed::leased_ms;
use crate::expired::ExpiredSeries;
use crate::jobs::{JobKey, ROUND_MAX, Retries};
use crate::permit::{Permit, RunJob};
use env::run_blocking;
use telemetry::metrics::Metrics;

/// A block that fails so often for its content is set aside.
const FAILURES_MAX: u32 = 3;
/// Longest error that a node reports to the cluster.
const ERROR_CHARS_MAX: usize = 500;
/// A result is dated at least this long after the last deletion of a tenant ended. The repair of a
/// result is dated a millisecond before it, and must not count as a block of that tenant either.
const AFTER_DELETION_MS: i64 = 1_000;

/// What a node remembers from one round to the next.
#[derive(Default)]
pub struct Rounds {
    /// When the last round that changed the bucket ended, in cluster time.
    changed_ms: Option<i64>,
    /// Why no job runs, as it was logged last.
    idle: Option<String>,
    retries: Retries,
    expiry: ExpiryReport,
    searched: ExpiredSeries,
    /// How often blocks have failed for their content.
    failures: BTreeMap<Ulid, u32>,
    /// The last error of each job that waits for another attempt.
    errors: BTreeMap<JobKey, String>,
}

fn key_of(job: &Job) -> JobKey {
    (job.kind(), job.blocks[0])
}

impl Rounds {
    /// Runs a round, unless the list lacks the results of the last one. Failed jobs pause for
    /// `retry`, and twice as long each time.
    pub async fn run(&mut self, compactor: &Arc<Compactor>, retry: Duration, metrics: &Metrics) {
        let listings = compactor.shipping.listings();
        let now_ms = compactor.cluster.lease().cluster_time_ms();
        // If cluster time was set back, no list would do for a long time.
        let changed_ms = self.changed_ms.filter(|at_ms| now_ms >= Some(*at_ms));
        if changed_ms.is_some_and(|at_ms| !listings.request_list_since(at_ms)) {
            return;
        }
        compactor.search_expired(&mut self.searched).await;
        let plan = match prepare(compactor, &mut self.expiry, metrics).await {
            Ok(plan) => plan,
            Err(why) => {
                metrics.compaction_backlog.set(0);
                // What follows a colon may change with each round.
                let cause = why.split(':').next().map(str::to_owned);
                if compactor.has_retention() && self.idle != cause {
                    tracing::warn!(why, "no job runs in the bucket, so nothing expires there");
                    self.idle = cause;
                }
                return;
            }
        };
        self.idle = None;
        let own: Vec<&Job> =
            plan.jobs.iter().filter(|job| compactor.is_own(&job.tenant, job.start_ms)).collect();
        metrics.compaction_backlog.set(own.len() as i64);
        self.retries.keep(own.iter().map(|job| key_of(job)));
        if self.retries.is_empty() {
            self.failures.clear();
        }
        let planned = BTreeSet::from_iter(own.iter().map(|job| key_of(job)));
        self.errors.retain(|key, _| planned.contains(key));
        let began = Instant::now();
        let mut has_worked = false;
        for job in own {
            // Before the checks: a deletion either finds the job running, or the job finds it.
            let _running = compactor.running.begin(job.tenant.clone());
            let Some(now_ms) = leased_ms(&compactor.cluster) else { break };
            let is_refused = listings.custody().check::<RunJob>().is_err();
            if began.elapsed() > ROUND_MAX || !compactor.holds(&plan) || is_refused {
                break;
            }
            // Jobs for the next user of a name would hold up this node's report.
            let cluster = &compactor.cluster;
            if self.retries.must_wait(key_of(job))
                || cluster.state().must_clear(cluster.node_id(), &job.tenant)
            {
                continue;
            }
            has_worked = true;
            let outcome = run_one(compactor, job, &plan.rules, now_ms).await;
            metrics.count_job(job.kind(), outcome.is_ok());
            match outcome {
                Ok(bytes) => {
                    metrics.compaction_backlog.dec();
                    metrics.compaction_written.inc_by(bytes);
                    let (kind, blocks) = (job.kind(), job.blocks.len());
                    tracing::info!(kind, tenant = job.tenant, blocks, bytes, "a job is done");
                }
                Err(failure) => {
                    let error = &failure.error;
                    tracing::error!(kind = job.kind(), tenant = job.tenant, %error, "a job failed");
                    let text = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
                    self.errors.insert(key_of(job), text);
                    self.retries.postpone(key_of(job), retry);
                    self.blame(compactor, &failure, now_ms).await;
                }
            }
        }
        if has_worked {
            // A list that began in the same millisecond may lack the last change.
            self.changed_ms = compactor.cluster.lease().cluster_time_ms().map(|now_ms| now_ms + 1);
            tokio::time::sleep(Duration::from_millis(2)).await;
            listings.want();
        }
        let errors = self.errors.iter().map(|((kind, _), text)| ((*kind).to_owned(), text.clone()));
        compactor.last_round.lock().errors = errors.collect();
        compactor.report_trouble().await;
    }

    async fn blame(&mut self, compactor: &Compactor, failure: &JobError, now_ms: i64) {
        let Some(block) = failure.block else { return };
        let count = self.failures.entry(block).or_default();
        *count += 1;
        if *count < FAILURES_MAX {
            return;
        }
        let store = compactor.shipping.index().bucket().store().as_ref();
        let marked = async {
            let _: Permit<RunJob> =
                compactor.shipping.listings().custody().request_permit().await?;
            set_aside(store, block, &failure.error.to_string(), now_ms).await
        };
        match marked.await {
            Ok(()) => tracing::error!(%block, "a block is set aside: jobs go on without it"),
            Err(error) => tracing::error!(%block, %error, "a block could not be set aside"),
        }
    }
}

async fn prepare(
    compactor: &Arc<Compactor>,
    expiry: &mut ExpiryReport,
    metrics: &Metrics,
) -> Result<Plan, String> {
    let planning = compactor.clone();
    let planned = run_blocking(&*compactor.resources.threads, move || {
        let index = planning.shipping.index();
        let listing = index.listing();
        let (retentions, _) = planning.limits.retentions(planning.retention);
        let expired = listing.expired_blocks(&index.options(), &retentions, planning.range_ms);
        let plan = planning.plan();
        if let Some(found) = planning.shortenings(plan.as_ref().map_or(&[], |plan| &plan.jobs)) {
            planning.last_round.lock().shortenings = found;
        }
        (plan, blocks_set_aside(&listing).len(), retentions, expired)
    });
    let (plan, set_aside, retentions, expired) =
        planned.await.map_err(|error| error.to_string())?;
    metrics.compaction_set_aside.set(set_aside as i64);
    metrics.bucket_expired.set(expired.all.bytes as i64);
    let cut_off_bytes: u64 =
        compactor.last_round.lock().shortenings.iter().map(|it| it.amount.bytes).sum();
    metrics.bucket_cut_off.set(cut_off_bytes as i64);
    expiry.update(compactor, retentions, &expired);
    plan
}

async fn run_one(
    compactor: &Compactor,
    job: &Job,
    rules: &Rules,
    now_ms: i64,
) -> Result<u64, JobError> {
    let _: Permit<RunJob> = compactor.shipping.listings().custody().request_permit().await?;
    let bucket = compactor.shipping.index().bucket().clone();
    let staging = compactor.staging.lock().await;
    let place = Workplace {
        store: bucket.store().clone(),
        files: compactor.resources.files.clone(),
        staging: staging.clone(),
        local_blocks: compactor.shipping.local().dir().to_owned(),
        memory_bytes: compactor.resources.memory_bytes,
        part_bytes: compactor.part_bytes,
    };
    let earliest_ms = rules.deleted.new_blocks_from_ms().saturating_add(AFTER_DELETION_MS);
    let time_ms = u64::try_from(now_ms.max(earliest_ms)).unwrap_or(0);
    let ulid = Ulid::from_parts(time_ms, compactor.random.lock().random());
    let context = JobContext { bucket, place, rules: Rules { now_ms, ..rules.clone() }, ulid };
    let job = job.clone();
    let tombstones = compactor.cluster.state().tombstones(&job.tenant, Effect::Erased);
    let tombstones = [tombstones.unwrap_or_default().all(), &compactor.cutoffs_of(&job)].concat();
    let running = async move { run_job(&job, &context, &tombstones).await };
    compactor.resources.on_own_thread(running).await?
}
