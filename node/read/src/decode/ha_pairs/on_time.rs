//! Finds the steps at which the first server is on time. The rule then gives its samples, so the
//! other servers are decoded only near its gaps, stale markers and ends.

use std::ops::Range;

use query::Columns;
use query::queryable::Ranges;
use storage::ChunkView;

use super::{
    DISTANCES, DISTANCES_MIN, JITTER_MS, MARGIN_MS, ServerChunks, ServerCopy, without_jitter,
};
use crate::context::TimeRange;
use crate::decode::samples::forget_hints;
use crate::decode::shortcuts::regular_length;

/// Ranges of step indexes, sorted and disjoint.
pub(super) type Steps = Vec<Range<usize>>;

pub(super) fn add(all: &mut Steps, later: Range<usize>) {
    match all.last_mut() {
        _ if later.is_empty() => {}
        Some(last) if last.end >= later.start => last.end = last.end.max(later.end),
        _ => all.push(later),
    }
}

/// Values at regular distances.
pub(super) struct RegularRun<'c> {
    times: &'c [i64],
    /// The scrape interval is at least this long throughout.
    interval_ms: i64,
    /// When the next value is due, or a stale marker has come in its place a moment earlier.
    end_ms: i64,
}

impl RegularRun<'_> {
    /// The times at which the interval is known and the next value is not due. A scrape that is
    /// late by a few milliseconds divides them.
    pub(super) fn on_time_ms(&self) -> impl Iterator<Item = Range<i64>> {
        let spans = self.times[DISTANCES..].chunk_by(|a, b| b - a <= self.interval_ms);
        spans.map(|it| it[0]..self.end_ms.min(it[it.len() - 1].saturating_add(self.interval_ms)))
    }

    /// Those of its steps at which the next value is due. This visits few values for each step.
    fn due_steps(&self, steps: Range<usize>, ranges: &Ranges) -> impl Iterator<Item = usize> {
        let stride = (ranges.step_ms / self.interval_ms.max(1)).max(0) as usize;
        let last = self.times.len() - 1;
        let mut at = 0usize;
        steps.filter(move |step| {
            let now_ms = *ranges.at(*step).end();
            at = at.saturating_add(stride).min(last);
            while self.times[at] > now_ms {
                at -= 1;
            }
            while at < last && self.times[at + 1] <= now_ms {
                at += 1;
            }
            now_ms - self.times[at] >= self.interval_ms
        })
    }
}

/// The runs whose interval a step can tell from `seen_ms` of time.
pub(super) fn runs(copy: &ServerCopy, seen_ms: i64) -> impl Iterator<Item = RegularRun<'_>> {
    let samples = &copy.samples;
    let mut start = 0;
    std::iter::from_fn(move || {
        while start + DISTANCES < samples.len() {
            let first = start;
            start += 1;
            let Some(distance_ms) = copy.distance_ms(start) else { continue };
            if distance_ms > seen_ms / (DISTANCES_MIN as i64 + 2) {
                continue;
            }
            let (end, interval_ms) = regular_end(copy, start, distance_ms);
            start = start.max(end - 1);
            if end - first > DISTANCES {
                let due_ms = copy.time_ms(end - 1).saturating_add(interval_ms);
                let end_ms = samples.timestamps.get(end).map_or(due_ms, |ms| due_ms.min(*ms));
                let times = &samples.timestamps[first..end];
                return Some(RegularRun { times, interval_ms, end_ms });
            }
        }
        None
    })
}

/// Where the values from `start` on stop being about `distance_ms` apart, and their least interval.
fn regular_end(copy: &ServerCopy, start: usize, distance_ms: i64) -> (usize, i64) {
    let [least_ms, most_ms] = [distance_ms - distance_ms / 25, distance_ms + distance_ms / 25];
    let mut shortest_ms = distance_ms;
    let mut end = start;
    loop {
        // Checking a lower limit is much faster than finding a minimum.
        let usual_ms = least_ms.max(least_with_same_interval(shortest_ms));
        let rest = end..copy.samples.len();
        let next_ms = rest.clone().next().and_then(|at| copy.distance_ms(at));
        match regular_length(&copy.samples, rest, usual_ms..=most_ms) {
            0 => match next_ms.filter(|ms| (least_ms..usual_ms).contains(ms)) {
                Some(ms) => shortest_ms = ms,
                None => return (end, without_jitter(shortest_ms)),
            },
            length => end += length,
        }
    }
}

