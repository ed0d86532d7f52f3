//! The active nodes of a hashring with their loads, and how a tenant's nodes are chosen among them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proto::NodeId;

use super::Round;
use crate::Domains;
use crate::load::Load;
use crate::state::{Hashring, MemberState};

/// Tenants move away from a node whose load is over this percentage of the mean.
const FULL_PERCENT: u64 = 115;
/// A move must improve the balance by at least this percentage of the mean.
const GAIN_PERCENT: u64 = 5;

pub(super) struct Nodes<'a> {
    ring: &'a Hashring,
    domains: Domains,
    all: BTreeMap<NodeId, Node<'a>>,
    zones: usize,
    tenant_max: u64,
    /// Whether nodes that do not accept writes may be replaced.
    pub(super) may_substitute: bool,
}

struct Node<'a> {
    /// Nodes without a zone share one.
    zone: usize,
    /// `None` if it is down or starting.
    report: Option<&'a Load>,
    /// The load of the tenants that are placed on it. Its head may hold series of others too.
    load: u64,
    /// Its room for further tenants, less the load of those that are still arriving.
    room: u64,
}

impl Node<'_> {
    fn is_usable(&self, tenant: &str) -> bool {
        self.report.is_some_and(|report| report.accepts(tenant))
    }

    fn lacks(&self, tenant: &str, share: u64) -> u64 {
        let held = self.report.and_then(|report| report.tenants.get(tenant));
        share.saturating_sub(held.copied().unwrap_or(0))
    }
}

impl<'a> Nodes<'a> {
    /// `None` until this leader has heard from all nodes that are up.
    pub(super) fn of(round: &Round<'a>, ring: &'a Hashring) -> Option<Nodes<'a>> {
        let mut zones = BTreeMap::new();
        let mut all = BTreeMap::new();
        let replicas = round.state.replicas(ring);
        for (id, member) in replicas.filter(|(_, member)| member.state == MemberState::Active) {
            let report = if round.live.contains(&id) { round.loads.get(&id)? } else { &None };
            let next = zones.len();
            let zone = *zones.entry(&member.zone).or_insert(next);
            let room = report.as_ref().map_or(0, |report| report.room);
            all.insert(id, Node { zone, report: report.as_deref(), load: 0, room });
        }
        let tenant_max = all.values().filter_map(|node| Some(node.report?.tenant_max)).min()?;
        let domains = round.state.write_domains(ring);
        let tenant_max = tenant_max.max(1);
        Some(Nodes { ring, domains, all, zones: zones.len(), tenant_max, may_substitute: false })
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn tenant_max(&self) -> u64 {
        self.tenant_max
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &'a Load> {
        self.all.values().filter_map(|node| node.report)
    }

    pub(super) fn are_all_up(&self) -> bool {
        self.reports().count() == self.ring.nodes.len()
    }

    /// The number of nodes that accept writes.
    pub(super) fn accepting(&self) -> usize {
        self.reports().filter(|report| report.accepts_writes).count()
    }

    /// The load of a tenant on all nodes of its set, estimated from one typical owner.
    pub(super) fn load_of(&self, tenant: &str, set: &[NodeId]) -> u64 {
        let owners = self.ring.owners_among(set);
        let reports = owners.iter().filter_map(|id| self.all.get(id)?.report);
        let mut loads: Vec<u64> =
            reports.map(|report| report.tenants.get(tenant).copied().unwrap_or(0)).collect();
        loads.sort_unstable();
        // After a set has doubled, half of its nodes still hold the series that have moved away.
        let is_smallest = set.len() <= self.ring.smallest_set();
        let last = loads.len().saturating_sub(1);
        let typical = loads.get(if is_smallest { last } else { last / 2 });
        typical.map_or(0, |load| load * owners.len() as u64)
    }

