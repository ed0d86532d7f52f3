//! One evaluation of one rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder};
use query::QueryResult;

use self::new_alerts::Raising;
pub use self::takeover::Takeover;
use crate::alerts::{self, Alert, Alerts, SavedAlert};
use crate::group::{Group, Rule};
use crate::sample::{Answer, Sample, Value};

mod gap;
mod new_alerts;
mod takeover;

/// Most bytes of labels and annotations of a rule's alerts.
const ALERT_BYTES_MAX: usize = 32 << 20;

#[async_trait]
pub trait Source: Sync {
    /// Runs an instant query.
    async fn query(&self, expr: &str, time_ms: i64) -> Result<Answer, String>;

    /// The same, and for each entry of `missing.series` in the result, how long before `time_ms`
    /// its sample was due. The list is empty if that is unknown.
    async fn query_with_lags(
        &self,
        expr: &str,
        time_ms: i64,
    ) -> Result<(Answer, Vec<i64>), String> {
        Ok((self.query(expr, time_ms).await?, Vec::new()))
    }

    /// The same for a template, which is not worth a wait for late data.
    async fn query_now(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        self.query(expr, time_ms).await
    }
}

/// What all rules of a tenant share.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// `$externalLabels` of templates.
    pub external_labels: BTreeMap<String, String>,
    /// `$externalURL` of templates.
    pub external_url: String,
    /// Name and value of a label that a series has implicitly, unless it has another value for
    /// that name. Templates find it in any set of labels, and results leave it out. The value
    /// is empty for a group with `source_tenants`, whose series all have that label.
    pub implied_label: Option<(String, String)>,
    /// Most results of a rule, whatever its group says.
    pub results_max: Option<usize>,
}

/// The templates that failed in one evaluation. Their alerts have the error as text.
#[derive(Clone, Debug, Default)]
pub struct TemplateFailures {
    /// How often a template failed.
    pub count: u64,
    /// The first error, with the name of its label or annotation.
    pub first: Option<String>,
}

/// What a rule remembers from one evaluation to the next. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RuleState {
    alerts: Arc<Alerts>,
    series: Arc<BTreeSet<Labels>>,
    time_ms: Option<i64>,
    failures: TemplateFailures,
}

impl RuleState {
    /// Its alerts by their labels, also those that were resolved lately.
    pub fn alerts(&self) -> &BTreeMap<Labels, Alert> {
        &self.alerts
    }

    pub fn series(&self) -> &BTreeSet<Labels> {
        &self.series
    }

    /// Counts further series as part of its last result, so that the next one ends them.
    pub fn add_series(&mut self, series: Vec<Labels>) {
        Arc::make_mut(&mut self.series).extend(series);
    }

    /// The templates that failed for its last result.
    pub fn template_failures(&self) -> &TemplateFailures {
        &self.failures
    }

    /// The alerts that are pending or firing.
    fn active(&self) -> impl Iterator<Item = (&Labels, &Alert)> {
        self.alerts.iter().filter(|(_, alert)| alert.resolved_ms.is_none())
    }

