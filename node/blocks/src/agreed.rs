//! Translates between the cluster's terms and those of `storage`.

use cluster::{Answer, Cluster, ClusterError, ClusterState};
use proto::TenantName;
use storage::StorageError;
use storage::block::{ForeignBlocks, ForeignTenant};
use storage::bucket::DeletedTenants;

/// Cluster time, if this node has a lease.
pub fn leased_ms(cluster: &Cluster) -> Option<i64> {
    let lease = cluster.lease();
    lease.cluster_time_ms().filter(|_| lease.valid())
}

/// The deletions that apply to the bucket.
pub fn deleted_tenants(state: &ClusterState) -> DeletedTenants {
    // A deletion that ended without a bucket says nothing about the history in a claimed one.
    let all = state.deletions().iter().filter(|(_, one)| {
        one.ended_ms.is_none() || one.has_left_bucket || state.settings.bucket_claim.is_none()
    });
    let all = all.filter(|(name, _)| !state.keeps_late_blocks(name));
    let all = all.filter_map(|(name, one)| Some((TenantName::new(name).ok()?, one.ended_ms)));
    DeletedTenants(all.collect())
}

/// The rule that the nodes agreed on, for reading blocks.
pub(super) fn foreign_blocks(agreed: &cluster::state::ForeignBlocks) -> Option<ForeignBlocks> {
    let tenant = match &agreed.tenant {
        cluster::state::ForeignTenant::Named(name) => {
            ForeignTenant::Named(TenantName::new(name).ok()?)
        }
        cluster::state::ForeignTenant::OfLabel(label) => ForeignTenant::OfLabel(label.clone()),
    };
    Some(ForeignBlocks { tenant, without: agreed.without.clone() })
}

pub fn done(answer: Result<Answer, ClusterError>) -> Result<(), StorageError> {
    match answer.map_err(try_again)? {
        Answer::Done => Ok(()),
        Answer::Refused(why) => Err(StorageError::Invalid(why)),
    }
}

pub fn try_again(error: impl std::fmt::Display) -> StorageError {
    StorageError::TryAgain(error.to_string())
}
