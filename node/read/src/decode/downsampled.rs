//! Reads a series of which some copies are downsampled.
//!
//! A downsampled value stands for a window of time: 5 minutes or an hour. [`windows`] chooses
//! between the copies of a window.

mod counters;
mod instants;
mod positions;
mod rates;
mod windows;

use std::ops::Range;
use std::sync::Arc;

use query::{Aggregate, Columns};
use storage::ChunkView;
use storage::chunk::{Aggregates, ChunkError, ENCODING_AGGREGATES};

use super::samples::{
    RESERVED_SAMPLES_MAX, Replica, SampleSpec, decode, forget_hints, is_ascending, read_raw,
};
use super::shortcuts::run_length_max;
use crate::context::{Notice, QuerySlot, ReadError, TimeRange};
use windows::{ChosenShares, WindowChoice, WindowShare};

pub(crate) use rates::read_for_rate;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// Every value in a range, without extra values at its edges.
    Range,
    /// The latest value at each step, for an instant selector; see [`instants`].
    Instant,
    /// A range and the windows at its edges; see [`rates`].
    Rate,
}

impl ReadPurpose {
    /// The time range to read from a copy with this resolution. A rate needs whole windows.
    fn reach(self, times: TimeRange, resolution_ms: i64) -> TimeRange {
        if self != ReadPurpose::Rate || resolution_ms == 0 {
            return times;
        }
        let TimeRange { start_ms, end_ms } = times;
        TimeRange {
            start_ms: start_ms.saturating_sub(start_ms.rem_euclid(resolution_ms)),
            // A range that ends on a window boundary needs nothing of the window that begins there.
            end_ms: counters::end_of_window(end_ms.saturating_sub(1), resolution_ms).max(end_ms),
        }
    }
}

/// A series' downsampled chunks from one block, sorted by time. They do not overlap.
pub struct Downsampled<'c> {
    /// The length of a window.
    pub resolution_ms: i64,
    pub chunks: Vec<ChunkView<'c>>,
}

/// The values of one copy of a series, strictly ascending by time. Variables call it a `source`.
#[derive(Default)]
struct DecodedCopy {
    resolution_ms: i64,
    /// The index of the server that scraped it; `None` for raw samples of several servers.
    replica: Option<usize>,
    values: Columns,
    /// The time of each chunk's first value, and that of its first raw sample.
    firsts_ms: Vec<(i64, i64)>,
    /// For [`Aggregate::Counter`]: the counter at each value. Unlike `values`, it can reset.
    counters: Vec<f64>,
    /// For [`Aggregate::Counter`]: the index of each chunk's first value.
    chunk_starts: Vec<usize>,
    /// For [`Aggregate::Counter`]: the time ranges in which downsampled chunks hide a reset. For
    /// histograms, each range extends to the end of its chunk.
    with_resets: Vec<TimeRange>,
    /// For [`Aggregate::Counter`]: the ends of histogram chunks that may hide a reset which their
    /// means do not show, each with the mean count of its window.
    doubtful_ends: Vec<(i64, f64)>,
    /// The number of raw samples behind each timestamp, not counting stale markers and NaN.
    counts: Vec<(i64, f64)>,
    /// The ends of the windows that have a count, but whose histograms Thanos has lost.
    lost_ms: Vec<i64>,
}

/// Appends the samples of a series that has downsampled copies, including a value up to one window
/// before the start. For a counter, `replicas` must hold only one server.
///
/// # Errors
/// A chunk is damaged, or the query was canceled.
pub(crate) fn read_downsampled(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    reading: ReadPurpose,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    read_with_runs(replicas, wanted, reading, &rates::Runs::default(), slot, columns)
}

