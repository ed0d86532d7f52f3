//! The routes of the admin API that sum up tenants over all nodes, and who sees which tenants.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use ::blocks::Blocks;
use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, web};
use cluster::WallClock;
use env::server::access::Access;
use env::server::tenancy::{BadTenant, Defect, Named, has_tenant_header};
use proto::TenantName;
use read::TenantScope;
use serde::Serialize;
use serde_json::json;
use tenants::fair_budget::{FairBudget, Held};
use tenants::limits_file::Limits;
use tenants::users::{Caller, Permission, Tenants};

use super::tenant::Tenancy;
use crate::peer::reports::Reporter;
use crate::responses::queries::Coverage;
use env::server::guard::caller_of;

mod blocks;
mod gauges;
mod jobs;
mod queries;
mod usage;

/// Answers that are made at the same time. Each holds the reports of all nodes.
const ANSWERS_MAX: u64 = 4;

/// The parts of the node that these routes need.
pub struct OverviewEdge {
    pub(super) reporter: Arc<Reporter>,
    blocks: Arc<Blocks>,
    limits: Arc<Limits>,
    clock: Arc<dyn WallClock>,
    tenancy: Tenancy,
    slots: Arc<FairBudget>,
    jobs: jobs::DueJobs,
}

pub fn configure(config: &mut web::ServiceConfig) {
    config
        .route("/api/v1/status/active_queries", web::get().to(queries::active))
        .route("/api/v1/status/top_queries", web::get().to(queries::top))
        .route("/api/v1/granary/queries/{id}/cancel", web::post().to(queries::cancel))
        .route("/api/v1/granary/usage", web::get().to(usage::show))
        .route("/api/v1/granary/blocks", web::get().to(blocks::show));
}

#[derive(Debug, thiserror::Error)]
#[error("{1}")]
struct Failure(StatusCode, String);

impl ResponseError for Failure {
    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.0).json(json!({ "error": self.1 }))
    }
}

fn bad_request(text: impl ToString) -> Failure {
    Failure(StatusCode::BAD_REQUEST, text.to_string())
}

/// What a request asks for, and may see.
struct Asked {
    scope: TenantScope,
    /// Whether the caller may see all tenants, and so the cluster.
    sees_all: bool,
    /// An administrator of some tenants sees the counts of all, but the texts only of those.
    caller: Arc<Caller>,
    params: BTreeMap<String, String>,
    /// See [`Access::omission`].
    omission: Option<&'static str>,
}

impl Asked {
    /// A parameter; an empty one counts as absent.
    fn get(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn number<T: FromStr>(&self, name: &str, default: T) -> Result<T, Failure> {
        let number = self.get(name).map_or(Ok(default), str::parse);
        number.map_err(|_| bad_request(format!("the parameter {name} must be a whole number")))
    }
}

impl OverviewEdge {
    pub fn new(
        reporter: Arc<Reporter>,
        blocks: Arc<Blocks>,
        limits: Arc<Limits>,
        clock: Arc<dyn WallClock>,
        tenancy: Tenancy,
    ) -> OverviewEdge {
        let slots = FairBudget::new(ANSWERS_MAX);
        let jobs = jobs::DueJobs::default();
        OverviewEdge { reporter, blocks, limits, clock, tenancy, slots, jobs }
    }

    fn asked(&self, request: &HttpRequest) -> Result<Asked, Failure> {
        let params = web::Query::from_query(request.query_string()).map_err(bad_request)?.0;
        let caller = caller_of(request);
        let own = match &caller.tenants {
            Tenants::Some(own) if !caller.may(Permission::Admin) => TenantScope::Only(own.clone()),
            Tenants::Some(_) | Tenants::All => TenantScope::All,
        };
        let header = &self.tenancy.header;
        let named = Named::of_request(request, header).map_err(|error| match error {
            BadTenant::Parameter(Defect::OutsideHeader(_)) => {
                Failure(StatusCode::FORBIDDEN, error.to_string())
            }
            _ => bad_request(error),
        })?;
        if self.tenancy.misses_header(request, &named) && own.payer().is_none() {
            let text = format!("the header {header} must name a tenant");
            return Err(Failure(StatusCode::UNAUTHORIZED, text));
        }
        // The web UI filters its lists with the parameter, and still shows the nodes.
        let sees_all = own == TenantScope::All && !has_tenant_header(request.headers(), header);
        let Some(named) = named.tenants else {
            let omission = request.extensions().get::<Access>().and_then(|it| it.omission(&own));
            return Ok(Asked { sees_all, scope: own, caller, params, omission });
        };
        if let Some(foreign) = named.iter().find(|tenant| !own.has(tenant)) {
            return Err(Failure(
                StatusCode::FORBIDDEN,
                format!("the request may not see {foreign}"),
            ));
        }
        Ok(Asked { sees_all, scope: TenantScope::Only(named), caller, params, omission: None })
    }

    /// Waits for a slot. Tenants take turns.
    async fn slot(&self, asked: &Asked) -> Held {
        self.slots.take(&asked.scope.payer(), 1).await
    }

    /// Makes the answer on the pool, where it keeps its slot.
    async fn respond<T: Serialize>(
        self: Arc<Self>,
        slot: Held,
        make: impl FnOnce(&OverviewEdge) -> T + Send + 'static,
    ) -> Result<HttpResponse, Failure> {
        let blocking = self.reporter.blocking.clone();
        let body = blocking.run(move || {
            let _slot = slot;
            serde_json::to_vec(&make(&self)).ok()
        });
        let body = body.await.flatten().ok_or_else(|| {
            Failure(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping".to_owned())
        })?;
        Ok(HttpResponse::Ok().content_type("application/json").body(body))
    }

    fn coverage(&self, asked: &Asked, missing: Vec<String>) -> Coverage {
        Coverage {
            time_ms: self.clock.now_ms(),
            nodes_missing: missing.len(),
            nodes_missing_names: asked.sees_all.then_some(missing),
            warnings: Vec::from_iter(asked.omission.map(str::to_owned)),
        }
    }
}

/// The tenant of a row in a report, if the request may see it.
fn seen(scope: &TenantScope, name: &str) -> Option<TenantName> {
    TenantName::new(name).ok().filter(|tenant| scope.has(tenant))
}
