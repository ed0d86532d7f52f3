//! The write edge: `POST /api/v1/receive` (also `/api/v1/write` and `/api/v1/push`).

use actix_web::http::StatusCode;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, ORIGIN, RETRY_AFTER,
    USER_AGENT,
};
use actix_web::{HttpRequest, HttpResponse, web};
use env::server::endpoints::unrouted;
use env::server::request_metrics::DURABLE;
use env::server::tenancy::Named;
use proto::TenantName;
use telemetry::metrics::Reason;
use tenants::users::Tenants;
use tokio::time::Instant;
use write::outcome::{Unavailable, WriteOutcome, rejection_text};
use write::tenant_split::Writer;
use write::{Ingester, WriteError};

use super::tenant::{FORWARDED_FOR, header_text};
use env::server::guard::{caller_of, writes_own_tenants};

/// Seconds that a client should wait before it sends a refused request again.
const RETRY_AFTER_SECONDS: u32 = 1;

/// The headers that count floats, histograms and exemplars.
const WRITTEN_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("x-prometheus-remote-write-samples-written"),
    HeaderName::from_static("x-prometheus-remote-write-histograms-written"),
    HeaderName::from_static("x-prometheus-remote-write-exemplars-written"),
];

/// Why nothing was acknowledged.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// Mounts the write paths.
pub fn configure(config: &mut web::ServiceConfig) {
    for path in ["/api/v1/receive", "/api/v1/write", "/api/v1/push"] {
        config.route(path, web::post().to(receive));
    }
    config.default_service(web::to(unrouted));
}

/// The name of the tenant label, in the data of the query port's app.
#[derive(Clone)]
pub struct TenantLabel(pub String);

/// Mounts the paths to which Grafana's recording rules write, on the query port. Without an
/// ingester in the app's data, they are refused.
pub fn configure_for_users(config: &mut web::ServiceConfig) {
    for path in ["/api/v1/write", "/api/v1/push"] {
        config.route(path, web::post().to(receive_from_user));
    }
}

/// Without users, a proxy may expose the query port to people who should only read.
async fn receive_from_user(
    request: HttpRequest,
    payload: web::Payload,
    ingester: Option<web::Data<Ingester>>,
) -> HttpResponse {
    if caller_of(&request).name.is_empty() {
        return HttpResponse::NotFound().content_type("text/plain; charset=utf-8").body(
            "404 page not found\nthis path is on the port of --remote-write.address. The query \
             port accepts writes only from a user of --http.config with the permission write\n",
        );
    }
    match ingester {
        Some(ingester) => receive(request, payload, ingester).await,
        None => refuse_without_role().await,
    }
}

/// Mounts the refusal of a node that takes no writes. A retry may reach another node.
pub fn configure_without_role(config: &mut web::ServiceConfig) {
    config.default_service(web::to(refuse_without_role));
}

async fn refuse_without_role() -> HttpResponse {
    let why = "this node takes no writes, as it lacks --role=receive".to_owned();
    refuse(&Refusal::Write(Unavailable::NotReady(why).into()))
}

async fn receive(
    request: HttpRequest,
    payload: web::Payload,
    ingester: web::Data<Ingester>,
) -> HttpResponse {
    let started = Instant::now();
    let written = write(&ingester, &request, payload).await;
    observe(&ingester, &request, started, written.as_ref());
    let mut response = written.as_ref().map_or_else(refuse, respond);
    if matches!(version_of(request.headers()), Ok(Version::Two)) {
        insert_counts(response.headers_mut(), written.as_ref().ok());
    }
    response
}

/// Times a write, and logs some of those that lose samples, with their senders.
pub(super) fn observe(
    ingester: &Ingester,
    request: &HttpRequest,
    started: Instant,
    written: Result<&WriteOutcome, &Refusal>,
) {
    let metrics = &ingester.metrics;
    metrics.write_seconds.observe(started.elapsed().as_secs_f64());
    let rejections = written.ok().map(|outcome| &outcome.rejections);
    let message = match written {
        Err(refusal) if metrics.take_log_turn("refused write") => {
            format!("a write was refused: {refusal}")
        }
        Ok(outcome)
            if !outcome.rejections.is_empty() && metrics.take_log_turn("rejected samples") =>
        {
            "samples of a write were rejected".to_owned()
        }
        Ok(_) | Err(_) => return,
    };
    let writer = named_writer(ingester, request).ok().filter(|writer| !writer.lacks_tenant);
    let caller = caller_of(request);
    tracing::warn!(
        tenant = writer.as_ref().map(|writer| writer.tenant.as_str()),
        count = rejections.map(|all| all.count),
        reason = rejections.and_then(|all| all.named.first()),
        user = Some(caller.name.as_str()).filter(|name| !name.is_empty()),
        address = request.peer_addr().map(tracing::field::display),
        forwarded_for = header_text(request, &FORWARDED_FOR),
        user_agent = header_text(request, &USER_AGENT),
        "{message}"
    );
}

