//! Creates the series of a batch that the head lacks, within the limits.

use proto::{Labels, SampleBatch, SeriesId};

use super::Append;
use crate::head::metric_limits::{MetricLimits, MetricRefusal};
use crate::head::options::FRAME_LABEL_BYTES_MAX;
use crate::head::slab::BLOCKS_MAX;
use crate::head::stage::Stage;
use crate::head::tenants::Room;

impl<S: Stage> Append<'_, S> {
    /// Creates a series, or reports it as unknown or over a limit.
    pub(super) fn create(
        &mut self,
        index: u32,
        batch: &SampleBatch,
        id: SeriesId,
        labels: Option<&Labels>,
    ) -> Option<u32> {
        let Some(labels) = labels else {
            self.out.unknown.push(index);
            return None;
        };
        let tenants = &self.shared.tenants;
        let is_paid_for = self.stage.limits_series() && tenants.is_paid_for(&batch.tenant, labels);
        let room = match self.stage.limits_series() {
            true => self.room_for(index, batch, labels, is_paid_for)?,
            false => Room::default(),
        };
        let slot = self.partition.create(self.shared, &batch.tenant, id, labels);
        // The series counts for itself now.
        drop(room);
        if is_paid_for || batch.beyond_quota && !tenants.counts_copy(&batch.tenant, labels) {
            self.partition.set_counted(slot, false, &self.shared.symbols.read());
        }
        if self.stage.limits_series() {
            tenants.note_series(&batch.tenant, labels);
        }
        if self.stage.limits_series() && self.metric_limits(batch) != MetricLimits::NONE {
            let symbols = self.shared.symbols.read();
            if batch.beyond_quota {
                self.partition.overrule_refusal(slot, &symbols);
            }
            let is_foreign = self.shared.tenants.is_foreign(&batch.tenant, labels.as_bytes());
            self.partition.set_foreign(slot, is_foreign, &symbols);
        }
        self.partition.scratch.created.push(slot);
        self.record.labels.push((self.record.ids.len() as u32, labels.clone()));
        self.label_bytes += labels.as_bytes().len();
        Some(slot)
    }

    /// Room for a new series. If there is none, the answer names the series.
    fn room_for(
        &mut self,
        index: u32,
        batch: &SampleBatch,
        labels: &Labels,
        is_paid_for: bool,
    ) -> Option<Room> {
        let has_quota = !batch.beyond_quota;
        let needs_room = has_quota && !is_paid_for;
        if needs_room && let Some(refusal) = self.metric_refusal(batch, labels) {
            self.out.over_quota.push(index);
            self.out.metric_refusals.push((index, refusal));
            return None;
        }
        let tenants = &self.shared.tenants;
        let memory = self.shared.memory.in_use();
        let room = if needs_room { tenants.room(&batch.tenant) } else { Some(Room::default()) };
        let has_numbers = (self.partition.series as usize) < BLOCKS_MAX
            && self.shared.symbols.read().len() < BLOCKS_MAX;
        let is_too_long = labels.as_bytes().len() > FRAME_LABEL_BYTES_MAX;
        if room.is_none() {
            self.out.over_quota.push(index);
        } else if is_too_long || !has_numbers || self.is_full || memory.is_full() {
            self.out.over_limit.push(index);
        } else if !memory.is_tight() || !memory.is_closed() && !tenants.has_share(&batch.tenant) {
            return room;
        } else if has_quota && tenants.has_share(&batch.tenant) {
            self.out.over_quota.push(index);
            self.out.over_share = true;
        } else {
            self.out.over_limit.push(index);
        }
        None
    }

    fn metric_limits(&mut self, batch: &SampleBatch) -> MetricLimits {
        *self.metric_limits.get_or_insert_with(|| self.shared.tenants.metric_limits(&batch.tenant))
    }

    fn metric_refusal(&mut self, batch: &SampleBatch, labels: &Labels) -> Option<MetricRefusal> {
        let tenant = &batch.tenant;
        let limits = self.metric_limits(batch);
        if limits == MetricLimits::NONE {
            return None;
        }
        self.partition.metric_refusal(self.shared, tenant, labels, limits)
    }
}
