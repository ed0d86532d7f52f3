//! Asks a node over its admin API.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use api::startup::NOT_READY;
use bytes::Bytes;
use client::{cause_of, causes, post_form};
use config::LOGIN_VARIABLE;
use reqwest::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Response, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::arguments::{NodeFlags, Output};
use super::error::CliError;
use super::grid::printable;
use super::remote::{client_for, naming, url_of};
use super::sessions;

/// Longest wait for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest answer in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The envelope of Prometheus' HTTP API.
#[derive(Deserialize)]
pub(super) struct ApiResponse<T> {
    pub(super) data: T,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
}

pub(super) struct Question {
    node: Url,
    post: bool,
    /// Whether the parameters go into the body, where proxies do not log them.
    is_form: bool,
    /// The body of a remote read.
    message: Option<Bytes>,
    /// The file of `--http.config.file`.
    login: Option<PathBuf>,
    timeout: Duration,
}

impl Question {
    /// A question to `/api/v1/granary/<path>`.
    pub fn get(to: &NodeFlags, path: &[&str]) -> Result<Question, CliError> {
        Question::below_api(to, &[&["granary"], path].concat())
    }

    /// A question to `/api/v1/<path>`.
    pub fn below_api(to: &NodeFlags, path: &[&str]) -> Result<Question, CliError> {
        let mut node = url_of("--node", &to.node)?;
        node.path_segments_mut()
            .expect("http addresses have paths")
            .pop_if_empty()
            .extend(["api", "v1"])
            .extend(path);
        let login = to.login.login_file.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from);
        let timeout = ANSWER_TIMEOUT;
        Ok(Question { node, post: false, is_form: false, message: None, login, timeout })
    }

    /// A question that changes something.
    pub fn post(to: &NodeFlags, path: &[&str]) -> Result<Question, CliError> {
        Ok(Question { post: true, ..Question::get(to, path)? })
    }

    pub fn with(mut self, name: &str, value: &str) -> Question {
        self.node.query_pairs_mut().append_pair(name, value);
        self
    }

    /// Adds the parameter once for each value, so `None` adds nothing.
    pub fn with_all(self, name: &str, values: impl IntoIterator<Item: AsRef<str>>) -> Question {
        values.into_iter().fold(self, |question, value| question.with(name, value.as_ref()))
    }

    pub fn waiting(self, timeout: Duration) -> Question {
        Question { timeout, ..self }
    }

    /// The question as a POST with its parameters in a form.
    pub fn in_form(self) -> Question {
        Question { post: true, is_form: true, ..self }
    }

    /// The question as a POST of a compressed protobuf message.
    pub fn with_message(self, message: Bytes) -> Question {
        Question { message: Some(message), ..self }
    }

    /// Asks, and returns a header of the response; "" if it is missing.
    pub fn response_header(&self, name: &str) -> Result<String, CliError> {
        let (headers, _) = self.fetch()?;
        Ok(headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("").to_owned())
    }

    pub fn answer_of<T: DeserializeOwned>(&self) -> Result<T, CliError> {
        serde_json::from_slice(&self.fetch()?.1).map_err(|error| self.strange(&error))
    }

    /// Asks, and prints the answer as it came or as `table` shows it.
    pub fn ask<T: DeserializeOwned>(
        self,
        output: Output,
        table: impl Fn(&T) -> String,
    ) -> Result<String, CliError> {
        let (text, answer) = self.text_and_answer()?;
        Ok(if output == Output::Json { text } else { table(&answer) })
    }

    /// Asks, and returns the answer as it came, and parsed.
    pub fn text_and_answer<T: DeserializeOwned>(&self) -> Result<(String, T), CliError> {
        let text = String::from_utf8(self.fetch()?.1).map_err(|error| self.strange(&error))?;
        let answer = serde_json::from_str(&text).map_err(|error| self.strange(&error))?;
        Ok((format!("{}\n", text.trim_end()), answer))
    }

    /// The status and the body of any response, which may take so long.
    pub fn exchange(self, timeout: Duration) -> Result<(u16, Vec<u8>), CliError> {
        let (status, _, body) = Question { timeout, ..self }.send()?;
        Ok((status, body))
    }

    fn fetch(&self) -> Result<(HeaderMap, Vec<u8>), CliError> {
        match self.send()? {
            (200..300, headers, body) => Ok((headers, body)),
            (status, _, body) => Err(self.refused(status, &body)),
        }
    }

    fn send(&self) -> Result<(u16, HeaderMap, Vec<u8>), CliError> {
        super::runtime()?.block_on(self.answer())
    }

    async fn answer(&self) -> Result<(u16, HeaderMap, Vec<u8>), CliError> {
        let response = self.response().await?;
        let (status, headers) = (response.status(), response.headers().clone());
        Ok((status.as_u16(), headers, self.body(response).await?))
    }

    /// With enforced tenancy a node wants the tenant in a header. The first attempt goes without,
    /// because a proxy may add its own.
    pub async fn response(&self) -> Result<Response, CliError> {
        let mut headers = saved_session(&self.node);
        let response = self.attempt(headers.clone()).await?;
        let mut named = self.node.query_pairs().filter(|(name, _)| name == "tenant");
        let named = named.find_map(|(_, tenant)| naming(Some(&tenant)).ok());
        let Some(named) = named.filter(|_| response.status() == 401) else { return Ok(response) };
        headers.extend(named);
        self.attempt(headers).await
    }

    async fn attempt(&self, headers: HeaderMap) -> Result<Response, CliError> {
        let login = self.login.as_deref().map(|path| ("http.config.file", path));
        let client = client_for(headers, login)?.client().await;
        let client = client.map_err(|error| CliError::Failed(error.to_string()))?;
        let request = match self.post {
            _ if self.message.is_some() => (client.post(self.node.clone()))
                .header(CONTENT_TYPE, "application/x-protobuf")
                .header(CONTENT_ENCODING, "snappy")
                .body(self.message.clone().unwrap_or_default()),
            true if self.is_form => {
                let mut url = self.node.clone();
                url.set_query(None);
                let form = self.node.query().unwrap_or_default().to_owned();
                post_form(&client, url, form)
            }
            true => post_form(&client, self.node.clone(), String::new()),
            false => client.get(self.node.clone()),
        };
        request.timeout(self.timeout).send().await.map_err(|error| self.unanswered(&error))
    }

    /// The whole body, if it is not too large.
    async fn body(&self, mut response: Response) -> Result<Vec<u8>, CliError> {
        let mut body = Vec::new();
        while let Some(part) = response.chunk().await.map_err(|error| self.unanswered(&error))? {
            if body.len() + part.len() > ANSWER_BYTES_MAX {
                return Err(self.strange(&format!("more than {ANSWER_BYTES_MAX} bytes")));
            }
            body.extend_from_slice(&part);
        }
        Ok(body)
    }

    /// Scheme, host and port of the node.
    pub fn origin(&self) -> String {
        self.node.origin().ascii_serialization()
    }

    pub fn unanswered(&self, error: &reqwest::Error) -> CliError {
        let node = self.origin();
        let mut of_system = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
        if of_system.any(|cause| cause.kind() == ErrorKind::ConnectionRefused) {
            return CliError::NoAnswer(node);
        }
        let cause = printable(&cause_of(error));
        if error.is_connect() {
            return CliError::Failed(format!(
                "cannot connect to {node}: {cause}; see --node and --http.config.file"
            ));
        }
        if error.is_timeout() {
            let seconds = self.timeout.as_secs();
            return CliError::Failed(format!("{node} did not answer within {seconds} s"));
        }
        CliError::Failed(format!("{node} broke off its answer: {cause}; see --node"))
    }

    pub fn refused(&self, status: u16, body: &[u8]) -> CliError {
        #[derive(Deserialize)]
        struct Refusal {
            error: String,
            #[serde(default, rename = "errorType")]
            kind: String,
        }
        let node = self.origin();
        match serde_json::from_slice::<Refusal>(body) {
            // A missing tenant gets 401 too, and no login helps with that.
            Ok(Refusal { error, kind }) if kind == "unauthorized" && self.login.is_none() => {
                CliError::Failed(format!(
                    "{node} refuses: {} (status {status}); log in with --http.config.file or \
                     {LOGIN_VARIABLE}, or run `granary login`",
                    printable(&error)
                ))
            }
            Ok(Refusal { error, .. }) => {
                CliError::Failed(format!("{node} refuses: {} (status {status})", printable(&error)))
            }
            Err(_) if body.starts_with(NOT_READY.as_bytes()) => CliError::Failed(format!(
                "{node} is starting, so try again: {}",
                printable(String::from_utf8_lossy(body).trim())
            )),
            Err(_) => CliError::Failed(format!(
                "{node} answered with status {status} to {}; is --node the HTTP address \
                 (--http-address) of a granary node, with its route prefix if it has one? If so, \
                 its release may be too old for this",
                self.node.path()
            )),
        }
    }

    fn strange(&self, reason: &dyn std::fmt::Display) -> CliError {
        CliError::Failed(format!(
            "cannot read the answer of {}: {reason}; is it a granary node of this version?",
            self.origin()
        ))
    }
}

/// The header with the session of `granary login`, if there is one for this node.
pub(super) fn saved_session(node: &Url) -> HeaderMap {
    let token = sessions::find(&node.origin().ascii_serialization());
    let value = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
    HeaderMap::from_iter(value.map(|value| (AUTHORIZATION, value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> String {
        url_of("--node", text).expect(text).origin().ascii_serialization()
    }

    #[test]
    fn a_node_is_an_http_address() {
        assert_eq!(origin("127.0.0.1:10902"), "http://127.0.0.1:10902");
        assert_eq!(origin("localhost:1"), "http://localhost:1");
        assert_eq!(origin("https://granary.example"), "https://granary.example");
        for text in ["", "ftp://a", "http://", "unix:///x", "a b"] {
            assert!(url_of("--node", text).is_err(), "{text}");
        }
    }
}
