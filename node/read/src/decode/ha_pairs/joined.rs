//! Makes one series of an HA pair for a reader that evaluates it elsewhere, such as an export.
//!
//! It has one server's values, and those of the others in its gaps. Stale markers say where
//! the rule stops showing it. A value that the rule hides still counts in ranges, so it is followed
//! by a marker a millisecond later.

use proto::histogram::CounterResetHint;
use query::{Aggregate, Columns};
use storage::chunk::two_senders::DISTANCE_MS_MAX;

use super::leader::{Step, is_replaced, is_unanimous, patience_ms, shown};
use super::on_time::runs;
use super::ranges::only_copy_for;
use super::scrapes::{Alone, Group};
use super::stitch::{Appender, Gap};
use super::{
    DEFAULT_INTERVAL_MS, DISTANCES, HISTORY_MS, LOOKBACK_MS, MARGIN_MS, Pick, ServerChunks,
    ServerCopy, decode_each, gap_ms, median_ms,
};
use crate::context::{QuerySlot, ReadError, TimeRange};
use crate::decode::samples::SampleSpec;

/// A counter that rises at this many scrapes in a row needs no name to be recognized.
const RISES_MIN: usize = 4;

/// How to join the servers of a series.
#[derive(Clone, Copy, Default)]
pub struct Joining<'g> {
    /// Without one, the series is judged alone.
    pub group: Option<&'g dyn Group>,
    /// Up to this time, a series ends when its only remaining server is overdue. After it, all
    /// servers may just be late, and a rule must see that the series is still due.
    pub delivered_ms: Option<i64>,
    /// Whether it begins with the server that a range selector would take, and not with the first.
    /// That has fewer changes of server, but consecutive reads do not fit together.
    pub is_one_range: bool,
    /// Whether the name of the metric says that it is a counter.
    pub is_named_counter: bool,
}

