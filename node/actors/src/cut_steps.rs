//! The steps by which the [cut worker](super::cut) moves samples out of the head.

use std::sync::Arc;
use std::time::Duration;

use blocks::agreed::try_again;
use env::error::NodeError;
use env::run_blocking;
use storage::cut::{Due, Pause, plan};
use storage::head::{HeadOwner, PartId};

use super::Services;

/// Time between two checks whether a part is due. Windows are cut `window_grace` after their end.
pub fn tick(window_grace: Duration) -> Duration {
    (window_grace / 4).clamp(Duration::from_millis(500), Duration::from_secs(30))
}

/// Cuts all parts that are due and returns the number of blocks.
pub(super) async fn cut_due(services: &Services, head: &HeadOwner, now_ms: i64) -> usize {
    let mut written = 0;
    head.observe_time(now_ms);
    for due in plan(&head.parts(), now_ms, &services.times.cut) {
        written += cut(services, head, due, now_ms).await.unwrap_or(0);
    }
    written
}

/// Cuts those of these parts that the head still has, also if their windows are open.
pub(super) async fn flush(
    services: &Services,
    head: &HeadOwner,
    parts: Vec<PartId>,
) -> Result<(), NodeError> {
    let now_ms = services.cluster.lease().cluster_time_ms();
    let now_ms = now_ms.ok_or_else(|| try_again("this node has no lease"))?;
    // The head must know which series are recent: it would forget the others.
    head.observe_time(now_ms);
    let mut present = head.damaged_parts();
    present.extend(head.parts().iter().map(|part| part.id));
    let mut outcome = Ok(0);
    for id in parts.into_iter().filter(|id| present.contains(id)) {
        outcome =
            outcome.and(cut(services, head, Due { id, turns_from_ms: i64::MIN }, now_ms).await);
    }
    outcome.map(drop)
}

/// Logs a failure, since the caller goes on: other parts must not stay in memory because of it.
async fn cut(
    services: &Services,
    head: &HeadOwner,
    due: Due,
    now_ms: i64,
) -> Result<usize, NodeError> {
    services.blocks.cut(head, due, now_ms, pause(services)).await.inspect_err(|error| {
        services.metrics.cut_failures.inc();
        tracing::error!(%error, "samples could not be written to a block; this is retried");
    })
}

/// Moves closed chunks from memory to disk. If that fails, the next spill tries again.
pub(super) async fn spill(services: &Services) {
    let head = services.head.clone();
    let spilled = run_blocking(&*services.threads, move || head.spill()).await;
    if let Err(error) = spilled.and_then(|spilled| Ok(spilled?)) {
        tracing::error!(%error, "closed chunks stay in memory for now");
    }
}

/// Pauses between writes to spare the disk. A node that is stopping has little time left for the
/// block, so then there are no pauses.
pub(super) fn pause(services: &Services) -> Pause {
    let threads = services.threads.clone();
    let readiness = services.readiness.clone();
    Arc::new(move |time| {
        if !readiness.is_stopping() {
            threads.pause(time);
        }
    })
}
