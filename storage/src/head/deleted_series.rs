//! Finds deleted series in the head, and removes what a cut leaves of them.

use std::collections::BTreeSet;

use proto::tombstones::{DeletedTimes, Tombstone, Tombstones};
use proto::{Matcher, TenantName};

use super::options::LOCK_SLOTS_MAX;
use super::partition::Partition;
use super::parts::PartId;
use super::select::Wanted;
use super::{Head, StorageError, TestedPairs};
use crate::series::Selection;

#[derive(Debug, Default)]
pub struct DeletedInHead {
    /// The deletions that cover some of its samples or exemplars.
    pub deletions: BTreeSet<String>,
    /// The parts with those samples, and those whose chunk file may have some.
    pub parts: BTreeSet<PartId>,
}

fn within(start_ms: i64, end_ms: i64) -> Wanted {
    Wanted::Time { start_ms, end_ms, labels_only: true, latest_only: false }
}

impl Head {
    /// Adds what a tenant's tombstones cover to `found`.
    pub fn find_deleted(
        &self,
        tenant: &TenantName,
        tombstones: &Tombstones,
        found: &mut DeletedInHead,
    ) -> Result<(), StorageError> {
        self.exemplars.lock().find_deleted(tenant, tombstones, &mut found.deletions);
        let first_ms = self.parts().first().map_or(i64::MAX, |part| part.id.window_start_ms);
        for tombstone in tombstones.all().iter().filter(|tombstone| tombstone.end_ms >= first_ms) {
            let wanted = within(tombstone.start_ms, tombstone.end_ms);
            let mut parts = BTreeSet::new();
            self.each_matching(tenant, tombstone, |_, partition, slots| {
                for slot in slots {
                    partition.visit_chunks(slot, wanted, &mut |chunk| {
                        parts.insert(partition.parts.at(chunk.part).id);
                    });
                }
                Ok(())
            })?;
            found.deletions.extend((!parts.is_empty()).then(|| tombstone.deletion.clone()));
            found.parts.append(&mut parts);
            found.parts.extend(self.chunk_files.inherited().into_iter().filter(|id| {
                id.window_start_ms <= tombstone.end_ms
                    && id.window_start_ms.saturating_add(self.window_ms) > tombstone.start_ms
            }));
        }
        Ok(())
    }

    /// Removes the exemplars that a tenant's tombstones cover, and the matching series that have no
    /// samples in the head. A replay brings the exemplars back until a checkpoint is finished.
    pub(crate) fn forget_deleted(
        &self,
        tenant: &TenantName,
        tombstones: &Tombstones,
    ) -> Result<(), StorageError> {
        self.exemplars.lock().erase(tenant, tombstones, &self.shared().memory);
        tombstones.all().iter().try_for_each(|tombstone| {
            self.each_matching(tenant, tombstone, |number, partition, mut slots| {
                slots.retain(|slot| partition.is_vacant(*slot));
                self.remove_vacant(number, partition, &slots)
            })
        })
    }

    /// Calls `visit` with the number of a partition, the partition, and some of its matching slots.
    fn each_matching(
        &self,
        tenant: &TenantName,
        tombstone: &Tombstone,
        mut visit: impl FnMut(usize, &mut Partition, Vec<u32>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let selection = Selection {
            tenants: vec![Matcher::equal("", tenant.as_str())],
            matchers: tombstone.matchers.clone(),
            ..Selection::default()
        };
        let tested = &mut TestedPairs::default();
        for number in 0..self.partitions() {
            let found = {
                let partition = self.partition(number).lock();
                partition.candidates(&selection, &self.shared().symbols.read(), tested)
            };
            for all in &found {
                for step in all.series.chunks(LOCK_SLOTS_MAX) {
                    let mut partition = self.partition(number).lock();
                    let current = step.iter().filter(|it| partition.is_current(it, all.index));
                    let slots = current.map(|series| series.slot).collect();
                    visit(number, &mut partition, slots)?;
                }
            }
        }
        Ok(())
    }
}

impl Partition {
    /// Whether all that the head knows of a series is deleted.
    pub(super) fn is_deleted(&self, slot: u32, deleted: &DeletedTimes) -> bool {
        let mut is_deleted = !deleted.is_empty()
            && self.newest_ms(slot).is_none_or(|time_ms| deleted.covers(time_ms, time_ms));
        if is_deleted {
            self.visit_chunks(slot, within(i64::MIN, i64::MAX), &mut |chunk| {
                is_deleted &= deleted.covers(chunk.view.min_ms, chunk.view.max_ms);
            });
        }
        is_deleted
    }
}
