//! The one entry for queries. Slots, memory and CPU limits, the deadline and cancellation are
//! behind it, so they hold for every protocol.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster::WallClock;
use config::QueryConfig;
use journal::Blocking;
use query::EngineOptions;
use query::pieces::Splitting;
use telemetry::metrics::{Metrics, Reason};
use telemetry::tracking::{Origin, Tracked};
use tenants::label_policy::{LabelPolicy, Restriction};
use tenants::limits_file::Limits;
use tenants::query_limits::{QueryLimits, TenantSlots};
use tokio::time::{Instant, timeout_at};

use super::distributed::PartSender;
use super::running_query::unless_canceled;
use super::workspace::PieceSettings;
use super::{QuerierError, ResultCache, RunningQuery};
use crate::context::{
    Across, Admission, EndpointReach, LabelRules, PartialResponse, QuerySlot, ReadContext,
    ReaderKind, ReaderRequest, Sources, Staged, TenantScope,
};
use crate::select::Pipeline;
use crate::sources::endpoints::Endpoints;

pub struct QueryParts {
    pub sources: Sources,
    /// Gives the time of a query that names none.
    pub clock: Arc<dyn WallClock>,
    /// The pool that evaluates queries.
    pub blocking: Blocking,
    pub tenant_label: String,
    pub tenant_header: String,
    pub settings: QueryConfig,
    /// Slots and memory of queries.
    pub admission: Admission,
    pub limits: Arc<Limits>,
    pub metrics: Arc<Metrics>,
    pub workers: query::Workers,
}

/// The choices of one reader. [`Querier::options`] gives the node's defaults.
#[derive(Clone, Debug)]
pub struct QueryOptions {
    /// The tenants that the reader may see. Their limits apply.
    pub scope: TenantScope,
    /// Labels that only tell the servers of an HA pair apart. If empty, the servers stay apart.
    pub replica_labels: Vec<String>,
    /// The coarsest resolution to read; 0 for raw samples.
    pub resolution_max_ms: i64,
    /// Whether an incomplete or wrong result has warnings, instead of being an error.
    pub partial_response: bool,
    /// Time limit, the wait for a slot included. `--query.timeout` caps it.
    pub timeout: Duration,
    /// How far an instant selector looks back.
    pub lookback: Duration,
    /// Whether the result has timings and counts of samples.
    pub stats: bool,
    pub reader: ReaderKind,
    /// Without one, the query is in no list.
    pub origin: Option<Origin>,
    /// The series of `scope` that the reader may see, if not all.
    pub policy: Option<LabelPolicy>,
    pub reach: EndpointReach,
    /// See [`LabelRules::omit_tenant`].
    pub omits_tenant_label: bool,
    /// Set for a rule group with `source_tenants`. The limits are those of `scope` all the same.
    pub across: Option<Across>,
    /// Set for the reads of a correction. They must not be distributed.
    pub staged: Option<Staged>,
    /// Without the bucket, a result that needs it counts as incomplete.
    pub reads_bucket: bool,
    /// Whether a result may lack samples that are lost, even without `partial_response`.
    pub accepts_losses: bool,
    /// Whether the user or the route ignores `partial_response=true`, so no error suggests it.
    pub forbids_partial: bool,
    /// Whether a range query may reuse the steps of an earlier one.
    pub uses_cache: bool,
}

impl QueryOptions {
    /// See [`Restriction::apply`].
    pub fn restrict(&mut self, restriction: &Restriction, is_named: bool) -> Result<(), String> {
        (self.scope, self.policy) = restriction.apply(self.scope.clone(), is_named)?;
        Ok(())
    }
}

/// Admits the queries of tenants.
pub struct Querier {
    pub parts: QueryParts,
    tenant_slots: TenantSlots,
    splitting: Splitting,
    pub distributor: Option<Arc<PartSender>>,
    pub endpoints: Option<Arc<Endpoints>>,
    pub cache: Option<Arc<ResultCache>>,
    /// `--query.omit-tenant-label`, which only the HTTP API follows.
    pub omits_tenant_label: Option<bool>,
}

