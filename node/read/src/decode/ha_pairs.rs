//! The rule for reading an HA pair: each point is what one of its servers shows. See ADR 0053.
//!
//! A *group* is the selected series of one metric and one target. A step sees only its own window
//! and the five minutes before that, so no result depends on where a query starts or ends.
//!
//! 1. The first steady server of a group leads ([`leader`]).
//! 2. An instant selector shows the leader's series.
//! 3. An old value without a stale marker ends when another server lacks it.
//! 4. A range takes the server that misses least, and the others fill its gaps ([`ranges`]).
//!
//! [`joined`] applies the rule for readers that take a whole series, and [`presence`] to
//! downsampled data. [`on_time`] finds the steps at which only the first server is decoded.

mod counters;
pub(crate) mod follow;
pub(crate) mod instants;
pub(crate) mod joined;
mod leader;
mod on_time;
pub(crate) mod presence;
pub(crate) mod ranges;
pub mod scrapes;
mod stitch;
pub(crate) mod windows;

use std::ops::Range;

use proto::is_stale;
use query::Columns;
use storage::ChunkView;

use super::samples::{SampleSpec, forget_hints, read_wanted};
use crate::context::{QuerySlot, ReadError};

/// Prometheus' default lookback: a series without a sample for so long has a gap in any graph.
pub const LOOKBACK_MS: i64 = 300_000;
/// A step also sees this much time before its own window.
pub(crate) const MARGIN_MS: i64 = 300_000;
/// An instant selector sees no more than this of the other series in a group.
pub(crate) const HISTORY_MS: i64 = LOOKBACK_MS + MARGIN_MS;
/// With longer intervals, the history has too few scrapes to prove anything.
const SLOWEST_MS: i64 = HISTORY_MS / 4;
/// Prometheus' default scrape interval, assumed if the samples do not reveal the real one.
pub(crate) const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// The scrape interval is the median of this many distances between values.
const DISTANCES: usize = 5;
/// With fewer distances, their median may be a gap.
const DISTANCES_MIN: usize = 3;
/// Distances that differ from an interval by this much still show that interval.
const JITTER_MS: i64 = 50;
/// The rule holds all copies of a series in memory, and `replicaLabels[]` can give it thousands.
pub(crate) const SERVERS_MAX: usize = 64;

/// A Prometheus server. Servers are ordered by their replica labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// 0 stands for the samples without a replica label, such as those of an elected server.
    pub order: u32,
    /// The shard that its replica label names.
    pub shard: u32,
    /// Whether it is a node of Thanos Receive, which has a share of each scrape.
    pub is_receiver: bool,
}

impl Server {
    pub(crate) fn is_labeled(self) -> bool {
        self.order > 0
    }
}

/// One server's raw chunks of a series, sorted by their first timestamp.
pub(crate) struct ServerChunks<'c> {
    pub server: Server,
    pub raw: Vec<ChunkView<'c>>,
}

impl ServerChunks<'_> {
    /// Decodes the chunks that are `needed`.
    pub fn decode(
        &self,
        needed: impl Fn(&ChunkView<'_>) -> bool,
        wanted: &SampleSpec,
        slot: &QuerySlot,
    ) -> Result<ServerCopy, ReadError> {
        let mut samples = Columns::default();
        read_wanted(self.raw.iter().copied().filter(needed), wanted, slot, &mut samples)?;
        forget_hints(&mut samples, 0);
        Ok(ServerCopy { server: self.server, samples })
    }
}

