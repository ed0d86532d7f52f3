//! Reads a series of an HA pair for the steps of an instant selector.

use query::queryable::{Ranges, Substitute};
use query::{Aggregate, Columns};

use super::leader::{Step, shown};
use super::on_time::{self, Steps, add, is_seen, keep_with_samples, open_steps};
use super::scrapes::Group;
use super::stitch::Appender;
use super::{MARGIN_MS, Pick, ServerChunks, ServerCopy, decode_each, decode_first};
use crate::context::{QuerySlot, ReadError, TimeRange};
use crate::decode::samples::SampleSpec;

pub(crate) use super::leader::REPRESENTATIVE_SERIES;

/// Fills `columns` from the first server, and returns substitutes for the steps that show another
/// server's value, or none.
pub(crate) fn read_instants(
    servers: &[ServerChunks<'_>],
    group: &dyn Group,
    wanted: &SampleSpec,
    ranges: &Ranges,
    slot: &QuerySlot,
    columns: &mut Columns,
) -> Result<Vec<Substitute>, ReadError> {
    let mut wanted = *wanted;
    let first = decode_first(servers, &mut wanted, slot, columns)?;
    let mut open = match first.server == group.servers()[0] {
        true => open_steps(&first, ranges, false),
        false => Steps::from_iter(Some(0..ranges.steps)),
    };
    keep_with_samples(&mut open, servers, ranges);
    if open.is_empty() {
        *columns = first.samples;
        return Ok(Vec::new());
    }
    let mut copies = vec![first];
    decode_each(&servers[1..], |it| is_seen(it, &open, ranges), &wanted, slot, &mut copies)?;
    let mut changed = Vec::new();
    for number in open.into_iter().flatten() {
        slot.check()?;
        let step = step_of(ranges, number);
        let pick = shown(&copies, group, step)?;
        if pick != latest_of_first(&copies, step) {
            changed.push((number, pick));
        }
    }
    if wanted.aggregate == Aggregate::Counter && !changed.is_empty() {
        append_counter(&copies, &changed, ranges, columns);
        return Ok(Vec::new());
    }
    let mut substitutes = Vec::from_iter(copies.iter().map(|_| Substitute::default()));
    for (number, pick) in changed {
        // The first server needs no substitute, so its place has the steps without a value.
        add(&mut substitutes[pick.map_or(0, |it| it.copy)].steps, number..number + 1);
    }
    let mut samples = copies.into_iter().map(|copy| copy.samples);
    *columns = samples.next().unwrap_or_default();
    substitutes[1..].iter_mut().zip(samples).for_each(|(it, samples)| it.columns = samples);
    substitutes.retain(|it| !it.steps.is_empty());
    Ok(substitutes)
}

/// From the first time to the last at which a series comes or goes; `None` if its first server has
/// it throughout, so that no other series matters.
pub(crate) fn changes_ms(
    servers: &[ServerChunks<'_>],
    wanted: &SampleSpec,
    slot: &QuerySlot,
) -> Result<Option<TimeRange>, ReadError> {
    let mut with_margin = *wanted;
    with_margin.times.start_ms = wanted.times.start_ms.saturating_sub(MARGIN_MS);
    let mut all = Vec::new();
    for server in servers {
        let copy = server.decode(|_| true, &with_margin, slot)?;
        all.extend(on_time::changes_ms(&copy, with_margin.times));
        if all.is_empty() && !copy.samples.is_empty() {
            break;
        }
    }
    let ends = all.iter().min().zip(all.iter().max());
    Ok(ends.map(|(&start_ms, &end_ms)| TimeRange { start_ms, end_ms }))
}

fn step_of(ranges: &Ranges, number: usize) -> Step {
    let (oldest_ms, now_ms) = ranges.at(number).into_inner();
    Step { oldest_ms, now_ms }
}

/// What the first server alone would show.
fn latest_of_first(copies: &[ServerCopy], step: Step) -> Option<Pick> {
    let at = copies[0].within(step.oldest_ms, step.now_ms).next_back()?;
    copies[0].is_value(at).then_some(Pick { copy: 0, at })
}

/// Appends the values of all steps as one series, for a subquery in `rate`. Its steps cannot be
/// independent: a change of server must not look like a reset.
fn append_counter(
    copies: &[ServerCopy],
    changed: &[(usize, Option<Pick>)],
    ranges: &Ranges,
    columns: &mut Columns,
) {
    let mut changed = changed.iter().peekable();
    let mut appender = Appender::new(copies, Aggregate::Counter, columns);
    // Earlier steps must not see what this one has chosen.
    let mut from_ms = i64::MIN;
    for number in 0..if ranges.step_ms == 0 { 1 } else { ranges.steps } {
        let step = step_of(ranges, number);
        let other = changed.next_if(|it| it.0 == number).map(|it| it.1);
        match other.unwrap_or_else(|| latest_of_first(copies, step)) {
            Some(pick) => appender.show_from(pick, from_ms),
            None => appender.end_at(from_ms),
        }
        from_ms = step.now_ms.saturating_add(1);
    }
}
