//! Downsamples the raw chunks of one series to Thanos' chunks of [`Aggregates`].
//!
//! A window's values have the time of its last millisecond, but none is later than the chunk's
//! last raw sample. A chunk ends with a window, unless the next sample does not fit in, or follows
//! a stale marker or an outage: then both chunks have a part of that window.

use std::sync::Arc;

use proto::histogram::{CounterResetHint, FloatHistogram};
use proto::{is_stale, leveled};

use crate::StorageError;
use crate::chunk::two_senders::is_false_reset;
use crate::chunk::{
    self, Aggregates, CHUNK_BUCKETS_MAX, ENCODING_AGGREGATES, Value, bucket_count,
    encode_histograms, for_each_sample, may_follow,
};
use crate::series::Chunk;

/// Most windows in a chunk, as in Thanos.
const CHUNK_WINDOWS_MAX: usize = 140;
/// A shorter gap is no outage: it is within Prometheus' default lookback.
const OUTAGE_MS_MIN: i64 = 300_000;
/// An outage lasts for more than so many of the chunk's mean intervals.
const OUTAGE_INTERVALS_MIN: i64 = 4;
/// An outage ends no chunk with fewer raw samples, or sparse series would grow.
const OUTAGE_SAMPLES_MIN: i64 = 10;

/// Downsamples sorted chunks that do not overlap. Stale markers, NaN and samples that go back in
/// time are left out, so the result may be empty.
pub(crate) fn downsample(chunks: &[Chunk], resolution_ms: i64) -> Result<Vec<Chunk>, StorageError> {
    if resolution_ms <= 0 {
        let message = format!("the resolution {resolution_ms} ms must be greater than zero");
        return Err(StorageError::Invalid(message));
    }
    let mut output = Output { resolution_ms, ..Output::default() };
    let mut times_ms = Vec::new();
    let mut values = Vec::new();
    let mut has_ended = false;
    for chunk in chunks {
        // The end of the previous chunk shows the scrape interval.
        times_ms.drain(..times_ms.len().saturating_sub(3));
        let first = times_ms.len();
        for_each_sample(chunk, |time_ms, value| match value {
            _ if times_ms.last() >= Some(&time_ms) => {}
            Value::Float(value) if value.is_nan() => has_ended |= is_stale(value),
            value => {
                times_ms.push(time_ms);
                values.push((value, std::mem::take(&mut has_ended)));
            }
        })?;
        for (at, (value, follows_marker)) in (first..).zip(values.drain(..)) {
            let counter = output.as_counter(&value, &times_ms, at);
            if follows_marker {
                output.end_chunk();
            }
            output.push(times_ms[at], &value, counter);
        }
    }
    output.end_chunk();
    Ok(output.chunks)
}

/// Finished chunks, and the windows of the next one: either floats or histograms.
#[derive(Default)]
struct Output {
    resolution_ms: i64,
    chunks: Vec<Chunk>,
    /// The first raw sample of the next chunk.
    first: Option<(i64, Value)>,
    last_ms: Option<i64>,
    /// Raw samples of the next chunk.
    samples: i64,
    /// The time and the number of raw samples of each window.
    counts: Vec<(i64, f64)>,
    floats: Vec<FloatWindow>,
    histograms: Vec<HistogramWindow>,
}

#[derive(Clone, Copy)]
struct FloatWindow {
    sum: f64,
    min: f64,
    max: f64,
    /// The chunk's first value plus all increases since.
    counter: f64,
    last: f64,
}

struct HistogramWindow {
    sum: FloatHistogram,
    /// Also the counter, because a reset begins a new chunk. A counter that ran on over a reset
    /// would seem to fall at the next chunk: for histograms the format has no last raw value.
    last: Arc<FloatHistogram>,
}

impl Output {
    /// The value of sample `at`, or the previous one if it only seems to be a reset.
    fn as_counter(&self, value: &Value, times_ms: &[i64], at: usize) -> Value {
        match (value, self.floats.last(), self.histograms.last()) {
            (Value::Float(value), Some(window), _)
                if is_false_reset(times_ms, at, window.last, *value) =>
            {
                Value::Float(window.last)
            }
            (Value::Histogram(next), _, Some(HistogramWindow { last, .. }))
                if next.counter_reset_hint != CounterResetHint::Gauge
                    && is_false_reset(times_ms, at, last.count, next.count) =>
            {
                let counter_reset_hint = CounterResetHint::Unknown;
                let last = FloatHistogram::clone(last);
                Value::Histogram(Arc::new(FloatHistogram { counter_reset_hint, ..last }))
            }
            _ => value.clone(),
        }
    }

    fn push(&mut self, time_ms: i64, value: &Value, counter: Value) {
        let is_past_window = self.counts.last().is_some_and(|(end_ms, _)| time_ms > *end_ms);
        if !self.takes(&counter) || self.follows_outage(time_ms) || is_past_window && self.is_full()
        {
            self.end_chunk();
        }
        let begins_window = is_past_window || self.counts.is_empty();
        match self.counts.last_mut() {
            Some((_, count)) if !begins_window => *count += 1.0,
            _ => {
                let rest_ms = self.resolution_ms - 1 - time_ms.rem_euclid(self.resolution_ms);
                self.counts.push((time_ms.saturating_add(rest_ms), 1.0));
            }
        }
        self.first.get_or_insert_with(|| (time_ms, counter.clone()));
        self.last_ms = Some(time_ms);
        self.samples += 1;
        match counter {
            Value::Float(counter) => {
                let value = if let Value::Float(value) = value { *value } else { counter };
                self.push_float(value, counter, begins_window);
            }
            Value::Histogram(histogram) => self.push_histogram(histogram, begins_window),
        }
    }

