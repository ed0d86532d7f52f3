//! Decides what becomes of the samples of an HA pair. Pure.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Servers;
use cluster::state::{Pair, PairTerm, STANDBY_KEPT_MS};
use journal::planted;
use storage::head::LastSample;

use crate::write::request::AcceptedTime;

/// After a switch, a series skips a sample that follows its last one within a third of its
/// interval, or within this time. Two scrapes that close may have read a counter in either order.
pub(super) const MARGIN_MS_MAX: i64 = 5_000;
/// The same for a series that shows no interval.
const MARGIN_MS_UNKNOWN: i64 = 1_000;
/// A guess that is too short only stores a sample with its label.
const INTERVAL_MS_UNKNOWN: i64 = 15_000;
/// A series counts as stored for this long after a sample, at most: the lookback of queries.
const REACH_MS_MAX: i64 = 5 * 60_000;
/// A scrape of the elected server is missing when its other samples are this much newer.
const OVERDUE_MS: i64 = 8_000;
/// The end of a series waits for at most this many of the elected server's scrapes.
const MISSED_SCRAPES_MAX: i64 = 8;
/// Kept requests are checked together when the oldest has waited this long for that.
const CHECK_EVERY_MS: i64 = 10_000;
/// When the elected server is this far past a standby's sample, its node has checked it.
pub(super) const CHECKED_AFTER_MS: i64 = STANDBY_KEPT_MS + 2 * CHECK_EVERY_MS;
/// An elected server that lacks many series for this long is not just restarting: the standby would
/// have taken over by then.
const LACKING_MS_MIN: i64 = 40_000;
/// A request is checked after this time even if the elected server never gets past it.
const KEPT_MS_MAX: i64 = 5 * 60_000;

pub(super) const ALWAYS: AcceptedTime = AcceptedTime { from_ms: i64::MIN, to_ms: i64::MAX };

/// Where a server's samples of some times go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// They are stored with the replica label.
    Labeled,
    /// They are stored without it.
    Elected,
    /// The same, as far as they follow what each series had stored up to this time.
    After(i64),
    /// They are kept in memory.
    Standby,
}

/// The routes of all times of a server, in their order.
pub(super) fn routes(pair: Option<&Pair>, server: &str) -> Vec<(AcceptedTime, Route)> {
    let Some(pair) = pair else { return vec![(ALWAYS, Route::Labeled)] };
    routes_by(&Vec::from_iter(pair.terms()), pair.successor().is_some(), server)
}

fn routes_by(terms: &[&PairTerm], is_closed: bool, server: &str) -> Vec<(AcceptedTime, Route)> {
    let is_closed = is_closed && !planted!("closed-term-goes-on");
    let mut starts = vec![(i64::MIN, Route::Labeled)];
    match terms {
        [.., last] if last.server == server && !is_closed => match last.overlap_until_ms {
            // It also supplies what earlier servers had not delivered, such as stale markers.
            Some(until_ms) => starts.extend([
                (terms[0].from_ms, Route::After(until_ms)),
                (last.from_ms.max(until_ms + MARGIN_MS_MAX), Route::Elected),
            ]),
            None => starts.push((last.from_ms, Route::Elected)),
        },
        _ => {
            for (at, term) in terms.iter().enumerate() {
                // The standby's samples of those times may be discarded already, or stored.
                let is_late = term.server == server && at + 1 < terms.len();
                starts.retain(|(from_ms, _)| *from_ms < term.from_ms);
                starts.push((term.from_ms, if is_late { Route::Labeled } else { Route::Standby }));
            }
        }
    }
    starts.dedup_by_key(|(_, route)| *route);
    let ends = starts.iter().skip(1).map(|(from_ms, _)| from_ms - 1).chain([i64::MAX]);
    let each = starts.iter().zip(ends);
    each.map(|((from_ms, route), to_ms)| (AcceptedTime { from_ms: *from_ms, to_ms }, *route))
        .collect()
}

