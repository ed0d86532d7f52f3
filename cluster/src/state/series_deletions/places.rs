//! The disks and buckets that are searched for deleted series.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::NodeId;

use super::Findings;
use crate::state::{BucketKind, ClusterState};

/// Stands for the bucket that all nodes share, among the nodes that have one of their own.
const SHARED: NodeId = NodeId(0);

/// Gives exactly these places an entry. Returns whether that changed anything.
fn set_places(findings: &mut BTreeMap<NodeId, Arc<Findings>>, places: &[NodeId]) -> bool {
    let differs = !findings.keys().eq(places);
    if differs {
        let kept = places.iter().map(|id| (*id, findings.get(id).cloned().unwrap_or_default()));
        *findings = kept.collect();
    }
    differs
}

impl ClusterState {
    /// What each member has found on its disk.
    pub fn findings_on_disks(&self) -> impl Iterator<Item = (NodeId, &Findings)> + Clone {
        self.series_deletions.disks.iter().map(|(node, found)| (*node, found.as_ref()))
    }

    /// What was found in each bucket, with the node if the bucket is its own.
    pub fn findings_in_buckets(&self) -> impl Iterator<Item = (Option<NodeId>, &Findings)> {
        let buckets = self.series_deletions.buckets.iter();
        buckets.map(|(node, found)| (Some(*node).filter(|node| *node != SHARED), found.as_ref()))
    }

    /// What was found in the bucket that a node uses.
    pub fn findings_in_bucket_of(&self, node: NodeId) -> Option<&Findings> {
        self.series_deletions.buckets.get(&self.bucket_of(node)).map(Arc::as_ref)
    }

    pub(super) fn bucket_of(&self, node: NodeId) -> NodeId {
        if self.bucket() == Some(BucketKind::Private) { node } else { SHARED }
    }

    /// A new member may be a restored disk, so no deletion is done before it has searched.
    pub(in crate::state) fn follow_members_with_deletions(&mut self) {
        if self.series_deletions.is_empty() {
            return;
        }
        let members = Vec::from_iter(self.members.keys().copied());
        let buckets = match self.bucket() {
            None => &[][..],
            Some(BucketKind::Shared) => &[SHARED],
            Some(BucketKind::Private) => &members,
        };
        let all = &mut self.series_deletions;
        if set_places(&mut all.disks, &members) | set_places(&mut all.buckets, buckets) {
            all.update_phases();
        }
    }
}