    fn takes(&self, value: &Value) -> bool {
        match value {
            Value::Float(_) => self.histograms.is_empty(),
            Value::Histogram(next) => {
                self.histograms.last().is_some_and(|window| may_follow(&window.last, next))
            }
        }
    }

    /// Only a chunk has the times of its first and last raw sample. By these, readers end a series,
    /// and add the samples with which another block fills the gap.
    fn follows_outage(&self, time_ms: i64) -> bool {
        let (Some((first_ms, _)), Some(last_ms)) = (&self.first, self.last_ms) else {
            return false;
        };
        let gap_ms = time_ms.saturating_sub(last_ms);
        gap_ms > OUTAGE_MS_MIN
            && self.samples >= OUTAGE_SAMPLES_MIN
            && gap_ms / OUTAGE_INTERVALS_MIN
                > last_ms.saturating_sub(*first_ms) / (self.samples - 1)
    }

    fn is_full(&self) -> bool {
        let buckets: usize = self.histograms.iter().map(|window| bucket_count(&window.sum)).sum();
        self.counts.len() >= CHUNK_WINDOWS_MAX || buckets >= CHUNK_BUCKETS_MAX
    }

    fn push_float(&mut self, value: f64, counter: f64, begins_window: bool) {
        let last = self.floats.last().map_or(counter, |window| leveled(window.last, counter));
        let counter = self.floats.last().map_or(counter, |window| {
            window.counter + if last < window.last { last } else { last - window.last }
        });
        let alone = FloatWindow { sum: value, min: value, max: value, counter, last };
        match self.floats.last_mut() {
            Some(window) if !begins_window => {
                let FloatWindow { sum, min, max, .. } = *window;
                *window = FloatWindow {
                    sum: sum + value,
                    min: min.min(value),
                    max: max.max(value),
                    ..alone
                };
            }
            _ => self.floats.push(alone),
        }
    }

    fn push_histogram(&mut self, histogram: Arc<FloatHistogram>, begins_window: bool) {
        match self.histograms.last_mut() {
            Some(window) if !begins_window => {
                window.sum.add(&histogram).expect("the histograms of a chunk have one schema");
                window.last = histogram;
            }
            _ => {
                let mut sum = FloatHistogram::clone(&histogram);
                sum.counter_reset_hint = CounterResetHint::Gauge;
                self.histograms.push(HistogramWindow { sum, last: histogram });
            }
        }
    }

    fn end_chunk(&mut self) {
        let Some(((first_ms, first), max_ms)) = self.first.take().zip(self.last_ms) else { return };
        if let Some((end_ms, _)) = self.counts.last_mut() {
            *end_ms = max_ms;
        }
        let count = encode_floats(self.counts.iter().copied());
        let [sum, min, max, counter] = match first {
            Value::Float(first) => self.float_aggregates(first_ms, first),
            Value::Histogram(first) => self.histogram_aggregates(first_ms, first),
        };
        let [count, sum, min, max, counter] =
            [&count, &sum, &min, &max, &counter].map(|entry| entry.as_ref().map(Chunk::view));
        let data = Aggregates { count, sum, min, max, counter }.encode().into();
        let min_ms = self.counts[0].0;
        self.chunks.push(Chunk { min_ms, max_ms, encoding: ENCODING_AGGREGATES, data });
        self.samples = 0;
        self.counts.clear();
        self.floats.clear();
    }

    /// Sum, min, max and counter.
    fn float_aggregates(&self, first_ms: i64, first: f64) -> [Option<Chunk>; 4] {
        let windows = self.counts.iter().map(|(time_ms, _)| *time_ms).zip(&self.floats);
        // By the first and the last raw value, readers see a reset between two chunks.
        let mut last = self.last_ms.zip(self.floats.last().map(|window| window.last));
        if journal::planted!("counter-without-last-value") {
            last = None;
        }
        let counters = windows.clone().map(|(time_ms, window)| (time_ms, window.counter));
        [
            encode_floats(windows.clone().map(|(time_ms, window)| (time_ms, window.sum))),
            encode_floats(windows.clone().map(|(time_ms, window)| (time_ms, window.min))),
            encode_floats(windows.map(|(time_ms, window)| (time_ms, window.max))),
            encode_floats([(first_ms, first)].into_iter().chain(counters).chain(last)),
        ]
    }

    /// Sum, no min, no max, and counter. Takes the windows.
    fn histogram_aggregates(
        &mut self,
        first_ms: i64,
        first: Arc<FloatHistogram>,
    ) -> [Option<Chunk>; 4] {
        let mut sums = Vec::new();
        let mut counters = Vec::new();
        // By the end of the first window, the counter may have outgrown its value before a reset.
        if first_ms < self.counts[0].0 {
            counters.push((first_ms, first));
        }
        for ((time_ms, _), window) in self.counts.iter().zip(self.histograms.drain(..)) {
            sums.push((*time_ms, Arc::new(window.sum)));
            counters.push((*time_ms, window.last));
        }
        [encode_histograms(&sums, &[]), None, None, encode_histograms(&counters, &[])]
    }
}

fn encode_floats(samples: impl Iterator<Item = (i64, f64)>) -> Option<Chunk> {
    chunk::encode(samples).expect("a chunk holds 142 samples")
}

#[cfg(test)]
mod tests;