/// Like [`read_downsampled`], but a counter also keeps the first and last raw sample of each run.
fn read_with_runs(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    reading: ReadPurpose,
    runs: &rates::Runs,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let SampleSpec { times: TimeRange { start_ms, end_ms }, aggregate, .. } = *wanted;
    let shows_instants = reading == ReadPurpose::Instant && aggregate != Aggregate::Counter;
    let mut sources = Vec::new();
    let mut samples = 0;
    for (number, replica) in replicas.iter().enumerate() {
        for copy in &replica.downsampled {
            let reach = reading.reach(wanted.times, copy.resolution_ms);
            // Only an instant selector needs the chunk after the end of the range.
            let mut chunks = copy.chunks.clone();
            chunks.retain(|chunk| shows_instants || chunk.min_ms <= reach.end_ms);
            let source =
                DecodedCopy::of_downsampled(&Downsampled { chunks, ..*copy }, aggregate, slot)?;
            samples += source.values.samples();
            slot.hold_decoded(samples)?;
            slot.note(source.has_loss_near(wanted.times).then_some(Notice::LostWindows));
            sources.push(DecodedCopy { replica: Some(number), ..source });
        }
    }
    let window_ms = sources.iter().map(|source| source.resolution_ms).max().unwrap_or(0).max(1);
    let mut with_raw = (0..replicas.len()).filter(|number| !replicas[*number].raw.is_empty());
    if let Some(first) = with_raw.next() {
        // Read the whole first window, so that the choice of its copy does not depend on the start.
        let times = TimeRange { start_ms: start_ms.saturating_sub(window_ms), end_ms };
        let mut raw = Columns::default();
        read_raw(replicas, &SampleSpec { times, ..*wanted }, slot, &mut raw)?;
        forget_hints(&mut raw, 0);
        let replica = with_raw.next().is_none().then_some(first);
        sources.push(DecodedCopy { replica, ..DecodedCopy::of_raw(raw, aggregate) });
    }
    let ChosenShares { shares, has_conflict } =
        WindowChoice { sources: &sources, wanted: *wanted, reading, window_ms }.choose();
    columns.reserve_downsampled(shares.iter().map(|share| share.values.len()).sum());
    if shows_instants {
        // A value is visible until the end of the next window.
        let times = TimeRange { start_ms: start_ms.saturating_sub(2 * window_ms), end_ms };
        instants::append(&sources, &shares, times, columns);
    } else if aggregate == Aggregate::Counter {
        slot.note(counters::append(&sources, shares, wanted.times, reading, runs, columns));
    } else {
        append(&sources, shares, wanted.times, reading, columns);
    }
    slot.note(has_conflict.then_some(Notice::Conflict));
    Ok(())
}

fn append(
    sources: &[DecodedCopy],
    shares: Vec<WindowShare>,
    times: TimeRange,
    reading: ReadPurpose,
    columns: &mut Columns,
) {
    for WindowShare { source, values, .. } in shares {
        let times = reading.reach(times, sources[source].resolution_ms);
        columns.append(&sources[source].values, sources[source].standing_in(values, times));
    }
}

impl DecodedCopy {
    /// Narrows `values` to the indexes in `times`, or at most one window before its start.
    fn standing_in(&self, values: Range<usize>, times: TimeRange) -> Range<usize> {
        let all = &self.values.timestamps[values.clone()];
        let end = all.partition_point(|time_ms| *time_ms <= times.end_ms);
        let is_early = |time_ms: &i64| time_ms.saturating_add(self.resolution_ms) < times.start_ms;
        values.start + all[..end].partition_point(is_early)..values.start + end
    }

    /// A lost window affects results from its own start until the end of the next window.
    fn has_loss_near(&self, times: TimeRange) -> bool {
        let start_ms = times.start_ms.saturating_sub(2 * self.resolution_ms);
        let near = start_ms..=times.end_ms.saturating_add(self.resolution_ms);
        self.lost_ms.iter().any(|time_ms| near.contains(time_ms))
    }

    /// Records the windows that have a count but are missing from `part`, an aggregate of a chunk.
    fn note_losses(&mut self, counts: &Columns, part: &Columns) {
        if part.len() < counts.len() {
            let is_lost = |time_ms: &&i64| part.timestamps.binary_search(time_ms).is_err();
            self.lost_ms.extend(counts.timestamps.iter().filter(is_lost));
        }
    }

