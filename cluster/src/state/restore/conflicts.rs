//! Refuses a takeover that would apply deletions to a history in which they were never made.

use super::{Backup, ClusterState, SeriesDeletion, Takeover};
use crate::state::Effect;

impl ClusterState {
    /// `is_marked` says whether the bucket has a marker of this cluster.
    ///
    /// # Errors
    /// If the deletions of either cluster would erase what only the other one has.
    pub fn check_takeover(
        &self,
        takeover: &Takeover,
        backup: &Backup,
        is_marked: bool,
    ) -> Result<(), String> {
        let from = &takeover.cluster;
        if self.has_restored(from) {
            return self.unknown_to(backup).map_or(Ok(()), |what| {
                Err(format!(
                    "this cluster has {what}, which this backup lacks, and would apply it to the \
                     backup's blocks: restore on nodes with empty disks"
                ))
            });
        }
        // The backup of an earlier release does not tell, so it counts as a stranger's.
        let is_related =
            takeover.is_successor == Some(true) || self.custody.ancestors.contains(from);
        let has_other_bucket = self.generation() > 0 && !is_marked;
        let series = backup.series_deletions.iter().filter(|it| it.has(Effect::Hidden));
        let mut tenants = series.map(|it| &it.tenant).chain(backup.deletions.keys());
        match tenants.next().filter(|_| has_other_bucket && !is_related) {
            Some(tenant) => Err(format!(
                "this cluster has its history in another bucket, and the deletions of cluster \
                 {from}, such as in tenant {tenant}, would erase some of it. Check \
                 --objstore.config, or take this bucket over with nodes that have empty disks"
            )),
            None => Ok(()),
        }
    }

    /// A deletion of this cluster that would take samples which a backup still has.
    fn unknown_to(&self, backup: &Backup) -> Option<String> {
        let is_known = |own: &SeriesDeletion| {
            // The deletion of a tenant ends its deletions of series.
            let ended_ms = backup.deletions.get(&own.tenant).and_then(|it| it.ended_ms);
            ended_ms >= Some(own.created_ms)
                || backup.series_deletions.iter().any(|saved| saved.id == own.id)
        };
        let series = self.series_deletions().find(|it| it.has(Effect::Hidden) && !is_known(it));
        let tenant = self.deletions().iter().find(|(name, own)| {
            backup.deletions.get(*name).is_some_and(|saved| saved.began_ms < own.began_ms)
        });
        let series = series.map(|it| format!("the deletion {} of series", it.id));
        series.or_else(|| tenant.map(|(name, _)| format!("a deletion of tenant {name}")))
    }
}
