//! Rebuilds the alerts of a rule from their saved series. These have only labels and times: the
//! annotations come from evaluating the rule again at a time when it found the alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::Labels;

use super::new_alerts::Raising;
use super::{Environment, RuleState, Source, TemplateFailures, check_count};
use crate::alerts::{Alert, Alerts, SavedAlert};
use crate::group::{Group, Rule};
use crate::sample::{Sample, Value};

/// Most earlier times at which one rule is evaluated again.
const TIMES_MAX: usize = 64;

/// A rule that another evaluator has evaluated so far.
pub struct Takeover<'a> {
    group: &'a Group,
    rule: &'a Rule,
    siblings: &'a [Arc<Group>],
    interval_ms: i64,
    environment: &'a Environment,
    source: &'a dyn Source,
}

impl<'a> Takeover<'a> {
    /// `siblings` are all groups of the tenant, this one included.
    pub fn new(
        group: &'a Group,
        rule: &'a Rule,
        siblings: &'a [Arc<Group>],
        interval_ms: i64,
        environment: &'a Environment,
        source: &'a dyn Source,
    ) -> Takeover<'a> {
        Takeover { group, rule, siblings, interval_ms, environment, source }
    }

    /// Takes over the alerts that were `saved` at `time_ms`. Call it after an evaluation of that
    /// time. Unlike [`RuleState::restore`], it also finds the annotations and the rule of alerts
    /// that only `keep_firing_for` or missing data kept.
    pub async fn resume(
        &self,
        state: &mut RuleState,
        saved: &BTreeMap<Labels, SavedAlert>,
        time_ms: i64,
    ) {
        let mut wanted = saved.clone();
        wanted.retain(|labels, _| {
            !state.alerts.contains_key(labels) && self.may_raise(self.rule, labels)
        });
        let mut recalled = self.find_earlier(&mut wanted, time_ms).await;
        // Their series are gone. They can be this rule's only if no other rule fits.
        wanted.retain(|labels, _| {
            let rules = self.siblings.iter().flat_map(|group| &group.rules);
            rules.filter(|rule| self.may_raise(rule, labels)).count() == 1
        });
        recalled.append(&mut self.of_labels_alone(wanted.into_keys().collect(), time_ms).await);
        state.adopt(self.rule, saved, time_ms, self.interval_ms, |labels| recalled.remove(labels));
    }

    fn may_raise(&self, rule: &Rule, labels: &Labels) -> bool {
        rule.may_raise(labels)
            || rule.name == self.rule.name
                && self.environment.with_implied(labels).is_some_and(|all| rule.may_raise(&all))
    }

    fn raising(&self, time_ms: i64) -> Option<Raising<'_>> {
        let Takeover { rule, environment, source, .. } = *self;
        Some(Raising { rule, alerting: rule.alerting.as_ref()?, time_ms, environment, source })
    }

    /// Moves the alerts out of `wanted` that the rule found just before they were kept, or else
    /// when they began.
    async fn find_earlier(&self, wanted: &mut BTreeMap<Labels, SavedAlert>, now_ms: i64) -> Alerts {
        let mut recalled = Alerts::new();
        let mut tried = BTreeSet::new();
        while tried.len() < TIMES_MAX {
            let kept = wanted.values().filter_map(|saved| saved.kept_ms);
            let kept = kept.map(|kept_ms| kept_ms.saturating_sub(self.interval_ms));
            let next = kept
                .chain(wanted.values().map(|saved| saved.active_ms))
                .find(|time_ms| (0..now_ms).contains(time_ms) && tried.insert(*time_ms));
            let Some(time_ms) = next else { break };
            let Some(mut found) = self.alerts_at(time_ms).await else { break };
            found.retain(|labels, _| wanted.remove(labels).is_some());
            recalled.append(&mut found);
        }
        recalled
    }

    async fn alerts_at(&self, time_ms: i64) -> Option<Alerts> {
        let data_ms = time_ms - self.group.query_offset_ms;
        let answer = self.source.query_now(&self.rule.expr, data_ms).await.ok()?;
        check_count(answer.samples.len(), self.group, self.environment).ok()?;
        self.raising(time_ms)?.alerts(&answer.samples, &mut TemplateFailures::default()).await.ok()
    }

    /// Alerts whose value is unknown, with annotations from their own labels.
    async fn of_labels_alone(&self, all: Vec<Labels>, time_ms: i64) -> Alerts {
        let Some(raising) = self.raising(time_ms) else { return Alerts::new() };
        let samples =
            all.into_iter().map(|labels| Sample { labels, value: Value::Float(f64::NAN) });
        let samples: Vec<Sample> = samples.collect();
        let texts = raising.annotations(&samples, &mut TemplateFailures::default()).await;
        let mut texts = texts.unwrap_or_default().into_iter();
        let alerts = samples.into_iter().map(|sample| {
            let annotations = texts.next().unwrap_or_default();
            (sample.labels, Alert { annotations, value: f64::NAN, ..Alert::default() })
        });
        alerts.collect()
    }
}
