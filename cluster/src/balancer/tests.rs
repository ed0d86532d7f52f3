//! The leader's rounds, played against the agreed state. The tens of a node's number are its zone.

use std::sync::Arc;

use proto::{ClusterId, Incarnation};

use super::*;
use crate::load::Load;
use crate::state::{
    Answer, Change, Command, DEFAULT_HASHRING as RING, HashringSpec, MemberState, Registration,
    Remains, Role, SHARDS_DEFAULT, Secret, Times, VERSION,
};

const TENANT_MAX: u64 = 100_000;
const SIX: [u64; 6] = [11, 12, 21, 22, 31, 32];
const TWELVE: [u64; 12] = [11, 12, 13, 14, 21, 22, 23, 24, 31, 32, 33, 34];
const UNSHIPPED: Times = Times { from_ms: 0, to_ms: 0 };

/// A hashring with two copies. Each node reports the series that it owns at the moment.
#[derive(Default)]
struct Play {
    state: ClusterState,
    index: u64,
    balancer: Balancer,
    now_ms: i64,
    series: BTreeMap<String, u64>,
    pinned: BTreeMap<String, usize>,
    /// If set, only this node has the pins in its file.
    pinning: Option<NodeId>,
    with_tenants_max: Vec<NodeId>,
    starting: Vec<NodeId>,
    down: Vec<NodeId>,
    full: Vec<NodeId>,
    room: Option<u64>,
}

impl Play {
    fn new(ids: &[u64]) -> Play {
        let mut play = Play::default();
        play.apply(Command::RaiseVersion { version: VERSION, unshipped: UNSHIPPED });
        play.apply(Command::Found {
            cluster_id: Some(ClusterId(1)),
            cluster_seed: Secret(1),
            founders: ids.iter().copied().map(NodeId).collect(),
        });
        ids.iter().for_each(|id| play.register(*id));
        play.apply(Command::MarkRingUsed { hashring: RING.to_owned() });
        play.apply(Command::OpenRing { hashring: RING.to_owned() });
        play
    }

    fn with_tenants(ids: &[u64], tenants: u64, series: impl Fn(u64) -> u64) -> Play {
        let mut play = Play::new(ids);
        play.series = (0..tenants).map(|number| (format!("t{number}"), series(number))).collect();
        play.settle();
        play
    }

    fn apply(&mut self, change: impl Into<Change>) {
        self.index += 1;
        // Through its bytes, as in the log.
        let change = serde_json::from_slice(&serde_json::to_vec(&change.into()).unwrap()).unwrap();
        assert_eq!(self.state.apply_change(self.index, &change), Answer::Done, "{change}");
    }

    fn register(&mut self, id: u64) {
        let hashring = HashringSpec {
            name: RING.to_owned(),
            replication_factor: 2,
            ack_copies: None,
            shards: SHARDS_DEFAULT,
        };
        self.apply(Command::RegisterMember(Registration {
            id: NodeId(id),
            name: format!("node-{id}"),
            address: format!("node-{id}:1"),
            http_address: None,
            zone: if id < 10 { String::new() } else { format!("z{}", id / 10) },
            roles: Role::all(),
            hashring,
            incarnation: Incarnation(1),
        }));
    }

    fn step(&mut self, node: NodeId, to: MemberState) {
        let from = self.state.members[&node].state;
        self.apply(Command::Step { node, from, to, time_ms: self.now_ms, unshipped: UNSHIPPED });
    }

    fn join(&mut self, ids: &[u64]) {
        for id in ids {
            self.register(*id);
            self.round();
            self.step(NodeId(*id), MemberState::Active);
        }
    }

    fn ring(&self) -> &Hashring {
        &self.state.hashrings[RING]
    }

    fn placement(&self, tenant: &str) -> &Placement {
        self.state.placement(RING, tenant).expect("the tenant is placed")
    }

    fn size(&self, tenant: &str) -> Option<usize> {
        self.state.placement(RING, tenant).map(|placement| placement.nodes().len())
    }

    fn load(&self, node: NodeId) -> Load {
        let all = Vec::from_iter(self.state.writable(self.ring()));
        let tenants = self.series.iter().filter_map(|(tenant, series)| {
            let placed = self.state.placement(RING, tenant);
            let owners = placed.map_or(&all[..], |placed| self.ring().owners_among(placed.nodes()));
            owners.contains(&node).then(|| (tenant.clone(), 2 * series / owners.len() as u64))
        });
        let has_pins = self.pinning.is_none_or(|pinning| pinning == node);
        let has_tenants_max = self.with_tenants_max.contains(&node);
        Load {
            has_tenants_max,
            pinned_default: None,
            accepts_writes: !self.full.contains(&node),
            room: self.room.unwrap_or(u64::MAX),
            tenant_max: TENANT_MAX,
            tenants: if has_tenants_max { BTreeMap::new() } else { tenants.collect() },
            pinned: if has_pins { self.pinned.clone() } else { BTreeMap::new() },
        }
    }

