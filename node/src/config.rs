//! Configuration: what a node runs with, read once at its start.
//!
//! Each setting is a row of the table in [`table`]. To add one, add its row to the file of its
//! section (`config/receive.rs` for `--receive.*`) and its field to [`Config`], and use the field.
//! A flag overrides the environment, which overrides the file.

mod bucket;
mod cluster;
mod compact;
mod debug;
pub(crate) mod endpoints;
mod error;
mod file;
mod layers;
mod listeners;
mod log;
mod node;
mod query;
mod receive;
mod reference;
pub(crate) mod removed;
mod rule_objects;
mod rules;
mod suggest;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod thanos;
mod tsdb;
pub(crate) mod value;
mod whole;
pub(crate) mod yaml;

pub use self::bucket::{BucketConfig, StoreConfig, TimeBound};
pub(crate) use self::bucket::{PART_BYTES_MAX, PART_BYTES_MIN};
pub use self::cluster::{ClusterConfig, PeerPki, PeerTrust};
pub(crate) use self::compact::retention;
pub use self::compact::{CompactConfig, CompactMode};
pub use self::debug::DebugConfig;
pub use self::error::{ConfigError, Origin};
pub(crate) use self::file::{matching, matching_in, read_bytes, read_file};
pub(crate) use self::layers::LOGIN_VARIABLE;
pub use self::layers::{FILE_BYTES_MAX, Given, Inputs, Layer};
pub use self::log::{LogConfig, LogFormat, LogLevel};
pub use self::node::{NodeConfig, Roles};
pub(crate) use self::query::DEFAULT_REPLICA_LABELS;
pub use self::query::QueryConfig;
pub use self::receive::{DECODED_FACTOR, ReceiveConfig, TenantField};
pub use self::reference::flags_page;
pub(crate) use self::rule_objects::RuleObjectsConfig;
pub(crate) use self::rules::alertmanager_url;
pub use self::rules::{RulePattern, RulesConfig};
pub use self::tsdb::{HeadConfig, TsdbConfig};
pub(crate) use self::value::rfc3339_ms;
pub use self::whole::Config;

/// Printed in place of a secret.
const MASK: &str = "<hidden>";

/// The name of a setting and its values.
pub type Effective = (&'static str, Vec<String>);

/// A setting's duration in milliseconds.
pub(crate) fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// A retention of 0 means for ever.
pub(crate) fn retention_ms(config: &NodeConfig) -> i64 {
    if config.tsdb.retention.is_zero() { i64::MAX } else { millis(config.tsdb.retention) }
}

/// Like [`Config::load`], but without the settings that [`NodeConfig`] lacks.
pub fn load(inputs: &Inputs<'_>) -> Result<NodeConfig, ConfigError> {
    Ok(Config::load(inputs)?.node)
}

impl Default for NodeConfig {
    /// See [`Config::default`].
    fn default() -> NodeConfig {
        Config::default().node
    }
}

impl NodeConfig {
    /// See [`Config::settings`].
    pub fn settings(&self) -> Vec<Effective> {
        Config::from(self.clone()).settings()
    }

    /// See [`Config::settings_to_show`].
    pub fn settings_to_show(&self) -> Vec<Effective> {
        Config::from(self.clone()).settings_to_show()
    }

    /// A sentence for each given setting that is deprecated, changes nothing, or does less than it
    /// seems to.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.without_effect();
        warnings.extend(node::hidden_labels(self));
        warnings.extend(receive::beyond_records(self));
        if self.roles.receive && !self.roles.rule && !self.rules.files.is_empty() {
            warnings.push(
                "--rule-file is set, but --role lacks rule: only other nodes evaluate".to_owned(),
            );
        }
        if self.head.series_max.is_some() {
            warnings.push(format!(
                "--head.series-max is deprecated: replace it with --head.bytes-max={}, which is \
                 the limit in effect",
                value::size_text(self.head.bytes_max)
            ));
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
}
