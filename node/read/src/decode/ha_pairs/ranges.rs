//! Point 4 of the rule: **a range takes the server that misses least,** and gives that server's own
//! result. Only if each has a gap that another one lacks are their values stitched together.
//!
//! ```text
//! second     30  42  60  72  90  102  120  132  150  162
//! a          1       -       3        4         5
//! b              1       2       3         -         5
//! 20..110        1       2       3                        b misses nothing
//! 80..170                    3        4         5         a misses nothing
//! 50..140                2   3        4                   b fills the gap of a
//! ```
//!
//! Distances are uneven where the server changes, and `rate` would then stop short of the edges of
//! its range. So the engine is told at which edges the series goes on.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use journal::planted;
use query::queryable::{Ranges, Substitute};
use query::{Aggregate, Columns};

use super::on_time::{Steps, add, is_seen, keep_with_samples, open_steps, seen_by};
use super::stitch::{Appender, Gap, RECENT_MS, stitch};
use super::{
    DISTANCES, MARGIN_MS, ServerChunks, ServerCopy, ServerCursor, decode_each, decode_first,
    gap_ms, median_ms,
};
use crate::context::{QuerySlot, ReadError, TimeRange};
use crate::decode::samples::{SampleSpec, has_marker};

/// This many distances show whether a series is regular.
const CHECKED_DISTANCES: usize = 8;
/// So many of them may be borders of terms. More would let uneven series pass by chance.
const BORDERS_MAX: usize = 3;
/// Servers whose last values are this close have got equally far.
const SIMULTANEOUS_MS: i64 = 100;

