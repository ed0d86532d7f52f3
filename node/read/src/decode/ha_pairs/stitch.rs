//! Makes one series from the values of several servers.

use proto::{STALE_NAN_BITS, is_stale};
use query::{Aggregate, Columns};

use super::counters::PairCounter;
use super::{DEFAULT_INTERVAL_MS, DISTANCES, MARGIN_MS, Pick, ServerCopy};
use crate::decode::samples::forget_hints;

/// Stitching looks back this far. The rest of the margin is for the value that was kept last.
pub(super) const RECENT_MS: i64 = 200_000;

/// Appends samples of several servers in order of time, and keeps a counter continuous.
pub(super) struct Appender<'c, 'o> {
    copies: &'c [ServerCopy],
    counter: Option<PairCounter<'c>>,
    columns: &'o mut Columns,
    base: usize,
    last: Option<Pick>,
}

impl<'c, 'o> Appender<'c, 'o> {
    pub(super) fn new(
        copies: &'c [ServerCopy],
        aggregate: Aggregate,
        columns: &'o mut Columns,
    ) -> Self {
        let counter = (aggregate == Aggregate::Counter).then(PairCounter::default);
        Appender { copies, counter, base: columns.len(), columns, last: None }
    }

    fn last_ms(&self) -> Option<i64> {
        self.columns.timestamps[self.base..].last().copied()
    }

    /// Skips a value that is not later than the last sample.
    pub(super) fn push(&mut self, pick: Pick) {
        let time_ms = pick.time_ms(self.copies);
        if self.last_ms() < Some(time_ms) {
            self.push_at(pick, time_ms);
        }
    }

    /// Makes a value the latest sample, but not before `from_ms`. Keeps a newer value in its place.
    pub(super) fn show_from(&mut self, pick: Pick, from_ms: i64) {
        let time_ms = pick.time_ms(self.copies);
        let newer = self.last.filter(|last| last.time_ms(self.copies) >= time_ms);
        if newer.is_none() || !self.is_open() {
            self.push_at(newer.unwrap_or(pick), time_ms.max(from_ms));
        }
    }

    fn push_at(&mut self, pick: Pick, time_ms: i64) {
        let samples = &self.copies[pick.copy].samples;
        if samples.histograms.is_empty() {
            self.columns.push(time_ms, samples.values[pick.at]);
        } else {
            self.columns.append(samples, pick.at..pick.at + 1);
            self.columns.timestamps.pop();
            self.columns.timestamps.push(time_ms);
            if self.last.is_none_or(|last| Pick { at: last.at + 1, ..last } != pick) {
                forget_hints(self.columns, self.columns.len() - 1);
            }
        }
        self.last = Some(pick);
        if let Some(counter) = &mut self.counter {
            counter.correct(pick.cursor(self.copies), self.columns);
        }
    }

    /// Whether the last sample is a value.
    pub(super) fn is_open(&self) -> bool {
        self.columns.values[self.base..].last().is_some_and(|last| !is_stale(*last))
    }

    /// Appends a stale marker at this time or right after the last value, unless there is one.
    pub(super) fn end_at(&mut self, time_ms: i64) {
        if let Some(last_ms) = self.last_ms().filter(|_| self.is_open()) {
            let marker_ms = time_ms.max(last_ms.saturating_add(1));
            self.columns.push(marker_ms, f64::from_bits(STALE_NAN_BITS));
        }
    }

    /// Whether the last value is not the one that its server has scraped.
    pub(super) fn is_shifted(&self) -> bool {
        self.counter.as_ref().is_some_and(PairCounter::is_shifted)
    }
}

