//! Refuses the queries that the limits file blocks, and records which metrics the others read.

use proto::Matcher;
use proto::labels::METRIC_NAME;
use query::syntax::parse;
use query::{Plan, QueryTimes};
use telemetry::metrics::{Metrics, Reason};
use telemetry::tracking::reads::{CountsFor, Reads};
use tenants::blocked_queries::{Candidate, QueryPolicy, normal_text, selector_text};

use super::{QuerierError, RunningQuery};
use crate::context::{ReadContext, ReaderKind, ReaderRequest, TenantScope, TimeRange};

/// Grafana rounds the start of a call for labels down by up to so much, to cache the response.
const ROUNDING_MS: i64 = 3_600_000;

/// What policies look at, apart from the Grafana panel.
struct QueryShape {
    texts: Vec<String>,
    normal: String,
    length_ms: i64,
    range_ms: Option<[i64; 3]>,
}

impl QueryShape {
    fn of_plan(plan: &Plan, times: QueryTimes, lookback_ms: i64) -> QueryShape {
        let range_ms = match times {
            QueryTimes::Instant(_) => None,
            QueryTimes::Range { start_ms, end_ms, step_ms } => Some([start_ms, end_ms, step_ms]),
        };
        // Adding the two would refuse the last 24 hours of a dashboard under a limit of 24 hours.
        let first = plan.piece(0..1);
        let windows_ms = first.requests().iter().map(|it| {
            let looked_back_ms = if it.range_ms == 0 { lookback_ms } else { 0 };
            it.end_ms.saturating_sub(it.start_ms).saturating_sub(looked_back_ms)
        });
        let window_ms = windows_ms.filter(|ms| *ms > lookback_ms).max().unwrap_or(0);
        let length_ms = range_ms.map_or(0, |[start, end, _]| end.saturating_sub(start));
        // A range is open at its start.
        let length_ms = length_ms.max(window_ms.saturating_add(1) / 1000 * 1000);
        let texts = vec![plan.query().trim().to_owned(), plan.expr().to_string()];
        QueryShape { texts, normal: normal_text(plan.expr().clone()), length_ms, range_ms }
    }

    /// With `is_mimirs`, regular expressions also see the name in braces, as Mimir writes it.
    fn of_selector(text: String, length_ms: i64, is_mimirs: bool) -> QueryShape {
        let expr = parse(&text).ok();
        let formatted = expr.as_ref().map_or_else(|| text.clone(), ToString::to_string);
        let normal = expr.map_or_else(|| text.clone(), normal_text);
        let mut texts = vec![text, formatted];
        texts.extend(is_mimirs.then(|| normal.clone()));
        QueryShape { texts, normal, length_ms, range_ms: None }
    }
}

