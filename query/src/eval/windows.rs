//! The windows of a selector or subquery: one for each step.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::queryable::Columns;

/// Number of samples after which a computation checks again whether the query was canceled.
pub(super) const SAMPLES_PER_LOOK: usize = 64 << 10;

/// Windows of the same width. Each includes its end, but not its start. All times are milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows<'q> {
    /// End of the first window.
    pub first_end: i64,
    /// From one end to the next; 0 if `@` fixes the time.
    pub step: i64,
    pub count: usize,
    pub width: i64,
    /// Set for `anchored` and `smoothed` ranges.
    pub reach: Option<Reach>,
    pub cancel: &'q AtomicBool,
}

/// An `anchored` range also sees the last sample at or before the start of its window. A `smoothed`
/// one also sees the first sample at or after the end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reach {
    /// Greatest distance of such a sample from the window.
    pub lookback: i64,
    pub smoothed: bool,
}

/// Where the windows begin or end among the samples. It mostly moves as far as the last time.
#[derive(Default)]
struct Edge {
    at: usize,
    stride: usize,
}

impl Edge {
    /// Moves behind all samples up to a time, which is not before that of the last call.
    #[inline(always)]
    fn pass(&mut self, timestamps: &[i64], time_ms: i64) -> usize {
        let is_passed = |at: usize| timestamps.get(at).is_some_and(|ms| *ms <= time_ms);
        let from = self.at;
        if self.stride > 2 && is_passed(from + self.stride - 2) {
            self.at += self.stride - 1;
        }
        while is_passed(self.at) {
            self.at += 1;
        }
        self.stride = self.at - from;
        self.at
    }
}

