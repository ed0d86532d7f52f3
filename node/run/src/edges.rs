//! Puts together the entry for writes, and the HTTP edges.

use std::sync::Arc;

use actix_web::web;
use actors::Services;
use api::admin::AdminEdge;
use api::overview::OverviewEdge;
use api::peer::replicas::ClusterReplicas;
use api::peer::reports::Reporter;
use api::profile::ProfilerDirectory;
use api::query_api::rules::RulesApi;
use api::query_api::{QueryApi, deletion, rules_config};
use api::tenant::Tenancy;
use api::{admin, assets, login, otlp, overview, profile, query_api, receive, startup};
use blocks::Blocks;
use blocks::snapshot::{Directory, Snapshots};
use cluster::Cluster;
use env::error::NodeError;
use env::server::apps::{HttpApp, HttpServing};
use env::server::prefix::Prefixes;
use journal::Blocking;
use proto::{MatchOp, Matcher};
use read::sources::LocalReplica;
use read::sources::endpoints::Endpoints;
use read::sources::restarts::Restarts;
use read::{Admission, Querier};
use ruler::Ruler;
use storage::head::{Head, ReplayProgress};
use telemetry::metrics::ShownLimits;
use tenants::fair_budget::FairBudget;
use tenants::limits::TenantLimits;
use tenants::quota::Quota;
use write::alias::Aliases;
use write::joined_batches::Joining;
use write::lanes::Lanes;
use write::membership::ClusterRouting;
use write::router::{Router, RouterOptions};
use write::{Ingester, SentMetadata};

use super::{Start, millis};

/// HTTP workers of the query and admin edge.
const ADMIN_WORKERS: usize = 2;
/// Writes that may be parsed at a time, for each core: two, since the thread of one may be busy.
const PARSING_PER_CORE: u64 = 2;
/// A call to a peer takes at most this share of a request's time.
const PEER_CALL_SHARE: f64 = 0.9;

/// What the HTTP edges are made of.
pub(super) struct Edges {
    pub(super) cluster: Cluster,
    pub(super) head: Arc<Head>,
    pub(super) blocks: Arc<Blocks>,
    pub(super) lanes: Option<Lanes>,
    pub(super) replica: Arc<dyn LocalReplica>,
    pub(super) admission: Admission,
    pub(super) blocking: Blocking,
    pub(super) quota: Arc<Quota>,
    pub(super) restarts: Arc<Restarts>,
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) snapshots: Arc<Snapshots>,
}

/// Stops apps at once.
pub(super) async fn stop_all(servers: &mut Vec<Box<dyn HttpServing>>) {
    for server in std::mem::take(servers) {
        server.stop(false).await;
    }
}

impl Start {
    /// Answers on both ports while the node starts.
    pub(super) fn serve_starting(
        &self,
        progress: &ReplayProgress,
    ) -> Result<Vec<Box<dyn HttpServing>>, NodeError> {
        let app = startup::app(self.guard.clone(), progress.clone()).counted(self.metrics.clone());
        let app = app.like_mimir(self.header_for_mimir());
        let http = app.clone().shared_with(self.origins()?).below(self.prefixes());
        let http = self.listeners.http.serve(http)?;
        Ok(vec![
            http,
            self.listeners.write.serve(app.for_writes(&self.config.receive.tenant_header))?,
        ])
    }

    fn header_for_mimir(&self) -> Option<&str> {
        self.config.accepts_mimir.then_some(&self.config.receive.tenant_header)
    }

    fn prefixes(&self) -> Prefixes {
        Prefixes::new(&self.config.query.route_prefix, &self.config.query.external_prefix)
    }

    fn origins(&self) -> Result<Option<Matcher>, NodeError> {
        let pattern = self.config.query.cors_origin.as_deref();
        let origins = pattern.map(|pattern| Matcher::new("origin", MatchOp::Regex, pattern));
        origins
            .transpose()
            .map_err(|error| NodeError::Config(format!("--web.cors.origin: {error}")))
    }

