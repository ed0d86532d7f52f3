//! Notices that the disks of all nodes were rolled back, and applies a backup to the agreed state.
//!
//! No node can tell that all of them run on old disks, but the bucket can. The state counts
//! *generations*, and a node writes each one to the bucket only after it was committed. So the
//! bucket is never ahead of the state, unless the state was rolled back.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Answer, Backup, ClusterState, Cutoffs, Deletion, DeletionPhase, ForeignBlocks, GROUP_BYTES_MAX,
    GroupKey, Loss, Pair, PairKey, SERIES_DELETION_BYTES_MAX, SeriesDeletion, StoredGroup, Times,
};

mod conflicts;

/// The most that a route or a deletion adds to an entry, in bytes.
const ITEM_BYTES_MAX: usize = 512;
/// The same for an HA pair with its terms.
const PAIR_BYTES_MAX: usize = 8 * ITEM_BYTES_MAX;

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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restore {
    /// The bucket has this generation, and the disks have an earlier one. The backup is newer than
    /// the state, so it wins where both have something.
    Rollback(u64),
    /// This cluster replaces the lost one with this id. The backup is older than the state, so it
    /// only adds what the state lacks. Once that is done, it only adds routes.
    Rebuild(String),
    /// This cluster goes on with the bucket of another one.
    Takeover(Takeover),
}

/// A restore of another cluster, or a claim of its bucket. See [`ClusterState::takeover_of`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    cluster: String,
    generation: u64,
    /// The number of takeovers before it.
    after: u64,
    /// A claim brings no rules and no routes, and records no loss.
    is_claim: bool,
    /// Whether the backup is a later state of what this cluster has. Then it wins, and its
    /// deletions of tenants apply to these disks. `None` if the backup does not tell.
    is_successor: Option<bool>,
    brings_deletions: bool,
}

/// The first step of a restore that changes what queries read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begin {
    lost: Times,
    delay_ms: i64,
    /// The cluster that has written the backup and the lists.
    source: String,
    /// The deleted tenants of the backup.
    deleted: BTreeSet<String>,
    ancestors: BTreeSet<String>,
    /// The tenants for which the backup has cutoffs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    with_cutoffs: BTreeSet<String>,
}

/// A piece of a backup that fits into one entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Comes first, so that nothing that the later parts bring back shows deleted samples.
    SeriesDeletions(Vec<SeriesDeletion>),
    /// The same holds for these.
    Cutoffs(String, Vec<Cutoffs>),
    /// Acknowledged samples of these times may be missing from the disks.
    Loss(Times),
    /// Takes the place of that from version 10 on.
    Begin(Begin),
    Settings {
        foreign_blocks: Option<ForeignBlocks>,
        owns_foreign: bool,
        deletions: BTreeMap<String, Deletion>,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        kept: BTreeSet<String>,
    },
    Routes(Vec<(String, String)>),
    RuleGroups(Vec<(GroupKey, StoredGroup)>),
    Pairs(Vec<(PairKey, Pair)>),
    /// Comes last. Until then the restore can be repeated, and nothing overwrites the backup.
    End,
}

