//! The read path: merges what this node, its peers and the bucket hold into one result that says
//! whether it is complete.
//!
//! Every protocol is admitted by [`Querier`], and reads through the pipeline in `select.rs`. Start
//! there.

// Each of these may import only those above it.
mod context;

pub mod sources;

mod fetch;

mod decode;

mod merge;

mod select;

mod evaluation;

mod lookups;

pub(crate) use context::{Across, EndpointReach, LabelRules, Notice, ReaderKind, Staged, notices};
pub use context::{Admission, QuerySlot, ReadError, Sources, TenantScope, admission, scope};
pub use evaluation::{Querier, QuerierError, QueryOptions, QueryParts, RunningQuery, queryable};
pub(crate) use evaluation::{ResultCache, distributed, late, past, rule_queries};
pub use fetch::completeness;
pub(crate) use lookups::label_sets;
pub use lookups::{SeriesExemplars, cardinality, export, names, selectors_of};
pub use sources::{local, peers, server, stored};
pub use storage::Budget;

#[cfg(test)]
pub(crate) mod fakes;
#[cfg(test)]
mod tests;
