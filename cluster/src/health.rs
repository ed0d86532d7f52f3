//! What is wrong with nodes that are up: links, clocks, disks and open files. Each node reports its
//! own faults in its responses to heartbeats, and the leader passes them on to all. See ADR 0044.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::NodeId;
use serde::{Deserialize, Serialize};

use crate::arrival::Arrival;
use crate::lease::Lease;
use crate::state::{ClusterState, Hashring, MemberState, Role};

#[cfg(test)]
mod tests;

/// Most broken links in one node's report, so that heartbeats stay small.
const REPORTED_LINKS_MAX: usize = 4;

/// What a machine has run out of, or lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortages {
    /// Space on the disk with the journal.
    pub disk: bool,
    /// File descriptors, or the share of them that an HTTP port may use.
    pub files: bool,
    /// Samples on a damaged disk, if there is no bucket to repair that.
    pub samples: bool,
}

/// What is wrong with one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Faults {
    /// Some of the nodes that it cannot reach.
    unreachable: BTreeSet<NodeId>,
    /// See [`lacks_replicas`].
    lacks_replicas: bool,
    /// How far its clock is ahead of cluster time; 0 unless that is too far.
    clock_offset_ms: i64,
    shortages: Shortages,
    /// Missing from releases up to 0.6.
    is_unready: bool,
}

impl Faults {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Faults::default()
    }
}

/// The faults that one node knows of.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// This node's broken links, with their errors.
    broken: BTreeMap<NodeId, String>,
    lacks_replicas: bool,
    pub shortages: Shortages,
    pub is_unready: bool,
    pub arrival: Arrival,
    /// From the responses to heartbeats, while this node leads.
    pub heard: BTreeMap<NodeId, Faults>,
    /// From the leader's last heartbeat.
    pub reported: BTreeMap<NodeId, Faults>,
    /// Nodes that get no rule groups for now, because they have just been unreachable.
    pub unsteady: BTreeSet<NodeId>,
}

impl Reports {
    /// Returns the links that were broken before.
    pub(crate) fn set_links(
        &mut self,
        broken: BTreeMap<NodeId, String>,
        lacks_replicas: bool,
    ) -> BTreeMap<NodeId, String> {
        self.lacks_replicas = lacks_replicas;
        std::mem::replace(&mut self.broken, broken)
    }

    pub(crate) fn unreachable(&self) -> BTreeSet<NodeId> {
        self.broken.keys().copied().collect()
    }

    pub(crate) fn full_disks(&self) -> BTreeSet<NodeId> {
        self.reported.iter().filter(|(_, it)| it.shortages.disk).map(|(id, _)| *id).collect()
    }

    pub(crate) fn own(&self, lease: &Lease) -> Faults {
        Faults {
            unreachable: self.broken.keys().copied().take(REPORTED_LINKS_MAX).collect(),
            lacks_replicas: self.lacks_replicas,
            clock_offset_ms: if lease.is_clock_skewed() { lease.clock_offset_ms() } else { 0 },
            shortages: self.shortages,
            is_unready: self.is_unready,
        }
    }

    /// What the leader sends to all nodes.
    pub(crate) fn report(&mut self, live: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Faults> {
        self.heard.retain(|id, faults| live.contains(id) && !faults.is_empty());
        self.heard.clone()
    }

    pub(crate) fn health(
        &self,
        own: NodeId,
        leader: Option<NodeId>,
        state: Arc<ClusterState>,
        lease: &Lease,
    ) -> Health {
        let live = lease.valid().then(|| lease.live());
        let mut faults = self.reported.clone();
        faults.retain(|id, _| live.as_ref().is_some_and(|live| live.contains(id)));
        faults.insert(own, self.own(lease));
        let mut broken = self.broken.clone();
        broken.retain(|id, _| live.as_ref().is_none_or(|live| live.contains(id)));
        Health { own, leader, state, live, faults, broken, unsteady: self.unsteady.clone() }
    }
}

/// Whether a node cannot acknowledge writes or complete queries, because it cannot reach some
/// replicas that are up. Writes matter only if it receives any.
pub(crate) fn lacks_replicas(
    state: &ClusterState,
    own: NodeId,
    unreachable: &BTreeSet<NodeId>,
    live: &BTreeSet<NodeId>,
    full_disks: &BTreeSet<NodeId>,
) -> bool {
    let reached = live - unreachable;
    let receives = matches!(service_of(state, own), Service::Hashring(_));
    state.hashrings.values().filter(|ring| state.has_tenants(ring)).any(|ring| {
        let [with_all, with_reached] = [live, &reached].map(|up| {
            (can_read(state, ring, up), receives && can_write(state, ring, &(up - full_disks)))
        });
        with_all != with_reached
    })
}

fn can_read(state: &ClusterState, ring: &Hashring, up: &BTreeSet<NodeId>) -> bool {
    let missing = state.replicas(ring).map(|(id, _)| id).filter(|id| !up.contains(id));
    state.read_domains().count(missing) < ring.read_copies() as usize
}

fn can_write(state: &ClusterState, ring: &Hashring, up: &BTreeSet<NodeId>) -> bool {
    state.write_domains(ring).count(&state.writable(ring) & up) >= ring.write_copies() as usize
}

/// Which clients a node serves.
#[derive(PartialEq, Eq)]
enum Service<'s> {
    Hashring(&'s str),
    Queries,
    None,
}

fn service_of(state: &ClusterState, id: NodeId) -> Service<'_> {
    match state.members.get(&id) {
        Some(it) if it.roles.contains(&Role::Receive) => Service::Hashring(&it.hashring),
        Some(it) if it.roles.contains(&Role::Query) => Service::Queries,
        Some(_) | None => Service::None,
    }
}

