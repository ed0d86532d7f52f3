//! Rebuilds a cluster whose disks are all gone from its bucket: `granary cluster restore`.

use std::collections::BTreeMap;

use cluster::Cluster;
use cluster::state::{Backup, Restore};
use query::functions::rfc3339;
use serde::{Deserialize, Serialize};
use storage::StorageError;
use storage::bucket::{BucketIndex, ClusterRecord, Marker};
use storage::timeline::BlockState;
use tokio::time::{Duration, timeout};

use super::backup::{Heartbeat, SavedBackup, done, try_again};
use super::listings::Listings;

/// A cluster that wrote a heartbeat this recently may still be running, milliseconds.
const RUNNING_MS: i64 = 3 * 60 * 1_000;
/// How long the report waits for a list of the bucket.
const LIST_WAIT: Duration = Duration::from_secs(15);

/// What a restore brought back, and what it could not.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Rebuilt {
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
}

/// The parts of a node that a rebuild works with.
pub(crate) struct Rebuild<'a> {
    pub cluster: &'a Cluster,
    pub index: &'a BucketIndex,
    pub listings: &'a Listings,
}

impl Rebuild<'_> {
    /// Takes over the bucket of the lost cluster `from`, and restores its backup.
    ///
    /// # Errors
    /// `Invalid` if that cluster seems to be running and `force` is not set, or if the flags of
    /// this one would hide its history. The call may be repeated after any error.
    pub(crate) async fn run(
        &self,
        from: Option<&str>,
        force: bool,
    ) -> Result<Rebuilt, StorageError> {
        let lease = self.cluster.lease();
        let own = self.listings.marking_cluster().filter(|_| self.cluster.state().keeps_backups());
        let Some((own, now_ms)) = own.zip(lease.cluster_time_ms()) else {
            return Err(try_again("the new cluster has not formed, or runs an earlier release"));
        };
        let Some(from) = from.filter(|from| *from != own) else {
            return Err(StorageError::Invalid(self.name_candidates(&own).await?));
        };
        let store = self.index.bucket().store().as_ref();
        if !Marker::all_clusters(store).await?.contains(from) {
            let candidates = self.name_candidates(&own).await?;
            return Err(StorageError::Invalid(format!("{from:?} is unknown here; {candidates}")));
        }
        self.listings.check_claim(Some(from)).await?;
        let mut users = Marker::Private.clusters(store).await?;
        users.extend(Marker::Owner.clusters(store).await?);
        let last_user = users.iter().find(|id| !self.listings.is_own(id));
        if let Some(last) = last_user.filter(|_| !users.contains(from)) {
            let text = format!("the cluster {last} has used the bucket since {from}: restore that");
            return Err(StorageError::Invalid(text));
        }
        let mut missing = Vec::new();
        let heartbeat =
            self.listings.backups.read_or_skip::<Heartbeat>(ClusterRecord::Heartbeat, from).await?;
        let ran_until_ms = heartbeat.map(|heartbeat| heartbeat.time_ms);
        let mut backup = match ClusterRecord::Backup.read::<SavedBackup>(store, from).await {
            Ok(saved) => saved.map(|saved| saved.state),
            Err(StorageError::Corrupt { .. }) if force => None,
            Err(error @ StorageError::Corrupt { .. }) => {
                let text = format!("{error}; add --force to restore only the history");
                return Err(StorageError::Invalid(text));
            }
            Err(error) => return Err(error),
        };
        let is_repeated = self.cluster.state().has_restored(from);
        let own_label = &self.index.options().tenant_label;
        let silent_ms = ran_until_ms.filter(|_| !force && !is_repeated).map(|at_ms| now_ms - at_ms);
        check_rebuild(from, silent_ms, backup.as_ref(), own_label)
            .map_err(StorageError::Invalid)?;
        match &mut backup {
            None => missing.push(
                "rules, routes, deletions and bucket settings: the bucket has no readable backup. \
                 Releases before 0.4 wrote none"
                    .to_owned(),
            ),
            Some(backup) if self.listings.has_list() && !is_repeated => {
                missing.extend(end_deletions(backup, ran_until_ms.unwrap_or(0)));
            }
            Some(_) => {}
        }

        // Deletions must be in the state before any node reads the bucket.
        let keeping = self.cluster.keeping();
        let lost_from_ms = ran_until_ms.map_or(i64::MIN, |at_ms| keeping.unshipped(at_ms).from_ms);
        let restore = Restore::Rebuild(from.to_owned());
        done(self.cluster.restore(restore, backup.as_ref(), lost_from_ms).await)?;
        self.listings.take_bucket(&own).await?;

        let history_until_ms = self.history_ends().await;
        let state = self.cluster.state();
        let backup = backup.unwrap_or_default();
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
        })
    }

    /// Says which clusters could be restored.
    async fn name_candidates(&self, own: &str) -> Result<String, StorageError> {
        let store = self.index.bucket().store().as_ref();
        let mut found = Vec::new();
        for cluster in Marker::all_clusters(store).await?.iter().filter(|id| *id != own) {
            let heartbeat = self
                .listings
                .backups
                .read_or_skip::<Heartbeat>(ClusterRecord::Heartbeat, cluster)
                .await?;
            found.push(match heartbeat {
                Some(last) => {
                    format!("{cluster} (ran until {})", rfc3339(last.time_ms.div_euclid(1_000)))
                }
                None => format!("{cluster} (no backup)"),
            });
        }
        Ok(match found.is_empty() {
            true => "no other cluster has used this bucket: check --objstore.config".to_owned(),
            false => format!("name the lost cluster, one of: {}", found.join(", ")),
        })
    }

    /// Waits for a list that was made after the restore.
    async fn history_ends(&self) -> Option<BTreeMap<String, i64>> {
        timeout(LIST_WAIT, self.listings.wait_current()).await.ok()?;
        let ends = self.index.timeline(|_| true).into_iter().filter_map(|(tenant, blocks)| {
            let readable = blocks.iter().filter(|block| block.state == BlockState::Ok);
            Some((tenant.as_str().to_owned(), readable.map(|block| block.span.to_ms).max()?))
        });
        Some(ends.collect())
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
        let mut backup = Backup::default();
        backup.tenant_label = Some("tenant_id".to_owned());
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
