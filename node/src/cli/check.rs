//! Reads the files that a configuration names, as a start does.

use storage::objstore::ObjstoreConfig;

use super::node::chain;
use crate::alertmanagers::Configured;
use crate::config::{BucketConfig, NodeConfig};
use crate::env::{Clients, PeerTls};
use crate::tenants::hashrings_file::HashringsFile;
use crate::tenants::limits_file::Limits;
use crate::tenants::otlp_file::OtlpFile;
use crate::tenants::rule_files::RuleFiles;

/// Calls the loaders of [`crate::run_node`] in its order. Opens no connection and creates nothing.
///
/// # Errors
/// The text that a start would end with, or what is wrong with a file of targets.
pub(super) fn files(config: &NodeConfig) -> Result<(), String> {
    PeerTls::open(config.cluster.trust())?;
    let clients = Clients::open(&config.http_config, config.receive.tenant_certificate_field)?;
    config.check_logins(!clients.users.is_empty())?;
    Limits::open(&config.receive.limits_file)?;
    HashringsFile::open(&config.receive)?;
    OtlpFile::open(&config.receive.otlp_file)?;
    RuleFiles::open(config)?;
    Configured::open(&config.rules)?.target_file_error().map_or(Ok(()), Err)?;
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