fn least_with_same_interval(distance_ms: i64) -> i64 {
    let rounded_ms = without_jitter(distance_ms) - JITTER_MS;
    if without_jitter(rounded_ms) == without_jitter(distance_ms) { rounded_ms } else { distance_ms }
}

/// The steps at which `first` may not be on time. With `is_range`, a step's whole window counts.
pub(super) fn open_steps(first: &ServerCopy, ranges: &Ranges, is_range: bool) -> Steps {
    let mut open = Steps::new();
    let mut next = 0;
    let window = ranges.at(0);
    let seen_ms = window.end().saturating_sub(*window.start()).min(MARGIN_MS) + MARGIN_MS;
    for run in runs(first, seen_ms) {
        let after_start = ranges.steps_over(i64::MIN..=run.times[0]).end;
        let until = ranges.steps_over(run.end_ms..=i64::MAX).start;
        let from = ranges.steps_over(run.times[DISTANCES]..=i64::MAX).start;
        let from = if is_range { from.max(after_start) } else { from };
        if from < until {
            add(&mut open, next..from);
            run.due_steps(from..until, ranges).for_each(|step| add(&mut open, step..step + 1));
            next = until;
        }
    }
    add(&mut open, next..ranges.steps);
    open
}

/// The times at which a copy begins, ends or has a stale marker within `times`, or a long gap.
pub(super) fn changes_ms(copy: &ServerCopy, times: TimeRange) -> impl Iterator<Item = i64> {
    let all = copy.within(i64::MIN, times.end_ms);
    let usual_ms = copy.interval_ms(&all).map_or(0, |ms| ms.saturating_mul(5) / 2);
    let each = all.clone().filter(move |&at| {
        let before_ms = at.checked_sub(1).map_or(times.start_ms, |it| copy.time_ms(it));
        let after_ms = if at + 1 < all.end { copy.time_ms(at + 1) } else { times.end_ms };
        let distances_ms =
            [copy.time_ms(at).saturating_sub(before_ms), after_ms.saturating_sub(copy.time_ms(at))];
        !copy.is_value(at) || distances_ms.iter().any(|ms| *ms >= usual_ms)
    });
    each.map(|at| copy.time_ms(at))
}

/// Drops the steps whose windows are before or after all samples of a series.
pub(super) fn keep_with_samples(open: &mut Steps, servers: &[ServerChunks<'_>], ranges: &Ranges) {
    if open.is_empty() {
        return;
    }
    let chunks = servers.iter().flat_map(|server| &server.raw);
    let start_ms = chunks.clone().map(|chunk| chunk.min_ms).min().unwrap_or(i64::MAX);
    let end_ms = chunks.map(|chunk| chunk.max_ms).max().unwrap_or(i64::MIN);
    let with_samples = ranges.steps_over(start_ms..=end_ms);
    open.retain_mut(|steps| {
        *steps = steps.start.max(with_samples.start)..steps.end.min(with_samples.end);
        steps.start < steps.end
    });
}

/// The samples that any of these steps sees.
pub(super) fn seen_by(copy: &ServerCopy, steps: &Steps, ranges: &Ranges) -> ServerCopy {
    let mut samples = Columns::default();
    let mut next = 0;
    for run in steps {
        let start_ms = ranges.at(run.start).start().saturating_sub(MARGIN_MS);
        let seen = copy.within(start_ms, *ranges.at(run.end - 1).end());
        samples.append(&copy.samples, seen.start.max(next)..seen.end);
        next = seen.end;
    }
    forget_hints(&mut samples, 0);
    ServerCopy { server: copy.server, samples }
}

/// Whether any of these steps sees a sample of the chunk.
pub(super) fn is_seen(chunk: &ChunkView<'_>, steps: &Steps, ranges: &Ranges) -> bool {
    let own = ranges.steps_over(chunk.min_ms..=chunk.max_ms.saturating_add(MARGIN_MS));
    let next = steps.get(steps.partition_point(|run| run.end <= own.start));
    !own.is_empty() && next.is_some_and(|run| run.start < own.end)
}
