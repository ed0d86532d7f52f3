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
pub mod joined_batches;
pub mod lanes;
pub mod membership;
mod metadata;
mod newest;
pub mod outcome;
mod outcome_metrics;
pub mod ownership;
pub mod pair_counts;
pub mod recent_deltas;
mod recorded;
pub mod relabeling;
mod remote_write;
pub mod replica;
pub mod request;
pub mod resources;
pub mod router;
mod slow;
mod split;
pub mod tables;
mod tally;
pub mod tenant_split;
mod zstd;

pub use builder::RequestBuilder;
pub use ingester::{Ingester, WriteError};
pub use metadata::SentMetadata;
pub use proto::Times;
pub use request::SeriesWriter;
