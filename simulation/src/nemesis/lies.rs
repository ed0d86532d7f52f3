//! A caller with the cluster's secret says wrong things in the name of a member. If the called node
//! believed them, it would end, or shut the member out for good.

use std::time::Duration;

use cluster::{Command, Dial, MemberState};
use proto::rpc::raft_client::RaftClient;
use proto::rpc::{Header, RaftMessage};
use serde_json::{Value, json};

use super::Nemesis;
use crate::fleet::Fleet;
use crate::host::GRPC_PORT;
use crate::world::duplication::Duplication;
use crate::world::http::AckedEpochs;
use crate::world::kubernetes::ApiServer;
use crate::world::net::Network;

/// An incarnation, term or round that no node reaches.
const NEVER: u64 = u64::MAX;
/// How long the caller tries.
const LIMIT: Duration = Duration::from_secs(2);

impl Nemesis {
    /// Calls a host in the name of another one.
    pub(super) fn lie(&mut self, to: usize, about: usize, fleet: &mut Fleet) {
        let nodes = fleet.hosts[to].running().zip(fleet.hosts[about].running());
        let Some((called, victim)) = nodes else { return };
        let id = victim.cluster.node_id();
        let target = called.cluster.node_id().0;
        let later = Header { incarnation: NEVER, ..victim.cluster.header() };
        let outdated = Header { target, target_incarnation: NEVER, ..victim.cluster.header() };
        let grant = json!({"heard_round": 1, "cluster_time_ms": i64::MAX, "live": []});
        let known = json!({id.0.to_string(): NEVER});
        let heartbeat =
            json!({"term": NEVER, "round": NEVER, "grant": grant, "applied": 0, "lives": known});
        let moved = json!({"Hello": {"me": {"id": id, "address": "node-0:9", "life": NEVER}}});
        let removal = Command::Remove { node: id, from: MemberState::Active, last_ms: 0 };
        let network = Network {
            api_server: ApiServer::default(),
            trace: self.trace.clone(),
            duplication: Duplication::new(0),
            links: Default::default(),
            acked_epochs: AckedEpochs::default(),
        };
        let address = format!("{}:{GRPC_PORT}", fleet.hosts[to].name);
        self.requests += 1;
        fleet.sim.client(format!("liar-{}", self.requests), async move {
            let mut client = RaftClient::new(network.channel(&address)?);
            let calls = tokio::time::timeout(LIMIT, async {
                [
                    client.heartbeat(message(&later, &heartbeat)).await,
                    client.discover(message(&later, &moved)).await,
                    client.propose(message(&later, &json!({"command": removal}))).await,
                    client.pre_vote(message(&outdated, &json!({}))).await,
                ]
            });
            let answered = calls.await.map(|answers| answers.map(|answer| answer.is_ok()));
            network.trace.event(format!("lies to {address}: {answered:?}"));
            Ok(())
        });
    }
}

fn message(header: &Header, said: &Value) -> RaftMessage {
    // Version 1 of the encoding, without attached bytes.
    let mut payload = vec![1, 0, 0, 0, 0, 0, 0, 0, 0];
    payload.extend(said.to_string().into_bytes());
    RaftMessage { header: Some(header.clone()), payload: payload.into() }
}
