//! The choice of the voters, and quorums of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::NodeId;
use tokio::time::Instant;

/// Most nodes that vote. The others only follow the log.
pub const VOTERS_MAX: usize = 5;

/// The fewest voters that survive the loss of one. Smaller clusters have fewer.
const VOTERS_SAFE: usize = 3;

/// The voters: one set, or the old and the new set while they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    sets: Vec<BTreeSet<NodeId>>,
}

impl Voters {
    /// Voters in these sets, the newest last.
    pub fn new(sets: Vec<BTreeSet<NodeId>>) -> Voters {
        Voters { sets }
    }

    pub fn all(&self) -> BTreeSet<NodeId> {
        self.sets.iter().flatten().copied().collect()
    }

    /// One set, or the old and the new set.
    pub(crate) fn into_sets(self) -> Vec<BTreeSet<NodeId>> {
        self.sets
    }

    /// Whether exactly these nodes vote and the voters are not changing.
    pub fn are(&self, wanted: &BTreeSet<NodeId>) -> bool {
        self.sets.iter().eq([wanted])
    }

    /// Whether a majority of each set has `answered`.
    pub(crate) fn is_quorum(&self, answered: impl Fn(&NodeId) -> bool) -> bool {
        if journal::planted!("one-majority-for-two-voter-sets") {
            return has_majority(&self.all(), &answered);
        }
        !self.sets.is_empty() && self.sets.iter().all(|set| has_majority(set, &answered))
    }
}

fn has_majority(set: &BTreeSet<NodeId>, answered: &impl Fn(&NodeId) -> bool) -> bool {
    set.iter().filter(|id| answered(id)).count() > set.len() / 2
}

/// How well a node can vote, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The node answers and has the log.
    Able,
    /// The node votes now and has been silent for so long that it may be replaced.
    Silent,
    /// The node votes now, and a younger node has taken over its name: its disk is gone.
    Lost,
}

/// A node that may vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub id: NodeId,
    pub zone: String,
    /// Whether it takes writes. Other nodes come and go more often.
    pub receives: bool,
    pub votes: bool,
    /// How well it can vote.
    pub fitness: Fitness,
}

impl Candidate {
    /// A node that is down or removed, but may return with its disk. It is the last choice, and
    /// must not make a node that takes no writes a part of every quorum.
    pub fn absent(id: NodeId) -> Candidate {
        Candidate { id, zone: String::new(), receives: false, votes: true, fitness: Fitness::Lost }
    }
}

/// The largest odd number of voters that so many nodes have.
pub(crate) fn largest_odd(nodes: usize) -> usize {
    let most = nodes.min(VOTERS_MAX);
    if most.is_multiple_of(2) { most.saturating_sub(1) } else { most }
}

/// The nodes that should vote: able nodes that take writes, spread over zones, present voters
/// first. If they are fewer than [`VOTERS_SAFE`], other able nodes fill up, then silent and lost
/// ones. Nodes that take no writes are never a majority: operators give them no lasting disk.
/// Three vote in place of five if only they survive the loss of any zone.
pub(crate) fn choose(candidates: &[Candidate]) -> BTreeSet<NodeId> {
    let best = candidates.iter().filter(|c| c.fitness == Fitness::Able && c.receives).count();
    let receivers = candidates.iter().filter(|c| c.receives).count();
    let most = if receivers == 0 { VOTERS_MAX } else { 2 * receivers - 1 };
    let number = largest_odd(best.max(candidates.len().min(VOTERS_SAFE)).min(most));
    let mut chosen = best_of(candidates, number);
    if number > VOTERS_SAFE && !survives_a_zone(&chosen) {
        let fewer = best_of(candidates, VOTERS_SAFE);
        if survives_a_zone(&fewer) {
            chosen = fewer;
        }
    }
    chosen.iter().map(|c| c.id).collect()
}

fn survives_a_zone(voters: &[&Candidate]) -> bool {
    let in_zones = voters.iter().map(|one| voters.iter().filter(|v| v.zone == one.zone).count());
    in_zones.max().is_some_and(|most| most <= voters.len() / 2)
}

fn best_of(candidates: &[Candidate], number: usize) -> Vec<&Candidate> {
    let receivers = candidates.iter().filter(|c| c.receives).count();
    let mut chosen: Vec<&Candidate> = Vec::with_capacity(number);
    while chosen.len() < number {
        let others = chosen.iter().filter(|v| !v.receives).count();
        let takes_others = receivers == 0 || others < number / 2;
        let rest = candidates.iter().filter(|c| chosen.iter().all(|v| v.id != c.id));
        let rest = rest.filter(|c| c.receives || takes_others);
        let next = rest.min_by_key(|c| {
            let chosen_in_zone = chosen.iter().filter(|v| v.zone == c.zone).count();
            (c.fitness, !c.receives, chosen_in_zone, !c.votes, c.id)
        });
        let Some(next) = next else { break };
        chosen.push(next);
    }
    chosen
}

/// Since when nodes have not answered the leader. Every node records it, so that a new leader
/// knows.
#[derive(Debug, Default)]
pub struct Silence {
    since: BTreeMap<NodeId, Instant>,
    /// When this node first heard of each member.
    known: BTreeMap<NodeId, Instant>,
}

impl Silence {
    /// Records which of `nodes` are `live`. Without a lease `live` is `None`: this node then does
    /// not know which nodes are silent.
    pub fn update(&mut self, nodes: &BTreeSet<NodeId>, live: Option<&BTreeSet<NodeId>>) {
        let now = Instant::now();
        self.known.retain(|id, _| nodes.contains(id));
        nodes.iter().for_each(|id| _ = self.known.entry(*id).or_insert(now));
        let Some(live) = live else { return self.since.clear() };
        self.since.retain(|id, _| nodes.contains(id) && !live.contains(id));
        for id in nodes.difference(live) {
            self.since.entry(*id).or_insert(now);
        }
    }

    /// Time since a node went silent; `None` if it answers.
    pub fn of(&self, id: NodeId) -> Option<Duration> {
        self.since.get(&id).map(Instant::elapsed)
    }

    /// For how long this node has known a member.
    pub(crate) fn known_for(&self, id: NodeId) -> Duration {
        self.known.get(&id).map(Instant::elapsed).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
