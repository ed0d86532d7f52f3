//! Calls of someone who has the cluster's secret and says wrong things in the name of members.

use bytes::Bytes;
use cluster::state::{HashringSpec, Registration};
use cluster::{Channel, Command, Dial, MemberState, Role, Times};
use futures::FutureExt;
use proto::rpc::raft_client::RaftClient;
use proto::rpc::{Header, RaftMessage};
use proto::{Incarnation, NodeId};
use serde_json::{Value, json};

use super::harness::{Node, Place, start_all, until, until_ready};
use super::network::{Cut, Dialer, listen};

const NEVER_REACHED: u64 = u64::MAX;

/// A call in the name of a member.
struct Lie {
    header: Header,
    said: Value,
}

impl Lie {
    fn of(member: &Node, said: Value) -> Lie {
        Lie { header: member.cluster.header(), said }
    }

    /// As if the caller knew a later incarnation of the called node.
    fn about(mut self, called: &Node) -> Lie {
        self.header.target = called.cluster.node_id().0;
        self.header.target_incarnation = NEVER_REACHED;
        self
    }

    /// As if the caller had reached a later incarnation.
    fn with_later_incarnation(mut self) -> Lie {
        self.header.incarnation = NEVER_REACHED;
        self
    }

    fn message(self) -> RaftMessage {
        let mut payload = vec![0; 9];
        payload[0] = 1;
        payload.extend(serde_json::to_vec(&self.said).unwrap());
        RaftMessage { header: Some(self.header), payload: Bytes::from(payload) }
    }
}

fn heartbeat(term: u64, about: NodeId) -> Value {
    let grant = json!({"heard_round": 1, "cluster_time_ms": i64::MAX, "live": []});
    let reported = json!({about.0.to_string(): NEVER_REACHED});
    json!({"term": term, "round": NEVER_REACHED, "grant": grant, "applied": 0, "lives": reported})
}

fn registration(of: &Node) -> Registration {
    Registration {
        id: of.cluster.node_id(),
        name: "other".to_owned(),
        address: "127.0.0.1:9".to_owned(),
        http_address: None,
        zone: String::new(),
        roles: Role::all(),
        hashring: HashringSpec {
            name: "default".to_owned(),
            replication_factor: 2,
            ack_copies: None,
            shards: 64,
        },
        incarnation: Incarnation(NEVER_REACHED),
    }
}

fn client_of(node: &Node) -> RaftClient<Channel> {
    RaftClient::new(Dialer::default().channel(&node.address).unwrap())
}

/// Says about `victim` to `called` what would end the victim if it were true.
async fn lie(called: &Node, victim: &Node) {
    let mut client = client_of(called);
    let id = victim.cluster.node_id();
    let term = called.cluster.status().term;
    for term in [term, NEVER_REACHED] {
        let lie = Lie::of(victim, heartbeat(term, id)).with_later_incarnation();
        client.heartbeat(lie.message()).await.unwrap();
    }
    let moved = json!({"id": id, "address": "127.0.0.1:9", "life": NEVER_REACHED});
    let hello = json!({"Hello": {"me": moved}});
    client.discover(Lie::of(victim, hello).with_later_incarnation().message()).await.unwrap();
    for command in [
        Command::RegisterMember(registration(victim)),
        Command::Remove { node: id, from: MemberState::Active, last_ms: 0 },
        Command::RaiseVersion { version: u32::MAX, unshipped: Times { from_ms: 0, to_ms: 0 } },
    ] {
        let proposal = Lie::of(victim, json!({"command": command})).with_later_incarnation();
        let _ = client.propose(proposal.message()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lying_member_ends_no_node() {
    let mut places: Vec<Place> =
        (0..3).map(|n| Place::new(&format!("n{n}"), "default", n, &Cut::default())).collect();
    let mut nodes = start_all(&mut places).await;
    until_ready(&nodes).await;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.cluster.node_id()).collect();
    for called in &nodes {
        for victim in nodes.iter().filter(|node| node.address != called.address) {
            lie(called, victim).await;
            let outdated = Lie::of(victim, json!({})).about(called).message();
            let mut client = client_of(called);
            let refused = client.pre_vote(outdated).await.unwrap_err();
            assert!(refused.message().contains("whether its disk is an old copy"), "{refused}");
        }
    }
    until_ready(&nodes).await;
    for node in &nodes {
        assert!(node.cluster.fatal().now_or_never().is_none(), "no node ends");
        let state = node.cluster.state();
        assert!(ids.iter().all(|id| state.members[id].incarnation.0 < NEVER_REACHED));
    }

    let seeds: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    nodes.remove(0).kill().await;
    let again = places[0].start(listen(), &seeds, 3).await;
    assert_eq!(again.cluster.node_id(), ids[0], "its disk is not marked as an old copy");
    nodes.push(again);
    until_ready(&nodes).await;
    until("it votes", || nodes[2].cluster.voters().contains(&ids[0])).await;
    for node in nodes {
        node.kill().await;
    }
}
