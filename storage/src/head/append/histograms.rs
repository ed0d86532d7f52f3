//! The steps of an append for native histograms.

use std::cmp::Ordering;
use std::ops::Range;

use proto::record::HistogramColumns;

use super::Append;
use crate::StorageError;
use crate::head::chunks::AppliedFrame;
use crate::head::histograms::SeriesHistograms;
use crate::head::lines::{FLAG_NEW, FLAG_PENDING};
use crate::head::options::{FRAME_BYTES, FRAME_LABEL_BYTES_MAX};
use crate::head::stage::Stage;

impl<S: Stage> Append<'_, S> {
    /// Adds the new histograms of a series to the record; stages it whenever a frame is full.
    pub(super) fn take_histograms(
        &mut self,
        index: u32,
        slot: u32,
        sent: &HistogramColumns,
        range: Range<usize>,
    ) -> Result<(), StorageError> {
        let mut order = std::mem::take(&mut self.partition.scratch.order);
        order.clear();
        order.extend(range);
        order.sort_unstable_by_key(|at| (sent.timestamps()[*at], *at));
        self.partition.histograms_of(slot).into_iter().for_each(SeriesHistograms::prefetch);
        // Time of the last one that is in the record. Those before it are earlier.
        let mut pending_ms = None;
        for at in order.iter().copied() {
            let t = sent.timestamps()[at];
            let is_pending = self.partition.hot.at(slot).flags & FLAG_PENDING != 0;
            if is_pending && pending_ms.is_none_or(|pending_ms| pending_ms == t) {
                // A sample that this one may meet must be applied before they are compared.
                self.flush()?;
            }
            if !self.is_wanted(index, slot, sent, at) {
                continue;
            }
            if self.is_full_for(slot) {
                self.refuse(index);
                continue;
            }
            if self.partition.hot.at(slot).flags & FLAG_PENDING == 0 {
                self.begin_series(slot, self.partition.id_of(slot));
            }
            self.record.histograms.extend(self.record.series() - 1, sent, at..at + 1);
            pending_ms = Some(t);
            let is_full = self.record.histograms.bytes() >= FRAME_BYTES;
            if is_full || self.label_bytes >= FRAME_LABEL_BYTES_MAX {
                self.flush()?;
            }
        }
        self.partition.scratch.order = order;
        Ok(())
    }

    /// Whether a histogram is new or beats what is stored. Reports duplicates and conflicts.
    fn is_wanted(&mut self, index: u32, slot: u32, sent: &HistogramColumns, at: usize) -> bool {
        let t = sent.timestamps()[at];
        let Some(stored) = self.partition.stored_histogram(slot, t) else {
            let hot = self.partition.hot.at(slot);
            let may_have_float = hot.flags & FLAG_NEW == 0 && t <= hot.last_ms;
            if may_have_float && self.partition.stored(slot, t).is_some() {
                self.out.conflicts.push((index, t));
            }
            return true;
        };
        let histogram = &mut self.partition.scratch.histogram;
        sent.read(at, histogram);
        let order = histogram.to_float().cmp_copies(&stored);
        match order {
            Ordering::Equal => self.out.duplicates += 1,
            Ordering::Less | Ordering::Greater => self.out.conflicts.push((index, t)),
        }
        order.is_gt()
    }

    /// Reports the floats at whose times the series has histograms, which hide them.
    #[cold]
    pub(super) fn report_covered(&mut self, index: u32, slot: u32, timestamps: &[i64]) {
        for t in timestamps {
            if self.partition.stored_histogram(slot, *t).is_some() {
                self.out.conflicts.push((index, *t));
            }
        }
    }

    /// `slots` are those of the record's series.
    pub(super) fn apply_histograms(&mut self, slots: &[u32], frame: AppliedFrame) {
        let columns = &self.record.histograms;
        let mut histogram = std::mem::take(&mut self.partition.scratch.histogram);
        for (at, t) in columns.timestamps().iter().enumerate() {
            columns.read(at, &mut histogram);
            self.partition.apply_histogram(slots[columns.series(at)], *t, &histogram, frame);
        }
        self.partition.scratch.histogram = histogram;
    }
}
