//! The state under commands.

use proto::{Epoch, Incarnation, TenantName};

use super::*;

fn spec(name: &str) -> HashringSpec {
    HashringSpec {
        name: name.to_owned(),
        replication_factor: 2,
        ack_copies: None,
        shards: SHARDS_DEFAULT,
    }
}

fn registration(id: u64, ring: &str) -> Registration {
    Registration {
        id: NodeId(id),
        name: format!("node-{id}"),
        address: format!("127.0.0.1:{id}"),
        http_address: None,
        zone: String::new(),
        roles: Role::all(),
        hashring: spec(ring),
        incarnation: Incarnation(1),
    }
}

/// Applies a command as the next entry of the log.
fn apply(state: &mut ClusterState, command: &Command) -> Answer {
    let last = state.members.values().map(|m| m.since.max(m.flush).max(m.flushed)).max();
    state.apply(last.unwrap_or(0) + 1, command)
}

fn founded(founders: &[u64]) -> ClusterState {
    let mut state = ClusterState::default();
    apply(
        &mut state,
        &Command::Found {
            cluster_id: Some(ClusterId(7)),
            cluster_seed: Secret(11),
            founders: founders.iter().map(|id| NodeId(*id)).collect(),
        },
    );
    state
}

fn join(state: &mut ClusterState, id: u64, ring: &str) -> Answer {
    apply(state, &Command::RegisterMember(registration(id, ring)))
}

fn lost(id: u64) -> Command {
    Command::MarkLost { node: NodeId(id) }
}

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).unwrap()
}

#[test]
fn a_ring_has_no_table_before_all_founders_are_in() {
    let mut state = founded(&[1, 2, 3]);
    join(&mut state, 1, DEFAULT_HASHRING);
    join(&mut state, 2, DEFAULT_HASHRING);
    assert!(!state.hashrings[DEFAULT_HASHRING].has_table());
    let used = Command::MarkRingUsed { hashring: DEFAULT_HASHRING.to_owned() };
    assert!(matches!(apply(&mut state, &used), Answer::Refused(_)));
    join(&mut state, 3, DEFAULT_HASHRING);
    let ring = &state.hashrings[DEFAULT_HASHRING];
    assert_eq!((ring.epoch, ring.shards.len(), ring.ack_copies), (Epoch(1), 256, 2));
    let owners: BTreeSet<NodeId> = ring.shards.iter().flatten().copied().collect();
    assert_eq!(owners.len(), 3);
}

#[test]
fn a_node_may_register_before_the_cluster_has_its_name() {
    let mut state = ClusterState::default();
    join(&mut state, 1, "r");
    join(&mut state, 2, "r");
    assert!(!state.hashrings["r"].has_table());
    let found = Command::Found {
        cluster_id: Some(ClusterId(7)),
        cluster_seed: Secret(1),
        founders: [NodeId(1)].into(),
    };
    assert_eq!(apply(&mut state, &found), Answer::Done);
    assert!(state.hashrings["r"].has_table());
}

#[test]
fn a_used_ring_keeps_its_table_and_a_fresh_one_takes_the_newcomer() {
    let mut state = founded(&[1, 2]);
    join(&mut state, 1, DEFAULT_HASHRING);
    join(&mut state, 2, DEFAULT_HASHRING);
    join(&mut state, 3, DEFAULT_HASHRING);
    assert_eq!(state.hashrings[DEFAULT_HASHRING].epoch, Epoch(2));
    let used = Command::MarkRingUsed { hashring: DEFAULT_HASHRING.to_owned() };
    assert_eq!(apply(&mut state, &used), Answer::Done);
    let before = state.hashrings[DEFAULT_HASHRING].clone();
    join(&mut state, 4, DEFAULT_HASHRING);
    let after = &state.hashrings[DEFAULT_HASHRING];
    assert_eq!((after.epoch, &after.shards), (before.epoch, &before.shards));
    assert!(after.nodes.contains(&NodeId(4)), "it may be a fallback, so it is a replica");
    let replicas: Vec<NodeId> = state.replicas(after).map(|(id, _)| id).collect();
    assert_eq!(replicas, [1, 2, 3, 4].map(NodeId));
}

