//! Opens the bucket of a node's configuration.

use std::path::Path;
use std::sync::Arc;

use storage::objstore::{Bucket, ObjstoreConfig};
use ulid::Ulid;

use crate::config::{BucketConfig, Config};
use crate::env::Env;
use crate::error::NodeError;
use crate::metrics::Metrics;

/// The bucket of the configuration.
pub struct OpenBucket {
    pub(super) bucket: Bucket,
    /// Whether it is a directory that other nodes do not see.
    pub is_private: bool,
}

impl OpenBucket {
    pub(crate) fn counted(self, metrics: Arc<Metrics>) -> OpenBucket {
        let counter = Arc::new(move |request| metrics.count_bucket_request(request));
        OpenBucket { bucket: self.bucket.counted(counter), ..self }
    }
}

/// Opens the bucket of the configuration, if there is one. Sends no request yet, so a node starts
/// while its bucket is down.
pub fn open_bucket(config: &Config, env: &Env) -> Result<Option<OpenBucket>, NodeError> {
    open_bucket_from(config, Path::new(""), env)
}

/// The same if the configuration was read from a file, unless its path is empty.
pub(crate) fn open_bucket_from(
    config: &Config,
    file: &Path,
    env: &Env,
) -> Result<Option<OpenBucket>, NodeError> {
    let of_process =
        env.bucket.clone().map(|store| Bucket::from_store(store, "the bucket of this process"));
    let BucketConfig::Objstore(yaml) = &config.bucket else {
        return match of_process {
            Some(bucket) => Ok(Some(OpenBucket { bucket, is_private: false })),
            None => refuse_former_bucket(config, env).map(|()| None),
        };
    };
    let parsed = ObjstoreConfig::parse(yaml)
        .map_err(|error| NodeError::Config(format!("--objstore.config: {error}")))?;
    for warning in parsed.warnings() {
        tracing::warn!(warning, "--objstore.config");
    }
    let is_private = parsed.is_directory() && !config.store.shared_directory;
    let bucket = match of_process {
        Some(bucket) => bucket,
        None if file.as_os_str().is_empty() => parsed.open()?,
        None => parsed.open_watching(file)?,
    };
    Ok(Some(OpenBucket { bucket, is_private }))
}

/// Earlier builds used a bucket in the data directory if none was configured. It may have the only
/// copy of blocks past their retention, so the node must not start without it.
fn refuse_former_bucket(config: &Config, env: &Env) -> Result<(), NodeError> {
    let path = config.tsdb.path.join("bucket");
    // Most nodes do not have this directory.
    let entries = env.files.list(&path).unwrap_or_default();
    let blocks = entries.iter().filter(|entry| entry.name.parse::<Ulid>().is_ok()).count();
    if blocks == 0 {
        return Ok(());
    }
    let path = path.display();
    Err(NodeError::Config(format!(
        "{path} has {blocks} blocks that an earlier build put there, since no bucket was named. \
         Name it to go on reading them: \
         --objstore.config='{{type: FILESYSTEM, config: {{directory: {path}}}}}'. \
         In a cluster copy them into the bucket of all nodes first. Or move the directory away, \
         if nobody needs what is older than --tsdb.retention"
    )))
}
