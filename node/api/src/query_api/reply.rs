//! The JSON envelope of answers and errors.

use std::collections::BTreeSet;

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, ContentType, RETRY_AFTER};
use actix_web::{HttpResponse, HttpResponseBuilder, ResponseError};
use env::server::request_metrics::IncompleteAnswer;
use query::{QueryError, json::write_texts};
use read::{Notice, QuerierError, QuerySlot, ReadError};
use serde::Serialize;
use serde_json::json;

use super::params::invalid;

/// The warning of an answer that was truncated to its limit.
pub(crate) const TRUNCATED: &str = "results truncated due to limit";

/// Why a request has no answer, in Prometheus' terms.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct ApiError {
    status: StatusCode,
    kind: String,
    text: String,
    may_retry: bool,
}

impl ApiError {
    fn new(status: StatusCode, kind: &str, text: impl Into<String>) -> ApiError {
        ApiError { status, kind: kind.to_owned(), text: text.into(), may_retry: false }
    }

    /// Whether the query was refused because it passed a limit.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.status == StatusCode::UNPROCESSABLE_ENTITY
    }

    pub(crate) fn bad_data(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_data", text)
    }

    /// The body is larger than its limit.
    pub(crate) fn too_large(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "bad_data", text)
    }

    /// The body has an encoding that is not supported.
    pub(crate) fn unsupported(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "bad_data", text)
    }

    /// The body did not arrive in time.
    pub(crate) fn slow(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", text)
    }

    /// The request does not name its tenant.
    pub(crate) fn unauthorized(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::UNAUTHORIZED, "bad_data", text)
    }

    /// The user may not see this.
    pub(crate) fn forbidden(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "forbidden", text)
    }

    pub(crate) fn not_found(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "not_found", text)
    }

    /// The cluster's state does not allow the change.
    pub(crate) fn conflict(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::CONFLICT, "conflict", text)
    }

    /// The caller should retry.
    pub(crate) fn unavailable(text: impl Into<String>) -> ApiError {
        let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text);
        ApiError { may_retry: true, ..error }
    }

    pub(crate) fn internal(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", text)
    }

    pub fn timeout(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "timeout", text)
    }

    /// There is no slot for the query; the caller should retry.
    pub fn busy(text: impl Into<String>) -> ApiError {
        ApiError { may_retry: true, ..ApiError::timeout(text) }
    }

    /// A valid request that would fail again.
    pub(crate) fn execution(text: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "execution", text)
    }

    fn head(&self) -> HttpResponseBuilder {
        let mut response = HttpResponse::build(self.status);
        if self.may_retry {
            response.insert_header((RETRY_AFTER, "1"));
        }
        response
    }

    /// The error as plain text, for the paths that do not speak JSON.
    pub(crate) fn plain_response(&self) -> HttpResponse {
        self.head().content_type(ContentType::plaintext()).body(format!("{}\n", self.text))
    }

    pub fn response(&self) -> HttpResponse {
        let mut response = self.head();
        let kind = &self.kind;
        let text = &self.text;
        response.json(json!({"status": "error", "errorType": kind, "error": text}))
    }
}

impl ResponseError for ApiError {
    fn error_response(&self) -> HttpResponse {
        self.response()
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> ApiError {
        let status = StatusCode::from_u16(error.http_status());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let may_retry = status == StatusCode::SERVICE_UNAVAILABLE;
        ApiError { may_retry, ..ApiError::new(status, error.api_type(), error.to_string()) }
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> ApiError {
        let (status, kind) = match error {
            ReadError::Limit(_) => (StatusCode::UNPROCESSABLE_ENTITY, "execution"),
            ReadError::Busy(_) | ReadError::Unavailable(_) | ReadError::Canceled => {
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
            ReadError::Damaged(_) | ReadError::SeriesMayMerge => {
                (StatusCode::INTERNAL_SERVER_ERROR, "internal")
            }
        };
        let may_retry = status == StatusCode::SERVICE_UNAVAILABLE;
        ApiError { may_retry, ..ApiError::new(status, kind, error.to_string()) }
    }
}

impl From<QuerierError> for ApiError {
    fn from(error: QuerierError) -> ApiError {
        match error {
            QuerierError::NoSlot(_) => ApiError::busy(error.to_string()),
            QuerierError::Timeout(text) => ApiError::timeout(text),
            QuerierError::Invalid(text) => invalid("query", &text),
            QuerierError::Blocked(text) => ApiError::bad_data(text),
            QuerierError::Inexact(text) => ApiError::execution(text),
            QuerierError::Canceled(text) => ApiError { text, ..QueryError::Canceled.into() },
            QuerierError::Engine(error) => error.into(),
            QuerierError::Read(error) => error.into(),
            QuerierError::Panicked => ApiError::internal(error.to_string()),
        }
    }
}

pub(crate) fn respond(answer: Result<HttpResponse, ApiError>) -> HttpResponse {
    answer.unwrap_or_else(|error| error.response())
}

/// The start of a successful answer, before its data.
pub(crate) const SUCCESS: &[u8] = b"{\"status\":\"success\",\"data\":";

/// A successful response, or its end.
pub struct Body {
    pub bytes: Vec<u8>,
    pub head: Head,
}

/// What the head of a response says about its warnings.
#[derive(Clone, Copy, Default)]
pub struct Head {
    has_warnings: bool,
    is_incomplete: bool,
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Body {
        Body { bytes, head: Head::default() }
    }
}

impl Body {
    /// Marks it as incomplete if it warns, and its query has lacked data.
    pub(crate) fn of_query(mut self, slot: &QuerySlot) -> Body {
        self.head.is_incomplete =
            self.head.has_warnings && slot.notices().iter().any(Notice::is_missing_data);
        self
    }
}

/// Appends the end of a successful answer, after its data.
pub(crate) fn end_success(warnings: &[String], infos: &[String], mut bytes: Vec<u8>) -> Body {
    for (name, texts) in [("warnings", warnings), ("infos", infos)] {
        if !texts.is_empty() {
            bytes.extend_from_slice(format!(",\"{name}\":").as_bytes());
            write_texts(texts, &mut bytes);
        }
    }
    bytes.push(b'}');
    Body { bytes, head: Head { has_warnings: !warnings.is_empty(), is_incomplete: false } }
}

pub(crate) fn json_body(body: Body) -> HttpResponse {
    success(body.head).body(body.bytes)
}

pub(crate) fn success(head: Head) -> HttpResponseBuilder {
    let mut response = HttpResponse::Ok();
    response.content_type(ContentType::json());
    if head.has_warnings {
        // A cache in front, such as Thanos' query-frontend, would keep a gap after the outage.
        response.insert_header((CACHE_CONTROL, "no-store"));
    }
    if head.is_incomplete {
        response.extensions_mut().insert(IncompleteAnswer);
    }
    response
}

pub fn found(data: &impl Serialize, warnings: BTreeSet<String>) -> Result<HttpResponse, ApiError> {
    written(data, warnings).map(json_body)
}

pub(crate) fn written(data: &impl Serialize, warnings: BTreeSet<String>) -> Result<Body, ApiError> {
    let warnings: Vec<String> = warnings.into_iter().collect();
    let mut body = SUCCESS.to_vec();
    serde_json::to_writer(&mut body, data).map_err(|e| ApiError::internal(e.to_string()))?;
    Ok(end_success(&warnings, &[], body))
}
