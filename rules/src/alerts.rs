//! The states of a rule's alerts, and the series that show them.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder, LabelsError};

use crate::group::Alerting;
use crate::sample::{Sample, Value};

/// The metric with a 1 for each alert that is pending or fires.
pub const ALERTS: &str = "ALERTS";
/// The metric with the second since which an alert is active.
pub const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
/// The metric with the second since which only `keep_firing_for` keeps an alert firing.
pub const ALERTS_KEPT_SINCE: &str = "ALERTS_KEPT_SINCE";
pub(crate) const ALERT_NAME: &str = "alertname";

/// A resolved alert stays so long, so that an Alertmanager that was away hears of it.
const RESOLVED_KEPT_MS: i64 = 15 * 60_000;
/// Missing data keeps an alert in its state for at most so long.
pub const HELD_MS_MAX: i64 = 5 * 60_000;

/// State of an alert. A rule has the greatest state of its alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertState {
    /// It was resolved.
    Inactive,
    /// It waits for the end of `for`.
    Pending,
    /// It is sent to the Alertmanagers.
    Firing,
}

impl AlertState {
    pub fn as_str(self) -> &'static str {
        match self {
            AlertState::Inactive => "inactive",
            AlertState::Pending => "pending",
            AlertState::Firing => "firing",
        }
    }
}

/// An alert. Its times are those of evaluations, in milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct Alert {
    pub annotations: BTreeMap<String, String>,
    /// The last value of its series.
    pub value: f64,
    /// Since when the query finds it.
    pub active_ms: i64,
    /// Since when it fires.
    pub fired_ms: Option<i64>,
    pub resolved_ms: Option<i64>,
    /// Since when only `keep_firing_for` keeps it firing.
    pub kept_ms: Option<i64>,
    /// When the query found it last.
    pub(crate) seen_ms: i64,
    /// The last evaluation before it began.
    pub(crate) absent_ms: i64,
    /// Since when the query has lost it.
    pub(crate) held_ms: Option<i64>,
}

/// What the series of an alert say of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct SavedAlert {
    pub active_ms: i64,
    pub kept_ms: Option<i64>,
}

pub(crate) type Alerts = BTreeMap<Labels, Alert>;

impl Alert {
    pub fn state(&self) -> AlertState {
        match (self.resolved_ms, self.fired_ms) {
            (Some(_), _) => AlertState::Inactive,
            (None, Some(_)) => AlertState::Firing,
            (None, None) => AlertState::Pending,
        }
    }

    /// Fires once `for` has passed. A longer `for` can make it pending again.
    pub(crate) fn follow(&mut self, rule: &Alerting, time_ms: i64) {
        if time_ms - self.active_ms < rule.for_ms {
            self.fired_ms = None;
            self.kept_ms = None;
        } else {
            self.fired_ms.get_or_insert(time_ms);
        }
    }

    /// The time in which missing data holds a pending alert does not count towards `for`.
    fn pause(&mut self, length_ms: i64) {
        if self.held_ms.is_some() && self.fired_ms.is_none() {
            self.active_ms += length_ms;
        }
    }

    /// The query did not find it. Returns whether it stays in the list.
    fn miss(&mut self, rule: &Alerting, time_ms: i64, lacks_data: bool) -> bool {
        if let Some(resolved_ms) = self.resolved_ms {
            return time_ms - resolved_ms <= RESOLVED_KEPT_MS;
        }
        if lacks_data && time_ms - *self.held_ms.get_or_insert(time_ms) < HELD_MS_MAX {
            return true;
        }
        if self.fired_ms.is_none() {
            return false;
        }
        if time_ms - *self.kept_ms.get_or_insert(time_ms) >= rule.keep_firing_for_ms {
            self.kept_ms = None;
            self.resolved_ms = Some(time_ms);
        }
        true
    }
}

