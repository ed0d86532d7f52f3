//! Judges a node that cannot read the list which the others have agreed on.
//!
//! Either the list was deleted, or the nodes use different buckets. In the second case each side
//! goes on losing the lists of the other, and so keeps its new blocks on its disks. A node with a
//! recent list can go on from that. A node without one cannot tell what its bucket lacks.

use cluster::state::BucketList;
use config::millis;
use rand::RngExt;
use storage::StorageError;
use tokio::time::{Duration, Instant};
use ulid::Ulid;

use super::{Listings, TIME_SKEW_MAX};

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
    pub(crate) fn has_lost_list(&self) -> bool {
        self.lost_list.lock().is_some_and(|lost| lost.at.elapsed() < self.age_max + TIME_SKEW_MAX)
    }

    /// Whether the nodes may use different buckets: no list has come long after a lost one.
    pub fn is_split(&self) -> bool {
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

    /// Whether a move to this bucket may be under way, so that nodes have yet to upload blocks that
    /// it lacks. The last node to move loses no list, and knows only that it has restarted.
    pub fn may_be_moving(&self) -> bool {
        self.is_split() || !self.cluster.is_new() && self.began.elapsed() < self.age_max
    }

    /// Whether the cluster has a recent list, although this bucket lacks the cluster's marker.
    pub async fn is_listed_elsewhere(&self) -> Result<bool, StorageError> {
        let state = self.cluster.state();
        let age = state.bucket_list.as_ref().map(|agreed| self.passed(Some(agreed.listed_ms)));
        let is_recent = age.is_some_and(|age| age < self.age_max.max(QUIET_MIN));
        Ok(is_recent && state.members.len() > 1 && self.markers().await?.0.own.is_empty())
    }

    /// Counts the agreed list as lost. Queries warn until no such list has come for a while.
    pub(crate) fn note_other_bucket(&self) {
        let listed_ms = self.cluster.state().bucket_list.as_ref().map_or(0, |it| it.listed_ms);
        *self.lost_list.lock() =
            Some(LostList { at: Instant::now(), listed_ms, is_unchecked: true });
    }

    /// Whether the list is recent, and outdated by a claim that has brought no history.
    fn has_list_before_claim(&self) -> bool {
        let state = self.cluster.state();
        let known = self.known.borrow();
        state.settings.bucket_claim == Some(state.lists_from)
            && state.inherited_list().is_none()
            && self.is_outdated(&known)
            && known.at.is_some()
            && self.age_of(&known) <= self.age_max
    }

    /// The ID of a new list. If this node may be on the wrong bucket, it ends like the node's ID.
    pub(super) fn new_list_id(&self, time_ms: u64) -> Ulid {
        let mut bits: u128 = self.random.lock().random();
        if self.doubts_bucket() {
            bits = bits << u32::BITS | u128::from(self.cluster.node_id().0 as u32);
        }
        Ulid::from_parts(time_ms, bits)
    }

    /// Whether this node made a list while it may have been on the wrong bucket. After a restart
    /// it could load that list, and would take it for proof of the right bucket.
    pub(super) fn is_own_unchecked(&self, list: Ulid) -> bool {
        list.random() as u32 == self.cluster.node_id().0 as u32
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
        let is_unchecked =
            was_doubted || self.why_stale().is_some() && !self.has_list_before_claim();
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
