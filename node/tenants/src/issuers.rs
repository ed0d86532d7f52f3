//! JSON Web Tokens as a credential. See ADR 0046.
//!
//! A token names its issuer, whose keys must have signed it and whose rules say what it may do.
//! Prometheus drops samples on a 401, so a token is invalid only if fresh keys say so.

pub(super) mod file;
mod keyring;
pub mod login;
mod provider;
mod rules;
mod seal;
mod signatures;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use config::TimeBound;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use journal::Blocking;
use journal::files::Files;
use jsonwebtoken::{AlgorithmFamily, Header};
use parking_lot::Mutex;
use serde_json::Value;

use super::identity::{Claims, Identity, TENANTS_MAX};
use super::users::Digest;
use keyring::{KeyFile, Keyring};
use login::{Login, LoginSettings, SESSION_PREFIX};
use provider::Provider;
use rules::Rule;
use signatures::{ALGORITHMS, KeySet};

/// Entra ID writes about 12 KiB for a member of 200 groups.
const TOKEN_BYTES_MAX: usize = 32 << 10;
/// Most tokens whose check is remembered.
const ACCEPTED_MAX: usize = 4096;
/// How far the issuer's clock may be from the cluster's.
const LEEWAY_MS: i64 = 60_000;
/// For so long after its token has expired, a sender may still be trying to renew it.
const RENEWAL_MS: i64 = 24 * 3_600_000;
/// Most characters of a user's name, and of a claim in an error.
const SHOWN_CHARS_MAX: usize = 200;
const GOOGLE: &str = "https://accounts.google.com";
/// The first of these that a token has names its user.
const USER_CLAIMS: [&str; 3] = ["email", "preferred_username", "sub"];
/// Machines may have only these.
const CLIENT_CLAIMS: [&str; 3] = ["client_id", "appid", "azp"];

/// Why a token is not accepted. No text has the token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("{0}")]
    Invalid(String),
    /// It may be of a genuine sender, which will soon have a better one. Readers get a 401.
    #[error("{0}")]
    Outdated(String),
    /// It is valid, but its user cannot be served.
    #[error("{0}")]
    Forbidden(String),
    /// Nobody can tell now.
    #[error("{0}")]
    Unavailable(String),
}

/// The issuers of one version of the users file.
#[derive(Default)]
pub struct Issuers {
    all: Vec<Issuer>,
    /// Of the other files that they have read.
    pub files_digest: Vec<u8>,
    /// By the digest of the token, with the position of its issuer.
    accepted: Mutex<BTreeMap<Digest, (usize, Accepted)>>,
}

struct Issuer {
    name: String,
    /// The claim `iss`. Without it, the issuer is Kubernetes under any name.
    url: Option<String>,
    audiences: Vec<String>,
    /// Stands in for a missing `aud`.
    audience_claim: Option<String>,
    username_claim: Option<String>,
    rules: Vec<Rule>,
    /// In lower case, with or without the prefix of the issuer's name.
    refused_users: BTreeSet<String>,
    /// `None` if the keys are fixed.
    provider: Option<Provider>,
    keyring: Arc<Keyring>,
    login: Option<LoginSettings>,
}

/// A token that was read, and not checked yet.
struct Unverified<'t> {
    text: &'t str,
    header: Header,
    claims: Value,
}

/// A token that is valid at some time.
#[derive(Clone)]
struct Accepted {
    identity: Arc<Identity>,
    not_before_ms: i64,
    expires_ms: i64,
    /// The check holds while these are the issuer's keys.
    keys: Arc<KeySet>,
}

impl fmt::Debug for Issuers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all.iter().map(|issuer| &issuer.name)).finish()
    }
}

impl Issuers {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Takes over the keys that were fetched for the previous version of the file.
    pub(super) fn inherit_keys(&mut self, previous: &Issuers) {
        for issuer in &mut self.all {
            let address = issuer.provider.as_ref().map(Provider::address);
            let same = previous.all.iter().find(|it| {
                address.is_some()
                    && it.url == issuer.url
                    && it.provider.as_ref().map(Provider::address) == address
            });
            if let Some(same) = same {
                issuer.keyring = same.keyring.clone();
            }
        }
    }

    /// Whether some issuer may make ID tokens.
    pub fn knows_people(&self) -> bool {
        self.all.iter().any(|issuer| !matches!(issuer.provider, Some(Provider::Kubernetes)))
    }

