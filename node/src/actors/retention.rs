//! When local blocks are removed.

use std::time::Duration;

use super::Services;
use super::cutting::tick;
use crate::blocks::agreed::leased_ms;
use crate::blocks::shipping::kept_min;
use crate::config::Config;

/// Longest time between two checks for expired blocks.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Time between two checks for expired blocks, if the cut actor looks every `tick`.
pub(super) fn interval(tick: Duration) -> Duration {
    INTERVAL_MAX.min(tick * 10)
}

/// Longest time that an expired block may stay on disk: two checks, of which the first finds it in
/// the bucket, plus the time until no node uses a list without it. It starts again when the node
/// restarts, gets its lease back, or the bucket fails.
pub fn removal_delay_max(config: &Config) -> Duration {
    interval(tick(config.tsdb.window_grace)) * 2 + kept_min(config)
}

/// Removes expired blocks. Without a lease the node does not know the time, so it removes nothing.
pub(super) async fn retire(services: &Services) {
    if let Some(now_ms) = leased_ms(&services.cluster) {
        services.blocks.retire(now_ms, services.retention_ms, &services.metrics).await;
    }
}
