//! The whole configuration of a node, and the place for new settings.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use storage::chunk::Packing;

use super::rule_objects::RuleObjectsConfig;
use super::table::{self, DefaultValue, Kind, SECTIONS, Surroundings, settings};
use super::{ConfigError, Effective, Inputs, Layer, MASK, NodeConfig, layers, rules};

/// All settings of a node.
///
/// A new field in [`NodeConfig`] or its sections would break the struct literals of existing
/// callers, so settings that were added after 0.3 are fields of this type. It dereferences to the
/// [`NodeConfig`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The settings of 0.3.
    pub node: NodeConfig,
    /// The labels that the StoreAPI announces, by name; empty for none.
    pub thanos_labels: BTreeMap<String, String>,
    /// Whether other nodes evaluate parts of large queries.
    pub distributes_queries: bool,
    /// Whether queries of one tenant leave out the tenant label.
    pub omits_tenant_label: Option<bool>,
    /// Whether even small queries are evaluated in pieces, for tests.
    pub splits_all_queries: bool,
    /// Whether merges on the disk write packed blocks.
    pub packing: Packing,
    /// A limit to the time between two heartbeats in the bucket, for tests.
    pub(crate) heartbeat_period: Option<Duration>,
    /// The file that the bucket's YAML was read from; empty for none.
    pub(crate) bucket_file: PathBuf,
    /// The Kubernetes node whose label has the zone; empty for none.
    pub(crate) kubernetes_node: String,
    /// Relabel rules for all senders as YAML, or their file; empty for none.
    pub(crate) relabel_config: String,
    pub(crate) relabel_file: PathBuf,
    /// The label that names the tenant of a series; empty for none.
    pub(crate) split_tenant_label: String,
    /// `--query.cache-bytes-max`, if it is given.
    pub(super) result_cache_bytes: Option<u64>,
    /// Queries that take at least this long are logged.
    pub(crate) slow_query: Option<Duration>,
    /// Whether series may be deleted although nobody has to log in.
    pub has_admin_api: bool,
    /// Other stores that queries read, each as `[TENANT=]ADDRESS`.
    pub endpoints: Vec<String>,
    /// More of them as YAML, or its file; empty for none.
    pub(crate) endpoints_config: String,
    pub(crate) endpoints_file: PathBuf,
    /// Whether rule groups that come through the API may read other tenants.
    pub(crate) federates_rules: bool,
    pub(crate) rule_objects: RuleObjectsConfig,
    /// Whether the paths and the tenant header of Mimir work too.
    pub(crate) accepts_mimir: bool,
    /// Warnings of keys in the file that a flag or a variable overrides.
    pub(super) overridden: Vec<String>,
}

impl Config {
    /// Reads and checks the settings that file, environment and flags give.
    pub fn load(inputs: &Inputs<'_>) -> Result<Config, ConfigError> {
        let (given, overridden) = layers::merge(inputs)?;
        let surroundings = Surroundings { given: &given, inputs };
        let mut config = Config {
            node: NodeConfig::unset(),
            thanos_labels: BTreeMap::new(),
            distributes_queries: false,
            omits_tenant_label: None,
            splits_all_queries: false,
            packing: Packing::Off,
            heartbeat_period: None,
            bucket_file: PathBuf::new(),
            kubernetes_node: String::new(),
            relabel_config: String::new(),
            relabel_file: PathBuf::new(),
            split_tenant_label: String::new(),
            result_cache_bytes: None,
            slow_query: None,
            has_admin_api: false,
            endpoints: Vec::new(),
            endpoints_config: String::new(),
            endpoints_file: PathBuf::new(),
            federates_rules: false,
            rule_objects: RuleObjectsConfig::default(),
            accepts_mimir: false,
            overridden,
        };
        for setting in settings() {
            setting.resolve(&mut config, &surroundings)?;
        }
        for section in &SECTIONS {
            (section.check)(&config)?;
        }
        Ok(config)
    }

