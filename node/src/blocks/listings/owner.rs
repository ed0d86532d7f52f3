//! A bucket belongs to one cluster. The first cluster that uses it gets it.

use std::sync::atomic::Ordering;

use cluster::state::BucketKind;
use cluster::{Answer, Command};
use storage::StorageError;
use storage::bucket::{Listing, Marker, belongs_to, owners, take_over};
use tokio::time::{Duration, Instant};

use super::{FULL_INTERVAL, Known, Listings};
use crate::blocks::backup::{Saved, done, try_again};

/// A marker of this age is written anew, milliseconds. A lifecycle rule removes objects after a
/// day at the earliest.
const MARKER_MS_MAX: i64 = 12 * 60 * 60 * 1_000;

const NOT_THE_SAME: &str = "the bucket cannot be used: it is not the bucket that this cluster has \
    used so far, or it was emptied, or it is a directory that is not mounted. If that is as you \
    want it, run `granary bucket claim`";

/// The result of the last search for another cluster that uses the same directory.
pub(super) struct Neighbour {
    cluster: Option<String>,
    /// The cluster's last claim of the bucket at that time.
    claim: Option<u64>,
    at: Instant,
}

fn owned_by(owner: &str) -> String {
    format!(
        "the bucket cannot be used: it belongs to the cluster {owner}. If all nodes of that one \
         are gone for good, `granary bucket claim {owner}` lets this cluster go on with its \
         history alone, and `granary cluster restore {owner}` also brings back its rules, routes \
         and settings"
    )
}

impl Listings {
    /// Checks that blocks in the bucket may be compacted and deleted.
    ///
    /// # Errors
    /// Also if another cluster owns or uses it.
    pub(crate) async fn check_sole_user(&self) -> Result<(), StorageError> {
        self.check_owner().await?;
        self.find_neighbour().await?;
        self.why_shared().map_or(Ok(()), |why| Err(StorageError::Invalid(why)))
    }

    /// Why this cluster must leave the blocks in the bucket as they are, by the last check.
    pub(crate) fn why_shared(&self) -> Option<String> {
        let other = self.neighbour.lock().as_ref()?.cluster.clone()?;
        Some(format!(
            "the cluster {other} uses this directory too, so nothing in it is compacted or \
             deleted. If that cluster is gone for good, run `granary bucket claim {other}`"
        ))
    }

    /// Repeats the search for a neighbour after a claim, and often while there is one.
    pub(super) async fn watch_neighbour(&self, interval: Duration) -> Result<(), StorageError> {
        let claim = self.cluster.state().settings.bucket_claim;
        let is_fresh = self.neighbour.lock().as_ref().is_some_and(|last| {
            let age_max = if last.cluster.is_some() { interval } else { FULL_INTERVAL };
            last.claim == claim && last.at.elapsed() < age_max
        });
        if is_fresh { Ok(()) } else { self.find_neighbour().await }
    }

    /// Looks for another cluster that uses the bucket as its private directory.
    async fn find_neighbour(&self) -> Result<(), StorageError> {
        let claim = self.cluster.state().settings.bucket_claim;
        let users = Marker::Private.clusters(self.index.bucket().store().as_ref()).await?;
        let cluster = users.into_iter().find(|id| !self.is_own(id));
        *self.neighbour.lock() = Some(Neighbour { cluster, claim, at: Instant::now() });
        Ok(())
    }

    /// Whether this is the id of this cluster, now or before its last recovery.
    pub(in crate::blocks) fn is_own(&self, cluster: &str) -> bool {
        let state = self.cluster.state();
        let ids = [state.cluster_id, state.former_cluster_id];
        ids.iter().flatten().any(|id| id.to_string() == cluster)
    }

    /// Whether the last check found that this cluster must not use the bucket.
    pub(crate) fn is_foreign(&self) -> bool {
        self.known.borrow().stranger.is_some()
    }

    /// Checks that this cluster may add objects to the bucket.
    ///
    /// # Errors
    /// Also if it belongs to another cluster.
    pub async fn check_owner(&self) -> Result<(), StorageError> {
        if let Some(why) = self.why_foreign().await? {
            // Only the listing actor may drop the list: one that is under way builds on it.
            self.want();
            return Err(StorageError::Invalid(why));
        }
        if self.cluster.state().version == 0 || !self.backups.catch_up().await? {
            return Err(try_again("this node has not compared its state with the bucket yet"));
        }
        Ok(())
    }

    /// Writes the cluster's heartbeat and backup, if it owns the bucket.
    pub(crate) async fn save_backup(&self, last: Option<Saved>) -> Result<Saved, StorageError> {
        self.check_owner().await?;
        self.backups.save(&self.marking_cluster().unwrap_or_default(), last).await
    }

    /// Drops the list and fails if the bucket belongs to another cluster.
    pub(super) async fn leave_foreign_bucket(&self) -> Result<(), StorageError> {
        let is_shared = self.sharing_cluster().is_some();
        let why = self.why_foreign().await?;
        self.knows_owner.store(is_shared, Ordering::Relaxed);
        let Some(why) = why else { return Ok(()) };
        if self.known.borrow().at.is_some() {
            *self.dropped.lock() = Some(self.index.listing());
        }
        self.backups.forget_comparison();
        self.known.send_replace(Known { stranger: Some(why.clone()), ..Known::default() });
        self.index.adopt(Listing::default(), 0);
        Err(StorageError::Invalid(why))
    }