/// What the clients of a node get from the other nodes of its hashring, or the other query nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cover {
    /// None of those is ready.
    None,
    /// Some are ready, but need this node's replica.
    Partial,
    /// They acknowledge writes and complete queries without it.
    Full,
}

/// The faults of a cluster's nodes, as one of them knows them.
#[derive(Clone, Debug)]
pub struct Health {
    own: NodeId,
    leader: Option<NodeId>,
    state: Arc<ClusterState>,
    /// `None` without a lease.
    live: Option<Arc<BTreeSet<NodeId>>>,
    faults: BTreeMap<NodeId, Faults>,
    broken: BTreeMap<NodeId, String>,
    unsteady: BTreeSet<NodeId>,
}

impl Health {
    /// The nodes that leave their rules to the others, if there are any. One without file
    /// descriptors cannot connect to Alertmanagers.
    pub(crate) fn unfit_for_rules(&self) -> BTreeSet<NodeId> {
        let without_files = self.faults.iter().filter(|(_, faults)| faults.shortages.files);
        without_files.map(|(id, _)| *id).chain(self.lacking_replicas()).collect()
    }

    /// The nodes with damage that nothing repairs. The cluster's state has only the other kind.
    pub fn damaged(&self) -> BTreeSet<NodeId> {
        let damaged = self.faults.iter().filter(|(_, faults)| faults.shortages.samples);
        damaged.map(|(id, _)| *id).collect()
    }

    fn lacking_replicas(&self) -> BTreeSet<NodeId> {
        if journal::planted!("heartbeats-prove-health") {
            return BTreeSet::new();
        }
        self.faults.iter().filter(|(_, faults)| faults.lacks_replicas).map(|(id, _)| *id).collect()
    }

    /// The nodes that become unready. If most nodes of a hashring or most query nodes
    /// would, none of those does: their clients may have no others.
    fn cut_off(&self) -> BTreeSet<NodeId> {
        let lacking = self.lacking_replicas();
        let Some(live) = &self.live else { return BTreeSet::new() };
        let aside = lacking.iter().copied().filter(|id| {
            let own = service_of(&self.state, *id);
            let [lacking, live] = [&lacking, live].map(|nodes| {
                nodes.iter().filter(|other| service_of(&self.state, **other) == own).count()
            });
            2 * lacking <= live
        });
        aside.collect()
    }

    /// Why this node should get no requests, if its links are the cause.
    pub fn why_cut_off(&self) -> Option<String> {
        let names = self.unreachable().join(", ");
        // The last probe may have missed a node that has since turned out to be down.
        (!names.is_empty() && self.cut_off().contains(&self.own)).then(|| {
            format!(
                "it cannot reach {names}, so its writes or queries would fail: check the network"
            )
        })
    }

    /// The live nodes that are ready. None without a lease.
    pub fn ready(&self) -> BTreeSet<NodeId> {
        let live = self.live.iter().flat_map(|live| live.iter().copied());
        live.filter(|id| self.faults.get(id).is_none_or(|faults| !faults.is_unready)).collect()
    }