/// Appends the samples of a series. Returns whether it is a counter on which its servers disagree,
/// so that a change of server would look like a reset or an increase.
pub(crate) fn read_joined(
    servers: &[ServerChunks<'_>],
    joining: Joining<'_>,
    wanted: &SampleSpec,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<bool, ReadError> {
    let TimeRange { start_ms, end_ms } = wanted.times;
    let mut around = *wanted;
    around.times.start_ms = start_ms.saturating_sub(HISTORY_MS);
    around.times.end_ms = end_ms.saturating_add(MARGIN_MS);
    let first = servers[0].decode(|_| true, &around, slot)?;
    let is_first = joining.group.is_none_or(|group| group.servers()[0] == first.server);
    let runs = runs(&first, HISTORY_MS).filter(|_| is_first);
    let on_time_ms = Vec::from_iter(runs.flat_map(|run| Vec::from_iter(run.on_time_ms())));
    let is_on_time = |from_ms: i64, until_ms: i64| {
        let span = on_time_ms.get(on_time_ms.partition_point(|it| it.end <= until_ms));
        span.is_some_and(|span| span.start <= from_ms)
    };
    let chunks = servers.iter().flat_map(|server| &server.raw);
    let newest_ms = joining.group.map(Group::newest_ms).or(chunks.map(|it| it.max_ms).max());
    let known_ms = newest_ms.max(joining.delivered_ms).map_or(end_ms, |ms| ms.min(end_ms));
    // A gap right after the end is filled from half an interval earlier on.
    let next_ms = first.within(end_ms, i64::MAX).next().map_or(i64::MAX, |at| first.time_ms(at));
    if is_on_time(start_ms, known_ms.max(next_ms.min(newest_ms.unwrap_or(end_ms)))) {
        columns.append(&first.samples, first.within(start_ms, end_ms));
        return Ok(false);
    }
    let mut copies = vec![first];
    decode_each(&servers[1..], |_| true, &around, slot, &mut copies)?;
    let main = joining.is_one_range.then(|| only_copy_for(&copies, wanted.times));
    let is_counter = joining.is_named_counter
        || wanted.aggregate == Aggregate::Counter
        || copies.iter().any(|it| (0..it.samples.len()).any(|at| counts_observations(it, at)));
    let picks = filled(&copies, main.flatten().unwrap_or(0), is_counter);
    let alone = Alone::of(&copies);
    let ends = Ends { copies: &copies, group: joining.group.unwrap_or(&alone), joining };
    let mut times_ms = Vec::from_iter(copies.iter().flat_map(|it| &it.samples.timestamps).copied());
    times_ms.sort();
    times_ms.dedup();
    let mut all = Columns::default();
    let mut appender = Appender::new(&copies, wanted.aggregate, &mut all);
    // A value before the start may end after it.
    let first_ms = start_ms.saturating_sub(LOOKBACK_MS);
    let times_ms = &times_ms[times_ms.partition_point(|ms| *ms < first_ms)..];
    let mut later =
        picks.iter().copied().skip_while(|it| it.time_ms(&copies) < first_ms).peekable();
    // In a counter, another server's value could be a false reset, which is worse than a hole.
    let meets_predecessor = joining.group.is_some() && !is_counter;
    for (at, &time_ms) in times_ms.iter().enumerate().take_while(|it| *it.1 <= end_ms) {
        slot.check()?;
        let was_open = appender.is_open();
        if let Some(pick) = later.next_if(|it| it.time_ms(&copies) == time_ms) {
            appender.push(pick);
        }
        if !was_open {
            let next_ms = later.peek().map_or(i64::MAX, |it| it.time_ms(&copies));
            if shown(&copies, ends.group, Step::at(time_ms))?.is_none() {
                appender.end_at(time_ms);
            } else if meets_predecessor && next_ms.saturating_sub(time_ms) > DISTANCE_MS_MAX {
                // The leader may not be the server whose values were picked.
                value_at(&copies, time_ms).into_iter().for_each(|it| appender.push(it));
            }
        }
        let next_ms = times_ms.get(at + 1).copied().unwrap_or(i64::MAX);
        let until_ms = end_ms.min(next_ms - 1).min(time_ms.saturating_add(LOOKBACK_MS - 1));
        if appender.is_open() && !is_on_time(time_ms, until_ms) {
            ends.end_ms(time_ms, until_ms)?.into_iter().for_each(|ms| appender.end_at(ms));
        }
    }
    let kept = [start_ms, end_ms.saturating_add(1)];
    let [from_at, until_at] = kept.map(|limit| all.timestamps.partition_point(|ms| *ms < limit));
    columns.append(&all, from_at..until_at);
    let mut changes = picks.array_windows().filter(|[old, new]| {
        old.copy != new.copy && (start_ms..=end_ms).contains(&new.time_ms(&copies))
    });
    Ok(wanted.aggregate != Aggregate::Counter
        && changes.any(|[old, new]| disagree(&copies, *old, *new, joining.is_named_counter)))
}

/// Whether a sample is a native histogram, and no gauge.
fn counts_observations(copy: &ServerCopy, at: usize) -> bool {
    copy.samples
        .histograms
        .get(at)
        .is_some_and(|it| it.counter_reset_hint != CounterResetHint::Gauge)
}

fn value_at(copies: &[ServerCopy], time_ms: i64) -> Option<Pick> {
    copies.iter().enumerate().find_map(|(copy, own)| {
        own.within(time_ms, time_ms).find(|at| own.is_value(*at)).map(|at| Pick { copy, at })
    })
}

struct Ends<'e> {
    copies: &'e [ServerCopy],
    group: &'e dyn Group,
    joining: Joining<'e>,
}

impl Ends<'_> {
    /// When the series ends, from one of its samples until before the next.
    fn end_ms(&self, time_ms: i64, until_ms: i64) -> Result<Option<i64>, ReadError> {
        if is_unanimous(self.copies, self.group, Step::at(time_ms)) {
            return Ok(None);
        }
        let mut changes_ms = self.scrapes_ms(time_ms, until_ms)?;
        changes_ms.push(time_ms);
        changes_ms.extend(self.overdue_ms(time_ms).filter(|ms| (time_ms..=until_ms).contains(ms)));
        changes_ms.sort_unstable();
        for now_ms in changes_ms {
            if is_replaced(self.copies, self.group, Step::at(now_ms))? {
                return Ok(Some(now_ms));
            }
        }
        Ok(None)
    }

    /// The group's scrapes after one time, up to another.
    fn scrapes_ms(&self, after_ms: i64, until_ms: i64) -> Result<Vec<i64>, ReadError> {
        let mut all = Vec::new();
        let mut from_ms = after_ms.saturating_add(1);
        while from_ms <= until_ms.min(self.group.newest_ms()) {
            let scrapes = self.group.scrapes_at(from_ms)?;
            let last_ms = until_ms.min(scrapes.until_ms);
            let each = scrapes.servers.iter().flat_map(|own| own.within(from_ms, last_ms));
            all.extend(each.map(|scrape| scrape.time_ms));
            let Some(next_ms) = last_ms.checked_add(1) else { break };
            from_ms = next_ms;
        }
        Ok(all)
    }

    /// When the latest value up to a time becomes old, if no server has a good scrape meanwhile.
    fn overdue_ms(&self, time_ms: i64) -> Option<i64> {
        let values = self.copies.iter().filter_map(|copy| {
            let last = copy.within(i64::MIN, time_ms).next_back()?;
            copy.is_value(last).then(|| copy.time_ms(last))
        });
        let interval_ms = interval_near(self.copies, time_ms).unwrap_or(DEFAULT_INTERVAL_MS);
        let overdue_ms = values.max()?.saturating_add(patience_ms(interval_ms) + 1);
        (overdue_ms <= self.joining.delivered_ms?).then_some(overdue_ms)
    }
}

/// The scrape interval up to a time, or else the first one that is known.
fn interval_near(copies: &[ServerCopy], time_ms: i64) -> Option<i64> {
    let earlier =
        copies.iter().flat_map(|it| it.distances(&it.within(i64::MIN, time_ms), DISTANCES));
    median_ms(earlier).or_else(|| {
        let each = copies.iter().map(|it| (it, 0..it.samples.len().min(DISTANCES + 1)));
        median_ms(each.flat_map(|(copy, first)| copy.distances(&first, DISTANCES)))
    })
}

