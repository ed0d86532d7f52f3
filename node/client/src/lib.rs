//! Clients: for HTTP servers with their logins, for remote write and queries, for Kubernetes, and
//! for other nodes.

pub mod encode;
pub mod kubernetes;
pub mod login;
pub mod oauth2;
pub mod peers;
pub mod query;
pub mod remote_write;
mod retry_after;

pub use retry_after::retry_after;
pub use storage::tls;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE};
use reqwest::{ClientBuilder, RequestBuilder, Url};

use self::login::Http;

/// Longest wait for a TCP connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Most bytes of an error's body that are kept for the message.
pub(crate) const ERROR_BODY_BYTES_MAX: usize = 1024;

/// Why a request got no good answer, and what the caller should do about it.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The client could not be made; a defect of the machine or of an argument.
    #[error("the HTTP client cannot be set up: {0}")]
    Setup(String),
    /// The server will never accept this request: do not send it again.
    #[error("refused with status {status}: {body}")]
    Refused { status: u16, body: String },
    /// No good answer within the limits: try again later, or another node.
    #[error("no success after {attempts} attempts; the last: {last}")]
    Unavailable { attempts: u32, last: String },
    /// The answer is not what the API promises.
    #[error("the answer is not understood: {0}")]
    Answer(String),
}

/// A client for plain and TLS addresses that never goes through a proxy. `timeout` bounds each
/// request from connecting to the last byte of the answer. `login` is the file of
/// `--http.config.file`, without `oauth2`.
pub fn http(timeout: Duration, login: Option<&Path>) -> Result<reqwest::Client, ClientError> {
    match logged_in(timeout, login)? {
        Http::Fixed(client) => Ok(client),
        Http::Renewing(_) => Err(ClientError::Setup("it cannot renew tokens of oauth2".to_owned())),
    }
}

/// The same for any file.
pub fn logged_in(timeout: Duration, login: Option<&Path>) -> Result<Http, ClientError> {
    let login = login.map(|path| ("http.config.file", path));
    Http::of_file(move || builder(timeout), login).map_err(ClientError::Setup)
}

pub fn builder(timeout: Duration) -> ClientBuilder {
    reqwest::Client::builder()
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(timeout)
        .user_agent(concat!("granary/", env!("CARGO_PKG_VERSION")))
}

/// States the length of an empty form too: a proxy may forward it in HTTP/1.0, which requires that.
pub fn post_form(client: &reqwest::Client, url: Url, form: String) -> RequestBuilder {
    let request = client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    request.header(CONTENT_LENGTH, form.len()).body(form)
}

/// An error with its causes: reqwest's own text leaves out why a connection failed.
pub fn describe(error: &dyn std::error::Error) -> String {
    let text = causes(error).fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    text + &remedy_for(error)
}

/// The same with only the innermost cause.
pub fn cause_of(error: &dyn std::error::Error) -> String {
    let cause = causes(error).last().map_or_else(|| error.to_string(), ToString::to_string);
    cause + &remedy_for(error)
}

pub fn causes(
    error: &dyn std::error::Error,
) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source())
}

fn remedy_for(error: &dyn std::error::Error) -> String {
    causes(error).find_map(tls::remedy).map(|remedy| format!("; {remedy}")).unwrap_or_default()
}

/// Reads a body up to `bytes_max`; more is an error.
pub async fn read_body(
    mut response: reqwest::Response,
    bytes_max: usize,
) -> Result<Vec<u8>, ClientError> {
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(|error| lost(&error))? {
        if body.len() + piece.len() > bytes_max {
            return Err(ClientError::Answer(format!("it is longer than {bytes_max} bytes")));
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

/// The start of a body as text, for messages.
pub async fn read_error_text(mut response: reqwest::Response) -> String {
    let mut body = Vec::new();
    while body.len() < ERROR_BODY_BYTES_MAX {
        match response.chunk().await {
            Ok(Some(piece)) => body.extend_from_slice(&piece),
            Ok(None) | Err(_) => break,
        }
    }
    body.truncate(ERROR_BODY_BYTES_MAX);
    String::from_utf8_lossy(&body).trim().to_owned()
}

/// One attempt that brought no answer.
pub fn lost(error: &reqwest::Error) -> ClientError {
    ClientError::Unavailable { attempts: 1, last: describe(error) }
}
