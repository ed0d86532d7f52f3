//! Takes over the bucket of another cluster: `granary cluster restore` and `granary bucket claim`.

use std::collections::BTreeMap;

use cluster::state::{Backup, Restore};
use cluster::{Cluster, Command};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use storage::StorageError;
use storage::bucket::{BucketIndex, ClusterRecord, Marker};
use storage::timeline::BlockState;
use tokio::time::{Duration, timeout};

use super::agreed::{done, try_again};
use super::backup::SavedBackup;
use super::listings::Listings;
use super::listings::markers::{Markers, RUNNING_MS};
use super::reports::{missing_blocks, shortened, time};
use super::shipping::Shipping;

/// How long the report waits for a list of the bucket.
const LIST_WAIT: Duration = Duration::from_secs(15);

/// What a restore brought back, and what it could not.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rebuilt {
    /// The lost cluster.
    pub from: String,
    /// Its last heartbeat, milliseconds since 1970.
    pub ran_until_ms: Option<i64>,
    pub rule_groups: usize,
    pub routes: usize,
    pub deletions: usize,
    pub adopted: bool,
    pub owned: bool,
    /// Where the history of each tenant ends, milliseconds since 1970. `None` if the bucket is
    /// still being listed.
    pub history_until_ms: Option<BTreeMap<String, i64>>,
    /// What the operator must bring back by other means.
    pub missing: Vec<String>,
    /// The hashrings whose queries warn of lost samples.
    pub losses: Vec<String>,
    /// What is going to be destroyed unless the operator objects.
    #[serde(default)]
    pub to_be_deleted: Vec<String>,
}

/// What a takeover brings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// All of the backup. With `force`, also if the other cluster may be running.
    Restore { force: bool },
    /// Only the history, and the deletions and the adoption that say what it is.
    Claim,
}

/// The other cluster's records.
pub struct Taken {
    pub backup: Backup,
    pub ran_until_ms: Option<i64>,
    missing: Vec<String>,
}

pub struct Rebuild<'a> {
    pub cluster: &'a Cluster,
    pub index: &'a BucketIndex,
    pub listings: &'a Listings,
    /// Since when this disk has samples.
    pub kept_since_ms: i64,
    /// Whether a takeover stops after its checks.
    is_preview: bool,
}