impl RunningQuery<'_> {
    pub(crate) async fn screen_plan(
        &self,
        plan: &Plan,
        times: QueryTimes,
    ) -> Result<(), QuerierError> {
        let policies = self.parts.limits.policies(&self.request().scope);
        if !policies.is_empty() {
            let plan = plan.clone();
            let lookback_ms = self.engine.lookback_ms;
            self.check(policies, move || vec![QueryShape::of_plan(&plan, times, lookback_ms)])
                .await?;
        }
        self.count_reads(plan.requests().iter().map(|request| &request.matchers));
        Ok(())
    }

    /// Checks the selectors of a read that evaluates no PromQL, and shows them in the lists.
    pub(crate) async fn screen_export(
        &self,
        selectors: &[Vec<Matcher>],
        times: TimeRange,
        labels_only: bool,
    ) -> Result<(), QuerierError> {
        let texts = Vec::from_iter(selectors.iter().map(|it| selector_text(it)));
        self.tracked.iter().for_each(|tracked| tracked.describe(&texts.join(" or ")));
        self.screen_selectors(if labels_only { &[] } else { &texts }, times).await
    }

    /// Checks selectors as a client has sent them. A call without a start has no length: clients
    /// leave it out to list all names.
    pub async fn screen_lookup(
        &self,
        texts: &[String],
        mut times: TimeRange,
    ) -> Result<(), QuerierError> {
        if self.tracked.as_ref().is_some_and(|tracked| tracked.origin().is_unscreened) {
            return Ok(());
        }
        match times.start_ms {
            i64::MIN => times.end_ms = i64::MIN,
            _ => times.start_ms = times.start_ms.saturating_add(ROUNDING_MS),
        }
        let none = [String::new()];
        self.screen_selectors(if texts.is_empty() { &none } else { texts }, times).await
    }

    async fn screen_selectors(
        &self,
        texts: &[String],
        times: TimeRange,
    ) -> Result<(), QuerierError> {
        let policies = self.parts.limits.policies(&self.request().scope);
        if policies.is_empty() || texts.is_empty() {
            return Ok(());
        }
        // A reader may ask for everything up to the end of time.
        let end_ms = times.end_ms.min(self.parts.clock.now_ms());
        let length_ms = end_ms.saturating_sub(times.start_ms);
        let is_remote_read = self.tracked.as_ref().is_some_and(|it| it.origin().api == "read");
        let texts = texts.to_vec();
        let shapes =
            texts.into_iter().map(move |it| QueryShape::of_selector(it, length_ms, is_remote_read));
        self.check(policies, move || shapes.collect()).await
    }

    async fn check(
        &self,
        policies: Vec<QueryPolicy>,
        shapes: impl FnOnce() -> Vec<QueryShape> + Send + 'static,
    ) -> Result<(), QuerierError> {
        let (dashboard, panel) = self.tracked.as_ref().map_or(("", ""), |it| it.origin().panel());
        let [dashboard, panel] = [dashboard, panel].map(str::to_owned);
        let checked = self.compute(move || {
            shapes().iter().try_for_each(|shape| {
                let query = Candidate {
                    texts: &shape.texts,
                    normal: &shape.normal,
                    length_ms: shape.length_ms,
                    range_ms: shape.range_ms,
                    dashboard: &dashboard,
                    panel: &panel,
                };
                policies.iter().try_for_each(|policy| policy.check(&query))
            })
        });
        checked.await?.map_err(|refusal| {
            if let Some(tenant) = self.request().scope.payer() {
                let reason = Reason::Query(refusal.key);
                self.parts.metrics.count_refusal(&tenant, reason, 1, &refusal.text);
            }
            self.counted(QuerierError::Blocked(refusal.text))
        })
    }

    /// Every reader passes its selectors here once, as it has sent them.
    pub(crate) fn count_reads<'m>(&self, selectors: impl IntoIterator<Item = &'m Vec<Matcher>>) {
        let is_uncounted = self.tracked.as_ref().is_some_and(|it| it.origin().is_uncounted);
        if !is_uncounted && self.request().reader != ReaderKind::Maintenance {
            count_reads(&self.pipeline.context, &self.parts.metrics, self.reads(), selectors);
        }
    }

    /// Records what `fetch/returned_metrics.rs` has collected, on this node and on others.
    pub(super) fn count_returned(&self) {
        for (tenant, name) in self.slot().take_returned() {
            let own = tenant.map(|tenant| TenantScope::Only([tenant].into()));
            let scope = own.as_ref().unwrap_or(&self.request().scope);
            let name = [Matcher::equal(METRIC_NAME, &name)];
            self.parts.metrics.tracker.reads.record(scope, "", &name, self.reads());
        }
    }

    fn reads(&self) -> Reads {
        match self.request().reader {
            ReaderKind::Rule => Reads::by_rule(self.parts.clock.now_ms()),
            _ => Reads::by_query(self.parts.clock.now_ms()),
        }
    }
}

pub(super) fn count_reads<'m>(
    context: &ReadContext,
    metrics: &Metrics,
    reads: Reads,
    selectors: impl IntoIterator<Item = &'m Vec<Matcher>>,
) {
    let ReaderRequest { scope, labels, .. } = &*context.request;
    for matchers in selectors {
        let counts_for = metrics.tracker.reads.record(scope, &labels.tenant_label, matchers, reads);
        context.slot.collect_returned_if(counts_for == CountsFor::Returned);
    }
}
