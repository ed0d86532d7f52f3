//! A bucket belongs to one cluster. The first cluster that uses it gets it.

use cluster::state::BucketKind;
use cluster::{Answer, Command};
use config::millis;
use object_store::ObjectStoreExt;
use storage::StorageError;
use storage::bucket::{FoundMarker, Listing, Marker};
use tokio::time::{Duration, Instant};

use super::markers::Markers;
use super::{FULL_INTERVAL, Known, Lister, Listings};
use crate::agreed::try_again;
use crate::backup::SNAPSHOT_FILE;

/// An older marker is written anew. A lifecycle rule removes objects after a day at the earliest.
const MARKER_AGE_MAX: Duration = Duration::from_secs(12 * 3_600);

const NOT_THE_SAME: &str = "the bucket cannot be used: it is not the bucket that this cluster has \
    used so far, or it was emptied, or it is a directory that is not mounted. Check \
    --objstore.config first. To give up the history that this bucket lacks, run \
    `granary bucket claim`";

/// The result of the last search for another cluster that uses the same directory.
#[derive(Clone)]
pub(crate) struct Neighbour {
    cluster: Option<String>,
    /// If it has stopped and has left rules or deletions, the end of the times that those concern.
    unrestored_until_ms: Option<i64>,
    /// The cluster's last claim of the bucket at that time.
    claim: Option<u64>,
    at: Instant,
}

impl Neighbour {
    pub(crate) fn why_shared(&self) -> Option<String> {
        let other = self.cluster.as_ref()?;
        Some(format!(
            "the cluster {other} uses this directory too, so nothing in it is compacted or \
             deleted. If that cluster is gone for good, run `granary bucket claim {other}`, or \
             `granary cluster restore {other}` to bring back its rules too"
        ))
    }
}

/// Whose the bucket is, by its markers.
pub(crate) enum Ownership {
    /// The marker is `None` until all nodes use markers.
    Own(Option<FoundMarker>),
    /// This cluster may mark it with this number.
    Free(u64),
    Foreign(String),
}

impl Ownership {
    pub(crate) fn why_foreign(&self) -> Option<String> {
        match self {
            Ownership::Own(_) => None,
            Ownership::Free(_) => Some("try again: the bucket is not marked yet".to_owned()),
            Ownership::Foreign(why) => Some(why.clone()),
        }
    }
}

pub(crate) struct Reading {
    pub ownership: Ownership,
    /// `None` if the markers of other clusters were not read.
    pub neighbour: Option<Neighbour>,
}

fn owned_by(owner: &str) -> String {
    format!(
        "the bucket cannot be used: it belongs to the cluster {owner}. If all nodes of that one \
         are gone for good, `granary cluster restore {owner}` brings back its history, rules, \
         routes and settings. `granary bucket claim {owner}` brings back only its history, and \
         accepts the loss of the samples that it had not uploaded. To run beside it, set a \
         `prefix` in --objstore.config"
    )
}

impl Listings {
    /// Whether a copy of this cluster has written to the bucket within this time.
    pub fn was_contested_within(&self, time: Duration) -> bool {
        let times = self.cluster.state().contested_ms().zip(self.cluster.lease().cluster_time_ms());
        times.is_some_and(|(at_ms, now_ms)| (0..millis(time)).contains(&(now_ms - at_ms)))
    }

    /// Why this cluster must leave the blocks in the bucket as they are, by the last check.
    pub(crate) fn why_shared(&self) -> Option<String> {
        self.neighbour.lock().as_ref()?.why_shared()
    }

    /// The cluster whose rules and deletions this one lacks, although it serves its blocks. `None`
    /// if that cluster had stopped before `since_ms`.
    pub(crate) fn unrestored_cluster(&self, since_ms: i64) -> Option<String> {
        let neighbour = self.neighbour.lock();
        neighbour.as_ref().filter(|it| it.unrestored_until_ms > Some(since_ms))?.cluster.clone()
    }

    /// Repeats the search for a neighbour after a claim, and often while there is one.
    pub(super) async fn watch_neighbour(&self, interval: Duration) -> Result<(), StorageError> {
        let claim = self.cluster.state().settings.bucket_claim;
        let is_fresh = self.neighbour.lock().as_ref().is_some_and(|last| {
            let age_max = if last.cluster.is_some() { interval } else { FULL_INTERVAL };
            last.claim == claim && last.at.elapsed() < age_max
        });
        if is_fresh { Ok(()) } else { self.search_neighbour().await }
    }

    async fn search_neighbour(&self) -> Result<(), StorageError> {
        let (_, neighbour) = self.markers().await?;
        *self.neighbour.lock() = Some(neighbour);
        Ok(())
    }

