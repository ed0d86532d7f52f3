//! The error of this crate: each variant says what the caller can do.

use std::error::Error;
use std::io;
use std::sync::Arc;

use crate::files::is_shortage;

/// Why a call failed. After an error, never acknowledge the frame.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    /// Too many bytes wait for a commit. Nothing was staged; retry after the next commit.
    #[error("journal is full: {staged} bytes staged, staged_bytes_max is {limit}")]
    Full {
        staged: u64,
        /// `Options::staged_bytes_max`.
        limit: u64,
    },
    /// The payload is larger than any frame. Reject or split it.
    #[error("frame of {bytes} bytes is too large, frame_bytes_max is {limit}")]
    FrameTooLarge {
        bytes: u64,
        /// The effective `Options::frame_bytes_max`.
        limit: u64,
    },
    /// The disk is full, or no file can be opened. Refuse new data and retry later. Staged frames
    /// stay staged; they become durable with a later commit, or after a restart, or never.
    #[error("no space left for the journal: {0}")]
    NoSpace(Arc<str>),
    /// A write or sync failed. The journal refuses everything from now on. Restart the process:
    /// only recovery can tell which of the staged frames are on the disk.
    #[error("journal failed and needs a restart: {0}")]
    Failed(Arc<str>),
    /// `Journal::close` was called.
    #[error("journal is closed")]
    Closed,
    /// The options are invalid. Fix the configuration.
    #[error("journal options: {0}")]
    Options(String),
    /// A file operation outside the commit path failed (open, release, prepare). Retry or restart.
    #[error(transparent)]
    Io(Arc<io::Error>),
    /// The replay callback returned an error, which ended `Journal::open`.
    #[error("replay stopped: {0}")]
    Replay(Arc<dyn Error + Send + Sync>),
}

impl From<io::Error> for JournalError {
    fn from(error: io::Error) -> Self {
        if is_shortage(&error) {
            return Self::NoSpace(error.to_string().into());
        }
        Self::Io(Arc::new(error))
    }
}

pub type Result<T> = std::result::Result<T, JournalError>;
