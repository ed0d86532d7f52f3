//! What a request may see, how long it may take, and its slot among the queries that run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use proto::TenantName;
use tokio::time::{Instant, timeout_at};

use super::params::{Params, invalid, parse_selectors};
use super::reply::ApiError;
use super::{QueryApi, QueryParts};
use crate::http::guard::caller_of;
use crate::http::tenant::{is_missing, tenant_of, tenants_of};
use crate::metrics::Metrics;
use crate::read::names::Selectors;
use crate::read::{Fanout, TenantScope};
use crate::tenants::query_limits::QueryLimits;
use crate::tenants::users::Tenants;

/// Most extra replica labels of a request.
const REPLICA_LABELS_MAX: usize = 64;
/// Sources that are silent at the timeout are left out. The answer of the others comes this much
/// later at most.
const PARTIAL_ANSWER_TIME: Duration = Duration::from_millis(100);

/// A query that has a slot. Dropping it cancels the work that still runs for it.
pub(super) struct Running {
    pub fanout: Fanout,
    began: Instant,
    metrics: Arc<Metrics>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.fanout.slot.cancel();
        self.metrics.count_query(&self.fanout.scope.payer(), self.began.elapsed());
    }
}

impl Running {
    /// Waits for a part of the query, at most until shortly after its timeout.
    pub(super) async fn in_time<T>(&self, part: impl Future<Output = T>) -> Result<T, ApiError> {
        let ended = timeout_at(self.fanout.deadline + PARTIAL_ANSWER_TIME, part).await;
        let text = "query timed out in expression evaluation";
        ended.map_err(|_| match &self.fanout.slot.cpu {
            Some(cpu) => ApiError::timeout(format!("{text}: {cpu}")),
            None => ApiError::timeout(text),
        })
    }
}

impl QueryApi {
    /// Waits for a slot among the queries of the tenants, and then among all that run.
    pub(super) async fn admit(&self, mut fanout: Fanout) -> Result<Running, ApiError> {
        let QueryParts { admission, limits, metrics, settings, .. } = &self.parts;
        let own = self.tenant_slots.take(fanout.scope.named(), limits);
        let own = timeout_at(fanout.deadline, own).await.map_err(|_| {
            ApiError::busy(
                "query timed out in query queue: the tenant runs as many queries as it may \
                 (max_concurrent_queries)",
            )
        })?;
        let payer = fanout.scope.payer();
        let cpu = admission.cpu_of(fanout.scope.named());
        let entered = admission.enter(&payer, cpu.clone(), self.bytes_max(&fanout.scope), own);
        let slot = timeout_at(fanout.deadline, entered).await.map_err(|_| {
            if let Some(cpu) = &cpu {
                return ApiError::busy(format!("query timed out in query queue: {cpu}"));
            }
            let limit = settings.concurrent_max;
            ApiError::busy(format!(
                "query timed out in query queue: {limit} queries run already \
                 (--query.max-concurrent)"
            ))
        })?;
        fanout.slot = Arc::new(slot);
        Ok(Running { fanout, began: Instant::now(), metrics: metrics.clone() })
    }

    /// Most bytes that a query may hold: as many as each of its tenants may.
    fn bytes_max(&self, scope: &TenantScope) -> u64 {
        let all = self.parts.settings.bytes_max;
        let limits = scope.named().map(|tenant| self.parts.limits.of_queries(tenant));
        let least = limits.map(|limits| limits.bytes_max(all)).min();
        least.unwrap_or_else(|| QueryLimits::default().bytes_max(all))
    }

