//! Nodes that are too slow for this writer. Other nodes may find them fast enough.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use proto::NodeId;
use tokio::time::{Duration, Instant};

/// After this many late answers in a row a node is passed over.
const MISSES_MAX: u32 = 3;
/// How long a slow node is passed over.
const PASSED_OVER: Duration = Duration::from_secs(10);

/// How many times in a row each node answered too late.
#[derive(Debug)]
pub(crate) struct SlowNodes {
    limit: Duration,
    misses: Mutex<BTreeMap<NodeId, Misses>>,
}

#[derive(Clone, Copy, Debug)]
struct Misses {
    count: u32,
    last: Instant,
}

impl SlowNodes {
    /// `limit` is the time limit for an answer (`--receive.fallback-after`).
    pub fn new(limit: Duration) -> SlowNodes {
        SlowNodes { limit, misses: Mutex::default() }
    }

    pub fn answered(&self, node: NodeId) {
        self.misses.lock().remove(&node);
    }

    /// Records that a node did not answer in time. A pause of a node counts once, however many
    /// requests it delays.
    pub fn missed(&self, node: NodeId) {
        let now = Instant::now();
        let mut misses = self.misses.lock();
        let known = misses.get(&node).copied();
        if known.is_some_and(|known| now < known.last + self.limit) {
            return;
        }
        let count = known.map_or(1, |known| known.count.saturating_add(1));
        misses.insert(node, Misses { count, last: now });
        if count == MISSES_MAX {
            let seconds = PASSED_OVER.as_secs();
            tracing::warn!(%node, misses = count, seconds, "other nodes take a slow node's writes");
        }
    }

    /// Slow nodes, whose copies go to other nodes for now.
    pub fn passed_over(&self) -> BTreeSet<NodeId> {
        let misses = self.misses.lock();
        let slow = misses.iter().filter(|(_, misses)| misses.count >= MISSES_MAX);
        slow.filter(|(_, misses)| misses.last.elapsed() < PASSED_OVER).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const NODE: NodeId = NodeId(1);
    const LIMIT: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn three_misses_in_a_row_count_for_ten_seconds() {
        let slow = SlowNodes::new(LIMIT);
        for misses in 1..=3 {
            slow.missed(NODE);
            slow.missed(NODE);
            assert_eq!(slow.passed_over().contains(&NODE), misses == 3);
            advance(LIMIT).await;
        }
        advance(PASSED_OVER).await;
        assert!(slow.passed_over().is_empty());
        slow.missed(NODE);
        assert!(slow.passed_over().contains(&NODE), "it is still the same row");
        slow.answered(NODE);
        assert!(slow.passed_over().is_empty());
    }
}
