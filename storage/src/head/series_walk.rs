//! Walks over the series of one tenant: which of them count against its limit, and how new they
//! are.

use proto::tombstones::Tombstones;
use proto::{SeriesId, TenantName};

use super::Head;
use super::options::LOCK_SLOTS_MAX;
use super::partition::Partition;
use super::symbols::Symbols;

/// A set of slots, one bit for each.
#[derive(Debug, Default)]
pub(super) struct SlotSet(Vec<u64>);

impl SlotSet {
    pub(super) fn has(&self, slot: u32) -> bool {
        self.0.get(slot as usize / 64).is_some_and(|word| word >> (slot % 64) & 1 == 1)
    }

    fn flip(&mut self, slot: u32) {
        let word = slot as usize / 64;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] ^= 1 << (slot % 64);
    }
}

impl Partition {
    /// Sets whether a series counts against its tenant's limit.
    pub(super) fn set_counted(&mut self, slot: u32, is_counted: bool, symbols: &Symbols) {
        if self.uncounted.has(slot) == is_counted {
            self.count_for_metric(slot, is_counted, symbols);
            self.uncounted.flip(slot);
            self.tenant(self.hot.at(slot).tenant).series.change_counted(is_counted);
        }
    }

    /// Sets whether a series is here only in place of an owner. Then it does not count for its
    /// metric, whose limit here is made for the series that this node owns.
    pub(super) fn set_foreign(&mut self, slot: u32, is_foreign: bool, symbols: &Symbols) {
        if self.foreign.has(slot) == is_foreign {
            return;
        }
        let is_counted = !self.uncounted.has(slot);
        if is_counted {
            self.count_for_metric(slot, false, symbols);
        }
        self.foreign.flip(slot);
        if is_counted {
            self.count_for_metric(slot, true, symbols);
        }
    }
}

impl Head {
    /// Decides anew which series of a tenant count against its limit. `counts` gets the ID and
    /// the canonical labels of each, and whether it has counted so far. After a restart all count.
    /// A series does not count if all its samples are deleted. Returns whether there is such a
    /// series.
    pub fn recount(
        &self,
        tenant: &TenantName,
        tombstones: Option<&Tombstones>,
        mut counts: impl FnMut(SeriesId, &[u8], bool) -> bool,
    ) -> bool {
        let mut labels = Vec::new();
        let mut has_deleted = false;
        self.walk(tenant, |partition, slot| {
            if !partition.hot.at(slot).is_live() {
                return;
            }
            labels.clear();
            let symbols = self.shared().symbols.read();
            partition.pairs_of(slot).for_each(|pair| labels.extend_from_slice(symbols.pair(pair)));
            let is_deleted =
                tombstones.is_some_and(|all| partition.is_deleted(slot, &all.times_of(&labels)));
            has_deleted |= is_deleted;
            let is_counted = !is_deleted
                && counts(partition.id_of(slot), &labels, !partition.uncounted.has(slot));
            partition.set_counted(slot, is_counted, &symbols);
            if partition.foreign.has(slot) && !self.shared().tenants.is_foreign(tenant, &labels) {
                partition.set_foreign(slot, false, &symbols);
            }
        });
        has_deleted
    }

    /// The timestamp of the newest sample of a tenant's series, if the head has any.
    pub fn newest_of_tenant_ms(&self, tenant: &TenantName) -> Option<i64> {
        let mut newest_ms = None;
        self.walk(tenant, |partition, slot| newest_ms = newest_ms.max(partition.newest_ms(slot)));
        newest_ms
    }

    fn walk(&self, tenant: &TenantName, mut visit: impl FnMut(&mut Partition, u32)) {
        for number in 0..self.partitions() {
            let slots = {
                let partition = self.partition(number).lock();
                let Some(index) = partition.tenants_by_name.get(tenant) else { continue };
                partition.tenant(*index).index.all()
            };
            for step in slots.chunks(LOCK_SLOTS_MAX) {
                let mut partition = self.partition(number).lock();
                let index = partition.tenants_by_name.get(tenant).copied();
                for slot in step {
                    // The slot may have got another tenant's series in the meantime.
                    if Some(partition.hot.at(*slot).tenant) == index {
                        visit(&mut partition, *slot);
                    }
                }
            }
        }
    }
}
