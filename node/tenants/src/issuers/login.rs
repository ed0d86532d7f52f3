//! Logs people in with the authorization code flow and PKCE.
//!
//! No node remembers anything. The browser carries a sealed [`Attempt`] to the provider and back,
//! and then a sealed [`Session`]. For `granary login` it shows a sealed [`Handover`] instead, which
//! only the command that began the login can exchange for the session.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use client::oauth2::{TokenRequest, encoded, text_of};
use config::millis;
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::provider::Endpoints;
use super::seal::{Sealed, Sealer};
use super::{GOOGLE, Issuer, TokenError, Unverified, rules};
use crate::identity::{Claims, Identity};

/// How a session begins, in a cookie or as a bearer token.
pub(super) const SESSION_PREFIX: &str = "granary-session.";
pub const SESSION_CREDENTIAL: &str = "login session";
/// Time to log in at the provider, and to paste the code into the terminal.
pub const LOGIN_TIME: Duration = Duration::from_secs(600);
/// By default nginx allows 4,096 bytes for all headers of a response.
const COOKIE_BYTES_MAX: usize = 3000;

/// Logins that call the provider at the same time. Anybody can cause them.
static EXCHANGES: Semaphore = Semaphore::const_new(64);

pub(super) struct LoginSettings {
    /// Where browsers reach the web UI, without a slash at the end.
    pub external_url: String,
    pub cookie_path: String,
    pub logout_url: Option<Url>,
    pub client_id: String,
    pub client_secret: Option<String>,
    pub client_secret_post: bool,
    pub scopes: String,
    pub session: Duration,
    pub sealer: Sealer,
}

/// Where a login ends.
#[derive(Deserialize, Serialize)]
pub enum Destination {
    /// This address below the external URL.
    Page(String),
    /// The command that knows the verifier of this challenge.
    Command(String),
}

#[derive(Deserialize, Serialize)]
struct Attempt {
    state: String,
    nonce: String,
    verifier: String,
    destination: Destination,
    expires_ms: i64,
}

#[derive(Deserialize, Serialize)]
struct Session {
    issuer: Option<String>,
    name: String,
    /// For `refused_users`. Sessions of version 0.5 have none.
    #[serde(default)]
    names: Vec<String>,
    /// Rules are applied to them anew for each request, so a removed rule counts at once.
    claims: Claims,
    expires_ms: i64,
}

#[derive(Deserialize, Serialize)]
struct Handover {
    session: Session,
    challenge: String,
    expires_ms: i64,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl Sealed for Attempt {
    const KIND: &'static str = "attempt";
}

impl Sealed for Session {
    const KIND: &'static str = "session";
}

impl Sealed for Handover {
    const KIND: &'static str = "handover";
}

pub struct Begun {
    pub url: Url,
    /// The provider sends it back.
    pub state: String,
    /// The browser keeps it in a cookie.
    pub attempt: String,
}

/// A login that the provider has confirmed.
pub enum Finished {
    Page { session: String, url: String },
    Command { code: String },
}

/// The issuer that people log in with.
#[derive(Clone, Copy)]
pub struct Login<'i> {
    pub(super) issuer: &'i Issuer,
    pub(super) settings: &'i LoginSettings,
}

