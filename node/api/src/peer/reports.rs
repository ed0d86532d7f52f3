//! What a node reports of its tenants' use and blocks, and how one node gathers all reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::peers::{client_of, reads_client_of};
use cluster::Cluster;
use futures::future::join_all;
use journal::Blocking;
use proto::rpc::{
    BlocksResponse, InspectRequest, InspectResponse, LocalBlock, ReportRequest, RulesResponse,
    TenantBlocks, TenantUsage, UsageResponse,
};
use proto::{NodeId, TenantName};
use read::TenantScope;
use read::sources::usage::BlockMeter;
use storage::block::LocalBlocks;
use storage::head::Head;
use storage::timeline::{BlockState, BlockSummary, Span};
use telemetry::metrics::Metrics;
use telemetry::tracking::{Question, Report};
use tokio::time::timeout;
use tonic::{Response, Status};
use ulid::Ulid;

/// Time limit for the report of a peer.
const PEER_DEADLINE: Duration = Duration::from_secs(2);

/// Gives the rule groups of some tenants that this node evaluates, as JSON.
type GroupsOf = Box<dyn Fn(&TenantScope) -> Vec<u8> + Send + Sync>;

/// Makes this node's reports, and asks for those of the others.
pub struct Reporter {
    pub cluster: Cluster,
    pub head: Arc<Head>,
    pub local: Arc<LocalBlocks>,
    pub meter: Arc<BlockMeter>,
    /// The local blocks that wait for their upload; `None` without a bucket.
    pub waiting: Box<dyn Fn() -> Option<Vec<Ulid>> + Send + Sync>,
    pub groups: GroupsOf,
    pub metrics: Arc<Metrics>,
    pub blocking: Blocking,
    /// The external label that names a block's tenant.
    pub tenant_label: String,
}

pub(crate) struct Gathered<T> {
    pub reports: Vec<(NodeId, T)>,
    /// Names of the members without a report, sorted.
    pub missing: Vec<String>,
}

impl Reporter {
    pub(crate) async fn gather_usage(&self, scope: &TenantScope) -> Gathered<UsageResponse> {
        let own = async { Some(self.usage(scope)) };
        self.gather(
            scope,
            own,
            client_of,
            |mut client, asked| async move { client.usage(asked).await },
        )
        .await
    }

    pub(crate) async fn gather_blocks(
        self: &Arc<Self>,
        scope: &TenantScope,
    ) -> Gathered<BlocksResponse> {
        let own = self.blocks(scope.clone());
        self.gather(
            scope,
            own,
            client_of,
            |mut client, asked| async move { client.blocks(asked).await },
        )
        .await
    }

    pub(crate) async fn gather_rules(
        self: &Arc<Self>,
        scope: &TenantScope,
    ) -> Gathered<RulesResponse> {
        let own = self.rules(scope.clone());
        self.gather(
            scope,
            own,
            client_of,
            |mut client, asked| async move { client.rules(asked).await },
        )
        .await
    }

    pub(crate) async fn gather_queries(
        &self,
        scope: &TenantScope,
        question: Question,
    ) -> Gathered<Report> {
        let asked = Bytes::from(serde_json::to_vec(&question).expect("it has no map"));
        let own = self.inspect(scope.clone(), question);
        let gathered = self.gather(scope, own, reads_client_of, |mut client, scope| {
            let request = InspectRequest { scope: Some(scope), question: asked.clone() };
            async move { client.inspect(request).await }
        });
        let reports = gathered.await.reports;
        let decoded = self.blocking.run(move || {
            let all = reports.into_iter().filter_map(|(node, response)| {
                Some((node, serde_json::from_slice(&response.report).ok()?))
            });
            all.collect()
        });
        self.gathered(decoded.await.unwrap_or_default())
    }

    /// Removed nodes may have served reads until this time, which can be a few minutes ahead.
    pub(crate) fn reads_lost_until_ms(&self) -> i64 {
        let state = self.cluster.state();
        state.hashrings.values().flat_map(|ring| &ring.removed_ms).copied().max().unwrap_or(0)
    }

    /// `None` if the node is stopping.
    pub(super) async fn inspect(
        &self,
        scope: TenantScope,
        question: Question,
    ) -> Option<InspectResponse> {
        let metrics = self.metrics.clone();
        let resources = matches!(question, Question::Resources).then(|| self.resources()).flatten();
        let report = move || {
            serde_json::to_vec(&Report { resources, ..metrics.tracker.report(&scope, &question) })
                .ok()
        };
        Some(InspectResponse { report: self.blocking.run(report).await??.into() })
    }

    /// `None` if the node is stopping.
    pub(super) async fn rules(self: &Arc<Self>, scope: TenantScope) -> Option<RulesResponse> {
        let reporter = self.clone();
        self.blocking.run(move || RulesResponse { groups: (reporter.groups)(&scope).into() }).await
    }

