//! Decodes the chunks of one merged series into one row of samples: it joins the copies from
//! replicas, chooses between the servers of an HA pair, and reads downsampled windows.
//!
//! These are plain functions and not stages, because they run for each sample.

pub(crate) mod downsampled;
pub(crate) mod ha_pairs;
pub(crate) mod samples;
mod shortcuts;
