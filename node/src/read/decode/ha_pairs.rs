//! Deduplicates an HA pair: follows one server, and switches to the other at a gap.
//!
//! Two Prometheus servers scrape the same targets at different moments. A mix of their samples
//! would be a series that no target ever showed. So the result follows one server until it misses a
//! scrape that the other one has. Across that switch, samples are no further apart than a scrape
//! interval. [`ends`] decides which stale markers count. For functions such as `rate`, [`ranges`]
//! chooses a server at each step.

mod counters;
pub mod ends;
mod gaps;
pub mod ranges;
pub mod windows;

use proto::{STALE_NAN_BITS, is_stale};
use query::{Aggregate, Columns};

use super::samples::SampleSpec;
use super::shortcuts::{regular_length, run_length_max};
use crate::read::context::TimeRange;
use counters::PairCounter;

/// The assumed scrape interval if neither server has a neighboring value to measure it by.
const UNKNOWN_INTERVAL_MS: i64 = 5_000;
/// Prometheus' default scrape interval, assumed if the samples do not reveal the real one.
const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// Prometheus' default lookback: a series without a sample for so long has a gap in any graph.
pub const LOOKBACK_MS: i64 = 300_000;

#[derive(Clone, Copy)]
struct ServerCursor<'c> {
    samples: &'c Columns,
    at: usize,
}

impl ServerCursor<'_> {
    fn time_ms(self) -> Option<i64> {
        self.samples.timestamps.get(self.at).copied()
    }

    fn next(self) -> Self {
        ServerCursor { at: self.at + 1, ..self }
    }

    fn previous(self) -> Option<Self> {
        Some(ServerCursor { at: self.at.checked_sub(1)?, ..self })
    }

    fn is_stale(self) -> bool {
        self.samples.values.get(self.at).is_some_and(|value| is_stale(*value))
    }

    fn value_ms(self) -> Option<i64> {
        self.time_ms().filter(|_| !self.is_stale())
    }

    /// The float value, or the observation count of a histogram.
    fn number(self) -> f64 {
        self.samples.histograms.get(self.at).map_or(self.samples.values[self.at], |it| it.count)
    }

    fn after(self, time_ms: i64) -> Self {
        let is_passed = |time: &i64| *time <= time_ms;
        let rest = &self.samples.timestamps[self.at..];
        let passed = match rest.get(4).is_some_and(is_passed) {
            true => rest.partition_point(is_passed),
            false => rest.iter().take_while(|time| is_passed(time)).count(),
        };
        ServerCursor { at: self.at + passed, ..self }
    }

    /// The distance to the nearer neighbor of this sample. The longer distance may be a gap.
    fn scrape_interval_ms(self) -> Option<i64> {
        let times = &self.samples.timestamps;
        let near = times.get(self.at.saturating_sub(1)..times.len().min(self.at + 2))?;
        near.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).min()
    }

    /// Like `scrape_interval_ms`, but ignores stale markers, which [`with_ends`] may have moved.
    fn interval_ms(self) -> Option<i64> {
        let time_ms = self.value_ms()?;
        let before = self.previous().and_then(ServerCursor::value_ms);
        let before = before.map(|before_ms| time_ms.saturating_sub(before_ms));
        let after = self.next().value_ms().map(|after_ms| after_ms.saturating_sub(time_ms));
        before.into_iter().chain(after).min()
    }
}

/// Appends the samples of a series that two servers scraped, strictly ascending. Both must have
/// the same stale markers; see [`with_ends`].
pub fn follow_one(first: &Columns, second: &Columns, wanted: &SampleSpec, columns: &mut Columns) {
    let mut own = ServerCursor { samples: first, at: 0 };
    let mut other = ServerCursor { samples: second, at: 0 };
    let mut counter = (wanted.aggregate == Aggregate::Counter).then(PairCounter::default);
    // While no server is followed, as after a stale marker, use the one with the earliest sample.
    let mut is_followed = covers_start(own, other, wanted);
    if !is_followed && is_before(other, own) {
        std::mem::swap(&mut own, &mut other);
    }
    // Prefer a server without gaps: the uneven distances at a switch distort a rate.
    if counter.is_some()
        && let Some(whole) = first_with_whole_range([own.samples, other.samples], wanted.times)
    {
        return columns.append(whole, 0..whole.len());
    }
    let mut length = run_length_max();
    loop {
        if !is_followed && is_before(other, own) {
            std::mem::swap(&mut own, &mut other);
        }
        let Some(time_ms) = own.time_ms() else { return };
        is_followed = !own.is_stale();
        columns.append(own.samples, own.at..own.at + 1);
        if let Some(counter) = &mut counter {
            counter.correct(own, columns);
        }
        other = other.after(time_ms);
        let successor = if is_followed { successor(own, other, wanted) } else { None };
        own = own.next();
        if let Some(successor) = successor {
            other = own;
            own = successor;
        } else if is_followed {
            // Runs often end early, so limit the search to a multiple of the last run's length.
            let most = run_length_max().min(8 * length + 1);
            length = match own.samples.resolution_ms(own.at) {
                0 => regular_run(own, other, most),
                _ => windows::calm_run(own, other, most),
            };
            match &mut counter {
                Some(counter) => length = counter.append_rising(own, length, columns),
                None => columns.append(own.samples, own.at..own.at + length),
            }
            own.at += length;
        }
    }
}

