//! A bucket belongs to one cluster. The first cluster that uses it gets it.

use std::sync::atomic::Ordering;

use cluster::state::BucketKind;
use cluster::{Answer, Command};
use storage::StorageError;
use storage::bucket::{FoundMarker, Listing, Marker};
use tokio::time::{Duration, Instant};

use super::markers::Markers;
use super::{FULL_INTERVAL, Known, Listings};
use crate::blocks::backup::{IS_A_COPY, Phase, Saved, try_again};
use crate::blocks::rebuild::Rebuild;
use crate::config::millis;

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
         history, and `granary cluster restore {owner}` also brings back its rules, routes \
         and settings"
    )
}

impl Listings {
    /// Checks that blocks in the bucket may be compacted and deleted.
    ///
    /// # Errors
    /// Also if another cluster owns or uses it.
    pub(crate) async fn check_sole_user(&self) -> Result<(), StorageError> {
        self.check_writer(true).await?;
        if self.was_contested_within(2 * self.backups.period()) {
            return Err(try_again("a copy of this cluster has just written to the bucket"));
        }
        self.why_shared().map_or(Ok(()), |why| Err(StorageError::Invalid(why)))
    }

    /// Whether a copy of this cluster has written to the bucket within this time.
    pub(crate) fn was_contested_within(&self, time: Duration) -> bool {
        let times = self.cluster.state().contested_ms().zip(self.cluster.lease().cluster_time_ms());
        times.is_some_and(|(at_ms, now_ms)| (0..millis(time)).contains(&(now_ms - at_ms)))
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
        if is_fresh { Ok(()) } else { self.markers().await.map(drop) }
    }

    /// Reads the markers of all clusters.
    pub(in crate::blocks) async fn markers(&self) -> Result<Markers, StorageError> {
        let claim = self.cluster.state().settings.bucket_claim;
        let all = FoundMarker::all(self.index.bucket().store().as_ref()).await?;
        let (own, others) = all.into_iter().partition(|found| self.is_own(&found.cluster));
        let mut markers = Markers { own, others, ..Markers::default() };
        if !markers.others.is_empty() {
            for found in markers.own.iter().chain(&markers.others) {
                let heartbeat = self.backups.heartbeat_of(&found.cluster).await?;
                markers
                    .heartbeats_ms
                    .extend(heartbeat.map(|it| (found.cluster.clone(), it.time_ms)));
            }
        }
        let cluster = markers.neighbour().map(str::to_owned);
        *self.neighbour.lock() = Some(Neighbour { cluster, claim, at: Instant::now() });
        Ok(markers)
    }

    /// Whether this is the id of this cluster, now or before its last recovery.
    pub(in crate::blocks) fn is_own(&self, cluster: &str) -> bool {
        let state = self.cluster.state();
        let ids = [state.cluster_id, state.former_cluster_id];
        ids.iter().flatten().any(|id| id.to_string() == cluster)
    }

    /// Whether the last check found that this cluster must not use the bucket.
    pub(in crate::blocks) fn is_foreign(&self) -> bool {
        self.known.borrow().stranger.is_some()
    }

    /// Whether this process may change the bucket, by the last checks.
    pub(crate) fn is_owner(&self) -> bool {
        self.backups.phase() == Phase::Owner && !self.is_foreign()
    }

    /// The time between two heartbeats.
    pub(crate) fn heartbeat_period(&self) -> Duration {
        self.backups.period()
    }

    pub(crate) fn limit_heartbeat_period(&self, limit: Duration) {
        self.backups.limit_period(limit);
    }

    /// Checks that this cluster may change the bucket, beyond uploads.
    ///
    /// # Errors
    /// Also if it belongs to another cluster.
    pub async fn check_owner(&self) -> Result<(), StorageError> {
        self.check_writer(false).await
    }

    async fn check_writer(&self, reads_all_markers: bool) -> Result<(), StorageError> {
        self.check_marked(reads_all_markers).await?;
        match self.backups.phase() {
            Phase::Watching => Err(try_again("this node waits for the heartbeat of a copy")),
            _ => Ok(()),
        }
    }

    /// Checks that the bucket is this cluster's, and that the state is as new as the bucket.
    pub(crate) async fn check_marked(&self, reads_all_markers: bool) -> Result<(), StorageError> {
        if let Some(why) = self.why_foreign(reads_all_markers).await? {
            // Only the listing actor may drop the list: one that is under way builds on it.
            self.want();
            return Err(StorageError::Invalid(why));
        }
        match self.backups.phase() {
            Phase::Watching | Phase::Owner => Ok(()),
            Phase::Copy => Err(StorageError::Invalid(IS_A_COPY.to_owned())),
            Phase::Unknown | Phase::Behind => {
                Err(try_again("this node has not compared its state with the bucket yet"))
            }
        }
    }

    /// Writes the cluster's heartbeat and backup, if it owns the bucket.
    pub(crate) async fn save_backup(&self, last: Option<Saved>) -> Result<Saved, StorageError> {
        self.check_owner().await?;
        self.backups.save(&self.marking_cluster().unwrap_or_default(), last).await
    }