#[test]
fn applying_a_command_twice_changes_nothing() {
    let mut state = founded(&[1]);
    join(&mut state, 1, "r");
    join(&mut state, 2, "r");
    let commands = [
        Command::RouteTenant { tenant: "a".to_owned(), hashring: "r".to_owned() },
        Command::MarkRingUsed { hashring: "r".to_owned() },
        Command::RegisterMember(registration(2, "r")),
    ];
    for command in &commands {
        state.apply(9, command);
        let once = state.clone();
        state.apply(10, command);
        assert_eq!(state, once, "{command}");
    }
}

#[test]
fn a_tenant_is_on_the_ring_of_its_route_or_on_the_default() {
    let mut state = founded(&[1]);
    join(&mut state, 1, DEFAULT_HASHRING);
    join(&mut state, 2, "hard");
    let route = Command::RouteTenant { tenant: "a".to_owned(), hashring: "hard".to_owned() };
    assert_eq!(apply(&mut state, &route), Answer::Done);
    assert_eq!(state.ring_of(&tenant("a")).unwrap().name, "hard");
    assert_eq!(state.ring_of(&tenant("b")).unwrap().name, DEFAULT_HASHRING);
    assert_eq!(state.hard_tenants("hard"), ["a"]);
    let unknown = Command::RouteTenant { tenant: "t".to_owned(), hashring: "nope".to_owned() };
    assert!(matches!(apply(&mut state, &unknown), Answer::Refused(r) if r.contains("known are")));
}

#[test]
fn an_old_disk_and_another_ring_are_refused() {
    let mut state = founded(&[1]);
    let mut node = registration(1, "r");
    node.incarnation = Incarnation(5);
    assert_eq!(apply(&mut state, &Command::RegisterMember(node.clone())), Answer::Done);
    node.incarnation = Incarnation(4);
    assert!(matches!(
        apply(&mut state, &Command::RegisterMember(node.clone())),
        Answer::Refused(_)
    ));
    node.incarnation = Incarnation(6);
    node.address = "elsewhere:1".to_owned();
    assert_eq!(apply(&mut state, &Command::RegisterMember(node.clone())), Answer::Done);
    assert_eq!(state.address_of(NodeId(1)), Some("elsewhere:1"));
    join(&mut state, 2, "r");
    let used = Command::MarkRingUsed { hashring: "r".to_owned() };
    assert_eq!(apply(&mut state, &used), Answer::Done);
    node.hashring = spec("other");
    assert!(matches!(apply(&mut state, &Command::RegisterMember(node)), Answer::Refused(_)));
}

#[test]
fn the_first_node_of_a_ring_decides_its_replication_factor() {
    let mut state = founded(&[1]);
    join(&mut state, 1, "r");
    let mut other = registration(2, "r");
    other.hashring.replication_factor = 3;
    assert_eq!(apply(&mut state, &Command::RegisterMember(other)), Answer::Done);
    assert_eq!(state.hashrings["r"].replication_factor, 2);
}

#[test]
fn the_state_survives_its_encoding() {
    let mut state = founded(&[1, 2]);
    join(&mut state, 1, "r");
    join(&mut state, 2, "r");
    let text = serde_json::to_vec(&state).unwrap();
    assert_eq!(serde_json::from_slice::<ClusterState>(&text).unwrap(), state);
}

