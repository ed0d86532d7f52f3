//! Keeps a heartbeat and a backup of the cluster's state in the bucket. They show whether the disks
//! of all nodes were rolled back or are a copy, and restore the state. See ADRs 0032 and 0043.

use std::sync::{Arc, OnceLock};

use cluster::Cluster;
use cluster::state::{Backup, CustodyChange, Restore, Run};
use config::millis;
use object_store::ObjectStore;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::StorageError;
use storage::bucket::ClusterRecord;
use tokio::time::{Duration, Instant};

use super::agreed::{done, try_again};
use super::mailbox::{ListSince, Mailbox};
use super::permit::{ActAsOwner, Permit};
use super::reports::deletions_of_series;

mod watch;

pub(crate) use watch::Heartbeat;
use watch::{Agreed, Event, PERIOD_MAX, Watch};
pub(super) use watch::{Next, Phase};

/// The report in a snapshot. It stays when a restore makes that a bucket.
pub(crate) const SNAPSHOT_FILE: &str = "snapshot.json";
const PERIOD_MIN: Duration = Duration::from_secs(1);

pub(super) const IS_A_COPY: &str = "its disks are a copy: another cluster with the same ID is \
    running and has the bucket. To test a backup, give it a copy of the bucket. If this one is to \
    replace the other, stop that and run `granary bucket claim`";

/// The content of [`ClusterRecord::Backup`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedBackup {
    /// The state was taken after this generation began.
    pub generation: u64,
    pub state: Backup,
}

/// What one call of [`Backups::save`] has written.
#[derive(Debug)]
pub struct Saved {
    generation: u64,
    pub state: Backup,
}

/// The cluster's heartbeat and backup in its bucket.
pub struct Backups {
    cluster: Cluster,
    store: Arc<dyn ObjectStore>,
    watch: Mutex<Watch>,
    listing: Mailbox<ListSince>,
    period: Mutex<Duration>,
    pub(super) delete_delay: OnceLock<Box<dyn Fn() -> Option<Duration> + Send + Sync>>,
    random: Mutex<StdRng>,
}

impl Backups {
    pub(super) fn new(
        cluster: Cluster,
        store: Arc<dyn ObjectStore>,
        listing: Mailbox<ListSince>,
        sync_interval: Duration,
        seed: u64,
    ) -> Backups {
        Backups {
            cluster,
            store,
            watch: Mutex::default(),
            listing,
            period: Mutex::new(sync_interval.clamp(PERIOD_MIN, PERIOD_MAX)),
            delete_delay: OnceLock::new(),
            random: Mutex::new(StdRng::seed_from_u64(seed ^ 0x7275_6e73)),
        }
    }

    /// The time between two heartbeats.
    pub fn period(&self) -> Duration {
        *self.period.lock()
    }

    pub fn limit_period(&self, limit: Duration) {
        let mut period = self.period.lock();
        *period = limit.clamp(PERIOD_MIN, *period);
    }

    pub(super) fn phase(&self) -> Phase {
        if self.cluster.state().is_copy() { Phase::Copy } else { self.watch.lock().phase() }
    }

    /// Begins anew, since the bucket may be another one.
    pub(super) fn forget_comparison(&self) {
        self.step(Event::Unsure);
    }

    /// The delete delay that a restore or a claim restarts.
    pub(super) fn delay_ms(&self) -> i64 {
        self.delete_delay.get().and_then(|delay| delay()).map_or(0, millis)
    }

    pub(super) async fn restart_delays(&self) -> Result<(), StorageError> {
        let change =
            CustodyChange::RestartDelays { time_ms: self.now_ms()?, delay_ms: self.delay_ms() };
        done(self.cluster.change_custody(change).await)
    }

    /// Records the state with which later ones are compared. A node that has just started may
    /// still be applying what the cluster did before.
    pub(super) async fn note_start(&self) {
        let is_due = {
            let watch = self.watch.lock();
            watch.start.is_none() && watch.phase() != Phase::Owner
        };
        let lease = self.cluster.lease();
        if is_due && lease.valid() && self.cluster.catch_up().await.is_ok() {
            let agreed = Agreed::of(&self.cluster.state());
            self.watch.lock().start = lease.cluster_time_ms().map(|now_ms| (agreed, now_ms));
            // Else a quick rolling restart would leave no node that may write one.
            if let Err(error) = self.cluster.change_custody(CustodyChange::WantGeneration).await {
                tracing::debug!(%error, "this node waits for the next regular heartbeat");
            }
        }
    }

