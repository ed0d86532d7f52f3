//! Evaluates a query whose input does not fit into memory, one piece after the other.
//!
//! A query is first tried as a whole, so most queries are never split. If it lacks memory, a range
//! query is divided into pieces of time. If even a short piece is too large, its legs
//! (`plan/legs.rs`) are computed from one shard of series at a time. See ADR 0035.
//!
//! A caller may also have steps or legs evaluated elsewhere: [`Recipe`] describes such a part,
//! [`evaluate_part`] computes it, and [`Partial`] and [`Stitch`] put the results together.

mod cut;
mod pace;
mod shard_label;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;

use serde::{Deserialize, Serialize};

use crate::engine::{Selected, select, within_limits};
use crate::error::QueryError;
use crate::eval;
pub use crate::eval::{KeptSteps, Partial, Stitch};
pub use crate::plan::Recipe;
use crate::plan::{Plan, QueryKind, Role, is_too_many_samples};
use crate::queryable::{Queryable, SelectRequest, SourceError};
use crate::result::QueryResult;
use cut::Cut;
use pace::Pace;
use shard_label::find_cut;

/// Chunks are about this long, so shorter pieces of time would read the same ones again.
const PIECE_MS_MIN: i64 = 2 * 3_600_000;
/// Larger pieces would not be faster, and would only keep memory from other queries.
const PIECE_BYTES_MAX: u64 = 128 << 20;

/// A shard is cut again at most this many times.
const CUTS_MAX: usize = 16;

/// The sources, memory and threads of a query.
pub trait Workspace: Queryable + Clone + 'static {
    /// A workspace that takes its memory from this one, and gives it back when it is dropped.
    #[must_use]
    fn part(&self) -> Self;

    fn used_bytes(&self) -> u64;

    /// The bytes that its limit still allows.
    fn left_bytes(&self) -> u64;

    /// Whether some work was refused memory, here or in a source.
    fn lacked_memory(&self) -> bool;

    /// Ends the work of a part that has failed, and waits until its memory is free.
    fn abandon(self) -> impl Future<Output = ()> + Send;

    fn select_all(&self, plan: &Plan) -> impl Future<Output = Result<Selected, QueryError>> + Send {
        select(plan, self)
    }

    /// Runs a computation that may take long. It gets the flag that cancels the query.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, SourceError>> + Send;

    /// Sees the series of each piece before its evaluation, within [`Workspace::compute`].
    fn inspect(&self, _plan: &Plan, _selected: &Selected) -> Result<(), SourceError> {
        Ok(())
    }

    /// Labels of the requested series, except those in which copies of one series may differ.
    fn label_names(
        &self,
        request: &SelectRequest,
    ) -> impl Future<Output = Result<BTreeSet<String>, SourceError>> + Send;

    /// Values of a label of the requested series. Missing ones only make shards less even.
    fn label_values(
        &self,
        name: &str,
        request: &SelectRequest,
    ) -> impl Future<Output = Result<BTreeSet<String>, SourceError>> + Send;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Splitting {
    /// A query that lacks memory fails.
    Never,
    /// If it lacks memory.
    IfNeeded,
    /// Even if it is small, for tests.
    Always,
}

struct Failure {
    error: QueryError,
    cause: Cause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Its input is too large: fewer series or fewer steps may fit.
    Input,
    /// What it computes is too large: fewer steps may fit.
    Values,
    Other,
}

impl Failure {
    fn of_values(error: QueryError) -> Failure {
        Failure { error, cause: Cause::Values }
    }

    /// The error of a query that has failed even in its smallest pieces.
    fn explained(self, limit: u64) -> QueryError {
        let (what, remedy) = match (&self.error, self.cause) {
            (QueryError::Source(SourceError::Limit(_)), Cause::Input) => (
                "a part of the query's input that cannot be split",
                "select fewer series or a shorter range",
            ),
            (QueryError::Source(SourceError::Limit(_)), Cause::Values) => (
                "the result of the query, or of one of its operations,",
                "aggregate, or ask for fewer series or steps",
            ),
            _ => return self.error,
        };
        QueryError::Limit(format!(
            "{what} needs more than the {limit} bytes that one query may use (--query.max-bytes); \
             {remedy}"
        ))
    }
}

