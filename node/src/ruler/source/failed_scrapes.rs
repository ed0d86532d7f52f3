//! Keeps an alert through one failed scrape of the elected server of an HA pair.

use std::collections::BTreeSet;

use journal::planted;
use proto::Labels;
use query::{QueryResult, ResultSeries};

use super::{Met, TenantSource, quoted};
use crate::read::Budget;
use crate::read::late::{Interruption, Late};
use crate::ruler::schedule::Patience;

impl TenantSource<'_> {
    /// Those inputs of an active alert that a failed scrape has interrupted.
    pub(super) async fn failed_inputs(
        &self,
        mut all: Vec<Interruption>,
        time_ms: i64,
    ) -> Option<Late> {
        let Met { at, had_result, .. } = *self.met.lock();
        let is_active = had_result && self.definition.group.rules[at].alerting.is_some();
        if all.is_empty() || !is_active || planted!("failed-scrape-ends-alerts") {
            return None;
        }
        let state = self.ruler.cluster.state();
        let pairs = state.pairs().keys().filter(|key| self.reads_pair(key));
        let pairs = BTreeSet::from_iter(pairs.map(|key| key.name()));
        // Each tenant chooses the label that names its pairs.
        all.retain(|it| it.labels.values().any(|value| pairs.contains(value.as_str())));
        let from_ms = all.iter().map(|it| it.value_ms).min()?;
        let instances = all.iter().map(|it| it.labels.get("instance").map_or("", String::as_str));
        let instances = Vec::from_iter(instances.map(regex::escape)).join("|");
        let query = format!("up{{instance=~{}}}[{}ms]", quoted(&instances), time_ms - from_ms + 1);
        // A failure of this query must not hold up the alert.
        let source = TenantSource::new(self.ruler, self.definition, Patience::WithoutBucket);
        let (ups, _) = source.run(&query, time_ms, source.options(), series_of).await.ok()?;
        all.retain(|it| ups.iter().any(|up| it.is_failure(&up.labels, &up.samples)));
        let series =
            Vec::from_iter(all.iter().filter_map(|it| {
                Some((Labels::from_pairs(&it.labels).ok()?, time_ms - it.marker_ms))
            }));
        let lag_ms = series.iter().map(|(_, lag_ms)| *lag_ms).max()?;
        Some(Late { lag_ms, series, ..Late::default() })
    }
}

fn series_of(result: QueryResult, _: &Budget) -> Result<Vec<ResultSeries>, String> {
    Ok(result.series().collect())
}
