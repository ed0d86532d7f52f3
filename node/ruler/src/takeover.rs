//! Finds out from samples where a group has stopped, and the state that it had then.

use std::collections::BTreeMap;
use std::time::Duration;

use journal::planted;
use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder};
use rules::{ALERTS_FOR_STATE, ALERTS_KEPT_SINCE, HELD_MS_MAX, Rule, SavedAlert, Takeover};

use super::definition::{Definition, WAITING};
use super::links::quoted;
use super::outcome::Deferred;
use super::outcome::{Evaluated, Outcome};
use super::runner::Runner;
use super::schedule::Patience;
use super::source::{Obstacle, TenantSource};
use super::waits::Wait;

/// The last finished time is first looked for in so much time, which needs no bucket; milliseconds.
const RECENT_MS: i64 = 10 * 60_000;
/// Timers outlast an outage of this length, as with Prometheus' `for-outage-tolerance`.
const OUTAGE_MS_MAX: i64 = 60 * 60_000;

type Saved = BTreeMap<Labels, SavedAlert>;

impl Runner<'_> {
    /// Returns the time after which the group goes on.
    pub(super) async fn take_over(&mut self, now_ms: i64) -> Result<i64, Obstacle> {
        let definition = self.finished.definition.clone();
        let first_ms = definition.created_ms.min(now_ms);
        let mut history = TenantSource::new(self.ruler, &definition, Patience::None);
        let mut found = find_finished(&history, first_ms, now_ms).await;
        if found.is_err() {
            // Alerts must not wait for the bucket: what the nodes have will do.
            let strict = history;
            history = TenantSource::new(self.ruler, &definition, Patience::WithoutBucket);
            strict.check_recent_data().await?;
            found = find_finished(&history, first_ms, now_ms).await;
            strict.check_recent_data().await?;
        }
        let Some(finished_ms) = found? else {
            if now_ms - first_ms < RECENT_MS {
                Box::pin(self.inherit_timers(first_ms)).await;
            }
            return Ok(first_ms + definition.start_delay_ms());
        };
        let mut restored = Evaluated::new(definition.clone());
        let waiting = history.waiting_at(finished_ms).await?;
        let rules = definition.group.rules.iter();
        let missed = Vec::from_iter(
            rules.map(|it| waiting.get(&it.name).copied().filter(|_| it.alerting.is_none())),
        );
        for (at, next_ms) in missed.iter().enumerate() {
            let time_ms = next_ms.map_or(finished_ms, |next_ms| next_ms - definition.interval_ms);
            self.restore(&mut restored, at, time_ms, &history).await?;
        }
        for (outcome, next_ms) in restored.outcomes.iter_mut().zip(missed) {
            let Some(next_ms) = next_ms else { continue };
            outcome.deferred.get_or_insert(Deferred::for_senders(next_ms));
            outcome.wait = Wait::after(next_ms..now_ms);
        }
        let source = TenantSource::new(self.ruler, &definition, Patience::None);
        Box::pin(source.recall_stopped(&mut restored.outcomes)).await;
        self.waiting = waiting.into_keys().collect();
        restored.time_ms = Some(finished_ms);
        self.finished = restored;
        Ok(finished_ms)
    }

    /// While an outage blocks the takeover, alerts go on from what can be read of their state.
    pub(super) async fn restore_readable(&self, state: &mut Evaluated, time_ms: i64) {
        let definition = &self.finished.definition;
        let Definition { group, interval_ms, siblings, .. } = &**definition;
        for (at, rule) in group.rules.iter().enumerate() {
            let Some(alerting) = &rule.alerting else { continue };
            let source =
                TenantSource::new(self.ruler, definition, Patience::WithoutBucket).one_by_one();
            let Some(saved_ms) = source.last_saved_ms(rule, time_ms).await else { continue };
            let Ok(mut saved) = self.saved(&source, rule, saved_ms).await else { continue };
            // Of these alerts, only the time from which they are kept can be read.
            for alert in saved.values_mut().filter(|alert| alert.active_ms == 0) {
                alert.active_ms = alert.kept_ms.unwrap_or(time_ms) - alerting.for_ms;
            }
            let finished_ms = saved_ms + group.query_offset_ms;
            let outcome = &mut state.outcomes[at];
            if time_ms - finished_ms >= HELD_MS_MAX {
                // The former evaluator has resolved the others by now, and could not save that.
                let mut now = Outcome::default();
                source.evaluate_rule(&mut now, at, time_ms).await;
                let found = now.state.alerts();
                saved.retain(|labels, it| it.kept_ms.is_some() || found.contains_key(labels));
            }
            // At the saved time, so that the time since then fires no alert that has ended.
            source.evaluate_rule(outcome, at, finished_ms).await;
            let takeover =
                Takeover::new(group, rule, siblings, *interval_ms, &source.environment, &source);
            takeover.resume(&mut outcome.state, &saved, finished_ms).await;
        }
    }

    /// Evaluates the finished time again without writing: that gives the series and the
    /// annotations. `history` reads the saved alerts.
    async fn restore(
        &self,
        restored: &mut Evaluated,
        at: usize,
        time_ms: i64,
        history: &TenantSource<'_>,
    ) -> Result<(), Obstacle> {
        let definition = history.definition;
        let Definition { group, interval_ms, siblings, .. } = definition;
        let rule = &group.rules[at];
        if planted!("takeover-forgets-series") && rule.alerting.is_none() {
            return Ok(());
        }
        let mut times =
            vec![(time_ms, self.saved(history, rule, time_ms - group.query_offset_ms).await?)];
        // An Alertmanager may not have heard of the alerts that ended at that time.
        let before_ms = time_ms - interval_ms;
        let before = self.saved(history, rule, before_ms - group.query_offset_ms).await?;
        if before.keys().any(|labels| !times[0].1.contains_key(labels)) {
            times.insert(0, (before_ms, before));
        }
        if planted!("takeover-restarts-for") {
            times.iter_mut().for_each(|(_, saved)| saved.clear());
        }
        for (time_ms, saved) in times {
            let source = TenantSource::new(self.ruler, definition, Patience::None).one_by_one();
            source.evaluate_or_defer(restored, at, time_ms).await?;
            let outcome = &mut restored.outcomes[at];
            let patience =
                if outcome.deferred.is_some() { Patience::WithoutBucket } else { Patience::None };
            let earlier = TenantSource::new(self.ruler, definition, patience);
            let takeover =
                Takeover::new(group, rule, siblings, *interval_ms, &earlier.environment, &earlier);
            takeover.resume(&mut outcome.state, &saved, time_ms).await;
        }
        let source = TenantSource::new(self.ruler, definition, Patience::WithoutBucket);
        for label in ["__type__", "__unit__"] {
            let typed = source.results_with(label, rule, time_ms - group.query_offset_ms).await;
            restored.outcomes[at].state.add_series(typed);
        }
        Ok(())
    }

    /// The alerts with the name of a rule that were written at exactly this time.
    async fn saved(
        &self,
        source: &TenantSource<'_>,
        rule: &Rule,
        time_ms: i64,
    ) -> Result<Saved, Obstacle> {
        let mut saved = Saved::new();
        if rule.alerting.is_none() {
            return Ok(saved);
        }
        let mut options = source.own_options();
        options.lookback = Duration::from_millis(1);
        options.replica_labels.clear();
        let query = format!(
            "{{{METRIC_NAME}=~\"{ALERTS_FOR_STATE}|{ALERTS_KEPT_SINCE}\", alertname={}}}",
            quoted(&rule.name)
        );
        let mut found = source.ask(&query, time_ms, options.clone()).await;
        if source.take_obstacle().is_err() {
            // That time may have left the nodes' disks.
            source.check_recent_data().await?;
            let source = TenantSource::new(self.ruler, source.definition, Patience::WithoutBucket);
            options.partial_response = true;
            found = source.ask(&query, time_ms, options).await;
            source.take_obstacle()?;
        }
        if let Err(error) = &found {
            let key = &self.finished.definition.key;
            tracing::warn!(group = %super::definition::Named(key), rule.name, error, "saved alerts are unreadable: for begins anew");
        }
        for sample in found.map(|(answer, _)| answer.samples).unwrap_or_default() {
            let Some(labels) = without_name(&sample.labels) else { continue };
            let alert = saved.entry(labels).or_default();
            let since_ms = (sample.value.float() * 1000.0) as i64;
            match sample.labels.metric_name() {
                ALERTS_KEPT_SINCE => alert.kept_ms = Some(since_ms),
                _ => alert.active_ms = since_ms,
            }
        }
        Ok(saved)
    }
}

