//! The status of a node and its cluster.

use actix_web::{HttpRequest, HttpResponse, web};
use config::millis;
use tokio::time::Instant;

use super::health::ClusterView;
use super::{AdminEdge, endpoints, files, retention, snapshot};
use crate::overview::OverviewEdge;
use crate::responses::status::{
    BlockCounts, ClusterSummary, FileRoutes, HeadSummary, MemberStatus, NodeStatus, OwnNode,
};

pub(super) async fn show(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    let snapshots = snapshot::list(&request).await;
    let members = members(&request, &edge).await;
    let mut warnings = warnings(&request, &edge).await;
    warnings.extend(snapshots.as_ref().err().cloned());
    let view = ClusterView::of(&edge.cluster);
    let state = &view.state;
    let lease = edge.cluster.lease();
    let lease_left = lease.until().map(|until| until.saturating_duration_since(Instant::now()));
    let raft = edge.cluster.status();
    let head = edge.head.stats();
    let readiness = edge.readiness.check();
    let kept_since_ms = edge.blocks.local().kept_since_ms();
    let rings = state.hashrings.values().filter(|ring| state.has_tenants(ring));
    let file = &edge.hashrings_file;
    HttpResponse::Ok().json(NodeStatus {
        node: OwnNode {
            id: edge.cluster.node_id().to_string(),
            name: edge.node_name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ready: readiness.is_ok(),
            phase: readiness.err().unwrap_or_else(|| "ready".to_owned()),
            hashring: edge.hashring.clone(),
        },
        cluster: ClusterSummary {
            id: state.cluster_id.map(|id| id.to_string()),
            leader: raft.leader.map(|id| id.to_string()),
            term: raft.term,
            applied: raft.last_applied,
            lease_valid: lease.valid(),
            lease_left_ms: millis(lease_left.unwrap_or_default()),
            cluster_time_ms: lease.cluster_time_ms(),
            members,
        },
        head: HeadSummary { series: head.series(), samples_appended: head.appended() },
        blocks: BlockCounts {
            local: edge.metrics.blocks_local.get(),
            unshipped: edge.metrics.blocks_unshipped.get(),
            kept_since_ms: (kept_since_ms != i64::MAX).then_some(kept_since_ms.max(0)),
        },
        bucket: edge.blocks.shipping().map(|shipping| shipping.listings().status()),
        hashrings: rings.map(|ring| (ring.name.clone(), view.health(ring))).collect(),
        routes: file.routes().map(|_| FileRoutes { waits: file.problem(state) }),
        refused_files: files::refused(&request, &edge),
        warnings,
        endpoints: endpoints::shown(&request),
        snapshots: snapshots.unwrap_or_default(),
    })
}

async fn members(request: &HttpRequest, edge: &AdminEdge) -> Vec<MemberStatus> {
    let has_resources = request.query_string().split('&').any(|it| it == "resources=true");
    let mut resources = match request.app_data::<web::Data<OverviewEdge>>() {
        Some(overview) if has_resources => Some(overview.reporter.gather_resources().await),
        _ => None,
    };
    let ClusterView { state, live, .. } = ClusterView::of(&edge.cluster);
    let files = edge.cluster.files();
    let members = state.members.iter().map(|(id, member)| MemberStatus {
        id: id.to_string(),
        name: member.name.clone(),
        address: member.address.clone(),
        hashring: member.hashring.clone(),
        state: member.state.as_str().to_owned(),
        live: live.contains(id),
        files: files.of(*id).clone(),
        resources: resources.as_mut().map(|all| all.remove(id)),
    });
    members.collect()
}

async fn warnings(request: &HttpRequest, edge: &AdminEdge) -> Vec<String> {
    let state = edge.cluster.state();
    let mut warnings = edge.cluster.health().warnings();
    warnings.extend(edge.blocks.shipping().and_then(|shipping| shipping.listings().warning()));
    warnings.extend(state.hashrings.values().filter(|ring| ring.loss.is_some()).map(|ring| {
        format!("hashring {} may have lost samples: see `granary ring show`", ring.name)
    }));
    warnings.extend(files::issuer_warnings(request));
    warnings.extend(endpoints::warnings(request));
    warnings.extend(retention::warnings(request, edge));
    warnings.extend(retention::idle_rules(request, edge).await);
    warnings
}
