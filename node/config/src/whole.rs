//! The whole configuration of a node.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use storage::chunk::Packing;

use super::rule_objects::RuleObjectsConfig;
use super::sections::{SECTIONS, find, settings};
use super::table::{DefaultValue, Kind, Surroundings};
use super::{
    BucketConfig, ClusterConfig, CompactConfig, ConfigError, DebugConfig, Effective, HeadConfig,
    Inputs, Layer, LogConfig, MASK, QueryConfig, ReceiveConfig, Roles, RulesConfig, StoreConfig,
    TsdbConfig, layers, node, receive, rules,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Listener of the admin, query and UI HTTP edge. Port 0 takes a free one.
    pub http_address: SocketAddr,
    /// Listener of the node-to-node gRPC edge. Port 0 takes a free one.
    pub grpc_address: SocketAddr,
    /// Listener of the remote write HTTP edge. Port 0 takes a free one.
    pub remote_write_address: SocketAddr,
    /// Listener of Thanos' StoreAPI, if there is one. Port 0 takes a free one.
    pub thanos_address: Option<SocketAddr>,
    /// File with the users and certificates of both HTTP ports; empty for none.
    pub http_config: PathBuf,
    /// Whether everyone may do everything who reaches the HTTP ports.
    pub http_anonymous: bool,
    /// Time that requests in flight get when the node stops.
    pub http_grace_period: Duration,
    pub roles: Roles,
    /// Name of the node, unique in its cluster; default the host name.
    pub node_name: String,
    /// Zone (rack, availability zone) that replicas are spread over; may be empty.
    pub node_zone: String,
    pub hashring: String,
    /// Memory that the node may use; its budgets are shares of this.
    pub memory_bytes: u64,
    /// External labels, by name; never empty.
    pub external_labels: BTreeMap<String, String>,
    pub tsdb: TsdbConfig,
    pub receive: ReceiveConfig,
    pub head: HeadConfig,
    pub store: StoreConfig,
    /// Where blocks are uploaded to.
    pub bucket: BucketConfig,
    pub compact: CompactConfig,
    pub rules: RulesConfig,
    pub cluster: ClusterConfig,
    pub query: QueryConfig,
    pub log: LogConfig,
    pub debug: DebugConfig,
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
    pub heartbeat_period: Option<Duration>,
    /// The file that the bucket's YAML was read from; empty for none.
    pub bucket_file: PathBuf,
    /// The Kubernetes node whose label has the zone; empty for none.
    pub kubernetes_node: String,
    /// Relabel rules for all senders as YAML, or their file; empty for none.
    pub relabel_config: String,
    pub relabel_file: PathBuf,
    /// The label that names the tenant of a series; empty for none.
    pub split_tenant_label: String,
    /// Queries that take at least this long are logged.
    pub slow_query: Option<Duration>,
    /// Whether series may be deleted although nobody has to log in.
    pub has_admin_api: bool,
    /// Other stores that queries read, each as `[TENANT=]ADDRESS`.
    pub endpoints: Vec<String>,
    /// More of them as YAML, or its file; empty for none.
    pub endpoints_config: String,
    pub endpoints_file: PathBuf,
    /// Whether rule groups that come through the API may read other tenants.
    pub federates_rules: bool,
    pub rule_objects: RuleObjectsConfig,
    /// Whether the paths and the tenant header of Mimir work too.
    pub accepts_mimir: bool,
    /// Warnings of keys in the file that a flag or a variable overrides.
    pub(super) overridden: Vec<String>,
}

impl Config {
    /// Reads and checks the settings that file, environment and flags give.
    pub fn load(inputs: &Inputs<'_>) -> Result<Config, ConfigError> {
        let (given, overridden) = layers::merge(inputs)?;
        let surroundings = Surroundings { given: &given, inputs };
        let no_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let mut config = Config {
            http_address: no_address,
            grpc_address: no_address,
            remote_write_address: no_address,
            thanos_address: None,
            http_config: PathBuf::new(),
            http_anonymous: false,
            http_grace_period: Duration::ZERO,
            roles: Roles::default(),
            node_name: String::new(),
            node_zone: String::new(),
            hashring: String::new(),
            memory_bytes: 0,
            external_labels: BTreeMap::new(),
            tsdb: TsdbConfig::default(),
            receive: ReceiveConfig::default(),
            head: HeadConfig::default(),
            store: StoreConfig::default(),
            bucket: BucketConfig::default(),
            compact: CompactConfig::default(),
            rules: RulesConfig::default(),
            cluster: ClusterConfig::default(),
            query: QueryConfig::default(),
            log: LogConfig::default(),
            debug: DebugConfig::default(),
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

    /// A sentence for each given setting that changes nothing, or does less than it seems to.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.without_effect();
        warnings.extend(node::hidden_labels(self));
        warnings.extend(receive::beyond_records(self));
        if self.roles.receive && !self.roles.rule && !self.rules.files.is_empty() {
            warnings.push(
                "--rule-file is set, but --role lacks rule: only other nodes evaluate".to_owned(),
            );
        }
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

    /// A sentence for each given setting that changes nothing.
    pub fn without_effect(&self) -> Vec<String> {
        let settings = [
            ("--role=store", self.roles.store),
            ("--min-time", self.store.min_time.is_some()),
            ("--max-time", self.store.max_time.is_some()),
        ];
        settings
            .into_iter()
            .filter(|(_, is_given)| *is_given)
            .map(|(setting, _)| {
                format!("{setting} changes nothing: all nodes read the bucket for what only it has")
            })
            .collect()
    }

    /// Like [`Config::settings`], but safe to show: the bucket's YAML is masked.
    pub fn settings_to_show(&self) -> Vec<Effective> {
        let mut shown = self.settings();
        for (name, values) in &mut shown {
            if find(name).is_some_and(|setting| setting.kind == Kind::Yaml) {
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
