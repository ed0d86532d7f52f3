//! Makes a downsampled series visible to an instant selector for as long as it had raw samples.
//!
//! The engine sees a value from its timestamp until the next value is due. By that rule alone, a
//! series would appear a window too late, and overlap its successors for up to two windows.

use std::ops::Range;

use proto::{STALE_NAN_BITS, is_stale};
use query::Columns;

use super::DecodedCopy;
use super::windows::{ShareExtent, WindowShare};
use crate::context::TimeRange;
use crate::decode::ha_pairs::LOOKBACK_MS;

/// Downsampled values without a gap.
struct WindowRun {
    first_ms: i64,
    samples: f64,
}

impl WindowRun {
    /// Estimates the time of the stale marker that downsampling dropped: one scrape interval after
    /// the last sample.
    fn stale_ms(&self, last_ms: i64) -> Option<i64> {
        let interval_ms = last_ms.saturating_sub(self.first_ms) as f64 / (self.samples - 1.0);
        let is_scraped = (1.0..LOOKBACK_MS as f64).contains(&interval_ms);
        is_scraped.then(|| last_ms.saturating_add(interval_ms as i64))
    }
}

/// Appends the values within `times`. Each run gets an extra value at its start, and ends like a
/// raw series, with a stale marker or after the lookback.
pub(super) fn append(
    sources: &[DecodedCopy],
    shares: &[WindowShare],
    times: TimeRange,
    out: &mut Columns,
) {
    let mut output = InstantWriter { base: out.len(), columns: out, times };
    let mut all = shares.iter().flat_map(|share| steps(&sources[share.source], share)).peekable();
    let mut open: Option<WindowRun> = None;
    // The engine sees the last raw sample until this time.
    let mut raw_until_ms = i64::MIN;
    while let Some((source, plain)) = all.next() {
        let values = &source.values;
        let at = plain.end;
        if !plain.is_empty() {
            if let Some(run) = &mut open {
                run.samples += plain.clone().map(|at| values.count(at)).sum::<f64>();
            }
            output.append(values, plain);
        }
        let time_ms = values.timestamps[at];
        if values.resolution_ms(at) == 0 {
            output.push(values, at, time_ms, 0);
            let seen_ms = if is_stale(values.values[at]) { 0 } else { LOOKBACK_MS };
            raw_until_ms = time_ms.saturating_add(seen_ms);
            open = None;
            continue;
        }
        let mut run = open.take().unwrap_or_else(|| {
            let first_ms = source.first_ms(at);
            let shown_ms = first_ms.max(raw_until_ms);
            if shown_ms < time_ms {
                output.push(values, at, shown_ms, source.resolution_ms);
            }
            WindowRun { first_ms, samples: 0.0 }
        });
        run.samples += values.count(at);
        let next_ms = all.peek().map_or(i64::MAX, |(source, next)| source.first_ms(next.start));
        if next_ms <= time_ms.saturating_add(LOOKBACK_MS) {
            output.push(values, at, time_ms, source.resolution_ms);
            open = Some(run);
            continue;
        }
        output.push(values, at, time_ms, 0);
        if let Some(stale_ms) = run.stale_ms(time_ms).filter(|ms| output.takes(*ms)) {
            output.columns.push(stale_ms, f64::from_bits(STALE_NAN_BITS));
        }
    }
}

/// Splits a share into ranges of values that only continue a run. The value at each range's `end`
/// may begin or end a run, so the caller must check it.
fn steps<'s>(
    source: &'s DecodedCopy,
    share: &WindowShare,
) -> impl Iterator<Item = (&'s DecodedCopy, Range<usize>)> {
    let times = &source.values.timestamps;
    let Range { start, end } = share.values;
    let mut from = start;
    std::iter::from_fn(move || {
        let time_ms = times[..end].get(from)?;
        let mut until = from;
        if from > start && share.extent != ShareExtent::Window {
            // Only a new chunk can show a gap between two regular windows.
            let chunk =
                source.firsts_ms.get(source.firsts_ms.partition_point(|it| it.0 < *time_ms));
            let before = times[..end].partition_point(|ms| chunk.is_none_or(|it| *ms < it.0));
            until = from.max(before - 1);
        }
        Some((source, std::mem::replace(&mut from, until + 1)..until))
    })
}

struct InstantWriter<'c> {
    columns: &'c mut Columns,
    /// Where the samples of this series begin.
    base: usize,
    times: TimeRange,
}

impl InstantWriter<'_> {
    fn takes(&self, time_ms: i64) -> bool {
        (self.times.start_ms..=self.times.end_ms).contains(&time_ms)
            && self.columns.timestamps[self.base..].last().is_none_or(|last| *last < time_ms)
    }

    fn append(&mut self, values: &Columns, some: Range<usize>) {
        let times = &values.timestamps[some.clone()];
        let end = times.partition_point(|time_ms| *time_ms <= self.times.end_ms);
        let first = times[..end].partition_point(|time_ms| !self.takes(*time_ms));
        self.columns.append(values, some.start + first..some.start + end);
    }

    /// Appends value `at` at `time_ms`. With a resolution of 0, it expires like a raw sample.
    fn push(&mut self, values: &Columns, at: usize, time_ms: i64, resolution_ms: i64) {
        if !self.takes(time_ms) {
            return;
        }
        match values.histograms.get(at) {
            Some(histogram) => self.columns.push_histogram(time_ms, histogram.clone()),
            None => self.columns.push(time_ms, values.values[at]),
        }
        if resolution_ms > 0 {
            self.columns.mark_downsampled(values.count(at), resolution_ms);
        }
    }
}