    /// One round, in which all nodes have applied the log. Returns the number of new moves.
    fn round(&mut self) -> usize {
        self.now_ms += 1_000;
        let mut live = self.ring().nodes.clone();
        live.retain(|node| !self.down.contains(node));
        let loads = live.iter().map(|node| {
            (*node, (!self.starting.contains(node)).then(|| Arc::new(self.load(*node))))
        });
        let loads = loads.collect();
        let round = Round { state: &self.state, loads: &loads, live: &live, now_ms: self.now_ms };
        let moves = self.balancer.plan(&round);
        let count = moves.len();
        if count > 0 || self.state.is_placement_due(self.index) {
            self.apply(Change::Place { applied: self.index, time_ms: self.now_ms, moves });
        }
        count
    }

    /// Plays rounds until nothing changes. Returns the number of moves.
    fn settle(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..1_000 {
            let before = self.index;
            moves += self.round();
            if self.index == before {
                return moves;
            }
        }
        panic!("the tenants never stop moving");
    }

    /// The load of the fullest node, in percent of the mean.
    fn fullest_percent(&self) -> u64 {
        let nodes = self.state.writable(self.ring());
        let loads = nodes.iter().map(|node| self.load(*node).tenants.values().sum::<u64>());
        loads.clone().max().unwrap() * 100 * nodes.len() as u64 / loads.sum::<u64>()
    }

    fn zones(&self, tenant: &str) -> Vec<u64> {
        let mut zones: Vec<u64> = self.placement(tenant).nodes().iter().map(|n| n.0 / 10).collect();
        zones.sort_unstable();
        zones
    }

    fn report(&mut self, node: NodeId, settled: u64, last_ms: Option<i64>) {
        let remains = Remains { kept_since_ms: 7, tenants: vec![("t0".to_owned(), last_ms)] };
        self.apply(Change::ReportRemains { node, settled, remains });
    }
}

#[test]
fn small_tenants_get_one_node_in_each_zone_and_fill_all_nodes_evenly() {
    let play = Play::with_tenants(&TWELVE, 200, |number| 100 + number * 50);
    assert!(play.series.keys().all(|tenant| play.zones(tenant) == [1, 2, 3]));
    assert!(play.fullest_percent() <= 105, "{}", play.fullest_percent());
}

#[test]
fn tenants_are_placed_only_as_far_as_the_heads_have_room() {
    let mut play = Play::new(&SIX);
    play.series = (0..30).map(|number| (format!("t{number}"), 3_000)).collect();
    // Each owner gets 2,000 series on top of the 1,000 that it has.
    play.room = Some(5_000);
    play.round();
    assert_eq!(play.state.placements_in(RING).count(), 6);
    play.room = Some(1_000);
    assert_eq!(play.settle(), 0);
    play.room = None;
    play.settle();
    assert_eq!(play.state.placements_in(RING).count(), 30);
}

#[test]
fn a_ring_of_three_places_nothing_until_it_grows() {
    let mut play = Play::with_tenants(&[1, 2, 3], 1, |_| 1_000);
    assert_eq!(play.size("t0"), None);
    play.join(&[4]);
    play.settle();
    assert_eq!(play.size("t0"), Some(3));
    play.step(NodeId(4), MemberState::Leaving);
    play.apply(Command::Remove { node: NodeId(4), from: MemberState::Leaving, last_ms: 0 });
    play.settle();
    assert_eq!(play.size("t0"), None);
    assert!(!play.state.places_tenants(play.ring()));
}

