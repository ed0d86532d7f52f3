//! Decodes chunks into columns and counts copies of a sample once.

mod interleaved;

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use journal::planted;
use proto::histogram::CounterResetHint as Hint;
use proto::{STALE_NAN_BITS, cmp_values, greater_value, is_stale, leveled};
use query::{Aggregate, Columns};
use storage::ChunkView;
use storage::chunk::{
    ChunkError, ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, HistogramIter, decode_chunk_into,
    sample_count,
};

use super::downsampled::{Downsampled, ReadPurpose, read_downsampled, read_for_rate};
use super::ha_pairs::ends::{Copies, PairFamily, SERVERS_MAX};
use super::ha_pairs::{follow_one, has_every_scrape, with_ends};
use crate::read::context::{Notice, QuerySlot, ReadError, TimeRange};

/// Room that is made ahead of decoding, before any budget counts it.
pub(crate) const RESERVED_SAMPLES_MAX: usize = 16 << 10;

/// Appends the samples of one series within a time range, in strictly ascending order of time. The
/// chunks are sorted by their first timestamp and may overlap. If copies of a sample differ,
/// [`cmp_copies`] decides. As in Prometheus, a histogram that follows its predecessor in a chunk
/// says that it is no reset.
///
/// # Errors
/// A chunk is damaged, the query was canceled, or it may not hold so many samples.
pub fn read_copies<'c>(
    chunks: impl Iterator<Item = ChunkView<'c>>,
    times: TimeRange,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let TimeRange { start_ms, end_ms } = times;
    let base = columns.len();
    for chunk in chunks.filter(|chunk| chunk.overlaps(start_ms, end_ms)) {
        slot.check()?;
        let before = columns.len();
        decode(chunk, times, columns)?;
        if !columns.histograms.is_empty() {
            // Another chunk's sample may lie between the first one and its predecessor.
            let follows = before == base && chunk.min_ms < start_ms;
            let first = before + usize::from(!follows);
            change_hints(columns, first..columns.len(), Hint::Unknown, Hint::NotReset);
        }
        slot.hold_decoded(columns.samples())?;
    }
    if is_ascending(&columns.timestamps[base..]) {
        return Ok(());
    }
    if columns.histograms.is_empty() {
        let mut choose: fn(f64, f64) -> f64 = greater_value;
        if planted!("first-value-wins") {
            choose = |first, _| first;
        }
        merge_tail(columns, base, choose);
    } else {
        merge_mixed_tail(columns, base);
    }
    Ok(())
}

/// [`read_copies`] for a query. A counter does not fall by rounding, nor because two senders
/// write it; see [`leveled`] and [`interleaved`].
pub(crate) fn read_wanted<'c>(
    chunks: impl Iterator<Item = ChunkView<'c>>,
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let base = columns.len();
    read_copies(chunks, wanted.times, slot, columns)?;
    if wanted.aggregate == Aggregate::Counter {
        let may_fall = level(&mut columns.values[base..]) || !columns.histograms.is_empty();
        if interleaved::thin_out(columns, base, may_fall) {
            forget_hints(columns, base);
            slot.note([Notice::InterleavedSenders]);
        }
    }
    Ok(())
}

/// Returns whether the counter may still fall.
fn level(counter: &mut [f64]) -> bool {
    // A series that has ended has a stale marker there.
    let numbers = counter.len() - usize::from(counter.last().is_some_and(|last| last.is_nan()));
    // Without an early end the loop is vectorised.
    if counter[..numbers].array_windows().fold(true, |all, [a, b]| all & (a <= b)) {
        return false;
    }
    let mut before = 0.0;
    for value in counter.iter_mut().filter(|value| !value.is_nan()) {
        *value = leveled(before, *value);
        before = *value;
    }
    true
}

/// Whether any value is a stale marker.
pub(crate) fn has_marker(values: &[f64]) -> bool {
    values.iter().fold(false, |any, value| any | value.is_nan())
        && values.iter().any(|value| is_stale(*value))
}

pub(crate) fn is_ascending(times: &[i64]) -> bool {
    // Vectors can do this on each processor. Times that are not negative cannot overflow.
    let gaps = times.array_windows().map(|[a, b]| a | b | b.wrapping_sub(*a).wrapping_sub(1));
    gaps.fold(0, |all, gap| all | gap) >= 0 || times.is_sorted_by(|a, b| a < b)
}

fn change_hints(columns: &mut Columns, range: Range<usize>, from: Hint, to: Hint) {
    for at in range {
        if let Some(histogram) = columns.histograms.get_mut(at)
            && histogram.counter_reset_hint == from
        {
            Arc::make_mut(histogram).counter_reset_hint = to;
        }
    }
}

/// For the histograms from `start` on, which get other neighbours than those in their chunks.
pub(crate) fn forget_hints(columns: &mut Columns, start: usize) {
    if !columns.histograms.is_empty() {
        change_hints(columns, start..columns.len(), Hint::NotReset, Hint::Unknown);
    }
}

