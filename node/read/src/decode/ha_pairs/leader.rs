//! Points 1 to 3 of the rule: whether an instant selector shows a series at one step.
//!
//! In the examples, `a` scrapes at 30, 60, 90 and so on, and `b` 12 seconds later.
//!
//! **1. The first steady server leads.** It has two good scrapes in a row, and the next one is not
//! overdue by half an interval while another server goes on. If none has two, one suffices.
//!
//! ```text
//! second   30   42   60    72   90   102  120
//! a        ok        fails      ok        ok
//! b             ok         ok        ok
//! leader   a    a    b     b    b    b    a
//! ```
//!
//! **2. The step shows the leader's series.** So a pod never shows with two versions. Another
//! server's series joins them once it has outlasted two of the leader's scrapes, or if that server
//! is a shard.
//!
//! ```text
//! second   30   42     60   72     90   102
//! a        v1          v2          v2
//! b             v2,x        v2,x        v2,x
//! shown    v1   v1     v2   v2     v2   v2,x
//! ```
//!
//! **3. An old value without a stale marker ends** when another server marks it, or scrapes
//! without it. A server that restarts writes no markers.
//!
//! ```text
//! second   30   42   60    72   90    102  120
//! a        v1        down       down       v2
//! b             v1         v2         v2
//! shown    v1   v1   v1    v1   v2    v2   v2
//! ```

mod uneven;

use std::ops::Range;

use journal::planted;

use super::scrapes::{Group, GroupScrapes, Scrape};
use super::{
    DEFAULT_INTERVAL_MS, DISTANCES, DISTANCES_MIN, Distance, HISTORY_MS, LOOKBACK_MS, MARGIN_MS,
    Pick, SLOWEST_MS, Server, ServerCopy, gap_ms, median_ms,
};
use crate::context::ReadError;

/// How late a server's samples may be.
const DELIVERY_MS: i64 = 15_000;
/// The same once the other server has failed a scrape.
const PATIENCE_MS: i64 = 60_000;
/// A piece of a query that has this many series of a scrape can speak for all of them.
pub(crate) const REPRESENTATIVE_SERIES: usize = 128;

#[derive(Clone, Copy)]
pub(super) struct Step {
    /// Where its lookback begins.
    pub oldest_ms: i64,
    pub now_ms: i64,
}

impl Step {
    /// A step with the default lookback.
    pub(super) fn at(now_ms: i64) -> Step {
        Step { oldest_ms: now_ms.saturating_sub(LOOKBACK_MS - 1), now_ms }
    }

    /// The step sees no earlier scrape.
    fn history_ms(self) -> i64 {
        self.oldest_ms.saturating_sub(MARGIN_MS).max(self.now_ms.saturating_sub(HISTORY_MS - 1))
    }

    /// What a scrape says about earlier samples is known only from this time on.
    fn recent_ms(self) -> i64 {
        self.history_ms().saturating_add(MARGIN_MS)
    }
}

/// When a value ends for lack of a successor, if another server has failed a scrape since.
pub(super) fn patience_ms(interval_ms: i64) -> i64 {
    interval_ms.saturating_add(interval_ms.max(PATIENCE_MS))
}

/// Whether all servers of the group have a current value of the series.
pub(super) fn is_unanimous(copies: &[ServerCopy], group: &dyn Group, step: Step) -> bool {
    have_all(&seen_at(copies, step), group)
}