impl Querier {
    /// A querier over these parts. A node has one: it counts the queries of each tenant.
    pub fn new(parts: QueryParts) -> Querier {
        Querier {
            parts,
            tenant_slots: TenantSlots::default(),
            splitting: Splitting::IfNeeded,
            distributor: None,
            endpoints: None,
            cache: None,
            omits_tenant_label: None,
        }
    }

    /// Evaluates even small queries in pieces.
    pub fn splitting_all(self) -> Querier {
        Querier { splitting: Splitting::Always, ..self }
    }

    /// Whether a request without the parameter `tenant_label` omits that label. A scraper would
    /// merge the series of the tenants that it federates, so it has to ask for that.
    pub fn omits_tenant_label(&self, reader: ReaderKind) -> bool {
        self.omits_tenant_label.unwrap_or(reader != ReaderKind::Federation)
    }

    /// The default options of a reader who may see these tenants.
    pub fn options(&self, scope: TenantScope) -> QueryOptions {
        let settings = &self.parts.settings;
        QueryOptions {
            scope,
            replica_labels: settings.replica_labels.clone(),
            resolution_max_ms: 0,
            partial_response: settings.partial_response,
            timeout: settings.timeout,
            lookback: settings.lookback,
            stats: false,
            reader: ReaderKind::Query,
            origin: None,
            policy: None,
            reach: EndpointReach::All,
            omits_tenant_label: false,
            across: None,
            staged: None,
            reads_bucket: true,
            accepts_losses: false,
            forbids_partial: false,
            uses_cache: false,
        }
    }

    /// Shows a query in the lists and the log that was refused before it was admitted.
    pub fn refuse(&self, options: &QueryOptions, error: &impl ToString) {
        if let Some(origin) = options.origin.clone() {
            Tracked::begin(&self.parts.metrics.tracker, origin, options.scope.clone()).fail(error);
        }
    }

