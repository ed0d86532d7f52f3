//! Runs this node's share of the jobs, in rounds: plan, work, list the bucket anew.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use rand::RngExt;
use storage::StorageError;
use storage::bucket::compaction::{
    Job, JobContext, JobError, Rules, blocks_set_aside, run, set_aside,
};
use storage::merge::Workplace;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::{Compactor, Plan};
use crate::env::run_blocking;
use crate::metrics::{JobLabels, Metrics};

/// No further job of a round begins after this time, so that the plan stays fresh.
const ROUND_MAX: Duration = Duration::from_secs(600);
/// Longest pause before a job that has failed runs again.
const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// A block that fails so often for its content is set aside.
const FAILURES_MAX: u32 = 3;

/// What a node remembers from one round to the next.
#[derive(Default)]
pub(crate) struct Rounds {
    /// When the last round that changed the bucket ended, in cluster time.
    changed_ms: Option<i64>,
    /// Why no job runs, as it was logged last.
    idle: Option<String>,
    /// By kind and first block: how often a job has failed, and when it may run again.
    retries: BTreeMap<(&'static str, Ulid), (u32, Instant)>,
    /// How often blocks have failed for their content.
    failures: BTreeMap<Ulid, u32>,
}

fn key_of(job: &Job) -> (&'static str, Ulid) {
    (job.kind(), job.blocks[0])
}

impl Rounds {
    /// Runs a round, unless the list lacks the results of the last one. Failed jobs pause for
    /// `retry`, and twice as long each time.
    pub(crate) async fn run(
        &mut self,
        compactor: &Arc<Compactor>,
        retry: Duration,
        metrics: &Metrics,
    ) {
        let listings = compactor.shipping.listings();
        let now_ms = compactor.cluster.lease().cluster_time_ms();
        // If cluster time was set back, no list would do for a long time.
        let changed_ms = self.changed_ms.filter(|at_ms| now_ms >= Some(*at_ms));
        if changed_ms.is_some_and(|at_ms| !listings.has_full_list(at_ms)) {
            return;
        }
        let plan = match prepare(compactor, metrics).await {
            Ok(plan) => plan,
            Err(why) => {
                metrics.compaction_backlog.set(0);
                if compactor.expects_jobs() && self.idle.as_ref() != Some(&why) {
                    tracing::warn!(why, "no job runs in the bucket, so nothing expires there");
                    self.idle = Some(why);
                }
                return;
            }
        };
        self.idle = None;
        let own: Vec<&Job> = plan.jobs.iter().filter(|job| compactor.is_own(job)).collect();
        metrics.compaction_backlog.set(own.len() as i64);
        let mut before = std::mem::take(&mut self.retries);
        self.retries.extend(own.iter().filter_map(|job| before.remove_entry(&key_of(job))));
        if self.retries.is_empty() {
            self.failures.clear();
        }
        let began = Instant::now();
        let mut has_worked = false;
        for job in own {
            let Ok(now_ms) = compactor.now_ms() else { break };
            if began.elapsed() > ROUND_MAX || !compactor.holds(&plan) {
                break;
            }
            if self.retries.get(&key_of(job)).is_some_and(|(_, at)| *at > Instant::now()) {
                continue;
            }
            has_worked = true;
            let outcome = on_own_thread(compactor, job, &plan.rules, now_ms).await;
            let result = if outcome.is_ok() { "success" } else { "failure" };
            metrics.compaction_jobs.get_or_create(&JobLabels { kind: job.kind(), result }).inc();
            match outcome {
                Ok(bytes) => {
                    metrics.compaction_backlog.dec();
                    metrics.compaction_written.inc_by(bytes);
                    let (kind, blocks) = (job.kind(), job.blocks.len());
                    tracing::info!(kind, tenant = job.tenant, blocks, bytes, "a job is done");
                }
                Err(failure) => {
                    self.postpone(job, &failure, retry);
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
    }

    fn postpone(&mut self, job: &Job, failure: &JobError, retry: Duration) {
        tracing::error!(kind = job.kind(), tenant = job.tenant, error = %failure.error, "a job failed");
        let (count, at) = self.retries.entry(key_of(job)).or_insert((0, Instant::now()));
        *at = Instant::now() + retry.saturating_mul(2_u32.saturating_pow(*count)).min(RETRY_MAX);
        *count += 1;
    }

    async fn blame(&mut self, compactor: &Compactor, failure: &JobError, now_ms: i64) {
        let Some(block) = failure.block else { return };
        let count = self.failures.entry(block).or_default();
        *count += 1;
        if *count < FAILURES_MAX {
            return;
        }
        let store = compactor.shipping.index().bucket().store().as_ref();
        match set_aside(store, block, &failure.error.to_string(), now_ms).await {
            Ok(()) => tracing::error!(%block, "a block is set aside: jobs go on without it"),
            Err(error) => tracing::error!(%block, %error, "a block could not be set aside"),
        }
    }
}

async fn prepare(compactor: &Arc<Compactor>, metrics: &Metrics) -> Result<Plan, String> {
    let planning = compactor.clone();
    let planned = run_blocking(&*compactor.threads, move || {
        (planning.plan(), blocks_set_aside(&planning.shipping.index().listing()).len())
    });
    let (plan, set_aside) = planned.await.map_err(|error| error.to_string())?;
    metrics.compaction_set_aside.set(set_aside as i64);
    plan
}

/// A job computes for minutes, and blocks on the disk. It ends if its caller does.
async fn on_own_thread(
    compactor: &Compactor,
    job: &Job,
    rules: &Rules,
    now_ms: i64,
) -> Result<u64, JobError> {
    compactor.shipping.listings().check_owner().await?;
    let bucket = compactor.shipping.index().bucket().clone();
    let place = Workplace {
        store: bucket.store().clone(),
        files: compactor.files.clone(),
        staging: compactor.staging.clone(),
        local_blocks: compactor.shipping.local().dir().to_owned(),
        memory_bytes: compactor.memory_bytes,
        part_bytes: compactor.part_bytes,
    };
    let time_ms = u64::try_from(now_ms).unwrap_or(0);
    let ulid = Ulid::from_parts(time_ms, compactor.random.lock().random());
    let context = JobContext { bucket, place, rules: Rules { now_ms, ..rules.clone() }, ulid };
    let job = job.clone();
    let (mut sender, receiver) = oneshot::channel();
    let work = async move {
        // A panic on this thread would end the node.
        let outcome = tokio::select! {
            biased;
            () = sender.closed() => return,
            outcome = AssertUnwindSafe(run(&job, &context)).catch_unwind() => outcome,
        };
        if let Ok(outcome) = outcome {
            // The caller may have ended just now.
            let _ = sender.send(outcome);
        }
    };
    let spawned = compactor.threads.spawn("compact", Box::pin(work));
    spawned.map_err(|error| StorageError::io("start the thread of a job", error))?;
    receiver.await.map_err(|_| StorageError::Invalid("the job has panicked".to_owned()))?
}
