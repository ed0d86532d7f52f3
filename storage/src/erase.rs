//! Removes deleted samples from chunks. Queries, cuts and jobs all do it in this way, so a query
//! returns the same before and after its samples are erased.
//!
//! No chunk of a result spans a deleted range. The index of a block therefore shows whether it
//! still has deleted samples.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::TenantName;
use proto::histogram::{CounterResetHint, FloatHistogram};
use proto::tombstones::{DeletedTimes, Tombstone, Tombstones};

use crate::StorageError;
use crate::chunk::{
    self, Aggregates, ChunkError, ChunkWriter, ENCODING_AGGREGATES, Value, encode_histograms,
    for_each_sample,
};
use crate::head::{ENCODING_EXEMPLARS, exemplars_in};
use crate::series::{Chunk, ChunkView};

pub type TenantTombstones = BTreeMap<TenantName, Arc<Tombstones>>;

/// Whether a block from `min_time` until before `max_time` may have samples under a tombstone.
pub fn may_have(tombstone: &Tombstone, min_time: i64, max_time: i64, resolution_ms: i64) -> bool {
    tombstone.overlaps(window_start(min_time, resolution_ms), max_time.saturating_sub(1))
}

fn window_start(time_ms: i64, resolution_ms: i64) -> i64 {
    time_ms.saturating_sub(time_ms.checked_rem_euclid(resolution_ms).unwrap_or(0))
}

/// Whether [`trim`] changes a chunk.
pub(crate) fn touches(chunk: ChunkView<'_>, deleted: &DeletedTimes, resolution_ms: i64) -> bool {
    deleted.overlaps(chunk.min_ms, chunk.max_ms)
        || chunk.encoding == ENCODING_AGGREGATES
            && deleted.overlaps(window_start(chunk.min_ms, resolution_ms), chunk.min_ms)
            && Aggregates::of(chunk)
                .and_then(|parts| windows_of(&parts, resolution_ms))
                .map_or(true, |windows| {
                    windows.first().is_some_and(|(from, to)| deleted.overlaps(*from, *to))
                })
}

/// The chunks without their deleted samples. A downsampled window goes if a part of it does.
pub(crate) fn trim(
    chunks: Vec<Chunk>,
    deleted: &DeletedTimes,
    resolution_ms: i64,
) -> Result<Vec<Chunk>, StorageError> {
    if deleted.is_empty() {
        return Ok(chunks);
    }
    let mut kept = Vec::new();
    for chunk in chunks {
        proto::throttle::point();
        let is_gone = deleted.covers(chunk.min_ms, chunk.max_ms)
            || journal::planted!("erase-whole-chunks")
                && deleted.overlaps(chunk.min_ms, chunk.max_ms);
        match chunk.encoding {
            _ if is_gone => {}
            _ if !touches(chunk.view(), deleted, resolution_ms) => kept.push(chunk),
            ENCODING_EXEMPLARS => kept.extend(trim_exemplars(&chunk, deleted)?),
            ENCODING_AGGREGATES => kept.append(&mut trim_windows(&chunk, deleted, resolution_ms)?),
            _ => kept.append(&mut trim_raw(&chunk, deleted)?),
        }
    }
    Ok(kept)
}

fn samples_of(chunk: ChunkView<'_>) -> Result<Vec<(i64, Value)>, ChunkError> {
    let ChunkView { min_ms, max_ms, encoding, data } = chunk;
    let chunk = Chunk { min_ms, max_ms, encoding, data: data.to_vec().into() };
    let mut samples = Vec::new();
    for_each_sample(&chunk, |time_ms, value| samples.push((time_ms, value)))?;
    Ok(samples)
}

fn trim_raw(chunk: &Chunk, deleted: &DeletedTimes) -> Result<Vec<Chunk>, ChunkError> {
    let mut samples = samples_of(chunk.view())?;
    samples.retain(|(time_ms, _)| !deleted.covers(*time_ms, *time_ms));
    let sides = samples.chunk_by(|a, b| deleted.ranges_before(a.0) == deleted.ranges_before(b.0));
    let chunks = sides.flat_map(|side| {
        let mut writer = ChunkWriter::default();
        side.iter().for_each(|(time_ms, value)| writer.push(*time_ms, value));
        writer.finish()
    });
    Ok(chunks.collect())
}

