//! Judges a node that cannot read the list which the others have agreed on.
//!
//! Either the list was deleted, or the nodes use different buckets. In the second case each side
//! goes on losing the lists of the other, and so keeps its new blocks on its disks. A node with a
//! recent list can go on from that. A node without one cannot tell what its bucket lacks.

use cluster::state::BucketList;
use tokio::time::{Duration, Instant};

use super::{Listings, TIME_SKEW_MAX};
use crate::config::millis;

pub(super) const OTHER_BUCKET: &str = "this node cannot read the list of blocks that the other \
    nodes have saved, so it may be using a copy of their bucket: check --objstore.config";
/// Another node may need this long to answer a lost list with its own.
const QUIET_MIN: Duration = Duration::from_secs(20);

/// The last agreed list that was missing.
#[derive(Clone, Copy)]
pub(super) struct LostList {
    at: Instant,
    listed_ms: i64,
    /// Whether the node had no recent list then, or could not tell the others.
    is_unchecked: bool,
}

impl Listings {
    /// Whether a list of another node was missing lately. While the bucket is changed node by node,
    /// the others do not see what this node uploads.
    pub(in crate::blocks) fn has_lost_list(&self) -> bool {
        self.lost_list.lock().is_some_and(|lost| lost.at.elapsed() < self.age_max + TIME_SKEW_MAX)
    }

    /// Whether the nodes may use different buckets: no list has come long after a lost one.
    pub(crate) fn is_split(&self) -> bool {
        let listed_ms = self.listed_ms();
        let quiet_ms = millis(self.age_max.max(QUIET_MIN));
        let lost = *self.lost_list.lock();
        lost.is_some_and(|lost| listed_ms.saturating_sub(lost.listed_ms) < quiet_ms)
            && self.cluster.state().members.len() > 1
    }

    /// Whether this node may be on an old copy of the bucket.
    pub(super) fn doubts_bucket(&self) -> bool {
        let is_unchecked = self.lost_list.lock().is_some_and(|lost| lost.is_unchecked);
        is_unchecked && self.is_split()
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
        *self.lost_list.lock() =
            Some(LostList { at: Instant::now(), listed_ms: agreed.listed_ms, is_unchecked });
        if was_doubted {
            tracing::error!("{OTHER_BUCKET}");
        } else {
            tracing::warn!("a list of the bucket's blocks is lost; it is made anew");
            self.want();
        }
    }

    /// The others keep their blocks only if they miss this node's lists. So one that they never got
    /// counts as lost here.
    pub(super) fn note_unshared(&self) {
        if self.is_split() {
            let listed_ms = self.listed_ms();
            *self.lost_list.lock() =
                Some(LostList { at: Instant::now(), listed_ms, is_unchecked: true });
        }
    }
}
