//! Decodes the chunks of one merged series into one row of samples: deduplicates the copies from
//! replicas, chooses between the servers of an HA pair, and reads downsampled windows.
//!
//! This code runs for each sample, so it uses plain functions instead of pipeline stages.

pub(crate) mod downsampled;
pub(crate) mod ha_pairs;
pub mod samples;
mod shortcuts;
