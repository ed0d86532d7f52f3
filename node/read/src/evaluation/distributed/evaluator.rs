//! Evaluates a part of another node's query.

use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster::Cluster;
use futures::FutureExt;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use proto::rpc::{EvaluateResponse, Versioned};
use query::pieces::Workspace;
use query::{QueryError, Workers};
use telemetry::tracking::Metered;
use tenants::query_limits::TenantSlots;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::task::{PartReport, Task, evaluate_here, take};
use crate::context::{Admission, QuerySlot, ReadContext, ReaderRequest, TenantScope};
use crate::evaluation::QueryParts;
use crate::evaluation::workspace::{PieceSettings, QuerySpace};
use crate::select::Pipeline;
use crate::sources::versioned::{unversioned, versioned};

/// How often the coordinator hears that this node is still working, and not frozen.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// The coordinator has a slot already. It is better off evaluating the part itself than waiting.
const SLOT_WAIT_MAX: Duration = Duration::from_millis(100);
const MESSAGE_BYTES_MAX: usize = 1 << 20;

pub type EvaluateStream = Pin<Box<dyn Stream<Item = Result<EvaluateResponse, Status>> + Send>>;

/// Evaluates parts for other nodes. As on those, rules and each tenant have slots of their own.
pub struct Evaluator {
    parts: QueryParts,
    cluster: Cluster,
    of_rules: Admission,
    tenant_slots: TenantSlots,
}

impl Evaluator {
    /// `parts` has the slots for queries.
    pub fn new(parts: QueryParts, cluster: Cluster) -> Evaluator {
        let of_rules = parts.admission.of_parts();
        Evaluator { parts, cluster, of_rules, tenant_slots: TenantSlots::default() }
    }

    async fn slot(&self, task: &Task, scope: &TenantScope) -> QuerySlot {
        let QueryParts { admission, limits, settings, .. } = &self.parts;
        let (admission, own) = match task.rule {
            Some(_) => (&self.of_rules, Vec::new()),
            None => (admission, self.tenant_slots.take(scope.named(), limits).await),
        };
        let bytes_max = task.bytes_max.min(settings.bytes_max);
        admission.enter(&scope.payer(), admission.cpu_of(scope.named()), bytes_max, own).await
    }
}

/// Heartbeats, and then the result. Dropping the stream cancels the work.
pub fn evaluate(
    evaluator: Arc<Evaluator>,
    task: Option<&Versioned>,
) -> Result<EvaluateStream, Status> {
    let mut task: Task = unversioned(task)?;
    let slot = Arc::new(OnceLock::new());
    let admitted = slot.clone();
    let cluster = evaluator.cluster.clone();
    let work = async move {
        let time_left = task.timeout;
        let done = timeout(time_left, async {
            let space = admit(&evaluator, &mut task).await?;
            admitted.get_or_init(|| Arc::downgrade(space.slot()));
            let messages = result_of(task, space, evaluator.parts.workers).await;
            messages.map_err(|error| Status::aborted(error.to_string()))
        });
        match done.await {
            Ok(Ok(messages)) => messages,
            Ok(Err(status)) => stream::iter([Err(status)]).boxed(),
            Err(_) => stream::iter([Err(Status::deadline_exceeded("the query timed out"))]).boxed(),
        }
    };
    let turns = stream::unfold(Some((work.boxed(), cluster)), |next| async move {
        let (mut work, cluster) = next?;
        if let Err(status) = check_links(&cluster) {
            return Some((stream::iter([Err(status)]).boxed(), None));
        }
        Some(match timeout(HEARTBEAT_INTERVAL, &mut work).await {
            Ok(messages) => (messages, None),
            Err(_) => {
                (stream::iter([Ok(EvaluateResponse::default())]).boxed(), Some((work, cluster)))
            }
        })
    });
    let messages = turns.flatten().map_ok(move |message| {
        let time = slot.get().and_then(Weak::upgrade).map(|slot| slot.cpu_time());
        // Zero would be left out, and simulated messages must not depend on the real machine.
        let cpu_nanoseconds = (time.unwrap_or_default().as_nanos() as u64).max(1);
        EvaluateResponse { cpu_nanoseconds, ..message }
    });
    Ok(messages.boxed())
}

