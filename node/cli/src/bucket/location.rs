//! Opens the bucket for the commands that need no node.

use std::path::Path;

use clap::Args;
use config::read_file;
use run::process::Owner;
use storage::objstore::{Bucket, ObjstoreConfig, Provider};
use tokio::runtime::Runtime;

use crate::CliError;

/// Reads the variables of a node too, so that a command works in its pod.
#[derive(Args)]
pub(crate) struct BucketFlag {
    /// File with the bucket's configuration [default: the YAML in $GRANARY_OBJSTORE_CONFIG]
    #[arg(
        long = "objstore.config-file",
        env = "GRANARY_OBJSTORE_CONFIG_FILE",
        value_name = "PATH"
    )]
    bucket_file: Option<String>,
}

impl BucketFlag {
    /// The bucket's configuration, and the flag or variable that has it.
    pub(crate) fn config(&self) -> Result<(ObjstoreConfig, String), CliError> {
        let (origin, yaml) = match &self.bucket_file {
            Some(path) => (
                format!("--objstore.config-file={path}"),
                read_file(Path::new(path)).map_err(|error| error.to_string()),
            ),
            None => {
                let variable = "GRANARY_OBJSTORE_CONFIG";
                let yaml = std::env::var(variable).ok().filter(|yaml| !yaml.is_empty());
                let missing =
                    format!("--objstore.config-file is required, unless {variable} is set");
                (variable.to_owned(), Ok(yaml.ok_or(CliError::Usage(missing))?))
            }
        };
        let config =
            yaml.and_then(|yaml| ObjstoreConfig::parse(&yaml).map_err(|it| it.to_string()));
        Ok((config.map_err(|error| CliError::Usage(format!("{origin}: {error}")))?, origin))
    }

    /// Unlike `cluster recover`, these commands stay root, because only root may be able to read
    /// their input.
    pub(crate) fn open_to_write(&self) -> Result<(Bucket, Runtime), CliError> {
        let (config, origin) = self.config()?;
        if let Provider::Filesystem { directory } = &config.provider
            && let Some(owner) = Owner::unless_root(directory)
        {
            eprintln!("warning: {}", owner.warning(directory));
        }
        open(&config, &origin)
    }

    pub(super) fn open(&self) -> Result<(Bucket, Runtime), CliError> {
        let (config, origin) = self.config()?;
        open(&config, &origin)
    }
}

fn open(config: &ObjstoreConfig, origin: &str) -> Result<(Bucket, Runtime), CliError> {
    let bucket = config.open_existing();
    let bucket = bucket.map_err(|error| CliError::Usage(format!("{origin}: {error}")))?;
    Ok((bucket, crate::runtime()?))
}

/// Commands have no log.
pub(crate) fn warn(bucket: &Bucket) {
    if let Some(warning) = bucket.warning() {
        eprintln!("warning: {warning}");
    }
}
