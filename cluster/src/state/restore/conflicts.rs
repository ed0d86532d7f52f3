//! Refuses a takeover or a rollback that would apply deletions to a history in which they were
//! never made.

use std::collections::BTreeSet;

use super::{Backup, ClusterState, SeriesDeletion, Takeover};
use crate::state::deletions::DELETIONS_MAX;
use crate::state::series_deletions::{OF_CLUSTER_MAX, OF_TENANT_MAX};
use crate::state::{Deletion, DeletionPhase, Effect};

/// A full record forgets the oldest deletion that has ended.
impl Backup {
    fn may_have_forgotten_series(&self, own: &SeriesDeletion) -> bool {
        let mut of_tenant = self.series_deletions.iter().filter(|it| it.tenant == own.tenant);
        let count = of_tenant.clone().count();
        let is_full = self.series_deletions.len() >= OF_CLUSTER_MAX && count > 0;
        (is_full || count >= OF_TENANT_MAX)
            && !of_tenant
                .any(|it| it.phase == DeletionPhase::Done && it.created_ms < own.created_ms)
    }

    fn may_have_forgotten_tenant(&self, own: &Deletion) -> bool {
        let mut ended = self.deletions.values().filter(|it| it.ended_ms.is_some());
        self.deletions.len() >= DELETIONS_MAX && ended.all(|it| it.began_ms >= own.began_ms)
    }
}

impl ClusterState {
    /// `apart_since_ms` is the time since which this cluster has samples that the other one's
    /// bucket never had.
    ///
    /// # Errors
    /// If the deletions of either cluster would erase what only the other one has.
    pub fn check_takeover(
        &self,
        takeover: &Takeover,
        backup: &Backup,
        apart_since_ms: i64,
    ) -> Result<(), String> {
        let from = &takeover.cluster;
        if self.has_restored(from) {
            return self.unknown_to(backup, i64::MAX).map_or(Ok(()), |what| {
                Err(format!(
                    "this cluster has {what}, which this backup lacks, and would apply it to the \
                     backup's blocks: restore on nodes with empty disks"
                ))
            });
        }
        // The backup of an earlier release does not tell, so it counts as a stranger's.
        let is_related =
            takeover.is_successor == Some(true) || self.custody.ancestors.contains(from);
        let mut new = self.new_deletions(backup);
        match new.find(|(_, time_ms)| *time_ms > apart_since_ms && !is_related) {
            Some((tenant, _)) => Err(format!(
                "this cluster has its own history, on its disks or in another bucket, and the \
                 deletions of cluster {from}, such as in tenant {tenant}, would erase some of it. \
                 Check --objstore.config, or take this bucket over with nodes that have empty \
                 disks. If this cluster is new, send the command to a node that has founded it"
            )),
            None => Ok(()),
        }
    }

    /// For the takeover of a bucket that this cluster has never used.
    ///
    /// # Errors
    /// If its own deletions would erase history there.
    pub fn check_arrival(&self, backup: &Backup) -> Result<(), String> {
        let mut tenants = self.deletions().iter();
        let open = tenants
            .find(|(name, own)| own.ended_ms.is_none() && !backup.deletions.contains_key(*name));
        let open = open.map(|(name, _)| format!("a deletion of tenant {name} under way"));
        self.series_unknown_to(backup, i64::MAX).or(open).map_or(Ok(()), |what| {
            Err(format!(
                "this cluster has {what}, and would apply it to the history in this bucket: take \
                 the bucket over with nodes that have empty disks"
            ))
        })
    }

    /// # Errors
    /// If these disks have a deletion that was made while they ran on another bucket. This one's
    /// backup has all that were made here before the last heartbeat, or before `started_ms`, when
    /// this node came up.
    pub fn check_rollback(&self, backup: &Backup, started_ms: i64) -> Result<(), String> {
        let until_ms = self.generation_ms().unwrap_or(i64::MIN).max(started_ms);
        let tenant = self.deletions().iter().find(|(name, own)| {
            own.began_ms < until_ms
                && !backup.deletions.contains_key(*name)
                && !self.keeps_late_blocks(name)
                && !backup.may_have_forgotten_tenant(own)
        });
        let tenant = tenant.map(|(name, _)| format!("a deletion of tenant {name}"));
        self.unknown_to(backup, until_ms).or(tenant).map_or(Ok(()), |what| {
            Err(format!(
                "these disks have {what}, which was not made in this bucket or was undone, and \
                 would erase history here. Use other snapshots, or run `granary cluster restore` \
                 on nodes with empty disks"
            ))
        })
    }

    /// The last cluster whose deletions a takeover has brought, with its generation and this
    /// cluster's. They must not meet a bucket that is behind both.
    pub fn deletions_from(&self) -> Option<(&str, u64, u64)> {
        let (cluster, theirs, own) = self.custody.deletions_from.as_ref()?;
        Some((cluster, *theirs, *own))
    }

    /// The tenant and the time of each deletion in a backup that this cluster lacks.
    pub(super) fn new_deletions<'a>(
        &'a self,
        backup: &'a Backup,
    ) -> impl Iterator<Item = (&'a String, i64)> {
        let known = BTreeSet::from_iter(self.series_deletions().map(|own| &own.id));
        let series = backup.series_deletions.iter();
        let series = series.filter(move |it| it.has(Effect::Hidden) && !known.contains(&it.id));
        let tenants = backup.deletions.iter().filter(|(name, saved)| {
            self.deletions().get(*name).is_none_or(|own| own.began_ms < saved.began_ms)
        });
        let tenants = tenants.map(|(name, it)| (name, it.ended_ms.unwrap_or(it.began_ms)));
        series.map(|it| (&it.tenant, it.created_ms)).chain(tenants)
    }

    /// A deletion of this cluster before a time that would take samples which a backup still has.
    fn unknown_to(&self, backup: &Backup, until_ms: i64) -> Option<String> {
        let tenant = self.deletions().iter().find(|(name, own)| {
            let saved = backup.deletions.get(*name);
            own.began_ms < until_ms && saved.is_some_and(|saved| saved.began_ms < own.began_ms)
        });
        let tenant = tenant.map(|(name, _)| format!("a deletion of tenant {name}"));
        self.series_unknown_to(backup, until_ms).or(tenant)
    }

    fn series_unknown_to(&self, backup: &Backup, until_ms: i64) -> Option<String> {
        let is_known = |own: &SeriesDeletion| {
            // The deletion of a tenant ends its deletions of series.
            let of_tenant = backup.deletions.get(&own.tenant);
            of_tenant.is_some_and(|it| it.ended_ms.unwrap_or(it.began_ms) >= own.created_ms)
                || match backup.series_deletions.iter().find(|saved| saved.id == own.id) {
                    // An undo comes too late for disks on which it has become final.
                    Some(saved) => {
                        saved.phase != DeletionPhase::Undone || own.phase == DeletionPhase::Pending
                    }
                    None => backup.may_have_forgotten_series(own),
                }
        };
        let mut series = self.series_deletions().filter(|it| it.created_ms < until_ms);
        let series = series.find(|it| it.has(Effect::Hidden) && !is_known(it));
        series.map(|it| format!("the deletion {} of series", it.id))
    }
}
