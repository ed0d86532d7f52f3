//! The two calls of `granary rules backfill`. They only read.

use actix_web::{HttpRequest, HttpResponse, web};
use env::server::guard::caller_of;
use ruler::backfill::{Choice, Reader, Refusal};
use ruler::backfill_client::wire::{Deletions, Outcome};

use super::QueryApi;
use super::params::{Params, invalid};
use super::reply::ApiError;
use super::rules::RulesApi;
use crate::admin::AdminEdge;

pub fn configure(config: &mut web::ServiceConfig) {
    config
        .route("/api/v1/granary/rules/backfill", web::get().to(plan))
        .route("/api/v1/granary/rules/backfill/results", web::get().to(results));
}

async fn plan(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: web::Data<RulesApi>,
) -> Result<HttpResponse, ApiError> {
    let params = Params::of(&request, &[])?;
    let reader = api.reader(&request, &params)?;
    let [namespace, group, rule] =
        ["namespace", "group", "rule"].map(|name| params.get(name).map(str::to_owned));
    let start_ms = params.required_time("start")?;
    let end_ms = params.time("end")?;
    let replaces = params.flag("replace", false)?;
    let choice = Choice { namespace, group, rule, replaces, ..Choice::default() };
    let plan = rules.ruler.plan_backfill(&reader, choice, start_ms, end_ms.unwrap_or(i64::MAX));
    Ok(HttpResponse::Ok().json(plan.await?))
}

/// Without a part it only checks the deletions and the list of the bucket.
async fn results(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: web::Data<RulesApi>,
) -> Result<HttpResponse, ApiError> {
    let params = Params::of(&request, &[])?;
    let mut reader = api.reader(&request, &params)?;
    let listed_ms =
        params.number("listed_ms")?.ok_or_else(|| invalid("listed_ms", "it is missing"))?;
    let last_ms = params.number("deleted_ms")?.unwrap_or(0);
    let deletions = Deletions { last_ms, of_all: params.flag("of_all", false)? };
    rules.ruler.check_deletions(&reader.tenant, deletions)?;
    rules.ruler.check_list(listed_ms)?;
    let Some(part) = params.get("part") else { return Ok(HttpResponse::Ok().json(())) };
    reader.staged = params.get("revision").map(|id| rules.ruler.staged(&reader, id)).transpose()?;
    let part = serde_json::from_str(part).map_err(|error| invalid("part", &error.to_string()))?;
    match rules.ruler.backfill(&reader, part).await {
        Err(Refusal::TooLarge(why)) => Ok(HttpResponse::Ok().json(Outcome::TooLarge(why))),
        outcome => Ok(HttpResponse::Ok().json(outcome?)),
    }
}

impl QueryApi {
    fn reader(&self, request: &HttpRequest, params: &Params) -> Result<Reader<'_>, ApiError> {
        let caller = caller_of(request);
        if self.parts().settings.enforce_tenancy && caller.name.is_empty() {
            return Err(ApiError::forbidden(
                "with --query.enforce-tenancy, a backfill needs a user with the permission admin: \
                 see --http.config",
            ));
        }
        let options = self.options(request, params)?;
        let tenant = options.scope.payer().ok_or_else(|| invalid("tenant", "name one tenant"))?;
        let compactor =
            request.app_data::<web::Data<AdminEdge>>().and_then(|it| it.blocks.compactor());
        let retentions = compactor.map(|it| it.retentions()).unwrap_or_default();
        let origin = options.origin;
        Ok(Reader { retentions, querier: &self.querier, caller, tenant, origin, staged: None })
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        match refusal {
            Refusal::NotFound(why) | Refusal::TooLarge(why) => ApiError::bad_data(why),
            Refusal::Forbidden(why) => ApiError::forbidden(why),
            Refusal::Conflict(why) => ApiError::conflict(why),
            Refusal::Unavailable(why) => ApiError::unavailable(why),
            Refusal::Query(error) => error.into(),
        }
    }
}
