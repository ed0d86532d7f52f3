//! Distinguishes samples that are lost for good from samples that are only unreachable.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{Answer, Cluster, Command, Hashring};
use proto::TenantName;
use tokio::time::{Instant, sleep};

use super::views::is_kept;

/// Time in which heartbeats spread the news of a node's damage.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// Longest wait for nodes to forget their accepted damage.
const FORGET_WAIT_MAX: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossKind {
    /// The loss is on record until an operator accepts it or finds the disk.
    Unaccepted,
    /// See [`is_beyond_repair`].
    Final,
}

/// The worst loss in the hashrings that may have samples of a tenant.
pub fn loss_of(cluster: &Cluster, tenant: &TenantName) -> Option<LossKind> {
    let state = cluster.state();
    let tenant = tenant.as_str();
    let rings = state.hashrings.values().filter(|ring| {
        state.placement(&ring.name, tenant).is_some()
            || state.may_have(&ring.name, tenant, i64::MIN)
    });
    let losses = rings.filter_map(|ring| match is_beyond_repair(cluster, ring) {
        true => Some(LossKind::Final),
        false => ring.loss.as_ref().map(|_| LossKind::Unaccepted),
    });
    losses.max()
}

/// Whether damage keeps the reads of a hashring incomplete until it expires or is accepted.
pub fn is_beyond_repair(cluster: &Cluster, ring: &Hashring) -> bool {
    let state = cluster.state();
    let now_ms = cluster.lease().cluster_time_ms().unwrap_or(i64::MIN);
    let mut lost = state.lost_disks(ring);
    lost.retain(|disk| is_kept(disk, cluster.keeping(), now_ms));
    let damaged = &cluster.health().damaged() & &ring.nodes;
    let mut lacking = BTreeSet::from_iter(lost.iter().map(|disk| disk.node));
    // Damage that was accepted earlier may have taken the other copy.
    lacking.extend(state.replicas(ring).filter(|(_, it)| it.healed > 0).map(|(node, _)| node));
    !damaged.is_empty()
        && state.read_domains().count(&lacking | &damaged) >= ring.read_copies() as usize
}

/// Accepts what a hashring has lost, including damage that [`is_beyond_repair`]. Lesser damage
/// stays on record: no sample is lost, and queries must warn while the other copy is down.
pub async fn accept(cluster: &Cluster, name: &str) -> cluster::Result<Answer> {
    let accept = Command::AcceptLoss { hashring: name.to_owned() };
    let state = cluster.state();
    let Some(ring) = state.hashrings.get(name).filter(|_| !cluster.has_bucket()) else {
        return cluster.propose(accept).await;
    };
    // Wait for the damage reports: queries warn before those arrive, as right after a restore.
    sleep(REPORT_DELAY).await;
    if !is_beyond_repair(cluster, ring) {
        return cluster.propose(accept).await;
    }
    let damaged = &cluster.health().damaged() & &ring.nodes;
    let unshipped = cluster.keeping().unshipped(cluster.lease().cluster_time_ms().unwrap_or(0));
    // Without a bucket, the leader declares reported damage healed, and its node forgets it.
    for node in damaged.iter().copied() {
        cluster.propose(Command::Damaged { node, unshipped }).await?;
    }
    let accepted = cluster.propose(accept).await?;
    let deadline = Instant::now() + FORGET_WAIT_MAX;
    while !cluster.health().damaged().is_disjoint(&damaged) && Instant::now() < deadline {
        sleep(CHECK_EVERY).await;
    }
    Ok(accepted)
}
