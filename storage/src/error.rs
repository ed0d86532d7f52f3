//! The error of this crate: each variant says what the caller can do.

use std::error::Error;
use std::fmt::Display;
use std::io;

/// Why a call to the storage failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The journal refused a frame. Only frames that it took before are applied. Answer
    /// "unavailable" and never acknowledge.
    #[error("the journal refused: {0}")]
    Journal(#[from] journal::JournalError),
    /// A file operation failed. Durable data stays durable; retry later.
    #[error("{context}: {source}")]
    Io { context: String, source: io::Error },
    /// Bytes on disk or in the bucket are damaged. They are never returned; repair them from
    /// another copy.
    #[error("{what} is damaged: {reason}")]
    Corrupt {
        /// The file or structure.
        what: String,
        reason: String,
    },
    /// A chunk cannot be decoded; see [`crate::chunk::ChunkError`].
    #[error(transparent)]
    Chunk(#[from] crate::chunk::ChunkError),
    /// An operation on the bucket failed. Retry later.
    #[error("{context}: {}", with_causes(.source))]
    Bucket { context: String, source: object_store::Error },
    /// An argument or a setting is invalid. Never retry.
    #[error("{0}")]
    Invalid(String),
    /// The cluster cannot decide now, as during an election. It says nothing about the bucket.
    #[error("try again: {0}")]
    TryAgain(String),
    /// A query needs more memory than its budget. It must select less.
    #[error(
        "the query needs more than {limit} bytes (max_fetched_chunk_bytes_per_query, by default \
         half of --query.max-bytes); ask for fewer series or a shorter time"
    )]
    OverBudget { limit: u64 },
    /// Other queries use the memory that this one needs. Retry later.
    #[error("queries use all the memory that they may (--query.max-bytes); try again later")]
    NoMemory,
    /// A limit is reached. Make room or raise the flag.
    #[error("{what} reached the limit of {limit} ({flag})")]
    Limit {
        /// What is too many or too large.
        what: &'static str,
        limit: u64,
        /// The flag that sets it, or "fixed".
        flag: &'static str,
    },
}

impl StorageError {
    /// An [`StorageError::Io`] with its context.
    pub fn io(context: impl Into<String>, source: io::Error) -> StorageError {
        StorageError::Io { context: context.into(), source }
    }

    /// Makes a [`StorageError::Io`] of an error, for `map_err`: which operation failed on what.
    pub(crate) fn failed(
        operation: &str,
        object: impl Display,
    ) -> impl Fn(io::Error) -> StorageError {
        move |error| StorageError::io(format!("{operation} {object}"), error)
    }

    /// A [`StorageError::Bucket`] with its context.
    pub fn bucket(context: impl Into<String>, source: object_store::Error) -> StorageError {
        StorageError::Bucket { context: context.into(), source }
    }

    /// A [`StorageError::Corrupt`].
    pub fn corrupt(what: impl Into<String>, reason: impl Into<String>) -> StorageError {
        StorageError::Corrupt { what: what.into(), reason: reason.into() }
    }

    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            StorageError::Journal(_)
                | StorageError::Io { .. }
                | StorageError::Bucket { .. }
                | StorageError::Limit { .. }
                | StorageError::NoMemory
                | StorageError::TryAgain(_)
        )
    }
}

/// The text of an error, and of each cause that it does not show itself. An HTTP client says "error
/// sending request" for a timeout and for an unknown CA alike.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
