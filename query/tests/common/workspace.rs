//! A workspace over a store in memory, for queries that are split.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use async_trait::async_trait;
use futures::executor::block_on;
use proto::Labels;
use proto::ids::SeriesHasher;
use proto::labels::METRIC_NAME;
use query::memory::MemoryStore;
use query::pieces::{self, Partial, Recipe, Splitting, Stitch, Workspace};
use query::{
    Aggregate, Columns, Dictionary, Memory, Plan, QueryError, QueryResult, Queryable,
    SelectRequest, SeriesSet, SourceError, Workers,
};

/// Memory of a selected sample.
pub const SAMPLE_BYTES: usize = 1024;

/// Runs a query with at most `limit` bytes.
pub fn run(
    store: &MemoryStore,
    plan: Plan,
    splitting: Splitting,
    limit: u64,
) -> Result<QueryResult, QueryError> {
    block_on(pieces::run(plan, &limited(store, limit), splitting, |result| result))
}

/// Runs a query as a cluster does. Each part is planned anew, and its result is encoded.
pub fn run_in_parts(store: &MemoryStore, plan: &Plan) -> Result<QueryResult, QueryError> {
    let workspace = &limited(store, u64::MAX);
    let steps = plan.grid().count;
    let result = if steps == 1 {
        by_legs(plan, workspace)?
    } else {
        let mut stitch = Stitch::new(plan, None);
        stitch.add(0, elsewhere(&plan.piece(0..steps / 2), workspace)?)?;
        stitch.add(steps / 2, by_legs(&plan.piece(steps / 2..steps), workspace)?)?;
        stitch.finish()
    };
    result.into_result(plan)
}

/// Up to three parts of a leg, by ranges of a label's values.
pub fn divide(store: &MemoryStore, leg: &Plan) -> Result<Vec<Plan>, QueryError> {
    block_on(pieces::divide(leg, 3, &limited(store, u64::MAX)))
}

fn by_legs(plan: &Plan, workspace: &Limited) -> Result<Partial, QueryError> {
    let (legs, rest) = plan.aggregating_legs();
    let mut inputs = Vec::new();
    for leg in legs {
        let mut all = None;
        let ranges = divide(&workspace.store, &leg)?;
        // Either way of dividing a leg gets about half of the queries.
        if !ranges.is_empty() && plan.query().len().is_multiple_of(2) {
            for part in ranges {
                all = Some(elsewhere(&part, workspace)?.added_to(all));
            }
        } else {
            let shards = if leg.may_shard_by(METRIC_NAME) { 3 } else { 1 };
            for shard in 0..shards {
                let mut store = MemoryStore::clone(&workspace.store);
                store.retain(|labels| shard_of(labels) % shards == shard);
                all = Some(elsewhere(&leg, &limited(&store, u64::MAX))?.added_to(all));
            }
        }
        inputs.extend(all);
    }
    block_on(pieces::evaluate_rest(rest, inputs, workspace))
}

fn shard_of(labels: &Labels) -> u32 {
    let hasher = SeriesHasher::new(0);
    let key = hasher.key_of(hasher.id_of(labels.as_bytes()), labels.as_bytes(), &mut Vec::new());
    key.short()
}

fn elsewhere(plan: &Plan, workspace: &Limited) -> Result<Partial, QueryError> {
    let again = Recipe::of(plan).plan(Workers::one())?;
    let result = block_on(pieces::evaluate_part(again.clone(), workspace, Splitting::IfNeeded))?;
    Partial::decode(&result.encode(&again)?, plan)
}

fn limited(store: &MemoryStore, limit: u64) -> Limited {
    let budget = Budget { limit, total: Arc::default(), used: 0.into(), lacked: false.into() };
    Limited { store: Arc::new(store.clone()), budget: Arc::new(budget) }
}

#[derive(Clone)]
struct Limited {
    store: Arc<MemoryStore>,
    budget: Arc<Budget>,
}

struct Budget {
    limit: u64,
    /// What all parts use together.
    total: Arc<AtomicU64>,
    used: AtomicU64,
    lacked: AtomicBool,
}

impl Memory for Budget {
    fn take(&self, bytes: usize) -> Result<(), SourceError> {
        if bytes as u64 > self.limit - self.total.load(Relaxed) {
            self.lacked.store(true, Relaxed);
            return Err(SourceError::Limit("no memory".to_owned()));
        }
        self.total.fetch_add(bytes as u64, Relaxed);
        self.used.fetch_add(bytes as u64, Relaxed);
        Ok(())
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.total.fetch_sub(self.used.load(Relaxed), Relaxed);
    }
}

#[async_trait]
impl Queryable for Limited {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let set = self.store.select(request, dictionary).await?;
        let SelectRequest { start_ms, end_ms, .. } = *request;
        for batch in set.batches.iter().filter(|_| !request.labels_only) {
            for index in 0..batch.len() {
                let mut columns = Columns::default();
                batch.read(index, start_ms, end_ms, Aggregate::Average, &mut columns)?;
                self.budget.take(columns.len() * SAMPLE_BYTES)?;
            }
        }
        Ok(set)
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        Some(self.budget.clone())
    }
}

impl Limited {
    /// One text for each label pair of the requested series that `pick` takes.
    async fn texts(
        &self,
        request: &SelectRequest,
        pick: impl Fn(&str, &str) -> Option<String>,
    ) -> Result<BTreeSet<String>, SourceError> {
        let dictionary = Dictionary::new();
        self.store.select(request, &dictionary).await?;
        let names = dictionary.into_interner();
        let pairs = (0..).take(names.pairs_len()).map(|pair| names.pair(pair));
        Ok(pairs.filter_map(|(name, value)| pick(name, value)).collect())
    }
}

impl Workspace for Limited {
    fn part(&self) -> Limited {
        let Budget { limit, ref total, .. } = *self.budget;
        let budget = Budget { limit, total: total.clone(), used: 0.into(), lacked: false.into() };
        Limited { store: self.store.clone(), budget: Arc::new(budget) }
    }

    fn used_bytes(&self) -> u64 {
        self.budget.used.load(Relaxed)
    }

    fn left_bytes(&self) -> u64 {
        self.budget.limit - self.budget.total.load(Relaxed)
    }

    fn lacked_memory(&self) -> bool {
        self.budget.lacked.load(Relaxed)
    }

    async fn abandon(self) {}

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, SourceError>> + Send {
        ready(Ok(work(&AtomicBool::new(false))))
    }

    async fn label_names(&self, request: &SelectRequest) -> Result<BTreeSet<String>, SourceError> {
        self.texts(request, |name, _| Some(name.to_owned())).await
    }

    async fn label_values(
        &self,
        name: &str,
        request: &SelectRequest,
    ) -> Result<BTreeSet<String>, SourceError> {
        self.texts(request, |own, value| (own == name).then(|| value.to_owned())).await
    }
}