/// From when a series takes the samples of a server that has taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Floor {
    pub values_ms: i64,
    /// The last server may have scraped a target once more, and died before its own stale marker.
    pub markers_ms: i64,
    /// Where such a marker goes.
    pub end_ms: i64,
}

impl Floor {
    pub const NONE: Floor = Floor { values_ms: i64::MIN, markers_ms: i64::MIN, end_ms: i64::MIN };

    pub fn after(last: LastSample) -> Floor {
        let LastSample { time_ms, interval_ms, .. } = last;
        let mut margin_ms = interval_ms.map_or(MARGIN_MS_UNKNOWN, |ms| MARGIN_MS_MAX.min(ms / 3));
        if planted!("switch-without-margin") {
            margin_ms = 0;
        }
        // If the marker is that of a failed scrape, the next value must be beyond the margin.
        let early_ms = interval_ms.map_or(0, |ms| ms.min(STANDBY_KEPT_MS) / 2);
        let end_ms = time_ms + 1;
        Floor { values_ms: end_ms.max(time_ms + margin_ms), markers_ms: end_ms - early_ms, end_ms }
    }

    /// Also takes all samples from this time on.
    pub fn or_from(self, time_ms: i64) -> Floor {
        let values_ms = self.values_ms.min(time_ms);
        Floor { values_ms, markers_ms: self.markers_ms.min(values_ms), ..self }
    }

    /// For a series whose last sample is a stale marker. That may be a standby's and follow a gap,
    /// or the series that replaces it may have been in the last server's queue. Otherwise the end
    /// stays where that other series begins, since an earlier one would leave a hole.
    fn or_after_value(self, value: LastSample, delivered_ms: i64) -> Floor {
        let marker_ms = self.end_ms - 1;
        if value.interval_ms.map(|ms| ms * 3 / 2).is_some_and(|gap_ms| {
            marker_ms - value.time_ms <= gap_ms && delivered_ms > marker_ms + gap_ms.min(OVERDUE_MS)
        }) {
            return self;
        }
        self.or_from(Floor::after(value).values_ms)
    }
}

/// How far the last server has delivered each target, as the last samples of its series show. A
/// part of its queue may have been behind.
pub(super) struct Delivery<T> {
    of_targets: BTreeMap<T, Reach>,
    /// For a target without such samples.
    of_all: Reach,
}

#[derive(Clone, Copy)]
struct Reach {
    /// When the first sample that it has not delivered was due.
    due_ms: i64,
    /// It has delivered all earlier scrapes in full.
    open_ms: i64,
    /// The longest of its series.
    interval_ms: Option<i64>,
}

impl Reach {
    fn of(until_ms: i64, last: LastSample) -> Option<Reach> {
        let interval_ms = last.interval_ms?.max(1);
        let missed =
            if last.is_marker { (until_ms - last.time_ms).max(0) / interval_ms } else { 0 };
        let scrape_ms = last.time_ms + missed * interval_ms;
        let due_ms = until_ms.min(scrape_ms + interval_ms);
        // Its last complete scrape is the last one that would be overdue by now.
        let complete_ms = until_ms - OVERDUE_MS - 1;
        let complete_ms = complete_ms - (complete_ms - scrape_ms).rem_euclid(interval_ms);
        let is_behind = due_ms < until_ms;
        let open_ms = if is_behind { due_ms - interval_ms * 3 / 2 } else { complete_ms + 1 };
        Some(Reach { due_ms, open_ms, interval_ms: Some(interval_ms) })
    }

    fn and(self, other: Reach) -> Reach {
        Reach {
            due_ms: self.due_ms.min(other.due_ms),
            open_ms: self.open_ms.min(other.open_ms),
            interval_ms: self.interval_ms.max(other.interval_ms),
        }
    }
}

