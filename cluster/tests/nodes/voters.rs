//! Voters that are lost, silent, or come back.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{Answer, ClusterOptions, Command, MemberState};
use proto::NodeId;

use super::harness::{Node, Place, start_all, until, until_ready};
use super::network::{Cut, listen};

fn ids(nodes: &[Node]) -> BTreeSet<NodeId> {
    nodes.iter().map(|n| n.cluster.node_id()).collect()
}

fn three() -> Vec<Place> {
    let cut = Cut::default();
    (0..3).map(|n| Place::new(&format!("n{n}"), "default", n, &cut)).collect()
}

async fn agree(node: &Node, tenant: &str) {
    let route = Command::RouteTenant { tenant: tenant.to_owned(), hashring: "default".to_owned() };
    assert_eq!(node.cluster.propose(route).await.unwrap(), Answer::Done);
}

/// Loses the node that comes first and starts an empty one under its name, which comes last.
async fn replace_first(places: &mut Vec<Place>, nodes: &mut Vec<Node>, seed: u64) -> Place {
    let lost = nodes.remove(0);
    let seeds: Vec<String> = nodes.iter().map(|n| n.address.clone()).collect();
    lost.kill().await;
    let old = places.remove(0);
    let mut place = Place::new(old.name(), "default", seed, &Cut::default());
    nodes.push(place.start(listen(), &seeds, 0).await);
    places.push(place);
    let wanted = ids(nodes);
    until("the new node votes in place of the lost one", || {
        nodes.iter().all(|n| n.cluster.voters() == wanted)
    })
    .await;
    old
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_three_outlives_the_disks_of_all() {
    let mut places = three();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let founders = ids(&nodes);
    for loss in 0..5 {
        replace_first(&mut places, &mut nodes, 100 + loss).await;
        agree(&nodes[2], &format!("t{loss}")).await;
    }
    let left = ids(&nodes);
    until("all nodes know what was agreed, and the lost ones are removed", || {
        nodes.iter().all(|node| {
            let state = node.cluster.state();
            state.members.keys().eq(&left) && state.routes.len() == 5
        })
    })
    .await;
    assert!(ids(&nodes).is_disjoint(&founders));
    for node in nodes {
        node.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_that_comes_back_joins_again() {
    let mut places = three();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let id = nodes[0].cluster.node_id();
    let mut old = replace_first(&mut places, &mut nodes, 100).await;
    until("the lost one is removed", || {
        nodes.iter().all(|node| !node.cluster.state().members.contains_key(&id))
    })
    .await;

    let seeds: Vec<String> = nodes.iter().map(|n| n.address.clone()).collect();
    let back = old.start(listen(), &seeds, 0).await;
    assert_eq!(back.cluster.node_id(), id);
    until("it has a lease again", || back.cluster.lease().valid()).await;
    agree(&back, "t").await;
    assert!(back.cluster.state().members.contains_key(&id));
    nodes.remove(0).kill().await;
    until("it votes in place of a silent node", || {
        nodes.iter().all(|node| node.cluster.voters().contains(&id))
    })
    .await;
    for node in nodes.into_iter().chain([back]) {
        node.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_voter_is_replaced_by_a_node_that_follows() {
    let mut places = three();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let seeds: Vec<String> = nodes.iter().map(|n| n.address.clone()).collect();
    let mut fourth = Place::new("n3", "default", 77, &Cut::default());
    nodes.push(fourth.start(listen(), &seeds, 0).await);
    until_ready(&nodes).await;
    let silent = nodes.remove(0);
    let id = silent.cluster.node_id();
    silent.kill().await;
    let wanted = ids(&nodes);
    until("the fourth votes", || nodes.iter().all(|n| n.cluster.voters() == wanted)).await;

    let back = places[0].start(listen(), &seeds[1..], 0).await;
    assert_eq!(back.cluster.node_id(), id);
    until("it has a lease again", || back.cluster.lease().valid()).await;
    assert!(!back.cluster.state().is_lost(id), "its disk is there");
    for node in nodes.into_iter().chain([back]) {
        node.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_drained_hands_over_and_is_removed() {
    let mut places = three();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    until("there is a leader", || nodes[0].cluster.status().leader.is_some()).await;
    let leader = nodes[0].cluster.status().leader.unwrap();
    let drained = nodes.iter().position(|n| n.cluster.node_id() == leader).unwrap();
    let drained = nodes.remove(drained);
    let left = nodes[0].cluster.change_member(leader, MemberState::Active, MemberState::Leaving);
    assert_eq!(left.await.unwrap(), Answer::Done);
    until("the others have removed it", || {
        nodes.iter().all(|n| !n.cluster.state().members.contains_key(&leader))
    })
    .await;
    until("they have leases", || nodes.iter().all(|n| n.cluster.lease().valid())).await;
    agree(&nodes[0], "t").await;
    for node in nodes.into_iter().chain([drained]) {
        node.kill().await;
    }
}

/// Else every barrier would wait for that lease, once the node is switched off.
#[tokio::test(start_paused = true)]
async fn a_drained_node_gets_no_lease_after_its_removal() {
    let mut places = three();
    let nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let seeds: Vec<String> = nodes.iter().map(|n| n.address.clone()).collect();
    // A heartbeat must fall between the removal and the end of its place in the Raft group.
    for number in 3..9 {
        let mut place = Place::new(&format!("n{number}"), "default", number, &Cut::default());
        let node = place.start(listen(), &seeds, 0).await;
        let id = node.cluster.node_id();
        let state = || nodes[0].cluster.state().members.get(&id).map(|member| member.state);
        // A node that is drained before it has seen itself take part joins again.
        until("it takes part", || {
            let seen = node.cluster.state().members.get(&id).map(|member| member.state);
            [seen, state()] == [Some(MemberState::Active); 2] && node.cluster.lease().valid()
        })
        .await;
        let left = nodes[0].cluster.change_member(id, MemberState::Active, MemberState::Leaving);
        assert_eq!(left.await.unwrap(), Answer::Done);
        until("it is removed", || state().is_none()).await;
        for _ in 0..100 {
            assert!(!node.cluster.lease().valid(), "n{number} has a lease as {:?}", state());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        node.kill().await;
    }
    for node in nodes {
        node.kill().await;
    }
}

/// Starts three founders that have taken writes. A node is lost after 15 seconds.
async fn start_impatient(places: &mut [Place], retention_ms: i64) -> Vec<Node> {
    let listeners = [listen(), listen(), listen()];
    let seeds = listeners.each_ref().map(|listener| listener.address.clone());
    let mut nodes = Vec::new();
    for (place, listener) in places.iter_mut().zip(listeners) {
        nodes.push(place.start_with(listener, &seeds, 3, impatient(retention_ms)).await);
    }
    until_ready(&nodes).await;
    assert_eq!(nodes[0].cluster.open_ring("default").await.unwrap(), Answer::Done);
    nodes
}

fn impatient(retention_ms: i64) -> impl FnOnce(&mut ClusterOptions) {
    move |options| {
        options.timings.replace_after = Duration::from_secs(15);
        options.keeping.retention_ms = retention_ms;
    }
}

async fn until_removed(id: NodeId, nodes: &[Node]) {
    until("it is removed", || nodes.iter().all(|n| !n.cluster.state().members.contains_key(&id)))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_after_a_long_absence_restores_the_quorum() {
    let mut places = three();
    let mut nodes = start_impatient(&mut places, 0).await;
    let absent = nodes.pop().unwrap();
    let id = absent.cluster.node_id();
    absent.kill().await;
    until_removed(id, &nodes).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let leader = nodes.iter().position(|node| node.cluster.leads()).unwrap();
    nodes.remove(leader).kill().await;
    until("the quorum is gone", || !nodes[0].cluster.lease().valid()).await;

    let seeds = [nodes[0].address.clone()];
    nodes.push(places[2].start(listen(), &seeds, 0).await);
    until_ready(&nodes).await;
    agree(&nodes[1], "t").await;
}

#[tokio::test(start_paused = true)]
async fn an_absent_voter_gives_way_to_a_new_node() {
    let mut nodes = start_impatient(&mut three(), 0).await;
    let absent = nodes.pop().unwrap();
    let id = absent.cluster.node_id();
    absent.kill().await;
    until_removed(id, &nodes).await;
    let seeds = [nodes[0].address.clone()];
    nodes.push(Place::new("n3", "default", 77, &Cut::default()).start(listen(), &seeds, 0).await);
    until("the new node votes", || nodes[0].cluster.voters() == ids(&nodes)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_disk_an_operator_declares_gone_keeps_no_vote() {
    let mut nodes = start_impatient(&mut three(), 0).await;
    let gone = nodes.remove(nodes.iter().position(|node| !node.cluster.leads()).unwrap());
    let id = gone.cluster.node_id();
    gone.kill().await;
    until("it is down", || !nodes[0].cluster.lease().live().contains(&id)).await;
    let removed = nodes[0].cluster.change_member(id, MemberState::Active, MemberState::Lost);
    assert_eq!(removed.await.unwrap(), Answer::Done);
    until_removed(id, &nodes).await;
    assert_eq!(nodes[0].cluster.voters().len(), 1);
}

/// Without a bucket, a lost node stays a member until its samples have expired.
#[tokio::test(start_paused = true)]
async fn a_lost_member_rejoins_under_a_leader_that_it_has_never_heard_of() {
    const RETENTION_MS: i64 = 1 << 40;
    let cut = Cut::default();
    let mut places =
        Vec::from_iter((0..4).map(|n| Place::new(&format!("n{n}"), "default", n, &cut)));
    let mut nodes = start_impatient(&mut places, RETENTION_MS).await;
    let seeds = Vec::from_iter(nodes.iter().map(|node| node.address.clone()));
    let lost = places[3].start_with(listen(), &seeds, 0, impatient(RETENTION_MS)).await;
    let id = lost.cluster.node_id();
    let state_at = |node: &Node| node.cluster.state().members.get(&id).map(|member| member.state);
    until("it takes part", || state_at(&lost) == Some(MemberState::Active)).await;
    cut.set(&[&lost.address]);
    until("it is lost", || state_at(&nodes[0]) == Some(MemberState::Lost)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    let leader = nodes.iter().position(|node| node.cluster.leads()).unwrap();
    nodes.remove(leader).kill().await;
    until("another leader", || nodes.iter().any(|node| node.cluster.leads())).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cut.set(&[]);
    until("it takes part again", || state_at(&nodes[0]) == Some(MemberState::Active)).await;
    until("it has a lease", || lost.cluster.lease().valid()).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_before_its_first_lease_and_removed_joins_again() {
    let cut = Cut::default();
    let mut places =
        Vec::from_iter((0..4).map(|n| Place::new(&format!("n{n}"), "default", n, &cut)));
    let nodes = start_impatient(&mut places, 0).await;
    let seeds = Vec::from_iter(nodes.iter().map(|node| node.address.clone()));
    let late = places[3].start(listen(), &seeds, 0).await;
    let id = late.cluster.node_id();
    until("it is registered", || late.cluster.state().members.contains_key(&id)).await;
    cut.set(&[&late.address]);
    assert_eq!(late.cluster.lease().until(), None);
    until_removed(id, &nodes).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cut.set(&[]);
    until("it has a lease", || late.cluster.lease().valid()).await;
}

#[tokio::test(start_paused = true)]
async fn a_drained_nodes_successor_is_not_ready_before_the_cluster_can_lose_its_only_voter() {
    let mut places = three();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let drained = nodes.remove(0);
    let id = drained.cluster.node_id();
    let left = nodes[0].cluster.change_member(id, MemberState::Active, MemberState::Leaving);
    assert_eq!(left.await.unwrap(), Answer::Done);
    until_removed(id, &nodes).await;
    drained.kill().await;
    let away = nodes.iter().position(|node| !node.cluster.leads()).unwrap();
    nodes.remove(away).kill().await;
    let voter = nodes.remove(0);
    until("one is down", || voter.cluster.lease().live().len() == 1).await;

    let mut place = Place::new("n0", "default", 77, &Cut::default());
    let successor = place.start(listen(), std::slice::from_ref(&voter.address), 0).await;
    let cluster = &successor.cluster;
    until("it may be ready", || cluster.lease().valid() && !cluster.lacks_voters()).await;
    voter.kill().await;
    until("the quorum is gone", || !cluster.lease().valid()).await;
    let back = places[1 + away].start(listen(), std::slice::from_ref(&successor.address), 0).await;
    until("both have leases", || back.cluster.lease().valid() && cluster.lease().valid()).await;
}
