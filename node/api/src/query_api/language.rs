//! Formats and parses queries. No data is read.

use actix_web::{HttpRequest, HttpResponse, web};
use query::syntax::{Expr, outline_json, parse, pretty, tree_json};

use super::QueryApi;
use super::form::Form;
use super::params::{Params, invalid};
use super::reply::{ApiError, SUCCESS, end_success, json_body, respond};

/// Longest query that is formatted or parsed.
const QUERY_BYTES_MAX: usize = 64 << 10;
/// Longest answer: formatting indents nested expressions, so the text grows.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// `format_query`.
pub(crate) async fn format(
    request: HttpRequest,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.language(&request, &body, formatted).await)
}

/// `parse_query`.
pub async fn tree(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    let parsed = async {
        let show: fn(&Expr) -> _ = match Params::of(&request, &body)?.flag("outline", false)? {
            true => |expr| outline_json(expr, ANSWER_BYTES_MAX),
            false => |expr| tree_json(expr, ANSWER_BYTES_MAX),
        };
        api.language(&request, &body, show).await
    };
    respond(parsed.await)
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
        // This checks the tenant: if tenancy is enforced, strangers must not use this either.
        let options = self.options(request, &params)?;
        let query = short_query(&params).map_err(|why| invalid_query(&why))?;
        let running = self.querier.admit(options).await?;
        let shown = running.compute(move || {
            let expr = parse(&query).map_err(|error| invalid_query(&error.to_string()))?;
            let shown = show(&expr).ok_or_else(|| {
                let why = format!("the answer would have more than {ANSWER_BYTES_MAX} bytes");
                invalid_query(&why)
            })?;
            Ok(end_success(&[], &[], [SUCCESS, &shown].concat()))
        });
        shown.await?.map(json_body)
    }
}

/// The query of a request that only parses it.
fn short_query(params: &Params) -> Result<String, String> {
    let bytes = params.query().len();
    if bytes > QUERY_BYTES_MAX {
        return Err(format!("the query has {bytes} bytes; at most {QUERY_BYTES_MAX} are taken"));
    }
    Ok(params.query().to_owned())
}

fn invalid_query(why: &str) -> ApiError {
    invalid("query", why)
}
