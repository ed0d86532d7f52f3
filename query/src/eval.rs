//! Evaluation of a plan over the selected series: pure computation, one series at a time.
//!
//! Every vector expression *streams rows*: one series with its value at each step of the grid.
//! Functions map rows and aggregations fold them into dense accumulators. Only operations that
//! need all series at once (joins, sorting, topk) collect them into a [`Matrix`].

mod absent;
mod account;
mod aggregate;
mod anchored_smoothed;
mod binary;
mod calls;
mod deltas;
mod each_series;
mod groups;
mod histogram;
mod info;
mod join;
mod kept;
mod kernels;
mod labels;
mod means;
mod mixed;
mod names;
mod partial;
mod ranges;
mod scalars;
mod selectors;
mod sets;
mod sort;
mod stitch;
mod windows;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use proto::labels::TEMPORALITY_LABEL;

use crate::annotations::{Annotations, NoteSet};
use crate::dictionary::{Interner, NameId, PAIR_BYTES, PairId};
use crate::engine::Selected;
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::matrix::{LabelTable, Matrix, row_bytes};
use crate::plan::{Grid, Plan, QueryKind, Role, too_many_samples};
use crate::queryable::SeriesSet;
use crate::result::{ResultValue, SampleCounts};
use crate::row::{
    ABSENT, Row, RowLabels, Value, ValueRef, Values, any_present, is_present, present, present_mut,
    put,
};
use crate::syntax::{Expr, ExprKind, Type};
use account::{Account, Reservation};
pub use kept::KeptSteps;
pub use partial::Partial;
use partial::{Context, Input, State};
use scalars::Scalar;
pub use stitch::Stitch;
use windows::SAMPLES_PER_LOOK;

/// Labels that describe the metric. Operations whose result is a new metric drop them.
pub(crate) const METADATA_LABELS: [&str; 4] =
    ["__name__", "__type__", "__unit__", TEMPORALITY_LABEL];

const SAME_LABELSET: &str = "vector cannot contain metrics with the same labelset";

/// Memory of a sample in a matrix or a range, at most.
const SAMPLE_BYTES: usize = 16;

type Sink<'s> = dyn FnMut(&mut Run<'_>, Row<'_>) -> Result<(), QueryError> + 's;

struct Run<'q> {
    plan: &'q Plan,
    /// The selected series of each request of the plan.
    sets: &'q [SeriesSet],
    inputs: Vec<Input<'q>>,
    names: Interner,
    notes: Annotations,
    cancel: &'q AtomicBool,
    /// Samples held in matrices and accumulators now.
    live: usize,
    /// Counts all memory that grows with the query, before it is allocated.
    account: &'q Account,
    /// Bytes of the rows in matrices now, without their samples.
    live_row_bytes: usize,
    /// Values that were computed since the last look at `cancel`.
    unchecked: usize,
    counts: SampleCounts,
    /// Ids of [`METADATA_LABELS`].
    metadata: [NameId; METADATA_LABELS.len()],
    /// The label of deltas, if any selected series has it.
    delta: Option<PairId>,
    /// See [`names::mixes_types`].
    mixes_types: bool,
}

/// Evaluates a plan over the selected series, and over the `inputs` that its legs have computed.
pub(crate) fn evaluate(
    plan: &Plan,
    selected: Selected,
    inputs: Vec<Partial>,
    cancel: &AtomicBool,
) -> Result<Partial, QueryError> {
    let Selected { sets, dictionary, memory } = selected;
    let account = &Account::new(memory);
    let mut context = Context { names: dictionary.into_interner(), ..Context::default() };
    let inputs = Input::of_legs(plan, inputs, &mut context);
    let Context { mut names, notes, counts, pieces } = context;
    let mixes_types = names::mixes_types(&sets, !inputs.is_empty(), &names);
    let metadata = METADATA_LABELS.map(|name| names.intern_name(name));
    let delta = names.delta_pair();
    let mut run = Run {
        plan,
        sets: &sets,
        inputs,
        names,
        notes,
        cancel,
        live: 0,
        account,
        live_row_bytes: 0,
        unchecked: 0,
        counts,
        metadata,
        delta,
        mixes_types,
    };
    for warning in sets.iter().flat_map(|set| &set.warnings) {
        run.notes.add_source_warning(warning);
    }
    for info in sets.iter().flat_map(|set| &set.infos) {
        run.notes.add_source_info(info);
    }
    let state = match &plan.role {
        Role::Root(_) => State::Value(run.root()?),
        Role::Leg(leg) => run.leg(leg)?,
    };
    // A canceled sweep over windows ends early without an error.
    run.check_cancel()?;
    let Run { names, notes, counts, .. } = run;
    Ok(Partial { state, context: Context { names, notes, counts, pieces: pieces + 1 } })
}