    /// Starts the HTTP edges on the node's listeners.
    pub(super) fn serve_http(
        &self,
        edges: &Edges,
        ingester: Option<Arc<Ingester>>,
        querier: Arc<Querier>,
        reporter: Arc<Reporter>,
        ruler: Arc<Ruler>,
    ) -> Result<Vec<Box<dyn HttpServing>>, NodeError> {
        let query = web::Data::new(QueryApi::over(querier.clone()));
        let querier = web::Data::from(querier);
        let default_tenant = self.config.receive.default_tenant.clone();
        let rules = web::Data::new(RulesApi { ruler, reporter: reporter.clone(), default_tenant });
        let admin_edge = web::Data::new(self.admin_edge(edges));
        let overview = web::Data::new(OverviewEdge::new(
            reporter,
            edges.blocks.clone(),
            self.env.limits.clone(),
            self.env.clock.clone(),
            admin_edge.tenancy.clone(),
        ));
        let profiler = web::Data::new(ProfilerDirectory(self.config.tsdb.path.join("profiler")));
        let flags = web::Data::new(query_api::status::ShownFlags::of(&self.config));
        let allows_anyone = self.config.has_admin_api;
        let reloads = self.reloads.clone();
        let guard = web::Data::from(self.guard.clone());
        let endpoints = edges.endpoints.clone();
        let snapshots = edges.snapshots.clone();
        let ingester = ingester.map(web::Data::from);
        let for_users = ingester.clone();
        let tenant_label = receive::TenantLabel(self.config.receive.tenant_label.clone());
        let http = HttpApp::new(self.guard.clone(), move |config| {
            if let Some(ingester) = &for_users {
                config.app_data(ingester.clone());
            }
            if let Some(reloads) = &reloads {
                config.app_data(reloads.clone());
            }
            config
                .app_data(tenant_label.clone())
                .app_data(query.clone())
                .app_data(querier.clone())
                .app_data(admin_edge.clone())
                .app_data(overview.clone())
                .app_data(rules.clone())
                .app_data(profiler.clone())
                .app_data(flags.clone())
                .app_data(guard.clone())
                .app_data(endpoints.clone())
                .app_data(snapshots.clone())
                .app_data(deletion::AnonymousDeletion(allows_anyone))
                .configure(query_api::configure_evaluation)
                .configure(query_api::backfill::configure)
                .configure(deletion::configure)
                .configure(profile::configure)
                .configure(rules_config::configure)
                .configure(admin::configure)
                .configure(overview::configure)
                .configure(assets::configure)
                .configure(login::configure)
                .configure(receive::configure_for_users)
                .configure(query_api::configure);
        });
        let http = http.workers(ADMIN_WORKERS).compressed().shared_with(self.origins()?);
        let otlp_file = web::Data::from(self.env.otlp.clone());
        let write = match ingester {
            Some(edge) => HttpApp::new(self.guard.clone(), move |config| {
                config.app_data(edge.clone()).configure(receive::configure);
                config.app_data(otlp_file.clone()).configure(otlp::configure);
            }),
            None => HttpApp::new(self.guard.clone(), receive::configure_without_role).workers(1),
        };
        let http = http.below(self.prefixes()).kept_alive_while(self.readiness.clone());
        let write = write.kept_alive_while(self.readiness.clone());
        let [http, write] = [http, write].map(|app| app.like_mimir(self.header_for_mimir()));
        Ok(vec![
            self.listeners.http.serve(http.counted(self.metrics.clone()))?,
            self.listeners.write.serve(
                write.for_writes(&self.config.receive.tenant_header).counted(self.metrics.clone()),
            )?,
        ])
    }

    pub(super) fn show_limits(&self) {
        let limits = self.env.limits.clone();
        self.metrics.show_limits(Box::new(move |tenant| {
            let TenantLimits { series_max, rate_max, .. } = limits.of(tenant);
            ShownLimits { series_max, rate_max }
        }));
    }

