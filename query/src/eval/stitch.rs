//! Joins the results of the pieces of a range query or subquery.

use std::sync::Arc;

use super::SAMPLE_BYTES;
use super::account::Account;
use super::groups::Groups;
use super::partial::{Context, Partial, State};
use crate::error::QueryError;
use crate::matrix::{Matrix, row_bytes};
use crate::plan::{Grid, Plan, too_many_samples};
use crate::queryable::Memory;
use crate::result::ResultValue;
use crate::row::present;

/// The result of a range query, as far as it is known.
pub struct Stitch {
    grid: Grid,
    matrix: Matrix,
    /// The number of each row in `matrix`.
    rows: Groups,
    context: Context,
    account: Account,
    samples: usize,
    samples_max: usize,
    is_subquery: bool,
}

impl Stitch {
    /// An empty result for the steps of a plan.
    pub fn new(plan: &Plan, memory: Option<Arc<dyn Memory>>) -> Stitch {
        Stitch {
            grid: plan.grid,
            matrix: Matrix::new(plan.grid.count),
            rows: Groups::default(),
            context: Context::default(),
            account: Account::new(memory),
            samples: 0,
            samples_max: plan.options.samples_max,
            is_subquery: plan.is_subquery(),
        }
    }

    /// Adds the result of the piece that begins at step `first`. A series gets room for all steps
    /// at once, so a result that is too large fails early.
    pub fn add(&mut self, first: usize, piece: Partial) -> Result<(), QueryError> {
        let State::Value(ResultValue::Matrix { mut matrix, .. }) = piece.state else {
            return Err(QueryError::execution("a piece of the query has no matrix"));
        };
        let names_before = self.context.names.bytes();
        let mut translation = self.context.merge(piece.context);
        for index in 0..matrix.len() {
            proto::throttle::point();
            let mut row = matrix.take_row(index);
            let (number, new) = self.rows.number(translation.labels(row.labels));
            let samples = row.histograms.samples() + if new { self.grid.count } else { 0 };
            self.samples += samples;
            if self.samples > self.samples_max {
                return Err(too_many_samples(self.samples_max));
            }
            self.account.take(samples * SAMPLE_BYTES)?;
            if new {
                self.account.take(row_bytes(1, row.labels.len()))?;
                self.matrix.push_empty(self.rows.labels.get(number), row.drop_name);
            }
            self.matrix.values_mut(number)[first..][..row.values.len()]
                .copy_from_slice(&row.values);
            for (step, _) in present(&row.values) {
                if let Some(histogram) = row.histograms.take(step) {
                    self.matrix.histograms_mut(number).set(first + step, histogram);
                }
            }
        }
        self.account.take(self.context.names.bytes() - names_before)
    }

    /// The result, once all pieces are added.
    pub fn finish(self) -> Partial {
        let Stitch { grid, matrix, mut context, samples, is_subquery, .. } = self;
        context.counts.peak = context.counts.peak.max(samples);
        if is_subquery {
            return Partial { state: State::Rows(matrix), context };
        }
        let matrix = matrix.sorted_by_labels(&context.names);
        Partial { state: State::Value(ResultValue::Matrix { grid, matrix }), context }
    }
}
