//! The errors of queries.

use crate::queryable::SourceError;
use crate::syntax::ParseError;

/// The reason why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("{0}")]
    Parse(#[from] ParseError),
    /// A parameter of the request is wrong.
    #[error("{0}")]
    BadData(String),
    /// The query is valid but cannot be evaluated on this data.
    #[error("{0}")]
    Execution(String),
    /// The query crossed a limit. The text has the limit, its value and its flag.
    #[error("{0}")]
    Limit(String),
    /// The caller canceled the query: the client disconnected or the deadline passed.
    #[error("query was canceled in expression evaluation")]
    Canceled,
    #[error("expanding series: {0}")]
    Source(#[from] SourceError),
}

impl QueryError {
    /// The `errorType` in Prometheus' HTTP API.
    pub fn api_type(&self) -> &'static str {
        match self {
            QueryError::Parse(_) | QueryError::BadData(_) => "bad_data",
            QueryError::Execution(_) | QueryError::Limit(_) => "execution",
            QueryError::Canceled => "canceled",
            QueryError::Source(SourceError::Limit(_)) => "execution",
            QueryError::Source(SourceError::Unavailable(_)) => "unavailable",
            QueryError::Source(SourceError::Internal(_) | SourceError::Indivisible(_)) => {
                "internal"
            }
        }
    }

    pub fn http_status(&self) -> u16 {
        match self {
            QueryError::Parse(_) | QueryError::BadData(_) => 400,
            QueryError::Execution(_) | QueryError::Limit(_) => 422,
            // The status that nginx logs if the client closed the connection.
            QueryError::Canceled => 499,
            QueryError::Source(SourceError::Limit(_)) => 422,
            QueryError::Source(SourceError::Unavailable(_)) => 503,
            QueryError::Source(SourceError::Internal(_) | SourceError::Indivisible(_)) => 500,
        }
    }

    pub(crate) fn execution(text: impl Into<String>) -> QueryError {
        QueryError::Execution(text.into())
    }
}
