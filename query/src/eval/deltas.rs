//! rate, increase and irate of a series of deltas: each sample is the increase since the previous
//! one. Nothing is extrapolated, so the increases of adjoining windows add up exactly.

use std::sync::Arc;

use proto::FloatHistogram;

use super::kernels::{Call, Scratch, seconds};
use super::mixed::Output;
use super::mixed::downsampled::{self, Temporality};
use super::windows::Windows;
use super::{Matrix, Row, RowLabels, Run, SAME_LABELSET, Scalar, Sink, calls, present_mut};
use crate::dictionary::PairId;
use crate::error::QueryError;
use crate::functions::Window;
use crate::queryable::Columns;
use crate::syntax::Selector;

/// Whether a function treats deltas in its own way.
pub(super) fn concerns(function: Window) -> bool {
    matches!(function, Window::Rate | Window::Increase | Window::Irate)
}

/// Fills `out` with the value at each step.
pub(super) fn compute(call: &Call, columns: &Columns, scratch: &mut Scratch, out: Output<'_>) {
    // `anchored` and `smoothed` would add a delta from outside of the window.
    let windows = Windows { reach: None, ..call.windows };
    if call.function == Window::Irate {
        return last_by_distance(&windows, columns, out);
    }
    let Output { values, histograms, notes } = out;
    let params = [Scalar::Constant(0.0), Scalar::Constant(0.0)];
    let sum = Call { function: Window::Sum, windows, params, ..*call };
    calls::compute_window(&sum, columns, scratch, Output { values, histograms, notes });
    if call.function == Window::Rate {
        let width = seconds(windows.width);
        for (step, value) in present_mut(values) {
            *value /= width;
            if let Some(sum) = histograms.take(step) {
                histograms.set(step, divided(sum, width));
            }
        }
    }
    if downsampled::concerns(call, columns) {
        let out = Output { values, histograms, notes };
        downsampled::interpolate(call, columns, Temporality::Delta, &mut scratch.parts, out);
    }
}

/// The last delta of each window, by its distance from the one before it.
fn last_by_distance(windows: &Windows<'_>, columns: &Columns, out: Output<'_>) {
    let times = &columns.timestamps;
    windows.sweep(times, |step, range| {
        if range.len() < 2 {
            return;
        }
        let last = range.end - 1;
        let distance = seconds(times[last].saturating_sub(times[last - 1]));
        out.values[step] = columns.values[last] / distance;
        if let Some(histogram) = columns.histograms.get(last) {
            out.histograms.set(step, divided(Arc::clone(histogram), distance));
        }
    });
}

fn divided(mut histogram: Arc<FloatHistogram>, divisor: f64) -> Arc<FloatHistogram> {
    Arc::make_mut(&mut histogram).divide(divisor);
    histogram
}

impl Run<'_> {
    pub(super) fn is_delta(&self, labels: &[PairId]) -> bool {
        self.delta.is_some_and(|delta| labels.contains(&delta))
    }

    /// Whether a selector has found both deltas and other series.
    pub(super) fn mixes_temporalities(&self, selector: &Selector) -> bool {
        if self.delta.is_none() {
            return false;
        }
        let batches = self.selected(selector).batches.iter();
        let mut are_deltas = batches
            .flat_map(|batch| (0..batch.len()).map(|index| self.is_delta(batch.labels(index))));
        are_deltas.next().is_some_and(|first| are_deltas.any(|is_delta| is_delta != first))
    }

    /// Keeps a row without the label of deltas.
    pub(super) fn keep_unmarked(
        &mut self,
        matrix: &mut Matrix,
        row: Row<'_>,
    ) -> Result<(), QueryError> {
        let labels = row.labels.iter().copied().filter(|pair| Some(*pair) != self.delta);
        let labels: RowLabels = labels.collect();
        self.keep(matrix, Row { labels: &labels, ..row })
    }

    /// A sender that changes its temporality continues a counter in another series. The increases
    /// of the two are added, or the windows around the change would fail the query.
    pub(super) fn emit_added(
        &mut self,
        matrix: Matrix,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let added = matrix.add_equal_labels().map_err(|_| QueryError::execution(SAME_LABELSET))?;
        self.forward(added, &mut |run, row| run.emit_renamed(row, sink))
    }
}
