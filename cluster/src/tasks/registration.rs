//! Registers this node and updates its registration.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::error::ClusterError;
use crate::membership::Membership;
use crate::state::{Answer, Command, MemberState};

/// Pause after a refusal, in heartbeats.
const REFUSED_PAUSE_HEARTBEATS: u32 = 5;

/// Registers the node at each start, whenever the agreed state differs from it, and when it has had
/// no lease for long: then the others may have removed it. A node that was drained registers only
/// at its next start. One that starts during its drain finishes that, and joins again.
pub async fn run(membership: Arc<Membership>) {
    let mut changes = membership.raft.watch();
    let mut has_taken_part = false;
    loop {
        let state = changes.borrow_and_update().clone();
        membership.peers.learn_members(&state);
        let is_registered = membership.is_registered(&state);
        let me = state.members.get(&membership.node_id());
        let is_leaving = me.is_some_and(|me| me.state == MemberState::Leaving);
        let mut drain = *membership.drain.lock();
        if is_registered {
            has_taken_part |= !is_leaving;
            drain.is_asked = is_leaving && has_taken_part;
        }
        drain.is_removed = match me {
            None => drain.is_asked,
            Some(_) if !is_leaving || membership.lease.is_granted() => false,
            Some(_) => drain.is_removed && drain.is_asked || is_removed(&membership).await,
        };
        *membership.drain.lock() = drain;
        let is_known = is_registered
            && !state.lacks_flags_of(membership.node_id())
            && !membership.is_forgotten()
            && !drain.is_removed;
        let pause = match is_known || drain.is_asked {
            true => Duration::MAX,
            false => register(&membership).await,
        };
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause.min(membership.options.timings.discover * 4)) => {}
        }
    }
}

/// Asks the voters. A removed node gets no more entries, so its own state does not show it.
async fn is_removed(membership: &Membership) -> bool {
    let others =
        membership.raft.voters().all().into_iter().filter(|id| *id != membership.node_id());
    let answers = others.map(|id| async move {
        membership.ask(id, &membership.address_of(id)?).await.ok()?.is_member
    });
    join_all(answers).await.contains(&Some(false))
}

/// One attempt; returns how long to wait for the state to have the registration.
async fn register(membership: &Membership) -> Duration {
    let timings = &membership.options.timings;
    if membership.identity.cluster_id().is_none() {
        return timings.discover;
    }
    let command = Command::RegisterMember(membership.registration());
    match membership.propose(command).await {
        Ok(Answer::Done) => {
            membership.note("");
            warn_of_more_copies(membership);
            timings.heartbeat
        }
        Ok(Answer::Refused(reason)) | Err(ClusterError::Refused(reason)) => {
            membership.note(&format!("the cluster refused this node: {reason}"));
            timings.heartbeat * REFUSED_PAUSE_HEARTBEATS
        }
        Err(error) => {
            membership.note(&format!("not registered yet: {error}"));
            timings.discover
        }
    }
}

fn warn_of_more_copies(membership: &Membership) {
    let asked = membership.options.replication_factor;
    let state = membership.raft.state();
    let Some(ring) = state.hashrings.get(&membership.options.hashring) else { return };
    if ring.replication_factor > asked {
        tracing::warn!(
            hashring = ring.name,
            kept = ring.replication_factor,
            asked,
            "the hashring keeps its replication factor; only `granary ring set` lowers it"
        );
    }
}
