//! Evaluation of a plan over the selected series: pure computation, one series at a time.
//!
//! Every vector expression *streams rows*: one series with its value at each step of the grid.
//! Functions map rows and aggregations fold them into dense accumulators. Only operations that
//! need all series at once (joins, sorting, topk) collect them into a [`Matrix`].

mod absent;
mod aggregate;
mod anchored_smoothed;
mod binary;
mod calls;
mod each_series;
mod groups;
mod histogram;
mod info;
mod join;
mod kernels;
mod labels;
mod means;
mod mixed;
mod names;
mod ranges;
mod scalars;
mod selectors;
mod sets;
mod sorting;
mod windows;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::annotations::{Annotations, NoteSet};
use crate::dictionary::{Interner, NameId, PairId};
use crate::engine::Selected;
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::matrix::{LabelTable, Matrix};
use crate::plan::{Grid, Plan, QueryKind, too_many_samples};
use crate::queryable::{Memory, SeriesSet};
use crate::result::{QueryResult, ResultValue, SampleCounts};
use crate::row::{
    ABSENT, Row, RowLabels, Value, ValueRef, Values, any_present, is_present, present, present_mut,
    put,
};
use crate::syntax::{Expr, ExprKind, Type};
use scalars::Scalar;

/// Labels that describe the metric. Operations whose result is a new metric drop them.
const METADATA_LABELS: [&str; 3] = ["__name__", "__type__", "__unit__"];

const SAME_LABELSET: &str = "vector cannot contain metrics with the same labelset";

/// Memory of a sample in a matrix or a range, at most.
const SAMPLE_BYTES: usize = 16;
/// Samples for which memory is taken at once.
const SAMPLES_AT_ONCE: usize = 1 << 10;

/// Receives rows.
type Sink<'s> = dyn FnMut(&mut Run<'_>, Row<'_>) -> Result<(), QueryError> + 's;

/// The evaluation of one query.
struct Run<'q> {
    plan: &'q Plan,
    /// The selected series of each request of the plan.
    sets: &'q [SeriesSet],
    names: Interner,
    notes: Annotations,
    cancel: &'q AtomicBool,
    /// Samples held in matrices and accumulators now.
    live: usize,
    memory: Option<&'q dyn Memory>,
    /// Samples for which memory was taken: the most that were held at one time, or a few more.
    paid: usize,
    counts: SampleCounts,
    /// Ids of [`METADATA_LABELS`].
    metadata: [NameId; 3],
}

/// Evaluates a plan over the selected series.
pub(crate) fn evaluate(
    plan: &Plan,
    selected: Selected,
    cancel: &AtomicBool,
) -> Result<QueryResult, QueryError> {
    let Selected { sets, dictionary, memory } = selected;
    let memory = memory.as_deref();
    let mut names = dictionary.into_interner();
    let metadata = METADATA_LABELS.map(|name| names.intern_name(name));
    let notes = Annotations::default();
    let counts = SampleCounts::default();
    let mut run =
        Run { plan, sets: &sets, names, notes, cancel, live: 0, memory, paid: 0, counts, metadata };
    for warning in sets.iter().flat_map(|set| &set.warnings) {
        run.notes.add_source_warning(warning);
    }
    for info in sets.iter().flat_map(|set| &set.infos) {
        run.notes.add_source_info(info);
    }
    let value = run.root()?;
    // A canceled sweep over windows ends early without an error.
    run.check_cancel()?;
    let (warnings, infos) = run.notes.into_texts();
    let samples = run.counts;
    let workers = plan.options.workers;
    Ok(QueryResult { value, names: run.names, warnings, infos, samples, timings: None, workers })
}