fn trim_exemplars(chunk: &Chunk, deleted: &DeletedTimes) -> Result<Option<Chunk>, ChunkError> {
    let mut exemplars = exemplars_in(chunk.view()).ok_or(ChunkError::Unknown(chunk.encoding))?;
    exemplars.retain(|exemplar| !deleted.covers(exemplar.timestamp_ms, exemplar.timestamp_ms));
    let mut data = Vec::new();
    exemplars.iter().for_each(|exemplar| exemplar.encode(&mut data));
    Ok(exemplars.first().zip(exemplars.last()).map(|(first, last)| Chunk {
        min_ms: first.timestamp_ms,
        max_ms: last.timestamp_ms,
        encoding: ENCODING_EXEMPLARS,
        data: data.into(),
    }))
}

/// For each window, the earliest time that a raw sample in it may have, and its own time.
fn windows_of(parts: &Aggregates<'_>, resolution_ms: i64) -> Result<Vec<(i64, i64)>, ChunkError> {
    let counts = samples_of(parts.count.ok_or(ChunkError::Aggregate("count"))?)?;
    let mut windows =
        Vec::from_iter(counts.iter().map(|(t, _)| (window_start(*t, resolution_ms), *t)));
    if let (Some((time_ms, count)), Some(first_ms)) = (counts.first(), parts.first_ms())
        && (first_ms < *time_ms || matches!(count, Value::Float(1.0)))
    {
        windows[0].0 = first_ms;
    }
    Ok(windows)
}

fn trim_windows(
    chunk: &Chunk,
    deleted: &DeletedTimes,
    resolution_ms: i64,
) -> Result<Vec<Chunk>, ChunkError> {
    let parts = Aggregates::of(chunk.view())?;
    let mut windows = windows_of(&parts, resolution_ms)?;
    let ends_ms = [windows.first(), windows.last()].map(|window| window.map(|(_, to_ms)| *to_ms));
    windows.retain(|(from_ms, to_ms)| !deleted.overlaps(*from_ms, *to_ms));
    let mut chunks = Vec::new();
    for side in windows.chunk_by(|a, b| deleted.ranges_before(a.1) == deleted.ranges_before(b.1)) {
        let (min_ms, max_ms) = (side[0].1, side[side.len() - 1].1);
        let [is_first, is_last] = [ends_ms[0] == Some(min_ms), ends_ms[1] == Some(max_ms)];
        let slice = |part: Option<ChunkView<'_>>| -> Result<_, ChunkError> {
            let mut samples = part.map(samples_of).transpose()?.unwrap_or_default();
            samples.retain(|(time_ms, _)| (is_first || *time_ms >= min_ms) && *time_ms <= max_ms);
            Ok(samples)
        };
        let (max, mut counter) = (slice(parts.max)?, slice(parts.counter)?);
        let [count, sum, min] = [slice(parts.count)?, slice(parts.sum)?, slice(parts.min)?];
        let start_ms = side[0].0;
        let is_cutoff = deleted.covers(i64::MIN, start_ms.saturating_sub(1));
        let first =
            FirstWindow { start_ms, is_cutoff, count: &count, sum: &sum, min: &min, max: &max };
        let estimate = if is_first { None } else { first.estimate(&parts, &counter) };
        let (estimate, above_max) = estimate.unzip();
        close_counter(&mut counter, &max, above_max.unwrap_or(0.0), [is_first, is_last]);
        match (estimate, counter.first_mut()) {
            (Some(first @ (_, Value::Float(_))), Some(old)) => *old = first,
            (estimate, _) => drop(counter.splice(..0, estimate)),
        }
        let all = [count, sum, min, max, counter];
        let all = all.map(encode);
        let [count, sum, min, max, counter] = all.each_ref().map(|it| it.as_ref().map(Chunk::view));
        let data = Aggregates { count, sum, min, max, counter }.encode().into();
        chunks.push(Chunk { min_ms, max_ms, encoding: ENCODING_AGGREGATES, data });
    }
    Ok(chunks)
}

/// The aggregates of a chunk's first window, after the windows before it were removed.
struct FirstWindow<'w> {
    start_ms: i64,
    /// Whether all earlier samples of the series are deleted.
    is_cutoff: bool,
    count: &'w [(i64, Value)],
    sum: &'w [(i64, Value)],
    min: &'w [(i64, Value)],
    max: &'w [(i64, Value)],
}

