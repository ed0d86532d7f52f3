//! Notices that the disks of all nodes were rolled back, and applies a backup to the agreed state.
//!
//! No node can tell that all of them run on old disks, but the bucket can. The state counts
//! *generations*, and a node writes each one to the bucket only after it was committed. So the
//! bucket is never ahead of the state, unless the state was rolled back.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Answer, Backup, ClusterState, Deletion, ForeignBlocks, GROUP_BYTES_MAX, GroupKey, Loss,
    REPLICATION_FACTOR_MAX, SERIES_DELETION_BYTES_MAX, SeriesDeletion, StoredGroup, Times,
};

/// The most that a route or a deletion adds to an entry, in bytes.
const ITEM_BYTES_MAX: usize = 512;

/// What the state records about backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Generations {
    current: u64,
    /// Cluster time when the current one began, milliseconds since 1970.
    began_ms: i64,
    /// The same for the first one.
    first_ms: Option<i64>,
    /// The lost clusters whose settings were restored.
    restored: BTreeSet<String>,
}

impl Generations {
    pub(super) fn is_empty(&self) -> bool {
        *self == Generations::default()
    }
}

/// The cause of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Restore {
    /// The bucket has this generation, and the disks have an earlier one. The backup is newer than
    /// the state, so it wins where both have something.
    Rollback(u64),
    /// This cluster replaces the lost one with this id. The backup is older than the state, so it
    /// only adds what the state lacks.
    Rebuild(String),
}

/// A piece of a backup that fits into one entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Comes first, so that nothing that the later parts bring back shows deleted samples.
    SeriesDeletions(Vec<SeriesDeletion>),
    /// Acknowledged samples of these times may be missing from the disks.
    Loss(Times),
    Settings {
        foreign_blocks: Option<ForeignBlocks>,
        owns_foreign: bool,
        deletions: BTreeMap<String, Deletion>,
    },
    Routes(Vec<(String, String)>),
    RuleGroups(Vec<(GroupKey, StoredGroup)>),
    /// Comes last. Until then the restore can be repeated, and nothing overwrites the backup.
    End,
}

impl Part {
    /// The entries that restore a backup, if there is one. `lost` ends at the current time.
    pub fn all(backup: Option<&Backup>, lost: Times) -> Vec<Part> {
        let deletions = backup.map_or(&[][..], |backup| &backup.series_deletions);
        let chunks = deletions.chunks(GROUP_BYTES_MAX / SERIES_DELETION_BYTES_MAX);
        let mut parts = Vec::from_iter(chunks.map(|some| Part::SeriesDeletions(some.to_vec())));
        parts.push(Part::Loss(lost));
        if let Some(backup) = backup {
            parts.push(Part::Settings {
                foreign_blocks: backup.foreign_blocks.clone(),
                owns_foreign: backup.owns_foreign,
                deletions: backup.deletions.clone(),
            });
            let routes: Vec<_> = backup.routes.clone().into_iter().collect();
            let chunks = routes.chunks(GROUP_BYTES_MAX / ITEM_BYTES_MAX);
            parts.extend(chunks.map(|routes| Part::Routes(routes.to_vec())));
            let mut groups = Vec::new();
            let mut bytes = 0;
            for (key, group) in &backup.rule_groups {
                if bytes + group_bytes(key, group) > GROUP_BYTES_MAX && !groups.is_empty() {
                    parts.push(Part::RuleGroups(std::mem::take(&mut groups)));
                    bytes = 0;
                }
                bytes += group_bytes(key, group);
                // Otherwise the ruler would try to catch up on the whole outage.
                groups.push((key.clone(), StoredGroup { created_ms: lost.to_ms, ..group.clone() }));
            }
            parts.push(Part::RuleGroups(groups));
        }
        parts.push(Part::End);
        parts
    }

    pub fn bytes(&self) -> usize {
        match self {
            Part::Loss(_) | Part::End => 0,
            Part::SeriesDeletions(all) => all.iter().map(|one| ITEM_BYTES_MAX + one.bytes()).sum(),
            Part::Settings { deletions, .. } => deletions.len() * ITEM_BYTES_MAX,
            Part::Routes(routes) => routes.len() * ITEM_BYTES_MAX,
            Part::RuleGroups(groups) => groups.iter().map(|(k, group)| group_bytes(k, group)).sum(),
        }
    }
}

fn group_bytes(key: &GroupKey, group: &StoredGroup) -> usize {
    ITEM_BYTES_MAX + key.namespace.len() + key.name.len() + group.packed.len()
}

impl ClusterState {
    /// The last generation that was committed. The bucket has this one or an earlier one, unless
    /// the disks were rolled back.
    pub fn generation(&self) -> u64 {
        self.generations.current
    }

    /// Cluster time when the last generation began, milliseconds since 1970.
    pub fn generation_ms(&self) -> Option<i64> {
        (self.generations.current > 0).then_some(self.generations.began_ms)
    }

    /// Whether the cluster with this id was restored into this one.
    pub fn has_restored(&self, cluster: &str) -> bool {
        self.generations.restored.contains(cluster)
    }

