//! The cluster's state as reads need it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::state::{Effect, LostDisk};
use cluster::{Cluster, ClusterState, Hashring, Keeping, MemberState, WallClock};
use proto::{Matcher, NodeId, TenantName};
use storage::erase::TenantTombstones;

use crate::context::{ReadView, RingReplicas, TenantView, TimeRange, Views};

/// How long after its loss a node may have acknowledged writes, with a margin; milliseconds.
const LAST_ACK_MS: i64 = 60_000;

/// [`Views`] of a real cluster.
pub struct ClusterViews(pub Cluster);

impl Views for ClusterViews {
    fn why_time_is_uncertain(&self) -> Option<String> {
        self.0.health().why_time_is_uncertain()
    }

    fn view_for(&self, times: TimeRange, tenants: &[Matcher]) -> TenantView {
        let lease = self.0.lease();
        // In this order: a node gets a lease only after it has caught up with the state.
        let is_lease_valid = lease.valid();
        let state = self.0.state();
        let names = listed(tenants).unwrap_or_default();
        let mut is_narrowed = false;
        let mut owners = BTreeSet::new();
        let mut view = ReadView {
            own: self.0.node_id(),
            is_lease_valid,
            rings: Vec::new(),
            live: lease.live().as_ref().clone(),
            names: state.members.iter().map(|(id, m)| (*id, m.name.clone())).collect(),
        };
        for ring in state.hashrings.values() {
            let mut replicas = replicas_of(&state, ring);
            // Without a bucket, a raise stays open until the older samples have expired.
            if let Some(change) = ring.copies_change
                && !had_samples(change.since_ms, self.0.keeping(), first_ms(times))
            {
                replicas.ack_copies = change.to as usize;
            }
            let has_lost = !replicas.lost.is_empty() || state.accepted(ring).next().is_some();
            if has_lost {
                let now_ms = lease.cluster_time_ms().unwrap_or(i64::MIN);
                let keeping = self.0.keeping();
                let mut disks = state.lost_disks(ring);
                // With a bucket, lost members are removed within seconds; without one, after days.
                if !keeping.has_bucket {
                    replicas.nodes = &replicas.nodes - &std::mem::take(&mut replicas.lost);
                }
                disks.retain(|disk| {
                    let is_accepted = !state.is_lost(disk.node);
                    had_samples(disk.since_ms, keeping, times.start_ms)
                        && (!is_accepted || is_kept(disk, keeping, now_ms))
                });
                for LostDisk { node, name, .. } in disks {
                    replicas.nodes.insert(node);
                    replicas.lost.insert(node);
                    view.names.insert(node, name);
                }
            }
            match narrowed(&state, ring, &replicas, &names, first_ms(times)) {
                Some(mut sets) => {
                    is_narrowed = true;
                    let placements =
                        names.iter().filter_map(|name| state.placement(&ring.name, name));
                    owners.extend(placements.flat_map(|placed| ring.owners_among(placed.nodes())));
                    view.rings.append(&mut sets);
                }
                None => view.rings.push(replicas),
            }
        }
        TenantView { view, domains: state.read_domains(), is_narrowed, owners }
    }

    fn may_have(&self, ring: &str, tenants: &[Matcher], times: TimeRange) -> bool {
        let Some(names) = listed(tenants) else { return true };
        let from_ms = first_ms(times).saturating_sub(LAST_ACK_MS);
        let state = self.0.state();
        names.iter().any(|name| state.may_have(ring, name, from_ms))
    }

    fn deleted_tenants(&self) -> Vec<String> {
        let state = self.0.state();
        let open = state.deletions().iter().filter(|(_, deletion)| deletion.ended_ms.is_none());
        open.map(|(tenant, _)| tenant.clone()).collect()
    }

    fn tenants_to_clear(&self, node: Option<NodeId>) -> Vec<String> {
        let state = self.0.state();
        let all = state.tenants_to_clear(node.unwrap_or_else(|| self.0.node_id()));
        all.map(|(tenant, _)| tenant.clone()).collect()
    }