/// The values in `start_ms..=end_ms` that make a series with one value for each scrape. That
/// depends on no later sample, and on no earlier one than a step sees. `slow_ms` is an interval
/// that recent values cannot show.
///
/// A counter needs even distances, so it changes servers after half an interval. Other series need
/// the right number of values, so they wait until the earlier server is nearly due.
pub(super) fn stitch(
    copies: &[ServerCopy],
    start_ms: i64,
    end_ms: i64,
    slow_ms: Option<i64>,
    is_counter: bool,
) -> impl Iterator<Item = Pick> {
    let wait_tenths = if is_counter { 5 } else { 9 };
    let from_ms = start_ms.saturating_sub(MARGIN_MS);
    let mut rests = Vec::from_iter(copies.iter().map(|copy| copy.within(from_ms, end_ms)));
    let mut recents = vec![Recent([i64::MIN; DISTANCES + 1]); copies.len()];
    // Its copy and time, and for how many tenths of an interval it replaces earlier servers.
    let mut kept: Option<(usize, i64, i64)> = None;
    std::iter::from_fn(move || {
        loop {
            let next = rests.iter().enumerate().filter(|(_, rest)| rest.start < rest.end);
            let (time_ms, copy) =
                next.map(|(it, rest)| (copies[it].time_ms(rest.start), it)).min()?;
            let at = rests[copy].next()?;
            if !copies[copy].is_value(at) {
                continue;
            }
            recents[copy].add(time_ms);
            let own = &recents[copy];
            let follows_later = kept.is_some_and(|(other, kept_ms, tenths)| {
                let pace = || Pace::of([own, &recents[other]], time_ms, slow_ms);
                other > copy && time_ms - kept_ms < pace().interval_ms / 10 * tenths
            });
            // The next value of an uneven series may just be late.
            let follows_earlier = recents[..copy].iter().any(|earlier| {
                let Pace { interval_ms, spread_ms } = Pace::of([earlier, own], time_ms, slow_ms);
                let wait_ms = interval_ms / 10 * wait_tenths + 2 * spread_ms;
                time_ms.saturating_sub(earlier.0[0]) < wait_ms.max(1)
            });
            if !follows_later && !follows_earlier {
                // Whichever server sees a series first would add a value each time that it returns.
                let begins = copy > 0
                    && !is_counter
                    && !copies[..=copy].iter().any(|it| it.goes_on_before(time_ms));
                // The two waits exceed an interval, or both servers could count at some offsets.
                kept = Some((copy, time_ms, if begins { 10 } else { 11 - wait_tenths }));
                if time_ms >= start_ms {
                    return Some(Pick { copy, at });
                }
            }
        }
    })
}

impl ServerCopy {
    /// Whether its last sample before a time is a recent value.
    fn goes_on_before(&self, time_ms: i64) -> bool {
        let mut recent = self.within(time_ms.saturating_sub(RECENT_MS), time_ms.saturating_sub(1));
        recent.next_back().is_some_and(|at| self.is_value(at))
    }
}

/// The times of a server's latest values, newest first.
#[derive(Clone, Copy)]
struct Recent([i64; DISTANCES + 1]);

impl Recent {
    fn add(&mut self, time_ms: i64) {
        self.0.copy_within(..DISTANCES, 1);
        self.0[0] = time_ms;
    }
}

/// How a series comes at some time. Its interval may change within a long range.
struct Pace {
    interval_ms: i64,
    /// By how much its distances differ, as they do if an exporter sets its own timestamps.
    spread_ms: i64,
}

impl Pace {
    /// From the first of two servers that has recent values.
    fn of(both: [&Recent; 2], now_ms: i64, slow_ms: Option<i64>) -> Pace {
        for recent in both.into_iter().filter(|_| slow_ms.is_none()) {
            let mut all = [0; DISTANCES];
            let known = recent
                .0
                .array_windows()
                .take_while(|[_, ms]| now_ms.saturating_sub(*ms) <= RECENT_MS);
            let count = all.iter_mut().zip(known).map(|(it, [a, b])| *it = a - b).count();
            all[..count].sort_unstable();
            // The longest of several may be a gap, and so is any of about two intervals.
            if let Some(longest) = count.checked_sub(1 + usize::from(count > 2)) {
                let interval_ms = all[(count - 1) / 2];
                let usual = all[..=longest].iter().rfind(|ms| **ms <= interval_ms / 10 * 19);
                return Pace { interval_ms, spread_ms: usual.map_or(0, |ms| ms - all[0]) };
            }
        }
        Pace { interval_ms: slow_ms.unwrap_or(DEFAULT_INTERVAL_MS), spread_ms: 0 }
    }
}

/// The time between two values of one server, in which it has missed scrapes.
#[derive(Clone, Copy)]
pub(super) struct Gap {
    /// When the first missed scrape was due.
    pub first_ms: i64,
    /// When the last one was due.
    pub last_ms: i64,
}

impl Gap {
    pub(super) fn between(before_ms: i64, after_ms: i64, interval_ms: i64) -> Gap {
        let first_ms = before_ms.saturating_add(interval_ms);
        Gap { first_ms, last_ms: after_ms.saturating_sub(interval_ms).max(first_ms) }
    }

    /// Whether another server, with values at these times, did not miss all of those scrapes too.
    pub(super) fn is_filled_by(self, values_ms: &[i64], interval_ms: i64) -> bool {
        let jitter_ms = interval_ms / 20;
        let count = values_ms.partition_point(|ms| *ms <= self.last_ms.saturating_add(jitter_ms));
        values_ms[..count].last().is_some_and(|ms| {
            *ms >= self.first_ms.saturating_sub(jitter_ms)
                || values_ms.get(count).is_some_and(|next| next - ms <= super::gap_ms(interval_ms))
        })
    }
}