impl Part {
    /// The entries that restore a backup, if there is one. `lost` ends at the current time.
    pub fn all(backup: Option<&Backup>, lost: Times) -> Vec<Part> {
        let deletions = backup.map_or(&[][..], |backup| &backup.series_deletions);
        let chunks = deletions.chunks(GROUP_BYTES_MAX / SERIES_DELETION_BYTES_MAX);
        let mut parts = Vec::from_iter(chunks.map(|some| Part::SeriesDeletions(some.to_vec())));
        let cutoffs = backup.into_iter().flat_map(|backup| backup.cutoffs.clone());
        parts.extend(cutoffs.map(|(tenant, all)| Part::Cutoffs(tenant, all)));
        parts.push(Part::Loss(lost));
        if let Some(backup) = backup {
            parts.push(Part::Settings {
                foreign_blocks: backup.foreign_blocks.clone(),
                owns_foreign: backup.owns_foreign,
                deletions: backup.deletions.clone(),
                kept: backup.kept_tenants.clone(),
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
            let pairs = Vec::from_iter(backup.pairs.clone());
            let chunks = pairs.chunks(GROUP_BYTES_MAX / PAIR_BYTES_MAX);
            parts.extend(chunks.map(|pairs| Part::Pairs(pairs.to_vec())));
        }
        parts.push(Part::End);
        parts
    }

    /// The same from version 10 on, for the backup of the cluster `source`.
    pub(crate) fn all_of(
        source: &str,
        backup: Option<&Backup>,
        lost: Times,
        delay_ms: i64,
    ) -> Vec<Part> {
        let mut delay_ms = delay_ms;
        if journal::planted!("outage-counts-as-delay") {
            delay_ms = 0;
        }
        let mut parts = Part::all(backup, lost);
        for part in &mut parts {
            match part {
                // The leader may make one final before the next entry postpones it.
                Part::SeriesDeletions(all) => {
                    for one in all.iter_mut().filter(|one| one.phase == DeletionPhase::Pending) {
                        one.final_ms = one.final_ms.max(lost.to_ms.saturating_add(delay_ms));
                    }
                }
                Part::Loss(_) => {
                    *part = Part::Begin(Begin {
                        lost,
                        delay_ms,
                        source: source.to_owned(),
                        deleted: backup
                            .iter()
                            .flat_map(|it| it.deletions.keys())
                            .cloned()
                            .collect(),
                        with_cutoffs: backup
                            .iter()
                            .flat_map(|it| it.cutoffs.keys())
                            .cloned()
                            .collect(),
                        ancestors: backup.and_then(|it| it.ancestors.clone()).unwrap_or_default(),
                    });
                }
                _ => {}
            }
        }
        parts
    }

    pub fn bytes(&self) -> usize {
        match self {
            Part::Begin(begin) => {
                (begin.deleted.len() + begin.ancestors.len() + begin.with_cutoffs.len())
                    * ITEM_BYTES_MAX
            }
            Part::Cutoffs(_, all) => all.iter().map(Cutoffs::bytes).sum(),
            Part::Loss(_) | Part::End => 0,
            Part::SeriesDeletions(all) => all.iter().map(|one| ITEM_BYTES_MAX + one.bytes()).sum(),
            Part::Settings { deletions, .. } => deletions.len() * ITEM_BYTES_MAX,
            Part::Routes(routes) => routes.len() * ITEM_BYTES_MAX,
            Part::Pairs(pairs) => pairs.len() * PAIR_BYTES_MAX,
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

    /// Whether a takeover has brought what a cluster had at a generation, or until a time.
    pub fn has_taken(&self, cluster: &str, generation: u64, time_ms: i64) -> bool {
        match self.custody.taken.get(cluster) {
            Some(taken) => *taken >= generation,
            // Release 0.4 did not record the generation.
            None => self.has_restored(cluster) && Some(time_ms) < self.generations.first_ms,
        }
    }

    /// The takeover of a cluster that got to this generation and has left this backup.
    pub fn takeover_of(
        &self,
        cluster: &str,
        generation: u64,
        backup: Option<&Backup>,
        is_claim: bool,
    ) -> Takeover {
        let own = [self.cluster_id, self.former_cluster_id].into_iter().flatten();
        let own = BTreeSet::from_iter(own.map(|id| id.to_string()));
        let is_successor = match self.custody.taken.get(cluster) {
            Some(taken) => Some(generation > *taken),
            None if self.has_restored(cluster) => Some(true),
            None => backup.and_then(|it| it.ancestors.as_ref()).map(|ancestors| {
                !ancestors.is_disjoint(&own) || !ancestors.is_disjoint(&self.custody.ancestors)
            }),
        };
        let after = self.custody.takeovers;
        let brings_deletions = backup.is_some_and(|it| self.new_deletions(it).next().is_some());
        let cluster = cluster.to_owned();
        Takeover { cluster, generation, after, is_claim, is_successor, brings_deletions }
    }

    pub(super) fn skip_to_generation(&mut self, generation: u64) {
        self.generations.current = self.generations.current.max(generation);
    }

    pub(super) fn next_generation(&mut self, seen: u64, time_ms: i64) -> Answer {
        let current = self.generations.current;
        if seen > current {
            return Answer::Refused(format!(
                "the bucket has generation {seen}, the disks {current}"
            ));
        }
        self.custody.wants_generation = false;
        self.generations.current += 1;
        self.generations.began_ms = time_ms;
        self.generations.first_ms.get_or_insert(time_ms);
        Answer::Done
    }

    pub(super) fn restore(&mut self, index: u64, restore: &Restore, part: &Part) {
        let is_done = match restore {
            Restore::Rollback(generation) => *generation <= self.generations.current,
            // It may be repeated to add the routes of a hashring that has joined since.
            Restore::Rebuild(_) if matches!(part, Part::Routes(_)) => false,
            Restore::Rebuild(cluster) => self.has_restored(cluster),
            Restore::Takeover(takeover) => takeover.after != self.custody.takeovers,
        };
        if is_done {
            return;
        }
        let (is_successor, takeover) = match restore {
            Restore::Rollback(_) => (Some(true), None),
            Restore::Rebuild(_) => (None, None),
            Restore::Takeover(takeover) => (takeover.is_successor, Some(takeover)),
        };
        let backup_wins = is_successor == Some(true);
        let is_claim = takeover.is_some_and(|takeover| takeover.is_claim);
        // With the first part: an attempt that fails later leaves its deletions behind.
        if let Some(Takeover { cluster, generation, brings_deletions: true, .. }) = takeover {
            self.custody.deletions_from = Some((cluster.clone(), *generation, self.generation()));
        }
        match part {
            Part::SeriesDeletions(_) if journal::planted!("restore-forgets-deleted-series") => {}
            Part::SeriesDeletions(all) => {
                let wins = backup_wins && takeover.is_some();
                all.iter().for_each(|saved| self.series_deletions.restore(index, saved, wins));
            }
            Part::Cutoffs(..) if journal::planted!("restore-forgets-cutoffs") => {}
            Part::Cutoffs(tenant, all) => self.cutoffs.restore(tenant, all),
            Part::Loss(times) => self.distrust_disks(index, *times, true),
            Part::Begin(begin) => self.begin_restore(index, begin, takeover),
            Part::Settings { foreign_blocks, owns_foreign, deletions, kept } => {
                let is_same = self.foreign_blocks == *foreign_blocks && takeover.is_some();
                if backup_wins || is_same || self.foreign_blocks.is_none() {
                    self.foreign_blocks.clone_from(foreign_blocks);
                    self.settings.owns_foreign = *owns_foreign && !is_claim;
                }
                for (tenant, deletion) in deletions {
                    // A rebuild, too, may begin with old snapshots of an earlier cluster.
                    let is_older =
                        self.generations.first_ms.is_some_and(|ms| ms < deletion.began_ms);
                    self.restore_deletion(
                        index,
                        tenant,
                        *deletion,
                        is_successor.unwrap_or(is_older),
                    );
                    if kept.contains(tenant) {
                        self.deletions.keep_late_blocks(tenant, deletion.began_ms);
                    }
                }
            }
            Part::Routes(_) | Part::RuleGroups(_) if is_claim => {}
            Part::Routes(routes) => {
                for (tenant, ring) in routes {
                    let may_set = backup_wins || !self.routes.contains_key(tenant);
                    if may_set && self.hashrings.contains_key(ring) {
                        self.set_route(index, tenant, Some(ring));
                    }
                }
            }
            Part::RuleGroups(groups) => {
                for (key, group) in groups {
                    if backup_wins || self.rules.get(key).is_none() {
                        // `gaps` reports a group that does not fit.
                        let _ = self.set_rule_group(key, group.clone(), u64::MAX);
                    }
                }
            }
            Part::Pairs(all) => all.iter().for_each(|(key, pair)| self.pairs.restore(key, pair)),
            Part::End => self.end_restore(restore),
        }
    }

    fn begin_restore(&mut self, index: u64, begin: &Begin, takeover: Option<&Takeover>) {
        let is_claim = takeover.is_some_and(|takeover| takeover.is_claim);
        if is_claim && journal::planted!("claim-trusts-disks") {
            return self.claim_bucket(index);
        }
        self.distrust_disks(index, begin.lost, !is_claim);
        self.cutoffs.keep_only(&begin.with_cutoffs);
        self.custody.inherited_list = Some((index, begin.source.clone()));
        self.custody.ancestors.extend(begin.ancestors.iter().cloned());
        self.restart_delays(begin.lost.to_ms, begin.delay_ms);
        // The other cluster has served these tenants from this bucket, so they were deleted in
        // another one.
        let own = self.deletions().iter().filter(|(name, _)| !begin.deleted.contains(*name));
        let own = own.filter(|_| takeover.is_some()).map(|(name, it)| (name.clone(), it.began_ms));
        for (tenant, began_ms) in Vec::from_iter(own) {
            self.deletions.keep_late_blocks(&tenant, began_ms);
        }
    }

    fn end_restore(&mut self, restore: &Restore) {
        match restore {
            Restore::Rollback(generation) => self.generations.current = *generation,
            Restore::Rebuild(cluster) => _ = self.generations.restored.insert(cluster.clone()),
            Restore::Takeover(Takeover { cluster, generation, is_claim, .. }) => {
                self.generations.restored.extend((!is_claim).then(|| cluster.clone()));
                self.custody.takeovers += 1;
                self.custody.taken.insert(cluster.clone(), *generation);
                self.custody.ancestors.insert(cluster.clone());
            }
        }
    }

    /// The bucket has samples until the end of `times` that the disks lack.
    fn distrust_disks(&mut self, index: u64, times: Times, records_loss: bool) {
        self.claim_bucket(index);
        self.read_bucket_until(index, times.to_ms);
        self.series_deletions.forget_findings();
        for ring in self.hashrings.values_mut().filter(|_| records_loss) {
            let members = ring.nodes.iter().filter_map(|id| self.members.get(id));
            Loss::add(&mut ring.loss, times, members.map(|member| member.name.clone()));
        }
    }

    /// `is_old` says whether the disks may have samples from before the deletion.
    fn restore_deletion(&mut self, index: u64, tenant: &str, saved: Deletion, is_old: bool) {
        if journal::planted!("restore-forgets-deletions") {
            return;
        }
        let is_whole = is_old && self.records_custody();
        if let Some(ended_ms) = saved.ended_ms.filter(|_| is_whole) {
            let mut until_ms = ended_ms;
            if journal::planted!("successor-inherits-deletions") {
                until_ms = 0;
            }
            self.series_deletions.forget_tenant(tenant, until_ms);
            self.pairs.forget_tenant(tenant, ended_ms);
            // Old disks may have ended it once more, and much later.
            let same = self.deletions.of_tenant(tenant).filter(|it| it.began_ms == saved.began_ms);
            if let Some(same) = same {
                *same = Deletion { number: same.number, ..saved };
            }
        }
        // An open deletion searches the bucket again.
        let has_left_bucket = saved.has_left_bucket && saved.ended_ms.is_some();
        let known = self.deletions().get(tenant).copied();
        if let Some(known) = known {
            let is_later = self.records_custody() && known.began_ms < saved.began_ms;
            if !is_old && !is_later || known.began_ms > saved.began_ms {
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
            deletion.number = after;
        } else {
            self.rules.remove_sent(tenant, |_| true);
        }
        if is_whole && saved.ended_ms.is_some() {
            self.deletions.learned_late.insert(tenant.to_owned());
        }
    }
}

#[cfg(test)]
mod tests;
