//! Groups, rules and alerts as `/api/v1/rules` shows them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterState;
use cluster::state::GroupKey;
use config::millis;
use proto::{Labels, TenantName};
use read::TenantScope;
use rules::{Alert, AlertState, Rule};
use serde::{Deserialize, Serialize};
use tenants::source_tenants::SourceTenants;

use super::Ruler;
use super::definition::{Definition, Parsed};
use super::outcome::{Evaluated, Outcome};

/// The time of something that never happened, as Go prints it.
const NEVER: &str = "0001-01-01T00:00:00Z";

type Texts = BTreeMap<String, String>;

/// Between nodes, an entry without a name carries only a warning.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    pub name: String,
    pub file: String,
    pub rules: Vec<RuleStatus>,
    interval: serde_json::Number,
    limit: usize,
    evaluation_time: f64,
    pub last_evaluation: String,
    pub tenant: String,
    /// Empty if no node has reported the group.
    pub evaluator: String,
    pub data_lag: f64,
    pub late_labels: Texts,
    pub waits_for: String,
    pub lacks_alertmanager: bool,
    /// Whether it has alerting rules whose alerts the evaluator has yet to restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restoring: bool,
    /// What its rules leave out without failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleStatus {
    pub name: String,
    pub query: String,
    pub labels: Texts,
    health: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_error: String,
    evaluation_time: f64,
    last_evaluation: String,
    #[serde(flatten)]
    pub kind: RuleKind,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "camelCase")]
