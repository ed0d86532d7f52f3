//! How clients log in: `--http.config.file`, Prometheus' configuration of an HTTP client, as
//! promtool takes it.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::tls::Version;
use reqwest::{Certificate, ClientBuilder, Identity};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::config::read_file;
use crate::config::yaml::{self, given, is_on, or_default};

/// The configuration of an HTTP client.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HttpConfig {
    basic_auth: Option<BasicAuth>,
    authorization: Option<Authorization>,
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

/// Adds the credentials and certificates of a file.
///
/// # Errors
/// What is wrong with the file.
pub(crate) fn log_in(client: ClientBuilder, path: &Path) -> Result<ClientBuilder, String> {
    configure(client, &yaml::document(&read(path)?)?, path.parent().unwrap_or(Path::new("")))
}

/// The same for a section of another file, which is in `folder`.
pub(crate) fn configure(
    client: ClientBuilder,
    file: &HttpConfig,
    folder: &Path,
) -> Result<ClientBuilder, String> {
    let mut client = with_tls(client, &file.tls_config, folder)?;
    if let Some(url) = &file.proxy_url {
        client =
            client.proxy(reqwest::Proxy::all(url).map_err(|error| format!("proxy_url: {error}"))?);
    }
    if let Some(authorization) = authorization(file, folder)? {
        let mut value = HeaderValue::from_str(&authorization)
            .map_err(|_| "the credentials have characters that no header can have".to_owned())?;
        value.set_sensitive(true);
        client = client.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
    }
    Ok(client)
}

fn with_tls(
    mut client: ClientBuilder,
    tls: &TlsConfig,
    folder: &Path,
) -> Result<ClientBuilder, String> {
    if let Some(name) = &tls.server_name {
        return Err(format!("server_name is not supported: put {name} into the URL instead"));
    }
    if let Some(ca) = text("ca", &tls.ca, &tls.ca_file, folder)? {
        let ca = Certificate::from_pem_bundle(ca.as_bytes());
        client = client.tls_certs_merge(ca.map_err(|error| error.to_string())?);
    }
    let certificate = text("cert", &tls.cert, &tls.cert_file, folder)?;
    match (certificate, text("key", &tls.key, &tls.key_file, folder)?) {
        (None, None) => {}
        (Some(certificate), Some(key)) => {
            let identity = Identity::from_pem(format!("{certificate}\n{key}\n").as_bytes());
            client = client.identity(identity.map_err(|error| error.to_string())?);
        }
        _ => return Err("cert_file and key_file need each other".to_owned()),
    }
    if let Some(name) = &tls.min_version {
        client = client.tls_version_min(version(name)?);
    }
    if let Some(name) = &tls.max_version {
        client = client.tls_version_max(version(name)?);
    }
    Ok(client.tls_danger_accept_invalid_certs(tls.insecure_skip_verify))
}

fn version(name: &str) -> Result<Version, String> {
    match name {
        "TLS10" => Ok(Version::TLS_1_0),
        "TLS11" => Ok(Version::TLS_1_1),
        "TLS12" => Ok(Version::TLS_1_2),
        "TLS13" => Ok(Version::TLS_1_3),
        _ => Err(format!("{name:?} is no version of TLS such as TLS13")),
    }
}

/// The value of the header `Authorization`.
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
