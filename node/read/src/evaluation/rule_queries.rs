//! The queries of rules. Most take less time than the way to the pool and back, or than to parse
//! them. So several go there together, their selects share calls, and their trees are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use proto::TenantName;
use proto::maps::FixedHasher;
use query::pieces::Workspace;
use query::{Engine, InstantQuery, Plan, QueryError, QueryResult, QueryTimes};
use telemetry::metrics::Metrics;
use telemetry::tracking::reads::Reads;
use telemetry::tracking::{Origin, RULE, Tracked};
use tokio::time::Instant;

use super::blocked_queries::count_reads;
use super::late::{DueTimes, Evidence, Punctuality, RuleRead};
use super::running_query::prepare_error;
use super::workspace::{PieceSettings, PieceTotals, QuerySpace};
use super::{QuerierError, RunningQuery, distributed};
use crate::context::notices::{NoticeEffect, ReaderKind};
use crate::context::{Budget, Notice, ReaderRequest};
use crate::select::Pipeline;

#[cfg(test)]
mod tests;
pub(crate) mod view;

/// No further query of a batch begins after so long: other groups wait for the slot.
const BATCH_TIME_MAX: Duration = Duration::from_millis(10);
/// Most queries whose selects share a call. Those after a late one are read again.
const TOGETHER_MAX: usize = 16;
/// Most queries that are known to be small.
const SMALL_MAX: usize = 1 << 20;
/// Most memory of the kept trees.
const PARSED_BYTES_MAX: usize = 64 << 20;

/// The parsed queries of all tenants, by their texts.
#[derive(Default)]
pub struct ParsedQueries(Mutex<Parsed>);

#[derive(Default)]
struct Parsed {
    queries: BTreeMap<String, InstantQuery>,
    bytes: usize,
    /// Hashes of tenant and text of the queries that were small when they last ran alone.
    small: BTreeSet<u64>,
}

impl ParsedQueries {
    /// When it is full it begins anew. That also ends the queries that no rule has any more.
    fn get(&self, text: &str) -> Result<InstantQuery, QueryError> {
        if let Some(query) = self.0.lock().queries.get(text) {
            return Ok(query.clone());
        }
        let query = InstantQuery::parse(text)?;
        if query.bytes() <= PARSED_BYTES_MAX / 16 {
            let mut parsed = self.0.lock();
            if parsed.bytes + query.bytes() > PARSED_BYTES_MAX {
                *parsed = Parsed::default();
            }
            parsed.bytes += query.bytes();
            parsed.queries.insert(text.to_owned(), query.clone());
        }
        Ok(query)
    }

    fn set_small(&self, key: u64, is_small: bool) {
        let small = &mut self.0.lock().small;
        if small.len() >= SMALL_MAX {
            small.clear();
        }
        if is_small {
            small.insert(key);
        } else {
            small.remove(&key);
        }
    }
}

/// Instant queries of one time.
pub struct RuleBatch<T> {
    pub group: String,
    pub texts: Vec<String>,
    /// The series that each of the first queries watches.
    pub watched: Vec<Arc<DueTimes>>,
    pub time_ms: i64,
    /// How long their group waits for a sample that is due.
    pub wait_ms: i64,
    /// The metrics that nobody waits for.
    pub own: Arc<BTreeSet<String>>,
    pub parsed: Arc<ParsedQueries>,
    /// Gets each result on the thread that computed it.
    pub encode: fn(QueryResult, &Budget) -> T,
}

/// What came of one query of a batch.
pub struct RuleReply<T> {
    pub found: Result<(T, Punctuality), QuerierError>,
    /// Why the result may be wrong, although no data is missing.
    pub notice: Option<Notice>,
    /// No source was read before this time.
    pub began: Instant,
    pub took: Duration,
}

impl<T> RuleReply<T> {
    pub fn refused(error: QuerierError) -> RuleReply<T> {
        RuleReply { found: Err(error), notice: None, began: Instant::now(), took: Duration::ZERO }
    }
}

