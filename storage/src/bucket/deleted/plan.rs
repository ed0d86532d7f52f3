//! Decides what becomes of the blocks of deleted tenants, and when. Pure functions.
//!
//! While a deletion is under way, an operator has ordered it, and its blocks go at once. A block
//! that turns up after its end is only inferred to belong to it. It is hidden, kept from other
//! compactors and announced, and goes after the delete delay, like a block that has expired.

use std::collections::BTreeMap;

use object_store::ObjectStore;
use proto::TenantName;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::{DeletedBlock, DeletedTenants};
use crate::StorageError;
use crate::block::ReadOptions;
use crate::bucket::listing::{ListedBlock, Listing};
use crate::bucket::marks::{Reason, hold, release};
use crate::survey::Amount;

/// What the plan depends on beside the list.
#[derive(Clone, Debug, Default)]
pub struct RemovalRules {
    pub options: ReadOptions,
    pub deleted: DeletedTenants,
    /// Whether blocks of others were handed over.
    pub owns_foreign: bool,
    pub delay_ms: i64,
    /// No delay began before this time.
    pub delays_from_ms: i64,
    /// Cluster time by a clock that never jumps ahead.
    pub now_ms: i64,
}

/// The next step for a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub ulid: Ulid,
    pub tenant: TenantName,
    /// The step, which also gives the reason.
    pub step: RemovalStep,
}

/// What happens to a block, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalStep {
    /// It is deleted, because its tenant is being deleted.
    EraseAsOrdered,
    /// It is deleted, because it has been in the trash for the delete delay.
    EraseFromTrash,
    /// It goes into the trash.
    Hold,
    /// It leaves the trash, because no deletion covers it any more.
    Release,
}

/// Hidden blocks of one tenant that will be deleted unless an operator objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trash {
    pub tenant: String,
    /// Why they are hidden.
    pub reason: TrashReason,
    #[serde(flatten)]
    pub amount: Amount,
    /// When the first of them is deleted, milliseconds since 1970.
    pub due_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrashReason {
    /// They are older than the deletion of their tenant, and turned up after it.
    DeletedTenant,
    /// They are past their retention.
    Expired,
}

impl RemovalRules {
    pub(in crate::bucket) fn due_ms(&self, since_ms: i64) -> i64 {
        since_ms.max(self.delays_from_ms).saturating_add(self.delay_ms)
    }

    fn may_change(&self, block: &ListedBlock) -> bool {
        self.owns_foreign || block.has_only_samples_of_nodes() || block.is_imported()
    }
}

impl DeletedTenants {
    /// The tenant of a block that is covered by a deletion which has ended.
    pub(in crate::bucket) fn of_late(
        &self,
        block: &ListedBlock,
        options: &ReadOptions,
    ) -> Option<TenantName> {
        self.tenant_of(block, options).filter(|tenant| self.0[tenant].is_some())
    }
}

impl Listing {
    pub fn plan_removals(&self, rules: &RemovalRules) -> Vec<Removal> {
        let steps = self.blocks.values().filter_map(|block| {
            let (tenant, step) = self.next_step(block, rules)?;
            Some(Removal { ulid: block.ulid, tenant, step })
        });
        steps.collect()
    }

    fn next_step(
        &self,
        block: &ListedBlock,
        rules: &RemovalRules,
    ) -> Option<(TenantName, RemovalStep)> {
        let Some(tenant) = rules.deleted.tenant_of(block, &rules.options) else {
            let tenant = block.is_held.then(|| rules.options.tenant_of(&block.labels))?.ok()?;
            return Some((tenant, RemovalStep::Release));
        };
        let step = match rules.deleted.0[&tenant] {
            _ if !rules.may_change(block) => return None,
            None => RemovalStep::EraseAsOrdered,
            Some(_) if self.late_due_ms(&tenant, rules) <= rules.now_ms => {
                RemovalStep::EraseFromTrash
            }
            Some(_) if block.no_compact.is_none() || !block.no_downsample => RemovalStep::Hold,
            Some(_) => return None,
        };
        Some((tenant, step))
    }

    /// Until a list has recorded since when they are there, their time has not begun.
    fn late_due_ms(&self, tenant: &TenantName, rules: &RemovalRules) -> i64 {
        let found_ms = self.arrivals.late_ms.get(tenant.as_str());
        rules.due_ms(found_ms.copied().unwrap_or(rules.now_ms.saturating_add(1)))
    }

    /// The blocks that are the last copy of their samples, and wait for the delete delay.
    pub fn trash(&self, rules: &RemovalRules) -> Vec<Trash> {
        let mut all = BTreeMap::new();
        for block in self.blocks.values() {
            let found = match rules.deleted.of_late(block, &rules.options) {
                Some(tenant) => {
                    Some((self.late_due_ms(&tenant, rules), tenant, TrashReason::DeletedTenant))
                }
                None if block.own_mark == Some(Reason::Expired) => {
                    let due_ms = rules.due_ms(block.marked_s.unwrap_or(0).saturating_mul(1_000));
                    let tenant = rules.options.tenant_of(&block.labels).ok();
                    tenant.map(|tenant| (due_ms, tenant, TrashReason::Expired))
                }
                None => None,
            };
            let Some((due_ms, tenant, reason)) = found else { continue };
            let tenant = tenant.to_string();
            let empty = Trash { tenant: tenant.clone(), reason, amount: Amount::default(), due_ms };
            let trash = all.entry((tenant, reason)).or_insert(empty);
            trash.amount.add(block);
            trash.due_ms = trash.due_ms.min(due_ms);
        }
        all.into_values().collect()
    }
}

