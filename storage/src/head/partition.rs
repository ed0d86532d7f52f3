//! A head partition: series with their labels, index and samples, behind one lock.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::RwLock;
use proto::varint::{put_uvarint, take_uvarint};
use proto::{Labels, SampleBatch, SeriesId, TenantName};

use super::append::Scratch;
use super::chunks::Closed;
use super::histograms::Histograms;
use super::index::Index;
use super::lines::{Cold, FLAG_AMBIGUOUS, FLAG_LIVE, FLAG_NEW, Hot, Lines};
use super::memory::Memory;
use super::parts::{NO_PART, PartIndex, Parts};
use super::series_walk::SlotSet;
use super::slab::{NONE, Slab};
use super::symbols::{NameId, PairId, Symbols};
use super::table::{Table, spread};
use super::tenants::{TenantCounts, TenantSeries};

#[derive(Debug, Default)]
pub struct Shared {
    /// Label pairs of all series. Locked after a partition, never before one.
    pub symbols: RwLock<Symbols>,
    /// Bytes that the head holds, and its limit.
    pub memory: Memory,
    /// Series of each tenant.
    pub tenants: TenantCounts,
    /// Locked after a partition, never before one.
    pub changes: crate::changes::ChangeLog,
    /// Cluster time of the last [`super::Head::observe_time`], milliseconds; `i64::MIN` before.
    pub now_ms: AtomicI64,
    /// The first of these times; `i64::MAX` before.
    pub started_ms: AtomicI64,
    /// Bytes of samples in the journal since it was opened, replayed ones included.
    pub journaled_bytes: AtomicU64,
    /// Series that were created from their labels since the last finished checkpoint.
    pub created_series: AtomicU64,
    /// See [`super::Head::blocks_revision`].
    pub blocks_revision: AtomicU64,
}

/// What a series takes in the slab: its labels, and an open chunk of usual length. So much counts
/// from the start, so that there is room for the samples of all series that were let in.
const SERIES_SLAB_BYTES: u64 = 192;
/// What a tenant takes beside its series.
const TENANT_BYTES: u64 = 512;

pub(crate) type TenantIndex = u32;

#[derive(Debug)]
pub(crate) struct Tenant {
    pub name: TenantName,
    pub index: Index,
    pub samples: u64,
    /// Its series in all partitions.
    pub(super) series: Arc<TenantSeries>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub appended: u64,
    /// Samples that were already stored.
    pub duplicates: u64,
    /// Samples whose timestamp had another value.
    pub conflicts: u64,
    /// Samples that were older than the newest one of their series.
    pub out_of_order: u64,
    /// Replayed samples of series that no frame declared.
    pub orphans: u64,
}

#[derive(Debug)]
pub(crate) struct Partition {
    pub(super) hot: Lines<Hot>,
    pub(super) cold: Lines<Cold>,
    /// Reused in the order in which they were freed, so that the series of a new target are
    /// neighbors again.
    pub(super) free_slots: VecDeque<u32>,
    pub(super) series: u32,
    pub(super) table: Table,
    pub(super) slab: Slab,
    pub(super) closed: Lines<Closed>,
    pub(super) closed_free: u32,
    pub(super) closed_chunks: u64,
    /// Bytes of the chunks that were closed since the last spill began.
    pub(super) bytes_since_spill: u64,
    pub(super) tenants: Vec<Option<Tenant>>,
    pub(super) tenants_free: Vec<TenantIndex>,
    pub(super) tenants_by_name: BTreeMap<TenantName, TenantIndex>,
    pub(super) parts: Parts,
    /// Side samples by slot, part and timestamp; see [`super::chunks`].
    pub(super) side: BTreeMap<(u32, PartIndex, i64), u64>,
    pub(super) histograms: Histograms,
    /// Series that do not count against their tenant's limit.
    pub(super) uncounted: SlotSet,
    /// See [`Partition::set_foreign`].
    pub(super) foreign: SlotSet,
    pub(super) counters: Counters,
    pub(super) scratch: Scratch,
    /// For the spilled chunk that an append compares a sample with.
    pub(super) read_buffer: RefCell<Vec<u8>>,
    index_bytes: u64,
    /// What [`Memory`] counts for this partition.
    counted_bytes: u64,
}

