//! Admits readers, and evaluates PromQL: whole, in pieces, or on several nodes.

mod blocked_queries;
pub mod distributed;
pub mod late;
pub mod past;
mod querier;
pub mod queryable;
mod result_cache;
pub mod rule_queries;
mod running_query;
mod turns;
mod workspace;

pub use querier::{Querier, QueryOptions, QueryParts};
pub use result_cache::ResultCache;
pub use running_query::{QuerierError, RunningQuery};
pub(crate) use turns::read_in_turn;
