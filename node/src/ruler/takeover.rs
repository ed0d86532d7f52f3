//! Finds out from samples where a group has stopped, and the state that it had then.

use std::collections::BTreeMap;
use std::time::Duration;

use journal::planted;
use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder};
use rules::{ALERTS_FOR_STATE, ALERTS_KEPT_SINCE, Rule, SavedAlert};

use super::board::Evaluated;
use super::definition::{Definition, FINISHED};
use super::runner::Runner;
use super::source::{Obstacle, Patience, TenantSource};

/// The last finished time is first looked for in so much time, which needs no bucket; milliseconds.
const RECENT_MS: i64 = 10 * 60_000;

type Saved = BTreeMap<Labels, SavedAlert>;

impl Runner<'_> {
    /// Returns the next time of the group.
    pub(super) async fn take_over(&mut self, now_ms: i64) -> Result<i64, Obstacle> {
        let definition = self.finished.definition.clone();
        let source = TenantSource::new(self.ruler, &definition, Patience::None);
        let first_ms = definition.created_ms.min(now_ms);
        let oldest_ms = first_ms.max(now_ms.saturating_sub(self.ruler.accept_age_ms));
        let recent_ms = oldest_ms.max(now_ms - RECENT_MS - definition.interval_ms);
        let mut finished_ms = last_finished(&source, &definition, recent_ms, now_ms).await?;
        if finished_ms.is_none() && oldest_ms < recent_ms {
            finished_ms = last_finished(&source, &definition, oldest_ms, now_ms).await?;
        }
        let Some(finished_ms) = finished_ms else { return Ok(definition.time_after(first_ms)) };
        let mut restored = Evaluated::new(definition.clone());
        for at in 0..definition.group.rules.len() {
            self.restore(&mut restored, at, finished_ms, &source).await;
            source.check()?;
        }
        restored.time_ms = Some(finished_ms);
        self.finished = restored;
        Ok(definition.time_after(finished_ms))
    }

    /// Evaluates the finished time again without writing: that gives the series and the
    /// annotations.
    async fn restore(
        &self,
        restored: &mut Evaluated,
        at: usize,
        time_ms: i64,
        source: &TenantSource<'_>,
    ) {
        let definition = restored.definition.clone();
        let Definition { group, interval_ms, siblings, .. } = &*definition;
        let rule = &group.rules[at];
        if planted!("takeover-forgets-series") && rule.alerting.is_none() {
            return;
        }
        let mut times =
            vec![(time_ms, self.saved(source, rule, time_ms - group.query_offset_ms).await)];
        // An Alertmanager may not have heard of the alerts that ended at that time.
        let before_ms = time_ms - interval_ms;
        let before = self.saved(source, rule, before_ms - group.query_offset_ms).await;
        if before.keys().any(|labels| !times[0].1.contains_key(labels)) {
            times.insert(0, (before_ms, before));
        }
        if planted!("takeover-restarts-for") {
            times.iter_mut().for_each(|(_, saved)| saved.clear());
        }
        for (time_ms, saved) in times {
            self.evaluate_rule(restored, at, time_ms, source).await;
            restored.outcomes[at].state.restore(rule, &saved, time_ms, *interval_ms, |labels| {
                let all = siblings.iter().flat_map(|group| &group.rules);
                all.filter(|rule| rule.may_raise(labels)).count() == 1
            });
        }
    }

    /// The alerts with the name of a rule that were written at exactly this time.
    async fn saved(&self, source: &TenantSource<'_>, rule: &Rule, time_ms: i64) -> Saved {
        let mut saved = Saved::new();
        if rule.alerting.is_none() {
            return saved;
        }
        let mut options = source.options();
        options.lookback = Duration::from_millis(1);
        options.replica_labels.clear();
        let query = format!(
            "{{{METRIC_NAME}=~\"{ALERTS_FOR_STATE}|{ALERTS_KEPT_SINCE}\", alertname={}}}",
            quoted(&rule.name)
        );
        let found = source.ask(&query, time_ms, options).await;
        // After an obstacle the whole takeover is tried again.
        if let (Err(error), Ok(())) = (&found, source.check()) {
            let key = &self.finished.definition.key;
            tracing::warn!(?key, rule.name, error, "saved alerts are unreadable: for begins anew");
        }
        for sample in found.map(|(answer, _)| answer.samples).unwrap_or_default() {
            let Some(labels) = self.alert_labels(rule, &sample.labels) else { continue };
            let alert = saved.entry(labels).or_default();
            let since_ms = (sample.value.float() * 1000.0) as i64;
            match sample.labels.metric_name() {
                ALERTS_KEPT_SINCE => alert.kept_ms = Some(since_ms),
                _ => alert.active_ms = since_ms,
            }
        }
        saved
    }

    /// Undoes what a query does to the labels of a stored series.
    fn alert_labels(&self, rule: &Rule, shown: &Labels) -> Option<Labels> {
        let mut labels = LabelsBuilder::from_labels(shown);
        labels.remove(METRIC_NAME);
        let tenant_label = self.ruler.tenant_label();
        if rule.labels.contains_key(tenant_label) {
            let exported = format!("exported_{tenant_label}");
            labels.set(tenant_label, shown.get(&exported).unwrap_or_default());
            labels.remove(&exported);
        }
        labels.build().ok()
    }
}

async fn last_finished(
    source: &TenantSource<'_>,
    definition: &Definition,
    from_ms: i64,
    now_ms: i64,
) -> Result<Option<i64>, Obstacle> {
    let query = format!(
        "{FINISHED}{{rule_namespace={}, rule_group={}}}[{}ms]",
        quoted(&definition.key.namespace),
        quoted(&definition.key.name),
        (now_ms - from_ms).max(1)
    );
    let found = source.run(&query, now_ms, source.options(), |result, _| {
        Ok(result.series().filter_map(|series| Some(series.samples.last()?.0)).max())
    });
    Ok(found.await.map_err(Obstacle)?.0)
}

/// A text as a string of PromQL, which knows all escapes that this JSON has.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
