//! What a configuration is made of.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use super::error::Origin;

/// The values that one place gives for a setting; only lists may have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Given {
    pub origin: Origin,
    pub values: Vec<String>,
}

/// Given settings by their names.
pub type Layer = BTreeMap<&'static str, Given>;

/// Everything that a configuration is made of.
pub struct Inputs<'a> {
    pub flags: Layer,
    pub environment: Vec<(OsString, OsString)>,
    /// Name of this host, the default name of the node.
    pub host_name: String,
    /// Bytes of memory that this process may use.
    pub memory_bytes: u64,
    /// Reads a file, at most [`super::FILE_BYTES_MAX`] bytes.
    pub read: &'a dyn Fn(&Path) -> std::io::Result<String>,
}
