//! Decides when a series of an HA pair ends; see docs/dev/adr/0053-when-a-series-of-a-pair-ends.md.
//!
//! A stale marker means that the series has ended, or only that one server failed to scrape it. So
//! a series lasts while another server still scrapes it, unless `up` or a *successor* (a new series
//! of the same metric and target) proves the end. Any later value starts it again.

use std::collections::{BTreeMap, BTreeSet};

use journal::planted;
use proto::is_stale;
use query::Columns;

use super::{DEFAULT_INTERVAL_MS, LOOKBACK_MS, ServerCursor};
use crate::read::decode::shortcuts::regular_length;

/// The maximum number of servers to compare at once. The work is quadratic in this number.
pub const SERVERS_MAX: usize = 8;
/// The server ID of samples without a replica label, such as imports and corrections. They need not
/// be whole scrapes, so they never count as successors, and no successor ends them.
pub const UNLABELED: u64 = u64::MAX;
/// The bits of a server's ID from this one on are its shard. Only its partners end its series.
pub const SHARD_SHIFT: u32 = 48;
/// A server counts as stopped once its sample is late by this time or by one interval, if longer.
const DELAY_MS: i64 = 15_000;
/// Replaces [`DELAY_MS`] if `up` shows that the stale marker comes from a failed scrape.
const DELAY_AFTER_FAILURE_MS: i64 = 60_000;

/// Whether a stale marker `distance_ms` after a value matches the timeout for the other server.
pub fn is_presumed_end(distance_ms: i64, interval_ms: i64) -> bool {
    [DELAY_MS, DELAY_AFTER_FAILURE_MS].into_iter().any(|delay_ms| {
        (distance_ms - interval_ms - interval_ms.max(delay_ms)).abs() <= interval_ms / 10
    })
}

/// One scrape of a target. `server` is the hash of the server's replica labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scrape {
    pub time_ms: i64,
    pub server: u64,
}

/// The evidence about series ends from one *family*: all series of one metric and one target.
#[derive(Debug, Default)]
pub struct PairFamily {
    /// The largest number of servers that any one of the series has.
    servers: usize,
    /// Servers that share a series. Others may be shards, or scrape a same-named target elsewhere.
    partners: BTreeSet<[u64; 2]>,
    /// The scrapes that found a possible successor, and how many servers had that series by then.
    successors: BTreeMap<Scrape, usize>,
    /// The scrapes that wrote a stale marker, and whether they failed (`None` without `up`).
    has_failed: BTreeMap<Scrape, Option<bool>>,
    /// Which server scraped the target just before each of the `successors`, according to `up`.
    scraped_before: BTreeMap<Scrape, ScrapedBy>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ScrapedBy {
    OtherServer,
    SameServer,
}

impl PairFamily {
    pub fn add(&mut self, other: PairFamily) {
        self.servers = self.servers.max(other.servers);
        self.partners.extend(other.partners);
        for (scrape, servers) in other.successors {
            let least = self.successors.entry(scrape).or_insert(servers);
            *least = servers.min(*least);
        }
        for scrape in other.has_failed.into_keys() {
            self.has_failed.entry(scrape).or_default();
        }
    }

    /// Uses one server's `up` of the target to fill in `has_failed` and `scraped_before`.
    pub fn add_up(&mut self, server: u64, up: &Columns) {
        for (scrape, has_failed) in self.has_failed.iter_mut().filter(|it| it.0.server == server) {
            if let Ok(at) = up.timestamps.binary_search(&scrape.time_ms) {
                // A removed target has a stale marker in `up`, which does not count as a failure.
                *has_failed = Some(up.values[at] == 0.0).max(*has_failed);
            }
        }
        for scrape in self.successors.keys() {
            let at = up.timestamps.partition_point(|time_ms| *time_ms < scrape.time_ms);
            let Some(last) = (ServerCursor { samples: up, at }).previous() else { continue };
            let interval_ms = last.scrape_interval_ms().unwrap_or(DEFAULT_INTERVAL_MS);
            let is_recent = scrape.time_ms - up.timestamps[last.at] < interval_ms * 3 / 2;
            let by = match scrape.server == server {
                true => Some(ScrapedBy::SameServer),
                false => (last.number() > 0.0).then_some(ScrapedBy::OtherServer),
            };
            if let Some(by) = by.filter(|_| is_recent) {
                let known = self.scraped_before.entry(*scrape).or_insert(by);
                *known = by.max(*known);
            }
        }
    }

