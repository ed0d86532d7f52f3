//! Sends alerts. Each Alertmanager gets what the board has and it has not heard lately. So there is
//! no queue that could overflow, and a dead Alertmanager delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::state::GroupKey;
use config::millis;
use env::{Alertmanager, PostError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use journal::planted;
use proto::{Labels, LabelsBuilder};
use rules::{Alert, AlertState, Rule};
use serde_json::{Value, json};
use telemetry::metrics::AlertmanagerLabels;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::Ruler;
use super::outcome::Evaluated;
use super::status::{map_of, time_text};

/// As in Prometheus, an alert is sent again by the first evaluation after this time.
const RESEND: Duration = Duration::from_secs(60);
/// A firing one is sent again after this time, also if its group waits.
const KEEP_ALIVE: Duration = Duration::from_secs(130);
/// Time between two looks at the Alertmanagers, and for alerts that are due again.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Longest pause after a failure.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Most alerts of one request.
const REQUEST_ALERTS_MAX: usize = 256;

/// An Alertmanager's URL, and how many before it have the same.
type Address = (String, usize);

/// What an Alertmanager has heard of a group's alerts.
type Heard = BTreeMap<Labels, Sent>;

struct Sent {
    resolved_ms: Option<i64>,
    /// Time of the evaluation that it was of.
    time_ms: Option<i64>,
    at: Instant,
}

impl Sent {
    fn of(alert: &Alert, time_ms: Option<i64>) -> Sent {
        Sent { resolved_ms: alert.resolved_ms, time_ms, at: Instant::now() }
    }

    fn is_outdated(&self, alert: &Alert, time_ms: Option<i64>) -> bool {
        self.resolved_ms != alert.resolved_ms
            || time_ms > self.time_ms.map(|sent_ms| sent_ms + millis(RESEND))
            || alert.resolved_ms.is_none() && self.at.elapsed() >= KEEP_ALIVE
    }
}

impl Ruler {
    pub(super) async fn keep_notifying(&self) {
        let mut senders = FuturesUnordered::new();
        let mut served = Vec::new();
        let finding = async {
            loop {
                let found = self.env.alertmanagers.find(&*self.env.dial).await;
                *self.board.alertmanagers.lock() = found;
                sleep(CHECK_EVERY).await;
            }
        };
        let mut finding = std::pin::pin!(finding);
        let mut checks = interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = &mut finding => {}
                _ = checks.tick() => {
                    self.count_unsent();
                    let is_valid = !self.env.alertmanagers.has_broken_file();
                    self.metrics.alertmanager_files_valid.set(is_valid.into());
                    for address in self.addresses() {
                        if !served.contains(&address) {
                            served.push(address.clone());
                            senders.push(self.keep_sending(address));
                        }
                    }
                }
                Some(gone) = senders.next() => served.retain(|address| *address != gone),
            }
        }
    }

    /// Whether a group has firing alerts, and this node no Alertmanager for them.
    pub(super) fn lacks_alertmanager(&self, group: &Evaluated) -> bool {
        let mut alerts = group.outcomes.iter().flat_map(|outcome| outcome.state.alerts().values());
        alerts.any(|alert| alert.state() == AlertState::Firing)
            && !self
                .board
                .alertmanagers
                .lock()
                .iter()
                .any(|one| one.serves(&group.definition.tenant))
    }

    fn count_unsent(&self) {
        let groups = self.board.groups.lock();
        let mut unsent =
            groups.iter().filter(|(_, entry)| self.lacks_alertmanager(&entry.shown)).peekable();
        if let Some((key, _)) =
            unsent.peek().filter(|_| self.metrics.take_log_turn("no alertmanager"))
        {
            tracing::warn!(group = %super::definition::Named(key), "alerts fire, and this node has no Alertmanager for their tenant");
        }
        self.metrics.rule_groups_unsent.set(unsent.count() as i64);
    }

    fn addresses(&self) -> Vec<Address> {
        let all = self.board.alertmanagers.lock();
        let each = all.iter().enumerate().map(|(at, one)| {
            (
                one.url().to_owned(),
                all[..at].iter().filter(|other| other.url() == one.url()).count(),
            )
        });
        each.collect()
    }

    fn alertmanager(&self, (url, number): &Address) -> Option<Arc<dyn Alertmanager>> {
        self.board.alertmanagers.lock().iter().filter(|one| one.url() == url).nth(*number).cloned()
    }

    /// Returns when the Alertmanager is gone.
    async fn keep_sending(&self, address: Address) -> Address {
        let labels = AlertmanagerLabels { alertmanager: address.0.clone() };
        let mut news = self.board.news.subscribe();
        let mut heard = BTreeMap::new();
        let mut failing: Option<Instant> = None;
        let mut logged: Option<Instant> = None;
        while let Some(alertmanager) = self.alertmanager(&address) {
            news.mark_unchanged();
            let sent = self.send_due(&*alertmanager, &mut heard).await;
            failing = sent.as_ref().err().map(|_| failing.unwrap_or_else(Instant::now));
            let failing_for = failing.map(|since| since.elapsed()).unwrap_or_default();
            self.metrics
                .alertmanager_failing_seconds
                .get_or_create(&labels)
                .set(millis(failing_for) / 1000);
            let Err(error) = sent else {
                let _ = timeout(CHECK_EVERY, news.changed()).await;
                continue;
            };
            if logged.is_none_or(|at| at.elapsed() >= RESEND) {
                logged = Some(Instant::now());
                tracing::warn!(url = address.0, error, "an Alertmanager takes no alerts");
            }
            // It may have started again without them.
            heard.clear();
            sleep(failing_for.clamp(CHECK_EVERY, BACKOFF_MAX)).await;
        }
        self.metrics.alertmanager_failing_seconds.remove(&labels);
        address
    }

    async fn send_due(
        &self,
        to: &dyn Alertmanager,
        heard: &mut BTreeMap<GroupKey, Heard>,
    ) -> Result<(), String> {
        let alerting: Vec<GroupKey> = {
            let groups = self.board.groups.lock();
            heard.retain(|key, _| groups.contains_key(key));
            let found = groups.iter().filter(|(key, entry)| {
                heard.contains_key(key)
                    || entry.shown.outcomes.iter().any(|of| !of.state.alerts().is_empty())
            });
            found
                .filter(|(_, entry)| to.serves(&entry.shown.definition.tenant))
                .map(|(key, _)| key.clone())
                .collect()
        };
        for key in alerting {
            // The state may have changed while earlier groups were sent.
            let Some(shown) = self.board.groups.lock().get(&key).map(|entry| entry.shown.clone())
            else {
                continue;
            };
            let alerts = sendable(&shown);
            let of_group = heard.entry(key.clone()).or_default();
            of_group.retain(|labels, _| alerts.contains_key(labels));
            let due = alerts.iter().filter(|(labels, (_, alert))| {
                of_group.get(**labels).is_none_or(|sent| sent.is_outdated(alert, shown.time_ms))
            });
            let due: Vec<_> = due.map(|(labels, (rule, alert))| (*labels, *rule, *alert)).collect();
            let has_ends = due.iter().any(|(.., alert)| alert.resolved_ms.is_some());
            let firing = if has_ends { self.firing(to, &shown) } else { BTreeSet::new() };
            for part in due.chunks(REQUEST_ALERTS_MAX) {
                let Some(now_ms) = self.now_ms().filter(|_| self.evaluates(&key)) else { break };
                self.post(to, self.body(to, &shown, part, &firing, now_ms)).await?;
                of_group.extend(
                    part.iter().map(|(labels, _, alert)| {
                        ((*labels).clone(), Sent::of(alert, shown.time_ms))
                    }),
                );
            }
            if alerts.is_empty() {
                heard.remove(&key);
            }
        }
        Ok(())
    }

    async fn post(&self, to: &dyn Alertmanager, alerts: Vec<Value>) -> Result<(), String> {
        if alerts.is_empty() {
            return Ok(());
        }
        let body = Value::from(alerts).to_string().into_bytes();
        if planted!("dead-alertmanager-delays") {
            let all = self.board.alertmanagers.lock().clone();
            for other in all.iter().filter(|other| other.url() != to.url()) {
                other.post(b"[]".to_vec()).await.map_err(|error| format!("{error:?}"))?;
            }
        }
        match to.post(body).await {
            Ok(()) => Ok(()),
            Err(PostError::Unavailable(why)) => Err(why),
            // Else one bad alert would hold up those of all tenants.
            Err(PostError::Invalid(why)) => {
                self.metrics.alertmanager_refusals.inc();
                if self.metrics.take_log_turn("invalid alert") {
                    tracing::error!(
                        url = to.url(),
                        why,
                        "an Alertmanager refuses alerts as invalid"
                    );
                }
                Ok(())
            }
        }
    }

    /// The labels under which an Alertmanager knows the firing alerts of a group.
    fn firing(&self, to: &dyn Alertmanager, group: &Evaluated) -> BTreeSet<Labels> {
        let firing = sendable(group).into_iter().filter(|(_, (_, of))| of.resolved_ms.is_none());
        let tenant = group.definition.tenant.as_str();
        let labels = firing.map(|(labels, _)| self.with_tenant(labels, tenant));
        to.relabel(labels.collect()).into_iter().flatten().collect()
    }

    /// Relabeling can give alerts equal labels. The end of one is left out while another is among
    /// the `firing`.
    fn body(
        &self,
        to: &dyn Alertmanager,
        group: &Evaluated,
        alerts: &[(&Labels, &Rule, &Alert)],
        firing: &BTreeSet<Labels>,
        now_ms: i64,
    ) -> Vec<Value> {
        let definition = &group.definition;
        let labels =
            alerts.iter().map(|(labels, ..)| self.with_tenant(labels, definition.tenant.as_str()));
        // As in Prometheus.
        let valid_ms = now_ms + 4 * millis(RESEND).max(definition.interval_ms);
        let each = alerts.iter().zip(to.relabel(labels.collect())).filter_map(
            |((_, rule, alert), labels)| {
                let labels =
                    labels.filter(|of| alert.resolved_ms.is_none() || !firing.contains(of))?;
                let mut sent = json!({
                    "labels": map_of(&labels),
                    "annotations": alert.annotations,
                    "startsAt": time_text(alert.fired_ms),
                    "endsAt": time_text(alert.resolved_ms.or(Some(valid_ms))),
                });
                if let Some(link) = self.link(rule, definition.tenant.as_str()) {
                    sent["generatorURL"] = link.into();
                }
                Some(sent)
            },
        );
        each.collect()
    }

    /// Alertmanager merges alerts with equal labels, whichever tenants they are of. As in queries,
    /// a tenant label with another value gets `exported_` before its name.
    pub(super) fn with_tenant(&self, labels: &Labels, tenant: &str) -> Labels {
        let mut builder = LabelsBuilder::from_labels(labels);
        if let Some(sent) = labels.get(self.tenant_label()) {
            let mut name = format!("exported_{}", self.tenant_label());
            while labels.get(&name).is_some() {
                name.insert_str(0, "exported_");
            }
            builder.set(&name, sent);
        }
        builder.set(self.tenant_label(), tenant);
        builder.build().unwrap_or_else(|_| {
            let name = labels.get("alertname").unwrap_or_default();
            Labels::from_pairs([("alertname", name), (self.tenant_label(), tenant)])
                .unwrap_or_else(|_| Labels::empty())
        })
    }

    fn link(&self, rule: &Rule, tenant: &str) -> Option<String> {
        let pairs = [("g0.expr", rule.query.as_str()), ("g0.tab", "1"), ("g0.tenant", tenant)];
        reqwest::Url::parse_with_params(&format!("{}/graph", self.config.query_url), pairs)
            .ok()
            .map(Into::into)
    }
}

/// The alerts that fire or were resolved. Of two with the same labels, one that fires counts.
fn sendable(group: &Evaluated) -> BTreeMap<&Labels, (&Rule, &Alert)> {
    let mut alerts = BTreeMap::new();
    for (rule, outcome) in group.definition.group.rules.iter().zip(&group.outcomes) {
        for (labels, alert) in
            outcome.state.alerts().iter().filter(|(_, alert)| alert.fired_ms.is_some())
        {
            let known = alerts.entry(labels).or_insert((rule, alert));
            if known.1.resolved_ms.is_some() {
                *known = (rule, alert);
            }
        }
    }
    alerts
}
