//! The leader's next step for each member: states, flushes and removal. Pure functions.
//!
//! | state | next step of the leader |
//! |---|---|
//! | joining | active, once it has no deleted tenant, and all know that queries must ask it |
//! | active | lost, if it is silent and a younger node has its name, or if it is silent for long |
//! | active, but damaged | healed, once the bucket has what all other replicas have |
//! | leaving | removed, once the bucket has its samples |
//! | lost | removed, once the bucket has what all other replicas have; joining, if it answers |
//!
//! A ring's next step: it opens, it ends a change of its copies, or it goes. A tenant that has
//! moved to another ring takes writes again once every node with a lease knows that.
//!
//! Before a member is removed or healed, every node with a lease must know its state (the
//! *barrier*), replicas must have uploaded what they have (the *flush*), and every node with a
//! lease must have listed the bucket since. Then a query misses nothing that the member had.

use std::collections::BTreeSet;
use std::time::Duration;

use journal::planted;
use proto::NodeId;

use crate::evaluators::Outages;
use crate::lease::heartbeats::Progress;
use crate::options::Keeping;
use crate::state::{
    Change, ClusterState, Command, CopiesChange, Evaluators, Hashring, Member, MemberState, VERSION,
};
use crate::voters::Silence;

/// How long a new node waits for an older one with its name, which still seems to be live, to be
/// silent.
const NAME_WAIT: Duration = Duration::from_secs(10);

/// What the leader knows besides the agreed state.
pub struct Known<'a> {
    pub state: &'a ClusterState,
    /// What all nodes have done.
    pub progress: &'a Progress,
    /// Which nodes are silent, and since when.
    pub silence: &'a Silence,
    /// The evaluators that were unreachable lately.
    pub outages: &'a Outages,
    /// The nodes that must hand over their votes before they are removed.
    pub vote: &'a BTreeSet<NodeId>,
    /// Cluster time, milliseconds since 1970.
    pub now_ms: i64,
    /// Silence after which a node is lost although no younger node has its name.
    pub replace_after: Duration,
    /// How long samples are kept where.
    pub keeping: Keeping,
}