    /// Drops the list and fails if the bucket belongs to another cluster.
    pub(super) async fn leave_foreign_bucket(&self) -> Result<(), StorageError> {
        let is_shared = self.sharing_cluster().is_some();
        let why = self.why_foreign(self.is_foreign()).await?;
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

    /// While its own marker is there, a node reads those of others once in a period.
    pub(in crate::blocks) async fn why_foreign(
        &self,
        reads_all_markers: bool,
    ) -> Result<Option<String>, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.marking_cluster() else { return Ok(None) };
        if journal::planted!("bucket-owner-is-ignored") {
            return self.mark(&own, 0).await.map(|()| None);
        }
        let now_ms = self.cluster.lease().cluster_time_ms();
        let found = self.marker().find(store, &own).await?;
        let is_fresh = self
            .neighbour
            .lock()
            .as_ref()
            .is_some_and(|it| it.at.elapsed() < self.backups.period());
        let mut markers = Markers::default();
        if found.is_none() || reads_all_markers || self.is_private || !is_fresh {
            markers = self.markers().await?;
        }
        // Without the time, every other cluster may be running.
        let excluded_by = markers.excluded_by(self.marker(), now_ms.unwrap_or(i64::MIN));
        let former = self.cluster.state().former_cluster_id.map(|id| id.to_string());
        let why = match (excluded_by, &found) {
            (Some(owner), _) => owned_by(owner),
            (None, Some(found)) => {
                if let Some(why) = self.backups.why_left_behind().await? {
                    return Ok(Some(why));
                }
                if now_ms.is_some_and(|now_ms| now_ms - found.written_ms > MARKER_MS_MAX)
                    && let Err(error) = self.mark(&own, found.takeover).await
                {
                    tracing::warn!(%error, "the marker of the bucket was not renewed");
                }
                return Ok(None);
            }
            (None, None) => {
                // If it is the owner, this cluster was recovered or has stopped sharing the bucket.
                let mut owned = markers.own.iter().filter(|it| it.marker == Marker::Owner);
                let is_recovered = owned.clone().any(|it| it.cluster != own);
                if owned.next().is_some() || self.may_mark(&own, former.as_deref()).await? {
                    self.mark(&own, markers.highest_number() + u64::from(is_recovered)).await?;
                    if !self.is_private {
                        Marker::Owner.remove_others(store, &own).await?;
                    }
                    return Ok(None);
                }
                NOT_THE_SAME.to_owned()
            }
        };
        // Another node of this cluster may have taken the bucket between the requests.
        let is_taken = self.marker().find(store, &own).await?.map(|now| now.takeover)
            > found.map(|before| before.takeover);
        Ok((!is_taken).then_some(why))
    }

    /// Whether a bucket without an owner hides no history: it is the first one, or it was this
    /// cluster's private directory.
    async fn may_mark(&self, own: &str, former: Option<&str>) -> Result<bool, StorageError> {
        let had_one = || {
            let state = self.cluster.state();
            state.bucket() == Some(BucketKind::Shared)
                || state.settings.bucket_users.contains(&self.cluster.node_id())
        };
        if !had_one() && self.cluster.state().keeps_backups() {
            // A node that joins may have applied only the log's first entries.
            self.cluster.catch_up().await.map_err(try_again)?;
        }
        if !had_one() {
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

    /// Another node may just have written a higher number.
    async fn mark(&self, own: &str, number: u64) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        let known = self.marker().find(store, own).await?.map_or(0, |found| found.takeover);
        self.marker().write_numbered(store, own, number.max(known)).await
    }

    /// Makes the bucket this cluster's. `from` is the cluster to which it belongs so far. The nodes
    /// then upload every block that it lacks.
    ///
    /// # Errors
    /// Also if it belongs to another one.
    pub async fn claim(&self, from: Option<&str>) -> Result<(), StorageError> {
        let Listings { cluster, index, .. } = self;
        let rebuild = Rebuild { cluster, index, listings: self, kept_since_ms: i64::MIN };
        rebuild.claim(from).await.map(drop)
    }

    /// Whether a claim that names no other cluster would change nothing.
    pub(in crate::blocks) async fn has_nothing_to_claim(&self) -> Result<bool, StorageError> {
        Ok(self.is_private
            && self.index.vanished().is_empty()
            && self.is_compared()
            && self.why_foreign(true).await?.is_none())
    }

    /// Replaces the markers of all other clusters. Their nodes then stop using the bucket.
    pub(in crate::blocks) async fn take_bucket(&self, own: &str) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        let markers = self.markers().await?;
        let is_alone = !markers.own.is_empty() && markers.last_other().is_none();
        let is_tied = markers.others.iter().any(|it| it.takeover == markers.highest_number());
        self.mark(own, markers.highest_number() + u64::from(!is_alone || is_tied)).await?;
        self.want();
        // Nodes of earlier releases go by their own marker.
        for marker in [Marker::Owner, Marker::Private] {
            marker.remove_others(store, own).await.map_err(|error| {
                StorageError::Invalid(format!(
                    "this cluster has taken the bucket over, but nodes of release 0.4 would not \
                     notice: {error}. Run the command again once objects can be deleted"
                ))
            })?;
        }
        self.markers().await.map(drop)
    }
}