#[test]
fn a_set_doubles_at_once_and_shrinks_after_a_day() {
    let ids: Vec<u64> = (11..=18).chain(21..=28).chain(31..=38).collect();
    let mut play = Play::with_tenants(&ids, 1, |_| 1_000);
    for (series, size) in
        [(100_000, Some(3)), (100_001, Some(6)), (300_003, Some(12)), (700_000, None)]
    {
        let before = play.state.placement(RING, "t0").unwrap().nodes().to_vec();
        play.series.insert("t0".to_owned(), series);
        play.settle();
        assert_eq!(play.size("t0"), size, "{series} series");
        let placed = play.state.placement(RING, "t0");
        assert!(placed.is_none_or(|placed| before.iter().all(|n| placed.nodes().contains(n))));
    }
    for (series, before, after) in [(120_000, None, Some(6)), (1_000, Some(6), Some(3))] {
        play.series.insert("t0".to_owned(), series);
        play.now_ms += LOAD_SETTLES_MS;
        play.settle();
        assert_eq!(play.size("t0"), before);
        play.now_ms += SHRINK_AFTER_MS;
        play.settle();
        assert_eq!(play.size("t0"), after);
    }
    assert_eq!(play.zones("t0"), [1, 2, 3]);
    play.series.clear();
    play.now_ms += SHRINK_AFTER_MS;
    play.settle();
    assert_eq!(play.size("t0"), None, "the state forgets a tenant that is gone");
}

#[test]
fn series_that_have_moved_away_do_not_double_a_set_again() {
    let mut play = Play::with_tenants(&TWELVE, 1, |_| 1_000);
    play.series.insert("t0".to_owned(), 250_000);
    play.settle();
    let set = play.placement("t0").nodes();
    let loads = play.ring().nodes.iter().map(|node| {
        let mut load = play.load(*node);
        if set[..3].contains(node) {
            load.tenants.insert("t0".to_owned(), 250_000);
        }
        (*node, Some(Arc::new(load)))
    });
    let live = &play.ring().nodes;
    let round = Round { state: &play.state, loads: &loads.collect(), live, now_ms: play.now_ms };
    assert_eq!((set.len(), Balancer::default().plan(&round)), (6, vec![]));
}

#[test]
fn the_limits_file_pins_the_size() {
    let mut play = Play::with_tenants(&TWELVE, 1, |_| 1_000);
    for (pinned, size) in [(7, Some(7)), (1, Some(3)), (12, None), (4, Some(4)), (usize::MAX, None)]
    {
        play.pinned.insert("t0".to_owned(), pinned);
        play.settle();
        assert_eq!(play.size("t0"), size, "pinned to {pinned}");
    }
    play.pinned.clear();
    play.settle();
    assert_eq!(play.size("t0"), Some(3));
}

#[test]
fn a_return_to_the_whole_ring_counts_as_a_move() {
    let mut play = Play::with_tenants(&SIX, 1, |_| 1_000);
    play.now_ms += 60_000;
    assert!(!play.state.is_changing_nodes(RING, "t0", play.now_ms));
    play.pinned.insert("t0".to_owned(), 6);
    play.settle();
    assert_eq!(play.size("t0"), None);
    assert!(play.state.is_changing_nodes(RING, "t0", play.now_ms));
    assert!(!play.state.is_changing_nodes(RING, "t0", play.now_ms + 60_000));
}

#[test]
fn nodes_are_substituted_only_if_too_few_accept_writes() {
    for ids in [&TWELVE[..], &[1, 2, 3, 4, 5]] {
        let mut play = Play::with_tenants(ids, 1, |_| 1_000);
        let set = play.placement("t0").nodes().to_vec();
        play.down = vec![set[0]];
        assert_eq!(play.settle(), 0, "the spare takes over");
        play.full = vec![set[2]];
        assert_eq!(play.settle(), 1);
        let now = play.placement("t0").nodes();
        assert!(now.len() == 3 && now.contains(&set[1]), "{now:?}");
        assert!(!now.contains(&set[0]) && !now.contains(&set[2]), "{now:?}");
    }
}

#[test]
fn a_zone_outage_moves_nothing_and_new_tenants_get_the_zone_when_it_returns() {
    let mut play = Play::with_tenants(&SIX, 20, |_| 1_000);
    play.down = vec![NodeId(11), NodeId(12)];
    assert_eq!(play.settle(), 0);
    play.series.insert("new".to_owned(), 10);
    play.settle();
    assert!(!play.zones("new").contains(&1));
    play.down.clear();
    play.settle();
    assert_eq!(play.zones("new"), [1, 2, 3]);
}

#[test]
fn the_first_nodes_that_return_do_not_get_all_tenants() {
    let mut play = Play::with_tenants(&TWELVE, 20, |_| 1_000);
    play.down = TWELVE.into_iter().filter(|id| id % 10 > 1).map(NodeId).collect();
    assert_eq!(play.settle(), 0);
}

