//! I26 to I29, and I35.

use std::collections::BTreeMap;
use std::sync::Arc;

use env::Alertmanager;
use query::functions::rfc3339;

use super::alertmanager::{Message, Recorder};
use super::clients::Stored;
use super::model::{self, INTERVAL_MS};
use crate::Violation;

/// A live Alertmanager hears of a change within this time, milliseconds.
pub const HEARD_WITHIN_MS: i64 = 45_000;

/// Without faults, the series of a removed rule ends within this time, milliseconds.
pub const ENDED_WITHIN_MS: i64 = 60_000;

type Outcome = Result<(), Violation>;

/// `version` is the number of the last rule file.
pub fn all(stored: &Stored, alertmanagers: &[Arc<Recorder>], version: u64, end_ms: i64) -> Outcome {
    each_time_once("records", &stored.records, end_ms)?;
    each_time_once("alerts", &stored.alerts, end_ms)?;
    recorded_as_modelled(stored)?;
    changes_leave_no_gap(stored, version, end_ms)?;
    let times: Vec<i64> = stored.alerts.keys().copied().collect();
    states_as_modelled(stored, &times)?;
    alertmanagers.iter().try_for_each(|one| heard_in_time(one, &times, end_ms))
}

/// I26: a group has each of its times once, up to the end.
fn each_time_once(group: &str, finished: &BTreeMap<i64, f64>, end_ms: i64) -> Outcome {
    let times: Vec<i64> = finished.keys().copied().collect();
    if let Some([before, after]) = times.array_windows().find(|[a, b]| b - a != INTERVAL_MS) {
        return Err(Violation::new("I26", format!("{group} went from {before} to {after}")));
    }
    match times.last().filter(|last_ms| end_ms - **last_ms <= 3 * INTERVAL_MS) {
        Some(_) => Ok(()),
        None => Err(Violation::new("I26", format!("{group} is at {:?} at {end_ms}", times.last()))),
    }
}

/// I27: readers see the results of complete data, and no series that has ended. No sender of
/// `records` is later than its wait.
fn recorded_as_modelled(stored: &Stored) -> Outcome {
    for (time_ms, lag) in &stored.records {
        let found = stored.recorded.iter().filter_map(|series| {
            let [name, id] =
                ["__name__", "id"].map(|name| series.labels[name].as_str().unwrap_or_default());
            Some(((name, id.to_owned()), *series.values.get(time_ms)?))
        });
        let found: BTreeMap<_, _> = found.collect();
        let expected = model::recorded(*time_ms);
        if found != expected || *lag != 0.0 {
            let evidence =
                format!("at {time_ms}, with a lag of {lag}: {found:?}, not {expected:?}");
            return Err(Violation::new("I27", evidence));
        }
    }
    Ok(())
}

/// I35: a series that rules go on recording has no gap, wherever its rule moves. One that the last
/// change has removed ends.
fn changes_leave_no_gap(stored: &Stored, version: u64, end_ms: i64) -> Outcome {
    let last_ms = end_ms - end_ms % 1000;
    let steady = stored.moving.iter().find(|series| series.labels["__name__"] == "steady");
    let times = steady.into_iter().flat_map(|series| series.values.keys().copied());
    let times: Vec<i64> = times.take_while(|time_ms| *time_ms <= last_ms).collect();
    if let Some([before, after]) = times.array_windows().find(|[a, b]| b - a != 1000) {
        return Err(Violation::new("I35", format!("steady has a gap from {before} to {after}")));
    }
    let present = stored.moving.iter().filter(|series| series.values.contains_key(&last_ms));
    let versions = present.filter_map(|series| series.labels["id"].as_str()?.parse().ok());
    // A fault may have cost older versions their stale markers.
    let versions: Vec<u64> = versions.filter(|number| number + 1 >= version).collect();
    if times.last() != Some(&last_ms) || versions != [version] {
        let evidence = format!(
            "at {last_ms}, steady is at {:?}, and the versions are {versions:?}",
            times.last()
        );
        return Err(Violation::new("I35", evidence));
    }
    Ok(())
}

/// I28: each alert has the state that it has without faults.
fn states_as_modelled(stored: &Stored, times: &[i64]) -> Outcome {
    for (time_ms, periodic) in times.iter().zip(model::periodic(times)) {
        for (name, expected) in [("Periodic", periodic), ("Beating", Some("firing"))] {
            let present = stored.states.iter().filter(|series| {
                series.labels["alertname"] == name && series.values.contains_key(time_ms)
            });
            let found: Vec<_> =
                present.filter_map(|series| series.labels["alertstate"].as_str()).collect();
            if found != Vec::from_iter(expected) {
                return Err(Violation::new(
                    "I28",
                    format!("{name} is {found:?} at {time_ms}, not {expected:?}"),
                ));
            }
        }
    }
    Ok(())
}

/// I29: a live Alertmanager hears of each change in time, and of no end that did not happen.
fn heard_in_time(alertmanager: &Recorder, times: &[i64], end_ms: i64) -> Outcome {
    let firing: Vec<bool> =
        model::periodic(times).iter().map(|state| *state == Some("firing")).collect();
    let changes = (1..times.len())
        .filter(|at| firing[*at] != firing[at - 1])
        .map(|at| (times[at], firing[at]));
    let changes: Vec<(i64, bool)> = changes.collect();
    let messages = alertmanager.messages.lock();
    let url = alertmanager.url();
    let judged_ms = times.last().copied().unwrap_or(0);
    // Texts of times sort as the times do.
    let mut ends =
        messages.iter().filter(|message| message.ends <= text(message.heard_ms.min(judged_ms)));
    if let Some(wrong) =
        ends.find(|message| !changes.iter().any(|(ms, fires)| !fires && tells(message, *ms, false)))
    {
        return Err(Violation::new("I29", format!("{url} heard of a false end: {wrong:?}")));
    }
    for (time_ms, fires) in changes {
        let due_ms = time_ms + HEARD_WITHIN_MS;
        let excused = alertmanager.excused.lock();
        let is_excused = excused
            .iter()
            .any(|(from, until)| *from <= due_ms && time_ms <= until + HEARD_WITHIN_MS);
        let is_heard = messages
            .iter()
            .any(|message| message.heard_ms <= due_ms && tells(message, time_ms, fires));
        if !is_heard && !is_excused && due_ms <= end_ms {
            return Err(Violation::new(
                "I29",
                format!("{url} has not heard in time of the change at {time_ms} (fires: {fires})"),
            ));
        }
    }
    Ok(())
}

fn tells(message: &Message, time_ms: i64, fires: bool) -> bool {
    message.name == "Periodic"
        && text(time_ms) == *if fires { &message.starts } else { &message.ends }
}

fn text(time_ms: i64) -> String {
    rfc3339(time_ms / 1000)
}