    /// What each owner of a set carries. Even an empty tenant costs blocks and memory.
    fn share(&self, set: &[NodeId], load: u64) -> u64 {
        let owners = if set.is_empty() { self.len() } else { self.ring.owners_among(set).len() };
        load / owners as u64 + self.tenant_max.div_ceil(1_000)
    }

    /// Counts a tenant on the owners of its set. The empty set stands for all nodes.
    pub(super) fn add(&mut self, set: &[NodeId], load: u64) {
        let share = self.share(set, load);
        self.for_owners(set, |node| node.load += share);
    }

    pub(super) fn subtract(&mut self, set: &[NodeId], load: u64) {
        let share = self.share(set, load);
        self.for_owners(set, |node| node.load -= share);
    }

    /// Sets room aside for the series of a tenant that its owners do not hold yet.
    pub(super) fn reserve(&mut self, tenant: &str, set: &[NodeId], load: u64) {
        let share = self.share(set, load);
        self.for_owners(set, |node| {
            node.room = node.room.saturating_sub(node.lacks(tenant, share))
        });
    }

    /// Whether the owners of a set have room for a tenant. The nodes that it leaves keep its series
    /// for hours, so moves that are not needed must not fill the heads.
    pub(super) fn have_room(&self, tenant: &str, set: &[NodeId], load: u64) -> bool {
        let share = self.share(set, load);
        let mut owners = self.ring.owners_among(set).iter().filter_map(|id| self.all.get(id));
        owners.all(|node| node.room >= node.lacks(tenant, share))
    }

