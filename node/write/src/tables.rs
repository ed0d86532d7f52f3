//! The shard table of each tenant: that of its hashring, or one over its own few nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{ClusterState, Hashring, MemberState};
use parking_lot::Mutex;
use proto::ids::{tenant_seed, tenant_start};
use proto::{NodeId, SeriesId, TenantName};
use storage::shards::ShardSet;

use super::split::RingView;

/// Shards of a tenant that has more nodes than a series has owners.
const SHARDS: u64 = storage::shards::SHARDS as u64;

#[derive(Debug, Default)]
pub struct Tables(Mutex<BTreeMap<String, RingTables>>);

#[derive(Debug)]
struct RingTables {
    /// The first write of a hashring gives it its failure domains, within the same epoch.
    is_used: bool,
    whole: Arc<RingView>,
    placed: BTreeMap<TenantName, Arc<RingView>>,
}

impl Tables {
    /// The table by which a tenant writes to a hashring.
    pub fn of(&self, state: &ClusterState, ring: &Hashring, tenant: &TenantName) -> Arc<RingView> {
        let mut rings = self.0.lock();
        let tables = current(&mut rings, state, ring);
        let Some(placement) = state.placement(&ring.name, tenant.as_str()) else {
            tables.placed.remove(tenant);
            return tables.whole.clone();
        };
        let version = Some(placement.version());
        if let Some(view) = tables.placed.get(tenant).filter(|view| view.placement == version) {
            return view.clone();
        }
        let mut view = placed_view(state, ring, placement.nodes());
        view.placement = version;
        let view = Arc::new(view);
        tables.placed.insert(tenant.clone(), view.clone());
        view
    }

    /// The shards of queries that each node owns of a tenant.
    pub fn owners(&self, state: &ClusterState, tenant: &TenantName) -> BTreeMap<NodeId, ShardSet> {
        let mut owned: BTreeMap<NodeId, ShardSet> = BTreeMap::new();
        let Some(ring) = state.ring_of(tenant).filter(|ring| ring.has_table()) else {
            return owned;
        };
        let table = self.of(state, ring, tenant);
        let start = tenant_start(tenant_seed(tenant, state.cluster_seed.0));
        let width = table.width(ring, tenant);
        for shard in ShardSet::ALL.iter() {
            let key = SeriesId(u128::from(shard) << 96);
            for node in &table.groups[table.group_of(key, start, width)].owners {
                owned.entry(*node).or_default().insert(shard);
            }
        }
        owned
    }

    /// The table of tenants that use the whole hashring.
    pub(crate) fn of_ring(&self, state: &ClusterState, ring: &Hashring) -> Arc<RingView> {
        current(&mut self.0.lock(), state, ring).whole.clone()
    }
}

fn current<'a>(
    rings: &'a mut BTreeMap<String, RingTables>,
    state: &ClusterState,
    ring: &Hashring,
) -> &'a mut RingTables {
    let now = (ring.epoch, ring.used);
    if rings.get(&ring.name).is_none_or(|t| (t.whole.epoch, t.is_used) != now) {
        let whole = Arc::new(view_of(state, ring, &ring.shards, &state.writable(ring)));
        rings.insert(
            ring.name.clone(),
            RingTables { is_used: ring.used, whole, placed: BTreeMap::new() },
        );
    }
    rings.get_mut(&ring.name).expect("the tables were just inserted")
}

fn view_of(
    state: &ClusterState,
    ring: &Hashring,
    shards: &[Vec<NodeId>],
    nodes: &BTreeSet<NodeId>,
) -> RingView {
    let copies = ring.write_copies() as usize;
    let mut view = RingView::new(&ring.name, ring.epoch, copies, shards, nodes);
    view.domains = state.write_domains(ring);
    view
}

