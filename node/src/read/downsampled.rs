//! Reads a series of which some copies are downsampled.
//!
//! A downsampled value stands for a window of time: 5 minutes or an hour. Each window comes from
//! one copy: that with the most raw samples, and of equal ones that with the best resolution. Where
//! the query clips a window, the resolution decides first.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use proto::histogram::{CounterResetHint, FloatHistogram};
use query::{Aggregate, Columns};
use storage::chunk::{Aggregates, ChunkError, ENCODING_AGGREGATES};
use storage::{ChunkView, resolution_rank};

use super::samples::{Replica, Wanted, decode, forget_hints, read_copies};
use super::sources::TimeRange;
use super::{QuerySlot, ReadError};

/// The chunks of one block, sorted by time. They do not overlap.
pub struct Downsampled<'c> {
    /// The time that each value stands for, in milliseconds.
    pub resolution_ms: i64,
    /// The chunks.
    pub chunks: Vec<ChunkView<'c>>,
}

/// The values of one copy, strictly ascending.
#[derive(Default)]
struct Source {
    resolution_ms: i64,
    values: Columns,
    /// For [`Aggregate::Counter`]: the counter at each value. It may start again, and `values` do
    /// not.
    counters: Vec<f64>,
    /// Times, each with the number of raw samples that it stands for. Aggregates leave out stale
    /// markers and NaN, so these never count.
    counts: Vec<(i64, f64)>,
}

/// The values of a source in one window.
struct Share {
    window: i64,
    source: usize,
    values: Range<usize>,
    /// Raw samples behind them.
    count: u64,
}

/// Appends the wanted samples of what one server scraped. Begins with the last value that stands
/// for a time after the start.
///
/// # Errors
/// A chunk is damaged, or the query was canceled.
pub fn read_downsampled(
    replica: &Replica<'_>,
    wanted: &Wanted,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let Wanted { times: TimeRange { start_ms, end_ms }, aggregate, resolution_max_ms } = *wanted;
    let resolutions = replica.downsampled.iter().map(|copy| copy.resolution_ms);
    let window_ms = resolutions.max().unwrap_or(0).max(1);
    let mut sources = Vec::new();
    for copy in &replica.downsampled {
        sources.push(Source::of_downsampled(copy, aggregate, slot)?);
    }
    if !replica.raw.is_empty() {
        // The whole first window: whether it has raw samples must not depend on the start.
        let times = TimeRange { start_ms: start_ms.saturating_sub(window_ms), end_ms };
        let mut raw = Columns::default();
        read_copies(replica.raw.iter().copied(), times, slot, &mut raw)?;
        forget_hints(&mut raw, 0);
        sources.push(Source::of_raw(raw, aggregate));
    }
    let mut shares = shares(&sources, window_ms);
    let first_whole = start_ms.saturating_sub(1).div_euclid(window_ms).saturating_add(1);
    let whole_windows = first_whole..end_ms.saturating_add(1).div_euclid(window_ms);
    shares.sort_by_key(|share| {
        let resolution_ms = sources[share.source].resolution_ms;
        let rank = resolution_rank(resolution_ms, resolution_max_ms);
        // Chunks outside of the query were not fetched, so a finer copy may only seem to have less.
        let comparable = if whole_windows.contains(&share.window) { share.count } else { 0 };
        (share.window, Reverse(comparable), rank, Reverse(share.count))
    });
    shares.dedup_by_key(|share| share.window);
    let is_counter = aggregate == Aggregate::Counter;
    let mut joint = Joint::default();
    let mut total = HistogramTotal::default();
    for Share { source, values, .. } in shares {
        let Source { resolution_ms, values: own, .. } = &sources[source];
        for at in values.clone() {
            let time_ms = own.timestamps[at];
            if time_ms.saturating_add(*resolution_ms) < start_ms || time_ms > end_ms {
                continue;
            }
            if let Some(histogram) = own.histograms.get(at).filter(|_| is_counter) {
                // A reset splits a window. Its parts would seem to be a shorter interval.
                let is_split = *resolution_ms > 0
                    && at + 1 < values.end
                    && own.timestamps[at + 1].div_euclid(*resolution_ms)
                        == time_ms.div_euclid(*resolution_ms)
                    && total.last.is_some();
                let histogram = total.next(histogram);
                if !is_split {
                    columns.append(own, at..at + 1);
                    columns.histograms.set(columns.len() - 1, histogram);
                }
                continue;
            }
            columns.append(own, at..at + 1);
            if is_counter {
                joint.add(&sources, source, at, columns);
            }
        }
    }
    Ok(())
}