    fn for_owners(&mut self, set: &[NodeId], mut change: impl FnMut(&mut Node<'_>)) {
        if set.is_empty() {
            return self.all.values_mut().for_each(change);
        }
        for id in self.ring.owners_among(set) {
            self.all.get_mut(id).map(&mut change);
        }
    }

    /// Whether these nodes can acknowledge every write. Two that are full may be all the fallbacks
    /// that a series gets.
    pub(super) fn accept_writes(&self, tenant: &str, set: &[NodeId]) -> bool {
        let mut usable = set.to_vec();
        usable.retain(|id| self.all.get(id).is_some_and(|node| node.is_usable(tenant)));
        let nodes = set.iter().filter_map(|id| self.all.get(id)?.report);
        self.domains.count(usable) >= self.ring.write_copies() as usize
            && nodes.filter(|report| !report.accepts(tenant)).count() < 2
    }

    /// A set of this size that is as close to the `current` one as possible. Nodes that are down
    /// stay in it as long as the others can acknowledge writes.
    pub(super) fn choose(&self, tenant: &str, current: &[NodeId], size: usize) -> Vec<NodeId> {
        if current.len() == size && self.is_spread(current) && self.accept_writes(tenant, current) {
            return current.to_vec();
        }
        let chosen = self.pick(tenant, current, size, false);
        if self.accept_writes(tenant, &chosen) || !self.may_substitute {
            return chosen;
        }
        let substitute = self.pick(tenant, current, size, true);
        if self.accept_writes(tenant, &substitute) { substitute } else { chosen }
    }

    /// Whether all nodes are active, and no zone has two more of them than another one.
    fn is_spread(&self, set: &[NodeId]) -> bool {
        let counts = self.zone_counts(set);
        let least = counts.iter().min().copied().unwrap_or(0);
        counts.iter().sum::<usize>() == set.len() && counts.iter().all(|count| *count <= least + 1)
    }

    fn zone_counts(&self, set: &[NodeId]) -> Vec<usize> {
        let mut counts = vec![0; self.zones];
        set.iter().filter_map(|id| self.all.get(id)).for_each(|node| counts[node.zone] += 1);
        counts
    }

    fn pick(
        &self,
        tenant: &str,
        current: &[NodeId],
        size: usize,
        drops_unusable: bool,
    ) -> Vec<NodeId> {
        let mut picked = Vec::new();
        let mut counts = vec![0; self.zones];
        while picked.len() < size {
            let candidates = self.all.iter().filter(|(id, node)| {
                !picked.contains(*id) && (node.is_usable(tenant) || current.contains(id))
            });
            let best = candidates.min_by_key(|(id, node)| {
                let place = current.iter().position(|other| other == *id).unwrap_or(usize::MAX);
                (drops_unusable && !node.is_usable(tenant), counts[node.zone], place, node.load)
            });
            let Some((id, node)) = best else { break };
            picked.push(*id);
            counts[node.zone] += 1;
        }
        // A new node takes the place of one that leaves, so that the spare stays the spare.
        let mut new = picked.iter().copied().filter(|id| !current.contains(id));
        let kept = current.iter().map(|id| picked.contains(id).then_some(*id));
        let mut set: Vec<NodeId> = kept.filter_map(|kept| kept.or_else(|| new.next())).collect();
        set.extend(new);
        self.with_zones_first(set)
    }

    /// Puts one node of each zone first, since the first nodes of a small set are its owners.
    fn with_zones_first(&self, mut set: Vec<NodeId>) -> Vec<NodeId> {
        let mut counts = vec![0; self.zones];
        let ranks = set.iter().map(|id| {
            let count = &mut counts[self.all[id].zone];
            *count += 1;
            (*id, *count)
        });
        let ranks: BTreeMap<NodeId, usize> = ranks.collect();
        set.sort_by_key(|id| ranks[id]);
        set
    }

    /// The best move away from a node that is too full: the index of a tenant and its new set.
    /// `tenants` has the name, the set and the load of each.
    pub(super) fn best_move<'s>(
        &self,
        tenants: impl Iterator<Item = (&'s str, &'s [NodeId], u64)> + Clone,
    ) -> Option<(usize, Vec<NodeId>)> {
        let mean = self.all.values().map(|node| node.load).sum::<u64>() / self.len() as u64;
        // Moving tenants is not worth its cost while all nodes are nearly empty.
        let full = (mean * FULL_PERCENT / 100).max(self.tenant_max / 100);
        let mut fullest: Vec<_> = self.all.iter().filter(|(_, node)| node.load > full).collect();
        fullest.sort_by_key(|(_, node)| Reverse(node.load));
        fullest.into_iter().find_map(|(from, source)| {
            let mut best: Option<(u64, usize, Vec<NodeId>)> = None;
            for (index, (tenant, set, load)) in tenants.clone().enumerate() {
                if !self.ring.owners_among(set).contains(from) {
                    continue;
                }
                let share = self.share(set, load);
                for (to, target) in self.all.iter().filter(|(_, node)| node.is_usable(tenant)) {
                    let peak = (source.load - share).max(target.load + share);
                    let helps = target.load + share + mean * GAIN_PERCENT / 100 < source.load;
                    // Of moves that lower the peak equally, the one to the emptier node wins.
                    let cost = 2 * peak + target.load;
                    if helps
                        && target.room >= share
                        && best.as_ref().is_none_or(|(least, ..)| cost < *least)
                        && let Some(moved) = self.with_owner(set, *from, *to)
                    {
                        best = Some((cost, index, moved));
                    }
                }
            }
            best.map(|(_, index, set)| (index, set))
        })
    }

    /// The set with another owner, or `None` if that would spread it less evenly over zones.
    fn with_owner(&self, set: &[NodeId], from: NodeId, to: NodeId) -> Option<Vec<NodeId>> {
        let owners = self.ring.owners_among(set);
        let (left, entered) = (self.all.get(&from)?.zone, self.all.get(&to)?.zone);
        let counts = self.zone_counts(owners);
        if owners.contains(&to) || left != entered && counts[entered] >= counts[left] {
            return None;
        }
        let moved = set.iter().map(|id| {
            let is_spare_in_the_way = !owners.contains(id)
                && (*id == to || left != entered && self.all[id].zone == entered);
            if *id == from {
                to
            } else if is_spare_in_the_way {
                from
            } else {
                *id
            }
        });
        Some(moved.collect())
    }
}
