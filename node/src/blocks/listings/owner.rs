//! A bucket belongs to one cluster. The first cluster that uses it gets it.

use std::sync::atomic::Ordering;

use cluster::state::BucketKind;
use cluster::{Answer, Command};
use storage::StorageError;
use storage::bucket::{Listing, Marker, belongs_to, owners, take_over};

use super::{Known, Listings};

/// A marker of this age is written anew, milliseconds. A lifecycle rule removes objects after a
/// day at the earliest.
const MARKER_MS_MAX: i64 = 12 * 60 * 60 * 1_000;

const NOT_THE_SAME: &str = "it is not the bucket that this cluster has used so far, or it was \
    emptied, or it is a directory that is not mounted. If that is as you want it, run \
    `granary bucket claim`";

impl Listings {
    /// Checks that blocks may be uploaded to the bucket.
    ///
    /// # Errors
    /// Also if it belongs to another cluster.
    pub async fn check_owner(&self) -> Result<(), StorageError> {
        let Some(why) = self.why_foreign().await? else { return Ok(()) };
        // Only the listing actor may drop the list: one that is under way builds on it.
        self.want();
        Err(StorageError::Invalid(why))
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
    fn marking_cluster(&self) -> Option<String> {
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
        // A private directory is nobody's property.
        let mut owners = owners(store).await?;
        let was_shared = owners.iter().any(|id| *id == own || Some(id) == former.as_ref());
        owners.retain(|_| !self.is_private);
        let stranger = match owners.first() {
            None if was_shared || self.may_mark(&own, former.as_deref()).await? => {
                return self.mark(&own).await.map(|()| None);
            }
            // This cluster was recovered since.
            Some(owner) if former.as_ref() == Some(owner) && owners.len() == 1 => {
                return self.mark(&own).await.map(|()| None);
            }
            None => NOT_THE_SAME.to_owned(),
            Some(owner) => format!(
                "it belongs to the cluster {owner}. If all nodes of that one are gone for good, \
                 `granary bucket claim {owner}` lets this cluster go on with its history"
            ),
        };
        // Another node of this cluster may have taken the bucket between the two requests.
        let is_foreign = !belongs_to(store, &own).await?;
        Ok(is_foreign.then(|| format!("the bucket cannot be used: {stranger}")))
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
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.marking_cluster() else {
            return Err(StorageError::Invalid("the cluster is not founded yet".to_owned()));
        };
        let has_losses = !self.index.vanished().is_empty();
        if self.is_private && !has_losses && self.why_foreign().await?.is_none() {
            let text = "the bucket is a directory of this node, and there is nothing to claim";
            return Err(StorageError::Invalid(text.to_owned()));
        }
        let owners = owners(store).await?;
        let other = owners.iter().find(|owner| **owner != own && Some(owner.as_str()) != from);
        if let Some(other) = other {
            let text = format!("the bucket belongs to the cluster {other}");
            return Err(StorageError::Invalid(text));
        }
        if self.cluster.state().shares_settings() {
            let claimed = self.cluster.propose(Command::ClaimBucket).await;
            claimed.map_err(|error| StorageError::Invalid(format!("try again: {error}")))?;
        }
        self.mark(&own).await?;
        self.want();
        Ok(())
    }
}
