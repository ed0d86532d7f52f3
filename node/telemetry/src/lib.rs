//! What a node tells about itself: its log, its metrics, and the record of its queries.

pub mod logs;
pub mod metrics;
pub mod tracking;