impl<'a> Rebuild<'a> {
    pub(super) fn of(cluster: &'a Cluster, shipping: &'a Shipping) -> Rebuild<'a> {
        let kept_since_ms = shipping.local().kept_since_ms();
        Rebuild {
            cluster,
            index: shipping.index(),
            listings: shipping.listings(),
            kept_since_ms,
            is_preview: false,
        }
    }

    /// Takes over the bucket of the lost cluster `from`, and restores its backup.
    ///
    /// # Errors
    /// `Invalid` if that cluster seems to be running and `force` is not set, or if the flags of
    /// this one would hide its history. The call may be repeated after any error.
    pub async fn run(&self, from: Option<&str>, force: bool) -> Result<Rebuilt, StorageError> {
        let own = self.own_id()?;
        let Some(from) = from.filter(|from| *from != own) else {
            return Err(StorageError::Invalid(self.name_candidates(&own).await?));
        };
        if !self.is_known(from).await? {
            let candidates = self.name_candidates(&own).await?;
            return Err(StorageError::Invalid(format!("{from:?} is unknown here; {candidates}")));
        }
        let Taken { backup, ran_until_ms, mut missing } =
            self.take_over(from, Way::Restore { force }).await?;
        let history_until_ms = self.wait_for_list(&mut missing).await.then(|| self.history_ends());
        let state = self.cluster.state();
        missing.extend(state.gaps(&backup).iter().map(ToString::to_string));
        let groups = backup.rule_groups.iter().filter(|(key, _)| state.rules.get(key).is_some());
        let routes = backup.routes.keys().filter(|tenant| state.routes.contains_key(*tenant));
        let losses = state.hashrings.values().filter(|ring| ring.loss.is_some());
        Ok(Rebuilt {
            from: from.to_owned(),
            ran_until_ms,
            rule_groups: groups.count(),
            routes: routes.count(),
            deletions: backup.deletions.len(),
            adopted: state.foreign_blocks.is_some(),
            owned: state.settings.owns_foreign,
            history_until_ms,
            missing,
            losses: losses.map(|ring| ring.name.clone()).collect(),
            to_be_deleted: Vec::new(),
        })
    }

    /// Takes the bucket over from another cluster, and returns what is missing. If there is no
    /// other one, it accepts what the bucket has lost.
    pub async fn claim(&self, from: Option<&str>) -> Result<Vec<String>, StorageError> {
        let own = self.own_id()?;
        let mut missing = Vec::new();
        match self.claimed_from(from).await? {
            Some(from) => missing = self.take_over(&from, Way::Claim).await?.missing,
            None => {
                if let Some(why) = self.listings.backups.why_left_behind().await? {
                    return Err(StorageError::Invalid(why));
                }
                self.listings.backups.check_rollback().await?;
                if self.listings.has_nothing_to_claim().await? {
                    let text =
                        "the bucket is a directory of this node, and there is nothing to claim";
                    return Err(StorageError::Invalid(text.to_owned()));
                }
                self.listings.backups.restart_delays().await?;
                // The other nodes may have the history that this claim makes this one forget.
                if self.listings.is_listed_elsewhere().await? {
                    self.listings.note_other_bucket();
                }
                done(self.cluster.propose(Command::ClaimBucket).await)?;
                self.listings.take_bucket(&own).await?;
            }
        }
        self.wait_for_list(&mut missing).await;
        Ok(missing)
    }

    /// The cluster that a claim would take over, and its records. Fails as that takeover would, and
    /// changes nothing.
    pub async fn preview(
        cluster: &'a Cluster,
        shipping: &'a Shipping,
        from: Option<&str>,
    ) -> Result<Option<(String, Taken)>, StorageError> {
        let rebuild = Rebuild { is_preview: true, ..Self::of(cluster, shipping) };
        let Some(from) = rebuild.claimed_from(from).await? else { return Ok(None) };
        let taken = rebuild.take_over(&from, Way::Claim).await?;
        Ok(Some((from, taken)))
    }

    /// The other cluster that a claim takes over: the named one, or else a neighbour.
    async fn claimed_from(&self, named: Option<&str>) -> Result<Option<String>, StorageError> {
        let (markers, _) = self.listings.markers().await?;
        let neighbour = markers.last_other().filter(|last| last.marker == Marker::Private);
        let from = named.filter(|from| !self.listings.is_own(from));
        let from = from.or(neighbour.map(|last| last.cluster.as_str()));
        markers.check_takeover(from).map_err(StorageError::Invalid)?;
        let had_bucket = !markers.own.is_empty() || self.cluster.state().bucket().is_some();
        match from {
            Some(from) if self.is_known(from).await? => Ok(Some(from.to_owned())),
            // A typo must not accept losses.
            Some(from) if had_bucket => {
                Err(StorageError::Invalid(format!("no cluster {from:?} has used this bucket")))
            }
            _ => Ok(None),
        }
    }

    fn own_id(&self) -> Result<String, StorageError> {
        self.listings.marking_cluster().ok_or_else(|| try_again("the cluster has not formed yet"))
    }

    async fn is_known(&self, cluster: &str) -> Result<bool, StorageError> {
        Ok(Marker::all_clusters(self.index.bucket().store().as_ref()).await?.contains(cluster))
    }

    async fn take_over(&self, from: &str, way: Way) -> Result<Taken, StorageError> {
        let state = self.cluster.state();
        let now_ms = state.formed_id().and(self.cluster.lease().cluster_time_ms());
        let now_ms = now_ms.ok_or_else(|| try_again("the new cluster has not formed"))?;
        let (markers, _) = self.listings.markers().await?;
        markers.check_takeover(Some(from)).map_err(StorageError::Invalid)?;
        let others = self.listings.unrestored(&markers).await?.into_iter().filter(|it| *it != from);
        let mut missing = Vec::from_iter(others.map(|other| {
            format!(
                "the rules and deletions of cluster {other}, which used this directory too: run \
                 `granary cluster restore {other}` next"
            )
        }));
        let earlier = self.stand_in_for(from, &markers).await?;
        missing.extend(earlier.iter().map(|earlier| {
            format!(
                "perhaps changes in cluster {from}: it has left no backup, so this is that of \
                 cluster {earlier}, which it had taken over"
            )
        }));
        let saved_by = earlier.as_deref().unwrap_or(from);
        let named = from;
        let has_run = self.listings.backups.heartbeat_of(from).await?.is_some();
        let from = if has_run { from } else { saved_by };
        let heartbeat = self.listings.backups.heartbeat_of(from).await?.unwrap_or_default();
        let ran_until_ms = Some(heartbeat.time_ms).filter(|time_ms| *time_ms > 0);
        let saved = self.backup_of(saved_by, way).await?;
        // Not that of the heartbeat: a copy of the bucket can have a new one and an old backup.
        let generation = saved.as_ref().filter(|_| saved_by == from).map_or(0, |it| it.generation);
        let mut backup = saved.map(|saved| saved.state);
        // Each takeover restarts the delays, so a later heartbeat shows that the cluster ran on.
        let has_run_on = (i64::MIN + 1..heartbeat.time_ms).contains(&state.delays_from_ms());
        let mut is_repeated = !markers.own.is_empty()
            && markers.last_other().is_none()
            && state.has_taken(from, generation, heartbeat.time_ms)
            && !has_run_on
            && (way == Way::Claim || state.has_restored(from));
        if journal::planted!("restore-only-once") {
            is_repeated = state.has_restored(from);
        }
        if let Way::Restore { force } = way {
            let own_label = &self.index.options().tenant_label;
            let is_snapshot = heartbeat.snapshot_until_ms.is_some();
            let last_ms = ran_until_ms.filter(|_| !force && !is_repeated && !is_snapshot);
            check_rebuild(from, last_ms.map(|at_ms| now_ms - at_ms), backup.as_ref(), own_label)
                .map_err(StorageError::Invalid)?;
        }
        match &mut backup {
            None => missing.push(
                "rules, routes, deletions and bucket settings: the bucket has no readable backup. \
                 Releases before 0.4 wrote none"
                    .to_owned(),
            ),
            Some(backup) if !is_repeated && state.hashrings.values().any(|ring| ring.used) => {
                missing.extend(end_deletions(backup, heartbeat.time_ms));
            }
            Some(_) => {}
        }
        if self.listings.last_list_of(from).await?.is_none() {
            missing.push(format!(
                "perhaps blocks: the bucket has no whole list of cluster {from}, so nothing shows \
                 which ones it should have"
            ));
        }

        // Deletions must be in the state before any node reads the bucket.
        let keeping = self.cluster.keeping();
        let lost_from_ms = ran_until_ms.map_or(i64::MIN, |at_ms| keeping.unshipped(at_ms).from_ms);
        let lost_from_ms =
            heartbeat.snapshot_until_ms.map_or(lost_from_ms, |ms| ms.saturating_add(1));
        if heartbeat.snapshot_until_ms.is_some_and(|ms| ms < heartbeat.time_ms) {
            missing.push("perhaps older samples: see the damage in snapshot.json".to_owned());
        }
        let is_claim = way == Way::Claim;
        let restore = match is_repeated {
            true => Restore::Rebuild(from.to_owned()),
            false => {
                let saved = backup.as_ref();
                let takeover = state.takeover_of(from, generation, saved, is_claim);
                let apart_since_ms = self.apart_since_ms(&markers);
                let check = |saved| state.check_takeover(&takeover, saved, apart_since_ms);
                saved.map_or(Ok(()), check).map_err(StorageError::Invalid)?;
                let own_heartbeat = self.listings.backups.heartbeat_of(&self.own_id()?).await?;
                if markers.own.is_empty() && own_heartbeat.is_none() {
                    let checked = state.check_arrival(saved.unwrap_or(&Backup::default()));
                    checked.map_err(StorageError::Invalid)?;
                }
                Restore::Takeover(takeover)
            }
        };
        if self.is_preview {
            return Ok(Taken { backup: backup.unwrap_or_default(), ran_until_ms, missing });
        }
        if !(is_repeated && is_claim) {
            let delay_ms = self.listings.backups.delay_ms();
            done(
                self.cluster
                    .restore_from(from, restore, backup.as_ref(), lost_from_ms, delay_ms)
                    .await,
            )?;
        }
        self.listings.take_from(&self.own_id()?, named).await?;
        Ok(Taken { backup: backup.unwrap_or_default(), ran_until_ms, missing })
    }

    /// Since when this cluster has samples that were not meant for this bucket.
    fn apart_since_ms(&self, markers: &Markers) -> i64 {
        let state = self.cluster.state();
        let has_samples = state.hashrings.values().any(|ring| ring.used);
        if state.generation() > 0 && markers.own.is_empty() {
            i64::MIN
        } else if !has_samples {
            i64::MAX
        } else if !state.founders.contains(&self.cluster.node_id()) {
            // Only a founder's disk shows how old the cluster is.
            i64::MIN
        } else if self.cluster.is_new() {
            self.listings.started_ms.get().copied().unwrap_or(i64::MAX)
        } else {
            self.kept_since_ms
        }
    }

    /// The cluster before one that took the bucket over, and stopped before its first backup.
    async fn stand_in_for(
        &self,
        from: &str,
        markers: &Markers,
    ) -> Result<Option<String>, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let has_backup = async |cluster: &str| match ClusterRecord::Backup
            .read::<IgnoredAny>(store, cluster)
            .await
        {
            Err(StorageError::Corrupt { .. }) => Ok(true),
            read => read.map(|found| found.is_some()),
        };
        let has_taken_over = markers.others.iter().any(|it| it.cluster == from && it.takeover > 0);
        if !has_taken_over || has_backup(from).await? {
            return Ok(None);
        }
        let mut earlier = Vec::new();
        for cluster in Marker::all_clusters(store).await? {
            let heartbeat = self.listings.backups.heartbeat_of(&cluster).await?;
            if has_backup(&cluster).await? {
                earlier.push((heartbeat.map(|it| it.time_ms), cluster));
            }
        }
        let last = earlier.into_iter().max().map(|(_, cluster)| cluster);
        Ok(last.filter(|cluster| !self.listings.is_own(cluster)))
    }

    async fn backup_of(&self, from: &str, way: Way) -> Result<Option<SavedBackup>, StorageError> {
        let store = self.index.bucket().store().as_ref();
        match ClusterRecord::Backup.read::<SavedBackup>(store, from).await {
            Ok(saved) => Ok(saved),
            Err(error @ StorageError::Corrupt { .. }) if way == (Way::Restore { force: false }) => {
                Err(StorageError::Invalid(format!(
                    "{error}; add --force to restore only the history"
                )))
            }
            Err(StorageError::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Says which clusters could be restored.
    async fn name_candidates(&self, own: &str) -> Result<String, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let mut found = Vec::new();
        for cluster in Marker::all_clusters(store).await?.iter().filter(|id| *id != own) {
            found.push(match self.listings.backups.heartbeat_of(cluster).await? {
                Some(last) => format!("{cluster} (ran until {})", time(last.time_ms)),
                None => format!("{cluster} (no backup)"),
            });
        }
        Ok(match found.is_empty() {
            true => "no other cluster has used this bucket: check --objstore.config. The blocks \
                and the folder `granary` of a copy must be at its top level"
                .to_owned(),
            false => format!("name the lost cluster, one of: {}", found.join(", ")),
        })
    }

    /// Waits for a list that was made after the takeover, and adds the blocks that it lacks.
    /// Returns whether one came in time.
    async fn wait_for_list(&self, missing: &mut Vec<String>) -> bool {
        let is_listed = timeout(LIST_WAIT, self.listings.wait_current()).await.is_ok();
        missing.extend(match is_listed {
            true => missing_blocks(&self.index.listing(), &self.index.options()),
            false => vec!["perhaps blocks: run this again once the bucket is listed".to_owned()],
        });
        let vanished = self.index.vanished();
        let damaged = self.index.damaged().into_iter().filter(|(id, _)| !vanished.contains(id));
        missing
            .extend(shortened(damaged.map(|(id, why)| format!("the damaged block {id}: {why}"))));
        is_listed
    }

    fn history_ends(&self) -> BTreeMap<String, i64> {
        let ends = self.index.timeline(|_| true).into_iter().filter_map(|(tenant, blocks)| {
            let readable = blocks.iter().filter(|block| block.state != BlockState::Damaged);
            Some((tenant.as_str().to_owned(), readable.map(|block| block.span.to_ms).max()?))
        });
        ends.collect()
    }
}

/// `silent_ms` is the age of the lost cluster's last heartbeat, if that should be checked.
fn check_rebuild(
    from: &str,
    silent_ms: Option<i64>,
    backup: Option<&Backup>,
    own_label: &str,
) -> Result<(), String> {
    let label = backup.and_then(|backup| backup.tenant_label.as_deref());
    if let Some(label) = label.filter(|label| *label != own_label) {
        return Err(format!(
            "--receive.tenant-label-name={own_label} would hide the history of cluster {from}: \
             start the new nodes with --receive.tenant-label-name={label}"
        ));
    }
    match silent_ms {
        Some(silent_ms) if silent_ms < RUNNING_MS => Err(format!(
            "cluster {from} wrote to the bucket {} s ago and may still be running. If it is gone \
             for good, wait until it has been down for {} minutes or add --force",
            silent_ms.max(0) / 1_000,
            RUNNING_MS / 60_000
        )),
        _ => Ok(()),
    }
}

/// A cluster that already serves from the bucket may have new samples of a tenant whose deletion
/// was interrupted, and they must stay. Ending the deletion removes only the older blocks.
fn end_deletions(backup: &mut Backup, ended_ms: i64) -> Vec<String> {
    let open = backup.deletions.iter_mut().filter(|(_, deletion)| deletion.ended_ms.is_none());
    let notes = open.map(|(tenant, deletion)| {
        deletion.ended_ms = Some(ended_ms);
        deletion.has_left_bucket = true;
        format!(
            "the end of the deletion of tenant {tenant}: imported and adopted blocks may remain; \
             run `granary tenant delete {tenant}` to remove all of its data"
        )
    });
    notes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_cluster_or_another_tenant_label_stops_a_rebuild() {
        let backup = Backup { tenant_label: Some("tenant_id".to_owned()), ..Backup::default() };
        for (silent_ms, label, refusal) in [
            (None, "tenant_id", ""),
            (Some(RUNNING_MS), "tenant_id", ""),
            (Some(20_000), "tenant_id", "20 s ago"),
            (Some(-5_000), "tenant_id", "--force"),
            (None, "team", "--receive.tenant-label-name=tenant_id"),
        ] {
            let text =
                check_rebuild("c", silent_ms, Some(&backup), label).err().unwrap_or_default();
            assert!(text.contains(refusal) && text.is_empty() == refusal.is_empty(), "{text}");
        }
    }
}
