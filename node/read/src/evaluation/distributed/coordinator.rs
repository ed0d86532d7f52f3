//! Divides one query into parts, sends them to their nodes, and puts the results together.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use client::peers::reads_client_of;
use cluster::{Channel, Role};
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, TryStreamExt};
use proto::NodeId;
use proto::labels::METRIC_NAME;
use proto::maps::FixedHasher;
use proto::rpc::LocateRequest;
use proto::rpc::peer_reads_client::PeerReadsClient;
use query::pieces::{self, Partial, Stitch, Workspace};
use query::{Plan, QueryError, Queryable, SourceError};
use storage::Selection;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Status;

use super::assignment::assign;
use super::history::{StepRange, is_forced};
use super::task::take;
use super::{PartSender, history};
use crate::context::shards::ShardShare;
use crate::context::{BucketShare, TimeRange};
use crate::evaluation::workspace::QuerySpace;
use crate::select::{Locations, locate};
use crate::sources::convert::completeness_in;
use crate::sources::peers::request_of;
use crate::sources::search::{SearchResult, ShardSearch};
use crate::sources::versioned::{unversioned, versioned};

pub(super) const NO_AGGREGATION: &str =
    "the query has no aggregation that can be computed in parts";
/// A leg is small below this many series, counting all copies, unless it covers a long time.
const SMALL_SERIES_MAX: u64 = 2_000;
/// Reading this much time of a series costs as much as finding the series.
const SERIES_COST_MS: u64 = 20 * 60_000;

/// Why a query has no distributed result.
pub(super) enum Stopped {
    /// The query is faster on one node.
    Small,
    /// The query may still succeed on one node.
    Declined(&'static str),
    Failed(QueryError),
}

impl<E: Into<QueryError>> From<E> for Stopped {
    fn from(error: E) -> Stopped {
        match error.into() {
            QueryError::Source(SourceError::Indivisible(why)) => Stopped::Declined(why),
            QueryError::Limit(_) | QueryError::Source(SourceError::Limit(_)) => {
                Stopped::Declined("its parts exceeded a limit")
            }
            QueryError::Source(_) => Stopped::Declined("a part could not be read in full"),
            error => Stopped::Failed(error),
        }
    }
}

pub(super) struct Coordinator<'c> {
    pub distributor: &'c Arc<PartSender>,
    /// The results of the parts are charged to this space's memory.
    pub space: QuerySpace,
    pub deadline: Instant,
    /// Each node works on one part at a time, so that the memory limit of a query holds there.
    pub turns: BTreeMap<NodeId, Mutex<()>>,
}

