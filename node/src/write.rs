//! The write path: from the body of a request to its outcome.
//!
//! Every protocol writes through [`Ingester`], and hands its series to a [`RequestBuilder`].
//!
//! `request` walks the body once and checks every sample; `split` groups the series by the owners
//! of their shards; `tally` counts durable copies; `slow` finds nodes that answer too late;
//! `router` drives the sends; `replica` says what a node answers; `lanes` carries batches to this
//! node's head partitions.

pub mod alias;
mod bodies;
mod builder;
mod ingester;
pub(crate) mod joined_batches;
pub mod lanes;
pub mod membership;
mod metadata;
pub(crate) mod newest;
pub mod outcome;
mod outcome_metrics;
pub(crate) mod ownership;
pub(crate) mod pair_counts;
pub(crate) mod recent_deltas;
mod recorded;
pub(crate) mod relabeling;
mod remote_write;
pub mod replica;
pub mod request;
pub(crate) mod resources;
pub mod router;
pub mod slow;
pub mod split;
pub(crate) mod tables;
pub mod tally;
pub(crate) mod tenant_split;
mod zstd;

pub use builder::RequestBuilder;
pub use ingester::{Ingester, WriteError};
pub use metadata::SentMetadata;
pub use proto::Times;
pub use request::SeriesWriter;