    fn step(&self, event: Event) -> Next {
        self.watch.lock().step(event, Instant::now())
    }

    /// Follows the cluster's state, and returns what [`Backups::advance`] has to do.
    pub(super) fn tick(&self) -> Next {
        self.step(Event::Tick { agreed: Agreed::of(&self.cluster.state()), period: self.period() })
    }

    /// Takes the next step towards [`Phase::Owner`]. Check the bucket's marker first: a directory
    /// that is not mounted has no heartbeat either.
    pub(super) async fn advance(&self) -> Result<(), StorageError> {
        let mut next = self.tick();
        if next == Next::Wait {
            return Ok(());
        }
        let read = self.last_heartbeat().await.inspect_err(|_| _ = self.step(Event::ReadFailed));
        let (source, found) = read?.unzip();
        if next == Next::ReadHeartbeat {
            let Some(found) = found else {
                self.step(Event::Won);
                return Ok(());
            };
            let Some(is_own) = self.is_own(found).await? else { return Ok(()) };
            next = self.step(Event::Read { found, is_own });
        }
        if journal::planted!("copy-takes-the-bucket") {
            next = if self.cluster.lease().valid() { Next::TakeBucket } else { next };
        }
        match next {
            Next::Wait | Next::ReadHeartbeat => Ok(()),
            Next::Yield => self.give_way().await,
            Next::TakeBucket => {
                self.take_bucket(&source.unwrap_or_default(), found.unwrap_or_default()).await
            }
        }
    }

    /// Whether this cluster may have written a heartbeat; `None` if it takes a lease to tell.
    async fn is_own(&self, found: Heartbeat) -> Result<Option<bool>, StorageError> {
        if !self.cluster.state().is_own_heartbeat(found.generation, found.run) {
            if !self.cluster.lease().valid() {
                return Ok(None);
            }
            // This node may only lag behind the log.
            self.cluster.catch_up().await.map_err(try_again)?;
        }
        Ok(Some(self.cluster.state().is_own_heartbeat(found.generation, found.run)))
    }

    async fn give_way(&self) -> Result<(), StorageError> {
        tracing::error!(audit = true, "this cluster leaves the bucket alone, because {IS_A_COPY}");
        let state = self.cluster.state();
        let start = self.watch.lock().start;
        let Agreed { generation, claim, .. } = start.map_or(Agreed::of(&state), |start| start.0);
        done(self.cluster.change_custody(CustodyChange::Yield { generation, claim }).await)
    }

    async fn take_bucket(&self, source: &str, found: Heartbeat) -> Result<(), StorageError> {
        let (start, phase) = {
            let watch = self.watch.lock();
            (watch.start, watch.phase())
        };
        let state = self.cluster.state();
        // On a copy of the bucket, these disks may have counted further than the original.
        if !state.is_own_heartbeat(found.generation, found.run) {
            let own = start.map_or(state.generation(), |(agreed, _)| agreed.generation);
            let shared = own.min(state.generation_of(found.run));
            let known = if found.generation > own { shared } else { 0 };
            self.repair_rollback(source, known, found.generation.max(own + 1)).await?;
            self.listing.tell(ListSince::NOW);
        }
        let after = start.map_or(self.cluster.state().run(), |(agreed, _)| agreed.run);
        self.begin_run(after, found, phase == Phase::Copy).await?;
        self.step(Event::Won);
        Ok(())
    }

    async fn begin_run(
        &self,
        after: Option<Run>,
        found: Heartbeat,
        is_claimed: bool,
    ) -> Result<(), StorageError> {
        let run = Run::after([after, found.run], is_claimed, self.random.lock().random());
        let found = found.run.map(|run| (run, found.generation));
        let change = CustodyChange::BeginRun { after, found, run, time_ms: self.now_ms()? };
        done(self.cluster.change_custody(change).await)
    }

    fn now_ms(&self) -> Result<i64, StorageError> {
        self.cluster.lease().cluster_time_ms().ok_or_else(|| try_again("this node has no lease"))
    }

