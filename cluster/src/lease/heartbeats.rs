//! The leader's side: which nodes answer, which are down, and whether it may grant leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use journal::planted;
use proto::NodeId;
use tokio::time::Instant;

use super::clock::ClusterClock;
use super::shares::{self, Claims, Sharer, Shares};
use crate::files::MemberFiles;
use crate::options::Timings;
use crate::voters::Voters;
use crate::wire::{Grant, Heartbeat, HeartbeatReply, Reached};

/// The heartbeats of a leader in one term.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    term: u64,
    /// Last round before this term; ours are numbered from here.
    last_round_before: u64,
    round: u64,
    round_at: Instant,
    /// A round that takes longer shows that the leader itself has paused.
    round_max: Duration,
    down_after: Duration,
    /// Since the election or the last pause. Silence before that is not the nodes' fault.
    grace_since: Instant,
    /// Nodes that were silent already: they get no grace period.
    down_before: BTreeSet<NodeId>,
    heard: BTreeMap<NodeId, Heard>,
    /// When nodes last answered that they do not know this leader.
    unaware: BTreeMap<NodeId, Instant>,
    clock: ClusterClock,
    /// After this time without a grant a node surely has no lease.
    lease_max: Duration,
    /// When nodes were last granted a lease.
    granted: BTreeMap<NodeId, Instant>,
    /// When a quorum first answered. Nodes may have a lease of the previous leader from before.
    quorum_at: Option<Instant>,
    /// See [`Progress::applied`].
    applied_by_all: u64,
    /// The entry that nodes had to have applied for a lease in the last round.
    required: u64,
    /// What nodes answered about their shares of limits.
    claims: BTreeMap<NodeId, Claims>,
    /// The last shares that nodes were sent, with the round.
    sent: BTreeMap<NodeId, (u64, Shares)>,
}

/// What a round of heartbeats depends on.
#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    /// When it begins.
    pub now: Instant,
    /// The nodes that get a heartbeat.
    pub nodes: &'a BTreeSet<NodeId>,
    pub voters: &'a Voters,
    /// The last entry that the leader had applied one heartbeat ago.
    pub applied: u64,
    /// The version of the agreed state. Nodes that cannot apply it get no lease.
    pub version: u32,
    /// Nodes that get no lease any more, because they are removed, or about to be.
    pub withheld: &'a BTreeSet<NodeId>,
}

/// What the leader knows of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// All nodes with a lease have applied the log up to this entry.
    pub applied: u64,
    /// All nodes with a lease have listed the bucket since they applied this entry.
    pub listed: u64,
    /// A node with a lease that has not listed it since a later entry.
    pub listed_least: Option<NodeId>,
    /// Nodes that surely have no lease.
    pub without_lease: BTreeSet<NodeId>,
    /// Nodes that are up, but count as down because Raft has not told them of this leader.
    pub unaware: BTreeSet<NodeId>,
    /// The version that nodes can apply, as far as they answered this leader.
    pub versions: BTreeMap<NodeId, u32>,
}

/// The last answer of a node.
#[derive(Clone, Copy, Debug)]
struct Heard {
    round: u64,
    /// Whether it is the node's first answer in this term.
    is_first: bool,
    at: Instant,
    wall_ms: i64,
    reached: Reached,
}

impl Heard {
    /// The node's wall clock now: as it was, and the time since.
    fn wall_ms_at(&self, now: Instant) -> i64 {
        let passed = now.saturating_duration_since(self.at).as_millis();
        self.wall_ms.saturating_add(i64::try_from(passed).unwrap_or(i64::MAX))
    }
}

