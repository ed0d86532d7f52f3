//! Admission control: limits how many reads run at once, and how much memory they hold.

use std::sync::Arc;

use proto::TenantName;
use storage::{Budget, SharedMemory};
use tenants::fair_budget::{FairBudget, Held, Payer};
use tenants::query_limits::TenantSlots;

use super::QuerySlot;
use super::slot::Extra;
use crate::context::cpu_quota::{CpuQuota, CpuQuotas};

/// Memory reserved for each slot, unless the slots would then hold over half of all memory.
const OWN_BYTES_MAX: u64 = 16 << 20;

/// Admits reads. Each read waits for a slot, which comes with some reserved memory, and draws any
/// further memory from a pool that all reads share.
///
/// Queries and the reads of peers use separate slots, so that two nodes never wait for each other.
#[derive(Clone)]
pub struct Admission {
    slots: Arc<FairBudget>,
    /// Memory that comes with a slot.
    own_bytes: u64,
    pub shared: Arc<FairBudget>,
    /// The size of `shared` before the memory for block lists is subtracted.
    shared_bytes_max: u64,
    /// Threads that decode samples for one read.
    workers: usize,
    cpu: Option<Arc<CpuQuotas>>,
    throttled: Arc<Throttled>,
}

/// A read that its CPU quota throttles may hold a slot for long, even on an idle node. So such
/// reads get at most a quarter of the slots per tenant, and three quarters in total.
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
    /// Admits `slots` queries at a time. They share `bytes_max` with the reads of peers.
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

    pub fn with_cpu(self, cpu: CpuQuotas) -> Admission {
        Admission { cpu: Some(Arc::new(cpu)), ..self }
    }

    /// Shrinks the shared pool by the memory of the block lists, but by at most three quarters.
    /// Returns whether the lists fit.
    pub fn make_room_for_lists(&self, bytes: u64) -> bool {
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

    /// Admission for the reads of peers: an equal number of separate slots, and the same memory.
    pub fn of_peers(&self) -> Admission {
        Admission {
            slots: FairBudget::new(self.slots.total()),
            throttled: Throttled::among(self.slots.total()),
            ..self.clone()
        }
    }

    /// Admission for the parts of other nodes' queries. A part waits only for reads, which use
    /// other slots. Its slot has no reserved memory.
    pub fn of_parts(&self) -> Admission {
        Admission { own_bytes: 0, ..self.of_peers() }
    }

    /// Admission for rule queries. They get separate slots, so dashboards cannot delay them.
    pub fn of_rules(&self, slots: u64) -> Admission {
        Admission {
            slots: FairBudget::new(slots),
            throttled: Throttled::among(slots),
            ..self.clone()
        }
    }

    /// Waits for a slot for a read of up to `bytes_max`. The slot also holds the permits `places`.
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
        // Cap at what a lone query can get, or the error would blame other queries.
        let bytes_max = bytes_max.min(self.own_bytes + self.shared.total() / 4 * 3);
        let extra = Arc::new(Extra::new(self.shared.clone(), payer.clone(), self.own_bytes));
        let shared: Arc<dyn SharedMemory> = extra.clone();
        let budget = Budget::sharing(bytes_max, self.own_bytes, shared);
        let slot = QuerySlot::new(places, budget, cpu, extra, self.workers);
        if let Some(quotas) = self.cpu.as_ref().filter(|_| slot.cpu.is_none()) {
            slot.count_cpu_in(quotas, payer);
        }
        slot
    }

    pub fn slots_used(&self) -> u64 {
        self.slots.used()
    }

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
