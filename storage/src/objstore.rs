//! The configuration of the bucket, which is Thanos' objstore YAML, and the store that it
//! describes.
//!
//! ```yaml
//! type: S3
//! config:
//!   bucket: metrics
//!   endpoint: 127.0.0.1:8333
//!   insecure: true
//!   access_key: ...
//!   secret_key: ...
//! prefix: granary
//! ```
//!
//! Types are S3, GCS, AZURE and FILESYSTEM. Unknown keys are errors. Known keys that granary does
//! not support are errors if ignoring them could cost data or secrecy; otherwise
//! [`ObjstoreConfig::warnings`] names them. docs/bucket-file.md lists all keys.

mod directory;
mod keys;
mod prefix;
mod s3;
mod yaml;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;

use crate::StorageError;
use crate::error::with_causes;
use directory::Directory;
use keys::Section;
use prefix::{TwoPrefixes, folder_of};
use s3::{S3Options, Variables};

pub use s3::S3Config;

/// Longest configuration that is read, bytes.
pub const OBJSTORE_YAML_BYTES_MAX: usize = 64 << 10;

/// A text that [`fmt::Debug`] does not print.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The text itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "<none>" } else { "<secret>" })
    }
}

/// The kind of store.
#[derive(Clone, Debug, PartialEq)]
pub enum Provider {
    /// S3, or another store with its protocol.
    S3(S3Config),
    /// A directory.
    Filesystem {
        /// Its path; created if missing.
        directory: PathBuf,
    },
    /// Google Cloud Storage. Its configuration is checked, but it cannot be opened yet.
    Gcs {
        /// Name of the bucket.
        bucket: String,
    },
    /// Azure Blob Storage. Its configuration is checked, but it cannot be opened yet.
    Azure {
        /// Name of the container.
        container: String,
    },
}

/// A checked configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjstoreConfig {
    /// The kind of store.
    pub provider: Provider,
    /// Path in the bucket for all objects; may be empty.
    pub prefix: String,
    s3: S3Options,
    /// Prefix and directory as typed, each with the number that earlier releases made of it.
    misread_prefix: Option<(String, String)>,
    misread_directory: Option<(String, String)>,
    warnings: Vec<String>,
}

/// An open bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    name: String,
    secret_key_name: &'static str,
    /// If earlier releases misread the prefix: the store, and their name for the bucket.
    misread: Option<(TwoPrefixes, String)>,
}

impl ObjstoreConfig {
    /// Parses Thanos' YAML. Errors name keys, but no secrets.
    pub fn parse(yaml: &str) -> Result<ObjstoreConfig, StorageError> {
        if yaml.len() > OBJSTORE_YAML_BYTES_MAX {
            return Err(invalid(format!(
                "the configuration has {} bytes; at most {OBJSTORE_YAML_BYTES_MAX} are read",
                yaml.len()
            )));
        }
        let document = yaml::parse(yaml)?;
        let mut warnings = Vec::new();
        let mut root = Section::open("", document.as_deref())?;
        let kind = root.text("type")?;
        let prefix = root.text("prefix")?.trim_matches('/').to_owned();
        let misread_prefix = root.misread("prefix").map(|number| (prefix.clone(), number));
        let folder = folder_of(&prefix);
        if folder.as_ref() != prefix {
            warnings
                .push(format!("the prefix {prefix:?} cannot be kept as typed; it is {folder}/"));
        }
        root.ignore("hedging_config", &mut warnings);
        let mut config = root.section("config")?;
        root.finish()?;
        let mut misread_directory = None;
        let (provider, s3) = match kind.to_ascii_uppercase().as_str() {
            "S3" => {
                let (s3, options) = S3Config::parse(config, &mut warnings)?;
                (Provider::S3(s3), options)
            }
            "FILESYSTEM" => {
                let typed = config.required("directory")?;
                misread_directory =
                    config.misread("directory").map(|number| (typed.clone(), number));
                config.finish()?;
                (Provider::Filesystem { directory: typed.into() }, S3Options::default())
            }
            _ => (parse_unbuilt(&kind, config)?, S3Options::default()),
        };
        Ok(ObjstoreConfig { provider, prefix, s3, misread_prefix, misread_directory, warnings })
    }

    /// A sentence for each key that is set and has no effect in granary.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether the bucket is a directory, which all nodes must mount to share it.
    pub fn is_directory(&self) -> bool {
        matches!(self.provider, Provider::Filesystem { .. })
    }

    /// Opens the store, and reads the files that the configuration names. Sends no request yet.
    pub fn open(&self) -> Result<Bucket, StorageError> {
        self.open_with(&Variables::of_process())
    }

    fn open_with(&self, variables: &Variables) -> Result<Bucket, StorageError> {
        let bucket = match &self.provider {
            Provider::S3(s3) => Bucket::from_store(s3.open(&self.s3, variables)?, s3.name()),
            Provider::Filesystem { directory } => {
                let directory = self.directory_in_use(directory);
                let name = format!("the directory {}", directory.display());
                let bucket = Bucket::from_store(Arc::new(Directory::open(directory)?), name);
                Bucket { secret_key_name: "directory", ..bucket }
            }
            Provider::Gcs { .. } => {
                let remedy = "take type S3 with the endpoint storage.googleapis.com and HMAC keys";
                return Err(not_built("GCS", remedy));
            }
            Provider::Azure { .. } => return Err(not_built("AZURE", "take S3 or FILESYSTEM")),
        };
        Ok(if self.prefix.is_empty() { bucket } else { self.below_prefix(bucket) })
    }