/// The alerts after an evaluation that has `found` these, each active from now on. `times` goes
/// from the evaluation before to this one.
pub(crate) fn advance(
    before: &Alerts,
    mut found: Alerts,
    rule: &Alerting,
    times: Range<i64>,
    lacks_data: impl Fn(&Labels) -> bool,
) -> Alerts {
    let step_ms = times.end.saturating_sub(times.start).max(0);
    let mut missing = Vec::new();
    for (labels, old) in before {
        match found.get_mut(labels) {
            Some(_) if old.resolved_ms.is_some() => {}
            // It does not depend on the data that held it, so it had ended, and `for` starts again.
            Some(_) if old.fired_ms.is_none() && lacks_data(labels) => {}
            Some(alert) => {
                alert.active_ms = old.active_ms;
                alert.absent_ms = old.absent_ms;
                alert.fired_ms = old.fired_ms;
                alert.held_ms = old.held_ms;
                alert.pause(step_ms);
                alert.held_ms = None;
            }
            None => missing.push((labels.clone(), old.clone())),
        }
    }
    found.values_mut().for_each(|alert| alert.follow(rule, times.end));
    missing.retain_mut(|(labels, alert)| {
        let stays = alert.miss(rule, times.end, lacks_data(labels));
        alert.pause(step_ms);
        stays
    });
    found.extend(missing);
    found
}

/// The samples of all alerts that are pending or fire.
pub(crate) fn samples_of(alerts: &Alerts) -> Result<Vec<Sample>, LabelsError> {
    let mut samples = Vec::new();
    for (labels, alert) in alerts.iter().filter(|(_, alert)| alert.resolved_ms.is_none()) {
        let kept = alert.kept_ms.map(|kept_ms| (ALERTS_KEPT_SINCE, kept_ms / 1000));
        let always = [(ALERTS, 1), (ALERTS_FOR_STATE, alert.active_ms / 1000)];
        for (metric, value) in always.into_iter().chain(kept) {
            let mut labels = LabelsBuilder::from_labels(labels);
            labels.set(METRIC_NAME, metric);
            if metric == ALERTS {
                labels.set("alertstate", alert.state().as_str());
            }
            samples.push(Sample { labels: labels.build()?, value: Value::Float(value as f64) });
        }
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one evaluation a minute: `x` finds the alert, `-` does not, `?` lacks data and does
    /// not. Returns the first letters of its states, and `.` where it is not in the list.
    fn play(for_minutes: i64, keep_minutes: i64, script: &str) -> String {
        let rule = Alerting {
            for_ms: for_minutes * 60_000,
            keep_firing_for_ms: keep_minutes * 60_000,
            annotations: BTreeMap::new(),
            labels: BTreeMap::new(),
        };
        let mut alerts = Alerts::new();
        let states = (0..).step_by(60_000).zip(script.chars()).map(|(time_ms, step)| {
            let alert = Alert { active_ms: time_ms, ..Alert::default() };
            let found = Alerts::from_iter((step == 'x').then_some((Labels::empty(), alert)));
            alerts = advance(&alerts, found, &rule, time_ms - 60_000..time_ms, |_| step == '?');
            alerts.values().next().map_or(".", |alert| &alert.state().as_str()[..1])
        });
        states.collect()
    }

    #[test]
    fn an_alert_fires_after_for_and_begins_anew_after_a_gap() {
        assert_eq!(play(2, 0, "-xx-xxxx-xxx"), ".pp.ppffippf");
        assert_eq!(play(0, 0, "x-x"), "fif");
    }

    #[test]
    fn keep_firing_for_counts_from_the_last_gap() {
        assert_eq!(play(1, 2, "x-xx--x---"), "p.pffffffi");
    }

    #[test]
    fn missing_data_changes_no_state_for_five_minutes() {
        assert_eq!(play(2, 0, "xxx??x-"), "ppffffi");
        assert_eq!(play(0, 0, "x??????"), "ffffffi");
        assert_eq!(play(9, 0, "x??????"), "pppppp.");
    }

    #[test]
    fn the_time_in_which_an_alert_is_held_does_not_count_towards_for() {
        assert_eq!(play(2, 0, "x??x??x-"), "ppppppp.");
        assert_eq!(play(2, 0, "xx???xx"), "ppppppf");
    }

    #[test]
    fn a_resolved_alert_stays_for_a_quarter_of_an_hour() {
        assert_eq!(play(0, 0, &format!("x{}", "-".repeat(17))), format!("f{}.", "i".repeat(16)));
    }
}
