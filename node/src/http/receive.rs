//! The write edge: `POST /api/v1/receive` (also `/api/v1/write` and `/api/v1/push`).

use actix_web::http::StatusCode;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, ORIGIN, RETRY_AFTER,
};
use actix_web::{HttpRequest, HttpResponse, web};
use proto::TenantName;
use tokio::time::Instant;

use super::guard::caller_of;
use super::tenant::{report_ignored, tenant_of};
use crate::server::endpoints::unrouted;
use crate::tenants::users::Tenants;
use crate::write::outcome::{Unavailable, WriteOutcome, rejection_text};
use crate::write::{Ingester, WriteError};

/// Seconds that a client should wait before it sends a refused request again.
const RETRY_AFTER_SECONDS: u32 = 1;

/// The former name of [`Ingester`].
#[deprecated(note = "use node::write::Ingester")]
pub type WriteEdge = Ingester;

/// Why nothing was acknowledged.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Bad(String),
    #[error("{0}")]
    Unsupported(String),
    #[error("web pages may not write: the request has the header Origin")]
    WebPage,
    #[error("user {0} may not write as {1}")]
    OtherTenant(String, TenantName),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Mounts the write paths.
pub fn configure(config: &mut web::ServiceConfig) {
    for path in ["/api/v1/receive", "/api/v1/write", "/api/v1/push"] {
        config.route(path, web::post().to(receive));
    }
    config.default_service(web::to(unrouted));
}

/// Mounts the refusal of a node that takes no writes. A retry may reach another node.
pub(crate) fn configure_without_role(config: &mut web::ServiceConfig) {
    config.default_service(web::to(|| async {
        let why = "this node takes no writes, as it lacks --role=receive".to_owned();
        refuse(&Refusal::Write(Unavailable::NotReady(why).into()))
    }));
}

async fn receive(
    request: HttpRequest,
    payload: web::Payload,
    ingester: web::Data<Ingester>,
) -> HttpResponse {
    let started = Instant::now();
    let response = match write(&ingester, &request, payload).await {
        Ok(outcome) => respond(&outcome),
        Err(refusal) => {
            if ingester.metrics.is_log_due("refused write") {
                let address = request.peer_addr();
                tracing::warn!(?address, "a write was refused: {refusal}");
            }
            refuse(&refusal)
        }
    };
    ingester.metrics.write_seconds.observe(started.elapsed().as_secs_f64());
    response
}