impl RunningQuery<'_> {
    /// Evaluates the first query, and further ones while all are small, quick and have their data.
    /// Only the last reply can be an error.
    pub async fn evaluate_batch<T: Send + 'static>(
        &self,
        batch: RuleBatch<T>,
    ) -> Vec<RuleReply<T>> {
        let began = Instant::now();
        // The replies before a query that times out still count.
        let replies = Arc::new(Mutex::new(Vec::new()));
        let rule = Some(RuleRead {
            time_ms: batch.time_ms,
            own: batch.own.clone(),
            ..RuleRead::default()
        });
        let run = BatchRun {
            batch,
            engine: Engine::new(self.engine),
            metrics: self.parts.metrics.clone(),
            pipeline: self.pipeline.clone(),
            settings: PieceSettings { rule, ..self.settings.clone() },
            replies: replies.clone(),
            began,
            replied: began,
        };
        let ended =
            self.in_time(self.slot().run_all(&self.parts.blocking, run.all().boxed())).await;
        let mut replies = std::mem::take(&mut *replies.lock());
        let found = match ended {
            Ok(Some(Ok(()))) => return replies,
            Ok(Some(Err(error))) => Err(self.counted(error)),
            Ok(None) => Err(QuerierError::Panicked),
            Err(timeout) => Err(timeout),
        };
        let took = began.elapsed().saturating_sub(replies.iter().map(|reply| reply.took).sum());
        replies.push(RuleReply { found, notice: None, began, took });
        replies
    }
}

/// A batch under way.
struct BatchRun<T> {
    batch: RuleBatch<T>,
    engine: Engine,
    metrics: Arc<Metrics>,
    pipeline: Pipeline,
    settings: PieceSettings,
    replies: Arc<Mutex<Vec<RuleReply<T>>>>,
    began: Instant,
    /// When the last reply was made.
    replied: Instant,
}

