//! The results of the pieces of a query, and how those of a leg's shards are combined.
//!
//! Each piece has a dictionary of its own, so that the labels of its input are freed with it.

use super::aggregate::Fold;
use super::{Reservation, Run, SAMPLE_BYTES, Sink};
use crate::annotations::Annotations;
use crate::dictionary::{Interner, PairId};
use crate::error::QueryError;
use crate::matrix::Matrix;
use crate::plan::{Grid, Leg, LegKind, Plan, Role};
use crate::result::{QueryResult, ResultValue, SampleCounts};
use crate::row::{ABSENT, Row, RowLabels, is_present};
use crate::syntax::Expr;

/// The result of evaluating one plan, or several shards of one leg.
pub struct Partial {
    pub(super) state: State,
    pub(super) context: Context,
}

pub(super) enum State {
    Value(ResultValue),
    Rows(Matrix),
    Fold(Box<Fold>),
}

/// What a result has beside its values.
#[derive(Default)]
pub(super) struct Context {
    pub names: Interner,
    pub notes: Annotations,
    pub counts: SampleCounts,
    /// The number of evaluations that it comes from.
    pub pieces: usize,
}

/// Moves labels from one dictionary to another.
pub(super) struct Translation<'t> {
    from: Interner,
    to: &'t mut Interner,
    known: Vec<Option<PairId>>,
}

/// The result of a leg, until the evaluation of the root gets to it.
pub(super) struct Input<'q> {
    expr: &'q Expr,
    leg: &'q Leg,
    state: Option<State>,
}

impl Translation<'_> {
    pub(super) fn labels(&mut self, labels: &[PairId]) -> RowLabels {
        let translated = labels.iter().map(|pair| {
            *self.known[*pair as usize].get_or_insert_with(|| {
                let (name, value) = self.from.pair(*pair);
                self.to.intern(name, value)
            })
        });
        translated.collect()
    }
}

impl Context {
    /// Adds the annotations and counts of another piece, and translates the labels of its values.
    pub(super) fn merge(&mut self, other: Context) -> Translation<'_> {
        self.notes.merge(other.notes);
        self.counts.total += other.counts.total;
        self.counts.read += other.counts.read;
        self.counts.peak = self.counts.peak.max(other.counts.peak);
        self.pieces += other.pieces;
        let known = vec![None; other.names.pairs_len()];
        Translation { from: other.names, to: &mut self.names, known }
    }

    /// Makes the result of a leg's shard part of this context.
    fn adopt(&mut self, partial: Partial) -> State {
        let mut state = match &partial.state {
            State::Fold(fold) => State::Fold(Box::new(fold.emptied())),
            State::Rows(rows) => State::Rows(Matrix::new(rows.steps())),
            State::Value(_) => unreachable!("a leg has rows or a fold"),
        };
        state.merge(partial.state, &mut self.merge(partial.context));
        state
    }
}

impl State {
    fn merge(&mut self, other: State, translation: &mut Translation<'_>) {
        match (self, other) {
            (State::Fold(fold), State::Fold(other)) => fold.merge(*other, translation),
            (State::Rows(rows), State::Rows(mut other)) => {
                for index in 0..other.len() {
                    let row = other.take_row(index);
                    rows.push(Row { labels: &translation.labels(row.labels), ..row });
                }
            }
            _ => unreachable!("all shards of a leg have rows, or all have a fold"),
        }
    }
}

impl Partial {
    /// Adds a shard to the earlier ones of its leg.
    #[must_use]
    pub fn added_to(self, earlier: Option<Partial>) -> Partial {
        let Some(Partial { mut state, mut context }) = earlier else {
            let mut context = Context::default();
            return Partial { state: context.adopt(self), context };
        };
        state.merge(self.state, &mut context.merge(self.context));
        Partial { state, context }
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        let values = match &self.state {
            State::Fold(fold) => fold.bytes(),
            State::Rows(matrix)
            | State::Value(
                ResultValue::Vector { matrix, .. } | ResultValue::Matrix { matrix, .. },
            ) => matrix.samples() * SAMPLE_BYTES + matrix.row_bytes(),
            State::Value(ResultValue::Ranges { series }) => {
                series.iter().map(|series| series.columns.samples() * SAMPLE_BYTES).sum()
            }
            State::Value(ResultValue::Scalar { .. } | ResultValue::String { .. }) => 0,
        };
        values + self.context.names.bytes()
    }

    /// The result of the query, if `plan` is all of it.
    pub fn into_result(self, plan: &Plan) -> Result<QueryResult, QueryError> {
        let State::Value(value) = self.state else {
            return Err(QueryError::execution("the plan computes only a part of its query"));
        };
        let Context { names, notes, counts: samples, pieces } = self.context;
        let (warnings, infos) = notes.clone().into_texts();
        let workers = plan.options.workers;
        Ok(QueryResult {
            value,
            names,
            notes,
            warnings,
            infos,
            samples,
            timings: None,
            workers,
            pieces,
            more_stats: serde_json::Map::new(),
        })
    }
}

impl<'q> Input<'q> {
    /// `results` are in the order of the plan's legs.
    pub(super) fn of_legs(
        plan: &'q Plan,
        results: Vec<Partial>,
        context: &mut Context,
    ) -> Vec<Input<'q>> {
        let Role::Root(legs) = &plan.role else { return Vec::new() };
        let inputs = legs.iter().zip(results).map(|(leg, result)| Input {
            expr: leg.replaces(plan),
            leg,
            state: Some(context.adopt(result)),
        });
        inputs.collect()
    }
}

impl Run<'_> {
    /// Evaluates a leg over the series of one shard.
    pub(super) fn leg(&mut self, leg: &Leg) -> Result<State, QueryError> {
        let expr = leg.expr(self.plan);
        if leg.kind == LegKind::Fold
            && let Some(fold) = self.fold(expr, leg.grid, &mut Reservation::default())?
        {
            return Ok(State::Fold(fold));
        }
        let mut rows = self.collect(expr, leg.grid)?;
        if leg.kind == LegKind::Absent && rows.len() == 0 {
            self.keep_empty(&mut rows, &[], false)?;
        }
        Ok(State::Rows(rows))
    }

    /// The index of the input that is the value of an expression, if a leg has computed that.
    pub(super) fn input_of(&self, expr: &Expr) -> Option<usize> {
        self.inputs.iter().position(|input| std::ptr::eq(input.expr, expr))
    }

    pub(super) fn stream_input(
        &mut self,
        index: usize,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let Input { expr, leg, ref mut state } = self.inputs[index];
        match state.take().filter(|_| leg.grid == grid) {
            Some(State::Rows(rows)) if leg.kind == LegKind::Absent => {
                self.emit_rows(in_all_rows(rows), sink)
            }
            Some(State::Rows(rows)) if leg.kind == LegKind::Counts => {
                self.emit_rows(rows.add_equal_labels().expect("counts are floats"), sink)
            }
            Some(State::Fold(fold)) => self.emit_fold(fold, expr, grid, sink),
            Some(State::Rows(rows)) => self.emit_rows(rows, sink),
            Some(State::Value(_)) | None => {
                Err(QueryError::execution("a part of the query was computed for other times"))
            }
        }
    }
}

/// The first row, with only the steps at which all rows have a value.
fn in_all_rows(mut rows: Matrix) -> Matrix {
    for step in 0..rows.steps() {
        if !(0..rows.len()).all(|row| is_present(rows.at(row, step))) {
            rows.values_mut(0)[step] = ABSENT;
        }
    }
    rows.reordered(&[0])
}