/// Appends the samples of a chunk within a time range.
pub(crate) fn decode(
    chunk: ChunkView<'_>,
    times: TimeRange,
    columns: &mut Columns,
) -> Result<(), ChunkError> {
    let TimeRange { start_ms, end_ms } = times;
    if ![ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM].contains(&chunk.encoding) {
        let Columns { timestamps, values, .. } = columns;
        return decode_chunk_into(chunk, start_ms, end_ms, timestamps, values);
    }
    for sample in HistogramIter::new(chunk.encoding, chunk.data)? {
        match sample? {
            (time, _) if time < start_ms || time > end_ms => {}
            (time, Some(histogram)) => columns.push_histogram(time, histogram),
            (time, None) => columns.push(time, f64::from_bits(STALE_NAN_BITS)),
        }
    }
    Ok(())
}

/// What is read of a series.
#[derive(Clone, Copy, Debug)]
pub struct SampleSpec {
    /// The time range.
    pub times: TimeRange,
    /// What stands for the samples of a window where data is downsampled.
    pub aggregate: Aggregate,
    /// The best resolution; see [`resolution_rank`].
    ///
    /// [`resolution_rank`]: storage::resolution_rank
    pub resolution_max_ms: i64,
}

/// All copies of what one server scraped.
#[derive(Default)]
pub struct Replica<'c> {
    /// Raw chunks, sorted by their first timestamp. They may overlap.
    pub raw: Vec<ChunkView<'c>>,
    /// Copies that are downsampled.
    pub downsampled: Vec<Downsampled<'c>>,
}

/// Appends the samples of one series that several servers scraped; see [`follow_one`].
///
/// # Errors
/// A chunk is damaged, or the query was canceled.
pub fn read_replicas(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    reading: ReadPurpose,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let is_downsampled = replicas.iter().any(|replica| !replica.downsampled.is_empty());
    if is_downsampled && reading == ReadPurpose::Rate {
        return read_for_rate(replicas, wanted, slot, columns);
    }
    // A window has a value also where its server was down for most of it, so it shows no gap.
    if is_downsampled && wanted.aggregate != Aggregate::Counter {
        return read_downsampled(replicas, wanted, reading, slot, columns);
    }
    follow_replicas(replicas, wanted, slot, columns)
}

/// Appends only the raw samples.
pub(crate) fn read_raw(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let with_raw = replicas.iter().filter(|replica| !replica.raw.is_empty());
    let raw = with_raw.map(|replica| Replica { raw: replica.raw.clone(), downsampled: Vec::new() });
    follow_replicas(&Vec::from_iter(raw), wanted, slot, columns)
}

pub(crate) fn follow_replicas(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    if let [only] = replicas {
        return read_replica(only, wanted, slot, columns);
    }
    if replicas.len() > SERVERS_MAX {
        return follow_in_turn(replicas, wanted, slot, columns);
    }
    follow_unsurveyed(&read_each(replicas, wanted, slot)?, wanted, slot, columns)
}

/// `replicaLabels[]` can make one series of thousands of replicas. This holds two at a time.
fn follow_in_turn(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let mut followed = Columns::default();
    for replica in replicas {
        slot.check()?;
        let both = [std::mem::take(&mut followed), read_one(replica, wanted, slot)?];
        follow_unsurveyed(&both, wanted, slot, &mut followed)?;
    }
    columns.append(&followed, 0..followed.len());
    Ok(())
}

/// Judges the stale markers without the evidence of other series.
fn follow_unsurveyed(
    samples: &[Columns],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    if !samples.iter().any(|copy| has_marker(&copy.values)) {
        return follow_all(samples, wanted, slot, columns);
    }
    let copies = Copies { samples, servers: &[], start_ms: wanted.times.start_ms };
    follow_with_ends(samples, &copies.ends(&PairFamily::default(), i64::MIN), wanted, slot, columns)
}

/// [`read_replicas`] for raw samples without stale markers. Mostly the first server is enough.
pub(crate) fn read_steady(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let [first, _, ..] = replicas else { return follow_replicas(replicas, wanted, slot, columns) };
    let base = columns.len();
    read_replica(first, wanted, slot, columns)?;
    forget_hints(columns, base);
    if base == 0 && has_every_scrape(columns, wanted) {
        return Ok(());
    }
    let first = columns.split_off(base);
    let mut samples = read_each(&replicas[1..], wanted, slot)?;
    samples.insert(0, first);
    follow_all(&samples, wanted, slot, columns)
}

