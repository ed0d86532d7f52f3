//! Checks whether answers are right to be complete or incomplete (I5).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::state::Placement;
use cluster::{ClusterState, Hashring};
use proto::NodeId;
use tokio::time::sleep;

use super::{SharedCell, SharedState};
use crate::invariants::i05_completeness::{QueryConditions, RingDuring, check};
use crate::workload::{DEFAULT_RING, TenantPlan};
use crate::world::clock::true_ms;

/// How long a host must be healthy until the others surely use it again, milliseconds.
pub(super) const HEALTHY_MS: i64 = 15_000;
/// How long the bucket must work until nodes have surely listed it, milliseconds.
const BUCKET_HEALTHY_MS: i64 = 30_000;
/// After this time the host has surely recorded a change of a lease.
const LEASE_RECORDED: Duration = Duration::from_millis(1_200);
/// Precision of the recorded end of a lease, milliseconds.
const LEASE_SLACK_MS: i64 = 10;

/// What was known when a query was sent.
pub struct View {
    host: usize,
    started_ms: i64,
    /// The queried node's start and the cluster's state as it knew it; `None` if no node ran.
    node: Option<(u64, Arc<ClusterState>)>,
    lease_until_ms: i64,
    /// The one tenant that the query selects; `None` for all.
    pub tenant: Option<TenantPlan>,
}

impl View {
    /// The view of a query that is sent to a host now.
    pub fn of(host: usize, shared: &SharedCell) -> View {
        let running = shared.borrow().hosts[host].running();
        let lease_until_ms = running.as_ref().map_or(i64::MIN, |running| running.lease_until_ms());
        let node = running.map(|running| (running.start, running.cluster.state()));
        View { host, started_ms: true_ms(), node, lease_until_ms, tenant: None }
    }

    fn has_asked(&self, start: u64) -> bool {
        self.node.as_ref().is_some_and(|(asked, _)| *asked == start)
    }
}

/// Checks an answer that has just arrived.
pub async fn check_answer(view: View, is_complete: bool, shared: &SharedCell) {
    let ended_ms = true_ms();
    let conditions = conditions(&view, ended_ms, &shared.borrow());
    let Some(mut conditions) = conditions else { return };
    if is_complete && view.lease_until_ms < view.started_ms {
        sleep(LEASE_RECORDED).await;
        let running = shared.borrow().hosts[view.host].running();
        conditions.had_no_lease = running.is_some_and(|running| {
            let until_ms = running.lease_until_ms() + LEASE_SLACK_MS;
            view.has_asked(running.start) && until_ms < view.started_ms
        });
    }
    let mut shared = shared.borrow_mut();
    let mut hosts = shared.health.hosts.iter();
    let is_any_down =
        hosts.any(|host| host.down_since_ms.is_some_and(|since_ms| since_ms <= view.started_ms));
    if !is_complete {
        shared.sometimes("query flagged incomplete");
    } else if is_any_down {
        shared.sometimes("query complete with a node down");
    }
    shared.checked("I5");
    if conditions.had_lease && conditions.had_bucket {
        shared.sometimes("query had to be complete, but for its replicas");
    }
    shared.keep_violation(check(&conditions, is_complete));
}

