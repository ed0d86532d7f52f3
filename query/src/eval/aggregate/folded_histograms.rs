//! Native histograms in aggregations: `sum` and `avg` add them up, `count` and `group` treat them
//! as floats, the others ignore them.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::{Incompatible, Merged};
use serde::{Deserialize, Serialize};

use crate::annotations::{HistogramOperation, Note, NoteSet};
use crate::eval::means::{HintsSeen, HistogramFold};
use crate::histogram_column::{HistogramColumn, weight};
use crate::row::{ABSENT, Row, is_present, present};
use crate::syntax::AggregateOp;

/// The histograms of an aggregation `[group][step]`; groups without histograms are empty.
#[derive(Serialize, Deserialize)]
pub(super) struct FoldedHistograms {
    op: AggregateOp,
    groups: Vec<Vec<Option<Box<Slot>>>>,
    /// Weight of the histograms, in float samples.
    pub samples: usize,
}

/// The histograms of a group at a step.
#[derive(Serialize, Deserialize)]
struct Slot {
    /// `None` if some have exponential buckets and others custom ones.
    sum: Option<HistogramFold>,
    hints: HintsSeen,
    /// Weight of the first histogram, in float samples.
    samples: usize,
}

impl Slot {
    fn record(&mut self, added: Result<Merged, Incompatible>, notes: &mut NoteSet) {
        match added {
            Ok(merged) => notes.add_merged(merged, HistogramOperation::Aggregation),
            Err(Incompatible) => {
                notes.add(Note::MixedSchemas);
                self.sum = None;
            }
        }
    }

    fn merge(&mut self, other: Slot, notes: &mut NoteSet) {
        self.hints.merge(other.hints);
        let Some((sum, other)) = self.sum.as_mut().zip(other.sum) else {
            self.sum = None;
            return;
        };
        let added = sum.merge(other);
        self.record(added, notes);
    }
}

impl FoldedHistograms {
    pub(super) fn new(op: AggregateOp) -> FoldedHistograms {
        FoldedHistograms { op, groups: Vec::new(), samples: 0 }
    }

    /// Most memory that the histograms of a row add: each may begin a sum and its compensation.
    pub(super) fn growth_bytes(&self, row: &Row<'_>) -> usize {
        let adds = matches!(self.op, AggregateOp::Sum | AggregateOp::Avg);
        if adds { 2 * row.histograms.bytes() } else { 0 }
    }

    /// Moves the histograms out of a row, so that only floats remain for the accumulators. Returns
    /// the weight that was added.
    pub(super) fn take_from(
        &mut self,
        row: &mut Row<'_>,
        group: usize,
        notes: &mut NoteSet,
    ) -> usize {
        use AggregateOp::*;
        let before = self.samples;
        match self.op {
            Count | Group => {}
            Sum => self.add_row(row, group, HistogramFold::sum, notes),
            Avg => self.add_row(row, group, HistogramFold::mean, notes),
            op @ (Min | Max | Stddev | Stdvar | Topk | Bottomk | Limitk | LimitRatio
            | CountValues | Quantile) => {
                if row.remove_histograms() {
                    notes.add(Note::IgnoredInAggregation(op.name()));
                }
            }
        }
        self.samples - before
    }

    fn add_row(
        &mut self,
        row: &mut Row<'_>,
        group: usize,
        first: fn(FloatHistogram) -> HistogramFold,
        notes: &mut NoteSet,
    ) {
        if self.groups.len() <= group {
            self.groups.resize_with(group + 1, Vec::new);
        }
        self.groups[group].resize_with(row.values.len(), || None);
        for (step, _) in present(&row.values) {
            if let Some(histogram) = row.histograms.get(step) {
                self.add(group, step, histogram, first, notes);
            }
        }
        row.remove_histograms();
    }

    fn add(
        &mut self,
        group: usize,
        step: usize,
        histogram: &FloatHistogram,
        first: fn(FloatHistogram) -> HistogramFold,
        notes: &mut NoteSet,
    ) {
        let Some(slot) = &mut self.groups[group][step] else {
            let sum = Some(first(histogram.clone()));
            let mut slot = Slot { sum, hints: HintsSeen::default(), samples: weight(histogram) };
            slot.hints.add(histogram);
            self.samples += slot.samples;
            self.groups[group][step] = Some(Box::new(slot));
            return;
        };
        let Some(sum) = &mut slot.sum else { return };
        slot.hints.add(histogram);
        let added = sum.add(histogram);
        slot.record(added, notes);
    }

    /// Moves the histograms of group `from` of another aggregation into a group.
    pub(super) fn merge(
        &mut self,
        group: usize,
        other: &mut FoldedHistograms,
        from: usize,
        notes: &mut NoteSet,
    ) {
        let Some(others) = other.groups.get_mut(from).filter(|slots| !slots.is_empty()) else {
            return;
        };
        self.groups.resize_with(self.groups.len().max(group + 1), Vec::new);
        self.groups[group].resize_with(others.len(), || None);
        for (slot, other) in self.groups[group].iter_mut().zip(others.drain(..)) {
            match (slot, other) {
                (Some(slot), Some(other)) => slot.merge(*other, notes),
                (slot @ None, Some(other)) => self.samples += slot.insert(other).samples,
                (_, None) => {}
            }
        }
    }

    /// Puts the histograms of a group among its floats. A step with both has no value.
    pub(super) fn finish(
        &mut self,
        group: usize,
        values: &mut [f64],
        notes: &mut NoteSet,
    ) -> HistogramColumn {
        let mut column = HistogramColumn::default();
        let slots = self.groups.get_mut(group).map(std::mem::take).unwrap_or_default();
        let slots = slots.into_iter().enumerate();
        for (step, slot) in slots.filter_map(|(step, slot)| Some((step, slot?))) {
            if is_present(values[step]) {
                values[step] = ABSENT;
                notes.add(Note::MixedKindsInGroup);
                continue;
            }
            if let Some(sum) = slot.sum {
                if slot.hints.conflict() {
                    notes.add(Note::ResetsConflict(HistogramOperation::Aggregation));
                }
                values[step] = 0.0;
                column.set(step, Arc::new(sum.finish()));
            }
        }
        column
    }
}
