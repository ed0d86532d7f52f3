//! Sends one request to the store.
//!
//! The time limits are on silence, not on a whole request: a slow link must carry large blocks,
//! and a stalled read must not hold up a query.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{FutureExt, select_all};
use futures::stream::{self, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, Client, ClientBuilder, Method, RequestBuilder, Response};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::http::has_parameter;
use super::invalid;
use crate::StorageError;
use crate::error::with_causes;

/// Time limit for a connection, DNS included. The system asks its second name server after 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses within one attempt while the store says to slow down.
const THROTTLED_PAUSES_MS: [u64; 3] = [200, 400, 800];
/// An upload is handed over in pieces of this size, to see its progress.
const PIECE_BYTES: usize = 64 << 10;
/// Most bytes that the system takes before it has sent them.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// The slowest link that is given the time to send those.
const BYTES_PER_SECOND_MIN: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct TimeLimits {
    /// When a read without an answer is sent once more.
    pub(super) repeats: [Duration; 2],
    /// Longest wait for an answer to begin.
    pub(super) answer: Duration,
    /// Longest pause in the answer to a read. object_store then asks for the rest.
    pub(super) pause: Duration,
    /// Longest wait while the store joins the parts of an upload, which may copy them.
    pub(super) completion: Duration,
}

impl Default for TimeLimits {
    fn default() -> TimeLimits {
        TimeLimits {
            repeats: [Duration::from_secs(3), Duration::from_secs(10)],
            answer: Duration::from_secs(30),
            pause: Duration::from_secs(10),
            completion: Duration::from_secs(120),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    client: Client,
    limits: TimeLimits,
}

impl Link {
    pub(super) fn new(client: ClientBuilder, limits: TimeLimits) -> Result<Link, StorageError> {
        let client = client
            .user_agent(concat!("granary/", env!("CARGO_PKG_VERSION")))
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .build()
            .map_err(|error| {
                invalid(format!("no client for the bucket: {}", with_causes(&error)))
            })?;
        Ok(Link { client, limits })
    }

    /// A store that throttles needs seconds, and object_store's retries are over sooner. They must
    /// be, or a store that is down would hold up every query.
    pub(super) async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        for pause_ms in THROTTLED_PAUSES_MS {
            let response = self.send_once(request).await?;
            if ![429, 503].contains(&response.status().as_u16()) {
                return Ok(response);
            }
            drop(response);
            sleep(Duration::from_millis(pause_ms)).await;
        }
        self.send_once(request).await
    }

    async fn send_once(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let (response, pause_max) = if request.method().is_safe() {
            (self.read(request).await?, self.limits.pause)
        } else {
            (self.write(request).await?, self.wait_for(request))
        };
        Ok(hyper::Response::<Body>::from(response).map(|body| watched(body, pause_max)))
    }

    fn wait_for(&self, write: &HttpRequest) -> Duration {
        let joins_parts = write.method() == Method::POST && has_parameter(write, "uploadId")
            || write.uri().query().is_some_and(|query| query.contains("comp=blocklist"));
        if joins_parts { self.limits.completion } else { self.limits.answer }
    }

    fn head_of(&self, request: &HttpRequest) -> RequestBuilder {
        let head = self.client.request(request.method().clone(), request.uri().to_string());
        head.headers(request.headers().clone())
    }

    /// Earlier attempts go on beside later ones, because the store may only be slow.
    async fn read(&self, request: &HttpRequest) -> Result<Response, HttpError> {
        let mut attempts = vec![self.head_of(request).send().boxed()];
        for delay in self.limits.repeats {
            attempts.push(sleep(delay).then(|()| self.head_of(request).send()).boxed());
        }
        match timeout(self.limits.answer, select_all(attempts)).await {
            Ok((answer, ..)) => answer.map_err(failure),
            // object_store does not retry this kind.
            Err(_) => Err(silence(HttpErrorKind::Unknown, self.limits.answer)),
        }
    }

    async fn write(&self, request: &HttpRequest) -> Result<Response, HttpError> {
        let bytes = bytes_of(request).await?;
        let length = bytes.len();
        let draining_s = length.min(BUFFERED_BYTES_MAX) / BYTES_PER_SECOND_MIN;
        let limit = self.wait_for(request) + Duration::from_secs(draining_s as u64);
        let (taken, progress) = watch::channel(());
        let mut head = self.head_of(request);
        if length > 0 {
            let pieces = stream::iter((0..length).step_by(PIECE_BYTES)).map(move |start| {
                taken.send_replace(());
                Ok::<_, std::io::Error>(bytes.slice(start..length.min(start + PIECE_BYTES)))
            });
            if !request.headers().contains_key(CONTENT_LENGTH) {
                head = head.header(CONTENT_LENGTH, length);
            }
            head = head.body(Body::wrap_stream(pieces));
        }
        tokio::select! {
            answer = head.send() => answer.map_err(failure),
            () = stall(progress, limit) => Err(silence(HttpErrorKind::Timeout, limit)),
        }
    }
}

pub(super) async fn bytes_of(request: &HttpRequest) -> Result<Bytes, HttpError> {
    Ok(request.body().clone().collect().await?.to_bytes())
}

/// Ends when there was no progress for `limit`.
async fn stall(mut progress: watch::Receiver<()>, limit: Duration) {
    while let Ok(changed) = timeout(limit, progress.changed()).await {
        if changed.is_err() {
            // The last piece is taken, and the wait for the answer begins.
            return sleep(limit).await;
        }
    }
}

fn watched(body: Body, pause_max: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold(body, move |mut body| async move {
        let frame = timeout(pause_max, body.frame()).await;
        let frame = frame.map_err(|_| silence(HttpErrorKind::Timeout, pause_max))?;
        Ok::<_, HttpError>(frame.transpose().map_err(failure)?.map(|frame| (frame, body)))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}

fn silence(kind: HttpErrorKind, limit: Duration) -> HttpError {
    HttpError::new_boxed(kind, format!("timed out: the store was silent for {limit:?}").into())
}

/// The kind decides whether object_store tries again.
fn failure(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_builder() || error.is_redirect() {
        HttpErrorKind::Unknown
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, error.without_url())
}
