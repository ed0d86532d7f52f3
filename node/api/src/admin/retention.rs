//! Warns of what a shorter retention deletes, and ends its wait.

use std::collections::BTreeSet;
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use cluster::Answer;
use cluster::state::{ExpiryChange, RetentionRule};
use proto::TenantName;
use proto::labels::METRIC_NAME;
use read::sources::TimeRange;
use read::{EndpointReach, ReaderKind};
use read::{Querier, TenantScope};
use serde_json::json;
use tenants::users::Tenants;
use tokio::time::timeout;

use super::ring::{answer, refusal};
use super::{AdminEdge, failed};
use crate::query_api::QueryApi;
use crate::responses::bucket::ExpiredBlocks;
use env::server::guard::caller_of;

/// The status must respond while nodes are down.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(1);
const RECENT_MS: i64 = 3_600_000;

pub(super) fn warnings(request: &HttpRequest, edge: &AdminEdge) -> Vec<String> {
    let names_tenants = !edge.is_confined(request);
    let of_blocks = match edge.blocks.compactor() {
        Some(compactor) => compactor.retention_warnings(names_tenants),
        None => Vec::from_iter(edge.blocks.shortened_on_disk().map(|it| it.warning())),
    };
    [of_blocks, edge.blocks.cutoff_warnings(sees_rules(request, edge))].concat()
}

/// Selectors have the names of a tenant's metrics, which the administrator of another must not see.
fn sees_rules(request: &HttpRequest, edge: &AdminEdge) -> bool {
    !edge.is_confined(request) && caller_of(request).tenants == Tenants::All
}

/// With a typo in its selector, a rule that should keep series leaves them to a shorter one.
pub(super) async fn idle_rules(request: &HttpRequest, edge: &AdminEdge) -> Vec<String> {
    let api = request.app_data::<web::Data<QueryApi>>();
    let api = api.filter(|_| sees_rules(request, edge));
    let Some(api) = api else { return Vec::new() };
    let state = edge.cluster.state();
    let mut idle = BTreeSet::new();
    let search = async {
        let pending = BTreeSet::from_iter(state.shortening_cutoffs().map(|(tenant, _)| tenant));
        let mut spared = Vec::from_iter(state.sparing_rules().enumerate());
        // The time may not be enough for all tenants, and these can still withdraw a typo.
        spared.sort_by_key(|(_, (tenant, _))| !pending.contains(tenant));
        for (at, (tenant, rule)) in &spared {
            idle.extend(
                is_idle(&api.querier, tenant, rule, RECENT_MS).await.filter(|it| *it).map(|_| *at),
            );
        }
        // A rule may keep series that are rare or have ended. That is no reason for a warning,
        // except while a shortening can still be withdrawn.
        for (at, (tenant, rule)) in spared {
            if idle.contains(&at)
                && !pending.contains(tenant)
                && is_idle(&api.querier, tenant, rule, i64::MAX).await == Some(false)
            {
                idle.remove(&at);
            }
        }
    };
    timeout(SEARCH_TIME_MAX, search).await.ok();
    let found = state.sparing_rules().enumerate().filter(|(at, _)| idle.contains(at));
    let lines = found.map(|(_, (tenant, rule))| {
        format!(
            "the retention rule {:.200} of tenant {tenant} matches no series of the last hour. If \
             that is a typo, a later rule erases what it should keep",
            rule.selector()
        )
    });
    lines.collect()
}

async fn is_idle(
    querier: &Querier,
    tenant: &str,
    rule: &RetentionRule,
    age_ms: i64,
) -> Option<bool> {
    let mut options = querier.options(TenantScope::Only([TenantName::new(tenant).ok()?].into()));
    options.partial_response = false;
    options.reader = ReaderKind::Maintenance;
    options.reach = EndpointReach::Nowhere;
    let end_ms = querier.parts.clock.now_ms();
    let times = TimeRange { start_ms: end_ms - age_ms, end_ms };
    let running = querier.admit(options).await.ok()?;
    let selectors = vec![rule.compile()?];
    Some(running.label_values(METRIC_NAME, &selectors, times).await.ok()?.items.is_empty())
}

/// Responds with what has expired. Without `dry_run` the nodes then delete it.
pub(super) async fn apply(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    query: web::Query<Vec<(String, String)>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let mut is_dry_run = false;
    let mut previewed = None;
    for (name, value) in query.iter() {
        match (name.as_str(), value.as_str()) {
            ("dry_run", "true") => is_dry_run = true,
            ("dry_run", "false") => {}
            ("checksum", checksum) => previewed = Some(checksum),
            // A typing error in a parameter must not delete anything.
            _ => {
                return failed(400, "the parameters are dry_run, with true or false, and checksum");
            }
        }
    }
    let blocks = edge.blocks.clone();
    let (confirmation, in_bucket) =
        match edge.replica.blocking().run(move || blocks.confirmable()).await {
            Some(Ok(found)) => found,
            Some(Err(why)) => return failed(409, &format!("nothing can be deleted now: {why}")),
            None => return failed(503, "the node is stopping"),
        };
    let shown =
        json!([confirmation.disks_ms, confirmation.checksum, confirmation.blocks]).to_string();
    let checksum = format!("{:016x}", proto::SeriesId::of(shown.as_bytes(), 0).0 as u64);
    if previewed.is_some_and(|previewed| previewed != checksum) {
        let text = "a retention or the expired data has changed since the preview, so nothing was \
            deleted: try again";
        return failed(409, text);
    }
    let snapshots = super::snapshot::list(&request).await.unwrap_or_default();
    let found = ExpiredBlocks {
        applied: !is_dry_run,
        checksum,
        tenants: in_bucket.tenants,
        blocks_left: in_bucket.blocks_left,
        disk: edge.blocks.shortened_on_disk().map(|it| it.amount),
        snapshots,
        disk_retention_ms: confirmation.disks_ms.clone(),
        has_pending_rules: edge.cluster.state().shortening_cutoffs().next().is_some(),
    };
    if is_dry_run {
        return HttpResponse::Ok().json(found);
    }
    let changed = edge.cluster.change_expiry(ExpiryChange::Confirm(confirmation)).await;
    if matches!(changed, Ok(Answer::Done)) {
        tracing::warn!(audit = true, found = %json!(found), "an operator ends the wait of expired blocks");
    }
    answer(changed, found)
}