impl TenantSource<'_> {
    /// The timestamp with which the group has last saved alerts of a rule, if that was recent.
    async fn last_saved_ms(&self, rule: &Rule, time_ms: i64) -> Option<i64> {
        let Definition { group, interval_ms, .. } = self.definition;
        let mut options = self.own_options();
        options.lookback = Duration::from_millis((OUTAGE_MS_MAX + interval_ms).unsigned_abs());
        options.replica_labels.clear();
        let query = format!("timestamp({ALERTS_FOR_STATE}{{alertname={}}})", quoted(&rule.name));
        let (found, _) = self.ask(&query, time_ms - group.query_offset_ms, options).await.ok()?;
        let all = found.samples.iter().map(|it| (it.value.float() * 1000.0).round() as i64);
        // A Prometheus may write such series too, at times of its own.
        let timing = self.ruler.timing(self.definition);
        let is_own = |time_ms| timing.time_until(time_ms) == time_ms;
        all.filter(|saved_ms| is_own(saved_ms + group.query_offset_ms)).max()
    }

    /// 0.7 let results inherit a type and a unit. Without a stale marker, its last ones would count
    /// beside their successors.
    async fn results_with(&self, label: &str, rule: &Rule, data_ms: i64) -> Vec<Labels> {
        let mut options = self.own_options();
        options.lookback = Duration::from_millis(1);
        options.replica_labels.clear();
        let name = quoted(&rule.name);
        let own = match rule.alerting {
            Some(_) => format!("{METRIC_NAME}=~'{}', alertname={name}", rule.metrics().join("|")),
            None => name,
        };
        let query = format!("{{{own}, {label}!=''}}");
        let found = self.ask(&query, data_ms, options).await.into_iter();
        found.flat_map(|(answer, _)| answer.samples).map(|sample| sample.labels).collect()
    }

    /// The first time that each recording rule had yet to record when the group finished `time_ms`.
    pub(super) async fn waiting_at(&self, time_ms: i64) -> Result<BTreeMap<String, i64>, Obstacle> {
        let mut options = self.own_options();
        options.lookback = Duration::from_millis(1);
        let data_ms = time_ms - self.definition.group.query_offset_ms;
        let found = self.ask(&self.selector_of(WAITING), data_ms, options).await;
        if self.take_obstacle().is_err() {
            // That time may have left the nodes' disks, and alerts must not wait for the bucket.
            self.check_recent_data().await?;
        }
        let each = found.iter().flat_map(|(answer, _)| &answer.samples).filter_map(|sample| {
            // Anybody who may write for the tenant can give these series any value.
            let behind_ms =
                ((sample.value.float() * 1000.0) as i64).clamp(0, self.ruler.accept_age_ms);
            Some((sample.labels.get("rule")?.to_owned(), time_ms - behind_ms))
        });
        Ok(each.collect())
    }
}

fn without_name(labels: &Labels) -> Option<Labels> {
    let mut labels = LabelsBuilder::from_labels(labels);
    rules::remove_metric(&mut labels);
    labels.build().ok()
}

/// The last time that the group has finished since `first_ms`.
async fn find_finished(
    source: &TenantSource<'_>,
    first_ms: i64,
    now_ms: i64,
) -> Result<Option<i64>, Obstacle> {
    let interval_ms = source.definition.interval_ms;
    // An interval may be longer than `--receive.accept-age`, and the newest time may be missed.
    let reach_ms = source.ruler.accept_age_ms.saturating_add(2 * interval_ms);
    let oldest_ms = first_ms.max(now_ms.saturating_sub(reach_ms));
    let recent_ms = oldest_ms.max(now_ms - RECENT_MS - interval_ms);
    match source.last_finished(recent_ms, now_ms).await? {
        None if oldest_ms < recent_ms => source.last_finished(oldest_ms, now_ms).await,
        found => Ok(found),
    }
}
