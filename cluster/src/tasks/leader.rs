//! The leader's heartbeats, with leases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::{Incarnation, NodeId};
use tokio::time::Instant;

use crate::lease::heartbeats::{Heartbeats, Progress, Round};
use crate::membership::Membership;
use crate::peers::Method;
use crate::voters::Voters;
use crate::wire::{Heartbeat, HeartbeatReply};

/// How often in a heartbeat the leader checks for its first quorum.
const STEPS_PER_HEARTBEAT: u32 = 20;

/// The incarnations that heartbeats report: all in the first rounds of a leader, later only new
/// ones. Each is reported in two rounds, because a heartbeat may get lost.
#[derive(Debug, Default)]
struct News {
    last: BTreeMap<NodeId, Incarnation>,
    before: BTreeMap<NodeId, Incarnation>,
}

impl News {
    /// The incarnations to report in this round, given all incarnations as they are now.
    fn next(
        &mut self,
        incarnations: BTreeMap<NodeId, Incarnation>,
    ) -> BTreeMap<NodeId, Incarnation> {
        let mut news = incarnations.clone();
        news.retain(|id, incarnation| self.before.get(id) != Some(incarnation));
        self.before = std::mem::replace(&mut self.last, incarnations);
        news
    }
}

/// Sends heartbeats whenever this node leads.
pub async fn run(membership: Arc<Membership>) {
    let step = membership.options.timings.heartbeat / STEPS_PER_HEARTBEAT;
    loop {
        if let Some(term) = membership.raft.leading() {
            lead_term(&membership, term).await;
        }
        tokio::time::sleep(step).await;
    }
}

async fn lead_term(membership: &Arc<Membership>, term: u64) {
    let leader = Arc::new(Mutex::new(new_leader(membership, term)));
    membership.record_progress(Progress::default());
    let mut applied = 0;
    let mut news = News::default();
    while membership.raft.leading() == Some(term) {
        membership.record_round(leader.lock().round() + 1);
        let index = *membership.raft.watch_index().borrow();
        let applied_before = std::mem::replace(&mut applied, index);
        let voters = membership.raft.voters();
        let nodes = members(membership);
        let state = membership.raft.state();
        let mut withheld = membership.withheld(&state, &membership.progress());
        withheld.retain(|id| !needs_lease(*id, membership.node_id(), &voters.all()));
        // A removed node stays in the Raft group for a while. Barriers would wait for its lease.
        let removed = nodes.iter().filter(|id| !state.members.contains_key(id));
        withheld.extend(removed.filter(|id| **id != membership.node_id() && state.is_complete()));
        let now = Instant::now();
        let heartbeats = leader.lock().next_round(Round {
            now,
            nodes: &nodes,
            voters: &voters,
            applied: applied_before,
            version: state.version,
            withheld: &withheld,
        });
        membership.record_progress(leader.lock().progress(now, &nodes));
        let granted = heartbeats.iter().any(|(_, heartbeat)| heartbeat.grant.is_some());
        let incarnations = news.next(membership.identity.incarnations());
        let files = membership.files.lock().report(&nodes);
        let faults = membership.reports.lock().report(&membership.lease.live());
        let pairs = membership.sightings.lock().clone();
        membership.heard_loads.lock().retain(|id, _| nodes.contains(id));
        // A node that has joined a stray may have no flags that tell it so.
        let is_stray = membership.votes_alone() && membership.may_be_stray();
        for (id, mut heartbeat) in heartbeats {
            heartbeat.grant.take_if(|_| is_stray);
            heartbeat.incarnations.clone_from(&incarnations);
            heartbeat.files.clone_from(&files);
            heartbeat.faults.clone_from(&faults);
            heartbeat.pairs.clone_from(&pairs);
            send(membership, &leader, id, heartbeat);
        }
        wait(membership, &leader, &voters, granted).await;
    }
    membership.heard_loads.lock().clear();
    membership.reports.lock().heard.clear();
}

/// Whether a node that is about to be removed still gets a lease. A voter first hands over its
/// vote. The leader changes nothing without a lease, so it could not even step down.
fn needs_lease(id: NodeId, leader: NodeId, voters: &BTreeSet<NodeId>) -> bool {
    id == leader || voters.contains(&id)
}