impl Coordinator<'_> {
    pub(super) async fn run(
        distributor: &Arc<PartSender>,
        plan: &Plan,
        whole: &QuerySpace,
    ) -> Result<Partial, Stopped> {
        let state = distributor.cluster.state();
        let nodes = state.members.keys().copied().chain([distributor.cluster.node_id()]);
        let coordinator = Coordinator {
            distributor,
            space: whole.strict(None),
            deadline: whole.context().deadline,
            turns: nodes.map(|node| (node, Mutex::new(()))).collect(),
        };
        let result = coordinator.by_time(plan).await;
        let Coordinator { space, .. } = coordinator;
        match &result {
            Ok(result) => {
                drop(space);
                take(whole, result.bytes())?;
            }
            Err(_) => space.abandon().await,
        }
        result
    }

    pub(super) fn own(&self) -> NodeId {
        self.distributor.cluster.node_id()
    }

    pub(super) fn cluster_seed(&self) -> u64 {
        self.distributor.cluster.state().cluster_seed.0
    }

    pub(super) fn client(&self, node: NodeId) -> Result<PeerReadsClient<Channel>, Status> {
        let client = reads_client_of(&self.distributor.cluster, node);
        client.ok_or_else(|| Status::unavailable("it has no address"))
    }

    /// Finds the nodes that have series of a selection. A node skips the search if it has deleted
    /// samples since `kept_since_ms`. With `None`, all nodes skip it and report only completeness.
    async fn locate(
        &self,
        selection: &Selection,
        kept_since_ms: Option<i64>,
    ) -> Result<Locations, Stopped> {
        let space = self.space.part();
        let of = Selection { budget: Some(space.slot().budget.clone()), ..selection.clone() };
        let search = ShardSearch { cluster_seed: self.cluster_seed(), kept_since_ms };
        let found =
            locate(space.context(), &of, search, |it| self.search_on(it, search, &of).boxed());
        found.await.map_err(Stopped::Declined)
    }

    async fn search_on(
        &self,
        node: NodeId,
        search: ShardSearch,
        selection: &Selection,
    ) -> Result<SearchResult, Status> {
        let client = self.client(node)?;
        let response = self.distributor.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = LocateRequest {
                header: Some(header),
                select: Some(request_of(selection, self.space.slot())),
                search: Some(versioned(&search)),
            };
            async move { client.locate(request).await }
        });
        let response = self.distributor.restarts.learn(node, response.await?);
        let found = response.found.map(|found| unversioned(Some(&found))).transpose()?;
        Ok((found, completeness_in(response.completeness)))
    }

    /// Evaluates the steps that need the bucket in pieces of time, and the other steps leg by leg.
    async fn by_time(&self, plan: &Plan) -> Result<Partial, Stopped> {
        let pieces = self.history_of(plan).await?;
        let Some(recent) = pieces.last().map(|last| last.steps.end..plan.grid().count) else {
            return self.by_legs(plan).await;
        };
        let mut stitch = Stitch::new(plan, self.space.memory());
        let mut results = FuturesUnordered::new();
        for StepRange { steps, number } in pieces {
            results.push(async move {
                let held = self.space.part();
                let piece = plan.piece(steps.clone());
                let result = self.evaluate(self.node_for(number), &piece, &[], &held).await?;
                Ok::<_, Stopped>((steps.start, result, held))
            });
        }
        while let Some((first, result, _held)) = results.try_next().await? {
            stitch =
                self.space.compute(move |_| stitch.add(first, result).map(|()| stitch)).await??;
        }
        if !recent.is_empty() {
            let piece = plan.piece(recent.clone());
            let result = match self.by_legs(&piece).await {
                Err(Stopped::Small | Stopped::Declined(_)) => {
                    self.evaluate(self.own(), &piece, &[], &self.space).await
                }
                result => result,
            }?;
            let added = move |_: &_| stitch.add(recent.start, result).map(|()| stitch);
            stitch = self.space.compute(added).await??;
        }
        Ok(self.space.compute(move |_| stitch.finish()).await?)
    }

    async fn history_of(&self, plan: &Plan) -> Result<Vec<StepRange>, Stopped> {
        if is_forced(&self.space) {
            return Ok(history::forced_pieces(plan.grid()));
        }
        let selections = Vec::from_iter(plan.requests().iter().map(|it| self.space.covering(it)));
        let stored = selections.iter().find(|it| self.stored(it, i64::MAX).is_some());
        let Some(first) = stored.filter(|_| history::may_be_divided(plan, &self.space)) else {
            return Ok(Vec::new());
        };
        let until_ms = self.locate(first, None).await?.bucket_until_ms;
        let all = selections.iter().filter_map(|selection| self.stored(selection, until_ms));
        let all = all.reduce(|a, b| TimeRange {
            start_ms: a.start_ms.min(b.start_ms),
            end_ms: a.end_ms.max(b.end_ms),
        });
        let nodes = self.query_nodes().len();
        Ok(all.map_or_else(Vec::new, |stored| history::pieces_of(plan, stored, nodes)))
    }

    /// The times of the blocks that a selection reads from the bucket, if the nodes have deleted
    /// their samples up to `until_ms`.
    fn stored(&self, selection: &Selection, until_ms: i64) -> Option<TimeRange> {
        let share = BucketShare::needed(selection.start_ms, until_ms);
        self.space.context().sources.times_in_bucket(selection, share)
    }

    fn query_nodes(&self) -> Vec<NodeId> {
        let state = self.distributor.cluster.state();
        let members = state.members.iter().filter(|(_, it)| it.roles.contains(&Role::Query));
        members.map(|(id, _)| *id).filter(|id| !state.is_lost(*id)).collect()
    }

    /// The node for a piece of history. If that node is down, the next one takes over, so that the
    /// other pieces stay where they are cached.
    fn node_for(&self, number: i64) -> NodeId {
        let nodes = self.query_nodes();
        let tenants = Vec::from_iter(self.space.request().scope.named());
        let turn = FixedHasher::default().hash_one(tenants).wrapping_add_signed(number);
        let first = turn.checked_rem(nodes.len() as u64).unwrap_or(0) as usize;
        let live = self.distributor.cluster.lease().live();
        let mut order = nodes.iter().cycle().skip(first).take(nodes.len()).copied();
        let up = order.find(|node| live.contains(node) && !self.space.slot().has_missed(*node));
        up.unwrap_or_else(|| self.own())
    }

    /// Evaluates the legs that aggregate on several nodes, and then the rest of the query.
    async fn by_legs(&self, plan: &Plan) -> Result<Partial, Stopped> {
        let (legs, rest) = plan.aggregating_legs();
        let mut divided = Vec::new();
        for leg in &legs {
            divided.push(self.parts_of(leg).await);
        }
        if !divided.iter().any(Result::is_ok) {
            let first = divided.into_iter().find_map(Result::err);
            return Err(first.unwrap_or(Stopped::Declined(NO_AGGREGATION)));
        }
        let held = self.space.part();
        let mut inputs = Vec::new();
        for (leg, parts) in legs.into_iter().zip(divided) {
            let parts = parts.unwrap_or_else(|_| vec![(self.own(), leg, Vec::new())]);
            inputs.push(self.gather(&parts, &held).await?);
        }
        let result = pieces::evaluate_rest(rest, inputs, &held).await?;
        take(&self.space, result.bytes())?;
        Ok(result)
    }

    /// Divides a leg by shards if its series are on the nodes. A leg that reads the bucket is
    /// divided by label values instead, because each shard would fetch nearly all pages.
    async fn parts_of(&self, leg: &Plan) -> Result<Vec<(NodeId, Plan, Vec<ShardShare>)>, Stopped> {
        let selection = self.space.covering(&leg.requests()[0]);
        let Selection { start_ms, end_ms, .. } = selection;
        let mut located = None;
        if self.stored(&selection, i64::MIN).is_none() {
            // A node that has deleted needed samples skips the search: the bucket is read anyway.
            let blocks = self.stored(&selection, i64::MAX);
            let since_ms = blocks.map_or(i64::MAX, |blocks| blocks.start_ms.max(start_ms));
            located = Some(self.locate(&selection, Some(since_ms)).await?);
            located.take_if(|found| self.stored(&selection, found.bucket_until_ms).is_some());
        }
        let Some(located) = located else { return self.stored_parts_of(leg).await };
        if !leg.may_shard_by(METRIC_NAME) {
            return Err(Stopped::Declined("series of different metrics may get equal labels"));
        }
        let found = located.nodes.values().flat_map(|node| node.tenants.values());
        let series: u64 = found.map(|found| found.series).sum();
        let work = series.saturating_mul(1 + end_ms.abs_diff(start_ms) / SERIES_COST_MS);
        if series == 0 || work < SMALL_SERIES_MAX && !is_forced(&self.space) {
            return Err(Stopped::Small);
        }
        let distributor = self.distributor.clone();
        let assigned = self.space.context().compute(move || {
            let state = distributor.cluster.state();
            assign(&located.nodes, &located.domains, |tenant| (distributor.owners)(&state, tenant))
        });
        let assigned = assigned.await.map_err(SourceError::from)?;
        Ok(assigned.into_iter().map(|(node, shares)| (node, leg.clone(), shares)).collect())
    }

    /// Divides a leg that reads the bucket by ranges of a label's values, one for each node.
    async fn stored_parts_of(
        &self,
        leg: &Plan,
    ) -> Result<Vec<(NodeId, Plan, Vec<ShardShare>)>, Stopped> {
        if !history::is_long(&leg.requests()[0]) && !is_forced(&self.space) {
            return Err(Stopped::Declined("it reads the bucket, and cannot be divided into days"));
        }
        let parts = pieces::divide(leg, self.query_nodes().len(), &self.space).await?;
        if parts.len() < 2 {
            return Err(Stopped::Declined("it reads the bucket, and no label divides its series"));
        }
        Ok((0..).zip(parts).map(|(at, part)| (self.node_for(at), part, Vec::new())).collect())
    }

    /// Merges the parts of a leg in their order, so that rounding and ties do not depend on timing.
    async fn gather(
        &self,
        parts: &[(NodeId, Plan, Vec<ShardShare>)],
        held: &QuerySpace,
    ) -> Result<Partial, Stopped> {
        let each = self.space.part();
        let mut results = FuturesOrdered::new();
        for (node, plan, shares) in parts {
            results.push_back(self.evaluate(*node, plan, shares, &each).boxed());
        }
        let results: Vec<Partial> = results.try_collect().await?;
        let merged = self.space.compute(move |_| {
            results.into_iter().fold(None, |all, result| Some(result.added_to(all)))
        });
        let merged = merged.await?.expect("a leg has at least one part");
        drop(each);
        take(held, merged.bytes())?;
        Ok(merged)
    }
}
