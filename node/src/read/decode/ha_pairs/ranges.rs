//! Reads an HA pair for a function of a range selector.
//!
//! A switch of server within a range leaves uneven distances, which distort rates and counts. So
//! each range uses the samples of one server, and gives that server's own result, unless they all
//! missed different scrapes. The other servers are decoded only near the gaps of the first.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::ops::Range;

use journal::planted;
use query::queryable::{Ranges, Substitute};
use query::{Aggregate, Columns};

use super::gaps::{ScrapeGaps, nearest_server_for, server_for, usual_interval_ms};
use super::{DEFAULT_INTERVAL_MS, LOOKBACK_MS, ServerCursor};
use crate::read::context::{QuerySlot, ReadError};
use crate::read::decode::samples::{Replica, SampleSpec, follow_replicas, read_each, read_wanted};

/// With fewer samples, the median distance may be a gap.
const SAMPLES_MIN: usize = 4;

/// Ranges of step indexes, sorted and disjoint.
type Steps = Vec<Range<usize>>;

/// Fills `columns` from the first server, and returns substitutes for steps that need other ones.
pub(crate) fn read_by_range(
    mut servers: Vec<Replica<'_>>,
    wanted: &SampleSpec,
    ranges: &Ranges,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<Vec<Substitute>, ReadError> {
    if planted!("ranges-mix-servers") {
        return follow_replicas(&servers, wanted, slot, columns).map(|()| Vec::new());
    }
    read_wanted(servers[0].raw.iter().copied(), wanted, slot, columns)?;
    let own_ms = usual_interval_ms(&columns.timestamps);
    let known_ms = own_ms.filter(|ms| columns.len() >= SAMPLES_MIN && *ms < LOOKBACK_MS);
    let first = known_ms.map(|interval_ms| ScrapeGaps::of(columns, interval_ms));
    let open = open_steps(first.as_ref(), &servers[1..], ranges);
    if open.is_empty() {
        return Ok(Vec::new());
    }
    keep_chunks_for(&open, ranges, &mut servers);
    let others = read_each(&servers[1..], wanted, slot)?;
    let intervals_ms = others.iter().filter_map(|it| usual_interval_ms(&it.timestamps));
    let interval_ms = known_ms.or(intervals_ms.chain(own_ms).min()).unwrap_or(DEFAULT_INTERVAL_MS);
    let mut gaps = vec![first.unwrap_or_else(|| ScrapeGaps::of(columns, interval_ms))];
    gaps.extend(others.iter().map(|other| ScrapeGaps::of(other, interval_ms)));

    let resets_ms = LazyCell::new(|| reset_times_ms(others.iter().chain([&*columns])));
    let mut chosen = vec![Steps::new(); servers.len()];
    let mut joined = Substitute::default();
    for step in open.into_iter().flatten() {
        slot.check()?;
        let range_ms = ranges.at(step);
        let server = server_for(&gaps, &range_ms).or_else(|| {
            if wanted.aggregate != Aggregate::Counter {
                return nearest_server_for(&gaps, &range_ms);
            }
            // Without a reset, the rate of a counter depends only on the ends of the range.
            let server = gaps.iter().position(|own| own.spares_ends_of(&range_ms));
            server.filter(|_| resets_ms.range(range_ms.clone()).next().is_none())
        });
        add(server.map_or(&mut joined.steps, |server| &mut chosen[server]), step..step + 1);
    }
    drop(resets_ms);
    if !joined.steps.is_empty() {
        keep_chunks_for(&joined.steps, ranges, &mut servers);
        follow_replicas(&servers, wanted, slot, &mut joined.columns)?;
        if wanted.aggregate == Aggregate::Counter {
            joined.columns = without_close_samples(&joined.columns, interval_ms);
        }
    }
    let alone = chosen.into_iter().skip(1).zip(others).map(|(steps, columns)| {
        let mut substitute = Substitute::default();
        substitute.steps = steps;
        substitute.columns = columns;
        substitute
    });
    Ok(alone.chain([joined]).filter(|substitute| !substitute.steps.is_empty()).collect())
}

/// The steps at which the other servers may have a scrape that the first one has missed.
fn open_steps(first: Option<&ScrapeGaps>, others: &[Replica<'_>], ranges: &Ranges) -> Steps {
    let chunks = others.iter().flat_map(|other| &other.raw);
    let start_ms = chunks.clone().map(|chunk| chunk.min_ms).min().unwrap_or(i64::MAX);
    let end_ms = chunks.map(|chunk| chunk.max_ms).max().unwrap_or(i64::MIN);
    let theirs = ranges.steps_over(start_ms..=end_ms);
    let always = first.is_none().then_some(i64::MIN..=i64::MAX);
    let mut open = Steps::new();
    for missed_ms in first.into_iter().flat_map(ScrapeGaps::missed_ms).chain(always) {
        let own = ranges.steps_over(missed_ms);
        add(&mut open, own.start.max(theirs.start)..own.end.min(theirs.end));
    }
    open
}

/// Drops a counter's last sample before each switch of server, except at a reset. The short
/// distance after that sample would keep `rate` from extrapolating to the ends of its range.
fn without_close_samples(samples: &Columns, interval_ms: i64) -> Columns {
    let mut kept = Columns::default();
    let mut from = 0;
    for (at, [before_ms, time_ms, after_ms]) in (1..).zip(samples.timestamps.array_windows()) {
        let usual_ms = time_ms.abs_diff(*before_ms).min(interval_ms.unsigned_abs());
        if after_ms.abs_diff(*time_ms) < usual_ms - usual_ms / 10
            && at > from
            && (at - 1..=at + 1).map(|at| ServerCursor { samples, at }.number()).is_sorted()
        {
            kept.append(samples, from..at);
            from = at + 1;
        }
    }
    kept.append(samples, from..samples.len());
    kept
}

fn reset_times_ms<'c>(servers: impl Iterator<Item = &'c Columns>) -> BTreeSet<i64> {
    let mut times_ms = BTreeSet::new();
    for samples in servers {
        let mut before = f64::NEG_INFINITY;
        for value in
            (0..samples.len()).map(|at| ServerCursor { samples, at }).filter(|it| !it.is_stale())
        {
            if value.number() < std::mem::replace(&mut before, value.number()) {
                times_ms.extend(value.time_ms());
            }
        }
    }
    times_ms
}

fn add(all: &mut Steps, later: Range<usize>) {
    match all.last_mut() {
        _ if later.is_empty() => {}
        Some(last) if last.end >= later.start => last.end = last.end.max(later.end),
        _ => all.push(later),
    }
}

fn keep_chunks_for(steps: &Steps, ranges: &Ranges, servers: &mut [Replica<'_>]) {
    for server in servers {
        server.raw.retain(|chunk| {
            let own = ranges.steps_over(chunk.min_ms..=chunk.max_ms);
            let next = steps.get(steps.partition_point(|run| run.end <= own.start));
            !own.is_empty() && next.is_some_and(|run| run.start < own.end)
        });
    }
}
