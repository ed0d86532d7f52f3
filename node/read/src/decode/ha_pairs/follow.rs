//! Follows one server of an HA pair, and switches to the other at a gap.
//!
//! This is for downsampled counters, whose windows the rule cannot choose one by one: a switch is
//! exact only where both servers have a whole window. It also serves series with too many servers.

use proto::is_stale;
use query::{Aggregate, Columns};

use super::counters::PairCounter;
use super::{LOOKBACK_MS, ServerCursor, windows};
use crate::context::TimeRange;
use crate::decode::samples::SampleSpec;
use crate::decode::shortcuts::{regular_length, run_length_max};

/// The assumed scrape interval if neither server has a neighboring value to measure it by.
const UNKNOWN_INTERVAL_MS: i64 = 5_000;

impl ServerCursor<'_> {
    fn is_stale(self) -> bool {
        self.samples.values.get(self.at).is_some_and(|value| is_stale(*value))
    }

    fn value_ms(self) -> Option<i64> {
        self.time_ms().filter(|_| !self.is_stale())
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

    /// The distance to the nearer neighboring value. The longer distance may be a gap.
    fn interval_ms(self) -> Option<i64> {
        let time_ms = self.value_ms()?;
        let before = self.previous().and_then(ServerCursor::value_ms);
        let before = before.map(|before_ms| time_ms.saturating_sub(before_ms));
        let after = self.next().value_ms().map(|after_ms| after_ms.saturating_sub(time_ms));
        before.into_iter().chain(after).min()
    }
}

/// Appends the samples of a series that two servers scraped, strictly ascending.
pub(crate) fn follow_one(
    first: &Columns,
    second: &Columns,
    wanted: &SampleSpec,
    columns: &mut Columns,
) {
    let mut own = ServerCursor { samples: first, at: 0 };
    let mut other = ServerCursor { samples: second, at: 0 };
    let mut counter = (wanted.aggregate == Aggregate::Counter).then(PairCounter::default);
    // While no server is followed, as after a stale marker, use the one with the earliest sample.
    let mut is_followed = false;
    if is_before(other, own) {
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

#[cfg(test)]
mod tests;
