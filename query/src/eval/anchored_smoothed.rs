//! The modifiers `anchored` and `smoothed`: which functions take such ranges, and the values of
//! such selectors outside of functions.

use std::ops::Range;
use std::sync::Arc;

use proto::histogram::CounterResetHint;

use super::kernels::{Point, ends, interpolated};
use super::mixed::interpolated_histogram;
use super::windows::{Reach, Windows};
use super::{ABSENT, Row, Run, Sink, Value, Values, any_present, put};
use crate::annotations::{Note, NoteSet};
use crate::error::QueryError;
use crate::functions::Function;
use crate::histogram_column::HistogramColumn;
use crate::plan::Grid;
use crate::queryable::Columns;
use crate::syntax::{Expr, ExprKind, Extension, Selector};

const ANCHORED_FUNCTIONS: [&str; 5] = ["changes", "delta", "increase", "rate", "resets"];
const SMOOTHED_FUNCTIONS: [&str; 3] = ["delta", "increase", "rate"];

/// Fails if a function does not take an `anchored` or `smoothed` range that it is called with.
pub(super) fn check_arguments(function: &Function, args: &[Expr]) -> Result<(), QueryError> {
    for arg in args {
        let ExprKind::Range { selector, .. } = &arg.without_parens().kind else { continue };
        let (extension, allowed) = match selector.extension {
            None => continue,
            Some(kind @ Extension::Anchored) => (kind, &ANCHORED_FUNCTIONS[..]),
            Some(kind @ Extension::Smoothed) => (kind, &SMOOTHED_FUNCTIONS[..]),
        };
        if !allowed.contains(&function.name) {
            let allowed = allowed.join(", ");
            let name = function.name;
            return Err(QueryError::execution(format!(
                "{extension} modifier can only be used with: {allowed} - not with {name}"
            )));
        }
    }
    Ok(())
}

/// The samples `seen` by the only window, with one at each end of the window.
pub(super) fn samples_with_ends(
    columns: &Columns,
    seen: Range<usize>,
    windows: &Windows<'_>,
    reach: Reach,
) -> Result<Columns, QueryError> {
    if !columns.histograms.is_empty() {
        let extension = if reach.smoothed { Extension::Smoothed } else { Extension::Anchored };
        let text = format!("{extension} modifier is not supported with histograms");
        return Err(QueryError::execution(text));
    }
    let ends = ends(windows, 0, reach, columns, seen, false);
    let mut out = Columns::default();
    out.push(windows.start(0), ends.left);
    out.append(columns, ends.inner);
    out.push(windows.end(0), ends.right);
    Ok(out)
}

impl Run<'_> {
    /// Streams a `smoothed` instant selector at byte `at` of the query.
    pub(super) fn smoothed_rows(
        &mut self,
        selector: &Selector,
        grid: Grid,
        at: usize,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let reach = Reach { lookback: self.plan.options.lookback_ms, smoothed: true };
        let windows = Windows { reach: Some(reach), ..self.windows(&selector.shift, grid, 0) };
        let mut values = vec![ABSENT; grid.count];
        self.selected_ranges(selector, windows, &mut |run, row| {
            let mut histograms = HistogramColumn::default();
            let mut notes = NoteSet::default();
            let _histograms = run.account.reserve(windows.histogram_bytes(row.columns))?;
            for step in 0..grid.count {
                run.advance(1)?;
                let visible = windows.visible(reach, step, &row.columns.timestamps);
                let value = smoothed(row.columns, visible, windows.end(step), &mut notes);
                put(value, step, &mut values, &mut histograms);
            }
            run.add_notes(at, notes, row.labels);
            if !any_present(&values) {
                return Ok(());
            }
            let values = Values::Borrowed(&mut values);
            sink(run, Row { labels: row.labels, drop_name: row.drop_name, values, histograms })
        })
    }
}

/// The value at `time` on the line between the `visible` samples around it, or the last one before
/// if none follows.
fn smoothed(
    columns: &Columns,
    visible: Range<usize>,
    time: i64,
    notes: &mut NoteSet,
) -> Option<Value> {
    let histograms = visible.clone().filter(|at| columns.histograms.get(*at).is_some()).count();
    if histograms > 0 && histograms < visible.len() {
        notes.add(Note::MixedKinds);
        return None;
    }
    let next = columns.timestamps.partition_point(|t| *t < time);
    let before = next.checked_sub(1).filter(|at| visible.contains(at));
    if !visible.contains(&next) {
        return before.map(|before| match value_at(columns, before) {
            // The hint compares the histogram with its neighbours, which are not in the result.
            Value::Histogram(mut histogram) => {
                Arc::make_mut(&mut histogram).counter_reset_hint = CounterResetHint::Unknown;
                Value::Histogram(histogram)
            }
            float => float,
        });
    }
    let next_ms = columns.timestamps[next];
    if next_ms == time {
        return Some(value_at(columns, next));
    }
    let before = before?;
    match (columns.histograms.get(before), columns.histograms.get(next)) {
        (Some(from), Some(to)) => {
            let from = Point { time_ms: columns.timestamps[before], value: from.as_ref() };
            let to = Point { time_ms: next_ms, value: to.as_ref() };
            interpolated_histogram(from, to, time, notes).map(Value::from)
        }
        _ => {
            let from = Point::at(columns, before);
            Some(Value::Float(interpolated(from, Point::at(columns, next), time, false)))
        }
    }
}

fn value_at(columns: &Columns, at: usize) -> Value {
    match columns.histograms.get(at) {
        Some(histogram) => Value::Histogram(Arc::clone(histogram)),
        None => Value::Float(columns.values[at]),
    }
}