/// Decodes the first server into the memory of `columns`, and adds the margin to `wanted`.
fn decode_first(
    servers: &[ServerChunks<'_>],
    wanted: &mut SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<ServerCopy, ReadError> {
    wanted.times.start_ms = wanted.times.start_ms.saturating_sub(MARGIN_MS);
    read_wanted(servers[0].raw.iter().copied(), wanted, slot, columns)?;
    Ok(ServerCopy { server: servers[0].server, samples: std::mem::take(columns) })
}

/// Appends the decoded copies of `servers`, as far as their chunks are `needed`.
pub(crate) fn decode_each(
    servers: &[ServerChunks<'_>],
    needed: impl Fn(&ChunkView<'_>) -> bool,
    wanted: &SampleSpec,
    slot: &QuerySlot,
    copies: &mut Vec<ServerCopy>,
) -> Result<(), ReadError> {
    for server in servers {
        copies.push(server.decode(&needed, wanted, slot)?);
        // The budget for one decoded series already covers two servers.
        slot.hold_decoded(copies.iter().map(|copy| copy.samples.samples()).sum::<usize>() / 2)?;
    }
    Ok(())
}

/// One server's samples of a series, with its stale markers.
pub struct ServerCopy {
    pub server: Server,
    pub samples: Columns,
}

impl ServerCopy {
    /// The indexes of the samples in `start_ms..=end_ms`.
    fn within(&self, start_ms: i64, end_ms: i64) -> Range<usize> {
        let times = &self.samples.timestamps;
        let end = times.partition_point(|ms| *ms <= end_ms);
        times[..end].partition_point(|ms| *ms < start_ms)..end
    }

    fn time_ms(&self, at: usize) -> i64 {
        self.samples.timestamps[at]
    }

    fn is_value(&self, at: usize) -> bool {
        !is_stale(self.samples.values[at])
    }

    /// The distance of value `at` from the sample before it, unless either is a stale marker.
    fn distance_ms(&self, at: usize) -> Option<i64> {
        let before = at.checked_sub(1).filter(|it| self.is_value(*it) && self.is_value(at))?;
        Some(self.time_ms(at).saturating_sub(self.time_ms(before)))
    }

    /// The distances between the last `count + 1` samples of `seen`.
    fn distances(
        &self,
        seen: &Range<usize>,
        count: usize,
    ) -> impl Iterator<Item = Distance> + use<'_> {
        let latest = (seen.start + 1..seen.end).rev().take(count);
        latest
            .filter_map(|at| Some(Distance { end_ms: self.time_ms(at), ms: self.distance_ms(at)? }))
    }

    /// The scrape interval at the end of `seen`, if this copy alone shows it.
    fn interval_ms(&self, seen: &Range<usize>) -> Option<i64> {
        self.distances(seen, DISTANCES).nth(DISTANCES_MIN - 1)?;
        median_ms(self.distances(seen, DISTANCES))
    }
}

/// The time between two adjacent values of one server.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    end_ms: i64,
    ms: i64,
}

/// The scrape interval: the median of the latest distances.
fn median_ms(distances: impl Iterator<Item = Distance>) -> Option<i64> {
    let mut latest = [Distance::default(); DISTANCES];
    let mut count = 0;
    for distance in distances {
        if count < DISTANCES {
            latest[count] = distance;
            count += 1;
        } else if let Some(oldest) = latest.iter_mut().min() {
            *oldest = distance.max(*oldest);
        }
    }
    latest[..count].sort_unstable_by_key(|it| it.ms);
    Some(without_jitter(latest[count.checked_sub(1)? / 2].ms))
}

fn without_jitter(distance_ms: i64) -> i64 {
    let rounded_ms = distance_ms.saturating_add(JITTER_MS) / (2 * JITTER_MS) * (2 * JITTER_MS);
    if distance_ms < 1_000 { distance_ms } else { rounded_ms }
}

/// The longest distance between two values that has no missed scrape in it.
fn gap_ms(interval_ms: i64) -> i64 {
    interval_ms.saturating_add(interval_ms / 2)
}

/// A sample of one server, or the end of its samples.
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

    /// The float value, or the observation count of a histogram.
    fn number(self) -> f64 {
        self.samples.histograms.get(self.at).map_or(self.samples.values[self.at], |it| it.count)
    }
}

/// Sample `at` of one of a series' copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pick {
    copy: usize,
    at: usize,
}

impl Pick {
    fn time_ms(self, copies: &[ServerCopy]) -> i64 {
        copies[self.copy].time_ms(self.at)
    }

    fn cursor(self, copies: &[ServerCopy]) -> ServerCursor<'_> {
        ServerCursor { samples: &copies[self.copy].samples, at: self.at }
    }
}
