//! How clients log in: `--http.config.file`, Prometheus' configuration of an HTTP client, as
//! promtool takes it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::read_file;
use config::yaml::{self, by_name, given, is_on, or_default};
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Proxy, Url};
use rustls::ClientConfig;
use rustls::version::{TLS12, TLS13};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::oauth2::{TIMEOUT, TokenRequest};
use super::tls::{Trust, certificates};
use super::{ClientError, describe};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    basic_auth: Option<BasicAuth>,
    authorization: Option<Authorization>,
    oauth2: Option<OAuth2>,
    #[serde(deserialize_with = "given")]
    bearer_token: Option<String>,
    #[serde(deserialize_with = "given")]
    bearer_token_file: Option<PathBuf>,
    #[serde(deserialize_with = "or_default")]
    tls_config: TlsConfig,
    // Prometheus prints these two into every configuration. No answer of a node depends on them.
    #[serde(rename = "follow_redirects")]
    _follow_redirects: Option<IgnoredAny>,
    #[serde(rename = "enable_http2")]
    _enable_http2: Option<IgnoredAny>,
    #[serde(deserialize_with = "given")]
    proxy_url: Option<String>,
    /// Thanos tunes its connections with it.
    #[serde(rename = "transport_config")]
    _transport_config: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BasicAuth {
    #[serde(deserialize_with = "given")]
    username: Option<String>,
    #[serde(deserialize_with = "given")]
    username_file: Option<PathBuf>,
    password: Option<String>,
    #[serde(deserialize_with = "given")]
    password_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Authorization {
    #[serde(rename = "type", deserialize_with = "given")]
    kind: Option<String>,
    credentials: Option<String>,
    #[serde(deserialize_with = "given")]
    credentials_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OAuth2 {
    #[serde(deserialize_with = "given")]
    client_id: Option<String>,
    #[serde(deserialize_with = "given")]
    client_secret: Option<String>,
    #[serde(deserialize_with = "given")]
    client_secret_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    token_url: Option<String>,
    #[serde(deserialize_with = "or_default")]
    scopes: Vec<String>,
    #[serde(deserialize_with = "by_name")]
    endpoint_params: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    tls_config: TlsConfig,
    #[serde(deserialize_with = "given")]
    proxy_url: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TlsConfig {
    #[serde(deserialize_with = "given")]
    ca: Option<String>,
    #[serde(deserialize_with = "given")]
    ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    cert: Option<String>,
    #[serde(deserialize_with = "given")]
    cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    key: Option<String>,
    #[serde(deserialize_with = "given")]
    key_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    min_version: Option<String>,
    #[serde(deserialize_with = "given")]
    max_version: Option<String>,
    #[serde(deserialize_with = "given")]
    server_name: Option<String>,
    #[serde(deserialize_with = "is_on")]
    insecure_skip_verify: bool,
}

#[derive(Clone, Debug)]
pub enum Http {
    Fixed(Client),
    Renewing(Arc<Renewing>),
}

/// Makes a client for each new token of `oauth2`.
pub struct Renewing {
    builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>,
    transport: Transport,
    provider: Client,
    request: TokenRequest,
    last: Mutex<Option<(String, Client)>>,
}

/// How a client reaches its server.
struct Transport {
    tls: ClientConfig,
    proxy: Option<Proxy>,
}

impl fmt::Debug for Renewing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewing").finish_non_exhaustive()
    }
}

impl Http {
    /// `login` is the name of a flag and its file.
    pub fn of_file(
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
        login: Option<(&str, &Path)>,
    ) -> Result<Http, String> {
        let folder = login.and_then(|(_, path)| path.parent()).unwrap_or(Path::new(""));
        let Some((flag, path)) = login else {
            return Http::new(builder, &HttpConfig::default(), folder);
        };
        read(path)
            .and_then(|text| Http::new(builder, &yaml::document(&text)?, folder))
            .map_err(|error| format!("--{flag}={}: {error}", path.display()))
    }

    /// Reads the files that `config` names in `folder`. Opens no connection.
    pub fn new(
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
        config: &HttpConfig,
        folder: &Path,
    ) -> Result<Http, String> {
        super::tls::install_provider();
        let transport = Transport::new(&config.tls_config, config.proxy_url.as_deref(), folder)?;
        match (&config.oauth2, authorization(config, folder)?) {
            (None, header) => transport.client(builder(), header).map(Http::Fixed),
            (Some(_), Some(_)) => {
                Err("oauth2 excludes basic_auth, authorization and bearer_token".to_owned())
            }
            (Some(oauth2), None) => Ok(Http::Renewing(Arc::new(Renewing {
                builder: Box::new(builder),
                transport,
                provider: oauth2.client(folder).map_err(|error| format!("oauth2: {error}"))?,
                request: oauth2.request(folder).map_err(|error| format!("oauth2: {error}"))?,
                last: Mutex::default(),
            }))),
        }
    }

    pub async fn client(&self) -> Result<Client, ClientError> {
        match self {
            Http::Fixed(client) => Ok(client.clone()),
            Http::Renewing(renewing) => renewing.client().await.map_err(ClientError::Setup),
        }
    }
}

impl Renewing {
    async fn client(&self) -> Result<Client, String> {
        let token = self.request.token(&self.provider).await?;
        let mut last = self.last.lock();
        if let Some((_, client)) = last.as_ref().filter(|(own, _)| *own == token) {
            return Ok(client.clone());
        }
        let client = self.transport.client((self.builder)(), Some(format!("Bearer {token}")))?;
        *last = Some((token, client.clone()));
        Ok(client)
    }
}

impl OAuth2 {
    fn client(&self, folder: &Path) -> Result<Client, String> {
        let transport = Transport::new(&self.tls_config, self.proxy_url.as_deref(), folder)?;
        // A redirect could take the secret to another host.
        transport.client(super::builder(TIMEOUT).redirect(Policy::none()), None)
    }

    fn request(&self, folder: &Path) -> Result<TokenRequest, String> {
        let url = self.token_url.as_ref().and_then(|text| Url::parse(text).ok());
        let url = url.filter(|url| ["http", "https"].contains(&url.scheme()));
        let mut form = BTreeMap::from([("grant_type".to_owned(), "client_credentials".to_owned())]);
        form.extend((!self.scopes.is_empty()).then(|| ("scope".to_owned(), self.scopes.join(" "))));
        form.extend(self.endpoint_params.clone());
        Ok(TokenRequest {
            url: url.ok_or("it needs a token_url such as https://example.org/token")?,
            client_id: self.client_id.clone().ok_or("it needs client_id")?,
            client_secret: text(
                "client_secret",
                &self.client_secret,
                &self.client_secret_file,
                folder,
            )?,
            form,
        })
    }
}

impl Transport {
    fn new(tls: &TlsConfig, proxy_url: Option<&str>, folder: &Path) -> Result<Transport, String> {
        let proxy = proxy_url.map(Proxy::all).transpose();
        let proxy = proxy.map_err(|error| format!("proxy_url: {error}"))?;
        Ok(Transport { tls: tls.config(folder)?, proxy })
    }

    fn client(
        &self,
        builder: ClientBuilder,
        authorization: Option<String>,
    ) -> Result<Client, String> {
        let mut builder = builder.tls_backend_preconfigured(self.tls.clone());
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(proxy.clone());
        }
        if let Some(authorization) = authorization {
            let mut value = HeaderValue::from_str(&authorization)
                .map_err(|_| "the credentials have characters that no header can have")?;
            value.set_sensitive(true);
            builder = builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
        }
        builder.build().map_err(|error| describe(&error))
    }
}