impl Known<'_> {
    pub fn next(&self) -> Option<Command> {
        let rings = self.state.hashrings.values();
        let of_rings = rings.filter_map(|ring| self.next_of_ring(ring));
        let members = self.state.members.iter();
        let of_members = members.filter_map(|(id, member)| self.next_of(*id, member));
        let of_deletions = self.state.next_of_deletions(self.progress.applied, self.now_ms);
        let due = of_rings.chain(of_members).chain(self.next_of_moves()).chain(of_deletions);
        let mut due = due.chain(self.next_of_evaluators());
        // Some nodes may not be updated yet.
        due.find(|command| command.version() <= self.state.version)
    }

    /// Raises the agreed state to the newest version that all members apply. That may be older than
    /// this build's: a cluster that is founded by two releases must not stay without a version.
    ///
    /// A member that is down for long does not count, because it will be updated before it comes
    /// back. While no node serves, the cluster waits only `founding_wait` for it.
    pub(crate) fn next_version(&self, founding_wait: Duration) -> Option<Command> {
        let away_after = if self.state.is_supported() { self.replace_after } else { founding_wait };
        let is_away = |id: NodeId| {
            self.silence.of(id).is_some_and(|silent| self.state.is_lost(id) || silent >= away_after)
        };
        let present = self.state.members.keys().filter(|id| !is_away(**id));
        let applied = present.map(|id| self.progress.versions.get(id).copied().unwrap_or(0));
        let version = applied.fold(VERSION, u32::min);
        let unshipped = self.keeping.unshipped(self.now_ms);
        (version > self.state.version).then_some(Command::RaiseVersion { version, unshipped })
    }

    /// Gives a ring the copies that all its nodes ask for. Writes wait for this.
    pub(crate) fn next_raise(&self) -> Option<Change> {
        let mut rings = self.state.hashrings.values();
        let ring = rings.find(|ring| self.state.due_copies(ring).is_some())?;
        Some(Change::RaiseCopies { hashring: ring.name.clone(), time_ms: self.now_ms })
    }

    /// Records the time up to which nodes of 0.7 may have elected the servers of HA pairs.
    pub(crate) fn next_end_of_terms(&self) -> Option<Change> {
        self.state.has_terms_to_end().then_some(Change::EndTerms { time_ms: self.now_ms })
    }

    /// The next switch between counting nodes and counting zones. It waits for nodes that are down,
    /// so that a zone stays one failure until its last node is back or lost.
    pub(crate) fn next_switch(&self) -> Option<Change> {
        let applied = self.progress.applied;
        let ring = self.state.hashrings.values().find(|ring| {
            // To a new leader all nodes seem live at first.
            let is_up =
                |id| self.silence.of(id).is_none() && self.progress.versions.contains_key(&id);
            let are_all_up = ring.nodes.iter().all(|id| is_up(*id) || self.state.is_lost(*id));
            self.state.is_switch_due(ring, applied)
                && (are_all_up || self.state.is_switch_urgent(ring))
        })?;
        Some(Change::SwitchDomain { hashring: ring.name.clone(), applied, time_ms: self.now_ms })
    }

    /// A group gets another evaluator only when the former one knows of it, or has no lease.
    fn next_of_evaluators(&self) -> Option<Command> {
        let Evaluators { nodes, since, before } = &self.state.rules.evaluators;
        if before.is_some() {
            let is_known = self.progress.applied >= *since;
            return is_known.then_some(Command::OpenEvaluators { since: *since });
        }
        // To a new leader all nodes seem live at first.
        let wanted = self.state.rulers().filter(|id| {
            self.silence.of(*id).is_none()
                && (nodes.contains(id) || self.progress.versions.contains_key(id))
        });
        let wanted = self.outages.choose(wanted.collect());
        (wanted != *nodes).then_some(Command::SetEvaluators { after: *since, nodes: wanted })
    }

    fn next_of_moves(&self) -> Option<Command> {
        let applied = self.progress.applied;
        let last_ms = self.keeping.unshipped(self.now_ms).to_ms;
        let is_known = self.state.first_pending_move()? <= applied;
        is_known.then_some(Command::SettleMoves { applied, last_ms })
    }

    fn next_of_ring(&self, ring: &Hashring) -> Option<Command> {
        let hashring = ring.name.clone();
        if ring.opens_after > 0 {
            let is_known = self.progress.applied >= ring.opens_after;
            return is_known.then_some(Command::OpenRing { hashring });
        }
        if let Some(change) = ring.copies_change {
            return self.next_of_copies(ring, change);
        }
        let removed_ms = ring.removed_ms.first().copied().unwrap_or(i64::MIN);
        // Until then queries need the ring to know that the bucket has its samples.
        let is_past = self.now_ms > removed_ms.saturating_add(self.keeping.retention_ms);
        (ring.used && is_past && self.state.is_abandoned(ring))
            .then_some(Command::RemoveRing { hashring })
    }

    /// The next step of a change of the copies that an ack needs. Fewer copies only need a barrier:
    /// no query relies on more of them any more. For more copies, or copies in more zones, samples
    /// from before must have got into the bucket, or be past their retention.
    fn next_of_copies(&self, ring: &Hashring, change: CopiesChange) -> Option<Command> {
        if self.progress.applied < change.since {
            return None;
        }
        let hashring = ring.name.clone();
        let is_raised = change.to > ring.ack_copies || self.state.is_entering_zones(ring);
        if is_raised && self.keeping.has_bucket && change.flush == 0 {
            return Some(Command::FlushRing { hashring, since: change.since });
        }
        let ended = self.state.copies_flush_ended(ring);
        let is_expired = self.now_ms >= change.since_ms.saturating_add(self.keeping.retention_ms);
        let is_settled = !is_raised
            || ended.is_some_and(|ended| self.progress.listed >= ended)
            || !self.keeping.has_bucket && is_expired;
        let last_ms = self.keeping.unshipped(self.now_ms).to_ms;
        is_settled.then_some(Command::SettleCopies { hashring, since: change.since, last_ms })
    }

    fn next_of(&self, id: NodeId, member: &Member) -> Option<Command> {
        // A node of an earlier release responds between its crashes.
        let is_old = self.progress.versions.get(&id).is_some_and(|own| *own < self.state.version);
        let is_silent = self.silence.of(id).is_some() || is_old;
        let mut is_known = self.progress.applied >= member.since;
        if planted!("active-without-barrier") {
            is_known = true;
        }
        let may_join = !is_silent && is_known && self.state.tenants_to_clear(id).next().is_none();
        match member.state {
            MemberState::Joining if may_join && !self.awaits_loss(id) => {
                Some(self.step(id, member, MemberState::Active))
            }
            MemberState::Joining | MemberState::Active if self.is_newly_lost(id) => {
                Some(self.step(id, member, MemberState::Lost))
            }
            MemberState::Joining | MemberState::Active => self.healing(id, member),
            MemberState::Leaving if !self.has_uploaded(id) && self.is_newly_lost(id) => {
                Some(self.step(id, member, MemberState::Lost))
            }
            // To a new leader all nodes seem live at first.
            MemberState::Lost if !is_silent && self.progress.versions.contains_key(&id) => {
                Some(self.step(id, member, MemberState::Joining))
            }
            MemberState::Leaving | MemberState::Lost if !is_known => None,
            MemberState::Leaving | MemberState::Lost if self.wants_flush(id, member) => {
                Some(Command::Flush { node: id })
            }
            MemberState::Leaving | MemberState::Lost => self.removal(id, member),
        }
    }

    /// Whether an older node with the name of this one is about to be marked as lost. That comes
    /// first: then no sample counts as being on both.
    fn awaits_loss(&self, id: NodeId) -> bool {
        let active = self.state.members.iter().filter(|(_, m)| m.state == MemberState::Active);
        let mut older = active.map(|(other, _)| *other).filter(|o| self.state.replaces(id, *o));
        older.any(|other| match self.silence.of(other) {
            Some(_) => self.is_newly_lost(other),
            // It may have ended just now.
            None => self.silence.known_for(id) < NAME_WAIT,
        })
    }

    fn step(&self, node: NodeId, member: &Member, to: MemberState) -> Command {
        let from = member.state;
        Command::Step {
            node,
            from,
            to,
            time_ms: self.now_ms,
            unshipped: self.keeping.unshipped(self.now_ms),
        }
    }

    /// Whether a silent member becomes lost by itself: a younger node has its name, or it has been
    /// silent for long. Not if so many domains of its ring have silent, lost or damaged replicas
    /// that samples may be gone: then an operator has to say whose disks are gone.
    fn is_newly_lost(&self, id: NodeId) -> bool {
        let Some(silent) = self.silence.of(id) else { return false };
        let mut others =
            self.state.members.keys().filter(|other| self.silence.of(**other).is_none());
        let is_replaced = others.any(|other| self.state.replaces(*other, id));
        (is_replaced || silent >= self.replace_after) && self.are_few_missing(id)
    }

    /// The next step for a damaged member that takes part.
    fn healing(&self, id: NodeId, member: &Member) -> Option<Command> {
        if member.damage == 0 || self.progress.applied < member.damage {
            return None;
        }
        if self.wants_flush(id, member) {
            return Some(Command::Flush { node: id });
        }
        let is_healed =
            is_in_bucket(self.state, self.progress, id) || !has_samples(self.state, id, member);
        is_healed.then_some(Command::Healed { node: id, damage: member.damage })
    }

    fn are_few_missing(&self, id: NodeId) -> bool {
        let ring = self.state.ring_with(id).filter(|ring| ring.used);
        let lost = self.state.members.get(&id).filter(|member| !member.is_empty);
        let (Some(ring), Some(lost)) = (ring, lost) else { return true };
        let missing = self.state.replicas(ring).filter(|(other, member)| {
            let is_away = member.lacks_samples() || self.silence.of(*other).is_some();
            is_away && !member.is_empty && lost.may_share(member)
        });
        self.state.read_domains().count(missing.map(|(id, _)| id)) < ring.read_copies() as usize
    }

    /// Whether replicas must still be told to upload what they have because of this member.
    fn wants_flush(&self, id: NodeId, member: &Member) -> bool {
        member.flush == 0 && self.keeping.has_bucket && has_samples(self.state, id, member)
    }

    fn has_uploaded(&self, id: NodeId) -> bool {
        self.state.flush_ended(id).is_some()
    }

    fn removal(&self, node: NodeId, member: &Member) -> Option<Command> {
        let is_free = !self.vote.contains(&node) && self.progress.without_lease.contains(&node);
        let is_withheld =
            withheld(self.state, self.progress, self.keeping, self.now_ms).contains(&node);
        (is_free && is_withheld).then(|| Command::Remove {
            node,
            from: member.state,
            last_ms: self.keeping.unshipped(self.now_ms).to_ms,
        })
    }
}

