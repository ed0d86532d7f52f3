//! The file of `--http.config`: Prometheus' web configuration, `users` and `issuers`.

mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use serde::Deserialize;
use serde::de::IgnoredAny;

use self::tls::TlsSection;
pub use self::tls::{ClientAuth, TlsFiles, TlsVersion};
use super::identity::{Grant, Identity, listed, tenants_named};
use super::issuers::file::{IssuerEntry, issuers_of};
use super::users::{Permission, UserList};
use config::yaml::{self, by_name, or_default};
use proto::scope::TenantScope;

/// Highest cost of a password's hash. One more doubles the time of a login; this one takes 4 s.
const COST_MAX: u32 = 16;

/// What the file says.
#[derive(Debug, Default)]
pub struct WebConfig {
    /// Certificates of the HTTP ports; `None` for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The users; none if nobody has to log in.
    pub users: UserList,
    /// Keys that change nothing.
    pub without_effect: Vec<&'static str>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    tls_server_config: Option<TlsSection>,
    http_server_config: Option<IgnoredAny>,
    rate_limit: Option<IgnoredAny>,
    #[serde(deserialize_with = "by_name")]
    basic_auth_users: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    users: Vec<Entry>,
    #[serde(deserialize_with = "or_default")]
    issuers: Vec<IssuerEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    username: String,
    password: Option<String>,
    bearer_token_sha256: Option<String>,
    client_san: Option<String>,
    tenants: Vec<String>,
    permissions: BTreeSet<Permission>,
    #[serde(default, deserialize_with = "listed")]
    selectors: Option<Vec<String>>,
    partial_response: Option<bool>,
}

impl WebConfig {
    /// Reads the text of the file at `path`. Paths in it begin at its folder.
    pub fn parse(path: &Path, text: &str) -> Result<WebConfig, String> {
        let file: File = yaml::document(text)?;
        let mut users = UserList::default();
        for (name, hash) in file.basic_auth_users {
            let rights =
                [Permission::Write, Permission::Read, Permission::Rules, Permission::Admin];
            let grant = Grant::new("basic_auth_users".to_owned(), TenantScope::All, rights);
            add_password(&mut users, Arc::new(Identity::new(name, "password", vec![grant])), hash)?;
        }
        for entry in file.users {
            add(&mut users, entry)?;
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        users.issuers = Arc::new(issuers_of(file.issuers, folder)?);
        let section = file.tls_server_config.filter(TlsSection::is_on);
        let mut tls = section.map(TlsFiles::try_from).transpose()?;
        let mut without_effect = Vec::new();
        if let Some(tls) = &mut tls {
            tls.resolve(folder);
            without_effect.append(&mut tls.without_effect);
        }
        without_effect.extend(file.http_server_config.map(|_| "http_server_config"));
        without_effect.extend(file.rate_limit.map(|_| "rate_limit"));
        if !users.certificates.is_empty() && !tls.as_ref().is_some_and(TlsFiles::asks_clients) {
            return Err(
                "users with client_san need client_auth_type in tls_server_config: set it \
                        to VerifyClientCertIfGiven"
                    .to_owned(),
            );
        }
        Ok(WebConfig { tls, users, without_effect })
    }
}

fn add(users: &mut UserList, entry: Entry) -> Result<(), String> {
    let Entry { username, password, bearer_token_sha256, client_san, permissions, .. } = entry;
    if permissions.contains(&Permission::Delete) && username.is_empty() {
        return Err("a user with the permission delete needs a name".to_owned());
    }
    let grant = tenants_named(&entry.tenants)
        .map(|tenants| Grant::new("users".to_owned(), tenants, permissions))
        .and_then(|grant| grant.with(entry.selectors, entry.partial_response))
        .map_err(|error| format!("user {username}: {error}"))?;
    let credential = match (&password, &client_san) {
        (Some(_), _) => "password",
        (_, Some(_)) => "certificate",
        (None, None) => "token",
    };
    let caller = Arc::new(Identity::new(username.clone(), credential, vec![grant]));
    match (password, bearer_token_sha256, client_san) {
        (Some(hash), None, None) => add_password(users, caller, hash),
        (None, Some(digest), None) => {
            let digest = digest_of(&digest).ok_or_else(|| {
                format!(
                    "bearer_token_sha256 of user {username} is no SHA-256 in 64 hexadecimal digits: \
                     make it with `printf %s TOKEN | sha256sum`"
                )
            })?;
            match users.tokens.insert(digest, caller) {
                None => Ok(()),
                Some(other) => {
                    Err(format!("users {} and {username} have the same token", other.name))
                }
            }
        }
        (None, None, Some(name)) => {
            let name = ServerName::try_from(name.clone())
                .map_err(|_| format!("client_san {name:?} of user {username} is no name"))?;
            users.certificates.push((name, caller));
            Ok(())
        }
        _ => Err(format!(
            "user {username} needs one of password, bearer_token_sha256 and client_san"
        )),
    }
}

fn add_password(users: &mut UserList, caller: Arc<Identity>, hash: String) -> Result<(), String> {
    let name = caller.name.clone();
    if name.is_empty() || name.contains(':') {
        return Err(format!("{name:?} cannot be the name of a user with a password"));
    }
    let parts: Result<bcrypt::HashParts, _> = hash.parse();
    match parts.map(|parts| parts.get_cost()) {
        Ok(cost) if cost <= COST_MAX => {}
        Ok(cost) => {
            return Err(format!(
                "the password of user {name} has the cost {cost}; at most {COST_MAX} is allowed"
            ));
        }
        Err(_) => {
            return Err(format!(
                "the password of user {name} is no bcrypt hash: make it with `htpasswd -nBC 10 {name}`"
            ));
        }
    }
    match users.passwords.insert(name.clone(), (hash, caller)) {
        None => Ok(()),
        Some(_) => Err(format!("user {name} is there twice")),
    }
}

fn digest_of(hex: &str) -> Option<[u8; 32]> {
    let mut digest = [0; 32];
    if hex.len() != 64 || !hex.is_ascii() {
        return None;
    }
    for (at, byte) in digest.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).ok()?;
    }
    Some(digest)
}

#[cfg(test)]
mod tests;
