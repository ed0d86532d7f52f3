//! Decides which node evaluates which shards of a leg (an aggregation over one selector).
//!
//! The choice affects only the speed. Each shard of each tenant is in exactly one [`ShardShare`],
//! and the read of that share considers all nodes that may have some of its series.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;

use cluster::Domains;
use journal::planted;
use proto::{NodeId, TenantName};
use storage::shards::{Found, ShardSet};

use crate::context::shards::ShardShare;
use crate::select::Located;

/// A node with more than this multiple of the average load passes shards to their other replicas.
const LOAD_MAX: f64 = 1.1;
const BALANCING_PASSES: usize = 6;

/// Shards of one tenant whose samples are mostly on the same nodes.
struct ShardClass<'l> {
    tenant: &'l TenantName,
    /// Empty if no node has series in these shards.
    nodes: Vec<NodeId>,
    shards: ShardSet,
    /// The estimated number of series per shard.
    weight: f64,
}

/// Returns the shares of each node, or an empty map if no node has any series.
pub(super) fn assign(
    located: &BTreeMap<NodeId, Located>,
    domains: &Domains,
    owners: impl Fn(&TenantName) -> BTreeMap<NodeId, ShardSet>,
) -> BTreeMap<NodeId, Vec<ShardShare>> {
    let classes = classes(located, owners);
    let nodes = classes.iter().flat_map(|class| &class.nodes);
    let circle = Circle::of(nodes.copied().collect::<BTreeSet<_>>().into_iter(), domains);
    let counts = balanced(&classes, &circle);
    // A read can skip the copies of one domain, so a node has a share for each other domain.
    let mut shares: BTreeMap<(NodeId, NodeId), ShardShare> = BTreeMap::new();
    let mut last_of_tenant = BTreeMap::new();
    for (ShardClass { tenant, nodes, shards, .. }, counts) in classes.iter().zip(counts) {
        let evaluators = nodes.iter().zip(counts).flat_map(|(node, count)| repeat_n(*node, count));
        for (shard, node) in shards.iter().zip(evaluators) {
            let skipped = domains.of(circle.next_of(node, nodes));
            let share = shares.entry((node, skipped)).or_default();
            share.shards.by_tenant.entry((*tenant).clone()).or_default().insert(shard);
            share.copies.extend(nodes.iter().filter(|other| domains.of(**other) == skipped));
            last_of_tenant.insert(*tenant, (node, skipped));
        }
    }
    // The bucket or an unreachable node may have series of the remaining shards and tenants.
    for ShardClass { tenant, shards, .. } in classes.iter().filter(|class| class.nodes.is_empty()) {
        let share = shares.entry(last_of_tenant[tenant]).or_default();
        share.shards.by_tenant.entry((*tenant).clone()).or_default().add(shards);
    }
    if let Some(first) = shares.values_mut().next() {
        first.shards.of_others = ShardSet::ALL;
        for tenant in last_of_tenant.into_keys() {
            first.shards.by_tenant.entry(tenant.clone()).or_default();
        }
    }
    let mut by_node: BTreeMap<NodeId, Vec<ShardShare>> = BTreeMap::new();
    for ((node, _), mut share) in shares {
        let empty = located.iter().filter(|(_, other)| !has_any(other, &share));
        share.empty = empty.map(|(id, other)| (*id, other.response.clone())).collect();
        by_node.entry(node).or_default().push(share);
    }
    by_node
}

