//! Advances the node's incarnation and persists those of the others, so that an old copy of a disk
//! can be recognised.

use std::sync::Arc;

use tokio::time::{Instant, sleep, sleep_until};

use crate::error::ClusterError;
use crate::membership::Membership;

/// Time between two advances, in heartbeats of the leader.
const ADVANCE_HEARTBEATS: u32 = 10;
/// How often in a heartbeat the incarnations of other nodes are persisted at most.
const KEEPS_PER_HEARTBEAT: u32 = 4;

/// Runs until the incarnation cannot be persisted; returns the error.
pub async fn run(membership: Arc<Membership>) -> ClusterError {
    let heartbeat = membership.options.timings.heartbeat;
    let mut advance_at = Instant::now() + heartbeat * ADVANCE_HEARTBEATS;
    loop {
        tokio::select! {
            biased;
            () = sleep_until(advance_at) => {
                if let Err(error) = advance(&membership).await {
                    return error;
                }
                advance_at = Instant::now() + heartbeat * ADVANCE_HEARTBEATS;
            }
            () = membership.identity.increased() => {
                keep(&membership).await;
                sleep(heartbeat / KEEPS_PER_HEARTBEAT).await;
            }
        }
    }
}

async fn advance(membership: &Membership) -> Result<(), ClusterError> {
    // Without a lease the node promises nothing that an old copy could lack. And a node that runs
    // on an old copy must be refused before its incarnation advances.
    match membership.lease.is_granted() {
        true => membership.advance_incarnation().await,
        false => Ok(()),
    }
}

/// Persists other nodes' incarnations as soon as this node knows them: all nodes may lose power at
/// once. If the write fails, they stay in memory and go out with the next write.
async fn keep(membership: &Membership) {
    if let Err(error) = membership.keep_incarnations().await {
        tracing::warn!(%error, "the incarnations of other nodes could not be persisted");
    }
}
