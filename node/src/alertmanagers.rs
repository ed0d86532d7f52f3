//! The Alertmanagers of `--alertmanagers.*`, over HTTP. The YAML is that of Thanos.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster::{Dial, Seed};
use parking_lot::{Mutex, RwLock};
use proto::{Labels, TenantName};
use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use self::discovery::{FileDiscovery, StaticConfig};
use self::relabel::Relabeling;
use crate::client::login::{self, HttpConfig};
use crate::client::{self, ClientError};
use crate::config::value::{lasting, tenant};
use crate::config::yaml::{self, given, or_default};
use crate::config::{RulesConfig, alertmanager_url, read_file};
use crate::env::{Alertmanager, Alertmanagers, PostError};

mod discovery;
mod relabel;
#[cfg(test)]
mod tests;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The port of a name with `dns+` that has none, as in Thanos.
const PORT_DEFAULT: u16 = 9093;
/// Names are looked up again after this time, and files of targets and logins read again.
const REFRESH: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    #[serde(deserialize_with = "or_default")]
    alertmanagers: Vec<Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    #[serde(deserialize_with = "or_default")]
    http_config: HttpConfig,
    #[serde(deserialize_with = "or_default")]
    static_configs: Vec<StaticConfig>,
    #[serde(deserialize_with = "or_default")]
    file_sd_configs: Vec<FileDiscovery>,
    #[serde(deserialize_with = "given")]
    scheme: Option<String>,
    #[serde(deserialize_with = "or_default")]
    path_prefix: String,
    #[serde(deserialize_with = "given")]
    timeout: Option<String>,
    /// Every Alertmanager since 0.16 has v2, and none since 0.27 has v1.
    #[serde(rename = "api_version")]
    _api_version: Option<IgnoredAny>,
    tenants: Option<Vec<String>>,
    #[serde(deserialize_with = "or_default")]
    alert_relabel_configs: Relabeling,
}

/// What the Alertmanagers of an entry share.
struct Shared {
    client: reqwest::Client,
    /// `None` for all.
    tenants: Option<BTreeSet<TenantName>>,
    relabeling: Relabeling,
}

/// A URL whose host may stand for several.
struct Target {
    /// `dns+` or the like, or nothing.
    lookup: &'static str,
    url: Url,
    shared: Arc<Shared>,
}

/// The Alertmanagers of a node's configuration.
pub(crate) struct Configured {
    config: RulesConfig,
    targets: RwLock<Arc<Vec<Target>>>,
    /// The YAML that they are made of, and when.
    made: Mutex<Option<(String, Instant)>>,
    /// The last addresses of each name, and when it was looked up.
    addresses: Mutex<BTreeMap<String, (BTreeSet<String>, Instant)>>,
}

impl Configured {
    /// Reads the configuration. Opens no connection.
    pub(crate) fn open(config: &RulesConfig) -> Result<Configured, String> {
        let configured = Configured {
            config: config.clone(),
            targets: RwLock::default(),
            made: Mutex::default(),
            addresses: Mutex::default(),
        };
        configured.reload()?;
        Ok(configured)
    }

