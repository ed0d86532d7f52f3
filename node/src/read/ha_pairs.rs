//! Follows one server of an HA pair, and changes to the other if the first has a gap.
//!
//! Two Prometheus servers scrape the same targets at different moments. A mix of their samples
//! would be a series that no target ever showed. So the answer follows one server until it misses
//! a scrape that the other one has. Across that change, samples are no further apart than a scrape
//! interval. [`ends`] decides which stale markers count. Functions such as `rate` choose a server
//! for each of their [`ranges`].

mod counters;
pub mod ends;
mod evidence;
mod gaps;
pub mod ranges;
pub mod windows;

use proto::{STALE_NAN_BITS, is_stale};
use query::{Aggregate, Columns};

use super::samples::Wanted;
use super::sources::TimeRange;
use counters::Counter;

/// The scrape interval if each server has one sample.
const UNKNOWN_INTERVAL_MS: i64 = 5_000;
/// Prometheus' default scrape interval, for a series that shows none.
const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// Prometheus' default lookback: a series without a sample for so long has a gap in any graph.
pub const LOOKBACK_MS: i64 = 300_000;

/// The samples of one of the two servers, and a position in them.
#[derive(Clone, Copy)]
struct Cursor<'c> {
    samples: &'c Columns,
    at: usize,
}

impl Cursor<'_> {
    fn time_ms(self) -> Option<i64> {
        self.samples.timestamps.get(self.at).copied()
    }

    fn next(self) -> Self {
        Cursor { at: self.at + 1, ..self }
    }

    fn previous(self) -> Option<Self> {
        Some(Cursor { at: self.at.checked_sub(1)?, ..self })
    }

    fn is_stale(self) -> bool {
        self.samples.values.get(self.at).is_some_and(|value| is_stale(*value))
    }

    /// The time of the sample, unless it is a stale marker.
    fn value_ms(self) -> Option<i64> {
        self.time_ms().filter(|_| !self.is_stale())
    }

    /// The float, or the count of the histogram.
    fn number(self) -> f64 {
        self.samples.histograms.get(self.at).map_or(self.samples.values[self.at], |it| it.count)
    }

    /// Moves on to the first sample after a time.
    fn after(self, time_ms: i64) -> Self {
        let rest = self.samples.timestamps[self.at..].iter();
        Cursor { at: self.at + rest.take_while(|time| **time <= time_ms).count(), ..self }
    }

    /// The scrape interval around this sample: the smaller distance, as the other may be a gap.
    fn scrape_interval_ms(self) -> Option<i64> {
        let times = &self.samples.timestamps;
        let near = times.get(self.at.saturating_sub(1)..times.len().min(self.at + 2))?;
        near.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).min()
    }

    /// The same after [`with_ends`], whose markers may be at the times of another server.
    fn interval_ms(self) -> Option<i64> {
        let time_ms = self.value_ms()?;
        let before = self.previous().and_then(Cursor::value_ms);
        let before = before.map(|before_ms| time_ms.saturating_sub(before_ms));
        let after = self.next().value_ms().map(|after_ms| after_ms.saturating_sub(time_ms));
        before.into_iter().chain(after).min()
    }
}

/// Appends the samples of a series that two servers scraped, strictly ascending. Both must have
/// the same stale markers; see [`with_ends`].
pub fn follow_one(first: &Columns, second: &Columns, wanted: &Wanted, columns: &mut Columns) {
    let mut own = Cursor { samples: first, at: 0 };
    let mut other = Cursor { samples: second, at: 0 };
    let mut counter = (wanted.aggregate == Aggregate::Counter).then(Counter::default);
    // While no server is followed, as after a stale marker, the earliest sample decides.
    let mut is_followed = covers_start(own, other, wanted);
    if !is_followed && is_before(other, own) {
        std::mem::swap(&mut own, &mut other);
    }
    // A change of server leaves uneven distances, which shorten the extrapolation of a rate.
    if counter.is_some()
        && let Some(whole) = first_with_whole_range([own.samples, other.samples], wanted.times)
    {
        return columns.append(whole, 0..whole.len());
    }
    own.at = regular_prefix(own.samples, other.samples);
    columns.append(own.samples, 0..own.at);
    is_followed |= own.at > 0;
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
        }
    }
}

/// The first of the servers that has a raw value for each scrape of these times.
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

