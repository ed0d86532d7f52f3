//! The samples of a tenant as one evaluation of a group sees them: it waits for those that are due.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use journal::planted;
use parking_lot::Mutex;
use proto::Labels;
use query::{QueryError, QueryResult, SourceError};
use rules::{Answer, Missing, Rule, Source};
use tokio::time::sleep;

use super::Ruler;
use super::definition::Definition;
use crate::config::millis;
use crate::read::late::{Late, Punctuality};
use crate::read::rule_queries::{Batch, Reply};
use crate::read::{Budget, QuerierError, QueryOptions, ReadError, TenantScope};
use crate::tenants::fair_budget::{FairBudget, Held};
use crate::tenants::query_limits::TenantSlots;

/// Least and most time between two looks at late series, milliseconds.
const LOOK_EVERY_MS: (i64, i64) = (500, 10_000);
/// Most rules whose queries are asked together.
const BATCH_RULES_MAX: usize = 32;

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
    each_max: u64,
}

impl Turns {
    pub(super) fn among(slots: u64) -> Turns {
        let all_other = FairBudget::new(slots / 2);
        Turns {
            urgent: TenantSlots::default(),
            other: TenantSlots::default(),
            all_other,
            each_max: slots / 4,
        }
    }

    async fn take(&self, Definition { tenant, is_urgent, .. }: &Definition) -> Vec<Held> {
        if *is_urgent {
            return vec![self.urgent.of(tenant, 2 * self.each_max).take(&None, 1).await];
        }
        let own = self.other.of(tenant, self.each_max).take(&None, 1).await;
        vec![own, self.all_other.take(&Some(tenant.clone()), 1).await]
    }
}

/// What a query does about missing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    /// It waits until the samples are overdue.
    Usual,
    /// It also waits from `since_ms` on, and on as long as late series move forward; but not beyond
    /// `until_ms`.
    Backlog { since_ms: i64, until_ms: i64 },
    /// It does not wait.
    None,
    /// It also takes an answer for which too few nodes were there.
    Partial,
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
}

type Encode<T> = fn(QueryResult, &Budget) -> Result<T, String>;
type Encoded<T> = Reply<Result<T, String>>;

pub(super) struct TenantSource<'a> {
    ruler: &'a Ruler,
    definition: &'a Definition,
    patience: Patience,
    pub met: Mutex<Met>,
    /// Replies for the next rules, in their order.
    ahead: Mutex<VecDeque<Encoded<Answer>>>,
}

