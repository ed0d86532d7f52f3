//! Facts about the samples of a series, found once for all its windows.

use std::ops::Range;

use proto::histogram::CounterResetHint;

use super::Kinds;
use crate::queryable::Columns;

pub(super) struct History {
    /// How many histograms come before each sample, and before the end. May be empty without any.
    histograms_before: Vec<usize>,
    /// Indices of the samples before which the counter was reset or the kind changed, ascending.
    resets: Vec<usize>,
    /// Whether all histograms have the same schema and none is a gauge.
    pub uniform_counters: bool,
}

impl History {
    /// To find the resets takes a look at all buckets; without `with_resets` there are none.
    pub(super) fn of(columns: &Columns, with_resets: bool) -> History {
        if columns.histograms.is_empty() && columns.start_timestamps.is_empty() {
            // Without an early end the loop is vectorised.
            let falls = || columns.values.array_windows().fold(false, |any, [a, b]| any | (b < a));
            let resets = if with_resets && falls() { resets(columns) } else { Vec::new() };
            return History { histograms_before: Vec::new(), resets, uniform_counters: true };
        }
        let mut histograms_before = Vec::with_capacity(columns.len() + 1);
        let mut count = 0;
        for at in 0..=columns.len() {
            histograms_before.push(count);
            count += usize::from(columns.histograms.get(at).is_some());
        }
        let mut histograms = (0..columns.len()).filter_map(|at| columns.histograms.get(at));
        let schema = columns.histograms.first().map(|histogram| histogram.schema);
        History {
            histograms_before,
            resets: if with_resets { resets(columns) } else { Vec::new() },
            uniform_counters: histograms.all(|histogram| {
                Some(histogram.schema) == schema
                    && histogram.counter_reset_hint != CounterResetHint::Gauge
            }),
        }
    }

    /// Whether all samples are floats without start timestamps, and there is no reset.
    pub(super) fn is_plain(&self) -> bool {
        self.histograms_before.is_empty() && self.resets.is_empty()
    }

    pub(super) fn kinds(&self, range: &Range<usize>) -> Kinds {
        if self.histograms_before.is_empty() {
            return Kinds::Floats;
        }
        match self.histograms_before[range.end] - self.histograms_before[range.start] {
            0 => Kinds::Floats,
            all if all == range.len() => Kinds::Histograms,
            _ => Kinds::Both,
        }
    }

    /// The resets between two samples of a range, each as the index of the later one.
    pub(super) fn resets(&self, range: &Range<usize>) -> &[usize] {
        let from = self.resets.partition_point(|at| *at <= range.start);
        let to = self.resets.partition_point(|at| *at < range.end);
        &self.resets[from..to.max(from)]
    }
}

fn resets(columns: &Columns) -> Vec<usize> {
    (1..columns.len()).filter(|at| is_reset(columns, *at)).collect()
}

/// Whether the counter was reset before sample `at`.
fn is_reset(columns: &Columns, at: usize) -> bool {
    if restarted(columns, at) {
        return true;
    }
    match (columns.histograms.get(at - 1), columns.histograms.get(at)) {
        (None, None) => columns.values[at] < columns.values[at - 1],
        (Some(before), Some(now)) => now.is_reset_after(before),
        _ => true,
    }
}

/// Whether the start timestamps show a reset before sample `at`.
pub(super) fn restarted(columns: &Columns, at: usize) -> bool {
    let start_before = columns.start_timestamp(at - 1);
    let time_before = columns.timestamps[at - 1];
    let start = columns.start_timestamp(at);
    let time = columns.timestamps[at];
    if start == 0 || start == start_before || start >= time || start < time_before {
        return false;
    }
    if start > time_before || start_before > time_before {
        return start > time_before;
    }
    // A start at the time of the previous sample means deltas, each counted from zero. It tells
    // nothing if the previous sample has no start of its own.
    start_before != 0 && start_before != time_before
}
