//! The running and the most expensive queries of all nodes, and their cancellation.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use query::syntax::{duration_text, parse_duration_ms};
use read::TenantScope;
use telemetry::tracking::top::{AGE_MAX, ORDERS, ranking, summed};
use telemetry::tracking::{ACTIVE_MAX, ActiveQuery, Filter, Question, RULE, Report};
use tenants::blocked_queries::panel_id;
use tenants::users::Tenants;

use super::{Asked, Failure, OverviewEdge, bad_request, caller_of};
use crate::peer::reports::Gathered;
use crate::responses::queries::{ActiveQueries, TopQueries};

/// The defaults of VictoriaMetrics.
const TOP: usize = 20;
const AGE: Duration = Duration::from_secs(600);
const TOP_MAX: usize = 1_000;

/// Queries are a tenant's data, so here an administrator of some tenants sees only those.
fn asked(edge: &OverviewEdge, request: &HttpRequest) -> Result<Asked, Failure> {
    let mut asked = edge.asked(request)?;
    if let Tenants::Some(own) = &asked.caller.tenants {
        let seen = own.iter().filter(|tenant| asked.scope.has(tenant));
        asked.scope = TenantScope::Only(seen.cloned().collect());
    }
    Ok(asked)
}

fn filter_of(asked: &Asked) -> Filter {
    let [dashboard, panel] = ["dashboard", "panel"].map(|name| asked.get(name).unwrap_or(""));
    Filter { dashboard: dashboard.to_owned(), panel: panel_id(panel).to_owned() }
}

/// The longest-running queries of all reports.
fn queries_of(asked: &Asked, reports: Vec<Report>) -> Vec<ActiveQuery> {
    let all = reports.into_iter().flat_map(|report| report.active);
    let mut all = Vec::from_iter(all.filter(|query| query.of.is_within(&asked.scope)));
    all.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    all.truncate(ACTIVE_MAX);
    if !asked.sees_all {
        all.iter_mut().for_each(|query| query.node.clear());
    }
    all
}

async fn gather(
    edge: &OverviewEdge,
    asked: &Asked,
    question: Question,
) -> (Vec<Report>, Vec<String>) {
    let Gathered { reports, missing } = edge.reporter.gather_queries(&asked.scope, question).await;
    (reports.into_iter().map(|(_, report)| report).collect(), missing)
}

pub(super) async fn active(
    request: HttpRequest,
    edge: web::Data<OverviewEdge>,
) -> Result<HttpResponse, Failure> {
    let asked = asked(&edge, &request)?;
    let slot = edge.slot(&asked).await;
    let (reports, missing) = gather(&edge, &asked, Question::Active(filter_of(&asked))).await;
    let respond = move |edge: &OverviewEdge| ActiveQueries {
        coverage: edge.coverage(&asked, missing),
        status: "ok".to_owned(),
        total: reports.iter().map(|report| report.active_total).sum(),
        data: queries_of(&asked, reports),
    };
    edge.into_inner().respond(slot, respond).await
}

pub(super) async fn top(
    request: HttpRequest,
    edge: web::Data<OverviewEdge>,
) -> Result<HttpResponse, Failure> {
    let asked = asked(&edge, &request)?;
    let count = asked.number("topN", TOP)?.min(TOP_MAX);
    let age = asked.get("maxLifetime").map_or(Some(AGE), |text| {
        let ms =
            parse_duration_ms(text).ok().or_else(|| text.parse::<i64>().ok()?.checked_mul(1000));
        Some(Duration::from_millis(ms?.try_into().ok()?))
    });
    let age = age.ok_or_else(|| bad_request("maxLifetime must be a duration such as 10m"))?;
    let age = age.min(AGE_MAX);
    let slot = edge.slot(&asked).await;
    let question = Question::Top { filter: filter_of(&asked), age };
    let (reports, missing) = gather(&edge, &asked, question).await;
    let respond = move |edge: &OverviewEdge| {
        let rows = reports.into_iter().flat_map(|report| report.top);
        let rows = summed(rows.filter(|row| row.of.is_within(&asked.scope)));
        let lists = ORDERS.map(|(name, measure)| {
            let best = ranking(&rows, measure).into_iter().take(count);
            (name.to_owned(), best.map(|at| rows[at].clone()).collect())
        });
        TopQueries {
            coverage: edge.coverage(&asked, missing),
            top_n: count.to_string(),
            max_lifetime: duration_text(age.as_millis() as i64),
            lists: lists.into(),
        }
    };
    edge.into_inner().respond(slot, respond).await
}

pub(super) async fn cancel(
    request: HttpRequest,
    id: web::Path<String>,
    edge: web::Data<OverviewEdge>,
) -> Result<HttpResponse, Failure> {
    let asked = asked(&edge, &request)?;
    let user = caller_of(&request).name.clone();
    let question = Question::Cancel { id: id.clone(), user: user.clone() };
    let (reports, missing) = gather(&edge, &asked, question).await;
    let (status, text) = match queries_of(&asked, reports).pop() {
        Some(query) if query.of.api == RULE => {
            let text = "this is the query of a rule, and canceling it could lose an alert: change \
                        the rule instead";
            (StatusCode::CONFLICT, text.to_owned())
        }
        Some(query) => {
            let tenant = query.of.tenants_text();
            let ActiveQuery { id, of, .. } = &query;
            tracing::info!(
                audit = true,
                user,
                tenant,
                id,
                query = of.query,
                "a query was canceled"
            );
            return Ok(HttpResponse::Ok().json(query));
        }
        None if missing.is_empty() => {
            (StatusCode::NOT_FOUND, "no such query is running; it may have ended".to_owned())
        }
        None => {
            let text =
                format!("the query was not found, but {} nodes did not respond", missing.len());
            (StatusCode::SERVICE_UNAVAILABLE, text)
        }
    };
    Err(Failure(status, text))
}