impl<T: Ord> Delivery<T> {
    /// `until_ms` is the last server's newest sample.
    pub fn of(until_ms: i64, lasts: impl Iterator<Item = (T, LastSample)>) -> Self {
        let mut of_targets = BTreeMap::<T, Reach>::new();
        for (target, last) in lasts {
            let Some(own) = Reach::of(until_ms, last) else { continue };
            of_targets.entry(target).and_modify(|it| *it = it.and(own)).or_insert(own);
        }
        let unknown = Reach { due_ms: until_ms, open_ms: i64::MIN, interval_ms: None };
        let of_all = of_targets.values().copied().reduce(Reach::and).unwrap_or(unknown);
        Delivery { of_targets, of_all }
    }

    fn reach(&self, target: &T) -> Reach {
        *self.of_targets.get(target).unwrap_or(&self.of_all)
    }

    /// For a series that the last server has ended after this `value`. `is_replaced` says that
    /// this server has a series of the same metric and target that the last one has never had.
    pub fn floor_of_ended(
        &self,
        target: &T,
        of_marker: Floor,
        mut value: LastSample,
        is_replaced: bool,
    ) -> Floor {
        let reach = self.reach(target);
        value.interval_ms = value.interval_ms.or(reach.interval_ms);
        of_marker.or_after_value(value, if is_replaced { reach.due_ms } else { i64::MAX })
    }

    /// For a series that the last server has never had. Older samples of it would overlap the
    /// version that this server has seen in their place.
    pub fn floor_of_new(&self, target: &T) -> Floor {
        if planted!("new-series-ignore-their-target") {
            let from_ms = self.of_all.open_ms;
            return Floor { values_ms: from_ms, markers_ms: from_ms, end_ms: from_ms };
        }
        // Another request may give the series an earlier floor, so it takes every marker.
        Floor { values_ms: self.reach(target).open_ms, ..Floor::NONE }
    }
}

/// Whether the elected server has scraped a series around the time of a standby's sample. `last`
/// is its last sample up to that time, or the first one of a new series.
pub(super) fn has_counterpart(time_ms: i64, last: Option<LastSample>) -> bool {
    last.is_some_and(|last| {
        let reach_ms = last.interval_ms.map_or(REACH_MS_MAX, |ms| REACH_MS_MAX.min(ms * 3 / 2));
        (-STANDBY_KEPT_MS..=reach_ms).contains(&(time_ms - last.time_ms))
    })
}

/// The time up to which a server's own samples may be stored without its label, although it is no
/// longer elected, if they can be taken for the counterparts of those from `from_ms` on.
pub(super) fn own_until_ms(pair: &Pair, server: &str, from_ms: i64) -> Option<i64> {
    let until_ms = pair.current().overlap_until_ms.filter(|ms| from_ms < ms + REACH_MS_MAX);
    until_ms.filter(|_| pair.terms().any(|term| term.server == server))
}

/// By when a successor has continued or ended a series, if its `last` sample up to `time_ms` may be
/// the former server's own. Without another one by then, that sample hides a gap or another shard.
pub(super) fn continued_by_ms(time_ms: i64, last: LastSample, own_until_ms: i64) -> Option<i64> {
    let may_be_own = !last.is_marker && last.time_ms <= own_until_ms.min(time_ms - 1);
    let gap_ms = last.interval_ms.unwrap_or(INTERVAL_MS_UNKNOWN) * 3 / 2;
    // Any later, and the former server's own stale marker could pass for the successor's.
    may_be_own.then(|| (last.time_ms + gap_ms).max(time_ms + OVERDUE_MS))
}

/// Whether a former server still has a series that has a stale marker from around the end of its
/// term. The successor may never have had it, so that marker is no counterpart.
pub(super) fn outlasts_term(time_ms: i64, last: LastSample, own_until_ms: i64) -> bool {
    last.is_marker && last.time_ms < time_ms.min(own_until_ms + STANDBY_KEPT_MS)
}

/// Whether the elected server has not had a series lately. A gap, as from a restart, does not
/// count.
pub(super) fn is_foreign(time_ms: i64, last: Option<LastSample>) -> bool {
    last.is_none_or(|last| !(-STANDBY_KEPT_MS..=REACH_MS_MAX).contains(&(time_ms - last.time_ms)))
}

