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

mod azure;
mod connector;
mod counted;
mod directory;
mod gcs;
mod http;
mod key_rotation;
mod keys;
mod legacy;
mod link;
mod lists;
mod s3;
mod tls;
mod tokens;
mod trouble;
mod variables;
mod xml;
mod yaml;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;

use crate::StorageError;
use crate::error::with_causes;
use azure::AzureOptions;
use counted::{CountedStore, Counter};
use directory::Directory;
use gcs::GcsOptions;
use key_rotation::Reopening;
use keys::Section;
use legacy::TwoPrefixes;
use s3::S3Options;
use variables::Variables;

pub use counted::{CountedRequest, RequestCounter};
pub(crate) use lists::FOLDER_OBJECT;
pub use s3::S3Config;

/// Longest configuration that is read, bytes.
pub(crate) const OBJSTORE_YAML_BYTES_MAX: usize = 64 << 10;

/// A text that [`fmt::Debug`] does not print.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "<none>" } else { "<secret>" })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Provider {
    /// S3, or another store with its protocol.
    S3(S3Config),
    Filesystem {
        /// Its path; created if missing.
        directory: PathBuf,
    },
    Gcs {
        bucket: String,
    },
    Azure {
        container: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct ObjstoreConfig {
    pub provider: Provider,
    /// Path in the bucket for all objects; may be empty.
    pub prefix: String,
    s3: S3Options,
    gcs: GcsOptions,
    azure: AzureOptions,
    /// Prefix and directory as typed, each with the number that earlier releases made of it.
    misread_prefix: Option<(String, String)>,
    misread_directory: Option<(String, String)>,
    warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    name: String,
    secret_key_name: &'static str,
    /// If earlier releases misread the prefix: the store, and their name for the bucket.
    misread: Option<(TwoPrefixes, String)>,
    reads: trouble::Reads,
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
        let mut s3 = S3Options::default();
        let mut gcs = GcsOptions::default();
        let mut azure = AzureOptions::default();
        let provider = match kind.to_ascii_uppercase().as_str() {
            "S3" => {
                let parsed;
                (parsed, s3) = S3Config::parse(config, &mut warnings)?;
                Provider::S3(parsed)
            }
            "GCS" => {
                let bucket;
                (bucket, gcs) = GcsOptions::parse(config, &mut warnings)?;
                Provider::Gcs { bucket }
            }
            "AZURE" => {
                let container;
                (container, azure) = AzureOptions::parse(config, &mut warnings)?;
                Provider::Azure { container }
            }
            "FILESYSTEM" => {
                let typed = config.required("directory")?;
                misread_directory =
                    config.misread("directory").map(|number| (typed.clone(), number));
                config.finish()?;
                Provider::Filesystem { directory: typed.into() }
            }
            _ => return Err(unknown_type(&kind)),
        };
        Ok(ObjstoreConfig {
            provider,
            prefix,
            s3,
            gcs,
            azure,
            misread_prefix,
            misread_directory,
            warnings,
        })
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

    /// The same if this was parsed from a file. New credentials in it take effect within seconds.
    pub fn open_watching(&self, file: &Path) -> Result<Bucket, StorageError> {
        self.open_from(Some(file.to_owned()), &Variables::of_process())
    }

    /// The same for a look at the bucket: it creates no container.
    pub fn open_existing(&self) -> Result<Bucket, StorageError> {
        let mut config = self.clone();
        config.azure.creates_container = false;
        config.open()
    }

    fn open_with(&self, variables: &Variables) -> Result<Bucket, StorageError> {
        self.open_from(None, variables)
    }

    fn open_from(
        &self,
        file: Option<PathBuf>,
        variables: &Variables,
    ) -> Result<Bucket, StorageError> {
        let bucket = match self.is_directory() {
            true => self.open_whole(variables)?,
            false => Reopening::open(self, file, variables)?,
        };
        Ok(if self.prefix.is_empty() { bucket } else { self.below_prefix(bucket) })
    }

    /// The files with credentials and certificates that opening the store reads.
    fn key_files(&self, variables: &Variables) -> Vec<String> {
        match &self.provider {
            Provider::S3(s3) => s3.key_files(&self.s3, variables),
            Provider::Gcs { .. } => self.gcs.key_files(variables),
            Provider::Azure { .. } => self.azure.http.tls.paths(),
            Provider::Filesystem { .. } => Vec::new(),
        }
    }

    /// Whether files or variables name an identity. Otherwise the store looks for the machine's.
    fn has_keys(&self, variables: &Variables) -> bool {
        match &self.provider {
            Provider::S3(s3) => s3.has_keys(&self.s3, variables),
            Provider::Gcs { .. } => self.gcs.has_key(variables),
            Provider::Azure { .. } => self.azure.has_login(),
            Provider::Filesystem { .. } => false,
        }
    }

    /// Without the prefix.
    fn open_whole(&self, variables: &Variables) -> Result<Bucket, StorageError> {
        Ok(match &self.provider {
            Provider::S3(s3) => Bucket::from_store(s3.open(&self.s3, variables)?, s3.name()),
            Provider::Filesystem { directory } => {
                let directory = self.directory_in_use(directory);
                let name = format!("the directory {}", directory.display());
                let store = Directory::open(directory, folder_of(&self.prefix))?;
                let bucket = Bucket::from_store(Arc::new(store), name);
                Bucket { secret_key_name: "directory", ..bucket }
            }
            Provider::Gcs { bucket } => self.gcs.open(bucket, variables)?,
            Provider::Azure { container } => self.azure.open(container, variables)?,
        })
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
        Bucket {
            store,
            name: name.into(),
            secret_key_name,
            misread: None,
            reads: Default::default(),
        }
    }

    /// Tells `counter` of each request from now on.
    #[must_use]
    pub fn counted(self, counter: RequestCounter) -> Bucket {
        let reads = self.reads.clone();
        let store = CountedStore { store: self.store, counter: Counter(counter), reads };
        Bucket { store: Arc::new(store), ..self }
    }

    /// Whether reads of a [counted](Bucket::counted) bucket hang, or have lately failed.
    pub fn has_trouble(&self) -> bool {
        self.reads.has_trouble()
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
        let is_missing = ["NoSuchBucket", "ContainerNotFound"].iter().any(|c| text.contains(c));
        if is_missing || matches!(error, object_store::Error::NotFound { .. }) {
            return StorageError::Invalid(format!(
                "{name} does not exist: check its name and endpoint in the objstore configuration"
            ));
        }
        StorageError::bucket(format!("{name} cannot be listed"), error)
    }
}

/// Whether the store refused a request. The errors of lists show that only in their text.
pub(crate) fn is_denied(error: &object_store::Error) -> bool {
    use object_store::Error;
    let text = error.to_string();
    let codes = [
        "AccessDenied",
        "SignatureDoesNotMatch",
        "InvalidAccessKeyId",
        "401 Unauthorized",
        "403 Forbidden",
    ];
    matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. })
        || codes.iter().any(|code| text.contains(code))
}