impl Run<'_> {
    fn root(&mut self) -> Result<ResultValue, QueryError> {
        let expr = self.plan.root();
        let grid = self.plan.grid;
        if self.plan.is_subquery() {
            let matrix = self.collect(expr, grid)?;
            return Ok(ResultValue::Matrix { grid, matrix: self.merged(matrix)? });
        }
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
                let _memory = self.reserve_row(grid)?;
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
        if let Some(index) = self.input_of(expr) {
            return self.stream_input(index, grid, sink);
        }
        if self.plan.may_collide(expr, self.mixes_types) {
            let mut matrix = Matrix::new(grid.count);
            self.stream_node(expr, grid, &mut |run, row| run.keep(&mut matrix, row))?;
            let matrix = self.merged(matrix)?;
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
        let _memory = self.reserve_row(grid)?;
        let mut values = vec![ABSENT; grid.count];
        self.stream(expr, Grid::instant(grid.start_ms), &mut |run, row| {
            run.advance(grid.count)?;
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

    fn collect(&mut self, expr: &Expr, grid: Grid) -> Result<Matrix, QueryError> {
        let mut matrix = Matrix::new(grid.count);
        self.stream(expr, grid, &mut |run, row| run.keep(&mut matrix, row))?;
        Ok(matrix)
    }

    /// Adds a row to a matrix, unless that crosses the limit on samples or memory.
    fn keep(&mut self, matrix: &mut Matrix, row: Row<'_>) -> Result<(), QueryError> {
        self.charge(row.values.len() + row.histograms.samples())?;
        self.charge_rows(row_bytes(1, row.labels.len()))?;
        matrix.push(row);
        Ok(())
    }

    /// Like [`Run::keep`], for a row without values.
    fn keep_empty(
        &mut self,
        matrix: &mut Matrix,
        labels: &[PairId],
        drop_name: bool,
    ) -> Result<(), QueryError> {
        self.charge(matrix.steps())?;
        self.charge_rows(row_bytes(1, labels.len()))?;
        matrix.push_empty(labels, drop_name);
        Ok(())
    }

    /// The id of a label that the query makes. It stays in memory until the query ends.
    fn make_label(&mut self, name: NameId, value: &str) -> Result<PairId, QueryError> {
        self.advance(value.len())?;
        if let Some(pair) = self.names.find_value(name, value) {
            return Ok(pair);
        }
        self.account.take(PAIR_BYTES + value.len())?;
        Ok(self.names.intern_value(name, value))
    }

    /// Streams the rows of a matrix and no longer counts its samples.
    fn forward(&mut self, matrix: Matrix, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        self.release(&matrix);
        self.emit_rows(matrix, sink)
    }

    fn emit_rows(&mut self, mut matrix: Matrix, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        for index in 0..matrix.len() {
            self.advance(matrix.steps())?;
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

    /// Counts the values that a loop computes, and checks for cancellation after many.
    #[inline]
    fn advance(&mut self, values: usize) -> Result<(), QueryError> {
        self.unchecked = self.unchecked.saturating_add(values);
        if self.unchecked < SAMPLES_PER_LOOK {
            return Ok(());
        }
        self.unchecked = 0;
        self.check_cancel()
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
        self.account.take(samples.saturating_mul(SAMPLE_BYTES))
    }

    /// Stops counting samples.
    fn discharge(&mut self, samples: usize) {
        let samples = samples.min(self.live);
        self.live -= samples;
        self.account.give_back(samples * SAMPLE_BYTES);
    }

    /// Counts the bytes that rows of a matrix take beside their samples.
    fn charge_rows(&mut self, bytes: usize) -> Result<(), QueryError> {
        self.live_row_bytes += bytes;
        self.account.take(bytes)
    }

    /// Fails if holding `more` samples would cross the limit.
    fn check_samples(&self, more: usize) -> Result<(), QueryError> {
        let samples_max = self.plan.options.samples_max;
        if self.live.saturating_add(more) > samples_max {
            return Err(too_many_samples(samples_max));
        }
        Ok(())
    }

    /// Reserves the buffer for one row of this grid. Fails if that would cross a limit.
    fn reserve_row(&self, grid: Grid) -> Result<Reservation, QueryError> {
        self.reserve_steps(grid, SAMPLE_BYTES)
    }

    /// Like [`Run::reserve_row`], with so many bytes for each step.
    fn reserve_steps(&self, grid: Grid, bytes: usize) -> Result<Reservation, QueryError> {
        self.check_samples(grid.count)?;
        self.account.reserve(grid.count.saturating_mul(bytes))
    }

    /// Reserves a new histogram for each step of a row that has one. The row itself may have the
    /// same histogram at many steps.
    #[inline]
    fn reserve_copies(&self, histograms: &HistogramColumn) -> Result<Reservation, QueryError> {
        self.account.reserve(histograms.bytes())
    }

    /// Stops counting a matrix.
    fn release(&mut self, matrix: &Matrix) {
        self.discharge(matrix.samples());
        let bytes = matrix.row_bytes().min(self.live_row_bytes);
        self.live_row_bytes -= bytes;
        self.account.give_back(bytes);
    }
}