    /// Asks only live nodes, so that dead ones cost no time. Without a lease no other is known to
    /// be live.
    async fn gather<C: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        scope: &TenantScope,
        own: impl Future<Output = Option<T>>,
        client_of: fn(&Cluster, NodeId) -> Option<C>,
        send: impl Fn(C, ReportRequest) -> F,
    ) -> Gathered<T> {
        self.gather_within(PEER_DEADLINE, scope, own, client_of, send).await
    }

    pub(super) async fn gather_within<
        C: Clone,
        T,
        F: Future<Output = Result<Response<T>, Status>>,
    >(
        &self,
        limit: Duration,
        scope: &TenantScope,
        own: impl Future<Output = Option<T>>,
        client_of: fn(&Cluster, NodeId) -> Option<C>,
        send: impl Fn(C, ReportRequest) -> F,
    ) -> Gathered<T> {
        let id = self.cluster.node_id();
        let lease = self.cluster.lease();
        let live = if lease.valid() { lease.live() } else { Arc::default() };
        let others = live.iter().filter(|node| **node != id);
        let others = others.filter_map(|node| Some((*node, client_of(&self.cluster, *node)?)));
        let others =
            join_all(others.map(|(node, client)| self.ask(limit, node, client, scope, &send)));
        let (others, own) = futures::join!(others, own);
        self.gathered(others.into_iter().flatten().chain(own.map(|own| (id, own))).collect())
    }

    fn gathered<T>(&self, reports: Vec<(NodeId, T)>) -> Gathered<T> {
        let state = self.cluster.state();
        let silent = state.members.iter().filter(|(id, _)| reports.iter().all(|(of, _)| of != *id));
        let mut missing: Vec<String> = silent.map(|(_, member)| member.name.clone()).collect();
        missing.sort();
        Gathered { reports, missing }
    }

    async fn ask<C: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        limit: Duration,
        node: NodeId,
        client: C,
        scope: &TenantScope,
        send: impl Fn(C, ReportRequest) -> F,
    ) -> Option<(NodeId, T)> {
        let call = self.cluster.call(node, |header| {
            let tenants = scope.named().map(ToString::to_string).collect();
            let all_tenants = *scope == TenantScope::All;
            send(client.clone(), ReportRequest { header: Some(header), all_tenants, tenants })
        });
        Some((node, timeout(limit, call).await.ok()?.ok()?.into_inner()))
    }

    /// Whether a report has a tenant. What is left of a deleted one must not show under a name that
    /// is in use again.
    fn wanted<'s>(&self, scope: &'s TenantScope) -> impl Fn(&TenantName) -> bool + use<'s> {
        let state = self.cluster.state();
        let own = self.cluster.node_id();
        move |tenant| scope.has(tenant) && !state.must_clear(own, tenant.as_str())
    }

    pub(super) fn usage(&self, scope: &TenantScope) -> UsageResponse {
        let wanted = self.wanted(scope);
        let mut all = self.metrics.usage(&wanted);
        for (tenant, series) in self.head.counted_series() {
            if wanted(&tenant) {
                all.entry(tenant).or_default().series = series;
            }
        }
        let named =
            all.into_iter().map(|(name, of)| TenantUsage { tenant: name.to_string(), ..of });
        UsageResponse { tenants: named.collect() }
    }

    /// `None` if the node is stopping.
    pub(super) async fn blocks(self: &Arc<Self>, scope: TenantScope) -> Option<BlocksResponse> {
        let reporter = self.clone();
        self.blocking.run(move || reporter.list_blocks(&scope)).await
    }

    fn list_blocks(&self, scope: &TenantScope) -> BlocksResponse {
        let local = &self.local;
        let waiting = (self.waiting)();
        let metas = match &waiting {
            Some(waiting) => waiting.iter().filter_map(|ulid| local.meta(*ulid)).collect(),
            None => local.list(),
        };
        let damaged: BTreeSet<Ulid> = local.damaged().into_iter().map(|(ulid, _)| ulid).collect();
        let wanted = self.wanted(scope);
        let mut all: BTreeMap<TenantName, TenantBlocks> = BTreeMap::new();
        for meta in metas {
            let tenant = meta.tenant(&self.tenant_label, None).ok();
            let Some(tenant) = tenant.filter(&wanted) else { continue };
            let of = all.entry(tenant).or_default();
            if waiting.is_some() {
                of.uploads += 1;
                continue;
            }
            let state =
                if damaged.contains(&meta.ulid) { BlockState::Damaged } else { BlockState::Ok };
            of.blocks.push(block_out(BlockSummary::of(&meta, state)));
        }
        let named =
            all.into_iter().map(|(name, of)| TenantBlocks { tenant: name.to_string(), ..of });
        BlocksResponse { tenants: named.collect() }
    }
}

pub(super) fn scope_of(request: &ReportRequest) -> TenantScope {
    let named = request.tenants.iter().filter_map(|name| TenantName::new(name).ok());
    if request.all_tenants { TenantScope::All } else { TenantScope::Only(named.collect()) }
}

fn block_out(block: BlockSummary) -> LocalBlock {
    let Span { resolution_ms, from_ms, to_ms, bytes, level, .. } = block.span;
    let (ulid_high, ulid_low) = block.ulid.into();
    let damaged = block.state == BlockState::Damaged;
    LocalBlock { ulid_high, ulid_low, from_ms, to_ms, resolution_ms, level, bytes, damaged }
}

pub(crate) fn block_in(block: &LocalBlock) -> BlockSummary {
    let LocalBlock { from_ms, to_ms, resolution_ms, level, bytes, .. } = *block;
    BlockSummary {
        ulid: (block.ulid_high, block.ulid_low).into(),
        span: Span { resolution_ms, from_ms, to_ms, blocks: 1, bytes, level },
        state: if block.damaged { BlockState::Damaged } else { BlockState::Ok },
    }
}
