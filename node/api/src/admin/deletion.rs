//! Deletes a tenant, and shows what is left of it.

use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::permit::{DeleteTenant, Obstacle, Refusal};
use cluster::{ClusterState, Command};
use proto::TenantName;
use tokio::time::{Duration, Instant, sleep, timeout_at};

use super::ring::{answer, refusal};
use super::{AdminEdge, failed};
use crate::query_api::deletion::AnonymousDeletion;
use crate::responses::tenants::{DeletionRow, TenantData};
use env::server::guard::caller_of;

/// Longest wait for a fresh list of the bucket. A node that has just started gets one in a moment.
const LIST_WAIT_MAX: Duration = Duration::from_secs(5);
const LIST_CHECK_EVERY: Duration = Duration::from_millis(100);
/// Time limit for the check of the bucket's owner. The command line waits for 30 s.
const OWNER_CHECK_MAX: Duration = Duration::from_secs(15);

/// Answers with what the cluster has of the tenant. Without `dry_run` it begins the deletion.
pub async fn delete(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    if let Some(refusal) = refusal(&request, &edge) {
        return refusal;
    }
    let tenant = match TenantName::new(&path) {
        Ok(tenant) => tenant,
        Err(error) => return failed(400, &error.to_string()),
    };
    let caller = caller_of(&request);
    let allows_anyone = request.app_data::<AnonymousDeletion>().is_some_and(|flag| flag.0);
    if caller.name.is_empty() && !allows_anyone {
        let text = "deleting a tenant needs a user with the permission admin (--http.config), or \
                    --web.enable-admin-api";
        return failed(403, text);
    }
    if !caller.may_name(&tenant) {
        let text = format!("user {} may not delete {tenant}: it is not their tenant", caller.name);
        return failed(403, &text);
    }
    // A typing error in the parameter must not delete anything.
    let parameters = Vec::from_iter(query.iter().map(|(name, value)| (&**name, &**value)));
    let is_dry_run = match parameters[..] {
        [] | [("dry_run", "false")] => false,
        [("dry_run", "true")] => true,
        _ => return failed(400, "the only parameter is dry_run, with true or false"),
    };
    let state = edge.cluster.state();
    if let Err(why) = edge.check_bucket().await {
        return failed(503, &format!("the blocks of {tenant} cannot be counted: {why}"));
    }
    let lease = edge.cluster.lease();
    let Some(time_ms) = lease.cluster_time_ms().filter(|_| lease.valid()) else {
        return failed(503, "this node has no lease");
    };
    let rows = match edge.tenant_rows().await {
        Ok(rows) => rows,
        Err(error) => return failed(503, &error),
    };
    let row = rows.into_iter().find(|row| row.tenant == tenant.as_str());
    let (blocks, foreign_blocks) = edge.blocks_of(&tenant);
    let live = lease.live();
    let away = state.members.iter().filter(|(id, _)| !live.contains(id) && !state.is_lost(**id));
    let nodes = row.into_iter().flat_map(|row| row.nodes);
    let found = TenantData {
        tenant: tenant.to_string(),
        nodes: nodes.filter(|node| node.series > 0 || node.samples > 0).collect(),
        nodes_away: away.map(|(_, member)| member.name.clone()).collect(),
        blocks,
        foreign_blocks,
        owned: state.settings.owns_foreign,
        deleting: !is_dry_run,
    };
    if is_dry_run {
        return HttpResponse::Ok().json(found);
    }
    let after = state.deletions().get(tenant.as_str()).map_or(0, |last| last.number);
    let command = Command::DeleteTenant { tenant: tenant.to_string(), after, time_ms };
    tracing::warn!(%tenant, "an operator deletes a tenant");
    let outcome = edge.cluster.propose(command).await;
    edge.cluster.wait_for_others().await;
    answer(outcome, found)
}

impl AdminEdge {
    /// Checks that the list shows the bucket that a deletion would clear. Otherwise the deletion
    /// would remove blocks that the operator has not seen, or end without removing them.
    async fn check_bucket(&self) -> Result<(), String> {
        let custody = self.blocks.custody();
        let began = Instant::now();
        while self.blocks.shipping().is_some() {
            let why = match custody.check::<DeleteTenant>() {
                Err(Refusal { obstacle: Obstacle::StaleList, why }) => why,
                _ if self.cluster.state().bucket().is_some() => break,
                _ => "this node has a bucket that the cluster does not use".to_owned(),
            };
            if began.elapsed() >= LIST_WAIT_MAX {
                return Err(why);
            }
            sleep(LIST_CHECK_EVERY).await;
        }
        let checked =
            timeout_at(began + OWNER_CHECK_MAX, custody.request_permit::<DeleteTenant>()).await;
        checked
            .map_err(|_| "the bucket does not respond")?
            .map(drop)
            .map_err(|error| error.to_string())
    }

    pub(super) fn deletion_of(
        &self,
        state: &ClusterState,
        tenant: &TenantName,
    ) -> Option<DeletionRow> {
        let deletion = state.deletions().get(tenant.as_str())?;
        let is_open = deletion.ended_ms.is_none();
        let left = state.uncleared(deletion).filter(|_| is_open);
        let names = left.filter_map(|id| Some(state.members.get(&id)?.name.clone()));
        let blocks = if is_open { self.blocks_of(tenant) } else { (0, 0) };
        Some(DeletionRow {
            began_ms: deletion.began_ms,
            ended_ms: deletion.ended_ms,
            nodes_left: names.collect(),
            blocks_left: blocks.0,
            foreign_blocks_left: blocks.1,
        })
    }

    /// A tenant whose deletion waits for blocks of others.
    pub(super) fn deletion_with_foreign_blocks(&self) -> Option<TenantName> {
        let state = self.cluster.state();
        let open = state.deletions().keys().filter(|name| state.is_deleting(name));
        let mut tenants = open.filter_map(|name| TenantName::new(name).ok());
        tenants.find(|tenant| self.blocks_of(tenant).1 > 0)
    }

    /// Numbers of a tenant's blocks in the bucket: of nodes, and of others.
    fn blocks_of(&self, tenant: &TenantName) -> (usize, usize) {
        let index = self.blocks.shipping().map(|shipping| shipping.index());
        index.map_or((0, 0), |index| index.listing().count_blocks(tenant, &index.options()))
    }
}
