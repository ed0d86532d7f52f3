//! Slots and memory of reads.

use std::sync::Arc;

use proto::TenantName;
use storage::{Budget, SharedMemory};

use super::QuerySlot;
use super::slot::Extra;
use crate::tenants::cpu_quota::{CpuQuota, CpuQuotas};
use crate::tenants::fair_budget::{FairBudget, Held, Payer};
use crate::tenants::query_limits::TenantSlots;

/// Memory that comes with a slot, unless the slots would then take half of all memory.
const OWN_BYTES_MAX: u64 = 16 << 20;

/// Lets reads in: each waits for a slot, which comes with some memory. What a read needs beyond
/// that comes out of memory that all reads share.
///
/// Queries and the reads of peers have slots of their own, so that two nodes never wait for each
/// other.
#[derive(Clone)]
pub struct Admission {
    slots: Arc<FairBudget>,
    /// Memory that comes with a slot.
    own_bytes: u64,
    shared: Arc<FairBudget>,
    /// What `shared` has without lists of blocks.
    shared_bytes_max: u64,
    /// Threads that decode samples for one read.
    workers: usize,
    cpu: Option<Arc<CpuQuotas>>,
    throttled: Arc<Throttled>,
}

/// Reads with a CPU quota may keep their slots for long on an idle node. So each tenant gets a
/// quarter of the slots at most, and all together three quarters.
struct Throttled {
    each: TenantSlots,
    each_max: u64,
    all: Arc<FairBudget>,
}

impl Throttled {
    fn among(slots: u64) -> Arc<Throttled> {
        let all = FairBudget::new(slots - slots / 4);
        Arc::new(Throttled { each: TenantSlots::default(), each_max: slots.div_ceil(4), all })
    }

    async fn take(&self, cpu: &CpuQuota) -> [Held; 2] {
        let own = self.each.of(&cpu.tenant, self.each_max).take(&None, 1).await;
        cpu.wait().await;
        [own, self.all.take(&Some(cpu.tenant.clone()), 1).await]
    }
}

impl Admission {
    /// Lets queries in, so many at the same time. They and the reads of peers have `bytes_max`
    /// together.
    pub fn of_queries(slots: usize, bytes_max: u64, workers: usize) -> Admission {
        let slots = slots.max(1) as u64;
        let own_bytes = OWN_BYTES_MAX.min(bytes_max / (4 * slots));
        let shared = bytes_max - 2 * slots * own_bytes;
        Admission {
            slots: FairBudget::new(slots),
            own_bytes,
            shared: FairBudget::with_reserve(shared),
            shared_bytes_max: shared,
            workers,
            cpu: None,
            throttled: Throttled::among(slots),
        }
    }

    /// Limits the CPU of reads.
    pub fn with_cpu(self, cpu: CpuQuotas) -> Admission {
        Admission { cpu: Some(Arc::new(cpu)), ..self }
    }

    /// Takes the memory for lists of blocks out of what reads share, up to three quarters of it.
    /// Returns whether they fit.
    pub(crate) fn make_room_for_lists(&self, bytes: u64) -> bool {
        let bytes_max = self.shared_bytes_max / 4 * 3;
        self.shared.resize(self.shared_bytes_max - bytes.min(bytes_max));
        bytes <= bytes_max
    }

    /// The CPU quota of a read over these tenants.
    pub fn cpu_of<'t>(
        &self,
        tenants: impl IntoIterator<Item = &'t TenantName>,
    ) -> Option<Arc<CpuQuota>> {
        self.cpu.as_ref()?.smallest(tenants)
    }

    /// Lets the reads of peers in, as many as queries. They share the memory of the queries.
    pub fn of_peers(&self) -> Admission {
        Admission {
            slots: FairBudget::new(self.slots.total()),
            throttled: Throttled::among(self.slots.total()),
            ..self.clone()
        }
    }

    /// Lets in the parts of other nodes' queries. They wait only for reads, which have other slots.
    /// All of their memory is shared.
    pub(crate) fn of_parts(&self) -> Admission {
        Admission { own_bytes: 0, ..self.of_peers() }
    }

    /// Lets the queries of rules in, so many at the same time: dashboards cannot delay them.
    pub(crate) fn of_rules(&self, slots: u64) -> Admission {
        Admission {
            slots: FairBudget::new(slots),
            throttled: Throttled::among(slots),
            ..self.clone()
        }
    }

    /// Waits for a slot for a read that may hold so many bytes. `places` are given back with it.
    pub async fn enter(
        &self,
        payer: &Payer,
        cpu: Option<Arc<CpuQuota>>,
        bytes_max: u64,
        mut places: Vec<Held>,
    ) -> QuerySlot {
        if let Some(cpu) = &cpu {
            places.extend(self.throttled.take(cpu).await);
        }
        places.push(self.slots.take(payer, 1).await);
        // More than a query gets when it is alone would be refused as if others had it.
        let bytes_max = bytes_max.min(self.own_bytes + self.shared.total() / 4 * 3);
        let extra = Arc::new(Extra::new(self.shared.clone(), payer.clone()));
        let shared: Arc<dyn SharedMemory> = extra.clone();
        let budget = Budget::sharing(bytes_max, self.own_bytes, shared);
        let slot = QuerySlot::new(places, budget, cpu, extra, self.workers);
        if let Some(quotas) = self.cpu.as_ref().filter(|_| slot.cpu.is_none()) {
            slot.count_cpu_in(quotas, payer);
        }
        slot
    }

    /// The memory that all reads share.
    pub(crate) fn shared_memory(&self) -> Arc<FairBudget> {
        self.shared.clone()
    }

    /// Slots that are in use.
    #[cfg(test)]
    pub fn slots_used(&self) -> u64 {
        self.slots.used()
    }

    /// Shared bytes that are in use.
    #[cfg(test)]
    pub fn shared_bytes_used(&self) -> u64 {
        self.shared.used()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lists_of_blocks_take_memory_from_reads_and_give_it_back() {
        let admission = Admission::of_queries(1, 1_600, 1);
        // Bytes of the lists, whether they fit, and the most that a read gets.
        for (lists, fit, most) in [(0, true, 1_000), (400, true, 700), (9_999, false, 550)] {
            assert_eq!(admission.make_room_for_lists(lists), fit);
            let slot = admission.of_peers().enter(&None, None, u64::MAX, Vec::new()).await;
            assert!(slot.budget.take(most + 1).is_err(), "{lists}");
        }
        admission.make_room_for_lists(0);
        let slot = admission.enter(&None, None, u64::MAX, Vec::new()).await;
        assert!(slot.budget.take(701).is_ok());
    }
}