impl Ruler {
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
        TenantSource { ruler, definition, patience, met: Mutex::default(), ahead: Mutex::default() }
    }

    pub(super) fn options(&self) -> QueryOptions {
        let scope = TenantScope::Only([self.definition.tenant.clone()].into());
        let partial_response = self.patience == Patience::Partial;
        QueryOptions { partial_response, ..self.ruler.querier.options(scope) }
    }

    /// `Err` if the queries so far have met an obstacle.
    pub(super) fn check(&self) -> Result<(), Obstacle> {
        self.met.lock().obstacle.clone().map_or(Ok(()), Err)
    }

    /// Runs the query of the first rule, unless that was done, and with it those of further rules.
    /// Returns how long the first one took.
    pub(super) async fn ask_ahead(&self, rules: &[Rule], time_ms: i64) -> Duration {
        if self.ahead.lock().is_empty() {
            let texts = independent(rules).iter().map(|rule| rule.expr.clone()).collect();
            let replies = self.run_batch(texts, time_ms, self.options(), answer_of).await;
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
    pub(super) async fn run<T: Send + 'static>(
        &self,
        expr: &str,
        time_ms: i64,
        options: QueryOptions,
        encode: Encode<T>,
    ) -> Result<(T, Punctuality), String> {
        let replies = self.run_batch(vec![expr.to_owned()], time_ms, options, encode).await;
        self.open(replies.into_iter().next().map_or(Err(QuerierError::Panicked), |it| it.found))
    }

    pub(super) async fn ask(
        &self,
        expr: &str,
        time_ms: i64,
        options: QueryOptions,
    ) -> Result<(Answer, Punctuality), String> {
        self.run(expr, time_ms, options, answer_of).await
    }

    async fn run_batch<T: Send + 'static>(
        &self,
        texts: Vec<String>,
        time_ms: i64,
        options: QueryOptions,
        encode: Encode<T>,
    ) -> Vec<Encoded<T>> {
        let _turn = self.ruler.turns.take(self.definition).await;
        let (own, parsed) = (self.definition.metrics.clone(), self.ruler.parsed.clone());
        match self.ruler.querier.admit(options).await {
            Ok(running) => {
                running.evaluate_batch(Batch { texts, time_ms, own, parsed, encode }).await
            }
            Err(error) => vec![Reply { found: Err(error), took: Duration::ZERO }],
        }
    }

    fn open<T>(
        &self,
        found: Result<(Result<T, String>, Punctuality), QuerierError>,
    ) -> Result<(T, Punctuality), String> {
        match found {
            Ok((encoded, punctuality)) => Ok((encoded?, punctuality)),
            Err(error) if is_passing(&error) => Err(self.blocked(Obstacle(error.to_string()))),
            Err(error) => Err(error.to_string()),
        }
    }

    fn blocked(&self, obstacle: Obstacle) -> String {
        self.met.lock().obstacle.insert(obstacle).0.clone()
    }

    /// Until when late series are waited for. `moved_ms` is when they last moved forward.
    fn deadline_ms(&self, late: &Late, moved_ms: Option<i64>) -> i64 {
        let mut wait_ms = self.ruler.wait_ms(self.definition);
        if planted!("rules-do-not-wait") {
            wait_ms = 0;
        }
        if planted!("alerts-wait-without-end") {
            wait_ms = i64::MAX;
        }
        let overdue_ms = late.due_ms.saturating_add(wait_ms);
        match self.patience {
            Patience::Usual => overdue_ms,
            Patience::Backlog { since_ms, until_ms } => {
                let stalled_ms = moved_ms.unwrap_or(since_ms).saturating_add(wait_ms);
                overdue_ms.max(stalled_ms.min(until_ms))
            }
            Patience::None | Patience::Partial => i64::MIN,
        }
    }
}

/// The first rules, up to one that may read what another of them writes.
fn independent(rules: &[Rule]) -> &[Rule] {
    let mut written = Vec::new();
    let free = rules.iter().take(BATCH_RULES_MAX).take_while(|rule| {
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

fn is_passing(error: &QuerierError) -> bool {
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
        let mut position = None;
        let mut moved_ms = None;
        let mut waited_ms = 0;
        loop {
            // A late reply is the last of its batch, so no other one is taken after a pause.
            let asked = self.ahead.lock().pop_front();
            let (mut answer, Punctuality { late, is_partial }) = match asked {
                Some(reply) => self.open(reply.found)?,
                None => self.ask(expr, time_ms, self.options()).await?,
            };
            answer.missing = late
                .as_ref()
                .map(|late| Missing { lag_ms: Some(late.lag_ms), series: late.series.clone() });
            if is_partial {
                answer.missing = Some(Missing { lag_ms: None, series: vec![Labels::empty()] });
            }
            if planted!("missing-data-resolves") {
                answer.missing = None;
            }
            let now_ms = self.ruler.now_ms().ok_or_else(|| self.blocked(Obstacle::no_lease()))?;
            if position.is_some() {
                self.met.lock().waited_ms = Some(now_ms);
            }
            let Some(late) = late else { return Ok(answer) };
            if position.replace(late.position).is_some_and(|before| before != late.position) {
                moved_ms = Some(now_ms);
            }
            let left_ms = self.deadline_ms(&late, moved_ms).saturating_sub(now_ms);
            if left_ms <= 0 {
                let mut met = self.met.lock();
                met.late = [met.late.take(), Some(late)]
                    .into_iter()
                    .flatten()
                    .max_by_key(|late| late.lag_ms);
                return Ok(answer);
            }
            drop(answer);
            let pause_ms = (waited_ms / 4).clamp(LOOK_EVERY_MS.0, LOOK_EVERY_MS.1).min(left_ms);
            let pause = Duration::from_millis(pause_ms.unsigned_abs());
            waited_ms += pause_ms;
            self.met.lock().waited += pause;
            sleep(pause).await;
        }
    }

    async fn query_now(&self, expr: &str, time_ms: i64) -> Result<Answer, String> {
        Ok(self.ask(expr, time_ms, self.options()).await?.0)
    }
}