    fn count_in(&self, window: i64, window_ms: i64) -> u64 {
        let start_ms = window.saturating_mul(window_ms);
        let later = &self.counts[self.counts.partition_point(|it| it.0 < start_ms)..];
        let within = later.iter().take_while(|it| it.0 < start_ms.saturating_add(window_ms));
        within.map(|it| it.1).sum::<f64>() as u64
    }

    /// The earliest possible time of a raw sample behind value `at`.
    fn first_ms(&self, at: usize) -> i64 {
        let time_ms = self.values.timestamps[at];
        let into_window_ms = time_ms.checked_rem_euclid(self.values.resolution_ms(at));
        match self.firsts_ms.binary_search_by_key(&time_ms, |(value_ms, _)| *value_ms) {
            Ok(found) => self.firsts_ms[found].1,
            Err(_) => time_ms.saturating_sub(into_window_ms.unwrap_or(0)),
        }
    }

    /// The index of the last value in the window that contains `time_ms`.
    fn last_of_window(&self, time_ms: i64, window_ms: i64) -> Option<usize> {
        let times = &self.values.timestamps;
        let end_ms = counters::end_of_window(time_ms, window_ms);
        let last = times.partition_point(|time| *time <= end_ms).checked_sub(1)?;
        (times[last] > end_ms.saturating_sub(window_ms)).then_some(last)
    }

    fn of_raw(samples: Columns, aggregate: Aggregate) -> DecodedCopy {
        let mut source = DecodedCopy::default();
        source.count_raw(&samples);
        match aggregate {
            Aggregate::Counter => source.add_counter(&samples),
            _ => source.values = samples,
        }
        source
    }

    fn of_downsampled(
        copy: &Downsampled<'_>,
        aggregate: Aggregate,
        slot: &QuerySlot,
    ) -> Result<DecodedCopy, ReadError> {
        let resolution_ms = copy.resolution_ms;
        let mut source = DecodedCopy { resolution_ms, ..DecodedCopy::default() };
        let spans = copy.chunks.iter().map(|chunk| chunk.max_ms.abs_diff(chunk.min_ms));
        let windows = spans.fold(0, u64::saturating_add) / resolution_ms.max(1) as u64;
        let room = RESERVED_SAMPLES_MAX.min(windows as usize) + 4 * copy.chunks.len();
        source.values.reserve_downsampled(room);
        source.counts.reserve(room);
        source.counters.reserve(if aggregate == Aggregate::Counter { room } else { 0 });
        for chunk in &copy.chunks {
            slot.check()?;
            if chunk.encoding != ENCODING_AGGREGATES {
                // Thanos left raw chunks in some downsampled blocks.
                source.add_raw(&whole(Some(*chunk), "samples")?, aggregate);
                continue;
            }
            let parts = Aggregates::of(*chunk)?;
            let counts = whole(parts.count, "count")?;
            source
                .counts
                .extend(counts.timestamps.iter().copied().zip(counts.values.iter().copied()));
            match aggregate {
                // A deletion may leave only windows that Thanos has lost.
                _ if parts.min.is_none() && parts.sum.and(parts.counter).is_none() => {
                    source.lost_ms.extend(&counts.timestamps);
                }
                Aggregate::Counter => source.add_counter_windows(&parts, &counts)?,
                _ => source.add_windows(&parts, &counts, aggregate)?,
            }
            slot.hold_decoded(source.values.samples())?;
        }
        Ok(source)
    }

    fn is_next(&self, time_ms: i64) -> bool {
        self.values.timestamps.last().is_none_or(|last| *last < time_ms)
    }

    fn count_raw(&mut self, samples: &Columns) {
        let all = samples.timestamps.iter().zip(&samples.values);
        self.counts.extend(all.filter(|(_, value)| !value.is_nan()).map(|(time, _)| (*time, 1.0)));
    }

