//! Retention by selector; see docs/dev/adr/0065.
//!
//! New cutoffs are *pending* at first: they hide samples, and can be withdrawn. Only *final* ones
//! let samples be erased, and they never move back.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use proto::maps::FixedHasher;
use proto::tombstones::{Tombstone, Tombstones};
use serde::{Deserialize, Serialize};

use super::ClusterState;

mod rules;
#[cfg(test)]
mod tests;

use rules::DAY_MS;
pub use rules::{Cutoffs, RetentionRule};

pub(super) const CUTOFFS_VERSION: u32 = 11;
/// Most bytes of a tenant's rules. All its final cutoffs must fit into one entry of the log.
pub const RETENTION_RULES_BYTES_MAX: usize = 16 << 10;
/// Each took the delete delay to become final, so the samples of older ones are long erased.
const FINAL_MAX: usize = 16;
/// The next day of the same rules waits only until every node hides it.
const ROUTINE_DELAY_MS: i64 = 60_000;

/// Cutoffs that only hide samples so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCutoffs {
    cutoffs: Cutoffs,
    /// Since when the limits file has had other rules than the last final ones.
    changed_ms: Option<i64>,
    /// Cluster time when they become final.
    pub final_ms: i64,
    /// The positions of the rules that expire more than the passing days would.
    shorter: Vec<usize>,
}

/// A change of a tenant's cutoffs. Each may be applied twice without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CutoffChange {
    /// Replaces the pending ones.
    Propose(PendingCutoffs),
    /// Drops the pending ones.
    Withdraw,
    /// Makes the pending ones final, unless they or a node's rules have changed meanwhile.
    Finalize {
        /// Their [`PendingCutoffs::final_ms`].
        final_ms: i64,
        /// The checksum of the retentions that all nodes must have reported.
        checksum: u64,
    },
}