    pub(crate) async fn markers(&self) -> Result<(Markers, Neighbour), StorageError> {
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
        let unrestored = self.unrestored(&markers).await?.first().copied();
        let unrestored_until_ms = unrestored.map(|cluster| markers.ran_until_ms(cluster));
        let cluster = unrestored.or_else(|| markers.neighbours().next()).map(str::to_owned);
        Ok((markers, Neighbour { cluster, unrestored_until_ms, claim, at: Instant::now() }))
    }

    /// The predecessors that have left rules or deletions, the newest first.
    pub(crate) async fn unrestored<'m>(
        &self,
        markers: &'m Markers,
    ) -> Result<Vec<&'m str>, StorageError> {
        let mut found = Vec::new();
        for other in markers.predecessors(self.cluster.lease().cluster_time_ms()) {
            if self.backups.has_rules_or_deletions(other).await? {
                found.push(other);
            }
        }
        Ok(found)
    }

    /// Whether this is the id of this cluster, now or before its last recovery.
    pub(crate) fn is_own(&self, cluster: &str) -> bool {
        let state = self.cluster.state();
        let ids = [state.cluster_id, state.former_cluster_id];
        ids.iter().flatten().any(|id| id.to_string() == cluster)
    }

    /// Why this cluster must not use the bucket, by the last check.
    pub(crate) fn why_foreign(&self) -> Option<String> {
        self.known.borrow().stranger.clone()
    }

    /// Writes this cluster's marker if that is due. Drops the list of a foreign bucket, and fails.
    pub(super) async fn settle_ownership(&self, lister: &mut Lister) -> Result<(), StorageError> {
        let is_shared = self.sharing_cluster().is_some();
        let Reading { ownership, neighbour } =
            self.read_ownership(self.why_foreign().is_some()).await?;
        if neighbour.is_some() {
            *self.neighbour.lock() = neighbour;
        }
        self.keep_marker(&ownership).await?;
        lister.knows_owner = is_shared;
        let Ownership::Foreign(why) = ownership else { return Ok(()) };
        if self.known.borrow().at.is_some() {
            lister.dropped = Some(self.index.listing());
        }
        self.backups.forget_comparison();
        self.known.send_replace(Known { stranger: Some(why.clone()), ..Known::default() });
        self.index.adopt(Listing::default(), 0);
        Err(StorageError::Invalid(why))
    }

    /// Marks a free bucket, and renews an old marker.
    async fn keep_marker(&self, ownership: &Ownership) -> Result<(), StorageError> {
        let own = self.marking_cluster().unwrap_or_default();
        match ownership {
            Ownership::Own(Some(found)) if self.passed(Some(found.written_ms)) > MARKER_AGE_MAX => {
                if let Err(error) = self.mark(&own, found.takeover).await {
                    tracing::warn!(%error, "the marker of the bucket was not renewed");
                }
            }
            Ownership::Free(number) => {
                self.mark(&own, *number).await?;
                if !self.is_private {
                    Marker::Owner.remove_others(self.index.bucket().store().as_ref(), &own).await?;
                }
            }
            Ownership::Own(_) | Ownership::Foreign(_) => {}
        }
        Ok(())
    }

    /// Tells the cluster that it has a bucket. Only once in a process, so that an operator can take
    /// that back before the nodes restart without one.
    pub(super) async fn report_use(&self, lister: &mut Lister) -> Result<(), StorageError> {
        let state = self.cluster.state();
        if self.known.borrow().at.is_none() || lister.has_reported_use {
            return Ok(());
        }
        let node = self.cluster.node_id();
        let kind = if self.is_private { BucketKind::Private } else { BucketKind::Shared };
        let mut is_known =
            state.settings.bucket_users.contains(&node) && state.bucket() >= Some(kind);
        if !is_known && self.cluster.lease().valid() {
            self.settle_ownership(lister).await?;
            let answer = self.cluster.propose(Command::UseBucket { node, kind }).await;
            is_known = matches!(answer, Ok(Answer::Done));
        }
        lister.has_reported_use = is_known;
        Ok(())
    }

    /// The name of the cluster's markers, once it has formed.
    pub(crate) fn marking_cluster(&self) -> Option<String> {
        self.cluster.state().formed_id().map(|id| id.to_string())
    }

    fn marker(&self) -> Marker {
        if self.is_private { Marker::Private } else { Marker::Owner }
    }

    /// While its own marker is there, a node reads those of others once in a period.
    pub(crate) async fn read_ownership(&self, reads_all: bool) -> Result<Reading, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let Some(own) = self.marking_cluster() else {
            return Ok(Reading { ownership: Ownership::Own(None), neighbour: None });
        };
        if journal::planted!("bucket-owner-is-ignored") {
            self.mark(&own, 0).await?;
            return Ok(Reading { ownership: Ownership::Own(None), neighbour: None });
        }
        let found = self.marker().find(store, &own).await?;
        let number = found.as_ref().map(|found| found.takeover);
        let searched = self.neighbour.lock().as_ref().map(|last| last.at.elapsed());
        let is_fresh = searched.is_some_and(|ago| ago < self.backups.period());
        let is_due = found.is_none() || reads_all || self.is_private || !is_fresh;
        let (markers, neighbour) = if is_due { Some(self.markers().await?) } else { None }.unzip();
        let markers = markers.unwrap_or_default();
        let why = if let Some(owner) = markers.excluded_by() {
            owned_by(owner)
        } else if found.is_some() {
            let why = self.backups.why_left_behind().await?;
            let ownership = why.map_or(Ownership::Own(found), Ownership::Foreign);
            return Ok(Reading { ownership, neighbour });
        } else {
            // If it is the owner, this cluster was recovered or has stopped sharing the bucket.
            let mut owned = markers.own.iter().filter(|it| it.marker == Marker::Owner);
            let is_recovered = owned.clone().any(|it| it.cluster != own);
            if owned.next().is_some() || self.may_mark().await? {
                let ownership = Ownership::Free(markers.highest_number() + u64::from(is_recovered));
                return Ok(Reading { ownership, neighbour });
            }
            let successor = markers.last_other().filter(|last| last.takeover > 0);
            successor.map_or_else(|| NOT_THE_SAME.to_owned(), |last| owned_by(&last.cluster))
        };
        // Another node of this cluster may have taken the bucket between the requests.
        let taken = self.marker().find(store, &own).await?.filter(|it| Some(it.takeover) > number);
        let ownership = taken.map_or(Ownership::Foreign(why), |it| Ownership::Own(Some(it)));
        Ok(Reading { ownership, neighbour })
    }

    pub(crate) async fn began_as_snapshot(&self) -> Result<bool, StorageError> {
        match self.index.bucket().store().head(&SNAPSHOT_FILE.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(StorageError::bucket("look for snapshot.json", error)),
        }
    }

    /// Whether a bucket without an owner hides no history: it is the first one, or it was this
    /// cluster's private directory.
    async fn may_mark(&self) -> Result<bool, StorageError> {
        let had_one = || {
            let state = self.cluster.state();
            state.bucket() == Some(BucketKind::Shared)
                || state.settings.bucket_users.contains(&self.cluster.node_id())
        };
        if !had_one() {
            // A node that joins may have applied only the log's first entries.
            self.cluster.catch_up().await.map_err(try_again)?;
        }
        if !had_one() {
            return Ok(true);
        }
        let store = self.index.bucket().store().as_ref();
        let state = self.cluster.state();
        for cluster in [state.cluster_id, state.former_cluster_id].into_iter().flatten() {
            if Marker::Private.written_ms(store, &cluster.to_string()).await?.is_some() {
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

    /// Whether a claim that names no other cluster would change nothing.
    pub(crate) async fn has_nothing_to_claim(&self) -> Result<bool, StorageError> {
        Ok(self.is_private
            && self.index.vanished().is_empty()
            && self.is_compared()
            && !matches!(self.read_ownership(true).await?.ownership, Ownership::Foreign(_)))
    }

    /// Takes the bucket over from one cluster. If others have left rules or deletions in the same
    /// directory, their markers stay, so that each remains due for its own restore or claim.
    pub(crate) async fn take_from(&self, own: &str, from: &str) -> Result<(), StorageError> {
        let (markers, _) = self.markers().await?;
        let unrestored = self.unrestored(&markers).await?;
        if !unrestored.iter().any(|other| *other != from && markers.is_current(other)) {
            return self.take_bucket(own).await;
        }
        self.mark(own, markers.highest_number()).await?;
        for marker in [Marker::Owner, Marker::Private] {
            marker.remove(self.index.bucket().store().as_ref(), from).await?;
        }
        self.want();
        self.search_neighbour().await
    }

    /// Replaces the markers of all other clusters. Their nodes then stop using the bucket.
    pub(crate) async fn take_bucket(&self, own: &str) -> Result<(), StorageError> {
        let store = self.index.bucket().store().as_ref();
        let (markers, _) = self.markers().await?;
        let is_alone = !markers.own.is_empty() && markers.last_other().is_none();
        let is_tied = markers.others.iter().any(|it| it.takeover == markers.highest_number());
        self.mark(own, markers.highest_number() + u64::from(!is_alone || is_tied)).await?;
        self.want();
        for marker in [Marker::Owner, Marker::Private] {
            marker.remove_others(store, own).await.map_err(|error| {
                StorageError::Invalid(format!(
                    "this cluster has taken the bucket over, but the markers of other clusters \
                     remain: {error}. Run the command again once objects can be deleted"
                ))
            })?;
        }
        self.search_neighbour().await
    }
}
