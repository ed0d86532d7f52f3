//! Asks the owners of series for the time of their newest sample.
//!
//! A start timestamp becomes a sample of value 0. If the series already has a later sample, the
//! start is wrong or its zero is already stored, and a zero among the samples would look like a
//! counter reset. The samples of an HA pair's standby are compared with what is stored, too.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use proto::{KeyedMap, NodeId, SeriesId, TenantName};
use storage::head::LastSample;
use tokio::time::{Duration, timeout};

use super::replica::{Reading, Replicas};
use super::router::View;
use super::split::Group;
use super::tally::FALLBACKS_MAX;

/// The replicas to ask, and for how long.
pub(super) struct Owners<'a> {
    pub replicas: &'a dyn Replicas,
    pub view: &'a View,
    pub slow: &'a BTreeSet<NodeId>,
    pub time_limit: Duration,
}

/// A question for the last sample of a series up to a time.
#[derive(Clone, Copy)]
pub(super) struct Lookup {
    pub id: SeriesId,
    /// The hash that chooses its shard.
    pub route: SeriesId,
    pub until_ms: i64,
}

impl Owners<'_> {
    fn group_of(&self, route: SeriesId) -> &Group {
        let View { ring, seed, width, .. } = self.view;
        &ring.groups[ring.group_of(route, proto::ids::tenant_start(*seed), *width)]
    }

    /// Those of the nodes that are likely to respond in time.
    fn among<'n>(&'n self, nodes: &'n [NodeId]) -> impl Iterator<Item = NodeId> {
        let nodes = nodes.iter().copied();
        nodes.filter(|node| self.view.live.contains(node) && !self.slow.contains(node))
    }

    fn of(&self, route: SeriesId) -> impl Iterator<Item = NodeId> {
        self.among(&self.group_of(route).owners)
    }

    /// For each lookup, the last sample on any owner. `None` unless an owner of each has responded.
    ///
    /// A switch also asks the likely fallbacks. In a rolling restart, one of them may have the only
    /// reachable copy of the last sample, and the successor would store an earlier one.
    pub(super) async fn last(
        &self,
        tenant: &TenantName,
        lookups: &[Lookup],
        reading: Reading,
    ) -> Option<Vec<Option<LastSample>>> {
        let fallbacks = if reading == Reading::First { FALLBACKS_MAX } else { 0 };
        let groups = Vec::from_iter(lookups.iter().map(|lookup| self.group_of(lookup.route)));
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, Group { owners, reserves }) in groups.iter().enumerate() {
            let nodes = self.among(owners).chain(self.among(reserves).take(fallbacks));
            nodes.for_each(|node| by_node.entry(node).or_default().push(at));
        }
        let calls = by_node.iter().map(|(node, positions)| async move {
            let asked = positions.iter().map(|at| (lookups[*at].id, lookups[*at].until_ms));
            let asked = Vec::from_iter(asked);
            timeout(self.time_limit, self.replicas.last(*node, tenant, &asked, reading)).await
        });
        let responses = join_all(calls).await;
        let mut lasts: Vec<Option<LastSample>> = vec![None; lookups.len()];
        let mut has_owner = vec![false; lookups.len()];
        for ((node, positions), response) in by_node.iter().zip(responses) {
            let Ok(Ok(found)) = response else { continue };
            positions.iter().for_each(|at| has_owner[*at] |= groups[*at].owners.contains(node));
            for (index, last) in found {
                let Some(at) = positions.get(index as usize).copied() else { continue };
                let both = lasts[at].into_iter().chain([last]);
                lasts[at] = both.max_by_key(|it| (it.time_ms <= lookups[at].until_ms, *it));
            }
        }
        (!has_owner.contains(&false)).then_some(lasts)
    }

    /// The newest timestamp of each series on any owner, or `i64::MIN` for a new series. If no
    /// owner responds it is `i64::MAX`: a missing zero does less harm than a false reset.
    /// `routes` has the ID of each series, and the hash that chooses its shard.
    pub(super) async fn newest(
        &self,
        tenant: &TenantName,
        routes: &BTreeMap<SeriesId, SeriesId>,
    ) -> KeyedMap<SeriesId, i64> {
        let ring = &self.view.ring;
        let mut by_node: BTreeMap<NodeId, Vec<SeriesId>> = BTreeMap::new();
        for (id, route) in routes {
            self.of(*route).for_each(|node| by_node.entry(node).or_default().push(*id));
        }
        let calls = by_node.iter().map(|(node, ids)| {
            timeout(self.time_limit, self.replicas.newest(*node, &ring.name, tenant, ids))
        });
        let responses = join_all(calls).await;
        let mut newest = KeyedMap::default();
        for (asked, response) in by_node.values().zip(responses) {
            let Ok(Ok(found)) = response else { continue };
            for id in asked {
                newest.entry(*id).or_insert(i64::MIN);
            }
            for (index, time_ms) in found {
                if let Some(known_ms) = asked.get(index as usize).and_then(|id| newest.get_mut(id))
                {
                    *known_ms = time_ms.max(*known_ms);
                }
            }
        }
        for id in routes.keys() {
            newest.entry(*id).or_insert(i64::MAX);
        }
        newest
    }
}
