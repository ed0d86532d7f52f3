//! I7: Raft is safe.
//!
//! - *Election safety*: a term has at most one leader. A term is a number and the node that leads
//!   it or asked for votes in it, as in the product's Raft.
//! - *Votes*: a node's vote never goes back, even over a restart.
//! - *Monotone*: while a node runs, its committed and applied indexes never go back.
//! - *Order*: purged, applied, committed and last index of a node are in this order, and its
//!   snapshot covers the purged entries.
//! - *Log matching*: entries with the same index and term are equal, and so are all before them.
//! - *Committed on a quorum*: a committed entry is on a majority of voters, and durable on the
//!   disks of a majority.
//! - *Committed for ever*: a committed entry never changes.
//! - *Leader completeness*: the leader of a later term has every committed entry.
//! - *State machine safety*: nodes that applied the same entries have the same state and
//!   membership.
//! - *Lost voters*: a lost node that was removed from the voters does not vote while it is lost.
//! - *Leases*: a leader gives leases only while it hears a majority of the voters; while they
//!   change, a majority of both sets.
//! - *Old disks*: a node on an old copy of its disk may have forgotten a vote. It takes no part in
//!   the cluster and gets no lease.
//!
//! Observe all nodes at the same time and often, because changes in between are missed. Quorums are
//! counted only if all voters are observed.

use std::collections::{BTreeMap, BTreeSet};

use crate::violation::Violation;

/// A number, and the node that leads the term or asked for votes in it.
pub type Term = (u64, u64);
/// The term of an entry, and a hash over its content.
pub type EntryHash = (Term, u64);

/// A node's Raft state at a time. Indexes are 0 before any entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftSeen {
    pub node: u64,
    /// Number of its start.
    pub boot: u64,
    /// The last term that it voted in or follows.
    pub vote: Term,
    /// Whether it leads this term, as far as it knows.
    pub is_leader: bool,
    /// Term and index of its last entry.
    pub last: (Term, u64),
    /// Last index that it knows to be committed.
    pub committed: u64,
    /// Last index that it has applied.
    pub applied: u64,
    /// Last index that it has purged.
    pub purged: u64,
    /// Its other entries, by index.
    pub entries: BTreeMap<u64, EntryHash>,
    /// Hash over its state machine.
    pub state_hash: u64,
    /// Last applied index in its cache, and a hash over the cached state and membership.
    pub cached: Option<(u64, u64)>,
    /// Last index in its snapshot; `None` if it was not read.
    pub snapshot: Option<u64>,
    /// The voters of its last membership; empty while the voters change.
    pub voters: BTreeSet<u64>,
    /// Lost nodes according to its state machine.
    pub lost: BTreeSet<u64>,
}

/// An entry that a node knew to be committed.
#[derive(Clone, Copy, Debug)]
struct Committed {
    entry: EntryHash,
    /// The least term of a node that knew.
    known_in_term: Term,
    node: u64,
}

/// All observations so far.
#[derive(Clone, Debug, Default)]
pub struct RaftHistory {
    leaders: BTreeMap<Term, u64>,
    /// The last observation of each node, also from before a restart.
    last: BTreeMap<u64, RaftSeen>,
    entries: BTreeMap<(u64, Term), (u64, u64)>,
    committed: BTreeMap<u64, Committed>,
    states: BTreeMap<u64, (u64, u64)>,
    cached: BTreeMap<u64, (u64, u64)>,
    /// By node: lost nodes without a vote in one of its memberships.
    retired: BTreeMap<u64, BTreeSet<u64>>,
}

fn broken<T>(at_ms: i64, text: String) -> Result<T, Violation> {
    Err(Violation::new("I7", format!("at {at_ms}: {text}")))
}

