//! Chooses the values of each window from the copies of a series.
//!
//! The copy with the most raw samples wins, and the best resolution breaks ties. Another copy adds
//! values only if their samples lie wholly outside the chosen ones. Overlapping values may come
//! from the same samples, so they can be combined only for a minimum or a maximum.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::ops::Range;

use query::Aggregate;
use storage::resolution_rank;

use super::positions::WindowCursor;
use super::{DecodedCopy, ReadPurpose};
use crate::context::TimeRange;
use crate::decode::ha_pairs::DEFAULT_INTERVAL_MS;
use crate::decode::samples::SampleSpec;
use crate::decode::shortcuts::run_length_max;

/// If the query covers only part of a window, a copy with this fraction of the samples is full.
const FULL_SHARE_MIN: f64 = 0.9;
/// How many windows apart the servers of a pair may take turns in having one more sample.
const TURN_WINDOWS_MAX: i64 = 12;
/// Sums of the same samples differ by rounding.
const SUM_TOLERANCE: f64 = 1e-9;

/// A range of values that one copy contributes to the result.
#[derive(Clone)]
pub(super) struct WindowShare {
    pub(super) window: i64,
    pub(super) source: usize,
    pub(super) values: Range<usize>,
    /// The number of raw samples behind the values, if they belong to one window.
    pub(super) count: u64,
    pub(super) extent: ShareExtent,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShareExtent {
    /// The values belong to one window.
    Window,
    /// Raw floats of several windows.
    Raw,
    /// Successive windows, each with one float at its very end and one entry in `counts`.
    Regular { first_count: usize },
}

#[derive(Default)]
pub(super) struct ChosenShares {
    /// In order of time.
    pub(super) shares: Vec<WindowShare>,
    /// Whether a count or a sum may lack samples that only an overlapping copy has.
    pub(super) has_conflict: bool,
}

pub(super) struct WindowChoice<'s> {
    pub(super) sources: &'s [DecodedCopy],
    pub(super) wanted: SampleSpec,
    pub(super) reading: ReadPurpose,
    /// The coarsest resolution of the sources.
    pub(super) window_ms: i64,
}

