//! Follows one server of an HA pair, and changes to the other if the first has a gap.
//!
//! Two Prometheus servers scrape the same targets at different moments. A mix of their samples
//! would be a series that no target ever showed. So the answer follows one server until it misses
//! a scrape that the other one has. Across that change, samples are no further apart than a scrape
//! interval.

mod counters;

use std::borrow::Cow;

use proto::is_stale;
use query::{Aggregate, Columns};

use super::samples::Wanted;
use counters::Counter;

/// The scrape interval if each server has one sample.
const UNKNOWN_INTERVAL_MS: i64 = 5_000;
/// Prometheus' default lookback: a series without a sample for so long has a gap in any graph.
const LOOKBACK_MS: i64 = 300_000;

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

    /// Moves on to the first sample after a time.
    fn after(self, time_ms: i64) -> Self {
        let rest = self.samples.timestamps[self.at..].iter();
        Cursor { at: self.at + rest.take_while(|time| **time <= time_ms).count(), ..self }
    }

    /// The scrape interval around this sample: the smaller distance, as the other may be a gap.
    fn interval_ms(self) -> Option<i64> {
        let times = &self.samples.timestamps;
        let near = times.get(self.at.saturating_sub(1)..times.len().min(self.at + 2))?;
        near.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).min()
    }
}

/// Appends the samples of a series that two servers scraped, strictly ascending.
pub fn follow_one(first: &Columns, second: &Columns, wanted: &Wanted, columns: &mut Columns) {
    let first_kept = without_refuted_markers(first, second);
    let second_kept = without_refuted_markers(second, first);
    let mut own = Cursor { samples: &first_kept, at: 0 };
    let mut other = Cursor { samples: &second_kept, at: 0 };
    let mut counter = (wanted.aggregate == Aggregate::Counter).then(Counter::default);
    // While no server is followed, as after a stale marker, the earliest sample decides.
    let mut is_followed = covers_start(own, other, wanted);
    let mut has_ended = false;
    loop {
        if !is_followed && is_before(other, own) {
            std::mem::swap(&mut own, &mut other);
        }
        let Some(time_ms) = own.time_ms() else { return };
        is_followed = !own.is_stale();
        if is_followed || !has_ended {
            columns.append(own.samples, own.at..own.at + 1);
        }
        has_ended = !is_followed;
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
        return (has_gap && other_ms < next_ms).then_some(other);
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
        return None;
    }
    // The sample before it keeps the distances within an interval, unless both servers have a gap.
    let is_bridge = instead_ms > due_ms.saturating_add(jitter_ms)
        && instead_ms.saturating_sub(other_ms) <= interval_ms.saturating_add(interval_ms / 2);
    // A rate needs two samples in its range, and one more does not change it.
    let is_bridge = is_bridge
        || wanted.aggregate == Aggregate::Counter && instead_ms > due_ms.saturating_add(jitter_ms);
    Some(if is_bridge { other } else { instead })
}

/// A server's samples without the stale markers of times when the other one still saw the target.
fn without_refuted_markers<'c>(own: &'c Columns, other: &Columns) -> Cow<'c, Columns> {
    if !own.values.iter().any(|value| is_stale(*value)) {
        return Cow::Borrowed(own);
    }
    let mut kept = Columns::default();
    let mut other = Cursor { samples: other, at: 0 };
    for (at, time_ms) in own.timestamps.iter().enumerate() {
        let sample = Cursor { samples: own, at };
        other = other.after(*time_ms);
        if !sample.is_stale() || !is_refuted(sample, *time_ms, other) {
            kept.append(own, at..at + 1);
        }
    }
    Cow::Owned(kept)
}

/// Whether the other server has a recent value before a marker, and no marker in its next scrape.
fn is_refuted(marker: Cursor<'_>, time_ms: i64, after: Cursor<'_>) -> bool {
    let Some(before) = after.previous() else { return false };
    let interval_ms = before.interval_ms().into_iter().chain(marker.interval_ms()).min();
    let near_ms = interval_ms.map_or(LOOKBACK_MS, |interval_ms| interval_ms.saturating_mul(2));
    let [is_recent, is_soon] = [before, after].map(|sample| {
        sample.time_ms().is_some_and(|own_ms| own_ms.abs_diff(time_ms) <= near_ms.unsigned_abs())
    });
    let ends_too = is_soon && after.is_stale();
    is_recent && !before.is_stale() && !ends_too
}

#[cfg(test)]
mod tests;
