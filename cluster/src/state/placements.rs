//! The nodes that each tenant lives on, and the steps by which they change; see ADR 0034.
//!
//! A node enters a tenant's set for readers first, and leaves it for writers first. A tenant
//! without a placement uses its whole hashring, which is always correct.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use journal::planted;
use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Hashring};

/// The first version of the cluster state in which tenants are placed.
pub(super) const PLACEMENT_VERSION: u32 = 8;
/// The last time of a former node that has not reported yet.
const UNREPORTED: i64 = i64::MAX;
/// The same for a node that has joined. Its disk may be an old one, with samples of any tenant.
const JOINED: i64 = i64::MAX - 1;
/// A move counts as under way for this long after writers have switched, in milliseconds. Shares of
/// the series limit need that time to follow the series.
const MOVE_MS: i64 = 30_000;

pub(crate) type ByRing = BTreeMap<String, BTreeMap<String, Arc<Placement>>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placements {
    /// Shared, so that other entries of the log do not copy it.
    pub(crate) by_ring: Arc<ByRing>,
    /// All nodes with a lease have applied the log up to this entry.
    settled: u64,
    /// Tenants that have just gone back to their whole hashring, with the cluster time of that.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    spread_ms: BTreeMap<String, i64>,
}

/// The nodes of one tenant in one hashring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The nodes that accept its writes. A spare comes last.
    nodes: Vec<NodeId>,
    /// Where it moves once all readers query those nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<Target>,
    /// Nodes that have left the set, with the time of their newest sample.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    former: BTreeMap<NodeId, i64>,
    /// Former nodes may have deleted samples before this time. Younger nodes do not know that.
    bucket_until_ms: i64,
    /// The log entry that last changed `nodes` or `next`.
    since: u64,
    /// Cluster time of that entry.
    since_ms: i64,
    /// Its load at the last change. New nodes do not show the whole load at once.
    load: u64,
}

/// Where a tenant should live.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Nodes(Vec<NodeId>),
    WholeRing,
}

/// The leader's decision to move one tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub hashring: String,
    pub tenant: String,
    /// The [`Placement::version`] that the leader saw, or 0 if it saw none.
    pub after: u64,
    pub target: Target,
    pub load: u64,
}

/// What a node still holds of tenants that have left it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// The node may have deleted samples before this time.
    pub kept_since_ms: i64,
    /// For each tenant the time of its newest sample here, or `None` if nothing is left.
    pub tenants: Vec<(String, Option<i64>)>,
}

impl Placement {
    /// The nodes that accept the tenant's writes.
    pub fn nodes(&self) -> &[NodeId] {
        if planted!("write-before-barrier") {
            let Some(Target::Nodes(next)) = &self.next else { return &self.nodes };
            return next;
        }
        &self.nodes
    }

    /// Changes whenever [`Placement::nodes`] may have changed within an epoch of the hashring.
    pub fn version(&self) -> u64 {
        self.since
    }

    /// The nodes that may hold samples of `from_ms` or later, or `None` if all nodes may.
    pub fn replicas_from(&self, mut from_ms: i64) -> Option<BTreeSet<NodeId>> {
        if planted!("skip-former-node") {
            from_ms = JOINED;
        }
        let mut replicas: BTreeSet<NodeId> = self.nodes.iter().copied().collect();
        match &self.next {
            Some(Target::WholeRing) => return None,
            Some(Target::Nodes(next)) => replicas.extend(next),
            None => {}
        }
        let former = self.former.iter().filter(|(_, last_ms)| **last_ms >= from_ms);
        replicas.extend(former.map(|(node, _)| node));
        Some(replicas)
    }

    /// Samples before this time may be only in the bucket, whatever the replicas report.
    pub fn bucket_until_ms(&self) -> i64 {
        self.bucket_until_ms
    }

    /// Whether a node accepts the tenant's writes, or is about to.
    pub fn is_or_will_be_on(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
            || match &self.next {
                Some(Target::Nodes(next)) => next.contains(&node),
                Some(Target::WholeRing) => true,
                None => false,
            }
    }

    /// Whether a node owns series of the tenant, or is about to.
    pub fn is_or_will_be_owner(&self, ring: &Hashring, node: NodeId) -> bool {
        ring.owners_among(&self.nodes).contains(&node)
            || match &self.next {
                Some(Target::Nodes(next)) => ring.owners_among(next).contains(&node),
                Some(Target::WholeRing) => true,
                None => false,
            }
    }

    /// Whether no move is under way, and all former nodes have reported what they hold.
    pub fn is_settled(&self) -> bool {
        self.next.is_none() && self.former.values().all(|last_ms| *last_ms < JOINED)
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.next.is_some()
    }

