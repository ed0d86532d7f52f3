//! The leader gives tenants their nodes.

use std::sync::Arc;

use crate::balancer::{Balancer, Round};
use crate::membership::Membership;
use crate::raft::Written;
use crate::state::{Assignment, Change, ClusterState, Target};

/// Runs one round in each heartbeat while this node leads.
pub async fn run(membership: Arc<Membership>) {
    let mut balancer = Balancer::default();
    loop {
        tokio::time::sleep(membership.options.timings.heartbeat).await;
        if membership.raft.leading().is_none() {
            balancer = Balancer::default();
        } else if let Some(change) = next_change(&membership, &mut balancer)
            && let Written::Unknown(why) = membership.raft.write(change).await
        {
            tracing::info!(why, "tenants are not placed yet");
        }
    }
}

fn next_change(membership: &Membership, balancer: &mut Balancer) -> Option<Change> {
    let lease = &membership.lease;
    // Without a lease, the leader does not know which nodes are up.
    if !lease.valid() {
        return None;
    }
    let now_ms = lease.cluster_time_ms()?;
    let state = membership.raft.state();
    let loads = membership.heard_loads.lock().clone();
    let moves = balancer.plan(&Round { state: &state, loads: &loads, live: &lease.live(), now_ms });
    moves.iter().for_each(|assignment| log(&state, assignment));
    let applied = membership.progress().applied;
    let is_due = !moves.is_empty() || state.is_placement_due(applied);
    is_due.then_some(Change::Place { applied, time_ms: now_ms, moves })
}

fn log(state: &ClusterState, assignment: &Assignment) {
    let Assignment { hashring, tenant, load, target, .. } = assignment;
    let nodes = match target {
        Target::WholeRing => "all".to_owned(),
        Target::Nodes(nodes) => {
            let members = nodes.iter().filter_map(|id| state.members.get(id));
            members.map(|member| member.name.as_str()).collect::<Vec<_>>().join(",")
        }
    };
    tracing::info!(tenant, hashring, load, nodes, "placing a tenant");
}
