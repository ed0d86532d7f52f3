//! Checks whether a node had a reason to answer a write with 503 (I18).

use super::{SharedState, completeness};
use crate::invariants::i18_liveness::{Refusal, check_refusal};
use crate::workload::{Expect, Push};

/// Checks a push that a host has just refused.
pub fn check(push: &Push, host: usize, sent_ms: i64, now_ms: i64, shared: &mut SharedState) {
    if let Some(refusal) = refusal(push, host, sent_ms, now_ms, shared) {
        shared.checked("I18");
        shared.keep_violation(check_refusal(&refusal));
    }
}

/// The refusal, if the node was healthy and had its lease all the time.
fn refusal(
    push: &Push,
    host: usize,
    sent_ms: i64,
    now_ms: i64,
    shared: &SharedState,
) -> Option<Refusal> {
    let tenant = &push.samples.first()?.series.tenant;
    let running = shared.hosts[host].running()?;
    if matches!(push.expect, Expect::Refused(_)) || running.lease_until_ms() <= now_ms {
        return None;
    }
    if shared.moved.contains(tenant) {
        // Its ring may have been another one meanwhile.
        return None;
    }
    let state = running.cluster.state();
    // The very first write waits for a barrier, which every node that crashes prolongs.
    let ring = state.ring_of(tenant).filter(|ring| ring.is_open())?;
    if state.is_moving(tenant.as_str()) {
        return None;
    }
    let able = completeness::able(shared, sent_ms - completeness::HEALTHY_MS);
    let domains = state.write_domains(ring);
    let mut nodes = ring.nodes.clone();
    // A tenant that was placed during an outage may have two nodes in one zone.
    if let Some(placement) = state.placement(&ring.name, tenant.as_str()) {
        let now_ms = running.cluster.lease().cluster_time_ms()?;
        if state.is_changing_nodes(&ring.name, tenant.as_str(), now_ms) && !nodes.is_subset(&able) {
            return None;
        }
        nodes.retain(|node| placement.nodes().contains(node));
    }
    let all = domains.count(nodes.iter().copied());
    let unhealthy = domains.count(&nodes - &(&state.writable(ring) & &able));
    able.contains(&running.cluster.node_id()).then(|| Refusal {
        about: format!("push {} to {}, sent at {sent_ms},", push.number, shared.hosts[host].name),
        nodes: all,
        healthy: all - unhealthy,
        copies_needed: ring.write_copies() as usize,
    })
}