/// What the leader knows when it decides on cutoffs.
#[derive(Clone, Copy, Debug, Default)]
pub struct CutoffTerms {
    /// Of its own retentions.
    pub checksum: u64,
    /// Cluster time, milliseconds since 1970.
    pub now_ms: i64,
    /// The same by a clock that never jumps ahead.
    pub guarded_ms: i64,
    pub delay_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TenantCutoffs(BTreeMap<String, Arc<OfTenant>>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct OfTenant {
    /// The oldest first. Earlier rules stay, because any disk may come back with their samples.
    finals: Vec<Cutoffs>,
    pending: Option<PendingCutoffs>,
    #[serde(skip)]
    hiding: OnceLock<Arc<Tombstones>>,
    #[serde(skip)]
    settled: OnceLock<Arc<Tombstones>>,
    #[serde(skip)]
    erasing: OnceLock<Vec<Tombstone>>,
}

impl PartialEq for OfTenant {
    fn eq(&self, other: &OfTenant) -> bool {
        self.finals == other.finals && self.pending == other.pending
    }
}

impl Eq for OfTenant {}

impl PendingCutoffs {
    /// The rules that are new or shorter, or have lost an exception.
    pub fn shorter_rules(&self) -> impl Iterator<Item = &RetentionRule> {
        self.shorter.iter().filter_map(|at| self.cutoffs.rules.get(*at))
    }

    /// The rules that spare some series from those.
    pub fn sparing_rules(&self) -> impl Iterator<Item = &RetentionRule> {
        let longer = Vec::from_iter(self.shorter.iter().flat_map(|at| self.cutoffs.longer(*at)));
        self.cutoffs.rules.iter().filter(move |rule| longer.contains(rule))
    }
}

impl CutoffChange {
    pub(super) fn bytes(&self) -> usize {
        match self {
            CutoffChange::Propose(pending) => pending.cutoffs.bytes(),
            CutoffChange::Withdraw | CutoffChange::Finalize { .. } => 0,
        }
    }
}

impl OfTenant {
    fn changed_ms(&self) -> Option<i64> {
        self.pending.as_ref()?.changed_ms
    }

    /// A rule that was removed must not erase history that is imported or adopted later.
    fn erasing(&self, rules: &[RetentionRule], is_agreed: bool) -> &[Tombstone] {
        match self.finals.last() {
            Some(last) if is_agreed && last.rules == rules && self.changed_ms().is_none() => {
                self.erasing.get_or_init(|| last.tombstones().collect())
            }
            _ => &[],
        }
    }

    /// The final cutoffs and the pending ones.
    fn all(&self) -> Vec<Cutoffs> {
        let mut all = self.finals.clone();
        all.last_mut().into_iter().for_each(|last| last.ended_ms = self.changed_ms());
        all.extend(self.pending.iter().map(|pending| pending.cutoffs.clone()));
        all
    }

    fn is_shortening(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| !pending.shorter.is_empty())
    }

    /// The same without a shortening, which may be a typo. The next day of a rule is settled.
    fn all_settled(&self) -> Vec<Cutoffs> {
        let mut all = self.all();
        all.truncate(all.len() - usize::from(self.is_shortening()));
        all
    }

    fn hiding(&self) -> &Arc<Tombstones> {
        self.hiding.get_or_init(|| tombstones_of(&self.all()))
    }

    fn next(
        &self,
        rules: &[RetentionRule],
        terms: CutoffTerms,
        is_agreed: bool,
    ) -> Option<CutoffChange> {
        let CutoffTerms { checksum, now_ms, guarded_ms, delay_ms } = terms;
        // One from the future was proposed under a wrong clock.
        let same = self
            .pending
            .as_ref()
            .filter(|it| it.cutoffs.rules == rules && it.cutoffs.day * DAY_MS <= now_ms);
        if let Some(&PendingCutoffs { final_ms, .. }) = same {
            let is_due = is_agreed && final_ms <= guarded_ms;
            return is_due.then_some(CutoffChange::Finalize { final_ms, checksum });
        }
        let last = self.finals.last();
        if let Some(changed_ms) = last.and(self.changed_ms()).filter(|_| !is_agreed) {
            // A withdrawal would revive the last final rules, which no node may have any more.
            let has_rules = self.pending.iter().any(|it| !it.cutoffs.rules.is_empty());
            return has_rules.then_some(CutoffChange::Propose(PendingCutoffs {
                cutoffs: Cutoffs::at(&[], guarded_ms),
                changed_ms: Some(changed_ms),
                final_ms: now_ms,
                shorter: Vec::new(),
            }));
        }
        let is_current = last.map_or(rules.is_empty(), |last| {
            last.rules == rules && (rules.is_empty() || guarded_ms < (last.day + 1) * DAY_MS)
        });
        if is_current || !is_agreed {
            return self.pending.as_ref().map(|_| CutoffChange::Withdraw);
        }
        let cutoffs = Cutoffs::at(rules, guarded_ms);
        // They stand still during a delay. A longer jump may come from a wrong clock.
        let usual = last.filter(|last| cutoffs.day - last.day <= delay_ms / DAY_MS + 2);
        let usual = usual.map(|last| Cutoffs::at(&last.rules, guarded_ms));
        let shorter = Vec::from_iter(cutoffs.shorter_than(usual.as_slice()));
        let mut wait_ms =
            if shorter.is_empty() { delay_ms.min(ROUTINE_DELAY_MS) } else { delay_ms };
        if journal::planted!("cutoffs-are-final-at-once") {
            wait_ms = 0;
        }
        let final_ms = now_ms.saturating_add(wait_ms);
        let has_changed = last.is_none_or(|last| last.rules != rules);
        let changed_ms = has_changed.then(|| self.changed_ms().unwrap_or(now_ms));
        Some(CutoffChange::Propose(PendingCutoffs { cutoffs, changed_ms, final_ms, shorter }))
    }

    fn apply(&mut self, change: &CutoffChange) {
        match change {
            CutoffChange::Propose(pending) => self.pending = Some(pending.clone()),
            CutoffChange::Withdraw => self.pending = None,
            CutoffChange::Finalize { final_ms, .. } => {
                let Some(due) = self.pending.take_if(|it| it.final_ms == *final_ms) else { return };
                let new = [due.cutoffs];
                self.finals.retain(|earlier| earlier.beyond(&new).next().is_some());
                self.finals.iter_mut().for_each(|it| it.ended_ms = it.ended_ms.or(due.changed_ms));
                self.finals.extend(new);
                self.finals.drain(..self.finals.len().saturating_sub(FINAL_MAX));
            }
        }
    }
}

fn tombstones_of(all: &[Cutoffs]) -> Arc<Tombstones> {
    let each = all.iter().enumerate().flat_map(|(number, own)| {
        own.beyond(&all[number + 1..]).filter_map(|at| own.tombstone(at))
    });
    Arc::new(Tombstones::new(each.collect()))
}

impl TenantCutoffs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn edit(&mut self, tenant: &str, edit: impl FnOnce(&mut OfTenant)) {
        let before = self.0.remove(tenant).unwrap_or_default();
        let finals = before.finals.clone();
        let mut own = OfTenant { finals, pending: before.pending.clone(), ..OfTenant::default() };
        edit(&mut own);
        if own != OfTenant::default() {
            self.0.insert(tenant.to_owned(), Arc::new(own));
        }
    }