impl Run<'_> {
    fn root(&mut self) -> Result<ResultValue, QueryError> {
        let expr = &self.plan.expr;
        let grid = self.plan.grid;
        match (expr.value_type(), self.plan.kind) {
            (Type::String, _) => {
                let text = self.bytes(expr)?;
                let value = String::from_utf8_lossy(text).into_owned();
                Ok(ResultValue::String { time_ms: grid.start_ms, value })
            }
            (Type::Scalar, QueryKind::Instant) => {
                let value = self.scalar(expr, grid)?.at(0);
                Ok(ResultValue::Scalar { time_ms: grid.start_ms, value })
            }
            (Type::Scalar, QueryKind::Range) => {
                let scalar = self.scalar(expr, grid)?;
                let mut matrix = Matrix::new(grid.count);
                let mut values: Vec<f64> = (0..grid.count).map(|i| scalar.at(i)).collect();
                matrix.push(Row::floats(&[], false, &mut values));
                Ok(ResultValue::Matrix { grid, matrix })
            }
            (Type::Vector, kind) => {
                let mut matrix = self.collect(expr, grid)?;
                matrix = self.drop_names(matrix)?;
                if kind == QueryKind::Instant {
                    return Ok(ResultValue::Vector { time_ms: grid.start_ms, matrix });
                }
                let matrix = matrix.sorted_by_labels(&self.names);
                Ok(ResultValue::Matrix { grid, matrix })
            }
            (Type::Matrix, _) => self.root_ranges(expr, grid),
        }
    }

    /// Streams the rows of a vector expression.
    fn stream(&mut self, expr: &Expr, grid: Grid, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        self.check_cancel()?;
        if expr.invariant && grid.count > 1 {
            return self.stream_invariant(expr, grid, sink);
        }
        if self.may_collide(expr) {
            let mut matrix = Matrix::new(grid.count);
            self.stream_node(expr, grid, &mut |run, row| run.keep(&mut matrix, row))?;
            let matrix = self.merged_rows(expr, matrix)?;
            return self.forward(matrix, sink);
        }
        self.stream_node(expr, grid, sink)
    }

    /// Evaluates an expression that is the same at every step once, and repeats its values.
    fn stream_invariant(
        &mut self,
        expr: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        self.check_row(grid)?;
        let mut values = vec![ABSENT; grid.count];
        self.stream(expr, Grid::instant(grid.start_ms), &mut |run, row| {
            values.fill(row.values[0]);
            let mut histograms = HistogramColumn::default();
            if let Some(histogram) = row.histograms.get(0) {
                (0..grid.count).for_each(|step| histograms.set(step, Arc::clone(histogram)));
            }
            let values = Values::Borrowed(&mut values);
            sink(run, Row { labels: row.labels, drop_name: row.drop_name, values, histograms })
        })
    }

    fn stream_node(
        &mut self,
        expr: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        match &expr.kind {
            ExprKind::Paren(inner) => self.stream(inner, grid, sink),
            ExprKind::Selector(selector) => {
                self.selector_rows(selector, grid, expr.span.start, sink)
            }
            ExprKind::Unary { negative: false, expr } => self.stream(expr, grid, sink),
            ExprKind::Unary { negative: true, expr } => self.negated(expr, grid, sink),
            ExprKind::Binary { .. } => self.binary_rows(expr, grid, sink),
            ExprKind::Aggregate { .. } => self.aggregate_rows(expr, grid, sink),
            ExprKind::Call { function, args } => self.call_rows(expr, function, args, grid, sink),
            ExprKind::Number { .. }
            | ExprKind::String(_)
            | ExprKind::Range { .. }
            | ExprKind::Subquery { .. } => {
                Err(QueryError::execution("the expression is no instant vector"))
            }
        }
    }

    /// Collects all rows of an expression.
    fn collect(&mut self, expr: &Expr, grid: Grid) -> Result<Matrix, QueryError> {
        let mut matrix = Matrix::new(grid.count);
        self.stream(expr, grid, &mut |run, row| run.keep(&mut matrix, row))?;
        Ok(matrix)
    }

    /// Adds a row to a matrix, unless that crosses the limit on samples.
    fn keep(&mut self, matrix: &mut Matrix, row: Row<'_>) -> Result<(), QueryError> {
        self.charge(row.values.len() + row.histograms.samples())?;
        matrix.push(row);
        Ok(())
    }

    /// Streams the rows of a matrix and no longer counts its samples.
    fn forward(&mut self, mut matrix: Matrix, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        self.release(&matrix);
        for index in 0..matrix.len() {
            if any_present(matrix.values(index)) {
                sink(self, matrix.take_row(index))?;
            }
        }
        Ok(())
    }

    /// Adds notes about byte `at` of the query. `labels` are those of the row they are about.
    fn add_notes(&mut self, at: usize, notes: NoteSet, labels: &[PairId]) {
        let name = self.names.value_of(labels, self.metadata[0]);
        self.notes.add_all(&self.plan.query, at, notes, name);
    }

    /// Fails if the caller has canceled the query.
    fn check_cancel(&self) -> Result<(), QueryError> {
        proto::throttle::point();
        if self.cancel.load(Ordering::Relaxed) { Err(QueryError::Canceled) } else { Ok(()) }
    }

    /// Counts samples that were read. `counts.peak` is the size of the largest series.
    fn count_read(&mut self, counts: SampleCounts) {
        let SampleCounts { total, read, peak } = counts;
        self.counts.read += read;
        self.counts.total += total;
        self.counts.peak = self.counts.peak.max(self.live + peak);
    }

    /// Counts samples that are held from now on, and fails if they cross the limit.
    fn charge(&mut self, samples: usize) -> Result<(), QueryError> {
        self.live = self.live.saturating_add(samples);
        self.counts.peak = self.counts.peak.max(self.live);
        self.check_samples(0)?;
        if let Some(memory) = self.memory
            && self.live > self.paid
        {
            let more = (self.live - self.paid).max(SAMPLES_AT_ONCE);
            memory.take(more.saturating_mul(SAMPLE_BYTES))?;
            self.paid += more;
        }
        Ok(())
    }

    /// Fails if holding `more` samples would cross the limit.
    fn check_samples(&self, more: usize) -> Result<(), QueryError> {
        let samples_max = self.plan.options.samples_max;
        if self.live.saturating_add(more) > samples_max {
            return Err(too_many_samples(samples_max));
        }
        Ok(())
    }

    /// Fails if holding one more row of this grid would cross the limit.
    fn check_row(&self, grid: Grid) -> Result<(), QueryError> {
        self.check_samples(grid.count)
    }

    /// Stops counting the samples of a matrix.
    fn release(&mut self, matrix: &Matrix) {
        self.live = self.live.saturating_sub(matrix.samples());
    }
}
