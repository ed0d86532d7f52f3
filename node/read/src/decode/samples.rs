//! Decodes chunks into columns and deduplicates the copies of each sample.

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
    ChunkError, HistogramIter, decode_chunk_into, has_histograms, raw_sample_count,
};

use super::downsampled::{Downsampled, ReadPurpose, read_downsampled, read_for_rate};
use super::ha_pairs::follow::follow_one;
use super::ha_pairs::joined::{Joining, read_joined};
use super::ha_pairs::{SERVERS_MAX, Server, ServerChunks};
use crate::context::{Notice, QuerySlot, ReadError, TimeRange};

/// Limits preallocation, which happens before the memory budget counts the samples.
pub(crate) const RESERVED_SAMPLES_MAX: usize = 16 << 10;

/// Appends the samples of one series within `times`, in strictly ascending order of time. `chunks`
/// must be sorted by first timestamp and may overlap. If copies of a sample differ, [`cmp_copies`]
/// picks one. As in Prometheus, a histogram that directly follows its predecessor in a chunk gets
/// the hint `NotReset`.
///
/// # Errors
/// A chunk is damaged, the query was canceled, or the samples exceed its memory budget.
pub(crate) fn read_copies<'c>(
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
            // A chunk's first sample gets no hint: another chunk may have a sample just before it.
            let follows = before == base && chunk.min_ms < start_ms;
            let first = before + usize::from(!follows);
            change_hints(columns, first..columns.len(), Hint::Unknown, Hint::NotReset);
        } else if before > base && chunk.min_ms <= columns.timestamps[before - 1] {
            drop_repeated(columns, base..before);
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

/// Calls [`read_copies`], then removes false counter resets that come from rounding ([`leveled`])
/// or from two senders that write the same series ([`interleaved`]).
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

/// Levels out decreases that are only rounding errors. Returns `false` if there was no decrease.
fn level(counter: &mut [f64]) -> bool {
    let mut before = 0.0;
    let mut has_decrease = false;
    // A reset or a stale marker slows down only its own run of samples.
    for run in counter.chunks_mut(64) {
        // Unlike `all`, `fold` has no early exit, so the loop is vectorized.
        if run.array_windows().fold(before <= run[0], |all, [a, b]| all & (a <= b)) {
            before = run[run.len() - 1];
            continue;
        }
        for value in run.iter_mut().filter(|value| !value.is_nan()) {
            has_decrease |= *value < before;
            *value = leveled(before, *value);
            before = *value;
        }
    }
    has_decrease
}

pub(crate) fn has_marker(values: &[f64]) -> bool {
    values.iter().fold(false, |any, value| any | value.is_nan())
        && values.iter().any(|value| is_stale(*value))
}

pub(crate) fn is_ascending(times: &[i64]) -> bool {
    // This form vectorizes on every processor. Only negative times can make it overflow.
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

/// Clears the `NotReset` hints from `start` on. They hold only for a histogram's original neighbor.
pub(crate) fn forget_hints(columns: &mut Columns, start: usize) {
    if !columns.histograms.is_empty() {
        change_hints(columns, start..columns.len(), Hint::NotReset, Hint::Unknown);
    }
}

pub fn decode(
    chunk: ChunkView<'_>,
    times: TimeRange,
    columns: &mut Columns,
) -> Result<(), ChunkError> {
    let TimeRange { start_ms, end_ms } = times;
    if !has_histograms(chunk.encoding) {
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

#[derive(Clone, Copy, Debug)]
pub struct SampleSpec {
    pub times: TimeRange,
    /// The aggregate that represents each window of downsampled data.
    pub aggregate: Aggregate,
    /// The preferred resolution; see [`storage::resolution_rank`].
    pub resolution_max_ms: i64,
}

/// All stored copies of a series from one Prometheus server (not from one granary node).
#[derive(Default)]
pub struct Replica<'c> {
    /// Raw chunks, sorted by their first timestamp. They may overlap.
    pub raw: Vec<ChunkView<'c>>,
    pub downsampled: Vec<Downsampled<'c>>,
}

/// Appends the samples of one series, deduplicated across its servers.
///
/// # Errors
/// A chunk is damaged, or the query was canceled.
pub(crate) fn read_replicas(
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
    // A window has a value even if its server was mostly down, so `follow_one` would see no gap.
    if is_downsampled && wanted.aggregate != Aggregate::Counter {
        return read_downsampled(replicas, wanted, reading, slot, columns);
    }
    follow_replicas(replicas, wanted, slot, columns)
}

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

fn follow_replicas(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    let [first, others @ ..] = replicas else { return Ok(()) };
    if others.is_empty() {
        return read_replica(first, wanted, slot, columns);
    }
    // Unlike the rule for HA pairs, these ways look beyond a step's own history.
    slot.forbid_caching();
    if replicas.len() <= SERVERS_MAX && replicas.iter().all(|it| it.downsampled.is_empty()) {
        let servers = Vec::from_iter((1..).zip(replicas).map(|(order, replica)| ServerChunks {
            server: Server { order, ..Server::default() },
            raw: replica.raw.clone(),
        }));
        return read_joined(&servers, Joining::default(), wanted, slot, columns).map(drop);
    }
    // Only two replicas are in memory at a time.
    let mut followed = read_one(first, wanted, slot)?;
    for other in others {
        slot.check()?;
        let earlier = std::mem::take(&mut followed);
        follow_one(&earlier, &read_one(other, wanted, slot)?, wanted, &mut followed);
        slot.hold_decoded(followed.samples())?;
    }
    match columns.is_empty() {
        true => *columns = followed,
        false => columns.append(&followed, 0..followed.len()),
    }
    Ok(())
}

fn read_one(
    replica: &Replica<'_>,
    wanted: &SampleSpec,
    slot: &QuerySlot,
) -> Result<Columns, ReadError> {
    let mut samples = Columns::default();
    let counts = replica.raw.iter().filter_map(|chunk| raw_sample_count(*chunk).ok());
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

/// Removes the first floats after `earlier` if they repeat a run of those. Copies mostly differ
/// only in the borders of their chunks, and then need no sorting.
fn drop_repeated(columns: &mut Columns, earlier: Range<usize>) {
    if planted!("count-first-sample-twice") {
        return;
    }
    let Columns { timestamps, values, .. } = columns;
    let Some(first_ms) = timestamps.get(earlier.end) else { return };
    let at = earlier.start + timestamps[earlier.clone()].partition_point(|ms| ms < first_ms);
    let count = (earlier.end - at).min(timestamps.len() - earlier.end);
    let [old, new] = [at, earlier.end].map(|start| start..start + count);
    let both = values[old.clone()].iter().zip(&values[new.clone()]);
    if timestamps[old] == timestamps[new.clone()]
        && both.fold(true, |all, (a, b)| all & (a.to_bits() == b.to_bits()))
    {
        timestamps.drain(new.clone());
        values.drain(new);
    }
}

/// Sorts the samples from `base` on by time. `choose` folds values with equal timestamps into one,
/// in order of appearance.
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
        // Prefer the first of equal copies: only its hint covers a predecessor before the range.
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

/// Orders two copies of a sample; the greater one is kept. A histogram is greater than a float.
fn cmp_copies(columns: &Columns, a: usize, b: usize) -> Ordering {
    match (columns.histograms.get(a), columns.histograms.get(b)) {
        (Some(a), Some(b)) => a.cmp_copies(b),
        (None, None) => cmp_values(columns.values[a], columns.values[b]),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

#[cfg(test)]
mod tests;