async fn write(
    ingester: &Ingester,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<WriteOutcome, Refusal> {
    let headers = request.headers();
    // As the header Content-Type may be missing, a browser would send a page's request without a
    // preflight. Senders of metrics have no Origin.
    if headers.contains_key(ORIGIN) {
        return Err(Refusal::WebPage);
    }
    check_types(headers)?;
    let tenant = tenant(ingester, request)?;
    report_ignored(request, &ingester.tenant_header, &[&tenant], &ingester.metrics);
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let written =
        ingester.write_body(&tenant, length, payload, |builder, body| builder.remote_write(body));
    Ok(written.await?)
}

/// The tenant that the header names. Without it the user's only one, or the default one.
fn tenant(ingester: &Ingester, request: &HttpRequest) -> Result<TenantName, Refusal> {
    if journal::planted!("ignore-tenant-header") {
        return Ok(ingester.default_tenant.clone());
    }
    let named = tenant_of(request.headers(), &ingester.tenant_header);
    let named = named.map_err(|error| Refusal::Bad(error.to_string()))?;
    let caller = caller_of(request);
    match (named, &caller.tenants) {
        (Some(tenant), _) if caller.may_name(&tenant) => Ok(tenant),
        (Some(tenant), _) => Err(Refusal::OtherTenant(caller.name.clone(), tenant)),
        (None, Tenants::All) => Ok(ingester.default_tenant.clone()),
        (None, Tenants::Some(own)) => match own.first().filter(|_| own.len() == 1) {
            Some(tenant) => Ok(tenant.clone()),
            None => {
                let header = &ingester.tenant_header;
                let text = format!("name one of your tenants in the header {header}");
                Err(Refusal::Bad(text))
            }
        },
    }
}

fn respond(outcome: &WriteOutcome) -> HttpResponse {
    let rejections = &outcome.rejections;
    let durable = format!("copies={}; epoch={}", outcome.copies, outcome.epoch);
    if rejections.is_empty() {
        return HttpResponse::NoContent().insert_header(("X-Granary-Durable", durable)).finish();
    }
    HttpResponse::BadRequest()
        .insert_header(("X-Granary-Durable", durable))
        .content_type("text/plain; charset=utf-8")
        .body(rejection_text(rejections))
}

/// A write that may succeed later gets 503 and never 429: Prometheus drops the samples of a 429.
fn refuse(refusal: &Refusal) -> HttpResponse {
    let status = match refusal {
        Refusal::Bad(_) | Refusal::Write(WriteError::Invalid(_)) => StatusCode::BAD_REQUEST,
        Refusal::WebPage | Refusal::OtherTenant(..) => StatusCode::FORBIDDEN,
        Refusal::Write(WriteError::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
        Refusal::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Refusal::Write(WriteError::Unavailable(_) | WriteError::SlowBody) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    let mut response = HttpResponse::build(status);
    // Prometheus takes the time in place of its own backoff, which spares an overloaded node more.
    let is_overloaded = matches!(
        refusal,
        Refusal::Write(WriteError::Unavailable(
            Unavailable::Overloaded(_) | Unavailable::Deadline { .. }
        ))
    );
    if status == StatusCode::SERVICE_UNAVAILABLE && !is_overloaded {
        response.insert_header((RETRY_AFTER, RETRY_AFTER_SECONDS));
    }
    response.content_type("text/plain; charset=utf-8").body(format!("{refusal}\n"))
}

/// Accepts remote write 1.0 with snappy; a missing header means the same.
fn check_types(headers: &HeaderMap) -> Result<(), Refusal> {
    if let Some(kind) = lowercase_of(headers, &CONTENT_TYPE) {
        let mut parts = kind.split(';').map(str::trim);
        let protobuf = parts.next() == Some("application/x-protobuf");
        let message = parts.find_map(|part| part.strip_prefix("proto="));
        if !protobuf || message.is_some_and(|m| m != "prometheus.writerequest") {
            return Err(Refusal::Unsupported(format!(
                "the content type {kind:?} is not supported; send application/x-protobuf \
                 (remote write 1.0, prometheus.WriteRequest)"
            )));
        }
    }
    match lowercase_of(headers, &CONTENT_ENCODING) {
        Some(encoding) if encoding != "snappy" => Err(Refusal::Unsupported(format!(
            "the content encoding {encoding:?} is not supported; send snappy (block format)"
        ))),
        _ => Ok(()),
    }
}

fn lowercase_of(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    Some(headers.get(name)?.to_str().unwrap_or("?").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn headers(kind: &'static str, encoding: &'static str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
        headers
    }

    #[test]
    fn what_may_succeed_later_is_answered_503_with_a_time() {
        for unavailable in
            [Unavailable::HeadFull { series: 1, limit: "1GiB".to_owned() }, Unavailable::NoLease]
        {
            let response = refuse(&Refusal::Write(unavailable.into()));
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key(RETRY_AFTER));
        }
    }

    #[test]
    fn an_overloaded_node_leaves_the_pause_to_the_sender() {
        let late = Unavailable::Deadline { needed: 2, seconds: 20, last: String::new() };
        for unavailable in [Unavailable::Overloaded("no memory".to_owned()), late] {
            let response = refuse(&Refusal::Write(unavailable.into()));
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(!response.headers().contains_key(RETRY_AFTER));
        }
    }

    #[test]
    fn only_remote_write_1_with_snappy_is_taken() {
        assert!(check_types(&headers("application/x-protobuf", "snappy")).is_ok());
        let v1 = "application/x-protobuf; proto=prometheus.WriteRequest";
        assert!(check_types(&headers(v1, "snappy")).is_ok());
        let v2 = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
        assert!(matches!(check_types(&headers(v2, "snappy")), Err(Refusal::Unsupported(_))));
        let json = headers("application/json", "snappy");
        assert!(matches!(check_types(&json), Err(Refusal::Unsupported(_))));
        let gzip = headers("application/x-protobuf", "gzip");
        assert!(matches!(check_types(&gzip), Err(Refusal::Unsupported(_))));
        assert!(check_types(&HeaderMap::new()).is_ok());
    }
}