    /// Whether this is a server's first scrape after a restart. It writes no stale markers for the
    /// series that its new ones replace, so the other server decides when they change.
    fn is_after_restart(&self, scrape: Scrape) -> bool {
        self.scraped_before.get(&scrape) == Some(&ScrapedBy::OtherServer)
            && !self.has_failed.contains_key(&scrape)
    }

    pub fn entries(&self) -> usize {
        self.partners.len() + self.successors.len() + self.has_failed.len()
    }

    /// Scrapes in `from_ms..until_ms` that found a new series before all servers had it.
    fn changes(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = Scrape> {
        let later = self.successors.range(Scrape { time_ms: from_ms, server: 0 }..);
        let within = later.take_while(move |(scrape, _)| scrape.time_ms < until_ms);
        let new = within.filter(|(_, servers)| **servers < self.servers);
        new.map(|(scrape, _)| *scrape).filter(|scrape| !self.is_after_restart(*scrape))
    }
}

/// The time between two values of a series, if other series may prove that it ended there.
#[derive(Clone, Copy)]
pub struct Dispute {
    pub from_ms: i64,
    pub until_ms: i64,
    /// Whether one server has written a stale marker or a first value, and another server's next
    /// sample is still missing.
    pub is_open: bool,
    /// The times of the first and the last stale marker.
    pub markers_ms: Option<(i64, i64)>,
}

/// One series, with separate samples for each server.
#[derive(Clone, Copy)]
pub struct Copies<'c> {
    pub samples: &'c [Columns],
    /// The server of each copy. May be empty if the [`PairFamily`] is empty too.
    pub servers: &'c [u64],
    /// Samples before this time were not read.
    pub start_ms: i64,
}

impl Copies<'_> {
    /// Collects this series' evidence for its family, and calls `report` for each [`Dispute`].
    pub fn survey(self, mut report: impl FnMut(Dispute)) -> PairFamily {
        let servers = (0..self.samples.len()).filter(|copy| self.is_labeled(*copy)).count();
        let mut family = PairFamily { servers, ..PairFamily::default() };
        for own in self.servers {
            family.partners.extend(self.servers.iter().map(|other| [*own, *other]));
        }
        let mut walk = ServerWalk::new(self);
        while walk.advance() {
            let is_disputed = walk.is_new() || walk.latest().any(|(_, it)| walk.is_denial(it));
            if is_disputed {
                let showing = walk
                    .latest()
                    .filter(|(copy, it)| self.is_labeled(*copy) && walk.is_showing(*it));
                let showing = showing.count();
                let scrapes = walk.scrapes().filter(|scrape| scrape.server != UNLABELED);
                family.successors.extend(scrapes.map(|scrape| (scrape, showing)));
            }
            let first_ms = walk.markers().map(|marker| marker.time_ms).min();
            let markers_ms = first_ms.zip(walk.markers().map(|marker| marker.time_ms).max());
            let has_marker = markers_ms.is_some();
            family.has_failed.extend(walk.markers().map(|marker| (marker, None)));
            if is_disputed || has_marker {
                let is_open = has_marker && walk.latest().any(|(_, it)| walk.is_awaited(it))
                    || walk.begins() && walk.until_ms == i64::MAX && !has_marker;
                report(Dispute {
                    from_ms: walk.time_ms,
                    until_ms: walk.until_ms,
                    is_open,
                    markers_ms,
                });
            }
        }
        family
    }

    /// The times at which the series ends, ascending. Some sender has already reached `newest_ms`,
    /// so a sample that was due long before that time is no longer expected.
    pub fn ends(self, family: &PairFamily, newest_ms: i64) -> Vec<i64> {
        let mut walk = ServerWalk::new(self);
        let mut ends = Vec::from_iter(walk.markers().map(|marker| marker.time_ms).min());
        while walk.advance() {
            if walk.begins() && walk.scrapes().all(|scrape| family.is_after_restart(scrape)) {
                ends.push(walk.time_ms);
                continue;
            }
            let mut changes = family.changes(walk.time_ms, walk.until_ms);
            let mut replaced = changes.find(|scrape| {
                self.servers.iter().any(|own| family.partners.contains(&[*own, scrape.server]))
                    && walk.scrapes().any(|own| (own.server ^ scrape.server) >> SHARD_SHIFT == 0)
                    && walk.is_missing_in(*scrape)
            });
            if planted!("successor-ends-nothing") {
                replaced = None;
            }
            let marked = walk.markers().map(|marker| walk.end_after(marker, family, newest_ms));
            let end_ms = marked.chain(replaced.map(|scrape| scrape.time_ms)).min();
            ends.extend(end_ms.filter(|end_ms| *end_ms < walk.until_ms));
        }
        ends
    }

