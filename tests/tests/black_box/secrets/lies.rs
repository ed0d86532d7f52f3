//! A caller with a valid certificate says wrong things in the name of members.

use cluster::state::{HashringSpec, Registration};
use cluster::{Command, MemberState, Role, Times};
use proto::rpc::Header;
use proto::{Incarnation, NodeId};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tests::Node;
use tests::clock::wait_for;
use tests::node::READY_LIMIT;
use tests::workload::Workload;
use tonic::Code;

use super::LOG_LIMIT;
use super::pki::{self, NAME, client_of, discover, message};

const NEVER_REACHED: u64 = u64::MAX;
const NOWHERE: &str = "127.0.0.1:9";

fn heartbeat(term: u64, about: NodeId) -> Value {
    let grant = json!({"heard_round": 1, "cluster_time_ms": i64::MAX, "live": []});
    let reported = json!({about.0.to_string(): NEVER_REACHED});
    json!({"term": term, "round": NEVER_REACHED, "grant": grant, "applied": 0, "lives": reported})
}

fn registration(id: NodeId) -> Registration {
    Registration {
        id,
        name: "other".to_owned(),
        address: NOWHERE.to_owned(),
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

/// Calls in the name of `victim`, and says what would end either node if it were true.
async fn lie(called: &Node, victim: &Node, tls: &ClientConfig) {
    let target = discover(called, tls).await.expect("an answer").node_id;
    let honest = discover(victim, tls).await.expect("an answer");
    let later = Header { incarnation: NEVER_REACHED, ..honest.clone() };
    let id = NodeId(honest.node_id);
    let mut client = client_of(called, tls);

    let term = called.status().expect("a status")["cluster"]["term"].as_u64().expect("a term");
    for term in [term, NEVER_REACHED] {
        client.heartbeat(message(&later, &heartbeat(term, id))).await.expect("an answer");
    }
    let moved = json!({"Hello": {"me": {"id": id, "address": NOWHERE, "life": NEVER_REACHED}}});
    client.discover(message(&later, &moved)).await.expect("an answer");
    for command in [
        Command::RegisterMember(registration(id)),
        Command::Remove { node: id, from: MemberState::Active, last_ms: 0 },
        Command::RaiseVersion { version: u32::MAX, unshipped: Times { from_ms: 0, to_ms: 0 } },
    ] {
        // A follower answers a registration with the leader's address, which is no error.
        if let Err(refused) = client.propose(message(&later, &json!({"command": command}))).await {
            assert_ne!(refused.code(), Code::InvalidArgument, "unreadable: {refused}");
        }
    }
    let outdated = Header { target, target_incarnation: NEVER_REACHED, ..honest };
    let refused = client.pre_vote(message(&outdated, &json!({}))).await.expect_err("a refusal");
    assert!(refused.message().contains("whether its disk is an old copy"), "{refused}");
}

/// Id, name and address of each member that a node knows.
fn members(node: &Node) -> Vec<Value> {
    let status = node.status().expect("a status");
    let members = status["cluster"]["members"].as_array().expect("a list");
    members.iter().map(|member| json!([member["id"], member["name"], member["address"]])).collect()
}

// The waits of the harness block this thread, so the connections need another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lying_member_ends_no_node_and_writes_go_on() {
    let (mut cluster, ca) = pki::start(3);
    let tls = ca.client(Some(&ca.sign(NAME)));
    let workload = Workload::start(cluster.nodes.iter().map(|n| n.at.write).collect(), &["a"], 5);
    workload.wait_more(10);
    let before = members(&cluster.nodes[0]);
    for called in &cluster.nodes {
        for victim in cluster.nodes.iter().filter(|node| node.name != called.name) {
            lie(called, victim, &tls).await;
        }
    }
    for node in &mut cluster.nodes {
        node.wait_log("a call said wrongly that this disk is an old copy", LOG_LIMIT);
        node.wait_ready();
        workload.aim(vec![node.at.write]);
        workload.wait_more(10);
    }
    let history = workload.finish();
    // A node has no lease while it asks about its disk. Prometheus sends those writes again.
    assert!(history.refused.iter().all(|why| why.contains(": 503: ")), "{:?}", history.refused);
    for node in &mut cluster.nodes {
        wait_for("all acknowledged samples", READY_LIMIT, || history.is_read_by(node.at.http));
        node.process().assert_runs();
        assert_eq!(members(node), before);
    }

    let node = &mut cluster.nodes[0];
    let id = node.id();
    node.kill();
    node.start();
    node.wait_ready();
    assert_eq!(node.id(), id, "its disk is not marked as an old copy");
}
