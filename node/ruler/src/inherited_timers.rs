//! Lets a new group continue the `for` timers of a Prometheus that has evaluated the same alerts
//! and writes to the tenant. Otherwise, they would resolve when that Prometheus stops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::labels::METRIC_NAME;
use proto::{Labels, LabelsBuilder};
use rules::{ALERTS_FOR_STATE, SavedAlert};

use super::links::quoted;
use super::missed::USUAL_DELAY_MS;
use super::outcome::Outcome;
use super::runner::Runner;
use super::schedule::Patience;
use super::source::TenantSource;

/// Prometheus' default, which may be longer than that of granary's flag.
const DEFAULT_INTERVAL_MS: i64 = 60_000;

impl Runner<'_> {
    /// A failed query only restarts the timers, so it never holds up the group.
    pub(super) async fn inherit_timers(&mut self, time_ms: i64) {
        let definition = self.finished.definition.clone();
        let data_ms = time_ms - definition.group.query_offset_ms;
        for (at, rule) in definition.group.rules.iter().enumerate() {
            if rule.alerting.as_ref().is_none_or(|it| it.for_ms == 0) {
                continue;
            }
            let source =
                TenantSource::new(self.ruler, &definition, Patience::WithoutBucket).one_by_one();
            let mut options = source.own_options();
            // A server that has stopped leaves an outdated timer.
            let fresh_ms = definition.interval_ms.max(DEFAULT_INTERVAL_MS) + USUAL_DELAY_MS;
            options.lookback = Duration::from_millis(fresh_ms.unsigned_abs());
            let replica_labels = std::mem::take(&mut options.replica_labels);
            let query = format!("{ALERTS_FOR_STATE}{{alertname={}}}", quoted(&rule.name));
            let Ok((others, _)) = source.ask(&query, data_ms, options).await else { return };
            if others.samples.is_empty() {
                continue;
            }
            let mut outcome = Outcome::default();
            source.evaluate_rule(&mut outcome, at, time_ms).await;
            let others = others.samples.iter().map(|it| (&it.labels, it.value.float()));
            let saved =
                timers_of(&outcome.state.alerts().keys().collect(), others, &replica_labels);
            if !saved.is_empty() {
                outcome.state.restore(rule, &saved, time_ms, definition.interval_ms, |_| false);
                self.finished.outcomes[at].state = outcome.state;
            }
        }
    }
}

/// When each alert began on the first of its servers. Only their series have a replica label, so no
/// timer comes from one of granary's own groups.
fn timers_of<'l>(
    alerts: &BTreeSet<&Labels>,
    others: impl Iterator<Item = (&'l Labels, f64)>,
    replica_labels: &[String],
) -> BTreeMap<Labels, SavedAlert> {
    let mut saved = BTreeMap::new();
    for (labels, seconds) in others.filter(|(_, seconds)| *seconds > 0.0) {
        if replica_labels.iter().all(|name| labels.get(name).is_none()) {
            continue;
        }
        // An aggregation removes the Operator's external label in granary, but not in Prometheus.
        for external in [METRIC_NAME, "prometheus"] {
            let mut own = LabelsBuilder::from_labels(labels);
            let added = replica_labels.iter().map(String::as_str).chain([METRIC_NAME, external]);
            // For a label that expands to nothing, Prometheus writes its template.
            let empty = labels.iter().filter(|(_, value)| value.contains("{{")).map(|it| it.0);
            added.chain(empty).for_each(|name| own.remove(name));
            let Some(own) = own.build().ok().filter(|it| alerts.contains(it)) else { continue };
            let active_ms = (seconds * 1000.0) as i64;
            let alert = saved.entry(own).or_insert(SavedAlert { active_ms, kept_ms: None });
            alert.active_ms = alert.active_ms.min(active_ms);
        }
    }
    saved
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        Labels::from_pairs(text.split(' ').filter_map(|pair| pair.split_once('='))).unwrap()
    }

    #[test]
    fn an_alert_takes_the_oldest_timer_of_the_servers_that_have_the_same_alert() {
        let alerts = ["pod=a", "pod=b", "pod=c", "pod=d", "pod=e prometheus=p"].map(labels);
        let others = [
            ("__name__=s pod=a prometheus=p replica=0", 70.0),
            ("__name__=s pod=a prometheus=p replica=1", 50.0),
            ("__name__=s pod=b", 10.0),
            ("__name__=s pod=c replica=0", f64::NAN),
            ("__name__=s container=x pod=d replica=0", 10.0),
            ("__name__=s pod=e prometheus=p replica=0 team={{$x}}", 20.0),
            ("__name__=s pod=e prometheus=q replica=0", 10.0),
        ];
        let others = others.map(|(text, seconds)| (labels(text), seconds));
        let others = others.iter().map(|(labels, seconds)| (labels, *seconds));
        let found = timers_of(&alerts.iter().collect(), others, &["replica".to_owned()]);
        let found = Vec::from_iter(found.iter().map(|(it, saved)| (it, saved.active_ms)));
        assert_eq!(found, [(&alerts[0], 50_000), (&alerts[4], 20_000)]);
    }
}