/// The reads of a node that is cut off may hang, while its heartbeats keep the coordinator waiting.
fn check_links(cluster: &Cluster) -> Result<(), Status> {
    if journal::planted!("cut-off-node-keeps-parts") {
        return Ok(());
    }
    cluster.health().why_cut_off().map_or(Ok(()), |why| Err(Status::aborted(why)))
}

/// Keeps the slot until the last message is taken, and ends the work of a canceled query.
struct RunningPart(Arc<QuerySlot>);

impl Drop for RunningPart {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

async fn result_of(
    task: Task,
    space: QuerySpace,
    workers: Workers,
) -> Result<EvaluateStream, QueryError> {
    let running = RunningPart(space.slot().clone());
    let Task { recipe, shares, cluster_seed, .. } = task;
    let plan = space.compute(move |_| recipe.plan(workers)).await??;
    let result = evaluate_here(&plan, &shares, cluster_seed, &space).await?;
    take(&space, result.bytes())?;
    let own = space.clone();
    let encoded = space.compute(move |_| -> Result<_, QueryError> {
        Ok((Bytes::from(result.encode(&plan)?), versioned(&report_of(&own))))
    });
    let (mut rest, report) = encoded.await??;
    let mut messages = Vec::new();
    while rest.len() > MESSAGE_BYTES_MAX {
        let result = rest.split_to(MESSAGE_BYTES_MAX);
        messages.push(EvaluateResponse { result, ..EvaluateResponse::default() });
    }
    messages.push(EvaluateResponse { result: rest, report: Some(report), cpu_nanoseconds: 0 });
    let messages = stream::iter(messages).map(move |message| {
        let _running = &running;
        Ok(message)
    });
    Ok(messages.boxed())
}

async fn admit(evaluator: &Evaluator, task: &mut Task) -> Result<QuerySpace, Status> {
    let parts = &evaluator.parts;
    let deadline = Instant::now() + task.timeout;
    let sources = parts.sources.with_bucket_if(task.list.is_some());
    if let Some((listed_ms, digest)) = task.list {
        let (own_ms, own_digest) =
            sources.list_version().ok_or_else(|| Status::aborted("it has no bucket"))?;
        let mut is_older = own_digest != digest && (own_ms <= listed_ms || sources.has_lost_list());
        if journal::planted!("imports-need-no-list") {
            is_older = false;
        }
        if is_older {
            return Err(Status::aborted("its list of the bucket is older"));
        }
    }
    let scope = task.tenants.take().map_or(TenantScope::All, TenantScope::Only);
    let slot = timeout(SLOT_WAIT_MAX, evaluator.slot(task, &scope)).await;
    let slot = slot.map_err(|_| Status::resource_exhausted("it has no free slot"))?;
    slot.note_missed(task.missed.iter().copied());
    slot.collect_returned_if(task.collects_returned);
    if task.has_stats {
        slot.count_costs();
    }
    let mut request = ReaderRequest::new(scope, std::mem::take(&mut task.labels), &sources);
    request.reader = task.reader;
    request.resolution_max_ms = task.resolution_max_ms;
    if request.cutoffs_hash() != task.cutoffs {
        return Err(Status::aborted("its retention rules have other cutoffs"));
    }
    let settings = PieceSettings {
        blocking: parts.blocking.clone(),
        splitting: task.splitting,
        fetched_bytes_max: task.fetched_bytes_max,
        rule: task.rule.take(),
        distributor: None,
    };
    let context = ReadContext { request: request.into(), sources, slot: slot.into(), deadline };
    if task.has_basis {
        context.begin_basis();
    }
    Ok(QuerySpace::new(Pipeline { context, endpoints: None }, settings))
}

fn report_of(space: &QuerySpace) -> PartReport {
    let ReadContext { slot, sources, .. } = space.context();
    let mut totals = space.totals.lock();
    let costs = slot.costs().map(|costs| {
        let mut costs = std::mem::take(&mut *costs.lock());
        costs.add_evaluation(sources.views.view().own, totals.evaluation());
        costs
    });
    PartReport {
        fetched_bytes: totals.fetched_bytes,
        evidence: std::mem::take(&mut totals.evidence),
        notices: slot.take_notices(),
        returned: slot.take_returned(),
        costs: costs.unwrap_or_default(),
        basis: space.context().basis(),
    }
}