impl Login<'_> {
    /// An address below the external URL.
    pub fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.settings.external_url)
    }

    /// Whether the web UI has this value of the header `Origin`.
    pub fn is_origin(&self, origin: &str) -> bool {
        let url = Url::parse(&self.settings.external_url);
        url.is_ok_and(|url| url.origin().ascii_serialization() == origin)
    }

    /// The value of `Set-Cookie`. `Lax` sends it when the provider redirects to us, but not with
    /// the forms and scripts of other sites.
    pub fn cookie(&self, name: &str, value: &str, below: &str, lasts: Duration) -> String {
        let LoginSettings { external_url, cookie_path, .. } = self.settings;
        let secure = if external_url.starts_with("https:") { "; Secure" } else { "" };
        let seconds = lasts.as_secs();
        format!(
            "{name}={value}; Path={cookie_path}{below}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"
        )
    }

    pub fn session_duration(&self) -> Duration {
        self.settings.session
    }

    /// The address that repeats the login of this cookie, with the same destination.
    pub fn retry_url(&self, attempt: &str) -> String {
        self.url(&match self.settings.sealer.open::<Attempt>(attempt).map(|it| it.destination) {
            Some(Destination::Command(challenge)) => {
                format!("login?challenge={}", encoded(&challenge))
            }
            Some(Destination::Page(path)) => format!("login?next={}", encoded(&path)),
            None => "login?next=graph".to_owned(),
        })
    }

    /// With `changes_account`, the provider is asked not to reuse its own session.
    pub fn begin(
        &self,
        destination: Destination,
        changes_account: bool,
        now_ms: i64,
    ) -> Result<Begun, TokenError> {
        let attempt = Attempt {
            state: random_text(),
            nonce: random_text(),
            verifier: random_text(),
            destination,
            expires_ms: now_ms.saturating_add(millis(LOGIN_TIME)),
        };
        let mut url = self.endpoints()?.authorization.clone();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &self.url("login/callback")),
            ("scope", &self.settings.scopes),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &challenge_of(&attempt.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        if changes_account {
            // Every provider must support `login`, but Google documents only its own chooser.
            let is_google = self.issuer.url.as_deref() == Some(GOOGLE);
            url.query_pairs_mut()
                .append_pair("prompt", if is_google { "select_account" } else { "login" });
        }
        Ok(Begun { url, attempt: self.settings.sealer.seal(&attempt), state: attempt.state })
    }

    /// Exchanges the provider's code. `attempt` is the cookie of [`Begun`].
    pub async fn finish(
        &self,
        attempt: &str,
        state: &str,
        code: &str,
        now_ms: i64,
    ) -> Result<Finished, TokenError> {
        let sealer = &self.settings.sealer;
        let attempt = sealer.open::<Attempt>(attempt);
        let attempt = attempt.filter(|it| it.state == state && now_ms < it.expires_ms);
        let attempt = attempt.ok_or_else(|| {
            invalid("it has taken too long, is done already, or began in another browser")
        })?;
        let session = self.redeem(code, &attempt, now_ms).await?;
        tracing::info!(audit = true, user = session.name, "a user has logged in");
        Ok(match attempt.destination {
            Destination::Page(path) => {
                let session = self.text_of(&session);
                let fits = session.len() + path.len() <= COOKIE_BYTES_MAX;
                Finished::Page { session, url: self.url(if fits { &path } else { "graph" }) }
            }
            Destination::Command(challenge) => {
                let expires_ms = now_ms.saturating_add(millis(LOGIN_TIME));
                Finished::Command {
                    code: sealer.seal(&Handover { session, challenge, expires_ms }),
                }
            }
        })
    }

    /// The session for the code of [`Finished::Command`].
    pub fn hand_over(&self, code: &str, verifier: &str, now_ms: i64) -> Option<String> {
        let handover: Handover = self.settings.sealer.open(code)?;
        let is_right = handover.challenge == challenge_of(verifier) && now_ms < handover.expires_ms;
        is_right.then(|| self.text_of(&handover.session))
    }

    /// Where the provider ends its own session, if it can.
    pub fn logout_url(&self) -> Option<Url> {
        if self.settings.logout_url.is_some() {
            return self.settings.logout_url.clone();
        }
        let mut url = self.issuer.keyring.endpoints()?.end_session.clone()?;
        url.query_pairs_mut()
            .append_pair("client_id", &self.settings.client_id)
            .append_pair("post_logout_redirect_uri", &self.url("graph"));
        Some(url)
    }

    /// The user of a session, which is given without its prefix.
    pub(super) fn identify(&self, text: &str, now_ms: i64) -> Result<Arc<Identity>, TokenError> {
        let session = self.settings.sealer.open::<Session>(text);
        let session = session.filter(|it| it.issuer == self.issuer.url && now_ms < it.expires_ms);
        let session = session.ok_or_else(|| invalid("the session has ended: log in again"))?;
        // On a 401, the web UI offers a new login.
        self.issuer
            .check_not_refused(&session.name, &session.names)
            .map_err(TokenError::Invalid)?;
        let mut identity =
            self.issuer.identity(session.name, session.claims, SESSION_CREDENTIAL)?;
        identity.expires_ms = Some(session.expires_ms);
        Ok(Arc::new(identity))
    }

    fn endpoints(&self) -> Result<Arc<Endpoints>, TokenError> {
        self.issuer.keyring.endpoints().ok_or_else(|| self.issuer.unavailable())
    }

    async fn redeem(
        &self,
        code: &str,
        attempt: &Attempt,
        now_ms: i64,
    ) -> Result<Session, TokenError> {
        let endpoints = self.endpoints()?;
        let _permit = EXCHANGES.try_acquire();
        let _permit =
            _permit.map_err(|_| TokenError::Unavailable("too many logins at once".into()))?;
        let tokens = self.exchange(&endpoints, code, &attempt.verifier).await?;
        let mut token = Unverified::parse(&tokens.id_token)?;
        if !token.is_of(self.issuer) || token.claims["nonce"] != attempt.nonce.as_str() {
            return Err(invalid("the ID token has another issuer or nonce"));
        }
        let failure = self.add_user_info(&endpoints, &tokens, &mut token.claims).await.err();
        let audiences = std::slice::from_ref(&self.settings.client_id);
        let accepted = self.issuer.accept(&token, audiences).await?;
        accepted.check_times(now_ms)?;
        let identity = &accepted.identity;
        let has_access = !identity.grants().is_empty();
        if let Some(why) = failure {
            let why = format!("the provider's UserInfo endpoint has failed: {why}");
            tracing::warn!(user = identity.name, "{why}");
            // The ID token is often enough, but not if it lacks a name that may be refused.
            let has_name =
                self.issuer.name_claims().take(1).all(|it| rules::has_claim(&token.claims, it));
            if !has_access || !has_name && !self.issuer.refused_users.is_empty() {
                return Err(TokenError::Unavailable(format!(
                    "the ID token lacks claims, and {why}"
                )));
            }
        }
        if !has_access {
            return Err(self.no_access(identity));
        }
        self.session_of(identity, self.issuer.refusable_names(&token.claims), now_ms)
    }

    async fn exchange(
        &self,
        endpoints: &Endpoints,
        code: &str,
        verifier: &str,
    ) -> Result<Tokens, TokenError> {
        let redirect_uri = self.url("login/callback");
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", verifier),
        ];
        let request = TokenRequest {
            url: endpoints.token.clone(),
            client_id: self.settings.client_id.clone(),
            client_secret: self.settings.client_secret.clone(),
            form: form.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        let has_secret_in_form = endpoints.wants_secret_in_form || self.settings.client_secret_post;
        let text = text_of(request.post(&endpoints.client, has_secret_in_form).send().await).await;
        let text = text.map_err(|why| invalid(&format!("the provider gave no token: {why}")))?;
        serde_json::from_str(&text).map_err(|_| invalid("the provider's response has no id_token"))
    }

    /// Fetches the claims for the rules and the user's name that the ID token lacks.
    async fn add_user_info(
        &self,
        endpoints: &Endpoints,
        tokens: &Tokens,
        claims: &mut Value,
    ) -> Result<(), String> {
        let mut missing = Vec::from_iter(rules::paths_of(&self.issuer.rules));
        missing.extend(self.issuer.name_claims());
        missing.retain(|path| !rules::has_claim(claims, path));
        let call = endpoints.user_info.clone().zip(tokens.access_token.as_ref());
        let Some((url, token)) = call.filter(|_| !missing.is_empty()) else { return Ok(()) };
        let text = text_of(endpoints.client.get(url).bearer_auth(token).send().await).await?;
        // A signed response is trusted as a plain one is: it comes straight from the provider.
        let info = serde_json::from_str(&text)
            .or_else(|_| Unverified::parse(text.trim()).map(|it| it.claims));
        rules::add_claims(claims, &missing, &info.map_err(|_| "its response is not JSON")?)
    }

    fn no_access(&self, identity: &Identity) -> TokenError {
        let Identity { name, claims, .. } = identity;
        let mut why = format!(
            "no rule of issuer {} gives user {name} any access; the provider has sent these values \
             of the claims that the rules read: {claims:?}",
            self.issuer.name
        );
        if claims.values().any(Vec::is_empty) {
            why += &format!(
                "; a missing claim may need a mapper at the provider, or another scope in \
                 login.scopes, which requests {:?}",
                self.settings.scopes
            );
        }
        if claims.contains_key("email") {
            why += "; an unverified email counts as none";
        }
        TokenError::Forbidden(why)
    }

    fn session_of(
        &self,
        identity: &Identity,
        names: Vec<String>,
        now_ms: i64,
    ) -> Result<Session, TokenError> {
        let Identity { name, claims, .. } = identity;
        let mut session = Session {
            issuer: self.issuer.url.clone(),
            name: name.clone(),
            names,
            claims: claims.clone(),
            expires_ms: now_ms.saturating_add(millis(self.settings.session)),
        };
        rules::keep_used(&self.issuer.rules, &mut session.claims);
        if self.text_of(&session).len() > COOKIE_BYTES_MAX {
            return Err(TokenError::Forbidden(format!(
                "the claims of user {name} that match rules do not fit into a cookie of \
                 {COOKIE_BYTES_MAX} bytes: let the rules match fewer groups"
            )));
        }
        Ok(session)
    }

    fn text_of(&self, session: &Session) -> String {
        format!("{SESSION_PREFIX}{}", self.settings.sealer.seal(session))
    }
}

fn invalid(why: &str) -> TokenError {
    TokenError::Invalid(why.to_owned())
}

/// 256 random bits.
pub fn random_text() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// PKCE's method S256.
pub fn challenge_of(verifier: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}