impl Removal {
    /// The erasure of a folder that a deleted tenant's upload or job has left.
    pub fn of_leftover(ulid: Ulid, tenant: TenantName) -> Removal {
        Removal { ulid, tenant, step: RemovalStep::EraseAsOrdered }
    }

    pub async fn run(self, store: &dyn ObjectStore, now_ms: i64) -> Result<(), StorageError> {
        let Removal { ulid, tenant, step } = self;
        match step {
            RemovalStep::EraseAsOrdered | RemovalStep::EraseFromTrash => {
                DeletedBlock { ulid, tenant, is_foreign: false }.erase(store, now_ms).await
            }
            RemovalStep::Hold => hold(store, ulid, now_ms).await,
            RemovalStep::Release => release(store, ulid).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::RemovalStep::*;
    use super::*;
    use crate::block::tests::options;
    use crate::bucket::marks::NoCompact;

    const FOUND_MS: i64 = 1_000;
    const DELAY_MS: i64 = 100;

    /// A block of nodes from the time 5.
    fn block() -> ListedBlock {
        ListedBlock {
            ulid: Ulid::from_parts(5, 1),
            labels: Arc::new([("tenant_id".to_owned(), "a".to_owned())].into()),
            is_of_nodes: true,
            has_meta: true,
            index_bytes: 7,
            ..ListedBlock::default()
        }
    }

    fn listing(block: ListedBlock) -> Listing {
        let mut listing = Listing::default();
        listing.blocks.insert(block.ulid, Arc::new(block));
        listing.arrivals.late_ms.insert("a".to_owned(), FOUND_MS);
        listing
    }

    fn rules(ended_ms: Option<i64>, now_ms: i64) -> RemovalRules {
        let deleted = DeletedTenants([(TenantName::new("a").unwrap(), ended_ms)].into());
        let options = options();
        RemovalRules { options, deleted, delay_ms: DELAY_MS, now_ms, ..RemovalRules::default() }
    }

    #[tokio::test]
    async fn a_block_in_the_trash_loses_the_mark_by_which_thanos_would_delete_it() {
        use crate::bucket::DELETION_MARK_FILE;
        use crate::bucket::marks::{TENANT_DELETED, fetch, mark_with_tenant};
        let store = object_store::memory::InMemory::new();
        let ulid = block().ulid;
        mark_with_tenant(&store, ulid, TENANT_DELETED, "a", 5).await.unwrap();
        let removal = Removal { ulid, tenant: TenantName::new("a").unwrap(), step: Hold };
        removal.run(&store, FOUND_MS).await.unwrap();
        assert_eq!(fetch(&store, ulid, DELETION_MARK_FILE).await.unwrap(), None);
    }

    #[test]
    fn only_a_deletion_under_way_erases_at_once() {
        let unmerged = ListedBlock { no_compact: Some(NoCompact::ByOthers), ..block() };
        let held = ListedBlock { is_held: true, no_downsample: true, ..unmerged.clone() };
        let foreign = ListedBlock { is_of_nodes: false, ..block() };
        let due_ms = FOUND_MS + DELAY_MS;
        for (block, rules, expected) in [
            (block(), rules(None, 0), Some(EraseAsOrdered)),
            (foreign.clone(), rules(None, 0), None),
            (foreign, RemovalRules { owns_foreign: true, ..rules(None, 0) }, Some(EraseAsOrdered)),
            (block(), rules(Some(4), due_ms), None),
            (block(), rules(Some(9), FOUND_MS), Some(Hold)),
            (unmerged, rules(Some(9), FOUND_MS), Some(Hold)),
            (held.clone(), rules(Some(9), due_ms - 1), None),
            (held.clone(), rules(Some(9), due_ms), Some(EraseFromTrash)),
            (held.clone(), RemovalRules { delays_from_ms: due_ms, ..rules(Some(9), due_ms) }, None),
            (held, rules(Some(4), due_ms), Some(Release)),
        ] {
            let found = listing(block.clone()).plan_removals(&rules).pop().map(|it| it.step);
            assert_eq!(found, expected, "{block:?} {rules:?}");
        }
    }

    #[test]
    fn no_delay_ends_before_a_list_has_recorded_its_start() {
        let mut listing = listing(block());
        listing.arrivals.late_ms.clear();
        let rules = RemovalRules { delay_ms: 0, ..rules(Some(9), i64::MAX - 1) };
        assert_eq!(listing.plan_removals(&rules)[0].step, Hold);
    }

    #[test]
    fn the_trash_has_late_and_expired_blocks_with_their_due_times() {
        let expired = ListedBlock { own_mark: Some(Reason::Expired), marked_s: Some(2), ..block() };
        for (block, ended_ms, expected) in [
            (block(), Some(9), Some((TrashReason::DeletedTenant, 1_100))),
            (expired, Some(4), Some((TrashReason::Expired, 2_100))),
            (block(), None, None),
        ] {
            let found = listing(block).trash(&rules(ended_ms, 0)).pop();
            assert!(found.iter().all(|trash| trash.amount.bytes == 7));
            assert_eq!(found.map(|trash| (trash.reason, trash.due_ms)), expected);
        }
    }
}
