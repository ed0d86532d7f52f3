//! Reuses the steps of an earlier range query, as far as repeating their reads would return the
//! same samples, and those reads would still be complete. Everything else is a miss. See ADR 0069.

mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use query::pieces::{KeptSteps, Workspace};
use query::{Grid, Plan, QueryError, QueryResult, Queryable};
use storage::Selection;

pub use self::store::ResultCache;
use self::store::{Entry, Key};
use super::distributed;
use super::workspace::QuerySpace;
use crate::context::{ReadContext, ReaderRequest, TenantScope};
use crate::decode::ha_pairs::{HISTORY_MS, MARGIN_MS};
use crate::select::{Survey, Tokens, survey};

/// Why a query has reused no step. See docs/metrics.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Miss {
    Uncacheable,
    Absent,
    OtherRange,
    Changed,
    OtherState,
    OtherNodes,
    Warning,
}

impl Miss {
    fn name(self) -> &'static str {
        match self {
            Miss::Uncacheable => "uncacheable",
            Miss::Absent => "absent",
            Miss::OtherRange => "other_range",
            Miss::Changed => "samples_changed",
            Miss::OtherState => "state_changed",
            Miss::OtherNodes => "nodes_changed",
            Miss::Warning => "warning",
        }
    }
}

/// Evaluates the steps of a range query that the cache lacks. `finish` runs on the thread pool.
pub(super) async fn run<T: Send + 'static>(
    cache: &Arc<ResultCache>,
    plan: Plan,
    lookback_ms: i64,
    now_ms: i64,
    space: &QuerySpace,
    mut finish: impl FnOnce(QueryResult) -> T + Send + 'static,
) -> Result<T, QueryError> {
    let steps = plan.grid().count;
    let Some(key) = key_of(&plan, lookback_ms, now_ms, space) else {
        cache.count(Miss::Uncacheable.name(), 0, steps);
        return distributed::run(plan, space, finish).await;
    };
    let context = space.context();
    let state = context.begin_basis();
    let entry = cache.get(&key);
    let selection = selection_of(&plan, context);
    let wide = Selection { start_ms: selection.start_ms.saturating_sub(MARGIN_MS), ..selection };
    let survey = survey(context, &wide, entry.as_ref().map(|it| &it.tokens)).await;
    let keeper = Arc::new(Keeper {
        cache: cache.clone(),
        key,
        tokens: survey.tokens.clone(),
        plan: plan.clone(),
        context: context.clone(),
    });
    let miss = match reusable(entry, &plan, state, &survey) {
        Ok(_) if !space.pipeline.is_undisturbed(&wide, &survey).await => Miss::Warning,
        Ok((entry, reused)) => match reuse(&keeper, entry, reused, space, finish).await? {
            Ok(done) => {
                cache.count("hit", reused, steps - reused);
                return Ok(done);
            }
            Err(unused) => {
                finish = unused;
                space.slot().take_notices();
                space.reset_totals();
                Miss::Warning
            }
        },
        Err(miss) => miss,
    };
    cache.count(miss.name(), 0, steps);
    distributed::run(plan, space, move |result| finish(keeper.keep(result))).await
}

/// The entry, and how many of the first steps it has unchanged.
fn reusable(
    entry: Option<Arc<Entry>>,
    plan: &Plan,
    state: u64,
    survey: &Survey,
) -> Result<(Arc<Entry>, usize), Miss> {
    let entry = entry.ok_or(Miss::Absent)?;
    match entry.steps.reusable(plan, survey.changed_ms) {
        _ if entry.state != state => Err(Miss::OtherState),
        _ if !survey.has_same_sources => Err(Miss::OtherNodes),
        0 if entry.steps.reusable(plan, None) == 0 => Err(Miss::OtherRange),
        0 => Err(Miss::Changed),
        reused => Ok((entry, reused)),
    }
}

/// Evaluates the other steps, and joins them. Gives `finish` back if the whole must be evaluated.
async fn reuse<T: Send + 'static, F: FnOnce(QueryResult) -> T + Send + 'static>(
    keeper: &Arc<Keeper>,
    entry: Arc<Entry>,
    reused: usize,
    space: &QuerySpace,
    finish: F,
) -> Result<Result<T, F>, QueryError> {
    let rest = reused..keeper.plan.grid().count;
    let own = keeper.clone();
    let held = space.part();
    let join = move |fresh: Option<QueryResult>| {
        // A notice may hold for the reused steps too, or change how they are read.
        if held.slot().has_notices() {
            return Err(finish);
        }
        match entry.steps.join(&own.plan, reused, fresh, held.memory()) {
            Ok(Some(result)) => Ok(finish(own.keep(result))),
            Ok(None) | Err(_) => Err(finish),
        }
    };
    match rest.is_empty() {
        true => Ok(space.compute(move |_| join(None)).await?),
        false => distributed::run(keeper.plan.piece(rest), space, |it| join(Some(it))).await,
    }
}