fn new_leader(membership: &Membership, term: u64) -> Heartbeats {
    let live = membership.lease.live();
    let members = members(membership);
    let down = match live.is_empty() {
        true => BTreeSet::new(),
        false => members.difference(&live).copied().collect(),
    };
    // A leader may restart within its term: it must not use a round number twice.
    let last_round = membership.last_round();
    Heartbeats::new(term, last_round, &membership.options.timings, down)
}

/// The nodes that get heartbeats: the members, and the nodes of the Raft group.
fn members(membership: &Membership) -> BTreeSet<NodeId> {
    let state = membership.raft.state();
    let known = state.members.keys().copied();
    known.chain(membership.raft.nodes().into_keys()).collect()
}

/// Waits for the next round. It begins early for a node's first lease in this term: the election
/// has used up much of the last one, and this leader may fail too.
async fn wait(membership: &Membership, leader: &Mutex<Heartbeats>, voters: &Voters, granted: bool) {
    let heartbeat = membership.options.timings.heartbeat;
    for _ in 0..STEPS_PER_HEARTBEAT {
        tokio::time::sleep(heartbeat / STEPS_PER_HEARTBEAT).await;
        let leader = leader.lock();
        if leader.answered_last_round(voters) && (!granted || leader.is_first_lease_due()) {
            return;
        }
    }
}

/// Sends one heartbeat in the background. The answer must arrive before the next round.
fn send(
    membership: &Arc<Membership>,
    leader: &Arc<Mutex<Heartbeats>>,
    id: NodeId,
    heartbeat: Heartbeat,
) {
    let round = heartbeat.round;
    if id == membership.node_id() {
        let answer = membership.take_heartbeat(id, &heartbeat);
        leader.lock().hear(id, round, Instant::now(), &answer);
        return record(membership, id, answer);
    }
    let Some(to) = membership.address_of(id) else { return };
    let membership = membership.clone();
    let leader = leader.clone();
    tokio::spawn(async move {
        let deadline = membership.options.timings.heartbeat;
        let call = membership.peers.call(Method::Heartbeat, id, &to, &heartbeat, deadline);
        let answer: Result<HeartbeatReply, _> = call.await;
        match answer {
            Ok(answer) if answer.term == heartbeat.term => {
                // First, so that the lease that follows from this answer comes with them.
                membership.add_sightings(&answer.pairs.news);
                leader.lock().hear(id, round, Instant::now(), &answer);
                membership.files.lock().heard.insert(id, answer.files.clone());
                record(&membership, id, answer);
            }
            Ok(answer) => tracing::info!(term = answer.term, "a node knows a later leader"),
            Err(status) => tracing::debug!(node = %id, error = status.message(), "no answer"),
        }
    });
}

fn record(membership: &Membership, id: NodeId, answer: HeartbeatReply) {
    membership.heard_loads.lock().insert(id, answer.load);
    membership.reports.lock().heard.insert(id, answer.faults);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnations(of: &[(u64, u64)]) -> BTreeMap<NodeId, Incarnation> {
        of.iter().map(|(id, incarnation)| (NodeId(*id), Incarnation(*incarnation))).collect()
    }

    #[test]
    fn a_leader_keeps_its_lease_after_it_has_handed_over_its_vote() {
        let [leader, voter, learner] = [1, 2, 3].map(NodeId);
        let voters = BTreeSet::from([voter]);
        let kept = [leader, voter, learner].map(|id| needs_lease(id, leader, &voters));
        assert_eq!(kept, [true, true, false]);
    }

    #[test]
    fn each_incarnation_is_reported_in_two_rounds() {
        let rounds = [
            (incarnations(&[(1, 1), (2, 1)]), incarnations(&[(1, 1), (2, 1)])),
            (incarnations(&[(1, 1), (2, 1)]), incarnations(&[(1, 1), (2, 1)])),
            (incarnations(&[(1, 1), (2, 1)]), incarnations(&[])),
            (incarnations(&[(1, 1), (2, 5)]), incarnations(&[(2, 5)])),
            (incarnations(&[(1, 4), (2, 5)]), incarnations(&[(1, 4), (2, 5)])),
            (incarnations(&[(1, 4), (2, 5)]), incarnations(&[(1, 4)])),
            (incarnations(&[(1, 4), (2, 5)]), incarnations(&[])),
        ];
        let mut news = News::default();
        for (round, (now, reported)) in rounds.into_iter().enumerate() {
            assert_eq!(news.next(now), reported, "round {round}");
        }
    }
}
