//! Tells samples that are gone for good from those that are only out of reach.

use std::collections::BTreeSet;

use cluster::{Cluster, Hashring};
use proto::TenantName;

use super::views::is_kept;

/// What has happened to samples of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    /// It is on record until an operator accepts it, who may find the disk instead.
    Unaccepted,
    /// See [`is_beyond_repair`].
    Final,
}

/// The worst loss in the hashrings that may have samples of a tenant.
pub(crate) fn loss_of(cluster: &Cluster, tenant: &TenantName) -> Option<Loss> {
    let state = cluster.state();
    let tenant = tenant.as_str();
    let rings = state.hashrings.values().filter(|ring| {
        state.placement(&ring.name, tenant).is_some()
            || state.may_have(&ring.name, tenant, i64::MIN)
    });
    let losses = rings.filter_map(|ring| match is_beyond_repair(cluster, ring) {
        true => Some(Loss::Final),
        false => ring.loss.as_ref().map(|_| Loss::Unaccepted),
    });
    losses.max()
}

/// Whether damage keeps the reads of a hashring incomplete until its samples have expired.
pub(crate) fn is_beyond_repair(cluster: &Cluster, ring: &Hashring) -> bool {
    let state = cluster.state();
    let now_ms = cluster.lease().cluster_time_ms().unwrap_or(i64::MIN);
    let mut lost = state.lost_disks(ring);
    lost.retain(|disk| is_kept(disk, cluster.keeping(), now_ms));
    let damaged = &cluster.health().damaged() & &ring.nodes;
    let lacking = BTreeSet::from_iter(lost.iter().map(|disk| disk.node));
    // Without damage, an operator can end the warnings.
    !damaged.is_empty()
        && state.read_domains().count(&lacking | &damaged) >= ring.read_copies() as usize
}
