//! Reads the form in the body of a POST, within a size and a time limit.

use std::future::Future;
use std::pin::Pin;

use actix_web::dev::Payload;
use actix_web::error::PayloadError;
use actix_web::http::{Method, header};
use actix_web::{FromRequest, HttpRequest, web};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::time::{Duration, Instant, timeout_at};

use super::reply::ApiError;

const FORM_BYTES_MAX: usize = 1 << 20;
/// Time limit for reading a form.
const FORM_DEADLINE: Duration = Duration::from_secs(15);

/// The body of a POST or PUT; empty with other methods. actix' own extractors would decompress the
/// body before they check its size.
pub struct Form(Vec<u8>);

impl std::ops::Deref for Form {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl FromRequest for Form {
    type Error = ApiError;
    type Future = Pin<Box<dyn Future<Output = Result<Form, ApiError>>>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let mut encodings = request.headers().get_all(header::CONTENT_ENCODING);
        let is_encoded = encodings
            .any(|name| !name.is_empty() && !name.as_bytes().eq_ignore_ascii_case(b"identity"));
        let has_form = [Method::POST, Method::PUT].contains(request.method());
        let payload = web::Payload::from_request(request, payload);
        Box::pin(async move {
            if is_encoded {
                return Err(ApiError::unsupported("send the form without Content-Encoding"));
            }
            if !has_form {
                return Ok(Form(Vec::new()));
            }
            let payload = payload.await.map_err(|error| ApiError::bad_data(error.to_string()))?;
            read(payload, "form", Instant::now() + FORM_DEADLINE).await.map(Form)
        })
    }
}

/// Reads a body that is no form, within the same limits.
pub async fn read_body(payload: web::Payload) -> Result<Vec<u8>, ApiError> {
    read(payload, "request", Instant::now() + FORM_DEADLINE).await
}

async fn read(
    mut payload: impl Stream<Item = Result<Bytes, PayloadError>> + Unpin,
    noun: &str,
    deadline: Instant,
) -> Result<Vec<u8>, ApiError> {
    let mut form = Vec::new();
    loop {
        let Ok(piece) = timeout_at(deadline, payload.next()).await else {
            let seconds = FORM_DEADLINE.as_secs();
            return Err(ApiError::slow(format!("the {noun} did not arrive within {seconds} s")));
        };
        let Some(piece) = piece else { return Ok(form) };
        let piece = piece.map_err(|e| ApiError::bad_data(format!("the {noun} broke off: {e}")))?;
        if form.len() + piece.len() > FORM_BYTES_MAX {
            let why = format!("the {noun} has more than {FORM_BYTES_MAX} bytes");
            return Err(ApiError::too_large(why));
        }
        form.extend_from_slice(&piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix_web::test]
    async fn a_form_that_does_not_arrive_times_out() {
        let error = read(futures::stream::pending(), "form", Instant::now()).await.unwrap_err();
        assert_eq!(error.response().status().as_u16(), 408);
        assert!(error.to_string().contains("15 s"), "{error}");
    }
}
