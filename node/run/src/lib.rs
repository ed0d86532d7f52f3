//! A node's life: start leaves first, serve, stop edges first.

use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actors::root::{Actors, Handles};
use actors::{Services, Times, cut, replication, settings};
use api::peer::links::Links;
use api::peer::service::{PeerParts, PeerService};
use api::thanos::{StoreApi, ThanosServer};
use blocks::Blocks;
use blocks::shipping::{OpenBucket, open_bucket_from};
use blocks::snapshot;
use cluster::{Cluster, ClusterDeps};
use config::{Config, RuleObjectsConfig, millis, retention_ms};
use env::error::NodeError;
use env::readiness::Readiness;
use env::server::apps::{HttpListener, HttpServing};
use env::server::guard::Guard;
use env::{Env, GrpcListener, Incoming, Kubernetes, LoadedFiles, Reloads, run_blocking};
use futures::future::LocalBoxFuture;
use proto::maps::FixedHasher;
use read::context::cpu_quota::CpuQuotas;
use read::sources::endpoints::Endpoints;
use read::sources::endpoints::file::EndpointsFile;
use read::sources::restarts::Restarts;
use read::{Admission, Querier};
use ruler::RulerThread;
use storage::cut::CutPolicy;
use storage::damage::JournalDamage;
use storage::head::{Head, ReplayProgress};
use telemetry::metrics::Metrics;
use telemetry::tracking;
use tenants::fair_budget::FairBudget;
use tenants::quota::{Quota, Usage};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use write::Ingester;
use write::lanes::{LaneReader, Lanes};
use write::ownership::OwnedQuota;

mod edges;
mod head;
mod options;
pub mod process;
mod readers;

use edges::{Edges, stop_all};
use options::{cluster_options, node_settings};

/// Samples of a late part that make it due at once.
const LATE_SAMPLES_MAX: u64 = 10_000_000;

pub struct Node {
    /// Where the admin and query edge listens.
    pub http_address: SocketAddr,
    /// Where the gRPC edge listens.
    pub grpc_address: SocketAddr,
    /// Where the write edge listens.
    pub write_address: SocketAddr,
    /// Where Thanos' StoreAPI listens, if it is on.
    pub thanos_address: Option<SocketAddr>,
    cluster: Cluster,
    head: Arc<Head>,
    blocks: Arc<Blocks>,
    damage: Arc<JournalDamage>,
    readiness: Arc<Readiness>,
    ingester: Option<Arc<Ingester>>,
    querier: Arc<Querier>,
    ruler: RulerThread,
    actors: Actors,
    servers: Vec<Box<dyn HttpServing>>,
    thanos: Option<ThanosServer>,
    fatal: mpsc::UnboundedReceiver<String>,
    /// They fetch keys, watch endpoints and save read statistics, and end when this is dropped.
    _tasks: JoinSet<()>,
}

/// Where the node is reached; the connections of other nodes are handed on separately.
struct Listeners {
    http: Arc<dyn HttpListener>,
    grpc_address: SocketAddr,
    write: Arc<dyn HttpListener>,
}

impl Node {
    /// Starts a node. It answers `/-/healthy` at once and gets ready in the background.
    pub async fn start(config: Config, env: Env) -> Result<Node, NodeError> {
        let endpoints = EndpointsFile::open(&config).map_err(NodeError::Config)?;
        Node::start_with_reloads(config, env, None, Arc::new(endpoints)).await
    }

