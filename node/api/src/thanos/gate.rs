//! What every call passes before its service: the login, the limits of its body, and snappy, which
//! tonic lacks. Answers are not compressed; gRPC lets each side choose.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use env::Origin;
use env::server::access::{Access, Wanted};
use env::server::guard::{Guard, ID_TOKEN_HEADER, Refusal, Shown};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use proto::read_request::{GRPC_PREFIX_BYTES, REQUEST_BYTES_MAX, plain_grpc_body};
use telemetry::metrics::{HandlerLabels, Metrics};
use tenants::label_policy::POLICY_HEADER;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use super::call::{Incomplete, refused};

/// Time limit for the body of a call.
const BODY_TIMEOUT: Duration = Duration::from_secs(15);
/// The handler in metrics of the one service that needs no login.
const HEALTH: &str = "health";
/// Most bytes of a call of that service, which anyone can make.
const HEALTH_BYTES_MAX: usize = 1024;
/// The handlers that a user may call whom selectors restrict. All others refuse that user.
const RESTRICTABLE: [&str; 5] =
    ["thanos_info", "thanos_series", "thanos_labels", "thanos_label_values", "thanos_exemplars"];

#[derive(Clone)]
pub(super) struct Gate {
    pub(super) guard: Arc<Guard>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) routes: Routes,
}

impl Gate {
    pub(super) async fn serve(self, request: Request<Body>) -> Result<Response<Body>, Infallible> {
        let handler = handler_of(request.uri().path());
        let mut response = match self.let_in(request, handler).await {
            Ok(request) => self.routes.oneshot(request).await?,
            Err(status) => status.into_http(),
        };
        // Only a call that fails before its first message has a status in the head.
        let status = response.headers().get("grpc-status");
        let code = status.map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()));
        self.metrics.count_request(handler, http_status(code));
        if response.extensions().get::<Incomplete>().is_some() {
            self.metrics.incomplete_answers.get_or_create(&HandlerLabels { handler }).inc();
        }
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("snappy"));
        Ok(response)
    }

    /// The request with its caller as an extension, and with a plain body.
    async fn let_in(&self, request: Request<Body>, handler: &str) -> Result<Request<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let mut bytes_max = HEALTH_BYTES_MAX;
        if handler != HEALTH {
            let access = self.log_in(&head, RESTRICTABLE.contains(&handler)).await?;
            head.extensions.insert(access);
            bytes_max = REQUEST_BYTES_MAX;
        }
        let encoding = head.headers.remove("grpc-encoding");
        if let Some(other) = encoding.filter(|name| name != "snappy" && name != "identity") {
            let text = format!("the compression {other:?} is unknown: use snappy or none");
            return Err(Status::unimplemented(text));
        }
        let plain = plain_grpc_body(read(body, bytes_max).await?).map_err(refused)?;
        Ok(Request::from_parts(head, Body::new(Full::new(plain))))
    }

    async fn log_in(&self, head: &Parts, applies_selectors: bool) -> Result<Access, Status> {
        let Origin { address, certificate } = head.extensions.get().cloned().unwrap_or_default();
        let [authorizations, policies, id_tokens] =
            ["authorization", POLICY_HEADER, ID_TOKEN_HEADER]
                .map(|name| head.headers.get_all(name).iter().map(|it| it.to_str().ok()).collect());
        let shown = Shown { authorizations, policies, certificate, id_tokens, session: None };
        self.guard.access(shown, Wanted::read(applies_selectors)).await.map_err(|refusal| {
            self.guard.tell(address, head.uri.path(), &refusal);
            match refusal.status() {
                400 => Status::invalid_argument(refusal.to_string()),
                401 if matches!(refusal, Refusal::Unknown) => Status::unauthenticated(format!(
                    "{refusal}: Thanos logs in with a client certificate that a user of \
                     --http.config names as client_san"
                )),
                401 => Status::unauthenticated(refusal.to_string()),
                403 => Status::permission_denied(refusal.to_string()),
                _ => Status::unavailable(refusal.to_string()),
            }
        })
    }
}

async fn read(body: Body, bytes_max: usize) -> Result<Bytes, Status> {
    let body = Limited::new(body, GRPC_PREFIX_BYTES + bytes_max);
    match timeout(BODY_TIMEOUT, body.collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(Status::resource_exhausted(format!("the request has more than {bytes_max} bytes")))
        }
        Ok(Err(error)) => Err(Status::cancelled(format!("the request broke off: {error}"))),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "the request did not arrive within {} s",
            BODY_TIMEOUT.as_secs()
        ))),
    }
}

/// The label `handler` of a call. No part of it comes from the client.
fn handler_of(path: &str) -> &'static str {
    match path {
        "/grpc.health.v1.Health/Check" | "/grpc.health.v1.Health/Watch" => HEALTH,
        "/thanos.info.Info/Info" => "thanos_info",
        "/thanos.Store/Series" => "thanos_series",
        "/thanos.Store/LabelNames" => "thanos_labels",
        "/thanos.Store/LabelValues" => "thanos_label_values",
        "/thanos.Metadata/MetricMetadata" => "thanos_metadata",
        "/thanos.Exemplars/Exemplars" => "thanos_exemplars",
        "/thanos.Status/TSDBStatistics" => "thanos_status",
        _ => "other",
    }
}

/// The status of the HTTP API for the same outcome, so that one alert watches both.
fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound | Code::Unimplemented => 404,
        Code::ResourceExhausted => 422,
        Code::Cancelled => 499,
        Code::Aborted | Code::Unavailable | Code::DeadlineExceeded => 503,
        _ => 500,
    }
}