impl WindowChoice<'_> {
    pub(super) fn choose(&self) -> ChosenShares {
        let all = self.sources.iter().enumerate();
        let mut all = Vec::from_iter(all.map(|(at, it)| WindowCursor::new(at, it, self.window_ms)));
        let totals = self.sources.iter().map(|it| it.counts.iter().map(|c| c.1 as u64).sum());
        let totals = LazyCell::new(|| totals.collect::<Vec<u64>>());
        let mut chosen = ChosenShares::default();
        let mut shares = Vec::new();
        loop {
            all.retain(|it| it.window.is_some());
            all.sort_unstable_by_key(|it| (it.window, it.number));
            let Some(window) = all.first().and_then(|first| first.window) else { return chosen };
            let sharing = all.partition_point(|it| it.window == Some(window));
            let (current, later) = all.split_at_mut(sharing);
            let next = later.first().and_then(|next| next.window).unwrap_or(i64::MAX);
            let windows_max = run_length_max().min(next.abs_diff(window) as usize);
            if self.take_run(current, windows_max, &mut chosen.shares) {
                continue;
            }
            shares.clear();
            shares.extend(current.iter_mut().map(|position| position.take(1)));
            if shares.len() == 1 {
                chosen.shares.append(&mut shares);
                continue;
            }
            for at in 0..shares.len() {
                let (own, later) = shares[at..].split_first_mut().expect("it has this share");
                let mut fuller = later.iter().filter(|it| it.count == own.count + 1);
                own.count +=
                    u64::from(fuller.any(|it| self.take_turns(own.source, it.source, window)));
            }
            let count_min = self.count_min(&shares);
            shares.sort_by_key(|share| {
                let resolution_ms = self.sources[share.source].resolution_ms;
                let rank = resolution_rank(resolution_ms, self.wanted.resolution_max_ms);
                (share.count < count_min, rank, Reverse(share.count))
            });
            match self.wanted.aggregate {
                Aggregate::Counter => chosen.shares.push(self.steady(&shares, &totals).clone()),
                _ => self.join(&shares, count_min, &mut chosen),
            }
        }
    }

    /// Fast path: consumes many windows at once if there is only one copy, or one for each server
    /// of a pair. Returns whether it consumed any.
    fn take_run(
        &self,
        current: &mut [WindowCursor<'_>],
        most: usize,
        out: &mut Vec<WindowShare>,
    ) -> bool {
        let length = match current {
            [only] if only.has_raw_floats() && most > 0 => {
                out.push(only.take(most));
                return true;
            }
            [only] => {
                let length = only.regular_windows(most);
                out.extend((length > 0).then(|| only.regular_share(0..length)));
                length
            }
            [first, second] if first.source.replica != second.source.replica => {
                let length = second.regular_windows(first.regular_windows(most));
                self.join_servers([first, second], length, out);
                length
            }
            _ => 0,
        };
        current.iter_mut().filter(|_| length > 0).for_each(|position| position.advance(length));
        length > 0
    }

    /// [`WindowChoice::join`] for regular windows, whose values always overlap.
    fn join_servers(
        &self,
        both: [&WindowCursor<'_>; 2],
        length: usize,
        out: &mut Vec<WindowShare>,
    ) {
        let best = |later| {
            let [own, other] = both.map(|it| self.strength(it.source.values.values[it.at + later]));
            let window = both[0].window.unwrap_or_default() + later as i64;
            let more = both[1].count(later) - both[0].count(later);
            let is_fuller = || {
                more > 1.0 || more > 0.0 && !self.take_turns(both[0].number, both[1].number, window)
            };
            usize::from(other > own || other == own && is_fuller())
        };
        let mut start = 0;
        while start < length {
            let server = best(start);
            let end = (start + 1..length).find(|later| best(*later) != server).unwrap_or(length);
            out.push(both[server].regular_share(start..end));
            start = end;
        }
    }

    /// Whether the first of two servers has one more sample in a nearby window. If the scrape
    /// interval does not divide a window, they take turns, and the fuller ones add up to too many.
    fn take_turns(&self, first: usize, second: usize, window: i64) -> bool {
        let both = [first, second].map(|at| &self.sources[at]);
        let mut near = (1..=TURN_WINDOWS_MAX).flat_map(|it| [window - it, window + it]);
        both[0].replica != both[1].replica
            && near.any(|window| {
                let [own, other] = both.map(|it| it.count_in(window, self.window_ms));
                own == other + 1 && other > 0
            })
    }

    /// Chooses the share for a counter, whose increase does not depend on the number of samples.
    /// Copies with different samples end a window at different values, so a switch is inexact. This
    /// therefore prefers the copy with the most samples overall, except at its gaps.
    fn steady<'s>(&self, shares: &'s [WindowShare], totals: &[u64]) -> &'s WindowShare {
        let best = &shares[0];
        let DecodedCopy { resolution_ms, replica, .. } = self.sources[best.source];
        let alike = shares.iter().filter(|share| {
            let source = &self.sources[share.source];
            (source.resolution_ms, source.replica) == (resolution_ms, replica)
        });
        let steadiest = alike.min_by_key(|share| {
            let spans = self.sources[share.source].spans_window(&share.values, self.window_ms);
            let is_dense = share.count == best.count || spans && 2 * share.count >= best.count;
            (!spans, !is_dense, Reverse(totals[share.source]), share.source)
        });
        steadiest.unwrap_or(best)
    }

    /// Whether the query covers only part of the window.
    fn is_clipped(&self, window: i64) -> bool {
        let TimeRange { start_ms, end_ms } = self.wanted.times;
        let first_ms = window.saturating_mul(self.window_ms);
        // PromQL ranges are left-open, so an aligned one begins 1 ms after the window does.
        first_ms < start_ms.saturating_sub(1)
            || first_ms.saturating_add(self.window_ms - 1) > end_ms
    }

    /// The number of raw samples that a copy needs in this window to count as full. Chunks outside
    /// the query were not fetched, so a finer copy may only seem to have fewer in a clipped window.
    fn count_min(&self, shares: &[WindowShare]) -> u64 {
        let Some(fullest) = shares.iter().max_by_key(|share| share.count) else { return 0 };
        if !self.is_clipped(fullest.window) {
            return fullest.count;
        }
        let TimeRange { start_ms, end_ms } = self.wanted.times;
        let source = &self.sources[fullest.source];
        let first_ms = source.first_ms(fullest.values.start);
        let last_ms = source.values.timestamps[fullest.values.end - 1];
        let within_ms = last_ms.min(end_ms).saturating_sub(first_ms.max(start_ms)).max(0);
        let within = within_ms as f64 / last_ms.saturating_sub(first_ms).max(1) as f64;
        (fullest.count as f64 * within * FULL_SHARE_MIN) as u64
    }

    /// Combines the `shares` that several copies have of one window, which are sorted best first.
    fn join(&self, shares: &[WindowShare], count_min: u64, chosen: &mut ChosenShares) {
        let best = &shares[0];
        let mut taken: Vec<TakenValue> =
            best.values.clone().map(|at| self.taken(best, at)).collect();
        for other in &shares[1..] {
            let before = taken.len();
            let extreme = taken.iter().map(|one| one.strength).fold(f64::NEG_INFINITY, f64::max);
            // The extreme of a coarser value may be from a time outside of the query.
            let may_win = !self.is_clipped(best.window)
                || self.sources[other.source].resolution_ms
                    <= self.sources[best.source].resolution_ms;
            let mut overlaps = false;
            for at in other.values.clone() {
                let next = self.taken(other, at);
                let is_apart = taken[..before].iter().all(|one| self.are_apart([one, &next]));
                overlaps |= !is_apart;
                if is_apart || may_win && next.strength > extreme {
                    taken.push(next);
                }
            }
            chosen.has_conflict |= overlaps && self.conflicts(best, other, count_min);
        }
        if taken.len() == best.values.len() {
            chosen.shares.push(best.clone());
            return;
        }
        taken.sort_by(|a, b| a.last_ms.cmp(&b.last_ms).then(b.strength.total_cmp(&a.strength)));
        taken.dedup_by_key(|one| one.last_ms);
        chosen.shares.extend(taken.iter().map(|one| WindowShare {
            source: one.source,
            values: one.at..one.at + 1,
            ..best.clone()
        }));
    }

    /// A lone sample of one server, as of a short alert, stands for the other one's around it.
    fn are_apart(&self, both: [&TakenValue; 2]) -> bool {
        let [a, b] = both.map(|it| &self.sources[it.source]);
        let is_echo = self.reading != ReadPurpose::Instant
            && a.replica != b.replica
            && a.resolution_ms.min(b.resolution_ms) > 0
            && both.iter().any(|it| it.first_ms == it.last_ms);
        let [a, b] = both;
        let distance_ms = a.first_ms.max(b.first_ms).saturating_sub(a.last_ms.min(b.last_ms));
        distance_ms > if is_echo { DEFAULT_INTERVAL_MS } else { 0 }
    }

    fn taken(&self, share: &WindowShare, at: usize) -> TakenValue {
        let source = &self.sources[share.source];
        let strength = match source.values.histograms.get(at) {
            Some(_) => f64::NEG_INFINITY,
            None => self.strength(source.values.values[at]),
        };
        let last_ms = source.values.timestamps[at];
        TakenValue { source: share.source, at, first_ms: source.first_ms(at), last_ms, strength }
    }

    #[inline]
    fn strength(&self, value: f64) -> f64 {
        match self.wanted.aggregate {
            _ if value.is_nan() => f64::NEG_INFINITY,
            Aggregate::Max => value,
            Aggregate::Min => -value,
            Aggregate::Average | Aggregate::Sum | Aggregate::Counter => f64::NEG_INFINITY,
        }
    }

    /// Whether `other`, which overlaps `best`, may have samples of that server that `best` lacks.
    fn conflicts(&self, best: &WindowShare, other: &WindowShare, count_min: u64) -> bool {
        let adds_up = matches!(self.wanted.aggregate, Aggregate::Average | Aggregate::Sum);
        if !adds_up
            || self.reading == ReadPurpose::Instant
            || other.count == 0
            || self.sources[best.source].replica != self.sources[other.source].replica
        {
            return false;
        }
        if self.is_clipped(best.window) {
            return other.count < count_min;
        }
        let sum = self.sum_of(best);
        other.count != best.count || (sum - self.sum_of(other)).abs() > sum.abs() * SUM_TOLERANCE
    }

    fn sum_of(&self, share: &WindowShare) -> f64 {
        let values = &self.sources[share.source].values;
        let sums = share.values.clone().map(|at| match self.wanted.aggregate {
            Aggregate::Average => values.values[at] * values.count(at),
            _ => values.values[at],
        });
        sums.filter(|sum| !sum.is_nan()).sum()
    }
}

/// A value, and the time within which its raw samples lie.
struct TakenValue {
    source: usize,
    at: usize,
    first_ms: i64,
    last_ms: i64,
    /// The value for `Max`, its negation for `Min`, and otherwise `-inf`. The greatest one wins.
    strength: f64,
}
