//! Compaction's worker that removes local blocks past their retention.

use std::time::Duration;

use blocks::agreed::leased_ms;
use blocks::shipping::kept_min;
use config::Config;

use super::Services;
use super::cut_steps::tick;
use super::periodic::{Passed, Periodic};

/// Longest time between two checks for expired blocks.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Time between two attempts to run for the first time.
const FIRST_EVERY: Duration = Duration::from_secs(1);

/// Time between two checks for expired blocks, if the cut actor looks every `tick`.
fn interval(tick: Duration) -> Duration {
    INTERVAL_MAX.min(tick * 10)
}

/// Longest time that an expired block may stay on disk: two checks, of which the first finds it in
/// the bucket, plus the time until no node uses a list without it. It starts again when the node
/// restarts, gets its lease back, or the bucket fails.
pub fn removal_delay_max(config: &Config) -> Duration {
    interval(tick(config.tsdb.window_grace)) * 2 + kept_min(config)
}

#[derive(Clone)]
pub(super) struct RetentionActor(pub Services);

impl RetentionActor {
    pub(super) fn pause(&self) -> Duration {
        // Until the first run, queries ask the bucket for all times.
        let has_run = self.0.blocks.local().kept_since_ms() != i64::MAX;
        if has_run { interval(self.0.times.tick) } else { FIRST_EVERY }
    }
}

impl Periodic for RetentionActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let Services { cluster, blocks, retention_ms, metrics, .. } = &self.0;
        // Without a lease the node does not know the time, so it removes nothing.
        if let Some(now_ms) = leased_ms(cluster) {
            blocks.retire(now_ms, *retention_ms, metrics).await;
        }
        Ok(self.pause())
    }
}
