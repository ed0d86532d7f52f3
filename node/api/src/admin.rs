//! Health, metrics, and the administration API of the command line.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::tenants::hashrings_file::HashringsFile;
use ::tenants::roles::residents;
use ::tenants::users::{Caller, Tenants};
use actix_web::{HttpRequest, HttpResponse, web};
use blocks::Blocks;
use cluster::{Answer, Cluster, ClusterError, Command};
use env::LoadedFiles;
use env::readiness::Readiness;
use env::server::tenancy::names_tenants;
use proto::TenantName;
use read::sources::LocalReplica;
use serde_json::json;
use storage::head::Head;
use telemetry::metrics::{
    FileLabels, ListenerLabels, LiveLabels, Metrics, PeerLabels, ReplicaLabels, RingLabels,
};
use tokio::sync::watch;
use tokio::time::Duration;

use super::overview::OverviewEdge;
use crate::responses::tenants::Routed;
use crate::tenant::Tenancy;
use env::server::guard::caller_of;
use health::ClusterView;

mod bucket;
mod claim;
mod deletion;
mod endpoints;
mod files;
mod health;
mod restore;
mod retention;
mod ring;
mod snapshot;
mod status;
mod tenants;

/// How long `granary_bucket_contested` stays set after a copy has written to the bucket.
const CONTESTED_FOR: Duration = Duration::from_secs(3_600);

/// The parts of the node that the administration API shows.
pub struct AdminEdge {
    pub cluster: Cluster,
    /// Head and blocks of this node.
    pub replica: Arc<dyn LocalReplica>,
    pub head: Arc<Head>,
    /// Its blocks, on the disk and in the bucket.
    pub blocks: Arc<Blocks>,
    pub readiness: Arc<Readiness>,
    pub metrics: Arc<Metrics>,
    /// What to show of the files that this node has read.
    pub loaded: watch::Receiver<LoadedFiles>,
    /// The routes that this node's file asks for.
    pub hashrings_file: Arc<HashringsFile>,
    pub node_name: String,
    pub hashring: String,
    /// How a request names its tenants.
    pub tenancy: Tenancy,
}

/// Mounts health, metrics and administration.
pub fn configure(config: &mut web::ServiceConfig) {
    for method in [web::get, web::head] {
        config.route("/-/healthy", method().to(healthy)).route("/-/ready", method().to(ready));
    }
    config
        .route("/-/reload", web::post().to(files::reload))
        .route("/metrics", web::get().to(metrics))
        .route("/api/v1/granary/ring", web::get().to(ring::show))
        .route("/api/v1/granary/ring/{hashring}", web::post().to(ring::set))
        .route("/api/v1/granary/ring/{hashring}/accept-loss", web::post().to(ring::accept_loss))
        .route("/api/v1/granary/nodes/{node}/drain", web::post().to(ring::drain))
        .route("/api/v1/granary/nodes/{node}/undrain", web::post().to(ring::undrain))
        .route("/api/v1/granary/nodes/{node}/remove", web::post().to(ring::remove))
        .route("/api/v1/granary/tenants", web::get().to(tenants::list))
        .route("/api/v1/granary/tenants/{tenant}/delete", web::post().to(deletion::delete))
        .route("/api/v1/granary/tenants/{tenant}/route", web::post().to(route_tenant))
        .route("/api/v1/granary/tenants/{tenant}/unroute", web::post().to(unroute_tenant))
        .route("/api/v1/granary/bucket", web::get().to(bucket::show))
        .route("/api/v1/granary/bucket/adopt", web::post().to(bucket::adopt))
        .route("/api/v1/granary/bucket/claim", web::get().to(claim::preview))
        .route("/api/v1/granary/bucket/claim", web::post().to(bucket::claim))
        .route("/api/v1/granary/bucket/compact", web::post().to(bucket::compact))
        .route("/api/v1/granary/bucket/own", web::post().to(bucket::own))
        .route("/api/v1/granary/bucket/plan", web::get().to(bucket::plan))
        .route("/api/v1/granary/bucket/forget", web::post().to(bucket::forget))
        .route("/api/v1/granary/bucket/release", web::post().to(bucket::release))
        .route("/api/v1/granary/bucket/trash", web::get().to(bucket::trash))
        .route("/api/v1/granary/bucket/trash/keep", web::post().to(bucket::keep))
        .route("/api/v1/granary/retention/apply", web::post().to(retention::apply))
        .route("/api/v1/granary/cluster/restore", web::post().to(restore::restore))
        .route("/api/v1/granary/snapshot", web::post().to(snapshot::take))
        .route("/api/v1/granary/status", web::get().to(status::show));
}

async fn healthy() -> &'static str {
    "granary is alive.\n"
}