/// Fills `columns` from the first server, and returns substitutes for the steps that need other
/// samples. Up to `elected_until_ms`, those without a replica label may be of several servers.
pub(crate) fn read_by_range(
    servers: &[ServerChunks<'_>],
    elected_until_ms: Option<i64>,
    wanted: &SampleSpec,
    ranges: &Ranges,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<Vec<Substitute>, ReadError> {
    let mut wanted = *wanted;
    let first = decode_first(servers, &mut wanted, slot, columns)?;
    let mut open = open_steps(&first, ranges, true);
    keep_with_samples(&mut open, servers, ranges);
    let near = seen_by(&first, &open, ranges);
    *columns = first.samples;
    if open.is_empty() {
        return Ok(Vec::new());
    }
    let mut copies = vec![near];
    decode_each(&servers[1..], |it| is_seen(it, &open, ranges), &wanted, slot, &mut copies)?;
    // A chunk is much longer than the time that these steps see.
    copies[1..].iter_mut().for_each(|copy| *copy = seen_by(copy, &open, ranges));
    let is_counter = wanted.aggregate == Aggregate::Counter;
    let surveys = Vec::from_iter(copies.iter().map(|copy| Survey::of(copy, is_counter)));
    let mut chosen: BTreeMap<Choice, Steps> = BTreeMap::new();
    for step in open.into_iter().flatten() {
        slot.check()?;
        let (start_ms, end_ms) = ranges.at(step).into_inner();
        let elects = Some(start_ms) < elected_until_ms;
        if !elects && servers.len() == 1 {
            break;
        }
        let mut choice = choose(&surveys, TimeRange { start_ms, end_ms }, is_counter, elects);
        choice.continues = choice.continues.map(|it| it && ranges.interpolates);
        if choice != Choice::alone(0) {
            add(chosen.entry(choice).or_default(), step..step + 1);
        }
    }
    let mut substitutes = Vec::new();
    let mut held = 0;
    for (choice, mut steps) in chosen {
        while !steps.is_empty() {
            slot.check()?;
            let substitute = choice.take(&mut steps, &copies, wanted.aggregate, ranges);
            held += substitute.columns.samples();
            slot.hold_decoded(held)?;
            substitutes.push(substitute);
        }
    }
    Ok(substitutes)
}

/// The copy that a range takes, unless it needs several.
pub(super) fn only_copy_for(copies: &[ServerCopy], range: TimeRange) -> Option<usize> {
    let surveys = Vec::from_iter(copies.iter().map(|copy| Survey::of(copy, false)));
    match choose(&surveys, range, false, false).source {
        Source::Copy(copy) => Some(copy),
        Source::Stitched { .. } => None,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Copy(usize),
    Stitched { slow_ms: Option<i64> },
}

/// The samples of one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    source: Source,
    /// See [`Substitute::continues`].
    continues: [bool; 2],
}

impl Choice {
    fn alone(copy: usize) -> Choice {
        Choice { source: Source::Copy(copy), continues: [false; 2] }
    }

    /// A substitute for as many of the first steps as can share one.
    fn take(
        self,
        steps: &mut Steps,
        copies: &[ServerCopy],
        aggregate: Aggregate,
        ranges: &Ranges,
    ) -> Substitute {
        let mut substitute = Substitute { continues: self.continues, ..Substitute::default() };
        let start_ms = *ranges.at(steps[0].start).start();
        let mut end = steps[steps.len() - 1].end;
        let slow_ms = match self.source {
            Source::Stitched { slow_ms } => slow_ms,
            Source::Copy(copy) => {
                let own = &copies[copy];
                substitute
                    .columns
                    .append(&own.samples, own.within(start_ms, *ranges.at(end - 1).end()));
                substitute.steps = std::mem::take(steps);
                return substitute;
            }
        };
        // A later step would see too little of the time before its range to stitch in the same way.
        if slow_ms.is_some_and(|ms| ms + ms / 10 > MARGIN_MS) {
            end = steps[0].start + 1;
        }
        let mut appender = Appender::new(copies, aggregate, &mut substitute.columns);
        let mut unshifted_ms = start_ms;
        let is_counter = aggregate == Aggregate::Counter;
        for pick in stitch(copies, start_ms, *ranges.at(end - 1).end(), slow_ms, is_counter) {
            if pick.time_ms(copies) > *ranges.at(end - 1).end() {
                break;
            }
            appender.push(pick);
            // A range that begins with a shifted counter would depend on the query's start.
            match appender.is_shifted() {
                true => end = end.min(ranges.steps_over(i64::MIN..=unshifted_ms).end),
                false => unshifted_ms = pick.time_ms(copies),
            }
        }
        steps.retain_mut(|it| {
            add(&mut substitute.steps, it.start..it.end.min(end));
            it.start = it.start.max(end);
            it.start < it.end
        });
        substitute
    }
}

/// What all steps need to know of one copy.
struct Survey<'c> {
    copy: &'c ServerCopy,
    values_ms: Cow<'c, [i64]>,
    /// The indexes in `values_ms` of the values that may follow a gap.
    late: Vec<usize>,
    /// The indexes of those at which a counter falls.
    falls: Vec<usize>,
}

impl<'c> Survey<'c> {
    fn of(copy: &'c ServerCopy, is_counter: bool) -> Survey<'c> {
        let samples = &copy.samples;
        let values = (0..samples.len()).filter(|at| copy.is_value(*at));
        let values_ms = match has_marker(&samples.values) {
            true => Cow::Owned(values.clone().map(|at| copy.time_ms(at)).collect()),
            false => Cow::Borrowed(&samples.timestamps[..]),
        };
        // A series may be uneven, or its interval may have been longer than at the end of a range.
        let long = (1..values_ms.len()).filter(|&at| {
            let from_ms = values_ms[at - 1].saturating_sub(MARGIN_MS);
            let earlier = values_ms[..at].array_windows().rev().take(CHECKED_DISTANCES);
            let known = earlier.take_while(|[ms, _]| *ms >= from_ms);
            let distance_ms = values_ms[at] - values_ms[at - 1];
            // Two similar distances may be gaps too.
            known.filter(|[a, b]| distance_ms <= gap_ms(b - a)).nth(2).is_none()
        });
        let mut late = Vec::from_iter(long);
        if values_ms.len() < samples.len() {
            let markers = (0..samples.len()).filter(|at| !copy.is_value(*at));
            late.extend(markers.enumerate().map(|(earlier, at)| at - earlier));
            late.sort_unstable();
            late.dedup();
        }
        let mut before = f64::NEG_INFINITY;
        let numbers = values.take_while(|_| is_counter).map(|at| ServerCursor { samples, at });
        let falls = numbers.enumerate().filter_map(|(at, value)| {
            (value.number() < std::mem::replace(&mut before, value.number())).then_some(at)
        });
        Survey { copy, falls: falls.collect(), values_ms, late }
    }
}

/// Those of the sorted `indexes` that are in a range, except for its start.
fn after_first<'i>(indexes: &'i [usize], range: &Range<usize>) -> &'i [usize] {
    let until = &indexes[..indexes.partition_point(|at| *at < range.end)];
    &until[until.partition_point(|at| *at <= range.start)..]
}