    fn tombstones(&self, tenants: &[Matcher], effect: Effect) -> TenantTombstones {
        self.0.state().all_tombstones(effect, |name| tenants.iter().all(|it| it.matches(name)))
    }

    fn state(&self) -> Option<Arc<ClusterState>> {
        Some(self.0.state())
    }

    fn corrected_ms(&self, tenant: &TenantName, times: TimeRange) -> Option<i64> {
        self.0.state().corrected_ms(tenant.as_str(), times.start_ms, times.end_ms)
    }

    fn has_bucket(&self) -> bool {
        self.0.state().bucket().is_some()
    }

    fn accepted_damage(&self) -> BTreeMap<NodeId, i64> {
        let state = self.0.state();
        let healed = state.members.iter().filter(|(_, it)| it.healed > 0 && !self.0.has_bucket());
        let accepted = healed.filter_map(|(node, _)| {
            let retention_ms = state.retention_ms_of(state.ring_with(*node)?)?;
            Some((*node, self.0.lease().cluster_time_ms()?.saturating_sub(retention_ms)))
        });
        accepted.collect()
    }

    fn has_imports(&self, times: TimeRange) -> bool {
        let imports = self.0.state().imports();
        imports
            .is_some_and(|it| it.times.from_ms <= times.end_ms && it.times.to_ms >= times.start_ms)
    }

    fn is_drained(&self) -> bool {
        let state = self.0.state();
        let own = state.members.get(&self.0.node_id());
        own.is_some_and(|own| own.state == MemberState::Leaving) || self.0.has_left()
    }

    fn has_caught_up(&self) -> bool {
        self.0.lease().until().is_some()
    }

    fn why_stray(&self) -> Option<String> {
        self.0.why_stray()
    }
}

/// The tenants that the matchers select; `None` unless a matcher lists them by name.
fn listed(tenants: &[Matcher]) -> Option<Vec<&str>> {
    let mut names = tenants.iter().find_map(Matcher::set_matches)?;
    names.retain(|name| tenants.iter().all(|matcher| matcher.matches(name)));
    Some(names)
}

/// Metadata has no time and stays on the nodes that received it, so it counts as infinitely old.
fn first_ms(times: TimeRange) -> i64 {
    if times == TimeRange::TIMELESS { i64::MIN } else { times.start_ms }
}

/// For each tenant, the replicas that may hold it from `from_ms` on. Completeness is checked for
/// each set separately. `None` if some tenant may be on all replicas.
fn narrowed(
    state: &ClusterState,
    ring: &Hashring,
    whole: &RingReplicas,
    tenants: &[&str],
    from_ms: i64,
) -> Option<Vec<RingReplicas>> {
    let mut sets: BTreeMap<BTreeSet<NodeId>, i64> = BTreeMap::new();
    for tenant in tenants {
        let Some(placement) = state.placement(&ring.name, tenant) else {
            if state.may_have(&ring.name, tenant, from_ms.saturating_sub(LAST_ACK_MS)) {
                return None;
            }
            continue;
        };
        let until_ms = sets.entry(placement.replicas_from(from_ms)?).or_insert(i64::MIN);
        *until_ms = placement.bucket_until_ms().max(*until_ms);
    }
    let sets = sets.into_iter().map(|(nodes, until_ms)| {
        let mut replicas = whole.clone();
        // Placements do not remember the lost disks that were removed.
        replicas.nodes.retain(|node| nodes.contains(node) || !ring.nodes.contains(node));
        replicas.lost.retain(|node| replicas.nodes.contains(node));
        // Treat what the tenant's former nodes have deleted as if all its replicas were removed.
        let removed = &mut replicas.removed_ms;
        if until_ms > i64::MIN {
            removed.resize(removed.len().max(replicas.ack_copies), i64::MIN);
            removed.iter_mut().for_each(|last_ms| *last_ms = (until_ms - 1).max(*last_ms));
        }
        replicas
    });
    Some(sets.collect::<Vec<_>>()).filter(|sets| !sets.is_empty())
}