/// What becomes of a standby's stale marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The elected server has ended the series, goes on with it, or never had it.
    Needless,
    /// That shows when the elected server has got this far.
    UnknownUntil(i64),
    /// It is stored at this time.
    At(i64),
}

impl End {
    pub fn of(marker_ms: i64, last: Option<LastSample>, elected_ms: i64) -> End {
        let Some(last) = last.filter(|last| !last.is_marker) else { return End::Needless };
        let interval_ms = last.interval_ms.unwrap_or(STANDBY_KEPT_MS);
        let due_ms = last.time_ms + interval_ms + OVERDUE_MS;
        if marker_ms < Floor::after(last).markers_ms.min(last.time_ms - MARGIN_MS_MAX) {
            End::Needless
        } else if elected_ms < due_ms {
            End::UnknownUntil(due_ms)
        } else {
            End::At(marker_ms.max(last.time_ms + 1))
        }
    }

    /// Moves an end to where the elected server has returned to the target, because any successor
    /// begins there. `scrapes_ms` has its samples of other series up to each of [`probes_ms`].
    pub fn at_return(self, last: LastSample, scrapes_ms: &BTreeSet<i64>, elected_ms: i64) -> End {
        if !matches!(self, End::At(_)) || !scrapes_ms.contains(&last.time_ms) {
            return self;
        }
        let known_ms = elected_ms - OVERDUE_MS;
        match scrapes_ms.range(last.time_ms + 1..).next().copied() {
            // The series' own sample may yet arrive, and must find its timestamp free.
            Some(next_ms) if next_ms <= known_ms => End::At((next_ms - 1).max(last.time_ms + 1)),
            Some(next_ms) => End::UnknownUntil(next_ms + OVERDUE_MS),
            None => {
                let early_ms = last.interval_ms.unwrap_or(0) / 2;
                let next_ms = probes_ms(last).map(|ms| ms - early_ms).find(|ms| *ms > known_ms);
                next_ms.map_or(self, |ms| End::UnknownUntil(ms + OVERDUE_MS))
            }
        }
    }
}

/// A time after the scrape of a sample, and after each of those in which a restart may end.
pub(super) fn probes_ms(last: LastSample) -> impl Iterator<Item = i64> {
    last.interval_ms.into_iter().flat_map(move |interval_ms| {
        let scrapes = (STANDBY_KEPT_MS / interval_ms.max(1) + 1).min(MISSED_SCRAPES_MAX);
        (0..=scrapes).map(move |count| last.time_ms + count * interval_ms + interval_ms / 2)
    })
}

/// Whether a standby's series with its replica label still shows at the time of its stale marker.
pub(super) fn needs_own_marker(marker_ms: i64, last: Option<LastSample>) -> bool {
    last.is_some_and(|it| !it.is_marker && (1..=REACH_MS_MAX).contains(&(marker_ms - it.time_ms)))
}

/// Notices an elected server that goes on sending, but has lost many of its targets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lack {
    since_ms: Option<i64>,
}

impl Lack {
    /// Adds a check of the samples at these times. Returns whether the lack has lasted.
    pub fn has_lasted(&mut self, tally: Tally, times: AcceptedTime) -> bool {
        let is_large = tally.needs_care() && tally.missing * 4 > tally.checked;
        // The first check may be of a long time, with the gap only at its end.
        self.since_ms = is_large.then(|| self.since_ms.unwrap_or(times.to_ms));
        self.since_ms.is_some_and(|since_ms| times.to_ms - since_ms >= LACKING_MS_MIN)
    }
}

/// How many of a standby's samples a check has looked up, and how many had no counterpart.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub checked: usize,
    pub missing: usize,
    /// Those of the missing ones whose series [is foreign](is_foreign).
    pub foreign: usize,
}

