//! The read path: merges what this node, its peers and the bucket hold into one result that says
//! whether it is complete.
//!
//! Every protocol is admitted by [`Querier`], and reads through the pipeline in `select.rs`. Start
//! there.

// Each of these may import only those above it.
pub mod context;

pub mod sources;

mod fetch;

mod decode;

mod merge;

pub mod select;

pub mod evaluation;

mod lookups;

pub use context::{Across, EndpointReach, LabelRules, Notice, ReaderKind, Staged, notices};
pub use context::{Admission, QuerySlot, ReadError, Sources, TenantScope, scope};
pub use evaluation::{Querier, QuerierError, QueryOptions, QueryParts, RunningQuery, queryable};
pub use evaluation::{ResultCache, distributed, late, past, rule_queries};
pub use fetch::completeness;
pub use lookups::label_sets;
pub use lookups::{SeriesExemplars, cardinality, export, names, selectors_of};
pub use sources::{local, peers, server, stored};
pub use storage::Budget;

// `api` compiles this file too, so it names this crate as others do.
#[cfg(test)]
extern crate self as read;
#[cfg(test)]
mod fakes;
#[cfg(test)]
mod tests;