    /// Waits until the query may run.
    pub async fn admit(&self, mut options: QueryOptions) -> Result<RunningQuery<'_>, QuerierError> {
        let arrived = Instant::now();
        let deadline = arrived + options.timeout.min(self.parts.settings.timeout);
        let origin = options.origin.take();
        let tracked =
            origin.map(|it| Tracked::begin(&self.parts.metrics.tracker, it, options.scope.clone()));
        let slot = unless_canceled(tracked.as_ref(), self.slot(&options.scope, deadline)).await;
        let slot = slot.flatten().inspect_err(|error| tracked.iter().for_each(|it| it.fail(error)));
        let slot = Arc::new(slot?);
        let engine = self.engine_options(&options);
        let settings = self.settings(&options.scope, &slot);
        let endpoints = self.endpoints.as_ref().and_then(|it| it.reachable(options.reach));
        let sources = self.parts.sources.with_bucket_if(options.reads_bucket);
        let cache = self.cache.as_ref().filter(|_| options.uses_cache && !options.stats);
        let request = Arc::new(self.request(options));
        let context = ReadContext { request, sources, slot, deadline };
        self.parts.metrics.begin_query(&context.request.scope.payer());
        let began = Instant::now();
        tracked.iter().for_each(|tracked| tracked.admit(context.slot.clone(), began));
        let is_refused = AtomicBool::new(false);
        let parts = &self.parts;
        let pipeline = Pipeline { context, endpoints: endpoints.map(Arc::new) };
        Ok(RunningQuery {
            parts,
            cache,
            pipeline,
            engine,
            settings,
            arrived,
            began,
            is_refused,
            tracked,
        })
    }

    fn request(&self, options: QueryOptions) -> ReaderRequest {
        let QueryParts { sources, tenant_label, .. } = &self.parts;
        let mut labels = LabelRules::of(tenant_label.clone(), options.replica_labels, sources);
        if options.omits_tenant_label {
            labels.omit_tenant(&options.scope);
        }
        labels.keeps_own_name = options.across.is_some() || options.reader == ReaderKind::Export;
        let scope = match &options.across {
            Some(Across::Sources(tenants)) => tenants.clone(),
            Some(Across::Results) | None => options.scope.clone(),
        };
        ReaderRequest {
            reader: options.reader,
            policy: options.policy,
            resolution_max_ms: options.resolution_max_ms,
            partial: match (options.partial_response, options.accepts_losses) {
                (true, _) => PartialResponse::Accepted,
                (false, true) => PartialResponse::OnlyLosses,
                (false, false) if options.reader.has_choice() && !options.forbids_partial => {
                    PartialResponse::NotRequested
                }
                (false, false) => PartialResponse::Refused,
            },
            across: options.across.map(|across| (options.scope, across)),
            staged: options.staged,
            ..ReaderRequest::new(scope, labels, sources)
        }
    }

    /// Waits for a slot among the queries of the tenants, and then among all that run.
    async fn slot(
        &self,
        scope: &TenantScope,
        deadline: Instant,
    ) -> Result<QuerySlot, QuerierError> {
        let QueryParts { admission, limits, settings, .. } = &self.parts;
        let own = self.tenant_slots.take(scope.named(), limits);
        let own = timeout_at(deadline, own).await.map_err(|_| {
            let limit = "the tenant runs as many queries as it may (max_concurrent_queries)";
            self.no_slot(scope, "max_concurrent_queries", limit.to_owned())
        })?;
        let payer = scope.payer();
        let cpu = admission.cpu_of(scope.named());
        let entered = admission.enter(&payer, cpu.clone(), self.bytes_max(scope), own);
        let limit = settings.concurrent_max;
        timeout_at(deadline, entered).await.map_err(|_| match &cpu {
            Some(cpu) => self.no_slot(scope, "max_query_cores", cpu.to_string()),
            None => {
                let why = format!("{limit} queries run already (--query.max-concurrent)");
                self.no_slot(scope, "overloaded", why)
            }
        })
    }

    fn no_slot(&self, scope: &TenantScope, reason: &'static str, why: String) -> QuerierError {
        let error = QuerierError::NoSlot(why);
        if let Some(tenant) = scope.payer() {
            self.parts.metrics.count_refusal(&tenant, Reason::Query(reason), 1, &error.to_string());
        }
        error
    }

    /// Most bytes that a query may hold: as many as each of its tenants may.
    fn bytes_max(&self, scope: &TenantScope) -> u64 {
        let all = self.parts.settings.bytes_max;
        let limits = scope.named().map(|tenant| self.parts.limits.of_queries(tenant));
        let least = limits.map(|limits| limits.bytes_max(all)).min();
        least.unwrap_or_else(|| QueryLimits::default().bytes_max(all))
    }

    /// A tenant's own limit counts the bytes of all pieces, so it refuses what it refused whole.
    fn settings(&self, scope: &TenantScope, slot: &QuerySlot) -> PieceSettings {
        let limits = scope.named().map(|tenant| self.parts.limits.of_queries(tenant));
        let limits = limits.filter_map(|limits| limits.max_fetched_chunk_bytes_per_query);
        let fetched_bytes_max = limits.filter(|limit| *limit > 0).min().unwrap_or(u64::MAX);
        let may_split = fetched_bytes_max > slot.budget.limit();
        let splitting = if may_split { self.splitting } else { Splitting::Never };
        PieceSettings {
            blocking: self.parts.blocking.clone(),
            splitting,
            fetched_bytes_max,
            rule: None,
            distributor: self.distributor.clone(),
        }
    }

    pub fn engine_options(&self, options: &QueryOptions) -> EngineOptions {
        let settings = &self.parts.settings;
        EngineOptions {
            lookback_ms: i64::try_from(options.lookback.as_millis()).unwrap_or(i64::MAX),
            samples_max: usize::try_from(settings.samples_max).unwrap_or(usize::MAX),
            subquery_step_ms: i64::try_from(settings.subquery_step.as_millis()).unwrap_or(i64::MAX),
            count_samples: options.stats,
            workers: self.parts.workers,
            ..EngineOptions::default()
        }
    }
}
