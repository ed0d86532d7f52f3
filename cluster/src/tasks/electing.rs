//! The leader switches HA pairs to their standbys, and forgets idle ones.

use std::sync::Arc;

use crate::membership::Membership;
use crate::pairs::election::{Election, Round};
use crate::raft::Written;
use crate::state::{Change, PairChange, PairKey};

/// Runs two rounds in each heartbeat while this node leads.
pub async fn run(membership: Arc<Membership>) {
    let mut election = Election::default();
    loop {
        tokio::time::sleep(membership.options.timings.heartbeat / 2).await;
        if membership.raft.leading().is_none() {
            election = Election::default();
            continue;
        }
        for (key, change) in next_changes(&membership, &mut election) {
            if let PairChange::Close { successor, .. } = &change {
                let pair = key.name();
                tracing::info!(tenant = key.tenant(), pair, successor, "a standby takes over");
            }
            if let Written::Unknown(why) = membership.raft.write(Change::Pair(key, change)).await {
                tracing::info!(why, "an HA pair is not changed yet");
                break;
            }
        }
    }
}

fn next_changes(membership: &Membership, election: &mut Election) -> Vec<(PairKey, PairChange)> {
    let lease = &membership.lease;
    let Some(now_ms) = lease.cluster_time_ms().filter(|_| lease.valid()) else { return Vec::new() };
    let state = membership.raft.state();
    let without_lease = &membership.progress().without_lease;
    // Before the sightings, which then cover all writes up to the fence.
    let fenced = {
        let heard = membership.heard_fences.lock();
        let leased = state.members.keys().filter(|id| !without_lease.contains(id));
        leased.map(|id| heard.get(id).copied().unwrap_or(0)).min().unwrap_or(0)
    };
    let sightings = &membership.pairs.lock().sightings;
    let is_complete = without_lease.is_empty();
    election.changes(&Round { state: &state, sightings, fenced, is_complete, now_ms })
}
