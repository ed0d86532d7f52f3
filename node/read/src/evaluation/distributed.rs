//! Evaluates a large query on several nodes (ADR 0036). Each node gets *parts*: some shards of a
//! *leg* (an aggregation over one selector), or a *piece* (a range of steps) that reads the bucket.
//!
//! Each part is an ordinary read that must be complete. A part that fails on another node is
//! repeated on this one. If that fails too, the query is evaluated as if it were not distributed.

mod assignment;
mod coordinator;
mod delegation;
mod evaluator;
mod history;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Cluster, ClusterState};
use parking_lot::Mutex;
use proto::maps::FixedHasher;
use proto::{NodeId, TenantName};
use query::pieces::Query;
use query::{Plan, QueryError, QueryResult};
use storage::shards::ShardSet;
use telemetry::metrics::Metrics;
use tokio::time::Instant;

use super::turns::in_turn;
use super::workspace::QuerySpace;
use crate::sources::restarts::Restarts;
use coordinator::{Coordinator, Stopped};
pub use evaluator::{EvaluateStream, Evaluator, evaluate};

/// A query that needs less memory is quicker on one node.
const SMALL_BYTES_MAX: u64 = 2 << 20;
/// How long a query stays on one node after it could not be distributed.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// A failure is not remembered if the query had less time than this.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const REMEMBERED_MAX: usize = 1 << 16;

const DISABLED: &str = "--query.distributed is off";
const SMALL: &str = "the query is small";

/// The shards of a tenant that each node owns.
type OwnersOf = dyn Fn(&ClusterState, &TenantName) -> BTreeMap<NodeId, ShardSet> + Send + Sync;

/// A node's access to the other nodes that can evaluate parts of its queries.
pub struct PartSender {
    pub cluster: Cluster,
    pub restarts: Arc<Restarts>,
    pub owners: Box<OwnersOf>,
    pub metrics: Arc<Metrics>,
    pub outcomes: LastOutcomes,
}

/// The last outcome of each large query, by [`key_of`]. Dashboards and rules repeat their queries.
#[derive(Default)]
pub struct LastOutcomes(Mutex<BTreeMap<u64, LastOutcome>>);

#[derive(Clone, Copy)]
enum LastOutcome {
    Distributed,
    Alone { reason: &'static str, until: Instant },
}

impl LastOutcomes {
    fn get(&self, key: u64) -> Option<LastOutcome> {
        let outcome = self.0.lock().get(&key).copied();
        outcome
            .filter(|it| !matches!(it, LastOutcome::Alone { until, .. } if *until < Instant::now()))
    }

    fn forget(&self, key: u64) {
        self.0.lock().remove(&key);
    }

    fn set(&self, key: u64, outcome: LastOutcome) {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert(key, outcome);
    }
}

/// Evaluates a query once it finds memory. `finish` runs on the thread pool.
pub async fn run<T: Send + 'static>(
    plan: Plan,
    space: &QuerySpace,
    finish: impl FnOnce(QueryResult) -> T + Send + 'static,
) -> Result<T, QueryError> {
    let finish = Arc::new(Mutex::new(Some(finish)));
    let attempts = in_turn(&space.pipeline, |part| {
        let plan = plan.clone();
        let finish = finish.clone();
        let slot = space.slot().clone();
        space.reset_totals();
        attempt(plan, space.part_with(part), move |result| {
            slot.begin_response();
            let finish = finish.lock().take();
            finish.expect("only one attempt succeeds")(result)
        })
    });
    Ok(attempts.await?.0)
}

/// Evaluates a query, on several nodes if that is worthwhile.
async fn attempt<T: Send + 'static>(
    plan: Plan,
    space: QuerySpace,
    finish: impl FnOnce(QueryResult) -> T + Send + 'static,
) -> Result<T, QueryError> {
    let space = &space;
    let query = Query::new(plan, finish);
    let distributor = match distributor_for(query.plan(), space) {
        Ok(distributor) => distributor,
        Err(reason) => return alone(query, space, reason).await,
    };
    let key = key_of(query.plan(), space);
    let was_large = match distributor.outcomes.get(key) {
        _ if history::is_forced(space) => true,
        Some(LastOutcome::Alone { reason, .. }) => return alone(query, space, reason).await,
        Some(LastOutcome::Distributed) => true,
        None => false,
    };
    if !was_large {
        explain(space, Some(SMALL));
        if let Some(done) = query.try_whole(&space.within(SMALL_BYTES_MAX)).await? {
            return Ok(done);
        }
        space.reset_totals();
    }
    let began = Instant::now();
    // Boxed, as most queries never get here.
    let (reason, is_small) =
        match Box::pin(Coordinator::run(distributor, query.plan(), space)).await {
            Ok(result) => {
                distributor.outcomes.set(key, LastOutcome::Distributed);
                explain(space, None);
                return query.finish(result, space).await;
            }
            Err(Stopped::Failed(error)) => return Err(error),
            Err(Stopped::Small) => (SMALL, true),
            Err(Stopped::Declined(reason)) => (reason, false),
        };
    // Do not remember a usually large query as small: it may be large again for other times.
    if was_large && is_small {
        distributor.outcomes.forget(key);
    } else if space.context().deadline > began + TIMEOUT_MIN {
        let until = Instant::now() + RETRY_AFTER;
        distributor.outcomes.set(key, LastOutcome::Alone { reason, until });
    }
    space.reset_totals();
    alone(query, space, reason).await
}

async fn alone<T: Send + 'static>(
    query: Query<impl FnOnce(QueryResult) -> T + Send + 'static>,
    space: &QuerySpace,
    reason: &'static str,
) -> Result<T, QueryError> {
    explain(space, Some(reason));
    query.run(space, space.settings.splitting).await
}

/// The [`PartSender`], or the reason why this query cannot be distributed.
fn distributor_for<'s>(
    plan: &Plan,
    space: &'s QuerySpace,
) -> Result<&'s Arc<PartSender>, &'static str> {
    let distributor = space.settings.distributor.as_ref().ok_or(DISABLED)?;
    let state = distributor.cluster.state();
    if state.members.len() < 2 {
        Err("the cluster has one node")
    } else if space.request().across.is_some() {
        Err("it is a rule across tenants")
    } else if space.request().policy.is_some() {
        Err("selectors restrict the user")
    } else if space.pipeline.endpoints().is_some_and(|stores| {
        plan.requests().iter().any(|request| stores.may_have(&space.covering(request)))
    }) {
        Err("it reads endpoints")
    } else if !plan.has_aggregating_leg() && !history::may_be_divided(plan, space) {
        Err(coordinator::NO_AGGREGATION)
    } else {
        Ok(distributor)
    }
}

fn explain(space: &QuerySpace, reason: Option<&'static str>) {
    if let Some(costs) = space.slot().costs() {
        costs.lock().not_distributed = reason;
    }
}

/// Hashes a query's text, tenants and replica labels, and the rough length of its range.
fn key_of(plan: &Plan, space: &QuerySpace) -> u64 {
    let tenants = BTreeSet::from_iter(space.request().scope.named());
    let range = plan.grid().end_ms().abs_diff(plan.grid().start_ms).checked_ilog2();
    FixedHasher::default().hash_one((
        tenants,
        plan.query(),
        range,
        &space.request().labels.replica_labels,
    ))
}