    fn directory_in_use<'a>(&'a self, typed: &'a Path) -> &'a Path {
        let misread = self.misread_directory.as_ref().filter(|(of, _)| Path::new(of) == typed);
        match misread.map(|(_, number)| Path::new(number)) {
            Some(misread) if misread.is_dir() && !typed.exists() => {
                let directory = misread.display();
                tracing::warn!(%directory, "earlier releases misread the bucket's directory; it stays");
                misread
            }
            _ => typed,
        }
    }

    fn below_prefix(&self, whole: Bucket) -> Bucket {
        let number = self.misread_prefix.as_ref().filter(|(of, _)| *of == self.prefix);
        let former = number.map_or(&self.prefix, |(_, number)| number);
        let typed = folder_of(&self.prefix);
        let misread = ObjectPath::from(former.as_str());
        let name = format!("{} below {}/", whole.name, self.prefix);
        if typed == misread {
            return Bucket { store: Arc::new(PrefixStore::new(whole.store, typed)), name, ..whole };
        }
        let store = TwoPrefixes::new(&whole.store, typed, misread);
        let misread = Some((store.clone(), format!("{} below {former}/", whole.name)));
        Bucket { store: Arc::new(store), name, misread, ..whole }
    }
}

impl Bucket {
    /// Wraps an open store; `name` is for messages.
    pub fn from_store(store: Arc<dyn ObjectStore>, name: impl Into<String>) -> Bucket {
        let secret_key_name = "access_key and secret_key";
        Bucket { store, name: name.into(), secret_key_name, misread: None }
    }

    /// The store. Its paths are relative to the configured prefix.
    pub fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.store
    }

    /// Kind, bucket, endpoint and prefix, for messages. It also identifies the bucket.
    pub fn name(&self) -> &str {
        match &self.misread {
            // Local blocks have recorded their uploads under this name.
            Some((store, name)) if store.uses_misread() => name,
            _ => &self.name,
        }
    }

    /// What the first request found out about a prefix that earlier releases misread. It is also
    /// logged.
    pub fn warning(&self) -> Option<String> {
        self.misread.as_ref()?.0.warning()
    }

    /// Turns the error of a listing into one that names the bucket and the keys to check.
    pub(crate) fn explain(&self, error: object_store::Error) -> StorageError {
        let name = self.name();
        let text = with_causes(&error);
        if is_denied(&error) {
            let keys = self.secret_key_name;
            return StorageError::Invalid(format!(
                "{name} refuses the credentials: check {keys} of the objstore configuration: {text}"
            ));
        }
        if matches!(error, object_store::Error::NotFound { .. }) || text.contains("NoSuchBucket") {
            return StorageError::Invalid(format!(
                "{name} does not exist: check bucket and endpoint of the objstore configuration"
            ));
        }
        StorageError::bucket(format!("{name} cannot be listed"), error)
    }
}

/// Whether the store refused a request. The errors of lists show that only in their text.
fn is_denied(error: &object_store::Error) -> bool {
    use object_store::Error;
    let text = error.to_string();
    let codes = ["AccessDenied", "SignatureDoesNotMatch", "InvalidAccessKeyId", "403 Forbidden"];
    matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. })
        || codes.iter().any(|code| text.contains(code))
}

fn invalid(message: String) -> StorageError {
    StorageError::Invalid(format!("objstore configuration: {message}"))
}

fn not_built(kind: &str, remedy: &str) -> StorageError {
    invalid(format!("type {kind} is parsed but not built into this binary; {remedy}"))
}

/// Checks the keys of a type that cannot be opened.
fn parse_unbuilt(kind: &str, mut config: Section<'_>) -> Result<Provider, StorageError> {
    let provider = match kind.to_ascii_uppercase().as_str() {
        "GCS" => {
            let keys = [
                "service_account",
                "use_grpc",
                "grpc_conn_pool_size",
                "http_config",
                "chunk_size_bytes",
                "max_retries",
            ];
            keys.iter().for_each(|key| config.skip(key));
            Provider::Gcs { bucket: config.required("bucket")? }
        }
        "AZURE" => {
            let keys = [
                "storage_account",
                "storage_account_key",
                "storage_connection_string",
                "storage_create_container",
                "endpoint",
                "user_assigned_id",
                "max_retries",
                "reader_config",
                "pipeline_config",
                "http_config",
                "msi_resource",
                "az_tenant_id",
                "client_id",
                "client_secret",
            ];
            keys.iter().for_each(|key| config.skip(key));
            Provider::Azure { container: config.required("container")? }
        }
        "" => return Err(invalid("the key type is missing".to_owned())),
        _ => {
            let known = ["S3", "GCS", "AZURE", "FILESYSTEM"];
            let hint = match keys::suggestion(kind, &known) {
                hint if hint.is_empty() => "; take S3 or FILESYSTEM".to_owned(),
                hint => hint,
            };
            return Err(invalid(format!("type {kind:?} is not supported{hint}")));
        }
    };
    config.finish()?;
    Ok(provider)
}

#[cfg(test)]
mod tests;
