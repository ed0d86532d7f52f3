//! The granary node: everything that runs in one process, from the HTTP edge to the actors.

pub mod actors;
mod alertmanagers;
pub mod backfill;
pub mod bench;
pub mod blocks;
pub mod cli;
pub mod client;
mod codes;
pub mod config;
pub mod damage;
pub mod demo;
pub mod env;
pub mod error;
pub mod http;
pub mod metrics;
pub mod peer;
pub mod process;
pub mod read;
pub mod readiness;
mod relabel;
mod ruler;
pub mod run;
mod scope;
mod server;
mod snapshot;
pub mod telemetry;
pub mod tenants;
mod thanos;
mod threads;
mod tracking;
pub mod write;

pub use error::NodeError;