impl<E: Into<QueryError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure { error: error.into(), cause: Cause::Other }
    }
}

/// Evaluates a plan. `finish` gets the result within [`Workspace::compute`].
pub async fn run<T: Send + 'static>(
    plan: Plan,
    workspace: &impl Workspace,
    splitting: Splitting,
    finish: impl FnOnce(QueryResult) -> T + Send + 'static,
) -> Result<T, QueryError> {
    Query::new(plan, finish).run(workspace, splitting).await
}

/// A query that may take several attempts, and the function that gets its result.
pub struct Query<F> {
    plan: Arc<Plan>,
    finish: Arc<Mutex<Option<F>>>,
}

impl<T: Send + 'static, F: FnOnce(QueryResult) -> T + Send + 'static> Query<F> {
    /// `finish` runs within [`Workspace::compute`].
    pub fn new(plan: Plan, finish: F) -> Query<F> {
        Query { plan: Arc::new(plan), finish: Arc::new(Mutex::new(Some(finish))) }
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Evaluates it as a whole. `None` if that lacks memory; after any other outcome it is done.
    pub async fn try_whole(&self, workspace: &impl Workspace) -> Result<Option<T>, QueryError> {
        match attempt(self.plan.clone(), Vec::new(), workspace, self.finisher()).await {
            Ok((finished, _)) => Ok(Some(finished)),
            Err(Failure { error, cause: Cause::Other }) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Evaluates it, in pieces if `splitting` allows that.
    pub async fn run(
        self,
        workspace: &impl Workspace,
        splitting: Splitting,
    ) -> Result<T, QueryError> {
        let mut failure = None;
        if splitting != Splitting::Always {
            match attempt(self.plan.clone(), Vec::new(), workspace, self.finisher()).await {
                Ok((finished, _)) => return Ok(finished),
                Err(Failure { error, .. }) if splitting == Splitting::Never => return Err(error),
                Err(failed) => failure = Some(failed),
            }
        }
        let limit = workspace.left_bytes();
        let split = in_pieces(&self.plan, workspace, failure, splitting == Splitting::Always);
        let (result, _) = split.await.map_err(|failure| failure.explained(limit))?;
        self.finish(result, workspace).await
    }

    /// Ends it with a result that the caller has put together.
    pub async fn finish(
        self,
        result: Partial,
        workspace: &impl Workspace,
    ) -> Result<T, QueryError> {
        let finish = self.finisher();
        workspace.compute(move |_| finish(result)).await?
    }

    fn finisher(&self) -> impl FnOnce(Partial) -> Result<T, QueryError> + Send + use<T, F> {
        let plan = self.plan.clone();
        let finish = self.finish.clone();
        move |partial| {
            let result = partial.into_result(&plan)?;
            let finish = finish.lock().ok().and_then(|mut finish| finish.take());
            Ok(finish.expect("only one attempt succeeds")(result))
        }
    }
}

/// Evaluates a leg or some steps of a query, in pieces if it lacks memory and `splitting` allows.
pub async fn evaluate_part(
    plan: Plan,
    workspace: &impl Workspace,
    splitting: Splitting,
) -> Result<Partial, QueryError> {
    let evaluated = async {
        if splitting != Splitting::Never && matches!(plan.role, Role::Leg(_)) {
            return gather(plan, Cut::none(), workspace, false).await;
        }
        let plan = Arc::new(plan);
        match attempt(plan.clone(), Vec::new(), workspace, Ok).await {
            Err(failure) if splitting != Splitting::Never => {
                in_pieces(&plan, workspace, Some(failure), false).await
            }
            outcome => outcome,
        }
    };
    evaluated.await.map(|(result, _)| result).map_err(|failure| failure.error)
}

/// Divides a leg into up to `count` parts by ranges of a label's values, so that each reads other
/// pages of a block. There are none if no label tells its series apart.
pub async fn divide(
    leg: &Plan,
    count: usize,
    workspace: &impl Workspace,
) -> Result<Vec<Plan>, QueryError> {
    let held = workspace.part();
    let found = find_cut(leg, &held).await.map_err(|failure| failure.error)?;
    let Some(cut) = found else { return Ok(Vec::new()) };
    let shards = held.compute(move |_| cut.even_shards(count)).await??;
    Ok(shards.iter().map(|matchers| leg.shard(matchers)).collect())
}

/// Evaluates the rest of [`Plan::aggregating_legs`] as a whole, given the results of these legs.
pub async fn evaluate_rest(
    rest: Plan,
    legs: Vec<Partial>,
    workspace: &impl Workspace,
) -> Result<Partial, QueryError> {
    let evaluated = attempt(Arc::new(rest), legs, workspace, Ok).await;
    evaluated.map(|(result, _)| result).map_err(|failure| failure.error)
}

/// Selects and evaluates a plan in a part of the workspace. Also returns the bytes that it took.
async fn attempt<T: Send + 'static>(
    plan: Arc<Plan>,
    inputs: Vec<Partial>,
    workspace: &impl Workspace,
    then: impl FnOnce(Partial) -> Result<T, QueryError> + Send + 'static,
) -> Result<(T, u64), Failure> {
    let room = workspace.left_bytes();
    let samples_max = plan.options.samples_max;
    let part = workspace.part();
    let mut input_bytes = room;
    let outcome = async {
        let selected = part.select_all(&plan).await?;
        input_bytes = part.used_bytes();
        let own = part.clone();
        let evaluated = part.compute(move |cancel| {
            own.inspect(&plan, &selected)?;
            then(eval::evaluate(&plan, selected, inputs, cancel)?)
        });
        evaluated.await?
    };
    let error = match outcome.await {
        Ok(value) => return Ok((value, part.used_bytes())),
        Err(error) => error,
    };
    let cause = match &error {
        QueryError::Source(SourceError::Limit(_) | SourceError::Unavailable(_))
            if part.lacked_memory() =>
        {
            if input_bytes >= room / 4 {
                Cause::Input
            } else {
                Cause::Values
            }
        }
        error if is_too_many_samples(error, samples_max) => Cause::Values,
        _ => return Err(error.into()),
    };
    part.abandon().await;
    Err(Failure { error, cause })
}

/// Evaluates a plan, after its `failure` as a whole if it was tried. Also returns the bytes of all
/// pieces together. Subqueries make it recursive.
fn in_pieces<'p>(
    plan: &'p Plan,
    workspace: &'p impl Workspace,
    mut failure: Option<Failure>,
    is_forced: bool,
) -> BoxFuture<'p, Result<(Partial, u64), Failure>> {
    let steps_min = steps_min(plan);
    let legs = plan.legs().0;
    let legs_help = move |cause| legs.iter().any(|leg| cause == Cause::Input || leg.is_subquery());
    let mut stitch = Stitch::new(plan, workspace.memory());
    let mut pace = Pace::new(plan.grid.count);
    let mut is_sharded = is_forced;
    if is_forced {
        pace.shrink(1);
    }
    let mut total = 0;
    let evaluated = async move {
        while !pace.piece().is_empty() {
            match failure.take() {
                None => {}
                Some(failure) if failure.cause == Cause::Other => return Err(failure),
                Some(_) if pace.shrink(steps_min) => {}
                Some(failure) if !is_sharded && legs_help(failure.cause) => is_sharded = true,
                Some(_) if pace.shrink(1) => {}
                Some(failure) => return Err(failure),
            }
            let steps = pace.piece();
            let piece = within_limits(plan.piece(steps.clone()))?;
            let outcome = match is_sharded {
                true => by_legs(&piece, workspace, is_forced).await,
                false => attempt(Arc::new(piece), Vec::new(), workspace, Ok).await,
            };
            let (result, used) = match outcome {
                Ok(done) => done,
                Err(failed) => {
                    failure = Some(failed);
                    continue;
                }
            };
            if plan.kind == QueryKind::Instant && !plan.is_subquery() {
                take(workspace, result.bytes())?;
                return Ok((result, used));
            }
            let added =
                workspace.compute(move |_| stitch.add(steps.start, result).map(|()| stitch));
            stitch = added.await?.map_err(Failure::of_values)?;
            let target = target_bytes(workspace, is_forced);
            pace.advance(used, target);
            is_sharded &= used >= target;
            total += used;
        }
        Ok((workspace.compute(move |_| stitch.finish()).await?, total))
    };
    evaluated.boxed()
}

