//! Reads the files that a configuration names, as a start does.

use std::sync::Arc;

use config::{BucketConfig, Config};
use run::process::OperatorFiles;
use storage::objstore::ObjstoreConfig;
use tenants::limits_file::Limits;
use tenants::retention;

use super::error::chain;

/// Opens no connection and creates nothing. Returns the limits.
///
/// # Errors
/// The text that a start would end with, or why a running node would refuse a file.
pub(super) fn files(config: &Config) -> Result<Arc<Limits>, String> {
    let files = OperatorFiles::open(config)?;
    let refusals = files.refusals_at_start();
    if let Some(reason) = refusals.into_values().flatten().next() {
        return Err(reason);
    }
    let (retentions, _) = files.limits.retentions(config.compact.retention());
    let typos =
        retention::warnings(&retentions, config.tsdb.retention, config.compact.delete_delay);
    for text in
        [typos, retention::overruled(&retentions, &files.limits.retention_rules().0)].concat()
    {
        tracing::warn!("{text}");
    }
    if let BucketConfig::Objstore(yaml) = &config.bucket {
        bucket(yaml)?;
    }
    Ok(files.limits)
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