/// The first server that has a raw value for every scrape in `times`.
fn first_with_whole_range(servers: [&Columns; 2], times: TimeRange) -> Option<&Columns> {
    let interval_ms = servers.into_iter().flat_map(distances_ms).fold(LOOKBACK_MS, i64::min);
    servers.into_iter().find(|own| {
        let [first_ms, .., last_ms] = own.timestamps[..] else { return false };
        own.resolutions_ms.is_empty()
            && first_ms.saturating_sub(times.start_ms) < interval_ms
            && times.end_ms.saturating_sub(last_ms) < interval_ms
            && distances_ms(own).all(|ms| ms <= interval_ms + interval_ms / 5)
            && !own.values.iter().any(|value| is_stale(*value))
    })
}

/// Counts the raw samples from `own` on whose next value is on time, so that [`successor`] would
/// not switch. `other` is the other server's first sample after the predecessor of `own`.
fn regular_run(own: ServerCursor<'_>, other: ServerCursor<'_>, most: usize) -> usize {
    let Some(interval_ms) = own.interval_ms() else { return 0 };
    // No interval in the run is shorter than this, so no distance in it is a gap.
    let least_ms = (interval_ms - interval_ms / 12).min(LOOKBACK_MS);
    let in_time = least_ms..=least_ms + least_ms / 5;
    let mut length = regular_length(own.samples, own.at + 1..own.at + 1 + most, in_time);
    if !own.samples.resolutions_ms.is_empty() {
        length = (0..length).take_while(|at| own.samples.resolution_ms(own.at + at) == 0).count();
    }
    // `successor` also uses the other server's interval, so end the run where that gets shorter.
    let times = &own.samples.timestamps[own.at..][..length];
    let theirs = &other.samples.timestamps;
    let Some(last_ms) = times.last().filter(|_| other.at < theirs.len()) else { return length };
    let seen = other.at.max(1)..theirs.len().min(other.after(*last_ms).at + 2);
    let irregular = seen.start + regular_length(other.samples, seen.clone(), least_ms..=i64::MAX);
    if irregular == seen.end {
        return length;
    }
    irregular.checked_sub(2).map_or(0, |at| times.partition_point(|ms| *ms < theirs[at]))
}

fn distances_ms(samples: &Columns) -> impl Iterator<Item = i64> + Clone {
    samples.timestamps.array_windows().map(|[a, b]| b.saturating_sub(*a))
}

/// Whether `first` missed no scrape at the start of the read, so that the result can begin with it.
/// Beginning with the earliest sample instead would make successive instant queries alternate
/// between the servers. Always `false` for counters, because a rate needs every early sample.
fn covers_start(first: ServerCursor<'_>, second: ServerCursor<'_>, wanted: &SampleSpec) -> bool {
    let interval_ms = first.interval_ms().into_iter().chain(second.interval_ms()).min();
    let (Some(time_ms), Some(interval_ms)) = (first.time_ms(), interval_ms) else { return false };
    // The only known distance may be a gap.
    let interval_ms = interval_ms.min(LOOKBACK_MS);
    let previous_ms = time_ms.saturating_sub(interval_ms + interval_ms / 20);
    wanted.aggregate != Aggregate::Counter && previous_ms < wanted.times.start_ms
}

fn is_before(one: ServerCursor<'_>, other: ServerCursor<'_>) -> bool {
    one.time_ms().is_some_and(|one_ms| other.time_ms().is_none_or(|other_ms| one_ms < other_ms))
}