/// Cuts the values of all sources into windows.
fn shares(sources: &[Source], window_ms: i64) -> Vec<Share> {
    let mut shares = Vec::new();
    for (source, Source { values, counts, .. }) in sources.iter().enumerate() {
        let mut end = 0;
        let windows =
            values.timestamps.chunk_by(|a, b| a.div_euclid(window_ms) == b.div_euclid(window_ms));
        for times in windows {
            let start = end;
            end += times.len();
            let window = times[0].div_euclid(window_ms);
            let later = &counts[counts.partition_point(|c| c.0.div_euclid(window_ms) < window)..];
            let within = later.iter().take_while(|c| c.0.div_euclid(window_ms) == window);
            let count = within.map(|c| c.1).sum::<f64>() as u64;
            shares.push(Share { window, source, values: start..end, count });
        }
    }
    shares
}

/// Joins counters of different sources, whose sums of increases begin at different values.
#[derive(Default)]
struct Joint {
    /// Source and index of the last value, and the value in the answer.
    last: Option<(usize, usize, f64)>,
    /// What the answer has more than the source.
    more: f64,
}

impl Joint {
    /// Corrects the float that was just appended.
    fn add(&mut self, sources: &[Source], source: usize, at: usize, columns: &mut Columns) {
        let Some(value) = columns.values.last_mut() else { return };
        if let Some((other, before, total)) = self.last
            && other != source
        {
            let increase = sources[other].increase_to(before, &sources[source], at);
            self.more = total + increase - *value;
        }
        *value += self.more;
        self.last = Some((source, at, *value));
    }
}

/// Makes a counter of histograms go on over its resets, as one of floats does.
#[derive(Default)]
struct HistogramTotal {
    /// The last histogram, and the total up to it.
    last: Option<(Arc<FloatHistogram>, Arc<FloatHistogram>)>,
    /// The total before the last reset.
    before: Option<Arc<FloatHistogram>>,
}

impl HistogramTotal {
    fn next(&mut self, histogram: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
        if histogram.counter_reset_hint == CounterResetHint::Gauge {
            self.before = None;
        } else if let Some((last, total)) = self.last.take()
            && histogram.is_reset_after(&last)
        {
            self.before = Some(total);
        }
        // Custom and exponential buckets cannot be added. Such a change stays a reset.
        let sum = self.before.as_deref().cloned().and_then(|mut sum| {
            sum.add(histogram).ok()?;
            Some(Arc::new(FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..sum }))
        });
        let total = sum.unwrap_or_else(|| Arc::clone(histogram));
        self.last = Some((Arc::clone(histogram), Arc::clone(&total)));
        total
    }
}

/// The increase of a counter, which starts again at 0 if it fell.
fn increase(from: f64, to: f64) -> f64 {
    if to >= from { to - from } else { to }
}

