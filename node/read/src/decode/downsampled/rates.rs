//! Reads a series for `rate`, `increase` and `delta`.
//!
//! The engine interpolates between a downsampled value and the previous one. Only the chunks show
//! whether the series had a gap there, so the first value after a gap is marked as raw.

use std::borrow::Cow;

use query::{Aggregate, Columns};
use storage::ChunkView;
use storage::chunk::{Aggregates, ChunkError, ENCODING_AGGREGATES};

use super::counters::{GAP_MS_MIN, end_of_window};
use super::{ReadPurpose, read_downsampled, read_with_runs, whole};
use crate::context::{QuerySlot, ReadError};
use crate::decode::ha_pairs::follow::follow_one;
use crate::decode::ha_pairs::windows::SOUGHT_MAX;
use crate::decode::samples::{Replica, SampleSpec, forget_hints};

/// Appends the values in the range, and the windows at its edges for interpolation.
pub(crate) fn read_for_rate(
    replicas: &[Replica<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<(), ReadError> {
    // Deltas are read as sums, which do not depend on the previous value.
    if wanted.aggregate == Aggregate::Sum {
        return read_downsampled(replicas, wanted, ReadPurpose::Rate, slot, columns);
    }
    let base = columns.len();
    let runs: Vec<Runs> = replicas.iter().map(Runs::of).collect::<Result<_, _>>()?;
    let all = Runs::joined(runs.iter().flat_map(|own| &own.0).copied().collect());
    if wanted.aggregate == Aggregate::Counter && replicas.len() > 1 {
        let followed = follow_counters(replicas, &runs, wanted, slot)?;
        columns.append(&followed, 0..followed.len());
    } else {
        read_with_runs(replicas, wanted, ReadPurpose::Rate, &all, slot, columns)?;
    }
    all.mark_gaps(columns, base);
    Ok(())
}

fn follow_counters(
    replicas: &[Replica<'_>],
    runs: &[Runs],
    wanted: &SampleSpec,
    slot: &QuerySlot,
) -> Result<Columns, ReadError> {
    // Start early, to compare the servers before their last gap. The chunks are usually fetched.
    let copies = replicas.iter().flat_map(|replica| &replica.downsampled);
    let window_ms = copies.map(|copy| copy.resolution_ms).max().unwrap_or(0);
    let mut wider = *wanted;
    wider.times.start_ms = wider.times.start_ms.saturating_sub(SOUGHT_MAX as i64 * window_ms);
    let mut followed = Columns::default();
    let mut servers = Vec::from_iter(replicas.chunks(1).zip(runs));
    // A gap between two servers counts as no increase, so those in between must come before.
    if servers.len() > 2 {
        servers.sort_by_key(|(_, runs)| runs.0.first().map(|run| run.first_ms));
    }
    for (replica, runs) in servers {
        slot.check()?;
        let mut own = Columns::default();
        read_with_runs(replica, &wider, ReadPurpose::Rate, runs, slot, &mut own)?;
        forget_hints(&mut own, 0);
        if followed.is_empty() {
            followed = own;
            continue;
        }
        let first = without_partial_windows(&followed, &own, wanted.times.start_ms);
        let second = without_partial_windows(&own, &followed, wanted.times.start_ms);
        let mut both = Columns::default();
        both.reserve_downsampled(first.len() + 2);
        follow_one(&first, &second, wanted, &mut both);
        followed = both;
    }
    Ok(followed)
}

/// Drops the mid-window values of `own` where `other` has the whole window, because a switch of
/// server is exact only at the end of a window. For a window before `start_ms`, `other` needs only
/// the value at its end.
fn without_partial_windows<'c>(
    own: &'c Columns,
    other: &Columns,
    start_ms: i64,
) -> Cow<'c, Columns> {
    let mut kept = Columns::default();
    let mut from = 0;
    // Predict the next window's end: a division for each value would dominate this loop.
    let mut next_end = (0, 0);
    for (at, (&time_ms, &window_ms)) in own.timestamps.iter().zip(&own.resolutions_ms).enumerate() {
        let is_end = window_ms == 0 || next_end == (time_ms, window_ms);
        let end_ms = if is_end { time_ms } else { end_of_window(time_ms, window_ms) };
        next_end = (end_ms.wrapping_add(window_ms), window_ms);
        if time_ms < end_ms
            && let Ok(end) = other.timestamps.binary_search(&end_ms)
            && (end_ms < start_ms
                || other.timestamps[..end].ends_with(&[end_ms.saturating_sub(window_ms)]))
        {
            kept.append(own, from..at);
            from = at + 1;
        }
    }
    if from == 0 {
        return Cow::Borrowed(own);
    }
    kept.append(own, from..own.len());
    Cow::Owned(kept)
}

/// A time range in which a series has raw samples without a gap.
#[derive(Clone, Copy)]
struct SampleRun {
    first_ms: i64,
    last_ms: i64,
    /// A sample up to this time continues the run.
    open_until_ms: i64,
}

impl SampleRun {
    fn new(first_ms: i64, last_ms: i64, interval_ms: f64) -> SampleRun {
        let gap_ms = GAP_MS_MIN.max((2.0 * interval_ms) as i64);
        SampleRun { first_ms, last_ms, open_until_ms: last_ms.saturating_add(gap_ms) }
    }

    /// Returns `None` if the chunk's samples are over a window apart, so that they count as raw.
    fn of(chunk: ChunkView<'_>, resolution_ms: i64) -> Result<Option<SampleRun>, ChunkError> {
        let ChunkView { min_ms, max_ms, .. } = chunk;
        if chunk.encoding != ENCODING_AGGREGATES {
            return Ok(Some(SampleRun::new(min_ms, max_ms, 0.0)));
        }
        let parts = Aggregates::of(chunk)?;
        let counts = whole(parts.count, "count")?.values;
        let samples: f64 = counts.iter().sum();
        // Thanos stores no first raw sample for histograms.
        let first_ms = parts.first_ms().filter(|ms| *ms < min_ms || counts.first() == Some(&1.0));
        let first_ms =
            first_ms.unwrap_or(min_ms.saturating_sub(min_ms.rem_euclid(resolution_ms.max(1))));
        // Thanos' chunks span gaps, which inflate `by_time_ms`, so estimate the interval twice.
        let by_time_ms = max_ms.saturating_sub(first_ms) as f64 / (samples - 1.0).max(1.0);
        let by_windows_ms = resolution_ms as f64 * counts.len() as f64 / samples;
        let is_sparse = samples <= counts.len() as f64 && by_time_ms > 1.1 * by_windows_ms;
        Ok((!is_sparse).then(|| SampleRun::new(first_ms, max_ms, by_time_ms.min(by_windows_ms))))
    }
}

/// The runs of a series, sorted by time and disjoint.
#[derive(Default)]
pub(super) struct Runs(Vec<SampleRun>);

impl Runs {
    fn of(replica: &Replica<'_>) -> Result<Runs, ChunkError> {
        let raw = replica.raw.iter().map(|chunk| SampleRun::new(chunk.min_ms, chunk.max_ms, 0.0));
        let mut runs = Vec::from_iter(raw);
        for copy in &replica.downsampled {
            for chunk in &copy.chunks {
                runs.extend(SampleRun::of(*chunk, copy.resolution_ms)?);
            }
        }
        Ok(Runs::joined(runs))
    }

    fn joined(mut runs: Vec<SampleRun>) -> Runs {
        runs.sort_by_key(|run| run.first_ms);
        runs.dedup_by(|later, run| {
            let continues = later.first_ms <= run.open_until_ms;
            if continues {
                run.last_ms = run.last_ms.max(later.last_ms);
                run.open_until_ms = run.open_until_ms.max(later.open_until_ms);
            }
            continues
        });
        Runs(runs)
    }

    pub(super) fn has_edge(&self, time_ms: i64) -> bool {
        let run = self.0.get(self.0.partition_point(|run| run.last_ms < time_ms));
        run.is_some_and(|run| run.first_ms == time_ms || run.last_ms == time_ms)
    }

    /// Marks each value after `base` as raw unless it is in one run with the previous value.
    fn mark_gaps(&self, columns: &mut Columns, base: usize) {
        let mut runs = self.0.iter().peekable();
        let times = &columns.timestamps;
        let mut at = base + 1;
        while at < columns.resolutions_ms.len() {
            while runs.next_if(|run| run.open_until_ms < times[at]).is_some() {}
            match runs.peek().filter(|run| run.first_ms <= times[at - 1]) {
                Some(run) => at += times[at + 1..].partition_point(|ms| *ms <= run.open_until_ms),
                None => columns.resolutions_ms[at] = 0,
            }
            at += 1;
        }
    }
}