    /// Reads it again; whether it has changed. After an error the old Alertmanagers stay.
    pub(crate) fn reload(&self) -> Result<bool, String> {
        let path = &self.config.alertmanagers_file;
        let has_file = *path != PathBuf::new();
        let flag = match has_file {
            true => format!("--alertmanagers.config-file={}", path.display()),
            false => "--alertmanagers.config".to_owned(),
        };
        let text = if has_file { read_file(path) } else { Ok(self.config.alertmanagers.clone()) };
        let text = text.map_err(|error| format!("{flag}: {error}"))?;
        let made = self.made.lock().clone();
        let is_same = made.as_ref().is_some_and(|(old, _)| *old == text);
        if is_same && made.as_ref().is_some_and(|(_, at)| at.elapsed() < REFRESH) {
            return Ok(false);
        }
        if has_file && text.trim().is_empty() {
            return Err(format!("{flag}: it is empty: `alertmanagers: []` sends no alerts"));
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut targets = of_yaml(&text, folder).map_err(|error| format!("{flag}: {error}"))?;
        for text in &self.config.alertmanager_urls {
            let (lookup, url) = alertmanager_url(text)?;
            targets.push(Target {
                lookup,
                url,
                shared: Arc::new(shared(Entry::default(), folder)?),
            });
        }
        *self.targets.write() = Arc::new(targets);
        *self.made.lock() = Some((text, Instant::now()));
        Ok(!is_same)
    }

    /// While DNS fails, the last addresses count.
    async fn look_up(&self, name: String, dial: &dyn Dial) -> BTreeSet<String> {
        let known = self.addresses.lock().get(&name).cloned();
        let known = match known {
            Some((addresses, at)) if at.elapsed() < REFRESH => return addresses,
            known => known.map(|(addresses, _)| addresses).unwrap_or_default(),
        };
        let addresses = dial.resolve(Seed::of(&name)).await.unwrap_or_else(|error| {
            tracing::warn!(name, error, "the name of an Alertmanager is not found");
            known
        });
        self.addresses.lock().insert(name, (addresses.clone(), Instant::now()));
        addresses
    }

    /// The URLs that a target stands for. One whose name has no address stays as it is, and so
    /// shows as failing.
    async fn urls_of(&self, Target { lookup, url, .. }: &Target, dial: &dyn Dial) -> Vec<Url> {
        let host = url.host_str().unwrap_or_default();
        let name = match *lookup {
            "" => return vec![url.clone()],
            "dns+" => format!("dns+{host}:{}", url.port().unwrap_or(PORT_DEFAULT)),
            _ => format!("{lookup}{host}"),
        };
        let addresses = self.look_up(name, dial).await;
        let urls: Vec<Url> =
            addresses.iter().filter_map(|address| at_address(url, address)).collect();
        if urls.is_empty() { vec![url.clone()] } else { urls }
    }
}

fn at_address(url: &Url, address: &str) -> Option<Url> {
    let (host, port) = address.rsplit_once(':')?;
    let mut url = url.clone();
    url.set_host(Some(host)).ok()?;
    url.set_port(Some(port.parse().ok()?)).ok()?;
    Some(url)
}

fn of_yaml(text: &str, folder: &Path) -> Result<Vec<Target>, String> {
    let file: File = yaml::document(text)?;
    let mut targets = Vec::new();
    for mut entry in file.alertmanagers {
        let scheme = entry.scheme.take().unwrap_or_else(|| "http".to_owned());
        let prefix = entry.path_prefix.trim_matches('/').to_owned();
        let mut addresses =
            Vec::from_iter(entry.static_configs.drain(..).flat_map(StaticConfig::targets));
        if addresses.is_empty() && entry.file_sd_configs.iter().all(FileDiscovery::is_empty) {
            return Err("name the Alertmanagers in static_configs or file_sd_configs".to_owned());
        }
        for discovery in &entry.file_sd_configs {
            let found = discovery.targets(folder);
            addresses.extend(found.map_err(|error| format!("file_sd_configs: {error}"))?);
        }
        let shared = Arc::new(shared(entry, folder)?);
        for address in addresses {
            let at = address.find('+').map_or(0, |plus| plus + 1);
            let text = format!("{}{scheme}://{}/{prefix}", &address[..at], &address[at..]);
            let parsed = alertmanager_url(&text).ok().filter(|_| !address.contains('/'));
            let (lookup, url) = parsed.ok_or_else(|| {
                format!(
                    "a target is HOST:PORT or dns+HOST:PORT, and its scheme http or https; \
                     not {address:?} and {scheme:?}"
                )
            })?;
            targets.push(Target { lookup, url, shared: shared.clone() });
        }
    }
    Ok(targets)
}

fn shared(entry: Entry, folder: &Path) -> Result<Shared, String> {
    let timeout = entry.timeout.as_deref().map_or(Ok(TIMEOUT_DEFAULT), lasting);
    let timeout = timeout.map_err(|why| format!("timeout {why}"))?;
    let client = client::build(|| {
        // A redirect would turn the POST into a GET, which succeeds.
        let builder = client::builder(timeout, None)?.redirect(reqwest::redirect::Policy::none());
        login::configure(builder, &entry.http_config, folder).map_err(ClientError::Setup)
    });
    // As in the file of the users.
    let names = entry.tenants.filter(|names| !names.iter().any(|name| name == "*"));
    if names
        .as_ref()
        .is_some_and(|names| names.is_empty() || names.iter().any(|name| name.contains('*')))
    {
        return Err("tenants takes exact names, at least one; leave it out for all".to_owned());
    }
    let names = names.map(|names| names.iter().map(|name| tenant(name)).collect());
    entry.alert_relabel_configs.check().map_err(|why| format!("alert_relabel_configs: {why}"))?;
    Ok(Shared {
        client: client.map_err(|error| format!("http_config: {error}"))?,
        tenants: names.transpose().map_err(|why| format!("a name in tenants {why}"))?,
        relabeling: entry.alert_relabel_configs,
    })
}

#[async_trait]
impl Alertmanagers for Configured {
    async fn find(&self, dial: &dyn Dial) -> Vec<Arc<dyn Alertmanager>> {
        let targets = self.targets.read().clone();
        let mut found: Vec<Arc<dyn Alertmanager>> = Vec::new();
        for target in targets.iter() {
            for mut url in self.urls_of(target, dial).await {
                let prefix =
                    url.path().trim_end_matches('/').trim_end_matches("/api/v2/alerts").to_owned();
                url.set_path(&format!("{prefix}/api/v2/alerts"));
                let shown = format!("{}{}", url.origin().ascii_serialization(), url.path());
                found.push(Arc::new(Server { url, shown, shared: target.shared.clone() }));
            }
        }
        found
    }
}

struct Server {
    url: Url,
    shown: String,
    shared: Arc<Shared>,
}

#[async_trait]
impl Alertmanager for Server {
    fn url(&self) -> &str {
        &self.shown
    }

    fn serves(&self, tenant: &TenantName) -> bool {
        self.shared.tenants.as_ref().is_none_or(|tenants| tenants.contains(tenant))
    }

    fn relabel(&self, alerts: Vec<Labels>) -> Vec<Option<Labels>> {
        self.shared.relabeling.apply(alerts)
    }

    async fn post(&self, alerts: Vec<u8>) -> Result<(), PostError> {
        let request =
            self.shared.client.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
        let response = request.body(alerts).send().await;
        let response = response
            .map_err(|error| PostError::Unavailable(client::describe(&error.without_url())))?;
        let status = response.status();
        let text = format!("status {status}: {}", client::read_error_text(response).await);
        match status.as_u16() {
            200..300 => Ok(()),
            // A TLS port answers plain HTTP with 400, too.
            400 if text.contains("HTTPS") => Err(PostError::Unavailable(text)),
            400 | 413 | 422 => Err(PostError::Invalid(text)),
            _ => Err(PostError::Unavailable(text)),
        }
    }
}