/// What is certain about a query; `None` if the hashrings changed meanwhile.
fn conditions(view: &View, ended_ms: i64, shared: &SharedState) -> Option<QueryConditions> {
    let host = &shared.hosts[view.host];
    let (start, before) = view.node.as_ref()?;
    let running = host.running().filter(|running| running.start == *start)?;
    let state = running.cluster.state();
    let domains = state.read_domains();
    if members(before) != members(&state) || before.read_domains() != domains {
        return None;
    }
    let healthy_since_ms = view.started_ms - HEALTHY_MS;
    let is_healthy = shared.health.hosts.get(view.host)?.is_healthy_since(healthy_since_ms);
    let able = if is_healthy { able(shared, healthy_since_ms) } else { BTreeSet::new() };
    let unable = unable(shared, view.started_ms);
    if view.tenant.as_ref().is_some_and(|tenant| shared.moved.contains(&tenant.name)) {
        // I2 checks its samples. Which rings matter depends on the times.
        return None;
    }
    let own = view.tenant.as_ref().map(|plan| plan.hard_ring.as_deref().unwrap_or(DEFAULT_RING));
    let rings = state.hashrings.values().filter(|ring| own.is_none_or(|own| own == ring.name));
    // A zone counts like one replica, which is away if any of its nodes is.
    let names = |nodes: &BTreeSet<NodeId>| -> BTreeSet<String> {
        nodes.iter().map(|node| domains.of(*node).to_string()).collect()
    };
    let rings = rings.map(|ring| {
        let (surely, possibly) = queried(view, [before, &state], ring);
        RingDuring {
            name: ring.name.clone(),
            copies_needed: ring.read_copies() as usize,
            replicas: names(&possibly),
            surely_able: &names(&able) - &names(&(&possibly - &able)),
            surely_unable: names(&(&surely & &unable)),
        }
    });
    let bucket_since_ms = shared.health.bucket_calm_since_ms;
    Some(QueryConditions {
        about: format!("a query to {} from {} to {ended_ms}", host.name, view.started_ms),
        rings: rings.collect(),
        had_lease: view.lease_until_ms > ended_ms + LEASE_SLACK_MS,
        had_no_lease: false,
        had_bucket: bucket_since_ms.is_some_and(|at| at <= view.started_ms - BUCKET_HEALTHY_MS),
    })
}

/// The nodes of a hashring that a query surely needed, and those that it may have needed. That
/// depends on its times, and on the state at its start or its end.
fn queried(
    view: &View,
    states: [&ClusterState; 2],
    ring: &Hashring,
) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let Some(tenant) = &view.tenant else { return (ring.nodes.clone(), ring.nodes.clone()) };
    let placements = states.map(|state| state.placement(&ring.name, tenant.name.as_str()));
    let replicas = |from_ms| {
        let replicas = placements.map(|placement| placement?.replicas_from(from_ms));
        replicas.map(|replicas| replicas.unwrap_or_else(|| ring.nodes.clone()))
    };
    let [newest_before, newest_after] = replicas(i64::MAX);
    let [all_before, all_after] = replicas(i64::MIN);
    let [version_before, version_after] = placements.map(|placed| placed.map(Placement::version));
    if version_before != version_after {
        return (BTreeSet::new(), ring.nodes.clone());
    }
    (&newest_before & &newest_after, &all_before | &all_after)
}

/// Name and nodes of each hashring.
fn members(state: &ClusterState) -> Vec<(&str, &BTreeSet<NodeId>)> {
    state.hashrings.values().map(|ring| (ring.name.as_str(), &ring.nodes)).collect()
}

/// Nodes that could answer all the time.
pub(super) fn able(shared: &SharedState, since_ms: i64) -> BTreeSet<NodeId> {
    let mut able = BTreeSet::new();
    for (host, health) in shared.hosts.iter().zip(&shared.health.hosts) {
        if health.is_healthy_since(since_ms) && !host.is_stopping() {
            able.extend(host.running().map(|running| running.cluster.node_id()));
        }
    }
    able
}

/// Nodes that could not answer at any time: they did not run, they lack frames of their journal, or
/// they are on an old copy of their disk.
fn unable(shared: &SharedState, since_ms: i64) -> BTreeSet<NodeId> {
    let mut possible = BTreeSet::new();
    for (host, health) in shared.hosts.iter().zip(&shared.health.hosts) {
        let was_running = health.running_since.is_some_and(|(at_ms, _)| at_ms <= since_ms);
        let was_idle = health.idle_since_ms.is_some_and(|at_ms| at_ms <= since_ms);
        match host.running() {
            Some(running) if was_running => {
                // Queries are never over later times only.
                let until_ms = running.damage.until_ms();
                let lacks_frames = until_ms.is_some_and(|until_ms| until_ms >= since_ms);
                if !lacks_frames && !health.has_old_disk {
                    possible.insert(running.cluster.node_id());
                }
            }
            None if was_idle => {}
            _ => possible.extend(&health.nodes),
        }
    }
    let known = shared.health.hosts.iter().flat_map(|health| health.nodes.iter().copied());
    known.filter(|node| !possible.contains(node)).collect()
}
