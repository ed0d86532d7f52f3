//! Decides which alerts a query may have lost or found only because data is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use proto::Labels;

use super::TemplateFailures;
use super::new_alerts::Raising;
use crate::alerts::{ALERT_NAME, Alert, Alerts};
use crate::group::{Group, Rule};

/// The annotation of an alert whose input is late.
const OUTDATED_NAME: &str = "granary_warning";
const OUTDATED: &str = "Input series of this alert have stopped receiving samples. If their sender \
                        is down or cut off, the alert may be based on outdated values.";
/// The stale markers of a removed target usually arrive sooner.
const OUTDATED_MS: i64 = 45_000;

/// The late series by their values for some label names. A series without one of these labels may
/// belong to an alert with any value for it.
#[derive(Default)]
struct LateIndex<'a> {
    /// The times at which their samples were due.
    due_ms: BTreeMap<Vec<Option<&'a str>>, BTreeSet<i64>>,
    /// Which of the labels the series have.
    shapes: BTreeSet<Vec<bool>>,
}

impl<'a> LateIndex<'a> {
    fn new(names: &[&str], late: &'a [(Labels, i64)]) -> LateIndex<'a> {
        let mut index = LateIndex::default();
        for (labels, due_ms) in late {
            let values: Vec<_> = names.iter().map(|name| labels.get(name)).collect();
            index.shapes.insert(values.iter().map(Option::is_some).collect());
            index.due_ms.entry(values).or_default().insert(*due_ms);
        }
        index
    }

    fn has_due(&self, values: &[&'a str], times_ms: RangeInclusive<i64>) -> bool {
        let mut found = self.shapes.iter().filter_map(|shape| {
            let key: Vec<_> = values.iter().zip(shape).map(|(v, has)| has.then_some(*v)).collect();
            self.due_ms.get(&key)
        });
        !times_ms.is_empty() && found.any(|due_ms| due_ms.range(times_ms.clone()).next().is_some())
    }
}

struct LateInputs<'a> {
    rule: &'a Rule,
    /// Each has the time at which its sample was due.
    series: &'a [(Labels, i64)],
    indexes: BTreeMap<Vec<&'a str>, LateIndex<'a>>,
}

impl<'a> LateInputs<'a> {
    fn new(rule: &'a Rule, series: &'a [(Labels, i64)]) -> LateInputs<'a> {
        LateInputs { rule, series, indexes: BTreeMap::new() }
    }

    /// Whether a series that may belong to an alert lacks a sample that was due at these times.
    fn concern(&mut self, alert: &'a Labels, times_ms: RangeInclusive<i64>) -> bool {
        let of_query = alert
            .iter()
            .filter(|(name, _)| *name != ALERT_NAME && !self.rule.labels.contains_key(*name));
        let (names, values) = of_query.unzip::<_, _, Vec<_>, Vec<_>>();
        let index = self.indexes.entry(names);
        index
            .or_insert_with_key(|names| LateIndex::new(names, self.series))
            .has_due(&values, times_ms)
    }
}

impl Raising<'_> {
    /// The late series, each with the time at which its sample was due.
    pub(super) fn due_times(&self, series: Vec<Labels>, lags_ms: &[i64]) -> Vec<(Labels, i64)> {
        let dues_ms = lags_ms.iter().map(|lag_ms| self.time_ms - lag_ms);
        series.into_iter().zip(dues_ms.chain(std::iter::repeat(i64::MAX))).collect()
    }

    /// Alerts do not wait for a sender that is cut off, so they say when their data is outdated.
    pub(super) fn annotate_outdated(&self, alerts: &mut Alerts, late: &[(Labels, i64)]) {
        let active =
            alerts.iter_mut().filter(|(_, it)| !late.is_empty() && it.resolved_ms.is_none());
        let mut late = LateInputs::new(self.rule, late);
        for (labels, alert) in active {
            // If samples were missing when it began, that may be its very cause.
            let due_ms = alert.active_ms.max(self.time_ms - OUTDATED_MS);
            if late.concern(labels, i64::MIN..=due_ms) {
                alert
                    .annotations
                    .entry(OUTDATED_NAME.to_owned())
                    .or_insert_with(|| OUTDATED.into());
            }
        }
    }

    /// Those of the `lost` alerts that the missing data may hide. It does not hide an alert whose
    /// labels contradict those of the late series, which began when they were missing already, or
    /// which had ended before. The result also has those of the held alerts that are `back`
    /// although the data that held them is still missing.
    pub(super) async fn hidden<'l>(
        &self,
        group: &Group,
        mut lost: Vec<(&'l Labels, &Alert)>,
        mut back: Vec<(&'l Labels, &Alert)>,
        late: &[(Labels, i64)],
        lag_ms: Option<i64>,
    ) -> Result<BTreeSet<Labels>, String> {
        let mut late = LateInputs::new(self.rule, late);
        lost.retain(|(labels, alert)| late.concern(labels, alert.absent_ms + 1..=i64::MAX));
        back.retain(|(labels, alert)| {
            alert.held_ms.is_some_and(|held_ms| late.concern(labels, alert.absent_ms + 1..=held_ms))
        });
        let complete_ms = lag_ms.map_or(i64::MIN, |lag_ms| self.time_ms - lag_ms - 1);
        if lost.iter().any(|(_, alert)| alert.seen_ms < complete_ms) {
            let data_ms = complete_ms - group.query_offset_ms;
            let answer = self.source.query_now(&self.rule.expr, data_ms).await?;
            let found = self.labels(&answer.samples, &mut TemplateFailures::default()).await?;
            let found = BTreeSet::from_iter(found);
            lost.retain(|(labels, alert)| alert.seen_ms >= complete_ms || found.contains(*labels));
        }
        Ok(lost.into_iter().chain(back).map(|(labels, _)| labels.clone()).collect())
    }
}
