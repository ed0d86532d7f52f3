//! Lets the pages of other sites read the query API (`--web.cors.origin`).

use std::sync::Arc;

use actix_web::body::{EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{self, HeaderValue};
use actix_web::middleware::Next;
use actix_web::{Error, HttpResponse};
use proto::Matcher;

use super::endpoints::{Need, redirect};

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, OPTIONS");

/// Answers what needs no login, preflights and redirects, and marks the answers that a page of one
/// of the `origins` may read. Browsers add no stored password to such requests.
pub(super) async fn share<B: MessageBody>(
    origins: Option<Arc<Matcher>>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    if let Some(redirect) = redirect(request.uri()) {
        return Ok(request.into_response(redirect).map_into_right_body());
    }
    if Need::of(request.path()) != Need::Read {
        return Ok(next.call(request).await?.map_into_left_body());
    }
    let origin = request.headers().get(header::ORIGIN).cloned();
    let allowed = origin.filter(|origin| {
        origins.as_ref().zip(origin.to_str().ok()).is_some_and(|(all, origin)| all.matches(origin))
    });
    let mut response = if request.method() == Method::OPTIONS {
        let answer = preflight(&request, allowed.is_some());
        request.into_response(answer).map_into_right_body()
    } else {
        next.call(request).await?.map_into_left_body()
    };
    let headers = response.headers_mut();
    if origins.is_some() {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(origin) = allowed {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Date"));
    }
    Ok(response)
}

fn preflight(request: &ServiceRequest, is_allowed: bool) -> HttpResponse {
    let mut response = HttpResponse::NoContent();
    response.insert_header((header::ALLOW, METHODS));
    if is_allowed {
        response.insert_header((header::ACCESS_CONTROL_ALLOW_METHODS, METHODS));
        // The site is trusted with any header, the tenant's included.
        if let Some(asked) = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            response.insert_header((header::ACCESS_CONTROL_ALLOW_HEADERS, asked.clone()));
        }
    }
    response.finish()
}