fn replicas_of(state: &ClusterState, ring: &Hashring) -> RingReplicas {
    RingReplicas {
        name: ring.name.clone(),
        ack_copies: ring.read_copies() as usize,
        nodes: ring.nodes.clone(),
        lost: ring.nodes.iter().copied().filter(|id| state.is_lost(*id)).collect(),
        removed_ms: ring.removed_ms.clone(),
        loss: ring.loss.clone(),
    }
}

/// Whether writes until `until_ms` may have had samples of this time or a later one.
fn had_samples(until_ms: i64, keeping: Keeping, time_ms: i64) -> bool {
    time_ms <= until_ms.saturating_add(keeping.ahead_ms).saturating_add(LAST_ACK_MS)
}

/// Whether samples of a disk are still within their retention.
pub fn is_kept(disk: &LostDisk, keeping: Keeping, now_ms: i64) -> bool {
    had_samples(disk.since_ms, keeping, now_ms.saturating_sub(keeping.retention_ms))
}

/// A query's default time: the node's clock, or cluster time if that clock is skewed.
#[derive(Debug)]
pub struct QueryClock {
    pub lease: cluster::Lease,
    pub own: std::sync::Arc<dyn WallClock>,
}

impl WallClock for QueryClock {
    fn now_ms(&self) -> i64 {
        let agreed = self.lease.cluster_time_ms().filter(|_| self.lease.is_clock_skewed());
        agreed.unwrap_or_else(|| self.own.now_ms())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fetch::replicas::completeness::{ReplicaRead, needed_until_ms};

    /// Tenant `a` has moved from nodes 4 and 5 to younger ones, `b` lives on those two, and `c` is
    /// not placed.
    fn view_of(tenants: &[&str], from_ms: i64) -> Option<ReadView> {
        let placement = |nodes: &[u64], former, bucket_until_ms: i64| {
            json!({"nodes": nodes, "former": former, "bucket_until_ms": bucket_until_ms,
                "since": 1, "since_ms": 0, "load": 0})
        };
        let mut state = serde_json::to_value(ClusterState::default()).unwrap();
        state["placements"] = json!({"settled": 1, "by_ring": {"default": {
            "a": placement(&[1, 2, 3], json!({"4": 100}), 70),
            "b": placement(&[4, 5, 6], json!({}), i64::MIN),
        }}});
        let state: ClusterState = serde_json::from_value(state).unwrap();
        let ring = json!({"name": "default", "epoch": 1, "replication_factor": 2, "ack_copies": 2,
            "shards_count": 64, "shards": [], "nodes": [1, 2, 3, 4, 5, 6], "used": true,
            "widths": {}});
        let ring: Hashring = serde_json::from_value(ring).unwrap();
        Some(ReadView {
            own: NodeId(0),
            is_lease_valid: true,
            rings: narrowed(&state, &ring, &replicas_of(&state, &ring), tenants, from_ms)?,
            live: BTreeSet::new(),
            names: BTreeMap::new(),
        })
    }

    #[test]
    fn a_query_goes_to_the_nodes_that_may_hold_its_tenants_and_times() {
        let sizes = |tenants: &[&str], from_ms| {
            let rings = view_of(tenants, from_ms)?.rings;
            Some(Vec::from_iter(rings.iter().map(|ring| ring.nodes.len())))
        };
        assert_eq!(sizes(&["a"], 101), Some(vec![3]));
        assert_eq!(sizes(&["a"], 100), Some(vec![4]));
        assert_eq!(sizes(&["a", "b"], 101), Some(vec![3, 3]));
        assert_eq!(sizes(&["a", "c"], 101), None);
        assert_eq!(sizes(&[], 101), None);
    }

    #[test]
    fn the_bucket_is_read_for_what_former_nodes_have_deleted() {
        let answers = (1..=6).map(|node| (NodeId(node), ReplicaRead::Full(10))).collect();
        for (tenant, needed_ms) in [("a", 70), ("b", 10)] {
            let view = view_of(&[tenant], 0).unwrap();
            assert_eq!(
                needed_until_ms(&view, &cluster::Domains::default(), &answers),
                needed_ms,
                "{tenant}"
            );
        }
    }
}