/// How many shards of each class each of its nodes evaluates.
fn balanced(classes: &[ShardClass<'_>], circle: &Circle) -> Vec<Vec<usize>> {
    let mut loads: BTreeMap<NodeId, f64> = BTreeMap::new();
    let mut all = Vec::new();
    for ShardClass { nodes, shards, weight, .. } in classes {
        let preferred = circle.first_of(nodes);
        let counts = nodes.iter().map(|node| {
            let count = if Some(*node) == preferred { shards.count() } else { 0 };
            *loads.entry(*node).or_default() += weight * f64::from(count);
            count as usize
        });
        all.push(counts.collect::<Vec<_>>());
    }
    let load_max = LOAD_MAX * loads.values().sum::<f64>() / loads.len() as f64;
    for _ in 0..BALANCING_PASSES {
        for (ShardClass { nodes, weight, .. }, counts) in classes.iter().zip(&mut all) {
            let load = |at: &usize| loads[&nodes[*at]];
            let having = (0..nodes.len()).filter(|at| counts[*at] > 0);
            let most = having.max_by(|a, b| load(a).total_cmp(&load(b)));
            let least = (0..nodes.len()).min_by(|a, b| load(a).total_cmp(&load(b)));
            let Some((from, to)) = most.zip(least) else { continue };
            if load(&from) > load_max {
                let moved = counts[from].min(((load(&from) - load(&to)) / 2.0 / weight) as usize);
                counts[from] -= moved;
                counts[to] += moved;
                loads.entry(nodes[from]).and_modify(|load| *load -= weight * moved as f64);
                loads.entry(nodes[to]).and_modify(|load| *load += weight * moved as f64);
            }
        }
    }
    all
}

fn has_any(node: &Located, share: &ShardShare) -> bool {
    if planted!("trust-shard-owners") {
        return false;
    }
    node.tenants.iter().any(|(tenant, found)| found.shards.meets(share.shards.of(tenant)))
}

fn classes<'l>(
    located: &'l BTreeMap<NodeId, Located>,
    owners: impl Fn(&TenantName) -> BTreeMap<NodeId, ShardSet>,
) -> Vec<ShardClass<'l>> {
    let mut by_tenant: BTreeMap<&TenantName, Vec<(NodeId, &Found)>> = BTreeMap::new();
    for (node, of_node) in located {
        for (tenant, found) in &of_node.tenants {
            by_tenant.entry(tenant).or_default().push((*node, found));
        }
    }
    let mut classes = Vec::new();
    for (tenant, replicas) in by_tenant {
        let densities =
            replicas.iter().map(|(_, it)| it.series as f64 / f64::from(it.shards.count()));
        let density = densities.fold(0.0, f64::max);
        let owned = if replicas.len() > 2 { owners(tenant) } else { BTreeMap::new() };
        let mut by_nodes: BTreeMap<Vec<NodeId>, ShardSet> = BTreeMap::new();
        for shard in ShardSet::ALL.iter() {
            let having = replicas.iter().filter(|(_, found)| found.shards.has(shard));
            let mut nodes = Vec::from_iter(having.map(|(node, _)| *node));
            // Prefer owners. The other nodes were fallbacks for a while, or owners in the past.
            let owns = |node: &NodeId| owned.get(node).is_some_and(|shards| shards.has(shard));
            if nodes.iter().any(owns) {
                nodes.retain(owns);
            }
            by_nodes.entry(nodes).or_default().insert(shard);
        }
        classes.extend(by_nodes.into_iter().map(|(nodes, shards)| {
            let weight = if nodes.is_empty() { 0.0 } else { density };
            ShardClass { tenant, nodes, shards, weight }
        }));
    }
    classes
}

/// The failure domains, arranged in a circle. A node evaluates the shards that it has in common
/// with the domains after its own, so with three zones it has one share.
struct Circle {
    positions: BTreeMap<NodeId, usize>,
    length: usize,
}

impl Circle {
    fn of(nodes: impl Iterator<Item = NodeId>, domains: &Domains) -> Circle {
        let mut numbers = BTreeMap::new();
        let positions = nodes.map(|node| {
            let next = numbers.len();
            (node, *numbers.entry(domains.of(node)).or_insert(next))
        });
        Circle { positions: positions.collect(), length: numbers.len() }
    }

    fn distance(&self, from: NodeId, to: NodeId) -> usize {
        (self.positions[&to] + self.length - self.positions[&from] - 1) % self.length
    }

    /// The first of `nodes` after `node`, which is `node` itself if there is no other.
    fn next_of(&self, node: NodeId, nodes: &[NodeId]) -> NodeId {
        nodes.iter().copied().min_by_key(|other| self.distance(node, *other)).unwrap_or(node)
    }