#[test]
fn a_new_leader_waits_for_nodes_that_are_returning() {
    for (are_starting, wait_ms) in [(false, RETURN_WAIT_MS), (true, REPLAY_WAIT_MS)] {
        let mut play = Play::with_tenants(&SIX, 20, |_| 1_000);
        play.balancer = Balancer::default();
        let late = play.placement("t0").nodes()[..2].to_vec();
        *(if are_starting { &mut play.starting } else { &mut play.down }) = late;
        assert_eq!(play.settle(), 0);
        play.now_ms += wait_ms - 3_000;
        assert_eq!(play.settle(), 0);
        play.now_ms += 3_000;
        assert!(play.settle() > 0);
    }
}

#[test]
fn nodes_with_too_many_tenants_get_no_other_one() {
    let mut play = Play::new(&[1, 2, 3, 4, 5, 6]);
    play.with_tenants_max = [1, 2, 3, 4].map(NodeId).to_vec();
    play.series.insert("t0".to_owned(), 10);
    play.settle();
    assert_eq!(play.size("t0"), None);
    play.with_tenants_max.pop();
    play.settle();
    assert_eq!(play.placement("t0").nodes(), [4, 5, 6].map(NodeId));
    play.with_tenants_max = [4, 5].map(NodeId).to_vec();
    play.settle();
    assert!(play.placement("t0").nodes().iter().all(|node| !play.with_tenants_max.contains(node)));
}

#[test]
fn a_file_that_differs_moves_a_tenant_once() {
    let mut play = Play::with_tenants(&TWELVE, 1, |_| 140_000);
    play.pinning = Some(play.placement("t0").nodes()[5]);
    play.pinned.insert("t0".to_owned(), 3);
    assert_eq!((play.settle(), play.size("t0")), (1, Some(3)));
}

#[test]
fn a_leaving_owner_is_replaced_in_its_zone_and_the_spare_stays() {
    let mut play = Play::with_tenants(&SIX, 1, |_| 1_000);
    let set = play.placement("t0").nodes().to_vec();
    play.step(set[0], MemberState::Leaving);
    play.settle();
    let now = play.placement("t0").nodes();
    assert!(now[0] != set[0] && now[0].0 / 10 == set[0].0 / 10 && now[1..] == set[1..], "{now:?}");
}

#[test]
fn new_nodes_get_their_part_of_the_load_with_few_moves() {
    for (ids, new) in [(&SIX[..], &[13, 14, 23, 24, 33, 34][..]), (&[1, 2, 3, 4], &[5, 6, 7, 8])] {
        let mut play = Play::with_tenants(ids, 100, |number| 500 + number * number);
        play.join(new);
        let moves = play.settle();
        assert!(play.fullest_percent() <= 115, "{}", play.fullest_percent());
        assert!(moves <= 100, "{moves} moves");
        assert!(ids[0] < 10 || play.series.keys().all(|tenant| play.zones(tenant) == [1, 2, 3]));
    }
}

#[test]
fn a_node_enters_for_readers_first_and_leaves_for_writers_first() {
    let mut play = Play::with_tenants(&SIX, 1, |_| 1_000);
    let old = play.placement("t0").nodes().to_vec();
    let others: Vec<NodeId> = SIX.map(NodeId).into_iter().filter(|n| !old.contains(n)).collect();
    assert_eq!(play.placement("t0").replicas_from(i64::MAX).unwrap().len(), 6);
    for node in &others {
        assert_eq!(Vec::from_iter(play.state.tenants_that_left(*node)), [("t0", None)]);
        play.report(*node, play.state.settled(), None);
    }
    assert_eq!(play.placement("t0").replicas_from(i64::MIN).unwrap().len(), 3);
    assert_eq!(play.placement("t0").bucket_until_ms(), 7);

    play.step(old[0], MemberState::Leaving);
    play.round();
    assert_eq!(play.placement("t0").nodes(), old);
    assert_eq!(play.placement("t0").replicas_from(i64::MAX).unwrap().len(), 4);
    play.apply(Change::Place { applied: play.index - 1, time_ms: 0, moves: vec![] });
    assert_eq!(play.placement("t0").nodes(), old, "some readers do not know the new node yet");
    play.round();
    assert!(!play.placement("t0").nodes().contains(&old[0]));

    let early = play.state.settled();
    assert_eq!(play.state.tenants_that_left(old[0]).count(), 0, "some writers still use it");
    play.settle();
    play.report(old[0], early, None);
    assert!(play.placement("t0").replicas_from(i64::MAX).unwrap().contains(&old[0]));
    play.report(old[0], play.state.settled(), Some(50));
    let is_asked =
        [50, 51].map(|t| play.placement("t0").replicas_from(t).unwrap().contains(&old[0]));
    assert_eq!(is_asked, [true, false]);
}
