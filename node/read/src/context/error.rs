//! The errors of reads.

use query::SourceError;
use storage::StorageError;
use storage::chunk::ChunkError;

const SERIES_MAY_MERGE: &str = "series on different nodes may have to be merged, because \
    of a custom replica label, a sent tenant label or an external label";

/// Error of a source or of the read as a whole.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The query crossed a limit and must become smaller. The text names the limit, its value and
    /// its flag.
    #[error("{0}")]
    Limit(String),
    /// Other queries use the memory that this one needs. It may succeed later.
    #[error("{0}")]
    Busy(String),
    /// The source did not respond. The query may go on without it, with a warning.
    #[error("{0}")]
    Unavailable(String),
    /// The source has damaged data, or its response is invalid. Handled like `Unavailable`, but a
    /// retry does not help.
    #[error("{0}")]
    Damaged(String),
    /// A part of a distributed query has series that may belong with those of another part.
    #[error("{SERIES_MAY_MERGE}")]
    SeriesMayMerge,
    /// The caller no longer waits for the result.
    #[error("the query was canceled")]
    Canceled,
}

impl From<ChunkError> for ReadError {
    fn from(error: ChunkError) -> ReadError {
        ReadError::Damaged(error.to_string())
    }
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> ReadError {
        match error {
            StorageError::OverBudget { .. } => ReadError::Limit(error.to_string()),
            StorageError::NoMemory => ReadError::Busy(error.to_string()),
            _ if error.is_retryable() => ReadError::Unavailable(error.to_string()),
            _ => ReadError::Damaged(error.to_string()),
        }
    }
}

impl From<tonic::Status> for ReadError {
    fn from(status: tonic::Status) -> ReadError {
        if status.code() == tonic::Code::Aborted {
            return ReadError::Busy(status.message().to_owned());
        }
        ReadError::Unavailable(format!("{:?}: {}", status.code(), status.message()))
    }
}

impl From<ReadError> for SourceError {
    fn from(error: ReadError) -> SourceError {
        match error {
            ReadError::Limit(text) => SourceError::Limit(text),
            ReadError::Busy(text) | ReadError::Unavailable(text) => SourceError::Unavailable(text),
            ReadError::Damaged(text) => SourceError::Internal(text),
            ReadError::SeriesMayMerge => SourceError::Indivisible(SERIES_MAY_MERGE),
            ReadError::Canceled => SourceError::Unavailable(error.to_string()),
        }
    }
}