impl FirstWindow<'_> {
    /// The first raw sample of the counter, as a series that begins in this window would have it.
    /// Without it, a rate would lack the window's increase. Its time is the earliest possible one,
    /// so that a later deletion cannot miss the window. Also returns how far a reset lifts the
    /// counter above the window's maximum.
    fn estimate(
        &self,
        all: &Aggregates<'_>,
        counter: &[(i64, Value)],
    ) -> Option<((i64, Value), f64)> {
        let (&(end_ms, Value::Float(count)), (_, last)) =
            self.count.first().zip(counter.first())?
        else {
            return None;
        };
        let earlier = samples_of(all.counter?).ok()?;
        let (_, before) = earlier.iter().rfind(|(time_ms, _)| *time_ms < end_ms)?;
        let (value, above_max) = match (before, last, self.min.first().zip(self.max.first())) {
            _ if count <= 1.0 || self.start_ms >= end_ms => return None,
            (
                Value::Float(before),
                Value::Float(last),
                Some(((_, Value::Float(min)), (_, Value::Float(max)))),
            ) => {
                let increase = Some(last - before).filter(|it| *it >= 0.0 && min <= max)?;
                // After a reset within the window, the minimum is not its first value. Beginning
                // below the samples before the deleted range would add a second reset.
                let risen = before + (max - min);
                if proto::leveled(risen, *last) < risen {
                    (Value::Float(*max), increase)
                } else {
                    (Value::Float(*min), 0.0)
                }
            }
            // Thanos stores no first raw sample of a histogram. Readers know its chunks by that.
            (Value::Histogram(before), Value::Histogram(last), _)
                if earlier.len() > samples_of(all.count?).ok()?.len()
                    && last.counter_reset_hint != CounterResetHint::Gauge =>
            {
                let (_, Value::Histogram(sum)) = self.sum.first()? else { return None };
                let first = first_histogram(before, last, sum, count, self.is_cutoff)?;
                (Value::Histogram(first.into()), 0.0)
            }
            _ => return None,
        };
        Some(((self.start_ms, value), above_max))
    }
}

/// Estimates the first of a window's `count` histograms from the last one `before` the window.
fn first_histogram(
    before: &FloatHistogram,
    last: &FloatHistogram,
    sum: &FloatHistogram,
    count: f64,
    is_cutoff: bool,
) -> Option<FloatHistogram> {
    let mut increase = last.clone();
    increase.subtract(before).ok()?;
    increase.scale((count - 1.0) / count);
    let mut since_mean = last.clone();
    since_mean.scale(count);
    since_mean.subtract(sum).ok()?;
    since_mean.scale(1.0 / count);
    // At a steady rate the factor is 2. `before` may have been deleted because it was too low, and
    // the mean is never below the first sample.
    let mut most = since_mean.clone();
    most.scale(3.0);
    most.counter_reset_hint = CounterResetHint::Unknown;
    // One bucket that begins below the samples before the deleted range would look like a reset.
    let is_plausible =
        increase.count <= most.count && (is_cutoff || !most.is_reset_after(&increase));
    let mut first = last.clone();
    first.subtract(if is_plausible { &increase } else { &since_mean }).ok()?;
    first.counter_reset_hint = last.counter_reset_hint;
    Some(first)
}

/// A counter of floats begins and ends with a raw value, and includes all resets in between. This
/// gives it raw values at its new ends, so that a reset in deleted windows no longer counts. The
/// maximum of a window stands for its last raw value.
fn close_counter(
    counter: &mut Vec<(i64, Value)>,
    max: &[(i64, Value)],
    above_max: f64,
    has_ends: [bool; 2],
) {
    let Some(&(first_ms, Value::Float(first))) = counter.first() else { return };
    let [has_first, has_last] = has_ends;
    let raw_last = if has_last { counter.pop() } else { max.last().or(counter.last()).cloned() };
    if !has_first {
        let raw_first = if let Some((_, Value::Float(raw))) = max.first() { *raw } else { first };
        for (_, value) in counter.iter_mut() {
            if let Value::Float(value) = value {
                *value = raw_first + above_max + (*value - first);
            }
        }
        counter.insert(0, (first_ms, Value::Float(raw_first)));
    }
    counter.extend(raw_last);
}

/// One chunk of an aggregate, which has either floats or histograms.
fn encode(samples: Vec<(i64, Value)>) -> Option<Chunk> {
    let mut floats = Vec::new();
    let mut histograms = Vec::new();
    for (time_ms, value) in samples {
        match value {
            Value::Float(value) => floats.push((time_ms, value)),
            Value::Histogram(histogram) => histograms.push((time_ms, histogram)),
        }
    }
    encode_histograms(&histograms, &[]).or_else(|| chunk::encode(floats).ok().flatten())
}

#[cfg(test)]
mod tests;
