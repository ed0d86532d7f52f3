//! Ends the series of rules that were removed or moved. A renamed group is a new one, which may run
//! on another node. So, as in Prometheus, the stale markers wait for two intervals, and only the
//! series that nobody has written since get one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::millis;
use journal::planted;
use proto::Labels;
use proto::labels::METRIC_NAME;
use tokio::time::sleep;

use super::Ruler;
use super::definition::{Definition, Named, Parsed};
use super::links::quoted;
use super::results::Results;
use super::schedule::Patience;
use super::source::{Obstacle, TenantSource};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The last series of rules that a group no longer has.
pub(super) struct Ending {
    pub definition: Arc<Definition>,
    /// The names of the rules.
    pub names: BTreeSet<String>,
    pub series: BTreeSet<Labels>,
    /// The evaluation time at which they end.
    pub time_ms: i64,
    /// When the rules were known to be gone.
    pub changed_ms: i64,
}

impl Ruler {
    pub(super) async fn keep_ending(&self) {
        loop {
            sleep(CHECK_EVERY).await;
            let Some(now_ms) = self.now_ms() else { continue };
            let lookback_ms = millis(self.querier.parts.settings.lookback);
            let mut endings = std::mem::take(&mut *self.board.endings.lock());
            let state = self.cluster.state();
            self.board.handed_over.lock().retain(|key, group| {
                endings.extend(group.follow(state.rules.get(key), now_ms));
                now_ms - group.end_ms <= lookback_ms
            });
            let mut tenants = BTreeMap::new();
            for ending in endings {
                let Definition { tenant, interval_ms, .. } = &*ending.definition;
                let age_ms = now_ms - ending.time_ms;
                // By then queries no longer find the series.
                if age_ms > lookback_ms || ending.series.is_empty() {
                    continue;
                }
                if planted!("renaming-ends-series") {
                    self.write_markers(&ending, ending.series.clone(), now_ms).await.ok();
                    continue;
                }
                if now_ms - ending.changed_ms >= 2 * interval_ms {
                    let groups = tenants.entry(tenant.clone()).or_insert_with(|| {
                        let rules = &self.cluster.state().rules;
                        Parsed::default().define(rules, tenant, millis(self.config.interval))
                    });
                    match self.try_to_end(&ending, groups, now_ms).await {
                        Ok(()) => continue,
                        Err(Obstacle(why)) => tracing::debug!(why, "stale markers wait"),
                    }
                }
                self.board.endings.lock().push(ending);
            }
        }
    }

    /// `groups` are those that the tenant has now.
    async fn try_to_end(
        &self,
        ending: &Ending,
        groups: &[Arc<Definition>],
        now_ms: i64,
    ) -> Result<(), Obstacle> {
        let Definition { group, interval_ms, .. } = &*ending.definition;
        let ended_ms = ending.data_ms();
        let changed_ms = ending.changed_ms - group.query_offset_ms;
        for successor in groups.iter().filter(|group| ending.may_go_on_in(group)) {
            let source = TenantSource::new(self, successor, Patience::None);
            // Its first time after the change may still have had the old rules.
            let from_ms = changed_ms + successor.group.query_offset_ms + successor.interval_ms;
            if from_ms >= now_ms || source.last_finished(from_ms, now_ms).await?.is_none() {
                return Err(Obstacle(format!("{} may continue the series", Named(&successor.key))));
            }
        }
        let source = TenantSource::new(self, &ending.definition, Patience::None);
        let mut ended = BTreeSet::new();
        for metric in BTreeSet::from_iter(ending.series.iter().map(Labels::metric_name)) {
            let selector = format!("{{{METRIC_NAME}={}}}", quoted(metric));
            // A marker must not bring back the series of a tenant that was deleted meanwhile,
            // or shorten one that the next evaluator has ended.
            let present = source.stored_series(&selector, ended_ms + interval_ms).await?;
            let since = format!("last_over_time({selector}[{}ms])", now_ms - ended_ms);
            let continued = source.stored_series(&since, now_ms).await?;
            let idle = present.difference(&continued);
            ended.extend(idle.filter(|labels| ending.series.contains(*labels)).cloned());
        }
        self.write_markers(ending, ended, now_ms).await
    }

    async fn write_markers(
        &self,
        ending: &Ending,
        series: BTreeSet<Labels>,
        now_ms: i64,
    ) -> Result<(), Obstacle> {
        let time_ms = ending.data_ms().max(now_ms.saturating_sub(self.accept_age_ms / 2));
        // The group's next evaluator does not know these series.
        let mut results = Results::new(self, &ending.definition, time_ms).unfenced();
        results.end(series);
        results.flush(|_| false).await
    }
}

impl Ending {
    fn data_ms(&self) -> i64 {
        self.time_ms - self.definition.group.query_offset_ms
    }

    fn may_go_on_in(&self, other: &Definition) -> bool {
        other.group.rules.iter().any(|rule| self.names.contains(&rule.name))
    }
}

impl TenantSource<'_> {
    /// The labels of a query's results, with the replica labels that they were stored with.
    async fn stored_series(&self, query: &str, time_ms: i64) -> Result<BTreeSet<Labels>, Obstacle> {
        let mut options = self.own_options();
        options.replica_labels.clear();
        let (answer, _) = self.ask(query, time_ms, options).await.map_err(Obstacle)?;
        Ok(answer.samples.into_iter().map(|sample| sample.labels).collect())
    }
}