    /// Tells the cluster that it has a bucket. Only once in a process, so that an operator can take
    /// that back before the nodes restart without one.
    pub(super) async fn report_use(&self) -> Result<(), StorageError> {
        let state = self.cluster.state();
        let is_due = state.shares_settings() && self.known.borrow().at.is_some();
        if !is_due || self.has_reported_use.load(Ordering::Relaxed) {
            return Ok(());
        }
        let node = self.cluster.node_id();
        let kind = if self.is_private { BucketKind::Private } else { BucketKind::Shared };
        let mut is_known =
            state.settings.bucket_users.contains(&node) && state.bucket() >= Some(kind);
        if !is_known && self.cluster.lease().valid() {
            self.leave_foreign_bucket().await?;
            let answer = self.cluster.propose(Command::UseBucket { node, kind }).await;
            is_known = matches!(answer, Ok(Answer::Done));
        }
        self.has_reported_use.store(is_known, Ordering::Relaxed);
        Ok(())
    }

    /// Id of the cluster, if its nodes mark their bucket.
    pub(in crate::blocks) fn marking_cluster(&self) -> Option<String> {
        let state = self.cluster.state();
        let marks = if self.is_private { state.shares_settings() } else { state.shares_lists() };
        state.cluster_id.filter(|_| marks).map(|id| id.to_string())
    }

    fn marker(&self) -> Marker {
        if self.is_private { Marker::Private } else { Marker::Owner }
    }

    async fn why_foreign(&self) -> Result<Option<String>, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.marking_cluster() else { return Ok(None) };
        if journal::planted!("bucket-owner-is-ignored") {
            return self.mark(&own).await.map(|()| None);
        }
        // A private marker does not exclude an owner, who may also have come later.
        if self.is_private
            && let Some(owner) = owners(store).await?.iter().find(|id| !self.is_own(id))
        {
            return Ok(Some(owned_by(owner)));
        }
        if let Some(written_ms) = self.marker().written_ms(store, &own).await? {
            let now_ms = self.cluster.lease().cluster_time_ms();
            if now_ms.is_some_and(|now_ms| now_ms - written_ms > MARKER_MS_MAX)
                && let Err(error) = self.marker().write(store, &own).await
            {
                tracing::warn!(%error, "the marker of the bucket was not renewed");
            }
            return Ok(None);
        }
        let state = self.cluster.state();
        let former = state.former_cluster_id.map(|id| id.to_string());
        let owners = owners(store).await?;
        let why = match owners.iter().find(|id| !self.is_own(id)) {
            Some(owner) => owned_by(owner),
            // If there is an owner, this cluster was recovered or has stopped sharing the bucket.
            None if !owners.is_empty() || self.may_mark(&own, former.as_deref()).await? => {
                return self.mark(&own).await.map(|()| None);
            }
            None => NOT_THE_SAME.to_owned(),
        };
        // Another node of this cluster may have taken the bucket between the two requests.
        let is_foreign = !belongs_to(store, &own).await?;
        Ok(is_foreign.then_some(why))
    }

    /// Whether a bucket without an owner hides no history: it is the first one, or it was this
    /// cluster's private directory.
    async fn may_mark(&self, own: &str, former: Option<&str>) -> Result<bool, StorageError> {
        let state = self.cluster.state();
        let had_one = state.bucket() == Some(BucketKind::Shared)
            || state.settings.bucket_users.contains(&self.cluster.node_id());
        if !had_one {
            return Ok(true);
        }
        let store = self.index.bucket().store().as_ref();
        for cluster in [Some(own), former].into_iter().flatten() {
            if Marker::Private.written_ms(store, cluster).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn mark(&self, own: &str) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        match self.marker() {
            Marker::Owner => take_over(store, own).await,
            Marker::Private => Marker::Private.write(store, own).await,
        }
    }

    /// Makes the bucket this cluster's. `from` is the cluster to which it belongs so far. The nodes
    /// then upload every block that it lacks.
    ///
    /// # Errors
    /// Also if it belongs to another one.
    pub async fn claim(&self, from: Option<&str>) -> Result<(), StorageError> {
        let Some(own) = self.marking_cluster() else {
            return Err(StorageError::Invalid("the cluster is not founded yet".to_owned()));
        };
        let has_losses = !self.index.vanished().is_empty();
        self.find_neighbour().await?;
        let is_alone = self.why_shared().is_none();
        if self.is_private && !has_losses && is_alone && self.why_foreign().await?.is_none() {
            let text = "the bucket is a directory of this node, and there is nothing to claim";
            return Err(StorageError::Invalid(text.to_owned()));
        }
        self.check_claim(from).await?;
        if self.cluster.state().shares_settings() {
            done(self.cluster.propose(Command::ClaimBucket).await)?;
        }
        self.take_bucket(&own).await
    }

    /// Refuses to take the bucket from an owner that the operator has not named.
    pub(in crate::blocks) async fn check_claim(
        &self,
        from: Option<&str>,
    ) -> Result<(), StorageError> {
        let owners = owners(self.index.bucket().store().as_ref()).await?;
        match owners.iter().find(|id| !self.is_own(id) && Some(id.as_str()) != from) {
            None => Ok(()),
            Some(other) => {
                Err(StorageError::Invalid(format!("the bucket belongs to the cluster {other}")))
            }
        }
    }

    /// Replaces the markers of all other clusters. Their nodes then stop using the bucket.
    pub(in crate::blocks) async fn take_bucket(&self, own: &str) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        self.mark(own).await?;
        for marker in [Marker::Owner, Marker::Private] {
            marker.remove_others(store, own).await?;
        }
        self.find_neighbour().await?;
        self.want();
        Ok(())
    }
}
