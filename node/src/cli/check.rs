//! Reads the files that a configuration names, as a start does.

use storage::objstore::ObjstoreConfig;

use super::node::chain;
use crate::config::{BucketConfig, NodeConfig};
use crate::process::OperatorFiles;
use crate::tenants::retention;

/// Opens no connection and creates nothing.
///
/// # Errors
/// The text that a start would end with, or why a running node would refuse a file.
pub(super) fn files(config: &NodeConfig) -> Result<(), String> {
    let files = OperatorFiles::open(config)?;
    let refusals = files.refusals_at_start();
    if let Some(reason) = refusals.into_values().flatten().next() {
        return Err(reason);
    }
    let (retentions, _) = files.limits.retentions(config.compact.retention());
    for text in retention::warnings(&retentions, config.tsdb.retention, config.compact.delete_delay)
    {
        tracing::warn!("{text}");
    }
    match &config.bucket {
        BucketConfig::Objstore(yaml) => bucket(yaml),
        BucketConfig::Absent => Ok(()),
    }
}

fn bucket(yaml: &str) -> Result<(), String> {
    let parsed =
        ObjstoreConfig::parse(yaml).map_err(|error| format!("--objstore.config: {error}"))?;
    for warning in parsed.warnings() {
        tracing::warn!(warning, "--objstore.config");
    }
    // Opening a directory would create it.
    if !parsed.is_directory() {
        parsed.open().map_err(|error| chain(&error))?;
    }
    Ok(())
}