    /// Pending cutoffs are left out. The limits file brings them back, with a whole delay.
    pub(super) fn backup(&self) -> BTreeMap<String, Vec<Cutoffs>> {
        let with_finals = self.0.iter().filter(|(_, own)| !own.finals.is_empty());
        with_finals.map(|(tenant, own)| (tenant.clone(), own.finals.clone())).collect()
    }

    /// Final cutoffs belong to a bucket. Those of another history must not erase this one.
    pub(super) fn restore(&mut self, tenant: &str, finals: &[Cutoffs]) {
        self.edit(tenant, |own| {
            own.finals = finals.to_vec();
            own.pending = None;
        });
    }

    pub(super) fn keep_only(&mut self, tenants: &BTreeSet<String>) {
        self.0.retain(|tenant, _| tenants.contains(tenant));
    }

    pub(super) fn forget_tenant(&mut self, tenant: &str) {
        self.0.remove(tenant);
    }

    pub(super) fn postpone(&mut self, final_ms: impl Fn(i64) -> i64) {
        let waiting = self.0.iter().filter(|(_, own)| own.pending.is_some());
        for tenant in Vec::from_iter(waiting.map(|(tenant, _)| tenant.clone())) {
            self.edit(&tenant, |own| {
                own.pending.iter_mut().for_each(|it| it.final_ms = final_ms(it.final_ms));
            });
        }
    }
}

impl ClusterState {
    /// What readers must not see of each tenant that is `wanted` and has cutoffs.
    pub fn cutoffs(
        &self,
        wanted: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&str, &Arc<Tombstones>)> {
        let own = self.cutoffs.0.iter().filter(move |(tenant, _)| wanted(tenant));
        own.map(|(tenant, own)| (tenant.as_str(), own.hiding()))
    }

    /// The same without the shortenings that can still be withdrawn.
    pub fn settled_cutoffs(
        &self,
        wanted: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&str, &Arc<Tombstones>)> {
        let own = self.cutoffs.0.iter().filter(move |(tenant, _)| wanted(tenant));
        own.map(|(name, it)| (&**name, it.settled.get_or_init(|| tombstones_of(&it.all_settled()))))
    }

    /// [`ClusterState::cutoffs`] of only the tenants that have such a shortening.
    pub fn unsettled_cutoffs(
        &self,
        wanted: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&str, &Arc<Tombstones>)> {
        self.cutoffs(move |tenant| self.cutoffs.0[tenant].is_shortening() && wanted(tenant))
    }

    /// Each rule in force that spares some of a tenant's series from a later, shorter rule.
    pub fn sparing_rules(&self) -> impl Iterator<Item = (&str, &RetentionRule)> {
        self.cutoffs.0.iter().flat_map(|(tenant, own)| {
            let newest = own.pending.as_ref().map(|it| &it.cutoffs).or(own.finals.last());
            newest.into_iter().flat_map(Cutoffs::sparing).map(|rule| (tenant.as_str(), rule))
        })
    }

