//! Range selectors and subqueries: they stream series as columns of samples.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;

use super::anchored_smoothed::samples_with_ends;
use super::each_series::Seen;
use super::windows::{Reach, Windows};
use super::{Row, Run, SAME_LABELSET, SAMPLE_BYTES, is_present, present};
use crate::dictionary::PairId;
use crate::error::QueryError;
use crate::matrix::row_bytes;
use crate::plan::Grid;
use crate::queryable::{Columns, Ranges, Substitute};
use crate::result::{RangeSeries, ResultValue};
use crate::syntax::{Expr, ExprKind, Extension, Selector};

/// Memory for each step of a subquery: time and value, and as much again for the sums, queues or
/// sorted values of the function that reads them.
const SUBQUERY_STEP_BYTES: usize = 2 * SAMPLE_BYTES;

pub(super) struct RangeRow<'r> {
    pub labels: &'r [PairId],
    /// Whether the end of the query drops the metric's name.
    pub drop_name: bool,
    /// Without stale markers.
    pub columns: &'r Columns,
}

pub(super) type RangeSink<'s> =
    dyn FnMut(&mut Run<'_>, RangeRow<'_>) -> Result<(), QueryError> + 's;

impl<'q> Run<'q> {
    pub(super) fn range_windows(&self, expr: &Expr, grid: Grid) -> Result<Windows<'q>, QueryError> {
        match &expr.without_parens().kind {
            ExprKind::Range { selector, range_ms, .. } => {
                Ok(self.selector_windows(selector, grid, *range_ms))
            }
            ExprKind::Subquery { range_ms, shift, .. } => Ok(self.windows(shift, grid, *range_ms)),
            _ => Err(QueryError::execution("the expression is no range vector")),
        }
    }

    pub(super) fn selector_windows(
        &self,
        selector: &Selector,
        grid: Grid,
        range_ms: i64,
    ) -> Windows<'q> {
        let reach = selector.extension.map(|extension| Reach {
            lookback: self.plan.options.lookback_ms,
            smoothed: extension == Extension::Smoothed,
        });
        Windows { reach, ..self.windows(&selector.shift, grid, range_ms) }
    }

    /// Streams the series of a range expression, with all samples that any window sees.
    pub(super) fn range_rows(
        &mut self,
        expr: &Expr,
        grid: Grid,
        sink: &mut RangeSink<'_>,
    ) -> Result<(), QueryError> {
        match &expr.without_parens().kind {
            ExprKind::Range { selector, range_ms, .. } => {
                let windows = self.selector_windows(selector, grid, *range_ms);
                self.selected_ranges(selector, windows, sink)
            }
            ExprKind::Subquery { expr, range_ms, step_ms, shift, .. } => {
                let inner = self.plan.subquery_grid(shift, grid, *range_ms, *step_ms);
                self.subquery_ranges(expr, inner, sink)
            }
            _ => Err(QueryError::execution("the expression is no range vector")),
        }
    }

    pub(super) fn selected_ranges(
        &mut self,
        selector: &Selector,
        windows: Windows<'_>,
        sink: &mut RangeSink<'_>,
    ) -> Result<(), QueryError> {
        let start = windows.first_seen();
        let end = windows.last_seen();
        let counted = self.plan.options.count_samples.then_some(&windows);
        let aggregate = self.plan.aggregate_of(selector);
        let mut columns = Columns::default();
        for batch in &self.selected(selector).batches {
            for index in 0..batch.len() {
                self.check_cancel()?;
                columns.clear();
                if windows.reach.is_some() {
                    batch.read(index, start, end, aggregate, &mut columns)?;
                } else {
                    let range = Ranges::one(start, end);
                    let others = batch.read_ranges(index, &range, aggregate, &mut columns)?;
                    Substitute::apply_to_one(others, &range, &mut columns);
                }
                remove_stale(&mut columns);
                if self.plan.needs_statistics_only(selector) {
                    columns.histograms.keep_statistics();
                }
                self.check_samples(columns.samples())?;
                self.count_read(Seen::All.counts(&columns, counted));
                if !columns.is_empty() {
                    let labels = batch.labels(index);
                    sink(self, RangeRow { labels, drop_name: false, columns: &columns })?;
                }
            }
        }
        Ok(())
    }

    fn subquery_ranges(
        &mut self,
        expr: &Expr,
        inner: Option<Grid>,
        sink: &mut RangeSink<'_>,
    ) -> Result<(), QueryError> {
        let Some(inner) = inner else { return Ok(()) };
        let _memory = self.reserve_steps(inner, SUBQUERY_STEP_BYTES)?;
        let mut columns = Columns::default();
        self.stream(expr, inner, &mut |run, row| {
            run.advance(inner.count)?;
            let _histograms = run.reserve_copies(&row.histograms)?;
            columns.clear();
            columns.timestamps.reserve_exact(inner.count);
            columns.values.reserve_exact(inner.count);
            for (step, value) in present(&row.values) {
                match row.histograms.get(step) {
                    Some(histogram) => {
                        columns.push_histogram(inner.at(step), without_hint(histogram));
                    }
                    None => columns.push(inner.at(step), value),
                }
            }
            let Row { labels, drop_name, .. } = row;
            sink(run, RangeRow { labels, drop_name, columns: &columns })
        })
    }

    /// The result of an instant query for a range vector.
    pub(super) fn root_ranges(
        &mut self,
        expr: &Expr,
        grid: Grid,
    ) -> Result<ResultValue, QueryError> {
        let windows = self.range_windows(expr, grid)?;
        let mut series: Vec<RangeSeries> = Vec::new();
        self.range_rows(expr, grid, &mut |run, row| {
            let mut seen = 0..0;
            windows.sweep(&row.columns.timestamps, |_, range| seen = range);
            if seen.is_empty() {
                return Ok(());
            }
            let labels = match row.drop_name {
                true => run.without_metadata(row.labels).to_vec(),
                false => row.labels.to_vec(),
            };
            let floats = seen.len();
            run.charge(floats)?;
            run.charge_rows(size_of::<RangeSeries>() + row_bytes(1, labels.len()))?;
            let columns = match windows.reach {
                Some(reach) => samples_with_ends(row.columns, seen, &windows, reach)?,
                None => {
                    let mut columns = Columns::default();
                    columns.append(row.columns, seen);
                    columns
                }
            };
            // The histograms are not copied, but they now outlive their row.
            run.discharge(floats);
            run.charge(columns.samples())?;
            series.push(RangeSeries { labels, columns });
            Ok(())
        })?;
        self.sort_ranges(&mut series)?;
        Ok(ResultValue::Ranges { series })
    }

    fn sort_ranges(&self, series: &mut [RangeSeries]) -> Result<(), QueryError> {
        let ranks = self.names.ranks();
        series.sort_by_cached_key(|series| -> Vec<u32> {
            series.labels.iter().map(|pair| ranks[*pair as usize]).collect()
        });
        if series.windows(2).any(|two| two[0].labels == two[1].labels) {
            return Err(QueryError::execution(SAME_LABELSET));
        }
        Ok(())
    }
}

pub(super) fn remove_stale(columns: &mut Columns) {
    // Mostly the only one is where the series ends, and then nothing has to be copied.
    if columns.values.last().is_some_and(|last| !is_present(*last)) {
        columns.split_off(columns.len() - 1);
    }
    // Without an early end the loop is vectorised.
    if columns.values.iter().fold(true, |all, value| all & is_present(*value)) {
        return;
    }
    let all = std::mem::take(columns);
    let mut start = 0;
    for run in all.values.split(|value| !is_present(*value)) {
        columns.append(&all, start..start + run.len());
        start += run.len() + 1;
    }
}

/// A histogram without its hint about a counter reset since the previous sample: a subquery may
/// leave samples out or repeat them.
fn without_hint(histogram: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    let mut histogram = Arc::clone(histogram);
    match histogram.counter_reset_hint {
        CounterResetHint::Unknown | CounterResetHint::Gauge => {}
        CounterResetHint::Reset | CounterResetHint::NotReset => {
            Arc::make_mut(&mut histogram).counter_reset_hint = CounterResetHint::Unknown;
        }
    }
    histogram
}
