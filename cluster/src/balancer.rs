//! The leader's choice of nodes for each tenant. Pure: time and loads are arguments.
//!
//! A tenant gets the least loaded nodes, spread over zones. Its set doubles when it outgrows it and
//! shrinks after a day of low use. Nodes that leave are replaced, and so are nodes that fail, once
//! too few are left for writes. When all is quiet, tenants move from full nodes to empty ones.

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;

use crate::load::Loads;
use crate::state::{Assignment, ClusterState, Hashring, Placement, Target};
use nodes::Nodes;

mod nodes;

/// Stands for the size of a tenant that uses all nodes.
const WHOLE_RING: usize = usize::MAX;
const SHRINK_AFTER_MS: i64 = 24 * 3_600_000;
/// After a move, the new nodes have received all series of a tenant within this time.
const LOAD_SETTLES_MS: i64 = 300_000;
/// How long the leader waits for the next node to return, and for one that replays its journal.
const RETURN_WAIT_MS: i64 = 10_000;
const REPLAY_WAIT_MS: i64 = 300_000;
/// Most assignments in one entry of the log.
const ASSIGNMENTS_MAX: usize = 1_000;
/// No further tenant is placed while the state lists so many former nodes, about 35 bytes each. The
/// state must fit into one message.
const FORMER_MAX: usize = 500_000;

/// What the leader remembers between two rounds.
#[derive(Debug, Default)]
pub struct Balancer {
    rings: BTreeMap<String, RingMemory>,
}

#[derive(Debug, Default)]
struct RingMemory {
    /// By tenant, when it last needed all of its nodes.
    needed_ms: BTreeMap<String, i64>,
    /// The most nodes that this leader has seen accept writes at once, and since when.
    accepting_max: usize,
    accepting_max_ms: i64,
}

impl RingMemory {
    /// After an outage of many nodes, the first ones that return must not get all tenants.
    fn may_substitute(&mut self, round: &Round<'_>, ring: &Hashring, nodes: &Nodes<'_>) -> bool {
        let accepting = nodes.accepting();
        if accepting > self.accepting_max {
            self.accepting_max = accepting;
            self.accepting_max_ms = round.now_ms;
        }
        let mut live = ring.nodes.intersection(round.live);
        let is_any_starting = live.any(|id| round.loads.get(id).is_some_and(Option::is_none));
        let wait_ms = if is_any_starting { REPLAY_WAIT_MS } else { RETURN_WAIT_MS };
        let are_returning = self.accepting_max < nodes.len()
            && round.now_ms.saturating_sub(self.accepting_max_ms) < wait_ms;
        2 * accepting >= nodes.len() && !are_returning
    }
}

/// What a round depends on.
pub struct Round<'a> {
    pub state: &'a ClusterState,
    pub loads: &'a Loads,
    pub live: &'a BTreeSet<NodeId>,
    pub now_ms: i64,
}

struct Tenant<'a> {
    name: &'a str,
    placement: Option<&'a Placement>,
    /// Its load on all nodes together.
    load: u64,
}

impl Tenant<'_> {
    fn size(&self) -> usize {
        self.placement.map_or(WHOLE_RING, |placement| placement.nodes().len())
    }

    fn nodes(&self) -> &[NodeId] {
        self.placement.map_or(&[], Placement::nodes)
    }
}

impl Balancer {
    /// The moves that should begin now.
    pub fn plan(&mut self, round: &Round<'_>) -> Vec<Assignment> {
        let state = round.state;
        self.rings.retain(|name, _| {
            state.hashrings.get(name).is_some_and(|ring| state.places_tenants(ring))
        });
        let placements = state.hashrings.keys().flat_map(|ring| state.placements_in(ring));
        let former: usize = placements.map(|(_, placement)| placement.former_count()).sum();
        let mut assignments = Vec::new();
        for ring in state.hashrings.values().filter(|ring| state.places_tenants(ring)) {
            let Some(mut nodes) = Nodes::of(round, ring) else { continue };
            let memory = self.rings.entry(ring.name.clone()).or_default();
            nodes.may_substitute = memory.may_substitute(round, ring, &nodes);
            let needed_ms = &mut memory.needed_ms;
            let plan =
                BalancePlan { round, ring, nodes, needed_ms, may_place: former < FORMER_MAX };
            assignments.append(&mut plan.assignments());
        }
        assignments.truncate(ASSIGNMENTS_MAX);
        assignments
    }
}

struct BalancePlan<'a> {
    round: &'a Round<'a>,
    ring: &'a Hashring,
    nodes: Nodes<'a>,
    needed_ms: &'a mut BTreeMap<String, i64>,
    may_place: bool,
}

impl<'a> BalancePlan<'a> {
    fn assignments(mut self) -> Vec<Assignment> {
        let mut tenants = self.tenants();
        self.needed_ms.retain(|name, _| tenants.binary_search_by(|t| t.name.cmp(name)).is_ok());
        for tenant in &tenants {
            self.nodes.add(tenant.nodes(), tenant.load);
            let placement = tenant.placement;
            if placement.is_some_and(|placed| placed.age_ms(self.round.now_ms) < LOAD_SETTLES_MS) {
                self.nodes.reserve(tenant.name, tenant.nodes(), tenant.load);
            }
        }
        // The small ones then fill the gaps that the large ones leave.
        tenants.sort_by_key(|tenant| std::cmp::Reverse(tenant.load));
        let mut assignments = Vec::new();
        let mut is_quiet = true;
        for tenant in &tenants {
            if tenant.placement.is_some_and(Placement::is_pending) {
                is_quiet = false;
            } else if assignments.len() < ASSIGNMENTS_MAX
                && let Some(target) = self.target_of(tenant)
            {
                assignments.push(self.assign(tenant, target));
            }
        }
        if is_quiet && assignments.is_empty() && self.nodes.are_all_up() {
            return self.even_out(tenants);
        }
        assignments
    }