    pub(super) fn reporter(&self, edges: &Edges, ruler: Arc<Ruler>) -> Arc<Reporter> {
        let shipping = edges.blocks.shipping().cloned();
        Arc::new(Reporter {
            cluster: edges.cluster.clone(),
            head: edges.head.clone(),
            local: edges.blocks.local().clone(),
            meter: Arc::new(self.meter(edges)),
            waiting: Box::new(move || Some(shipping.as_ref()?.waiting())),
            groups: Box::new(move |scope| ruler.report_groups(scope)),
            metrics: self.metrics.clone(),
            blocking: edges.blocking.clone(),
            tenant_label: self.config.receive.tenant_label.clone(),
        })
    }

    pub(super) fn ingester(&self, edges: &Edges) -> Option<Ingester> {
        edges.lanes.as_ref()?;
        let receive = &self.config.receive;
        let routing = Arc::new(ClusterRouting::new(
            edges.cluster.clone(),
            millis(receive.accept_age),
            millis(receive.accept_ahead),
        ));
        let replicas = Arc::new(ClusterReplicas {
            cluster: edges.cluster.clone(),
            lanes: edges.lanes.clone(),
            deadline: receive.request_timeout.mul_f64(PEER_CALL_SHARE),
            metrics: self.metrics.clone(),
        });
        let aliases = Arc::new(Aliases::default());
        let options = RouterOptions {
            fallback_after: receive.fallback_after,
            request_timeout: receive.request_timeout,
            head_bytes_max: self.config.head.bytes_max,
        };
        let handle = tokio::runtime::Handle::current();
        let replicas = Arc::new(Joining::new(replicas, edges.cluster.node_id(), handle.clone()));
        let router = Router::new(routing.clone(), replicas, aliases.clone(), options, handle);
        Some(Ingester {
            router,
            routing,
            aliases,
            sent_metadata: SentMetadata::default(),
            adds_start_zeros: receive.start_timestamps,
            quota: edges.quota.clone(),
            tenant_header: receive.tenant_header.clone(),
            default_tenant: receive.default_tenant.clone(),
            request_bytes_max: receive.request_bytes_max as usize,
            decoded_bytes_max: receive.decoded_bytes_max as usize,
            budget: FairBudget::with_reserve(receive.inflight_bytes_max),
            parsing: FairBudget::new(PARSING_PER_CORE * self.env.threads.cores() as u64),
            readiness: self.readiness.clone(),
            metrics: self.metrics.clone(),
        })
    }

    pub(super) async fn snapshots(&self, services: &Services) -> Arc<Snapshots> {
        let snapshots = Snapshots {
            cluster: services.cluster.clone(),
            head: services.head.clone(),
            blocks: services.blocks.clone(),
            damage: services.damage.clone(),
            threads: self.env.threads.clone(),
            directory: Directory::new(self.env.files.clone(), &self.config.tsdb.path),
            runtime: tokio::runtime::Handle::current(),
            running: tokio::sync::Mutex::default(),
        };
        snapshots.remove_unfinished().await;
        Arc::new(snapshots)
    }

    fn admin_edge(&self, edges: &Edges) -> AdminEdge {
        let header = self.config.receive.tenant_header.clone();
        AdminEdge {
            cluster: edges.cluster.clone(),
            replica: edges.replica.clone(),
            head: edges.head.clone(),
            blocks: edges.blocks.clone(),
            readiness: self.readiness.clone(),
            metrics: self.metrics.clone(),
            loaded: self.env.loaded.clone(),
            hashrings_file: self.env.hashrings.clone(),
            node_name: self.config.node_name.clone(),
            hashring: self.config.hashring.clone(),
            tenancy: Tenancy { header, is_enforced: self.config.query.enforce_tenancy },
        }
    }
}