    pub(crate) fn age_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.since_ms)
    }

    pub(crate) fn load(&self) -> u64 {
        self.load
    }

    pub(crate) fn former_count(&self) -> usize {
        self.former.len()
    }

    fn waits_for_barrier(&self) -> bool {
        self.next.is_some() || !self.former.is_empty()
    }

    /// Lets writers use other nodes. Those that leave become former nodes.
    fn switch_to(&mut self, nodes: Vec<NodeId>, index: u64, time_ms: i64) {
        self.former.extend(self.nodes.iter().map(|node| (*node, UNREPORTED)));
        self.former.retain(|node, _| !nodes.contains(node));
        self.nodes = nodes;
        self.since = index;
        self.since_ms = time_ms;
    }
}

impl Placements {
    pub(super) fn is_empty(&self) -> bool {
        *self == Placements::default()
    }

    fn of_ring(&mut self, ring: &str) -> &mut BTreeMap<String, Arc<Placement>> {
        Arc::make_mut(&mut self.by_ring).entry(ring.to_owned()).or_default()
    }

    fn drop_empty_rings(&mut self) {
        if self.by_ring.values().any(BTreeMap::is_empty) {
            Arc::make_mut(&mut self.by_ring).retain(|_, tenants| !tenants.is_empty());
        }
    }

    pub(super) fn forget_ring(&mut self, ring: &str) {
        Arc::make_mut(&mut self.by_ring).remove(ring);
    }

    /// The hashring's `removed_ms` stands for what a removed node held.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        let placements = Arc::make_mut(&mut self.by_ring).values_mut();
        for placement in placements.flat_map(BTreeMap::values_mut) {
            if placement.is_or_will_be_on(node) || placement.former.contains_key(&node) {
                let placement = Arc::make_mut(placement);
                placement.nodes.retain(|other| *other != node);
                placement.former.remove(&node);
                if let Some(Target::Nodes(next)) = &mut placement.next {
                    next.retain(|other| *other != node);
                }
            }
        }
    }

    pub(super) fn add_joined(&mut self, ring: &str, node: NodeId) {
        let Some(tenants) = Arc::make_mut(&mut self.by_ring).get_mut(ring) else { return };
        for placement in tenants.values_mut() {
            Arc::make_mut(placement).former.insert(node, JOINED);
        }
    }

    /// Switches the writers of the moves that all nodes know.
    fn settle(&mut self, index: u64, applied: u64, time_ms: i64) {
        self.settled = self.settled.max(applied);
        self.spread_ms.retain(|_, at_ms| time_ms.saturating_sub(*at_ms) < MOVE_MS);
        for tenants in Arc::make_mut(&mut self.by_ring).values_mut() {
            tenants.retain(|tenant, placement| {
                if placement.next.is_none() || placement.since > applied {
                    return true;
                }
                let placement = Arc::make_mut(placement);
                let Some(Target::Nodes(nodes)) = placement.next.take() else {
                    self.spread_ms.insert(tenant.clone(), time_ms);
                    return false;
                };
                placement.switch_to(nodes, index, time_ms);
                true
            });
        }
    }
}

impl Hashring {
    /// The number of owners that each series has.
    pub(crate) fn owners_count(&self) -> usize {
        self.replication_factor.max(self.write_copies()) as usize
    }

    /// The fewest nodes of a tenant: the owners of one shard, and a spare if an acknowledgement
    /// needs all of them.
    pub(crate) fn smallest_set(&self) -> usize {
        self.owners_count().max(self.write_copies() as usize + 1)
    }

    /// Those of a tenant's nodes that own series. The spare only receives fallback copies.
    pub fn owners_among<'a>(&self, nodes: &'a [NodeId]) -> &'a [NodeId] {
        let is_smallest = nodes.len() <= self.smallest_set();
        if is_smallest { &nodes[..nodes.len().min(self.owners_count())] } else { nodes }
    }
}

impl ClusterState {
    /// The nodes of a tenant in a hashring, or `None` if it uses all of them.
    pub fn placement(&self, ring: &str, tenant: &str) -> Option<&Placement> {
        self.placements.by_ring.get(ring)?.get(tenant).map(Arc::as_ref)
    }

    /// Whether a tenant is about to get other nodes of a hashring, or has just got them.
    pub fn is_changing_nodes(&self, ring: &str, tenant: &str, now_ms: i64) -> bool {
        let Some(placement) = self.placement(ring, tenant) else {
            let spread_ms = self.placements.spread_ms.get(tenant);
            return spread_ms.is_some_and(|at_ms| now_ms.saturating_sub(*at_ms) < MOVE_MS);
        };
        placement.next.is_some() || placement.age_ms(now_ms) < MOVE_MS
    }

