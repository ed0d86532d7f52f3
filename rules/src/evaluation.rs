//! One evaluation of one rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder};

use crate::alerts::{self, ALERT_NAME, Alert, Alerts, SavedAlert};
use crate::group::{Alerting, Group, Rule};
use crate::sample::{Answer, Missing, Sample, Value};
use crate::template::Expansion;

/// Most bytes of labels and annotations of a rule's alerts.
const ALERT_BYTES_MAX: usize = 32 << 20;

/// The samples of one tenant.
#[async_trait]
pub trait Source: Sync {
    /// Runs an instant query.
    async fn query(&self, expr: &str, time_ms: i64) -> Result<Answer, String>;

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
    /// Name and value of a label that no series has, but that templates find in any set of labels.
    pub implied_label: Option<(String, String)>,
    /// Most results of a rule, whatever its group says.
    pub results_max: Option<usize>,
}

/// What a rule remembers from one evaluation to the next. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RuleState {
    alerts: Arc<Alerts>,
    /// The series of the last result.
    series: Arc<BTreeSet<Labels>>,
}

impl RuleState {
    /// Its alerts by their labels, also those that were resolved lately.
    pub fn alerts(&self) -> &BTreeMap<Labels, Alert> {
        &self.alerts
    }

    /// The series of its last result.
    pub fn series(&self) -> &BTreeSet<Labels> {
        &self.series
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
        let answer = source.query(&rule.expr, time_ms - group.query_offset_ms).await?;
        check_count(answer.samples.len(), group, environment)?;
        let mut alerts = Alerts::new();
        let mut samples = match &rule.alerting {
            None => recorded(rule, answer.samples)?,
            Some(alerting) => {
                let raising = Raising { rule, alerting, time_ms, environment };
                let found = raising.alerts(&answer.samples, source).await?;
                let mut active =
                    self.alerts.iter().filter(|(_, alert)| alert.resolved_ms.is_none());
                let has_lost = active.any(|(labels, _)| !found.contains_key(labels));
                let gap = match answer.missing.filter(|_| has_lost) {
                    Some(missing) => Some(raising.gap(missing, group, source).await?),
                    None => None,
                };
                alerts =
                    alerts::advance(&self.alerts, found, alerting, time_ms, |labels, alert| {
                        gap.as_ref().is_some_and(|gap| gap.may_hide(rule, labels, alert))
                    });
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
        *self = RuleState { alerts: alerts.into(), series: series.into() };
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
        let Some(alerting) = &rule.alerting else { return };
        let mut alerts = Alerts::clone(&self.alerts);
        alerts.retain(|_, alert| alert.resolved_ms.is_some());
        for (labels, SavedAlert { active_ms, kept_ms }) in saved {
            let found = self.alerts.get(labels).cloned();
            let found =
                found.or_else(|| (rule.may_raise(labels) && is_own(labels)).then(Alert::default));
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
                ..found
            };
            alert.follow(alerting, time_ms);
            alerts.insert(labels.clone(), alert);
        }
        let samples = alerts::samples_of(&alerts).unwrap_or_default();
        self.series = Arc::new(samples.into_iter().map(|sample| sample.labels).collect());
        self.alerts = alerts.into();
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
    let annotations = alert.annotations.iter().map(|(name, text)| name.len() + text.len() + 64);
    labels.as_bytes().len() + annotations.sum::<usize>()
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

fn without_name(sample: &Sample) -> LabelsBuilder {
    let mut labels = LabelsBuilder::from_labels(&sample.labels);
    labels.remove(METRIC_NAME);
    labels
}

fn recorded(rule: &Rule, mut samples: Vec<Sample>) -> Result<Vec<Sample>, String> {
    for sample in &mut samples {
        let mut labels = without_name(sample);
        labels.set(METRIC_NAME, &rule.name);
        rule.labels.iter().for_each(|(name, value)| labels.set(name, value));
        sample.labels = labels.build().map_err(|error| error.to_string())?;
    }
    Ok(samples)
}

/// Missing data, and the alerts of the last moment before it.
struct Gap {
    series: Vec<Labels>,
    /// That moment; `i64::MIN` if it is unknown.
    complete_ms: i64,
    alerts: Alerts,
}

impl Gap {
    /// Whether it may be why the query has lost an alert. It is not if the alert had ended before,
    /// or if all late series are of something else.
    fn may_hide(&self, rule: &Rule, labels: &Labels, alert: &Alert) -> bool {
        let had_ended = self.complete_ms > alert.seen_ms && !self.alerts.contains_key(labels);
        let of_query = labels
            .iter()
            .filter(|(name, _)| *name != ALERT_NAME && !rule.labels.contains_key(*name));
        let of_query: Vec<_> = of_query.collect();
        let is_concerned = self.series.iter().any(|late| {
            of_query.iter().all(|(name, value)| late.get(name).is_none_or(|own| own == *value))
        });
        is_concerned && !had_ended
    }
}

/// Makes alerts of the results of a query.
struct Raising<'a> {
    rule: &'a Rule,
    alerting: &'a Alerting,
    time_ms: i64,
    environment: &'a Environment,
}

impl Raising<'_> {
    async fn gap(
        &self,
        missing: Missing,
        group: &Group,
        source: &dyn Source,
    ) -> Result<Gap, String> {
        let mut gap = Gap { series: missing.series, complete_ms: i64::MIN, alerts: Alerts::new() };
        if let Some(lag_ms) = missing.lag_ms {
            gap.complete_ms = self.time_ms - lag_ms - 1;
            let answer =
                source.query_now(&self.rule.expr, gap.complete_ms - group.query_offset_ms).await?;
            gap.alerts = self.alerts(&answer.samples, source).await?;
        }
        Ok(gap)
    }

    /// A template cannot wait for a query. So all are expanded again until none lacks an answer.
    async fn alerts(&self, samples: &[Sample], source: &dyn Source) -> Result<Alerts, String> {
        let mut expansion = Expansion::new(self.environment, self.time_ms);
        loop {
            let alerts = self.expand(samples, &mut expansion);
            let queries = expansion.take_queries();
            if queries.is_empty() {
                return alerts;
            }
            for query in queries {
                let answer = source.query_now(&query, self.time_ms).await;
                expansion.answer(query, answer);
            }
        }
    }

    fn expand(&self, samples: &[Sample], expansion: &mut Expansion) -> Result<Alerts, String> {
        let mut alerts = Alerts::new();
        let mut bytes = 0;
        let mut twice = None;
        for sample in samples {
            expansion.begin(sample);
            let mut labels = without_name(sample);
            for (name, template) in &self.alerting.labels {
                labels.set(name, &expansion.expand(template));
            }
            labels.set(ALERT_NAME, &self.rule.name);
            let labels = labels.build().map_err(|error| error.to_string())?;
            let mut alert = Alert {
                value: sample.value.float(),
                active_ms: self.time_ms,
                seen_ms: self.time_ms,
                ..Alert::default()
            };
            for (name, template) in &self.alerting.annotations {
                alert.annotations.insert(name.clone(), expansion.expand(template));
                check_bytes(bytes + bytes_of(&labels, &alert))?;
            }
            bytes += bytes_of(&labels, &alert);
            check_bytes(bytes)?;
            // The others go on, so that their queries are asked in this round.
            if alerts.insert(labels.clone(), alert).is_some() {
                twice = Some(labels);
            }
        }
        twice.map_or(Ok(alerts), |labels| Err(same_labels(&labels)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Finds the pods `a` and `b` until `end_ms`. From 90 s on, samples of the pod `a` are missing.
    struct Pods {
        end_ms: i64,
    }

    #[async_trait]
    impl Source for Pods {
        async fn query(&self, _: &str, time_ms: i64) -> Result<Answer, String> {
            let pods = ["a", "b"].map(|pod| Labels::from_pairs([("pod", pod)]).unwrap());
            let series = vec![pods[0].clone()];
            let missing =
                (time_ms >= 90_000).then_some(Missing { lag_ms: Some(time_ms - 90_000), series });
            let found = pods.into_iter().filter(|_| time_ms < self.end_ms);
            Ok(Answer {
                samples: found.map(|labels| Sample { labels, value: Value::Float(1.0) }).collect(),
                missing,
            })
        }
    }

    #[test]
    fn missing_data_keeps_only_the_alerts_that_it_may_hide() {
        let group = crate::read_group("{name: g, rules: [{alert: A, expr: x}]}").unwrap();
        for (end_ms, kept) in [(100_000, &["a"][..]), (80_000, &[])] {
            let mut state = RuleState::default();
            for time_ms in [60_000, 120_000] {
                let environment = Environment::default();
                let source = Pods { end_ms };
                futures::executor::block_on(state.evaluate(
                    &group,
                    &group.rules[0],
                    time_ms,
                    &environment,
                    &source,
                ))
                .unwrap();
            }
            let firing = state.alerts().iter().filter(|(_, alert)| alert.resolved_ms.is_none());
            assert_eq!(
                firing.filter_map(|(labels, _)| labels.get("pod")).collect::<Vec<_>>(),
                kept
            );
        }
    }
}