async fn write(
    ingester: &Ingester,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<WriteOutcome, Refusal> {
    let writer = writer_of(ingester, request)?;
    let version = version_of(request.headers());
    let version = version.inspect_err(|refusal| count_unsupported(ingester, &writer, refusal))?;
    let written = ingester.receive(&writer, length_of(request), payload, |builder, body| {
        // Otherwise a recorded series would gain `exported_tenant_id`, and no longer match others.
        if let Some(TenantLabel(name)) = request.app_data() {
            builder.omit_tenant_label(name);
        }
        match version {
            Version::One => builder.remote_write(body),
            Version::Two => builder.remote_write_2(body),
        }
    });
    Ok(written.await?)
}

/// Shows a request in an unknown format among the refusals of its tenant.
pub(super) fn count_unsupported(ingester: &Ingester, writer: &Writer, refusal: &Refusal) {
    let reason = Reason::Dropped("unsupported_format");
    ingester.metrics.count_refusal(&writer.tenant, reason, 1, &refusal.to_string());
}

/// As the header Content-Type may be missing, a browser would send a page's request without a
/// preflight. Senders of metrics have no Origin.
fn check_origin(request: &HttpRequest) -> Result<(), Refusal> {
    if request.headers().contains_key(ORIGIN) { Err(Refusal::WebPage) } else { Ok(()) }
}

/// The caller of a request, and the tenant that it may write as.
pub(super) fn writer_of(ingester: &Ingester, request: &HttpRequest) -> Result<Writer, Refusal> {
    check_origin(request)?;
    named_writer(ingester, request)
}

/// The size of the body that the sender announced.
pub(super) fn length_of(request: &HttpRequest) -> Option<usize> {
    request.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn unnamed_tenant(ingester: &Ingester) -> Refusal {
    Refusal::Bad(format!("name one of your tenants in the header {}", ingester.tenant_header))
}

/// The tenant is the one that the request names, or else the user's only one, or the default one.
fn named_writer(ingester: &Ingester, request: &HttpRequest) -> Result<Writer, Refusal> {
    let caller = caller_of(request);
    let named = Named::of_request(request, &ingester.tenant_header);
    let named = named.map_err(|error| Refusal::Bad(error.to_string()))?;
    let named = named.single().map_err(|_| unnamed_tenant(ingester))?;
    let mut lacks_tenant = false;
    let mut tenant = match (named, &caller.tenants) {
        (Some(tenant), _) if caller.may_name(&tenant) => tenant,
        (Some(tenant), _) => return Err(Refusal::OtherTenant(caller.name.clone(), tenant)),
        (None, Tenants::All) if writes_own_tenants(request) => {
            lacks_tenant = true;
            let any = ingester.splits_tenants().then(|| ingester.default_tenant.clone());
            any.ok_or_else(|| unnamed_tenant(ingester))?
        }
        (None, Tenants::All) => ingester.default_tenant.clone(),
        (None, Tenants::Some(own)) => {
            lacks_tenant = own.len() > 1;
            let first = own.first().filter(|_| !lacks_tenant || ingester.splits_tenants());
            first.cloned().ok_or_else(|| unnamed_tenant(ingester))?
        }
    };
    if journal::planted!("ignore-tenant-header") {
        tenant = ingester.default_tenant.clone();
    }
    Ok(Writer { caller, tenant, lacks_tenant })
}

/// The header that says what an ack rests on.
pub(super) fn durable_header(outcome: &WriteOutcome) -> (&'static str, String) {
    (DURABLE, format!("copies={}; epoch={}", outcome.copies, outcome.epoch))
}

fn respond(outcome: &WriteOutcome) -> HttpResponse {
    let rejections = &outcome.rejections;
    if rejections.is_empty() {
        return HttpResponse::NoContent().insert_header(durable_header(outcome)).finish();
    }
    HttpResponse::BadRequest()
        .insert_header(durable_header(outcome))
        .content_type("text/plain; charset=utf-8")
        .body(rejection_text(rejections))
}

/// Tells a sender of 2.0 what is durable. Without an outcome nothing counts.
fn insert_counts(headers: &mut HeaderMap, outcome: Option<&WriteOutcome>) {
    let counts = outcome.map_or([0; 3], |outcome| {
        [outcome.samples.saturating_sub(outcome.histograms), outcome.histograms, outcome.exemplars]
    });
    for (name, count) in WRITTEN_HEADERS.into_iter().zip(counts) {
        headers.insert(name, count.into());
    }
}

impl Refusal {
    /// What may succeed later gets 503 and never 429: Prometheus drops the samples of a 429.
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Refusal::Bad(_) | Refusal::Write(WriteError::Invalid(_)) => StatusCode::BAD_REQUEST,
            Refusal::WebPage | Refusal::OtherTenant(..) => StatusCode::FORBIDDEN,
            Refusal::Write(WriteError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            Refusal::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Refusal::Write(
                WriteError::Unavailable(_) | WriteError::SlowBody | WriteError::BrokenBody(_),
            ) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Seconds until the sender should try again. Prometheus takes them in place of its own
    /// backoff, which spares an overloaded node more.
    pub(super) fn retry_after(&self) -> Option<u32> {
        let is_overloaded = matches!(
            self,
            Refusal::Write(WriteError::Unavailable(
                Unavailable::Overloaded(_) | Unavailable::Deadline { .. }
            ))
        );
        let may_succeed = self.status() == StatusCode::SERVICE_UNAVAILABLE;
        (may_succeed && !is_overloaded).then_some(RETRY_AFTER_SECONDS)
    }
}

fn refuse(refusal: &Refusal) -> HttpResponse {
    let mut response = HttpResponse::build(refusal.status());
    if let Some(seconds) = refusal.retry_after() {
        response.insert_header((RETRY_AFTER, seconds));
    }
    response.content_type("text/plain; charset=utf-8").body(format!("{refusal}\n"))
}

/// Accepts remote write with snappy or zstd. Missing headers mean 1.0 and snappy.
fn version_of(headers: &HeaderMap) -> Result<Version, Refusal> {
    let version = match lowercase_of(headers, &CONTENT_TYPE) {
        None => Version::One,
        Some(kind) => version_named(&kind).ok_or_else(|| {
            Refusal::Unsupported(format!(
                "the content type {kind:?} is not supported; send application/x-protobuf for \
                 remote write 1.0, with ;proto=io.prometheus.write.v2.Request for 2.0"
            ))
        })?,
    };
    match lowercase_of(headers, &CONTENT_ENCODING) {
        Some(encoding) if encoding != "snappy" && encoding != "zstd" => {
            Err(Refusal::Unsupported(format!(
                "the content encoding {encoding:?} is not supported; send snappy (block format) or zstd"
            )))
        }
        _ => Ok(version),
    }
}

fn version_named(content_type: &str) -> Option<Version> {
    let mut parts = content_type.split(';').map(str::trim);
    parts.next().filter(|kind| *kind == "application/x-protobuf")?;
    let message = parts.find_map(|part| part.strip_prefix("proto="));
    match message.map(|message| message.trim_matches('"')) {
        None | Some("prometheus.writerequest") => Some(Version::One),
        Some("io.prometheus.write.v2.request") => Some(Version::Two),
        Some(_) => None,
    }
}

fn lowercase_of(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    Some(headers.get(name)?.to_str().unwrap_or("?").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";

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
    fn the_content_type_names_the_version_and_snappy_and_zstd_are_accepted() {
        for (kind, encoding, version) in [
            ("application/x-protobuf", "snappy", Some(Version::One)),
            ("application/x-protobuf; proto=prometheus.WriteRequest", "snappy", Some(Version::One)),
            (V2, "snappy", Some(Version::Two)),
            (V2, "zstd", Some(Version::Two)),
            ("application/x-protobuf;proto=io.prometheus.write.v3.Request", "snappy", None),
            ("application/json", "snappy", None),
            ("application/x-protobuf", "gzip", None),
        ] {
            let found = version_of(&headers(kind, encoding)).map_err(|refusal| refusal.status());
            assert_eq!(found, version.ok_or(StatusCode::UNSUPPORTED_MEDIA_TYPE), "{kind}");
        }
        assert_eq!(version_of(&HeaderMap::new()).unwrap(), Version::One);
    }
}