    /// How well the other nodes that are ready serve this node's clients.
    pub fn cover(&self) -> Cover {
        let state = &self.state;
        let own = service_of(state, self.own);
        let mut others = self.ready();
        others.retain(|id| *id != self.own && service_of(state, *id) == own);
        let is_full = match own {
            Service::Hashring(name) => state.hashrings.get(name).is_some_and(|ring| {
                can_read(state, ring, &others) && can_write(state, ring, &others)
            }),
            Service::Queries | Service::None => true,
        };
        match others.is_empty() {
            true => Cover::None,
            false if is_full => Cover::Full,
            false => Cover::Partial,
        }
    }

    /// The nodes that report a broken link to this one.
    pub(crate) fn missing_this_node(&self) -> BTreeSet<NodeId> {
        let missing = self.faults.iter().filter(|(_, it)| it.unreachable.contains(&self.own));
        missing.map(|(id, _)| *id).collect()
    }

    /// The names of the nodes that this one should be able to reach, and cannot.
    pub fn unreachable(&self) -> Vec<String> {
        self.broken.keys().map(|id| self.state.name_of(*id)).collect()
    }

    /// Whether most clocks, and most of those of the voters, are off cluster time in one direction.
    /// Cluster time then follows them.
    pub fn is_time_wrong(&self, voters: &BTreeSet<NodeId>) -> bool {
        let Some(live) = &self.live else { return false };
        [-1, 1].into_iter().any(|side| {
            let off = self.faults.iter().filter(|(_, it)| it.clock_offset_ms.signum() == side);
            let off = BTreeSet::from_iter(off.map(|(id, _)| *id));
            2 * off.len() > live.len()
                && 2 * off.intersection(voters).count() > live.intersection(voters).count()
        })
    }

    /// Why cluster time may be wrong: at least half of the clocks contradict it.
    pub fn why_time_is_uncertain(&self) -> Option<String> {
        let live = self.live.as_ref()?.len();
        let skewed = self.faults.values().filter(|faults| faults.clock_offset_ms != 0).count();
        (skewed > 0 && 2 * skewed >= live).then(|| {
            format!(
                "cluster time may be wrong, because {skewed} of {live} clocks are more than 30 s \
                 off it: check the clocks of all nodes. If they stay off although they are right, \
                 stop all nodes and start them again"
            )
        })
    }

    /// One sentence for each fault.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (id, member) in &self.state.members {
            let name = &member.name;
            let is_down = self.live.as_ref().is_some_and(|live| !live.contains(id));
            let faults = self.faults.get(id).map(|faults| self.warnings_of(*id, faults));
            if is_down && matches!(member.state, MemberState::Joining | MemberState::Active) {
                let leader = self.leader.map(|id| self.state.name_of(id) + " ").unwrap_or_default();
                all.push(format!("{name} is down, or the leader {leader}cannot reach {name}"));
            } else if let Some(warnings) = faults.filter(|it| !it.is_empty()) {
                all.extend(warnings);
            } else if self.unsteady.contains(id) {
                all.push(format!(
                    "{name} is down at times, or its link is, so other nodes evaluate its rules"
                ));
            }
        }
        all.extend(self.why_time_is_uncertain());
        all
    }

    fn warnings_of(&self, id: NodeId, faults: &Faults) -> Vec<String> {
        let name = self.state.name_of(id);
        let mut all = Vec::new();
        if id == self.own {
            all.extend(self.broken.iter().map(|(other, error)| {
                format!("{name} cannot reach {}: {error}", self.state.name_of(*other))
            }));
        } else {
            let others = faults.unreachable.iter().map(|other| self.state.name_of(*other));
            all.extend(others.map(|other| format!("{name} cannot reach {other}")));
        }
        if faults.clock_offset_ms != 0 {
            let seconds = (faults.clock_offset_ms.unsigned_abs() + 500) / 1000;
            let side = if faults.clock_offset_ms < 0 { "behind" } else { "ahead of" };
            all.push(format!("the clock of {name} is {seconds} s {side} cluster time"));
        }
        if faults.shortages.disk {
            all.push(format!("the disk of {name} is full, so it stores no samples"));
        }
        if faults.shortages.samples {
            all.push(format!(
                "the disk of {name} is damaged, and without a bucket its samples are not repaired"
            ));
        }
        if faults.shortages.files {
            all.push(format!(
                "{name} accepts no new connections, because it is at its limit of open files"
            ));
        }
        all
    }
}
