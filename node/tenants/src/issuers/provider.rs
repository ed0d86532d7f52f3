//! The calls to an identity provider: discovery, and its keys.

use std::path::{Path, PathBuf};

use client::kubernetes::{SERVICE_ACCOUNT, token_keys};
use client::login::{Http, HttpConfig};
pub(super) use client::oauth2::TIMEOUT;
use client::oauth2::text_of;
use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Client, Url};
use serde::Deserialize;

const REDIRECTS_MAX: usize = 3;

/// Where the keys of an issuer are published.
pub(super) enum Provider {
    /// The API server of this pod's cluster.
    Kubernetes,
    Web(Box<WebProvider>),
}

pub(super) struct WebProvider {
    pub issuer: String,
    /// `None` if the discovery document is not needed.
    pub discovery_url: Option<Url>,
    pub jwks_url: Option<Url>,
    pub http_config: HttpConfig,
    /// Where the paths of `http_config` begin.
    pub folder: PathBuf,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// What a login needs of the provider.
#[derive(Debug)]
pub(super) struct Endpoints {
    pub client: Client,
    pub authorization: Url,
    pub token: Url,
    pub user_info: Option<Url>,
    pub end_session: Option<Url>,
    /// Instead of basic authentication, which is the default.
    pub wants_secret_in_form: bool,
}

pub(super) struct Fetched {
    pub keys: String,
    pub endpoints: Option<Endpoints>,
}

impl Provider {
    /// Differs for providers whose keys may differ.
    pub(super) fn address(&self) -> String {
        match self {
            Provider::Kubernetes => "kubernetes".to_owned(),
            Provider::Web(web) => {
                let url = web.jwks_url.as_ref().or(web.discovery_url.as_ref());
                url.map(Url::to_string).unwrap_or_default()
            }
        }
    }

    /// Makes a new client each time, because tokens and certificates in files rotate.
    pub(super) async fn fetch(&self) -> Result<Fetched, String> {
        match self {
            Provider::Kubernetes => {
                let keys = token_keys(Path::new(SERVICE_ACCOUNT)).await?;
                Ok(Fetched { keys, endpoints: None })
            }
            Provider::Web(web) => web.fetch().await,
        }
    }
}

impl WebProvider {
    /// Reads the files of `http_config`.
    pub(super) fn http(&self) -> Result<Http, String> {
        Http::new(
            || client::builder(TIMEOUT).redirect(Policy::custom(follow)),
            &self.http_config,
            &self.folder,
        )
        .map_err(|error| format!("http_config: {error}"))
    }

    async fn fetch(&self) -> Result<Fetched, String> {
        let client = self.http()?.client().await.map_err(|error| error.to_string())?;
        let mut jwks_url = self.jwks_url.clone();
        let mut endpoints = None;
        if let Some(url) = &self.discovery_url {
            let found = discover(&client, url, &self.issuer).await?;
            jwks_url.get_or_insert(endpoint(url, &found.jwks_uri)?);
            let methods = found.token_endpoint_auth_methods_supported.unwrap_or_default();
            let [has_basic, has_form] = ["client_secret_basic", "client_secret_post"]
                .map(|name| methods.iter().any(|method| method == name));
            let [authorization, token, end_session] =
                [found.authorization_endpoint, found.token_endpoint, found.end_session_endpoint]
                    .map(|text| endpoint(url, &text?).ok());
            endpoints = authorization.zip(token).map(|(authorization, token)| Endpoints {
                client: client.clone(),
                authorization,
                token,
                user_info: found.userinfo_endpoint.and_then(|text| endpoint(url, &text).ok()),
                end_session,
                wants_secret_in_form: has_form && !has_basic,
            });
        }
        let url = jwks_url.ok_or("it has neither an issuer nor jwks_url")?;
        let keys = get(&client, &url).await?;
        Ok(Fetched { keys, endpoints })
    }
}

/// Stays on one host and scheme, so that neither credentials nor TLS are given up.
fn follow(attempt: Attempt<'_>) -> Action {
    let is_near = attempt.previous().iter().all(|url| url.origin() == attempt.url().origin());
    if is_near && attempt.previous().len() <= REDIRECTS_MAX {
        attempt.follow()
    } else {
        attempt.stop()
    }
}

async fn discover(client: &Client, url: &Url, issuer: &str) -> Result<Discovery, String> {
    let text = get(client, url).await?;
    let found: Discovery = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("{url} is no discovery document: {error}"))?;
    if found.issuer != issuer {
        let remedy = if found.issuer.contains('{') {
            "fill in your ID"
        } else {
            "write exactly that, and this address as discovery_url, or set jwks_url if tokens have \
             another iss"
        };
        return Err(format!("{url} names the issuer {}: {remedy}", super::quoted(&found.issuer)));
    }
    Ok(found)
}

/// An address from the discovery document, which must not give up the issuer's TLS.
fn endpoint(discovery_url: &Url, text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| {
        url.scheme() == "https" || url.scheme() == "http" && discovery_url.scheme() == "http"
    });
    url.ok_or_else(|| format!("the discovery document has {text:?}, which is no HTTPS address"))
}

async fn get(client: &Client, url: &Url) -> Result<String, String> {
    text_of(client.get(url.clone()).send().await).await.map_err(|why| format!("{url}: {why}"))
}