/// Whether the store has asked for fewer requests, and retries have not helped.
pub(crate) fn is_throttled(error: &StorageError) -> bool {
    let StorageError::Bucket { source, .. } = error else { return false };
    let text = with_causes(source);
    ["429 Too Many Requests", "503 Service Unavailable"].iter().any(|code| text.contains(code))
}

/// Whether the store has responded with an error that waiting does not cure, as it does for an
/// object whose encryption key is disabled, or whose bytes it has lost.
pub(crate) fn is_error_status(error: &StorageError) -> bool {
    let StorageError::Bucket { source, .. } = error else { return false };
    let text = with_causes(source);
    ["400 Bad Request", "409 Conflict", "500 Internal Server Error"]
        .iter()
        .any(|status| text.contains(status))
}

fn invalid(message: String) -> StorageError {
    StorageError::Invalid(format!("objstore configuration: {message}"))
}

fn unknown_type(kind: &str) -> StorageError {
    if kind.is_empty() {
        return invalid("the key type is missing".to_owned());
    }
    let hint = match keys::suggestion(kind, &["S3", "GCS", "AZURE", "FILESYSTEM"]) {
        hint if hint.is_empty() => "; take S3, GCS, AZURE or FILESYSTEM".to_owned(),
        hint => hint,
    };
    invalid(format!("type {kind:?} is not supported{hint}"))
}

/// Reads the file that a key or a variable names.
fn read_named(key: &str, path: &str) -> Result<Vec<u8>, StorageError> {
    read_file(path).map_err(|error| invalid(format!("{key}: cannot read {path}: {error}")))
}

fn read_file(path: &str) -> std::io::Result<Vec<u8>> {
    use std::io::Read;

    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)? as u64 == BYTES_MAX {
        return Err(std::io::Error::other("it has 4 MiB or more"));
    }
    Ok(bytes)
}

/// The folder of a prefix. Empty parts, `.` and control characters cannot be kept as typed.
fn folder_of(prefix: &str) -> ObjectPath {
    ObjectPath::parse(prefix).unwrap_or_else(|_| ObjectPath::from(prefix))
}

/// Folder in which each cluster has one of its own.
const CLUSTERS: &str = "granary";

#[cfg(test)]
mod tests;
