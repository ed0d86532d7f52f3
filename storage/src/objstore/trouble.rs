//! Notices reads that fail or hang, also while they are still under way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A small read that takes so long is a sign of trouble.
const SLOW_AFTER: Duration = Duration::from_secs(10);
/// Trouble is reported for so long after it was last seen.
const REPORTED_FOR: Duration = Duration::from_secs(30);

/// The reads of one bucket. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Reads(Arc<Mutex<TroubleState>>);

#[derive(Debug, Default)]
struct TroubleState {
    count: u64,
    /// When each of those under way began, the oldest first.
    running: BTreeMap<u64, Instant>,
    troubled: Option<Instant>,
}

/// A read that is under way until this is dropped.
#[derive(Debug)]
pub(super) struct Read {
    reads: Reads,
    number: u64,
}

impl Reads {
    pub(super) fn begin(&self) -> Read {
        let mut state = self.0.lock();
        state.count += 1;
        let number = state.count;
        state.running.insert(number, Instant::now());
        Read { reads: self.clone(), number }
    }

    pub(super) fn has_trouble(&self) -> bool {
        let state = self.0.lock();
        state.running.values().next().is_some_and(|began| began.elapsed() >= SLOW_AFTER)
            || state.troubled.is_some_and(|at| at.elapsed() < REPORTED_FOR)
    }
}

impl Read {
    pub(super) fn fail(&self) {
        self.reads.0.lock().troubled = Some(Instant::now());
    }
}

impl Drop for Read {
    fn drop(&mut self) {
        let began = self.reads.0.lock().running.remove(&self.number);
        if began.is_some_and(|began| began.elapsed() >= SLOW_AFTER) {
            self.fail();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_that_hangs_shows_before_it_ends_and_for_a_while_after() {
        let reads = Reads::default();
        let hanging = reads.begin();
        drop(reads.begin());
        assert!(!reads.has_trouble());
        advance(SLOW_AFTER).await;
        assert!(reads.has_trouble());
        drop(hanging);
        assert!(reads.has_trouble());
        advance(REPORTED_FOR).await;
        assert!(!reads.has_trouble());
    }
}