    /// Equal for two states that have the same cutoffs for the `wanted` tenants.
    pub fn cutoffs_hash(&self, wanted: impl Fn(&str) -> bool) -> u64 {
        let own = self.cutoffs.0.iter().filter(|(tenant, _)| wanted(tenant));
        FixedHasher::default().hash_one(Vec::from_iter(own.map(|(name, it)| (name, it.all()))))
    }

    /// Whether a tenant's samples may be erased that an `earlier` state still shows.
    pub fn erases_more_than(&self, earlier: &ClusterState, tenant: &str) -> bool {
        self.erases_beyond(tenant, earlier.cutoffs.0.get(tenant).map(|own| own.all()))
    }

    /// The same for a reader of [`ClusterState::settled_cutoffs`].
    pub fn erases_more_than_settled(&self, earlier: &ClusterState, tenant: &str) -> bool {
        self.erases_beyond(tenant, earlier.cutoffs.0.get(tenant).map(|own| own.all_settled()))
    }

    fn erases_beyond(&self, tenant: &str, hidden: Option<Vec<Cutoffs>>) -> bool {
        let hidden = hidden.unwrap_or_default();
        let mut finals = self.cutoffs.0.get(tenant).into_iter().flat_map(|own| &own.finals);
        finals.any(|cutoffs| cutoffs.beyond(&hidden).next().is_some())
    }

    /// What may be erased from a tenant's block that ends before `max_time`. A block that reaches
    /// beyond a cutoff waits, or it would be rewritten every day. `rules` and `checksum` are those
    /// of this node, and nothing is erased unless all members have them.
    pub fn final_cutoffs(
        &self,
        tenant: &str,
        max_time: i64,
        rules: &BTreeMap<String, Vec<RetentionRule>>,
        checksum: u64,
    ) -> impl Iterator<Item = &Tombstone> + use<'_> {
        let own = self.cutoffs.0.get(tenant).zip(rules.get(tenant));
        let all = own.map(|(own, rules)| own.erasing(rules, self.agrees_on_retention(checksum)));
        let all = all.into_iter().flatten();
        all.filter(move |tombstone| max_time <= tombstone.end_ms + 1)
    }

    pub fn has_cutoffs(&self) -> bool {
        !self.cutoffs.is_empty()
    }

    /// The tenants' pending cutoffs that shorten a retention.
    pub fn shortening_cutoffs(&self) -> impl Iterator<Item = (&str, &PendingCutoffs)> {
        let all = self.cutoffs.0.iter();
        let pending = all.filter_map(|(tenant, own)| Some((&**tenant, own.pending.as_ref()?)));
        pending.filter(|(_, pending)| !pending.shorter.is_empty())
    }

    /// The next step of each tenant towards these rules.
    pub fn next_cutoffs(
        &self,
        rules: &BTreeMap<String, Vec<RetentionRule>>,
        terms: CutoffTerms,
    ) -> Vec<(String, CutoffChange)> {
        let is_agreed = self.version >= CUTOFFS_VERSION && self.agrees_on_retention(terms.checksum);
        let tenants = BTreeSet::from_iter(rules.keys().chain(self.cutoffs.0.keys()));
        let each = tenants.into_iter().filter_map(|tenant| {
            let own = self.cutoffs.0.get(tenant).cloned().unwrap_or_default();
            let rules = rules.get(tenant).map_or(&[][..], Vec::as_slice);
            Some((tenant.clone(), own.next(rules, terms, is_agreed)?))
        });
        each.collect()
    }

    pub(super) fn change_cutoffs(&mut self, tenant: &str, change: &CutoffChange) {
        match change {
            CutoffChange::Finalize { checksum, .. } if !self.agrees_on_retention(*checksum) => {}
            _ => self.cutoffs.edit(tenant, |own| own.apply(change)),
        }
    }
}
