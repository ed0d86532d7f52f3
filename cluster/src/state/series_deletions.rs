//! Deletions of series; see docs/dev/adr/0040.
//!
//! A deletion is *pending* at first, and can be undone. It then becomes *final*, which allows its
//! samples to be erased. Nodes report what they still find, and it is *done* while nobody finds
//! anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use proto::tombstones::{Tombstone, Tombstones};
use proto::{MatchOp, Matcher, NodeId, TenantName};
use serde::{Deserialize, Serialize};

use super::{ClusterState, ForeignBlocks};

mod corrections;
mod places;

pub(super) use corrections::not_after;
pub use corrections::{Correction, REVISION_LABEL};

pub(super) const SERIES_DELETIONS_VERSION: u32 = 8;
/// Most deletions on record for a tenant, and for the cluster. Old ones that have ended make room.
pub(super) const OF_TENANT_MAX: usize = 200;
pub(super) const OF_CLUSTER_MAX: usize = 1_000;
/// Most bytes of a deletion's selectors and matchers.
pub const SERIES_DELETION_BYTES_MAX: usize = 16 << 10;

/// How far a deletion has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeletionPhase {
    /// Its samples are hidden, and it can be undone.
    #[default]
    Pending,
    /// It has no effect.
    Undone,
    /// It is final, and some disk or the bucket may still have its samples.
    Erasing,
    /// It is final, and nothing has its samples.
    Done,
}

/// A request to delete samples of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesDeletion {
    pub id: String,
    pub tenant: String,
    /// The selectors as they were requested.
    pub selectors: Vec<String>,
    /// The same as matchers on stored labels. A series must match all matchers of one list.
    pub matchers: Vec<Vec<(String, MatchOp, String)>>,
    /// The first deleted time, in milliseconds since 1970.
    pub start_ms: i64,
    /// The last deleted time, inclusive.
    pub end_ms: i64,
    /// Who requested it; empty if nobody has to log in.
    pub user: String,
    /// Cluster time of the request.
    pub created_ms: i64,
    /// Cluster time when it becomes final, or became so.
    pub final_ms: i64,
    /// How far it has got.
    pub phase: DeletionPhase,
    /// The log entry that made it final; 0 before that.
    pub final_entry: u64,
    /// Set if it is a part of a correction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub correction: Option<Correction>,
}

/// What a node has found on its disk or in a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// It has searched for all deletions that were final at this log entry.
    pub through: u64,
    /// By deletion, what still has its samples, in words for the operator.
    pub left: BTreeMap<String, Vec<String>>,
    /// The deletions whose samples may be in the disk's cache of the bucket.
    pub cached: BTreeSet<String>,
    /// Blocks of the bucket that have deleted samples.
    pub blocks: BTreeSet<String>,
}

