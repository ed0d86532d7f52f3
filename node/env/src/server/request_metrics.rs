//! Counts every request by handler and status, also those that the guard refuses.

use std::sync::Arc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::CONTENT_LENGTH;
use actix_web::middleware::Next;
use actix_web::{Error, HttpRequest};
use telemetry::metrics::{CodeLabels, HandlerLabels, Metrics, RequestLabels};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::endpoints::{RECEIVE, handler_of};
use super::tenancy::Named;

/// The code of a request whose client did not wait for the whole answer, as in nginx.
const CLIENT_LEFT: u16 = 499;

/// The header of a response to a write that has stored all but the rejected samples.
pub const DURABLE: &str = "X-Granary-Durable";

/// The handlers that read samples or names.
const READERS: [&str; 6] = ["query", "query_range", "series", "labels", "label_values", "metadata"];
const OTHER_READERS: [&str; 3] = ["query_exemplars", "read", "federate"];

/// In the extensions of a response that warns that it may be incomplete.
pub struct IncompleteAnswer;

/// In the extensions of a response that is sent in pieces: gets a message after the last one.
pub struct LastPiece(pub oneshot::Receiver<()>);

/// Counts a request when it is dropped: actix drops the handler of a client that has left.
struct RequestCount {
    metrics: Arc<Metrics>,
    handler: &'static str,
    code: u16,
    /// Until the response begins or the client leaves, if this is a query.
    timed_since: Option<Instant>,
}

impl RequestCount {
    fn stop_timing(&mut self) {
        if let Some(since) = self.timed_since.take() {
            let labels = HandlerLabels { handler: self.handler };
            self.metrics
                .query_seconds
                .get_or_create(&labels)
                .observe(since.elapsed().as_secs_f64());
        }
    }

    fn finish(mut self, code: u16) {
        self.code = code;
    }
}

impl Drop for RequestCount {
    fn drop(&mut self) {
        self.stop_timing();
        self.metrics.count_request(self.handler, self.code);
    }
}

/// Starts the counters that alerts watch at 0. Else `increase` would miss their first events.
pub(super) fn start_at_zero(metrics: &Metrics) {
    for code in [400, 401, 403, 404, 413, 415, 503] {
        metrics.requests.get_or_create(&RequestLabels { handler: RECEIVE, code }).inc_by(0);
    }
    for code in [400, 401, 403, 404, 413, 415] {
        metrics.requests_dropped.get_or_create(&CodeLabels { code }).inc_by(0);
    }
    for handler in READERS {
        metrics.incomplete_answers.get_or_create(&HandlerLabels { handler }).inc_by(0);
        for code in [500, 503] {
            metrics.requests.get_or_create(&RequestLabels { handler, code }).inc_by(0);
        }
    }
}

/// vmagent probes with an empty body, and OpenTelemetry's SDKs send all signals to one address.
fn has_samples(request: &HttpRequest) -> bool {
    request.headers().get(CONTENT_LENGTH).is_none_or(|length| length != "0")
        && !["/v1/traces", "/v1/logs"].iter().any(|path| request.path().ends_with(path))
}

/// `tenant_header` is set on the port for writes.
pub(super) async fn count<B: MessageBody>(
    metrics: Arc<Metrics>,
    tenant_header: Option<Arc<str>>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    // A sender with a wrong path loses its samples, too.
    let is_write = tenant_header.is_some() && request.method() == Method::POST;
    let handler = if is_write { RECEIVE } else { handler_of(request.method(), request.path()) };
    let is_query = READERS.contains(&handler) || OTHER_READERS.contains(&handler);
    let timed_since = is_query.then(Instant::now);
    let mut count = RequestCount { metrics, handler, code: CLIENT_LEFT, timed_since };
    let mut response = match next.call(request).await {
        Ok(response) => response,
        Err(error) => {
            count.finish(error.as_response_error().status_code().as_u16());
            return Err(error);
        }
    };
    count.stop_timing();
    let code = response.status().as_u16();
    // That includes writes to the port for queries.
    let is_dropped = handler == RECEIVE && response.status().is_client_error();
    if is_dropped && !response.headers().contains_key(DURABLE) && has_samples(response.request()) {
        count.metrics.requests_dropped.get_or_create(&CodeLabels { code }).inc();
        let named = tenant_header.and_then(|own| Named::of_request(response.request(), &own).ok());
        let tenant = named.and_then(|named| named.single().ok().flatten());
        if let Some(tenant) = tenant.filter(|_| [401, 403, 404].contains(&code)) {
            count.metrics.count_unchecked_write(&tenant, code);
        }
    }
    if response.response().extensions().contains::<IncompleteAnswer>() {
        count.metrics.incomplete_answers.get_or_create(&HandlerLabels { handler }).inc();
    }
    let last_piece = response.response_mut().extensions_mut().remove::<LastPiece>();
    if let Some(LastPiece(sent)) = last_piece {
        tokio::spawn(async move { count.finish(sent.await.map_or(CLIENT_LEFT, |()| code)) });
    } else {
        count.finish(code);
    }
    Ok(response)
}