pub enum RuleKind {
    Recording,
    Alerting {
        state: String,
        duration: serde_json::Number,
        keep_firing_for: serde_json::Number,
        annotations: Texts,
        /// `None` if the caller leaves them out.
        alerts: Option<Vec<AlertStatus>>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AlertStatus {
    labels: Texts,
    annotations: Texts,
    state: String,
    active_at: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keep_firing_since: Option<String>,
    value: String,
}

/// The groups of a scope, and the warnings that belong to none of them.
pub struct Statuses {
    pub groups: Vec<GroupStatus>,
    pub warnings: Vec<String>,
}

impl GroupStatus {
    fn of_warning(warning: String) -> GroupStatus {
        GroupStatus {
            name: String::new(),
            file: String::new(),
            rules: Vec::new(),
            interval: seconds(0),
            limit: 0,
            evaluation_time: 0.0,
            last_evaluation: String::new(),
            tenant: String::new(),
            evaluator: String::new(),
            data_lag: 0.0,
            late_labels: Texts::new(),
            waits_for: String::new(),
            lacks_alertmanager: false,
            restoring: false,
            warning: Some(warning),
        }
    }

    /// Whether its state is unknown, so that alerts may be missing.
    pub fn is_unknown(&self) -> bool {
        self.evaluator.is_empty() || self.restoring
    }

    pub fn key(&self) -> GroupKey {
        GroupKey {
            tenant: self.tenant.clone(),
            namespace: self.file.clone(),
            name: self.name.clone(),
        }
    }
}

fn wait_for_senders(group: &Evaluated) -> Option<String> {
    let deferred = group.outcomes.iter().flat_map(|outcome| &outcome.deferred);
    let first_ms = deferred.filter(|it| it.failure.is_none()).map(|it| it.next_ms).min()?;
    Some(format!("recording rules lack their samples since {}", time_text(Some(first_ms))))
}

impl Ruler {
    pub fn report_groups(&self, scope: &TenantScope) -> Vec<u8> {
        let entries: Vec<_> = self
            .board
            .groups
            .lock()
            .values()
            .filter(|entry| scope.has(&entry.shown.definition.tenant))
            .cloned()
            .collect();
        let groups = entries.into_iter().map(|entry| GroupStatus {
            evaluator: self.node_name.clone(),
            waits_for: entry
                .obstacle
                .or_else(|| wait_for_senders(&entry.shown))
                .unwrap_or_default(),
            restoring: entry.reported.is_none() && entry.shown.definition.group.has_alerts(),
            ..self.status_of(entry.reported.as_ref().unwrap_or(&entry.shown))
        });
        let warnings = self.object_warnings(scope).into_iter().map(GroupStatus::of_warning);
        serde_json::to_vec(&groups.chain(warnings).collect::<Vec<_>>()).expect("all keys are texts")
    }

    /// The agreed groups in order, with what their evaluators have reported.
    pub fn merge_reports<'a>(
        &self,
        state: &ClusterState,
        scope: &TenantScope,
        reports: impl Iterator<Item = &'a [u8]>,
    ) -> Statuses {
        let reported = reports
            .flat_map(|json| serde_json::from_slice::<Vec<GroupStatus>>(json).unwrap_or_default());
        let (warnings, reported) = reported.partition::<Vec<_>, _>(|it| it.name.is_empty());
        let warnings = warnings.into_iter().filter_map(|entry| entry.warning).collect();
        let mut groups: BTreeMap<GroupKey, GroupStatus> =
            reported.into_iter().map(|group| (group.key(), group)).collect();
        groups.retain(|key, _| state.rules.get(key).is_some());
        let mut parsed = Parsed::default();
        // They keep the groups that `parsed` shares.
        let mut defined = Vec::new();
        let tenants = state.rules.tenants.keys().filter_map(|name| TenantName::new(name).ok());
        for tenant in tenants.filter(|tenant| scope.has(tenant)) {
            if state.rules.of(tenant.as_str()).any(|(key, _)| !groups.contains_key(&key)) {
                defined.extend(parsed.define(&state.rules, &tenant, millis(self.config.interval)));
            }
        }
        for definition in defined {
            groups
                .entry(definition.key.clone())
                .or_insert_with(|| self.status_of(&Evaluated::new(Arc::clone(&definition))));
        }
        Statuses { groups: groups.into_values().collect(), warnings }
    }

    /// Why the rule files of this node are not in effect.
    pub fn files_warning(&self, state: &ClusterState) -> Option<String> {
        let files = &self.env.rule_files;
        let own = files.current()?.checksum;
        let is_reported = state.rules.reports.get(&self.cluster.node_id())?.files == Some(own);
        let differ = (is_reported && !state.rule_files().are(Some(own)))
            .then(|| "no more than half of the nodes have the same".to_owned());
        let why = files.error().or(differ)?;
        Some(format!("the rule files of {} are not in effect: {why}", self.node_name))
    }

    /// The URLs of the Alertmanagers that get alerts of these tenants.
    pub fn alertmanager_urls(&self, scope: &TenantScope) -> Vec<String> {
        let all = self.board.alertmanagers.lock();
        let shown = all.iter().filter(|one| {
            *scope == TenantScope::All || scope.named().any(|tenant| one.serves(tenant))
        });
        shown.map(|one| one.url().to_owned()).collect()
    }

    fn status_of(&self, evaluated: &Evaluated) -> GroupStatus {
        let Evaluated { definition, outcomes, time_ms, late } = evaluated;
        let rules = definition.group.rules.iter().zip(outcomes);
        let rules = rules.map(|(rule, outcome)| self.rule_status(rule, outcome, evaluated));
        GroupStatus {
            name: definition.key.name.clone(),
            file: definition.key.namespace.clone(),
            rules: rules.collect(),
            interval: seconds(definition.interval_ms),
            limit: definition.group.limit.unwrap_or(0),
            evaluation_time: outcomes
                .iter()
                .filter_map(|of| of.took)
                .sum::<Duration>()
                .as_secs_f64(),
            last_evaluation: time_text(*time_ms),
            tenant: definition.key.tenant.clone(),
            evaluator: String::new(),
            data_lag: late.as_ref().map_or(0.0, |late| late.lag_ms.max(1) as f64 / 1000.0),
            late_labels: late.as_ref().map(|late| late.labels.clone()).unwrap_or_default(),
            waits_for: String::new(),
            lacks_alertmanager: self.lacks_alertmanager(evaluated),
            restoring: false,
            warning: self.omission_of(definition),
        }
    }

    fn omission_of(&self, definition: &Definition) -> Option<String> {
        let Definition { key, group, tenant, .. } = definition;
        let sources = SourceTenants::of(group, self.tenant_label()).ok()??;
        let metric = sources.omitted_metric(group, tenant.as_str())?;
        Some(format!(
            "the group {:?} does not read {metric} from its own tenant {tenant}, because it cannot \
             tell those series from its results: give the rule a label such as scope: global",
            key.name
        ))
    }

    fn rule_status(&self, rule: &Rule, outcome: &Outcome, group: &Evaluated) -> RuleStatus {
        let health = match (&outcome.error, outcome.took) {
            (Some(_), _) => "err",
            (None, Some(_)) => "ok",
            (None, None) => "unknown",
        };
        let active = outcome.state.alerts().iter().filter(|(_, alert)| alert.resolved_ms.is_none());
        let state =
            active.clone().map(|(_, alert)| alert.state()).max().unwrap_or(AlertState::Inactive);
        let tenant = &group.definition.key.tenant;
        let kind =
            rule.alerting.as_ref().map_or(RuleKind::Recording, |alerting| RuleKind::Alerting {
                state: outcome.took.map_or("unknown", |_| state.as_str()).to_owned(),
                duration: seconds(alerting.for_ms),
                keep_firing_for: seconds(alerting.keep_firing_for_ms),
                annotations: alerting
                    .annotations
                    .iter()
                    .map(|(name, of)| (name.clone(), of.text().to_owned()))
                    .collect(),
                alerts: Some(
                    active
                        .map(|(labels, alert)| {
                            alert_status(&self.with_tenant(labels, tenant), alert)
                        })
                        .collect(),
                ),
            });
        RuleStatus {
            name: rule.name.clone(),
            query: rule.query.clone(),
            labels: rule.labels.clone(),
            health: health.to_owned(),
            last_error: outcome
                .error
                .clone()
                .or_else(|| outcome.template_error(rule))
                .unwrap_or_default(),
            evaluation_time: outcome.took.unwrap_or_default().as_secs_f64(),
            last_evaluation: time_text(outcome.took.and(group.time_ms)),
            kind,
        }
    }
}

fn alert_status(labels: &Labels, alert: &Alert) -> AlertStatus {
    AlertStatus {
        labels: map_of(labels),
        annotations: alert.annotations.clone(),
        state: alert.state().as_str().to_owned(),
        active_at: time_text(Some(alert.active_ms)),
        keep_firing_since: alert.kept_ms.map(|kept_ms| time_text(Some(kept_ms))),
        value: value_text(alert.value),
    }
}

/// Some clients read whole seconds as integers.
fn seconds(ms: i64) -> serde_json::Number {
    let fraction = serde_json::Number::from_f64(ms as f64 / 1000.0).filter(|_| ms % 1000 != 0);
    fraction.unwrap_or_else(|| (ms / 1000).into())
}

/// With an exponent of two digits or more, as in Prometheus.
fn value_text(value: f64) -> String {
    let text = format!("{value:e}");
    match text
        .split_once('e')
        .and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)))
    {
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None if value.is_nan() => "NaN".to_owned(),
        None => if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
    }
}

pub(super) fn map_of(labels: &Labels) -> Texts {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

pub(super) fn time_text(time_ms: Option<i64>) -> String {
    time_ms.map_or(NEVER.to_owned(), |time_ms| query::functions::rfc3339(time_ms.div_euclid(1000)))
}
