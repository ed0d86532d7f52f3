//! Why a configuration is refused. The operator has to correct it: starting again with the same
//! input fails again.

use std::fmt;
use std::path::PathBuf;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Default,
    File(PathBuf),
    Environment,
    Flag,
}

/// A configuration that no node can run with.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A value that its setting does not accept.
    #[error("{setting}: {value:?} {reason}; write it like {example}")]
    Invalid {
        setting: String,
        value: String,
        reason: String,
        /// A valid value, written in the same place.
        example: String,
    },
    /// A key of the configuration file or an environment variable that does not exist.
    #[error("{place}: unknown {what} {key}{}", Hint(suggestion))]
    Unknown {
        /// The file, or the environment.
        place: String,
        /// `key` or `variable`.
        what: &'static str,
        /// What was given.
        key: String,
        /// A similar name that exists.
        suggestion: Option<String>,
    },
    /// The configuration file or a file it names cannot be read.
    #[error("{flag}: cannot read {}: {error}", path.display())]
    Read {
        flag: String,
        path: PathBuf,
        /// What the system said.
        error: std::io::Error,
    },
    /// The configuration file is no YAML map of settings.
    #[error("{}: {message}", path.display())]
    Yaml {
        path: PathBuf,
        /// What is wrong, with the line.
        message: String,
    },
    /// Settings that do not go together, and what to do about it.
    #[error("{0}")]
    Contradiction(String),
}

/// Refuses settings that do not go together.
pub(super) fn refuse(message: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError::Contradiction(message.into()))
}

/// `; did you mean x?`, or nothing.
struct Hint<'a>(&'a Option<String>);

impl fmt::Display for Hint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(name) => write!(f, "; did you mean {name}?"),
            None => Ok(()),
        }
    }
}
