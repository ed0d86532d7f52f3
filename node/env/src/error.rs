//! The errors that end a node.

/// An error that ends the process. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A listener could not be opened.
    #[error("cannot listen on {address} ({flag}): {source}")]
    Listen {
        address: String,
        flag: &'static str,
        /// What the system said.
        source: std::io::Error,
    },
    /// The data directory is in use or cannot be used.
    #[error("data directory {path} (--tsdb.path): {reason}")]
    DataDirectory { path: String, reason: String },
    /// The configuration contradicts the data directory, the bucket or the cluster.
    #[error("{0}")]
    Config(String),
    /// Head or blocks failed.
    #[error(transparent)]
    Storage(#[from] storage::StorageError),
    #[error(transparent)]
    Cluster(#[from] cluster::ClusterError),
    /// A part failed without which the node must not go on.
    #[error("the node cannot go on: {0}")]
    Fatal(String),
    #[error("internal error: {0}")]
    Internal(String),
}