/// Puts the result of a query into the cache.
struct Keeper {
    cache: Arc<ResultCache>,
    key: Key,
    /// Taken before the query's first read.
    tokens: Option<Tokens>,
    plan: Plan,
    context: ReadContext,
}

impl Keeper {
    fn keep(&self, result: QueryResult) -> QueryResult {
        self.cache.set(&self.key, self.entry_of(&result));
        result
    }

    fn entry_of(&self, result: &QueryResult) -> Option<Entry> {
        let basis = self.context.basis().filter(|_| !self.context.slot.has_notices())?;
        let tokens = self.tokens.clone().filter(|tokens| tokens.cover(&basis.nodes))?;
        let state = basis.state?;
        let steps = KeptSteps::of(&self.plan, result, self.cache.entry_bytes_max())?;
        Some(Entry { steps, tokens, state })
    }
}

/// All that a step depends on, apart from its time, the samples and the cluster state. `None` if
/// the query cannot be cached.
fn key_of(plan: &Plan, lookback_ms: i64, now_ms: i64, space: &QuerySpace) -> Option<Key> {
    let ReaderRequest {
        reader,
        scope,
        policy,
        labels,
        resolution_max_ms,
        // Only complete results are kept, and the entry has the state.
        partial: _,
        state: _,
        across: None,
        staged: None,
    } = space.request()
    else {
        return None;
    };
    let reads_endpoints = space.pipeline.endpoints().is_some_and(|stores| {
        plan.requests().iter().any(|request| stores.may_have(&space.covering(request)))
    });
    // Only a read shows which metrics a selector without a name returns.
    let counts_metrics = space.slot().collects_returned();
    if !plan.has_independent_steps()
        || lookback_ms > HISTORY_MS
        || reads_endpoints
        || counts_metrics
    {
        return None;
    }
    let allowed = policy.as_ref().filter(|_| !journal::planted!("cache-ignores-policy"));
    let allowed = allowed.map(|policy| {
        Vec::from_iter(policy.0.iter().map(|it| {
            let matchers = it.matchers.iter().map(|it| (it.name(), it.op(), it.value()));
            (names_of(&it.tenants), Vec::from_iter(matchers))
        }))
    });
    let grid = plan.grid();
    let times_ms = [grid.step_ms, grid.start_ms.rem_euclid(grid.step_ms), lookback_ms];
    let request = (reader, names_of(scope), allowed, labels, resolution_max_ms);
    let all = (plan.query(), times_ms, range_class(grid, now_ms), request);
    let bytes = postcard::to_vec(&all).expect("a vector has room");
    Some(Key { payer: scope.named().cloned().collect(), bytes: bytes.into() })
}

/// The rough length and age of a range, which stay the same while a graph moves. Graphs of the last
/// hour, of three hours and of yesterday can have the same step, and must not replace each other.
fn range_class(grid: Grid, now_ms: i64) -> [Option<u32>; 2] {
    let length_ms = grid.end_ms().saturating_sub(grid.start_ms);
    let lengths_ago = now_ms.saturating_sub(grid.end_ms()) / length_ms.max(1);
    [length_ms, lengths_ago].map(i64::checked_ilog2)
}

fn names_of(scope: &TenantScope) -> Option<Vec<&str>> {
    match scope {
        TenantScope::All => None,
        TenantScope::Only(tenants) => Some(tenants.iter().map(|it| it.as_str()).collect()),
    }
}

/// The tenants and times of all selectors together.
fn selection_of(plan: &Plan, context: &ReadContext) -> Selection {
    let requests = plan.requests();
    let mut each = requests.iter().map(|request| context.split(&request.matchers).0);
    let common = each.next().filter(|first| each.all(|other| other == *first));
    Selection {
        tenants: common.unwrap_or_else(|| context.split(&[]).0),
        start_ms: requests.iter().map(|it| it.start_ms).min().unwrap_or(i64::MAX),
        end_ms: requests.iter().map(|it| it.end_ms).max().unwrap_or(i64::MAX),
        ..Selection::default()
    }
}
