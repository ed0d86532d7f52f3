//! Admits readers, and evaluates PromQL: whole, in pieces, or on several nodes.

mod caching;
pub(crate) mod distributed;
pub(crate) mod late;
pub(crate) mod past;
mod querier;
pub mod queryable;
pub(crate) mod rule_queries;
mod running;
mod screening;
mod turns;
mod workspace;

pub(crate) use caching::ResultCache;
pub use querier::{Querier, QueryOptions, QueryParts};
pub use running::{QuerierError, RunningQuery};
pub(crate) use turns::read_in_turn;