    /// Writes a heartbeat, and the backup unless the bucket still has that of `last`.
    pub async fn save(
        &self,
        _: Permit<ActAsOwner>,
        last: Option<Saved>,
    ) -> Result<Saved, StorageError> {
        let own = &self.cluster.state().cluster_id.map(|id| id.to_string()).unwrap_or_default();
        let store = self.store.as_ref();
        let found = self.last_heartbeat().await?.map(|(_, found)| found).unwrap_or_default();
        let is_own = self.is_own(found).await?.ok_or_else(|| try_again("it has no lease"))?;
        if !is_own {
            self.meet_rival(found).await?;
        } else if self.cluster.state().run().is_none() {
            self.begin_run(None, found, false).await?;
        }
        done(self.cluster.next_generation(found.generation).await)?;
        let state = self.cluster.state();
        let generation = state.generation();
        if generation <= found.generation {
            return Err(try_again("this node lags behind the leader"));
        }
        // The heartbeat goes first: a backup that is ahead of it could be overwritten unnoticed.
        let heartbeat = Heartbeat {
            generation,
            time_ms: state.generation_ms().unwrap_or(0),
            run: state.run(),
            period_ms: Some(millis(self.period()).unsigned_abs()),
            snapshot_until_ms: None,
        };
        ClusterRecord::Heartbeat.write(store, own, &heartbeat).await?;
        let backup = SavedBackup { generation, state: state.backup() };
        // Another generation means that another node has written since, or the bucket was emptied.
        let is_there = last.is_some_and(|last| {
            is_own && last.generation == found.generation && last.state == backup.state
        });
        if !is_there {
            ClusterRecord::Backup.write(store, own, &backup).await?;
        }
        Ok(Saved { generation, state: backup.state })
    }

    /// This cluster has been running, so it was not rolled back. Fails unless it keeps the bucket.
    async fn meet_rival(&self, found: Heartbeat) -> Result<(), StorageError> {
        let Some(own) = self.cluster.state().run().filter(|own| Some(*own) != found.run) else {
            self.forget_comparison();
            return Err(try_again("the bucket has a heartbeat that this cluster has not written"));
        };
        if found.run.is_some_and(|other| other.outranks(own)) {
            self.step(Event::Outranked);
            self.give_way().await?;
            return Err(StorageError::Invalid(IS_A_COPY.to_owned()));
        }
        tracing::error!(
            audit = true,
            "a copy of this cluster has written to the bucket; stop it. Nothing of its backup is \
             applied here"
        );
        self.listing.tell(ListSince::NOW);
        let change = CustodyChange::Outlast { seen: found.generation, time_ms: self.now_ms()? };
        done(self.cluster.change_custody(change).await)
    }

    /// Why the deletions that a takeover has brought must not meet this bucket.
    pub(super) async fn why_left_behind(&self) -> Result<Option<String>, StorageError> {
        let state = self.cluster.state();
        let Some((other, theirs, own)) = state.deletions_from() else { return Ok(None) };
        let last = self.last_heartbeat().await?.filter(|(_, found)| found.generation <= own);
        let Some((id, _)) = last else { return Ok(None) };
        let has_other = self.heartbeat_of(other).await?.is_some_and(|it| it.generation >= theirs);
        Ok((!has_other).then(|| {
            format!(
                "the bucket cannot be used: this cluster has left it, and has taken over the \
                 deletions of cluster {other}, which would erase history here. Check \
                 --objstore.config, or start nodes with empty disks on this bucket and run \
                 `granary cluster restore {id}`"
            )
        }))
    }

    /// The last heartbeat, and the id under which the cluster wrote it. A recovery changes the id.
    async fn last_heartbeat(&self) -> Result<Option<(String, Heartbeat)>, StorageError> {
        let state = self.cluster.state();
        for id in [state.cluster_id, state.former_cluster_id].into_iter().flatten() {
            if let Some(found) = self.heartbeat_of(&id.to_string()).await? {
                return Ok(Some((id.to_string(), found)));
            }
        }
        Ok(None)
    }