    /// Runs a computation that may take long.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        running: &Running,
        work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let computed = running.fanout.slot.run(&self.parts.blocking, work);
        let computed = running.in_time(computed).await?;
        computed.ok_or_else(|| ApiError::internal("the query ended without an answer"))?
    }

    /// Parses the selectors of a request.
    pub(super) async fn selectors(
        &self,
        running: &Running,
        texts: Vec<String>,
    ) -> Result<Selectors, ApiError> {
        self.compute(running, move || parse_selectors(&texts)).await
    }

    /// Access to the data for one request.
    pub(super) fn fanout(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<Fanout, ApiError> {
        if params.all("storeMatch[]").next().is_some() {
            return Err(invalid("storeMatch[]", "granary always asks all replicas"));
        }
        let parts = &self.parts;
        Ok(Fanout {
            sources: parts.sources.clone(),
            scope: self.scope(request, params)?,
            tenant_label: parts.tenant_label.clone(),
            replica_labels: self.replica_labels(params)?,
            resolution_max_ms: 0,
            partial_response: params.flag("partial_response", parts.settings.partial_response)?,
            deadline: Instant::now() + self.timeout(params)?,
            slot: Arc::default(),
        })
    }

    /// The tenants that the request names, or all of its user. If tenancy is enforced, the header
    /// decides; the parameter `tenant` can only repeat it.
    fn scope(&self, request: &HttpRequest, params: &Params) -> Result<TenantScope, ApiError> {
        let caller = caller_of(request);
        let asked = params.get("tenant").map(TenantName::new).transpose();
        let asked = asked.map_err(|error| invalid("tenant", &error.to_string()))?;
        let by_header: Option<BTreeSet<TenantName>> = if self.parts.settings.enforce_tenancy {
            Some([self.tenant_of(request)?].into())
        } else if caller.tenants == Tenants::All {
            None
        } else {
            self.tenants_of(request)?
        };
        // A proxy may set the header: the parameter cannot go beyond it.
        if let (Some(asked), Some(own)) = (&asked, &by_header)
            && !own.contains(asked)
        {
            return Err(invalid("tenant", "the request may only see the tenants of its header"));
        }
        let named = asked.map(|asked| [asked].into()).or(by_header);
        let foreign = named.iter().flatten().find(|tenant| !caller.may_name(tenant));
        if let Some(foreign) = foreign {
            let user = &caller.name;
            return Err(ApiError::forbidden(format!("user {user} may not read {foreign}")));
        }
        Ok(match (named, &caller.tenants) {
            (Some(named), _) => TenantScope::Only(named),
            (None, Tenants::All) => TenantScope::All,
            (None, Tenants::Some(own)) => TenantScope::Only(own.clone()),
        })
    }

    /// The tenants that the header names; `None` if it is missing or empty.
    fn tenants_of(&self, request: &HttpRequest) -> Result<Option<BTreeSet<TenantName>>, ApiError> {
        let header = self.parts.tenant_header.as_str();
        if is_missing(request.headers(), header) {
            return Ok(None);
        }
        tenants_of(request.headers(), header).map_err(|error| ApiError::bad_data(error.to_string()))
    }

    fn tenant_of(&self, request: &HttpRequest) -> Result<TenantName, ApiError> {
        let header = self.parts.tenant_header.as_str();
        let is_missing = is_missing(request.headers(), header);
        let named = if is_missing { Ok(None) } else { tenant_of(request.headers(), header) };
        named.map_err(|error| ApiError::bad_data(error.to_string()))?.ok_or_else(|| {
            let text =
                format!("the header {header} must name the tenant (--query.enforce-tenancy)");
            ApiError::unauthorized(text)
        })
    }

    fn replica_labels(&self, params: &Params) -> Result<Vec<String>, ApiError> {
        if !params.flag("dedup", true)? {
            return Ok(Vec::new());
        }
        let given: Vec<String> =
            params.all("replicaLabels[]").filter(|l| !l.is_empty()).map(str::to_owned).collect();
        if given.len() > REPLICA_LABELS_MAX {
            let why = format!("at most {REPLICA_LABELS_MAX} are taken");
            return Err(invalid("replicaLabels[]", &why));
        }
        Ok(if given.is_empty() { self.parts.settings.replica_labels.clone() } else { given })
    }

    fn timeout(&self, params: &Params) -> Result<Duration, ApiError> {
        let asked = params.duration("timeout")?.map(|ms| u64::try_from(ms).unwrap_or(0));
        let asked = asked.map_or(self.parts.settings.timeout, Duration::from_millis);
        Ok(asked.min(self.parts.settings.timeout))
    }
}
