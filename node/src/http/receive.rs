//! The write edge: `POST /api/v1/receive` (also `/api/v1/write` and `/api/v1/push`).

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, ORIGIN, RETRY_AFTER,
};
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use proto::TenantName;
use tokio::time::{Duration, Instant, timeout_at};

use super::guard::caller_of;
use super::tenant::tenant_of;
use crate::metrics::Metrics;
use crate::readiness::Readiness;
use crate::tenants::fair_budget::{FairBudget, Held, Payer};
use crate::tenants::limits::TenantLimits;
use crate::tenants::quota::Quota;
use crate::tenants::users::Tenants;
use crate::write::alias::Aliases;
use crate::write::membership::ClusterRouting;
use crate::write::outcome::{Unavailable, WriteOutcome, rejection_text};
use crate::write::request::{AcceptedTime, Request};
use crate::write::router::Router;

/// Seconds that a client should wait before it sends a refused request again.
const RETRY_AFTER_SECONDS: u32 = 1;

/// Time limit for reading a body and for its turn to be parsed: it holds memory meanwhile.
const BODY_DEADLINE: Duration = Duration::from_secs(15);
/// A body reserves its part of the budget in steps of so many bytes.
const BODY_STEP_BYTES: usize = 64 << 10;

/// Everything a write request needs.
pub struct WriteEdge {
    /// Makes requests durable.
    pub router: Router,
    /// Source of seeds and accepted times.
    pub routing: Arc<ClusterRouting>,
    /// Aliases of series of senders that encode labels differently.
    pub aliases: Arc<Aliases>,
    /// What each tenant may send.
    pub quota: Arc<Quota>,
    /// Header that names the tenant.
    pub tenant_header: String,
    /// Tenant of requests without it.
    pub default_tenant: TenantName,
    /// Largest compressed body.
    pub request_bytes_max: usize,
    /// Largest body after decompression.
    pub decoded_bytes_max: usize,
    /// Memory for the requests of all clients.
    pub budget: Arc<FairBudget>,
    /// Slots for requests that are decompressed and parsed. Tenants take turns.
    pub parsing: Arc<FairBudget>,
    /// Whether the node may serve.
    pub readiness: Arc<Readiness>,
    /// Counters.
    pub metrics: Arc<Metrics>,
}

/// Why nothing was acknowledged.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Bad(String),
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Unsupported(String),
    #[error("web pages may not write: the request has the header Origin")]
    WebPage,
    #[error("user {0} may not write as {1}")]
    OtherTenant(String, TenantName),
    #[error("the body did not arrive within {} s", BODY_DEADLINE.as_secs())]
    Slow,
    #[error(transparent)]
    Retry(#[from] Unavailable),
}

/// Mounts the write paths.
pub fn configure(config: &mut web::ServiceConfig) {
    for path in ["/api/v1/receive", "/api/v1/write", "/api/v1/push"] {
        config.route(path, web::post().to(receive));
    }
}

async fn receive(
    request: HttpRequest,
    payload: web::Payload,
    edge: web::Data<WriteEdge>,
) -> HttpResponse {
    let started = Instant::now();
    let response = match edge.take(&request, payload).await {
        Ok(outcome) => edge.respond(&outcome),
        Err(refusal) => refuse(&refusal),
    };
    edge.metrics.write_seconds.observe(started.elapsed().as_secs_f64());
    edge.metrics.count_request("receive", response.status().as_u16());
    response
}