    /// The last heartbeat of a cluster. If that is lost, its backup has the generation and no time.
    pub(super) async fn heartbeat_of(&self, id: &str) -> Result<Option<Heartbeat>, StorageError> {
        if let Some(heartbeat) = self.read_or_skip(ClusterRecord::Heartbeat, id).await? {
            return Ok(Some(heartbeat));
        }
        // Without this, old disks would overwrite a newer backup.
        let backup = self.read_or_skip::<SavedBackup>(ClusterRecord::Backup, id).await?;
        let period_ms = Some(millis(self.period()).unsigned_abs());
        Ok(backup.map(|it| Heartbeat {
            generation: it.generation,
            period_ms,
            ..Default::default()
        }))
    }

    /// Whether the backup of a cluster may have anything that changes the results of queries.
    pub(super) async fn has_rules_or_deletions(&self, id: &str) -> Result<bool, StorageError> {
        let saved = match ClusterRecord::Backup.read::<SavedBackup>(&*self.store, id).await {
            Err(StorageError::Corrupt { .. }) => return Ok(true),
            saved => saved?,
        };
        let Backup { rule_groups, deletions, series_deletions, cutoffs, .. } =
            saved.map(|saved| saved.state).unwrap_or_default();
        let has_deletions = !deletions.is_empty() || !series_deletions.is_empty();
        Ok(has_deletions || !cutoffs.is_empty() || !rule_groups.is_empty())
    }

    /// Fails if these disks are behind the bucket, and must not catch up with it.
    pub(super) async fn check_rollback(&self) -> Result<(), StorageError> {
        match self.last_heartbeat().await? {
            Some((source, _)) if matches!(self.phase(), Phase::Behind | Phase::Copy) => {
                self.backup_for_rollback(&source).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    async fn backup_for_rollback(&self, source: &str) -> Result<Option<SavedBackup>, StorageError> {
        let saved = self.read_or_skip::<SavedBackup>(ClusterRecord::Backup, source).await?;
        let started_ms = self.watch.lock().start.map_or(i64::MIN, |(_, started_ms)| started_ms);
        if let Some(saved) = &saved {
            let checked = self.cluster.state().check_rollback(&saved.state, started_ms);
            checked.map_err(StorageError::Invalid)?;
        }
        Ok(saved)
    }

    /// Applies a backup that is newer than the generation `known`, and goes on at `generation`.
    async fn repair_rollback(
        &self,
        source: &str,
        known: u64,
        generation: u64,
    ) -> Result<(), StorageError> {
        if journal::planted!("rollback-goes-unnoticed") {
            let change = CustodyChange::Outlast { seen: generation, time_ms: 0 };
            return done(self.cluster.change_custody(change).await);
        }
        let saved = self.backup_for_rollback(source).await?;
        let state = self.cluster.state();
        let newer = saved.filter(|saved| saved.generation > known);
        let backup = newer.map_or_else(|| state.backup(), |saved| saved.state);
        let lost_from_ms = lost_from_ms(&self.cluster, state.generation_ms());
        let restore = Restore::Rollback(generation);
        let restored = self.cluster.restore_from(
            source,
            restore,
            Some(&backup),
            lost_from_ms,
            self.delay_ms(),
        );
        done(restored.await)?;
        tracing::warn!(
            audit = true,
            generation,
            "the disks were restored from snapshots that are older than the bucket. The cluster \
             has restored its rules, routes, deletions and history from the bucket. Samples that \
             were not uploaded are lost, and their queries fail until `granary ring accept-loss`"
        );
        let state = self.cluster.state();
        for gap in state.gaps(&backup) {
            tracing::warn!(%gap, "not restored from the bucket");
        }
        for deletion in deletions_of_series(&state) {
            tracing::warn!(deletion, "to be erased after the restore");
        }
        Ok(())
    }

    /// Treats a damaged record as missing: the next backup replaces it, and refusing to go on would
    /// keep the cluster from its bucket for good.
    async fn read_or_skip<T: DeserializeOwned>(
        &self,
        record: ClusterRecord,
        cluster: &str,
    ) -> Result<Option<T>, StorageError> {
        match record.read(self.store.as_ref(), cluster).await {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::error!(%error, "ignoring a damaged record in the bucket");
                Ok(None)
            }
            read => read,
        }
    }
}

/// The earliest time of a sample that was accepted after `since_ms`.
fn lost_from_ms(cluster: &Cluster, since_ms: Option<i64>) -> i64 {
    // Disks of an earlier release do not tell when they were copied.
    since_ms.map_or(i64::MIN, |since_ms| since_ms.saturating_sub(cluster.keeping().late_ms))
}