impl Heartbeats {
    /// Begins a term, or goes on with it after a restart. Rounds are numbered after
    /// `last_round_before`, which is higher than all rounds of the leader's earlier incarnations,
    /// so that answers to those do not count here. Nodes that are not in `down_before` count as
    /// live until `down_after` has passed.
    pub fn new(
        term: u64,
        last_round_before: u64,
        timings: &Timings,
        down_before: BTreeSet<NodeId>,
    ) -> Heartbeats {
        Heartbeats {
            term,
            last_round_before,
            round: last_round_before,
            round_at: Instant::now(),
            round_max: 2 * timings.heartbeat,
            down_after: timings.down_after,
            grace_since: Instant::now(),
            down_before,
            heard: BTreeMap::new(),
            unaware: BTreeMap::new(),
            clock: ClusterClock::default(),
            lease_max: timings.lease + 2 * timings.heartbeat,
            granted: BTreeMap::new(),
            quorum_at: None,
            applied_by_all: 0,
            required: 0,
            claims: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    pub fn round(&self) -> u64 {
        self.round
    }

    pub fn hear(&mut self, id: NodeId, round: u64, now: Instant, answer: &HeartbeatReply) {
        if let Some(known) = answer.known {
            let stood = Duration::from_millis(known.stood_ms);
            self.clock.follow(known.time_ms, now.checked_sub(stood).unwrap_or(now));
        }
        if answer.is_unaware {
            self.unaware.insert(id, now);
        }
        let newer = self.heard.get(&id).is_none_or(|h| h.round <= round);
        // A node that does not know this leader may still go by the leases of the last one.
        if newer && round <= self.round && !answer.is_unaware {
            let HeartbeatReply { wall_ms, reached, .. } = *answer;
            let is_first = !self.heard.contains_key(&id);
            self.heard.insert(id, Heard { round, is_first, at: now, wall_ms, reached });
            match &answer.claims {
                Some(claims) => self.claims.insert(id, claims.clone()),
                None => self.claims.remove(&id),
            };
            if self.sent.get(&id).is_some_and(|(sent_in, _)| *sent_in <= round) {
                self.sent.remove(&id);
            }
        }
    }

    /// Begins a round and returns a heartbeat for each node. If a quorum answered the last round,
    /// the nodes that answered it and have nearly all of the log get leases.
    pub fn next_round(&mut self, round: Round<'_>) -> Vec<(NodeId, Heartbeat)> {
        let Round { now, nodes, voters, .. } = round;
        let may_grant = self.round > self.last_round_before && self.answered_last_round(voters);
        if may_grant {
            self.quorum_at.get_or_insert(now);
        }
        self.applied_by_all = self.progress(now, nodes).applied;
        let time = if may_grant { self.time(now, voters) } else { None };
        self.excuse_pause(now, nodes);
        let live = self.live(now, nodes);
        let able = nodes
            .iter()
            .filter(|id| !round.withheld.contains(id) && self.keeps_up(**id, round.version));
        let able: BTreeSet<NodeId> = able.copied().collect();
        let mut shares = self.next_shares(now, nodes);
        self.granted.retain(|id, at| {
            nodes.contains(id) || now.saturating_duration_since(*at) < self.lease_max
        });
        self.unaware.retain(|_, at| now.saturating_duration_since(*at) < self.down_after);
        self.round += 1;
        self.required = self.applied_by_all.max(round.applied);
        let mut heartbeats = Vec::with_capacity(nodes.len());
        for id in nodes {
            let heard = self.heard.get(id).filter(|_| able.contains(id));
            let grant = time.zip(heard).map(|(cluster_time_ms, heard)| Grant {
                heard_round: heard.round,
                cluster_time_ms,
                live: live.clone(),
                shares: Some(shares.remove(id).unwrap_or_default()),
            });
            if let Some(Grant { shares: Some(shares), .. }) = &grant {
                self.granted.insert(*id, now);
                self.sent.insert(*id, (self.round, shares.clone()));
            }
            let heartbeat = Heartbeat {
                term: self.term,
                round: self.round,
                grant,
                applied: self.required,
                incarnations: BTreeMap::new(),
                files: MemberFiles::default(),
                faults: BTreeMap::new(),
                pairs: BTreeMap::new(),
            };
            heartbeats.push((*id, heartbeat));
        }
        heartbeats
    }

    /// Whether a node answered the last round, and had applied what it needed for a lease then.
    /// Builds before version 1 check only by themselves.
    fn keeps_up(&self, id: NodeId, version: u32) -> bool {
        self.heard.get(&id).is_some_and(|heard| {
            let Reached { version: able, applied, .. } = heard.reached;
            let has_applied = able == 0 || applied >= self.required;
            heard.round >= self.round && able >= version && has_applied
        })
    }

    /// Whether a node may have a lease, of this leader or of the previous one.
    fn may_have_lease(&self, id: NodeId, now: Instant) -> bool {
        let last = self.granted.get(&id).copied().or(self.quorum_at);
        last.is_none_or(|at| now.saturating_duration_since(at) < self.lease_max)
    }

    /// The shares of limits for the next leases. As long as a node may have a lease of the previous
    /// leader and has not told this one what it holds, all nodes keep what they have.
    fn next_shares(&self, now: Instant, nodes: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Shares> {
        let mut sharers = BTreeMap::new();
        let mut is_complete = true;
        for id in nodes.iter().chain(self.granted.keys()) {
            let answers = self.heard.get(id).is_some_and(|heard| heard.round >= self.round);
            let mut may_hold = self.may_have_lease(*id, now);
            if planted!("hand-out-held-shares") {
                may_hold = answers;
            }
            is_complete &= !may_hold || self.heard.contains_key(id);
            let Some(claims) = self.claims.get(id).filter(|_| may_hold || answers) else {
                continue;
            };
            let sent = self.sent.get(id).map(|(_, shares)| shares.clone());
            let mut sharer = Sharer { claims: claims.clone(), sent };
            if !may_hold {
                sharer.claims.held = Shares::default();
                sharer.sent = None;
            }
            sharers.insert(*id, sharer);
        }
        match is_complete {
            true => shares::divide_all(&sharers),
            false => sharers.into_iter().map(|(id, sharer)| (id, sharer.claims.held)).collect(),
        }
    }

    /// What is known of these nodes. Until a quorum has answered, that is nothing.
    pub fn progress(&self, now: Instant, nodes: &BTreeSet<NodeId>) -> Progress {
        if self.quorum_at.is_none() {
            return Progress::default();
        }
        let all = nodes.iter().chain(self.granted.keys()).copied().collect::<BTreeSet<_>>();
        let mut leased = all.clone();
        leased.retain(|id| self.may_have_lease(*id, now));
        let without_lease = all.difference(&leased).copied().collect();
        let reached = |id| self.heard.get(id).map(|heard| heard.reached).unwrap_or_default();
        // A node without a lease gets none before it has applied what all others have.
        let applied = leased.iter().map(|id| reached(id).applied).min().unwrap_or(0);
        let listed = leased.iter().map(|id| (reached(id).listed, *id)).min();
        Progress {
            applied: applied.max(self.applied_by_all),
            listed: listed.map_or(0, |(listed, _)| listed),
            listed_least: listed.map(|(_, id)| id),
            without_lease,
            unaware: self.unaware.keys().copied().collect(),
            versions: self.heard.iter().map(|(id, heard)| (*id, heard.reached.version)).collect(),
        }
    }

    pub fn answered_last_round(&self, voters: &Voters) -> bool {
        voters.is_quorum(|id| self.heard.get(id).is_some_and(|h| h.round >= self.round))
    }

    /// Whether a node has just answered for the first time, and no other one would miss its lease
    /// if the next round began now.
    pub(crate) fn is_first_lease_due(&self) -> bool {
        self.heard.values().all(|heard| heard.round >= self.round)
            && self.heard.values().any(|heard| heard.is_first)
    }

    fn time(&mut self, now: Instant, voters: &Voters) -> Option<i64> {
        let voters = voters.all();
        let recent = self.heard.iter().filter(|(_, heard)| heard.round + 2 > self.round);
        let [mut voters_ms, others_ms] = [true, false].map(|votes| {
            let some = recent.clone().filter(|(id, _)| voters.contains(id) == votes);
            Vec::from_iter(some.map(|(_, heard)| heard.wall_ms_at(now)))
        });
        self.clock.advance(now, &mut voters_ms, &others_ms)
    }

    /// Begins a grace period if the leader has paused, because it asked nobody in that time.
    fn excuse_pause(&mut self, now: Instant, nodes: &BTreeSet<NodeId>) {
        let began = std::mem::replace(&mut self.round_at, now);
        if now.saturating_duration_since(began) <= self.round_max {
            return;
        }
        // The pause may have lost the answers to the last round.
        let was_heard = |id| self.heard.get(id).is_some_and(|it| it.round + 1 >= self.round);
        self.down_before = nodes.iter().filter(|id| !was_heard(*id)).copied().collect();
        self.grace_since = now;
    }

    /// Nodes that answered within `down_after`, or are in a grace period.
    fn live(&self, now: Instant, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let is_recent = |at| now.saturating_duration_since(at) < self.down_after;
        let is_live = |id: &&NodeId| {
            self.heard.get(id).is_some_and(|heard| is_recent(heard.at))
                || is_recent(self.grace_since) && !self.down_before.contains(id)
        };
        nodes.iter().filter(is_live).copied().collect()
    }
}