/// What one step sees of a copy.
struct Seen<'s> {
    survey: &'s Survey<'s>,
    number: usize,
    /// Its samples in the range and the margin before it.
    samples: Range<usize>,
    /// The values among them, as indexes of [`Survey::values_ms`].
    values: Range<usize>,
    /// The values in the range.
    own: Range<usize>,
}

impl<'s> Seen<'s> {
    fn of(survey: &'s Survey<'s>, number: usize, range: TimeRange) -> Option<Seen<'s>> {
        let from_ms = range.start_ms.saturating_sub(MARGIN_MS);
        let end = survey.values_ms.partition_point(|ms| *ms <= range.end_ms);
        let [values, own] = [from_ms, range.start_ms]
            .map(|start_ms| survey.values_ms[..end].partition_point(|ms| *ms < start_ms)..end);
        let samples = survey.copy.within(from_ms, range.end_ms);
        (!values.is_empty()).then_some(Seen { survey, number, samples, values, own })
    }

    fn values_ms(&self) -> &'s [i64] {
        &self.survey.values_ms[self.values.clone()]
    }

    fn own_ms(&self) -> &'s [i64] {
        &self.survey.values_ms[self.own.clone()]
    }

    fn last_ms(&self) -> i64 {
        self.survey.values_ms[self.values.end - 1]
    }

    /// Whether it has values of consecutive scrapes on both sides of the range's start.
    fn spans_start(&self, interval_ms: i64) -> bool {
        let around = self.values_ms()[..self.own.start - self.values.start].last();
        around.zip(self.own_ms().first()).is_some_and(|(a, b)| b - a <= gap_ms(interval_ms))
    }

    /// Whether its last sample is a value that is less than `age_ms` old.
    fn goes_on(&self, end_ms: i64, age_ms: i64) -> bool {
        self.survey.copy.is_value(self.samples.end - 1) && end_ms - self.last_ms() < age_ms
    }

    /// The scrapes that it has missed before its first value and after its last one, within `span`.
    fn edge_gaps(&self, span: Span, interval_ms: i64) -> impl Iterator<Item = Gap> {
        let first_ms = self.own_ms().first().filter(|_| !self.spans_start(interval_ms));
        let before = first_ms.map(|ms| Gap { first_ms: span.start_ms, last_ms: ms - interval_ms });
        let is_level =
            span.last_ms - self.last_ms() <= SIMULTANEOUS_MS && self.own.len() == span.values_max;
        let last_ms = if is_level { span.last_ms } else { self.last_ms() };
        let due_ms = last_ms.saturating_add(interval_ms).max(span.start_ms);
        let after = Gap { first_ms: due_ms, last_ms: span.end_ms };
        before.into_iter().chain([after]).filter(|gap| gap.first_ms <= gap.last_ms)
    }

    fn inner_gaps(&self, interval_ms: i64) -> impl Iterator<Item = Gap> {
        let times = &self.survey.values_ms;
        let each = after_first(&self.survey.late, &self.own).iter();
        let each = each.map(|at| (times[at - 1], times[*at]));
        let long = each.filter(move |(a, b)| b - a > gap_ms(interval_ms));
        long.map(move |(a, b)| Gap::between(a, b, interval_ms))
    }

    /// Whether it comes at regular distances, apart from failovers.
    fn is_regular(&self, interval_ms: i64) -> bool {
        let distances = self.survey.copy.distances(&self.samples, CHECKED_DISTANCES);
        let odd = distances.filter(|it| (it.ms - interval_ms).abs() > interval_ms / 20);
        odd.count() <= BORDERS_MAX
    }
}

fn scrapes_in(gaps: impl Iterator<Item = Gap>, interval_ms: i64) -> i64 {
    gaps.map(|gap| gap.last_ms.saturating_sub(gap.first_ms) / interval_ms + 1).sum()
}