impl RaftHistory {
    /// Checks the state of all running nodes at one time.
    pub fn observe(&mut self, at_ms: i64, nodes: &[&RaftSeen]) -> Result<(), Violation> {
        // A node that is as it was has passed the checks that look at it alone.
        let (changed, same): (Vec<&RaftSeen>, Vec<&RaftSeen>) =
            nodes.iter().partition(|seen| self.last.get(&seen.node) != Some(**seen));
        for seen in &changed {
            self.check_progress(at_ms, seen)?;
            self.check_entries(at_ms, seen)?;
            self.check_election(at_ms, seen)?;
            self.check_state(at_ms, seen)?;
            self.check_voters(at_ms, seen)?;
        }
        for (index, seen) in changed.iter().enumerate() {
            for other in changed[index + 1..].iter().chain(&same) {
                check_matching(at_ms, seen, other)?;
            }
        }
        changed.iter().try_for_each(|seen| self.check_quorum(at_ms, seen, nodes))?;
        changed.iter().try_for_each(|seen| self.check_commits(at_ms, seen))?;
        nodes.iter().try_for_each(|seen| self.check_leader(at_ms, seen))?;
        self.last.extend(changed.iter().map(|seen| (seen.node, (*seen).clone())));
        Ok(())
    }

    /// The last index that any node knew to be committed; 0 before the first.
    pub fn last_committed(&self) -> u64 {
        self.committed.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Number of terms with a leader.
    pub fn terms_led(&self) -> usize {
        self.leaders.len()
    }

    fn check_progress(&self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        let RaftSeen { node, purged, applied, committed, last, .. } = seen;
        if !(purged <= applied && applied <= committed && *committed <= last.1) {
            let order = format!("purged {purged}, applied {applied}, committed {committed}");
            return broken(at_ms, format!("node {node} has {order}, last {}", last.1));
        }
        if let Some(snapshot) = seen.snapshot.filter(|snapshot| snapshot < purged) {
            let text = format!("node {node} purged up to {purged}, its snapshot is {snapshot}");
            return broken(at_ms, text);
        }
        let Some(before) = self.last.get(node) else { return Ok(()) };
        if seen.vote < before.vote {
            let was = before.vote;
            let is = seen.vote;
            return broken(at_ms, format!("node {node} went from vote {was:?} to {is:?}"));
        }
        let went_back = seen.applied < before.applied || seen.committed < before.committed;
        if seen.boot == before.boot && went_back {
            let was = (before.applied, before.committed);
            let is = (seen.applied, seen.committed);
            return broken(
                at_ms,
                format!("node {node} went from applied and committed {was:?} to {is:?}"),
            );
        }
        Ok(())
    }

    fn check_entries(&mut self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        for (index, (term, hash)) in &seen.entries {
            let first = (*hash, seen.node);
            let (known, by) = *self.entries.entry((*index, *term)).or_insert(first);
            if known != *hash {
                let text =
                    format!("entry {index} of term {term:?} differs on {by} and {}", seen.node);
                return broken(at_ms, text);
            }
        }
        Ok(())
    }

    fn check_election(&mut self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        if !seen.is_leader {
            return Ok(());
        }
        let leader = *self.leaders.entry(seen.vote).or_insert(seen.node);
        if leader != seen.node {
            let text = format!("{leader} and {} both lead term {:?}", seen.node, seen.vote);
            return broken(at_ms, text);
        }
        Ok(())
    }

    fn check_state(&mut self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        let first = (seen.state_hash, seen.node);
        let (known, by) = *self.states.entry(seen.applied).or_insert(first);
        if known != seen.state_hash {
            let node = seen.node;
            let applied = seen.applied;
            let text = format!("{node} and {by} applied up to {applied} and differ");
            return broken(at_ms, text);
        }
        let Some((applied, hash)) = seen.cached else { return Ok(()) };
        let (known, by) = *self.cached.entry(applied).or_insert((hash, seen.node));
        if known != hash {
            let node = seen.node;
            let text = format!("{node} and {by} cached state and membership up to {applied}");
            return broken(at_ms, format!("{text} and differ"));
        }
        Ok(())
    }

    fn check_voters(&mut self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        // Voters count once they are in the log, and states once they are applied. A node that
        // catches up has the vote of one that joined again before it has applied that join.
        if seen.voters.is_empty() || seen.applied < seen.last.1 {
            return Ok(());
        }
        let retired = self.retired.entry(seen.node).or_default();
        let mut lost = seen.voters.intersection(&seen.lost);
        if let Some(again) = lost.find(|id| retired.contains(*id)) {
            return broken(
                at_ms,
                format!("{again} was lost, and votes again as {} has it", seen.node),
            );
        }
        // A lost node that answers again joins again, and may vote then.
        retired.retain(|id| seen.lost.contains(id));
        retired.extend(seen.lost.difference(&seen.voters));
        Ok(())
    }

    /// Newly committed entries are on a majority of voters.
    fn check_quorum(
        &self,
        at_ms: i64,
        seen: &RaftSeen,
        nodes: &[&RaftSeen],
    ) -> Result<(), Violation> {
        let voters: Vec<_> =
            nodes.iter().copied().filter(|n| seen.voters.contains(&n.node)).collect();
        let is_agreed = voters.iter().all(|voter| voter.voters == seen.voters);
        if voters.is_empty() || voters.len() != seen.voters.len() || !is_agreed {
            return Ok(());
        }
        for (index, entry) in seen.entries.range(..=seen.committed) {
            if self.committed.contains_key(index) {
                continue;
            }
            let count = voters
                .iter()
                .filter(|n| n.purged >= *index || n.entries.get(index) == Some(entry))
                .count();
            if count * 2 <= voters.len() {
                let node = seen.node;
                let all = voters.len();
                let text = format!("{node} committed entry {index}, which {count} of {all} have");
                return broken(at_ms, text);
            }
        }
        Ok(())
    }

    fn check_commits(&mut self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        for (index, entry) in seen.entries.range(..=seen.committed) {
            let now = Committed { entry: *entry, known_in_term: seen.vote, node: seen.node };
            let known = self.committed.entry(*index).or_insert(now);
            if known.entry != *entry {
                let text = format!(
                    "entry {index} was committed as {:?} by {} and is {entry:?} on {}",
                    known.entry, known.node, seen.node
                );
                return broken(at_ms, text);
            }
            known.known_in_term = known.known_in_term.min(seen.vote);
        }
        Ok(())
    }

    fn check_leader(&self, at_ms: i64, seen: &RaftSeen) -> Result<(), Violation> {
        if !seen.is_leader {
            return Ok(());
        }
        for (index, committed) in self.committed.range(seen.purged + 1..) {
            let is_there = seen.entries.get(index) == Some(&committed.entry);
            if committed.known_in_term < seen.vote && !is_there {
                let leader = seen.node;
                let term = seen.vote;
                let text = format!(
                    "{leader} leads term {term:?} without entry {index}, which {} knew as committed",
                    committed.node
                );
                return broken(at_ms, text);
            }
        }
        Ok(())
    }
}

/// Checks that a committed entry is durable on a majority of voters. `durable` has, for each voter,
/// the last index that a power cut now would leave in its log.
pub fn check_durable(
    at_ms: i64,
    index: u64,
    durable: &BTreeMap<u64, u64>,
) -> Result<(), Violation> {
    let count = durable.values().filter(|last| **last >= index).count();
    if count * 2 > durable.len() || durable.is_empty() {
        return Ok(());
    }
    broken(at_ms, format!("entry {index} is committed, and logs are durable up to {durable:?}"))
}

/// How long a lease lasts, milliseconds.
const LEASE_MS: i64 = 10_000;
/// How long answers may be on their way after a leader lost its quorum, milliseconds.
const ANSWER_MS_MAX: i64 = 4_000;

/// Checks a leader's own lease. `quorum_ms` is when it could last reach a quorum.
pub fn check_lease(at_ms: i64, node: &str, until_ms: i64, quorum_ms: i64) -> Result<(), Violation> {
    if until_ms <= quorum_ms + ANSWER_MS_MAX + LEASE_MS {
        return Ok(());
    }
    let text =
        format!("{node} leads with a lease until {until_ms}, and reached no quorum of voters");
    broken(at_ms, format!("{text} since {quorum_ms}"))
}

/// If two logs agree on the term of an entry, they agree on all before it.
fn check_matching(at_ms: i64, a: &RaftSeen, b: &RaftSeen) -> Result<(), Violation> {
    let mut is_matched = false;
    for (index, (term, hash)) in a.entries.iter().rev() {
        let Some((other_term, other_hash)) = b.entries.get(index) else { continue };
        if is_matched && (term, hash) != (other_term, other_hash) {
            let text =
                format!("{} and {} differ in entry {index} below one they share", a.node, b.node);
            return broken(at_ms, text);
        }
        is_matched |= term == other_term;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
