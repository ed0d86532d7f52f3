//! `usage`: what tenants use of their limits, and what the nodes refused.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use cluster::ClusterState;
use proto::rpc::{Refusal, TenantUsage, UsageResponse};
use proto::{NodeId, TenantName};
use serde::{Deserialize, Serialize};
use tenants::roles::{PlacementRow, Role};

use super::{Asked, Coverage, Failure, OverviewEdge, seen};
use crate::peer::reports::Gathered;

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    coverage: Coverage,
    tenants: Vec<Row>,
    /// The nodes that hold a hashring's samples and have reported.
    node_loads: Vec<NodeLoad>,
}

/// What a node owns of the selected tenants.
#[derive(Serialize)]
struct NodeLoad {
    name: String,
    hashring: String,
    zone: String,
    tenants: u64,
    series: u64,
}

#[derive(Serialize)]
struct Row {
    tenant: String,
    hashring: String,
    replication_factor: u64,
    /// Missing if the caller may not see the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<Option<PlacementRow>>,
    series: u64,
    samples_per_second: f64,
    queries_per_second: f64,
    queries_running: u64,
    limits: LimitsRow,
    refusals: Vec<RefusalRow>,
}

#[derive(Serialize)]
struct LimitsRow {
    head_series_limit: Option<u64>,
    ingestion_rate: Option<u64>,
    max_concurrent_queries: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RefusalRow {
    kind: String,
    pub reason: String,
    count: u64,
    pub last_ms: i64,
    pub message: String,
}

pub(super) async fn show(
    request: HttpRequest,
    edge: web::Data<OverviewEdge>,
) -> Result<HttpResponse, Failure> {
    let asked = edge.asked(&request)?;
    let slot = edge.slot(&asked).await;
    let gathered = edge.reporter.gather_usage(&asked.scope).await;
    edge.into_inner().respond(slot, move |edge| answer(edge, &asked, gathered)).await
}

fn answer(edge: &OverviewEdge, asked: &Asked, gathered: Gathered<UsageResponse>) -> Answer {
    let state = edge.reporter.cluster.state();
    let routed = state.routes.keys().chain(state.file_routes.names.values().flatten());
    let routed = routed.filter_map(|name| seen(&asked.scope, name));
    let known = routed.chain(asked.scope.named().cloned());
    let mut sums: BTreeMap<_, _> = known.map(|tenant| (tenant, TenantUsage::default())).collect();
    let mut node_loads = Vec::new();
    for (node, report) in gathered.reports {
        if asked.sees_all {
            node_loads.extend(load_of(&state, node, &report));
        }
        for mut usage in report.tenants {
            let Some(tenant) = seen(&asked.scope, &usage.tenant) else { continue };
            // After a move, the copies in the former hashring do not count for the limit.
            if state.ring_of(&tenant).is_some_and(|ring| !ring.nodes.contains(&node)) {
                usage.series = 0;
            }
            if !asked.caller.may_name(&tenant) {
                usage.refusals.iter_mut().for_each(|refusal| refusal.message.clear());
            }
            add(sums.entry(tenant).or_default(), usage);
        }
    }
    node_loads.sort_by(|a, b| a.name.cmp(&b.name));
    let coverage = edge.coverage(asked, gathered.missing);
    let rows = sums.into_iter().map(|(tenant, sum)| Row {
        tenant: tenant.to_string(),
        hashring: state.ring_name_of(&tenant).to_owned(),
        replication_factor: state.ring_of(&tenant).map_or(1, |ring| ring.replication_factor.into()),
        placement: asked.sees_all.then(|| PlacementRow::of(&state, &tenant)),
        series: sum.series,
        samples_per_second: sum.samples_per_second,
        queries_per_second: sum.queries_per_second,
        queries_running: sum.queries_running,
        limits: limits_of(edge, &tenant),
        refusals: refusal_rows(sum.refusals, coverage.time_ms),
    });
    Answer { tenants: rows.collect(), node_loads, coverage }
}

fn load_of(state: &ClusterState, node: NodeId, report: &UsageResponse) -> Option<NodeLoad> {
    let hashring = state.ring_with(node)?.name.clone();
    let member = state.members.get(&node)?;
    let owned = report.tenants.iter().filter(|usage| {
        let tenant = TenantName::new(&usage.tenant);
        usage.series > 0 && tenant.is_ok_and(|name| Role::of(state, &name, node) == Role::Owner)
    });
    Some(NodeLoad {
        name: member.name.clone(),
        hashring,
        zone: member.zone.clone(),
        tenants: owned.clone().count() as u64,
        series: owned.map(|usage| usage.series).sum(),
    })
}

pub(super) fn add(sum: &mut TenantUsage, of_node: TenantUsage) {
    sum.series += of_node.series;
    sum.samples_per_second += of_node.samples_per_second;
    sum.queries_per_second += of_node.queries_per_second;
    sum.queries_running = sum.queries_running.max(of_node.queries_running);
    for new in of_node.refusals {
        let mut known = sum.refusals.iter_mut();
        match known.find(|known| known.kind == new.kind && known.reason == new.reason) {
            Some(known) if known.age_ms <= new.age_ms => known.count += new.count,
            Some(known) => *known = Refusal { count: known.count + new.count, ..new },
            None => sum.refusals.push(new),
        }
    }
}

fn limits_of(edge: &OverviewEdge, tenant: &TenantName) -> LimitsRow {
    let of_writes = edge.limits.of(tenant);
    let of_queries = edge.limits.of_queries(tenant);
    LimitsRow {
        head_series_limit: Some(of_writes.series_max).filter(|limit| *limit < u64::MAX),
        ingestion_rate: Some(of_writes.rate_max).filter(|limit| *limit < u64::MAX),
        max_concurrent_queries: of_queries.max_concurrent_queries.filter(|limit| *limit > 0),
    }
}

pub(super) fn refusal_rows(refusals: Vec<Refusal>, now_ms: i64) -> Vec<RefusalRow> {
    let rows = refusals.into_iter().map(|Refusal { kind, reason, count, age_ms, message }| {
        RefusalRow { kind, reason, count, last_ms: now_ms.saturating_sub_unsigned(age_ms), message }
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| Reverse(row.last_ms));
    rows
}
