//! Configuration: what a node runs with, read once at its start.
//!
//! Each setting is a row of the table in [`table`]. To add one, add its row to the file of its
//! section (`config/receive.rs` for `--receive.*`) and its field to [`Config`], and use the field.
//! A flag overrides the environment, which overrides the file.

mod bucket;
mod cluster;
mod compact;
mod debug;
pub mod endpoints;
mod error;
mod file;
mod inputs;
mod layers;
mod listeners;
mod log;
mod node;
mod query;
mod receive;
mod reference;
pub mod removed;
mod rule_objects;
mod rules;
pub mod sections;
mod suggest;
pub mod table;
#[cfg(test)]
mod tests;
pub mod thanos;
mod tsdb;
pub mod value;
mod whole;
pub mod yaml;

pub use self::bucket::{BucketConfig, StoreConfig, TimeBound};
pub use self::bucket::{PART_BYTES_MAX, PART_BYTES_MIN};
pub use self::cluster::{ClusterConfig, PeerPki, PeerTrust};
pub use self::compact::retention;
pub use self::compact::{CompactConfig, CompactMode};
pub use self::debug::DebugConfig;
pub use self::error::{ConfigError, Origin};
pub use self::file::{matching, matching_in, read_bytes, read_file};
pub use self::inputs::{Given, Inputs, Layer};
pub use self::layers::FILE_BYTES_MAX;
pub use self::layers::LOGIN_VARIABLE;
pub use self::log::{LogConfig, LogFormat, LogLevel};
pub use self::node::Roles;
pub use self::query::DEFAULT_REPLICA_LABELS;
pub use self::query::QueryConfig;
pub use self::receive::{DECODED_FACTOR, ReceiveConfig, TenantField};
pub use self::reference::flags_page;
pub use self::rule_objects::RuleObjectsConfig;
pub use self::rules::alertmanager_url;
pub use self::rules::{RulePattern, RulesConfig};
pub use self::tsdb::{HeadConfig, TsdbConfig};
pub use self::value::rfc3339_ms;
pub use self::whole::Config;

/// Printed in place of a secret.
const MASK: &str = "<hidden>";

/// The name of a setting and its values.
pub type Effective = (&'static str, Vec<String>);

/// A setting's duration in milliseconds.
pub fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// A retention of 0 means for ever.
pub fn retention_ms(config: &Config) -> i64 {
    if config.tsdb.retention.is_zero() { i64::MAX } else { millis(config.tsdb.retention) }
}