    /// Evaluates a rule of a group. Returns the samples to write at the time less the group's
    /// offset, with stale markers for the series that have ended.
    ///
    /// # Errors
    /// The state is unchanged then.
    pub async fn evaluate(
        &mut self,
        group: &Group,
        rule: &Rule,
        time_ms: i64,
        environment: &Environment,
        source: &dyn Source,
    ) -> Result<Vec<Sample>, String> {
        let data_ms = time_ms - group.query_offset_ms;
        let (answer, lags_ms) = source.query_with_lags(&rule.expr, data_ms).await?;
        check_count(answer.samples.len(), group, environment)?;
        let mut alerts = Alerts::new();
        let mut failures = TemplateFailures::default();
        let mut samples = match &rule.alerting {
            None => recorded(rule, answer.samples, environment)?,
            Some(alerting) => {
                let raising = Raising { rule, alerting, time_ms, environment, source };
                let mut found = raising.alerts(&answer.samples, &mut failures).await?;
                let before_ms = self.time_ms.unwrap_or(i64::MIN);
                found.values_mut().for_each(|alert| alert.absent_ms = before_ms);
                let (back, lost) =
                    self.active().partition::<Vec<_>, _>(|(labels, _)| found.contains_key(*labels));
                let mut late = Vec::new();
                let hidden = match answer.missing {
                    Some(missing) => {
                        late = raising.due_times(missing.series, &lags_ms);
                        raising.hidden(group, lost, back, &late, missing.lag_ms).await?
                    }
                    None => BTreeSet::new(),
                };
                let times = self.time_ms.unwrap_or(time_ms)..time_ms;
                alerts = alerts::advance(&self.alerts, found, alerting, times, |labels| {
                    hidden.contains(labels)
                });
                raising.annotate_outdated(&mut alerts, &late);
                let active = alerts.values().filter(|alert| alert.resolved_ms.is_none());
                check_count(active.count(), group, environment)?;
                check_bytes(alerts.iter().map(|(labels, alert)| bytes_of(labels, alert)).sum())?;
                alerts::samples_of(&alerts).map_err(|error| error.to_string())?
            }
        };
        let mut series = BTreeSet::new();
        if let Some(twice) = samples.iter().find(|sample| !series.insert(sample.labels.clone())) {
            return Err(same_labels(&twice.labels));
        }
        let ended = self.series.difference(&series).cloned();
        samples.extend(ended.map(|labels| Sample { labels, value: Value::STALE }));
        *self = RuleState {
            alerts: alerts.into(),
            series: series.into(),
            time_ms: Some(time_ms),
            failures,
        };
        Ok(samples)
    }

    /// Takes over the alerts that were `saved` at `time_ms`. Call it after an evaluation of that
    /// time, which gives the annotations. An alert that it did not find needs `is_own`.
    pub fn restore(
        &mut self,
        rule: &Rule,
        saved: &BTreeMap<Labels, SavedAlert>,
        time_ms: i64,
        interval_ms: i64,
        is_own: impl Fn(&Labels) -> bool,
    ) {
        self.adopt(rule, saved, time_ms, interval_ms, |labels| {
            (rule.may_raise(labels) && is_own(labels)).then(Alert::default)
        });
    }

    /// Gives alerts their `saved` times. `unknown` is asked for those that the state lacks.
    fn adopt(
        &mut self,
        rule: &Rule,
        saved: &BTreeMap<Labels, SavedAlert>,
        time_ms: i64,
        interval_ms: i64,
        mut unknown: impl FnMut(&Labels) -> Option<Alert>,
    ) {
        let Some(alerting) = &rule.alerting else { return };
        let mut alerts = Alerts::clone(&self.alerts);
        alerts.retain(|_, alert| alert.resolved_ms.is_some());
        for (labels, SavedAlert { active_ms, kept_ms }) in saved {
            let found = self.alerts.get(labels).cloned().or_else(|| unknown(labels));
            let Some(found) = found else { continue };
            // Anybody who may write for the tenant can give these series any value.
            let active_ms = (*active_ms).clamp(0, time_ms.max(0));
            let kept_ms = kept_ms.map(|kept_ms| kept_ms.clamp(0, time_ms.max(0)));
            let pending_ms = (alerting.for_ms + interval_ms - 1) / interval_ms * interval_ms;
            let fired_ms = Some((active_ms + pending_ms).min(time_ms));
            let mut alert = Alert {
                active_ms,
                fired_ms,
                kept_ms,
                resolved_ms: None,
                seen_ms: time_ms,
                absent_ms: active_ms - interval_ms,
                ..found
            };
            alert.follow(alerting, time_ms);
            alerts.insert(labels.clone(), alert);
        }
        let samples = alerts::samples_of(&alerts).unwrap_or_default();
        self.series = Arc::new(samples.into_iter().map(|sample| sample.labels).collect());
        self.alerts = alerts.into();
        self.time_ms = Some(time_ms);
    }
}

