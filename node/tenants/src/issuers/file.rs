//! The section `issuers` of the users file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use client::login::HttpConfig;
use config::yaml::{given, is_on, or_default};
use config::{read_file, value};
use reqwest::Url;
use serde::Deserialize;

use super::keyring::Keyring;
use super::login::LoginSettings;
use super::provider::{Provider, WebProvider};
use super::rules::{Rule, RuleEntry};
use super::seal::Sealer;
use super::signatures::KeySet;
use super::{Issuer, Issuers};

const ISSUERS_MAX: usize = 32;
const SESSION_DEFAULT: Duration = Duration::from_secs(8 * 3600);
const SESSION_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct IssuerEntry {
    #[serde(deserialize_with = "given")]
    name: Option<String>,
    #[serde(deserialize_with = "given")]
    issuer: Option<String>,
    #[serde(deserialize_with = "is_on")]
    kubernetes: bool,
    #[serde(deserialize_with = "or_default")]
    audiences: Vec<String>,
    #[serde(deserialize_with = "given")]
    audience_claim: Option<String>,
    #[serde(deserialize_with = "given")]
    discovery_url: Option<String>,
    #[serde(deserialize_with = "given")]
    jwks_url: Option<String>,
    #[serde(deserialize_with = "given")]
    keys_file: Option<PathBuf>,
    http_config: Option<HttpConfig>,
    #[serde(deserialize_with = "given")]
    username_claim: Option<String>,
    login: Option<LoginEntry>,
    #[serde(deserialize_with = "or_default")]
    rules: Vec<RuleEntry>,
    #[serde(deserialize_with = "or_default")]
    refused_users: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginEntry {
    external_url: String,
    client_id: String,
    #[serde(default, deserialize_with = "given")]
    client_secret_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "is_on")]
    client_secret_post: bool,
    cookie_secret_file: PathBuf,
    logout_url: Option<String>,
    scopes: Option<Vec<String>>,
    session_duration: Option<String>,
}

/// Reads the files that the section names.
struct Reader<'f> {
    folder: &'f Path,
    /// Of all that was read, so that a reload notices a change.
    digest: Context,
}

impl Reader<'_> {
    fn read(&mut self, key: &str, path: &Path) -> Result<String, String> {
        let path = self.folder.join(path);
        let text =
            read_file(&path).map_err(|error| format!("{key} {}: {error}", path.display()))?;
        self.digest.update(&text.len().to_le_bytes());
        self.digest.update(text.as_bytes());
        Ok(text)
    }
}

pub(crate) fn issuers_of(entries: Vec<IssuerEntry>, folder: &Path) -> Result<Issuers, String> {
    if entries.len() > ISSUERS_MAX {
        return Err(format!(
            "there are {} issuers; at most {ISSUERS_MAX} are allowed",
            entries.len()
        ));
    }
    let mut reader = Reader { folder, digest: Context::new(&SHA256) };
    let mut all: Vec<Issuer> = Vec::new();
    for (number, entry) in (1..).zip(entries) {
        let name = entry.name.clone().ok_or_else(|| format!("issuer {number} needs a name"))?;
        value::name(&name).map_err(|why| format!("the name of issuer {number} {why}"))?;
        let issuer = issuer_of(name.clone(), entry, &mut reader);
        let issuer = issuer.map_err(|error| format!("issuer {name}: {error}"))?;
        if all.iter().any(|it| it.name == name) {
            return Err(format!("two issuers have the same name {name}"));
        }
        if let Some(other) = all.iter().find(|it| have_same_tokens(it, &issuer)) {
            return Err(format!(
                "issuers {} and {name} have the same issuer and keys: join their audiences and rules",
                other.name
            ));
        }
        all.push(issuer);
    }
    if all.iter().filter(|issuer| issuer.login.is_some()).count() > 1 {
        return Err("only one issuer may have login".to_owned());
    }
    let files_digest = reader.digest.finish().as_ref().to_vec();
    Ok(Issuers { all, files_digest, accepted: Default::default() })
}

/// Kubernetes clusters often share an `iss`, and only their keys tell them apart.
fn have_same_tokens(one: &Issuer, other: &Issuer) -> bool {
    let have_same_keys = match (&one.provider, &other.provider) {
        (Some(one), Some(other)) => one.address() == other.address(),
        _ => one.keyring.keys().shares_key_with(&other.keyring.keys()),
    };
    one.url == other.url && have_same_keys
}

/// An entry that silently matched nobody would leave a person's access in place.
fn refused_users_of(entries: &[String]) -> Result<BTreeSet<String>, String> {
    let names = entries.iter().map(|name| match name.trim() {
        name if name.is_empty() || name.contains('*') => {
            Err(format!("refused_users has {name:?}: write each name as `granary whoami` shows it"))
        }
        name => Ok(name.to_lowercase()),
    });
    names.collect()
}