    /// Every setting that has a value, in the order of the table. The bucket's YAML is as it was
    /// given and may hold secrets.
    pub fn settings(&self) -> Vec<Effective> {
        let mut written = Vec::new();
        for setting in settings() {
            let values = (setting.get)(self);
            if !values.is_empty() || !matches!(setting.default, DefaultValue::Unset) {
                written.push((setting.name, values));
            }
        }
        written
    }

    /// Memory for the results of range queries.
    pub(crate) fn result_cache_bytes(&self) -> u64 {
        self.result_cache_bytes.unwrap_or(self.memory_bytes / 64)
    }

    /// [`NodeConfig::warnings`], and those about the other settings.
    pub(crate) fn all_warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings();
        warnings.extend_from_slice(&self.overridden);
        // No default fits both, because Cortex adds the suffixes.
        if self.accepts_mimir && self.receive.otlp_file.as_os_str().is_empty() {
            warnings.push(
                "OTLP metrics get suffixes such as _total, which Mimir does not add by default: \
                 choose a translation_strategy in --receive.otlp-config-file"
                    .to_owned(),
            );
        }
        let RuleObjectsConfig { is_enabled, selector, namespaces } = &self.rule_objects;
        let chooses_objects = !selector.is_empty() || !namespaces.is_empty();
        if chooses_objects && !is_enabled {
            warnings.push("no PrometheusRule object is read without --rules.kubernetes".to_owned());
        }
        if self.thanos_address.is_some() && self.thanos_labels.is_empty() {
            warnings.push(
                "--thanos.address is set without --thanos.label: if one Thanos Query reads from \
                 another, the upper one silently skips granary. Set --thanos.label=store=granary"
                    .to_owned(),
            );
        }
        warnings
    }

    /// The names of the settings that a node would lose if it got only the [`NodeConfig`].
    pub(crate) fn beyond_node_config(&self) -> Vec<&'static str> {
        let mut kept = Config::from(self.node.clone());
        // These have had their effect: the bucket's YAML and the zone are in the `NodeConfig`.
        kept.bucket_file.clone_from(&self.bucket_file);
        kept.kubernetes_node.clone_from(&self.kubernetes_node);
        let lost = settings().filter(|setting| (setting.get)(self) != (setting.get)(&kept));
        lost.map(|setting| setting.name).collect()
    }

    /// Like [`Config::settings`], but safe to show: the bucket's YAML is masked.
    pub fn settings_to_show(&self) -> Vec<Effective> {
        let mut shown = self.settings();
        for (name, values) in &mut shown {
            if table::find(name).is_some_and(|setting| setting.kind == Kind::Yaml) {
                *values = vec![MASK.to_owned()];
            }
            if ["alertmanagers.url", "alert.query-url"].contains(name) {
                for url in values {
                    *url = rules::without_login(url);
                    if let Some(at) = url.find('?') {
                        url.replace_range(at + 1.., MASK);
                    }
                }
            }
        }
        shown
    }
}

impl Default for Config {
    /// What a node runs with when nothing is given, on a host called `localhost` with 8 GiB: one
    /// node, one copy, everything on loopback.
    fn default() -> Config {
        let inputs = Inputs {
            flags: Layer::new(),
            environment: Vec::new(),
            host_name: "localhost".to_owned(),
            memory_bytes: 8 << 30,
            read: &|_| Err(std::io::ErrorKind::NotFound.into()),
        };
        Config::load(&inputs).expect("the table's defaults go together, and a test says so")
    }
}

impl From<NodeConfig> for Config {
    /// The newer settings get their defaults.
    fn from(node: NodeConfig) -> Config {
        Config { node, ..Config::default() }
    }
}

impl Deref for Config {
    type Target = NodeConfig;

    fn deref(&self) -> &NodeConfig {
        &self.node
    }
}

impl DerefMut for Config {
    fn deref_mut(&mut self) -> &mut NodeConfig {
        &mut self.node
    }
}
