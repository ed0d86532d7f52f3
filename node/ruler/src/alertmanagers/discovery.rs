//! The addresses of `static_configs`, and of the files that `file_sd_configs` names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use config::yaml::{self, by_name, given, or_default};
use config::{alertmanager_url, matching_in, read_file};
use serde::Deserialize;

use super::ALERTS_PATH;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct FileDiscovery {
    #[serde(deserialize_with = "or_default")]
    pub files: Vec<String>,
    #[serde(rename = "refresh_interval", deserialize_with = "given")]
    _refresh_interval: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TargetGroup {
    #[serde(deserialize_with = "or_default")]
    targets: Vec<String>,
    #[serde(deserialize_with = "by_name")]
    labels: BTreeMap<String, String>,
}

/// As in Thanos, or as in Prometheus.
#[derive(Deserialize)]
#[serde(untagged, expecting = "static_configs takes HOST:PORT, or targets with a list of them")]
pub(super) enum StaticConfig {
    Address(String),
    Group(StaticGroup),
}

/// An untagged enum has read numbers as numbers already, so labels cannot be asked for as text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StaticGroup {
    #[serde(default, deserialize_with = "or_default")]
    targets: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    labels: BTreeMap<String, serde_json::Value>,
}

/// A target that is known to be well-formed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    /// `dns+` or the like, or nothing.
    lookup: String,
    host: String,
    /// These replace what its entry says.
    scheme: Option<String>,
    path: Option<String>,
}

impl Address {
    fn new(text: &str, labels: &BTreeMap<String, String>) -> Result<Address, String> {
        let (lookup, host) = text.split_at(text.find('+').map_or(0, |plus| plus + 1));
        let label = |name: &str| labels.get(name).filter(|value| !value.is_empty()).cloned();
        let address = Address {
            lookup: lookup.to_owned(),
            host: host.to_owned(),
            scheme: label("__scheme__"),
            path: label("__alerts_path__"),
        };
        if let Some(scheme) = &address.scheme {
            check_scheme(scheme).map_err(|why| format!("__scheme__ {why}"))?;
        }
        if let Some(path) = &address.path {
            check_path(path).map_err(|why| format!("__alerts_path__ {why}"))?;
            if !path.ends_with(ALERTS_PATH) {
                return Err(format!("__alerts_path__ must end with {ALERTS_PATH}"));
            }
        }
        if text.contains(['/', '?', '#']) || alertmanager_url(&address.url("http", "")).is_err() {
            // What stands before an `@` is a login.
            let shown = text.rsplit_once('@').map_or(text.to_owned(), |(_, at)| format!("…@{at}"));
            return Err(format!(
                "a target is HOST:PORT or dns+HOST:PORT, not {shown:?}; see scheme and path_prefix"
            ));
        }
        Ok(address)
    }

    /// As `--alertmanagers.url` has it.
    pub(super) fn url(&self, scheme: &str, prefix: &str) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(scheme);
        let path = self.path.as_deref().unwrap_or(prefix).trim_matches('/');
        format!("{}{scheme}://{}/{path}", self.lookup, self.host)
    }
}

pub(super) fn check_scheme(scheme: &str) -> Result<(), String> {
    match scheme.to_ascii_lowercase().as_str() {
        "http" | "https" => Ok(()),
        _ => Err(format!("is http or https, not {scheme:?}")),
    }
}

pub(super) fn check_path(path: &str) -> Result<(), &'static str> {
    match path.contains(['?', '#']) || path.contains("://") {
        true => Err("is only a path, such as /alertmanager"),
        false => Ok(()),
    }
}

impl TargetGroup {
    fn addresses(&self) -> impl Iterator<Item = Result<Address, String>> {
        self.targets.iter().map(|target| Address::new(target, &self.labels))
    }
}

impl StaticConfig {
    pub(super) fn addresses(self) -> Result<Vec<Address>, String> {
        let group = match self {
            StaticConfig::Address(one) => TargetGroup { targets: vec![one], ..Default::default() },
            StaticConfig::Group(StaticGroup { targets, labels }) => {
                let texts = labels.iter().filter_map(|(name, value)| Some((name, value.as_str()?)));
                let labels = texts.map(|(name, text)| (name.clone(), text.to_owned())).collect();
                TargetGroup { targets, labels }
            }
        };
        group.addresses().collect()
    }
}

/// One reading of all files of targets. Other programs write them, so a broken one keeps its old
/// targets and holds up nothing else.
#[derive(Clone, Default)]
pub(super) struct TargetFiles {
    addresses: BTreeMap<PathBuf, Vec<Address>>,
    /// The broken files, each with its reason.
    pub errors: BTreeSet<String>,
    /// Patterns that give no target: they match no file, or only empty ones.
    pub without_targets: BTreeSet<String>,
}

impl TargetFiles {
    /// The addresses in the files that a pattern matches now. It is relative to `folder`.
    pub(super) fn read(
        &mut self,
        folder: &Path,
        pattern: &str,
        before: &TargetFiles,
    ) -> Result<Vec<Address>, String> {
        let mut all = Vec::new();
        for path in matching_in(folder, pattern)? {
            let old = before.addresses.get(&path).map_or(&[][..], Vec::as_slice);
            let addresses = addresses_in(&path, !old.is_empty()).unwrap_or_else(|error| {
                self.errors.insert(format!("file_sd_configs: {}: {error}", path.display()));
                old.to_vec()
            });
            all.extend(addresses.iter().cloned());
            self.addresses.insert(path, addresses);
        }
        if all.is_empty() {
            self.without_targets.insert(pattern.to_owned());
        }
        Ok(all)
    }
}

fn addresses_in(path: &Path, had_some: bool) -> Result<Vec<Address>, String> {
    let text = read_file(path).map_err(|error| error.to_string())?;
    // This is what `generator > file` leaves when it fails.
    if had_some && text.trim().is_empty() {
        return Err("it is empty: `[]` names no target".to_owned());
    }
    let groups: Vec<TargetGroup> = yaml::document(&text)?;
    groups.iter().flat_map(TargetGroup::addresses).collect()
}
