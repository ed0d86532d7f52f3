//! The read path: merges what this node, its peers and the bucket hold into one answer that says
//! whether it is complete.
//!
//! Every protocol reads through [`Querier`].
//!
//! [`Fanout`] queries enough sources to see every sample, counts copies of a sample once, and hands
//! the engine batches. [`completeness`] decides whether enough replicas answered. [`server`]
//! answers the reads of peers.

mod accepted_damage;
pub mod admission;
pub mod cardinality;
pub mod completeness;
pub(crate) mod convert;
mod costs;
mod deleted;
pub(crate) mod distributed;
mod downsampled;
pub(crate) mod endpoints;
mod error;
mod exemplars;
pub mod export;
mod fanout;
mod ha_pairs;
mod head_pages;
mod hiding;
pub(crate) mod label_sets;
pub(crate) mod labeled;
pub(crate) mod late;
pub mod local;
pub(crate) mod losses;
mod merge;
mod metadata;
pub mod names;
pub(crate) mod notices;
pub(crate) mod past;
pub mod peers;
mod querier;
pub mod queryable;
pub(crate) mod replica_labels;
pub(crate) mod restarts;
pub(crate) mod rule_queries;
mod running;
mod samples;
pub mod scope;
mod screening;
pub mod server;
mod shortcuts;
mod shown;
mod slot;
pub mod sources;
pub mod stored;
pub(crate) mod switches;
pub(crate) mod twins;
pub(crate) mod usage;
pub(crate) mod views;
mod wire;
mod workspace;

pub use admission::Admission;
pub use error::ReadError;
pub use exemplars::{SeriesExemplars, selectors_of};
pub use fanout::{Answer, Fanout, Sources};
pub(crate) use hiding::Staged;
pub(crate) use notices::Notice;
pub(crate) use querier::Across;
pub use querier::{Querier, QueryOptions, QueryParts};
pub use running::{QuerierError, RunningQuery};
pub use scope::TenantScope;
pub use slot::QuerySlot;
pub use storage::Budget;

#[cfg(test)]
pub(crate) mod fakes;
#[cfg(test)]
mod tests;
