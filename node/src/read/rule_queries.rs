//! The queries of rules. Most take less time than the way to the pool and back, or than to parse
//! them. So several go there together, and their trees are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use query::{Engine, InstantQuery, QueryError, QueryResult};
use tokio::time::Instant;

use self::view::RuleView;
use super::late::{Punctuality, punctuality};
use super::running::prepare_error;
use super::{Budget, Fanout, QuerierError, RunningQuery};

#[cfg(test)]
mod tests;
mod view;

/// No further query of a batch begins after so long: other groups wait for the slot.
const BATCH_TIME_MAX: Duration = Duration::from_millis(10);
/// Most memory of the kept trees.
const PARSED_BYTES_MAX: usize = 64 << 20;

/// The parsed queries of all tenants, by their texts.
#[derive(Default)]
pub(crate) struct ParsedQueries(Mutex<Parsed>);

#[derive(Default)]
struct Parsed {
    queries: BTreeMap<String, InstantQuery>,
    bytes: usize,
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
}

/// Instant queries of one time.
pub(crate) struct Batch<T> {
    pub texts: Vec<String>,
    pub time_ms: i64,
    /// The metrics that nobody waits for.
    pub own: Arc<BTreeSet<String>>,
    pub parsed: Arc<ParsedQueries>,
    /// Gets each result on the thread that computed it.
    pub encode: fn(QueryResult, &Budget) -> T,
}

/// What came of one query of a batch.
pub(crate) struct Reply<T> {
    pub found: Result<(T, Punctuality), QuerierError>,
    pub took: Duration,
}

impl RunningQuery<'_> {
    /// Reads only the nodes. A result that needs the bucket counts as incomplete.
    pub(crate) fn leave_out_bucket(&mut self) {
        self.fanout.sources.bucket = None;
    }

    /// Evaluates the first query, and further ones while all are small, quick and have their data.
    /// Only the last reply can be an error.
    pub(crate) async fn evaluate_batch<T: Send + 'static>(&self, batch: Batch<T>) -> Vec<Reply<T>> {
        let began = Instant::now();
        // The replies before a query that times out still count.
        let replies = Arc::new(Mutex::new(Vec::new()));
        let work = batch.run(Engine::new(self.engine), self.fanout.clone(), replies.clone());
        let ended = self.in_time(self.slot().run_all(&self.parts.blocking, work.boxed())).await;
        let mut replies = std::mem::take(&mut *replies.lock());
        let found = match ended {
            Ok(Some(Ok(()))) => return replies,
            Ok(Some(Err(error))) => Err(self.counted(error)),
            Ok(None) => Err(QuerierError::Panicked),
            Err(timeout) => Err(timeout),
        };
        let took = began.elapsed().saturating_sub(replies.iter().map(|reply| reply.took).sum());
        replies.push(Reply { found, took });
        replies
    }
}

impl<T: Send + 'static> Batch<T> {
    async fn run(
        self,
        engine: Engine,
        fanout: Fanout,
        replies: Arc<Mutex<Vec<Reply<T>>>>,
    ) -> Result<(), QuerierError> {
        let first = Instant::now();
        let mut began = first;
        for text in &self.texts {
            let (value, punctuality) = self.evaluate(text, &engine, &fanout).await?;
            let is_late = punctuality.awaited.is_some();
            let ended = Instant::now();
            replies.lock().push(Reply { found: Ok((value, punctuality)), took: ended - began });
            if is_late || ended - first > BATCH_TIME_MAX || !fanout.slot.is_small() {
                break;
            }
            began = ended;
        }
        Ok(())
    }

    async fn evaluate(
        &self,
        text: &str,
        engine: &Engine,
        fanout: &Fanout,
    ) -> Result<(T, Punctuality), QuerierError> {
        let Batch { time_ms, encode, .. } = *self;
        let plan = self.parsed.get(text).and_then(|query| engine.prepare_at(&query, time_ms));
        let plan = plan.map_err(prepare_error)?;
        let selected = query::select(&plan, &RuleView(fanout)).await?;
        let (slot, own) = (fanout.slot.clone(), self.own.clone());
        let computed = fanout.compute(move || -> Result<_, QueryError> {
            let punctuality = punctuality(&plan, &selected, time_ms, &own)?;
            let result = query::evaluate(&plan, selected, slot.canceled())?;
            Ok((encode(result, &slot.budget), punctuality))
        });
        Ok(computed.await??)
    }
}