fn placed_view(state: &ClusterState, ring: &Hashring, set: &[NodeId]) -> RingView {
    let mut set = set.to_vec();
    set.retain(|id| state.members.get(id).is_some_and(|m| m.state == MemberState::Active));
    let owners = ring.owners_among(&set).iter().map(|id| (*id, state.members[id].zone.as_str()));
    let copies = ring.replication_factor.max(ring.write_copies()) as usize;
    let shards = shard_table(&owners.collect::<Vec<_>>(), copies);
    view_of(state, ring, &shards, &set.into_iter().collect())
}

/// Gives each shard the nodes with the highest hashes, in distinct zones where possible. A node
/// that comes or goes then moves only its own shards, and the table need not be stored.
fn shard_table(nodes: &[(NodeId, &str)], copies: usize) -> Vec<Vec<NodeId>> {
    if nodes.len() <= copies {
        return vec![nodes.iter().map(|(id, _)| *id).collect()];
    }
    let rows = (0..SHARDS).map(|shard| {
        let mut ranked = nodes.to_vec();
        ranked.sort_by_cached_key(|(id, _)| Reverse(SeriesId::of(&id.0.to_le_bytes(), shard)));
        let mut in_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let turns = ranked.into_iter().map(|(id, zone)| {
            let turn = in_zone.entry(zone).or_default();
            *turn += 1;
            (*turn, id)
        });
        let mut turns: Vec<_> = turns.collect();
        turns.sort_by_key(|(turn, _)| *turn);
        // Sorted, so that shards with the same owners form one group.
        let mut owners: Vec<NodeId> = turns.into_iter().take(copies).map(|(_, id)| id).collect();
        owners.sort_unstable();
        owners
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use cluster::state::{HashringSpec, Registration, VERSION};
    use cluster::{Command, Role, Times};

    use super::*;

    /// The tens of a node's number are its zone.
    fn table(ids: &[u64]) -> Vec<Vec<NodeId>> {
        let zones = ["", "a", "b", "c"];
        let nodes: Vec<_> = ids.iter().map(|id| (NodeId(*id), zones[*id as usize / 10])).collect();
        shard_table(&nodes, 2)
    }

    #[test]
    fn a_table_from_before_the_first_write_does_not_hide_the_zones() {
        let mut state = ClusterState::default();
        let unshipped = Times { from_ms: 0, to_ms: 0 };
        state.apply(1, &Command::RaiseVersion { version: VERSION, unshipped });
        state.cluster_id = Some(proto::ClusterId(1));
        for id in 1..=6 {
            let hashring = HashringSpec {
                name: "default".to_owned(),
                replication_factor: 2,
                ack_copies: None,
                shards: 64,
            };
            let registration = Registration {
                id: NodeId(id),
                name: format!("node-{id}"),
                address: format!("node-{id}:1"),
                http_address: None,
                zone: format!("zone-{}", id % 3),
                roles: Role::all(),
                hashring,
                incarnation: proto::Incarnation(1),
            };
            state.apply(2 + id, &Command::RegisterMember(registration));
        }
        let tables = Tables::default();
        tables.of_ring(&state, &state.hashrings["default"]);
        state.apply(9, &Command::MarkRingUsed { hashring: "default".to_owned() });
        let table = tables.of_ring(&state, &state.hashrings["default"]);
        assert_eq!(table.domains.count(table.nodes.iter().copied()), 3);
    }

    #[test]
    fn owners_are_in_distinct_zones_and_have_about_equal_parts() {
        let ids = [11, 12, 21, 22, 31, 32];
        let table = table(&ids);
        assert!(table.iter().all(|row| row.len() == 2 && row[0].0 / 10 != row[1].0 / 10));
        for id in ids {
            let shards = table.iter().filter(|row| row.contains(&NodeId(id))).count();
            assert!((140..=200).contains(&shards), "node {id} owns {shards} shards");
        }
    }

    #[test]
    fn replacing_a_node_moves_only_the_shards_of_the_old_and_the_new_one() {
        let before = table(&[11, 12, 21, 22, 31, 32]);
        let after = table(&[11, 13, 21, 22, 31, 32]);
        for (old, new) in before.iter().zip(&after) {
            assert!(old == new || old.contains(&NodeId(12)) || new.contains(&NodeId(13)));
        }
    }
}
