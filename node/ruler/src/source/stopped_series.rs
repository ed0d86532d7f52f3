//! Lets a new evaluator watch the series that had stopped before it took over. Their backlog would
//! otherwise arrive unnoticed, and nobody would learn which results lack it.

use std::time::Duration;

use proto::Matcher;
use query::{Engine, Plan, QueryTimes};
use read::EndpointReach;
use read::late::{AROUND_MS, DueTimes};
use read::sources::TimeRange;
use read::{QuerierError, QueryOptions};
use tokio::time::timeout;

use super::TenantSource;
use crate::definition::Named;
use crate::outcome::Outcome;

/// A longer look back would often need the bucket.
const RECALLED_MS_MAX: i64 = 3_600_000;
/// The group's alerts wait meanwhile.
const RECALL_TIME_MAX: Duration = Duration::from_secs(3);

impl TenantSource<'_> {
    pub(crate) async fn recall_stopped(&self, outcomes: &mut [Outcome]) {
        let why = match timeout(RECALL_TIME_MAX, self.recall_each(outcomes)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "reading their inputs takes too long".to_owned(),
        };
        let group = Named(&self.definition.key);
        tracing::info!(%group, why, "some rules will not notice the end of an earlier outage");
    }

    async fn recall_each(&self, outcomes: &mut [Outcome]) -> Result<(), QuerierError> {
        for (rule, Outcome { watch, .. }) in self.definition.group.rules.iter().zip(outcomes) {
            let end_ms = watch.time_ms;
            let start_ms = (end_ms - RECALLED_MS_MAX).max(self.definition.created_ms - AROUND_MS);
            if rule.alerting.is_some() || self.sources.is_err() || end_ms < start_ms {
                continue;
            }
            let mut stopped = DueTimes::new();
            for matchers in current_selectors(&rule.expr) {
                let _turn = self.ruler.turns.take(self.definition, false).await;
                let options = QueryOptions { reach: EndpointReach::Nowhere, ..self.options() };
                let running = self.ruler.querier.admit(options).await?;
                stopped.extend(running.stopped(matchers, TimeRange { start_ms, end_ms }).await?);
            }
            watch.recall(&stopped);
        }
        Ok(())
    }
}

fn current_selectors(expr: &str) -> Vec<Vec<Matcher>> {
    let plan = Engine::default().prepare(expr, QueryTimes::Instant(0));
    let current = plan.iter().flat_map(Plan::requests).filter(|it| it.end_ms > -AROUND_MS);
    current.map(|request| request.matchers.clone()).collect()
}