#[test]
fn a_node_is_lost_once_a_younger_one_has_its_name() {
    let mut state = founded(&[1, 2, 3]);
    (1..=3).for_each(|id| {
        join(&mut state, id, DEFAULT_HASHRING);
    });
    assert!(matches!(apply(&mut state, &lost(3)), Answer::Refused(_)), "nobody took over");
    let mut young = registration(4, DEFAULT_HASHRING);
    young.name = "node-3".to_owned();
    assert_eq!(apply(&mut state, &Command::RegisterMember(young)), Answer::Done);
    assert!(state.replaces(NodeId(4), NodeId(3)) && !state.replaces(NodeId(3), NodeId(4)));
    assert!(matches!(apply(&mut state, &lost(4)), Answer::Refused(_)), "the younger one stays");
    assert_eq!(apply(&mut state, &lost(3)), Answer::Done);
    assert!(state.is_lost(NodeId(3)));
    let owners = state.hashrings[DEFAULT_HASHRING].shards.concat();
    assert!(owners.contains(&NodeId(4)) && !owners.contains(&NodeId(3)));

    join(&mut state, 3, DEFAULT_HASHRING);
    assert!(state.is_lost(NodeId(3)), "it stays lost, also when it comes back");

    let mut renamed = registration(3, DEFAULT_HASHRING);
    renamed.name = "node-2".to_owned();
    apply(&mut state, &Command::RegisterMember(renamed.clone()));
    assert!(state.is_lost(NodeId(3)), "another node has that name, too");
    renamed.name = "node-5".to_owned();
    assert_eq!(apply(&mut state, &Command::RegisterMember(renamed)), Answer::Done);
    assert!(!state.is_lost(NodeId(3)), "two nodes had one name by mistake");
}

#[test]
fn a_founder_that_never_registers_can_be_replaced() {
    let mut state = founded(&[1, 2, 3]);
    join(&mut state, 1, DEFAULT_HASHRING);
    join(&mut state, 2, DEFAULT_HASHRING);
    assert!(!state.is_complete());
    join(&mut state, 4, DEFAULT_HASHRING);
    assert!(state.hashrings[DEFAULT_HASHRING].has_table());
}

#[test]
fn a_ring_without_samples_goes_with_its_last_node() {
    let mut state = founded(&[1, 2]);
    join(&mut state, 1, "defualt");
    join(&mut state, 2, DEFAULT_HASHRING);
    assert_eq!(join(&mut state, 1, DEFAULT_HASHRING), Answer::Done);
    assert_eq!(state.hashrings.keys().collect::<Vec<_>>(), [DEFAULT_HASHRING]);
    assert_eq!(state.hashrings[DEFAULT_HASHRING].nodes, [1, 2].map(NodeId).into());
    assert!(state.hashrings[DEFAULT_HASHRING].has_table());

    join(&mut state, 1, "routed");
    let route = Command::RouteTenant { tenant: "a".to_owned(), hashring: "routed".to_owned() };
    apply(&mut state, &route);
    join(&mut state, 1, "empty");
    assert!(state.hashrings["routed"].nodes.is_empty(), "a tenant is still routed there");
}

#[test]
fn a_node_takes_the_shards_of_the_lost_one_whose_name_it_has() {
    let mut state = founded(&[1, 2, 3]);
    (1..=3).for_each(|id| {
        join(&mut state, id, "r");
    });
    let used = Command::MarkRingUsed { hashring: "r".to_owned() };
    assert_eq!(apply(&mut state, &used), Answer::Done);
    let before = state.hashrings["r"].clone();
    let mut young = registration(4, "r");
    young.name = "node-3".to_owned();
    apply(&mut state, &Command::RegisterMember(young));
    assert_eq!(apply(&mut state, &lost(3)), Answer::Done);
    let after = state.hashrings["r"].clone();
    assert_eq!(after.epoch.0, before.epoch.0 + 1);
    for (old, new) in before.shards.iter().zip(&after.shards) {
        let renamed: Vec<_> =
            old.iter().map(|id| if *id == NodeId(3) { NodeId(4) } else { *id }).collect();
        assert_eq!(*new, renamed);
    }
    assert!(after.nodes.contains(&NodeId(3)), "queries still miss what it had");
    apply(&mut state, &lost(3));
    assert_eq!(state.hashrings["r"], after, "once is enough");
}

#[test]
fn names_of_tenants_that_earlier_builds_refuse_wait_for_the_update() {
    let version = |tenant: &str| {
        Command::RouteTenant { tenant: tenant.to_owned(), hashring: "h".to_owned() }.version()
    };
    assert_eq!((version("team-a"), version("team:a")), (0, 5));
}