impl WriteEdge {
    async fn take(
        &self,
        request: &HttpRequest,
        payload: web::Payload,
    ) -> Result<WriteOutcome, Refusal> {
        // As the header Content-Type may be missing, a browser would send a page's request without
        // a preflight. Senders of metrics have no Origin.
        if request.headers().contains_key(ORIGIN) {
            return Err(Refusal::WebPage);
        }
        // A node that is not ready for other reasons can still send samples to those that are: a
        // proxy may need a while to leave it out.
        if self.readiness.is_stopping() {
            return Err(Unavailable::NotReady("the node is stopping".to_owned()).into());
        }
        check_types(request.headers())?;
        let tenant = self.tenant(request)?;
        let accepted = self.routing.accepted()?;
        let payer = Some(tenant.clone());
        let deadline = Instant::now() + BODY_DEADLINE;
        let (body, memory) = self.read(&payer, request.headers(), payload, deadline).await?;
        let limits = self.quota.limits_of(&tenant);
        if !self.quota.wait_for_turn(&tenant, &limits).await {
            return Err(too_fast(&tenant, &limits));
        }
        let slot = timeout_at(deadline, self.parsing.take(&payer, 1)).await;
        let slot =
            slot.map_err(|_| overloaded("too many writes of this tenant wait to be parsed"))?;
        let (request, permit) = self.parse(&tenant, &limits, &body, accepted)?;
        drop((body, memory, slot));
        let written = self.router.write(request, Some(permit)).await?;
        self.metrics.count_written(&tenant, &written);
        Ok(written)
    }

    /// Decompresses and parses a body, and checks the limits of its tenant.
    fn parse(
        &self,
        tenant: &TenantName,
        limits: &TenantLimits,
        body: &[u8],
        accepted: AcceptedTime,
    ) -> Result<(Request, Held), Refusal> {
        let (body, permit) = self.decode(tenant, body, limits)?;
        let seed = self.routing.seed(tenant);
        let request =
            Request::parse(tenant.clone(), seed, &body, accepted, &limits.labels, &self.aliases)
                .map_err(|error| Refusal::Bad(error.to_string()))?;
        check_size(&request, limits)
            .inspect_err(|_| self.metrics.count_refused(tenant, request.samples()))?;
        if !self.quota.may_send(tenant, limits, request.samples()) {
            return Err(too_fast(tenant, limits));
        }
        Ok((request, permit))
    }

    /// The tenant that the header names. Without it the user's only one, or the default one.
    fn tenant(&self, request: &HttpRequest) -> Result<TenantName, Refusal> {
        if journal::planted!("ignore-tenant-header") {
            return Ok(self.default_tenant.clone());
        }
        let named = tenant_of(request.headers(), &self.tenant_header);
        let named = named.map_err(|error| Refusal::Bad(error.to_string()))?;
        let caller = caller_of(request);
        match (named, &caller.tenants) {
            (Some(tenant), _) if caller.may_name(&tenant) => Ok(tenant),
            (Some(tenant), _) => Err(Refusal::OtherTenant(caller.name.clone(), tenant)),
            (None, Tenants::All) => Ok(self.default_tenant.clone()),
            (None, Tenants::Some(own)) => match own.first().filter(|_| own.len() == 1) {
                Some(tenant) => Ok(tenant.clone()),
                None => {
                    let header = &self.tenant_header;
                    let text = format!("name one of your tenants in the header {header}");
                    Err(Refusal::Bad(text))
                }
            },
        }
    }

    fn reserve(&self, payer: &Payer, bytes: usize) -> Result<Held, Refusal> {
        self.budget.try_take(payer, bytes as u64).ok_or_else(no_room)
    }