fn issuer_of(name: String, mut entry: IssuerEntry, reader: &mut Reader) -> Result<Issuer, String> {
    if entry.audiences.is_empty() || entry.audiences.iter().any(String::is_empty) {
        return Err("it needs audiences, or tokens for other services would be accepted".into());
    }
    if entry.rules.is_empty() {
        return Err("it needs rules, which give tenants and permissions to its tokens".to_owned());
    }
    if entry.issuer.is_none() && !entry.kubernetes {
        return Err("it needs issuer, the value of the claim iss, or kubernetes: true".to_owned());
    }
    let fixed = entry.keys_file.as_ref().map(|path| {
        KeySet::parse(&reader.read("keys_file", path)?).map_err(|why| format!("keys_file: {why}"))
    });
    let keyring = Arc::new(Keyring::of(fixed.transpose()?.unwrap_or_default()));
    let provider = provider_of(&mut entry, reader.folder)?;
    let rules = (1..).zip(entry.rules).map(|(number, rule)| Rule::new(number, rule));
    let login = entry.login.map(|login| login_of(login, reader)).transpose();
    Ok(Issuer {
        name,
        url: entry.issuer,
        audiences: entry.audiences,
        audience_claim: entry.audience_claim,
        username_claim: entry.username_claim,
        rules: rules.collect::<Result<_, _>>()?,
        refused_users: refused_users_of(&entry.refused_users)?,
        provider,
        keyring,
        login: login.map_err(|error| format!("login: {error}"))?,
    })
}

/// `None` for fixed keys.
fn provider_of(entry: &mut IssuerEntry, folder: &Path) -> Result<Option<Provider>, String> {
    if entry.kubernetes || entry.keys_file.is_some() {
        let is_for_web = entry.discovery_url.is_some()
            || entry.jwks_url.is_some()
            || entry.http_config.is_some()
            || entry.login.is_some();
        if is_for_web || entry.kubernetes && entry.keys_file.is_some() {
            return Err("kubernetes and keys_file exclude each other, discovery_url, jwks_url, \
                        http_config and login"
                .to_owned());
        }
        return Ok(entry.kubernetes.then_some(Provider::Kubernetes));
    }
    let issuer = entry.issuer.clone().unwrap_or_default();
    let discovery_url = match &entry.discovery_url {
        _ if entry.jwks_url.is_some() && entry.login.is_none() => None,
        Some(url) => Some(http_url("discovery_url", url)?),
        None => {
            http_url("issuer", &issuer)?;
            let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
            Some(http_url("issuer", &url)?)
        }
    };
    let web = WebProvider {
        issuer,
        discovery_url,
        jwks_url: entry.jwks_url.as_deref().map(|url| http_url("jwks_url", url)).transpose()?,
        http_config: entry.http_config.take().unwrap_or_default(),
        folder: folder.to_owned(),
    };
    web.http()?;
    Ok(Some(Provider::Web(Box::new(web))))
}

fn http_url(key: &str, text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            Err(format!("{key} has credentials: move them to http_config"))
        }
        Ok(url) if url.has_host() && ["http", "https"].contains(&url.scheme()) => Ok(url),
        _ => Err(format!("{key} {text:?} is no address such as https://example.org/path")),
    }
}

fn login_of(entry: LoginEntry, reader: &mut Reader) -> Result<LoginSettings, String> {
    let url = http_url("external_url", &entry.external_url)?;
    if url.query().is_some() || url.fragment().is_some() || url.path().contains(';') {
        return Err("external_url may have a path, but no ?, # or ;".to_owned());
    }
    let external_url = url.as_str().trim_end_matches('/').to_owned();
    let session = entry.session_duration.as_deref().map(value::lasting).transpose();
    let session = session.map_err(|why| format!("session_duration {why}"))?;
    if session.is_some_and(|session| session > SESSION_MAX) {
        return Err("session_duration is longer than 30d".to_owned());
    }
    let secrets = reader.read("cookie_secret_file", &entry.cookie_secret_file)?;
    let client_secret = entry.client_secret_file.map(|it| reader.read("client_secret_file", &it));
    let mut scopes = entry.scopes.unwrap_or_else(|| ["email", "profile"].map(str::to_owned).into());
    scopes.retain(|scope| scope != "openid");
    scopes.insert(0, "openid".to_owned());
    Ok(LoginSettings {
        sealer: Sealer::new(&secrets, &external_url)?,
        cookie_path: url.path().trim_end_matches('/').to_owned() + "/",
        external_url,
        logout_url: entry.logout_url.map(|url| http_url("logout_url", &url)).transpose()?,
        client_id: entry.client_id,
        client_secret: client_secret.transpose()?.map(|secret| secret.trim().to_owned()),
        client_secret_post: entry.client_secret_post,
        scopes: scopes.join(" "),
        session: session.unwrap_or(SESSION_DEFAULT),
    })
}
