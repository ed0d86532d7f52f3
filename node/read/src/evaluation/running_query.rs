//! A query that was admitted: its reads and computations, within its deadline.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use query::{Engine, EngineOptions, QueryError, QueryResult, QueryTimes, SourceError, Timings};
use telemetry::metrics::Reason;
use telemetry::tracking::Tracked;
use tokio::time::{Instant, timeout_at};

use super::workspace::{PieceSettings, QuerySpace};
use super::{QueryParts, ResultCache, distributed, result_cache};
use crate::context::notices::Notices;
use crate::context::{
    Notice, NoticeEffect, PartialResponse, QuerySlot, ReadError, ReaderRequest, Selectors,
    TimeRange,
};
use crate::select::{Pipeline, stored_selections};

/// Sources that are silent at the timeout are left out. The answer of the others comes this much
/// later at most.
const PARTIAL_ANSWER_TIME: Duration = Duration::from_millis(100);

/// Most bytes of PromQL that the thread of a request parses itself.
const PARSED_AT_ONCE_BYTES_MAX: usize = 160;

/// Why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub enum QuerierError {
    /// The deadline passed while the query waited for this limit. The reader should retry.
    #[error("query timed out in query queue: {0}")]
    NoSlot(String),
    /// The deadline passed while the query ran.
    #[error("{0}")]
    Timeout(String),
    /// The expression is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The limits file forbids the query.
    #[error("{0}")]
    Blocked(String),
    /// The result may be wrong, and the reader does not accept a warning.
    #[error("{0}")]
    Inexact(String),
    #[error("{0}")]
    Canceled(String),
    #[error(transparent)]
    Engine(#[from] QueryError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the query ended without an answer")]
    Panicked,
}

impl QuerierError {
    /// Why a running query was refused; `None` if its text or a defect is the cause.
    fn reason(&self, has_cpu_quota: bool) -> Option<&'static str> {
        match self {
            QuerierError::Timeout(_) if has_cpu_quota => Some("max_query_cores"),
            QuerierError::Timeout(_) => Some("timeout"),
            QuerierError::Read(ReadError::Limit(_))
            | QuerierError::Engine(
                QueryError::Limit(_) | QueryError::Source(SourceError::Limit(_)),
            ) => Some("too_large"),
            QuerierError::Read(ReadError::Busy(_) | ReadError::Unavailable(_))
            | QuerierError::Engine(QueryError::Source(SourceError::Unavailable(_))) => {
                Some("unavailable")
            }
            QuerierError::NoSlot(_)
            | QuerierError::Invalid(_)
            | QuerierError::Blocked(_)
            | QuerierError::Inexact(_)
            | QuerierError::Canceled(_)
            | QuerierError::Engine(_)
            | QuerierError::Read(_)
            | QuerierError::Panicked => None,
        }
    }
}

/// A query that has a slot. Dropping it cancels the work that still runs for it.
pub struct RunningQuery<'a> {
    pub parts: &'a QueryParts,
    pub cache: Option<&'a Arc<ResultCache>>,
    pub(crate) pipeline: Pipeline,
    pub engine: EngineOptions,
    pub settings: PieceSettings,
    pub(crate) arrived: Instant,
    /// When the query got its slot.
    pub began: Instant,
    pub is_refused: AtomicBool,
    pub(crate) tracked: Option<Tracked>,
}

impl Drop for RunningQuery<'_> {
    fn drop(&mut self) {
        self.pipeline.context.slot.cancel();
        self.count_returned();
        self.parts.metrics.count_query(&self.request().scope.payer(), self.began.elapsed());
    }
}

