//! The samples of a tenant as one evaluation of a group sees them: it waits for those that are due.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use config::millis;
use journal::planted;
use parking_lot::Mutex;
use proto::Labels;
use query::{QueryError, QueryResult, SourceError};
use read::EndpointReach;
use read::late::{DueTimes, Late, Punctuality};
use read::rule_queries::{RuleBatch, RuleReply};
use read::sources::losses::{LossKind, loss_of};
use read::{
    Across, Budget, Notice, QuerierError, QueryOptions, ReadError, ReaderKind, TenantScope,
};
use rules::{Answer, Environment, Missing, Rule, Source};
use tenants::fair_budget::{FairBudget, Held};
use tenants::label_policy::LabelPolicy;
use tenants::query_limits::TenantSlots;
use tenants::source_tenants::SourceTenants;
use tokio::time::Instant;

use super::Ruler;
use super::definition::{Definition, FINISHED};
use super::links::quoted;
use super::missed::{Missed, Watch};
use super::outcome::Outcome;
use super::schedule::Patience;
use super::waits::Wait;

mod rule_query;
mod stopped_series;

/// Most rules whose queries are asked together.
pub(super) const BATCH_RULES_MAX: usize = 32;
/// A hurried rule may wait for the bucket for an interval, but at least this long; milliseconds.
const HURRIED_MS_MIN: i64 = 10_000;

/// Why a group cannot go on now. It tries the same time again.
#[derive(Clone, Debug)]
pub(super) struct Obstacle(pub String);

impl Obstacle {
    pub(super) fn no_lease() -> Obstacle {
        Obstacle("this node has no lease, or another one evaluates the group now".to_owned())
    }
}

/// Shares the slots of rules: no tenant gets all, and some are left for alerts.
pub(super) struct Turns {
    urgent: TenantSlots,
    other: TenantSlots,
    all_other: Arc<FairBudget>,
    /// For the deferred rules of all tenants.
    background: Arc<FairBudget>,
    each_max: u64,
}

impl Turns {
    pub(super) fn among(slots: u64) -> Turns {
        let all_other = FairBudget::new(slots / 2);
        Turns {
            urgent: TenantSlots::default(),
            other: TenantSlots::default(),
            all_other,
            background: FairBudget::new(slots / 4),
            each_max: slots / 4,
        }
    }

    async fn take(&self, definition: &Definition, is_background: bool) -> Vec<Held> {
        let Definition { tenant, is_urgent, .. } = definition;
        if is_background {
            return vec![self.background.take(&Some(tenant.clone()), 1).await];
        }
        if *is_urgent {
            return vec![self.urgent.of(tenant, 2 * self.each_max).take(&None, 1).await];
        }
        let own = self.other.of(tenant, self.each_max).take(&None, 1).await;
        vec![own, self.all_other.take(&Some(tenant.clone()), 1).await]
    }
}

/// What the queries of one evaluation have met.
#[derive(Default)]
pub(super) struct Met {
    pub obstacle: Option<Obstacle>,
    /// The latest series that were not waited for any more.
    pub late: Option<Late>,
    /// Until when they waited.
    pub waited_ms: Option<i64>,
    pub waited: Duration,
    /// Queries that lacked nodes, the bucket or lost samples.
    pub partial: usize,
    /// Why the result of the current rule may be wrong.
    pub notice: Option<Notice>,
    /// Earlier results that have turned out to be incomplete, and the positions of their rules.
    pub missed: Option<Missed>,
    pub incomplete: Vec<usize>,
    /// How late the samples were that any rule has missed.
    pub delay_ms: i64,
    /// The current rule, and what it remembers of its inputs.
    pub at: usize,
    pub had_result: bool,
    pub wait: Wait,
    pub watch: Watch,
    /// Whether it still lacks samples, and has to be retried in the background.
    pub is_silent: bool,
}

impl Met {
    fn begin_rule(&mut self, outcome: &Outcome, at: usize) {
        // A sender that is catching up for one rule has the inputs of the others too.
        let moved_ms = self.wait.moved_ms.max(outcome.wait.moved_ms);
        self.at = at;
        self.had_result = !outcome.state.series().is_empty();
        self.wait = outcome.wait.clone();
        self.wait.moved_ms = moved_ms;
        self.watch = outcome.watch.clone();
    }

    fn end_rule(&self, outcome: &mut Outcome) {
        outcome.wait = self.wait.clone();
        outcome.watch = self.watch.clone();
    }
}

type Encode<T> = fn(QueryResult, &Budget) -> Result<T, String>;
type Encoded<T> = RuleReply<Result<T, String>>;

