//! Opens the bucket of a node's configuration.

use std::path::Path;
use std::sync::Arc;

use config::{BucketConfig, Config};
use env::Env;
use env::error::NodeError;
use storage::objstore::{Bucket, ObjstoreConfig};
use telemetry::metrics::Metrics;

use crate::legacy::refuse_former_bucket;

pub struct OpenBucket {
    pub(super) bucket: Bucket,
    /// Whether it is a directory that other nodes do not see.
    pub is_private: bool,
}

impl OpenBucket {
    pub fn counted(self, metrics: Arc<Metrics>) -> OpenBucket {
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
pub fn open_bucket_from(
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
