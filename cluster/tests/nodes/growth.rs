//! A node that has run alone gets the flags of a cluster.

use std::time::Duration;

use cluster::state::VERSION;
use cluster::{Answer, MemberState};
use tokio::time::sleep;

use super::harness::{Node, Place, until, until_ready};
use super::network::{Cut, listen};

/// The disk of a node that has run without any cluster flag, and has taken writes.
async fn after_running_alone() -> Place {
    let mut place = Place::new("n0", "default", 1, &Cut::default());
    let node = place.start_with(listen(), &[], 0, |options| options.replication_factor = 1).await;
    until("the newest version", || node.cluster.state().version == VERSION).await;
    assert_eq!(node.cluster.open_ring("default").await.unwrap(), Answer::Done);
    node.kill().await;
    place
}

async fn join(number: u64, seed: &Node) -> Node {
    let mut place = Place::new(&format!("n{number}"), "default", 10 + number, &Cut::default());
    place.start(listen(), std::slice::from_ref(&seed.address), 0).await
}

/// Starts a node that expects three, and whose other seeds are down.
async fn start_for_three(place: &mut Place) -> Node {
    let listener = listen();
    let seeds = [listener.address.clone(), listen().address, listen().address];
    place.start(listener, &seeds, 3).await
}

async fn assert_no_lease(nodes: &[&Node]) {
    for _ in 0..45 {
        assert!(nodes.iter().all(|node| !node.cluster.lease().valid()));
        sleep(Duration::from_secs(1)).await;
    }
}

fn copies(node: &Node) -> u32 {
    node.cluster.state().hashrings["default"].write_copies()
}

#[tokio::test(start_paused = true)]
async fn it_serves_only_with_the_expected_nodes_and_then_keeps_their_copies() {
    let first = start_for_three(&mut after_running_alone().await).await;
    assert_no_lease(&[&first]).await;
    let second = join(1, &first).await;
    assert_no_lease(&[&first, &second]).await;
    assert!(first.cluster.why_stray().unwrap().contains("2 of the 3 nodes"));
    let applied = first.cluster.applied();
    assert_no_lease(&[&first, &second]).await;
    assert_eq!(first.cluster.applied(), applied, "waiting writes nothing to the log");

    let third = join(2, &first).await;
    let nodes = [first, second, third];
    until_ready(&nodes).await;
    until("two copies", || nodes.iter().all(|node| copies(node) == 2)).await;
    assert_eq!(nodes[1].cluster.set_copies("default", 1).await.unwrap(), Answer::Done);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(copies(&nodes[0]), 1, "the operator's choice holds");
}

#[tokio::test(start_paused = true)]
async fn without_an_expected_size_it_serves_only_if_it_is_one_of_its_seeds() {
    let mut place = after_running_alone().await;
    let node = place.start(listen(), &[listen().address], 0).await;
    assert_no_lease(&[&node]).await;
    node.kill().await;

    let listener = listen();
    let seeds = [listener.address.clone(), listen().address];
    let nodes = [place.start(listener, &seeds, 0).await];
    until_ready(&nodes).await;
    let _second = join(1, &nodes[0]).await;
    until("two copies", || copies(&nodes[0]) == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_shrunk_goes_on_below_its_expected_size() {
    let mut place = after_running_alone().await;
    let first = start_for_three(&mut place).await;
    let others = [join(1, &first).await, join(2, &first).await];
    until("three voters", || first.cluster.voters().len() == 3 && copies(&first) == 2).await;
    assert_eq!(first.cluster.set_copies("default", 1).await.unwrap(), Answer::Done);
    for other in others {
        let id = other.cluster.node_id();
        let state = || other.cluster.state().members.get(&id).map(|member| member.state);
        until("it takes part", || state() == Some(MemberState::Active)).await;
        let drained = first.cluster.change_member(id, MemberState::Active, MemberState::Leaving);
        assert_eq!(drained.await.unwrap(), Answer::Done);
        until("it is removed", || !first.cluster.state().members.contains_key(&id)).await;
        other.kill().await;
    }
    first.kill().await;
    until_ready(&[start_for_three(&mut place).await]).await;
}

#[tokio::test(start_paused = true)]
async fn a_clone_that_has_restarted_more_often_than_its_original_takes_no_lease() {
    let mut original = after_running_alone().await;
    let mut clone = original.copy();
    for _ in 0..20 {
        let node = clone.start(listen(), &[], 0).await;
        until("a lease", || node.cluster.lease().valid()).await;
        node.kill().await;
    }
    let first = original.start(listen(), &[], 0).await;
    let second = join(1, &first).await;
    until("a lease", || second.cluster.lease().valid()).await;

    let listener = listen();
    let seeds = [listener.address.clone(), second.address.clone()];
    let clone = clone.start(listener, &seeds, 0).await;
    assert_no_lease(&[&clone]).await;
    assert!(clone.cluster.why_stray().unwrap().contains("copies of one disk"));
}
