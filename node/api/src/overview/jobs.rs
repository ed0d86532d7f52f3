//! The number of due jobs of each tenant. A plan over many blocks is costly, so callers share one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blocks::compactor::Compactor;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A plan is used for so long, unless the list of the bucket changes.
const PLAN_AGE_MAX: Duration = Duration::from_secs(30);

/// Jobs by the name of their tenant; "" for unfinished uploads.
pub(super) type JobCounts = Arc<BTreeMap<String, u64>>;

struct Planned {
    at: Instant,
    listed_ms: i64,
    counts: JobCounts,
}

#[derive(Default)]
pub(super) struct DueJobs(Mutex<Option<Planned>>);

impl DueJobs {
    /// The jobs by the list that was made at `listed_ms`, or why none may run. The call blocks.
    pub(super) fn count(&self, compactor: &Compactor, listed_ms: i64) -> Result<JobCounts, String> {
        let mut last = self.0.lock();
        if let Some(last) = &*last
            && last.listed_ms == listed_ms
            && last.at.elapsed() < PLAN_AGE_MAX
        {
            return Ok(last.counts.clone());
        }
        let mut counts = BTreeMap::new();
        for job in compactor.plan()?.jobs {
            *counts.entry(job.tenant).or_default() += 1;
        }
        let counts = Arc::new(counts);
        *last = Some(Planned { at: Instant::now(), listed_ms, counts: counts.clone() });
        Ok(counts)
    }
}
