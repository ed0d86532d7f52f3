//! Keeps the steps of a range query, so that a later query need only evaluate the others.

use std::sync::Arc;

use super::partial::{Context, Partial, State};
use super::stitch::Stitch;
use crate::annotations::Annotations;
use crate::dictionary::Interner;
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::matrix::Matrix;
use crate::plan::{Grid, Plan};
use crate::queryable::Memory;
use crate::result::{QueryResult, ResultValue};
use crate::row::{Row, RowLabels, Values, any_present};

/// A copy of the result of a range query, without the labels of its input.
#[derive(Debug)]
pub struct KeptSteps {
    grid: Grid,
    matrix: Matrix,
    names: Interner,
    notes: Annotations,
}

impl KeptSteps {
    /// `None` if it needs more than `bytes_max`, or if its annotations belong to no single step.
    /// The plan must have [independent steps](Plan::has_independent_steps).
    pub fn of(plan: &Plan, result: &QueryResult, bytes_max: usize) -> Option<KeptSteps> {
        let ResultValue::Matrix { grid, matrix } = &result.value else { return None };
        if !result.notes.are_divisible(plan.evaluates_only_steps()) || bytes_of(matrix) > bytes_max
        {
            return None;
        }
        let (matrix, names) = copy(matrix, &result.names, 0..grid.count);
        let kept = KeptSteps { grid: *grid, matrix, names, notes: result.notes.clone() };
        (kept.bytes() <= bytes_max).then_some(kept)
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        size_of::<KeptSteps>() + bytes_of(&self.matrix) + self.names.bytes() + self.notes.bytes()
    }

    /// How many of the first steps of a plan it has, if samples from `changed_ms` on have changed.
    /// The plan must be of the same query.
    pub fn reusable(&self, plan: &Plan, changed_ms: Option<i64>) -> usize {
        let Some(first) = self.position_of(plan.grid) else { return 0 };
        // In another range, only a step that is evaluated can show that an annotation still holds.
        let wanted =
            plan.grid.count - usize::from(self.notes.has_texts() && plan.grid != self.grid);
        let count = wanted.min(self.grid.count - first);
        let Some(changed_ms) = changed_ms else { return count };
        let mut unchanged = 0;
        let mut changed = count;
        while unchanged < changed {
            let step = unchanged.midpoint(changed);
            match plan.last_read_ms(step) < changed_ms {
                true => unchanged = step + 1,
                false => changed = step,
            }
        }
        unchanged
    }

    /// The result of a plan, from its first `reused` steps and the `fresh` result of the others.
    /// `None` if those lack an annotation that may belong to a reused step.
    pub fn join(
        &self,
        plan: &Plan,
        reused: usize,
        fresh: Option<QueryResult>,
        memory: Option<Arc<dyn Memory>>,
    ) -> Result<Option<QueryResult>, QueryError> {
        let Some(first) = self.position_of(plan.grid) else { return Ok(None) };
        let grid = Grid { count: reused, ..plan.grid };
        let is_repeated = |it: &QueryResult| it.notes.repeat(&self.notes);
        let notes = if grid == self.grid {
            self.notes.clone()
        } else if !self.notes.has_texts() || fresh.as_ref().is_some_and(is_repeated) {
            self.notes.of_steps(grid.start_ms..=grid.end_ms())
        } else {
            return Ok(None);
        };
        let (matrix, names) = copy(&self.matrix, &self.names, first..first + reused);
        let mut stitch = Stitch::new(plan, memory);
        stitch.add(0, partial(ResultValue::Matrix { grid, matrix }, names, notes))?;
        if let Some(QueryResult { value, names, notes, .. }) = fresh {
            stitch.add(reused, partial(value, names, notes))?;
        }
        stitch.finish().into_result(plan).map(Some)
    }

    /// The number of its step with which a grid begins.
    fn position_of(&self, grid: Grid) -> Option<usize> {
        let Grid { start_ms, step_ms, count } = self.grid;
        let later_ms = grid.start_ms.checked_sub(start_ms)?;
        let first = usize::try_from(later_ms / step_ms).ok()?;
        (grid.step_ms == step_ms && later_ms % step_ms == 0 && first < count).then_some(first)
    }
}

fn partial(value: ResultValue, names: Interner, notes: Annotations) -> Partial {
    Partial { state: State::Value(value), context: Context { names, notes, ..Context::default() } }
}

fn bytes_of(matrix: &Matrix) -> usize {
    let histograms = (0..matrix.len()).map(|row| matrix.histograms(row)).map(|column| {
        column.bytes() + if column.is_empty() { 0 } else { matrix.steps() * size_of::<usize>() }
    });
    matrix.len() * matrix.steps() * size_of::<f64>()
        + matrix.row_bytes()
        + histograms.sum::<usize>()
}

/// The series that have a value at some of these steps, with a dictionary of their own.
fn copy(matrix: &Matrix, names: &Interner, steps: std::ops::Range<usize>) -> (Matrix, Interner) {
    let mut copied = Matrix::new(steps.len());
    let mut own = Interner::default();
    for row in 0..matrix.len() {
        proto::throttle::point();
        let values = &matrix.values(row)[steps.clone()];
        if !any_present(values) {
            continue;
        }
        let pairs = matrix.labels(row).iter().map(|pair| names.pair(*pair));
        let labels = RowLabels::from_iter(pairs.map(|(name, value)| own.intern(name, value)));
        let mut histograms = HistogramColumn::default();
        histograms.append(0, matrix.histograms(row), steps.clone());
        let values = Values::Owned(values.into());
        copied.push(Row { labels: &labels, drop_name: matrix.drop_name(row), values, histograms });
    }
    (copied, own)
}

#[cfg(test)]
mod tests;
