//! Cuts all parts early when the head is nearly full: their samples, and series that have sent none
//! for long, make room.

use std::time::Duration;

use env::run_blocking;
use storage::head::{CUT_PERCENT, HeadOwner, MemoryUse};
use tokio::time::Instant;

use super::Services;
use super::cut_steps::{flush, spill};

/// Least time between two early cuts. It is also how long the head keeps series without samples.
const EVERY: Duration = Duration::from_secs(600);
/// The same while samples of known series may soon be refused.
const EVERY_MIN: Duration = Duration::from_secs(60);
/// From here on that is so, in percent of the head's limit.
const URGENT_PERCENT: u64 = 95;
/// A spill that ends below this makes the cut unnecessary, in percent of the head's limit.
const SPILLED_PERCENT: u64 = CUT_PERCENT - 5;
/// Longest time between two early cuts.
const EVERY_MAX: Duration = Duration::from_secs(7_200);

#[derive(Debug, Default)]
pub(super) struct EarlyCut {
    /// When the last one ended.
    ended: Option<Instant>,
    /// How many of the last ones made too little room: live series stay.
    in_vain: u32,
}

impl EarlyCut {
    /// Cuts if the head is nearly full; whether there may be blocks to upload.
    pub(super) async fn advance(&mut self, services: &Services, head: &HeadOwner) -> bool {
        let before = head.memory();
        if !is_due(before, self.ended.map(|ended| ended.elapsed()), self.in_vain) {
            return false;
        }
        // Without a lease there is no cluster time, and nothing is cut.
        if services.cluster.lease().cluster_time_ms().is_none() {
            return false;
        }
        spill(services).await;
        if head.memory().percent() < SPILLED_PERCENT {
            return false;
        }
        // After a failure, the other parts have still made room.
        let _ = flush(services, head, head.parts().iter().map(|part| part.id).collect()).await;
        let owner = head.clone();
        match run_blocking(&*services.threads, move || owner.forget_idle()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "series without samples stay in the head"),
            Err(error) => tracing::error!(%error, "series without samples stay in the head"),
        }
        tracing::warn!(
            before = before.bytes,
            now = head.memory().bytes,
            limit = before.bytes_max,
            "memory for series was nearly full (--head.bytes-max): blocks were cut early"
        );
        self.ended = Some(Instant::now());
        let is_in_vain = head.memory().percent() >= CUT_PERCENT;
        self.in_vain = if is_in_vain { self.in_vain + 1 } else { 0 };
        true
    }
}

/// Whether to cut now, so long after the last early cut. Each one costs a block for each tenant, so
/// the node waits twice as long after each that made too little room.
fn is_due(memory: MemoryUse, waited: Option<Duration>, in_vain: u32) -> bool {
    let every = if memory.percent() >= URGENT_PERCENT { EVERY_MIN } else { EVERY };
    let every = every.saturating_mul(1 << in_vain.min(16)).min(EVERY_MAX);
    memory.percent() >= CUT_PERCENT && waited.is_none_or(|waited| waited >= every)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_full_head_is_cut_at_once_and_then_now_and_then() {
        let table = [
            (79, None, 0, false),
            (80, None, 0, true),
            (94, Some(599), 0, false),
            (94, Some(600), 0, true),
            (94, Some(1_199), 1, false),
            (94, Some(7_200), 9, true),
            (95, Some(59), 0, false),
            (95, Some(60), 0, true),
            (95, Some(120), 2, false),
            (120, Some(60), 0, true),
            (50, Some(6_000), 0, false),
        ];
        for (bytes, waited, in_vain, expected) in table {
            let memory = MemoryUse { bytes, bytes_max: 100 };
            let due = is_due(memory, waited.map(Duration::from_secs), in_vain);
            assert_eq!(due, expected, "{bytes} % after {waited:?} s");
        }
    }
}