    /// Starts a node in a process that reloads the operator's files. An `async fn` is compiled in
    /// each crate that polls it, so the box keeps callers from compiling the whole node again.
    pub(crate) fn start_with_reloads(
        config: Config,
        env: Env,
        reloads: Option<Reloads>,
        endpoints: Arc<EndpointsFile>,
    ) -> LocalBoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(Node::listen_and_start(config, env, reloads, endpoints))
    }

    async fn listen_and_start(
        config: Config,
        env: Env,
        reloads: Option<Reloads>,
        endpoints: Arc<EndpointsFile>,
    ) -> Result<Node, NodeError> {
        let listen = env.listen.clone();
        let kubernetes = config.rule_objects.is_enabled.then(|| listen.kubernetes()).transpose();
        let kubernetes =
            kubernetes.map_err(|why| NodeError::Config(format!("--rules.kubernetes: {why}")))?;
        let address = config.http_address;
        let http = listen.http(address).await.map_err(refused(address, "--http-address"))?;
        let address = config.grpc_address;
        let grpc = listen.grpc(address).await.map_err(refused(address, "--grpc-address"))?;
        let address = config.remote_write_address;
        let write =
            listen.http(address).await.map_err(refused(address, "--remote-write.address"))?;
        let mut thanos = None;
        if let Some(address) = config.thanos_address {
            let listener = listen.client_grpc(address).await;
            thanos = Some(listener.map_err(refused(address, "--thanos.address"))?);
        }
        let GrpcListener { address: grpc_address, incoming } = grpc;
        let listeners = Listeners { http, grpc_address, write };
        let progress = ReplayProgress::default();
        let start = Start { reloads, kubernetes, ..Start::new(config, env, listeners) };
        let mut early = start.serve_starting(&progress)?;
        let started = start.run(incoming, thanos, endpoints, progress, &mut early).await;
        stop_all(&mut early).await;
        started
    }

    /// Waits until something fails that the node must not survive.
    pub async fn failed(&mut self) -> String {
        tokio::select! {
            Some(text) = self.fatal.recv() => text,
            text = self.actors.failed() => text,
        }
    }

    /// The entry for writes; `None` without the role `receive`.
    pub fn ingester(&self) -> Option<&Arc<Ingester>> {
        self.ingester.as_ref()
    }

    pub fn querier(&self) -> &Arc<Querier> {
        &self.querier
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn head(&self) -> &Arc<Head> {
        &self.head
    }

    /// Its blocks, on the disk and in the bucket.
    pub fn blocks(&self) -> &Arc<Blocks> {
        &self.blocks
    }

    /// What the journal lacks.
    pub fn damage(&self) -> &Arc<JournalDamage> {
        &self.damage
    }

    /// Whether the node serves, or why not.
    pub fn ready(&self) -> Result<(), String> {
        self.readiness.check()
    }

    /// The source of [`Node::ready`], for callers that poll it.
    pub fn readiness(&self) -> &Arc<Readiness> {
        &self.readiness
    }

    /// Finishes what is in flight, syncs, and stops. The node stays in its ring.
    pub async fn stop(self, grace: Duration) {
        self.readiness.stop();
        self.cluster.report_readiness(false);
        self.ruler.stop().await;
        let edges = futures::future::join_all(self.servers.iter().map(|s| s.stop(true)));
        let thanos = futures::future::join_all(self.thanos.map(ThanosServer::stop));
        let edges = futures::future::join(edges, thanos);
        if tokio::time::timeout(grace, edges).await.is_err() {
            tracing::warn!("requests were still in flight after --http-grace-period");
        }
        self.readiness.close();
        let parts = &self.querier.parts;
        let saved = readers::save_reads(&parts.metrics, &parts.blocking);
        // A disk that hangs must not keep the node from stopping.
        let _ = tokio::join!(self.actors.stop(grace), tokio::time::timeout(grace, saved));
        tracing::info!("stopped");
    }
}

/// The error of a listener that was not to be had.
fn refused(address: SocketAddr, flag: &'static str) -> impl FnOnce(std::io::Error) -> NodeError {
    move |source| NodeError::Listen { address: address.to_string(), flag, source }
}

/// Tells the cluster which files this node has read, whenever they change.
async fn report_files(
    mut loaded: watch::Receiver<LoadedFiles>,
    objects: RuleObjectsConfig,
    cluster: Cluster,
) {
    loop {
        let files = loaded.borrow_and_update().clone();
        cluster.report_files(files.with_rule_objects(&objects).hashes);
        if loaded.changed().await.is_err() {
            return;
        }
    }
}

/// A node on its way up.
struct Start {
    config: Config,
    env: Env,
    listeners: Listeners,
    metrics: Arc<Metrics>,
    readiness: Arc<Readiness>,
    guard: Arc<Guard>,
    reloads: Option<Reloads>,
    kubernetes: Option<Arc<dyn Kubernetes>>,
}

impl Start {
    fn new(config: Config, env: Env, listeners: Listeners) -> Start {
        let readiness = Arc::new(Readiness::starting("starting"));
        let is_local = config.http_address.ip().is_loopback() && !config.http_anonymous;
        let header = config.receive.tenant_header.clone();
        let guard = Guard::new(env.users.clone(), env.threads.blocking(), is_local, header);
        let metrics = Arc::new(Metrics::default());
        let guard = Arc::new(guard.for_issuers(env.clock.clone(), &metrics));
        metrics.memory_limit.set(config.memory_bytes as i64);
        metrics.tracker.configure(tracking::Settings {
            node: config.node_name.clone(),
            first_id: FixedHasher::default().hash_one(("queries", env.seed)),
            started_ms: env.clock.now_ms(),
            slow: config.slow_query,
        });
        Start { config, env, listeners, metrics, readiness, guard, reloads: None, kubernetes: None }
    }

