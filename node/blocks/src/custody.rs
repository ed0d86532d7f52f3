//! Gathers the facts for the table of [permits](super::permit).

use cluster::Cluster;
use storage::StorageError;
use tokio::time::{Duration, Instant, sleep};

use super::agreed::leased_ms;
use super::backup::Phase;
use super::listings::{Listings, Ownership};
use super::permit::{Action, Obstacle, Permit, Reads, Refusal, decide};

const MARKER_WAIT: Duration = Duration::from_secs(10);
const UNSHARED: &str = "other nodes do not see its bucket, which is a directory; set \
    --objstore.config to a bucket that all nodes share";

pub struct Custody<'a> {
    pub cluster: &'a Cluster,
    /// `None` on a node without a bucket.
    pub listings: Option<&'a Listings>,
}

impl Custody<'_> {
    /// Whether an action is worth preparing, by the markers that were read last.
    pub fn check<A: Action>(&self) -> Result<(), Refusal> {
        decide::<A>(|obstacle| self.why(obstacle)).map(drop)
    }

    pub fn permit<A: Action>(&self) -> Result<Permit<A>, Refusal> {
        const { assert!(matches!(A::READS, Reads::Nothing), "use `request_permit`") };
        decide(|obstacle| self.why(obstacle))
    }

    /// A permit for an action in the bucket. The markers are read first, since that may take long.
    pub async fn request_permit<A: Action>(&self) -> Result<Permit<A>, StorageError> {
        let Some(listings) = self.listings else { return Ok(decide(|it| self.why(it))?) };
        let reads_all = A::READS == Reads::AllMarkers;
        let mut found = listings.read_ownership(reads_all).await?;
        // After an update from a release without markers, the listing worker has yet to write one.
        let began = Instant::now();
        while matches!(found.ownership, Ownership::Free(_)) && began.elapsed() < MARKER_WAIT {
            listings.want();
            sleep(MARKER_WAIT / 10).await;
            found = listings.read_ownership(reads_all).await?;
        }
        let decided = decide(|obstacle| match obstacle {
            Obstacle::Foreign => found.ownership.why_foreign(),
            Obstacle::Neighbour => found.neighbour.as_ref()?.why_shared(),
            other => self.why(other),
        });
        if let Err(Refusal { obstacle: Obstacle::Foreign | Obstacle::Neighbour, .. }) = decided {
            // The upload actor then finds the same, and acts on it.
            listings.want();
        }
        Ok(decided?)
    }

    fn why(&self, obstacle: Obstacle) -> Option<String> {
        let Custody { cluster, listings } = *self;
        let state = cluster.state();
        let (holds, why) = match obstacle {
            Obstacle::NoLease => (leased_ms(cluster).is_none(), "this node has no lease"),
            Obstacle::NoCompactor => (
                state.compactors().next().is_none(),
                "no node has the role compact and --compact=auto or on",
            ),
            Obstacle::NoBucket => (
                listings.is_none() && state.bucket().is_some(),
                "the cluster has a bucket, and this node has none: set --objstore.config",
            ),
            Obstacle::Unshared => (!listings?.is_seen_by_all(), UNSHARED),
            Obstacle::Foreign => return listings?.why_foreign(),
            Obstacle::Uncompared => (
                listings?.backups.phase() == Phase::Unknown,
                "try again: this node has not compared its state with the bucket yet",
            ),
            Obstacle::Behind => return listings?.why_behind(),
            Obstacle::Watching => (
                listings?.backups.phase() == Phase::Watching,
                "try again: this node waits for the heartbeat of a copy",
            ),
            Obstacle::Contested => (
                listings?.was_contested_within(2 * listings?.backups.period()),
                "try again: a copy of this cluster has just written to the bucket",
            ),
            Obstacle::Neighbour => return listings?.why_shared(),
            Obstacle::StaleList => {
                return Some(format!(
                    "the list of the bucket is stale: {}",
                    listings?.why_stale()?
                ));
            }
            Obstacle::LostList => {
                (listings?.has_lost_list(), "another node may use another bucket")
            }
            Obstacle::Flushing => {
                (state.flush_wanted(cluster.node_id()).is_some(), "a flush is under way")
            }
            Obstacle::RefusedLimits => (
                state.job_troubles().any(|(_, it)| it.refuses_limits),
                "a node refuses its limits file",
            ),
            Obstacle::Loss => {
                (state.ring_with(cluster.node_id())?.loss.is_some(), "samples may be lost")
            }
        };
        holds.then(|| why.to_owned())
    }
}

impl Listings {
    pub fn custody(&self) -> Custody<'_> {
        Custody { cluster: &self.cluster, listings: Some(self) }
    }
}