impl RunningQuery<'_> {
    /// Slot and memory. An answer that outlives the query keeps a clone.
    pub fn slot(&self) -> &Arc<QuerySlot> {
        &self.pipeline.context.slot
    }

    pub fn request(&self) -> &ReaderRequest {
        &self.pipeline.context.request
    }

    /// Evaluates PromQL, in pieces if its input does not fit into memory. `encode` gets the result
    /// on the same thread, under the same CPU limit.
    pub async fn evaluate<T: Send + 'static>(
        &self,
        text: String,
        times: QueryTimes,
        encode: impl FnOnce(QueryResult) -> T + Send + 'static,
    ) -> Result<T, QuerierError> {
        self.evaluate_noting(text, times, |_| {}, encode).await
    }

    /// The same, but `review` may change the notices before they become warnings and infos.
    pub async fn evaluate_noting<T: Send + 'static>(
        &self,
        text: String,
        times: QueryTimes,
        review: impl FnOnce(&mut Notices) + Send + 'static,
        encode: impl FnOnce(QueryResult) -> T + Send + 'static,
    ) -> Result<T, QuerierError> {
        let engine = Engine::new(self.engine);
        let plan = self.parse(vec![text], move |texts| engine.prepare(&texts[0], times)).await?;
        let plan = plan.map_err(|error| self.counted(prepare_error(error)))?;
        self.screen_plan(&plan, times).await?;
        let space = QuerySpace::new(self.pipeline.clone(), self.settings.clone());
        let (began, queue) = (self.began, (self.began - self.arrived).as_secs_f64());
        let has_stats = self.engine.count_samples;
        let (slot, totals) = (self.slot().clone(), space.totals.clone());
        let view = has_stats.then(|| {
            slot.count_costs();
            self.pipeline.context.sources.views.view()
        });
        let reader = self.request().reader;
        let finish = move |mut result: QueryResult| {
            let mut notices = slot.notices();
            review(&mut notices);
            notices.write(reader, &mut result.warnings, &mut result.infos);
            if let Some((view, costs)) = view.zip(slot.costs()) {
                let evaluation = totals.lock().evaluation();
                let preparation = began.elapsed().saturating_sub(evaluation).as_secs_f64();
                result.timings =
                    Some(Timings { queue, preparation, evaluation: evaluation.as_secs_f64() });
                let mut costs = costs.lock();
                costs.add_evaluation(view.own, evaluation);
                costs.write(&view, &mut result);
            }
            encode(result)
        };
        let Some(cache) = self.cache else {
            return self.read(distributed::run(plan, &space, finish)).await;
        };
        let now_ms = self.parts.clock.now_ms();
        let cached =
            result_cache::run(cache, plan, self.engine.lookback_ms, now_ms, &space, finish);
        self.read(Box::pin(cached)).await
    }

    /// A selector as matchers on stored labels. A series must match all matchers of one list.
    pub async fn stored_matchers(
        &self,
        shown: &[proto::Matcher],
    ) -> Result<Selectors, QuerierError> {
        let shown = self.pipeline.context.selection(shown, TimeRange::ALWAYS);
        let stored = self.read(stored_selections(&self.pipeline.context, &shown)).await?;
        Ok(stored.into_iter().map(|selection| selection.matchers).collect())
    }

    /// Parses texts of PromQL. Short ones take less time than the way to the pool and back, unless
    /// a regular expression is large when compiled.
    pub async fn parse<T: Send + 'static>(
        &self,
        texts: Vec<String>,
        parse: impl FnOnce(Vec<String>) -> T + Send + 'static,
    ) -> Result<T, QuerierError> {
        let is_quick = texts.iter().map(String::len).sum::<usize>() <= PARSED_AT_ONCE_BYTES_MAX
            && !texts.iter().any(|text| text.contains('~') && may_expand(text));
        if is_quick && self.slot().cpu.is_none() {
            return Ok(parse(texts));
        }
        self.compute(move || parse(texts)).await
    }

    /// Runs a computation that may take long on the pool, under the tenant's CPU limit.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, QuerierError> {
        let computed = self.slot().run(&self.parts.blocking, work);
        self.in_time(computed).await?.ok_or(QuerierError::Panicked)
    }

    /// Runs a step that reads. It fails if the query has a notice that its reader cannot accept.
    pub async fn read<T>(
        &self,
        step: impl Future<Output = Result<T, impl Into<QuerierError>>>,
    ) -> Result<T, QuerierError> {
        let found = self.in_time(step).await?.map_err(|error| self.counted(error.into()))?;
        let request = self.request();
        if request.partial == PartialResponse::Accepted && request.reader.has_choice() {
            return Ok(found);
        }
        let notices = self.slot().notices();
        let Some(notice) = notices.with(NoticeEffect::Fail, request.reader).next() else {
            return Ok(found);
        };
        let why = request.refusal(notice.to_string());
        Err(self.counted(match notice {
            // A later attempt succeeds.
            Notice::NotRestored { .. } => ReadError::Unavailable(why).into(),
            _ => QuerierError::Inexact(why),
        }))
    }

    /// Shows the query as failed in the lists and the log.
    pub fn fail(&self, error: &impl ToString) {
        self.tracked.iter().for_each(|tracked| tracked.fail(error));
    }

    /// Counts the query as refused for its tenant, once.
    pub fn counted(&self, error: QuerierError) -> QuerierError {
        self.fail(&error);
        if let Some(reason) = error.reason(self.slot().cpu.is_some())
            && let Some(tenant) = self.request().scope.payer()
            && !self.is_refused.swap(true, Ordering::Relaxed)
        {
            let why = error.to_string();
            self.parts.metrics.count_refusal(&tenant, Reason::Query(reason), 1, &why);
        }
        error
    }

    pub(crate) async fn in_time<T>(
        &self,
        step: impl Future<Output = T>,
    ) -> Result<T, QuerierError> {
        let step = pin!(step);
        let step = timeout_at(self.pipeline.context.deadline + PARTIAL_ANSWER_TIME, step);
        let ended = unless_canceled(self.tracked.as_ref(), step).await;
        let ended = ended.map_err(|error| self.counted(error))?;
        let text = "query timed out in expression evaluation";
        ended.map_err(|_| {
            let quota = self.slot().cpu.as_ref().map_or(String::new(), |cpu| format!(": {cpu}"));
            self.counted(QuerierError::Timeout(format!("{text}{quota}")))
        })
    }
}

pub(crate) async fn unless_canceled<T>(
    tracked: Option<&Tracked>,
    step: impl Future<Output = T>,
) -> Result<T, QuerierError> {
    let step = pin!(step);
    match tracked {
        Some(tracked) => tracked.unless_canceled(step).await.map_err(QuerierError::Canceled),
        None => Ok(step.await),
    }
}

/// Whether a text may have a counted repetition, or a class of Unicode by an escape or a flag.
fn may_expand(text: &str) -> bool {
    let is_count = |after: &str| after.starts_with(|next: char| next.is_ascii_digit());
    !text.is_ascii()
        || text.contains('\\')
        || text.contains("(?")
        || text.split('{').skip(1).any(is_count)
}

pub(crate) fn prepare_error(error: QueryError) -> QuerierError {
    match error {
        QueryError::Parse(_) | QueryError::BadData(_) => QuerierError::Invalid(error.to_string()),
        QueryError::Execution(_)
        | QueryError::Limit(_)
        | QueryError::Canceled
        | QueryError::Source(_) => QuerierError::Engine(error),
    }
}