/// Members that are about to be removed, since nothing would be missing without them. They get no
/// lease any more, and do not vote.
pub(crate) fn withheld(
    state: &ClusterState,
    progress: &Progress,
    keeping: Keeping,
    now_ms: i64,
) -> BTreeSet<NodeId> {
    let leaving = state.members.iter().filter(|(_, member)| {
        let is_leaving = matches!(member.state, MemberState::Leaving | MemberState::Lost);
        is_leaving && progress.applied >= member.since
    });
    let dispensable = leaving.filter(|(id, member)| {
        // Without a bucket its samples have no other place, until they are past their retention.
        let is_expired = now_ms >= member.since_ms.saturating_add(keeping.retention_ms);
        is_in_bucket(state, progress, **id)
            || !has_samples(state, **id, member)
            || !keeping.has_bucket && is_expired
    });
    dispensable.map(|(id, _)| *id).collect()
}

fn has_samples(state: &ClusterState, id: NodeId, member: &Member) -> bool {
    !member.is_empty && state.ring_with(id).is_some_and(|ring| ring.used)
}

/// Whether the bucket has what the cluster would miss without this member, and every node with a
/// lease has seen it there.
fn is_in_bucket(state: &ClusterState, progress: &Progress, id: NodeId) -> bool {
    let mut ended = state.flush_ended(id);
    let mut listed = progress.listed;
    if planted!("remove-before-flush") {
        ended = state.members.get(&id).map(|member| member.flush).filter(|flush| *flush > 0);
    }
    if planted!("remove-without-lists") {
        listed = u64::MAX;
    }
    ended.is_some_and(|ended| listed >= ended)
}

#[cfg(test)]
pub(crate) mod tests;
