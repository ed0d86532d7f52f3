//! Aggregations. Those that fold one value after the other stream their rows into dense
//! accumulators; `with_parameter` has those that need all values of a group at once.

mod accumulators;
mod count_values;
mod folded_histograms;
mod topk;
mod with_parameter;

use serde::{Deserialize, Serialize};

use super::groups::{Groups, Keying};
use super::partial::Translation;
use super::{Reservation, Row, Run, SAMPLE_BYTES, Sink, Values, any_present};
use crate::annotations::{Annotations, NoteSet};
use crate::error::QueryError;
use crate::matrix::row_bytes;
use crate::plan::Grid;
use crate::syntax::{AggregateOp, Expr, ExprKind};
use accumulators::Accumulators;
use folded_histograms::FoldedHistograms;

struct Aggregation<'e> {
    op: AggregateOp,
    /// Its first byte in the query.
    at: usize,
    expr: &'e Expr,
    param: Option<&'e Expr>,
    labels: &'e [String],
    without: bool,
}

impl<'e> Aggregation<'e> {
    fn of(expr: &'e Expr) -> Result<Aggregation<'e>, QueryError> {
        let at = expr.span.start;
        let ExprKind::Aggregate { op, expr, param, labels, without } = &expr.kind else {
            return Err(QueryError::execution("the expression is no aggregation"));
        };
        Ok(Aggregation { op: *op, at, expr, param: param.as_deref(), labels, without: *without })
    }
}

/// An aggregation that has folded some series. Folds of different series can be merged.
#[derive(Serialize, Deserialize)]
pub(super) struct Fold {
    op: AggregateOp,
    steps: usize,
    groups: Groups,
    drop_name: Vec<bool>,
    accumulators: Accumulators,
    histograms: FoldedHistograms,
    /// The notes of merges, and the metric with histograms that they are about.
    #[serde(skip)]
    notes: NoteSet,
    metric: String,
}

impl Fold {
    /// `None` if the operator needs all values of a group at once.
    fn new(op: AggregateOp, steps: usize) -> Option<Fold> {
        Some(Fold {
            op,
            steps,
            groups: Groups::default(),
            drop_name: Vec::new(),
            accumulators: Accumulators::new(op)?,
            histograms: FoldedHistograms::new(op),
            notes: NoteSet::default(),
            metric: String::new(),
        })
    }

    /// The same aggregation without any series.
    pub(super) fn emptied(&self) -> Fold {
        Fold::new(self.op, self.steps).expect("the operator folds")
    }

    /// Adds the series of another fold.
    pub(super) fn merge(&mut self, other: Fold, translation: &mut Translation<'_>) {
        let Fold { groups, drop_name, accumulators, mut histograms, notes, metric, .. } = other;
        if self.notes.is_empty() && !metric.is_empty() {
            self.metric = metric;
        }
        notes.notes.into_iter().for_each(|note| self.notes.add(note));
        for (from, part) in accumulators.into_groups().enumerate() {
            let (group, new) = self.groups.number(translation.labels(groups.labels.get(from)));
            if new {
                self.drop_name.push(false);
            }
            self.drop_name[group] |= drop_name[from];
            self.accumulators.merge(group, part);
            self.histograms.merge(group, &mut histograms, from, &mut self.notes);
        }
    }

    /// Moves the notes of merges to the annotations of a query, whose part `expr` it computes.
    pub(super) fn report_notes(
        &mut self,
        query: &str,
        expr: &Expr,
        notes: &mut Annotations,
    ) -> Result<(), QueryError> {
        let at = Aggregation::of(expr)?.expr.span.start;
        notes.add_all(query, at, std::mem::take(&mut self.notes), &self.metric);
        Ok(())
    }

    /// An upper bound for its memory.
    pub(super) fn bytes(&self) -> usize {
        let values = self.groups.len() * self.steps * self.accumulators.slot_bytes();
        values + self.groups.labels.row_bytes() + self.histograms.samples * SAMPLE_BYTES
    }
}

impl Run<'_> {
    pub(super) fn aggregate_rows(
        &mut self,
        expr: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let mut memory = Reservation::default();
        let Some(fold) = self.fold(expr, grid, &mut memory)? else {
            return self.aggregate_with_parameter(Aggregation::of(expr)?, grid, sink);
        };
        let samples = fold.groups.len() * grid.count + fold.histograms.samples;
        self.emit_fold(fold, expr, grid, sink)?;
        self.discharge(samples);
        Ok(())
    }

    /// Folds the series of an aggregation. `None` if it needs all values of a group at once.
    pub(super) fn fold(
        &mut self,
        expr: &Expr,
        grid: Grid,
        memory: &mut Reservation,
    ) -> Result<Option<Box<Fold>>, QueryError> {
        let aggregation = Aggregation::of(expr)?;
        // Boxed, as each level of a nested query keeps one on the stack.
        let Some(mut fold) = Fold::new(aggregation.op, grid.count).map(Box::new) else {
            return Ok(None);
        };
        let Fold { groups, drop_name, accumulators, histograms, metric, .. } = &mut *fold;
        let keying = Keying::grouping(self, aggregation.labels, aggregation.without);
        self.stream(aggregation.expr, grid, &mut |run, mut row| {
            let (group, new) = groups.number(keying.key(run, row.labels));
            if new {
                run.charge(grid.count)?;
                run.account.grow(memory, row_bytes(1, groups.labels.get(group).len()))?;
                drop_name.push(false);
            } else {
                run.account.grow(memory, accumulators.growth_bytes(group))?;
            }
            drop_name[group] |= row.drop_name;
            if !row.histograms.is_empty() {
                if metric.is_empty() {
                    metric.push_str(run.metric_name(row.labels));
                }
                let mut notes = NoteSet::default();
                let at_most = run.account.reserve(histograms.growth_bytes(&row))?;
                let samples = histograms.take_from(&mut row, group, &mut notes);
                drop(at_most);
                run.charge(samples)?;
                run.add_notes(aggregation.expr.span.start, notes, row.labels);
            }
            match new {
                true => accumulators.begin(row.values),
                false => accumulators.add(group, &row.values),
            }
            Ok(())
        })?;
        Ok(Some(fold))
    }

    /// Streams the groups of the aggregation `expr`.
    pub(super) fn emit_fold(
        &mut self,
        mut fold: Box<Fold>,
        expr: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let at = Aggregation::of(expr)?.expr.span.start;
        fold.report_notes(&self.plan.query, expr, &mut self.notes)?;
        for (group, mut values) in fold.accumulators.finish().enumerate() {
            self.advance(grid.count)?;
            let mut notes = NoteSet::default();
            let histograms = fold.histograms.finish(group, &mut values, &mut notes);
            self.add_notes(at, notes, &[]);
            if any_present(&values) {
                let (labels, drop_name) = (fold.groups.labels.get(group), fold.drop_name[group]);
                sink(self, Row { labels, drop_name, values: Values::Owned(values), histograms })?;
            }
        }
        Ok(())
    }
}
