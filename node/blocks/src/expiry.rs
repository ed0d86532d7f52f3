//! The time by which a node without a bucket lets blocks expire. They are the only copies, so a
//! clock that is wrong at a start must not end their retention.

use storage::block::TimeFile;
use tokio::time::Instant;

/// How much faster than the monotonic clock this clock catches up.
const SPEED_MAX: i64 = 2;
/// A lag that is worth a warning, milliseconds.
const LAG_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// Follows cluster time, but never jumps ahead, not even over a restart.
pub(super) struct ExpiryClock {
    file: TimeFile,
    /// `None` on a disk without blocks, where nothing can expire too early.
    last_ms: Option<i64>,
    at: Instant,
    has_warned: bool,
}

impl ExpiryClock {
    /// Goes on from the stored time, or else from the end of the newest block.
    pub(super) fn open(file: TimeFile, newest_ms: Option<i64>) -> ExpiryClock {
        ExpiryClock {
            last_ms: file.read().or(newest_ms),
            file,
            at: Instant::now(),
            has_warned: false,
        }
    }

    /// The time that counts for retention at this cluster time.
    pub(super) fn advance(&mut self, now_ms: i64) -> i64 {
        let passed = std::mem::replace(&mut self.at, Instant::now()).elapsed();
        let step_ms = i64::try_from(passed.as_millis()).unwrap_or(0).saturating_mul(SPEED_MAX);
        let time_ms = self.last_ms.map_or(now_ms, |last| now_ms.min(last.saturating_add(step_ms)));
        let lag_ms = now_ms.saturating_sub(time_ms);
        if lag_ms > LAG_MS_MAX && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                hours = lag_ms / 3_600_000,
                "the clock is far ahead of this node's last run; retention catches up slowly"
            );
        }
        // A clock that is behind for a while must not hold up retention afterwards.
        if Some(time_ms) > self.last_ms {
            self.last_ms = Some(time_ms);
            if let Err(error) = self.file.write(time_ms) {
                tracing::warn!(%error, "after the next start, blocks stay longer than they must");
            }
        }
        time_ms
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use journal::files::memory::MemoryFiles;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_that_nobody_saw_pass_counts_only_slowly() {
        let file = TimeFile::new(Arc::new(MemoryFiles::default()), "/time".into());
        assert_eq!(ExpiryClock::open(file.clone(), Some(900)).advance(5_000_000), 900);
        assert_eq!(ExpiryClock::open(file.clone(), None).advance(1_000), 1_000);
        let mut clock = ExpiryClock::open(file.clone(), Some(7_000_000));
        // Cluster time after each second, and the time that counts.
        for (now_ms, expected_ms) in
            [(5_000_000, 3_000), (5_001_000, 5_000), (10, 10), (6_000, 6_000), (7_000, 7_000)]
        {
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(clock.advance(now_ms), expected_ms);
        }
        assert_eq!(ExpiryClock::open(file, None).advance(5_000_000), 7_000);
    }
}