    pub(super) fn next_generation(&mut self, seen: u64, time_ms: i64) -> Answer {
        let current = self.generations.current;
        if seen > current && !journal::planted!("rollback-goes-unnoticed") {
            return Answer::Refused(format!(
                "the bucket has generation {seen}, the disks {current}"
            ));
        }
        self.generations.current += 1;
        self.generations.began_ms = time_ms;
        self.generations.first_ms.get_or_insert(time_ms);
        Answer::Done
    }

    pub(super) fn restore(&mut self, index: u64, restore: &Restore, part: &Part) {
        let (is_rollback, is_done) = match restore {
            Restore::Rollback(generation) => (true, *generation <= self.generations.current),
            Restore::Rebuild(cluster) => (false, self.has_restored(cluster)),
        };
        // A rebuild may be repeated to add the routes of a hashring that has joined since.
        if is_done && (is_rollback || !matches!(part, Part::Routes(_))) {
            return;
        }
        match part {
            Part::SeriesDeletions(_) if journal::planted!("restore-forgets-deleted-series") => {}
            Part::SeriesDeletions(all) => {
                all.iter().for_each(|saved| self.series_deletions.restore(index, saved));
            }
            Part::Loss(times) => self.restore_loss(index, *times),
            Part::Settings { foreign_blocks, owns_foreign, deletions } => {
                if is_rollback || self.foreign_blocks.is_none() {
                    self.foreign_blocks.clone_from(foreign_blocks);
                    self.settings.owns_foreign = *owns_foreign;
                }
                for (tenant, deletion) in deletions {
                    // A rebuild, too, may begin with old snapshots of an earlier cluster.
                    let first_ms = self.generations.first_ms;
                    let is_old = is_rollback || first_ms.is_some_and(|ms| ms < deletion.began_ms);
                    self.restore_deletion(index, tenant, *deletion, is_old);
                }
            }
            Part::Routes(routes) => {
                for (tenant, ring) in routes {
                    let may_set = is_rollback || !self.routes.contains_key(tenant);
                    if may_set && self.hashrings.contains_key(ring) {
                        self.set_route(index, tenant, Some(ring));
                    }
                }
            }
            Part::RuleGroups(groups) => {
                for (key, group) in groups {
                    if is_rollback || self.rules.get(key).is_none() {
                        // `gaps` reports a group that does not fit.
                        let _ = self.set_rule_group(key, group.clone(), u64::MAX);
                    }
                }
            }
            Part::End => match restore {
                Restore::Rollback(generation) => self.generations.current = *generation,
                Restore::Rebuild(cluster) => _ = self.generations.restored.insert(cluster.clone()),
            },
        }
    }

    fn restore_loss(&mut self, index: u64, times: Times) {
        // What the disks record about uploads and lists is out of date, as after a claim.
        self.settings.bucket_claim = Some(index);
        self.settings.owns_foreign = false;
        self.lists_from = self.lists_from.max(index);
        self.series_deletions.forget_findings();
        let ahead_ms = self.settings.of_nodes.values().map(|node| node.ahead_ms).max();
        let last_ms = times.to_ms.saturating_add(ahead_ms.unwrap_or(0));
        for ring in self.hashrings.values_mut() {
            // With every copy counted as removed, queries read the bucket up to this time.
            for _ in 0..REPLICATION_FACTOR_MAX {
                ring.record_removal(last_ms);
            }
            let members = ring.nodes.iter().filter_map(|id| self.members.get(id));
            let loss = ring.loss.get_or_insert(Loss { times, nodes: BTreeSet::new() });
            loss.times.from_ms = loss.times.from_ms.min(times.from_ms);
            loss.times.to_ms = loss.times.to_ms.max(times.to_ms);
            loss.nodes.extend(members.map(|member| member.name.clone()));
        }
    }

    /// `is_old` says whether the disks may have samples from before the deletion.
    fn restore_deletion(&mut self, index: u64, tenant: &str, saved: Deletion, is_old: bool) {
        if journal::planted!("restore-forgets-deletions") {
            return;
        }
        // An open deletion searches the bucket again.
        let has_left_bucket = saved.has_left_bucket && saved.ended_ms.is_some();
        let known = self.deletions().get(tenant).copied();
        if let Some(known) = known {
            if !is_old || known.began_ms > saved.began_ms {
                return;
            }
            let is_same = known.began_ms == saved.began_ms;
            if let Some(open) = self.deletions.under_way(known.number) {
                open.ended_ms = if is_same { saved.ended_ms } else { Some(saved.began_ms) };
                open.has_left_bucket = has_left_bucket;
            }
            if is_same {
                return;
            }
        }
        let after = known.map_or(0, |known| known.number);
        if self.deletions.begin(index, tenant, after, saved.began_ms).is_err() {
            return;
        }
        let number = self.deletions()[tenant].number;
        let Some(deletion) = self.deletions.under_way(number) else { return };
        deletion.ended_ms = saved.ended_ms;
        deletion.has_left_bucket = has_left_bucket;
        // The disks of a new cluster are younger than the deletion, so nothing on them is cleared.
        if !is_old && saved.ended_ms.is_some() {
            deletion.number = 0;
        } else {
            self.rules.remove_sent(tenant, |_| true);
        }
    }
}

#[cfg(test)]
mod tests;
