//! Makes alerts of the results of a query.

use std::collections::BTreeMap;

use proto::{Labels, LabelsBuilder};

use super::{
    Environment, Source, TemplateFailures, annotation_bytes, check_bytes, remove_metric,
    same_labels,
};
use crate::alerts::{ALERT_NAME, Alert, Alerts};
use crate::group::{Alerting, Rule};
use crate::sample::Sample;
use crate::template::{Expansion, Template, error_text};

pub(super) struct Raising<'a> {
    pub rule: &'a Rule,
    pub alerting: &'a Alerting,
    pub time_ms: i64,
    pub environment: &'a Environment,
    pub source: &'a dyn Source,
}

/// One pass over the labels or the annotations of all alerts.
struct Pass {
    expansion: Expansion,
    failures: TemplateFailures,
    bytes: usize,
}

impl Pass {
    fn expand(&mut self, kind: &str, name: &str, template: &Template) -> String {
        self.expansion.expand(template).unwrap_or_else(|cause| {
            self.failures.count += 1;
            self.failures.first.get_or_insert_with(|| format!("{kind} {name}: {cause}"));
            error_text(&cause)
        })
    }

    fn add_bytes(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        check_bytes(self.bytes)
    }
}

impl Raising<'_> {
    /// Labels decide where an alert is routed, so they have a budget that annotations cannot use.
    pub(super) async fn alerts(
        &self,
        samples: &[Sample],
        failures: &mut TemplateFailures,
    ) -> Result<Alerts, String> {
        let labels = self.labels(samples, failures).await?;
        let annotations = self.annotations(samples, failures).await?;
        let mut alerts = Alerts::new();
        for ((sample, labels), annotations) in samples.iter().zip(labels).zip(annotations) {
            let alert = Alert {
                annotations,
                value: sample.value.float(),
                active_ms: self.time_ms,
                seen_ms: self.time_ms,
                ..Alert::default()
            };
            if alerts.insert(labels.clone(), alert).is_some() {
                return Err(same_labels(&labels));
            }
        }
        Ok(alerts)
    }

    pub(super) async fn labels(
        &self,
        samples: &[Sample],
        failures: &mut TemplateFailures,
    ) -> Result<Vec<Labels>, String> {
        let templates = &self.alerting.labels;
        let all = self.expand(templates, samples, failures, |sample, pass| {
            let mut labels = LabelsBuilder::from_labels(&sample.labels);
            for (name, template) in templates {
                labels.set(name, &pass.expand("label", name, template));
            }
            remove_metric(&mut labels);
            labels.set(ALERT_NAME, &self.rule.name);
            let labels = self.environment.result_labels(labels)?;
            pass.add_bytes(labels.as_bytes().len()).map(|()| labels)
        });
        all.await
    }

    pub(super) async fn annotations(
        &self,
        samples: &[Sample],
        failures: &mut TemplateFailures,
    ) -> Result<Vec<BTreeMap<String, String>>, String> {
        let templates = &self.alerting.annotations;
        let all = self.expand(templates, samples, failures, |_, pass| {
            let texts = templates.iter().map(|(name, template)| {
                let text = pass.expand("annotation", name, template);
                pass.add_bytes(annotation_bytes(name, &text)).map(|()| (name.clone(), text))
            });
            texts.collect()
        });
        all.await
    }

    /// A template cannot wait for a query. So all are expanded again until none lacks a result.
    async fn expand<T>(
        &self,
        templates: &BTreeMap<String, Template>,
        samples: &[Sample],
        failures: &mut TemplateFailures,
        make: impl Fn(&Sample, &mut Pass) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        let count = templates.values().filter(|template| !template.is_plain()).count();
        let mut expansion = Expansion::new(self.environment, self.time_ms, count);
        loop {
            let mut pass = Pass { expansion, failures: failures.clone(), bytes: 0 };
            let made = samples.iter().map(|sample| {
                if count > 0 {
                    pass.expansion.begin(sample);
                }
                make(sample, &mut pass)
            });
            let made = made.collect();
            expansion = pass.expansion;
            let queries = expansion.take_queries();
            if queries.is_empty() {
                *failures = pass.failures;
                return made;
            }
            drop(made);
            for query in queries {
                let answer = self.source.query_now(&query, self.time_ms).await;
                expansion.answer(query, answer);
            }
        }
    }
}