/// The values of the `main` copy. The others fill its gaps.
fn filled(copies: &[ServerCopy], main: usize, is_counter: bool) -> Vec<Pick> {
    let mut all: Vec<Pick> = Vec::new();
    for copy in [main].into_iter().chain((0..copies.len()).filter(|it| *it != main)) {
        let own = &copies[copy];
        let values = (0..own.samples.len()).filter(|at| own.is_value(*at));
        let values = Vec::from_iter(values.map(|at| Pick { copy, at }));
        if all.is_empty() {
            all = values;
            continue;
        }
        let values_ms = Vec::from_iter(values.iter().map(|it| it.time_ms(copies)));
        let known_ms = all.iter().map(|it| it.time_ms(copies));
        let known_ms = Vec::from_iter([i64::MIN].into_iter().chain(known_ms).chain([i64::MAX]));
        let distances = [&known_ms[1..=all.len()], &values_ms].map(|it| it.array_windows());
        let least_ms = distances.into_iter().flatten().map(|[a, b]| b.saturating_sub(*a)).min();
        let known = all.len();
        for (next, &[before_ms, after_ms]) in known_ms.array_windows().enumerate() {
            let distance_ms = after_ms.saturating_sub(before_ms);
            if least_ms.is_some_and(|ms| distance_ms <= gap_ms(ms)) {
                continue;
            }
            let near_ms = if before_ms == i64::MIN { after_ms } else { before_ms };
            let interval_ms = interval_near(copies, near_ms).unwrap_or(LOOKBACK_MS);
            let gap = Gap::between(before_ms, after_ms, interval_ms);
            let is_filled = gap.is_filled_by(&values_ms, interval_ms)
                || after_ms == i64::MAX && is_counter && outlasts(own, &copies[main]);
            if distance_ms > gap_ms(interval_ms) && is_filled {
                let before = next.checked_sub(1).map(|at| all[at]);
                let after = (next < known).then(|| all[next]);
                let apart =
                    |earlier, later| are_apart(copies, [earlier, later], interval_ms, is_counter);
                let from = values_ms.partition_point(|ms| *ms <= before_ms);
                let until = values_ms.partition_point(|ms| *ms < after_ms);
                all.extend(values[from..until].iter().filter(|own| {
                    before.is_none_or(|it| apart(it, **own))
                        && after.is_none_or(|it| apart(**own, it))
                }));
            }
        }
        all.sort_by_key(|it| it.time_ms(copies));
    }
    all
}

/// Whether only the other server has marked the series. Its next scrape is yet to come.
fn outlasts(own: &ServerCopy, other: &ServerCopy) -> bool {
    let goes_on =
        |it: &ServerCopy| it.samples.len().checked_sub(1).is_some_and(|at| it.is_value(at));
    goes_on(own) && !goes_on(other)
}

/// Whether two values of different servers can both be sent. `rate` stops short of an edge that is
/// over 1.1 intervals away, so a counter that does not fall gets the short distance instead.
fn are_apart(copies: &[ServerCopy], both: [Pick; 2], interval_ms: i64, is_counter: bool) -> bool {
    let [earlier, later] = both.map(|it| it.cursor(copies).number());
    let least_ms = interval_ms / if is_counter && earlier <= later { 10 } else { 2 };
    both[1].time_ms(copies).saturating_sub(both[0].time_ms(copies)) >= least_ms
}

/// Whether a counter falls or jumps from one server's value to the next one's, although neither
/// server's own values do.
fn disagree(copies: &[ServerCopy], old: Pick, new: Pick, is_named_counter: bool) -> bool {
    let old_ms = old.time_ms(copies);
    let [before, after] = [old, new].map(|last| {
        let own = &copies[last.copy];
        let recent = own.within(old_ms.saturating_sub(MARGIN_MS), last.time_ms(copies));
        let values = recent.filter(|at| own.is_value(*at)).map(|at| Pick { at, ..last });
        Vec::from_iter(values.map(|it| (it.time_ms(copies), it.cursor(copies).number())))
    });
    let both = [&before, &after];
    let is_counter = is_named_counter
        || counts_observations(&copies[old.copy], old.at)
        || before.len() > RISES_MIN && both.iter().all(|it| it.is_sorted_by(|a, b| a.1 < b.1));
    let [old_value, new_value] = [old, new].map(|it| it.cursor(copies).number());
    let (first_ms, first_value) = after[0];
    // Without an earlier value of the new server, a deep fall is a real reset.
    let falls = new_value < old_value && (first_ms <= old_ms || new_value >= old_value / 2.0);
    let jumps = first_ms < old_ms - DEFAULT_INTERVAL_MS && first_value > old_value * 1.01;
    let mut later = (old.at + 1..copies[old.copy].samples.len()).map(|at| Pick { at, ..old });
    let next = later.find(|it| copies[it.copy].is_value(it.at));
    let is_reset = next.is_some_and(|it| it.cursor(copies).number() < old_value)
        || both.iter().any(|it| !it.is_sorted_by_key(|it| it.1));
    is_counter && !is_reset && (falls || jumps)
}