fn have_all(seen: &[Seen<'_>], group: &dyn Group) -> bool {
    let having = seen.iter().filter(|it| it.has_value() && !it.precedes_return(seen));
    having.count() == group.servers().len()
}

/// The sample that a step shows of a series.
pub(super) fn shown(
    copies: &[ServerCopy],
    group: &dyn Group,
    step: Step,
) -> Result<Option<Pick>, ReadError> {
    let seen = seen_at(copies, step);
    let Some(value) = value_among(&seen) else { return Ok(None) };
    if planted!("any-marker-ends-a-pair") && seen.iter().any(|it| it.is_current && !it.has_value())
    {
        return Ok(None);
    }
    let is_shown = have_all(&seen, group)
        || planted!("successor-ends-nothing")
        || Ranking::of(&*group.scrapes_at(step.now_ms)?, &seen, step).shows(&seen);
    Ok(is_shown.then_some(value))
}

/// Whether a series is hidden, and any successor has a sample at this very time. A reader that
/// only gets samples cannot go back to an earlier one, so it must change series at such a time.
pub(super) fn is_replaced(
    copies: &[ServerCopy],
    group: &dyn Group,
    step: Step,
) -> Result<bool, ReadError> {
    let seen = seen_at(copies, step);
    let scrapes = group.scrapes_at(step.now_ms)?;
    let ranking = Ranking::of(&scrapes, &seen, step);
    let now_ms = step.now_ms;
    let is_missed = ranking.servers.iter().any(|it| it.scraped_between(now_ms - 1, now_ms))
        && !seen.iter().any(|it| it.has_value() && it.last_ms() == now_ms);
    let is_marked = seen.iter().any(|it| !it.has_value() && it.last_ms() == now_ms);
    let are_down = ranking.servers.iter().all(|it| it.standing == ServerStatus::Down);
    let may_end = is_missed || is_marked || are_down;
    Ok(!seen.iter().any(Seen::has_value) || may_end && !ranking.shows(&seen))
}

/// The value of the first server that has missed no scrape lately, or else the newest one.
fn value_among(seen: &[Seen<'_>]) -> Option<Pick> {
    let having = seen.iter().filter(|it| it.has_value());
    let newest = having.clone().rev().max_by_key(|it| it.last_ms())?;
    let steady = having.clone().find(|own| {
        // A guess that is too long would keep an old value, and one that is too short does no harm.
        let interval_ms = own.interval_among(seen).unwrap_or(DELIVERY_MS);
        (own.samples.len() == 1 || own.follows_on(interval_ms))
            && newest.last_ms() - own.last_ms() < interval_ms
    });
    let Seen { number, samples, .. } = steady.unwrap_or(newest);
    Some(Pick { copy: *number, at: samples.end - 1 })
}

/// What a step sees of each copy. A value that has ended stays so when its series returns.
fn seen_at(copies: &[ServerCopy], step: Step) -> Vec<Seen<'_>> {
    let mut seen = Vec::from_iter((0..copies.len()).filter_map(|it| Seen::of(copies, it, step)));
    let has_ended = are_past_fills(&seen);
    for at in 0..seen.len() {
        let own = &seen[at];
        seen[at].is_current &= !(own.has_value() && (has_ended || own.is_superseded(&seen)));
    }
    seen
}

/// Whether the other copies have only filled a gap of an elected server, which has since had the
/// series again and marked it. A standby is not late then: its next samples were discarded.
fn are_past_fills(seen: &[Seen<'_>]) -> bool {
    let [elected, others @ ..] = seen else { return false };
    let is_value = |at: &usize| elected.copy.is_value(*at);
    !elected.copy.server.is_labeled()
        && !is_value(&(elected.samples.end - 1))
        && elected.samples.clone().rfind(is_value).is_some_and(|last| {
            others.iter().all(|it| !it.has_value() || it.last_ms() < elected.copy.time_ms(last))
        })
}

/// What a step sees of one server's copy of a series.
struct Seen<'c> {
    copy: &'c ServerCopy,
    number: usize,
    /// There is at least one.
    samples: Range<usize>,
    /// Whether the last of them is within the lookback.
    is_current: bool,
}

impl<'c> Seen<'c> {
    fn of(copies: &'c [ServerCopy], number: usize, step: Step) -> Option<Seen<'c>> {
        let copy = &copies[number];
        let samples = copy.within(step.history_ms().min(step.oldest_ms), step.now_ms);
        let last = samples.clone().next_back()?;
        Some(Seen { copy, number, samples, is_current: copy.time_ms(last) >= step.oldest_ms })
    }

    fn last_ms(&self) -> i64 {
        self.copy.time_ms(self.samples.end - 1)
    }

    fn has_value(&self) -> bool {
        self.is_current && self.copy.is_value(self.samples.end - 1)
    }

    fn interval_ms(&self) -> Option<i64> {
        median_ms(self.copy.distances(&self.samples, DISTANCES))
    }

    /// A distance far beyond the lookback is no interval: the series has ended and come back.
    fn is_slow(&self, seen: &[Seen<'_>]) -> bool {
        let slow_ms = SLOWEST_MS + 1..=LOOKBACK_MS + LOOKBACK_MS / 10;
        self.has_value() && self.interval_among(seen).is_some_and(|ms| slow_ms.contains(&ms))
    }

    /// The few distances of a copy that only fills gaps may be far longer than the interval.
    fn interval_among(&self, seen: &[Seen<'_>]) -> Option<i64> {
        let least_ms = || seen.iter().filter_map(Seen::interval_ms).min();
        self.copy.interval_ms(&self.samples).or_else(least_ms)
    }

    /// Whether another server has marked the series since this value, and it has come back.
    fn is_superseded(&self, seen: &[Seen<'_>]) -> bool {
        let has_marked = |other: &Seen<'_>| {
            let mut later = other
                .samples
                .clone()
                .rev()
                .take_while(|at| other.copy.time_ms(*at) > self.last_ms());
            later.any(|at| !other.copy.is_value(at))
        };
        let age_ms_max = || self.interval_among(seen).unwrap_or(DELIVERY_MS).saturating_mul(2);
        seen.iter().any(has_marked)
            && seen.iter().any(|it| it.has_value() && it.last_ms() - self.last_ms() > age_ms_max())
    }

    /// Whether no server had the series for a while after this value, and another has it again.
    fn precedes_return(&self, seen: &[Seen<'_>]) -> bool {
        let last_ms = self.last_ms();
        let has_newer = |ms: i64| seen.iter().any(|it| it.has_value() && it.last_ms() > ms);
        if !has_newer(last_ms.saturating_add(PATIENCE_MS)) {
            return false;
        }
        let pause_ms = patience_ms(self.interval_among(seen).unwrap_or(DELIVERY_MS));
        let until_ms = last_ms.saturating_add(pause_ms);
        has_newer(until_ms)
            && seen.iter().all(|it| it.copy.within(last_ms + 1, until_ms).is_empty())
    }

    /// Whether its last two samples are values of consecutive scrapes.
    fn follows_on(&self, interval_ms: i64) -> bool {
        self.copy.distances(&self.samples, 1).any(|it| it.ms <= gap_ms(interval_ms))
    }

    /// Whether it comes regularly, and its next value is not due yet.
    fn is_on_time(&self, now_ms: i64) -> bool {
        let interval_ms = self.copy.interval_ms(&self.samples);
        interval_ms.is_some_and(|ms| self.follows_on(ms) && now_ms - self.last_ms() < ms)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ServerStatus {
    Steady,
    /// It has one good scrape since it failed or was down.
    Returning,
    /// Its last scrape has failed, or is overdue.
    Down,
}

struct Ranked<'s> {
    standing: ServerStatus,
    server: Server,
    scrapes: &'s [Scrape],
}

impl<'s> Ranked<'s> {
    fn rank(&self) -> (ServerStatus, Server) {
        (self.standing, self.server)
    }

    fn since(&self, from_ms: i64) -> &'s [Scrape] {
        &self.scrapes[self.scrapes.partition_point(|it| it.time_ms < from_ms)..]
    }

    /// Whether it has a good scrape after `after_ms`, up to `until_ms`.
    fn scraped_between(&self, after_ms: i64, until_ms: i64) -> bool {
        let later = self.since(after_ms.saturating_add(1)).iter();
        later.take_while(|it| it.time_ms <= until_ms).any(|it| !it.has_failed())
    }
}

/// The servers of a group at one step.
struct Ranking<'s> {
    /// Those with a sample within the lookback, in their order.
    servers: Vec<Ranked<'s>>,
    step: Step,
    interval_ms: i64,
    /// Earlier values are old.
    fresh_ms: i64,
    is_partial: bool,
}

impl<'s> Ranking<'s> {
    fn of(group: &'s GroupScrapes, seen: &[Seen<'_>], step: Step) -> Ranking<'s> {
        let standing = ServerStatus::Down;
        let each = group.servers.iter().map(|own| {
            let scrapes = own.within(step.history_ms(), step.now_ms);
            Ranked { standing, server: own.server, scrapes }
        });
        let mut servers = Vec::from_iter(each.filter(|it| !it.since(step.oldest_ms).is_empty()));
        // A long lookback reaches beyond the history.
        for server in seen.iter().filter(|it| it.is_current).map(|it| it.copy.server) {
            if let Err(at) = servers.binary_search_by_key(&server, |it| it.server) {
                servers.insert(at, Ranked { standing, server, scrapes: &[] });
            }
        }
        let distances = servers.iter().flat_map(|own| {
            let known = own.scrapes.iter().rev().filter_map(|it| {
                let ms = it.time_ms - it.previous_ms(step.history_ms())?;
                Some(Distance { end_ms: it.time_ms, ms })
            });
            known.take(DISTANCES)
        });
        let interval_ms = median_ms(distances).unwrap_or(DEFAULT_INTERVAL_MS);
        let fresh_ms = oldest_fresh_ms(&servers, interval_ms, step.now_ms);
        for own in servers.iter_mut().filter(|_| interval_ms <= SLOWEST_MS) {
            own.standing = standing_of(own, interval_ms, fresh_ms);
        }
        Ranking { servers, step, interval_ms, fresh_ms, is_partial: group.is_partial }
    }

    fn ranked(&self, own: &Seen<'_>) -> &Ranked<'s> {
        let found = self.servers.iter().find(|it| it.server == own.copy.server);
        found.expect("each copy's server is ranked")
    }

    fn shows(&self, seen: &[Seen<'_>]) -> bool {
        if self.is_uneven() {
            return self.shows_uneven(seen);
        }
        let first = &seen[0];
        let is_first = first.copy.server == self.servers[0].server;
        let is_slow = seen.iter().all(|it| it.has_value() || !it.is_current)
            && seen.iter().any(|it| it.is_slow(seen));
        if is_first && first.is_current && first.is_on_time(self.step.now_ms) || is_slow {
            return true;
        }
        let having = seen.iter().filter(|it| it.has_value());
        let fresh = having.clone().filter(|it| self.is_fresh(it, seen));
        let fresh = fresh.min_by_key(|it| self.ranked(it).rank());
        let Some(best) = fresh.or_else(|| having.max_by_key(|it| it.last_ms())) else {
            return false;
        };
        self.servers.iter().all(|other| {
            let theirs = seen.iter().find(|it| it.copy.server == other.server);
            let is_up = other.standing != ServerStatus::Down;
            // Samples without a replica label may be an import, which other scrapes cannot end.
            let may_object = match fresh {
                Some(_) => is_up && other.rank() < self.ranked(best).rank(),
                None => {
                    is_up && best.copy.server.is_labeled()
                        || theirs.is_some_and(|it| it.last_ms() > best.last_ms())
                }
            };
            !may_object
                || theirs.is_some_and(|it| {
                    it.has_value() && (!it.precedes_return(seen) || self.is_fresh(it, seen))
                })
                || has_outlasted(best, other, theirs)
                || match theirs {
                    Some(last) => {
                        fresh.is_some() && !last.has_value() && self.may_have_failed(other, last)
                    }
                    None => {
                        fresh.is_some() && is_older_than_import(best, other)
                            || self.are_shards(self.ranked(best), other)
                    }
                }
        })
    }

    /// A series that is slower than its group is not old while its server could have marked it.
    fn is_fresh(&self, own: &Seen<'_>, seen: &[Seen<'_>]) -> bool {
        let server = self.ranked(own);
        let gap_ms = gap_ms(self.interval_ms);
        let mut later = server.since(own.last_ms()).array_windows();
        if self.is_dropped(own, seen) {
            return false;
        }
        own.last_ms() >= self.fresh_ms
            || server.standing != ServerStatus::Down
                && own.last_ms() >= self.step.history_ms()
                && own.interval_among(seen).is_none_or(|ms| ms > gap_ms)
                && later.all(|[a, b]| b.time_ms - a.time_ms <= gap_ms)
    }

    /// Whether its server has scraped without a series, as after a restart, and another one has
    /// marked it in a good scrape. Either alone may be a scrape that is arriving, or a failure. And
    /// until a new series has arrived, the old one must stand in for it.
    fn is_dropped(&self, own: &Seen<'_>, seen: &[Seen<'_>]) -> bool {
        let mut markers = seen.iter().filter(|it| it.is_current && !it.has_value());
        let due_ms = own.last_ms().saturating_add(self.interval_ms / 2);
        let mut later = self.ranked(own).since(due_ms.saturating_add(1)).iter();
        markers.any(|it| {
            it.last_ms() > own.last_ms()
                && self.ranked(it).scraped_between(it.last_ms() - 1, it.last_ms())
        }) && later
            .any(|it| it.begins_series(self.interval_ms) || self.is_partial && !it.has_failed())
    }

    /// Whether two servers scrape different series.
    fn are_shards(&self, own: &Ranked<'_>, other: &Ranked<'_>) -> bool {
        let [recent, theirs] = [own, other].map(|it| it.since(self.step.recent_ms()));
        let are_named = own.server.is_labeled() && other.server.is_labeled();
        let are_simultaneous =
            recent.last().is_some_and(|it| other.scraped_between(it.time_ms - 1, it.time_ms));
        let has_lasted = recent.iter().any(|it| {
            let previous_ms = it.previous_ms(self.step.history_ms());
            previous_ms.is_some_and(|ms| other.scraped_between(ms, it.time_ms))
        });
        let share_series = recent.iter().any(|it| it.shares_series_with(other.server))
            || theirs.iter().any(|it| it.shares_series_with(own.server));
        are_named && own.server.shard != other.server.shard
            || own.server.is_receiver && are_simultaneous
            || !share_series && (has_lasted || are_simultaneous)
    }

    /// Whether a server lost many series at one scrape, and has found none since. That scrape may
    /// have failed in part: two sites can have targets of the same name, and a recording rule has
    /// many inputs. The other server's values are then harmless, since nothing has replaced them.
    fn may_have_failed(&self, server: &Ranked<'_>, marker: &Seen<'_>) -> bool {
        let time_ms = marker.last_ms();
        let before = marker.samples.clone().nth_back(1);
        let later = server.since(time_ms);
        let Some(Scrape { values, markers, .. }) = later.first() else { return false };
        time_ms >= self.step.recent_ms()
            && before.is_some_and(|at| marker.copy.is_value(at))
            && markers * 4 >= values + markers
            && (!self.is_partial || (values + markers) as usize >= REPRESENTATIVE_SERIES)
            && !later.iter().any(|it| it.begins_series(self.interval_ms))
    }
}

/// A server is late only if another one has got further, so a delay of all changes nothing.
fn oldest_fresh_ms(servers: &[Ranked<'_>], interval_ms: i64, now_ms: i64) -> i64 {
    let good = servers.iter().filter_map(|own| own.scrapes.iter().rfind(|it| !it.has_failed()));
    let newest_ms = good.map(|it| it.time_ms).max().unwrap_or(now_ms);
    let delivered_ms = now_ms.saturating_sub(DELIVERY_MS.max(interval_ms / 2));
    let fresh_ms = newest_ms.min(delivered_ms).saturating_sub(interval_ms);
    match servers.iter().any(|own| own.scrapes.last().is_some_and(|it| it.time_ms > newest_ms)) {
        true => fresh_ms.max(now_ms.saturating_sub(patience_ms(interval_ms))),
        false => fresh_ms,
    }
}

fn standing_of(own: &Ranked<'_>, interval_ms: i64, fresh_ms: i64) -> ServerStatus {
    let last = match own.server.is_labeled() {
        true => own.scrapes.last().filter(|it| !it.has_failed()),
        // An elected server's series also get stale markers of the standby, at that one's times.
        false => own.scrapes.iter().rfind(|it| !it.has_failed()),
    };
    let Some(last) = last.filter(|it| it.time_ms >= fresh_ms) else { return ServerStatus::Down };
    // If two pairs have targets of the same name, each interval has several scrapes.
    let lately = own.since(last.time_ms.saturating_sub(gap_ms(interval_ms)));
    match !own.server.is_labeled() || lately.len() > 1 && !lately.iter().any(Scrape::has_failed) {
        true => ServerStatus::Steady,
        false => ServerStatus::Returning,
    }
}

/// Whether one server has had a series before and after each of two scrapes that lacked it.
fn has_outlasted(own: &Seen<'_>, other: &Ranked<'_>, theirs: Option<&Seen<'_>>) -> bool {
    let had_ms = theirs.and_then(|it| {
        it.samples.clone().rfind(|at| it.copy.is_value(*at)).map(|at| it.copy.time_ms(at))
    });
    let had_ms = had_ms.unwrap_or(i64::MIN);
    let later = own.copy.distances(&own.samples, usize::MAX).take_while(|it| it.end_ms > had_ms);
    let mut around =
        later.filter(|it| other.scraped_between(had_ms.max(it.end_ms - it.ms), it.end_ms));
    around.nth(1).is_some()
}

/// Whether a series was established before samples without a replica label appeared in its group.
/// Those lead at once, but an import or a correction has only some of the series.
fn is_older_than_import(own: &Seen<'_>, other: &Ranked<'_>) -> bool {
    let established = own.samples.clone().nth(DISTANCES_MIN).map(|at| own.copy.time_ms(at));
    let first = other.scrapes.first().filter(|_| !other.server.is_labeled());
    established.zip(first).is_some_and(|(ms, first)| ms < first.time_ms)
}