async fn ready(edge: web::Data<AdminEdge>) -> HttpResponse {
    match edge.readiness.check() {
        Ok(()) => {
            let view = ClusterView::of(&edge.cluster);
            let mut rings = view.state.hashrings.values().filter(|r| view.state.has_tenants(r));
            let mut routed = view.state.file_routes.rings();
            let is_writable = rings.all(|ring| view.health(ring).takes_writes)
                && routed.all(|name| view.state.hashrings.contains_key(name));
            HttpResponse::Ok()
                .insert_header(("X-Granary-Writable", is_writable.to_string()))
                .body("granary is ready.\n")
        }
        Err(reason) => {
            HttpResponse::ServiceUnavailable().body(format!("granary is not ready: {reason}\n"))
        }
    }
}

async fn metrics(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    edge.refresh_gauges();
    files::refresh_gauge(&request, &edge.metrics);
    endpoints::refresh_gauge(&request, &edge.metrics);
    if let Some(overview) = request.app_data::<web::Data<OverviewEdge>>() {
        overview.refresh_gauges();
    }
    match edge.metrics.page() {
        Ok(page) => HttpResponse::Ok()
            .content_type("application/openmetrics-text; version=1.0.0; charset=utf-8")
            .body(without_names_of_others(page, &caller_of(&request))),
        Err(error) => HttpResponse::InternalServerError().body(error.to_string()),
    }
}

/// Leaves out the lines that name metrics and labels of tenants that the caller may not read.
fn without_names_of_others(page: String, caller: &Caller) -> String {
    if caller.tenants == Tenants::All {
        return page;
    }
    let lines = page.split_inclusive('\n').filter(|line| {
        let rest = line.strip_prefix("granary_tenant_limited_metric_series{tenant=\"");
        let name = rest.map(|rest| TenantName::new(rest.split('"').next().unwrap_or_default()));
        name.is_none_or(|name| name.is_ok_and(|name| caller.may_name(&name)))
    });
    lines.collect()
}

async fn route_tenant(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
    query: web::Query<BTreeMap<String, String>>,
) -> HttpResponse {
    let Some(hashring) = query.get("hashring").cloned() else {
        return failed(400, "the parameter hashring is missing");
    };
    edge.change_route(&request, &path, Some(hashring)).await
}

async fn unroute_tenant(
    request: HttpRequest,
    edge: web::Data<AdminEdge>,
    path: web::Path<String>,
) -> HttpResponse {
    edge.change_route(&request, &path, None).await
}

fn failed(code: u16, text: &str) -> HttpResponse {
    let status = actix_web::http::StatusCode::from_u16(code)
        .unwrap_or(actix_web::http::StatusCode::INTERNAL_SERVER_ERROR);
    HttpResponse::build(status).json(json!({ "error": text }))
}

impl AdminEdge {
    /// Whether a request must see nothing of other tenants.
    pub(super) fn is_confined(&self, request: &HttpRequest) -> bool {
        self.tenancy.is_enforced_for(request) || names_tenants(request, &self.tenancy.header)
    }

    fn refresh_gauges(&self) {
        let head = self.head.stats();
        let lease = self.cluster.lease();
        self.metrics.head_series.set(head.series() as i64);
        let memory = self.head.memory();
        self.metrics.head_bytes.set(memory.bytes as i64);
        self.metrics.head_spilled_bytes.set(self.head.spilled_bytes() as i64);
        self.metrics.set_budget("head", memory.bytes, memory.bytes_max);
        self.metrics.set_tenant_series(self.head.tenant_series());
        let counted = self.head.counted_series();
        let residents = residents(&self.cluster.state(), self.cluster.node_id(), counted);
        self.metrics.set_residents(residents);
        self.metrics.head_samples_appended.set(head.appended() as i64);
        let journal = self.head.journal().stats();
        self.metrics.journal_bytes.set(journal.bytes as i64);
        if let Some(free) = self.head.disk_free_bytes() {
            self.metrics.disk_free_bytes.set(i64::try_from(free).unwrap_or(i64::MAX));
        }
        let is_contested = self.blocks.shipping().is_some_and(|shipping| {
            shipping.listings().was_contested_within(CONTESTED_FOR)
                || self.cluster.state().is_copy()
        });
        self.metrics.bucket_contested.set(is_contested.into());
        self.metrics.lease_valid.set(i64::from(lease.valid()));
        self.metrics.clock_offset.set(lease.clock_offset_ms() / 1000);
        self.metrics.peer_unreachable.clear();
        for peer in self.cluster.health().unreachable() {
            self.metrics.peer_unreachable.get_or_create(&PeerLabels { peer }).set(1);
        }
        self.metrics.raft_log_recovering.set(i64::from(self.cluster.status().is_log_recovering));
        let view = ClusterView::of(&self.cluster);
        self.metrics.members_live.set(view.live.len() as i64);
        self.metrics.members_drained.set(view.state.drained as i64);
        for live in [true, false] {
            let count = view.voters.iter().filter(|id| view.live.contains(id) == live).count();
            self.metrics.voters.get_or_create(&LiveLabels { live }).set(count as i64);
        }
        if let Some(shipping) = self.blocks.shipping() {
            self.metrics.bucket_list_age.set(shipping.listings().age().as_secs() as i64);
        }
        let shortened = self.blocks.shortened_on_disk();
        self.metrics.blocks_cut_off.set(shortened.map_or(0, |it| it.amount.bytes as i64));
        let pending = self.cluster.state().shortening_cutoffs().count();
        self.metrics.retention_rules_pending.set(pending as i64);
        self.refresh_rings(&view);
        self.refresh_files();
        self.metrics.ready.set(i64::from(self.readiness.check().is_ok()));
    }

