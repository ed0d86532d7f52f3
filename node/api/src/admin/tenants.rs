//! The list of tenants, with what each node holds of them.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use client::peers::client_of;
use env::server::tenancy::Named;
use futures::future::join_all;
use proto::rpc::TenantsRequest;
use proto::{NodeId, TenantName};
use storage::head::TenantStats;
use tenants::roles::{PlacementRow, Role};
use tenants::users::Permission;
use tokio::time::timeout;

use super::{AdminEdge, caller_of, failed};
use crate::responses::tenants::{TenantOnNode, TenantRow};

/// Time limit for the answer of a peer.
const PEER_DEADLINE: Duration = Duration::from_secs(5);

pub(super) async fn list(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    let header = &edge.tenancy.header;
    let only = match Named::of_request(&request, header) {
        Ok(named) if edge.tenancy.misses_header(&request, &named) => {
            return failed(401, &format!("the header {header} must name a tenant"));
        }
        Ok(named) => named.tenants,
        Err(error) => return failed(400, &error.to_string()),
    };
    match edge.tenant_rows().await {
        Ok(mut rows) => {
            let caller = caller_of(&request);
            let sees_all = caller.may(Permission::Admin);
            rows.retain(|row| {
                let tenant = TenantName::new(&row.tenant).ok();
                let is_own = tenant.as_ref().is_some_and(|it| caller.may_name(it));
                let is_asked =
                    only.as_ref().is_none_or(|only| tenant.is_some_and(|it| only.contains(&it)));
                (sees_all || is_own) && is_asked
            });
            HttpResponse::Ok().json(rows)
        }
        Err(error) => failed(503, &error),
    }
}

impl AdminEdge {
    /// Series and samples of every tenant on every node that answers.
    pub(super) async fn tenant_rows(&self) -> Result<Vec<TenantRow>, String> {
        let state = self.cluster.state();
        let own = self.cluster.node_id();
        let mut counts: BTreeMap<TenantName, BTreeMap<NodeId, (u64, u64)>> = BTreeMap::new();
        let others = state.members.keys().copied().filter(|id| *id != own);
        let answers = join_all(others.map(|id| self.ask_tenants(id))).await;
        let blocking = self.replica.blocking();
        let replica = self.replica.clone();
        let own_stats = blocking.run(move || replica.tenant_stats()).await;
        let own_stats = own_stats.ok_or("this node's tenants were not counted")?;
        let own_stats = own_stats.map_err(|error| error.to_string())?;
        let all = answers.into_iter().chain([(own, own_stats)]);
        for (id, stats) in all {
            for TenantStats { tenant, series, samples } in stats {
                counts.entry(tenant).or_default().insert(id, (series, samples));
            }
        }
        // A routed name without samples is often a misspelt one.
        let routed = state.routes.keys().chain(state.file_routes.names.values().flatten());
        let named = routed.chain(state.deletions().keys());
        let named = named.filter_map(|name| TenantName::new(name).ok());
        let in_bucket = self.blocks.shipping().map(|shipping| shipping.index().tenants());
        for tenant in named.chain(in_bucket.unwrap_or_default()) {
            counts.entry(tenant).or_default();
        }
        let mut rows = Vec::new();
        for (tenant, mut held) in counts {
            let (hashring, route) = state.route_of(tenant.as_str());
            let deletion = self.deletion_of(&state, &tenant);
            // A spare usually holds nothing.
            if let Some(placement) = state.placement(hashring, tenant.as_str())
                && !held.is_empty()
            {
                placement.nodes().iter().for_each(|id| _ = held.entry(*id).or_default());
            }
            let nodes = held.into_iter().map(|(id, (series, samples))| TenantOnNode {
                id: id.to_string(),
                name: state.members.get(&id).map(|m| m.name.clone()).unwrap_or_default(),
                series,
                samples,
                role: Role::of(&state, &tenant, id).as_str().to_owned(),
            });
            rows.push(TenantRow {
                tenant: tenant.to_string(),
                hashring: hashring.to_owned(),
                route,
                nodes: nodes.collect(),
                placement: PlacementRow::of(&state, &tenant),
                deletion,
            });
        }
        Ok(rows)
    }

    /// The tenants of a peer; none if it does not answer.
    async fn ask_tenants(&self, id: NodeId) -> (NodeId, Vec<TenantStats>) {
        let Some(client) = client_of(&self.cluster, id) else { return (id, Vec::new()) };
        let call = self.cluster.call(id, |header| {
            let mut client = client.clone();
            async move { client.tenants(TenantsRequest { header: Some(header) }).await }
        });
        let answer = timeout(PEER_DEADLINE, call).await;
        let Ok(Ok(response)) = answer else {
            tracing::warn!(node = %id, "node did not say which tenants it holds");
            return (id, Vec::new());
        };
        let mut tenants = Vec::new();
        for stats in response.into_inner().tenants {
            if let Ok(tenant) = TenantName::new(&stats.tenant) {
                tenants.push(TenantStats { tenant, series: stats.series, samples: stats.samples });
            }
        }
        (id, tenants)
    }
}