/// If the followed server has a gap after `own`, returns the other server's sample to switch to.
/// `other` is the other server's first sample after `own`.
fn successor<'c>(
    own: ServerCursor<'_>,
    other: ServerCursor<'c>,
    wanted: &SampleSpec,
) -> Option<ServerCursor<'c>> {
    let time_ms = own.time_ms()?;
    let other_ms = other.time_ms()?;
    let next_ms = own.next().time_ms().unwrap_or(i64::MAX);
    // A downsampled value is visible until the end of the next window. So a window without a value
    // is a gap, even if the server returns right after it.
    let resolution_ms = own.samples.resolution_ms(own.at);
    if let Some(window) = time_ms.checked_div_euclid(resolution_ms) {
        let has_gap = next_ms >= window.saturating_add(2).saturating_mul(resolution_ms);
        let is_better = has_gap && other_ms < next_ms || windows::has_risen_more(other, own);
        return is_better.then_some(other);
    }
    let interval_ms = match (own.interval_ms(), other.interval_ms()) {
        (None, None) => UNKNOWN_INTERVAL_MS,
        // The one distance that is known may be a gap.
        (Some(known_ms), None) | (None, Some(known_ms)) => known_ms.min(LOOKBACK_MS),
        (Some(one_ms), Some(two_ms)) => one_ms.min(two_ms),
    };
    let due_ms = time_ms.saturating_add(interval_ms);
    // A scrape that is a little late is no gap.
    if next_ms <= due_ms.saturating_add(interval_ms / 5) {
        return None;
    }
    let jitter_ms = interval_ms / 1000;
    let instead = other.after(due_ms.saturating_sub(jitter_ms + 1));
    let Some(instead_ms) = instead.time_ms() else {
        // The other server's next scrape may lie after the end of the read. An extra sample would
        // change a count, so switch only if a rate or the lookback needs that sample.
        let end_ms = wanted.times.end_ms;
        let is_needed =
            wanted.aggregate == Aggregate::Counter || end_ms.saturating_sub(time_ms) >= LOOKBACK_MS;
        let is_only_late = (due_ms..other_ms.saturating_add(interval_ms)).contains(&end_ms);
        return (is_needed && is_only_late && other_ms < next_ms).then_some(other);
    };
    if instead_ms >= next_ms {
        // No switch is needed, unless the series ends here and the other server has a later value.
        return (instead.is_stale() && other_ms < next_ms).then_some(other);
    }
    // Switch a sample early to keep distances within an interval, unless both servers have a gap.
    let is_bridge = instead_ms > due_ms.saturating_add(jitter_ms)
        && instead_ms.saturating_sub(other_ms) <= interval_ms.saturating_add(interval_ms / 2);
    // A counter can always switch early: a rate needs two samples, and an extra one does no harm.
    let is_bridge = is_bridge
        || wanted.aggregate == Aggregate::Counter && instead_ms > due_ms.saturating_add(jitter_ms);
    Some(if is_bridge { other } else { instead })
}

/// Whether the first server missed no scrape, so that the other servers need not be decoded.
pub fn has_every_scrape(first: &Columns, wanted: &SampleSpec) -> bool {
    let start = ServerCursor { samples: first, at: 0 };
    let distances = distances_ms(first);
    let Some(interval_ms) = distances.clone().min() else { return false };
    let rest_ms = first.timestamps.last().map(|last| wanted.times.end_ms.saturating_sub(*last));
    // With fewer samples, the only distance may be a gap.
    first.len() > 3
        && interval_ms < LOOKBACK_MS
        && rest_ms < Some(interval_ms - interval_ms / 1000)
        && distances.max() <= Some(interval_ms + interval_ms / 5)
        && covers_start(start, start, wanted)
}

/// A server's values within a time range, with stale markers at `ends_ms` in place of its own.
pub fn with_ends(samples: &Columns, ends_ms: &[i64], times: TimeRange) -> Columns {
    let TimeRange { start_ms, end_ms } = times;
    let all = &samples.timestamps;
    // A downsampled value before the range may still be visible in it, so keep them all.
    let mut rest = match samples.resolutions_ms.is_empty() {
        true => all.partition_point(|ms| *ms < start_ms)..all.partition_point(|ms| *ms <= end_ms),
        false => 0..all.len(),
    };
    let mut kept = Columns::default();
    kept.reserve(rest.len() + ends_ms.len());
    let append_values = |kept: &mut Columns, mut from: usize, until: usize| {
        while from < until {
            let mut end = from + 1;
            if !is_stale(samples.values[from]) {
                end += regular_length(samples, end..until, 0..=i64::MAX);
                kept.append(samples, from..end);
            }
            from = end;
        }
    };
    for marker_ms in ends_ms.iter().filter(|ms| (start_ms..=end_ms).contains(*ms)) {
        append_values(&mut kept, rest.start, all.partition_point(|ms| ms < marker_ms));
        kept.push(*marker_ms, f64::from_bits(STALE_NAN_BITS));
        rest.start = all.partition_point(|ms| ms <= marker_ms);
    }
    append_values(&mut kept, rest.start, rest.end);
    kept
}

#[cfg(test)]
mod tests;