/// Evaluates the legs of a plan, and then its root. Also returns the bytes of all pieces together.
async fn by_legs(
    plan: &Plan,
    workspace: &impl Workspace,
    is_forced: bool,
) -> Result<(Partial, u64), Failure> {
    let (legs, rest) = plan.legs();
    // If the only selector did not fit, there is no need to try it again.
    let is_large = is_forced || legs.len() == 1 && rest.requests().is_empty();
    let held = workspace.part();
    let mut inputs = Vec::new();
    let mut used = 0;
    for leg in legs {
        let (input, bytes) = if leg.is_subquery() {
            in_pieces(&leg, &held, None, is_forced).await?
        } else {
            let first = if is_large { find_cut(&leg, &held).await? } else { None };
            gather(leg, first.unwrap_or_else(Cut::none), &held, is_forced).await?
        };
        inputs.push(input);
        used += bytes;
    }
    let (result, bytes) = attempt(Arc::new(rest), inputs, &held, Ok).await?;
    Ok((result, used + bytes))
}

/// Evaluates all shards of a leg. A shard that is too large with one range of values is cut again.
async fn gather(
    leg: Plan,
    first: Cut,
    held: &impl Workspace,
    is_forced: bool,
) -> Result<(Partial, u64), Failure> {
    let mut cuts = vec![(leg, first)];
    let mut gathered = None;
    let (mut used, mut paid) = (0, 0);
    while let Some((series, cut)) = cuts.last_mut() {
        if cut.pace.piece().is_empty() {
            cuts.pop();
            continue;
        }
        let shard = Arc::new(series.shard(&cut.matchers()?));
        match attempt(shard.clone(), Vec::new(), held, Ok).await {
            Ok((result, bytes)) => {
                let all = held.compute(move |_| result.added_to(gathered)).await?;
                let growth = all.bytes().saturating_sub(paid);
                take(held, growth)?;
                (gathered, used, paid) = (Some(all), used + bytes, paid + growth);
                cut.pace.advance(bytes, target_bytes(held, is_forced));
            }
            Err(failure) if failure.cause != Cause::Input => return Err(failure),
            Err(_) if cut.pace.shrink(1) => {}
            Err(failure) => {
                cut.pace.advance(1, 0);
                let inner =
                    if cuts.len() < CUTS_MAX { find_cut(&shard, held).await? } else { None };
                let Some(inner) = inner else { return Err(failure) };
                cuts.push((Plan::clone(&shard), inner));
            }
        }
    }
    Ok((gathered.expect("a leg has at least one shard"), used))
}

fn take(workspace: &impl Workspace, bytes: usize) -> Result<(), Failure> {
    let taken = workspace.memory().map_or(Ok(()), |memory| memory.take(bytes));
    taken.map_err(|error| Failure::of_values(error.into()))
}

/// What the next piece should take. It leaves room for denser data.
fn target_bytes(workspace: &impl Workspace, is_forced: bool) -> u64 {
    if is_forced { 0 } else { (workspace.left_bytes() / 3).min(PIECE_BYTES_MAX) }
}

/// The steps of the shortest piece that is worth reading by itself: one that is as long as the
/// longest window, which the next piece reads again.
fn steps_min(plan: &Plan) -> usize {
    let one_step = plan.piece(0..1);
    let windows = one_step.requests().iter().map(|r| r.end_ms.saturating_sub(r.start_ms));
    let steps = windows.fold(PIECE_MS_MIN, i64::max) / plan.grid.step_ms.max(1);
    usize::try_from(steps).unwrap_or(usize::MAX).max(1)
}
