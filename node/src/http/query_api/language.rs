//! Formats and parses queries. No data is read.

use std::collections::BTreeSet;

use actix_web::{HttpRequest, HttpResponse, web};
use query::syntax::{Expr, ExprKind, parse, pretty, tree_json};
use serde_json::json;

use super::QueryApi;
use super::form::Form;
use super::params::{Params, invalid};
use super::reply::{ApiError, SUCCESS, end_success, found, json_body, respond};

/// Longest query that is formatted or parsed.
const QUERY_BYTES_MAX: usize = 64 << 10;
/// Longest answer: formatting indents nested expressions, so the text grows.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// `format_query`.
pub async fn format(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.language(&request, &body, formatted).await)
}

/// `parse_query`.
pub async fn tree(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.language(&request, &body, |expr| tree_json(expr, ANSWER_BYTES_MAX)).await)
}

/// `query_exemplars`: exemplars are not stored yet.
pub async fn exemplars(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.exemplars(&request, &body).await)
}

/// The query over several lines, as JSON.
fn formatted(expr: &Expr) -> Option<Vec<u8>> {
    serde_json::to_vec(&pretty(expr, ANSWER_BYTES_MAX)?).ok()
}

impl QueryApi {
    /// Answers with the output of `show`, which is `None` if it would be too long.
    async fn language(
        &self,
        request: &HttpRequest,
        body: &[u8],
        show: fn(&Expr) -> Option<Vec<u8>>,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let shown = self.parsed(request, &params, invalid_query, move |expr| {
            let shown = show(expr).ok_or_else(|| {
                let why = format!("the answer would have more than {ANSWER_BYTES_MAX} bytes");
                invalid_query(&why)
            })?;
            let mut body = [SUCCESS, &shown].concat();
            end_success(&[], &[], &mut body);
            Ok(body)
        });
        shown.await.map(json_body)
    }

    async fn exemplars(
        &self,
        request: &HttpRequest,
        body: &[u8],
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let start = params.time("start")?;
        let end = params.time("end")?;
        if start.zip(end).is_some_and(|(start, end)| end < start) {
            let text = "end timestamp must not be before start timestamp";
            return Err(ApiError::bad_data(text));
        }
        let has_selector =
            self.parsed(request, &params, bad_data, |expr| Ok(has_selector(expr))).await?;
        match has_selector {
            true => found(&json!([]), BTreeSet::new()),
            false => Ok(HttpResponse::NoContent().finish()),
        }
    }

    /// Parses the query and hands it to `look`. `wrong` makes the error of an invalid query.
    async fn parsed<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        params: &Params,
        wrong: fn(&str) -> ApiError,
        look: impl FnOnce(&Expr) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        // This checks the tenant: if tenancy is enforced, strangers must not use this either.
        let options = self.options(request, params)?;
        let query = params.query().to_owned();
        let bytes = query.len();
        if bytes > QUERY_BYTES_MAX {
            let why = format!("the query has {bytes} bytes; at most {QUERY_BYTES_MAX} are taken");
            return Err(wrong(&why));
        }
        let running = self.querier.admit(options).await?;
        let looked = running.compute(move || {
            let expr = parse(&query).map_err(|error| wrong(&error.to_string()))?;
            look(&expr)
        });
        looked.await?
    }
}

fn invalid_query(why: &str) -> ApiError {
    invalid("query", why)
}

fn bad_data(why: &str) -> ApiError {
    ApiError::bad_data(why)
}

fn has_selector(expr: &Expr) -> bool {
    let is_one = matches!(expr.kind, ExprKind::Selector(_) | ExprKind::Range { .. });
    is_one || expr.children().any(has_selector)
}