    async fn run(
        self,
        incoming: Incoming,
        thanos: Option<GrpcListener>,
        endpoints: Arc<EndpointsFile>,
        progress: ReplayProgress,
        early: &mut Vec<Box<dyn HttpServing>>,
    ) -> Result<Node, NodeError> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.env.users.clone().keep_keys_current(
            self.env.files.clone(),
            self.env.threads.blocking(),
            self.config.tsdb.path.join("issuers"),
        ));
        let grpc_address = self.listeners.grpc_address;
        let http_address = self.listeners.http.address();
        let write_address = self.listeners.write.address();
        let bucket = open_bucket_from(&self.config, &self.config.bucket_file, &self.env)?;
        let bucket = bucket.map(|bucket| bucket.counted(self.metrics.clone()));
        let cluster = self.open_cluster(grpc_address, http_address, bucket.as_ref()).await?;
        cluster.report_readiness(false);
        snapshot::check_start(&self.config, &self.env, cluster.is_new()).await?;
        self.guard.follow(cluster.clone());
        let endpoints =
            Endpoints::start(&self.config, &self.env, &cluster, endpoints, &mut tasks).await;
        let own = node_settings(&self.config);
        settings::check_start(&cluster, &own, self.config.roles.receive)
            .map_err(NodeError::Config)?;
        if bucket.is_none() {
            // The retention raises this, as far as it trusts the clock.
            cluster.limit_expiry(0);
        }
        let restarts = Arc::new(Restarts::new(&cluster, self.env.clock.now_ms()));
        let peer_service = Arc::new(PeerService::new(cluster.clone()).telling(restarts.clone()));
        let links = Links::open(incoming, &cluster, peer_service.clone());
        let objects = self.config.rule_objects.clone();
        tokio::spawn(report_files(self.env.loaded.clone(), objects, cluster.clone()));
        self.record_lost_head(&cluster).await?;
        let head_owner = self.open_head(progress).await?;
        let head = head_owner.shared().clone();
        self.readiness.watch_head(&head);
        let (fatal_sender, fatal) = mpsc::unbounded_channel();
        let uploader = Blocks::open(&self.config, &self.env, &cluster, bucket).await?;
        let blocks = uploader.blocks().clone();
        if let Some((shipping, limit)) = blocks.shipping().zip(self.config.heartbeat_period) {
            shipping.listings().backups.limit_period(limit);
        }
        // Before anything can give up a segment of the journal.
        let damage = self.open_damage(&head, &blocks).await?;
        let quota = Arc::new(Quota::new(self.env.limits.clone(), &cluster));
        let owned = Arc::new(OwnedQuota::new(quota.clone(), &cluster));
        head.limit_tenants(owned.clone());
        self.show_limits();
        self.keep_reads(&mut tasks).await;
        let (lanes, readers) = self.lanes(&head).unzip();
        if lanes.is_some() {
            cluster.share_limits(Arc::new(Usage { quota: quota.clone(), head: head.clone() }));
        }
        let services = self.services(&cluster, &head, &blocks, &damage, fatal_sender);
        let blocking = self.env.threads.blocking();
        let replica = self.replica(&services);
        let query = &self.config.query;
        let workers = self.env.threads.workers().count;
        let admission = Admission::of_queries(query.concurrent_max, query.bytes_max, workers);
        let limits = self.env.limits.clone();
        let threads = self.env.threads.clone();
        let admission = admission.with_cpu(CpuQuotas::new(limits, threads, self.metrics.clone()));
        blocks.charge_lists_to(admission.clone());
        let peer_parts = PeerParts {
            lanes: lanes.clone(),
            replica: replica.clone(),
            admission: admission.of_peers(),
            budget: FairBudget::with_reserve(self.config.receive.peer_bytes_max),
        };
        let edges = Edges {
            cluster,
            head,
            blocks,
            lanes,
            replica,
            admission,
            blocking,
            quota,
            restarts,
            endpoints,
            snapshots: self.snapshots(&services).await,
        };
        let ingester = self.ingester(&edges).map(Arc::new);
        let show_budget = |name, budget: Arc<FairBudget>| {
            self.metrics.show_budget(name, Box::new(move || (budget.used(), budget.total())));
        };
        show_budget("queries", edges.admission.shared.clone());
        if let Some(ingester) = &ingester {
            show_budget("writes", ingester.budget.clone());
            show_budget("peer_writes", peer_parts.budget.clone());
        }
        let querier = Arc::new(self.querier(&edges, edges.admission.clone()));
        let ruler = self.ruler(&edges, ingester.clone());
        let replica = edges.replica.clone();
        let listeners = [self.listeners.http.clone(), self.listeners.write.clone()];
        let replication = replication::Parts {
            links,
            listeners,
            settings: own,
            replica,
            owned,
            ingester: ingester.clone(),
        };
        let lanes = readers.unwrap_or_default();
        let handles = Handles { lanes, head: head_owner, uploader, replication };
        let actors = Actors::start(&services, handles).await?;
        let reporter = self.reporter(&edges, ruler.clone());
        peer_service.report_with(reporter.clone());
        peer_service.evaluate_with(self.evaluator(&edges));
        peer_service.open(peer_parts);
        // First, or a node that is ready could still refuse a request. Connections wait meanwhile.
        stop_all(early).await;
        let servers =
            self.serve_http(&edges, ingester.clone(), querier.clone(), reporter, ruler.clone())?;
        let ruler = ruler.start()?;
        let thanos_address = thanos.as_ref().map(|listener| listener.address);
        let thanos = thanos.map(|listener| {
            let api =
                StoreApi { querier: querier.clone(), labels: self.config.thanos_labels.clone() };
            ThanosServer::start(listener.incoming, api, self.guard.clone(), self.readiness.clone())
        });
        tracing::info!(
            http = %http_address, grpc = %grpc_address, remote_write = %write_address,
            thanos = thanos_address.map(tracing::field::display),
            node = %edges.cluster.node_id(), name = self.config.node_name, "granary is up"
        );
        Ok(Node {
            http_address,
            grpc_address,
            write_address,
            thanos_address,
            cluster: edges.cluster,
            head: edges.head,
            blocks: edges.blocks,
            damage,
            readiness: self.readiness,
            ingester,
            querier,
            ruler,
            actors,
            servers,
            thanos,
            fatal,
            _tasks: tasks,
        })
    }

    async fn open_cluster(
        &self,
        grpc: SocketAddr,
        http: SocketAddr,
        bucket: Option<&OpenBucket>,
    ) -> Result<Cluster, NodeError> {
        let config = &self.config;
        let data_dir = config.tsdb.path.join("cluster");
        let kv_dir = data_dir.join("state");
        let open = self.env.key_value.clone();
        let kv = run_blocking(&*self.env.threads, move || open(&kv_dir)).await?;
        let kv = kv.map_err(|error| NodeError::DataDirectory {
            path: config.tsdb.path.display().to_string(),
            reason: format!("the cached cluster state: {error}"),
        })?;
        let is_shared = bucket.is_some_and(|bucket| !bucket.is_private);
        let options = cluster_options(config, data_dir, grpc, http, is_shared);
        let deps = ClusterDeps {
            files: self.env.files.clone(),
            kv,
            dial: self.env.dial.clone(),
            clock: self.env.clock.clone(),
            seed: self.env.seed,
            blocking: self.env.threads.blocking(),
        };
        Ok(Cluster::open(options, deps).await?)
    }

    fn lanes(&self, head: &Arc<Head>) -> Option<(Lanes, Vec<LaneReader>)> {
        let count = self.env.threads.cores().min(head.partitions());
        self.config.roles.receive.then(|| Lanes::new(head.clone(), self.env.limits.clone(), count))
    }

    fn services(
        &self,
        cluster: &Cluster,
        head: &Arc<Head>,
        blocks: &Arc<Blocks>,
        damage: &Arc<JournalDamage>,
        fatal: mpsc::UnboundedSender<String>,
    ) -> Services {
        let tsdb = &self.config.tsdb;
        Services {
            cluster: cluster.clone(),
            head: head.clone(),
            blocks: blocks.clone(),
            damage: damage.clone(),
            threads: self.env.threads.clone(),
            readiness: self.readiness.clone(),
            metrics: self.metrics.clone(),
            hashring: self.config.roles.receive.then(|| self.config.hashring.clone()),
            hashrings_file: self.env.hashrings.clone(),
            times: Times {
                cut: CutPolicy {
                    window_ms: head.window_ms(),
                    grace_ms: millis(tsdb.window_grace),
                    late_every_ms: millis(tsdb.late_part_interval),
                    late_samples_max: LATE_SAMPLES_MAX,
                },
                tick: cut::tick(tsdb.window_grace),
            },
            sync_interval: self.config.store.sync_interval,
            retention_ms: retention_ms(&self.config),
            accept_ahead_ms: millis(self.config.receive.accept_ahead),
            fatal,
        }
    }
}