impl Partition {
    pub fn new(window_ms: i64) -> Partition {
        Partition {
            hot: Lines::default(),
            cold: Lines::default(),
            free_slots: VecDeque::new(),
            series: 0,
            table: Table::default(),
            slab: Slab::default(),
            closed: Lines::default(),
            closed_free: NONE,
            closed_chunks: 0,
            bytes_since_spill: 0,
            tenants: Vec::new(),
            tenants_free: Vec::new(),
            tenants_by_name: BTreeMap::new(),
            parts: Parts::new(window_ms),
            side: BTreeMap::new(),
            histograms: Histograms::default(),
            uncounted: SlotSet::default(),
            foreign: SlotSet::default(),
            counters: Counters::default(),
            scratch: Scratch::default(),
            read_buffer: RefCell::default(),
            index_bytes: 0,
            counted_bytes: 0,
        }
    }

    /// The tenant with this index. It exists as long as one of its series.
    pub(super) fn tenant(&self, index: TenantIndex) -> &Tenant {
        self.tenants[index as usize].as_ref().expect("a line refers to a tenant that exists")
    }

    pub(super) fn tenant_mut(&mut self, index: TenantIndex) -> &mut Tenant {
        self.tenants[index as usize].as_mut().expect("a line refers to a tenant that exists")
    }

    pub(super) fn ensure_tenant(&mut self, shared: &Shared, name: &TenantName) -> TenantIndex {
        if let Some(index) = self.tenants_by_name.get(name) {
            return *index;
        }
        let index = self.tenants_free.pop().unwrap_or_else(|| {
            self.tenants.push(None);
            self.tenants.len() as TenantIndex - 1
        });
        let series = shared.tenants.of(name);
        let tenant = Tenant { name: name.clone(), index: Index::default(), samples: 0, series };
        self.tenants[index as usize] = Some(tenant);
        self.tenants_by_name.insert(name.clone(), index);
        index
    }

    /// Slot of a tenant's series. Compares the whole id and the tenant: tags may collide, and two
    /// tenants may have series with one id.
    #[inline]
    pub(super) fn find(&self, tenant: TenantIndex, id: SeriesId) -> Option<u32> {
        self.table.find(spread(id.short().into()), |slot| self.has(slot, tenant, id))
    }

    /// Whether a slot holds this series. A free slot has no tenant.
    #[inline]
    pub(super) fn has(&self, slot: u32, tenant: TenantIndex, id: SeriesId) -> bool {
        let hot = self.hot.at(slot);
        hot.id == id && hot.tenant == tenant
    }

    /// Slot of a tenant's series with this short id, other than the slot `except`.
    #[inline]
    pub(super) fn find_short(&self, tenant: TenantIndex, short: u32, except: u32) -> Option<u32> {
        let has = |slot| slot != except && self.has_short(slot, tenant, short);
        self.table.find(spread(short.into()), has)
    }

    #[inline]
    pub(super) fn has_short(&self, slot: u32, tenant: TenantIndex, short: u32) -> bool {
        let hot = self.hot.at(slot);
        hot.id.short() == short && hot.tenant == tenant
    }

    /// [`Partition::find`] by the tenant's name.
    pub(super) fn find_named(&self, tenant: &TenantName, id: SeriesId) -> Option<u32> {
        self.find(*self.tenants_by_name.get(tenant)?, id)
    }

    pub(super) fn id_of(&self, slot: u32) -> SeriesId {
        self.hot.at(slot).id
    }