pub(super) struct TenantSource<'a> {
    pub ruler: &'a Ruler,
    pub definition: &'a Definition,
    pub environment: Environment,
    /// The tenants that it reads instead of its own, or why it may not.
    sources: Result<Option<(TenantScope, LabelPolicy)>, String>,
    patience: Patience,
    is_background: bool,
    batch_rules_max: usize,
    pub met: Mutex<Met>,
    /// The metrics that its group writes, except those of rules that wait for their senders.
    pub current: Mutex<Arc<BTreeSet<String>>>,
    /// Replies for the next rules, in their order.
    ahead: Mutex<VecDeque<Encoded<Answer>>>,
}

impl Ruler {
    /// It is checked for each evaluation, because the author may have lost a right.
    pub(super) fn sources_of(
        &self,
        definition: &Definition,
    ) -> Result<Option<(TenantScope, LabelPolicy)>, String> {
        let Definition { tenant, group, from_file, .. } = definition;
        let Some(sources) = SourceTenants::of(group, self.tenant_label())? else { return Ok(None) };
        if !from_file {
            self.check_author(&sources, group.spec.author().unwrap_or_default())?;
        }
        Ok(Some((sources.scope.clone(), sources.policy(group, tenant)?)))
    }

    /// How long a group waits for a sample that is due.
    pub(super) fn wait_ms(&self, definition: &Definition) -> i64 {
        millis(if definition.is_urgent { self.config.alert_wait } else { self.config.record_wait })
    }
}

