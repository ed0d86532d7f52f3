//! Sends one part of a query to its node, and repeats it on this one if that fails.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use proto::NodeId;
use proto::rpc::EvaluateRequest;
use query::pieces::{Partial, Recipe, Workspace};
use query::{Plan, SourceError};
use telemetry::metrics::ResultLabels;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use super::coordinator::{Coordinator, Stopped};
use super::task::{PartReport, Task, evaluate_here, take};
use crate::context::shards::ShardShare;
use crate::context::{ReadContext, TenantScope};
use crate::evaluation::workspace::QuerySpace;
use crate::sources::versioned::{unversioned, versioned};

/// A node that sends no heartbeat for so long is taken to be frozen.
const SILENCE_MAX: Duration = Duration::from_secs(2);

impl Coordinator<'_> {
    /// Evaluates a part on a node. This node repeats it if that fails, and also begins with it once
    /// half of the time is over: a node whose disk hangs still sends heartbeats.
    pub(super) async fn evaluate(
        &self,
        node: NodeId,
        plan: &Plan,
        shares: &[ShardShare],
        held: &QuerySpace,
    ) -> Result<Partial, Stopped> {
        let here = pin!(async {
            let _turn = self.turns[&self.own()].lock().await;
            Ok(evaluate_here(plan, shares, self.cluster_seed(), held).await?)
        });
        let Some(turn) = self.turns.get(&node).filter(|_| node != self.own()) else {
            return here.await;
        };
        let turn = turn.lock().await;
        if self.space.slot().has_missed(node) {
            drop(turn);
            return here.await;
        }
        let mut there = pin!(self.evaluate_there(node, plan, shares, held));
        let half = Instant::now() + self.deadline.saturating_duration_since(Instant::now()) / 2;
        let (result, here) = match timeout_at(half, &mut there).await {
            Ok(result) => (result, Either::Left(here)),
            Err(_) => match select(there, here).await {
                Either::Left((result, here)) => (result, Either::Right(here)),
                Either::Right((result, _)) => return result,
            },
        };
        drop(turn);
        let outcome = match result.as_ref().map_err(Status::code) {
            Ok(_) => "success",
            Err(Code::ResourceExhausted) => "busy",
            Err(_) => "failure",
        };
        let metrics = &self.distributor.metrics;
        metrics.query_parts.get_or_create(&ResultLabels { result: outcome }).inc();
        match result {
            Ok((result, report)) => self.accept(report).await.map(|()| result),
            Err(status) => {
                if metrics.take_log_turn("query part") {
                    let (node, reason) = (node.to_string(), status.message());
                    tracing::info!(node, reason, "a part of a query failed and is repeated here");
                }
                // With these codes the node still serves reads.
                if !matches!(status.code(), Code::Aborted | Code::ResourceExhausted) {
                    self.space.slot().note_missed([node]);
                }
                here.await
            }
        }
    }

    async fn evaluate_there(
        &self,
        node: NodeId,
        plan: &Plan,
        shares: &[ShardShare],
        held: &QuerySpace,
    ) -> Result<(Partial, PartReport), Status> {
        let silent = |_| Status::deadline_exceeded(format!("it was silent for {SILENCE_MAX:?}"));
        let task = versioned(&self.task(plan, shares));
        let client = self.client(node)?;
        let call = self.distributor.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = EvaluateRequest { header: Some(header), task: Some(task.clone()) };
            async move { client.evaluate(request).await }
        });
        let mut messages = timeout(SILENCE_MAX, call).await.map_err(silent)??.into_inner();
        let received = held.part();
        let mut bytes = Vec::new();
        let mut counted = 0;
        let report = loop {
            let message = timeout(SILENCE_MAX, messages.message()).await.map_err(silent)??;
            let message = message.ok_or_else(|| Status::unavailable("its response ended early"))?;
            let cpu = message.cpu_nanoseconds.saturating_sub(counted);
            self.space.slot().add_cpu_time_elsewhere(cpu);
            counted += cpu;
            // Once for the bytes, and once for what they decode to.
            take(&received, 2 * message.result.len()).map_err(aborted)?;
            bytes.extend_from_slice(&message.result);
            if let Some(report) = message.report {
                break report;
            }
        };
        // Dropping the stream before its end would reset it.
        let _ = timeout(SILENCE_MAX, messages.message()).await;
        let plan = plan.clone();
        let decoded = self.space.context().compute(move || {
            Ok::<_, Status>((
                Partial::decode(&bytes, &plan).map_err(aborted)?,
                unversioned(Some(&report))?,
            ))
        });
        let (result, report) = decoded.await.map_err(aborted)??;
        drop(received);
        take(held, result.bytes()).map_err(aborted)?;
        Ok((result, report))
    }

    fn task(&self, plan: &Plan, shares: &[ShardShare]) -> Task {
        let settings = &self.space.settings;
        let ReadContext { request, sources, slot, .. } = self.space.context();
        Task {
            recipe: Recipe::of(plan),
            shares: shares.to_vec(),
            cluster_seed: self.cluster_seed(),
            tenants: match &request.scope {
                TenantScope::All => None,
                TenantScope::Only(tenants) => Some(tenants.clone()),
            },
            reader: request.reader,
            labels: request.labels.clone(),
            resolution_max_ms: request.resolution_max_ms,
            list: sources.list_version(),
            cutoffs: request.cutoffs_hash(),
            timeout: self.deadline.saturating_duration_since(Instant::now()),
            bytes_max: slot.budget.limit(),
            fetched_bytes_max: settings.fetched_bytes_max,
            splitting: settings.splitting,
            has_stats: slot.costs().is_some(),
            collects_returned: slot.collects_returned(),
            has_basis: slot.basis().is_some(),
            rule: settings.rule.clone(),
            missed: slot.missed(),
        }
    }

    async fn accept(&self, report: PartReport) -> Result<(), Stopped> {
        let PartReport { fetched_bytes, evidence, notices, returned, costs, basis } = report;
        let slot = self.space.slot();
        slot.note(notices.iter().cloned());
        slot.add_returned(returned);
        if let Some((all, basis)) = slot.basis().zip(basis) {
            all.lock().add(basis);
        }
        if let Some(all) = slot.costs() {
            all.lock().add(costs);
        }
        let space = self.space.clone();
        let add = move || space.add_totals(fetched_bytes, evidence);
        match self.space.settings.rule {
            Some(_) => Ok(self.space.context().compute(add).await.map_err(SourceError::from)??),
            None => Ok(add()?),
        }
    }
}

fn aborted(error: impl ToString) -> Status {
    Status::aborted(error.to_string())
}