    pub fn login(&self) -> Option<Login<'_>> {
        self.all.iter().find_map(|issuer| Some(Login { issuer, settings: issuer.login.as_ref()? }))
    }

    /// The user of a JWT or a session; `None` if the token is neither.
    pub(super) async fn identify(
        &self,
        token: &str,
        digest: Digest,
        now_ms: i64,
    ) -> Result<Option<Arc<Identity>>, TokenError> {
        if let Some((session, login)) = token.strip_prefix(SESSION_PREFIX).zip(self.login()) {
            return login.identify(session, now_ms).map(Some);
        }
        let known = self.accepted.lock().get(&digest).cloned();
        let known = known.filter(|(at, it)| Arc::ptr_eq(&it.keys, &self.all[*at].keyring.keys()));
        let accepted = match known {
            Some((_, known)) => known,
            None if self.is_empty() || token.split('.').count() != 3 => return Ok(None),
            None => self.check(token, digest).await?,
        };
        accepted.check_times(now_ms)?;
        Ok(Some(accepted.identity))
    }

    async fn check(&self, token: &str, digest: Digest) -> Result<Accepted, TokenError> {
        let token = Unverified::parse(token)?;
        let at = match self.candidates(&token)?[..] {
            [only] => only,
            ref several => self.signer_among(several, &token).await?,
        };
        let issuer = &self.all[at];
        let accepted = issuer.accept(&token, &issuer.audiences).await?;
        let mut known = self.accepted.lock();
        if known.len() >= ACCEPTED_MAX {
            known.clear();
        }
        known.insert(digest, (at, accepted.clone()));
        Ok(accepted)
    }

    /// The positions of the issuers that fit the token's `iss` and audience; at least one.
    fn candidates(&self, token: &Unverified<'_>) -> Result<Vec<usize>, TokenError> {
        let is_of_pod = token.claims["kubernetes.io"].is_object();
        let named = (0..self.all.len()).filter(|at| token.is_of(&self.all[*at]));
        let unnamed = (0..self.all.len()).filter(|at| self.all[*at].url.is_none() && is_of_pod);
        let mut fitting = Vec::new();
        let mut refusal = None;
        for at in named.chain(unnamed) {
            match self.all[at].check_audience(&token.claims, &self.all[at].audiences) {
                Ok(()) => fitting.push(at),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        if !fitting.is_empty() {
            return Ok(fitting);
        }
        Err(refusal.unwrap_or_else(|| {
            let url = quoted(token.claims["iss"].as_str().unwrap_or_default());
            TokenError::Invalid(format!("the token's issuer {url} is not in --http.config"))
        }))
    }

    /// Tries the known keys first, and then waits for all issuers at once, so that one that is down
    /// does not hold up the others.
    async fn signer_among(
        &self,
        candidates: &[usize],
        token: &Unverified<'_>,
    ) -> Result<usize, TokenError> {
        let Unverified { text, header, .. } = token;
        let mut checks = FuturesUnordered::new();
        for &at in candidates {
            let issuer = &self.all[at];
            if issuer.keyring.keys().has_signed(text, header) {
                return Ok(at);
            }
            checks.push(async move { issuer.keys_that_signed(text, header).await.map(|_| at) });
        }
        let mut errors = Vec::new();
        while let Some(checked) = checks.next().await {
            match checked {
                Ok(at) => return Ok(at),
                Err(error) => errors.push(error),
            }
        }
        let why = Vec::from_iter(errors.iter().map(TokenError::to_string)).join("; ");
        let is_unknown = errors.iter().any(|it| matches!(it, TokenError::Unavailable(_)));
        Err(if is_unknown { TokenError::Unavailable(why) } else { TokenError::Outdated(why) })
    }

    /// Fetches the keys of all issuers again and again, and saves them in `folder`.
    pub(super) async fn keep_keys_current(
        &self,
        files: &Arc<dyn Files>,
        blocking: &Blocking,
        folder: &Path,
    ) {
        let workers = self.all.iter().filter_map(|issuer| {
            let provider = issuer.provider.as_ref()?;
            let hash = digest(&SHA256, provider.address().as_bytes());
            let name =
                String::from_iter(hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")));
            let path = folder.join(name + ".json");
            let file = KeyFile { files: files.clone(), blocking: blocking.clone(), path };
            Some(issuer.keyring.keep_current(&issuer.name, file, || provider.fetch()))
        });
        futures::future::join_all(workers).await;
    }

    /// Each issuer whose keys are fetched, with why and for how long that has been failing.
    pub fn failures(&self) -> impl Iterator<Item = (&str, Option<(String, Duration)>)> {
        let fetching = self.all.iter().filter(|issuer| issuer.provider.is_some());
        fetching.map(|issuer| (issuer.name.as_str(), issuer.keyring.failure()))
    }

    /// Each issuer and rule in one line, for the audit log.
    pub(super) fn describe(&self) -> impl Iterator<Item = (String, String)> {
        self.all.iter().flat_map(|Issuer { name, url, audiences, rules, refused_users, .. }| {
            let rules = rules.iter().map(Rule::describe);
            let rules = rules.map(move |(rule, text)| (format!("issuer {name}, {rule}"), text));
            let url = url.as_deref().unwrap_or("Kubernetes");
            let refused = refused_users.iter();
            let refused = refused
                .map(move |user| (format!("issuer {name}, user {user}"), "refused".to_owned()));
            rules
                .chain(refused)
                .chain([(format!("issuer {name}"), format!("{url} for {audiences:?}"))])
        })
    }
}

impl Issuer {
    fn check_audience(&self, claims: &Value, audiences: &[String]) -> Result<(), TokenError> {
        let mut named = rules::values(claims, "aud");
        named.retain(|audience| !audience.is_empty());
        if let Some(other) = self.audience_claim.as_deref().filter(|_| named.is_empty()) {
            named = rules::values(claims, other);
        }
        if !named.iter().any(|audience| audiences.contains(audience)) {
            return Err(TokenError::Invalid(format!(
                "the token's audience {} is not among the audiences of issuer {}",
                quoted(&named.join(", ")),
                self.name
            )));
        }
        Ok(())
    }

    /// Checks all but the times. The signature comes last, as it may cause a fetch.
    async fn accept(
        &self,
        token: &Unverified<'_>,
        audiences: &[String],
    ) -> Result<Accepted, TokenError> {
        let Unverified { text, header, claims } = token;
        self.check_audience(claims, audiences)?;
        let expires_ms = time_ms(claims, "exp")?;
        let expires_ms =
            expires_ms.ok_or_else(|| TokenError::Invalid("the token has no exp".into()))?;
        let not_before_ms = time_ms(claims, "nbf")?.unwrap_or(i64::MIN);
        let keys = self.keys_that_signed(text, header).await?;
        let claims_of_rules = rules::claims_for(&self.rules, claims);
        let user = self.user_of(claims)?;
        self.check_not_refused(&user, &self.refusable_names(claims))
            .map_err(TokenError::Forbidden)?;
        let mut identity = self.identity(user, claims_of_rules, "JWT")?;
        if let Some(claim) = rules::withheld_claim(&self.rules, claims, &identity) {
            return Err(TokenError::Forbidden(format!(
                "the issuer has left the claim {claim} out of the token, as it has too many \
                 values: let the rules read roles instead, or put fewer groups into tokens"
            )));
        }
        identity.expires_ms = Some(expires_ms);
        Ok(Accepted { identity: Arc::new(identity), not_before_ms, expires_ms, keys })
    }

    async fn keys_that_signed(
        &self,
        text: &str,
        header: &Header,
    ) -> Result<Arc<KeySet>, TokenError> {
        let keys = self.keyring.keys();
        let is_signed = match self.provider {
            None => keys.has_signed(text, header),
            Some(_) => {
                let found = self.keyring.find(|keys| keys.has_signed(text, header)).await;
                found.ok_or_else(|| self.unavailable())?
            }
        };
        // If the keys have changed meanwhile, the next request is checked again.
        is_signed.then_some(keys).ok_or_else(|| {
            // Its key may have been replaced since, or may not be published yet.
            TokenError::Outdated(format!("no key of issuer {} has signed the token", self.name))
        })
    }

    /// The claims that can name a user, the best first.
    fn name_claims(&self) -> impl Iterator<Item = &str> {
        self.username_claim.as_deref().into_iter().chain(USER_CLAIMS)
    }

    fn names_in(&self, claims: &Value) -> Vec<String> {
        let all = self.name_claims().map(|path| rules::values(claims, path));
        all.filter_map(|values| values.into_iter().find(|name| !name.is_empty())).collect()
    }

    /// An unverified address grants nothing, but must not let its user escape a refusal.
    fn refusable_names(&self, claims: &Value) -> Vec<String> {
        let mut names = self.names_in(claims);
        let email = claims["email"].as_str().map(str::to_owned).filter(|it| !names.contains(it));
        names.extend(email);
        names
    }

    /// Any of a user's `names` counts, because its tokens need not all have the same claims.
    fn check_not_refused(&self, user: &str, names: &[String]) -> Result<(), String> {
        let shown = user.split_once(':').map(|(_, name)| name);
        let names = names.iter().map(String::as_str).chain(shown);
        let mut spellings =
            names.flat_map(|name| [name.to_owned(), format!("{}:{name}", self.name)]);
        match spellings.any(|name| self.refused_users.contains(&name.to_lowercase())) {
            true => Err(format!("user {user} is in refused_users of issuer {}", self.name)),
            false => Ok(()),
        }
    }

    /// Begins with the issuer's name, so that nobody can pose as a user of the file.
    fn user_of(&self, claims: &Value) -> Result<String, TokenError> {
        let of_client = CLIENT_CLAIMS.into_iter().flat_map(|path| rules::values(claims, path));
        let name = self.names_in(claims).into_iter().chain(of_client).find(|name| !name.is_empty());
        let name = name.ok_or_else(|| {
            TokenError::Invalid("the token has no sub: set username_claim of its issuer".to_owned())
        })?;
        let shown =
            name.chars().take(SHOWN_CHARS_MAX).map(|c| if c.is_control() { '?' } else { c });
        Ok(format!("{}:{}", self.name, String::from_iter(shown)))
    }

    fn identity(
        &self,
        name: String,
        claims: Claims,
        credential: &'static str,
    ) -> Result<Identity, TokenError> {
        let grants = Vec::from_iter(self.rules.iter().filter_map(|rule| rule.grant_for(&claims)));
        let tenants = BTreeSet::from_iter(grants.iter().flat_map(|it| it.tenants.named())).len();
        if tenants > TENANTS_MAX {
            return Err(TokenError::Forbidden(format!(
                "the rules give user {name} {tenants} tenants; at most {TENANTS_MAX} are allowed"
            )));
        }
        let mut identity = Identity::new(name, credential, grants);
        identity.claims = claims;
        Ok(identity)
    }

    /// The cause may name internal addresses, so strangers do not get it.
    fn unavailable(&self) -> TokenError {
        TokenError::Unavailable(format!(
            "the keys of issuer {} cannot be fetched: `granary status` shows why",
            self.name
        ))
    }
}

impl<'t> Unverified<'t> {
    fn parse(text: &'t str) -> Result<Unverified<'t>, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            let why = format!(
                "the token has {} bytes; at most {TOKEN_BYTES_MAX} are allowed",
                text.len()
            );
            return Err(TokenError::Invalid(why));
        }
        let read = jsonwebtoken::dangerous::insecure_decode::<Value>(text).ok();
        let read = read.filter(|it| it.header.alg.family() != AlgorithmFamily::Hmac);
        let read = read.ok_or_else(|| {
            TokenError::Invalid(format!(
                "the token is no JWT with one of the algorithms {ALGORITHMS}"
            ))
        })?;
        Ok(Unverified { text, header: read.header, claims: read.claims })
    }

    fn is_of(&self, issuer: &Issuer) -> bool {
        let Some(url) = issuer.url.as_deref() else { return false };
        // Google uses both spellings.
        self.claims["iss"] == url || url == GOOGLE && self.claims["iss"] == "accounts.google.com"
    }
}

impl Accepted {
    fn check_times(&self, now_ms: i64) -> Result<(), TokenError> {
        let late_ms = now_ms.saturating_sub(self.expires_ms);
        if late_ms >= LEEWAY_MS {
            let why = format!(
                "the token of {} expired at {}",
                self.identity.name,
                TimeBound::At(self.expires_ms)
            );
            let error =
                if late_ms < RENEWAL_MS { TokenError::Outdated } else { TokenError::Invalid };
            return Err(error(why));
        }
        if now_ms.saturating_add(LEEWAY_MS) < self.not_before_ms {
            let why =
                format!("the token is not valid before {}", TimeBound::At(self.not_before_ms));
            return Err(TokenError::Outdated(why));
        }
        Ok(())
    }
}

fn time_ms(claims: &Value, name: &str) -> Result<Option<i64>, TokenError> {
    // The year 9999. A later time is in milliseconds by mistake, and would never come.
    const SECONDS_MAX: f64 = 253_402_300_799.0;
    let Some(value) = claims.get(name).filter(|value| !value.is_null()) else { return Ok(None) };
    match value.as_f64().filter(|seconds| (0.0..=SECONDS_MAX).contains(seconds)) {
        Some(seconds) => Ok(Some((seconds * 1000.0) as i64)),
        None => Err(TokenError::Invalid(format!("the token's {name} is no time in seconds"))),
    }
}

/// Text from outside, for an error.
pub fn quoted(text: &str) -> String {
    format!("{:?}", String::from_iter(text.chars().take(SHOWN_CHARS_MAX)))
}

#[cfg(test)]
mod tests;