    fn add_raw(&mut self, samples: &Columns, aggregate: Aggregate) {
        self.count_raw(samples);
        if aggregate == Aggregate::Counter {
            return self.add_counter(samples);
        }
        for (at, time_ms) in samples.timestamps.iter().enumerate() {
            if self.is_next(*time_ms) {
                self.values.append(samples, at..at + 1);
            }
        }
    }

    fn add_counter_windows(
        &mut self,
        parts: &Aggregates<'_>,
        counts: &Columns,
    ) -> Result<(), ReadError> {
        let counter = whole(parts.counter, "counter")?;
        self.add_counter(&counter);
        // Check only histograms from Thanos. Our chunks have a first raw sample and no reset.
        if counter.histograms.get(0).is_none() || counter.len() > counts.len() {
            return Ok(());
        }
        let sums = whole(parts.sum, "sum")?;
        self.find_hidden_reset(&counter, &sums, counts);
        self.note_losses(counts, &counter);
        self.note_losses(counts, &sums);
        Ok(())
    }

    fn add_windows(
        &mut self,
        parts: &Aggregates<'_>,
        counts: &Columns,
        aggregate: Aggregate,
    ) -> Result<(), ReadError> {
        let (part, is_mean) = match aggregate {
            Aggregate::Min if parts.min.is_some() => (parts.min, false),
            Aggregate::Max if parts.max.is_some() => (parts.max, false),
            Aggregate::Sum => (parts.sum, false),
            // Native histograms have neither a minimum nor a maximum.
            Aggregate::Min | Aggregate::Max | Aggregate::Average | Aggregate::Counter => {
                (parts.sum, true)
            }
        };
        let values = whole(part, "sum")?;
        let no_count = || ChunkError::Aggregate("count for each window");
        if values.len() != counts.len() && values.histograms.get(0).is_none() {
            return Err(no_count().into());
        }
        self.note_losses(counts, &values);
        let is_plain = run_length_max() > 0
            && values.histograms.is_empty()
            && values.timestamps == counts.timestamps
            && is_ascending(&values.timestamps);
        let mut counted = counts.timestamps.iter().zip(&counts.values);
        for (at, time_ms) in values.timestamps.iter().enumerate() {
            let (_, &count) = counted.find(|(ms, _)| *ms == time_ms).ok_or_else(no_count)?;
            if !self.is_next(*time_ms) {
                continue;
            }
            // For a Thanos histogram, `first_ms` is the time of a window, not of a raw sample.
            if at == 0
                && let Some(first_ms) = parts.first_ms()
                && (first_ms < *time_ms || first_ms == *time_ms && count <= 1.0)
            {
                self.firsts_ms.push((*time_ms, first_ms));
            }
            let divisor = if is_mean { count } else { 1.0 };
            match values.histograms.get(at) {
                Some(sum) => {
                    let mut mean = Arc::clone(sum);
                    Arc::make_mut(&mut mean).divide(divisor);
                    self.values.push_histogram(*time_ms, mean);
                }
                None => self.values.push(*time_ms, values.values[at] / divisor),
            }
            self.values.mark_downsampled(count, self.resolution_ms);
            if is_plain {
                let base = self.values.len();
                let counts = &counts.values[at + 1..];
                self.values.append(&values, at + 1..values.len());
                self.values.mark_all_downsampled(counts.iter().copied(), self.resolution_ms);
                let means = self.values.values[base..].iter_mut().zip(counts).filter(|_| is_mean);
                means.for_each(|(sum, count)| *sum /= count);
                break;
            }
        }
        Ok(())
    }
}

/// Decodes a whole chunk. If the chunk is missing, the error reports the aggregate `name`.
pub(super) fn whole(
    chunk: Option<ChunkView<'_>>,
    name: &'static str,
) -> Result<Columns, ChunkError> {
    let mut samples = Columns::default();
    decode(chunk.ok_or(ChunkError::Aggregate(name))?, TimeRange::ALWAYS, &mut samples)?;
    Ok(samples)
}

#[cfg(test)]
pub mod tests;