    /// Adds a new series.
    pub(super) fn create(
        &mut self,
        shared: &Shared,
        tenant: &TenantName,
        id: SeriesId,
        labels: &Labels,
    ) -> u32 {
        let tenant = self.ensure_tenant(shared, tenant);
        let mut pairs = std::mem::take(&mut self.scratch.pairs);
        pairs.clear();
        {
            let mut symbols = shared.symbols.write();
            symbols.intern(labels, &mut pairs);
            shared.memory.set_symbols(symbols.held_bytes());
        }
        let slot = self.add_series(tenant, id, pairs.iter().map(|(_, pair)| *pair));
        pairs.iter().for_each(|pair| self.add_to_index(tenant, *pair, &[slot]));
        self.scratch.pairs = pairs;
        self.count_for_metric(slot, true, &shared.symbols.read());
        shared.created_series.fetch_add(1, Ordering::Relaxed);
        shared.tenants.add(&self.tenant(tenant).series, 1, labels.as_bytes().len());
        self.count_bytes(shared);
        slot
    }

    /// Gives a new series its slot. The caller indexes its pairs, and counts it.
    pub(super) fn add_series(
        &mut self,
        tenant: TenantIndex,
        id: SeriesId,
        pairs: impl ExactSizeIterator<Item = PairId>,
    ) -> u32 {
        let slot = self.take_slot();
        let grown = self.tenant_mut(tenant).index.insert(slot);
        self.index_bytes = self.index_bytes.wrapping_add_signed(grown);
        self.cold.at_mut(slot).labels = self.store_pairs(pairs);
        let hot = self.hot.at_mut(slot);
        hot.id = id;
        hot.tenant = tenant;
        // If there are several others, each has the flag already.
        if let Some(other) = self.find_short(tenant, id.short(), slot) {
            self.hot.at_mut(other).flags |= FLAG_AMBIGUOUS;
            self.hot.at_mut(slot).flags |= FLAG_AMBIGUOUS;
        }
        self.table.insert(spread(id.short().into()), slot);
        self.series += 1;
        slot
    }

    pub(super) fn add_to_index(
        &mut self,
        tenant: TenantIndex,
        pair: (NameId, PairId),
        slots: &[u32],
    ) {
        let grown = self.tenant_mut(tenant).index.insert_pair(pair, slots);
        self.index_bytes = self.index_bytes.wrapping_add_signed(grown);
    }

    fn take_slot(&mut self) -> u32 {
        let slot = self.free_slots.pop_front().unwrap_or_else(|| {
            self.cold.push();
            self.hot.push()
        });
        let generation = self.hot.at(slot).generation;
        *self.hot.at_mut(slot) = Hot {
            generation,
            tail: NONE,
            part: NO_PART,
            last_ms: i64::MIN,
            flags: FLAG_LIVE | FLAG_NEW,
            ..Hot::default()
        };
        *self.cold.at_mut(slot) = Cold { labels: NONE, closed: NONE, ..Cold::default() };
        slot
    }

    fn store_pairs(&mut self, pairs: impl ExactSizeIterator<Item = PairId>) -> u32 {
        let bytes = &mut self.scratch.bytes;
        bytes.clear();
        put_uvarint(bytes, pairs.len() as u64);
        pairs.for_each(|pair| put_uvarint(bytes, u64::from(pair)));
        self.slab.store(bytes)
    }

    /// Label pairs of a series, in order of their names.
    pub(super) fn pairs_of(&self, slot: u32) -> impl Iterator<Item = PairId> + Clone {
        let mut bytes = self.slab.get(self.cold.at(slot).labels);
        let count = take_uvarint(&mut bytes).unwrap_or(0);
        (0..count).map(move |_| take_uvarint(&mut bytes).unwrap_or(u64::MAX) as PairId)
    }

    pub(super) fn labels_of(&self, slot: u32, symbols: &Symbols) -> Labels {
        symbols.labels(self.pairs_of(slot))
    }