    fn refresh_files(&self) {
        for (file, count) in self.cluster.files().count_differing() {
            let labels = FileLabels { file: file.to_owned() };
            self.metrics.files_differ.get_or_create(&labels).set(count as i64);
        }
        for (listener, ends_at) in &self.loaded.borrow().certificate_ends {
            let labels = ListenerLabels { listener };
            self.metrics.tls_certificate_expiry.get_or_create(&labels).set(*ends_at);
        }
    }

    fn refresh_rings(&self, view: &ClusterView) {
        let state = &view.state;
        self.metrics.ring_writable.clear();
        self.metrics.ring_replication_factor.clear();
        self.metrics.ring_disks_spare.clear();
        self.metrics.ring_zone_aware.clear();
        self.metrics.ring_replicas.clear();
        self.metrics.ring_loss.clear();
        for ring in state.hashrings.values() {
            let hashring = ring.name.clone();
            let labels = RingLabels { hashring: hashring.clone() };
            let health = view.health(ring);
            if state.has_tenants(ring) {
                self.metrics.ring_writable.get_or_create(&labels).set(health.takes_writes.into());
            }
            let copies = i64::from(ring.replication_factor);
            self.metrics.ring_replication_factor.get_or_create(&labels).set(copies);
            // A ring with one copy never has one to spare, which is no reason for an alert.
            if ring.read_copies() > 1 {
                self.metrics.ring_disks_spare.get_or_create(&labels).set(health.disks_spare.into());
            }
            // A ring that names no zones is not meant to survive one.
            if state.replicas(ring).any(|(_, member)| !member.zone.is_empty()) {
                let has_zones = health.why_not_zones.is_none();
                self.metrics.ring_zone_aware.get_or_create(&labels).set(has_zones.into());
            }
            self.metrics.ring_loss.get_or_create(&labels).set(i64::from(ring.loss.is_some()));
            for (_, member) in state.replicas(ring) {
                let state = member.state.as_str();
                let labels = ReplicaLabels { hashring: hashring.clone(), state };
                self.metrics.ring_replicas.get_or_create(&labels).inc();
            }
        }
    }

    /// Sends a tenant's new samples to a ring, or removes that route. Older ones stay where
    /// they are: queries ask all rings.
    async fn change_route(
        &self,
        request: &HttpRequest,
        tenant: &str,
        to: Option<String>,
    ) -> HttpResponse {
        if let Some(refusal) = ring::refusal(request, self) {
            return refusal;
        }
        let caller = caller_of(request);
        match TenantName::new(tenant) {
            Err(error) => return failed(400, &error.to_string()),
            Ok(name) if !caller.may_name(&name) => {
                let user = &caller.name;
                return failed(
                    403,
                    &format!("user {user} may not route {name}: it is not their tenant"),
                );
            }
            Ok(_) => {}
        }
        let tenant = tenant.to_owned();
        let known = self.cluster.state().routes.get(&tenant).cloned();
        let proposed = match to {
            _ if known == to => Ok(Answer::Done),
            Some(hashring) => {
                let command = Command::RouteTenant { tenant: tenant.clone(), hashring };
                self.cluster.propose(command).await
            }
            None => self.cluster.propose(Command::Unroute { tenant: tenant.clone() }).await,
        };
        match proposed {
            Ok(Answer::Done) => {
                let state = self.cluster.state();
                let (hashring, route) = state.route_of(&tenant);
                HttpResponse::Ok().json(Routed { hashring: hashring.to_owned(), route, tenant })
            }
            Ok(Answer::Refused(text)) | Err(ClusterError::Refused(text)) => failed(409, &text),
            Err(error) => failed(503, &error.to_string()),
        }
    }
}