    /// The node with the shortest distance to the next of `nodes`.
    fn first_of(&self, nodes: &[NodeId]) -> Option<NodeId> {
        let gap = |node: &NodeId| self.distance(*node, self.next_of(*node, nodes));
        nodes.iter().copied().min_by_key(gap)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use storage::shards::SHARDS;

    use super::*;
    use crate::context::Completeness;
    use crate::context::shards::Empty;

    fn tenant(number: u8) -> TenantName {
        TenantName::new(&format!("t{number}")).unwrap()
    }

    fn set(shards: impl IntoIterator<Item = u32>) -> ShardSet {
        let mut set = ShardSet::default();
        shards.into_iter().for_each(|shard| set.insert(shard));
        set
    }

    fn having(tenants: impl IntoIterator<Item = (u8, ShardSet)>) -> Located {
        let tenants = tenants.into_iter().map(|(number, shards)| {
            let found = Found { shards, series: u64::from(shards.count()) };
            (tenant(number), found)
        });
        let response = Empty { completeness: Completeness::complete(), restarted_ms: 0 };
        Located { tenants: tenants.collect(), response }
    }

    /// Node `n` of three owns all shards but every third.
    fn owned(node: u64) -> ShardSet {
        set((0..SHARDS).filter(|shard| u64::from(*shard) % 3 != node))
    }

    #[test]
    fn each_of_three_nodes_evaluates_a_third_and_needs_no_other_node() {
        let located = (0..3).map(|node| (NodeId(node), having([(0, owned(node))]))).collect();
        let assigned = assign(&located, &Domains::default(), |_| BTreeMap::new());
        assert_eq!(assigned.len(), 3);
        for (node, shares) in assigned {
            let [share] = &shares[..] else { panic!("{node} has {} shares", shares.len()) };
            assert!((170..=171).contains(&share.shards.of(&tenant(0)).count()));
            assert_eq!((share.copies.len(), share.empty.len()), (1, 1));
            assert!(!share.copies.contains(&node) && !share.empty.contains_key(&node));
        }
    }

    #[test]
    fn a_fallback_is_read_but_does_not_evaluate() {
        let located = (0..3).map(|node| (NodeId(node), having([(0, ShardSet::ALL)]))).collect();
        let owners = |_: &TenantName| (0..3).map(|node| (NodeId(node), owned(node))).collect();
        for (node, shares) in assign(&located, &Domains::default(), owners) {
            let shards = shares[0].shards.of(&tenant(0));
            assert!(shards.iter().all(|shard| owned(node.0).has(shard)));
            assert!(shares.len() == 1 && shares[0].empty.is_empty());
        }
    }

    #[test]
    fn two_nodes_with_all_shards_share_the_work() {
        let located = (0..2).map(|node| (NodeId(node), having([(0, ShardSet::ALL)]))).collect();
        let assigned = assign(&located, &Domains::default(), |_| BTreeMap::new());
        let counts = assigned.values().map(|shares| shares[0].shards.of(&tenant(0)).count());
        assert_eq!(counts.collect::<Vec<_>>(), [256, 256]);
    }

    #[test]
    fn nodes_with_few_shards_evaluate_most_of_them() {
        let all = [
            set(0..384),
            set(128..512),
            set((0..64).chain(384..448)),
            set((64..128).chain(448..512)),
        ];
        let located = (0..).zip(all).map(|(node, shards)| (NodeId(node), having([(0, shards)])));
        let assigned = assign(&located.collect(), &Domains::default(), |_| BTreeMap::new());
        assert_eq!(assigned.len(), 4);
        for (node, shares) in assigned {
            let count: u32 = shares.iter().map(|share| share.shards.of(&tenant(0)).count()).sum();
            assert!(count <= 141, "{node} evaluates {count} shards");
        }
    }

    proptest! {
        #[test]
        fn each_shard_is_in_one_share_and_no_node_that_has_it_counts_as_empty(
            nodes in btree_map(0..9u64, btree_map(0..3u8, vec(0..20u32, 1..20), 1..3), 1..9),
            zones in 1..10u64,
        ) {
            let domains = Domains::of_zones(nodes.keys().map(|id| (NodeId(*id), id % zones)));
            let located: BTreeMap<_, _> = nodes
                .into_iter()
                .map(|(id, of)| (NodeId(id), having(of.into_iter().map(|(t, all)| (t, set(all))))))
                .collect();
            let assigned = assign(&located, &domains, |_| [(NodeId(1), owned(1))].into());
            for (tenant, shard) in (0..4).flat_map(|t| (0..22).map(move |at| (tenant(t), at))) {
                let shares = assigned.values().flatten();
                let shares = Vec::from_iter(shares.filter(|it| it.shards.of(&tenant).has(shard)));
                prop_assert_eq!(shares.len(), 1);
                for node in shares[0].empty.keys() {
                    let found = located[node].tenants.get(&tenant);
                    prop_assert!(found.is_none_or(|found| !found.shards.has(shard)));
                }
            }
        }
    }
}