impl Source {
    /// The increase from a value of this source to one of another. Inside a chunk counters go on
    /// over restarts, so only one source with values on both sides tells the increase. The last
    /// values of a window stand for the same moment, whatever their times.
    fn increase_to(&self, from: usize, other: &Source, to: usize) -> f64 {
        let window_ms = self.resolution_ms.max(other.resolution_ms).max(1);
        let since_ms = self.values.timestamps[from];
        if let Some(before) = other.last_of_window(since_ms, window_ms) {
            return other.values.values[to] - other.values.values[before];
        }
        let to_ms = other.values.timestamps[to];
        let ends =
            self.last_of_window(to_ms, window_ms).zip(other.last_of_window(to_ms, window_ms));
        if let Some((own_end, other_end)) = ends {
            let until_end = self.values.values[own_end] - self.values.values[from];
            let behind = other.values.values[other_end] - other.values.values[to];
            return (until_end - behind).max(0.0);
        }
        increase(self.counters[from], other.counters[to])
    }

    /// The last value in the window of a time.
    fn last_of_window(&self, time_ms: i64, window_ms: i64) -> Option<usize> {
        let times = &self.values.timestamps;
        let window = time_ms.div_euclid(window_ms);
        let end = times.partition_point(|time| time.div_euclid(window_ms) <= window);
        let last = end.checked_sub(1)?;
        (times[last].div_euclid(window_ms) == window).then_some(last)
    }

    fn of_raw(samples: Columns, aggregate: Aggregate) -> Source {
        let mut source = Source::default();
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
    ) -> Result<Source, ReadError> {
        let resolution_ms = copy.resolution_ms;
        let mut source = Source { resolution_ms, ..Source::default() };
        for chunk in &copy.chunks {
            slot.check()?;
            if chunk.encoding != ENCODING_AGGREGATES {
                // Thanos left raw chunks in some downsampled blocks.
                source.add_raw(&whole(Some(*chunk), "samples")?, aggregate);
                continue;
            }
            let parts = Aggregates::of(*chunk)?;
            let counts = whole(parts.count, "count")?;
            source.counts.extend(counts.timestamps.iter().copied().zip(counts.values.clone()));
            match aggregate {
                Aggregate::Counter => source.add_counter(&whole(parts.counter, "counter")?),
                _ => source.add_windows(&parts, &counts, aggregate)?,
            }
            slot.hold_decoded(source.values.samples())?;
        }
        Ok(source)
    }

    /// Whether a value comes after all others.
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

    /// Adds one value for each window of a chunk.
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
        if values.timestamps != counts.timestamps {
            return Err(ChunkError::Aggregate("count for each window").into());
        }
        for (at, time_ms) in values.timestamps.iter().enumerate() {
            if !self.is_next(*time_ms) {
                continue;
            }
            let count = counts.values[at];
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
        }
        Ok(())
    }

    /// Adds up the increases of a counter.
    ///
    /// In a downsampled chunk it never falls, but it begins again with each chunk. So the chunk has
    /// the counter's last raw value, too, with the time of the last window: the next chunk begins
    /// with a raw value, and tells by it whether the counter started again in between.
    fn add_counter(&mut self, samples: &Columns) {
        for (at, time_ms) in samples.timestamps.iter().enumerate() {
            let value = samples.values[at];
            let histogram = samples.histograms.get(at);
            if value.is_nan() {
                continue;
            }
            if !self.is_next(*time_ms) {
                if self.values.timestamps.last() == Some(time_ms) && histogram.is_none() {
                    self.counters.pop();
                    self.counters.push(value);
                }
                continue;
            }
            let last = self.values.values.last().zip(self.counters.last());
            let total = last.map_or(value, |(total, counter)| total + increase(*counter, value));
            match histogram {
                Some(histogram) => self.values.push_histogram(*time_ms, Arc::clone(histogram)),
                None => self.values.push(*time_ms, total),
            }
            self.values.mark_downsampled(1.0, self.resolution_ms);
            self.counters.push(value);
        }
    }
}

/// All samples of a chunk that must be there.
fn whole(chunk: Option<ChunkView<'_>>, name: &'static str) -> Result<Columns, ChunkError> {
    let mut samples = Columns::default();
    decode(chunk.ok_or(ChunkError::Aggregate(name))?, TimeRange::ALWAYS, &mut samples)?;
    Ok(samples)
}

#[cfg(test)]
mod tests;
