//! What S3, GCS and Azure have in common: `http_config`, retries, and the texts of refusals.

use std::time::Duration;

use futures::TryStreamExt;
use object_store::RetryConfig;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponseBody};

use super::keys::Section;
use super::link::{Link, TimeLimits};
use super::tls::{Server, TlsFiles};
use super::xml;
use crate::StorageError;

/// Retries of a request if `max_retries` is not set.
const RETRIES: usize = 3;
/// Greatest `max_retries`.
const RETRIES_MAX: u64 = 100;
/// After this time a request is not retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest list or refusal that is read. A page has some thousand keys of up to 1 KiB.
const TEXT_BYTES_MAX: usize = 64 << 20;
/// Most characters of a refusal that an error shows.
const REASON_CHARS_MAX: usize = 300;

/// The key that lets a store take longer to join the parts of an upload.
const COMPLETION: &str = "response_header_timeout";
const COMPLETION_MAX: Duration = Duration::from_secs(86_400);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct HttpOptions {
    pub(super) skips_verify: bool,
    pub(super) tls: TlsFiles,
    pub(super) limits: TimeLimits,
}

impl HttpOptions {
    /// `url` is the store's.
    pub(super) fn parse(
        mut keys: Section<'_>,
        url: &str,
        warnings: &mut Vec<String>,
    ) -> Result<HttpOptions, StorageError> {
        let no_effect = [
            "idle_conn_timeout",
            "tls_handshake_timeout",
            "expect_continue_timeout",
            "max_idle_conns",
            "max_idle_conns_per_host",
            "max_conns_per_host",
            "disable_compression",
        ];
        no_effect.iter().for_each(|key| keys.ignore(key, warnings));
        let mut limits = TimeLimits::default();
        match keys.text(COMPLETION).ok().and_then(|text| duration_of(&text)) {
            Some(limit) => limits.completion = limit.max(limits.completion),
            // Earlier releases ignored the key.
            None => warnings.push(format!("the objstore key {COMPLETION} is no time such as 5m")),
        }
        let mut tls = keys.section("tls_config")?;
        let skips_verify = keys.flag("insecure_skip_verify")? | tls.flag("insecure_skip_verify")?;
        keys.finish()?;
        let tls = TlsFiles::parse(tls, Server { url, skips_verify })?;
        Ok(HttpOptions { skips_verify, tls, limits })
    }

    /// Reads the files of `tls_config`.
    pub(super) fn link(&self, server: Server<'_>) -> Result<Link, StorageError> {
        crate::tls::install_provider();
        Link::new(self.tls.client(server)?, self.limits)
    }
}

/// A time such as `90s` or `1m30s`, up to a day.
fn duration_of(text: &str) -> Option<Duration> {
    let ms = if text.is_empty() { 0 } else { proto::duration::parse_ms(text).ok()? };
    Some(Duration::from_millis(ms.unsigned_abs()).min(COMPLETION_MAX))
}

pub(super) fn parse_retries(keys: &mut Section<'_>) -> Result<Option<usize>, StorageError> {
    match keys.number("max_retries")? {
        None | Some(0) => Ok(None),
        Some(retries) if retries <= RETRIES_MAX => Ok(Some(retries as usize)),
        Some(_) => Err(keys.fault("max_retries", &format!("is more than {RETRIES_MAX}"))),
    }
}

pub(super) fn retry(retries: Option<usize>) -> RetryConfig {
    let max_retries = retries.unwrap_or(RETRIES);
    RetryConfig { max_retries, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

/// object_store panics at its first request unless both parsers take the URL.
pub(super) fn is_url(text: &str) -> bool {
    text.parse::<hyper::Uri>().is_ok()
        && text.parse::<reqwest::Url>().is_ok()
        && !text.contains(['?', '#'])
}

pub(super) fn has_parameter(request: &HttpRequest, name: &str) -> bool {
    let mut pairs = request.uri().query().unwrap_or_default().split('&');
    pairs.any(|pair| pair.split('=').next() == Some(name))
}

pub(super) async fn text_of(body: HttpResponseBody) -> Result<String, HttpError> {
    let mut pieces = body.bytes_stream();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.try_next().await? {
        if bytes.len() + piece.len() > TEXT_BYTES_MAX {
            return Err(failure(format!("the answer has more than {TEXT_BYTES_MAX} bytes")));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Code and message of a refusal, in one line. The rest may repeat the request with its secrets.
pub(super) fn reason(body: &str) -> String {
    let text = match xml::first(body, "Code") {
        Some(code) => {
            let message = xml::first(body, "Message").and_then(xml::unescape);
            format!("{code}: {}", message.unwrap_or_default())
        }
        None => body.to_owned(),
    };
    let text: String = text.chars().take(REASON_CHARS_MAX).collect();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn failure(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_time_is_the_sum_of_its_parts(minutes in 0..999_u64, ms in 0..9_999_u64, junk in ".*") {
            let sum = Duration::from_millis(minutes * 60_000 + ms);
            prop_assert_eq!(duration_of(&format!("{minutes}m{ms}ms")), Some(sum));
            prop_assert_eq!(duration_of(&format!("{minutes}x{junk}")), None);
            prop_assert!(duration_of(&junk) <= Some(COMPLETION_MAX));
        }
    }
}