fn choose(surveys: &[Survey<'_>], range: TimeRange, is_counter: bool, elects: bool) -> Choice {
    let each = surveys.iter().enumerate();
    let seen = Vec::from_iter(each.filter_map(|(number, it)| Seen::of(it, number, range)));
    let Some(first_having) = seen.iter().find(|it| !it.own.is_empty()) else {
        return Choice::alone(0);
    };
    let distances = seen.iter().flat_map(|it| it.survey.copy.distances(&it.samples, DISTANCES));
    let interval_ms = seen[0].survey.copy.interval_ms(&seen[0].samples);
    let Some(interval_ms) = interval_ms.or_else(|| median_ms(distances)) else {
        return Choice::alone(first_having.number);
    };
    let span = span_of(&seen, range, interval_ms);
    // Without a reset, the rate of a counter depends only on the edges of its range.
    let rises =
        is_counter && seen.iter().all(|it| after_first(&it.survey.falls, &it.own).is_empty());
    let best = seen.iter().min_by_key(|own| {
        let edges = scrapes_in(own.edge_gaps(span, interval_ms), interval_ms);
        let all = edges + scrapes_in(own.inner_gaps(interval_ms), interval_ms);
        // A new counter has a rate once any server has two values.
        let is_first_value = is_counter && own.values.len() == 1;
        let count = if all > 0 { own.own.len() } else { 0 };
        (if rises { edges } else { all }, all, is_first_value, Reverse(count))
    });
    let best = best.unwrap_or(first_having);
    let inner = best.inner_gaps(interval_ms).take_while(|_| !rises);
    let mut gaps = best.edge_gaps(span, interval_ms).chain(inner).peekable();
    let is_complete = gaps.peek().is_none();
    let others = seen.iter().filter(|it| it.number != best.number);
    let is_stitched = planted!("ranges-mix-servers")
        || gaps.any(|gap| others.clone().any(|it| gap.is_filled_by(it.values_ms(), interval_ms)));
    let is_elected =
        elects && !best.survey.copy.server.is_labeled() && best.is_regular(interval_ms);
    let age_ms = if is_elected { gap_ms(interval_ms) } else { interval_ms };
    let continues = [
        seen.iter().any(|it| it.spans_start(interval_ms)),
        seen.iter().any(|it| it.goes_on(range.end_ms, age_ms)),
    ];
    if is_stitched {
        // Rounded, so that many steps can share their samples.
        let slow_ms = (2 * interval_ms > RECENT_MS)
            .then(|| interval_ms.saturating_add(5_000) / 10_000 * 10_000);
        return Choice { source: Source::Stitched { slow_ms }, continues };
    }
    let mut choice = Choice::alone(best.number);
    if let [first_ms, .., last_ms] = *best.own_ms()
        && (is_elected || !is_complete)
    {
        // `rate` reaches nearer edges by itself.
        let mean_ms = (last_ms - first_ms) / (best.own.len() as i64 - 1);
        let edges_ms = [first_ms - range.start_ms, range.end_ms - last_ms];
        choice.continues = [0, 1].map(|edge| continues[edge] && edges_ms[edge] > mean_ms);
    }
    choice
}

/// The part of a range in which any server has the series.
#[derive(Clone, Copy)]
struct Span {
    start_ms: i64,
    end_ms: i64,
    /// The newest value of any server.
    last_ms: i64,
    /// The most values that any server has in the range.
    values_max: usize,
}

fn span_of(seen: &[Seen<'_>], range: TimeRange, interval_ms: i64) -> Span {
    let first_ms = seen.iter().map(|it| it.values_ms()[0]).min().unwrap_or(range.start_ms);
    let last_ms = seen.iter().map(Seen::last_ms).max().unwrap_or(range.end_ms);
    let goes_on = seen.iter().any(|it| it.goes_on(range.end_ms, interval_ms.saturating_mul(2)));
    let end_ms = if goes_on { range.end_ms } else { last_ms };
    let values_max = seen.iter().map(|it| it.own.len()).max().unwrap_or(0);
    Span { start_ms: first_ms.max(range.start_ms), end_ms, last_ms, values_max }
}