    /// The placed tenants of a hashring.
    pub fn placements_in(&self, ring: &str) -> impl Iterator<Item = (&str, &Placement)> {
        let tenants = self.placements.by_ring.get(ring).into_iter().flatten();
        tenants.map(|(tenant, placement)| (tenant.as_str(), placement.as_ref()))
    }

    /// Whether the leader may place tenants of this hashring, or has done so.
    pub fn places_tenants(&self, ring: &Hashring) -> bool {
        let is_large = ring.nodes.len() > ring.smallest_set();
        self.knows_zones() && ring.is_open() && is_large
            || self.placements.by_ring.contains_key(&ring.name)
    }

    /// The tenants that can no longer get an acknowledged sample on this node, each with the last
    /// time that the node has reported for it, if any.
    pub fn tenants_that_left(&self, node: NodeId) -> impl Iterator<Item = (&str, Option<i64>)> {
        let placements = self.ring_with(node).into_iter();
        let placements = placements.flat_map(|ring| self.placements_in(&ring.name));
        let settled = placements.filter(|(_, placement)| placement.since <= self.settled());
        settled.filter_map(move |(tenant, placement)| {
            let last_ms = *placement.former.get(&node)?;
            Some((tenant, (last_ms < JOINED).then_some(last_ms)))
        })
    }

    pub(crate) fn settled(&self) -> u64 {
        self.placements.settled
    }

    /// Whether a placement can take its next step, now that all nodes have `applied` this entry.
    pub(crate) fn is_placement_due(&self, applied: u64) -> bool {
        let mut all = self.placements.by_ring.values().flat_map(BTreeMap::values);
        all.any(|placement| {
            (self.settled() + 1..=applied).contains(&placement.since)
                && placement.waits_for_barrier()
        })
    }

    /// Finishes the moves that all nodes have `applied`, and begins new ones.
    pub(super) fn place(&mut self, index: u64, applied: u64, time_ms: i64, moves: &[Assignment]) {
        self.placements.settle(index, applied, time_ms);
        for assignment in moves {
            self.assign(index, time_ms, assignment);
        }
        self.placements.drop_empty_rings();
    }

    fn assign(&mut self, index: u64, time_ms: i64, assignment: &Assignment) {
        let Assignment { hashring, tenant, after, target, load } = assignment;
        let Some(ring) = self.hashrings.get(hashring) else { return };
        if matches!(target, Target::Nodes(nodes) if nodes.iter().any(|n| !ring.nodes.contains(n))) {
            return;
        }
        let tenants = self.placements.of_ring(hashring);
        match (tenants.get_mut(tenant), target) {
            (Some(placement), _) if placement.since == *after && placement.next.is_none() => {
                let placement = Arc::make_mut(placement);
                placement.next = Some(target.clone());
                placement.since = index;
                placement.since_ms = time_ms;
                placement.load = *load;
            }
            // Readers query the whole ring so far, so writers need not wait for them.
            (None, Target::Nodes(nodes)) if *after == 0 => {
                let mut placement = Placement {
                    nodes: ring.nodes.iter().copied().collect(),
                    next: None,
                    former: BTreeMap::new(),
                    bucket_until_ms: i64::MIN,
                    since: index,
                    since_ms: time_ms,
                    load: *load,
                };
                placement.switch_to(nodes.clone(), index, time_ms);
                tenants.insert(tenant.clone(), Arc::new(placement));
            }
            _ => {}
        }
    }

    /// Records a former node's report. It made the report when entry `settled` was settled, so the
    /// report says nothing about tenants that have moved since.
    pub(super) fn record_remains(&mut self, node: NodeId, settled: u64, remains: &Remains) {
        let Some(ring) = self.ring_with(node).map(|ring| ring.name.clone()) else { return };
        let tenants = self.placements.of_ring(&ring);
        for (tenant, last_ms) in &remains.tenants {
            let Some(placement) = tenants.get_mut(tenant) else { continue };
            if placement.since > settled || !placement.former.contains_key(&node) {
                continue;
            }
            let placement = Arc::make_mut(placement);
            // What it had and deleted before it joined counts as that of a removed replica.
            if last_ms.is_some() || placement.former[&node] != JOINED {
                placement.bucket_until_ms = placement.bucket_until_ms.max(remains.kept_since_ms);
            }
            match last_ms {
                Some(last_ms) => placement.former.insert(node, *last_ms),
                None => placement.former.remove(&node),
            };
        }
        self.placements.drop_empty_rings();
    }
}
