//! The readers that evaluate no PromQL: labels, metadata, exemplars, exports and statistics.

pub mod cardinality;
mod exemplars;
pub mod export;
pub mod label_sets;
pub mod names;
mod usage;

pub use exemplars::{SeriesExemplars, selectors_of};
