//! Chooses the values of each window from the copies of a series.
//!
//! The copy with the most raw samples goes first, and of equal ones that with the best resolution.
//! Another copy adds the values whose samples lie wholly outside of those that are taken. Where
//! they overlap, only a minimum or a maximum can be joined: the copies may have the same samples.

use std::cmp::Reverse;
use std::ops::Range;

use query::Aggregate;
use storage::resolution_rank;

use super::{Reading, Source};
use crate::read::samples::Wanted;
use crate::read::sources::TimeRange;

/// In a window that the query clips, a copy is full with this share of the samples that are due.
const FULL_SHARE_MIN: f64 = 0.9;
/// Sums of the same samples differ by rounding.
const SUM_TOLERANCE: f64 = 1e-9;

/// The values of a source in one window.
#[derive(Clone)]
pub(super) struct Share {
    window: i64,
    pub(super) source: usize,
    pub(super) values: Range<usize>,
    /// Raw samples behind them.
    pub(super) count: u64,
}

/// The values of a series.
#[derive(Default)]
pub(super) struct Chosen {
    /// In order of time.
    pub(super) shares: Vec<Share>,
    /// Whether a count or a sum may lack samples that only an overlapping copy has.
    pub(super) has_conflict: bool,
}

/// What the choice depends on.
pub(super) struct Windows<'s> {
    pub(super) sources: &'s [Source],
    pub(super) wanted: Wanted,
    pub(super) reading: Reading,
    /// The coarsest resolution of the sources.
    pub(super) window_ms: i64,
}

impl Windows<'_> {
    pub(super) fn choose(&self) -> Chosen {
        let mut all = self.shares();
        if self.sources.len() == 1 {
            return Chosen { shares: all, has_conflict: false };
        }
        all.sort_by_key(|share| share.window);
        let mut chosen = Chosen::default();
        let totals = self.sources.iter().map(|it| it.counts.iter().map(|c| c.1 as u64).sum());
        let totals: Vec<u64> = totals.collect();
        for shares in all.chunk_by_mut(|a, b| a.window == b.window) {
            let count_min = self.count_min(shares);
            shares.sort_by_key(|share| {
                let resolution_ms = self.sources[share.source].resolution_ms;
                let rank = resolution_rank(resolution_ms, self.wanted.resolution_max_ms);
                (share.count < count_min, rank, Reverse(share.count))
            });
            if shares.len() == 1 {
                chosen.shares.push(shares[0].clone());
            } else if self.wanted.aggregate == Aggregate::Counter {
                chosen.shares.push(self.steady(shares, &totals).clone());
            } else {
                self.join(shares, count_min, &mut chosen);
            }
        }
        chosen
    }

    /// The share of a counter, whose increases do not depend on how many samples show them. Copies
    /// with different samples end a window at different values, so a change between them is
    /// inexact. The copy with the most samples in all therefore stays, up to its gaps.
    fn steady<'s>(&self, shares: &'s [Share], totals: &[u64]) -> &'s Share {
        let best = &shares[0];
        let Source { resolution_ms, replica, .. } = self.sources[best.source];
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

    /// Cuts the values of all sources into windows.
    fn shares(&self) -> Vec<Share> {
        let mut shares = Vec::new();
        for (source, Source { values, .. }) in self.sources.iter().enumerate() {
            let mut end = 0;
            for times in values.timestamps.chunk_by(|a, b| self.window_of(*a) == self.window_of(*b))
            {
                let start = end;
                end += times.len();
                let window = self.window_of(times[0]);
                let count = self.sources[source].count_in(window, self.window_ms);
                shares.push(Share { window, source, values: start..end, count });
            }
        }
        shares
    }

    fn window_of(&self, time_ms: i64) -> i64 {
        time_ms.div_euclid(self.window_ms)
    }

    /// Whether the query has only a part of a window.
    fn is_clipped(&self, window: i64) -> bool {
        let TimeRange { start_ms, end_ms } = self.wanted.times;
        let first_ms = window.saturating_mul(self.window_ms);
        // A range begins a millisecond after a round time.
        first_ms < start_ms.saturating_sub(1)
            || first_ms.saturating_add(self.window_ms - 1) > end_ms
    }

    /// The raw samples that a full copy of this window has. Chunks outside of the query were not
    /// fetched, so in a clipped window a finer copy may only seem to have fewer.
    fn count_min(&self, shares: &[Share]) -> u64 {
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

    /// Adds the values of a window that several copies have, which are sorted best first.
    fn join(&self, shares: &[Share], count_min: u64, chosen: &mut Chosen) {
        let best = &shares[0];
        let mut taken: Vec<Taken> = best.values.clone().map(|at| self.taken(best, at)).collect();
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
                let is_apart = taken[..before].iter().all(|one| one.is_apart_from(&next));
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
        chosen.shares.extend(taken.iter().map(|one| Share {
            source: one.source,
            values: one.at..one.at + 1,
            ..best.clone()
        }));
    }

    fn taken(&self, share: &Share, at: usize) -> Taken {
        let source = &self.sources[share.source];
        let value = source.values.values[at];
        let strength = match self.wanted.aggregate {
            _ if value.is_nan() || source.values.histograms.get(at).is_some() => f64::NEG_INFINITY,
            Aggregate::Max => value,
            Aggregate::Min => -value,
            Aggregate::Average | Aggregate::Sum | Aggregate::Counter => f64::NEG_INFINITY,
        };
        let last_ms = source.values.timestamps[at];
        Taken { source: share.source, at, first_ms: source.first_ms(at), last_ms, strength }
    }

    /// Whether a share that overlaps the best one may have samples of the same server that the
    /// result lacks.
    fn conflicts(&self, best: &Share, other: &Share, count_min: u64) -> bool {
        let adds_up = matches!(self.wanted.aggregate, Aggregate::Average | Aggregate::Sum);
        if !adds_up
            || self.reading == Reading::Instant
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

    /// The sum of the raw floats.
    fn sum_of(&self, share: &Share) -> f64 {
        let values = &self.sources[share.source].values;
        let sums = share.values.clone().map(|at| match self.wanted.aggregate {
            Aggregate::Average => values.values[at] * values.count(at),
            _ => values.values[at],
        });
        sums.filter(|sum| !sum.is_nan()).sum()
    }
}

/// A value, and the time within which its raw samples lie.
struct Taken {
    source: usize,
    at: usize,
    first_ms: i64,
    last_ms: i64,
    /// The greatest one is the wanted minimum or maximum.
    strength: f64,
}

impl Taken {
    fn is_apart_from(&self, other: &Taken) -> bool {
        self.last_ms < other.first_ms || other.last_ms < self.first_ms
    }
}