impl<'a> TenantSource<'a> {
    pub(super) fn new(
        ruler: &'a Ruler,
        definition: &'a Definition,
        patience: Patience,
    ) -> TenantSource<'a> {
        let tenant = &definition.tenant;
        let implied = if definition.has_sources() { String::new() } else { tenant.to_string() };
        let environment = Environment {
            external_url: ruler.config.query_url.clone(),
            implied_label: Some((ruler.tenant_label().to_owned(), implied)),
            results_max: Some(ruler.env.limits.of_rules(tenant).results_max),
            ..Environment::default()
        };
        TenantSource {
            ruler,
            definition,
            environment,
            sources: ruler.sources_of(definition),
            patience,
            is_background: false,
            batch_rules_max: BATCH_RULES_MAX,
            met: Mutex::default(),
            current: Mutex::new(definition.metrics.clone()),
            ahead: Mutex::default(),
        }
    }

    /// Gives it the slots of deferred rules, whose queries may hang.
    pub(super) fn in_background(self) -> TenantSource<'a> {
        TenantSource { is_background: true, ..self }
    }

    /// Makes it run no queries ahead for the next rules.
    pub(super) fn one_by_one(self) -> TenantSource<'a> {
        TenantSource { batch_rules_max: 1, ..self }
    }

    /// For the queries of its rules.
    pub(super) fn options(&self) -> QueryOptions {
        let mut options =
            QueryOptions { reach: EndpointReach::OneOfEachPair, ..self.own_options() };
        if let Ok(Some((scope, policy))) = &self.sources {
            options.across = Some(Across::Sources(scope.clone()));
            options.policy = Some(policy.clone());
        }
        options
    }

    /// For what the group has written itself. Another store may have a group of the same name.
    pub(super) fn own_options(&self) -> QueryOptions {
        let scope = TenantScope::Only([self.definition.tenant.clone()].into());
        let partial_response = matches!(self.patience, Patience::Partial | Patience::WithoutBucket);
        let across = self.definition.has_sources().then_some(Across::Results);
        let options = self.ruler.querier.options(scope);
        let reader = ReaderKind::Rule;
        QueryOptions { reader, partial_response, reach: EndpointReach::Nowhere, across, ..options }
    }

    /// `Err` if a query has met an obstacle since the last call.
    pub(super) fn take_obstacle(&self) -> Result<(), Obstacle> {
        let Some(obstacle) = self.met.lock().obstacle.take() else { return Ok(()) };
        self.ahead.lock().clear();
        Err(obstacle)
    }

    /// Whether the last rule has given no result because it waits for its senders.
    pub(super) fn take_silence(&self) -> bool {
        std::mem::take(&mut self.met.lock().is_silent)
    }

    /// Selects the group's series of one of the ruler's own metrics.
    pub(super) fn selector_of(&self, metric: &str) -> String {
        let key = &self.definition.key;
        let [namespace, name] = [&key.namespace, &key.name].map(|text| quoted(text));
        format!("{metric}{{rule_namespace={namespace}, rule_group={name}}}")
    }

    /// Whether the last minutes of the tenant's data can be read.
    pub(super) async fn check_recent_data(&self) -> Result<(), Obstacle> {
        let now_ms = self.ruler.now_ms().ok_or_else(Obstacle::no_lease)?;
        self.last_finished(now_ms - 1, now_ms).await.map(drop)
    }

    /// The last time that the group has finished after `from_ms`.
    pub(super) async fn last_finished(
        &self,
        from_ms: i64,
        now_ms: i64,
    ) -> Result<Option<i64>, Obstacle> {
        let query = format!("{}[{}ms]", self.selector_of(FINISHED), (now_ms - from_ms).max(1));
        let found = self.run(&query, now_ms, self.own_options(), |result, _| {
            Ok(result.series().filter_map(|series| Some(series.samples.last()?.0)).max())
        });
        Ok(found.await.map_err(Obstacle)?.0)
    }

    /// Returns the samples to write. After an error the alerts keep their state.
    pub(super) async fn evaluate_rule(
        &self,
        outcome: &mut Outcome,
        at: usize,
        time_ms: i64,
    ) -> Vec<rules::Sample> {
        let group = &self.definition.group;
        let began = Instant::now();
        let Met { waited, partial, .. } = *self.met.lock();
        self.met.lock().begin_rule(outcome, at);
        let samples =
            outcome.state.evaluate(group, &group.rules[at], time_ms, &self.environment, self).await;
        self.met.lock().end_rule(outcome);
        outcome.took = Some(began.elapsed().saturating_sub(self.met.lock().waited - waited));
        let warning = (self.met.lock().partial > partial)
            .then(|| "it lacks data, and has used what is left: see `granary status`".to_owned());
        let notice = self.met.lock().notice.take().map(|it| it.to_string());
        outcome.error = samples.as_ref().err().cloned().or(warning).or(notice);
        samples.unwrap_or_default()
    }

    /// Runs the query of the first rule, unless that was done, and with it those of further rules.
    /// Returns how long the first one took. If they are hurried, a slow one meets an obstacle.
    pub(super) async fn ask_ahead(
        &self,
        rules: &[Rule],
        outcomes: &[Outcome],
        time_ms: i64,
        is_hurried: bool,
    ) -> Duration {
        if self.ahead.lock().is_empty() {
            let each = independent(rules, self.batch_rules_max).iter().zip(outcomes);
            let queries = each.map(|(rule, of)| (&*rule.expr, of.watch.series.clone())).collect();
            let mut options = self.options();
            // The bucket gets half of a query's time.
            let limit_ms = 2 * self.definition.interval_ms.max(HURRIED_MS_MIN);
            let is_limited = is_hurried && limit_ms < millis(options.timeout);
            if is_limited {
                options.timeout = Duration::from_millis(limit_ms.unsigned_abs());
            }
            let mut replies = self.run_batch(queries, time_ms, options, answer_of).await;
            if let Some(RuleReply { found: Err(error @ QuerierError::Timeout(_)), .. }) =
                replies.last_mut()
                && is_limited
            {
                let why = format!("the query takes over {} s", limit_ms / 1000);
                *error = ReadError::Unavailable(why).into();
            }
            *self.ahead.lock() = replies.into();
        }
        self.ahead.lock().front().map_or(Duration::ZERO, |reply| reply.took)
    }

    /// What was asked before a write is outdated.
    pub(super) fn forget_ahead(&self) {
        if planted!("answers-from-before-a-write") {
            return;
        }
        self.ahead.lock().clear();
    }

    /// Runs a query. An error that a later try may not have is also kept as an obstacle.
    async fn run<T: Send + 'static>(
        &self,
        expr: &str,
        time_ms: i64,
        options: QueryOptions,
        encode: Encode<T>,
    ) -> Result<(T, Punctuality), String> {
        let replies = self.run_batch(vec![(expr, Arc::default())], time_ms, options, encode).await;
        self.open(only(replies))
    }

    pub(super) async fn ask(
        &self,
        expr: &str,
        time_ms: i64,
        options: QueryOptions,
    ) -> Result<(Answer, Punctuality), String> {
        self.run(expr, time_ms, options, answer_of).await
    }

    /// No wait brings lost samples back, but only alerts cannot wait while an operator looks for
    /// the disk.
    fn accepts_losses(&self) -> bool {
        let Definition { tenant, is_urgent, .. } = self.definition;
        let named = self.sources.iter().flatten().flat_map(|(scope, _)| scope.named());
        let loss = named.chain([tenant]).filter_map(|it| loss_of(&self.ruler.cluster, it)).min();
        loss.is_some_and(|loss| *is_urgent || loss == LossKind::Final)
    }

    async fn run_batch<T: Send + 'static>(
        &self,
        queries: Vec<(&str, Arc<DueTimes>)>,
        time_ms: i64,
        options: QueryOptions,
        encode: Encode<T>,
    ) -> Vec<Encoded<T>> {
        // Only the group's reads of its own results reach no endpoints.
        if let (Err(why), EndpointReach::OneOfEachPair) = (&self.sources, options.reach) {
            return vec![RuleReply::refused(QuerierError::Blocked(why.clone()))];
        }
        let texts = queries.iter().map(|(text, _)| self.environment.query_for(text)).collect();
        let watched = queries.into_iter().map(|(_, watched)| watched).collect();
        let _turn = self.ruler.turns.take(self.definition, self.is_background).await;
        let (own, parsed) = (self.current.lock().clone(), self.ruler.parsed.clone());
        let reads_bucket = self.patience != Patience::WithoutBucket;
        let options =
            QueryOptions { reads_bucket, accepts_losses: self.accepts_losses(), ..options };
        match self.ruler.querier.admit(options).await {
            Ok(running) => {
                let group = self.definition.key.name.clone();
                let wait_ms = self.ruler.wait_ms(self.definition);
                let batch =
                    RuleBatch { group, texts, watched, time_ms, wait_ms, own, parsed, encode };
                running.evaluate_batch(batch).await
            }
            Err(error) => vec![RuleReply::refused(error)],
        }
    }

    fn open<T>(&self, reply: Encoded<T>) -> Result<(T, Punctuality), String> {
        if reply.notice.is_some() {
            self.met.lock().notice = reply.notice;
        }
        match reply.found {
            Ok((encoded, punctuality)) => Ok((encoded?, punctuality)),
            Err(error) if is_passing(&error) => Err(self.blocked(Obstacle(error.to_string()))),
            Err(error) => Err(error.to_string()),
        }
    }

    fn blocked(&self, obstacle: Obstacle) -> String {
        self.met.lock().obstacle.insert(obstacle).0.clone()
    }
}

