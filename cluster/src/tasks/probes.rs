//! Calls the other nodes all the time, on the connections for samples and queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use proto::NodeId;
use tokio::time::Instant;
use tonic::Code;

use crate::channels::io_error;
use crate::health::lacks_replicas;
use crate::links::Links;
use crate::membership::Membership;
use crate::peers::Method;
use crate::wire::Discover;

/// More than fits into one packet, so that a probe fails where large packets vanish.
const PADDING_BYTES: usize = 2_000;

/// Runs one round after the other, with a heartbeat between them.
pub async fn run(membership: Arc<Membership>) {
    let heartbeat = membership.options.timings.heartbeat;
    let mut links = Links::default();
    loop {
        tokio::time::sleep(heartbeat).await;
        let began = Instant::now();
        let due = links.next_round(&expected(&membership));
        let probes = due.iter().map(|node| probe(&membership, *node, links.is_steady(*node)));
        let outcomes = join_all(probes).await;
        for (node, outcome) in due.into_iter().zip(outcomes) {
            if outcome.is_ok() {
                membership.reports.lock().arrival.reached.insert(node);
            }
            links.record(node, began, outcome, heartbeat);
        }
        publish(&membership, links.broken());
    }
}

/// The nodes that should be reachable. Without a lease, this node does not know which are down.
fn expected(membership: &Membership) -> BTreeSet<NodeId> {
    let state = membership.raft.state();
    let live = membership.lease.is_granted().then(|| membership.lease.live());
    let others = state.members.keys().copied().filter(|id| *id != membership.node_id());
    others.filter(|id| live.as_ref().map_or(!state.is_lost(*id), |it| it.contains(id))).collect()
}

async fn probe(membership: &Membership, node: NodeId, is_steady: bool) -> Result<(), String> {
    // The node may have a new address. The connection for votes looks it up separately, and may
    // get the old one from another DNS cache, so it must work before the next election.
    if !is_steady {
        call(membership, node, Method::Discover, 0).await?;
    }
    call(membership, node, Method::Probe, PADDING_BYTES).await
}

async fn call(
    membership: &Membership,
    node: NodeId,
    method: Method,
    padding_bytes: usize,
) -> Result<(), String> {
    let state = membership.raft.state();
    let Some(address) = state.address_of(node) else { return Ok(()) };
    let question = Discover::Probe(" ".repeat(padding_bytes));
    let deadline = 2 * membership.options.timings.discover_deadline;
    let call = membership.peers.call::<_, String>(method, node, address, &question, deadline);
    match call.await {
        Err(status) if status.code() != Code::InvalidArgument => {
            Err(io_error(&status).map_or_else(|| status.message().to_owned(), ToString::to_string))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn publish(membership: &Membership, broken: BTreeMap<NodeId, String>) {
    let state = membership.raft.state();
    let unreachable = broken.keys().copied().collect();
    let live = membership.lease.live();
    let full_disks = membership.reports.lock().full_disks();
    let lacks_replicas =
        lacks_replicas(&state, membership.node_id(), &unreachable, &live, &full_disks);
    let before = membership.reports.lock().set_links(broken.clone(), lacks_replicas);
    for (node, error) in broken.iter().filter(|(node, _)| !before.contains_key(node)) {
        tracing::warn!(%node, error, "this node cannot reach {}", state.name_of(*node));
    }
    let expected = expected(membership);
    for node in before.keys().filter(|id| !broken.contains_key(id) && expected.contains(id)) {
        tracing::info!(%node, "this node can reach {} again", state.name_of(*node));
    }
}