/// How many samples from the start are followed by a value in time, and so need no decision.
fn regular_prefix(own: &Columns, other: &Columns) -> usize {
    if !own.resolutions_ms.is_empty() {
        return 0;
    }
    let interval_ms = distances_ms(own).chain(distances_ms(other)).fold(LOOKBACK_MS, i64::min);
    let in_time = distances_ms(own).take_while(|ms| *ms <= interval_ms + interval_ms / 5).count();
    let values = own.values.iter().take_while(|value| value.is_finite()).count();
    in_time.min(values.saturating_sub(1))
}

fn distances_ms(samples: &Columns) -> impl Iterator<Item = i64> + Clone {
    samples.timestamps.array_windows().map(|[a, b]| b.saturating_sub(*a))
}

/// Whether the first server has missed no scrape since the start of the read, and so is followed.
/// Which server has the earliest sample changes with that start, so successive instant queries
/// would alternate between them. That does not matter for a rate, which needs every early sample.
fn covers_start(first: Cursor<'_>, second: Cursor<'_>, wanted: &Wanted) -> bool {
    let interval_ms = first.interval_ms().into_iter().chain(second.interval_ms()).min();
    let (Some(time_ms), Some(interval_ms)) = (first.time_ms(), interval_ms) else { return false };
    // The only known distance may be a gap.
    let interval_ms = interval_ms.min(LOOKBACK_MS);
    let previous_ms = time_ms.saturating_sub(interval_ms + interval_ms / 20);
    wanted.aggregate != Aggregate::Counter && previous_ms < wanted.times.start_ms
}

fn is_before(one: Cursor<'_>, other: Cursor<'_>) -> bool {
    one.time_ms().is_some_and(|one_ms| other.time_ms().is_none_or(|other_ms| one_ms < other_ms))
}

/// The sample of the other server that comes after `own`, if the followed server has a gap there.
/// `other` is the first sample of the other server after `own`.
fn successor<'c>(own: Cursor<'_>, other: Cursor<'c>, wanted: &Wanted) -> Option<Cursor<'c>> {
    let time_ms = own.time_ms()?;
    let other_ms = other.time_ms()?;
    let next_ms = own.next().time_ms().unwrap_or(i64::MAX);
    // A downsampled value is seen until the end of the next window. Any window without one is a
    // gap, however soon after it the server is back.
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
        // The scrape that the followed server missed may lie behind the end of the read. One more
        // sample would change a count, so take it only where a point depends on it.
        let end_ms = wanted.times.end_ms;
        let is_needed =
            wanted.aggregate == Aggregate::Counter || end_ms.saturating_sub(time_ms) >= LOOKBACK_MS;
        let is_only_late = (due_ms..other_ms.saturating_add(interval_ms)).contains(&end_ms);
        return (is_needed && is_only_late && other_ms < next_ms).then_some(other);
    };
    if instead_ms >= next_ms {
        // The series ends unless the other server goes on, which has its latest value.
        return (instead.is_stale() && other_ms < next_ms).then_some(other);
    }
    // The sample before it keeps the distances within an interval, unless both servers have a gap.
    let is_bridge = instead_ms > due_ms.saturating_add(jitter_ms)
        && instead_ms.saturating_sub(other_ms) <= interval_ms.saturating_add(interval_ms / 2);
    // A rate needs two samples in its range, and one more does not change it.
    let is_bridge = is_bridge
        || wanted.aggregate == Aggregate::Counter && instead_ms > due_ms.saturating_add(jitter_ms);
    Some(if is_bridge { other } else { instead })
}

/// Whether the first server has missed no scrape, so that it is followed throughout.
pub fn has_every_scrape(first: &Columns, wanted: &Wanted) -> bool {
    let start = Cursor { samples: first, at: 0 };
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
    let times = times.start_ms..=times.end_ms;
    let marker = f64::from_bits(STALE_NAN_BITS);
    let mut ends = ends_ms.iter().copied().filter(|end_ms| times.contains(end_ms)).peekable();
    let mut kept = Columns::default();
    for (at, time_ms) in samples.timestamps.iter().enumerate() {
        while let Some(end_ms) = ends.next_if(|end_ms| end_ms < time_ms) {
            kept.push(end_ms, marker);
        }
        // A downsampled value may stand for a time after its own.
        let is_wanted = times.contains(time_ms) || !samples.resolutions_ms.is_empty();
        if is_wanted && !is_stale(samples.values[at]) && ends.peek() != Some(time_ms) {
            kept.append(samples, at..at + 1);
        }
    }
    ends.for_each(|end_ms| kept.push(end_ms, marker));
    kept
}

#[cfg(test)]
mod tests;