    /// Reads the body up to its limit. A body reserves its part of the budget as it arrives, so
    /// that idle connections hold nothing. If the budget has no room, the body is refused at once
    /// and frees its part: if bodies waited for each other, all of them might wait.
    async fn read(
        &self,
        payer: &Payer,
        headers: &HeaderMap,
        mut payload: web::Payload,
        deadline: Instant,
    ) -> Result<(Bytes, Held), Refusal> {
        let length = headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse().ok());
        let limit = self.request_bytes_max;
        if length.is_some_and(|length: usize| length > limit) {
            return Err(over_limit(limit));
        }
        let mut permit = self.reserve(payer, 0)?;
        let mut body = BytesMut::new();
        loop {
            let next = timeout_at(deadline, payload.next()).await;
            let next = next.map_err(|_| Refusal::Slow)?;
            let Some(chunk) = next else { return Ok((body.freeze(), permit)) };
            let chunk = chunk.map_err(|e| Refusal::Bad(format!("the body broke off: {e}")))?;
            let arrived = body.len() + chunk.len();
            if arrived > limit {
                return Err(over_limit(limit));
            }
            if arrived as u64 > permit.amount() {
                let wanted = arrived.next_multiple_of(BODY_STEP_BYTES);
                let wanted = wanted.min(length.unwrap_or(limit)).max(arrived);
                if !permit.try_grow(wanted as u64 - permit.amount()) {
                    return Err(no_room());
                }
            }
            body.extend_from_slice(&chunk);
        }
    }

    /// Decompresses snappy's block format.
    fn decode(
        &self,
        tenant: &TenantName,
        body: &[u8],
        limits: &TenantLimits,
    ) -> Result<(Bytes, Held), Refusal> {
        let length = snap::raw::decompress_len(body).map_err(not_snappy)?;
        check_count("bytes decompressed", length, limits.request_bytes_max, "size_bytes_limit")?;
        if length > self.decoded_bytes_max {
            return Err(Refusal::TooLarge(format!(
                "the body has {length} bytes decompressed; at most {} are allowed \
                 (--receive.decoded-bytes-max)",
                self.decoded_bytes_max
            )));
        }
        let permit = self.reserve(&Some(tenant.clone()), length)?;
        let mut decoded = vec![0; length];
        let written =
            snap::raw::Decoder::new().decompress(body, &mut decoded).map_err(not_snappy)?;
        decoded.truncate(written);
        Ok((Bytes::from(decoded), permit))
    }

    fn respond(&self, outcome: &WriteOutcome) -> HttpResponse {
        let rejections = &outcome.rejections;
        self.metrics.samples_rejected.inc_by(rejections.count);
        self.metrics.samples_acknowledged.inc_by(outcome.samples);
        if outcome.copies == 1 {
            self.metrics.single_copy_acks.inc();
        }
        let durable = format!("copies={}; epoch={}", outcome.copies, outcome.epoch);
        if rejections.is_empty() {
            return HttpResponse::NoContent()
                .insert_header(("X-Granary-Durable", durable))
                .finish();
        }
        HttpResponse::BadRequest()
            .insert_header(("X-Granary-Durable", durable))
            .content_type("text/plain; charset=utf-8")
            .body(rejection_text(rejections))
    }
}

/// Checks how much a request has of what is limited for its tenant.
fn check_size(request: &Request, limits: &TenantLimits) -> Result<(), Refusal> {
    check_count("series", request.series(), limits.request_series_max, "series_limit")?;
    check_count("samples", request.samples(), limits.request_samples_max, "samples_limit")
}

fn check_count(what: &str, found: usize, max: usize, limit: &str) -> Result<(), Refusal> {
    match found <= max {
        true => Ok(()),
        false => Err(Refusal::TooLarge(format!(
            "the request has {found} {what}; at most {max} are allowed ({limit})"
        ))),
    }
}

fn too_fast(tenant: &TenantName, limits: &TenantLimits) -> Refusal {
    Unavailable::TooFast { tenant: tenant.clone(), rate: limits.rate_max }.into()
}

fn overloaded(text: &str) -> Refusal {
    Refusal::Retry(Unavailable::Overloaded(text.to_owned()))
}

fn no_room() -> Refusal {
    overloaded("no memory is left for writes of this tenant (--receive.inflight-bytes-max)")
}

fn over_limit(limit: usize) -> Refusal {
    Refusal::TooLarge(format!("the body is over {limit} bytes (--receive.request-bytes-max)"))
}

fn not_snappy(error: snap::Error) -> Refusal {
    Refusal::Bad(format!("the body is not snappy (block format): {error}"))
}

/// A write that may succeed later gets 503 and never 429: Prometheus drops the samples of a 429.
fn refuse(refusal: &Refusal) -> HttpResponse {
    let status = match refusal {
        Refusal::Bad(_) => StatusCode::BAD_REQUEST,
        Refusal::WebPage | Refusal::OtherTenant(..) => StatusCode::FORBIDDEN,
        Refusal::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
        Refusal::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Refusal::Retry(_) | Refusal::Slow => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response = HttpResponse::build(status);
    if matches!(refusal, Refusal::Retry(_) | Refusal::Slow) {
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
            let response = refuse(&Refusal::Retry(unavailable));
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key(RETRY_AFTER));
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