impl Windows<'_> {
    /// The first time that any window may see.
    pub(super) fn first_seen(&self) -> i64 {
        let before = self.reach.map_or(0, |reach| reach.lookback);
        self.start(0).saturating_sub(before).saturating_add(1)
    }

    /// The last time that any window may see.
    pub(super) fn last_seen(&self) -> i64 {
        let after = self.reach.filter(|reach| reach.smoothed).map_or(0, |reach| reach.lookback);
        self.last_end().saturating_add(after)
    }

    #[inline]
    pub(super) fn end(&self, index: usize) -> i64 {
        self.first_end.saturating_add(self.step.saturating_mul(index as i64))
    }

    /// The time before the first one that belongs to the window.
    #[inline]
    pub(super) fn start(&self, index: usize) -> i64 {
        self.end(index).saturating_sub(self.width)
    }

    pub(super) fn last_end(&self) -> i64 {
        self.end(self.count.saturating_sub(1))
    }

    /// Calls `visit` with each window that sees samples, and with their indices. If the query is
    /// canceled it ends early, and the query must fail later.
    #[inline]
    pub(super) fn sweep(&self, timestamps: &[i64], mut visit: impl FnMut(usize, Range<usize>)) {
        let mut shown = 0;
        let mut starts = Edge::default();
        let mut ends = Edge::default();
        let mut end = self.first_end;
        // `visit` is inlined only if it is called in one place.
        for index in 0..self.count {
            let seen = match self.reach {
                Some(reach) => self.reached(reach, index, timestamps),
                None => {
                    let low = starts.pass(timestamps, end.saturating_sub(self.width));
                    let high = ends.pass(timestamps, end);
                    (low < high).then_some(low..high)
                }
            };
            end = end.saturating_add(self.step);
            let Some(range) = seen else { continue };
            if self.is_canceled(&mut shown, range.len()) {
                return;
            }
            visit(index, range);
        }
    }

    /// These windows, extended to see a downsampled value that stands for the time of their end.
    pub(super) fn with_next_value(&self, columns: &Columns) -> Self {
        let resolution_ms = columns.resolutions_ms.iter().copied().max().unwrap_or(0);
        // The previous value may lie anywhere in the previous window.
        let more_ms = resolution_ms.saturating_mul(2);
        Windows {
            first_end: self.first_end.saturating_add(more_ms),
            width: self.width.saturating_add(more_ms),
            reach: None,
            ..*self
        }
    }

    /// Memory of the histograms that a function may make of a series: one for each window that
    /// sees samples.
    pub(super) fn histogram_bytes(&self, columns: &Columns) -> usize {
        if columns.histograms.is_empty() {
            return 0;
        }
        let mut windows = 0usize;
        let seeing =
            if columns.resolutions_ms.is_empty() { *self } else { self.with_next_value(columns) };
        seeing.sweep(&columns.timestamps, |_, _| windows += 1);
        windows.saturating_mul(columns.histograms.largest_bytes())
    }

    /// Counts the samples of the next window, and checks the flag after each [`SAMPLES_PER_LOOK`].
    #[inline]
    fn is_canceled(&self, shown: &mut usize, samples: usize) -> bool {
        *shown += samples;
        if *shown < SAMPLES_PER_LOOK {
            return false;
        }
        *shown = 0;
        proto::throttle::point();
        self.cancel.load(Ordering::Relaxed)
    }

    /// All samples within reach of window `index`, of which it sees only the nearest.
    pub(super) fn visible(&self, reach: Reach, index: usize, timestamps: &[i64]) -> Range<usize> {
        let before = self.start(index).saturating_sub(reach.lookback);
        let last = self.end(index).saturating_add(if reach.smoothed { reach.lookback } else { 0 });
        timestamps.partition_point(|t| *t <= before)..timestamps.partition_point(|t| *t <= last)
    }

    /// The samples that window `index` sees: none if all are at or before its start, or all after
    /// its end.
    fn reached(&self, reach: Reach, index: usize, timestamps: &[i64]) -> Option<Range<usize>> {
        let start = self.start(index);
        let end = self.end(index);
        let visible = self.visible(reach, index, timestamps);
        let inside = timestamps.partition_point(|t| *t <= start);
        let first = inside.saturating_sub(1).max(visible.start);
        let last = match reach.smoothed {
            false => visible.end,
            true => (timestamps.partition_point(|t| *t < end) + 1).min(visible.end),
        };
        let known = last > inside && timestamps[first] <= end;
        known.then_some(first..last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static NEVER: AtomicBool = AtomicBool::new(false);

    #[test]
    fn a_canceled_query_sees_few_more_samples() {
        let timestamps: Vec<i64> = (0..10_000).collect();
        for reach in [None, Some(Reach { lookback: 5, smoothed: false })] {
            let cancel = AtomicBool::new(false);
            let first_end = 10_000;
            let width = 20_000;
            let windows =
                Windows { first_end, step: 0, count: 11_000, width, reach, cancel: &cancel };
            let mut samples_after = 0;
            windows.sweep(&timestamps, |step, range| {
                if step == 100 {
                    cancel.store(true, Ordering::Relaxed);
                } else if step > 100 {
                    samples_after += range.len();
                }
            });
            assert!(samples_after <= SAMPLES_PER_LOOK, "{samples_after} {reach:?}");
        }
    }

    #[test]
    fn windows_are_open_on_the_left_and_closed_on_the_right() {
        let windows =
            Windows { first_end: 10, step: 10, count: 3, width: 10, reach: None, cancel: &NEVER };
        let mut seen = Vec::new();
        windows.sweep(&[0, 5, 10, 20, 21], |i, range| seen.push((i, range)));
        assert_eq!(seen, [(0, 1..3), (1, 3..4), (2, 4..5)]);
    }

    #[test]
    fn windows_that_stand_still_all_see_the_same() {
        let windows =
            Windows { first_end: 10, step: 0, count: 2, width: 10, reach: None, cancel: &NEVER };
        let mut seen = Vec::new();
        windows.sweep(&[1, 2, 30], |i, range| seen.push((i, range)));
        assert_eq!(seen, [(0, 0..2), (1, 0..2)]);
    }

    #[test]
    fn windows_that_reach_see_the_samples_next_to_them() {
        for (timestamps, anchored, smoothed) in [
            (&[4, 6, 8, 15, 22, 24][..], Some(2..4), Some(2..5)),
            (&[5, 15, 26], Some(1..2), Some(1..2)),
            (&[10, 20, 21], Some(0..2), Some(0..2)),
            (&[8, 25], None, Some(0..2)),
            (&[8, 10], None, None),
            (&[22, 24], None, None),
        ] {
            assert_eq!(seen_with_reach(false, timestamps), anchored, "{timestamps:?} anchored");
            assert_eq!(seen_with_reach(true, timestamps), smoothed, "{timestamps:?} smoothed");
        }
    }

    fn seen_with_reach(smoothed: bool, timestamps: &[i64]) -> Option<Range<usize>> {
        let reach = Some(Reach { lookback: 5, smoothed });
        let windows =
            Windows { first_end: 20, step: 0, count: 1, width: 10, reach, cancel: &NEVER };
        let mut seen = None;
        windows.sweep(timestamps, |_, range| seen = Some(range));
        seen
    }
}
