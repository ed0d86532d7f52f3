//! The Alertmanagers of `--alertmanagers.*`, over HTTP.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use client::login::Http;
use cluster::{Dial, Seed};
use config::{RulesConfig, read_file};
use env::{Alertmanager, Alertmanagers, PostError};
use parking_lot::{Mutex, RwLock};
use proto::{Labels, TenantName};
use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use tenants::relabel::Relabeling;
use tokio::time::Instant;

use self::discovery::TargetFiles;

mod discovery;
mod file;
#[cfg(test)]
mod tests;

const ALERTS_PATH: &str = "/api/v2/alerts";
/// The port of a name with `dns+` that has none, as in Thanos.
const PORT_DEFAULT: u16 = 9093;
/// Names are looked up again after this time, and files of targets and logins read again.
const REFRESH: Duration = Duration::from_secs(30);

/// What the Alertmanagers of an entry share.
struct Shared {
    http: Http,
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

pub struct Configured {
    config: RulesConfig,
    targets: RwLock<Arc<Vec<Target>>>,
    /// The YAML that they are made of, and when.
    made: Mutex<Option<(String, Instant)>>,
    /// Whether the configuration was refused at its last reading.
    is_refused: AtomicBool,
    files: Mutex<TargetFiles>,
    /// The last addresses of each name, and when it was looked up.
    addresses: Mutex<BTreeMap<String, (BTreeSet<String>, Instant)>>,
}

impl Configured {
    /// Reads the configuration. Opens no connection.
    pub fn open(config: &RulesConfig) -> Result<Configured, String> {
        let configured = Configured {
            config: config.clone(),
            targets: RwLock::default(),
            made: Mutex::default(),
            is_refused: AtomicBool::new(false),
            files: Mutex::default(),
            addresses: Mutex::default(),
        };
        configured.reload()?;
        Ok(configured)
    }

    /// What is wrong with the files of targets. A broken one does not stop a start.
    pub fn target_file_error(&self) -> Option<String> {
        self.files.lock().errors.iter().cloned().reduce(|all, next| format!("{all}; {next}"))
    }

    /// Reads it again; whether it has changed. After an error the old Alertmanagers stay.
    pub fn reload(&self) -> Result<bool, String> {
        let read = self.read();
        self.is_refused.store(read.is_err(), Ordering::Relaxed);
        read
    }

    fn read(&self) -> Result<bool, String> {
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
        let is_settled = is_same && !self.is_refused.load(Ordering::Relaxed);
        if is_settled && made.as_ref().is_some_and(|(_, at)| at.elapsed() < REFRESH) {
            return Ok(false);
        }
        if has_file && text.trim().is_empty() {
            return Err(format!("{flag}: it is empty: `alertmanagers: []` sends no alerts"));
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        let before = self.files.lock().clone();
        let (mut targets, files) =
            file::targets_of(&text, folder, &before).map_err(|error| format!("{flag}: {error}"))?;
        for url in &self.config.alertmanager_urls {
            targets.push(file::target_at(url)?);
        }
        for pattern in files.without_targets.difference(&before.without_targets) {
            tracing::warn!(pattern, "this pattern of file_sd_configs gives no Alertmanager");
        }
        let urls = |targets: &[Target]| Vec::from_iter(targets.iter().map(|one| one.url.clone()));
        let has_moved = urls(&targets) != urls(&self.targets.read());
        *self.files.lock() = files;
        *self.targets.write() = Arc::new(targets);
        *self.made.lock() = Some((text, Instant::now()));
        Ok(has_moved || !is_same)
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

#[async_trait]
impl Alertmanagers for Configured {
    async fn find(&self, dial: &dyn Dial) -> Vec<Arc<dyn Alertmanager>> {
        let targets = self.targets.read().clone();
        let mut found: Vec<Arc<dyn Alertmanager>> = Vec::new();
        for target in targets.iter() {
            for mut url in self.urls_of(target, dial).await {
                let prefix =
                    url.path().trim_end_matches('/').trim_end_matches(ALERTS_PATH).to_owned();
                url.set_path(&format!("{prefix}{ALERTS_PATH}"));
                let shown = format!("{}{}", url.origin().ascii_serialization(), url.path());
                found.push(Arc::new(Server { url, shown, shared: target.shared.clone() }));
            }
        }
        found
    }

    fn has_broken_file(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed) || !self.files.lock().errors.is_empty()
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
        let relabeling = &self.shared.relabeling;
        if relabeling.is_empty() {
            return alerts.into_iter().map(Some).collect();
        }
        let relabeled = alerts.into_iter().map(|old| {
            let valid = relabeling.of_labels(&old)?.ok().filter(|labels| !labels.is_empty());
            // No step said to drop the alert, and one with its old labels is better than none.
            valid.or_else(|| {
                tracing::warn!(labels = %old, "alert_relabel_configs leave no valid labels: these are sent");
                Some(old)
            })
        });
        relabeled.collect()
    }

    async fn post(&self, alerts: Vec<u8>) -> Result<(), PostError> {
        let http = self.shared.http.client().await;
        let http = http.map_err(|error| PostError::Unavailable(error.to_string()))?;
        let request = http.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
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