/// Appends a series that has stale markers only at `ends_ms`.
pub(crate) fn follow_with_ends(
    samples: &[Columns],
    ends_ms: &[i64],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    slot.hold_decoded(samples.iter().map(|copy| copy.samples() + ends_ms.len()).sum())?;
    // What follows the end shows whether a server has failed just before it.
    let times = TimeRange { end_ms: i64::MAX, ..wanted.times };
    let ended = samples.iter().map(|copy| with_ends(copy, ends_ms, times));
    let base = columns.len();
    follow_all(&Vec::from_iter(ended), wanted, slot, columns)?;
    let kept = columns.timestamps[base..].partition_point(|ms| *ms <= wanted.times.end_ms);
    columns.split_off(base + kept);
    Ok(())
}

fn follow_all(
    samples: &[Columns],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let [first, others @ .., last] = samples else {
        samples.iter().for_each(|only| columns.append(only, 0..only.len()));
        return Ok(());
    };
    let mut followed = None;
    for other in others {
        slot.check()?;
        let mut both = Columns::default();
        follow_one(followed.as_ref().unwrap_or(first), other, wanted, &mut both);
        followed = Some(both);
    }
    follow_one(followed.as_ref().unwrap_or(first), last, wanted, columns);
    Ok(())
}

/// The samples of each server.
pub(crate) fn read_each(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
) -> Result<Vec<Columns>, ReadError> {
    let mut held = 0;
    let each = replicas.iter().map(|replica| {
        let samples = read_one(replica, wanted, slot)?;
        // The memory for a decoded series has room for two servers.
        held += samples.samples();
        slot.hold_decoded(held / 2)?;
        Ok(samples)
    });
    each.collect()
}

fn read_one(
    replica: &Replica<'_>,
    wanted: &SampleSpec,
    slot: &QuerySlot,
) -> Result<Columns, ReadError> {
    let mut samples = Columns::default();
    let counts = replica.raw.iter().filter_map(|chunk| sample_count(chunk.data).ok());
    samples.reserve(counts.map(usize::from).sum::<usize>().min(RESERVED_SAMPLES_MAX));
    read_replica(replica, wanted, slot, &mut samples)?;
    forget_hints(&mut samples, 0);
    Ok(samples)
}

fn read_replica(
    replica: &Replica<'_>,
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    if planted!("add-copies-of-deltas") {
        // Deltas are read as sums.
        if wanted.aggregate == Aggregate::Sum && columns.histograms.is_empty() {
            let base = columns.len();
            replica.raw.iter().try_for_each(|chunk| decode(*chunk, wanted.times, columns))?;
            merge_tail(columns, base, |a, b| match (a + b).is_nan() {
                true => greater_value(a, b),
                false => a + b,
            });
            return Ok(());
        }
    }
    if replica.downsampled.is_empty() {
        return read_wanted(replica.raw.iter().copied(), wanted, slot, columns);
    }
    read_downsampled(std::slice::from_ref(replica), wanted, ReadPurpose::Range, slot, columns)
}

/// Sorts everything from `base` on by time. `choose` makes one value of those with equal
/// timestamps, in order of appearance.
fn merge_tail(columns: &mut Columns, base: usize, choose: fn(f64, f64) -> f64) {
    let times = columns.timestamps.drain(base..);
    let mut samples: Vec<(i64, f64)> = times.zip(columns.values.drain(base..)).collect();
    // This stable sort is fast on runs that are sorted already.
    samples.sort_by_key(|(time, _)| *time);
    let mut first = base;
    if planted!("count-first-sample-twice") {
        first += 1;
    }
    for (time, value) in samples {
        match columns.timestamps.last() {
            Some(last) if *last == time && columns.len() > first => {
                let kept = columns.values.last_mut().expect("both columns have equal lengths");
                *kept = choose(*kept, value);
            }
            _ => columns.push(time, value),
        }
    }
}

/// [`merge_tail`] for a series that has histograms.
fn merge_mixed_tail(columns: &mut Columns, base: usize) {
    let all = columns.split_off(base);
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.sort_by_key(|at| all.timestamps[*at]);
    let mut last: Option<usize> = None;
    for copies in order.chunk_by(|a, b| all.timestamps[*a] == all.timestamps[*b]) {
        // Of equal copies the first: only it knows about a predecessor before the time range.
        let best = copies.iter().rev().copied().max_by(|a, b| cmp_copies(&all, *a, *b));
        let best = best.expect("a group has a member");
        columns.append(&all, best..best + 1);
        let follows = last.is_none_or(|last| {
            best.checked_sub(1).is_some_and(|before| {
                all.timestamps[before] == all.timestamps[last]
                    && cmp_copies(&all, before, last).is_eq()
            })
        });
        if !follows {
            forget_hints(columns, columns.len() - 1);
        }
        last = Some(best);
    }
}

/// Which of two copies of a sample wins: the greater one. A histogram is greater than a float.
fn cmp_copies(columns: &Columns, a: usize, b: usize) -> Ordering {
    match (columns.histograms.get(a), columns.histograms.get(b)) {
        (Some(a), Some(b)) => a.cmp_copies(b),
        (None, None) => cmp_values(columns.values[a], columns.values[b]),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

#[cfg(test)]
mod tests;