/// Selects deletions by their phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// All whose samples readers must not see.
    Hidden,
    /// Those of them that are not done.
    Stored,
    /// All whose samples may be erased.
    Erased,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionChange {
    /// Adds a deletion. It is final at once if its `final_ms` is not after its `created_ms`.
    Request(Box<SeriesDeletion>),
    /// Takes a pending deletion back.
    Undo {
        id: String,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Makes deletions final, unless they were undone.
    Finalize {
        ids: Vec<String>,
        /// Cluster time, milliseconds since 1970.
        time_ms: i64,
    },
    /// Records what a node has found on its disk.
    OnDisk(NodeId, Findings),
    /// Records what a node has found in its bucket.
    InBucket(NodeId, Findings),
    /// Finishes a correction that a [staging](SeriesDeletion::staging) deletion has begun.
    Correct {
        /// The ID of its revision.
        id: String,
        /// Cluster time, milliseconds since 1970. A list of the bucket had the revision by then.
        time_ms: i64,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SeriesDeletions {
    tenants: BTreeMap<String, Arc<OfTenant>>,
    /// One entry for each member.
    disks: BTreeMap<NodeId, Arc<Findings>>,
    /// One entry for each bucket.
    buckets: BTreeMap<NodeId, Arc<Findings>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct OfTenant {
    /// The oldest first.
    deletions: Vec<SeriesDeletion>,
    /// By [`Effect`]. All states with the same deletions share them.
    #[serde(skip)]
    tombstones: [OnceLock<Option<Arc<Tombstones>>>; 3],
}

impl PartialEq for OfTenant {
    fn eq(&self, other: &OfTenant) -> bool {
        self.deletions == other.deletions
    }
}

impl Eq for OfTenant {}

impl OfTenant {
    fn tombstones(&self, effect: Effect) -> Option<Arc<Tombstones>> {
        let compiled = self.tombstones[effect as usize].get_or_init(|| {
            let deletions = self.deletions.iter().filter(|deletion| deletion.has(effect));
            let all = Vec::from_iter(deletions.flat_map(SeriesDeletion::tombstones));
            (!all.is_empty()).then(|| Arc::new(Tombstones::new(all)))
        });
        compiled.clone()
    }
}

impl SeriesDeletion {
    pub fn has(&self, effect: Effect) -> bool {
        use DeletionPhase::{Done, Erasing, Pending};
        match effect {
            Effect::Erased if journal::planted!("erase-pending-deletions") => {
                matches!(self.phase, Pending | Erasing | Done)
            }
            Effect::Hidden => matches!(self.phase, Pending | Erasing | Done),
            Effect::Stored => matches!(self.phase, Pending | Erasing),
            Effect::Erased => matches!(self.phase, Erasing | Done),
        }
    }

    /// One for each list of matchers. They spare the revisions of later corrections.
    pub fn tombstones(&self) -> impl Iterator<Item = Tombstone> {
        let mut earlier = corrections::not_after(self.created_ms);
        earlier.take_if(|_| self.is_of_revision());
        self.matchers.iter().filter_map(move |matchers| {
            let compiled = matchers.iter().map(|(name, op, value)| Matcher::new(name, *op, value));
            let compiled = compiled.chain(earlier.clone().map(Ok));
            let compiled = compiled.collect::<Result<_, _>>().inspect_err(|_| {
                tracing::error!(deletion = self.id, "a selector of a deletion does not compile");
            });
            Some(Tombstone::new(&self.id, compiled.ok()?, self.start_ms, self.end_ms))
        })
    }

    pub fn bytes(&self) -> usize {
        let matchers = self.matchers.iter().flatten();
        self.selectors.iter().map(String::len).sum::<usize>()
            + matchers.map(|(name, _, value)| name.len() + value.len() + 16).sum::<usize>()
            + self.staged().map_or(0, SeriesDeletion::bytes)
    }

    fn finalize(&mut self, index: u64, time_ms: i64) {
        self.phase = DeletionPhase::Erasing;
        self.final_entry = index;
        self.final_ms = self.final_ms.min(time_ms);
    }
}

impl Findings {
    /// Whether the search covered a final deletion and found nothing of it, apart from caches.
    pub fn is_clear_of(&self, deletion: &SeriesDeletion) -> bool {
        self.through >= deletion.final_entry && !self.left.contains_key(&deletion.id)
    }
}

impl DeletionChange {
    pub(super) fn version(&self) -> u32 {
        match self {
            DeletionChange::Request(deletion) if deletion.correction.is_some() => {
                corrections::CORRECTIONS_VERSION
            }
            DeletionChange::Correct { .. } => corrections::CORRECTIONS_VERSION,
            _ => SERIES_DELETIONS_VERSION,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            DeletionChange::Request(deletion) => deletion.bytes(),
            DeletionChange::Undo { .. }
            | DeletionChange::Finalize { .. }
            | DeletionChange::Correct { .. } => 0,
            DeletionChange::OnDisk(_, found) | DeletionChange::InBucket(_, found) => {
                found.left.values().flatten().map(String::len).sum::<usize>()
                    + 32 * (found.cached.len() + found.blocks.len())
            }
        }
    }
}

impl SeriesDeletions {
    pub(super) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &SeriesDeletion> {
        self.tenants.values().flat_map(|of_tenant| &of_tenant.deletions)
    }

    fn get(&self, id: &str) -> Option<&SeriesDeletion> {
        self.all().find(|deletion| deletion.id == id)
    }

    fn edit(&mut self, tenant: &str, edit: impl FnOnce(&mut Vec<SeriesDeletion>)) {
        let before = self.tenants.remove(tenant);
        let mut deletions = before.map(|before| before.deletions.clone()).unwrap_or_default();
        edit(&mut deletions);
        if !deletions.is_empty() {
            let of_tenant = OfTenant { deletions, ..OfTenant::default() };
            self.tenants.insert(tenant.to_owned(), Arc::new(of_tenant));
        }
    }

    fn put(&mut self, deletion: SeriesDeletion) {
        self.edit(&deletion.tenant.clone(), |all| {
            match all.iter().position(|d| d.id == deletion.id) {
                Some(at) => all[at] = deletion,
                None => all.push(deletion),
            }
        });
    }

    /// A tenant only ever loses its own records, or those of deletions that were undone.
    fn make_room(&mut self, tenant: &str) -> Result<(), String> {
        let own = self.tenants.get(tenant).map_or(0, |of_tenant| of_tenant.deletions.len());
        let is_own_full = own >= OF_TENANT_MAX;
        if !is_own_full && self.all().count() < OF_CLUSTER_MAX {
            return Ok(());
        }
        let ended = self.all().filter(|deletion| match deletion.phase {
            DeletionPhase::Undone => deletion.tenant == tenant || !is_own_full,
            DeletionPhase::Done => deletion.tenant == tenant,
            DeletionPhase::Pending | DeletionPhase::Erasing => false,
        });
        let oldest = ended.min_by_key(|deletion| (deletion.phase, deletion.created_ms)).cloned();
        let oldest = oldest.ok_or_else(|| match is_own_full {
            true => format!(
                "{OF_TENANT_MAX} deletions of this tenant are not done yet: undo one, or erase \
                 them now with clean_tombstones. One deletion can have many selectors"
            ),
            false => format!("the cluster has {OF_CLUSTER_MAX} deletions of series on record"),
        })?;
        self.edit(&oldest.tenant, |all| all.retain(|deletion| deletion.id != oldest.id));
        Ok(())
    }

    fn request(&mut self, index: u64, deletion: &SeriesDeletion) -> Result<(), String> {
        if self.get(&deletion.id).is_some() {
            return Ok(());
        }
        let mut deletion =
            SeriesDeletion { phase: DeletionPhase::Pending, final_entry: 0, ..deletion.clone() };
        self.put_in_order(&mut deletion)?;
        self.make_room(&deletion.tenant)?;
        if deletion.final_ms <= deletion.created_ms {
            deletion.finalize(index, deletion.created_ms);
        }
        self.put(deletion);
        Ok(())
    }

    /// Unless it `is_timed`, it is not too late before the deletion was made final.
    fn undo(&mut self, index: u64, id: &str, time_ms: i64, is_timed: bool) -> Result<(), String> {
        let deletion = self.get(id).cloned().ok_or_else(|| format!("there is no deletion {id}"))?;
        match deletion.phase {
            DeletionPhase::Undone => {}
            DeletionPhase::Pending if !is_timed || time_ms < deletion.final_ms => {
                self.withdraw(index, &deletion, time_ms)?;
                self.put(SeriesDeletion { phase: DeletionPhase::Undone, ..deletion });
            }
            _ => return Err(format!("the deletion {id} is final and can no longer be undone")),
        }
        Ok(())
    }

    /// Whichever of the two records has got further wins, unless the backup always does.
    pub(super) fn restore(&mut self, index: u64, saved: &SeriesDeletion, backup_wins: bool) {
        let phase = saved.phase.min(DeletionPhase::Erasing);
        let wins = backup_wins && phase == DeletionPhase::Undone;
        if self.get(&saved.id).is_none_or(|known| known.phase < phase || wins) {
            let final_entry = if phase == DeletionPhase::Erasing { index } else { 0 };
            self.put(SeriesDeletion { phase, final_entry, ..saved.clone() });
        }
    }

    /// No pending deletion becomes final before this time.
    pub(super) fn postpone(&mut self, until_ms: i64) {
        self.change_final_times(|deletion| deletion.final_ms.max(until_ms));
    }

    /// These times do not count towards the delay of pending deletions.
    pub(super) fn pause(&mut self, from_ms: i64, to_ms: i64) {
        self.change_final_times(|deletion| {
            let paused_ms = to_ms.saturating_sub(from_ms.max(deletion.created_ms));
            deletion.final_ms.saturating_add(paused_ms.max(0))
        });
    }

    fn change_final_times(&mut self, final_ms: impl Fn(&SeriesDeletion) -> i64) {
        let pending = self.all().filter(|deletion| deletion.phase == DeletionPhase::Pending);
        let changed = pending.map(|it| SeriesDeletion { final_ms: final_ms(it), ..it.clone() });
        Vec::from_iter(changed).into_iter().for_each(|deletion| self.put(deletion));
    }

    /// Forgets the deletions of a tenant that were requested until a time.
    pub(super) fn forget_tenant(&mut self, tenant: &str, until_ms: i64) {
        self.edit(tenant, |all| all.retain(|deletion| deletion.created_ms > until_ms));
        if self.is_empty() {
            self.forget_findings();
        }
    }

    /// Makes all nodes search again.
    pub(super) fn forget_findings(&mut self) {
        self.disks.clear();
        self.buckets.clear();
    }

    fn update_phases(&mut self) {
        let changed = self.all().filter(|d| d.final_entry > 0).filter_map(|deletion| {
            let mut all = self.disks.values().chain(self.buckets.values());
            let is_done =
                all.all(|it| it.is_clear_of(deletion) && !it.cached.contains(&deletion.id));
            let phase = if is_done { DeletionPhase::Done } else { DeletionPhase::Erasing };
            (phase != deletion.phase).then(|| SeriesDeletion { phase, ..deletion.clone() })
        });
        Vec::from_iter(changed).into_iter().for_each(|deletion| self.put(deletion));
    }
}

impl ClusterState {
    /// All deletions of series that are on record, by tenant and age.
    pub fn series_deletions(&self) -> impl Iterator<Item = &SeriesDeletion> {
        self.series_deletions.all()
    }

    /// The tombstones of a tenant's deletions with an effect; `None` if there are none.
    pub fn tombstones(&self, tenant: &str, effect: Effect) -> Option<Arc<Tombstones>> {
        self.series_deletions.tenants.get(tenant)?.tombstones(effect)
    }

    /// The same for all tenants that are `wanted`.
    pub fn all_tombstones(
        &self,
        effect: Effect,
        wanted: impl Fn(&str) -> bool,
    ) -> BTreeMap<TenantName, Arc<Tombstones>> {
        let tenants = self.series_deletions.tenants.iter().filter(|(name, _)| wanted(name));
        let found = tenants.filter_map(|(name, of_tenant)| {
            Some((TenantName::new(name).ok()?, of_tenant.tombstones(effect)?))
        });
        found.collect()
    }

    /// Selectors match the external labels that queries show. So showing or hiding one would make a
    /// deletion that names it cover other series than its user has seen.
    pub(super) fn check_labels_of_deletions(
        &self,
        next: Option<&ForeignBlocks>,
    ) -> Result<(), String> {
        let hides = |rule: Option<&ForeignBlocks>, label: &str| {
            rule.is_some_and(|rule| rule.without.contains(label))
        };
        for deletion in self.series_deletions().filter(|deletion| deletion.has(Effect::Hidden)) {
            for (label, ..) in deletion.matchers.iter().flatten() {
                if hides(self.foreign_blocks.as_ref(), label) != hides(next, label) {
                    let SeriesDeletion { id, tenant, .. } = deletion;
                    return Err(format!(
                        "the deletion {id} of tenant {tenant} selects series by the label {label}, \
                         so --without-label cannot change for that label"
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn change_series_deletions(
        &mut self,
        index: u64,
        change: &DeletionChange,
    ) -> Result<(), String> {
        match change {
            DeletionChange::Request(deletion) => self.series_deletions.request(index, deletion)?,
            DeletionChange::Undo { id, time_ms } => {
                let is_timed = !self.records_custody();
                self.series_deletions.undo(index, id, *time_ms, is_timed)?;
            }
            DeletionChange::Correct { id, time_ms } => {
                self.series_deletions.correct(index, id, *time_ms)?;
            }
            DeletionChange::Finalize { ids, time_ms } => {
                for id in ids {
                    let known = self.series_deletions.get(id);
                    let pending = known.filter(|deletion| deletion.phase == DeletionPhase::Pending);
                    let Some(mut deletion) = pending.cloned() else { continue };
                    deletion.finalize(index, *time_ms);
                    self.series_deletions.put(deletion);
                }
            }
            DeletionChange::OnDisk(node, findings) => {
                let known = self.series_deletions.disks.get_mut(node);
                *known.ok_or("this node is not a member")? = Arc::new(findings.clone());
                self.series_deletions.update_phases();
            }
            DeletionChange::InBucket(node, findings) => {
                let bucket = self.bucket_of(*node);
                let known = self.series_deletions.buckets.get_mut(&bucket);
                *known.ok_or("the cluster has no such bucket")? = Arc::new(findings.clone());
                self.series_deletions.update_phases();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
