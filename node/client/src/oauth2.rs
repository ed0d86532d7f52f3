//! Access tokens from OAuth's client credentials grant, and the calls of a token endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, RequestBuilder, Url};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{describe, post_form, read_body};

/// Time limit of one request to an identity provider.
pub const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// For a token whose response does not say when it expires.
const VALIDITY_DEFAULT: Duration = Duration::from_secs(60);
const VALIDITY_MAX: Duration = Duration::from_secs(24 * 3600);
const TOKENS_MAX: usize = 256;

type Slot = Arc<tokio::sync::Mutex<Option<Token>>>;

/// Tokens outlast their clients, which are made anew whenever their files are read.
static TOKENS: Mutex<BTreeMap<TokenRequest, Slot>> = Mutex::new(BTreeMap::new());

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenRequest {
    pub url: Url,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    pub form: BTreeMap<String, String>,
}

struct Token {
    text: String,
    renew_at: Instant,
    expires_at: Instant,
}

impl TokenRequest {
    /// Sends the secret in the form, or else with basic authentication.
    pub fn post(&self, client: &Client, has_secret_in_form: bool) -> RequestBuilder {
        let basic = self.client_secret.as_ref().filter(|_| !has_secret_in_form);
        let mut form = self.form.clone();
        if basic.is_none() {
            form.insert("client_id".to_owned(), self.client_id.clone());
            form.extend(self.client_secret.clone().map(|it| ("client_secret".to_owned(), it)));
        }
        let form = form.iter().map(|(key, value)| format!("{}={}", encoded(key), encoded(value)));
        let request = post_form(client, self.url.clone(), Vec::from_iter(form).join("&"));
        match basic {
            // OAuth encodes both before the basic scheme does.
            Some(secret) => request.basic_auth(encoded(&self.client_id), Some(encoded(secret))),
            None => request,
        }
    }

    /// An access token that is valid now.
    pub(super) async fn token(&self, client: &Client) -> Result<String, String> {
        let slot = self.slot();
        let mut kept = slot.lock().await;
        current(&mut kept, self.fetch(client)).await.map_err(|why| {
            format!("oauth2: no token from {}: {why}", self.url.origin().ascii_serialization())
        })
    }

    fn slot(&self) -> Slot {
        let mut all = TOKENS.lock();
        if all.len() >= TOKENS_MAX {
            all.clear();
        }
        all.entry(self.clone()).or_default().clone()
    }

    /// The file does not say where the provider expects the secret, so both places are tried.
    async fn fetch(&self, client: &Client) -> Result<String, String> {
        match self.post(client, false).send().await {
            Ok(refusal) if refusal.status().is_client_error() => {
                text_of(self.post(client, true).send().await).await
            }
            sent => text_of(sent).await,
        }
    }
}

/// The kept token, or a new one from the response of `fetch` if it is due.
async fn current(
    kept: &mut Option<Token>,
    fetch: impl Future<Output = Result<String, String>>,
) -> Result<String, String> {
    let now = Instant::now();
    if let Some(token) = kept.as_ref().filter(|it| now < it.renew_at) {
        return Ok(token.text.clone());
    }
    match fetch.await.and_then(|response| Token::parse(&response, now)) {
        Ok(token) => Ok(kept.insert(token).text.clone()),
        Err(why) => {
            let old = kept.as_mut().filter(|it| Instant::now() < it.expires_at).ok_or(why)?;
            old.renew_at = old.expires_at;
            Ok(old.text.clone())
        }
    }
}

impl Token {
    fn parse(response: &str, now: Instant) -> Result<Token, String> {
        #[derive(Deserialize)]
        struct Response {
            access_token: String,
            #[serde(default)]
            expires_in: Value,
        }
        let Response { access_token, expires_in } =
            serde_json::from_str(response).map_err(|_| "its response has no access_token")?;
        // Some providers quote the number.
        let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
        let validity = seconds.map_or(VALIDITY_DEFAULT, Duration::from_secs).min(VALIDITY_MAX);
        Ok(Token {
            text: access_token,
            renew_at: now + validity * 3 / 4,
            expires_at: now + validity,
        })
    }
}

/// The body of a successful response. Of an error it shows only the code that OAuth defines.
pub async fn text_of(sent: reqwest::Result<reqwest::Response>) -> Result<String, String> {
    let response = sent.map_err(|error| describe(&error.without_url()))?;
    let status = response.status();
    let body = read_body(response, RESPONSE_BYTES_MAX).await.map_err(|error| error.to_string())?;
    if !status.is_success() {
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = body["error"].as_str().map(|code| format!(", {:?}", format!("{code:.200}")));
        return Err(format!("status {}{}", status.as_u16(), code.unwrap_or_default()));
    }
    String::from_utf8(body).map_err(|_| "the response is not UTF-8".to_owned())
}

/// Text for a form or a query string.
pub fn encoded(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_token_is_renewed_early_and_used_until_it_expires() {
        let mut kept = None;
        for (wait_s, response, expected) in [
            (0, r#"{"access_token": "a", "expires_in": 100}"#, Some("a")),
            (74, r#"{"access_token": "unasked"}"#, Some("a")),
            (2, r#"{"access_token": "b", "expires_in": "200"}"#, Some("b")),
            (160, "down", Some("b")),
            (41, "down", None),
            (0, r#"{"access_token": "c"}"#, Some("c")),
            (60, r#"{"access_token": "d", "expires_in": 18446744073709551615}"#, Some("d")),
        ] {
            tokio::time::sleep(Duration::from_secs(wait_s)).await;
            let found = current(&mut kept, async { Ok(response.to_owned()) }).await;
            assert_eq!(found.ok().as_deref(), expected, "{response}");
        }
    }
}
