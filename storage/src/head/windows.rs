//! Closes, cuts and drops parts of windows in all partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use journal::Position;
use proto::TenantName;

use super::frame::Frame;
use super::lines::FLAG_NEW;
use super::options::{LOCK_SLOTS_MAX, SERIES_KEPT_MS};
use super::partition::Partition;
use super::parts::PartId;
use super::{Head, StorageError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartInfo {
    pub id: PartId,
    /// Whether all partitions have closed it, also those without samples of it.
    pub closed: bool,
    /// Newest journal position that closed it in a partition.
    pub closed_position: Position,
    /// Samples in it. Of a conflict, both values count.
    pub samples: u64,
    /// Journal position of its first samples.
    pub first_position: Position,
    /// Cluster time when its first samples came; `i64::MIN` if that was before the last start.
    pub opened_ms: i64,
}

impl PartInfo {
    /// A part that no partition has reported yet.
    fn of(id: PartId) -> PartInfo {
        PartInfo {
            id,
            closed: true,
            closed_position: Position::ZERO,
            samples: 0,
            first_position: Position(u64::MAX),
            opened_ms: i64::MAX,
        }
    }

    /// Adds the position at which a partition closed the part, if it did.
    fn add_closing(&mut self, closed_at: Option<Position>) {
        self.closed &= closed_at.is_some();
        self.closed_position = self.closed_position.max(closed_at.unwrap_or_default());
    }
}

impl Head {
    /// Sets the cluster time. The head needs it for [`PartInfo::opened_ms`], to know which
    /// series are recent when a part is dropped, and to let metadata and exemplars expire.
    pub fn observe_time(&self, cluster_time_ms: i64) {
        self.shared().now_ms.store(cluster_time_ms, Ordering::Relaxed);
        self.shared().started_ms.fetch_min(cluster_time_ms, Ordering::Relaxed);
        self.expire_metadata(cluster_time_ms);
        self.exemplars.lock().expire(cluster_time_ms, &self.shared().memory);
    }

    /// All parts with samples, sorted by window and number.
    pub fn parts(&self) -> Vec<PartInfo> {
        let mut parts: BTreeMap<PartId, PartInfo> = BTreeMap::new();
        for number in 0..self.partitions() {
            for part in self.partition(number).lock().parts.iter() {
                let info = parts.entry(part.id).or_insert_with(|| PartInfo::of(part.id));
                info.samples += part.samples;
                info.first_position = info.first_position.min(part.first_position);
                info.opened_ms = info.opened_ms.min(part.opened_ms);
            }
        }
        let mut parts: Vec<PartInfo> = parts.into_values().collect();
        for number in 0..self.partitions() {
            let partition = self.partition(number).lock();
            parts.iter_mut().for_each(|info| info.add_closing(partition.parts.closed_at(info.id)));
        }
        parts
    }

    /// Closes a part in all partitions, also in those without samples of it. Later samples of the
    /// window go to the next part. Returns the position that must be durable before the part is
    /// cut.
    ///
    /// Call it before each cut, even if the part is closed: after a crash it may be open in some
    /// partitions, which would take samples that its block lacks.
    ///
    /// # Errors
    /// `Journal`: the part may be closed in some partitions only; retry.
    pub(crate) fn close_part(&self, id: PartId) -> Result<Position, StorageError> {
        for number in 0..self.partitions() {
            let mut partition = self.partition(number).lock();
            if partition.parts.open_number(id.window_start_ms) <= id.number {
                let position = self.stage(number, &Frame::Close(id))?;
                partition.parts.close(id, position);
            }
        }
        // This also covers closings that an earlier call has staged.
        Ok(self.journal().last_staged())
    }

    /// Calls [`Head::close_part`] for the open part of a window, and also returns its id. If a
    /// crash left a part closed in some partitions only, that one counts as open.
    pub(crate) fn close(&self, window_start_ms: i64) -> Result<(PartId, Position), StorageError> {
        let numbers = (0..self.partitions())
            .map(|number| self.partition(number).lock().parts.open_number(window_start_ms));
        let id = PartId { window_start_ms, number: numbers.min().unwrap_or(0) };
        Ok((id, self.close_part(id)?))
    }

    /// Checks that a part is durably closed in all partitions, also in those without samples of it.
    pub(crate) fn check_part(&self, id: PartId) -> Result<(), StorageError> {
        (0..self.partitions())
            .try_for_each(|number| self.check_closed(&self.partition(number).lock(), id))
    }

    pub(crate) fn tenants_of_part(&self, id: PartId) -> Vec<TenantName> {
        let mut tenants = BTreeSet::new();
        for number in 0..self.partitions() {
            let partition = self.partition(number).lock();
            if partition.parts.index_of(id).is_some() {
                tenants.extend(partition.tenants_by_name.keys().cloned());
            }
        }
        tenants.into_iter().collect()
    }

    /// A part must not be cut or dropped while a crash could undo its closing.
    pub(super) fn check_closed(
        &self,
        partition: &Partition,
        id: PartId,
    ) -> Result<(), StorageError> {
        if partition.parts.closed_at(id).is_some_and(|at| at <= self.journal().durable()) {
            return Ok(());
        }
        let PartId { window_start_ms, number } = id;
        let text = format!("part {number} of window {window_start_ms} is not durably closed");
        Err(StorageError::Invalid(text))
    }

    /// Drops a closed part whose blocks are durable: removes its samples, and the series that have
    /// no others. Series with a sample in the last [`SERIES_KEPT_MS`] stay until a later part is
    /// dropped, since senders would have to declare them again. A checkpoint does not have the time
    /// of a sample that is in a block: after a restart the time of the start counts instead.
    ///
    /// It need not wait for the journal: if a crash undoes it, the part is there again, closed, and
    /// its blocks are found again. Queries must read the head first and blocks afterwards, to miss
    /// nothing.
    pub(crate) fn drop_part(&self, id: PartId) -> Result<(), StorageError> {
        self.check_part(id)?;
        for number in 0..self.partitions() {
            let mut partition = self.partition(number).lock();
            if partition.parts.index_of(id).is_none() {
                continue;
            }
            self.stage(number, &Frame::Drop(id))?;
            partition.parts.hide(id);
            let end_ms = id.window_start_ms.saturating_add(self.window_ms());
            self.changes().add_for_all(id.window_start_ms..=end_ms);
        }
        let spilling = self.spilling.lock();
        self.chunk_files.retire(id, self.journal().last_staged());
        drop(spilling);
        self.forget_idle()
    }

    /// The revision of the block inventory that has the samples of all dropped parts.
    pub(crate) fn blocks_revision(&self) -> u64 {
        self.shared().blocks_revision.load(Ordering::Relaxed)
    }

    /// Call this before the part is dropped whose blocks this revision has.
    pub(crate) fn rely_on_blocks(&self, revision: u64) {
        self.shared().blocks_revision.fetch_max(revision, Ordering::Relaxed);
    }

    /// The end of the last window in which a part was closed.
    pub(crate) fn closed_until_ms(&self) -> i64 {
        let last = (0..self.partitions())
            .filter_map(|number| self.partition(number).lock().parts.closed_windows().next.pop());
        last.max().map_or(i64::MIN, |id| id.window_start_ms.saturating_add(self.window_ms()))
    }

    /// Removes the series without samples that need not be kept any more; see [`Head::drop_part`].
    pub(crate) fn forget_idle(&self) -> Result<(), StorageError> {
        (0..self.partitions()).try_for_each(|number| self.sweep_partition(number))
    }

    /// Removes a tenant's metadata and exemplars, and those of its series whose samples are all in
    /// blocks. A replay brings the first two back until a checkpoint is finished.
    pub(crate) fn forget_tenant(&self, tenant: &TenantName) -> Result<(), StorageError> {
        let mut metadata = self.metadata_store().lock();
        metadata.remove(tenant);
        self.shared().memory.set_metadata(metadata.held_bytes());
        drop(metadata);
        self.exemplars.lock().remove(tenant, &self.shared().memory);
        for number in 0..self.partitions() {
            let Some(all) = self.partition(number).lock().all_of(tenant) else { continue };
            for step in all.series.chunks(LOCK_SLOTS_MAX) {
                let mut partition = self.partition(number).lock();
                let current = step.iter().filter(|series| partition.is_current(series, all.index));
                let slots = current.map(|series| series.slot);
                let vacant: Vec<u32> = slots.filter(|slot| partition.is_vacant(*slot)).collect();
                self.remove_vacant(number, &mut partition, &vacant)?;
            }
        }
        Ok(())
    }

    /// Frees the samples of dropped parts. Locks the partition for a bounded number of slots.
    fn sweep_partition(&self, number: usize) -> Result<(), StorageError> {
        let now_ms = self.shared().now_ms.load(Ordering::Relaxed);
        // Before the first cluster time nothing is recent. A full head needs all the room.
        let keeps_none = now_ms == i64::MIN || self.memory().is_full();
        let kept = Kept {
            since_ms: if keeps_none { i64::MAX } else { now_ms - SERIES_KEPT_MS },
            started_ms: self.shared().started_ms.load(Ordering::Relaxed),
        };
        let (dropped, slots) = {
            let partition = self.partition(number).lock();
            (partition.parts.dropped(), partition.hot.len())
        };
        for first in (0..slots).step_by(LOCK_SLOTS_MAX) {
            let mut partition = self.partition(number).lock();
            let last = slots.min(first + LOCK_SLOTS_MAX as u32);
            let vacant = partition.sweep_range(first..last, kept);
            self.remove_vacant(number, &mut partition, &vacant)?;
            partition.count_bytes(self.shared());
        }
        let mut partition = self.partition(number).lock();
        dropped.into_iter().for_each(|index| partition.parts.remove(index));
        partition.free_closed();
        partition.count_bytes(self.shared());
        Ok(())
    }

    /// Removes series without samples. The frame about it is staged under the same lock, so that no
    /// later frame has samples of a series that replay has removed.
    pub(super) fn remove_vacant(
        &self,
        number: usize,
        partition: &mut Partition,
        vacant: &[u32],
    ) -> Result<(), StorageError> {
        if vacant.is_empty() {
            return Ok(());
        }
        let gone = vacant.iter().map(|slot| {
            let tenant = partition.tenant(partition.hot.at(*slot).tenant);
            (tenant.name.clone(), partition.id_of(*slot))
        });
        self.stage(number, &Frame::Gone(gone.collect()))?;
        vacant.iter().for_each(|slot| partition.remove(self.shared(), *slot));
        Ok(())
    }
}

/// Which series stay without samples.
#[derive(Clone, Copy)]
struct Kept {
    /// Those with a sample since then.
    since_ms: i64,
    /// Counts as the time of the last sample of a series that has sent none since the start.
    started_ms: i64,
}

impl Kept {
    fn takes(self, partition: &Partition, slot: u32) -> bool {
        let hot = partition.hot.at(slot);
        let float_ms = (hot.flags & FLAG_NEW == 0).then_some(hot.last_ms);
        let histogram_ms = partition.histograms_of(slot).and_then(|series| series.last_ms);
        float_ms.max(histogram_ms).unwrap_or(self.started_ms) >= self.since_ms
    }
}

impl Partition {
    /// Sweeps a range of slots. Returns those whose series has no samples left and is not kept.
    fn sweep_range(&mut self, slots: std::ops::Range<u32>, kept: Kept) -> Vec<u32> {
        let mut vacant = Vec::new();
        for slot in slots {
            if !self.hot.at(slot).is_live() {
                continue;
            }
            self.sweep(slot);
            if self.is_vacant(slot) && !kept.takes(self, slot) {
                vacant.push(slot);
            }
        }
        vacant
    }

    pub(super) fn all_of(&self, tenant: &TenantName) -> Option<super::select::Candidates> {
        let index = *self.tenants_by_name.get(tenant)?;
        let slots = self.tenant(index).index.all();
        Some(self.with_generations(tenant, index, slots))
    }
}
