//! Runs a plan: selects all series concurrently, then evaluates them without waiting.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::try_join_all;

use crate::dictionary::Dictionary;
use crate::error::QueryError;
use crate::eval;
use crate::plan::{EngineOptions, InstantQuery, Plan, QueryTimes, SELECTORS_MAX};
use crate::queryable::{Memory, Queryable, SeriesSet};
use crate::result::QueryResult;

/// Makes plans with the same options.
#[derive(Clone, Copy, Debug, Default)]
pub struct Engine {
    options: EngineOptions,
}

/// The selected series of a plan, ready for [`evaluate`].
#[derive(Default)]
pub struct Selected {
    /// The series of each request, in the order of [`Plan::requests`].
    pub sets: Vec<SeriesSet>,
    pub dictionary: Dictionary,
    /// The memory of the query, if it is bounded.
    pub memory: Option<Arc<dyn Memory>>,
}

impl Engine {
    pub fn new(options: EngineOptions) -> Engine {
        Engine { options }
    }

    /// Makes the plan of a query.
    pub fn prepare(&self, query: &str, times: QueryTimes) -> Result<Plan, QueryError> {
        within_limits(Plan::new(query, times, self.options)?)
    }

    /// The same for a query that is parsed already.
    pub fn prepare_at(&self, query: &InstantQuery, time_ms: i64) -> Result<Plan, QueryError> {
        within_limits(query.plan(time_ms, self.options))
    }
}

pub(crate) fn within_limits(plan: Plan) -> Result<Plan, QueryError> {
    if plan.requests().len() > SELECTORS_MAX {
        return Err(QueryError::Limit(format!(
            "the query has more than {SELECTORS_MAX} different selectors"
        )));
    }
    Ok(plan)
}

/// Selectors of a request that are read at the same time. Each takes threads and buffers.
const SELECTORS_AT_ONCE: usize = 16;

/// Awaits the reads of a request's selectors, several at a time. The first error ends them.
pub async fn ask_all<T, E>(
    mut reads: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let mut answers = Vec::with_capacity(reads.len());
    while !reads.is_empty() {
        let next = try_join_all(reads.drain(..reads.len().min(SELECTORS_AT_ONCE)));
        answers.extend(next.await?);
    }
    Ok(answers)
}

/// Selects all series that a plan needs, with concurrent requests.
pub async fn select(plan: &Plan, source: &dyn Queryable) -> Result<Selected, QueryError> {
    let memory = source.memory();
    if let Some(memory) = &memory {
        memory.take(plan.bytes())?;
    }
    let dictionary = Dictionary::new();
    let selects = plan.requests().iter().map(|request| source.select(request, &dictionary));
    let sets = ask_all(selects.collect()).await?;
    Ok(Selected { sets, dictionary, memory })
}

/// Evaluates a plan. This is pure computation that may take long, so run it on a thread that may
/// block. It ends soon after `cancel` is set.
pub fn evaluate(
    plan: &Plan,
    selected: Selected,
    cancel: &AtomicBool,
) -> Result<QueryResult, QueryError> {
    if selected.sets.len() != plan.requests().len() {
        return Err(QueryError::execution("the selects do not belong to the plan"));
    }
    eval::evaluate(plan, selected, Vec::new(), cancel)?.into_result(plan)
}

/// [`select`], then [`evaluate`] on the same thread.
pub async fn run(
    plan: &Plan,
    source: &dyn Queryable,
    cancel: &AtomicBool,
) -> Result<QueryResult, QueryError> {
    let selected = select(plan, source).await?;
    evaluate(plan, selected, cancel)
}

#[cfg(test)]
mod tests;
