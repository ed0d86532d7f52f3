//! Reads `--alertmanagers.config`. The YAML is that of Thanos.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::login::{Http, HttpConfig};
use config::alertmanager_url;
use config::value::lasting;
use config::yaml::{self, given, or_default};
use proto::TenantName;
use reqwest::redirect::Policy;
use serde::Deserialize;
use tenants::relabel::RelabelConfigs;

use super::discovery::{FileDiscovery, StaticConfig, TargetFiles, check_path, check_scheme};
use super::{Shared, Target};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Keys that Prometheus has elsewhere, and what to do with them.
const MISPLACED: [(&str, &str); 5] = [
    ("alerting", "leave out this key, and begin with `alertmanagers`"),
    ("alert_relabel_configs", "each entry of `alertmanagers` has its own"),
    ("basic_auth", "it belongs in `http_config`"),
    ("bearer_token", "it belongs in `http_config`"),
    ("tls_config", "it belongs in `http_config`"),
];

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
    #[serde(deserialize_with = "given")]
    api_version: Option<String>,
    tenants: Option<Vec<String>>,
    #[serde(deserialize_with = "or_default")]
    alert_relabel_configs: RelabelConfigs,
}

/// The targets of a configuration, and what was read for them. Paths are relative to `folder`.
pub(super) fn targets_of(
    text: &str,
    folder: &Path,
    before: &TargetFiles,
) -> Result<(Vec<Target>, TargetFiles), String> {
    let file: File = yaml::document(text).map_err(with_hint)?;
    let mut files = TargetFiles::default();
    let mut targets = Vec::new();
    for (number, entry) in (1..).zip(file.alertmanagers) {
        let found = entry.targets(folder, &mut files, before);
        targets.extend(found.map_err(|error| format!("entry {number}: {error}"))?);
    }
    Ok((targets, files))
}

/// The target of a `--alertmanagers.url`.
pub(super) fn target_at(url: &str) -> Result<Target, String> {
    let (lookup, url) = alertmanager_url(url)?;
    Ok(Target { lookup, url, shared: Arc::new(shared(Entry::default(), Path::new(""))?) })
}

fn with_hint(error: String) -> String {
    match MISPLACED.iter().find(|(key, _)| error.contains(&format!("unknown field `{key}"))) {
        Some((_, hint)) => format!("{error}; {hint}"),
        None => error,
    }
}

impl Entry {
    fn targets(
        mut self,
        folder: &Path,
        files: &mut TargetFiles,
        before: &TargetFiles,
    ) -> Result<Vec<Target>, String> {
        if !matches!(self.api_version.as_deref(), None | Some("v1" | "v2")) {
            return Err("api_version is v1 or v2".to_owned());
        }
        let scheme = self.scheme.take().unwrap_or_else(|| "http".to_owned());
        check_scheme(&scheme).map_err(|why| format!("scheme {why}"))?;
        let prefix = std::mem::take(&mut self.path_prefix);
        check_path(&prefix).map_err(|why| format!("path_prefix {why}"))?;
        let mut addresses = Vec::new();
        for config in self.static_configs.drain(..) {
            addresses.extend(config.addresses()?);
        }
        let patterns = Vec::from_iter(self.file_sd_configs.drain(..).flat_map(|of| of.files));
        if addresses.is_empty() && patterns.is_empty() {
            return Err("name the Alertmanagers in static_configs or file_sd_configs".to_owned());
        }
        let mut discovered = BTreeSet::new();
        for pattern in &patterns {
            let found = files.read(folder, pattern, before);
            discovered.extend(found.map_err(|error| format!("file_sd_configs: {error}"))?);
        }
        let shared = Arc::new(shared(self, folder)?);
        let targets = addresses.iter().chain(&discovered).map(|address| {
            let (lookup, url) = alertmanager_url(&address.url(&scheme, &prefix))?;
            Ok(Target { lookup, url, shared: shared.clone() })
        });
        targets.collect()
    }
}

fn shared(entry: Entry, folder: &Path) -> Result<Shared, String> {
    let timeout = entry.timeout.as_deref().map_or(Ok(TIMEOUT_DEFAULT), lasting);
    let timeout = timeout.map_err(|why| format!("timeout {why}"))?;
    // A redirect would turn the POST into a GET, which succeeds.
    let http = Http::new(
        move || client::builder(timeout).redirect(Policy::none()),
        &entry.http_config,
        folder,
    );
    // As in the file of the users.
    let names = entry.tenants.filter(|names| !names.iter().any(|name| name == "*"));
    if names
        .as_ref()
        .is_some_and(|names| names.is_empty() || names.iter().any(|name| name.contains('*')))
    {
        return Err("tenants takes exact names, at least one; leave it out for all".to_owned());
    }
    let names = names.map(|names| names.iter().map(|name| TenantName::literal(name)).collect());
    let relabeling = entry.alert_relabel_configs.compile("alert");
    Ok(Shared {
        http: http.map_err(|error| format!("http_config: {error}"))?,
        tenants: names.transpose().map_err(|why| format!("tenants: {why}"))?,
        relabeling: relabeling.map_err(|why| format!("alert_relabel_configs: {why}"))?,
    })
}