impl Tally {
    /// Whether each sample must be looked up before it is discarded. That costs more than storing
    /// it, so a few series of which servers always disagree, such as their own metrics, do not
    /// count.
    pub fn needs_care(self) -> bool {
        self.missing * 100 > self.checked && !planted!("standby-is-discarded-on-trust")
    }

    /// Whether the servers seem to be no twins.
    pub fn has_failed(self) -> bool {
        self.needs_care() && self.foreign * 4 > self.checked
    }
}

/// What is known of a server and its pair.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standing {
    /// The elected server's newest sample.
    pub elected_ms: i64,
    pub differs: bool,
    pub is_closed: bool,
    /// When the elected server's last request arrived.
    heard_ms: i64,
    /// When this node began to stop.
    pub stopping_ms: Option<i64>,
}

impl Standing {
    /// Whether samples of this time say how the servers differ now. A backlog does not.
    pub fn is_recent(self, time_ms: i64) -> bool {
        self.elected_ms - time_ms < 2 * STANDBY_KEPT_MS
    }

    /// Up to when a request's samples share the fate of its first one. One of a backlog spans
    /// minutes, and a node that stops need not store those that are ripe for a check.
    pub fn alike_until_ms(self, from_ms: i64, haste: Haste) -> i64 {
        let passed_ms = self.elected_ms - STANDBY_KEPT_MS;
        if haste == Haste::Stopping && from_ms <= passed_ms { passed_ms } else { i64::MAX }
    }

    pub fn of(pair: Option<&Pair>, servers: &Servers, server: &str, now_ms: i64) -> Standing {
        let Some(pair) = pair else { return Standing::default() };
        let elected = servers.get(&pair.current().server);
        Standing {
            elected_ms: elected.map_or(0, |seen| seen.newest_ms),
            differs: servers.get(server).is_some_and(|own| own.differs(now_ms)),
            is_closed: pair.successor().is_some(),
            heard_ms: elected.map_or(0, |seen| seen.heard_ms),
            stopping_ms: None,
        }
    }
}

/// Kept samples that have one route.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub route: Route,
    pub newest_ms: i64,
    /// How long ago they arrived.
    pub age_ms: i64,
    pub is_stored: bool,
}

/// How urgently a node must get rid of its kept requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Haste {
    None,
    /// Half of their memory is in use.
    Crowded,
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// Store them by this route.
    Store(Route),
    /// Discard them if they have counterparts. Unless one of them `is_due`, the check waits.
    Check {
        is_due: bool,
    },
    Drop,
}

impl Waiting {
    /// Whether a switch may yet need them. A node that stops first waits for that to end.
    pub fn is_open(self, standing: Standing) -> bool {
        // A server that has just died may have sent only a part of its last scrapes.
        let may_be_dead = standing.stopping_ms > Some(standing.heard_ms);
        let unsent_ms = if may_be_dead { STANDBY_KEPT_MS } else { 0 };
        let is_ahead = self.newest_ms > standing.elected_ms - unsent_ms;
        !self.is_stored && (self.route != Route::Standby || standing.is_closed || is_ahead)
    }

    pub fn step(self, standing: Standing, haste: Haste) -> Step {
        let is_stopping = haste == Haste::Stopping;
        // A server that takes over also needs those without the label, or its series have a gap.
        if self.is_stored && (self.route == Route::Labeled || is_stopping) {
            return Step::Drop;
        }
        if self.route != Route::Standby {
            return Step::Store(self.route);
        }
        if !self.is_stored && standing.differs || is_stopping && self.is_open(standing) {
            return Step::Store(Route::Labeled);
        }
        let passed_ms = standing.elected_ms - self.newest_ms - STANDBY_KEPT_MS;
        let ripe_for_ms = passed_ms.max(self.age_ms - KEPT_MS_MAX);
        if !is_stopping && (ripe_for_ms < 0 || standing.is_closed) {
            return Step::Wait;
        }
        Step::Check { is_due: ripe_for_ms >= CHECK_EVERY_MS || haste != Haste::None }
    }
}

#[cfg(test)]
mod tests;
