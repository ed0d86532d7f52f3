//! Instant selectors: the latest sample within the lookback, at each step.

use std::sync::Arc;

use super::each_series::Seen;
use super::mixed::Output;
use super::windows::Windows;
use super::{Run, Sink, is_present};
use crate::error::QueryError;
use crate::plan::Grid;
use crate::queryable::{Columns, SeriesSet};
use crate::syntax::{Extension, Selector, TimeShift};

/// Computes a number from the sample at an index.
pub(super) type SampleNumber = fn(&Columns, usize) -> f64;

impl<'q> Run<'q> {
    pub(super) fn selected(&self, selector: &Selector) -> &'q SeriesSet {
        &self.sets[self.plan.request_of(selector)]
    }

    /// The windows that end at the steps of a grid, moved by `offset` and `@`.
    pub(super) fn windows(&self, shift: &TimeShift, grid: Grid, width: i64) -> Windows<'q> {
        Windows {
            first_end: self.plan.shifted(shift, grid.start_ms),
            step: if shift.at.is_some() { 0 } else { grid.step_ms },
            count: grid.count,
            width,
            reach: None,
            cancel: self.cancel,
        }
    }

    /// Streams an instant selector at byte `at` of the query.
    pub(super) fn selector_rows(
        &mut self,
        selector: &Selector,
        grid: Grid,
        at: usize,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        match selector.extension {
            Some(Extension::Smoothed) => self.smoothed_rows(selector, grid, at, sink),
            Some(Extension::Anchored) | None => self.instant_rows(selector, grid, None, sink),
        }
    }

    /// Streams the samples that an instant selector finds, or a number computed from each.
    pub(super) fn instant_rows(
        &mut self,
        selector: &Selector,
        grid: Grid,
        number: Option<SampleNumber>,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let windows = self.windows(&selector.shift, grid, self.plan.options.lookback_ms);
        self.each_series(
            selector,
            &windows,
            Seen::Latest,
            &|_, columns, _, out| latest(columns, &windows, number, out),
            &mut |run, row, _| sink(run, row),
        )
    }
}

/// Sets each step to the latest sample of its window. Returns whether there is any.
fn latest(
    columns: &Columns,
    windows: &Windows<'_>,
    number: Option<SampleNumber>,
    out: Output<'_>,
) -> bool {
    let mut any = false;
    sweep_latest(columns, windows, |step, last| {
        let value = columns.values[last];
        if !is_present(value) {
            return;
        }
        any = true;
        if let Some(number) = number {
            out.values[step] = number(columns, last);
            return;
        }
        out.values[step] = value;
        if let Some(histogram) = columns.histograms.get(last) {
            out.histograms.set(step, Arc::clone(histogram));
        }
    });
    any
}

/// Calls `visit` with each step that sees a sample, and with the index of the latest one. A value
/// that is downsampled is seen as long as it stands for, if that is longer than the lookback.
fn sweep_latest(columns: &Columns, windows: &Windows<'_>, mut visit: impl FnMut(usize, usize)) {
    let timestamps = &columns.timestamps;
    if columns.resolutions_ms.is_empty() {
        return windows.sweep(timestamps, |step, range| visit(step, range.end - 1));
    }
    let mut seen = 0;
    for step in 0..windows.count {
        let end = windows.end(step);
        seen += timestamps[seen..].iter().take_while(|time| **time <= end).count();
        let Some(last) = seen.checked_sub(1) else { continue };
        let time_ms = timestamps[last];
        let is_recent = time_ms > end.saturating_sub(windows.width);
        if is_recent || end < next_value_ms(time_ms, columns.resolution_ms(last)) {
            visit(step, last);
        }
    }
}

/// When the value after a downsampled one is due: at the end of the next window. A value's own time
/// may be before the end of its window.
fn next_value_ms(time_ms: i64, resolution_ms: i64) -> i64 {
    let Some(window) = time_ms.checked_div_euclid(resolution_ms) else { return time_ms };
    window.saturating_add(2).saturating_mul(resolution_ms) - 1
}