    fn is_labeled(self, copy: usize) -> bool {
        self.servers.get(copy) != Some(&UNLABELED)
    }

    fn scrape(self, copy: usize, time_ms: i64) -> Scrape {
        Scrape { time_ms, server: self.servers.get(copy).copied().unwrap_or_default() }
    }
}

/// Steps through the values of all servers in order of time.
struct ServerWalk<'c> {
    copies: Copies<'c>,
    /// The time of the current value. `until_ms` is the time of the next one.
    time_ms: i64,
    until_ms: i64,
    /// The first sample of each copy after the current value.
    next: Vec<ServerCursor<'c>>,
    /// When the series last began, if that was within the read.
    began_ms: Option<i64>,
    interval_ms: i64,
}

impl<'c> ServerWalk<'c> {
    fn new(copies: Copies<'c>) -> ServerWalk<'c> {
        let next =
            Vec::from_iter(copies.samples.iter().map(|samples| ServerCursor { samples, at: 0 }));
        ServerWalk {
            copies,
            time_ms: i64::MIN,
            until_ms: next_value_ms(&next),
            next,
            began_ms: None,
            interval_ms: DEFAULT_INTERVAL_MS,
        }
    }

    fn advance(&mut self) -> bool {
        if self.until_ms == i64::MAX {
            return false;
        }
        proto::throttle::point();
        self.time_ms = self.last_calm_ms().max(self.until_ms);
        self.skip_to(self.time_ms.saturating_sub(1));
        let around = self.latest().map(|(_, it)| it).chain(self.next.iter().copied());
        let known_ms = around.filter_map(ServerCursor::scrape_interval_ms).min();
        self.interval_ms = known_ms.unwrap_or(self.interval_ms).min(LOOKBACK_MS);
        let goes_on = self.latest().any(|(_, it)| {
            let resumes = self.is_within(it.value_ms(), LOOKBACK_MS)
                && it.next().time_ms() == Some(self.time_ms);
            resumes || self.is_within(it.value_ms(), self.interval_ms * 5 / 2)
        });
        if !goes_on && self.time_ms.saturating_sub(self.interval_ms) >= self.copies.start_ms {
            self.began_ms = Some(self.time_ms);
        }
        self.skip_to(self.time_ms);
        self.until_ms = next_value_ms(&self.next);
        true
    }

    /// The time to which the walk can skip ahead. Until then the series is not new, and no server
    /// has a stale marker or returns from a gap.
    fn last_calm_ms(&self) -> i64 {
        if self.latest().any(|(_, it)| self.is_denial(it)) {
            return i64::MIN;
        }
        // With a longer interval, the series would still count as new.
        let age_ms =
            self.began_ms.map_or(i64::MAX, |began_ms| self.time_ms.saturating_sub(began_ms));
        let gap_ms = LOOKBACK_MS.min(age_ms / 5 * 2);
        let mut event_ms = i64::MAX;
        for &ServerCursor { samples, at } in &self.next {
            let mut calm = 0;
            if at > 0 && !is_stale(samples.values[at - 1]) {
                let until = ServerCursor { samples, at }.after(event_ms).at;
                calm = regular_length(samples, at..until, 0..=gap_ms - 1);
            }
            event_ms = samples.timestamps.get(at + calm).map_or(event_ms, |ms| event_ms.min(*ms));
        }
        let last =
            self.next.iter().filter_map(|it| it.after(event_ms.saturating_sub(1)).previous());
        last.filter_map(ServerCursor::time_ms).max().unwrap_or(i64::MIN)
    }

    fn skip_to(&mut self, time_ms: i64) {
        self.next.iter_mut().for_each(|next| *next = next.after(time_ms));
    }

    /// The latest sample of each copy up to the current time, with the index of the copy.
    fn latest(&self) -> impl Iterator<Item = (usize, ServerCursor<'c>)> {
        self.next.iter().enumerate().filter_map(|(copy, next)| Some((copy, next.previous()?)))
    }

    fn scrapes(&self) -> impl Iterator<Item = Scrape> {
        let newest = self.latest().filter(|(_, it)| it.value_ms() == Some(self.time_ms));
        newest.map(|(copy, _)| self.copies.scrape(copy, self.time_ms))
    }

    /// The first stale marker of each server in `time_ms..until_ms`.
    fn markers(&self) -> impl Iterator<Item = Scrape> {
        self.next.iter().enumerate().filter_map(|(copy, next)| {
            let tied = next.previous().filter(|it| it.time_ms() == Some(self.time_ms));
            let marker = tied.into_iter().chain([*next]).find(|it| it.is_stale())?;
            let time_ms = marker.time_ms().filter(|time_ms| *time_ms < self.until_ms)?;
            Some(self.copies.scrape(copy, time_ms))
        })
    }

    fn is_within(&self, time_ms: Option<i64>, distance_ms: i64) -> bool {
        time_ms.is_some_and(|time_ms| time_ms.abs_diff(self.time_ms) < distance_ms.unsigned_abs())
    }

    fn begins(&self) -> bool {
        self.began_ms == Some(self.time_ms)
    }

    fn is_new(&self) -> bool {
        self.is_within(self.began_ms, self.interval_ms * 5 / 2)
    }

    /// Whether the server whose latest sample is `latest` has the series and missed no scrape.
    fn is_showing(&self, latest: ServerCursor<'_>) -> bool {
        self.is_within(latest.value_ms(), self.interval_ms * 6 / 5)
    }

    fn is_denial(&self, latest: ServerCursor<'_>) -> bool {
        latest.is_stale() && self.is_within(latest.time_ms(), LOOKBACK_MS)
    }

    fn is_awaited(&self, latest: ServerCursor<'_>) -> bool {
        self.is_within(latest.value_ms(), LOOKBACK_MS)
            && !self.is_within(latest.next().time_ms(), self.interval_ms * 6 / 5)
    }

    /// Whether `scrape`, which found a successor, did not find this series. A missing sample is no
    /// proof: it may still be in transit, or the server may never have had the series.
    fn is_missing_in(&self, scrape: Scrape) -> bool {
        let copy = self.copies.servers.iter().position(|server| *server == scrape.server);
        let next = copy.map(|copy| self.next[copy].after(scrape.time_ms));
        let latest = next.and_then(ServerCursor::previous);
        if latest.is_some_and(|it| it.time_ms() == Some(scrape.time_ms)) {
            return latest.is_some_and(ServerCursor::is_stale);
        }
        // If an exporter sets its own timestamps, its samples do not have the scrape's time.
        let mut around_ms = latest.into_iter().chain(next).filter_map(ServerCursor::value_ms);
        let near_ms = (self.interval_ms * 9 / 10).unsigned_abs();
        if around_ms.any(|time_ms| time_ms.abs_diff(scrape.time_ms) < near_ms) {
            return false;
        }
        let is_ending = self.markers().any(|marker| marker.time_ms > scrape.time_ms);
        let is_denied = latest.is_some_and(|it| self.is_denial(it));
        scrape.time_ms > self.time_ms
            && !latest.is_some_and(|it| self.is_showing(it))
            && (is_denied || is_ending || self.is_new())
    }

    /// When a stale marker takes effect: once no other server keeps the series alive.
    fn end_after(&self, marker: Scrape, family: &PairFamily, newest_ms: i64) -> i64 {
        if planted!("any-marker-ends-a-pair") {
            return marker.time_ms;
        }
        let has_failed = family.has_failed.get(&marker).copied().flatten();
        let delay_ms = if has_failed == Some(true) { DELAY_AFTER_FAILURE_MS } else { DELAY_MS };
        let alive_until = self.next.iter().filter_map(|next| {
            let next = next.after(marker.time_ms);
            let latest = next.previous()?;
            let interval_ms = latest.scrape_interval_ms().unwrap_or(self.interval_ms);
            let interval_ms = interval_ms.min(LOOKBACK_MS);
            let wait_ms = interval_ms + interval_ms.max(delay_ms);
            let overdue_ms = latest.value_ms()?.saturating_add(wait_ms);
            match next.time_ms().filter(|next_ms| *next_ms <= overdue_ms) {
                Some(next_ms) if !next.is_stale() => Some(next_ms),
                // Both servers have a marker. The first may be a failed scrape just before the end.
                Some(next_ms) => {
                    let mut changes = family.changes(marker.time_ms, next_ms.saturating_add(1));
                    has_failed.unwrap_or_else(|| changes.next().is_some()).then_some(next_ms)
                }
                None => has_failed.unwrap_or(newest_ms < overdue_ms).then_some(overdue_ms),
            }
        });
        alive_until.fold(marker.time_ms, i64::max)
    }
}

/// The time of the earliest value at or after the cursors, or `i64::MAX` if there is none.
fn next_value_ms(cursors: &[ServerCursor<'_>]) -> i64 {
    let values = cursors.iter().filter_map(|first| {
        let mut later = std::iter::successors(Some(*first), |it| Some(it.next()));
        later.find(|it| !it.is_stale())?.time_ms()
    });
    values.min().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
