//! The cluster's state as reads need it.

use cluster::state::LostDisk;
use cluster::{Cluster, ClusterState, Domains, Hashring, Keeping, WallClock};
use proto::{Matcher, NodeId};

use super::sources::{ReadView, RingReplicas, TimeRange, Views};

/// How long after its loss a node may have acknowledged writes, with a margin; milliseconds.
const LAST_ACK_MS: i64 = 60_000;

/// [`Views`] of a real cluster.
pub struct ClusterViews(pub Cluster);

impl Views for ClusterViews {
    fn view(&self) -> ReadView {
        self.view_of(TimeRange::ALWAYS)
    }

    fn view_of(&self, times: TimeRange) -> ReadView {
        self.view_with_domains(times).0
    }

    fn view_with_domains(&self, times: TimeRange) -> (ReadView, Domains) {
        let state = self.0.state();
        let lease = self.0.lease();
        let mut view = ReadView {
            own: self.0.node_id(),
            is_lease_valid: lease.valid(),
            rings: Vec::new(),
            live: lease.live().as_ref().clone(),
            names: state.members.iter().map(|(id, m)| (*id, m.name.clone())).collect(),
        };
        for ring in state.hashrings.values() {
            let mut replicas = replicas_of(&state, ring);
            let has_lost = !replicas.lost.is_empty() || state.accepted(ring).next().is_some();
            if has_lost {
                let now_ms = lease.cluster_time_ms().unwrap_or(i64::MIN);
                let keeping = self.0.keeping();
                let mut disks = state.lost_disks(ring);
                // With a bucket lost members go within seconds. Without one they stay for days.
                if !keeping.has_bucket {
                    replicas.nodes = &replicas.nodes - &std::mem::take(&mut replicas.lost);
                }
                disks.retain(|disk| {
                    let is_accepted = !state.is_lost(disk.node);
                    had_samples(disk, keeping, times.start_ms)
                        && (!is_accepted || is_kept(disk, keeping, now_ms))
                });
                for LostDisk { node, name, .. } in disks {
                    replicas.nodes.insert(node);
                    replicas.lost.insert(node);
                    view.names.insert(node, name);
                }
            }
            view.rings.push(replicas);
        }
        (view, state.read_domains())
    }

    fn may_have(&self, ring: &str, tenants: &[Matcher], times: TimeRange) -> bool {
        // Any tenant may exist, so only matchers that list their tenants rule a ring out.
        let Some(mut names) = tenants.iter().find_map(Matcher::set_matches) else { return true };
        names.retain(|name| tenants.iter().all(|matcher| matcher.matches(name)));
        // Metadata stays where it was sent.
        let start_ms = if times == TimeRange::TIMELESS { i64::MIN } else { times.start_ms };
        let state = self.0.state();
        names.iter().any(|name| state.may_have(ring, name, start_ms.saturating_sub(LAST_ACK_MS)))
    }

    fn deleted_tenants(&self) -> Vec<String> {
        let state = self.0.state();
        let open = state.deletions().iter().filter(|(_, deletion)| deletion.ended_ms.is_none());
        open.map(|(tenant, _)| tenant.clone()).collect()
    }

    fn tenants_to_clear(&self, node: Option<NodeId>) -> Vec<String> {
        let state = self.0.state();
        let all = state.tenants_to_clear(node.unwrap_or_else(|| self.0.node_id()));
        all.map(|(tenant, _)| tenant.clone()).collect()
    }

    fn stores_exemplars(&self) -> bool {
        self.0.state().stores_histograms()
    }

    fn has_bucket(&self) -> bool {
        self.0.state().bucket().is_some()
    }
}

fn replicas_of(state: &ClusterState, ring: &Hashring) -> RingReplicas {
    RingReplicas {
        name: ring.name.clone(),
        ack_copies: ring.read_copies() as usize,
        nodes: ring.nodes.clone(),
        lost: ring.nodes.iter().copied().filter(|id| state.is_lost(*id)).collect(),
        removed_ms: ring.removed_ms.clone(),
        loss: ring.loss.clone(),
    }
}

/// Whether a disk may have had samples of this time or a later one.
fn had_samples(disk: &LostDisk, keeping: Keeping, time_ms: i64) -> bool {
    time_ms <= disk.since_ms.saturating_add(keeping.ahead_ms).saturating_add(LAST_ACK_MS)
}

/// Whether samples of a disk are still within their retention.
pub(crate) fn is_kept(disk: &LostDisk, keeping: Keeping, now_ms: i64) -> bool {
    had_samples(disk, keeping, now_ms.saturating_sub(keeping.retention_ms))
}

/// The time of a query that names none: the node's clock, unless that is far off the cluster's.
#[derive(Debug)]
pub(crate) struct QueryClock {
    pub lease: cluster::Lease,
    pub own: std::sync::Arc<dyn WallClock>,
}

impl WallClock for QueryClock {
    fn now_ms(&self) -> i64 {
        let agreed = self.lease.cluster_time_ms().filter(|_| self.lease.is_clock_skewed());
        agreed.unwrap_or_else(|| self.own.now_ms())
    }
}
