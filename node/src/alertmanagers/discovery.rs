//! The addresses of `static_configs`, and of the files that `file_sd_configs` names.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::config::yaml::{self, or_default};
use crate::config::{matching_in, read_file};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct FileDiscovery {
    #[serde(deserialize_with = "or_default")]
    files: Vec<String>,
    #[serde(rename = "refresh_interval")]
    _refresh_interval: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TargetGroup {
    #[serde(deserialize_with = "or_default")]
    targets: Vec<String>,
    #[serde(rename = "labels")]
    _labels: Option<IgnoredAny>,
}

/// As in Thanos, or as in Prometheus.
#[derive(Deserialize)]
#[serde(untagged, expecting = "static_configs takes HOST:PORT, or targets with a list of them")]
pub(super) enum StaticConfig {
    Address(String),
    Group(TargetGroup),
}

impl StaticConfig {
    pub(super) fn targets(self) -> Vec<String> {
        match self {
            StaticConfig::Address(address) => vec![address],
            StaticConfig::Group(group) => group.targets,
        }
    }
}

impl FileDiscovery {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The addresses in the files that are there now. Patterns are relative to `folder`.
    pub(super) fn targets(&self, folder: &Path) -> Result<BTreeSet<String>, String> {
        let mut targets = BTreeSet::new();
        for pattern in &self.files {
            for path in matching_in(folder, pattern)? {
                let text = read_file(&path).map_err(|error| error.to_string());
                let groups = text.and_then(|text| yaml::document::<Vec<TargetGroup>>(&text));
                let groups = groups.map_err(|error| format!("{}: {error}", path.display()))?;
                targets.extend(groups.into_iter().flat_map(|group| group.targets));
            }
        }
        Ok(targets)
    }
}