impl Rule {
    /// The series that it records over the times of a range query. Each has its samples in order.
    ///
    /// # Errors
    /// The evaluation of one of these times would fail.
    pub fn recorded_series(
        &self,
        group: &Group,
        environment: &Environment,
        result: &QueryResult,
    ) -> Result<BTreeMap<Labels, Vec<(i64, Value)>>, String> {
        let mut all: BTreeMap<Labels, Vec<(i64, Value)>> = BTreeMap::new();
        let mut counts: BTreeMap<i64, usize> = BTreeMap::new();
        for series in result.series() {
            let labels = Labels::from_pairs(series.labels).map_err(|error| error.to_string())?;
            let floats = series.samples.into_iter().map(|(ms, it)| (ms, Value::Float(it)));
            let histograms = series.histograms.into_iter();
            let samples = floats.chain(histograms.map(|(ms, it)| (ms, Value::Histogram(it))));
            all.entry(recorded_labels(self, &labels, environment)?)
                .or_default()
                .extend(samples.inspect(|(time_ms, _)| *counts.entry(*time_ms).or_default() += 1));
        }
        check_count(counts.into_values().max().unwrap_or(0), group, environment)?;
        for (labels, samples) in &mut all {
            samples.sort_by_key(|(time_ms, _)| *time_ms);
            if !samples.is_sorted_by(|earlier, later| earlier.0 < later.0) {
                return Err(same_labels(labels));
            }
        }
        Ok(all)
    }
}

fn check_count(found: usize, group: &Group, environment: &Environment) -> Result<(), String> {
    let limits =
        [(group.limit, "limit"), (environment.results_max, "ruler_max_rule_evaluation_results")];
    match limits.into_iter().find_map(|(max, key)| Some((max.filter(|max| found > *max)?, key))) {
        Some((max, key)) => {
            Err(format!("the rule has {found} results; at most {max} are allowed ({key})"))
        }
        None => Ok(()),
    }
}

fn bytes_of(labels: &Labels, alert: &Alert) -> usize {
    let annotations = alert.annotations.iter().map(|(name, text)| annotation_bytes(name, text));
    labels.as_bytes().len() + annotations.sum::<usize>()
}

fn annotation_bytes(name: &str, text: &str) -> usize {
    name.len() + text.len() + 64
}

fn check_bytes(bytes: usize) -> Result<(), String> {
    match bytes <= ALERT_BYTES_MAX {
        true => Ok(()),
        false => Err(format!(
            "the alerts of a rule may have {ALERT_BYTES_MAX} bytes of labels and annotations"
        )),
    }
}

fn same_labels(labels: &Labels) -> String {
    format!("two results have the labels {labels} once those of the rule are applied")
}

/// Removes the name, type and unit of the metric. Neither alerts nor recorded series inherit them,
/// so these stay the same when a sender begins to add types.
pub fn remove_metric(labels: &mut LabelsBuilder) {
    for name in [METRIC_NAME, "__type__", "__unit__"] {
        labels.remove(name);
    }
}

fn recorded(
    rule: &Rule,
    mut samples: Vec<Sample>,
    environment: &Environment,
) -> Result<Vec<Sample>, String> {
    for sample in &mut samples {
        sample.labels = recorded_labels(rule, &sample.labels, environment)?;
    }
    Ok(samples)
}

fn recorded_labels(
    rule: &Rule,
    found: &Labels,
    environment: &Environment,
) -> Result<Labels, String> {
    let mut labels = LabelsBuilder::from_labels(found);
    rule.labels.iter().for_each(|(name, value)| labels.set(name, value));
    remove_metric(&mut labels);
    labels.set(METRIC_NAME, &rule.name);
    environment.result_labels(labels)
}

#[cfg(test)]
mod tests;