    /// The tenants that are placed or have series, sorted by name.
    fn tenants(&self) -> Vec<Tenant<'a>> {
        let state = self.round.state;
        let mut tenants: BTreeMap<&str, Tenant<'a>> = BTreeMap::new();
        for (name, placement) in state.placements_in(&self.ring.name) {
            let mut load = self.nodes.load_of(name, placement.nodes());
            if placement.age_ms(self.round.now_ms) < LOAD_SETTLES_MS {
                load = load.max(placement.load());
            }
            tenants.insert(name, Tenant { name, placement: Some(placement), load });
        }
        for report in self.nodes.reports() {
            for (name, load) in &report.tenants {
                let unplaced = Tenant { name, placement: None, load: 0 };
                let tenant = tenants.entry(name).or_insert(unplaced);
                if tenant.placement.is_none() {
                    tenant.load += load;
                }
            }
        }
        tenants.retain(|name, tenant| {
            tenant.placement.is_some() || state.route_of(name).0 == self.ring.name
        });
        tenants.into_values().collect()
    }

    /// Where a tenant must move, if anywhere.
    fn target_of(&mut self, tenant: &Tenant<'_>) -> Option<Target> {
        let size = self.wanted_size(tenant);
        if tenant.placement.is_none() {
            if size >= self.nodes.len() || !self.may_place {
                return None;
            }
            let chosen = self.nodes.choose(tenant.name, &[], size);
            let is_fit = chosen.len() == size
                && self.nodes.accept_writes(tenant.name, &chosen)
                && self.nodes.have_room(tenant.name, &chosen, tenant.load);
            return is_fit.then_some(Target::Nodes(chosen));
        }
        // Replicas that are being replaced count, so that a replacement does not move the tenant.
        if size >= self.ring.nodes.len() {
            return Some(Target::WholeRing);
        }
        let mut chosen = self.nodes.choose(tenant.name, tenant.nodes(), size);
        if size < tenant.size() && !self.nodes.have_room(tenant.name, &chosen, tenant.load) {
            chosen = self.nodes.choose(tenant.name, tenant.nodes(), tenant.size());
        }
        (chosen != tenant.nodes()).then_some(Target::Nodes(chosen))
    }

    fn wanted_size(&mut self, tenant: &Tenant<'_>) -> usize {
        let smallest = self.ring.smallest_set();
        // All nodes have a say, or a file that differs would move the tenant to and fro.
        let pinned =
            self.nodes.reports().filter_map(|report| report.pinned_size(tenant.name)).max();
        if let Some(pinned) = pinned
            && tenant.load > 0
        {
            self.needed_ms.remove(tenant.name);
            return pinned.max(smallest);
        }
        let size = tenant.size();
        let needed = self.size_for(tenant.load).max(size);
        // Half of the room stays free, so that a tenant near a threshold does not move to and fro.
        // An idle tenant loses its placement, so that the state forgets tenants that are gone.
        let relaxed = if tenant.load == 0 { WHOLE_RING } else { self.size_for(2 * tenant.load) };
        let may_relax = tenant.load == 0 || relaxed < size.min(self.nodes.len().max(smallest + 1));
        let now_ms = self.round.now_ms;
        let since_ms = match self.needed_ms.get_mut(tenant.name) {
            Some(needed_ms) if may_relax => *needed_ms,
            Some(needed_ms) => std::mem::replace(needed_ms, now_ms),
            None if may_relax && tenant.placement.is_none() => i64::MIN,
            None => *self.needed_ms.entry(tenant.name.to_owned()).or_insert(now_ms),
        };
        let is_due = may_relax && now_ms.saturating_sub(since_ms) >= SHRINK_AFTER_MS;
        if is_due { relaxed } else { needed }
    }

    /// The first size of the doubling sequence that has room for this load.
    fn size_for(&self, load: u64) -> usize {
        let owners = usize::try_from(load.div_ceil(self.nodes.tenant_max())).unwrap_or(WHOLE_RING);
        let smallest = self.ring.smallest_set();
        if owners <= self.ring.owners_count() {
            return smallest;
        }
        let doublings = owners.div_ceil(smallest).checked_next_power_of_two();
        doublings.map_or(WHOLE_RING, |factor| smallest.saturating_mul(factor.max(2)))
    }

    /// Moves a few tenants away from the fullest nodes.
    fn even_out(mut self, mut tenants: Vec<Tenant<'_>>) -> Vec<Assignment> {
        let mut assignments = Vec::new();
        for _ in 0..4 + tenants.len() / 200 {
            let sets = tenants.iter().map(|tenant| (tenant.name, tenant.nodes(), tenant.load));
            let Some((index, nodes)) = self.nodes.best_move(sets) else { break };
            let tenant = tenants.swap_remove(index);
            assignments.push(self.assign(&tenant, Target::Nodes(nodes)));
        }
        assignments
    }

    fn assign(&mut self, tenant: &Tenant<'_>, target: Target) -> Assignment {
        self.nodes.subtract(tenant.nodes(), tenant.load);
        match &target {
            Target::Nodes(nodes) => {
                self.nodes.add(nodes, tenant.load);
                self.nodes.reserve(tenant.name, nodes, tenant.load);
            }
            Target::WholeRing => self.nodes.add(&[], tenant.load),
        }
        Assignment {
            hashring: self.ring.name.clone(),
            tenant: tenant.name.to_owned(),
            after: tenant.placement.map_or(0, Placement::version),
            target,
            load: tenant.load,
        }
    }
}

#[cfg(test)]
mod tests;