impl TlsConfig {
    fn config(&self, folder: &Path) -> Result<ClientConfig, String> {
        if let Some(name) = &self.server_name {
            return Err(format!("server_name is not supported: put {name} into the URL instead"));
        }
        // A Secret of Kubernetes has an empty ca.crt if the CA is public.
        let ca = text("ca", &self.ca, &self.ca_file, folder)?;
        let ca = ca.filter(|text| text.contains("BEGIN CERTIFICATE"));
        let ca = ca.map(|text| certificates("ca_file", &text)).transpose()?.unwrap_or_default();
        let trust = if self.insecure_skip_verify { Trust::Any } else { Trust::SystemAnd(ca) };
        let certificate = text("cert", &self.cert, &self.cert_file, folder)?;
        let own = match (certificate, text("key", &self.key, &self.key_file, folder)?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some([certificate, key]),
            _ => return Err("cert_file and key_file need each other".to_owned()),
        };
        let min = version(self.min_version.as_deref().unwrap_or("TLS12"))?;
        let max = version(self.max_version.as_deref().unwrap_or("TLS13"))?;
        let versions = [(13, &TLS13), (12, &TLS12)].into_iter();
        let versions = versions.filter(|(number, _)| (min..=max).contains(number));
        let versions = Vec::from_iter(versions.map(|(_, version)| version));
        if versions.is_empty() {
            return Err("min_version and max_version must allow TLS12 or TLS13".to_owned());
        }
        let mut config = trust.config(&versions, own.as_ref())?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

fn version(name: &str) -> Result<u8, String> {
    match name {
        "TLS10" => Ok(10),
        "TLS11" => Ok(11),
        "TLS12" => Ok(12),
        "TLS13" => Ok(13),
        _ => Err(format!("{name:?} is no version of TLS such as TLS13")),
    }
}

fn authorization(file: &HttpConfig, folder: &Path) -> Result<Option<String>, String> {
    let token = text("bearer_token", &file.bearer_token, &file.bearer_token_file, folder)?;
    // The examples of Thanos have every key, with empty texts.
    let basic = file.basic_auth.as_ref().filter(|basic| {
        basic.username.is_some()
            || basic.username_file.is_some()
            || basic.password_file.is_some()
            || basic.password.as_ref().is_some_and(|password| !password.is_empty())
    });
    match (basic, &file.authorization, token) {
        (None, None, token) => Ok(token.map(|token| format!("Bearer {token}"))),
        (Some(basic), None, None) => {
            let name = text("username", &basic.username, &basic.username_file, folder)?;
            let name = name.ok_or("basic_auth needs username or username_file")?;
            let password = text("password", &basic.password, &basic.password_file, folder)?;
            let password = password.ok_or("basic_auth needs password or password_file")?;
            Ok(Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")))))
        }
        (None, Some(other), None) => {
            let secret = text("credentials", &other.credentials, &other.credentials_file, folder)?;
            let secret = secret.ok_or("authorization needs credentials or credentials_file")?;
            Ok(Some(format!("{} {secret}", other.kind.as_deref().unwrap_or("Bearer"))))
        }
        _ => Err("basic_auth, authorization and bearer_token exclude each other".to_owned()),
    }
}

/// What `key` has, or the file that `key_file` names.
fn text(
    key: &str,
    inline: &Option<String>,
    file: &Option<PathBuf>,
    folder: &Path,
) -> Result<Option<String>, String> {
    match (inline.as_deref(), file) {
        (_, None) => Ok(inline.clone()),
        (None | Some(""), Some(file)) => Ok(Some(read(&folder.join(file))?.trim().to_owned())),
        (Some(_), Some(_)) => Err(format!("{key} and {key}_file exclude each other")),
    }
}

fn read(path: &Path) -> Result<String, String> {
    read_file(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(text: &str) -> Result<Option<String>, String> {
        authorization(&yaml::document(text)?, Path::new(""))
    }

    #[test]
    fn a_wrong_section_is_refused_with_its_key() {
        for (text, error) in [
            ("oauth2: {client_id: a}", "oauth2: it needs a token_url"),
            ("oauth2: {client_id: a, token_url: 'sso:443/token'}", "oauth2: it needs a token_url"),
            ("oauth2: {token_url: 'https://sso'}", "oauth2: it needs client_id"),
            ("oauth2: {tls_config: {cert: a}}", "oauth2: cert_file and key_file"),
            ("oauth2: {}\nbearer_token: t", "oauth2 excludes"),
            ("tls_config: {max_version: TLS11}", "must allow TLS12"),
        ] {
            let made = Http::new(Client::builder, &yaml::document(text).unwrap(), Path::new(""));
            assert!(made.as_ref().unwrap_err().contains(error), "{text}: {made:?}");
        }
    }

    #[test]
    fn credentials_become_a_header() {
        for (text, value) in [
            ("basic_auth: {username: a, password: b}", Some("Basic YTpi")),
            ("basic_auth: {username: no, password: 01}\n---\n", Some("Basic bm86MDE=")),
            ("authorization: {credentials: t}", Some("Bearer t")),
            ("authorization: {type: Other, credentials: t}", Some("Other t")),
            ("bearer_token: 1e3\ntls_config:\nfollow_redirects: true", Some("Bearer 1e3")),
            ("tls_config: {insecure_skip_verify: yes}", None),
        ] {
            assert_eq!(header(text), Ok(value.map(str::to_owned)), "{text}");
        }
        assert!(header("basic_auth: {username: a}").unwrap_err().contains("password_file"));
        assert!(header("password: x").is_err());
    }
}
