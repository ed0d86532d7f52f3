//! Asks the owners of series for the time of their newest sample.
//!
//! A start timestamp becomes a sample of value 0. If the series already has a later sample, the
//! start is wrong or its zero is already stored, and a zero among the samples would look like a
//! counter reset.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use proto::{KeyedMap, NodeId, SeriesId, TenantName};
use tokio::time::{Duration, timeout};

use super::replica::Replicas;
use super::router::View;

/// The replicas to ask, and for how long.
pub(super) struct Owners<'a> {
    pub replicas: &'a dyn Replicas,
    pub view: &'a View,
    pub slow: &'a BTreeSet<NodeId>,
    pub time_limit: Duration,
}

impl Owners<'_> {
    /// The owners that are likely to respond in time.
    fn of(&self, route: SeriesId) -> impl Iterator<Item = NodeId> {
        let View { ring, seed, width, live, .. } = self.view;
        let group = &ring.groups[ring.group_of(route, proto::ids::tenant_start(*seed), *width)];
        group.owners.iter().copied().filter(|node| live.contains(node) && !self.slow.contains(node))
    }

    /// The newest timestamp of each series on any owner, or `i64::MIN` for a new series. If no
    /// owner responds it is `i64::MAX`: a missing zero does less harm than a false reset.
    /// `routes` has the ID of each series, and the hash that chooses its shard.
    pub(super) async fn newest(
        &self,
        tenant: &TenantName,
        routes: &BTreeMap<SeriesId, SeriesId>,
    ) -> KeyedMap<SeriesId, i64> {
        let mut by_node: BTreeMap<NodeId, Vec<SeriesId>> = BTreeMap::new();
        for (id, route) in routes {
            self.of(*route).for_each(|node| by_node.entry(node).or_default().push(*id));
        }
        let calls = by_node
            .iter()
            .map(|(node, ids)| timeout(self.time_limit, self.replicas.newest(*node, tenant, ids)));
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
