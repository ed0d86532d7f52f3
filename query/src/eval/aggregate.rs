//! Aggregations. Those that fold one value after the other stream their rows into dense
//! accumulators; `with_parameter` has those that need all values of a group at once.

mod accumulators;
mod count_values;
mod folded_histograms;
mod topk;
mod with_parameter;

use super::groups::{Groups, Keying};
use super::{Reservation, Row, Run, Sink, Values, any_present};
use crate::annotations::NoteSet;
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

impl Run<'_> {
    pub(super) fn aggregate_rows(
        &mut self,
        expr: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let at = expr.span.start;
        let ExprKind::Aggregate { op, expr, param, labels, without } = &expr.kind else {
            return Err(QueryError::execution("the expression is no aggregation"));
        };
        let aggregation =
            Aggregation { op: *op, at, expr, param: param.as_deref(), labels, without: *without };
        match Accumulators::new(*op) {
            Some(accumulators) => self.fold(aggregation, accumulators, grid, sink),
            None => self.aggregate_with_parameter(aggregation, grid, sink),
        }
    }

    fn fold(
        &mut self,
        aggregation: Aggregation<'_>,
        mut accumulators: Accumulators,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let keying = Keying::grouping(self, aggregation.labels, aggregation.without);
        let mut groups = Groups::default();
        let mut drop_name: Vec<bool> = Vec::new();
        let mut folded = FoldedHistograms::new(aggregation.op);
        let mut memory = Reservation::default();
        self.stream(aggregation.expr, grid, &mut |run, mut row| {
            let (group, new) = groups.number(keying.key(run, row.labels));
            if new {
                run.charge(grid.count)?;
                run.account.grow(&mut memory, row_bytes(1, groups.labels.get(group).len()))?;
                drop_name.push(false);
            } else {
                run.account.grow(&mut memory, accumulators.growth_bytes(group))?;
            }
            drop_name[group] |= row.drop_name;
            if !row.histograms.is_empty() {
                let mut notes = NoteSet::default();
                let at_most = run.account.reserve(folded.growth_bytes(&row))?;
                let samples = folded.take_from(&mut row, group, &mut notes);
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
        for (group, (mut values, drop_name)) in accumulators.finish().zip(drop_name).enumerate() {
            self.advance(grid.count)?;
            let mut notes = NoteSet::default();
            let histograms = folded.finish(group, &mut values, &mut notes);
            self.add_notes(aggregation.expr.span.start, notes, &[]);
            if any_present(&values) {
                let labels = groups.labels.get(group);
                let values = Values::Owned(values);
                sink(self, Row { labels, drop_name, values, histograms })?;
            }
        }
        self.discharge(groups.len() * grid.count + folded.samples);
        Ok(())
    }
}
