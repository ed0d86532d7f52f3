//! Judges a node that cannot read the list which the others have agreed on.
//!
//! Either the list was deleted, or the nodes use different buckets. A node with a recent list goes
//! on from that: the others keep their new blocks on their disks. A node without one cannot tell
//! what its bucket lacks.

use cluster::ClusterState;
use cluster::state::BucketList;
use tokio::time::{Duration, Instant};

use super::Listings;

pub(super) const OTHER_BUCKET: &str = "this node cannot read the list of blocks that the other \
    nodes have saved, so it may be using a copy of their bucket: check --objstore.config. If all \
    nodes say so, run `granary bucket claim`";

/// The last agreed list that was missing.
#[derive(Clone, Copy)]
pub(super) struct LostList {
    at: Instant,
    listed_ms: i64,
    applied: u64,
    /// Whether the node had no recent list then, and has read none since.
    is_unchecked: bool,
}

impl LostList {
    /// A claim accepts whatever the bucket has.
    fn is_doubtful(self, state: &ClusterState) -> bool {
        self.is_unchecked
            && state.members.len() > 1
            && state.settings.bucket_claim.is_none_or(|claim| claim <= self.applied)
    }
}

impl Listings {
    /// Whether a list of another node was missing lately. While the bucket is changed node by node,
    /// the others do not see what this node uploads.
    pub(in crate::blocks) fn has_lost_list(&self, within: Duration) -> bool {
        self.lost_list.lock().is_some_and(|lost| lost.at.elapsed() < within)
    }

    /// Whether this node may be on an old copy of the bucket.
    pub(super) fn doubts_bucket(&self) -> bool {
        let lost = *self.lost_list.lock();
        lost.is_some_and(|lost| lost.is_doubtful(&self.cluster.state()))
    }

    pub(super) fn is_lost(&self, agreed: &BucketList) -> bool {
        self.lost_list.lock().is_some_and(|lost| {
            lost.listed_ms == agreed.listed_ms && lost.at.elapsed() < self.age_max / 2
        })
    }

    pub(super) fn note_lost(&self, agreed: &BucketList) {
        if journal::planted!("old-copy-is-trusted") {
            return self.want();
        }
        let was_doubted = self.doubts_bucket();
        let is_unchecked = self.why_stale().is_some();
        let BucketList { listed_ms, applied, .. } = *agreed;
        *self.lost_list.lock() =
            Some(LostList { at: Instant::now(), listed_ms, applied, is_unchecked });
        if self.doubts_bucket() {
            tracing::error!("{OTHER_BUCKET}");
        } else {
            tracing::warn!(
                list = agreed.key,
                "a list of the bucket's blocks is lost; it is made anew"
            );
        }
        if !(was_doubted && self.doubts_bucket()) {
            self.want();
        }
    }

    pub(super) fn note_loaded(&self) {
        self.lost_list.lock().iter_mut().for_each(|lost| lost.is_unchecked = false);
    }
}