    /// Removes a series without samples.
    pub(super) fn remove(&mut self, shared: &Shared, slot: u32) {
        debug_assert!(self.is_vacant(slot), "only series without samples leave");
        let mut symbols = shared.symbols.write();
        self.set_foreign(slot, false, &symbols);
        self.set_counted(slot, true, &symbols);
        self.count_for_metric(slot, false, &symbols);
        let pairs: Vec<_> = self.pairs_of(slot).map(|p| (symbols.name_of(p), p)).collect();
        let label_bytes = pairs.iter().map(|(_, pair)| symbols.pair(*pair).len()).sum();
        pairs.iter().for_each(|(_, pair)| symbols.release(*pair));
        shared.memory.set_symbols(symbols.held_bytes());
        drop(symbols);
        let hot = *self.hot.at(slot);
        self.table.remove(spread(hot.id.short().into()), slot);
        self.slab.free(self.cold.at(slot).labels);
        self.histograms.remove(slot);
        let tenant = self.tenant_mut(hot.tenant);
        shared.tenants.remove(&tenant.series, label_bytes);
        let grown = tenant.index.remove(slot, &pairs);
        if tenant.index.series() == 0 {
            let name = tenant.name.clone();
            self.tenants_by_name.remove(&name);
            self.tenants[hot.tenant as usize] = None;
            self.tenants_free.push(hot.tenant);
            shared.tenants.forget(&name);
        }
        self.index_bytes = self.index_bytes.wrapping_add_signed(grown);
        let line = self.hot.at_mut(slot);
        line.flags = 0;
        line.tenant = NONE;
        line.generation = hot.generation.wrapping_add(1);
        self.free_slots.push_back(slot);
        self.series -= 1;
        self.count_bytes(shared);
    }

    /// Gives back the memory for the lines of closed chunks when there are none left.
    pub(super) fn free_closed(&mut self) {
        if self.closed_chunks == 0 {
            self.closed = Lines::default();
            self.closed_free = NONE;
        }
    }

    /// Tells the head how many bytes this partition holds now.
    pub(super) fn count_bytes(&mut self, shared: &Shared) {
        let held = self.held_bytes();
        shared.memory.change_partition(self.counted_bytes, held);
        self.counted_bytes = held;
    }

    /// Whether a series has no samples in any part.
    pub(super) fn is_vacant(&self, slot: u32) -> bool {
        let hot = self.hot.at(slot);
        let cold = self.cold.at(slot);
        hot.tail == NONE
            && cold.closed == NONE
            && hot.side == 0
            && self.histograms_of(slot).is_none_or(|series| series.parts().next().is_none())
    }

    /// Bytes of memory for this partition's series, without symbols. Room for an open chunk of each
    /// series is part of it.
    pub(super) fn held_bytes(&self) -> u64 {
        let lines = u64::from(self.hot.len()) * (size_of::<Hot>() + size_of::<Cold>()) as u64;
        let closed = u64::from(self.closed.len()) * size_of::<Closed>() as u64;
        let side = self.side.len() as u64 * 48;
        let free = self.free_slots.capacity() as u64 * 4;
        let tenants = self.tenants_by_name.len() as u64 * TENANT_BYTES;
        let slab = self.slab.held_bytes().max(u64::from(self.series) * SERIES_SLAB_BYTES);
        let indexes = self.table.held_bytes() + self.index_bytes;
        lines + closed + side + free + tenants + indexes + slab + self.histograms.held_bytes()
    }

    /// The scratch record, emptied, for this batch's tenant and epoch.
    pub(super) fn take_record(&mut self, batch: &SampleBatch) -> SampleBatch {
        let mut record = self
            .scratch
            .record
            .take()
            .unwrap_or_else(|| SampleBatch::new(batch.tenant.clone(), batch.epoch));
        record.clear();
        record.tenant = batch.tenant.clone();
        record.epoch = batch.epoch;
        record
    }
}