impl<T: Send + 'static> BatchRun<T> {
    async fn all(mut self) -> Result<(), QuerierError> {
        self.together().await;
        if self.replies.lock().is_empty() {
            self.one_by_one().await?;
        }
        Ok(())
    }

    /// Evaluates the first queries if they were small the last time, with one call to each peer.
    async fn together(&mut self) {
        let RuleBatch { texts, parsed, .. } = &self.batch;
        let keys = texts.iter().take(TOGETHER_MAX).map(|text| self.key_of(text));
        let keys = Vec::from_iter(keys.take_while(|key| parsed.0.lock().small.contains(key)));
        if keys.len() < 2 {
            return;
        }
        let plans = Vec::from_iter(texts[..keys.len()].iter().map_while(|t| self.plan(t).ok()));
        let space = QuerySpace::new(self.pipeline.clone(), self.settings.clone()).part();
        let evaluated = self.evaluate_together(plans, &space).await;
        let bytes_max = keys.len() as u64 * space.slot().small_bytes_max();
        if evaluated.is_err() || space.used_bytes() > bytes_max {
            keys.iter().for_each(|key| self.batch.parsed.set_small(*key, false));
        }
        // The cause may be another query. Alone, each has its own error, and can be split.
        if evaluated.is_err() {
            space.abandon().await;
        }
    }

    async fn evaluate_together(
        &mut self,
        plans: Vec<Plan>,
        space: &QuerySpace,
    ) -> Result<(), QueryError> {
        let mut selects = FuturesOrdered::new();
        for plan in plans {
            selects
                .push_back(async move { query::select(&plan, space).await.map(|it| (plan, it)) });
        }
        let mut first = None;
        while let Some(next) = space.slot().calls.together(selects.next()).await {
            let first = *first.get_or_insert_with(Instant::now);
            let (plan, selected) = next?;
            let own = self.space_of_next(space);
            let budget = self.pipeline.context.slot.budget.clone();
            let encode = self.batch.encode;
            let computed = space.compute(move |cancel| -> Result<T, QueryError> {
                own.inspect(&plan, &selected)?;
                Ok(encode(query::evaluate(&plan, selected, cancel)?, &budget))
            });
            let value = computed.await??;
            let PieceTotals { evidence, .. } = std::mem::take(&mut *space.totals.lock());
            if !self.reply(value, evidence, first) {
                break;
            }
        }
        Ok(())
    }

    async fn one_by_one(&mut self) -> Result<(), QuerierError> {
        let first = Instant::now();
        let space = QuerySpace::new(self.pipeline.clone(), self.settings.clone());
        let small_bytes_max = self.pipeline.context.slot.small_bytes_max();
        let mut bytes = 0;
        for text in std::mem::take(&mut self.batch.texts) {
            let plan = self.plan(&text).map_err(prepare_error)?;
            let (encode, budget) = (self.batch.encode, self.pipeline.context.slot.budget.clone());
            let finish = move |result: QueryResult| (result.pieces(), encode(result, &budget));
            let tracked = self.track(&text);
            let evaluated = distributed::run(plan, &self.space_of_next(&space), finish).await;
            let (pieces, value) = evaluated.inspect_err(|error| tracked.fail(error))?;
            let PieceTotals { evidence, fetched_bytes, .. } =
                std::mem::take(&mut *space.totals.lock());
            let is_small = pieces == 1 && fetched_bytes < small_bytes_max;
            self.batch.parsed.set_small(self.key_of(&text), is_small);
            bytes += fetched_bytes;
            let may_go_on = self.reply(value, evidence, first);
            if !may_go_on || bytes + space.used_bytes() >= small_bytes_max {
                break;
            }
        }
        Ok(())
    }

    fn space_of_next(&self, space: &QuerySpace) -> QuerySpace {
        let watched = self.batch.watched.get(self.replies.lock().len()).filter(|it| !it.is_empty());
        watched.map_or_else(|| space.clone(), |watched| space.watching(watched.clone()))
    }

    /// Records a result. Returns whether a batch that began at `first` may go on.
    fn reply(&mut self, value: T, evidence: Evidence, first: Instant) -> bool {
        let now = Instant::now();
        let notices = self.pipeline.context.slot.take_notices();
        let notice = notices.with(NoticeEffect::Warn, ReaderKind::Rule).next_back().cloned();
        // This one holds for all rules of the batch, although they may have selected together.
        let standing = notices.iter().filter(|it| matches!(it, Notice::NotRestored { .. }));
        self.pipeline.context.slot.note(standing.cloned());
        let punctuality = evidence.punctuality();
        let awaited_ms = self.batch.time_ms.saturating_sub(self.batch.wait_ms);
        let is_late = punctuality.due_ms() >= Some(awaited_ms) || punctuality.has_gap;
        let took = now - std::mem::replace(&mut self.replied, now);
        let found = Ok((value, punctuality));
        self.replies.lock().push(RuleReply { found, notice, began: self.began, took });
        !is_late && now - first <= BATCH_TIME_MAX
    }

    fn plan(&self, text: &str) -> Result<Plan, QueryError> {
        let plan = self.engine.prepare_at(&self.batch.parsed.get(text)?, self.batch.time_ms)?;
        let selectors = plan.requests().iter().map(|request| &request.matchers);
        let reads = Reads::by_rule(self.batch.time_ms);
        count_reads(&self.pipeline.context, &self.metrics, reads, selectors);
        Ok(plan)
    }

    /// Only queries that run alone are listed. The others are small.
    fn track(&self, text: &str) -> Tracked {
        let mut origin = Origin::new(RULE, text, &self.batch.group);
        origin.times = Some(QueryTimes::Instant(self.batch.time_ms));
        // The readers of a source must not see the rules of another tenant.
        let ReaderRequest { scope, across, .. } = &*self.pipeline.context.request;
        let owner = across.as_ref().map_or(scope, |(owner, _)| owner);
        let tracked = Tracked::begin(&self.metrics.tracker, origin, owner.clone());
        tracked.admit(self.pipeline.context.slot.clone(), Instant::now());
        tracked
    }

    fn key_of(&self, text: &str) -> u64 {
        let tenant = self.pipeline.context.request.scope.named().next().map(TenantName::as_str);
        FixedHasher::default().hash_one((tenant, text))
    }
}
