//! The error of this crate. Each variant says what the caller can do.

use std::io;

use journal::JournalError;

/// Why the cluster could not do something.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// An option contradicts another or is out of range: fix the configuration.
    #[error("{0}")]
    Options(String),
    /// The cluster refused it; a repetition gets the same answer.
    #[error("{0}")]
    Refused(String),
    /// Nothing was done; try again later.
    #[error("the cluster is not available: {0}")]
    Unavailable(String),
    /// The deadline passed after the command was sent: it may or may not be applied. Commands may
    /// be repeated safely.
    #[error("the outcome is unknown: {0}; the command may be repeated safely")]
    OutcomeUnknown(String),
    /// The node's disk has contradictory or damaged data: the node must not go on.
    #[error("{0}")]
    Damaged(String),
    /// The node's cluster was recovered as another one: start the node again.
    #[error("{0}")]
    Recovered(String),
    /// A file could not be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The Raft log failed. The process must end; the next start recovers the log.
    #[error("the Raft log failed: {0}")]
    Journal(#[from] JournalError),
    #[error("Raft stopped: {0}")]
    Raft(String),
}

pub type Result<T> = std::result::Result<T, ClusterError>;