fn only<T>(mut replies: Vec<RuleReply<T>>) -> RuleReply<T> {
    replies.pop().unwrap_or_else(|| RuleReply::refused(QuerierError::Panicked))
}

/// The first rules, up to one that may read what another of them writes.
fn independent(rules: &[Rule], count_max: usize) -> &[Rule] {
    let mut written = Vec::new();
    let free = rules.iter().take(count_max).take_while(|rule| {
        let is_free = !written.iter().any(|metric: &&str| rule.may_read(metric));
        written.extend(rule.metrics());
        written.sort_unstable();
        written.dedup();
        is_free
    });
    &rules[..free.count()]
}

fn answer_of(result: QueryResult, budget: &Budget) -> Result<Answer, String> {
    Answer::of(&result, |bytes| budget.take(bytes as u64).map_err(|error| error.to_string()))
}

pub(super) fn is_passing(error: &QuerierError) -> bool {
    matches!(
        error,
        QuerierError::NoSlot(_)
            | QuerierError::Read(ReadError::Busy(_) | ReadError::Unavailable(_))
            | QuerierError::Engine(QueryError::Source(SourceError::Unavailable(_)))
    )
}

#[async_trait]
impl Source for TenantSource<'_> {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        Ok(self.query_with_lags(expr, time_ms).await?.0)
    }

    async fn query_with_lags(
        &self,
        expr: &str,
        time_ms: i64,
    ) -> Result<(Answer, Vec<i64>), String> {
        let (mut answer, Punctuality { late, is_partial, .. }) =
            self.wait_for(expr, time_ms).await?;
        let mut lags_ms = Vec::new();
        if let Some(mut late) = late {
            let (series, lags) = std::mem::take(&mut late.series).into_iter().unzip();
            lags_ms = lags;
            answer.missing = Some(Missing { lag_ms: Some(late.lag_ms), series });
            let mut met = self.met.lock();
            met.late = met.late.take().into_iter().chain([late]).max_by_key(|late| late.lag_ms);
        }
        let origins = Box::pin(self.read_origins(&answer, time_ms)).await.unwrap_or_default();
        if let Some(late) = origins.late {
            let missing =
                answer.missing.get_or_insert(Missing { lag_ms: None, series: Vec::new() });
            missing.lag_ms = missing.lag_ms.max(Some(late.lag_ms));
            lags_ms.extend(late.series.iter().map(|(_, lag_ms)| *lag_ms));
            missing.series.extend(late.series.into_iter().map(|(labels, _)| labels));
        }
        if is_partial {
            self.met.lock().partial += 1;
            answer.missing = Some(Missing { lag_ms: None, series: vec![Labels::empty()] });
            lags_ms.clear();
        }
        if planted!("missing-data-resolves") {
            answer.missing = None;
        }
        Ok((answer, lags_ms))
    }

    async fn query_now(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        Ok(self.ask(expr, time_ms, self.options()).await?.0)
    }
}
